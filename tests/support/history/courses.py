"""Incidents of a service that changes its status, as this release and earlier ones record them."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

from msgspec.structs import replace

from watchtower.core.model import Course, Incident, Level, Problem, Severity, Step

WAIT_S = 600
"""How long the end of an outage waits for its announcement."""


def changes(text: str, zero_wall: float) -> list[tuple[Level, float]]:
    """Read `degraded -900, down -20`: each status with its start, in seconds from `zero_wall`."""
    return [(Level(level), zero_wall + int(at)) for level, at in map(str.split, text.split(", "))]


def stored(text: str, zero_wall: float = 0, service: str = "shop", **more: Any) -> Incident:
    """An open incident with only a timeline."""
    steps = tuple(Step(at_wall=at, level=level, reason="") for level, at in changes(text, zero_wall))
    incident = Incident(
        number=1,
        service=service,
        level=steps[-1].level,
        reason="3 of 3 peers agree",
        since_wall=steps[0].at_wall,
        opened_wall=steps[0].at_wall,
        timeline=steps,
    )
    return replace(incident, **more)


def with_course(incident: Incident) -> Incident:
    """The same with a course. Each time that it was down is an outage of its own."""
    outages: list[Problem] = []
    for step, following in pairwise((*incident.timeline, None)):
        if step and step.level is Level.DOWN:
            outages.append(_outage(len(outages) + 1, step.at_wall, following.at_wall if following else 0))
    present = outages.pop() if incident.level is Level.DOWN else None
    since_wall = incident.since_wall
    warning = Problem(
        level=Level.DEGRADED, severity=Severity.WARNING, since_wall=since_wall, failed_wall=since_wall
    )
    return replace(incident, course=Course(outage=present, warning=warning, ended=tuple(outages)))


def flapping(incident: Incident) -> Incident:
    """The same with one outage that spans all its failures, and whose end has not been announced."""
    course = with_course(incident).course
    assert course
    failures = (*course.ended, course.outage) if course.outage else course.ended
    last = failures[-1]
    outage = replace(
        last,
        number=1,
        since_wall=failures[0].since_wall,
        ends_wall=last.well_wall and last.well_wall + WAIT_S,
        failures=len(failures),
        well_s=sum(after.since_wall - before.well_wall for before, after in pairwise(failures)),
        wait_s=WAIT_S,
        has_relapsed=True,
    )
    return replace(incident, course=Course(outage=outage), is_flapping=True)


def closed(incident: Incident, at_wall: float) -> Incident:
    """The same after its end, with its worst status."""
    was_down = any(step.level is Level.DOWN for step in incident.timeline)
    return replace(
        incident,
        level=Level.DOWN if was_down else incident.timeline[0].level,
        closed_wall=at_wall,
        is_flapping=False,
        timeline=(*incident.timeline, Step(at_wall=at_wall, level=Level.UP, reason="")),
    )


def _outage(number: int, since_wall: float, well_wall: float) -> Problem:
    return Problem(
        number=number,
        level=Level.DOWN,
        severity=Severity.CRITICAL,
        since_wall=since_wall,
        failed_wall=since_wall,
        well_wall=well_wall,
    )
