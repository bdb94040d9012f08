"""Incidents that were open in a restored backup.

Any of them may have been resolved since, so that the last message which people have is a recovery. Their
alerts therefore count only until the failure is seen again. They stay in the ledger, because their channels
and pages still need the recovery.
"""

from __future__ import annotations

import math
from typing import Final

from msgspec.structs import replace

from watchtower.core.alerting.context import Context
from watchtower.core.ledger import incidents, outbox
from watchtower.core.meanings import Meaning, StepKind
from watchtower.core.model import DRILL_PREFIX, Incident, Level, Notification, State

WAIT_S: Final = 120.0
"""Jobs and Prometheus have this long to report a recovery. By default, Prometheus resends every minute."""


def marked(state: State, at_wall: float) -> State:
    """The state of a backup with the restore in the timeline of each open incident.

    The limit for grouping it under its cause begins again, so that the two still make one alert.
    """
    # This host's clock may be behind those that have dated the deliveries.
    at_wall = max([at_wall, *(item.settled_wall for item in state.notifications.values())])
    meaning = Meaning(step=StepKind.RESTORED)
    changed = {
        number: incidents.noted(
            incidents.with_muting(replace(one, grouped=None), one.muted, at_wall),
            at_wall,
            "restored from a backup",
            meaning,
        )
        for number, one in state.incidents.items()
        if one.is_open and not one.service.startswith(DRILL_PREFIX)
    }
    return replace(state, incidents=state.incidents | changed)


def outdated(state: State, incident: Incident, items: list[Notification]) -> set[str]:
    """The ids of those notifications of the incident that were finished before a restore."""
    if not (restored_wall := _restored_wall(incident)):
        return set()
    return {
        item.id
        for item in items
        if not outbox.has_current_mark(state, item)
        and not outbox.is_unfinished(state, item)
        and outbox.message_of(state, item).settled_wall <= restored_wall
    }


def to_repeat(context: Context, incident: Incident, items: list[Notification]) -> set[str]:
    """The `outdated` notifications, once the incident counts as still failing."""
    ids = outdated(context.state, incident, items)
    return ids if ids and _still_fails(context, incident) else set()


def _still_fails(context: Context, incident: Incident) -> bool:
    held = context.view.held_verdicts.get(incident.service)
    if held is None:
        return False
    last = context.state.heartbeats.get(incident.service)
    has_reported_failure = held.level is Level.DOWN and last is not None and bool(last.failed_wall)
    if incident.service in context.settings.heartbeats and not has_reported_failure:
        # A job's next deadline may be weeks away, and only a ping ends its incident.
        return held.level is not Level.UP and wait_s(context, incident) <= 0
    if held.verdict.level is not incident.level:
        return False
    alert = context.state.alert_of(incident)  # it keeps its status while a resend is awaited
    if alert is None or alert.received_wall > context.state.founded_wall:
        return True
    # A resend that does not move the alert's end is not written.
    return context.now.wall < alert.expires_wall and wait_s(context, incident) <= 0


def wait_s(context: Context, incident: Incident) -> float:
    """How much longer a ping or a resend is awaited; negative after that, and without a restore."""
    held = context.view.held_verdicts.get(incident.service)
    return held.since_boot + WAIT_S - context.now.boot if held and _restored_wall(incident) else -math.inf


def _restored_wall(incident: Incident) -> float:
    return next((step.at_wall for step in reversed(incident.timeline) if step.kind is StepKind.RESTORED), 0.0)
