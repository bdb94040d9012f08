"""Thousands of services fail and recover on simulated peers that have a core each (cpu_time.py).

The peers are those of every simulation, with a configuration from the real loader. Names and error texts have
their greatest length. A probe, a disk write and a garbage collection cost nothing, and there is no history.

All nine peers probe, vote and take part in Raft. The rest is the same work on each, so to save time only the
*measured* peers do it: they apply the log on their own, hash it, evaluate services and can be the alerter.
"""

from __future__ import annotations

import asyncio
import gc
import hashlib
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Final, cast

import msgspec
from msgspec.structs import replace
from simulation import configuration
from simulation.channels import SimChannel
from simulation.clocks import HostClock
from simulation.cpu_time import Core
from simulation.history import History
from simulation.loop import PeerLoop, Timeline
from simulation.network import Network
from simulation.plans import Plan
from simulation.process import Host, Process, Surroundings
from simulation.raft import Running, SimRaft
from simulation.targets import Targets
from simulation.world import BOOT_S, LogWatch, SeededRandom
from support.estate import Estate
from support.raft.sim_disk import SimDisk

from watchtower.cluster.raft import adapter
from watchtower.config.loader import load
from watchtower.core.agenda import Agenda
from watchtower.core.commands import AcknowledgeDigest, Answer, Command, Entry, SetSilence
from watchtower.core.ledger import state_machine
from watchtower.core.model import (
    EVIDENCE_TEXT_MAX,
    HOUR_S,
    Acknowledgement,
    Level,
    Matcher,
    MuteReason,
    NoticeKind,
    Opinion,
    Result,
    Silence,
    SilenceKind,
    State,
)
from watchtower.core.rules import placement
from watchtower.core.settings import Service, Settings
from watchtower.core.status import ProbeStats, Trouble
from watchtower.core.verdicts.observer import Observer
from watchtower.notify import channels
from watchtower.notify.delivery.dispatcher import Dispatcher
from watchtower.peer.parts import ProbeScheduler
from watchtower.probes.scheduler import Scheduler

PEERS: Final = tuple("abcdefghi")
CHANNELS: Final = {
    "chat": "slack://xoxb-1-2-abc/C0123ABCDEF",
    "pager": "goalert://pager.test/00000000-0000-0000-0000-000000000000",
}
"""These two kinds cost the most: a bot edits its messages, and a pager has keys to track."""
EXPECTED: Final = (("chat", NoticeKind.FIRING), ("pager", NoticeKind.FIRING), ("chat", NoticeKind.RESOLVED))
"""What is sent about each service. A page that many share is closed by the recovery of the last one."""
INTERVAL_S: Final = 30
MEASURED_MIN: Final = 2
"""The alerter, and the peer that takes over from it."""
PHASE_S_MAX: Final = 600.0
ACKS_PER_S: Final = 10


@dataclass(frozen=True, kw_only=True)
class Phase:
    """The figures of a part of the run. `loop_s` and `raft_s` are the CPU times of the longest turns."""

    name: str
    took_s: float
    cpu_percent: list[float]
    loop_s: float
    raft_s: float
    ledger_bytes: int
    elections: int
    takeovers: int


def _settings(estate: Estate) -> Settings:
    """Nine peers, of which three probe each service."""
    lines = [
        f"cluster:\n  name: {configuration.CLUSTER}\n  secret: {_digest('secret')}\n  peers:",
        *(f"    {one}: {{raft: '{one}.test:7946', http: 'http://{one}.test:8080'}}" for one in PEERS),
        "notify:",
        *(f"  {name}: {url}" for name, url in CHANNELS.items()),
        f"defaults:\n  interval: {INTERVAL_S}s\n  alert: [{', '.join(CHANNELS)}]",
        "  confirm: {peers: 3}",
        estate.routes(*CHANNELS),
        "services:",
        *("  " + estate.line(number, f"tcp://host{number}.test:80") for number in range(len(estate.names))),
    ]
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "watchtower.yaml")
        path.write_text("\n".join(lines))
        return load(path, peer=PEERS[0], environ={})


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


async def _wait_forever() -> None:
    await asyncio.Event().wait()


class _AppendingDisk(SimDisk):
    """A disk that never fails. SimDisk copies a file to append to it, which would count as CPU time."""

    def __init__(self) -> None:
        super().__init__()
        self._appended: dict[str, list[bytes]] = {}

    def read(self, name: str) -> bytes | None:
        begin = super().read(name)
        return None if begin is None else b"".join((begin, *self._appended[name]))

    def append(self, name: str, data: bytes) -> None:
        self._appended[name].append(data)

    def create(self, name: str, data: bytes) -> None:
        super().create(name, data)
        self._appended[name] = []

    def rename(self, old: str, new: str) -> None:
        super().rename(old, new)
        self._appended[new] = self._appended.pop(old)


class _LargeProcess(Process):
    """A peer without the checks and records of the simulation, which would count as its CPU time."""

    def __init__(self, host: Host, world: LargeWorld) -> None:
        self._own = replace(world.settings, me=host.name)
        super().__init__(host, world)
        self.replica.apply = state_machine.apply
        self.peer._parts.observer, self.peer._parts.agenda = Observer(), Agenda()
        world.cores[host.name].loop.carry(self.loop)
        if host.name not in world.measured:
            self.replica.apply = world.apply_once
            self.replica.continue_hash = lambda: setattr(self.replica, "_hashing", None)  # type: ignore[method-assign] # left out
            self.peer._evaluation.run = _wait_forever  # type: ignore[method-assign] # left out
            self.dispatcher.run = self._dispatch_once_assigned  # type: ignore[method-assign] # starts late

    async def _dispatch_once_assigned(self) -> None:
        """The alerter may assign a message to any peer after the measured ones were too busy to send it."""
        while not any(item.sender == self.name for item in self.state.queued()):  # noqa: ASYNC110 - polling is cheaper here
            await asyncio.sleep(5.0)  # noqa: TID251 - searching every new state would cost too much
        await Dispatcher.run(self.dispatcher)

    def _settings(self, text: str | None = None) -> Settings:
        return self._own

    def _scheduler(self, settings: Settings) -> ProbeScheduler:
        return _Worker(self, settings, self._world)


class _Worker:
    """The real scheduler on a loop of its own, like a worker process on a second core. It is not measured."""

    def __init__(self, process: Process, settings: Settings, world: Surroundings) -> None:
        self._process, self._world = process, world
        self._clock = HostClock(world.time, process.host.clock.boot_at(world.time.now))
        self._loop = PeerLoop(self._clock)  # type: ignore[abstract] # it needs no sockets
        self._scheduler = Scheduler(settings, self._probe, self._clock, self._send)

    @property
    def stats(self) -> ProbeStats:
        return self._scheduler.stats

    def trouble(self) -> Trouble:
        """Each turn of the peer's loop reads all results."""
        return replace(self._scheduler.trouble(), read_boot=self._clock.boot())

    def reload(self, settings: Settings) -> None:
        self._loop.call_soon(self._scheduler.reload, settings)

    def probe_now(self, names: tuple[str, ...], in_s: float = 0.0) -> None:
        self._loop.call_soon(self._scheduler.probe_now, names, in_s)

    async def run(self) -> None:
        self._world.time.loops.append(self._loop)
        self._loop.create_task(self._scheduler.run())
        try:
            await _wait_forever()
        finally:
            self._world.time.loops.remove(self._loop)
            self._world.time.after(0.0, self._loop.bury)

    def _send(self, result: Result) -> None:
        self._process.loop.call_soon(self._process.peer.on_result, result)

    async def _probe(self, service: Service, deadline_boot: float) -> Result:
        result = await self._world.targets.look(self._process.name, self._clock, service, deadline_boot)
        if result.opinion is Opinion.UP:
            return result
        return replace(result, text=(f"{result.text} by {service.name}; " * 3)[:EVIDENCE_TEXT_MAX])


class LargeWorld:
    """One run. `notified` counts the notifications that have arrived, by channel, service and kind."""

    seed = 0
    peers = PEERS
    is_troubled = False  # so that channels connect promptly

    def __init__(self, services: int, measured: int = MEASURED_MIN, *, are_related: bool = False) -> None:
        self.estate = Estate([f"s{_digest(str(number))[:62]}" for number in range(services)], are_related)
        self.settings = settings = _settings(self.estate)
        self.measured = PEERS[:measured]
        self._applied: dict[int, tuple[State, Answer]] = {}
        self.plan = Plan(seed=self.seed, peers=len(PEERS), faults=())
        self.time = Timeline()
        self.history = History()
        self.history.now = lambda: self.time.now
        self._random = Random(self.seed)  # noqa: S311 - only delays
        self.network = Network(self.time, self._random, PEERS)
        self.channels = {
            name: SimChannel(name, configuration.CHANNEL_KINDS[name]) for name in settings.channels
        }
        self.targets = Targets(self.time, tuple(one.name for one in settings.watched), self._probe_peer)
        self.cores = {name: Core(self.time) for name in PEERS}
        self.hosts = {
            name: Host(name, HostClock(cast(Timeline, core.loop), BOOT_S), _AppendingDisk())
            for name, core in self.cores.items()
        }
        self.notified: Counter[tuple[str, str, str]] = Counter()
        self.unhealthy: set[str] = set()
        self._open_pages: set[str] = set()

    def run(self) -> Iterator[Phase]:
        """Yield each phase at its end. Raises AssertionError if one does not end."""
        with self._running():
            yield self._phase("start, until all are up", lambda: self._are_all(Level.UP))
            until = self.time.now + INTERVAL_S / 2
            yield self._phase("all are up", lambda: self.time.now >= until)
            self._become("refuses")
            yield self._phase("all fail, until each is alerted", lambda: self._is_sent(NoticeKind.FIRING))
            if self.estate.are_related:
                yield self._phase("until each is reminded of", self._are_all_reminded)
            lost = next(one for one in self._living if one.is_alerter())
            lost.crash("is killed")
            yield self._phase("the alerter dies, until others stand in", lambda: self._is_replaced(lost.name))
            lost.host.disk = _AppendingDisk()
            _LargeProcess(lost.host, self)
            yield self._phase("it returns with an empty disk", self._has_all_votes)
            if self.estate.are_related:
                yield self._phase("all are acknowledged", self._acknowledge_some)
                yield self._phase("all are silenced", self._silence_all)
            self._become("well")
            yield self._phase(
                "all recover, until each is notified", lambda: self._is_sent(NoticeKind.RESOLVED)
            )

    def problems(self) -> list[str]:
        """Empty if each service was alerted once and has recovered once, and no peer had trouble."""
        wanted = {(channel, name, kind.value) for channel, kind in EXPECTED for name in self.estate.alerted}
        closing = {key for key in self.notified if (key[0], key[2]) == ("pager", NoticeKind.RESOLVED)}
        reminders = {
            key for key in self.notified if key[2] == NoticeKind.REMINDER and self.estate.are_related
        }
        keys = wanted | (self.notified.keys() - closing - reminders)
        wrong = [key for key in keys if self.notified[key] != (key in wanted)]
        return [
            *(f"{' '.join(key)}: {self.notified[key]} times (one of {len(wrong)})" for key in wrong[:5]),
            *(f"the page {key} is still open" for key in sorted(self._open_pages)[:5]),
            *sorted(self.unhealthy),
            *self.history.problems,
        ]

    @contextmanager
    def _running(self) -> Iterator[None]:
        adapter.use(now_s=Running.now_s, dice=SeededRandom(self._random))
        watch = LogWatch(self.history)
        for channel in self.settings.channels.values():
            channels.build(channel)  # a real peer imports the plugins at its start, in a thread
        gc.disable()  # a collection would charge one peer for the objects of all
        try:
            for host in self.hosts.values():
                _LargeProcess(host, self)
            yield
        finally:
            gc.enable()
            watch.end()
            adapter.use()
            for process in self._living:
                process.crash("the run is over")
            self.time.run(self.time.now)  # the workers end

    def _phase(self, name: str, is_over: Callable[[], bool]) -> Phase:
        cores = [self.cores[one.name] for one in self._living if one.name in self.measured]
        for core in cores:
            core.loop.cpu_s = core.raft.cpu_s = core.loop.longest_s = core.raft.longest_s = 0.0
        began, term, epoch = self.time.now, self._term, self._state.lease.epoch
        while not is_over():
            assert self.time.now < began + PHASE_S_MAX, f"not within {PHASE_S_MAX} s: {name}"
            self._second()
        took_s = self.time.now - began
        return Phase(
            name=name,
            took_s=took_s,
            cpu_percent=[100 * core.cpu_s / took_s for core in cores],
            loop_s=max(core.loop.longest_s for core in cores),
            raft_s=max(core.raft.longest_s for core in cores),
            ledger_bytes=len(msgspec.json.encode(self._state)),
            elections=self._term - term,
            takeovers=self._state.lease.epoch - epoch,
        )

    def _second(self) -> None:
        self.time.run(self.time.now + 1.0)
        oldest = min((one.state.entries for one in self._living if one.name not in self.measured), default=0)
        self._applied = {entries: one for entries, one in self._applied.items() if entries >= oldest}
        history = self.history
        for receipt in history.receipts:
            about = [(name, kind) for name, kind in receipt.about if name and "/" not in name]
            self.notified.update((receipt.channel, *one) for one in about)
        for page in (one for one in history.deliveries if one.key):
            (self._open_pages.discard if page.closes else self._open_pages.add)(page.key)
        records: tuple[list[Any], ...] = (
            history.receipts,
            history.proposals,
            history.acks,
            history.deliveries,
        )
        for record in records:
            record.clear()
        rows = self._state.peers.items()
        self.unhealthy.update(f"{name}: {row.unhealthy_reason}" for name, row in rows if row.unhealthy_reason)

    def _become(self, condition: str) -> None:
        for name in self.targets.names:
            self.targets.become(name, condition)

    # ---- the ends of the phases

    def _are_all(self, level: Level) -> bool:
        held = self._living[0].peer.snapshot().view.held_verdicts
        is_listed = any(row.votes or row.default is not Opinion.UP for row in self._state.peers.values())
        return not is_listed and all(
            name in held and held[name].level is level for name in self.targets.names
        )

    def _is_sent(self, kind: NoticeKind) -> bool:
        names = self.estate.alerted
        keys = ((channel, name, kind.value) for channel, one in EXPECTED if one is kind for name in names)
        waiting = (*self._state.queued(), *self._state.held())
        return all(key in self.notified for key in keys) and all(one.kind is not kind for one in waiting)

    def _are_all_reminded(self) -> bool:
        return all(
            ("chat", name, NoticeKind.REMINDER.value) in self.notified for name in self.estate.reminded
        )

    def _acknowledge_some(self) -> bool:
        """Acknowledge a few digests. True if none was left."""
        state, peer = self._state, self._living[-1]
        alerts = (one for one in state.notifications.values() if one.kind is NoticeKind.FIRING and one.digest)
        digests = {
            one.digest for one in alerts if one.channel == "chat" and not state.incidents[one.incident].ack
        }
        ack = Acknowledgement(by="Jane", note="", at_wall=peer.peer.snapshot().now.wall)
        for digest in sorted(digests)[:ACKS_PER_S]:
            self._submit(AcknowledgeDigest(id=digest, ack=ack))
        return not digests

    def _silence_all(self) -> bool:
        """Set a silence, unless there is one. True once it has muted every service."""
        state, now_wall = self._state, self._living[-1].peer.snapshot().now.wall
        if not state.silences:
            silence = Silence(
                id="all",
                kind=SilenceKind.SILENCE,
                matchers=(Matcher(label="service", patterns=("s*",)),),
                author="Jane",
                reason="",
                starts_wall=now_wall,
                ends_wall=now_wall + HOUR_S,
                created_wall=now_wall,
            )
            self._submit(SetSilence(silence=silence))
        incidents = map(state.open_incident, self.estate.names)
        return all(one and one.muted and one.muted.why is MuteReason.SILENCED for one in incidents)

    def _submit(self, command: Command) -> None:
        process = self._living[-1]
        process.loop.create_task(process.peer._parts.cluster.submit(command))

    def _is_replaced(self, peer: str) -> bool:
        return not self._state.row(peer).boot_id and self._has_all_votes()

    def _has_all_votes(self) -> bool:
        """Whether each living peer reports as down its own services, and those of the peers it replaces."""
        state = self._state
        living = {one.name for one in self._living}
        return all(
            state.row(peer).vote(service.name).opinion is Opinion.DOWN
            for service in self.settings.watched
            for peer in {*placement.voters(state, service), *living.intersection(service.voters)}
        )

    @property
    def _living(self) -> list[Process]:
        return [host.process for host in self.hosts.values() if host.process]

    @property
    def _state(self) -> State:
        return max((one.state for one in self._living), key=lambda state: state.entries)

    @property
    def _term(self) -> int:
        return max(one.raft.status.term for one in self._living)

    # ---- what a process sees

    def apply_once(self, state: State, entry: Entry) -> tuple[State, Answer]:
        """The `apply` that the peers share which are not measured."""
        if state.entries not in self._applied:
            self._applied[state.entries] = state_machine.apply(state, entry)
        return self._applied[state.entries]

    def make_raft(self, process: Process) -> SimRaft:
        """The Raft of a new process, in the other thread of its core."""
        time = cast(Timeline, self.cores[process.name].raft)
        return SimRaft(process, time, process.host.clock, self.network, process.engine)

    def ended(self, process: Process) -> None:
        """No process ends by itself."""
        raise AssertionError(f"{process.id} {process.span.how}: {self.history.problems}")

    def has_reference(self, name: str) -> bool:
        """The network of every peer works."""
        return True

    def _probe_peer(self, _me: str, other: str) -> str:
        return "well" if self.hosts[other].process else "refuses"
