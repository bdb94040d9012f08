"""Routes a hypothetical alert for `watchtower route test`, with the code that routes real ones."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from datetime import MAXYEAR, MINYEAR, datetime
from typing import Final

from msgspec import Struct

from watchtower.core.alerting import groups, mentions, muting, reminders, routing
from watchtower.core.alerting.context import severity
from watchtower.core.alerting.routing import Audience
from watchtower.core.formatting import shown_key, suggestion, to_datetime
from watchtower.core.model import Level, MuteReason, Severity, State
from watchtower.core.records.oncall import Swaps
from watchtower.core.records.prometheus import ALERT_PREFIX, Alert, alert_subject, fingerprint
from watchtower.core.rules import matching, oncall, schedules
from watchtower.core.schema import prometheus
from watchtower.core.schema.label_matchers import NoMatcher
from watchtower.core.schema.passwords import masked
from watchtower.core.schema.routes import Route
from watchtower.core.settings import Channel, Settings

LEVELS: Final = ("down", "partial", "degraded")


class TriedRoute(Struct, frozen=True):
    """The result of one route.

    `why_not` is "" if the route applies, and null if it was not tried. `active_at` is when its hours begin.
    """

    match: str
    notify: tuple[str, ...]
    is_continued: bool
    why_not: str | None
    active_at: datetime | None


class RoutedGroup(Struct, frozen=True):
    """The labels and times of the group in which a channel gets an alert."""

    by: tuple[str, ...]
    wait_s: float
    interval_s: float


class RoutedMute(Struct, frozen=True):
    """The maintenance or silence that would mute an alert. `until` is null if it has no end."""

    why: MuteReason
    text: str
    until: datetime | None


class RoutedAlert(Struct, frozen=True, kw_only=True):
    """A hypothetical alert, all routes in their order, and its recipients.

    `mentions`, `groups` and `repeat_s` are by channel. `repeat_s` is given only if reminders are evenly
    spaced. While it is `muted`, no recipient is notified.
    """

    labels: dict[str, str]
    at: datetime
    routes: list[TriedRoute]
    audience: Audience
    mentions: dict[str, list[str]]
    notes: list[str]
    groups: dict[str, RoutedGroup] = {}
    repeat_s: dict[str, float] = {}
    muted: RoutedMute | None = None


def routed(
    settings: Settings,
    given: Iterable[str],
    *,
    service: str,
    level: str,
    at: datetime,
    state: State,
    can_mention: Callable[[Channel], bool],
) -> RoutedAlert:
    """Route an alert of `service`, with the `given` labels like `team=db`. Raises NoMatcher.

    Of `state`, the swaps and the silences count.
    """
    if at.year in (MINYEAR, MAXYEAR):
        raise NoMatcher("this time is too far from now")
    notes: list[str] = []
    labels, at_wall = _labels(settings, given, service, level, notes), at.timestamp()
    swaps, muted = state.swaps, muting.Silences(state, settings, at_wall).of_facts(labels)
    own = routing.by_subject(labels.get("service", ""), settings)
    misfits = (
        {} if own else {trial.number: trial.misfit for trial in routing.trials(labels, settings, at_wall)}
    )
    audience = routing.resolved(own or routing.by_routes(labels, settings, at_wall), settings, swaps, at_wall)
    grouping = {
        call.channel: route
        for call in audience.calls
        if (route := audience.route_to(call.channel, settings))
        and groups.key_of(route, labels.get("service") or ALERT_PREFIX, labels, settings)
    }
    reminded = {
        call.channel: reminders.times_of(call, labels["severity"], grouping.get(call.channel), settings)
        for call in audience.calls
    }
    mentioned: dict[str, list[str]] = {}
    for call in audience.calls:
        named = mentions.of_facts(labels, [call.channel], settings, at_wall, swaps)
        if not (named and can_mention(settings.channels[call.channel])):
            continue
        notes += [one for one in _unmentioned(named, settings, swaps, at_wall) if one not in notes]
        if ids := mentions.resolved(named, settings, swaps, at_wall):
            mentioned[call.channel] = [mentions.shown(who) for who in ids]
    return RoutedAlert(
        labels=labels,
        at=at,
        routes=[
            _tried(route, misfits.get(number), labels, at_wall)
            for number, route in enumerate(settings.routes, 1)
        ],
        audience=audience,
        mentions=mentioned,
        notes=notes,
        groups={
            name: RoutedGroup(route.group_by or (), route.group_wait_s, route.group_interval_s)
            for name, route in grouping.items()
        },
        repeat_s={name: one.every_s for name, one in reminded.items() if not one.first_gaps_s},
        muted=RoutedMute(muted.why, muted.text, to_datetime(muted.until_wall)) if muted else None,
    )


def _unmentioned(named: Iterable[str], settings: Settings, swaps: Swaps, at_wall: float) -> Iterator[str]:
    for rotation in mentions.rotations_among(named, settings):
        person = oncall.channel_of(rotation, settings, swaps, at_wall)
        if not settings.channels[person].slack_id:
            yield f"{person} is on call in {rotation}, but is not mentioned: that channel has no `slack_id`."


def _tried(route: Route, misfit: str | None, labels: dict[str, str], at_wall: float) -> TriedRoute:
    is_waiting = misfit and matching.fits(route.match, labels)
    active_at = to_datetime(schedules.next_change(route.active, at_wall) or 0.0) if is_waiting else None
    return TriedRoute(matching.shown(route.match), route.notify, route.is_continued, misfit, active_at)


def _labels(
    settings: Settings, given: Iterable[str], service: str, level_name: str, notes: list[str]
) -> dict[str, str]:
    """The labels of the service, overridden by the `given` ones. Raises NoMatcher."""
    known = matching.known(settings)
    texts = list(given)
    service = service or next(
        (text for text in texts if text in known["service"] and text != matching.ANY), ""
    )
    pairs = dict(_pair(text) for text in texts if not service or text != service)
    if not service and _is_posted(pairs, settings):
        return _of_alert(pairs, level_name, settings, notes)
    for label, value in pairs.items():
        _check_known(label, value, known, notes)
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


def _is_posted(pairs: dict[str, str], settings: Settings) -> bool:
    """True if no service could have these labels, and an alert from Prometheus could."""
    if not settings.prometheus:
        return False
    own = matching.known_of(settings.services.values(), settings.channels, settings.chaos)
    if "alertname" not in pairs and pairs.get("service") in own["service"]:
        return False
    return any(value not in own.get(label, ()) for label, value in pairs.items())


def _of_alert(pairs: dict[str, str], level_name: str, settings: Settings, notes: list[str]) -> dict[str, str]:
    """The facts that a peer gives to an alert with these labels."""
    if level_name and level_name not in LEVELS:
        raise NoMatcher(_unknown("level", level_name, LEVELS))
    used = matching.known(settings)
    notes += (f"no route uses the label `{shown_key(label)}`" for label in pairs if label not in used)
    labels = {label: masked(value) for label, value in pairs.items()}
    alert = Alert(labels=labels, starts_wall=0.0, ends_wall=0.0, received_wall=0.0)
    level = Level(level_name) if level_name else prometheus.alert_level(alert)
    subject = alert_subject(alert, fingerprint(labels))
    return matching.facts(subject, level, prometheus.alert_severity(alert), settings, alert)


def _pair(text: str) -> tuple[str, str]:
    label, equals, value = text.partition("=")
    if not equals or not label or label.endswith("!") or not value:
        raise NoMatcher(f"{text!r} is not a label; write it like team=payments")
    is_quoted = len(value) > 2 and value[0] == value[-1] == '"'
    return label, value[1:-1] if is_quoted else value


def _check_known(label: str, value: str, known: dict[str, set[str]], notes: list[str]) -> None:
    if label not in known:
        raise NoMatcher(_unknown("label", label, known))
    if known[label].isdisjoint((value, matching.ANY)):
        if label in ("severity", "level", "service"):
            raise NoMatcher(_unknown(label, value, known[label]))
        notes.append(_unknown(label, value, known[label]))


def _unknown(what: str, name: str, known: Iterable[str]) -> str:
    return f"nothing has the {what} `{shown_key(name)}`; {suggestion(name, sorted(known))}"
