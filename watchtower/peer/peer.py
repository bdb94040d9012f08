"""A running peer: it starts and stops its components, and passes events between them.

    results --> votes --> reporting.py --> log --> applied state --> evaluation.py --> log
       |                                                |--> dispatcher (claims, sends, settles)
       |--> history --> web                             |--> web (API, events)

app.py builds the components. If a loop ends, the peer exits and its service manager restarts it. Errors in
the event log, the web server and the history are contained, because alerts do not depend on them.
"""

from __future__ import annotations

import asyncio
import logging

from msgspec.structs import replace

from watchtower import __version__
from watchtower.core import upgrade
from watchtower.core.decide import is_as_before
from watchtower.core.dependencies.dependency_map import map_of
from watchtower.core.history.run_probes import ProbeLog
from watchtower.core.ledger import peers
from watchtower.core.model import Basis, Instant, Opinion, Result, ResultKind, State
from watchtower.core.records.chaos import RunOutcome, active_run
from watchtower.core.records.prometheus import Alert
from watchtower.core.settings import (
    PEER_PREFIX,
    UNANSWERED_AFTER_S,
    Settings,
)
from watchtower.core.status import Clock, Recheck, Snapshot
from watchtower.core.verdicts import quorum, selfcheck
from watchtower.core.view import View, listen
from watchtower.peer.evaluation import EvaluationLoop
from watchtower.peer.event_log import log_changes
from watchtower.peer.parts import LocalState, Parts
from watchtower.peer.quorum_loss import QuorumLossNotices
from watchtower.peer.reloading import Reloader
from watchtower.peer.reporting import ReportLoop
from watchtower.peer.shutdown import Shutdown
from watchtower.probes.related import DependencyProbes
from watchtower.supervision import TaskSupervisor

log = logging.getLogger("watchtower.peer")


class Peer:
    """One peer. Call `attach`, then `run`."""

    def __init__(self, settings: Settings, clock: Clock) -> None:
        self._local = LocalState(settings=settings, view=View(me=settings.me, started_boot=clock.now().boot))
        self._me = settings.me
        self._clock = clock
        self._applied = State()
        self._probe_log: ProbeLog | None = None
        self._fatal = ""
        self._stopping = asyncio.Event()
        self._tasks = TaskSupervisor(self._on_loop_end)

    def attach(self, parts: Parts) -> None:
        """Connect the components, which were built with this peer's callbacks."""
        self._parts = parts
        self._dependencies = DependencyProbes(parts.scheduler.probe_now, parts.vantage.await_probes)
        self._shutdown = Shutdown(
            self._me,
            self._clock,
            parts.cluster,
            parts.dispatcher,
            step_lease=lambda: self._evaluation.step_lease(parts.cluster.state, self._clock.now()),
            session=lambda state: parts.session(state, self._me),
        )
        self._evaluation: EvaluationLoop = EvaluationLoop(parts, self._local, self._shutdown, self._tasks)
        self._reports = ReportLoop(parts, self._local, self._shutdown, self._evaluation.may_sleep)
        self._reloader = Reloader(parts, self._local, self._tasks, self._wake_loops)
        self._notices = QuorumLossNotices(
            self._clock,
            parts.new_id,
            lambda: self._local.settings,
            lambda: self._local.view,
            cluster=parts.cluster,
            dispatcher=parts.dispatcher,
            vantage=parts.vantage,
            probe_now=parts.scheduler.probe_now,
            cover=self._reloader.cover,
            others=parts.others,
            file=parts.alert_file,
        )

    # ---- Events from the components

    def on_applied(self, state: State, index: int) -> None:
        """Pass a newly applied state to the components."""
        now, parts = self._clock.now(), self._parts
        with self._tasks.contained("the event log"):
            log_changes(self._applied, state, self._me)
        if state.readings is not self._applied.readings:
            self._reloader.follow_layouts(state)
        if (state.replaced, state.members) != (self._applied.replaced, self._applied.members):
            self._reloader.follow_placement(state)
        if state.runs is not self._applied.runs:
            with self._tasks.contained("the probes of an experiment"):
                self._follow_run(state)
        is_renewal = state.lease is not self._applied.lease and is_as_before(self._applied, state)
        self._dependencies.applied(self._local.settings, self._applied, state, self._local.results, now)
        self._applied = state
        self._local.view = listen(self._local.view, state, now)
        parts.lease.observe(state, now)
        parts.dispatcher.on_state(state, parts.session(state, self._me))
        with self._tasks.contained("the event stream"):
            parts.web.on_state(state, index)
        suspects = parts.vantage.others_suspect(state, now)
        if suspects:
            parts.scheduler.probe_now(suspects)
            self._dependencies.suspected(self._local.settings, suspects, self._local.results, now)
        if elsewhere := parts.vantage.changed_elsewhere():
            self._dependencies.changed(self._local.settings, elsewhere, self._local.results, now)
        if unproven := parts.vantage.unproven(now):
            parts.scheduler.probe_now(unproven)
        self._shutdown.on_applied()
        if not is_renewal:
            self._reports.wake.set()
        # After a slow write, the next renewal is due at once.
        if not is_renewal or parts.lease.due_boot <= now.boot:
            self._evaluation.wake.set()

    def _follow_run(self, state: State) -> None:
        """Log the probes of a running experiment, unless it began before this process had joined."""
        run = active_run(state.runs or ())
        if run is None or run.outcome is not RunOutcome.RUNNING:
            self._probe_log = None
            return
        is_new = all(one.id != run.id for one in self._applied.runs or ())
        if is_new and self._parts.session(self._applied, self._me):
            users = map_of(self._local.settings).users_of(run.broken) if run.broken else ()
            self._probe_log = ProbeLog(run.id, (*run.services, *users), self._local.results)

    def on_result(self, result: Result, age_s: float = 0.0) -> None:
        """Pass the result of a probe that ended `age_s` ago to the votes and the history.

        Invariant: a result reaches the votes even if the history fails. Nothing is written to the log here;
        the report loop is woken, and derives its report from the votes.
        """
        if not self._parts.vantage.probes(result.service):
            return  # it was on its way when the service went back to another peer
        now = self._clock.now()
        ended = Instant(wall=now.wall - age_s, boot=now.boot - age_s)
        # Restamp with the steady clock: a worker reads the system clock.
        result = replace(result, at_wall=ended.wall - result.duration_ms / 1000)
        self._record_result(result, now)
        recheck = self._parts.vantage.take(result, ended)
        self._request_checks(result, recheck)
        if self._parts.vantage.may_report(result.service):
            self._reports.wake.set()

    def _record_result(self, result: Result, now: Instant) -> None:
        """Give a result to all that read it besides the votes."""
        # This compares it with the previous result, so it comes first.
        self._dependencies.seen(self._local.settings, result, self._local.results, now)
        self._local.results[result.service] = result
        if result.service.startswith(PEER_PREFIX):
            self._note_sections(result)
        with self._tasks.contained("the history"):
            self._parts.history.take(result)
        with self._tasks.contained("the certificates"):
            service = self._local.settings.services[result.service]
            if recheck := self._parts.certificates.take(result, service):
                self._parts.scheduler.probe_now((recheck.service,), recheck.in_s)
        if self._probe_log:
            self._probe_log.take(result)

    def _request_checks(self, result: Result, recheck: Recheck | None) -> None:
        """Have the service probed again, and this peer's network and resolver checked, where that is due."""
        if recheck is not None:
            self._parts.scheduler.probe_now((recheck.service,), recheck.in_s)
        has_failed = result.opinion in (Opinion.DOWN, Opinion.DEGRADED)
        awaits_check = recheck is not None and result.basis is Basis.ABSENCE
        # A failed condition needs no check: the service has responded, so the network works.
        if awaits_check or (has_failed and result.kind is not ResultKind.CONDITION):
            self._parts.reference.check_soon()
        if has_failed:
            self._parts.check_uplink_if_due()
        self._parts.resolver.check_if_due()

    def _note_sections(self, result: Result) -> None:
        """Record another peer's section hashes, to show where two configurations differ."""
        pairs = str(result.facts.get("config", "")).split()
        if pairs:
            theirs = dict(pair.split("=", 1) for pair in pairs)
            peer = result.service.removeprefix(PEER_PREFIX)
            known = {
                **self._local.view.section_hashes,
                peer: theirs,
                self._me: self._local.settings.section_hashes,
            }
            self._local.view = replace(self._local.view, section_hashes=known)

    def on_unanswered(self, name: str) -> None:
        """Handle a probe that has been running for UNANSWERED_AFTER_S."""
        if self._parts.vantage.note_unanswered(name, UNANSWERED_AFTER_S):
            self._dependencies.unanswered(self._local.settings, name, self._local.results, self._clock.now())
        self._parts.resolver.check_if_due()
        self._reports.wake.set()

    def on_fatal(self, reason: str) -> None:
        """Stop with exit code 1, so that the service manager restarts the peer."""
        self._fatal = self._fatal or reason
        log.critical("peer %s stops: %s", self._me, reason)
        self._stopping.set()

    def _wake_loops(self) -> None:
        self._evaluation.wake.set()
        self._reports.wake.set()

    # ---- Queries

    def settings(self) -> Settings:
        """The configuration in use."""
        return self._local.settings

    def clock_offsets(self) -> tuple[float, ...]:
        """The offsets of the other peers' wall clocks from ours, in seconds."""
        return tuple(s for peer, s in self._local.view.clock_offset_s.items() if peer != self._me)

    def failing(self) -> tuple[str, ...]:
        """The services to probe first: those that failed here or have an open incident."""
        parts = self._parts
        incidents = (one.service for one in parts.cluster.state.incidents.values() if one.is_open)
        return tuple(dict.fromkeys((*parts.vantage.failing(), *incidents)))

    def snapshot(self) -> Snapshot:
        """The current state of this peer, for the API, the pages and the watchdog."""
        parts, now = self._parts, self._clock.now()
        state, status = parts.cluster.state, parts.cluster.status()
        return Snapshot(
            settings=self._local.settings,
            version=__version__,
            now=now,
            state=state,
            view=self._local.view,
            cluster=status,
            is_alerter=parts.lease.is_held(now),
            ready_reason=selfcheck.unready(
                state,
                status,
                self._local.settings,
                session=parts.session(state, self._me),
                drain_reason=self._shutdown.phase,
                gate_reason=upgrade.write_refusal(state, self._local.view, now),
            ),
            results=self._local.results,
            sightings=parts.certificates.sightings,
            unhealthy_reason=parts.vantage.unhealthy_reason(now),
            loop_lag_s=self._reports.loop_lag_s,
            probes=parts.scheduler.stats,
            delivery=parts.dispatcher.stats,
            has_voted=parts.vantage.has_voted(parts.session(state, self._me)),
            reload_error=self._reloader.error,
            foreign_data=parts.vantage.foreign_data,
            waits_for_start=self._reloader.waits_for_start,
            mismatch=peers.mismatch(state, self._local.settings.cluster),
            drained_until_wall=self._shutdown.until_wall,
            history=parts.history.stats,
            probe_log=self._probe_log,
            unhealthy_cause=parts.vantage.unhealthy_cause(now),
            is_only_resolver_at_fault=parts.vantage.is_only_resolver_at_fault(now),
            can_notify=self._notices.can_notify,
            is_reserve=self._notices.is_reserve,
            is_notice_undelivered=self._notices.is_notice_undelivered,
            alerts=self._notices.sealed,
            posted=self._notices.sealed_posted,
            votes=self._notices.sealed_votes,
            members=self._notices.sealed_members,
            kept_alerts=self._notices.kept_alerts,
            unconfirmed=self._notices.statuses,
        )

    # ---- Operations

    async def reload(self) -> str:
        """Read the configuration again. Returns "", or the reason why the old one stays in use."""
        return await self._reloader.reload()

    def use(self, settings: Settings) -> None:
        """Run these settings from now on. Raises ConfigError."""
        self._reloader.use(settings)

    async def drain(self, for_s: float) -> str:
        """Stop alerting and voting for `for_s` seconds. Returns "" or the reason for failure."""
        state, now = self._parts.cluster.state, self._clock.now()
        others = [name for name in state.members if name != self._me]
        if all(quorum.ineligible(state, name, self._local.view, now) for name in others):
            return "no other peer can probe and alert meanwhile"
        return await self._shutdown.drain(for_s)

    async def undrain(self) -> str:
        """End a drain early. Returns "" or the reason for failure."""
        self._reports.wake.set()
        return await self._shutdown.undrain()

    async def keep_alerts(self, sent: dict[str, Alert]) -> bool:
        """Buffer alerts from Prometheus that could not be written. Returns False if some did not fit."""
        return await self._notices.keep(sent)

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

    def stop(self) -> None:
        """Request a graceful stop."""
        self._stopping.set()

    async def _serve(self) -> None:
        parts = self._parts
        self._tasks.essential("probing", parts.scheduler.run())
        self._tasks.essential("the check of the reference", parts.reference.run())
        self._tasks.essential("the check of the resolver", parts.resolver.run())
        self._tasks.essential("delivery", parts.dispatcher.run())
        self._tasks.essential("reporting", self._reports.run())
        self._tasks.essential("evaluation", self._evaluation.run())
        self._tasks.essential("alerting without a majority", self._notices.run())
        self._tasks.essential("measuring lag", self._reports.measure_lag())
        try:
            await self._stopping.wait()
            if not self._fatal:
                await self._shutdown.leave()
                await self._notices.finish()
        finally:
            await self._tasks.stop()

    def _on_loop_end(self, reason: str) -> None:
        """Every loop must run until the peer stops."""
        if not self._stopping.is_set():
            self.on_fatal(reason)
