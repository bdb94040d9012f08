"""Supervises experiments on the alerter: interrupts abandoned runs, restores faults, starts scheduled runs.

The supervisor acts only on experiments in its own configuration. It takes the name and hashes from a run, but
never a command.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from watchtower.clock import next_tick
from watchtower.core.chaos import builtin, proposals, restores
from watchtower.core.commands import AbortRun, InterruptRun
from watchtower.core.formatting import clean, listed
from watchtower.core.ledger.chaos import TEXT_MAX
from watchtower.core.records.chaos import (
    RESTORE_TRIES,
    SILENT_MAX_S,
    Restored,
    Run,
    RunOutcome,
    RunUpdate,
    active_run,
)
from watchtower.core.rules.chaos_builtin import BREAK_CHANNEL
from watchtower.core.schema.chaos import BUILT_IN, AwsAction, Experiment
from watchtower.core.status import Snapshot, Submit
from watchtower.core.verdicts.chaos import due_wall, may_start

log = logging.getLogger(__name__)

STEP_EVERY_S: Final = 1.0
UNDO_EVERY_S: Final = 5.0
RETRY_S: Final = 60.0
"""The delay before a refused start, or a restore that has failed three times, is tried again."""
GUARDIAN_S: Final = 5.0
"""The grace period for a guardian after its deadline."""
RECOVER_S: Final = 120.0
"""The time allowed for services to recover, unless this peer's configuration defines the experiment."""
_NO_MATCH: Final = "the runner is gone, and peer {} has no restore that is known to match this run"


@dataclass(frozen=True)
class _RestoreResult:
    restored: Restored
    detail: str
    is_inferred_failure: bool = False


@dataclass(kw_only=True)
class _Watch:
    """The times when this alerter first saw the run and its update `rev`, and its restore attempts."""

    id: str
    rev: int
    first_boot: float
    rev_boot: float
    failures: int = 0
    problem: str = ""
    undone_boot: float | None = None
    retry_boot: float = float("-inf")


class ExperimentSupervisor:
    """Runs on every peer, and acts while it is the alerter. A successor continues from the ledger."""

    def __init__(self, snapshot: Callable[[], Snapshot], submit: Submit) -> None:
        self._snapshot = snapshot
        self._submit = submit
        self._watch: _Watch | None = None
        self._refused: dict[str, tuple[float, str]] = {}

    async def run(self, is_used: Callable[[], bool]) -> None:
        """Supervise until cancelled. `is_used` avoids taking snapshots in a cluster without experiments."""
        while True:
            await next_tick(STEP_EVERY_S)
            if is_used():
                await self.step()

    async def step(self) -> None:
        """Do the work that is due. A scheduled experiment runs to completion within this call."""
        snap = self._snapshot()
        run = active_run(snap.state.runs or ())
        if run is None or not snap.is_alerter:
            # Time without an alerter does not count against a runner, which could not write then.
            self._watch = None
            if snap.is_alerter:
                await self._start_due(snap)
            return
        watch = self._watched(run, snap.now.boot)
        is_built_in = run.outcome is RunOutcome.RUNNING and run.experiment in BUILT_IN
        if is_built_in and not run.abort and (cause := builtin.stopped_by(run, snap)):
            log.warning("experiment %s was stopped by %s", run.experiment, cause)
            await self._submit(AbortRun(id=run.id, by=clean(cause, TEXT_MAX)))
        elif is_built_in and (run.is_scheduled or (run.abort and _is_abandoned(run, watch, snap))):
            await self._follow(run, snap)
        elif run.outcome is not RunOutcome.RUNNING:
            await self._restore(run, watch, snap)
        elif _is_abandoned(run, watch, snap):
            log.warning("experiment %s was interrupted: its runner stopped reporting", run.experiment)
            epoch = snap.state.lease.epoch
            await self._submit(InterruptRun(epoch=epoch, id=run.id, rev=run.rev, at_wall=snap.now.wall))
        elif _is_overrun(run, watch, snap) and (experiment := _undoable_experiment(run, snap)):
            await _undo(experiment, run, watch, snap)

    def _watched(self, run: Run, now_boot: float) -> _Watch:
        if self._watch is None or self._watch.id != run.id:
            self._watch = _Watch(id=run.id, rev=run.rev, first_boot=now_boot, rev_boot=now_boot)
        elif self._watch.rev != run.rev:
            # The runner may have acted since, so earlier attempts no longer count.
            self._watch = _Watch(id=run.id, rev=run.rev, first_boot=self._watch.first_boot, rev_boot=now_boot)
        return self._watch

    # Restoring

    async def _restore(self, run: Run, watch: _Watch, snap: Snapshot) -> None:
        if experiment := _undoable_experiment(run, snap):
            await _undo(experiment, run, watch, snap)
            found = _undo_result(experiment, run, watch, snap)
        elif restores.has_no_guardian(run):
            found = _RestoreResult(Restored.FAILED, _NO_MATCH.format(snap.settings.me))
        else:
            found = _guardian_result(run, watch, snap)
        if found and found.restored is not run.restored:
            command = proposals.set_restored(
                run.id, found.restored, found.detail, is_inferred_failure=found.is_inferred_failure
            )
            how = "restored" if command.is_restored else "NOT restored"
            log.warning("experiment %s is %s: %s", run.experiment, how, command.detail)
            await self._submit(command)

    # The schedule

    async def _start_due(self, snap: Snapshot) -> None:
        state, settings, now = snap.state, snap.settings, snap.now
        if settings.config_hash != state.config.hash:
            return
        due = [
            (at_wall, name)
            for name, one in settings.chaos.items()
            if one.peers_can_run and may_start(one, at_wall := due_wall(one, state, now.wall), now.wall)
            if name not in self._refused or now.boot >= self._refused[name][0]
        ]
        if not due:
            return
        from watchtower.chaos.scheduled import run_scheduled  # noqa: PLC0415 - most peers never need it

        _, name = min(due)
        _, before = self._refused.get(name, (0.0, ""))
        self._refused[name] = (now.boot + RETRY_S, before)  # The next line may raise.
        refusal = await run_scheduled(settings.chaos[name], self._snapshot, self._submit)
        self._refused[name] = (now.boot + RETRY_S, refusal)
        if refusal and refusal != before:
            log.info("experiment %s is due but cannot start yet: %s", name, refusal)

    async def _follow(self, run: Run, snap: Snapshot) -> None:
        """Record a built-in run that has no runner. The peer that began it may be the one that is frozen."""
        now = builtin.progress(run, snap)
        update = RunUpdate(
            rev=run.rev + 1, outcome=now.outcome, summary=now.summary, events=now.events, checks=now.checks
        )
        command = proposals.update(run.id, update, snap)
        if (command.update.outcome, command.update.events) != (run.outcome, run.events):
            await self._submit(command)


def _is_abandoned(run: Run, watch: _Watch, snap: Snapshot) -> bool:
    is_repaired = run.experiment == BREAK_CHANNEL and run.abort
    if (
        run.experiment in BUILT_IN
        and not is_repaired
        and _elapsed_s(run, watch, snap) < run.deadline_s + SILENT_MAX_S
    ):
        return False  # its runner may reach only the peer that is frozen
    return snap.now.boot - watch.rev_boot >= SILENT_MAX_S


def _is_overrun(run: Run, watch: _Watch, snap: Snapshot) -> bool:
    """Whether the deadline has passed without the runner reporting a restore."""
    return _elapsed_s(run, watch, snap) >= run.deadline_s and all(
        one.kind != "restored" for one in run.events
    )


def _elapsed_s(run: Run, watch: _Watch, snap: Snapshot) -> float:
    """The time since the run started. The boot clock bounds the wait if a wall clock was wrong."""
    return max(snap.now.wall - run.started_wall, snap.now.boot - watch.first_boot)


def _undoable_experiment(run: Run, snap: Snapshot) -> Experiment | None:
    """The run's experiment, if a peer can undo it and has the same steps as the runner."""
    experiment = restores.matching_experiment(run, snap.settings)
    return experiment if experiment and run.experiment not in BUILT_IN and experiment.peers_can_run else None


async def _undo(experiment: Experiment, run: Run, watch: _Watch, snap: Snapshot) -> None:
    """Attempt a restore if one is due."""
    from watchtower.chaos.faults import undo  # noqa: PLC0415 - most peers never need this memory

    if snap.now.boot < watch.retry_boot:
        return
    watch.retry_boot = snap.now.boot + UNDO_EVERY_S
    try:
        problem = await undo(experiment, snap.settings, run.id)
    except Exception:  # whatever went wrong, somebody must be paged
        log.exception("internal error in the restore of experiment %s", run.experiment)
        problem = "internal error"
    action = experiment.action
    is_failover = isinstance(action, AwsAction) and action.kind != "route53"
    if not problem:
        watch.retry_boot = float("inf")
        watch.undone_boot = snap.now.boot
    elif not is_failover or _elapsed_s(run, watch, snap) >= run.deadline_s:  # AWS needs minutes
        watch.failures += 1
        if watch.failures >= RESTORE_TRIES:
            watch.retry_boot = snap.now.boot + RETRY_S
            watch.problem = f"the restore failed {watch.failures} times: {problem}"


def _undo_result(experiment: Experiment, run: Run, watch: _Watch, snap: Snapshot) -> _RestoreResult | None:
    """The result of this peer's restore attempts, or None if undecided.

    A restore can succeed without effect.
    """
    if watch.undone_boot is None:
        return _RestoreResult(Restored.FAILED, watch.problem) if watch.problem else None
    if unwell := restores.not_up(run, snap):
        if snap.now.boot - watch.undone_boot < experiment.recover_s:
            return None
        if broken := [name for name in unwell if name in run.broken]:
            return _RestoreResult(Restored.FAILED, f"not up after the restore: {listed(broken, 5)}")
    is_checked = experiment.has_check or restores.was_seen_to_end(run, snap)
    return _restored_result(f"undone by peer {snap.settings.me}", is_checked=is_checked)


def _guardian_result(run: Run, watch: _Watch, snap: Snapshot) -> _RestoreResult | None:
    """Infer from service statuses whether the guardian has restored its fault. None means undecided."""
    if run.experiment in BUILT_IN and builtin.progress(run, snap).is_gone:
        return _RestoreResult(Restored.YES, "the peers have ended it")
    late_s = _elapsed_s(run, watch, snap) - run.deadline_s - GUARDIAN_S
    # A runner that saw the restore fail knows more than the probes.
    if late_s < 0 or (run.restored is Restored.FAILED and not run.is_inferred_failure):
        return None
    if not run.services:
        return _RestoreResult(
            Restored.FAILED, "the runner is gone, and no probe shows whether it was restored"
        )
    unwell = restores.not_up(run, snap)
    if not unwell:
        is_checked = run.restored is Restored.FAILED or restores.was_seen_to_end(run, snap)
        return _restored_result(
            f"up after the guardian's deadline: {listed(run.services, 5)}", is_checked=is_checked
        )
    experiment = snap.settings.chaos.get(run.experiment)
    # A peer that has just started has no statuses yet.
    if min(late_s, snap.now.boot - snap.view.started_boot) < (
        experiment.recover_s if experiment else RECOVER_S
    ):
        return None
    return _RestoreResult(
        Restored.FAILED, "not up after the deadline: " + listed(unwell, 5), is_inferred_failure=True
    )


def _restored_result(detail: str, *, is_checked: bool) -> _RestoreResult:
    if is_checked:
        return _RestoreResult(Restored.YES, detail)
    return _RestoreResult(Restored.UNCHECKED, f"{detail} (not checked: no probe saw the fault come and go)")
