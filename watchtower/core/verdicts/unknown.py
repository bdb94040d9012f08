"""Services that stay unknown. They make one incident of the cluster, whose reason names them.

    cannot judge 4 services: api, shop (HTTP 401); disk (exit code 3); nobody probes lab without c

Every notification keeps the meaning of its reason, so any alerter knows which services are new to a channel.
The latest to join come first, because the length is limited.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Collection, Iterable
from collections.abc import Set as AbstractSet
from typing import Final

from watchtower.core.formatting import clean, joined, listed, plural
from watchtower.core.ledger.incidents import worst_of
from watchtower.core.meanings import Meaning, StatusCause, UnknownServices
from watchtower.core.model import (
    CLOCKS_DIFFER_S,
    Awaited,
    Instant,
    Level,
    Opinion,
    Severity,
    State,
    Verdict,
)
from watchtower.core.rules import placement
from watchtower.core.settings import CLUSTER_SUBJECT, PEER_PREFIX, Service, Settings
from watchtower.core.verdicts import heartbeats, route53
from watchtower.core.verdicts.placement import HOLD_UNPROBED_S, is_unprobed
from watchtower.core.view import JUST_NOW_S, HeldVerdict, View

ALERT_AFTER_S: Final = 300.0
TOGETHER_S: Final = 60.0
"""Services that are due this soon are named too. One cause reaches them at the times of their probes."""
UPDATE_EVERY_S: Final = 300.0
"""Services that join are notified this long after the channel's previous message at the earliest."""
NAMED_MAX: Final = 100
NAMED_BYTES_MAX: Final = 1_500
UNPROBED_NAMED_MAX: Final = 10
SECRETS_NAMED_MAX: Final = 10
UNHEALTHY_AFTER_S: Final = 5.0
"""As when an incident opens, a peer that is unhealthy only for a moment is not notified."""


def judge(
    state: State, settings: Settings, view: View, now: Instant, *, expected: AbstractSet[str], problem: str
) -> Verdict | None:
    """The status of the cluster if services stay unknown.

    The peers in `expected` are away as planned. `problem` is why no probe works, if that is known.
    """
    services = settings.services
    unknown = _unknown_services(view, settings)
    unprobed = {
        name: services[name]
        for name, held in unknown.items()
        if is_unprobed(held.verdict) and expected.isdisjoint(services[name].voters)
    }
    late_s = {
        name: _late_s(name, held, state, settings, now)
        for name, held in unknown.items()
        if name not in unprobed
    }
    due = {name: unknown[name].verdict for name in late_s if late_s[name] > -TOGETHER_S}
    if not unprobed:
        if _has_forgotten(unknown.values(), state, view, now):
            return Verdict(level=None, reason="waiting for the status of every service after a start")
        is_any_overdue = any(late_s[name] > 0 for name in due)
        if not (is_any_overdue and _needs_incident(due.values(), state, problem)):
            return _without_overdue(unknown, state, settings)
    latest = heapq.nsmallest(NAMED_MAX, due, key=lambda name: (late_s[name], name))
    causes = ((name, _cause(services[name], due[name], state, problem)) for name in latest)
    reason, meaning = _reason(_by_cause(causes), due, unprobed.values(), settings)
    return Verdict(
        level=_level(due, unprobed.values(), state, settings),
        reason=reason,
        meaning=meaning,
        since_wall=now.wall - (ALERT_AFTER_S if due else HOLD_UNPROBED_S),
    )


def _unknown_services(view: View, settings: Settings) -> dict[str, HeldVerdict]:
    services, no_level = settings.services, Level.UNKNOWN  # looked up once: this loop is over all subjects
    return {
        name: held
        for name, held in view.held_verdicts.items()
        if held.level is no_level and name in services and not name.startswith(PEER_PREFIX)
    }


def _without_overdue(unknown: dict[str, HeldVerdict], state: State, settings: Settings) -> Verdict | None:
    """An open incident does not end before the named peers that have returned have voted."""
    if not state.service(CLUSTER_SUBJECT).open:
        return None
    for name, held in unknown.items():
        if settings.services[name].is_pinned and not is_unprobed(held.verdict):
            return Verdict(level=None, reason="waiting for votes on services with named peers")
    return None


def _level(due: dict[str, Verdict], unprobed: Iterable[Service], state: State, settings: Settings) -> Level:
    """DOWN if the cluster is blind to most services, or nobody probes a critical one."""
    # What has taken a site's peers down may well have taken its services too.
    if any(service.severity is Severity.CRITICAL for service in unprobed):
        return Level.DOWN
    blind = sum(_is_blind_to(settings.services[name], verdict, state) for name, verdict in due.items())
    return Level.DOWN if 2 * blind > settings.cached(_count_watched) else Level.DEGRADED


def unhealthy_alone(peer: str, problem: str, view: View, now: Instant) -> Verdict:
    """The status of the cluster while no probe of its only peer works."""
    old = view.held_verdicts.get(CLUSTER_SUBJECT)
    since_wall = old.verdict.since_wall if old and old.verdict.meaning.is_only_peer_unhealthy else now.wall
    reason = f"peer {peer} is unhealthy: {problem}"
    meaning = Meaning(status=StatusCause.ONLY_PEER_UNHEALTHY)
    return Verdict(level=Level.DEGRADED, reason=reason, meaning=meaning, since_wall=min(since_wall, now.wall))


def _count_watched(settings: Settings) -> int:
    return len(settings.watched)


def _late_s(name: str, held: HeldVerdict, state: State, settings: Settings, now: Instant) -> float:
    """For how long an unknown service has been due to be reported; negative before that."""
    if not _awaits_ping(held.verdict):
        return now.boot - held.since_boot - ALERT_AFTER_S
    target = settings.heartbeats.get(name)
    deadline_wall = heartbeats.first_ping_deadline_wall(state.heartbeats.get(name), target) if target else 0.0
    return now.wall - deadline_wall if deadline_wall else -math.inf


def _awaits_ping(verdict: Verdict) -> bool:
    return verdict.awaits is Awaited.PING


def is_behind_login(verdict: Verdict) -> bool:
    """True if the service has no status because its probes end at another host's login."""
    return verdict.level is None and verdict.awaits is Awaited.OPEN_PATH


def stays_behind_login(held: HeldVerdict | None) -> bool:
    """True once its last status has expired too. No probe will show a recovery, so its alerts are closed."""
    return held is not None and held.level is Level.UNKNOWN and is_behind_login(held.verdict)


def _needs_incident(due: Iterable[Verdict], state: State, problem: str) -> bool:
    """Jobs that never pinged hide no `problem` and keep no critical incident open. They follow after it.

    Logins hide no `problem` either.
    """
    if problem:
        return any(not (_awaits_ping(verdict) or is_behind_login(verdict)) for verdict in due)
    incident = state.open_incident(CLUSTER_SUBJECT)
    was_critical = incident is not None and worst_of(incident).level is Level.DOWN
    return not (was_critical and all(map(_awaits_ping, due)))


def _has_forgotten(unknown: Iterable[HeldVerdict], state: State, view: View, now: Instant) -> bool:
    """True if the open incident may be about services that this process has not yet seen for long enough."""
    incident = state.open_incident(CLUSTER_SUBJECT)
    return bool(incident and incident.meaning.unknown_services) and any(
        now.boot - ALERT_AFTER_S <= held.since_boot <= view.started_boot + JUST_NOW_S
        and not _awaits_ping(held.verdict)
        for held in unknown
    )


def _is_blind_to(service: Service, verdict: Verdict, state: State) -> bool:
    """False for what only warns: a new job, a domain, a planned stop, a login, trouble with AWS."""
    if _awaits_ping(verdict) or is_unprobed(verdict) or service.kind == "domain":
        return False
    return not (is_behind_login(verdict) or _has_aws_error(service, state))


def _has_aws_error(service: Service, state: State) -> bool:
    reading = route53.reading_of(state, service)
    return bool(reading and reading.error)


def _cause(service: Service, verdict: Verdict, state: State, problem: str) -> str:
    """What most of the service's probes say, or else the reason of its status."""
    if service.kind == "heartbeat" or _has_aws_error(service, state):
        return verdict.reason
    votes = (placement.vote(state, peer, service) for peer in placement.voters(state, service))
    texts = Counter(vote.text for vote in votes if vote.opinion is Opinion.UNKNOWN and vote.text)
    return problem or max(texts, key=texts.__getitem__, default=verdict.reason)


# Writing the reason


def _by_cause(causes: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """The names of the services with each cause, as far as they fit into the reason."""
    names: dict[str, list[str]] = {}
    room_bytes = NAMED_BYTES_MAX
    for name, cause in causes:
        text = clean(cause).replace(";", ",")
        room_bytes -= len(f"{name}, ") + (0 if text in names else len(f" ({text})".encode()))
        if room_bytes < 0:
            break
        names.setdefault(text, []).append(name)
    return names


def _reason(
    by_cause: dict[str, list[str]], due: dict[str, Verdict], unprobed: Collection[Service], settings: Settings
) -> tuple[str, Meaning]:
    """The reason of the cluster, and its meaning."""
    parts = [f"{', '.join(some)} ({cause})" for cause, some in by_cause.items()]
    names = [name for some in by_cause.values() for name in some]
    if more := len(due) - len(names):
        parts.append(f"and {more} more")
    lost_peers = sorted({peer for service in unprobed for peer in service.voters})
    if unprobed:
        worst_first = sorted(unprobed, key=lambda service: (service.severity.rank, service.name))
        shown = [service.name for service in worst_first[:UNPROBED_NAMED_MAX]]
        some = listed(shown, UNPROBED_NAMED_MAX, len(unprobed))
        parts.append(f"nobody probes {some} without {joined(lost_peers)}")
        names += shown
    if missing := missing_secrets_text(settings):
        parts.append(missing)
    services = UnknownServices(
        count=len(due) + len(unprobed),
        names=tuple(names),
        lost_peers=tuple(lost_peers),
        have_never_pinged=not unprobed and all(due[name] == heartbeats.NEVER_PINGED for name in names),
    )
    reason = f"cannot judge {plural(services.count, 'service')}: {'; '.join(parts)}"
    return reason, Meaning(unknown_services=services, lacks_secrets=bool(missing))


def missing_secrets_text(settings: Settings) -> str:
    """What a restore has disabled, or "". A disabled channel has an incident of its own."""
    if not settings.missing_secrets:
        return ""
    return "disabled for lack of a secret: " + listed(settings.missing_secrets, SECRETS_NAMED_MAX)


# What is new since the previous message


def has_become_unhealthy(verdict: Verdict, earlier: Meaning, now_wall: float) -> bool:
    """True if the only peer is unhealthy, and the `earlier` message was a list."""
    is_lasting = now_wall - verdict.since_wall >= UNHEALTHY_AFTER_S
    was_list = earlier.unknown_services is not None or earlier.lacks_secrets or earlier.has_unused_revision
    return verdict.meaning.is_only_peer_unhealthy and is_lasting and was_list


def is_healthy_again(current: Meaning, earlier: Meaning) -> bool:
    """True if `earlier` was about the only peer, and `current` lists only jobs that never pinged."""
    services = current.unknown_services
    if services is None or current.lacks_secrets or current.has_unused_revision:
        return False
    return earlier.is_only_peer_unhealthy and services.have_never_pinged


def needs_update(current: Meaning, earlier: Meaning, elapsed_s: float) -> bool:
    """True if services or other parts have joined since the `earlier` message, `elapsed_s` ago.

    The first list does not wait for UPDATE_EVERY_S, nor does the loss of further named peers. One that
    follows an unhealthy peer does, because the two may alternate.
    """
    is_due = not -CLOCKS_DIFFER_S < elapsed_s < UPDATE_EVERY_S
    has_lost_secrets = current.lacks_secrets and not earlier.lacks_secrets
    if has_lost_secrets or (current.has_unused_revision and not earlier.has_unused_revision):
        return is_due or not earlier.is_only_peer_unhealthy
    services = current.unknown_services
    if services is None:
        return False
    notified = earlier.unknown_services
    if notified is None:
        return is_due or bool(services.lost_peers) or not earlier.is_only_peer_unhealthy
    if set(services.lost_peers) - set(notified.lost_peers):
        return True
    return is_due and _has_grown(services, notified)


def _has_grown(current: UnknownServices, notified: UnknownServices) -> bool:
    known = set(notified.names)
    # A list that was cut also gains names when others leave it, but only one that joins goes to the front.
    was_cut = len(known) < notified.count
    newcomers = current.names[:1] if was_cut else current.names
    return current.count > notified.count or not known.issuperset(newcomers)
