"""When each escalation step is due.

Steps are timed from the first alert at the current severity, or as active_hours.py says, and stop at an
acknowledgement. Only the latest one that is due is sent.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import active_hours, groups, routing
from watchtower.core.alerting.context import Context, notifications_of, of_problem
from watchtower.core.alerting.routing import Recipient
from watchtower.core.alerting.still_failing import is_supported, no_longer_fails
from watchtower.core.ledger import incidents, outbox
from watchtower.core.ledger.groups import row_of
from watchtower.core.model import CLOCKS_DIFFER_S, Incident, Instant, NoticeKind, Notification

ON_ITS_WAY_S: Final = 60.0
"""After a handover, what has not reached the previous person within this time goes to the new one too."""
SEEN_LATE_S: Final = 1.0
"""An incident may be announced this long before the View records it."""


class FollowUp(Struct, frozen=True):
    """An escalation step or a reminder that is due. Every alerter derives the same `id` for it."""

    id: str
    step: int


def first_alert(context: Context, incident: Incident, items: list[Notification]) -> Notification | None:
    """The first alert of the incident's problem since its last ring, at its current severity or higher.

    If all alerts were retracted and only a follow-up remains, no new alert is sent, so the latest retracted
    alert counts.
    """
    problem = incident.problem
    severe = [
        item
        for item in of_problem(incident, items)
        if item.notice.severity.rank <= incident.severity.rank
        and not (item.is_held or (problem and incidents.has_rung_since(problem, item.notice)))
    ]
    standing = [item for item in severe if outbox.is_standing_alert(context.state, item)]
    alerts = [item for item in standing if not item.kind.is_follow_up]
    if standing and not alerts:
        retracted = (item for item in severe if item.is_retracted and not item.kind.is_follow_up)
        return max(retracted, key=lambda item: (item.kind is NoticeKind.FIRING, item.order), default=None)
    return min(alerts, key=lambda item: (item.flush or item.order, item.order), default=None)


def elapsed_since_s(context: Context, first: Notification) -> float:
    """The time since the first alert, guarded against wrong wall clocks.

    It is never more than this process has seen the incident open. If the alert is dated in the future, the
    age of the current status is used instead.
    """
    elapsed_s = context.now.wall - first.created_wall
    if elapsed_s <= -CLOCKS_DIFFER_S:
        elapsed_s = context.now.boot - context.view.held_verdicts[first.service].since_boot
    opened_boot = context.view.opened_boot.get(first.incident)
    return elapsed_s if opened_boot is None else min(elapsed_s, context.now.boot - opened_boot + SEEN_LATE_S)


def step_times_s(
    context: Context,
    incident: Incident,
    elapsed_s: float,
    items: list[Notification],
) -> dict[Recipient, float]:
    """`active_hours.due_s`, with the steps put off by the time without a failure since the first alert."""
    due_s = active_hours.due_s(context, incident, elapsed_s, items)
    problem = incident.problem
    first = first_alert(context, incident, items) if problem and problem.well_s else None
    if problem is None or first is None:
        return due_s
    well_s = problem.well_s - (first.notice.problem.well_s if first.notice.problem else 0.0)
    # `elapsed_s` may leave out the time before this process saw the incident.
    unseen_s = max(0.0, context.now.wall - first.created_wall - elapsed_s)
    paused_s = max(0.0, well_s - round(unseen_s))
    return {call: at_s + paused_s if call.after_s else at_s for call, at_s in due_s.items()}


def due_steps(
    incident: Incident, due_s: Mapping[Recipient, float], elapsed_s: float
) -> list[tuple[Recipient, int]]:
    """The latest step that is due for each channel `elapsed_s` after the first alert, which is step 0."""
    times = sorted({call.after_s for call in due_s})
    reached_s = elapsed_s if incident.ack is None else 0.0
    calls = sorted(due_s, key=lambda call: due_s[call] if call.after_s else 0.0)
    due = {call.channel: call for call in calls if due_s[call] <= reached_s}
    return [(call, times.index(call.after_s)) for call in due.values()]


def next_step(context: Context, incident: Incident) -> tuple[float, list[Recipient]] | None:
    """The wall time of the next escalation step if nothing changes, and who is on duty for it then."""
    if incident.muted or incident.ack is not None:
        return None
    if not is_supported(context, incident) or no_longer_fails(context, incident):
        return None
    items = notifications_of(context, incident)
    elapsed_s = _escalation_elapsed_s(context, incident, items)
    if elapsed_s is None:
        return None
    due_s = step_times_s(context, incident, elapsed_s, items)
    unheld = [item for item in items if not item.is_held]
    for at_s in sorted({at_s for at_s in due_s.values() if at_s > max(elapsed_s, 0)}):
        then = Instant(wall=context.now.wall + at_s - elapsed_s, boot=context.now.boot + at_s - elapsed_s)
        steps = {call.after_s for call in due_s if due_s[call] == at_s}
        due_then_s = step_times_s(replace(context, now=then, memo={}), incident, at_s, unheld)
        reached = due_steps(incident, due_then_s, at_s + 0.001)  # the two times are rounded differently
        recipients = [call for call, _ in reached if call.after_s in steps]
        if recipients:
            return then.wall, recipients
    return None


def _escalation_elapsed_s(context: Context, incident: Incident, items: list[Notification]) -> float | None:
    """The time since the first alert; negative while that waits for its group, and None without one."""
    first = first_alert(context, incident, items)
    if first is not None:
        return elapsed_since_s(context, first)
    held = (item for item in items if item.is_held and outbox.is_waiting_unsent(item))
    due_walls = [groups.due_wall(context, row_of(item)) for item in held]
    return context.now.wall - min(due_walls) if due_walls else None


def steps(
    context: Context,
    incident: Incident,
    due_s: Mapping[Recipient, float],
    *,
    first: Notification,
    items: list[Notification],
) -> Iterator[tuple[str, FollowUp]]:
    """The latest escalation step that is due for each channel."""
    for call, step in due_steps(incident, due_s, elapsed_since_s(context, first)):
        channel = call.channel
        earlier = before_handover(context, call, first, items)
        was_sent = any(item.kind is NoticeKind.ESCALATION and item.notice.step >= step for item in earlier)
        if not step or was_sent:
            continue
        number = f"{incident.number}.{first.created_wall}.{call.after_s:g}"
        number += repeat_suffix(context, items, NoticeKind.ESCALATION, channel, step)
        id_ = outbox.notification_id(context.state, incident.service, NoticeKind.ESCALATION, number, channel)
        yield channel, FollowUp(id_, step)


def before_handover(
    context: Context, call: Recipient, first: Notification, items: list[Notification]
) -> list[Notification]:
    """The notifications that went to the previous person on call and need not be repeated.

    Failed ones do not count.
    """
    state = context.state
    return [
        item
        for item in (items if call.rotations else ())
        if item.order >= first.order
        and item.channel != call.channel
        and outbox.is_standing_alert(state, item)
        and routing.went_to(context, call, item)
        and (outbox.is_delivered(state, item) or _is_on_its_way(context, item))
    ]


def _is_on_its_way(context: Context, item: Notification) -> bool:
    is_recent = context.now.wall - item.created_wall < ON_ITS_WAY_S
    return is_recent and outbox.is_unfinished(context.state, item)


def repeat_suffix(
    context: Context, items: list[Notification], kind: NoticeKind, channel: str, step: int
) -> str:
    """A suffix that makes the id unique after an acknowledgement or a silence withdrew the same follow-up."""
    withdrawn = [
        item.order
        for item in items
        if (item.kind, item.channel, item.notice.step) == (kind, channel, step)
        and outbox.is_withdrawn(context.state, item)
    ]
    # Their count would not be unique, because only the latest withdrawn reminder is kept.
    return f".{max(withdrawn)}" if withdrawn else ""
