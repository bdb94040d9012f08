"""Refuses a configuration whose ledger would be too large if all of its services failed at once.

An outage has a vote of each peer that probes the service. Its incident and each of its notifications have a
copy of these votes. Every peer holds all of that, however few services it probes itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from watchtower.core.alerting import routing
from watchtower.core.keys import Fault, InvalidValue
from watchtower.core.ledger.peers import HEARTBEATS_MAX
from watchtower.core.model import Level
from watchtower.core.rules import matching, oncall
from watchtower.core.settings import SERVICES_MAX, Service, Settings
from watchtower.core.targets import HeartbeatTarget

UNCONDITIONAL_MAX: Final = 10_000
"""Up to this many services are accepted with any peers and channels, as they were by earlier releases."""
USUAL_PEERS: Final = 3
VOTES_MAX: Final = USUAL_PEERS * SERVICES_MAX
NOTIFICATIONS_MAX: Final = 2 * SERVICES_MAX
"""With the longest names and errors, and a reminder for each notification, the ledger then has 210 MB."""
_DIVIDE: Final = "divide the services among several clusters"


def capacity_faults(settings: Settings) -> Iterator[Fault]:
    """The first limit that the services exceed, if any."""
    services = settings.watched
    if len(services) > UNCONDITIONAL_MAX and (error := _excess(settings)):
        yield Fault(("services",), error, at_key=True)


def _excess(settings: Settings) -> InvalidValue | None:
    services = settings.watched
    probed = [one for one in services if not isinstance(one.target, HeartbeatTarget)]
    if (heartbeats := len(services) - len(probed)) > HEARTBEATS_MAX:
        return InvalidValue(f"{heartbeats:,} are heartbeats, and the limit is {HEARTBEATS_MAX:,}", _DIVIDE)
    outage = f"an outage of all {len(services):,} would have"
    if (votes := sum(len(one.voters) for one in probed)) > VOTES_MAX:
        return InvalidValue(
            f"{outage} {votes:,} votes (services times the peers that probe them), "
            f"and the limit is {VOTES_MAX:,}",
            f"set `defaults: {{confirm: {{peers: {USUAL_PEERS}}}}}`, or {_DIVIDE}",
        )
    count = sum(_weighted_notifications(settings)) // USUAL_PEERS
    if count > NOTIFICATIONS_MAX:
        return InvalidValue(
            f"{outage} {count:,} notifications (services times their channels), "
            f"and the limit is {NOTIFICATIONS_MAX:,}",
            f"fallbacks and escalation steps count too, and so do more than {USUAL_PEERS} peers; "
            f"notify fewer channels, or {_DIVIDE}",
        )
    return None


def _weighted_notifications(settings: Settings) -> Iterator[int]:
    """A number for each service. Services that routing cannot tell apart are routed once."""
    index = matching.Index(route.match for route in settings.routes)
    matchers = dict.fromkeys(one for route in settings.routes for one in route.match)
    by_name = matching.Index((one,) for one in matchers if one.label == "service")
    labels = {one.label for one in matchers}
    counts: dict[object, int] = {}
    for one in settings.watched:
        named = tuple(by_name.fitting({"service": one.name})) if "service" in labels else ()
        key = named, one.alert, one.severity, one.group, *(pair for pair in one.labels if pair[0] in labels)
        if key not in counts:
            counts[key] = _notifications(one, settings, index)
        yield counts[key] * _weight(one)


def _weight(service: Service) -> int:
    """The size of a notification in votes. Fewer than the usual ones save little."""
    return (
        USUAL_PEERS if isinstance(service.target, HeartbeatTarget) else max(USUAL_PEERS, len(service.voters))
    )


def _notifications(service: Service, settings: Settings, index: matching.Index) -> int:
    """How many alerts an incident can have, if it lasts through all hours and every channel fails."""
    counts = []
    for level, severity in ((Level.DOWN, service.severity), (Level.DEGRADED, service.severity.milder)):
        possible = routing.at_any_time(
            matching.facts(service.name, level, severity, settings), settings, index
        )
        counts.append(len({(name, one.after_s) for one in possible for name in _chain(one.name, settings)}))
    return max(counts)


def _chain(name: str, settings: Settings) -> list[str]:
    """A channel or rotation with its fallbacks. In a rotation, those of only one person count."""
    found: list[str] = []
    while name and name not in found:
        found.append(name)
        people = filter(None, map(settings.channels.get, oncall.people_of(name, settings)))
        name = next((one.fallback for one in people if one.fallback), "")
    return found
