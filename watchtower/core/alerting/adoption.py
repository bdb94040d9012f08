"""Gives the open incidents that an earlier release has stored today's course. Each needs that once."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from msgspec.structs import replace

from watchtower.core.alerting import flapping
from watchtower.core.alerting.context import Context, notifications_of, severity
from watchtower.core.alerting.problems import cause_of
from watchtower.core.history.downtime import down_periods
from watchtower.core.ledger import incidents, outbox, timeline
from watchtower.core.meanings import StepKind
from watchtower.core.model import (
    DOWN_FOR_SOME,
    Course,
    Incident,
    Level,
    NoticeKind,
    Opinion,
    Problem,
    Step,
    StoredFlapping,
)
from watchtower.core.records.certificates import is_certificate


def is_due(incident: Incident) -> bool:
    """True if the incident has no course, or one with a state of flapping that is no longer written."""
    course = incident.course
    return not course or any(one and one.stored_flapping for one in (course.outage, course.warning))


def course_of(context: Context, incident: Incident) -> Course:
    """The course with which the incident goes on."""
    course = incident.course
    if not course:
        return _from_timeline(context, incident)
    outage, warning = (one and _converted(context, incident, one) for one in (course.outage, course.warning))
    return replace(course, outage=outage, warning=warning)


def acknowledgement_end(incident: Incident) -> Step | None:
    """The withdrawal or the change that has ended its latest acknowledgement, by its timeline.

    A full timeline is assumed to have lost the line of one. If it has not, that costs a needless page.
    """
    if incident.ack is not None:
        return None
    places, steps = timeline.action_places(incident), incident.timeline
    if not places:
        return _first_change(steps) if len(steps) >= incidents.TIMELINE_KEPT else None
    steps = steps[places[-1] :]
    if steps[0].kind is StepKind.WITHDRAWN:
        return steps[0]
    # The timeline does not mark the change from a finding to none.
    return _first_change(steps) or next(iter(steps[1:]), None)


def _first_change(steps: Sequence[Step]) -> Step | None:
    """The first step of a kind that ends an acknowledgement."""
    for before, step in pairwise(steps):
        is_other_finding = bool(step.finding) and step.level is before.level
        is_worse = incidents.move(before.level, step.level) is incidents.Move.WORSENED
        if is_other_finding or is_worse or step.kind is StepKind.SEEN_UP_ALONE:
            return step
    return None


def _converted(context: Context, incident: Incident, problem: Problem) -> Problem:
    stored = problem.stored_flapping
    if stored is None:
        return problem
    return replace(
        problem,
        stored_flapping=None,
        stored_gap_s=0.0,
        wait_s=_wait_s(context, incident),
        has_rung=stored is StoredFlapping.SETTLED,
    )


def _wait_s(context: Context, incident: Incident) -> float:
    return flapping.first_wait_s(flapping.interval_s(incident.service, context.settings))


def _from_timeline(context: Context, incident: Incident) -> Course:
    state = context.state
    alerts = [item for item in notifications_of(context, incident) if outbox.is_standing_alert(state, item)]
    of_outage = [item for item in alerts if incidents.is_outage(item.notice.level, item.notice.severity)]
    is_failing = incidents.is_outage(incident.level, incident.severity)
    outage = _outage(incident, is_failing=is_failing) if is_failing or of_outage else None
    warning = _warning(context, incident) if outage is None or len(alerts) > len(of_outage) else None

    def as_flapping(problem: Problem) -> Problem:
        return replace(problem, failures=2, wait_s=_wait_s(context, incident), has_relapsed=True)

    # The notice of flapping has covered only the kind of failure during which it was sent.
    if incident.is_flapping and outage and any(item.kind is NoticeKind.FLAPPING for item in of_outage):
        outage = as_flapping(outage)
    elif incident.is_flapping and warning:
        warning = as_flapping(warning)
    is_partial = incident.level is Level.PARTIAL and any(
        one.opinion is Opinion.DOWN for one in incident.evidence
    )
    return Course(outage=outage, warning=warning, conditions={DOWN_FOR_SOME: 0.0} if is_partial else {})


def _outage(incident: Incident, *, is_failing: bool) -> Problem:
    worst, periods = incidents.worst_of(incident), down_periods(incident)
    since_wall, until_wall = periods[-1] if periods else (incident.since_wall, 0.0)
    last_wall = incident.timeline[-1].at_wall if incident.timeline else incident.opened_wall
    return Problem(
        number=1,
        level=Level.DOWN if worst.level is Level.DOWN else Level.PARTIAL,
        severity=worst.severity,
        since_wall=since_wall,
        failed_wall=since_wall,
        well_wall=0.0 if is_failing else until_wall or last_wall,
        cause="" if is_failing else cause_of(replace(incident, level=worst.level, evidence=worst.evidence)),
    )


def _warning(context: Context, incident: Incident) -> Problem:
    subject, settings = incident.service, context.settings
    mild = [step.level for step in incident.timeline if step.level in (Level.DEGRADED, Level.PARTIAL)]
    level = Level.PARTIAL if mild and Level.DEGRADED not in mild else Level.DEGRADED
    turns = context.state.service(subject).turns
    turned_wall = turns[-1] if incident.is_flapping and turns else incident.since_wall
    has_own_severity = incident.alert or is_certificate(subject)
    return Problem(
        level=level,
        severity=incident.severity if has_own_severity else severity(subject, level, settings),
        since_wall=incident.since_wall,
        failed_wall=turned_wall,
        well_wall=turned_wall if incident.level is Level.UP else 0.0,
    )
