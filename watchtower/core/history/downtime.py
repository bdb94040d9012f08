"""The times in which the subject of an incident was down. The incident may be much longer."""

from __future__ import annotations

import math
from itertools import groupby
from operator import attrgetter
from typing import Final

from msgspec import Struct

from watchtower.core.model import Incident, Level, Problem

_MILDER: Final = (Level.DEGRADED, Level.PARTIAL)


class Downtime(Struct, frozen=True, kw_only=True):
    """The outages of one incident.

    `since_wall` and `until_wall` are those of the latest; `until_wall` is 0 while the subject is down.
    `down_s` is the length of all `count` outages, without the time between the failures of a flapping one.
    """

    since_wall: float
    until_wall: float
    down_s: float
    count: int


def downtime(incident: Incident, now_wall: float) -> Downtime | None:
    """The incident's outages until `now_wall`; None if it has had none."""
    course = incident.course
    end_wall = incident.closed_wall or now_wall
    if not course:
        periods = down_periods(incident)
        if not periods:
            return None
        down_s = sum(max(0.0, (until_wall or end_wall) - since_wall) for since_wall, until_wall in periods)
        since_wall, until_wall = periods[-1]
        until_wall = until_wall or incident.closed_wall
        return Downtime(since_wall=since_wall, until_wall=until_wall, down_s=down_s, count=len(periods))
    outages = _outages(incident)
    if not outages:
        return None
    return Downtime(
        since_wall=outages[-1].since_wall,
        until_wall=outages[-1].well_wall or incident.closed_wall,
        down_s=course.earlier_s + sum(outage.failing_s(end_wall) for outage in outages),
        count=outages[-1].number,
    )


def status_since_wall(incident: Incident) -> float:
    """Since when an open incident has had its present problem: the outage, or else the warning."""
    if problem := incident.problem:
        is_milder = problem.well_wall and incident.level is not Level.UP
        if not is_milder:
            return problem.since_wall
        return (
            incident.course.warning.since_wall
            if incident.course and incident.course.warning
            else problem.well_wall
        )
    periods = down_periods(incident) if incident.level is Level.DOWN else []
    return periods[-1][0] if periods else incident.since_wall


def last_period(incident: Incident, level: Level) -> tuple[float, float] | None:
    """The start and end of the latest unbroken time with that status. The end is 0 while it lasts.

    Unlike the problem that people are notified of, it does not span the failures of a flapping service.
    """
    outages, closed_wall = _outages(incident), incident.closed_wall
    if level is Level.DOWN:
        # The outage knows the first failed probe. But it may also be partial, while no peer sees it up.
        if outages and outages[-1].level is Level.DOWN and not _was_partial(incident, outages[-1]):
            return outages[-1].failed_wall, outages[-1].well_wall or closed_wall
        periods = down_periods(incident)
        return (periods[-1][0], periods[-1][1] or closed_wall) if periods else None
    steps = incident.timeline
    changes = [next(same) for _, same in groupby(steps, key=attrgetter("level"))]
    ends = [*(step.at_wall for step in changes[1:]), closed_wall]
    for place in reversed(range(len(changes))):
        if changes[place].level is not level:
            continue
        if place:
            return changes[place].at_wall, ends[place]
        # The timeline may have lost its first lines, and an outage with them.
        lost = (outage.well_wall for outage in outages if outage.well_wall <= steps[0].at_wall)
        return max((incident.since_wall, *lost)), ends[place]
    return None


def level_since_wall(incident: Incident) -> float:
    """When an open incident got its present status, or when a closed one stopped failing."""
    period = last_period(incident, incident.level if incident.is_open else Level.UP)
    if incident.is_open:
        return period[0] if period else incident.since_wall
    return period[0] if period and period[1] == incident.closed_wall else incident.closed_wall


def _was_partial(incident: Incident, outage: Problem) -> bool:
    """True if the timeline shows it partial during the outage's latest failure."""
    until_wall = outage.well_wall or math.inf
    partial = (step for step in incident.timeline if step.level is Level.PARTIAL)
    return any(outage.failed_wall <= step.at_wall < until_wall for step in partial)


def _outages(incident: Incident) -> tuple[Problem, ...]:
    course = incident.course
    if not course:
        return ()
    return (*course.ended, course.outage) if course.outage else course.ended


def down_periods(incident: Incident) -> list[tuple[float, float]]:
    """The start and end of each time that the timeline shows it down. The last end is 0 while it is."""
    periods: list[tuple[float, float]] = []
    steps = incident.timeline
    if not steps:
        return [(incident.since_wall, incident.closed_wall)] if incident.level is Level.DOWN else []
    # A timeline that has lost its first lines may have been down since any time before.
    is_whole = steps[0].at_wall <= incident.opened_wall
    is_steady = not incident.is_flapping and not any(step.level in _MILDER for step in steps)
    for place, step in enumerate(steps):
        was_down = bool(periods) and not periods[-1][1]
        if step.level is Level.DOWN and not was_down:
            is_first = place == 0 and (is_whole or is_steady)
            periods.append((incident.since_wall if is_first else step.at_wall, 0.0))
        elif step.level is not Level.DOWN and was_down:
            periods[-1] = periods[-1][0], step.at_wall
    return periods
