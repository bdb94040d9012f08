"""When a subject that needs no command now may need one, if nothing changes but the time.

Every rule that reads the clock has its deadline here, or among the shared inputs of agenda.py. A deadline
that is too early only costs work, so states that are rare or brief are simply polled.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from watchtower.core.alerting import (
    assignment,
    escalation,
    flapping,
    groups,
    holds,
    incidents,
    muting,
    problems,
    reminders,
    restored,
)
from watchtower.core.alerting.context import Context, notifications_by_subject, notifications_of
from watchtower.core.alerting.delivery import FALLBACK_AFTER_S
from watchtower.core.alerting.still_failing import UNKNOWN_WAIT_S
from watchtower.core.ledger import outbox
from watchtower.core.ledger.incidents import alternated_wall
from watchtower.core.model import CLOCKS_DIFFER_S, DOWN_FOR_SOME, Incident, Level, Notification, Opinion


def is_polled(context: Context, subject: str) -> bool:
    """True if the subject may need a command at any time."""
    incident, items = context.state.open_incident(subject), notifications_by_subject(context).get(subject, [])
    if incident and alternated_wall(incident) is not None:
        return True
    held = context.view.held_verdicts.get(subject)
    if incident is None and held and incidents.may_share_lost_uplink(context, subject, held):
        return True
    if incident and held and held.level is not Level.DOWN and held.verdict.counts.get(Opinion.DOWN):
        is_known = incident.course and DOWN_FOR_SOME in incident.course.failing_conditions
        if not (is_known or held.verdict.fails_some_requests or problems.is_down(incident)):
            return True  # those votes are news once they have lasted
    if incident and _cause_due_in_s(context, incident) <= 0:
        return True
    return any(assignment.may_be_copied(context, item) for item in items)


def in_s(context: Context, subject: str) -> float:
    """The time to the next deadline of one of the context's subjects; infinite if it has none."""
    return min((one for one in _deadlines_s(context, subject) if one >= 0), default=math.inf)


def _deadlines_s(context: Context, subject: str) -> Iterator[float]:
    """Yield the seconds to each deadline of the subject; negative if it has passed."""
    held, items = context.view.held_verdicts.get(subject), notifications_by_subject(context).get(subject, [])
    if held is not None:
        lasting_s = UNKNOWN_WAIT_S if held.level is Level.UNKNOWN else incidents.debounce_s(subject, held)
        yield held.since_boot + lasting_s - context.now.boot
    for item in items:
        if assignment.may_be_copied(context, item):
            yield item.created_wall + FALLBACK_AFTER_S[item.notice.severity] - context.now.wall
    if incident := context.state.open_incident(subject):
        yield from _of_incident(context, incident)
        if incident.muted is None and held is not None:
            yield from _follow_ups_s(context, incident, notifications_of(context, incident))


def _of_incident(context: Context, incident: Incident) -> Iterator[float]:
    now_wall = context.now.wall
    yield restored.wait_s(context, incident)
    if problem := incident.problem:
        yield problem.ends_wall - now_wall
        yield problems.warns_wall(incident.service, problem, context.settings) - now_wall
        yield flapping.rings_wall(incident, problem, context.settings, now_wall) - now_wall
    if incident.grouped:
        yield muting.limit_wall(context, incident) - now_wall
    if incident.muted:
        yield incident.muted.until_wall - now_wall
        yield _cause_due_in_s(context, incident)
        yield holds.ends_wall(context, incident) - now_wall


def _cause_due_in_s(context: Context, incident: Incident) -> float:
    found = groups.waiting_cause(context, incident, groups.held_subjects(context))
    return found[1] - context.now.wall if found else math.inf


def _follow_ups_s(context: Context, incident: Incident, items: list[Notification]) -> Iterator[float]:
    first = escalation.first_alert(context, incident, items)
    if first is None:
        return
    elapsed_s, now_wall = escalation.elapsed_since_s(context, first), context.now.wall
    yield first.created_wall - CLOCKS_DIFFER_S - now_wall
    due_s = escalation.step_times_s(context, incident, elapsed_s, items)
    for call in reminders.recipients(context, incident):
        yield due_s[call] - elapsed_s
        yield reminders.next_in_s(context, incident, call, elapsed_s, items)
        if call.rotations:
            unsent = (item for item in items if outbox.is_unfinished(context.state, item))
            yield from (item.created_wall + escalation.ON_ITS_WAY_S - now_wall for item in unsent)
