"""A walk of three real leases on clocks of different rates: two peers never hold the lease at once.

The network delays, reorders, loses and duplicates proposals. Peers restart, and now and then release the
lease. Each has its own lease length, as after a reload of one host.
"""

from __future__ import annotations

from itertools import count
from typing import Final

from support.walks.driver import PEERS, Log, Walk

from watchtower.cluster.lease import Lease
from watchtower.core.commands import Command, Entry, Found, Join
from watchtower.core.model import Instant, State
from watchtower.core.settings import Timing

RATES: Final = (0.8, 1.0, 1.2)
DRIFT: Final = 0.2
"""The maximum error of the clock rates, which is the drift that the leases allow for."""
TURNS: Final = 400
LENGTHS_S: Final = (2.0, 3.0, 4.5)


def at(boot: float) -> Instant:
    """An instant by its boot clock."""
    return Instant(wall=0.0, boot=boot)


class Contender:
    """A peer with a clock of its own rate, its own prefix of the log, and a Lease."""

    def __init__(self, name: str, rate: float, length_s: float, drift: float) -> None:
        self.name = name
        self.rate = rate
        self.drift = drift
        self.timing = Timing(lease_s=length_s, renew_every_s=0.75, margin_s=0.0, patience_s=1.0)
        self.boot(session=0)

    def boot(self, session: int) -> None:
        """Start a process: it forgets all but the log."""
        self.lease = Lease(self.name, self.timing, self.drift)
        self.session = session
        self.applied, self.state = 0, State()

    def apply(self, states: list[State], upto: int, real: float) -> None:
        """Apply a further part of the log."""
        self.applied, self.state = upto, states[upto]
        self.lease.observe(self.state, at(real * self.rate))

    def is_held(self, real: float) -> bool:
        """Whether it considers itself the alerter at real time `real`."""
        return self.lease.is_held(at(real * self.rate))


class LeaseWalk(Walk):
    """Three contenders, one log, one bad network; `drift` is what the leases allow for."""

    def __init__(self, seed: int, drift: float = DRIFT) -> None:
        super().__init__(seed)
        self.peers = {
            name: Contender(name, self.random.choice(RATES), self.random.choice(LENGTHS_S), drift)
            for name in PEERS
        }
        self.log = Log(State())
        self.flying: list[Entry] = []
        self.numbers = count(1)
        self.real = 100.0
        self.log.append(self.entry("a", Found(cluster="t", members=PEERS, at_wall=0.0)))
        for name in PEERS:
            self.restart(name)

    def run(self) -> None:
        """Check after every turn that at most one peer holds the lease."""
        for _ in range(TURNS):
            assert self.turn() <= 1, "two holders of the lease"

    def entry(self, by: str, command: Command) -> Entry:
        """The command as this process of the peer proposes it."""
        session = self.peers[by].session
        return Entry(v=1, by=by, boot="x", seq=next(self.numbers), session=session, command=command)

    def restart(self, name: str) -> None:
        """A new process with a new session, which remembers nothing."""
        boot_id = f"boot{next(self.numbers)}"
        self.log.append(self.entry(name, Join(boot_id=boot_id, version="0", command_version=1, at_wall=0.0)))
        self.peers[name].boot(self.log.head.row(name).session)

    def step(self, peer: Contender) -> None:
        """A peer applies some of the log and proposes what its lease says."""
        peer.apply(self.log.states, self.random.randint(peer.applied, len(self.log.states) - 1), self.real)
        command = peer.lease.step(
            peer.state,
            peer.session if peer.state.row(peer.name).session == peer.session else 0,
            at(self.real * peer.rate),
            refusal="unwell" if self.random.random() < 0.05 else "",
            new_id=lambda: f"id{next(self.numbers)}",
        )
        if command is not None:
            self.flying.append(self.entry(peer.name, command))

    def deliver(self) -> None:
        """Append one proposal to the log. It may be duplicated later, and is occasionally lost."""
        if self.flying:
            entry = self.random.choice(self.flying)
            if self.random.random() < 0.9:
                self.log.append(entry)
            if self.random.random() < 0.8:
                self.flying.remove(entry)

    def turn(self) -> int:
        """Apply one random event, and return the number of lease holders."""
        peer = self.peers[self.random.choice(PEERS)]
        act = self.random.random()
        if act < 0.35:
            self.real += self.random.choice((0.05, 0.2, 0.7, 1.5))
        elif act < 0.65:
            self.step(peer)
        elif act < 0.86:
            self.deliver()
        elif act < 0.98:
            peer.apply(self.log.states, len(self.log.states) - 1, self.real)
        else:
            self.restart(peer.name)
        return sum(each.is_held(self.real) for each in self.peers.values())
