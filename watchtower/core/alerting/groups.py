"""The groups of a route with `group_by`: which alerts belong to a group, and when its next message is due.

A notification that names a group is held in the outbox until groups_flushes.py queues it. The times are
those of Alertmanager: the first message after `group_wait`, and changes at each later `group_interval`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Final

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core import indexes
from watchtower.core.alerting import muting, routing
from watchtower.core.alerting.context import Context, notifications_by_subject, open_incidents, per_pass
from watchtower.core.alerting.muting import Silences
from watchtower.core.ledger import outbox
from watchtower.core.ledger.groups import flushed_wall, row_of
from watchtower.core.model import (
    Incident,
    MuteReason,
    Notice,
    NoticeKind,
    Notification,
    State,
    zero_if_future,
)
from watchtower.core.records.prometheus import is_posted
from watchtower.core.rules import matching
from watchtower.core.rules.matching import Facts
from watchtower.core.schema.routes import ALL_LABELS, Route
from watchtower.core.settings import Settings
from watchtower.core.verdicts.prometheus import KEPT_WRITTEN_S

GATHER_S: Final = 1.0
GATHER_MAX_S: Final = 10.0
"""A group that is due at once waits for a pause between new members, because a pass queues only some."""
BEHIND_S: Final = 2.0
"""An alert that was posted this long before a message is missing from it only because of a storm."""


def key_of(route: Route | None, subject: str, facts: Facts, settings: Settings) -> str:
    """The group into which `route` puts an incident, or "". Alerts about watchtower itself never wait."""
    if route is None or route.group_by is None:
        return ""
    if not settings.is_monitored(subject, with_services=route.group_probes):
        return ""
    values = [
        subject if name == ALL_LABELS else matching.value_of(name, facts) for name in sorted(route.group_by)
    ]
    return f"{route.group_id}-{hashlib.sha256(msgspec.json.encode(values)).hexdigest()[:16]}"


def route_of(key: str, settings: Settings) -> Route | None:
    """The route of a group, unless a reload has removed it."""
    return settings.grouping_routes.get(key.partition("-")[0])


def labels_of(route: Route, labels: Mapping[str, str]) -> dict[str, str]:
    """The labels of a member that define its group."""
    names = route.group_by or ()
    return {name: value for name, value in labels.items() if name in names or ALL_LABELS in names}


def of(context: Context, incident: Incident, channel: str) -> str:
    """The current group of an incident on a channel, or ""."""
    settings = context.settings
    if settings.traits(channel).tracks_groups:
        # Keep the first group. The receiver would never see a group resolve that the incident has left.
        items = notifications_by_subject(context).get(incident.service, ())
        mine = [item for item in items if (item.incident, item.channel) == (incident.number, channel)]
        if known := [item for item in mine if outbox.is_standing_alert(context.state, item)]:
            return min(known, key=lambda item: item.order).notice.group or ""
    if not settings.grouping_routes:
        return ""
    route = routing.of(context, incident).route_to(channel, settings)
    return key_of(route, incident.service, matching.incident_facts(incident, settings), settings)


def with_group(context: Context, incident: Incident, channel: str, notice: Notice) -> Notice:
    """The notice with the group of its incident, if there is one."""
    return replace(notice, group=of(context, incident, channel) or UNSET)


def shared_by(items: Iterable[Notification]) -> str:
    """The group to which all the items belong, or ""."""
    keys = {item.notice.group or "" for item in items}
    return keys.pop() if len(keys) == 1 else ""


def still_firing(state: State, key: str, channel: str, silences: Silences) -> list[Notification]:
    """The latest alert of each open, unmuted incident that the channel has received as part of the group.

    Only the alerter marks an incident as muted, so during a failover a new silence is not yet on it.
    """
    mine = indexes.of_group(state, key, channel)
    sent = (
        item for item in mine if outbox.is_problem_open(state, item) and outbox.may_be_delivered(state, item)
    )
    latest = {item.incident: item for item in sent}
    return [
        item
        for number, item in latest.items()
        if (incident := state.incidents[number]).muted is None and not silences.matching(incident)
    ]


# When a message is due


@per_pass
def held(context: Context) -> dict[str, list[Notification]]:
    """The held notifications of each group, oldest first, keyed by `row_of`."""
    found: dict[str, list[Notification]] = {}
    for item in context.state.held():
        found.setdefault(row_of(item), []).append(item)
    return found


def flushed(state: State, member: Notification) -> Iterator[Notification]:
    """The flushed alerts of the member's group on its channel, newest first."""
    items = indexes.of_group(state, member.notice.group or "", member.channel)
    return (item for item in reversed(items) if item.flush and item.kind.is_alert)


@per_pass
def due_wall(context: Context, row: str) -> float:
    """When a group's held notifications are due. Times from a clock that was ahead delay nothing."""
    state, now_wall, items = context.state, context.now.wall, held(context)[row]
    key, channel = items[0].notice.group or "", items[0].channel
    route = route_of(key, context.settings)
    if route is None or channel not in context.settings.alert_channels:
        return now_wall
    kinds = {item.kind for item in items}
    if not context.settings.traits(channel).has_pages and NoticeKind.REMINDER in kinds:
        return now_wall  # its message names the whole group
    walls = [zero_if_future(wall, now_wall) for wall in sorted({item.created_wall for item in items})]
    sent_wall = flushed_wall(state, key, channel, now_wall)
    tick_wall = next_tick_wall(sent_wall, min(walls), route.group_interval_s)
    is_active = _has_fired_since(context, row, tick_wall - route.group_interval_s)
    regular_wall = scheduled_wall(route, sent_wall, min(walls), is_active=is_active)
    posted = [item for item in items if is_posted(item.service)]
    is_late = is_active and any(_was_left_out(state, item, sent_wall) for item in posted)
    is_late |= any(_is_from_loss(context, item, route) for item in posted)
    if is_late or any(kind.is_follow_up or kind is NoticeKind.WORSENED for kind in kinds):
        return min(regular_wall, max(walls) + GATHER_S, min(walls) + GATHER_MAX_S)
    return regular_wall


@per_pass
def held_subjects(context: Context) -> frozenset[str]:
    """The subjects with an alert that waits for its group. Reminders and escalation steps do not count."""
    return frozenset(item.service for items in held(context).values() for item in items if item.kind.is_news)


def overdue_causes(context: Context, waiting: Container[str]) -> frozenset[str]:
    """Those of the `waiting` subjects that mute an alert which would have been sent by now."""
    found = (waiting_cause(context, incident, waiting) for incident in open_incidents(context))
    return frozenset(cause for cause, wall in filter(None, found) if wall <= context.now.wall)


def waiting_cause(context: Context, incident: Incident, waiting: Container[str]) -> tuple[str, float] | None:
    """The `waiting` subject that mutes the incident, and when the incident's own alert would be sent.

    None if each of its channels gets the cause at once, or in the group in which it would wait itself. As in
    Alertmanager, an inhibition between two groups changes no timer, unless it hides a page.
    """
    settings, why = context.settings, incident.muted
    root = _unmuted_cause(context, incident) if waiting and why else None
    if why is None or root is None or root.service not in waiting or root.ack:
        return None
    waits_s = []
    for channel in routing.channels(context, incident):
        key = of(context, incident, channel)
        route = route_of(key, settings)
        is_covered = channel in routing.channels(context, root) and of(context, root, channel) in ("", key)
        if not is_covered and (why.root or route is None or settings.traits(channel).wakes_on_call):
            waits_s.append(route.group_wait_s if route else 0.0)
    opened_wall = zero_if_future(incident.opened_wall, context.now.wall)
    return (root.service, opened_wall + min(waits_s)) if waits_s else None


def _unmuted_cause(context: Context, incident: Incident) -> Incident | None:
    """The incident at the end of the chain of causes and inhibitions that mutes this one."""
    state, seen = context.state, set[int]()
    while (why := incident.muted) and why.why in (MuteReason.SUPPRESSED, MuteReason.INHIBITED):
        seen.add(incident.number)
        cause = state.incidents.get(why.root) or state.open_incident(muting.inhibitor(context, incident))
        if cause is None or cause.number in seen:
            return None
        incident = cause
    return incident if seen else None


def scheduled_wall(route: Route, sent_wall: float, changed_wall: float, *, is_active: bool) -> float:
    """When a change is sent: at the next `group_interval` of an active group, else after `group_wait`."""
    if is_active:
        return next_tick_wall(sent_wall, changed_wall, route.group_interval_s)
    return changed_wall + route.group_wait_s


def is_in_group_wait(route: Route | None, since_wall: float, now_wall: float) -> bool:
    """True if there is a route, and its `group_wait` that began at `since_wall` is still running."""
    return route is not None and 0 <= now_wall - since_wall < route.group_wait_s


def next_tick_wall(sent_wall: float, after_wall: float, interval_s: float) -> float:
    """When a change at `after_wall` is sent, if the latest message of its group was at `sent_wall`."""
    if not interval_s or not sent_wall or after_wall < sent_wall:
        return after_wall
    return sent_wall + ((after_wall - sent_wall) // interval_s + 1) * interval_s


def _has_fired_since(context: Context, row: str, since_wall: float) -> bool:
    """False if the group has been empty since that time, and so starts over."""
    if row not in (context.state.groups or {}):
        return False
    members = (
        context.state.incidents.get(item.incident) for item in flushed(context.state, held(context)[row][0])
    )
    return any(one.is_open or one.closed_wall >= since_wall for one in members if one)


def _is_from_loss(context: Context, item: Notification, route: Route) -> bool:
    """True if the item's `group_wait` passed while there was no majority.

    One peer may have sent the alert then, and would send its recovery too.
    """
    incident = context.state.incidents.get(item.incident)
    resumed_wall = context.resumed_wall
    if incident is None or not incident.alert or abs(incident.opened_wall - resumed_wall) > KEPT_WRITTEN_S:
        return False
    # If all peers have just started, the alert is merely old, and its inhibitor may be posted next.
    rows = (row for row in context.state.peers.values() if row.reported_wall > resumed_wall - KEPT_WRITTEN_S)
    listened_wall = min((incident.alert.received_wall, *(row.joined_wall for row in rows)))
    is_kept = incident.alert.received_wall < resumed_wall - BEHIND_S
    since_wall = incident.since_wall if is_kept else max(incident.since_wall, listened_wall)
    return item.created_wall == incident.opened_wall and since_wall + route.group_wait_s < resumed_wall


def _was_left_out(state: State, item: Notification, sent_wall: float) -> bool:
    """True for the first notification of an alert that was posted in time for the message at `sent_wall`."""
    incident = state.incidents.get(item.incident)
    alert = incident.alert if incident and incident.opened_wall == item.created_wall else None
    return bool(alert and alert.received_wall < sent_wall - BEHIND_S)


def is_within_wait(context: Context, item: Notification) -> bool:
    """True for a held alert that is younger than `group_wait`. If it ends now, it is not reported."""
    route = route_of(item.notice.group or "", context.settings)
    is_young = is_in_group_wait(route, item.created_wall, context.now.wall)
    return is_young and bool(item.is_held) and outbox.is_waiting_unsent(item)
