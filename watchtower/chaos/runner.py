"""Runs one experiment, for `watchtower chaos run` and for the alerter's schedule.

The order makes it safe: record the run, start the guardian, inject, observe, restore, check. The runner may
die after any step. The guardian then ends the fault, and the alerter closes the record.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Callable
from typing import Final, Protocol

from msgspec.structs import asdict, replace

from watchtower.chaos.faults import Fault, FaultError, fault_of, undo
from watchtower.clock import wait_event
from watchtower.core.chaos import safety
from watchtower.core.chaos.builtin import Progress
from watchtower.core.chaos.judgement import Judge
from watchtower.core.chaos.proof import FaultPeriod, Observations
from watchtower.core.chaos.restores import hashes_of
from watchtower.core.chaos.snapshot import ClusterSnapshot
from watchtower.core.chaos.timeline import Timeline
from watchtower.core.formatting import duration, listed
from watchtower.core.history.run_probes import RunProbes
from watchtower.core.model import Level
from watchtower.core.records.chaos import (
    RENEW_EVERY_S,
    RESTORE_TRIES,
    SILENT_MAX_S,
    Restored,
    Run,
    RunEvent,
    RunOutcome,
    RunUpdate,
)
from watchtower.core.schema.chaos import AwsAction, Experiment
from watchtower.core.schema.chaos_masking import FAULT, RESTORED, masked_progress
from watchtower.core.settings import Settings
from watchtower.core.status import Clock
from watchtower.errors import WatchtowerError
from watchtower.supervision import TaskSupervisor

POLL_S: Final = 0.5
GONE_WITHIN_S: Final = 10.0
"""The time for which the check may fail after a restore before the next attempt."""
AWS_POLL_S: Final = 5.0
COLLECT_TRIES: Final = 3
RECORD_WITHIN_S: Final = 20.0
"""This is long enough for an election."""


class LedgerError(WatchtowerError):
    """The cluster cannot be read or written now."""


class RunRefusedError(LedgerError):
    """The cluster or a safety rule refuses the run. Retrying does not help."""


class Ledger(Protocol):
    """The cluster, over HTTP or from inside a peer. Each call may be repeated, and raises LedgerError."""

    async def observe(self) -> ClusterSnapshot:
        """The current statuses, incidents and notifications."""

    async def start(self, run: Run) -> Run:
        """Commit a new run."""

    async def update(self, run_id: str, update: RunUpdate) -> Run:
        """Commit the runner's progress."""

    async def progress(self, run_id: str) -> Progress:
        """The progress of a built-in experiment."""

    async def probes(self, run_id: str) -> RunProbes:
        """The probes of all peers since the run began."""


def new_run(experiment: Experiment, settings: Settings, by: str, forced: str = "") -> Run:
    """The initial record for a run of a configured experiment."""
    run_id = secrets.token_hex(4)
    return Run(
        id=run_id,
        experiment=experiment.name,
        deadline_s=experiment.deadline_s,
        by=by,
        on=experiment.on.text,
        action=experiment.action.text,
        restore=experiment.restore_text,
        environment=experiment.environment,
        forced=forced,
        services=tuple(safety.steady_services(experiment, settings)),
        broken=experiment.breaks,
        hashes=(hashes_of(experiment, run_id),),
    )


def check_refusals(
    experiment: Experiment, settings: Settings | None, snapshot: ClusterSnapshot, forced: str
) -> None:
    """Raise RunRefusedError if any safety rules refuse the run, and list them all."""
    found = [one for one in safety.refusals(experiment, settings, snapshot) if not (forced and one.can_force)]
    if found:
        raise RunRefusedError("; ".join(one.text for one in found))


async def restore_again(ledger: Ledger, experiment: Experiment, settings: Settings, run: Run) -> str:
    """Undo the fault of `run` and wait for recovery. Return the reason why the fault may remain, or ""."""
    if trouble := await undo(experiment, settings, run.id):
        return trouble
    trouble = "no peer answers"
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(experiment.recover_s):
            while trouble:
                await _pause(POLL_S)
                with contextlib.suppress(LedgerError):
                    down = (await ledger.observe()).services_at(Level.DOWN)
                    trouble = _still_down([name for name in run.broken if name in down])
    return trouble


async def _check_resource(fault: Fault) -> None:
    """Check the AWS resource before the run is recorded.

    If the runner died between recording and checking, a peer would undo somebody else's inversion.
    """
    try:
        await fault.arm(0)
    except FaultError as error:
        raise RunRefusedError(str(error)) from None
    finally:
        await fault.close()


class Runner:
    """Executes one run. `is_recorded` is true once the ledger has its result."""

    def __init__(
        self, ledger: Ledger, clock: Clock, on_event: Callable[[RunEvent], None] = lambda _: None
    ) -> None:
        self.is_recorded = False
        self._ledger = ledger
        self._clock = clock
        self._on_event = on_event
        self._events: list[RunEvent] = []
        self._stopped: RunUpdate | None = None
        self._wake = asyncio.Event()
        self._tasks = TaskSupervisor()
        self._rev = 0
        self._fault_boot = self._written_boot = self._seen_boot = clock.now().boot

    def abort(self, reason: str, outcome: RunOutcome = RunOutcome.ABORTED) -> None:
        """Restore now and end without a result. The first reason counts."""
        self._stopped = self._stopped or RunUpdate(
            rev=0, outcome=outcome, summary=reason[:1].upper() + reason[1:]
        )
        self._wake.set()

    async def run(self, experiment: Experiment, settings: Settings, *, by: str, forced: str = "") -> Run:
        """Run a configured experiment. Raises LedgerError only while nothing has been touched."""
        before = await self._ledger.observe()
        check_refusals(experiment, settings, before, forced)
        run = new_run(experiment, settings, by, forced)
        if isinstance(experiment.action, AwsAction):
            await _check_resource(fault_of(experiment, settings, run.id))
        fault = fault_of(experiment, settings, run.id)
        run = await self._start(run)
        renewing = self._tasks.once("renewing a run", self._renew(run))
        try:
            result = await self._experiment(run.id, experiment, settings, before, fault)
        finally:
            renewing.cancel()
            await fault.close()
        return await self._finish(run, result)

    async def run_builtin(self, run: Run, *, by: str, forced: str = "") -> Run:
        """Run a built-in experiment. The peers inject and end its fault themselves, from the record."""
        run = await self._start(replace(run, id=secrets.token_hex(4), by=by, forced=forced))
        renewing = self._tasks.once("renewing a run", self._renew(run))
        try:
            result = await self._follow(run)
        finally:
            renewing.cancel()
        return await self._finish(run, result)

    async def _follow(self, run: Run) -> RunUpdate:
        """Wait for the peers' result. A frozen peer cannot be thawed early, so an abort waits for it too."""
        while self._now() - self._seen_boot < run.deadline_s + RECORD_WITHIN_S:
            await _pause(POLL_S)
            try:
                if self._stopped and run.outcome is RunOutcome.RUNNING:
                    run = await self._write(run, self._stopped)
                progress = await self._ledger.progress(run.id)
            except LedgerError:
                continue
            self._seen_boot = self._now()
            for event in progress.events:
                if event not in self._events:
                    self._add(event)
            if progress.outcome is not RunOutcome.RUNNING or (self._stopped and progress.is_gone):
                result = self._stopped or RunUpdate(
                    rev=0, outcome=progress.outcome, summary=progress.summary, checks=progress.checks
                )
                if progress.is_gone:
                    return replace(result, restored=Restored.YES)
                return replace(
                    result, restored=Restored.FAILED, restore_detail=f"{run.target} has not recovered"
                )
        return RunUpdate(rev=0, outcome=RunOutcome.INTERRUPTED, summary="no peer answers")

    # Configured experiments

    async def _experiment(
        self, run_id: str, experiment: Experiment, settings: Settings, before: ClusterSnapshot, fault: Fault
    ) -> RunUpdate:
        deadline_boot = self._now() + experiment.deadline_s
        try:
            await fault.arm(experiment.deadline_s)
        except FaultError as error:
            self._fail(f"the fault could not be prepared: {error}")
        # A login by ssh can take long, so the times of the peer and of this host are paired only now.
        latest = None if self._stopped else await self._observe()
        if self._stopped or latest is None:
            self.abort("no peer answers")
            return replace(
                self._stopped or RunUpdate(rev=0), restored=Restored.YES, restore_detail="nothing was touched"
            )
        self._fault_boot = self._now()
        judge, timeline = Judge(experiment, settings, before), Timeline(latest)
        seen = Observations(experiment, settings, before)
        to_wall_s = latest.at_wall - self._fault_boot
        try:
            await self._inject(experiment, fault)
            injected_wall = self._now() + to_wall_s
            gap = await self._find_gap(fault)
            watching = self._watch(experiment, settings, before, judge, timeline, seen=seen)
            await self._guard(asyncio.create_task(watching), fault, deadline_boot)
            period = FaultPeriod(latest.at_wall, injected_wall, self._now() + to_wall_s)
            gap = gap or await self._find_gap(fault)
        finally:
            trouble = await self._restore(experiment, fault)
        if isinstance(experiment.action, AwsAction) and experiment.action.is_failover:
            period = replace(period, ended_wall=self._now() + to_wall_s)
        until_boot = self._now() + experiment.recover_s
        trouble = trouble or await self._recover(experiment, before, judge, timeline, seen)
        # The outcome is settled here. What follows can only add side effects and the proof.
        found, stopped = judge.result(), self._stopped
        # A service that went down has failed even a partial fault. Any other result may be due to the gap.
        if gap and not stopped and not found.fell:
            stopped = RunUpdate(rev=0, outcome=RunOutcome.ABORTED, summary=f"The run proved nothing: {gap}")
        if not trouble:
            await self._wait_until(lambda: seen.side_effects.is_settled, seen, timeline, until_boot)
        if found.held and not stopped and not trouble:
            await self._wait_until(lambda: not seen.not_back, seen, timeline, until_boot)
            found = seen.added_to(found, await self._probes(run_id), period)
        result = stopped or RunUpdate(
            rev=0,
            outcome=found.outcome,
            summary=found.summary,
            fell=found.fell,
            proves=found.proves,
            stored_why_unproven=found.why_unproven,
            checks=found.checks,
        )
        if trouble:
            if not result.fell:  # without a recovery there is no result
                result = self._stopped or RunUpdate(rev=0, outcome=RunOutcome.ABORTED)
            return replace(result, restored=Restored.FAILED, restore_detail=trouble)
        if all(event.kind != "action_failed" for event in self._events):
            result = replace(result, followed=seen.side_effects.followed or None)
        is_seen = experiment.has_check or (judge.was_noticed and judge.is_all_up)
        restored = Restored.YES if is_seen else Restored.UNCHECKED
        return replace(result, restored=restored, restore_detail=_restored_text(experiment, judge))

    async def _inject(self, experiment: Experiment, fault: Fault) -> None:
        self._event("fault", f"{FAULT}: {experiment.action.text}")
        try:
            await fault.inject()
        except FaultError as error:  # The action may have partly succeeded, so it is still restored.
            self._fail(f"the action failed: {error}")
        self._seen_boot = self._now()

    async def _find_gap(self, fault: Fault) -> str:
        """Return why the fault is not completely in place, or "". An aborted run needs no answer."""
        if self._stopped:
            return ""
        try:
            gap = await fault.why_incomplete()
        except FaultError as error:
            self.abort(str(error), RunOutcome.INTERRUPTED)
            return ""
        if gap:
            self._event("incomplete", f"the fault is incomplete: {gap}")
        return gap

    def _fail(self, reason: str) -> None:
        """Abort and emit an event, through which the terminal gets the output that the record omits."""
        self._event("action_failed", reason)
        self.abort(reason)

    async def _watch(
        self,
        experiment: Experiment,
        settings: Settings,
        before: ClusterSnapshot,
        judge: Judge,
        timeline: Timeline,
        *,
        seen: Observations,
    ) -> None:
        while True:
            if snapshot := await self._observe(timeline):
                judge.see(self._now() - self._fault_boot, snapshot)
                seen.see(self._now() - self._fault_boot, snapshot)
                if judge.is_over:
                    if judge.why_undecided:
                        self.abort(judge.why_undecided)
                    return
                if reason := safety.abort_reason(experiment, settings, before, snapshot):
                    has_lost_peer = not set(snapshot.missing_peers) <= set(before.missing_peers)
                    self.abort(reason, RunOutcome.INTERRUPTED if has_lost_peer else RunOutcome.ABORTED)
                    return
            await _pause(POLL_S)

    async def _guard(self, watching: asyncio.Task[None], fault: Fault, deadline_boot: float) -> None:
        """Wait for `watching`. It is a task of its own, so that a peer that hangs delays no restore."""
        watching.add_done_callback(lambda _: self._wake.set())
        try:
            while True:
                await wait_event(self._wake, POLL_S)
                if lost := fault.lost():
                    self.abort(lost, RunOutcome.INTERRUPTED)
                elif self._now() >= deadline_boot:
                    self.abort("the deadline passed before there was a result")
                self._abort_if_cut_off()
                if self._stopped:
                    return
                if watching.done():
                    watching.result()
                    return
        finally:
            watching.cancel()

    async def _restore(self, experiment: Experiment, fault: Fault) -> str:
        """Restore the fault, even after an abort. Return the reason why it may remain, or ""."""
        is_aws, trouble = isinstance(experiment.action, AwsAction), ""
        # AWS takes minutes to finish a failover.
        patient_boot = self._now() + (experiment.recover_s if is_aws else 0.0)
        for attempt in range(1, RESTORE_TRIES + 1):
            try:
                await fault.restore()
                until_boot = max(self._now() + GONE_WITHIN_S, patient_boot)
                while not (is_gone := await fault.is_gone()) and self._now() < until_boot:
                    await _pause(AWS_POLL_S if is_aws else POLL_S)
                if is_gone:
                    self._event("restored", f"{RESTORED}: {experiment.restore_text}")
                    return ""
                trouble = "the check still finds the fault"
            except FaultError as error:
                trouble = str(error)
            self._event("restore_failed", trouble, f"attempt {attempt} of {RESTORE_TRIES}")
            await _pause(attempt if attempt < RESTORE_TRIES else 0)
        return f"after {RESTORE_TRIES} attempts, {trouble}"

    async def _recover(
        self,
        experiment: Experiment,
        before: ClusterSnapshot,
        judge: Judge,
        timeline: Timeline,
        seen: Observations,
    ) -> str:
        """Wait for the recovery, or for another abort. Returns why the fault may remain, or "".

        A restore can succeed and yet not bring back what was broken.
        """
        broken = [name for name in experiment.breaks if before.level(name) is not Level.DOWN]
        down: list[str] = []
        self._seen_boot, self._wake = self._now(), asyncio.Event()
        until_boot = self._now() + experiment.recover_s
        while self._now() < until_boot:
            if snapshot := await self._observe(timeline):
                judge.see_restored(self._now() - self._fault_boot, snapshot)
                seen.see_restored(self._now() - self._fault_boot, snapshot)
                down = [name for name in broken if snapshot.level(name) is Level.DOWN]
                # After an early abort, "up" may be a status from before the fault.
                is_early = self._now() - self._fault_boot < experiment.duration_s
                if judge.has_recovered and (_is_checked(experiment, judge) or not is_early):
                    return ""
            self._abort_if_cut_off()
            if await wait_event(self._wake, POLL_S):
                return ""  # It is too early to know, because statuses lag behind the restore.
        return _still_down(down)

    async def _wait_until(
        self, is_back: Callable[[], bool], seen: Observations, timeline: Timeline, until_boot: float
    ) -> None:
        """Give the services that `expect` leaves out the rest of the time to recover."""
        while not is_back() and self._now() < until_boot and not await wait_event(self._wake, POLL_S):
            if snapshot := await self._observe(timeline):
                seen.see_restored(self._now() - self._fault_boot, snapshot)

    async def _probes(self, run_id: str) -> RunProbes:
        """The probes of the peers. One late reply should not cost the proof of a whole run."""
        found = RunProbes()
        for attempt in range(COLLECT_TRIES):
            await _pause(attempt * POLL_S)
            with contextlib.suppress(LedgerError):
                found = await self._ledger.probes(run_id)
                if not found.missing:
                    break
        return found

    async def _observe(self, timeline: Timeline | None = None) -> ClusterSnapshot | None:
        try:
            snapshot = await self._ledger.observe()
        except LedgerError:
            return None
        self._seen_boot = self._now()
        for event in timeline.see(snapshot) if timeline else ():
            self._add(event)
        return snapshot

    # The record

    async def _start(self, run: Run) -> Run:
        run = await self._ledger.start(run)
        self._written_boot = self._seen_boot = self._now()
        return run

    async def _renew(self, run: Run) -> None:
        """Show that the runner is alive, and learn of aborts, until cancelled."""
        written, pause_s = 0, RENEW_EVERY_S
        while True:
            await _pause(pause_s)
            events = self._timeline()
            try:
                kept = await self._write(run, RunUpdate(rev=0, events=events if events[written:] else None))
            except LedgerError:
                pause_s = POLL_S
                continue
            written, pause_s = len(events), RENEW_EVERY_S
            if self._stopped:
                continue
            if kept.outcome is not RunOutcome.RUNNING:
                self.abort(kept.summary, RunOutcome.INTERRUPTED)
            elif kept.abort:
                self.abort(f"stopped by {kept.abort}")

    def _abort_if_cut_off(self) -> None:
        if self._now() - min(self._written_boot, self._seen_boot) > SILENT_MAX_S:
            self.abort(f"no peer with a majority has answered for {duration(SILENT_MAX_S)}")

    async def _write(self, run: Run, update: RunUpdate) -> Run:
        self._rev += 1
        if update.summary is not None:  # the ledger would parse a summary that comes alone
            update = replace(update, stored_why_unproven=update.stored_why_unproven or "")
        update = masked_progress(update)
        kept = await self._ledger.update(run.id, replace(update, rev=self._rev))
        self._written_boot = self._now()
        return kept

    async def _finish(self, run: Run, result: RunUpdate) -> Run:
        result = masked_progress(replace(result, events=self._timeline()))
        until_boot = self._now() + RECORD_WITHIN_S
        while self._now() < until_boot:
            with contextlib.suppress(LedgerError):
                kept = await self._write(run, result)
                self.is_recorded = True
                return kept
            await _pause(POLL_S)
        changes = {name: value for name, value in asdict(result).items() if value is not None}
        return replace(run, ended_wall=self._clock.now().wall, **changes)

    def _timeline(self) -> tuple[RunEvent, ...]:
        return tuple(sorted(self._events, key=lambda event: event.at_s))

    def _event(self, kind: str, text: str, note: str = "") -> None:
        self._add(RunEvent(at_s=round(self._now() - self._fault_boot, 1), kind=kind, text=text, note=note))

    def _add(self, event: RunEvent) -> None:
        self._events.append(event)
        self._on_event(event)

    def _now(self) -> float:
        return self._clock.now().boot


def _still_down(down: list[str]) -> str:
    return f"still down after the restore: {listed(down, 3)}" if down else ""


def _is_checked(experiment: Experiment, judge: Judge) -> bool:
    """Whether anything but the restore's own success would show that the fault has remained."""
    return judge.was_noticed or experiment.has_check


def _restored_text(experiment: Experiment, judge: Judge) -> str:
    if not judge.has_recovered:
        return "the restore succeeded, but a full recovery was not observed"
    if not _is_checked(experiment, judge):
        return "the restore succeeded (not checked: no probe noticed the fault, and there is no `check`)"
    if not experiment.breaks:
        return "the fault is gone (checked)"
    return (
        f"{listed(experiment.breaks, 3)} {'are' if experiment.breaks[1:] else 'is'} running again (checked)"
    )


async def _pause(seconds: float) -> None:
    await asyncio.sleep(seconds)  # noqa: TID251 - other hosts can only be polled
