"""Runs of experiments in the ledger: one at a time, written before the fault, bounded in number and size."""

from __future__ import annotations

from typing import Any, Final, TypeVar

from msgspec import UNSET
from msgspec.structs import asdict, replace

from watchtower.core import commands as c
from watchtower.core.formatting import clean
from watchtower.core.ledger.peers import DONE, Applied, refuse
from watchtower.core.model import State
from watchtower.core.records.chaos import (
    Restored,
    Run,
    RunCheck,
    RunEvent,
    RunOutcome,
    RunUpdate,
    active_run,
    conclusive_runs,
    revealing_runs,
)
from watchtower.core.records.revisions import pending
from watchtower.core.versions import CHAOS_HASHES_SINCE, CHAOS_SINCE, MEANINGS_SINCE

RECENT_KEPT: Final = 30
"""Beyond this many, only each experiment's latest run, result and discoveries stay, without timelines."""
RUNS_MAX: Final = 500
TEXT_MAX: Final = 400
ITEMS_MAX: Final = 100
_Record = TypeVar("_Record", Run, RunUpdate, RunEvent, RunCheck)


def cleaned(record: _Record) -> _Record:
    """The record with printable texts and within the limits.

    The proposer calls this, not `apply`: what is printable depends on the Unicode version of each Python.
    """
    return replace(record, **{name: _cleaned(value) for name, value in asdict(record).items()})


def _cleaned(value: Any) -> Any:
    if type(value) is str:
        return clean(value, TEXT_MAX)
    if isinstance(value, tuple):
        half = ITEMS_MAX // 2  # the end of a timeline matters as much as its start
        return tuple(map(_cleaned, value if len(value) <= ITEMS_MAX else (*value[:half], *value[-half:])))
    if isinstance(value, RunEvent):
        return cleaned(value)
    return cleaned(value) if isinstance(value, RunCheck) else value


def find(state: State, run_id: str) -> Run | None:
    """The run with this id, if it is still kept."""
    return next((run for run in state.runs or () if run.id == run_id), None)


def start_refusal(state: State, run: Run) -> str:
    """Why the run cannot start, or ""."""
    if state.gate < CHAOS_SINCE:
        return "experiments need this release on all peers: finish the upgrade"
    if find(state, run.id):
        return "a run with this id exists already"
    if run.outcome is not RunOutcome.RUNNING or run.restored is not Restored.PENDING:
        return "a new run has no result yet"
    # The peers may have accepted it already, and it may change this experiment.
    if state.gate >= CHAOS_HASHES_SINCE and (revision := pending(state.revisions)):
        return f"revision {revision.number} by {revision.by} is being applied: wait for it, then try again"
    other = active_run(state.runs or ())
    if other is None:
        return ""
    how = "is running" if other.outcome is RunOutcome.RUNNING else "is not restored yet"
    return f"one experiment at a time: {other.experiment} (run {other.id}, by {other.by}) {how}"


def start(state: State, command: c.StartRun) -> Applied:
    """Append a run, and drop what is no longer needed."""
    if refusal := start_refusal(state, command.run):
        return state, refuse(refusal)
    runs = (*(state.runs or ()), command.run)
    latest = {run.experiment: run for run in runs}
    needed = {run.id for run in (*latest.values(), *conclusive_runs(runs).values(), *revealing_runs(runs))}
    old = (replace(run, events=(), checks=()) for run in runs[:-RECENT_KEPT] if run.id in needed)
    return replace(state, runs=(*old, *runs[-RECENT_KEPT:])[-RUNS_MAX:]), DONE


def update(state: State, command: c.UpdateRun) -> Applied:
    """Record the runner's progress. An outcome is final, but a runner that is late may report its restore."""
    run = find(state, command.id)
    if run is None or not run.is_active:
        return state, refuse("this run has ended")
    if command.update.rev <= run.rev:
        return state, refuse("this update is applied already")
    changes = {name: value for name, value in asdict(command.update).items() if value is not None}
    if changes.get("restored") is Restored.PENDING:
        del changes["restored"]
    if "restore_detail" in changes and state.gate >= MEANINGS_SINCE:
        changes["stored_is_inferred_failure"] = False  # the runner has seen the restore
    # An older runner sends only the summary. A built-in experiment, which has no `on`, never has a proof.
    if "summary" in changes and run.on:
        changes.setdefault("stored_why_unproven", UNSET)
    changed = replace(run, **changes)
    if run.outcome is not RunOutcome.RUNNING:
        changed = replace(
            changed, outcome=run.outcome, summary=run.summary, stored_why_unproven=run.stored_why_unproven
        )
    elif changed.outcome is not RunOutcome.RUNNING:
        changed = replace(changed, ended_wall=command.at_wall)
    return _with(state, changed)


def abort(state: State, command: c.AbortRun) -> Applied:
    """Ask the runner to stop. It reads that in the answer to its next update."""
    run = find(state, command.id)
    if run is None or run.outcome is not RunOutcome.RUNNING:
        return state, refuse("this run has ended")
    if run.abort:
        return state, refuse("it is being aborted already")
    return _with(state, replace(run, abort=command.by))


def interrupt(state: State, command: c.InterruptRun) -> Applied:
    """End a run whose runner has stopped reporting, unless it has written since the alerter decided."""
    run = find(state, command.id)
    if run is None or run.outcome is not RunOutcome.RUNNING or run.rev != command.rev:
        return state, refuse("the run has changed")
    ended = replace(run, outcome=RunOutcome.INTERRUPTED, ended_wall=command.at_wall)
    return _with(state, replace(ended, summary="the runner stopped reporting"))


def set_restored(state: State, command: c.SetRestored) -> Applied:
    """Record whether the fault of a run that has ended is gone. Once it is, that is final."""
    run = find(state, command.id)
    if run is None or not run.is_active:
        return state, refuse("nothing is left to restore")
    if run.outcome is RunOutcome.RUNNING:
        return state, refuse("it is still running: abort it")
    restored = Restored.YES if command.is_restored else Restored.FAILED
    if command.is_restored and command.is_checked is False and state.gate >= CHAOS_HASHES_SINCE:
        restored = Restored.UNCHECKED
    if run.restored is restored:
        return state, refuse("it is so already")
    changed = replace(run, restored=restored, restore_detail=command.detail)
    return _with(state, replace(changed, stored_is_inferred_failure=command.is_inferred_failure))


def _with(state: State, changed: Run) -> Applied:
    runs = tuple(changed if run.id == changed.id else run for run in state.runs or ())
    return replace(state, runs=runs), DONE
