"""The simulated world: hosts, network, channels and services of one cluster, and the two minutes of one run.

World(plan).run() founds a cluster, lets the faults of the plan happen for a minute, heals everything, and
gives it a minute to converge. It returns the History of the run. Equal plans give equal traces.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from random import Random
from typing import Final

from simulation import audience, configuration, delays, placement, signs
from simulation.channels import SimChannel
from simulation.clocks import WALL_S, HostClock
from simulation.history import History, Outage, Second, cell
from simulation.injector import Injector
from simulation.loop import Timeline
from simulation.network import Network
from simulation.plans import FAILURES, FAULTS_S, HEALING_S, LONG_OUTAGES, PODS, SERVICES, Plan, names
from simulation.process import Host, Process
from simulation.prometheus import SEND_EVERY_S, Prometheus
from simulation.raft import Running, SimRaft
from simulation.targets import OUTAGES, Targets
from support.raft.sim_disk import SimCrash, SimDisk

from watchtower.clock import AGREE_S
from watchtower.cluster.net.frames import CHUNK_BYTES_MAX
from watchtower.cluster.raft import adapter
from watchtower.core.commands import Ping
from watchtower.core.ledger import incidents
from watchtower.core.ledger.incidents import Move
from watchtower.core.model import Level, Stage, State
from watchtower.core.quorum_loss.sending import Sending
from watchtower.core.settings import CLUSTER_SUBJECT, LAN, PEER_PREFIX
from watchtower.core.status import Outgoing
from watchtower.core.view import is_clock_off
from watchtower.probes.health import STEP_REMEMBERED_S

RESTART_S: Final = 1.0
"""The supervisor restarts a process after this time."""
POLL_S: Final = 1.0
PART_BYTES: Final = 700
BOOT_S: Final = 5_000.0
WATCHED_HEALING_S: Final = 85.0
"""With all features, runs continue long enough for a wrong receiver to exceed the guaranteed time."""
STEADY_S: Final = 15.0
LONG_OUTAGE_S: Final = 95.0
"""A long outage outlasts the healing by more than the guaranteed minute, its detection and a digest."""
RECOVERY_S: Final = 50.0
"""The run then outlasts the time that is allowed for its recovery."""


class SeededRandom:
    """A replacement for pysyncobj's random module, of which it calls only `random`."""

    def __init__(self, random: Random) -> None:
        self.random = random.random


class World:
    """One run of one plan: `faults_s` of faults, `healing_s` to converge.

    `calm_s` after the healing one service fails for `calm_lasts_s`, to check that it is detected and notified
    in time.
    """

    faults_s = FAULTS_S
    healing_s = HEALING_S
    calm_s = 33.0
    calm_lasts_s = 12.0

    def __init__(self, plan: Plan, *, keeps_trace: bool = False) -> None:
        self.plan = plan
        self.faults_s = plan.lasts or self.faults_s
        if plan.shape.has_all_features:
            self.healing_s = WATCHED_HEALING_S + configuration.SLOWED_S * bool(plan.shape.hourly)
        self.seed = plan.seed
        self.peers = names(plan.peers)
        self.time = Timeline()
        self.history = History(keeps_trace=keeps_trace)
        self.history.now = lambda: self.time.now
        self.history.shape = plan.shape
        self.history.pause_s = configuration.SLOWED_S if plan.shape.hourly else 0.0
        slowest_s = audience.slowest_s(plan.shape)
        self.calm_s += slowest_s
        self.calm_lasts_s += slowest_s
        self.healing_s += 3 * slowest_s
        self.long_outage_s = LONG_OUTAGE_S + slowest_s + self.history.pause_s
        if plan.shape.outages == "long":
            needed_s = self.long_outage_s + RECOVERY_S + slowest_s + self.history.pause_s
            self.healing_s = max(self.healing_s, needed_s)
        self.network = Network(self.time, self._random("network"), self.peers)
        self.channels = {
            name: SimChannel(name, configuration.CHANNEL_KINDS[name])
            for name in configuration.channels(plan.shape)
        }
        services = audience.settings_of(plan.shape, plan.peers).services
        watched = tuple(name for name in services if "/" not in name)
        self.targets = Targets(self.time, watched + PODS * plan.shape.has_all_features, self._probe_peer)
        self.prometheus = Prometheus(self)
        clocks = self._random("clocks")
        self.hosts = {name: self._host(name, clocks) for name in self.peers}
        self.injector = Injector(self, self._random("acts"))
        self._pings = self._random("beats")

    def _random(self, what: str) -> Random:
        return Random(f"{what} {self.plan.seed} {self.plan.peers}")  # noqa: S311 - a run is repeated by its seed

    def _host(self, name: str, random: Random) -> Host:
        clock = HostClock(self.time, BOOT_S + random.uniform(0, 1000), 1.0 + random.uniform(-5e-4, 5e-4))
        return Host(name, clock, SimDisk())

    @property
    def true_wall(self) -> float:
        """The correct wall-clock time."""
        return WALL_S + self.time.now

    @property
    def is_troubled(self) -> bool:
        """True until the healing: connecting may take long, and the ideal log loses proposals."""
        return not self.history.healed_at

    def run(self) -> History:
        adapter.use(now_s=Running.now_s, dice=SeededRandom(self._random("pysyncobj")))
        watch = LogWatch(self.history)
        move = incidents.move
        incidents.move = self._counted(move)
        sent = Sending.record_outcome
        Sending.record_outcome = self._recorded(sent)
        # Snapshots are small here, and must travel in many parts all the same.
        setattr(adapter, "CHUNK_BYTES_MAX", PART_BYTES)  # noqa: B010 - a constant of the product
        try:
            self._schedule()
            self._play()
            self._finish()
        finally:
            incidents.move = move
            Sending.record_outcome = sent
            setattr(adapter, "CHUNK_BYTES_MAX", CHUNK_BYTES_MAX)  # noqa: B010 - as above
            watch.end()
            adapter.use()
            for host in self.hosts.values():
                if host.process is not None:
                    host.process.crash("the run is over")
        for spell in self.history.spells:
            spell.until = min(spell.until, self.time.now)
        return self.history

    def _play(self) -> None:
        self.time.run(self.faults_s + self.healing_s)
        self._outlast_flapping()

    def _outlast_flapping(self) -> None:
        """Go on until the all-clear for a second notice is overdue."""
        if self.history.later_notices():
            held_until = self.faults_s + delays.STABLE_S
            self.time.run(max(self.time.now, held_until + RECOVERY_S))

    def _counted(self, move: Callable[[Level | None, Level], Move | None]) -> Callable[..., Move | None]:
        """The table's lookup, counting the cells that decide visits."""

        def counted(current: Level | None, verdict: Level) -> Move | None:
            self.history.cells[cell(current, verdict)] += 1
            return move(current, verdict)

        return counted

    def _recorded(self, sent: Callable[..., None]) -> Callable[..., None]:
        """A peer's bookkeeping without a majority, noting what it takes to be accepted."""

        def recorded(sender: Sending, message: Outgoing, taken_by: str, *rest: object) -> None:
            if taken_by:
                self.history.accepted_unconfirmed.append((self.time.now, taken_by, message.id))
            sent(sender, message, taken_by, *rest)

        return recorded

    def _schedule(self) -> None:
        for fault in self.plan.faults:
            self.time.at(fault.at, self.injector.do, fault)
        for place, host in enumerate(self.hosts.values()):
            self.time.at(0.1 * place, self.start, host)
        self.time.at(self.faults_s, self._heal)
        self._schedule_final_outage()
        self.time.after(POLL_S, self._sample)
        if "nightly" in self.targets.names:
            self.time.after(configuration.PING_EVERY_S, self._ping)
        if self.plan.shape.has_all_features:
            self.time.after(SEND_EVERY_S, self.prometheus.send)

    def _schedule_final_outage(self) -> None:
        self.time.at(self.faults_s + self.calm_s, self._fail_in_calm)

    def _heal(self) -> None:
        """End all faults."""
        self.history.note("HEAL")
        self.history.healed_at = self.time.now
        self.injector.heal()
        self._repair_services()

    def _repair_services(self) -> None:
        """The seed determines whether failing services recover."""
        random = self._random("heal")
        for service in self.targets.names:
            if service in LONG_OUTAGES:
                self.time.after(self.long_outage_s, self.targets.become, service, "well")
            elif self.targets.true(service) != "well" and (service == "nightly" or random.random() < 0.6):
                self.targets.become(service, "well")

    def _fail_in_calm(self) -> None:
        """One service that is healthy fails for a while, with nothing else wrong."""
        well = [name for name in ("web", "db") if self.targets.true(name) == "well"]
        newest = self.newest()
        well = [name for name in well if newest and not newest.state.open_incident(name)]
        is_idle = self.time.now > self.history.clock_set_at + STEP_REMEMBERED_S + 1.0
        if well and is_idle:
            self.history.calm_service = self._random("calm").choice(well)
            self.history.calm_at = self.time.now
            self.targets.become(self.history.calm_service, self._random("calm failure").choice(FAILURES))
            self.time.after(self.calm_lasts_s, self.targets.become, self.history.calm_service, "well")

    # ---- processes

    def start(self, host: Host) -> None:
        """Start a process there, if none runs and there is power."""
        if host.process is None and not host.is_off:
            Process(host, self)

    def make_raft(self, process: Process) -> SimRaft:
        """The Raft of a new process."""
        return SimRaft(process, self.time, process.host.clock, self.network, process.engine)

    def ended(self, process: Process) -> None:
        """A process has ended: its supervisor starts it again."""
        if "killed" in process.span.how:
            process.host.disk.crash(self._random(f"crash {process.id}"))
        self.time.after(RESTART_S, self.start, process.host)

    @property
    def living(self) -> list[Process]:
        """All running processes."""
        return [host.process for host in self.hosts.values() if host.process is not None]

    def newest(self) -> Process | None:
        """The living process that has applied the most."""
        return max(self.living, key=lambda process: process.state.entries, default=None)

    def alerter(self) -> str:
        """The peer that holds the lease, else whoever the ledger names."""
        for process in self.living:
            if process.is_alerter():
                return process.name
        newest = self.newest()
        return newest.state.lease.holder if newest is not None else ""

    def leader(self) -> str:
        """The Raft leader of the newest term, if any."""
        leaders = [process for process in self.living if process.raft.status.role == "leader"]
        newest = max(leaders, key=lambda process: process.raft.status.term, default=None)
        return newest.name if newest is not None else ""

    def sender(self) -> str:
        """Whoever is sending something now."""
        for process in self.living:
            for item in process.state.notifications.values():
                if item.stage is Stage.CLAIMED and item.owner == process.name:
                    return process.name
        return self.alerter()

    def _probe_peer(self, me: str, other: str) -> str:
        process = self.hosts[other].process
        if self._is_unreachable(me, other):
            return "hangs"
        if process is None:
            return "refuses"
        if process.is_paused or process.is_blocked:
            return "hangs"
        if process.peer.snapshot().ready_reason:
            return "unready"
        return "well" if self.is_linked(me, other) else "unlinked"

    def _is_unreachable(self, me: str, other: str) -> bool:
        """Packets to that host, or its answers, are lost."""
        return self.network.is_cut(me, other) or self.network.is_cut(other, me)

    def has_reference(self, name: str) -> bool:
        """Whether this peer's reference probe succeeds. If it targets a peer, a refused connection counts."""
        if self.plan.shape.reference == "peers" and all(
            self._is_unreachable(name, other) for other in self.peers if other != name
        ):
            return False
        return self.hosts[name].reference_holds

    def is_linked(self, me: str, other: str) -> bool:
        """Whether there is a link."""
        return self.network.is_open(me, other)

    # ---- periodic tasks

    def _ping(self) -> None:
        """The nightly job calls a peer, and another one when the first does not answer."""
        self.time.after(configuration.PING_EVERY_S, self._ping)
        if self.targets.true("nightly") != "well":
            return
        for process in self._pings.sample(self.living, min(2, len(self.living))):
            if not process.is_paused and process.raft.is_started:
                process.loop.call_soon(self._receive_ping, process)

    def _receive_ping(self, process: Process) -> None:
        process.loop.create_task(self._record_ping(process))

    async def _record_ping(self, process: Process) -> None:
        """Like the HTTP handler, which refuses pings while its clock is off."""
        snap = process.peer.snapshot()
        is_off = is_clock_off(process.name, snap.view)
        ping = Ping(service="nightly", at_wall=self.true_wall if is_off else snap.now.wall)
        if is_off or await process.cluster.submit(ping) is None:
            process.refused_pings.keep(ping)

    def _sample(self) -> None:
        """Once a second, record sizes, outages, and which peers have been refilled."""
        self.time.after(POLL_S, self._sample)
        history = self.history
        has_majority = any(process.cluster.status().has_quorum for process in self.living)
        # Peers that have agreed on a wrong time keep it for a minute after their clocks are right.
        if history.faults["clock-step"] and any(map(self._has_wrong_time, self.living)):
            history.clock_set_at = self.time.now + POLL_S
            history.begin("wrong time", "")
        else:
            history.end("wrong time", "")
        for peer in self.peers if history.members else ():
            (history.end if peer in history.members else history.begin)("removed", peer)
        history.seconds.append(self._second(has_majority=has_majority))
        self._sample_outages(has_majority=has_majority)
        history.peak("frames in flight", self.network.in_flight_max)
        for process in self.living:
            timers, tasks = process.loop.load
            history.peak("timers", timers)
            history.peak("tasks", tasks)
            history.peak("inbox", process.raft.inbox_max)
            history.peak("log bytes", process.raft.status.log_bytes)
            history.terms = max(history.terms, process.raft.status.term)
            history.peak("notifications", len(process.state.notifications))
            if process.raft.status.quarantine:
                process.host.is_without_memory = True
            elif process.host.is_without_memory and process.raft.ticks > 5:
                process.host.is_without_memory = False
                process.note("remembers again")

    def _has_wrong_time(self, process: Process) -> bool:
        return not process.loop.is_paused and abs(process.clock.now().wall - self.true_wall) > AGREE_S

    def _second(self, *, has_majority: bool) -> Second:
        targets, now, watchers = self.targets, self.time.now, self._watchers()
        failing = {name for name in targets.names if targets.true(name) not in ("well", "login")}
        down = {name for name in failing if targets.true(name) in OUTAGES}
        down.update(() if self.prometheus.is_dead else self.prometheus.always_firing)
        voters = [process for process in self.living if process.name != self.plan.shape.witness]
        # A peer whose wall clock has jumped distrusts its probes for a while.
        jumps = [
            one for one in self.history.spells if one.what == "clock" and now < one.until + STEP_REMEMBERED_S
        ]
        senders = tuple(one.name for one in watchers if all(jump.who != one.name for jump in jumps))
        is_settled = all(now - one.span.born > min(STEADY_S, now - 1.0) for one in voters)
        return Second(
            at=now,
            down=frozenset(down.difference(PODS * self.prometheus.is_dead)),
            failing=frozenset(failing | targets.doubted | set(PODS * self.prometheus.is_dead)),
            accepting=frozenset(name for name, one in self.channels.items() if one.mode == "accepts"),
            has_majority=has_majority,
            senders=senders,
            needed=(len(self.peers) - bool(self.plan.shape.witness)) // 2 + 1 if has_majority else 1,
            is_steady=is_settled and len(senders) == len(voters) > 0 and not targets.doubted,
            entries={one.name: one.state.entries for one in self.living},
        )

    def _sample_outages(self, *, has_majority: bool) -> None:
        history = self.history
        # rules/safety.py judges the services that can wait for a cause or a group.
        routed = (name for name in (*SERVICES, "queue") if audience.listeners(self.plan.shape, name))
        down = filter(self.targets.is_down, routed)
        blind = () if has_majority or not history.log else (CLUSTER_SUBJECT,)
        history.outages += map(self._outage, (*down, *blind, *self._with_another_file()))

    def _with_another_file(self) -> Iterator[str]:
        """Peers that run another file than the alerter."""
        alerter = self.hosts.get(self.alerter())
        for process in self.living if alerter else ():
            if alerter and process.host.running != alerter.running:
                yield PEER_PREFIX + process.name

    def _watchers(self) -> list[Process]:
        """The peers that can probe the services and vote. A slow peer among fast ones counts as absent."""
        slow = set(filter(self._is_slow, self.peers))
        is_minority = 2 * sum(process.name not in slow for process in self.living) > len(self.peers)
        return [
            process
            for process in self.living
            if process.name != self.plan.shape.witness
            and not (process.is_paused or process.is_blocked or process.host.is_forgetful)
            and process.host.reference_holds
            and process.host.clock.boot() >= process.peer.settings().probe.after_boot_s
            and not (is_minority and process.name in slow)
        ]

    def _is_slow(self, name: str) -> bool:
        """Its syncs outlast the shortest election timeout, or only small frames pass on all its links."""
        others = (other for other in self.peers if other != name)
        is_narrow = all(self.network.loses_large(name, other) for other in others)
        return is_narrow or self.hosts[name].slow_s > LAN.raft_min_s

    def _outage(self, service: str) -> Outage:
        """What is known of a service that fails now, and could be done about it."""
        watchers = [
            one for one in self._watchers() if placement.may_probe(one.name, service, self.plan.shape)
        ]
        listeners = audience.listeners(self.plan.shape, service)
        notifiers = tuple(process.name for process in watchers if self._reaches(process, listeners))
        newest, untroubled = self.newest(), tuple[str, ...]()
        state = newest.state if newest else State()
        if not notifiers:
            # A channel that nothing was sent to may work, as far as any peer can know.
            tried = {item.channel for item in state.notifications.values() if item.failures}
            is_hopeless = tried.issuperset(self.channels) and not any(
                self._reaches(process, self.channels) for process in watchers
            )
            places = (signs.untroubled(process, is_hopeless=is_hopeless) for process in watchers)
            untroubled = tuple(chain.from_iterable(places))
        return Outage(at=self.time.now, service=service, notifiers=notifiers, untroubled=untroubled)

    def _reaches(self, process: Process, channels: Iterable[str]) -> bool:
        """Whether one of these channels accepts messages from this peer."""
        return any(self.channels[name].mode_for(process.name) == "accepts" for name in channels)

    def _finish(self) -> None:
        history = self.history
        history.ended_at = self.time.now
        history.truth = self.targets.history
        history.misled = self.targets.misled
        for name, host in self.hosts.items():
            process = host.process
            if process is None:
                history.statuses[name] = "not running"
                continue
            history.finals[name] = process.state
            status = process.raft.status
            history.statuses[name] = f"{status.role} of {status.leader}, term {status.term}" + (
                f", quarantine {status.quarantine}" if status.quarantine else ""
            )
            for failure in process.loop.failures:
                history.problem(f"{process.id}: {failure}")
        history.final_conditions = {name: self.targets.true(name) for name in self.targets.names}


class LogWatch(logging.Handler):
    """Captures what the product logs: any exception in it is a problem."""

    def __init__(self, history: History) -> None:
        super().__init__(logging.WARNING)
        self._history = history
        self._before: list[tuple[logging.Logger, int, bool]] = []
        for name, level in (("watchtower", logging.WARNING), ("pysyncobj", logging.CRITICAL)):
            logger = logging.getLogger(name)
            self._before.append((logger, logger.level, logger.propagate))
            logger.setLevel(level)
            logger.propagate = False
            logger.addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        """Keep exceptions; the rest only shows in the trace."""
        error = record.exc_info[1] if record.exc_info else None
        if record.name.startswith("pysyncobj"):
            # pysyncobj logs a problem and continues, so anything that it logs fails the run.
            self._history.problem(record.getMessage())
        elif (
            record.name == "watchtower.peer.quorum_loss" and record.levelno >= logging.ERROR and error is None
        ):
            self._history.problem(record.getMessage())  # a move that the transition table lacks
        elif error is not None and not isinstance(error, SimCrash):
            self._history.problem(f"{record.getMessage()} {type(error).__name__}: {error}")
        elif self._history.trace is not None:
            # Not part of the hash: the trace is the same whether its lines are kept or not.
            self._history.trace.append(f"           log: {record.getMessage()}")

    def end(self) -> None:
        """Stop capturing the log."""
        for logger, level, propagate in self._before:
            logger.removeHandler(self)
            logger.setLevel(level)
            logger.propagate = propagate
