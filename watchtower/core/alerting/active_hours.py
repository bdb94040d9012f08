"""The recipients that the active hours of routes have made responsible for an incident after its first alert.

They are notified then, and their escalation steps count from there. A recipient that the routes name for the
same time before and after a change keeps its clock. All of this follows from the schedules, so every peer
comes to the same result, also without a majority. A route that a new configuration adds is recognized by
its overdue steps.
"""

from __future__ import annotations

import math
from itertools import pairwise
from typing import Final

from watchtower.core.alerting import routing
from watchtower.core.alerting.context import Context, per_pass
from watchtower.core.alerting.routing import Recipient
from watchtower.core.ledger import outbox
from watchtower.core.model import Incident, NoticeKind, Notification, zero_if_future
from watchtower.core.records.certificates import is_certificate
from watchtower.core.rules import matching, oncall, schedules

DAYS_MAX: Final = 22
"""Older changes are ignored. This covers three starts of a weekly route, by which its steps are sent."""
_FIRST_ALERTS: Final = (NoticeKind.FIRING, NoticeKind.WORSENED, NoticeKind.SETTLED)
"""A recipient that is added later gets the kind of alert that the others got last."""
_Named = tuple[str, float]
"""A channel or rotation, and the `after_s` of its step."""


def since_walls(context: Context, incident: Incident, elapsed_s: float) -> dict[Recipient, float]:
    """The current recipients that count from later than the first alert, which was `elapsed_s` ago."""
    settings, now_wall = context.settings, context.now.wall
    if not _has_hours(context) or routing.by_subject(incident.service, settings) is not None:
        return {}
    if is_certificate(incident.service):  # its routes are those of its services
        return {}
    places = tuple(routing.route_index(context).fitting(matching.incident_facts(incident, settings)))
    began_wall = now_wall - elapsed_s
    found: dict[_Named, float] = {}
    days = min(math.ceil(max(elapsed_s, 0.0) / schedules.DAY_S), DAYS_MAX)
    for (name, after_s), periods in _periods(context, places, days).items():
        call = oncall.channel_of(name, settings, context.state.swaps, now_wall), after_s
        found[call] = min(_counts_from_wall(periods, began_wall, after_s), found.get(call, math.inf))
    walls = {
        call: found.get((call.channel, call.after_s), began_wall)
        for call in routing.of(context, incident).calls
    }
    return {call: wall for call, wall in walls.items() if wall > began_wall}


def due_s(
    context: Context,
    incident: Incident,
    elapsed_s: float,
    items: list[Notification],
) -> dict[Recipient, float]:
    """When each current recipient is due, in seconds after the first alert.

    If a silence, a group or a failover has delayed the alert of a new route, its steps count from that alert.
    """
    now_wall, late = context.now.wall, since_walls(context, incident, elapsed_s)
    due = {call: call.after_s for call in routing.of(context, incident).calls}
    for call, since_wall in late.items():
        firsts = (
            one for one in late if not one.after_s and (one.route, late[one]) == (call.route, since_wall)
        )
        alerted = (_alerted_wall(context, one, items) for one in firsts if call.after_s)
        due[call] += elapsed_s - (now_wall - max(since_wall, min(alerted, default=since_wall)))
    return due | _added_steps_s(context, due, now_wall - elapsed_s, items)


def _added_steps_s(
    context: Context,
    due: dict[Recipient, float],
    began_wall: float,
    items: list[Notification],
) -> dict[Recipient, float]:
    """The new times of the steps that were overdue when a configuration brought their first recipients.

    They count from the alert to those. The previous configuration is not known, so any other step may have
    been running and keeps its time, and no earlier step is moved past it.
    """
    changed_s, found = context.state.config.at_wall - began_wall, {}
    for call in (one for one in due if one.after_s and due[one] < changed_s):
        chain = [one for one in due if (one.route, one.escalation) == (call.route, call.escalation)]
        alerted = (_alerted_wall(context, one, items) for one in chain if not one.after_s)
        alerted_wall = min(alerted, default=0.0)
        alerted_s = alerted_wall - began_wall
        was_running = any(
            item.channel == call.channel or routing.went_to(context, call, item)
            for item in items
            if item.kind is NoticeKind.ESCALATION and began_wall < item.notice.at_wall < alerted_wall
        )
        if due[call] < alerted_s and not was_running:
            kept_s = (due[one] for one in chain if due[one] >= min(alerted_s, changed_s))
            found[call] = min([alerted_s + call.after_s, *kept_s])
    return found


def _alerted_wall(context: Context, call: Recipient, items: list[Notification]) -> float:
    """When the recipient's first alert was queued: now if it waits for its group, and 0.0 if unknown."""
    now_wall = context.now.wall
    walls = (
        now_wall if item.is_held else zero_if_future(item.created_wall, now_wall)
        for item in items
        if item.kind in _FIRST_ALERTS and outbox.is_standing_alert(context.state, item)
        if item.channel == call.channel or routing.went_to(context, call, item)
    )
    return min(walls, default=0.0)


def _counts_from_wall(periods: list[tuple[float, float]], began_wall: float, after_s: float) -> float:
    """The time from which a step counts, given the periods in which the routes name it.

    A step that falls due outside them counts anew from the next. It does so only once, or a step that is
    longer than the hours of its route would never be sent.
    """
    if not after_s:
        return periods[-1][0]
    since_wall = next(max(start, began_wall) for start, end in periods if end > began_wall)
    start_wall = next(start for start, end in periods if end > since_wall + after_s)
    return start_wall if start_wall >= since_wall + after_s else since_wall


@per_pass
def _has_hours(context: Context) -> bool:
    return any(route.active for route in context.settings.routes)


@per_pass
def _periods(context: Context, places: tuple[int, ...], days: int) -> dict[_Named, list[tuple[float, float]]]:
    """For everyone whom these matching routes name now, the periods in which they did."""
    settings, now_wall = context.settings, context.now.wall
    hours = {one for place in places for one in settings.routes[place].active}
    from_wall = now_wall - days * schedules.DAY_S
    changes = schedules.changes(hours, from_wall, now_wall)
    found: dict[_Named, list[tuple[float, float]]] = {}
    for start, end in pairwise((-math.inf, *changes, math.inf)):
        for call in routing.among(places, settings, max(start, from_wall)).calls:
            periods = found.setdefault((call.channel, call.after_s), [])
            periods.append((periods.pop()[0] if periods and periods[-1][1] == start else start, end))
    return {call: periods for call, periods in found.items() if periods[-1][1] == math.inf}
