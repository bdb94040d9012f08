"""Flap detection by a count: a subject that changes too often is announced once, and muted until it settles.

This is the rule for incidents without a course: alerts from Prometheus, and all incidents without a majority.
problems.py has the rule for the others.
"""

from __future__ import annotations

from typing import Final

from watchtower.core.alerting.context import Context, notifications_of
from watchtower.core.ledger import outbox
from watchtower.core.model import Incident, Level, Muted, MuteReason, NoticeKind
from watchtower.core.rules.chaos_builtin import wanted_fault
from watchtower.core.settings import Flap, Settings

WINDOW_MIN_S: Final = 300.0
"""The shortest window of flap detection."""
LASTING_PROBES: Final = 4
"""Being down for this many intervals, within the two bounds below, is an outage and ends the flapping."""
LASTING_MIN_S: Final = 60.0
LASTING_MAX_S: Final = 600.0
_INTERVAL_S: Final = 30.0
"""The probe interval that is assumed for subjects that are not services."""


def flap_of(settings: Settings) -> Flap:
    """The numbers of the count."""
    return settings.alerting.flap or Flap()


def flap_window_s(subject: str, settings: Settings) -> float:
    """How long a state change of `subject` counts towards flapping."""
    return max(WINDOW_MIN_S, flap_of(settings).window * _interval_s(subject, settings))


def _interval_s(subject: str, settings: Settings) -> float:
    service = settings.services.get(subject)
    return service.interval_s if service else _INTERVAL_S


def starts_flapping(context: Context, subject: str) -> bool:
    """True if `subject` has changed state too often, counting the incident that is about to open."""
    fault = wanted_fault(context.state, context.settings)
    if fault is not None and subject in (fault.subject, fault.outage):
        return False  # otherwise an experiment would fail when it is repeated
    flap = flap_of(context.settings)
    return _recent_changes(context, subject) + 1 >= flap.high * flap.window


def has_settled(context: Context, incident: Incident) -> bool:
    """True if a flapping subject has rarely changed state of late, or is down continuously."""
    flap = flap_of(context.settings)
    is_calm = _recent_changes(context, incident.service) < flap.low * flap.window
    return is_calm or _is_lasting_outage(context, incident.service)


def _is_lasting_outage(context: Context, subject: str) -> bool:
    """True if the subject has been down for several probes in a row, which is an outage and not flapping."""
    held = context.view.held_verdicts.get(subject)
    if held is None or held.level is not Level.DOWN:
        return False
    lasting_s = LASTING_PROBES * _interval_s(subject, context.settings)
    return context.now.boot - held.since_boot >= min(max(lasting_s, LASTING_MIN_S), LASTING_MAX_S)


def _recent_changes(context: Context, subject: str) -> int:
    """The state changes within the window, except those that a wrong clock put in the future."""
    now_wall = context.now.wall
    since_wall = now_wall - flap_window_s(subject, context.settings)
    return sum(since_wall < turn <= now_wall for turn in context.state.service(subject).turns)


def flapping_mute(context: Context, incident: Incident) -> Muted | None:
    """Mute a flapping incident once the flapping has been announced."""
    if incident.course or not incident.is_flapping or not is_flapping_announced(context, incident):
        return None
    return Muted(why=MuteReason.FLAPPING, text="flapping, the next notification follows when it is stable")


def is_flapping_announced(context: Context, incident: Incident) -> bool:
    """True if a notification that the incident is flapping is queued or sent."""
    items = notifications_of(context, incident)
    return any(
        item.kind is NoticeKind.FLAPPING and outbox.is_standing_alert(context.state, item) for item in items
    )
