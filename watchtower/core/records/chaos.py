"""Runs of experiments as the ledger keeps them. core/ledger/chaos.py changes them.

`action`, `restore` and `on` are descriptions without secrets. Nothing in a run is ever executed: a peer that
undoes a fault looks the experiment up in its own configuration, and compares the hashes
(core/chaos/restores.py).
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from enum import StrEnum
from typing import Final

from msgspec import UNSET, Struct, UnsetType, field

from watchtower.core import phrases

BY_SCHEDULE: Final = "the schedule"
"""The author of a scheduled run."""
RENEW_EVERY_S: Final = 3.0
SILENT_MAX_S: Final = 15.0
"""A run whose runner has written nothing for this long is interrupted."""
RESTORE_TRIES: Final = 3
EXPERIMENT_PREFIX: Final = "experiment/"
"""Subjects of incidents about an experiment that failed or is overdue."""
RESTORE_PREFIX: Final = "restore/"
"""Subjects of incidents about a fault that may still be in place."""


class RunOutcome(StrEnum):
    """How a run ended. Only `held` and `failed` say something about the hypothesis.

    `inconclusive`: every expectation was met, but would have been without the fault too.
    """

    RUNNING = "running"
    HELD = "held"
    FAILED = "failed"
    INCONCLUSIVE = "inconclusive"
    ABORTED = "aborted"
    INTERRUPTED = "interrupted"

    @property
    def word(self) -> str:
        """The outcome for display. JSON and metrics keep the released value `held`."""
        return "passed" if self is RunOutcome.HELD else self.value


class Restored(StrEnum):
    """Whether the fault is gone. It is `pending` from before it is injected.

    `unchecked`: the restore reported no failure, but nothing has confirmed that the fault is gone.
    """

    PENDING = "pending"
    YES = "yes"
    UNCHECKED = "unchecked"
    FAILED = "failed"

    @property
    def is_done(self) -> bool:
        """True if nothing is left to try."""
        return self in (Restored.YES, Restored.UNCHECKED)


class StepHashes(Struct, frozen=True, kw_only=True):
    """The hashes of an action, and of its restore and check. `key` identifies their key, if they have one."""

    action: str
    restore: str
    key: str = ""


class RunEvent(Struct, frozen=True, kw_only=True):
    """A line of the timeline, `at_s` after the fault. `note` is its last column, such as `once`."""

    at_s: float
    kind: str
    text: str
    note: str = ""


class RunCheck(Struct, frozen=True, kw_only=True):
    """An expectation, whether it held, and what was observed."""

    expected: str
    held: bool
    observed: str = ""


class Run(Struct, frozen=True, kw_only=True):
    """One run of an experiment. Times ending in `_wall` are Unix seconds.

    `deadline_s`: the guardian ends the fault at most this long after `started_wall`.
    `target`: the peer or channel of a built-in experiment.
    `services`: what must be up again afterwards, peers as `peer/b`.
    `broken`: the services that the action breaks; `fell`: those that went down against the hypothesis.
    `followed`: those that went down against the map, and came back with the restore.
    `proves`: the services whose mitigation is proven if the run holds.
    `forced`: the reason given with `--force`. `abort`: who asked the runner to stop.
    `rev`: the number of the runner's latest update.
    `hashes`: the runner sends one without a key, the ledger keeps keyed ones, and no answer has any.
    `is_scheduled`, `why_unproven`, `is_inferred_failure`: absent before command version 23.
    """

    id: str
    experiment: str
    deadline_s: float
    by: str = ""
    on: str = ""
    target: str = ""
    action: str = ""
    restore: str = ""
    environment: str = ""
    forced: str = ""
    services: tuple[str, ...] = ()
    broken: tuple[str, ...] = ()
    proves: tuple[str, ...] = ()
    started_wall: float = 0.0
    ended_wall: float = 0.0
    rev: int = 0
    abort: str = ""
    outcome: RunOutcome = RunOutcome.RUNNING
    summary: str = ""
    fell: tuple[str, ...] = ()
    restored: Restored = Restored.PENDING
    restore_detail: str = ""
    events: tuple[RunEvent, ...] = ()
    checks: tuple[RunCheck, ...] = ()
    hashes: tuple[StepHashes, ...] | UnsetType = UNSET
    followed: tuple[str, ...] | UnsetType = UNSET
    stored_is_scheduled: bool | UnsetType = field(default=UNSET, name="is_scheduled")
    stored_why_unproven: str | UnsetType = field(default=UNSET, name="why_unproven")
    stored_is_inferred_failure: bool | UnsetType = field(default=UNSET, name="is_inferred_failure")

    @property
    def is_scheduled(self) -> bool:
        """True if the schedule, and not a person, has started it."""
        if self.stored_is_scheduled is UNSET:
            return phrases.is_scheduled(self.by)
        return self.stored_is_scheduled

    @property
    def why_unproven(self) -> str:
        """Why it proves no mitigation although it has passed, or ""."""
        if self.stored_why_unproven is UNSET:
            return phrases.why_unproven(self.summary)
        return self.stored_why_unproven

    @property
    def is_inferred_failure(self) -> bool:
        """True if the restore counts as failed only because the services were not up in time."""
        if self.stored_is_inferred_failure is UNSET:
            return phrases.is_inferred_failure(self.restore_detail)
        return self.stored_is_inferred_failure

    @property
    def is_active(self) -> bool:
        """True until it has ended and its fault is gone. No other run can start meanwhile."""
        return self.outcome is RunOutcome.RUNNING or not self.restored.is_done

    @property
    def is_conclusive(self) -> bool:
        """True if it held or failed."""
        return self.outcome in (RunOutcome.HELD, RunOutcome.FAILED)


class RunUpdate(Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The runner's progress. Each field that is set replaces the run's; `rev` grows with each update."""

    rev: int
    outcome: RunOutcome | None = None
    summary: str | None = None
    broken: tuple[str, ...] | None = None
    proves: tuple[str, ...] | None = None
    fell: tuple[str, ...] | None = None
    restored: Restored | None = None
    restore_detail: str | None = None
    events: tuple[RunEvent, ...] | None = None
    checks: tuple[RunCheck, ...] | None = None
    followed: tuple[str, ...] | None = None
    stored_why_unproven: str | None = field(default=None, name="why_unproven")


def active_run(runs: Iterable[Run]) -> Run | None:
    """The run that is in progress or not restored."""
    return next((run for run in runs if run.is_active), None)


def conclusive_runs(runs: Iterable[Run]) -> dict[str, Run]:
    """By experiment, the latest run that held or failed. `runs` are oldest first.

    An unchecked run does not replace a failure: nothing has seen its fault, so its action may have done
    nothing.
    """
    latest: dict[str, Run] = {}
    for run in runs:
        has_failed = latest.get(run.experiment, run).outcome is RunOutcome.FAILED
        is_unseen = run.outcome is RunOutcome.HELD and run.restored is Restored.UNCHECKED
        if run.is_conclusive and not (has_failed and is_unseen):
            latest[run.experiment] = run
    return latest


def revealing_runs(runs: Iterable[Run]) -> list[Run]:
    """For each experiment and service in `followed`, the latest run, unless the experiment has passed since.

    `runs` are oldest first. A run that ends early clears nothing: the service might have fallen next.
    """
    latest: dict[str, dict[str, Run]] = {}
    for run in runs:
        if run.outcome is RunOutcome.HELD and run.restored is Restored.YES:
            latest.pop(run.experiment, None)
        latest.setdefault(run.experiment, {}).update(dict.fromkeys(run.followed or (), run))
    return list({run.id: run for by_service in latest.values() for run in by_service.values()}.values())


def deciding_runs(runs: Iterable[Run], experiments: Container[str]) -> dict[str, Run]:
    """The run that proves or disproves the mitigation of each part, among each experiment's latest.

    A failure outweighs another experiment that held: a part that survives a crash may not survive a hang.
    """
    latest = conclusive_runs(sorted(runs, key=lambda run: run.started_wall)).values()
    ranked = sorted(
        latest, key=lambda run: (bool(run.fell), run.outcome is RunOutcome.FAILED, run.started_wall)
    )
    return {
        part: run
        for run in ranked
        if run.experiment in experiments
        for part in (run.proves if run.outcome is RunOutcome.HELD else run.broken)
    }
