"""Routing: which channels are notified of an incident, when, and by which rule.

A service's own `alert:` wins. Otherwise the first matching route applies, and later ones too if it says
`continue`. Without a match it is `defaults.alert`, or the first channel. A certificate is routed as the
warnings of its services are.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting.context import Context, per_pass, severity_now
from watchtower.core.formatting import clean, listed
from watchtower.core.model import DRILL_PREFIX, REASON_MAX, Incident, Level, Notice, Notification, Severity
from watchtower.core.records.certificates import ExpiringCertificate
from watchtower.core.records.oncall import Swaps
from watchtower.core.records.prometheus import Alert
from watchtower.core.rules import matching, oncall, schedules
from watchtower.core.rules.channels import first_channel
from watchtower.core.rules.chaos_builtin import TEST_OUTAGE
from watchtower.core.rules.matching import Facts
from watchtower.core.rules.priority import Priority, by_priority, causes_first, priority
from watchtower.core.schema.hours import Hours
from watchtower.core.schema.routes import Route
from watchtower.core.settings import CHANNEL_PREFIX, Service, Settings
from watchtower.core.verdicts import selfcheck

_T = TypeVar("_T")
_NOT_FAILING: Final = (Level.UP, Level.UNKNOWN)


class Recipient(Struct, frozen=True, kw_only=True):
    """A channel that is notified `after_s` after the first alert and reminded every `repeat_s` (0: never)."""

    channel: str
    after_s: float
    repeat_s: float
    escalation: str = ""
    rotations: tuple[str, ...] = ()
    """The rotations in which the channel is on call. It is empty if the channel itself is named."""
    route: int = 0
    """The number of the route that names it, or 0."""

    @property
    def label(self) -> str:
        """The name for display, like `ann (on call in web)`."""
        return f"{self.channel} (on call in {', '.join(self.rotations)})" if self.rotations else self.channel


class Audience(Struct, frozen=True, kw_only=True):
    """The recipients of an incident in order of time, and the rule that chose them."""

    calls: tuple[Recipient, ...]
    reason: str

    @property
    def at_once(self) -> tuple[str, ...]:
        """The channels that get the first alert."""
        return tuple(recipient.channel for recipient in self.calls if recipient.after_s == 0)

    def route_to(self, channel: str, settings: Settings) -> Route | None:
        """The route that first leads to the channel, if one does."""
        number = next((call.route for call in self.calls if call.channel == channel), 0)
        return settings.routes[number - 1] if number else None


class Possible(Struct, frozen=True):
    """A channel or rotation that is notified `during` some hours (empty: all) and `outside` others."""

    name: str
    after_s: float
    during: tuple[Hours, ...]
    outside: tuple[Hours, ...]


class Trial(Struct, frozen=True, kw_only=True):
    """The result of trying one route: `misfit` is why it does not apply, or ""."""

    number: int
    route: Route
    misfit: str


class _RuleTargets(Struct, frozen=True, kw_only=True):
    """The channels and escalations that one rule names."""

    reason: str
    notify: tuple[str, ...]
    repeat_s: float
    route: int = 0


def audience(
    subject: str,
    level: Level,
    severity: Severity,
    *,
    settings: Settings,
    at_wall: float,
    alert: Alert | None = None,
    swaps: Swaps = (),
    index: matching.Index | None = None,
    certificate: ExpiringCertificate | None = None,
) -> Audience:
    """The audience of an incident of `subject` at `at_wall`."""
    if certificate is not None:
        return of_certificate(subject, certificate.users, settings, at_wall, swaps)
    named = by_subject(subject, settings)
    if named is None:
        named = by_routes(matching.facts(subject, level, severity, settings, alert), settings, at_wall, index)
    return resolved(named, settings, swaps, at_wall)


def of_certificate(
    subject: str,
    services: Iterable[str],
    settings: Settings,
    at_wall: float,
    swaps: Swaps = (),
) -> Audience:
    """The recipients of the warnings of these services, and those of the routes that name certificates.

    An on-call service gets it by such a route, or if nobody else would. Nobody is reminded: the stages of the
    warning do that.
    """
    rules = list(_certificate_rules(subject, services, settings, at_wall))
    usual = _certificate_audience(rules, settings, at_wall, swaps)
    if usual.calls:
        return usual
    return _certificate_audience([(named, True) for named, _ in rules], settings, at_wall, swaps)


def _certificate_audience(
    rules: Iterable[tuple[Audience, bool]], settings: Settings, at_wall: float, swaps: Swaps
) -> Audience:
    """The recipients of these rules, each of which says whether it may lead to an on-call service."""
    calls: dict[tuple[float, str], Recipient] = {}
    reasons: dict[str, None] = {}
    for named, may_page in rules:
        everybody = resolved(named, settings, swaps, at_wall).calls
        wanted = [call for call in everybody if not settings.traits(call.channel).shows_nothing]
        wanted = [call for call in wanted if may_page or not settings.traits(call.channel).wakes_on_call]
        for call in wanted:  # an escalation begins with the first step that is left
            after_s = call.after_s - wanted[0].after_s
            calls.setdefault((after_s, call.channel), replace(call, after_s=after_s, repeat_s=0.0))
        if wanted or not everybody:
            reasons[named.reason] = None
    reason = clean(listed(list(reasons), 3), 2 * REASON_MAX) or "its services have no channel for it"
    return Audience(calls=tuple(sorted(calls.values(), key=lambda call: call.after_s)), reason=reason)


def _certificate_rules(
    subject: str, services: Iterable[str], settings: Settings, at_wall: float
) -> Iterator[tuple[Audience, bool]]:
    """Each distinct audience among the services, and whether its route names the certificate."""
    index, routes = settings.cached(_index_of_routes), settings.routes
    usual: dict[tuple[tuple[str, ...] | None, tuple[int, ...]], str] = {}
    naming: set[int] = set()
    for service in filter(None, map(settings.service_called, services)):
        places = index.fitting(matching.certificate_facts(subject, service)) if routes else []
        if named := {place for place in places if matching.names_certificate(routes[place].match, subject)}:
            naming |= named
            own = matching.facts(service.name, Level.DEGRADED, service.severity.milder, settings)
            places = [
                place for place in places if place not in named or matching.fits(routes[place].match, own)
            ]
        usual.setdefault((service.alert, tuple(places)), service.name)
    for (_, usual_places), first_service in usual.items():
        yield by_subject(first_service, settings) or among(usual_places, settings, at_wall), False
    for place in sorted(naming):
        if _is_active(routes[place], at_wall):
            yield among((place,), settings, at_wall), True


def resolved(named: Audience, settings: Settings, swaps: Swaps, at_wall: float) -> Audience:
    """The audience with each rotation replaced by who is on call. Nobody is in one step twice."""
    if not settings.rotations:
        return named
    calls: dict[tuple[float, str], Recipient] = {}
    for call in named.calls:
        person = oncall.channel_of(call.channel, settings, swaps, at_wall)
        rotations: tuple[str, ...] = () if person == call.channel else (call.channel,)
        known = calls.get((call.after_s, person))
        if known is not None:
            rotations = known.rotations + rotations if known.rotations and rotations else ()
        calls[call.after_s, person] = replace(known or call, channel=person, rotations=rotations)
    return replace(named, calls=tuple(calls.values()))


def by_subject(subject: str, settings: Settings, broken: Collection[str] = ()) -> Audience | None:
    """The audience of a subject that bypasses the routes, else None. It is not `resolved` yet."""
    fixed = _direct_match(subject, settings, broken)
    return _merge((fixed,), settings) if fixed is not None else None


def by_routes(
    found: Facts, settings: Settings, at_wall: float, index: matching.Index | None = None
) -> Audience:
    """The audience according to the routes, or the default if none matches. It is not `resolved` yet."""
    return among(_matching(found, settings, index), settings, at_wall)


def among(places: Iterable[int], settings: Settings, at_wall: float) -> Audience:
    """Like `by_routes`, given the positions of the routes whose matchers fit."""
    matches = []
    for number, route in _applying(places, settings, at_wall):
        repeat_s = settings.alerting.repeat_s if route.repeat_s is None else route.repeat_s
        matches.append(replace(_rule_match(name(number, route), route.notify, repeat_s), route=number))
    return _merge(tuple(matches) or (_default(settings),), settings)


def fitting(
    found: Facts, settings: Settings, at_wall: float, index: matching.Index | None = None
) -> Iterator[tuple[int, Route]]:
    """The routes that apply, with their numbers. An `index` of their matchers saves trying them all."""
    return _applying(_matching(found, settings, index), settings, at_wall)


def _matching(found: Facts, settings: Settings, index: matching.Index | None) -> Iterable[int]:
    if index:
        return index.fitting(found)
    return (place for place, route in enumerate(settings.routes) if matching.fits(route.match, found))


def _applying(places: Iterable[int], settings: Settings, at_wall: float) -> Iterator[tuple[int, Route]]:
    for place in places:
        if _is_active(route := settings.routes[place], at_wall):
            yield place + 1, route
            if not route.is_continued:
                return


def at_any_time(found: Facts, settings: Settings, index: matching.Index) -> tuple[Possible, ...]:
    """Everyone who may be notified of an incident with these facts."""
    possible = (
        Possible(recipient.channel, recipient.after_s, during, outside)
        for match, during, outside in _possible_matches(found, settings, index)
        for recipient in _recipients(match, settings)
    )
    return tuple(dict.fromkeys(possible))


def _possible_matches(
    found: Facts, settings: Settings, index: matching.Index
) -> Iterator[tuple[_RuleTargets, tuple[Hours, ...], tuple[Hours, ...]]]:
    """The rules that may apply, each with its own hours and those in which an earlier route replaces it."""
    if fixed := _direct_match(found["service"], settings):
        yield fixed, (), ()
        return
    routes = [settings.routes[place] for place in index.fitting(found)]
    taken: tuple[Hours, ...] = ()
    for route in routes:
        yield _rule_match("", route.notify, 0.0), route.active, taken
        if not route.is_continued:
            if not route.active:
                return
            taken += route.active
    if all(route.active for route in routes):
        yield _default(settings), (), tuple(hours for route in routes for hours in route.active)


def by_default(settings: Settings) -> tuple[str, ...]:
    """The channels, rotations and escalations that are notified if no route matches."""
    return _default(settings).notify


def is_fit(route: Route, found: Facts, at_wall: float) -> bool:
    """True if the route matches these facts and is active."""
    return matching.fits(route.match, found) and _is_active(route, at_wall)


def _is_active(route: Route, at_wall: float) -> bool:
    return not route.active or schedules.is_active(route.active, at_wall)


def of(context: Context, incident: Incident) -> Audience:
    """The current audience of `incident`."""
    return _audience_now(context, incident.service, incident.level, incident.severity)


@per_pass
def _audience_now(context: Context, subject: str, level: Level, severity: Severity) -> Audience:
    """The current `audience`. Alerts about a channel avoid the broken channels."""
    state, settings, now_wall = context.state, context.settings, context.now.wall
    if certificate := (state.certificates or {}).get(subject):
        return of_certificate(subject, certificate.users, settings, now_wall, state.swaps)
    named = by_subject(subject, settings, broken_channels(context))
    if named is not None:
        return resolved(named, settings, state.swaps, now_wall)
    if not settings.routes:
        return _of_routes(context, ())
    found = matching.facts(subject, level, severity, settings, (state.alerts or {}).get(subject))
    applying = fitting(found, settings, now_wall, route_index(context))
    return _of_routes(context, tuple(number - 1 for number, _ in applying))


@per_pass
def _of_routes(context: Context, places: tuple[int, ...]) -> Audience:
    settings, now_wall = context.settings, context.now.wall
    return resolved(among(places, settings, now_wall), settings, context.state.swaps, now_wall)


def route_index(context: Context) -> matching.Index:
    """The index of the routes' matchers."""
    return context.settings.cached(_index_of_routes)


def _index_of_routes(settings: Settings) -> matching.Index:
    return matching.Index(route.match for route in settings.routes)


@per_pass
def broken_channels(context: Context) -> tuple[str, ...]:
    """The channels that are known not to work."""
    return selfcheck.broken_channels(context.state, context.settings, context.now.wall)


def channels(context: Context, incident: Incident) -> tuple[str, ...]:
    """The channels that get the first alert of `incident`."""
    return of(context, incident).at_once


def feeds_channel(context: Context, incident: Incident) -> bool:
    """True if one of the incident's channels raises an alarm when its messages stop."""
    return any(context.settings.traits(name).must_be_fed for name in channels(context, incident))


@per_pass
def priority_of(context: Context, subject: str) -> Priority:
    """The priority of the alert that the subject's status calls for, or else that of its recovery."""
    level, severity, can_wait = _next_message(context, subject)
    return priority(severity, _audience_now(context, subject, level, severity).at_once, can_wait=can_wait)


def provisional_priority(context: Context, subject: str) -> Priority:
    """Like `priority_of`, but much cheaper: what the routes would read stands in for the channels."""
    level, severity, can_wait = _next_message(context, subject)
    return priority(severity, (level, *_routed_by(context, subject)), can_wait=can_wait)


def _routed_by(context: Context, subject: str) -> Iterable[str]:
    labels: Iterable[tuple[str, str]]
    if service := context.settings.services.get(subject):
        if service.alert is not None or not context.settings.routes:
            return service.alert or ()
        labels = (*service.labels, ("group", service.group))
    elif alert := (context.state.alerts or {}).get(subject):
        labels = alert.labels.items()
    else:
        return subject.split("/")[:1]
    read, names = _read_by_routes(context)
    values = [value for label, value in labels if label in read]
    return [*values, str(names.candidates({"service": subject}))] if "service" in read else values


@per_pass
def _read_by_routes(context: Context) -> tuple[set[str], matching.Index]:
    """The labels that routes test, and their patterns for names. A name itself is unlike every other."""
    matchers = [one for route in context.settings.routes for one in route.match]
    names = matching.Index((replace(one, is_not=False),) for one in matchers if one.label == "service")
    return {one.label for one in matchers}, names


def _next_message(context: Context, subject: str) -> tuple[Level, Severity, bool]:
    """The status and severity by which the subject's next message is routed, and whether that can wait."""
    held, state = context.view.held_verdicts.get(subject), context.state
    level = held.level if held else Level.UP
    if level in _NOT_FAILING and (incident := state.incidents.get(state.service(subject).incident)):
        return incident.level, incident.severity, level is Level.UP
    return level, severity_now(context, subject, level), False


def in_order(context: Context, work: Mapping[str, _T]) -> Iterator[_T]:
    """The work for some subjects, in the order of rules/priority.py."""
    order = by_priority(work, lambda subject: priority_of(context, subject))
    return (work[name] for name in causes_first(order, work.keys(), context.settings.graph.needs))


def at_time_of(context: Context, incident: Incident, notice: Notice, at_wall: float) -> Audience:
    """The audience of `incident` at `at_wall`, with the status and severity of `notice`."""
    return audience(
        incident.service,
        notice.level,
        notice.severity,
        settings=context.settings,
        at_wall=at_wall,
        alert=incident.alert or None,
        swaps=context.state.swaps,
        index=route_index(context),
        certificate=(context.state.certificates or {}).get(incident.service),
    )


def wants_recovery(context: Context, incident: Incident, channel: str, notice: Notice) -> bool:
    """False if the channel that got the alert `notice`, or the route that led there, wants no recoveries."""
    settings = context.settings
    if channel in settings.channels and not settings.channels[channel].resolved:
        return False
    if all(route.resolved for route in settings.routes):
        return True
    route = at_time_of(context, incident, notice, notice.at_wall).route_to(
        notice.instead_of or channel, settings
    )
    return route is None or route.resolved


def in_charge(context: Context, incident: Incident, item: Notification) -> tuple[str, ...]:
    """Who gets the updates that follow `item`: its channel, or after a handover who is on call now."""
    if not context.settings.rotations:
        return (item.channel,)
    calls = of(context, incident).calls
    named = (call.channel for call in calls if call.channel == item.channel and not call.rotations)
    on_call = (call.channel for call in calls if went_to(context, call, item))
    return (*named, *on_call) or (item.channel,)


def went_to(context: Context, call: Recipient, item: Notification) -> bool:
    """True if `item` is addressed to whoever was then on call in one of the rotations of `call`."""
    return any(
        oncall.went_to(rotation, item, context.settings, context.state.swaps) for rotation in call.rotations
    )


def of_service(service: Service, settings: Settings, at_wall: float, swaps: Swaps = ()) -> Audience:
    """The audience if `service` went down at `at_wall`."""
    return audience(
        service.name, Level.DOWN, service.severity, settings=settings, at_wall=at_wall, swaps=swaps
    )


def _direct_match(subject: str, settings: Settings, broken: Collection[str] = ()) -> _RuleTargets | None:
    """Failing channels, drills and services with their own `alert:` bypass the routes."""
    repeat_s = settings.alerting.repeat_s
    if subject.startswith(CHANNEL_PREFIX):
        others = selfcheck.listeners(subject.removeprefix(CHANNEL_PREFIX), settings, broken)
        reason = "the other channels" if others else "there is no other channel"
        return _RuleTargets(reason=reason, notify=others, repeat_s=repeat_s)
    if subject.startswith(DRILL_PREFIX):
        drilled = (subject.removeprefix(DRILL_PREFIX),)
        return _RuleTargets(reason="the channel of the drill", notify=drilled, repeat_s=0.0)
    if subject.startswith(f"{TEST_OUTAGE}/"):
        broken = (subject.removeprefix(f"{TEST_OUTAGE}/"),)
        return _RuleTargets(reason="the channel of the experiment", notify=broken, repeat_s=0.0)
    service = settings.services.get(subject)
    if service is None or service.alert is None:
        return None
    return _rule_match("its own `alert:`", service.alert, repeat_s)


def trials(found: Facts, settings: Settings, at_wall: float) -> Iterator[Trial]:
    """The routes that are tried, in order, each with its result."""
    for number, route in enumerate(settings.routes, 1):
        misfit = "" if is_fit(route, found, at_wall) else _mismatch_reason(route, found)
        yield Trial(number=number, route=route, misfit=misfit)
        if not misfit and not route.is_continued:
            return


def name(number: int, route: Route) -> str:
    """A route for display: `route 2 (team=payments)`."""
    # The name is shortened because it is stored with each incident that the route mutes.
    return f"route {number} ({clean(matching.shown(route.match), REASON_MAX)})"


@per_pass
def is_off_duty(context: Context, channel: str) -> bool:
    """True if routes name the channel and all of them are outside their active hours."""
    settings = context.settings
    swaps, at_wall = context.state.swaps, context.now.wall
    names = {
        channel,
        *(
            rotation
            for rotation in settings.rotations
            if oncall.channel_of(rotation, settings, swaps, at_wall) == channel
        ),
    }
    hours = [route.active for route in settings.routes if names & channels_of(route.notify, settings)]
    return bool(hours) and all(one and not schedules.is_active(one, context.now.wall) for one in hours)


def _mismatch_reason(route: Route, found: Facts) -> str:
    wrong = matching.misfit(route.match, found)
    if wrong is None:
        return "outside its hours: " + ", ".join(map(schedules.shown, route.active))
    value = clean(matching.as_sent(wrong.label, found)[0]) if wrong.syntax else found.get(wrong.label)
    is_so = f"{wrong.label} is {value}" if value else f"it has no {wrong.label}"
    return f"{matching.shown((wrong,))} does not match: {is_so}"


def _rule_match(rule: str, notify: tuple[str, ...], repeat_s: float) -> _RuleTargets:
    return _RuleTargets(
        reason=rule if notify else f"{rule} names no channel", notify=notify, repeat_s=repeat_s
    )


def _default(settings: Settings) -> _RuleTargets:
    repeat_s = settings.alerting.repeat_s
    if settings.default_alert is not None:
        reason = "no route matches, so `defaults.alert`" if settings.routes else "`defaults.alert`"
        return _rule_match(reason, settings.default_alert, repeat_s)
    first = first_channel(settings)
    reason = "no route matches, so the first channel" if settings.routes else "the first channel"
    return _RuleTargets(
        reason=reason if first else "no channel is configured", notify=first, repeat_s=repeat_s
    )


def _merge(matches: tuple[_RuleTargets, ...], settings: Settings) -> Audience:
    """Merge the rules' recipients. If a channel is named twice for the same time, the first rule wins."""
    calls: dict[tuple[float, str], Recipient] = {}
    for match in matches:
        for recipient in _recipients(match, settings):
            calls.setdefault((recipient.after_s, recipient.channel), recipient)
    reason = " and ".join(match.reason for match in matches)
    return Audience(
        calls=tuple(sorted(calls.values(), key=lambda recipient: recipient.after_s)), reason=reason
    )


def _recipients(match: _RuleTargets, settings: Settings) -> Iterator[Recipient]:
    for named in match.notify:
        steps = settings.escalations.get(named)
        if steps is None:
            yield Recipient(channel=named, after_s=0.0, repeat_s=match.repeat_s, route=match.route)
            continue
        for step in steps:
            for channel in step.notify:
                yield Recipient(
                    channel=channel,
                    after_s=step.after_s,
                    repeat_s=match.repeat_s,
                    escalation=named,
                    route=match.route,
                )


def channels_of(names: tuple[str, ...], settings: Settings) -> set[str]:
    """The channels and rotations behind `names`, which may include escalations."""
    reached = {named for named in names if named not in settings.escalations}
    steps = (step for named in names for step in settings.escalations.get(named, ()))
    return reached.union(*(step.notify for step in steps))
