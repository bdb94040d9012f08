"""The body of a message without a majority: the ordinary one, from incidents.py and digests.py.

Their facts are gathered for a notification, so each incident gets one, in a copy of the state that is never
stored. The numbers that connect the two are only keys. The ledger may give them to other incidents, so no
text, link or field of the result has them.
"""

from __future__ import annotations

from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core.alerting.context import with_problem
from watchtower.core.meanings import PLAIN, VOTE_COUNT
from watchtower.core.model import (
    Evidence,
    Incident,
    Level,
    Notice,
    NoticeKind,
    Notification,
    Opinion,
    Stage,
    State,
)
from watchtower.core.settings import CLUSTER_SUBJECT, Settings
from watchtower.core.status import Content, Outgoing
from watchtower.notify.message import LINE_MAX, Message, clean
from watchtower.notify.messages import digests, facts, incidents, wording

MEMBERS_MAX: Final = 1_000
"""A message describes this many incidents, and counts the others."""


def body_of(outgoing: Outgoing, settings: Settings, at_wall: float) -> Message:
    """The ordinary message about `outgoing.incidents`, of which there must be at least one."""
    needed = settings.graph.dependents
    ranked = sorted(outgoing.incidents, key=lambda one: (one.severity.rank, one.service not in needed))
    shown = ranked[:MEMBERS_MAX]
    keyed = _keyed([*shown, *outgoing.rest], outgoing.state)
    items = [_notification(key, one, outgoing, settings, at_wall) for key, one in keyed.items()]
    own = items[: len(shown)]
    rest = [replace(item, kind=NoticeKind.FIRING) for item in items[len(shown) :]]
    state = replace(
        outgoing.state,
        incidents=outgoing.state.incidents | keyed,
        notifications={item.id: item for item in own},
    )
    if outgoing.content is Content.MISSED:
        summary = _container(NoticeKind.MISSED, own, len(ranked))
        message = digests.missed(facts.of_missed(summary, state, settings), settings)
    elif len(own) > 1 or CLUSTER_SUBJECT in outgoing.subjects:
        digest = _container(NoticeKind.DIGEST, own, len(ranked))
        digest_facts = facts.of_digest(digest, state, settings, is_alone=True)
        message = _with_unlisted(digests.digest(digest_facts, settings), len(ranked) - len(own))
    else:
        message = _single(facts.of_incident(own[0], state, settings, is_alone=True), outgoing, settings)
    if outgoing.group and outgoing.content is not Content.MISSED:
        group = facts.of_group(outgoing.group, own[0].incident, rest, state, settings)
        message = digests.with_group(message, group, settings)
    return replace(
        message,
        severity=shown[0].severity.value,
        members=tuple(replace(member, incident=0) for member in message.members),
        root="",
        ended=(),
    )


def _keyed(described: list[Incident], state: State) -> dict[int, Incident]:
    """The incidents by key. An open one keeps its key in `state`, by which its dependents refer to it."""
    first_unused = max([state.last_incident, *state.incidents]) + 1
    keyed = {}
    for unused, incident in enumerate(described, first_unused):
        is_known = incident.is_open and state.open_incident(incident.service)
        key = state.service(incident.service).incident if is_known else unused
        keyed[key] = incident
    return keyed


def _single(about: facts.IncidentFacts, outgoing: Outgoing, settings: Settings) -> Message:
    item = about.item
    message = replace(
        incidents.describe(about, settings),
        links=wording.links(item.service, settings, absent=outgoing.obstacles.missing),
        service=clean(item.service, LINE_MAX),
        title=wording.name_of(item.service, settings),
        reason=clean(item.notice.reason, LINE_MAX),
    )
    return wording.with_alert(message, about.incident)


def _with_unlisted(digest: Message, count: int) -> Message:
    """Say that `count` further incidents are not in the digest."""
    if digest.outline is None or not count:
        return digest
    headline = f"{digest.outline.headline}, and {count} that are not listed"
    return replace(digest, summary=f"{headline}.", outline=replace(digest.outline, headline=headline))


def _container(kind: NoticeKind, members: list[Notification], count: int) -> Notification:
    """The digest or summary of `count` incidents, of which `members` are the first."""
    began = (member.notice.since_wall for member in members)
    notice = replace(
        members[0].notice,
        reason="",
        stored_meaning=PLAIN,
        since_wall=min(filter(None, began), default=0.0),
        step=count,
    )
    return replace(members[0], kind=kind, notice=notice, members=tuple(member.id for member in members))


def _notification(
    key: int, incident: Incident, outgoing: Outgoing, settings: Settings, at_wall: float
) -> Notification:
    kind = _kind(incident, outgoing)
    notice = Notice(
        level=incident.level,
        reason=incident.reason,
        stored_meaning=incident.stored_meaning,
        since_wall=incident.since_wall,
        at_wall=at_wall,
        evidence=incident.evidence,
        severity=incident.severity,
        group=outgoing.group or UNSET,
    )
    notice = with_problem(notice, incident.problem) if incident.since_wall else notice
    return Notification(
        id=str(key),
        order=0,
        incident=key,
        service=incident.service,
        kind=kind,
        channel=outgoing.channels[0],
        lane="",
        sender=settings.me,
        notice=_recovery(notice, incident, outgoing, settings) if kind.is_end else notice,
        stage=Stage.DIGESTED,
    )


def leaves_warning(incident: Incident) -> bool:
    """True for an outage that has ended while its service is degraded."""
    return not incident.is_open and bool(incident.timeline) and incident.timeline[-1].level is Level.DEGRADED


def _kind(incident: Incident, outgoing: Outgoing) -> NoticeKind:
    if outgoing.content is Content.RESOLVED and not incident.is_open:
        return NoticeKind.EASED if leaves_warning(incident) else NoticeKind.RESOLVED
    if outgoing.is_escalation:
        return NoticeKind.ESCALATION
    if incident.problem and incident.problem.has_rung:
        return NoticeKind.SETTLED
    was_milder = any(step.level in (Level.DEGRADED, Level.PARTIAL) for step in incident.timeline)
    return NoticeKind.WORSENED if was_milder and incident.level is Level.DOWN else NoticeKind.FIRING


def _recovery(alert: Notice, incident: Incident, outgoing: Outgoing, settings: Settings) -> Notice:
    end = incident.timeline[-1]
    notice = replace(
        alert,
        level=Level.UP,
        reason=end.reason,
        stored_meaning=end.meaning,
        at_wall=incident.closed_wall,
        evidence=(),
    )
    service = settings.services.get(incident.service)
    if leaves_warning(incident):
        peer = outgoing.seen_by.get(incident.service, settings.me)
        seen = Evidence(peer=peer, opinion=Opinion.DEGRADED, text=end.reason, stored_meaning=None)
        return replace(notice, level=Level.DEGRADED, evidence=(seen,))
    if service is None or outgoing.is_confirmed:
        return notice
    seen = Evidence(peer=outgoing.seen_by.get(service.name, settings.me), opinion=Opinion.UP)
    reason = f"1 of {len(service.voters)} peers see it up"
    return replace(notice, reason=reason, stored_meaning=VOTE_COUNT, evidence=(seen,))
