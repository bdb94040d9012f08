"""A running peer: its tasks, the data flow between its components, startup and shutdown.

    results --> votes --> reports --> log --> applied state --> view --> verdicts --> decide --> log
       |                                           |--> dispatcher (claims, sends, settles)
       |--> history --> web                        |--> web (API, events)

app.py builds the components. A failed evaluation pass is logged and does not renew the lease, so another
peer takes over. If any other loop fails, the peer exits and its service manager restarts it. Calls to the
event log, the web server and the history are contained: alerts do not depend on them.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from msgspec.structs import replace

from watchtower import __version__
from watchtower.clock import IDLE_TICK_S, until_tick, wait_event
from watchtower.cluster.lease import Lease
from watchtower.cluster.raft.node import Cluster
from watchtower.cluster.storage.quorum_loss import AlertFile
from watchtower.core.agenda import Agenda
from watchtower.core.commands import Command, Found, Join, Leaving, Release, Report
from watchtower.core.decide import is_as_before, is_idle, lease_refusal
from watchtower.core.ledger import peers
from watchtower.core.ledger.batches import rounds
from watchtower.core.model import COMMAND_VERSION, Instant, Opinion, Result, ResultKind, State
from watchtower.core.records.prometheus import Alert
from watchtower.core.settings import (
    PEER_PREFIX,
    UNANSWERED_AFTER_S,
    Settings,
    reload_refusal,
    waits_for_start,
)
from watchtower.core.status import Clock, HistoryStats, ProbeStats, Snapshot, Submit, Trouble
from watchtower.core.verdicts import quorum, route53, selfcheck
from watchtower.core.verdicts.observer import Observer
from watchtower.core.view import View, listen
from watchtower.errors import ClusterError, ConfigError
from watchtower.notify.dispatcher import Dispatcher
from watchtower.peer.event_log import log_changes
from watchtower.peer.quorum_loss import OtherPeers, QuorumLossNotices
from watchtower.peer.shutdown import Shutdown
from watchtower.probes.health import Reference
from watchtower.probes.lookups import ResolverCheck
from watchtower.probes.related import DependencyProbes
from watchtower.probes.votes import Vantage
from watchtower.supervision import TaskSupervisor
from watchtower.web.server import WebServer

log = logging.getLogger("watchtower.peer")


PASS_EVERY_S: Final = 0.25
REPORT_CHECK_EVERY_S: Final = 0.25
GROUP_COMMIT_S: Final = 0.025
PAUSE_FACTOR: Final = 3.0
"""A loop pauses this many times as long as it worked, so the peer stays responsive in a large outage."""
PAUSE_S_MAX: Final = 0.25
"""An alert waits for such a pause at each of its votes and passes."""
STANDBY_PAUSE_FACTOR: Final = 10.0
STANDBY_PAUSE_S_MAX: Final = 1.0
MANY_VOTES: Final = 50
"""No pause follows a report of so many, because more are likely to wait."""
LAG_CHECK_EVERY_S: Final = 0.5


class ProbeScheduler(Protocol):
    """Runs the probes: Scheduler in this process, or Workers."""

    @property
    def stats(self) -> ProbeStats:
        """Current counters."""

    def trouble(self) -> Trouble:
        """Why results cannot be trusted now."""

    def reload(self, settings: Settings) -> None:
        """Apply new settings."""

    def probe_now(self, names: tuple[str, ...], in_s: float = 0.0) -> None:
        """Schedule an extra probe of these services."""

    async def run(self) -> None:
        """Probe until cancelled."""


class ResultStore(Protocol):
    """Stores results, or discards them if history is disabled."""

    @property
    def stats(self) -> HistoryStats:
        """Current counters."""

    def take(self, result: Result) -> None:
        """Store a result without blocking or raising."""

    def reload(self, settings: Settings) -> None:
        """Apply new services and retention."""

    async def start(self) -> None:
        """Start writing."""

    async def stop(self) -> None:
        """Flush and close."""


@dataclass(kw_only=True)
class Parts:
    """The components of a peer. `load` rereads the configuration and may raise ConfigError."""

    clock: Clock
    boot_id: str
    new_id: Callable[[], str]
    load: Callable[[], Settings]
    cluster: Cluster
    lease: Lease
    vantage: Vantage
    scheduler: ProbeScheduler
    reference: Reference
    resolver: ResolverCheck
    history: ResultStore
    dispatcher: Dispatcher
    web: WebServer
    others: OtherPeers
    alert_file: AlertFile
    revision: Callable[[], int] = lambda: 0
    """The number of the revision that runs; 0 for the local file."""
    observer: Observer = field(default_factory=Observer)
    agenda: Agenda = field(default_factory=Agenda)


class Peer:
    """One peer. Call `attach`, then `run`."""

    def __init__(self, settings: Settings, clock: Clock) -> None:
        self._settings = self._started = self._probed = settings
        self._clock = clock
        self._view = View(me=settings.me, started_boot=clock.now().boot)
        self._applied = State()
        self._results: dict[str, Result] = {}
        self._loop_lag_s = 0.0
        self._lag_due_boot = math.inf
        self._reload_error = ""
        self._waits_for_start: tuple[str, ...] = ()
        self._fatal = ""
        self._stopping = asyncio.Event()
        self._wake_pass = asyncio.Event()
        self._wake_report = asyncio.Event()
        self._tasks = TaskSupervisor(self._on_loop_end)
        self._deciding: asyncio.Task[None] | None = None
        self._is_idle = False
        self._parts: Parts
        self._reporter: Reporter
        self._dependencies: DependencyProbes
        self._shutdown: Shutdown
        self._notices: QuorumLossNotices

    # ---- Callbacks of the components

    def settings(self) -> Settings:
        """The configuration in use."""
        return self._settings

    def clock_offsets(self) -> tuple[float, ...]:
        """By how much the wall clocks of the other peers differ from ours."""
        return tuple(s for peer, s in self._view.clock_offset_s.items() if peer != self._settings.me)

    def attach(self, parts: Parts) -> None:
        """Connect the components, which were built with this peer's callbacks."""
        self._parts = parts
        self._reporter = Reporter(parts.cluster, parts.vantage, parts.dispatcher, parts.boot_id)
        self._dependencies = DependencyProbes(parts.scheduler.probe_now)
        self._shutdown = Shutdown(
            self._settings.me,
            self._clock,
            parts.cluster,
            parts.dispatcher,
            step_lease=lambda: self._step_lease(parts.cluster.state, self._clock.now()),
            session=self._session,
        )
        self._notices = QuorumLossNotices(
            self._clock,
            parts.new_id,
            lambda: self._settings,
            lambda: self._view,
            cluster=parts.cluster,
            dispatcher=parts.dispatcher,
            vantage=parts.vantage,
            probe_now=parts.scheduler.probe_now,
            others=parts.others,
            file=parts.alert_file,
        )

    def on_applied(self, state: State, index: int) -> None:
        """Pass a newly applied state to the components."""
        now, parts = self._clock.now(), self._parts
        with self._tasks.contained("the event log"):
            log_changes(self._applied, state, self._settings.me)
        if state.readings is not self._applied.readings:
            self._follow_layouts(state)
        is_renewal = state.lease is not self._applied.lease and is_as_before(self._applied, state)
        self._applied = state
        self._view = listen(self._view, state, now)
        parts.lease.observe(state, now)
        parts.dispatcher.on_state(state, self._session(state))
        with self._tasks.contained("the event stream"):
            parts.web.on_state(state, index)
        suspects = parts.vantage.others_suspect(state, now)
        if suspects:
            parts.scheduler.probe_now(suspects)
            self._dependencies.suspected(self._settings, suspects, self._results, now)
        if unproven := parts.vantage.unproven(now):
            parts.scheduler.probe_now(unproven)
        self._shutdown.on_applied()
        if not is_renewal:
            self._wake_report.set()
        # After a slow write, the next renewal is due at once.
        if not is_renewal or parts.lease.due_boot <= now.boot:
            self._wake_pass.set()

    def _follow_layouts(self, state: State) -> None:
        """Give the probes the sides that were read from AWS. Votes are kept: the services are the same."""
        probed = route53.with_layouts(self._settings, state)
        if probed.services != self._probed.services:
            self._probed = probed
            self._parts.scheduler.reload(probed)

    def on_result(self, result: Result, age_s: float = 0.0) -> None:
        """Pass the result of a probe that ended `age_s` ago to the votes and the history."""
        now = self._clock.now()
        ended = Instant(wall=now.wall - age_s, boot=now.boot - age_s)
        # Restamp with the steady clock: a worker reads the system clock.
        result = replace(result, at_wall=ended.wall - result.duration_ms / 1000)
        self._dependencies.seen(self._settings, result, self._results, now)
        self._results[result.service] = result
        if result.service.startswith(PEER_PREFIX):
            self._note_sections(result)
        with self._tasks.contained("the history"):
            self._parts.history.take(result)
        recheck = self._parts.vantage.take(result, ended)
        if recheck is not None:
            self._parts.scheduler.probe_now((recheck.service,), recheck.in_s)
        if result.opinion in (Opinion.DOWN, Opinion.DEGRADED) and result.kind is not ResultKind.CONDITION:
            self._parts.reference.check_soon()
        self._parts.resolver.check_if_due()
        if self._parts.vantage.may_report(result.service):
            self._wake_report.set()

    def _note_sections(self, result: Result) -> None:
        """Record another peer's section hashes, to show where two configurations differ."""
        pairs = str(result.facts.get("config", "")).split()
        if pairs:
            theirs = dict(pair.split("=", 1) for pair in pairs)
            peer = result.service.removeprefix(PEER_PREFIX)
            known = {
                **self._view.section_hashes,
                peer: theirs,
                self._settings.me: self._settings.section_hashes,
            }
            self._view = replace(self._view, section_hashes=known)

    def on_unanswered(self, name: str) -> None:
        """Handle a probe that has been running for UNANSWERED_AFTER_S."""
        if self._parts.vantage.note_unanswered(name, UNANSWERED_AFTER_S):
            self._dependencies.changed(self._settings, {name: True}, self._results, self._clock.now())
        self._parts.resolver.check_if_due()
        self._wake_report.set()

    def failing(self) -> tuple[str, ...]:
        """The services to probe first: those that failed here or have an open incident."""
        parts = self._parts
        incidents = (one.service for one in parts.cluster.state.incidents.values() if one.is_open)
        return tuple(dict.fromkeys((*parts.vantage.failing(), *incidents)))

    def on_fatal(self, reason: str) -> None:
        """Stop with exit code 1, so that the service manager restarts the peer."""
        self._fatal = self._fatal or reason
        log.critical("peer %s stops: %s", self._settings.me, reason)
        self._stopping.set()

    def stop(self) -> None:
        """Request a graceful stop."""
        self._stopping.set()

    async def drain(self, for_s: float) -> str:
        """Stop alerting and voting for `for_s` seconds. Returns "" or the reason for failure."""
        state, now = self._parts.cluster.state, self._clock.now()
        others = [name for name in state.members if name != self._settings.me]
        if all(quorum.ineligible(state, name, self._view, now) for name in others):
            return "no other peer can probe and alert meanwhile"
        return await self._shutdown.drain(for_s)

    async def undrain(self) -> str:
        """End a drain early. Returns "" or the reason for failure."""
        self._wake_report.set()
        return await self._shutdown.undrain()

    def snapshot(self) -> Snapshot:
        """The current state of this peer, for the API, the pages and the watchdog."""
        parts, now = self._parts, self._clock.now()
        state, status = parts.cluster.state, parts.cluster.status()
        return Snapshot(
            settings=self._settings,
            version=__version__,
            now=now,
            state=state,
            view=self._view,
            cluster=status,
            is_alerter=parts.lease.is_held(now),
            ready_reason=selfcheck.unready(
                state,
                status,
                self._settings,
                session=self._session(state),
                drain_reason=self._shutdown.phase,
            ),
            results=self._results,
            unhealthy_reason=parts.vantage.unhealthy_reason(now),
            loop_lag_s=self._loop_lag_s,
            probes=parts.scheduler.stats,
            delivery=parts.dispatcher.stats,
            reload_error=self._reload_error,
            foreign_data=parts.vantage.foreign_data,
            waits_for_start=self._waits_for_start,
            mismatch=peers.mismatch(state, self._settings.cluster),
            drained_until_wall=self._shutdown.until_wall,
            history=parts.history.stats,
            is_only_resolver_at_fault=parts.vantage.is_only_resolver_at_fault(now),
            can_notify=self._notices.can_notify,
            is_reserve=self._notices.is_reserve,
            is_notice_undelivered=self._notices.is_notice_undelivered,
            alerts=self._notices.sealed,
            posted=self._notices.sealed_posted,
            kept_alerts=self._notices.kept_alerts,
        )

    def keep_alerts(self, sent: dict[str, Alert]) -> bool:
        """Take posted alerts that could not be written. False if some found no room."""
        return self._notices.keep(sent)

    async def reload(self) -> str:
        """Read the configuration again; "" or why the old one stays in use."""
        try:
            settings = await asyncio.to_thread(self._parts.load)
            if reason := reload_refusal(self._settings, settings):
                return self._refused(reason)
            self.use(settings)
        except ConfigError as error:
            return self._refused(str(error))
        except Exception as error:  # a file that trips a bug must not stop the peer
            log.exception("internal error while reading the configuration")
            return self._refused(f"reading it failed ({type(error).__name__}), see the log of this peer")
        return ""

    def use(self, settings: Settings) -> None:
        """Run these settings from now on. Raises ConfigError if that fails; the previous ones then stay."""
        before, waiting = self._settings, waits_for_start(self._started, settings)
        if "http.base_path" in waiting:  # links and cookies must name the path that is served
            settings = replace(settings, http=replace(settings.http, base_path=self._started.http.base_path))
        try:
            self._reconfigure(settings)
        except Exception as error:  # whichever part has failed, all go back
            log.exception("internal error while switching to the configuration")
            self._reconfigure(before)
            why = f"switching to it failed ({type(error).__name__}), see the log of this peer"
            raise ConfigError(why) from None
        self._waits_for_start = waiting
        for caution in settings.cautions:
            log.warning("%s", caution)
        log.info("configuration %s loaded", settings.config_hash)
        if waiting:
            log.warning("changes that need a restart: %s", ", ".join(waiting))

    def _reconfigure(self, settings: Settings) -> None:
        state, known = self._parts.cluster.state, self._settings.services
        kinds = {name: known[name].kind for name in settings.services if name in known}
        if state.config.hash != self._settings.reported_hash(state.gate):
            kinds |= self._view.kinds_before  # the previous configuration was never in force
        self._view = replace(self._view, kinds_before=kinds)
        self._settings, self._reload_error = settings, ""
        self._results = {name: r for name, r in self._results.items() if name in settings.services}
        parts = self._parts
        parts.cluster.reload(settings)
        parts.vantage.reload(settings, self._clock.now())
        self._probed = route53.with_layouts(settings, state)
        parts.scheduler.reload(self._probed)
        parts.reference.reload(settings)
        with self._tasks.contained("the history"):
            parts.history.reload(settings)
        parts.dispatcher.reload(settings)
        parts.web.reload(settings)
        self._wake_pass.set()
        self._wake_report.set()

    def _refused(self, reason: str) -> str:
        self._reload_error = reason
        log.error("reload refused, the previous configuration stays in use: %s", reason)
        return reason

    # ---- Startup and shutdown

    async def run(self) -> int:
        """Run until stopped. Returns 0 after a graceful stop, 1 after a fatal error."""
        parts = self._parts
        await parts.web.start()
        try:
            await parts.cluster.start()
            await parts.history.start()
            await self._serve()
        finally:
            await parts.web.stop()
            await parts.history.stop()
            await parts.cluster.stop()
        return 1 if self._fatal else 0

    async def _serve(self) -> None:
        parts = self._parts
        self._tasks.essential("probing", parts.scheduler.run())
        self._tasks.essential("the check of the reference", parts.reference.run())
        self._tasks.essential("the check of the resolver", parts.resolver.run())
        self._tasks.essential("delivery", parts.dispatcher.run())
        self._tasks.essential("reporting", self._report_loop())
        self._tasks.essential("evaluation", self._pass_loop())
        self._tasks.essential("alerting without a majority", self._notices.run())
        self._tasks.essential("measuring lag", self._lag_loop())
        try:
            await self._stopping.wait()
            if not self._fatal:
                await self._shutdown.leave()
        finally:
            await self._tasks.stop()

    def _on_loop_end(self, reason: str) -> None:
        """Every loop must run until the peer stops."""
        if not self._stopping.is_set():
            self.on_fatal(reason)

    # ---- Loops

    async def _report_loop(self) -> None:
        """Submit this peer's reports. Changes within GROUP_COMMIT_S share one."""
        pause_s, command = 0.0, None
        while True:
            may_sleep = command is None and self._may_sleep() and not self._parts.vantage.failing()
            wait_s = self._until_tick_s(IDLE_TICK_S if may_sleep else REPORT_CHECK_EVERY_S)
            await _debounce(self._wake_report, wait_s, pause_s)
            is_draining, begun = bool(self._shutdown.phase), self._clock.now()
            # After a suspension this loop may run first, and would report old votes as new.
            self._note_health(begun)
            command = self._reporter.next(
                self._settings, begun, is_draining=is_draining, revision=self._parts.revision()
            )
            is_large = isinstance(command, Report) and len(command.votes) >= MANY_VOTES
            pause_s = 0.0 if is_large else self._pause_s(begun)
            if command is not None:
                await self._parts.cluster.submit(command)

    async def _pass_loop(self) -> None:
        """Evaluate verdicts, decide, then renew the lease. A failed pass does not renew it."""
        pause_s = 0.0
        while True:
            await _debounce(self._wake_pass, self._until_pass_s(), pause_s)
            begun = self._clock.now()
            try:
                self._pass(begun)
            except Exception:  # task root: let the lease expire
                log.exception(
                    "internal error while evaluating services; if it lasts, another peer sends the alerts"
                )
            pause_s = self._pass_pause_s(begun)
            await asyncio.sleep(0)  # noqa: TID251 - the lease takes its step, which sets its next deadline

    def _may_sleep(self) -> bool:
        """True if whatever time alone can change may wait for the next idle tick."""
        return self._is_idle and self._view.has_quorum and not self._shutdown.phase

    def _until_tick_s(self, every_s: float) -> float:
        return until_tick(self._clock.now().wall, every_s)

    def _until_pass_s(self) -> float:
        lease_s = self._parts.lease.due_boot - self._clock.now().boot
        if lease_s <= 0:  # this peer must not claim the lease for now
            return PASS_EVERY_S
        return min(lease_s, self._until_tick_s(IDLE_TICK_S if self._may_sleep() else PASS_EVERY_S))

    def _pause_s(self, begun: Instant) -> float:
        worked_s = self._clock.now().boot - begun.boot
        return max(GROUP_COMMIT_S, min(PAUSE_FACTOR * worked_s, PAUSE_S_MAX))

    def _pass_pause_s(self, begun: Instant) -> float:
        """No alert waits for the verdicts of a peer without the lease, so its votes get the time."""
        lease, now = self._parts.lease, self._clock.now()
        if lease.is_held(now):
            return self._pause_s(begun)
        longer_s = min(
            STANDBY_PAUSE_FACTOR * (now.boot - begun.boot), STANDBY_PAUSE_S_MAX, lease.due_boot - now.boot
        )
        return max(self._pause_s(begun), longer_s)

    def _pass(self, now: Instant) -> None:
        cluster, timing = self._parts.cluster, self._settings.cluster.timing
        state = cluster.state
        cluster.progress.observe(state, self._view, timing, now.boot, can_write=cluster.status().can_write)
        self._evaluate(state, now)
        self._tasks.once("proposing the lease", self._step_lease(state, now))

    def _evaluate(self, state: State, now: Instant) -> None:
        parts = self._parts
        self._is_idle = False
        status = parts.cluster.status()
        has_quorum = status.has_quorum
        if has_quorum is not self._view.has_quorum:
            why = status.stall_reason or (
                "there is no leader" if status.is_linked else "a majority of the peers is not reachable"
            )
            log.warning("%s", "quorum is back" if has_quorum else f"no quorum: {why}")
        alone_boot = self._view.alone_boot if has_quorum and self._view.has_quorum else now.boot
        self._view = replace(
            self._view,
            links=status.links,
            namesakes=self._namesakes(),
            has_quorum=has_quorum,
            alone_boot=alone_boot,
        )
        held_verdicts = parts.observer.observe(state, self._settings, self._view, now)
        self._view = replace(self._view, held_verdicts=held_verdicts)
        with self._tasks.contained("the event stream"):
            parts.web.on_verdicts(held_verdicts)
        is_free = self._deciding is None or self._deciding.done()
        may_decide = parts.lease.is_held(now) and not self._shutdown.phase and is_free
        commands = parts.agenda.decide(state, self._settings, self._view, now) if may_decide else ()
        if commands:  # nothing new is decided until all of them are applied or given up
            work = propose(
                rounds(commands, state.gate), parts.cluster.submit, lambda: bool(self._shutdown.phase)
            )
            self._deciding = self._tasks.once("proposing decisions", work)
        elif is_free and not (may_decide and parts.agenda.is_behind):
            self._is_idle = is_idle(state, held_verdicts)

    def _namesakes(self) -> dict[str, str]:
        """Peer names that two processes are using, as seen by any peer."""
        known = self._parts.cluster.status().namesakes
        for peer in self._settings.cluster.peer_names:
            result = self._results.get(PEER_PREFIX + peer)
            reported = str(result.facts.get("namesakes", "")) if result is not None else ""
            known = {**dict(pair.split("=", 1) for pair in reported.split()), **known}
        return known

    async def _step_lease(self, state: State, now: Instant) -> None:
        parts = self._parts
        refusal = parts.cluster.progress.refusal or lease_refusal(
            state, self._settings, self._view, now, unhealthy_reason=parts.vantage.unhealthy_reason(now)
        )
        proposal = parts.lease.step(
            state,
            self._session(state),
            now,
            refusal=self._shutdown.phase or refusal,
            new_id=parts.new_id,
        )
        # Between two slow syncs a renewal can still get out. It would come too late to let this peer alert,
        # but in time to keep the others from taking over.
        if proposal is not None and (parts.cluster.status().can_write or isinstance(proposal, Release)):
            await parts.cluster.submit(proposal, timeout_s=1.0)

    async def _lag_loop(self) -> None:
        """Measure event loop lag."""
        loop = asyncio.get_running_loop()
        while True:
            wait_s = until_tick(loop.time(), LAG_CHECK_EVERY_S)
            self._lag_due_boot = self._clock.now().boot + wait_s
            await asyncio.sleep(wait_s)  # noqa: TID251 - the sleep is what is measured
            now = self._clock.now()
            self._loop_lag_s = max(0.0, now.boot - self._lag_due_boot)
            self._note_health(now)
            self._parts.vantage.slow_disk = self._parts.cluster.slow_disk

    def _note_health(self, now: Instant) -> None:
        # By the boot clock: that of the loop stands still while the host is suspended.
        self._parts.vantage.note_loop_lag(now.boot - self._lag_due_boot, now)
        self._parts.vantage.note_trouble(self._parts.scheduler.trouble())

    def _session(self, state: State) -> int:
        """Our session number; 0 while this boot has not joined."""
        row = state.row(self._settings.me)
        return row.session if row.boot_id == self._parts.boot_id else 0


async def _debounce(event: asyncio.Event, timeout_s: float, pause_s: float) -> None:
    """Wait for `event` or the timeout, but at least `pause_s`, then clear the event."""
    loop = asyncio.get_running_loop()
    earliest = loop.time() + pause_s
    await wait_event(event, timeout_s)
    if (left_s := earliest - loop.time()) > 0:
        await asyncio.sleep(left_s)  # noqa: TID251 - at most forty passes and forty reports a second
    event.clear()


# ---- Writing to the log


async def propose(work: Iterable[Sequence[Command]], submit: Submit, is_draining: Callable[[], bool]) -> None:
    """Submit round after round, until a command is not confirmed or this peer starts to drain.

    The next pass derives refused or lost commands again.
    """
    for commands in work:
        if is_draining() or not all(await asyncio.gather(*(_propose(one, submit) for one in commands))):
            return


async def _propose(command: Command, submit: Submit) -> bool:
    """Submit one command; False if its outcome is unknown."""
    try:
        answer = await submit(command)
    except ValueError as error:
        log.warning("%s cannot be written: %s", _describe(command), error)
        return True
    if answer is None:
        log.warning("%s was not confirmed in time, it is checked again", _describe(command))
        return False
    log.debug("%s: %s", _describe(command), answer.reason or "applied")
    return True


def _describe(command: Command) -> str:
    """The type and subject of a command, for the log."""
    kind = type(command).__name__.lower()
    subject = getattr(command, "service", "") or getattr(command, "peer", "") or getattr(command, "id", "")
    return f"{kind} {subject}".strip()


class Reporter:
    """Derives from the applied state what this process must submit: Found, Join, Leaving or Report."""

    def __init__(self, cluster: Cluster, vantage: Vantage, dispatcher: Dispatcher, boot_id: str) -> None:
        self._cluster = cluster
        self._vantage = vantage
        self._dispatcher = dispatcher
        self._boot_id = boot_id
        self._mismatch = ""

    def next(
        self, settings: Settings, now: Instant, *, is_draining: bool, revision: int = 0
    ) -> Command | None:
        """The next command, if any. A draining peer does not join, and a non-member submits nothing.

        Raises ClusterError if the ledger belongs to another cluster.
        """
        state, cluster = self._cluster.state, settings.cluster
        if not state.cluster:
            return self._founding(settings, now)
        if reason := peers.foreign_ledger(state, cluster):
            raise ClusterError(reason)
        self._log_mismatch(peers.mismatch(state, cluster))
        if settings.me not in state.members:
            return None
        row = state.row(settings.me)
        if row.boot_id != self._boot_id:
            join = Join(
                boot_id=self._boot_id, version=__version__, command_version=COMMAND_VERSION, at_wall=now.wall
            )
            return None if is_draining else join
        if row.leaving_until_wall and not is_draining:
            return Leaving(for_s=0.0, at_wall=now.wall)
        report = self._vantage.report(state, now, self._boot_id, self._dispatcher.blocked(), revision)
        if report is None:
            return None
        return replace(report, checkpoint=self._cluster.checkpoint)

    def _founding(self, settings: Settings, now: Instant) -> Found | None:
        """The first log entry. A new cluster elects a leader only with all peers present, unless forced."""
        if not self._cluster.status().can_write:
            return None
        names = settings.cluster.peer_names
        return Found(cluster=settings.cluster.name, members=names, at_wall=now.wall)

    def _log_mismatch(self, mismatch: str) -> None:
        """Log once when the configured peers start or stop differing from the members."""
        if mismatch != self._mismatch:
            log.warning("%s", mismatch or "the configuration and the cluster have the same peers again")
        self._mismatch = mismatch
