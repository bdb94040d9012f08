"""Whether and when a channel is reminded of an open incident. `times_of` alone has the schedule.

Reminders stop at an acknowledgement. Only the latest one that is due is sent.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import Struct

from watchtower.core.alerting import active_hours, escalation, groups, pagers, routing
from watchtower.core.alerting.context import Context, number_of, of_problem
from watchtower.core.alerting.escalation import FollowUp
from watchtower.core.alerting.routing import Recipient
from watchtower.core.ledger import incidents, outbox
from watchtower.core.ledger.groups import flushed_wall
from watchtower.core.model import Incident, NoticeKind, Notification, zero_if_future
from watchtower.core.schema.routes import Route
from watchtower.core.settings import Settings

FIRST_GAPS_S: Final = (1_800.0, 5_400.0)
"""The first two reminders come 30 minutes and 2 hours after the alert."""
REMINDER_GAP_S: Final = 600.0
"""A reminder is skipped if it is due this soon after another notification on its channel."""


class ReminderTimes(Struct, frozen=True):
    """Reminders every `every_s`, or none if that is 0.

    With `first_gaps_s` they count from the first alert, and begin with those gaps. Without, each counts from
    the channel's last message.
    """

    every_s: float
    first_gaps_s: tuple[float, ...] = ()

    def at_s(self, number: int) -> float:
        """When reminder `number` (from 1) is due, in seconds after the first alert."""
        first = self.first_gaps_s[:number]
        return sum(first) + (number - len(first)) * self.every_s

    def count_due(self, elapsed_s: float) -> int:
        """How many are due `elapsed_s` after the first alert."""
        if self.every_s <= 0:
            return 0
        early = len(self.first_gaps_s)
        if elapsed_s < self.at_s(early):
            return sum(self.at_s(number) <= elapsed_s for number in range(1, early))
        return early + int((elapsed_s - self.at_s(early)) // self.every_s)

    def is_spaced(self, number: int, notified_s: float) -> bool:
        """False if that reminder would follow too closely on the notification at `notified_s`."""
        return notified_s <= self.at_s(number) - min(REMINDER_GAP_S, self.every_s / 2)


def times_of(call: Recipient, _severity: str, grouping: Route | None, settings: Settings) -> ReminderTimes:
    """When a recipient is reminded, alike for each severity. `grouping` is the route of its group."""
    if settings.traits(call.channel).must_be_fed:  # a dead man's switch
        return ReminderTimes(call.repeat_s)
    if grouping is None:
        return usual_times(call)
    tick_s = grouping.group_interval_s
    return ReminderTimes(math.ceil(call.repeat_s / tick_s) * tick_s if tick_s else call.repeat_s)


def usual_times(call: Recipient) -> ReminderTimes:
    """No gap is longer than the recipient's `repeat`."""
    return ReminderTimes(call.repeat_s, tuple(min(gap_s, call.repeat_s) for gap_s in FIRST_GAPS_S))


def first_reminders_s(call: Recipient, count: int) -> list[float]:
    """The first `count` of the `usual_times`, in seconds after the first alert."""
    times, found, number = usual_times(call), list[float](), 1
    while times.every_s > 0 and len(found) < count:
        if times.is_spaced(number, call.after_s):
            found.append(times.at_s(number))
        number += 1
    return found


def recipients(context: Context, incident: Incident) -> list[Recipient]:
    """The recipients of the incident's follow-ups.

    After an acknowledgement these are only dead man's switches, which would fire if the messages stopped.
    """
    calls = routing.of(context, incident).calls
    if incident.ack is None:
        return list(calls)
    return [call for call in calls if context.settings.traits(call.channel).must_be_fed]


def due(
    context: Context,
    incident: Incident,
    calls: Iterable[Recipient],
    *,
    first: Notification,
    items: list[Notification],
) -> Iterator[tuple[str, FollowUp]]:
    """The latest reminder that is due for each of the channels that the incident has reached."""
    elapsed_s = escalation.elapsed_since_s(context, first)
    late = active_hours.since_walls(context, incident, elapsed_s)
    back = {call.channel for call, wall in late.items() if _is_back_on_duty(context, call, wall, items)}
    for channel, call in {call.channel: call for call in calls}.items():
        times = _times_now(context, incident, call)
        if channel in back:
            yield channel, _next_reminder(context, incident, channel, items)
        elif not times.first_gaps_s:
            if _after_last_message_wall(context, incident, channel, times, items) <= context.now.wall:
                yield channel, _next_reminder(context, incident, channel, items)
        elif step := times.count_due(elapsed_s):
            mine = [item for item in items if item.channel == channel and item.order >= first.order]
            mine += escalation.before_handover(context, call, first, items)
            if times.is_spaced(step, max(call.after_s, _notified_wall(context, mine) - first.created_wall)):
                # The id uses the reminder's time, because the meaning of its step changes with `repeat`.
                number = f"{incident.number}.{first.created_wall}.{times.at_s(step):g}"
                number += escalation.repeat_suffix(context, mine, NoticeKind.REMINDER, channel, step)
                yield channel, _reminder(context, incident, channel, number, step)


def next_in_s(
    context: Context, incident: Incident, call: Recipient, elapsed_s: float, items: list[Notification]
) -> float:
    """The time until the recipient's next reminder is `due`; infinite if it gets none."""
    times = _times_now(context, incident, call)
    if not times.first_gaps_s:
        return _after_last_message_wall(context, incident, call.channel, times, items) - context.now.wall
    return times.at_s(times.count_due(elapsed_s) + 1) - elapsed_s if times.every_s > 0 else math.inf


def _times_now(context: Context, incident: Incident, call: Recipient) -> ReminderTimes:
    key, settings = groups.of(context, incident, call.channel), context.settings
    grouping = groups.route_of(key, settings)
    times = times_of(call, incident.severity, grouping, settings)
    return ReminderTimes(times.every_s) if key else times  # also if a reload has removed the group's route


def _notified_wall(context: Context, mine: Iterable[Notification]) -> float:
    """When the channel last got one of these alerts; infinite while one is queued."""
    state = context.state
    alerts = [item for item in mine if outbox.is_standing_alert(state, item)]
    if any(outbox.is_unfinished(state, item) for item in alerts):
        return math.inf
    walls = (max(item.created_wall, outbox.message_of(state, item).settled_wall) for item in alerts)
    return max(walls, default=0.0)


def _after_last_message_wall(
    context: Context, incident: Incident, channel: str, times: ReminderTimes, items: list[Notification]
) -> float:
    """When a reminder is due that counts from the last message."""
    state, now_wall, traits = context.state, context.now.wall, context.settings.traits(channel)
    sent = [item for item in items if outbox.is_standing_alert(state, item)]
    mine = [item for item in sent if item.channel == channel]
    if not sent or any(outbox.is_unfinished(state, item) for item in mine):
        return math.inf
    latest, key = max(mine or sent, key=lambda item: item.order), groups.of(context, incident, channel)
    own_wall, route = zero_if_future(latest.created_wall, now_wall), groups.route_of(key, context.settings)
    repeat_s = times.every_s or math.inf
    if route is None or traits.must_be_fed:
        return own_wall + repeat_s
    # A message to a pager is about one page, and does not cover the group's other pages.
    sent_wall = max(own_wall, 0.0 if traits.has_pages else flushed_wall(state, key, channel, now_wall))
    if traits.lists_whole_group and sent_wall > own_wall and incidents.was_muted(incident, sent_wall):
        # The receiver last saw the group without this incident. The pass that unmutes the incident does not
        # see that step in its timeline yet.
        unmuted_wall = now_wall if incident.muted else zero_if_future(incident.timeline[-1].at_wall, now_wall)
        return groups.next_tick_wall(sent_wall, unmuted_wall, route.group_interval_s)
    return sent_wall + repeat_s


def _is_back_on_duty(context: Context, call: Recipient, since_wall: float, items: list[Notification]) -> bool:
    """True for a first recipient that has had no notification since its route became active."""
    mine = (item for item in items if item.channel == call.channel or routing.went_to(context, call, item))
    return not call.after_s and _notified_wall(context, mine) < since_wall


def _next_reminder(context: Context, incident: Incident, channel: str, items: list[Notification]) -> FollowUp:
    earlier = [item for item in items if item.channel == channel and item.kind is NoticeKind.REMINDER]
    step = max((item.notice.step for item in earlier), default=0) + 1
    number = f"{number_of(incident)}.{max((item.order for item in earlier), default=0)}"
    return _reminder(context, incident, channel, number, step)


def _reminder(context: Context, incident: Incident, channel: str, number: str, step: int) -> FollowUp:
    id_ = outbox.notification_id(context.state, incident.service, NoticeKind.REMINDER, number, channel)
    return FollowUp(id_, step)


def pages_again(
    context: Context, incident: Incident, items: list[Notification]
) -> Iterator[tuple[str, FollowUp]]:
    """Remind at once where an acknowledgement that has now ended had stopped an on-call service."""
    end = incident.ack_end
    if not end:
        return
    informed = {
        channel
        for item in items
        if item.notice.at_wall >= end.at_wall and outbox.is_standing_alert(context.state, item)
        for channel in routing.in_charge(context, incident, item)
    }
    channels = {
        channel
        for item in pagers.left_stale(context, incident, of_problem(incident, items))
        for channel in routing.in_charge(context, incident, item)
        if channel == item.channel or channel not in informed
    }
    for channel in sorted(channels):
        if routing.is_off_duty(context, channel):
            continue
        number = f"{incident.number}.again.{end.at_wall}"
        number += escalation.repeat_suffix(context, items, NoticeKind.REMINDER, channel, 0)
        yield channel, _reminder(context, incident, channel, number, 0)
