"""What the ledger says about a notification, gathered once for each attempt.

This is the only step of rendering that reads the `State`. Its records are immutable and hold values, not
sentences. The modules that word a message (see render.py) read these records and the settings, so all parts
of a message describe the same moment.

To show something new from the ledger, add a field to the record of that kind of message, and fill it in the
function below the record.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.core import indexes
from watchtower.core.alerting import delivery, groups, mentions
from watchtower.core.alerting.context import severity
from watchtower.core.alerting.incidents import Ending
from watchtower.core.alerting.muting import Silences
from watchtower.core.dependencies import causes, risk
from watchtower.core.ledger import outbox
from watchtower.core.ledger.pagers import Pages, is_shared
from watchtower.core.ledger.statuspage import post_of
from watchtower.core.model import (
    DRILL_PREFIX,
    Arrival,
    Incident,
    Level,
    Muted,
    NoticeKind,
    Notification,
    Opinion,
    Problem,
    Stage,
    State,
    finding_of,
)
from watchtower.core.probing import redundancy, route53
from watchtower.core.quorum_loss.incidents import is_outage
from watchtower.core.records.audit import SentAudit
from watchtower.core.records.certificates import ExpiringCertificate, is_certificate
from watchtower.core.records.prometheus import Alert
from watchtower.core.records.statuspage import Post
from watchtower.core.settings import CHANNEL_PREFIX, PEER_PREFIX, Settings
from watchtower.core.status import Notified
from watchtower.core.verdicts import chaos
from watchtower.notify.message import Opened
from watchtower.notify.messages import recent_warnings
from watchtower.notify.messages.recent_warnings import RecentWarning

LARGE: Final = 500
_ROOT_CAUSES_MAX: Final = 3
_NEXT_FAILURES_MAX: Final = 3


# A notification of any kind


class Facts(Struct, frozen=True, kw_only=True):
    """Everything that the message of one attempt says from the ledger."""

    item: Notification
    about: IncidentFacts | DigestFacts | MissedFacts | SentAudit | None
    """None if the notification holds all its content: a test, a rate limit, a revision, a replaced audit."""
    incident: Incident | None
    """None if the notification is not about one incident, or the ledger has pruned that."""
    delivery: DeliveryFacts
    mentions: tuple[str, ...]
    absent_peers: frozenset[str]
    mark: str
    """Links that act on the incident are signed with it, so that they fit no incident of another ledger."""
    group: GroupFacts | None
    alert_group: AlertGroupFacts | None
    """It takes the place of `group` on a channel that gets Alertmanager's JSON."""


class PostFacts(Struct, frozen=True, kw_only=True):
    """A message to the channel of a status page. Customers read it, so it holds nothing of the cluster."""

    item: Notification
    post: Post | None
    """None for a test of the channel."""
    is_repeat: bool


def gather(
    item: Notification,
    state: State,
    settings: Settings,
    *,
    may_repeat: bool,
    now_wall: float,
    notified: Notified,
) -> Facts | PostFacts:
    """The facts for one attempt at `item`. The arguments are those of `render`."""
    is_repeat = may_repeat and item.arrival is not Arrival.NO
    if item.kind is NoticeKind.POST or settings.is_public(item.channel):
        return PostFacts(item=item, post=post_of(state, item), is_repeat=is_repeat)

    is_repeat = is_repeat or _replaces_uncertain_alert(item, state)
    about = _about(item, state, settings)
    silences = Silences(state, settings, now_wall or item.notice.at_wall)
    group = None
    alert_group = None
    if settings.traits(item.channel).lists_whole_group:
        alert_group = _alert_group(item, state, silences)
    elif item.notice.group:
        members = about.members if isinstance(about, DigestFacts | MissedFacts) else ()
        group = _rest_of_group(item, members, state, settings, silences)
    return Facts(
        item=item,
        about=about,
        incident=state.incidents.get(item.incident),
        delivery=_delivery(item, state, settings, notified, is_repeat=is_repeat),
        mentions=mentions.of_notification(item, state, settings, now_wall),
        absent_peers=absent_peers(state, settings),
        mark=outbox.ledger_mark_of(state, item.incident) if item.kind.is_of_incident else "",
        group=group,
        alert_group=alert_group,
    )


def _about(
    item: Notification, state: State, settings: Settings
) -> IncidentFacts | DigestFacts | MissedFacts | SentAudit | None:
    if item.kind.is_of_incident:
        return of_incident(item, state, settings)
    if item.kind is NoticeKind.DIGEST:
        return of_digest(item, state, settings)
    if item.kind is NoticeKind.MISSED:
        return of_missed(item, state, settings)
    # The ledger keeps only the latest audit.
    if item.kind is NoticeKind.AUDIT and state.audit and state.audit.at_wall == item.notice.at_wall:
        return state.audit
    return None


def is_large(item: Notification, state: State, settings: Settings) -> bool:
    """True if the message may name more than LARGE members, dependents and other alerts of its group."""
    subjects = [member.service for member in outbox.with_members(state, [item])]
    group = indexes.of_group(state, item.notice.group, item.channel) if item.notice.group else ()
    return len(subjects) + len(group) + len(causes.dependents_of(settings, *subjects)) > LARGE


def absent_peers(state: State, settings: Settings) -> frozenset[str]:
    """The peers that may not answer a link."""
    return frozenset(peer for peer in settings.cluster.peer_names if _is_absent(peer, state, settings))


def _is_absent(peer: str, state: State, settings: Settings) -> bool:
    row = state.row(peer)
    incident = state.open_incident(PEER_PREFIX + peer)
    is_stopping = bool(row.leaving_until_wall)
    is_gone = bool(row.session and not row.boot_id)
    is_removed = bool(state.members and peer not in state.members)
    is_down = incident is not None and incident.level is Level.DOWN
    fails_own_probe = state.row(settings.me).vote(PEER_PREFIX + peer).opinion is Opinion.DOWN
    return is_stopping or is_gone or is_removed or is_down or fails_own_probe


# What has been sent before


class DeliveryFacts(Struct, frozen=True, kw_only=True):
    """How this attempt relates to other messages."""

    is_repeat: bool
    confirms: dict[str, float]
    """By subject, when the channel got the unconfirmed alert that this message confirms."""
    thread: str
    """The mail thread or the page; "" unless the notification is about one incident."""
    opened: Opened | None
    is_recovery_without_alert: bool
    """True if none of the incident's alerts is known to have arrived."""
    members_without_alert: tuple[str, ...]
    """The services for which the same holds in a digest."""
    others_on_page: tuple[str, ...] | None
    """The other services on a shared extra page; None if the message alerts on no such page."""
    part_count: int
    """The number of stored members of a digest or summary, and else 1."""
    sent_by_fallback: tuple[str, ...]
    """For each of these parts that a fallback has delivered, the name of that channel."""


def _replaces_uncertain_alert(item: Notification, state: State) -> bool:
    """True if it has an alert after a mute that has stopped an earlier one, which may have arrived."""
    parts = stored_members(item, state) if item.kind is NoticeKind.DIGEST else [item]
    lanes = {part.about: part.lane for part in parts if part.kind is NoticeKind.FIRING}
    earlier = indexes.of_incidents(state, {number for number, _ in lanes})
    standing = (one for one in earlier if one.lane == lanes.get(one.about) and not one.is_retracted)
    messages = (outbox.message_of(state, one) for one in standing)
    return any(one.stage is Stage.SUPERSEDED and one.arrival is Arrival.MAYBE for one in messages)


def _delivery(
    item: Notification, state: State, settings: Settings, notified: Notified, *, is_repeat: bool
) -> DeliveryFacts:
    members = stored_members(item, state)
    parts = members if item.kind in (NoticeKind.DIGEST, NoticeKind.MISSED) else [item]
    return DeliveryFacts(
        is_repeat=is_repeat,
        confirms=_confirmed(parts, state, notified),
        thread=thread_of(item, state, settings) if item.kind.is_of_incident else "",
        opened=opened(item, state),
        is_recovery_without_alert=bool(_without_alert([item], state)),
        members_without_alert=_without_alert(members, state),
        others_on_page=_others_on_page(item, state),
        part_count=len(parts),
        sent_by_fallback=tuple(outbox.fallbacks_that_delivered(state, parts)),
    )


def _confirmed(parts: Iterable[Notification], state: State, notified: Notified) -> dict[str, float]:
    """Only the alert of an outage that still lasts confirms one. A warning does not."""
    return {
        part.service: notified[part.service, part.channel]
        for part in parts
        if (part.service, part.channel) in notified and part.kind.is_alert
        if is_outage(part.service, part.notice.level) and outbox.is_problem_open(state, part)
    }


def thread_of(item: Notification, state: State, settings: Settings) -> str:
    """The mail thread or page of a notification about one incident."""
    if settings.traits(item.channel).has_pages:
        return Pages(state).key(item)
    return outbox.incident_key(state, item.incident)


def opened(item: Notification, state: State) -> Opened | None:
    """The first delivered message about the same incident in the same channel. Digests do not count."""
    if not item.incident or not item.kind.is_of_incident:
        return None
    return first_delivered(item.incident, item.channel, state, item)


def first_delivered(
    number: int, channel: str, state: State, before: Notification | None = None
) -> Opened | None:
    """The first message about the incident that the channel has given a receipt for.

    One about an outage that has ended counts only for the message of that end.
    """
    incident = state.incidents.get(number)
    earlier = (
        other
        for other in indexes.of_incidents(state, (number,))
        if other.channel == channel and other.order < (before.order if before else math.inf)
        if not other.kind.is_end and other.stage is Stage.DELIVERED and other.receipt
        if not (incident and outbox.has_outage_ended(incident, other))
        or (before and before.about == other.about)
    )
    first = min(earlier, key=lambda other: other.order, default=None)
    return Opened(delivery_id=first.id, receipt=first.receipt) if first else None


def stored_members(item: Notification, state: State) -> list[Notification]:
    """The members of a digest or summary that the ledger has not pruned."""
    return [state.notifications[name] for name in item.members if name in state.notifications]


def _without_alert(parts: Iterable[Notification], state: State) -> tuple[str, ...]:
    """The services that recover in `parts` although none of their alerts is known to have arrived."""
    recoveries = {part.about: part for part in parts if part.kind.is_end}
    alerted = set()
    arrived = set()
    for item in indexes.of_incidents(state, {number for number, _ in recoveries}):
        if item.kind.is_end or item.about not in recoveries or item.lane != recoveries[item.about].lane:
            continue
        alerted.add(item.about)
        if outbox.is_delivered(state, item):
            arrived.add(item.about)
    lost = alerted - arrived
    return tuple(recovery.service for about, recovery in recoveries.items() if about in lost)


def _others_on_page(item: Notification, state: State) -> tuple[str, ...] | None:
    key = outbox.extra_page_of(state, item)
    if item.kind.is_end or not is_shared(key):
        return None
    on_page = outbox.with_members(state, indexes.with_page(state, key))
    firing = {
        part.service
        for part in on_page
        if outbox.is_problem_open(state, part) and outbox.is_standing_alert(state, part)
    }
    own = {part.service for part in outbox.with_members(state, [item])}
    return tuple(sorted(firing - own))


# One incident


class RootCause(Struct, frozen=True):
    """A failing dependency that explains an outage, and its open incident."""

    subject: str
    incident: Incident | None


class StillMuted(Struct, frozen=True):
    """A silence or maintenance that goes on after a recovery. `only` is the status, if it spares another."""

    why: Muted
    only: Level | None = None


class IncidentFacts(Struct, frozen=True, kw_only=True):
    """An alert or a recovery of one incident. A recovery leaves the fields from `root_causes` on empty."""

    item: Notification
    incident: Incident | None
    """None if the ledger has pruned it."""
    is_alone: bool
    """True if a peer without a majority sends it, which can neither see nor take acknowledgements."""
    affected: causes.AffectedServices
    """All dependents. Only the channel limits how many are named."""
    is_drill_confirmed: bool
    certificate: ExpiringCertificate | None = None
    still_muted: StillMuted | None = None
    root_causes: tuple[RootCause, ...] = ()
    need_warnings: tuple[RecentWarning, ...] = ()
    grouped: tuple[str, ...] = ()
    """The subjects whose incidents are grouped under this one."""
    lost_redundancy: risk.Threat | None = None
    """If the service has lost its replicas, what its own failure would take down."""
    next_failures: tuple[risk.Threat, ...] = ()
    """The parts that this failure has made single points of failure."""
    previous: Incident | None = None
    """For the first alert, the subject's previous incident."""
    channel_trouble: str = ""
    """For the incident of a channel, its latest error."""
    undelivered: tuple[Notification, ...] = ()
    """For the incident of a channel, the alerts that it has not delivered."""
    advice: str = ""


def of_incident(
    item: Notification, state: State, settings: Settings, *, is_alone: bool = False
) -> IncidentFacts:
    """The facts of a notification about one incident."""
    subject = item.service
    incident = state.incidents.get(item.incident)
    facts = IncidentFacts(
        item=item,
        incident=incident,
        is_alone=is_alone,
        affected=causes.impact(state, settings, subject, limit=len(settings.services)),
        is_drill_confirmed=is_drill_confirmed(subject, state),
        certificate=(state.certificates or {}).get(subject),
    )
    if item.kind.is_end:
        return replace(
            facts,
            still_muted=_still_muted(
                item, incident, Silences(state, settings, item.notice.at_wall), settings
            ),
        )
    is_first_problem = incident and not (incident.course and (incident.course.ended or incident.warning_ack))
    if incident and incident.outage_number and _is_later_warning(item, incident):
        facts = replace(facts, incident=replace(incident, ack=None))  # that is the outage's
    elif item.kind is NoticeKind.FIRING and incident and is_first_problem:
        facts = replace(facts, previous=_previous_incident(incident, state))
    return replace(
        facts,
        root_causes=_root_causes(item, _current_causes(state, settings), state),
        need_warnings=recent_warnings.of_needs([subject], state, settings, item.notice.at_wall),
        grouped=_grouped_under(item.incident, state),
        lost_redundancy=_lost_redundancy(item, state, settings),
        next_failures=_next_failures(item, state, settings),
        channel_trouble=_trouble_of_channel(subject, state),
        undelivered=_undelivered_by(subject, state),
        advice=route53.advice(finding_of(item.notice.evidence)) or chaos.advice(subject, state),
    )


def _still_muted(
    end: Notification, incident: Incident | None, silences: Silences, settings: Settings
) -> StillMuted | None:
    """What would mute an outage of the subject, or else the milder failure that the incident has had."""
    if not end.kind.is_end or incident is None or Ending.of(end.notice.meaning.close_cause) is Ending.CLOSED:
        return None
    if is_certificate(end.service):  # it cannot fail again
        return None
    if incident.alert:
        why = silences.matching(incident)
        return StillMuted(why) if why else None

    def muted(level: Level) -> Muted | None:
        failing = replace(incident, level=level, severity=severity(end.service, level, settings))
        return silences.matching(replace(failing, course=UNSET))  # or its problem would decide

    had = (incident.course.warning if incident.course else None) or incident
    milder = Level.PARTIAL if had.level is Level.PARTIAL else Level.DEGRADED
    of_milder = muted(milder)
    if of_outage := muted(Level.DOWN):
        return StillMuted(of_outage, None if of_milder else Level.DOWN)
    return StillMuted(of_milder, milder) if of_milder and had.level is milder else None


def is_drill_confirmed(subject: str, state: State) -> bool:
    """True if the subject is the latest fire drill, and somebody has acknowledged that."""
    return subject == DRILL_PREFIX + state.drill.channel and state.drill.arrived_wall > 0


def _current_causes(state: State, settings: Settings) -> causes.Causes:
    incidents_of_dependencies = filter(None, map(state.open_incident, settings.graph.dependents))
    return causes.Causes(settings.graph, causes.failing(incidents_of_dependencies))


def _root_causes(item: Notification, current: causes.Causes, state: State) -> tuple[RootCause, ...]:
    roots = current.roots(item.service, item.notice.level)
    return tuple(RootCause(root, state.open_incident(root)) for root in roots[:_ROOT_CAUSES_MAX])


def _grouped_under(number: int, state: State) -> tuple[str, ...]:
    return tuple(
        other.service
        for other in state.incidents.values()
        if other.is_open and other.muted is not None and other.muted.is_grouped and other.muted.root == number
    )


def _lost_redundancy(item: Notification, state: State, settings: Settings) -> risk.Threat | None:
    if item.service not in settings.services or not redundancy.is_lost(finding_of(item.notice.evidence)):
        return None
    return risk.risk_of(state, settings).threat_of(item.service)


def _next_failures(item: Notification, state: State, settings: Settings) -> tuple[risk.Threat, ...]:
    if item.service not in settings.services or not risk.has_map(settings):
        return ()
    current = risk.risk_of(state, settings)
    if risk.has_no_spare(finding_of(item.notice.evidence)):
        return (current.threat_of(item.service),)
    return tuple(current.exposed_by(item.service)[:_NEXT_FAILURES_MAX])


def _previous_incident(incident: Incident, state: State) -> Incident | None:
    earlier = [
        other
        for other in state.incidents.values()
        if other.service == incident.service and not other.is_open and _is_earlier(other, incident)
    ]
    # An incident without a number began after the ledger was last written.
    return max(earlier, key=lambda other: (not other.number, other.number), default=None)


def _is_earlier(one: Incident, other: Incident) -> bool:
    if one.number and other.number:
        return one.number < other.number
    return one.opened_wall < other.opened_wall


def _trouble_of_channel(subject: str, state: State) -> str:
    """A service may have the name of a channel, and must not be given its error."""
    if not subject.startswith(CHANNEL_PREFIX):
        return ""
    row = state.channels.get(subject.removeprefix(CHANNEL_PREFIX))
    return row.trouble if row else ""


def _undelivered_by(subject: str, state: State) -> tuple[Notification, ...]:
    if not subject.startswith(CHANNEL_PREFIX):
        return ()
    channel = subject.removeprefix(CHANNEL_PREFIX)
    return tuple(item for item in delivery.undelivered(state) if item.channel == channel)


# Many incidents


class MemberFacts(Struct, frozen=True, kw_only=True):
    """One of several incidents in a message. The fields that IncidentFacts has too mean the same."""

    item: Notification
    """The latest notification in the message about that incident, or an outage of it that has ended."""
    incident: Incident | None
    alert: Alert | None
    """The latest copy of the Prometheus alert that opened the incident."""
    root_causes: tuple[RootCause, ...]
    lost_redundancy: risk.Threat | None
    has_open_incident: bool
    """True if the subject is failing now, perhaps with a later incident."""
    eased: Problem | None = None
    """The item's outage, if that has ended and has left a warning."""
    still_muted: StillMuted | None = None


def _members(items: Iterable[Notification], state: State, settings: Settings) -> tuple[MemberFacts, ...]:
    latest = {outbox.list_line_of(state, item): item for item in sorted(items, key=lambda item: item.order)}
    current = _current_causes(state, settings)
    silences = Silences(state, settings, max((item.notice.at_wall for item in latest.values()), default=0.0))
    members = []
    for item in latest.values():
        incident = state.incidents.get(item.incident)
        member = MemberFacts(
            item=item,
            incident=incident,
            alert=state.alert_of(incident) if incident else None,
            root_causes=_root_causes(item, current, state),
            lost_redundancy=_lost_redundancy(item, state, settings),
            has_open_incident=state.open_incident(item.service) is not None,
            eased=outbox.ended_outage_of(incident, item) if incident else None,
            still_muted=_still_muted(item, incident, silences, settings),
        )
        members.append(member)
    return tuple(members)


class DigestFacts(Struct, frozen=True, kw_only=True):
    """A digest. Its members are in the order in which they were queued."""

    item: Notification
    members: tuple[MemberFacts, ...]
    is_alone: bool
    """As in IncidentFacts."""
    need_warnings: tuple[RecentWarning, ...]
    """Those of the needs of any member."""
    failing: frozenset[str]
    """All subjects that have an open incident, from which the dependents of any member follow."""
    absent_peers: frozenset[str]
    marks: Mapping[int, str]
    """For each member's incident, the `mark` of Facts."""
    threads: Mapping[int, str]
    """For each member's incident, the key of its own mail thread and page."""
    alerted_singly: frozenset[int]
    """The recovered incidents that have had an alert outside any digest."""


def of_digest(item: Notification, state: State, settings: Settings, *, is_alone: bool = False) -> DigestFacts:
    """The facts of a digest, for the members that are still stored and not retracted."""
    # Each member's notifications are looked up, and the copy of the state for an edit has no index.
    state = indexes.indexed(state)
    members = _members(outbox.listed_members(state, item), state, settings)
    numbers = [member.item.incident for member in members]
    subjects = [member.item.service for member in members]
    return DigestFacts(
        item=item,
        members=members,
        is_alone=is_alone,
        need_warnings=recent_warnings.of_needs(subjects, state, settings, item.notice.at_wall),
        failing=frozenset(causes.failing(state.incidents.values())),
        absent_peers=absent_peers(state, settings),
        marks={number: outbox.ledger_mark_of(state, number) for number in numbers},
        threads={number: outbox.incident_key(state, number) for number in numbers},
        alerted_singly=alerted_singly([member.item for member in members], state),
    )


def alerted_singly(members: Iterable[Notification], state: State) -> frozenset[int]:
    """The incidents that recover in a digest, and have had an alert outside any digest."""
    recovered = {member.incident for member in members if member.kind is NoticeKind.RESOLVED}
    related = indexes.of_incidents(state, recovered)
    return frozenset(item.incident for item in related if item.kind.is_alert and not item.digest)


class MissedFacts(Struct, frozen=True, kw_only=True):
    """A summary of outages that ended before their alerts were sent. Every member has its incident."""

    item: Notification
    members: tuple[MemberFacts, ...]


def of_missed(item: Notification, state: State, settings: Settings) -> MissedFacts:
    """The facts of a summary of missed outages, for those that are still stored."""
    stored = [member for member in stored_members(item, state) if member.incident in state.incidents]
    return MissedFacts(item=item, members=_members(stored, state, settings))


# The group of a route


class GroupFacts(Struct, frozen=True, kw_only=True):
    """The group that a message is in, if its route has `group_by`."""

    key: str
    incident: Incident | None
    """An incident of the message, whose labels name the group."""
    others: tuple[MemberFacts, ...]
    """The alerts of the group that still fire, and are not in the message itself."""


def of_group(
    key: str, number: int, others: Sequence[Notification], state: State, settings: Settings
) -> GroupFacts:
    """The facts of the group in which incident `number` and the `others` are."""
    return GroupFacts(key=key, incident=state.incidents.get(number), others=_members(others, state, settings))


def _rest_of_group(
    item: Notification, members: Collection[MemberFacts], state: State, settings: Settings, silences: Silences
) -> GroupFacts:
    key = item.notice.group or ""
    own = {item.incident, *(member.item.incident for member in members)}
    firing = groups.still_firing(state, key, item.channel, silences)
    others = [other for other in firing if other.incident not in own]
    return of_group(key, max(own), others, state, settings)


class AlertGroupFacts(Struct, frozen=True, kw_only=True):
    """The incidents of a message, and those that still fire in its group. `key` is "" without a group."""

    key: str
    incidents: tuple[tuple[Incident, Alert | None], ...]
    """The incidents, oldest first, each with the latest copy of its Prometheus alert."""
    eased: tuple[tuple[Incident, Problem], ...] = ()
    """The outages in the message that have ended, and have left a warning."""
    warned: tuple[Incident, ...] = ()
    """The incidents with an outage whose warning is an alert of its own in the message."""


def _alert_group(item: Notification, state: State, silences: Silences) -> AlertGroupFacts | None:
    parts = list(outbox.listed_members(state, item)) or stored_members(item, state) or [item]
    key = groups.shared_by(parts)
    if key:
        parts += groups.still_firing(state, key, item.channel, silences)
    if item.kind is NoticeKind.MISSED:
        parts += _present_alerts({part.service for part in parts}, item.channel, state)
    numbers = {part.incident for part in parts} & state.incidents.keys()
    if not numbers:
        return None
    with_both = {number for number in numbers if _has_outage_and_warning(state.incidents[number])}
    parts += _of_both_problems(with_both, key, item.channel, state)
    later = {
        part.id: part.incident
        for part in parts
        if part.incident in with_both and _is_later_warning(part, state.incidents[part.incident])
    }
    eased = [
        (incident, outage)
        for part in sorted(parts, key=lambda part: part.order)
        if (incident := state.incidents.get(part.incident))
        and (outage := outbox.ended_outage_of(incident, part))
    ]
    # Nothing would resolve a warning that has no alert on the channel, as when it is muted.
    remaining = {incident.number for incident, _ in eased}
    unalerted = remaining - _alerted(item.channel, remaining, state)
    shown = (numbers - unalerted) & {part.incident for part in parts if part.id not in later}
    incidents = (state.incidents[number] for number in sorted(shown))
    return AlertGroupFacts(
        key=key,
        incidents=tuple((incident, state.alert_of(incident)) for incident in incidents),
        eased=tuple(eased),
        warned=tuple(state.incidents[number] for number in sorted(set(later.values()))),
    )


def _present_alerts(subjects: set[str], channel: str, state: State) -> list[Notification]:
    """The channel's open alerts about the subjects. An earlier outage has the same fingerprint."""
    numbers = {incident.number for incident in filter(None, map(state.open_incident, subjects))}
    sent = (item for item in indexes.of_incidents(state, numbers) if item.channel == channel)
    return [
        item for item in sent if outbox.may_be_delivered(state, item) and outbox.is_problem_open(state, item)
    ]


def _has_outage_and_warning(incident: Incident) -> bool:
    return bool(incident.course and incident.course.outage and incident.course.warning)


def _of_both_problems(numbers: set[int], key: str, channel: str, state: State) -> Iterator[Notification]:
    """The sent alerts that a message stands for too: those of its group, and those that a recovery ends."""
    for item in indexes.of_incidents(state, numbers):
        if item.channel == channel and outbox.may_be_delivered(state, item):
            is_of_group = bool(key) and item.notice.group == key and outbox.is_problem_open(state, item)
            incident = state.incidents[item.incident]
            if is_of_group or not (incident.is_open or outbox.has_outage_ended(incident, item)):
                yield item


def _is_later_warning(item: Notification, incident: Incident) -> bool:
    """True for the alert of a warning that is not replaced by an outage, because one has begun before."""
    course = incident.course
    if not (course and course.warning and item.kind.is_alert) or item.outage_number:
        return False
    return bool(course.ended or (course.outage and course.outage.since_wall <= item.notice.at_wall))


def has_later_warning(incident: Incident, channel: str, state: State) -> bool:
    """True if the channel may have the incident's warning firing as another alert than its outages."""
    items = (item for item in indexes.of_incidents(state, (incident.number,)) if item.channel == channel)
    return any(
        _is_later_warning(item, incident) and (incident.is_open or item.is_retracted) for item in items
    )


def _alerted(channel: str, numbers: set[int], state: State) -> set[int]:
    """Those of the incidents that have an alert on the channel about more than an outage that has ended."""
    return {
        item.incident
        for item in indexes.of_incidents(state, numbers)
        if item.channel == channel and outbox.is_standing_alert(state, item)
        if not outbox.has_outage_ended(state.incidents[item.incident], item)
    }
