"""When experiments are due, and the statuses of those that failed, are overdue or were not restored.

A wrong hypothesis is a warning, because nothing is broken any more. A fault that stays is critical.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from watchtower.core.formatting import utc
from watchtower.core.meanings import Meaning, StatusCause
from watchtower.core.model import Instant, Level, State, Verdict, zero_if_future
from watchtower.core.records.chaos import (
    EXPERIMENT_PREFIX,
    RESTORE_PREFIX,
    Restored,
    Run,
    RunOutcome,
    active_run,
    conclusive_runs,
)
from watchtower.core.rules import schedules
from watchtower.core.schema.chaos import BUILT_IN, Experiment
from watchtower.core.settings import Settings

DAY_S: Final = 86_400.0
WEEK_S: Final = 7 * DAY_S
START_WITHIN_S: Final = 3 * 3600.0


def due_wall(experiment: Experiment, state: State, now_wall: float) -> float:
    """When the experiment runs next. An aborted run counts, so a harmful one is not retried at once."""
    own = [run for run in state.runs or () if run.experiment == experiment.name]
    return _next_wall(experiment, own[-1] if own else None, state, now_wall)


def may_start(experiment: Experiment, at_wall: float, now_wall: float) -> bool:
    """Whether to try a run that is due `at_wall`. A late one keeps its time of day, so as to wake nobody."""
    if now_wall < at_wall:
        return False
    if experiment.window or (now_wall - at_wall) % DAY_S < START_WITHIN_S:
        return True
    return schedules.next_of(experiment.cron, experiment.timezone, now_wall - START_WITHIN_S) <= now_wall


def _next_wall(experiment: Experiment, last: Run | None, state: State, now_wall: float) -> float:
    if not experiment.cron:
        return math.inf
    walls = (last.started_wall if last else 0.0, state.config.at_wall)
    since_wall = next((wall for wall in walls if zero_if_future(wall, now_wall)), now_wall)
    return schedules.next_of(experiment.cron, experiment.timezone, since_wall)


def experiment_verdicts(state: State, settings: Settings, now: Instant) -> Iterator[tuple[str, Verdict]]:
    """The statuses of the experiments and restores that are in trouble or have an open incident."""
    runs = state.runs or ()
    if not runs and not settings.chaos:
        return
    results, active = conclusive_runs(runs), active_run(runs)
    for name in dict.fromkeys((*settings.chaos, *(run.experiment for run in runs))):
        if verdict := _of_experiment(name, results.get(name), state, settings, now.wall):
            yield EXPERIMENT_PREFIX + name, verdict
        if active and active.experiment == name and active.restored is Restored.FAILED:
            reason = f"the fault may still be in place: {active.restore_detail}"
            yield (
                RESTORE_PREFIX + name,
                Verdict(level=Level.DOWN, reason=reason, since_wall=active.started_wall),
            )
        elif state.service(RESTORE_PREFIX + name).open:
            latest = next((run.restored for run in runs[::-1] if run.experiment == name), None)
            reason = "restored, but not checked" if latest is Restored.UNCHECKED else "the fault is gone"
            yield RESTORE_PREFIX + name, Verdict(level=Level.UP, reason=reason)


def _of_experiment(
    name: str, result: Run | None, state: State, settings: Settings, now_wall: float
) -> Verdict | None:
    experiment, incident = settings.chaos.get(name), state.open_incident(EXPERIMENT_PREFIX + name)
    if incident and incident.meaning.status is StatusCause.OVERDUE:
        # Only a result ends it. If that is a failure, it is notified as a new incident.
        if result and result.ended_wall >= incident.since_wall:
            return Verdict(level=Level.UP, reason=f"run {result.id} has a result")
        still = Verdict(
            level=Level.DEGRADED,
            reason=incident.reason,
            meaning=incident.meaning,
            since_wall=incident.since_wall,
        )
        return still if experiment and experiment.cron else None
    if result and result.outcome is RunOutcome.FAILED:
        # An experiment that the peers do not know may never run again, so its alert must end by itself.
        is_current = experiment or name in BUILT_IN or now_wall - result.ended_wall < DAY_S
        return _failed(result) if is_current else None
    if incident:
        return Verdict(level=Level.UP, reason="its latest run passed")
    return _overdue(experiment, result, state, now_wall) if experiment else None


def _failed(run: Run) -> Verdict:
    reason = f"experiment failed: {'single point of failure. ' if run.fell else ''}{run.summary}"
    return Verdict(level=Level.DEGRADED, reason=reason.rstrip("."), since_wall=run.ended_wall)


def _overdue(experiment: Experiment, result: Run | None, state: State, now_wall: float) -> Verdict | None:
    """The status of an experiment that is overdue, or None.

    It is overdue after the next day's attempts, or a week later if it has a window, which may be weekly.
    """
    at_wall = _next_wall(experiment, result, state, now_wall)
    late_wall = at_wall + DAY_S + (WEEK_S if experiment.window else START_WITHIN_S)
    if now_wall < late_wall:
        return None
    reason = f"experiment overdue: no result since it was due at {utc(at_wall, '%Y-%m-%d %H:%M')}"
    meaning = Meaning(status=StatusCause.OVERDUE)
    return Verdict(level=Level.DEGRADED, reason=reason, meaning=meaning, since_wall=late_wall)


def advice(subject: str, state: State) -> str:
    """What to do about an incident of one of these subjects; "" for any other."""
    if subject.startswith(EXPERIMENT_PREFIX):
        return f"fix the cause, then run: watchtower chaos run {subject.removeprefix(EXPERIMENT_PREFIX)}"
    run = active_run(state.runs or ())
    if run is None or subject != RESTORE_PREFIX + run.experiment:
        return ""
    return f"run `watchtower chaos restore`; the restore is: {run.restore} (on {run.on or 'local'})"
