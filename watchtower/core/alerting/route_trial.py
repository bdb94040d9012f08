"""The routing of a hypothetical alert, by the code that routes real ones. For `watchtower route test`."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import MAXYEAR, MINYEAR, datetime
from typing import Final

from msgspec import Struct

from watchtower.core import matching, schedules
from watchtower.core.alerting import mentions, routing
from watchtower.core.alerting.context import severity
from watchtower.core.alerting.routing import Audience
from watchtower.core.formatting import shown_key, suggestion, to_datetime
from watchtower.core.matching import NoMatcher
from watchtower.core.model import Level, Severity
from watchtower.core.rotations import Swaps
from watchtower.core.routes import Route
from watchtower.core.settings import Channel, Settings

LEVELS: Final = ("down", "partial", "degraded")


class TriedRoute(Struct, frozen=True):
    """`why_not` is "" if it applies, and null if it was not tried. `active_at`: when its hours begin."""

    match: str
    notify: tuple[str, ...]
    is_continued: bool
    why_not: str | None
    active_at: datetime | None


class RoutedAlert(Struct, frozen=True, kw_only=True):
    """A hypothetical alert, all routes in their order, and its recipients. `mentions` are by channel."""

    labels: dict[str, str]
    at: datetime
    routes: list[TriedRoute]
    audience: Audience
    mentions: dict[str, list[str]]
    notes: list[str]


def routed(
    settings: Settings,
    given: Iterable[str],
    *,
    service: str,
    level: str,
    at: datetime,
    swaps: Swaps,
    can_mention: Callable[[Channel], bool],
) -> RoutedAlert:
    """An alert of `service`, with the `given` labels like `team=db`. Raises NoMatcher."""
    if at.year in (MINYEAR, MAXYEAR):
        raise NoMatcher("this time is too far from now")
    notes: list[str] = []
    labels, at_wall = _labels(settings, given, service, level, notes), at.timestamp()
    own = routing.by_subject(labels.get("service", ""), settings)
    misfits = {} if own else {one.number: one.misfit for one in routing.trials(labels, settings, at_wall)}
    audience = routing.resolved(own or routing.by_routes(labels, settings, at_wall), settings, swaps, at_wall)
    return RoutedAlert(
        labels=labels,
        at=at,
        routes=[
            _tried(one, misfits.get(number), labels, at_wall) for number, one in enumerate(settings.routes, 1)
        ],
        audience=audience,
        mentions={
            call.channel: [mentions.shown(who) for who in named]
            for call in audience.calls
            if (named := mentions.of_facts(labels, [call.channel], settings, at_wall))
            and can_mention(settings.channels[call.channel])
        },
        notes=notes,
    )


def _tried(route: Route, misfit: str | None, labels: dict[str, str], at_wall: float) -> TriedRoute:
    is_waiting = misfit and matching.fits(route.match, labels)
    active_at = to_datetime(schedules.next_change(route.active, at_wall) or 0.0) if is_waiting else None
    return TriedRoute(matching.shown(route.match), route.notify, route.is_continued, misfit, active_at)


def _labels(
    settings: Settings, given: Iterable[str], service: str, level_name: str, notes: list[str]
) -> dict[str, str]:
    """The labels of the service, overridden by the `given` ones. Raises NoMatcher."""
    known = matching.known(settings)
    pairs = dict(_pair(text, known, notes) for text in given)
    subject = service or pairs.get("service", "")
    if subject and known["service"].isdisjoint((subject, matching.ANY)):
        raise NoMatcher(_unknown("service", subject, known["service"]))
    level_name = level_name or pairs.get("level", Level.DOWN.value)
    if level_name not in LEVELS:
        raise NoMatcher(_unknown("level", level_name, LEVELS))
    level = Level(level_name)
    alert_severity = severity(subject, level, settings) if subject else Severity.CRITICAL
    labels = {**matching.facts(subject, level, alert_severity, settings), **pairs, "level": level.value}
    if not subject:
        del labels["service"]
    return labels


def _pair(text: str, known: dict[str, set[str]], notes: list[str]) -> tuple[str, str]:
    label, equals, value = text.partition("=")
    if not equals or not label or label.endswith("!") or not value:
        raise NoMatcher(f"{text!r} is not a label; write it like team=payments")
    if label not in known:
        raise NoMatcher(_unknown("label", label, known))
    if known[label].isdisjoint((value, matching.ANY)):
        if label in ("severity", "level", "service"):
            raise NoMatcher(_unknown(label, value, known[label]))
        notes.append(_unknown(label, value, known[label]))
    return label, value


def _unknown(what: str, name: str, known: Iterable[str]) -> str:
    return f"nothing has the {what} `{shown_key(name)}`; {suggestion(name, sorted(known))}"
