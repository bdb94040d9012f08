"""The simulated world on an ideal log instead of Raft, which is many times faster.

Peer, lease, dispatcher, decide, faults and checkers are the same; only Raft is replaced by one total order
that every peer applies a prefix of, at its own pace. A proposal may be delayed, lost or duplicated, and its
answer may never come. Loops run less often than in production, which widens every race.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from random import Random
from types import SimpleNamespace
from typing import Any, Final

import msgspec
from simulation.plans import IDEAL_FAULTS_S, Plan
from simulation.process import Process
from simulation.world import World

from watchtower.cluster.raft.engine import Done, OnReason
from watchtower.core.commands import Answer, decode
from watchtower.core.ledger import state_machine
from watchtower.core.model import State
from watchtower.core.settings import PeerSettings
from watchtower.core.status import ClusterStatus
from watchtower.peer import evaluation, pacing, quorum_loss, reporting
from watchtower.probes import schedule, scheduler

PACE: Final = (
    (evaluation, "PASS_EVERY_S", 1.5),
    (reporting, "REPORT_CHECK_EVERY_S", 2.0),
    (evaluation, "IDLE_TICK_S", 1.5),
    (reporting, "IDLE_TICK_S", 1.5),
    (pacing, "GROUP_COMMIT_S", 0.3),
    (quorum_loss, "STEP_EVERY_S", 3.0),
    (reporting, "LAG_CHECK_EVERY_S", 3.0),
    (scheduler, "WAKE_AT_LEAST_S", 3.0),
    (schedule, "SLOT_S_MIN", 0.2),
    (schedule, "SLOT_S_MAX", 0.2),
)
"""The intervals that are longer here, and their values."""

SLOWER_S: Final = 4.0
LOST: Final = 0.03
DOUBLED: Final = 0.03
LATE: Final = 0.05
UNANSWERED: Final = 0.03


class Record(msgspec.Struct, frozen=True):
    """One log entry, with the resulting state and its answer."""

    text: str
    state: State
    answer: Answer


class IdealLog:
    """The one log of the cluster. A peer takes part while it reaches a majority."""

    def __init__(self, world: IdealWorld, random: Random) -> None:
        self._world = world
        self._random = random
        self.records: list[Record] = []
        self.rafts: dict[str, IdealRaft] = {}
        self._stuck_bytes = 0

    def propose(self, raft: IdealRaft, text: str, done: Done) -> None:
        """Submit an entry, which may be lost."""
        dice = self._random.random()
        if dice < LOST and self._world.is_troubled:
            return
        if self._is_too_large(len(text), raft.process.name):
            self._stuck_bytes = max(self._stuck_bytes, len(text))
            return
        wait_s = self._random.uniform(0.0005, 0.01) + raft.lag_s
        if dice > 1.0 - LATE and self._world.is_troubled:
            wait_s += self._random.uniform(0.1, 4.0)
        self._world.time.after(wait_s, self._append, raft, text, done)
        if LOST < dice < LOST + DOUBLED and self._world.is_troubled:
            self._world.time.after(wait_s + self._random.uniform(0.0, 3.0), self._append, raft, text, None)

    def _is_too_large(self, size_bytes: int, sender: str) -> bool:
        network, others = self._world.network, (name for name in self._world.peers if name != sender)
        return all(size_bytes > network.size_limit(sender, other) for other in others)

    def _append(self, raft: IdealRaft, text: str, done: Done | None) -> None:
        # If no peer can pass an entry on, a leader has it in its log, and all later ones wait behind it.
        if not raft.has_quorum or all(
            self._is_too_large(self._stuck_bytes, one) for one in self._world.peers
        ):
            return
        before = self.records[-1].state if self.records else State()
        entry = decode(text)
        after, answer = state_machine.apply(before, entry)
        self.records.append(Record(text, after, answer))
        self._world.history.applied(raft.process.id, after.entries, entry, ok=answer.ok)
        if done is not None and (self._random.random() >= UNANSWERED or not self._world.is_troubled):
            raft.waiting[len(self.records)] = done, text
        for other in self.rafts.values():
            other.follow(self._random.uniform(0.0005, 0.02))


class IdealRaft:
    """One peer's view of the ideal log; stands in for SimRaft."""

    def __init__(self, process: Process, world: IdealWorld) -> None:
        self.process = process
        self._world = world
        self._log = world.log
        self._random = world.log_random
        self._is_started = self._is_following = False
        self._on_tick: Callable[[int], None] = lambda _index: None
        self.index = 0
        self.lag_s = 0.0
        self.waiting: dict[int, tuple[Done, str]] = {}
        self.status = ClusterStatus()
        self.disk_times = SimpleNamespace(sync_s=0.0, wait_s=0.0, waited_s=0.0)
        self.ticks = 0
        self.inbox_max = 0

    # ---- what Cluster and Process call

    @property
    def is_started(self) -> bool:
        """True while it runs."""
        return self._is_started

    is_alive = is_started
    tick_gap_s = commit_age_s = 0.0

    def start(self, on_tick: Callable[[int], None], on_fault: OnReason) -> Future[None]:
        """Begin with what this host held, or a little less: the rest is replayed."""
        self._on_tick = on_tick
        host = self.process.host
        self.index = 0 if host.is_without_memory else max(0, host.index - self._random.choice((0, 0, 1, 5)))
        self._is_started = True
        self._log.rafts[self.process.name] = self
        self._show()
        self._on_tick(self.index)
        self.look()
        started: Future[None] = Future()
        started.set_result(None)
        return started

    def propose(self, text: str, done: Done) -> bool:
        """Propose one entry."""
        if not self._is_started or self.process.is_dead:
            return False
        self.process.proposed(text)
        self._log.propose(self, text, done)
        return True

    def transfer(self, to: str, told: OnReason) -> bool:
        """There is no leader to hand over."""
        self.process.loop.call_soon(told, "")
        return True

    def relink(self, peers: tuple[PeerSettings, ...]) -> None:
        """Names are addresses here."""

    async def stop(self) -> None:
        """Stop following the log."""
        self.kill()

    def kill(self) -> None:
        """The process is gone."""
        self._is_started = False
        if self._log.rafts.get(self.process.name) is self:
            del self._log.rafts[self.process.name]

    def compact(self) -> None:
        """There is nothing to compact."""

    def call(self) -> None:
        """The process goes on after a pause."""
        self.follow(0.0)

    # ---- following the log

    @property
    def has_quorum(self) -> bool:
        """Whether this peer reaches a majority of living peers, both ways, and its disk is writable."""
        if (
            not self._is_started
            or self.process.is_paused
            or self.process.host.disk.full
            or self.process.host.disk.sync_error
        ):
            return False
        return 2 * (1 + sum(self._links().values())) > len(self._world.peers)

    def _links(self) -> dict[str, bool]:
        return {
            other: self._world.is_linked(self.process.name, other)
            for other in self._world.peers
            if other != self.process.name
        }

    def look(self) -> None:
        """Update the status and catch up on missed entries, once a second."""
        if not self._is_started:
            return
        self._world.time.after(1.0, self.look)
        if self.process.is_paused:
            return
        links = self._links()
        leader = min([self.process.name, *(name for name, is_up in links.items() if is_up)])
        has_quorum = self.has_quorum
        self.status = ClusterStatus(
            role="leader" if has_quorum and leader == self.process.name else "follower",
            leader=leader if has_quorum else "",
            term=1,
            commit_index=self.index + 1,
            applied_index=self.index + 1,
            links=links,
            had_quorum=True,
        )
        self.lag_s = self.process.host.slow_s + self._world.delay_of(self.process.name)
        self.disk_times.sync_s = self.process.host.slow_s
        self.process.note_quorum()
        self.ticks += 6
        self.follow(0.0)

    def follow(self, in_s: float) -> None:
        """Apply what is new, in a moment."""
        if not self._is_following:
            self._is_following = True
            lag_s = self.lag_s + (self._random.random() < LATE) * self._random.uniform(0.0, 1.5)
            self._world.time.after(in_s + lag_s, self._apply)

    def _apply(self) -> None:
        self._is_following = False
        if not self.has_quorum:
            return
        newest = len(self._log.records)
        is_new = newest > self.index
        while self.index < newest:
            self.index += 1
            waiting = self.waiting.pop(self.index, None)
            if waiting is not None:
                done, text = waiting
                self.process.acked(text, self._log.records[self.index - 1].answer)
                done(self._log.records[self.index - 1].answer)
        self.process.host.index = self.index
        if is_new:
            self._show()
        self.ticks += 1
        self._on_tick(self.index)

    def _show(self) -> None:
        if self.index:
            self.process.replica.state = self._log.records[self.index - 1].state


class IdealWorld(World):
    """The world on an ideal log, with 30 s of faults and 45 s to converge."""

    faults_s = IDEAL_FAULTS_S
    healing_s = 46.0
    calm_s = 22.0
    calm_lasts_s = 10.0

    def __init__(self, plan: Plan, *, keeps_trace: bool = False) -> None:
        super().__init__(plan, keeps_trace=keeps_trace)
        self.history.slower_s = SLOWER_S
        self.log_random = self._random("log")
        self.log = IdealLog(self, self.log_random)

    def make_raft(self, process: Process) -> Any:
        """Use the ideal log in place of Raft."""
        return IdealRaft(process, self)

    def is_linked(self, me: str, other: str) -> bool:
        """Whether they reach one another, both ways."""
        raft = self.log.rafts.get(other)
        is_cut = self.network.is_cut(me, other) or self.network.is_cut(other, me)
        return (
            raft is not None and not raft.process.is_paused and not is_cut and not raft.process.host.disk.full
        )

    def delay_of(self, name: str) -> float:
        """The network delay of this peer."""
        return max(self.network.delay(name, other) for other in self.peers if other != name)


@contextmanager
def paced() -> Iterator[None]:
    """The loops of the peers run less often within the block."""
    before = [(owner, name, getattr(owner, name)) for owner, name, _ in PACE]
    for owner, name, value in PACE:
        setattr(owner, name, value)
    try:
        yield
    finally:
        for owner, name, value in before:
            setattr(owner, name, value)
