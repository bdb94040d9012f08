"""Stubs for the components that the simulation does not run, and an instrumented real lease.

The reference answers as set on the host; the web server answers only the other peers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

from simulation.clocks import HostClock

from watchtower.cluster.lease import Lease
from watchtower.core.model import Instant, State
from watchtower.core.settings import PeerSettings, Settings
from watchtower.core.status import QuorumDoc, Snapshot
from watchtower.core.view import HeldVerdict
from watchtower.peer.other_peers import TIMEOUT_S
from watchtower.probes.health import OnCheck, Reach


class WatchedLease(Lease):
    """The real lease, with a callback whenever its end moves."""

    def __init__(self, me: str, settings: Settings, moved: Callable[[float], None]) -> None:
        super().__init__(me, settings.cluster.timing)
        self._moved = moved
        self.leads: Callable[[], bool] = lambda: False
        """Whether this peer is the Raft leader. Only a planted fault uses this."""

    def observe(self, state: State, now: Instant) -> None:
        super().observe(state, now)
        self._moved(self.valid_until)

    def step(self, *arguments: Any, **named: Any) -> Any:
        proposal = super().step(*arguments, **named)
        self._moved(self.valid_until)
        return proposal


class SimReference:
    """The probes of reference targets: every five seconds, and soon after something failed."""

    def __init__(self, clock: HostClock, holds: Callable[[], bool], note: OnCheck) -> None:
        self._clock = clock
        self._holds = holds
        self._note = note
        self._wake = asyncio.Event()

    def reload(self, settings: Settings) -> None:
        """The simulated reference has no settings to reload."""

    def check_soon(self) -> None:
        """Something has just failed."""
        self._wake.set()

    async def run(self) -> None:
        """Probe until cancelled."""
        while True:
            began_boot = self._clock.now().boot
            await asyncio.sleep(0.05)  # noqa: TID251 - a probe takes its time
            self._note(Reach.REACHED if self._holds() else Reach.UNREACHED, began_boot, "the reference")
            await asyncio.sleep(0.5)  # noqa: TID251 - as the real one paces itself
            try:
                async with asyncio.timeout(5.0):
                    await self._wake.wait()
            except TimeoutError:
                pass
            self._wake.clear()


class SimOtherPeers:
    """`/quorum` of the other peers: answered by whoever lives, has time, and is reached both ways.

    Connecting and asking take a round trip each.
    """

    def __init__(
        self,
        asked: Callable[[str], Snapshot | None],
        loses_large: Callable[[str], bool],
        round_trip_s: Callable[[str], float],
    ) -> None:
        self._asked = asked
        self._loses_large = loses_large
        self._round_trip_s = round_trip_s

    async def ask_patiently(self, peer: PeerSettings) -> QuorumDoc | None:
        """The response of a peer that is too slow for a round. Other peers that did not respond are away."""
        if not self._is_far(peer.name):
            return None
        trip_s = self._round_trip_s(peer.name)
        await asyncio.sleep(1.5 * trip_s)  # noqa: TID251 - a request takes its time
        snap = self._asked(peer.name)
        await asyncio.sleep(0.5 * trip_s)  # noqa: TID251 - an answer takes its time
        return snap and _quorum_doc(snap)

    async def unanswered_when_large(self, settings: Settings) -> frozenset[str]:
        """Those behind a path that loses large packets; they are waited for."""
        names = [name for name in settings.cluster.peer_names if name != settings.me]
        lost = frozenset(filter(self._loses_large, names))
        await asyncio.sleep(TIMEOUT_S if lost else 0.02)  # noqa: TID251 - an answer takes its time
        return lost

    async def ask(self, settings: Settings) -> dict[str, QuorumDoc]:
        """Query the peers. A query to an unreachable peer waits for its timeout."""
        names = [name for name in settings.cluster.peer_names if name != settings.me]
        found = {name: snap for name in names if not self._is_far(name) and (snap := self._asked(name))}
        await asyncio.sleep(0.02 if len(found) == len(names) else TIMEOUT_S)  # noqa: TID251 - an answer takes its time
        return {name: _quorum_doc(snap) for name, snap in found.items()}

    def _is_far(self, name: str) -> bool:
        return 2 * self._round_trip_s(name) > TIMEOUT_S


def _quorum_doc(snap: Snapshot) -> QuorumDoc:
    return QuorumDoc(
        status="pass" if snap.cluster.has_quorum else "fail",
        can_notify=snap.can_notify,
        is_reserve=snap.is_reserve,
        alerts=snap.alerts,
        posted=snap.posted,
        votes=snap.votes,
        members=snap.members,
        sync_s=snap.cluster.sync_s,
        disk_error=snap.cluster.trouble,
    )


async def no_reply(_peer: str, _body: bytes, _timeout_s: float) -> bytes:
    """Pings are only evaluated here, not sent, so no peer is asked for one."""
    return b""


class HostFile:
    """The small file of a peer, on a host that outlives its processes."""

    def __init__(self) -> None:
        self.content = b""

    async def load(self) -> bytes:
        """What an earlier process left."""
        return self.content

    async def save(self, content: bytes) -> None:
        """Save immediately."""
        self.content = content


class NoWeb:
    """A web server that only passes on the statuses that it would show."""

    def __init__(self, show: Callable[[Mapping[str, HeldVerdict]], None]) -> None:
        self._show = show

    def on_state(self, state: State, index: int) -> None:
        """Nobody listens."""

    def on_verdicts(self, held_verdicts: Mapping[str, HeldVerdict]) -> None:
        """Pass them on."""
        self._show(held_verdicts)

    def reload(self, settings: Settings) -> None:
        """Nothing to reload."""

    async def start(self) -> None:
        """Nothing to start."""

    async def stop(self) -> None:
        """Nothing to stop."""
