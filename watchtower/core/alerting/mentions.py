"""Whom a message mentions in Slack: `here`, `channel`, and IDs of members (U, W) and user groups (S).

They come from the configuration alone: from the channel, and from each route that sends the alert there.
A rotation stands for the `slack_id` of whoever is on call.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from watchtower.core import indexes
from watchtower.core.alerting import routing
from watchtower.core.alerting.context import severity
from watchtower.core.ledger import outbox
from watchtower.core.model import Level, NoticeKind, Notification, State
from watchtower.core.records.oncall import Swaps
from watchtower.core.records.prometheus import Alert
from watchtower.core.rules import matching, oncall
from watchtower.core.rules.chaos_builtin import TEST_OUTAGE
from watchtower.core.rules.matching import Facts
from watchtower.core.schema.prometheus import alert_level, alert_severity
from watchtower.core.settings import Settings

MENTIONS_MAX: Final = 40
"""The limit for one message: the longest list of a channel plus that of a route."""
CERTIFICATE_SERVICES_MAX: Final = 200
"""The routes of this many services decide whom the warning of their certificate mentions."""
EVERYBODY: Final = ("channel", "here")
_Copies = dict[tuple[int, NoticeKind, float, str], str]
"""The original channel of each fallback copy, by incident, kind, time and channel."""


def of_notification(
    item: Notification, state: State, settings: Settings, now_wall: float = 0.0
) -> tuple[str, ...]:
    """The mentions of an alert, or of the alerts in a digest that have not ended.

    The routes are those at the time of the alert. A mentioned rotation is read at `now_wall`, if given, so
    that a message that has waited past a handover wakes the person who must act on it.
    """
    alerts = _still_firing(item, state) if item.kind is NoticeKind.DIGEST else [item]
    copies = {
        (other.incident, other.kind, other.notice.at_wall, other.channel): other.notice.instead_of
        for other in indexes.copies(state)
    }
    named = (who for alert in alerts for who in _of_alert(alert, state, settings, copies))
    return resolved(named, settings, state.swaps, now_wall or item.notice.at_wall)


def of_unconfirmed(
    channel: str,
    services: Iterable[str],
    settings: Settings,
    at_wall: float,
    swaps: Swaps = (),
    *,
    posted: Mapping[str, Alert] | None = None,
) -> tuple[str, ...]:
    """The mentions of an alert that `services` or the cluster are down, from a peer without a majority."""
    named: list[str] = []
    for name in services:
        level, weight = Level.DOWN, severity(name, Level.DOWN, settings)
        if alert := (posted or {}).get(name):
            level, weight = alert_level(alert), alert_severity(alert)
        calls = routing.audience(
            name, level, weight, alert=alert, settings=settings, at_wall=at_wall, swaps=swaps
        ).calls
        meant = [settings.cluster.without_quorum.notify, *(call.channel for call in calls)]
        # Any other channel gets the alert only as a fallback.
        failed = [name for name in meant if channel not in meant and channel in reached([name], settings)]
        found = matching.facts(name, level, weight, settings, alert)
        named += of_facts(found, [channel, *failed], settings, at_wall, swaps)
    return resolved(named, settings, swaps, at_wall)


def of_facts(
    found: Facts, channels: Collection[str], settings: Settings, at_wall: float, swaps: Swaps = ()
) -> tuple[str, ...]:
    """The mentions of an alert with these labels, as configured: they have yet to be `resolved`.

    `channels` are its destination and, for a fallback copy, the channels that failed.
    """
    if any(map(settings.is_public, channels)):
        return ()
    rules = [
        rule for name in channels if name in settings.channels for rule in settings.channels[name].mention
    ]
    has_any = any(route.mention for route in settings.routes)
    if has_any and routing.by_subject(found.get("service", ""), settings) is None:
        for _, route in routing.fitting(found, settings, at_wall):
            names = routing.channels_of(route.notify, settings)
            if any(oncall.channel_of(name, settings, swaps, at_wall) in channels for name in names):
                rules += route.mention
    return tuple(rule.who for rule in rules if rule.severity == found["severity"])


def resolved(named: Iterable[str], settings: Settings, swaps: Swaps, at_wall: float) -> tuple[str, ...]:
    """The mentions for a message. Each rotation becomes the ID of the person on call, if they have one."""
    unique = dict.fromkeys(named)
    ids = {
        name: settings.channels[oncall.channel_of(name, settings, swaps, at_wall)].slack_id
        for name in rotations_among(unique, settings)
    }
    return _merged(filter(None, (ids.get(who, who) for who in unique)))


def rotations_among(named: Iterable[str], settings: Settings) -> list[str]:
    """The mentions that name a rotation. `here` and `channel` never do."""
    return [who for who in dict.fromkeys(named) if who in settings.rotations and who not in EVERYBODY]


def mentioned_rotations(settings: Settings) -> list[str]:
    """The rotations that any channel or route mentions."""
    lists = (*(one.mention for one in settings.channels.values()), *(one.mention for one in settings.routes))
    return rotations_among((rule.who for rules in lists for rule in rules), settings)


def reached(names: Iterable[str], settings: Settings) -> set[str]:
    """Every channel at which an alert for these channels, rotations and escalations may end up."""
    found: set[str] = set()
    pending = routing.channels_of(tuple(names), settings)
    while pending:
        people = {person for name in pending for person in oncall.people_of(name, settings)}
        new = (people & settings.channels.keys()) - found
        found |= new
        pending = {settings.channels[name].fallback for name in new}
    return found


def shown(who: str) -> str:
    """A mention as it is written in the configuration."""
    return f"@{who}" if who in EVERYBODY else who


def _still_firing(digest: Notification, state: State) -> list[Notification]:
    """The latest member about each open incident."""
    members = sorted(outbox.listed_members(state, digest), key=lambda member: member.order)
    latest = {member.incident: member for member in members}
    return [item for item in latest.values() if outbox.is_problem_open(state, item)]


def _of_alert(item: Notification, state: State, settings: Settings, copies: _Copies) -> tuple[str, ...]:
    if not item.kind.is_alert or item.service.startswith(f"{TEST_OUTAGE}/"):
        return ()
    notice, incident = item.notice, state.incidents.get(item.incident)
    alert = (incident.alert if incident else None) or (state.alerts or {}).get(item.service)
    if certificate := (state.certificates or {}).get(item.service):  # as for the warnings of its services
        services = certificate.users[:CERTIFICATE_SERVICES_MAX]
        all_facts = list(matching.facts_by_service(item.service, services, settings))
    else:
        all_facts = [matching.facts(item.service, notice.level, notice.severity, settings, alert)]
    channels = [item.channel, *_failed(item, copies)]
    named = (of_facts(found, channels, settings, notice.at_wall, state.swaps) for found in all_facts)
    return _merged(who for some in named for who in some)


def _failed(item: Notification, copies: _Copies) -> list[str]:
    """The channels that a fallback copy replaces. Each copy names only the one before it."""
    name, failed = item.notice.instead_of, []
    while name and name not in failed:
        failed.append(name)
        name = copies.get((item.incident, item.kind, item.notice.at_wall, name), "")
    return failed


def _merged(named: Iterable[str]) -> tuple[str, ...]:
    """Remove duplicates.

    The widest mention comes first, so the limit never cuts it; @channel includes @here.
    """
    unique = dict.fromkeys(named)
    widest = [who for who in EVERYBODY if who in unique][:1]
    return (*widest, *(who for who in unique if who not in EVERYBODY))[:MENTIONS_MAX]
