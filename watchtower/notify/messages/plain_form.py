"""The plain form of a message, which is sent when the full one cannot be made or is refused for its content.

It says what happened to which subject, in ASCII, without any text from a probe, a post or a person. It keeps
the fields that link it to other messages: the delivery id, kind, tone, thread and on-call key. Nothing in
this module may raise.

It reads the ledger by itself, and as little of it as it can, because gathering the facts may be what failed.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator
from typing import Final

from msgspec.structs import replace

from watchtower.core.alerting.incidents import Ending, ending_of
from watchtower.core.formatting import listed, plural, to_datetime
from watchtower.core.ledger import outbox
from watchtower.core.ledger.statuspage import post_of
from watchtower.core.model import DRILL_PREFIX, Arrival, Level, NoticeKind, Notification, Severity, State
from watchtower.core.records.prometheus import alert_title, is_posted
from watchtower.core.records.statuspage import PostStatus
from watchtower.core.settings import CLUSTER_SUBJECT, Settings
from watchtower.core.status import Content, Outgoing
from watchtower.notify.message import (
    MARK,
    NOTICE,
    OTHER_PEERS_NOTE,
    OUTAGE_ENDED,
    SUBJECT_MAX,
    UNSEEN_ACKS,
    Link,
    LinkKind,
    Member,
    Message,
    Tone,
    delivery_mark,
)
from watchtower.notify.messages.digests import pages_to_close
from watchtower.notify.messages.facts import alerted_singly, is_drill_confirmed, opened, thread_of
from watchtower.notify.messages.quorum_loss_body import MEMBERS_MAX
from watchtower.notify.messages.wording import TONES

SUMMARY: Final = "The full text of this message could not be sent."
REPEAT_NOTE: Final = "This may be a repeat."
_NAMED_MAX: Final = 5
_UNSAFE: Final = re.compile(r"[^A-Za-z0-9 ,/_-]+")
"""Dots and colons are removed, so that no name can become a link."""
_OWN_LINKS: Final = (LinkKind.STATUS, LinkKind.STATUS_PAGE, LinkKind.INCIDENTS)
_POST_TONES: Final = {PostStatus.RESOLVED: Tone.SUCCESS, PostStatus.NOTICE: Tone.INFO}
_INFORMATIVE: Final = (NoticeKind.TEST, NoticeKind.MISSED, NoticeKind.AUDIT, NoticeKind.REVISION)


def of_message(message: Message) -> Message:
    """`message` without its texts."""
    names = [_name(subject) for subject in _subjects(message)]
    title = listed(names, _NAMED_MAX) or _safe(_topic(message))
    mark = MARK if message.is_unconfirmed else ""
    tail = f"{mark} - {_safe(message.cluster)}"
    summary = f"{SUMMARY} {message.caveat}".rstrip()
    if len(names) > _NAMED_MAX:
        summary = f"{plural(len(names), 'subject')}. {summary}"
    return replace(
        message,
        subject=f"[{_safe(message.state)}] {title}"[: SUBJECT_MAX - len(tail)] + tail,
        summary=summary,
        outline=None,
        facts=(),
        groups=(),
        members=tuple(_member(one) for one in message.members),
        evidence=(),
        notes=tuple(_notes(message)),
        links=tuple(link for link in message.links if _is_own(link)),
        alert=None,
        # A search of a Slack channel finds an earlier copy by this id.
        footer=f"{delivery_mark(message.delivery_id)} | plain form",
        body="",
        page=None,
        service=_ascii(message.service),
        title=title,
        reason="",
        since_wall=_time(message.since_wall),
        at_wall=_time(message.at_wall),
        timezone="UTC",
    )


def _notes(message: Message) -> Iterator[str]:
    if message.is_repeat:
        yield REPEAT_NOTE
    if OTHER_PEERS_NOTE in message.notes:
        yield OTHER_PEERS_NOTE


def _subjects(message: Message) -> list[str]:
    if message.service:
        return [message.service]
    # A digest that also contains recoveries is named after the failing services.
    return [member.service for member in message.members if message.is_resolved or not member.has_ended]


def _topic(message: Message) -> str:
    """What a message without subjects is about."""
    if message.kind == NOTICE:
        return message.title
    return "status update" if message.kind == NoticeKind.POST else message.kind


def _is_own(link: Link) -> bool:
    """True for a link to watchtower itself that is worth keeping."""
    return (link.kind.acknowledges or link.kind in _OWN_LINKS) and link.url.isascii()


def of_notification(item: Notification, state: State, settings: Settings, *, may_repeat: bool) -> Message:
    """The plain form of a notification, for use when `render` fails."""
    notice = item.notice
    has_findings = False
    if item.kind is NoticeKind.AUDIT and state.audit:
        has_findings = bool(state.audit.lists.findings.lines or state.audit.lists.inferences.lines)
    message = Message(
        state=item.kind.upper(),
        tone=Tone.INFO if item.kind in _INFORMATIVE and not has_findings else Tone.WARNING,
        subject="",
        summary="",
        delivery_id=item.id,
        attempt=item.attempt,
        is_repeat=may_repeat and item.arrival is not Arrival.NO,
        kind=item.kind.value,
        severity=(Severity.INFO if item.kind is NoticeKind.EASED else notice.severity).value,
        at_wall=notice.at_wall,
        root=f"{item.kind}-{item.id}",
    )
    if item.kind is NoticeKind.POST or settings.is_public(item.channel):
        return of_message(_as_post(message, item, state, settings))
    message = replace(
        message,
        cluster=settings.cluster.name,
        peer=settings.me,
        incident=item.incident,
        level=notice.level.value,
        since_wall=notice.since_wall,
        is_broadcast=notice.severity is Severity.CRITICAL,
    )
    if item.kind is NoticeKind.DIGEST:
        message = _as_digest(message, item, state)
    elif item.kind.is_of_incident:
        message = replace(_as_incident(message, item, state), root=thread_of(item, state, settings))
    elif item.kind is NoticeKind.MISSED:
        members = filter(None, map(state.notifications.get, item.members))
        message = replace(
            message, members=tuple(replace(_as_member(one, state), kind=item.kind.value) for one in members)
        )
    elif item.kind is NoticeKind.REVISION:
        message = replace(message, ended=(message.root,))
    return of_message(message)


def of_outgoing(outgoing: Outgoing, settings: Settings, at_wall: float, *, may_repeat: bool) -> Message:
    """The plain form of a message without a majority, for use when `quorum_loss.describe` fails."""
    message = Message(
        state=NOTICE.upper(),
        tone=Tone.WARNING,
        subject="",
        summary="",
        delivery_id=outgoing.id,
        is_repeat=may_repeat,
        cluster=settings.cluster.name,
        peer=settings.me,
        kind=NOTICE,
        title=f"peer {settings.me} has no majority",
        notes=(OTHER_PEERS_NOTE,),
        at_wall=at_wall,
        root=outgoing.alerts[0].thread,
    )
    if outgoing.content is Content.NO_MAJORITY:
        return of_message(message)
    message = replace(
        message,
        is_unconfirmed=not outgoing.is_confirmed,
        caveat=UNSEEN_ACKS if outgoing.is_escalation else "",
    )
    return of_message(_as_unconfirmed(message, outgoing, settings))


def _as_unconfirmed(message: Message, outgoing: Outgoing, settings: Settings) -> Message:
    """Add the state and the members of an alert, a recovery or a summary without a majority."""
    taken_over = set(outgoing.goes_on)
    subjects = [subject for subject in outgoing.subjects if subject not in taken_over]
    severities = _severities(subjects, outgoing, settings)
    if outgoing.content is Content.MISSED:
        return replace(
            message,
            state="MISSED",
            tone=Tone.INFO,
            severity=Severity.INFO.value,
            level=Level.UP.value,
            members=_unconfirmed_members(subjects, NoticeKind.MISSED, Level.UP, severities),
        )
    # The title is shown only if no member is left to be named.
    message = replace(message, title="a confirmed alert has taken over")
    if outgoing.content in (Content.DOWN, Content.FEED):
        worst = next(
            (severity for severity in Severity if severity in severities.values()), Severity.CRITICAL
        )
        return replace(
            message,
            state="DOWN",
            tone=Tone.FAILURE,
            severity=worst.value,
            level=Level.DOWN.value,
            members=_unconfirmed_members(subjects, NoticeKind.FIRING, Level.DOWN, severities),
        )
    return replace(
        message,
        state=_state_of_end(subjects, outgoing, severities),
        tone=Tone.SUCCESS,
        level=Level.UP.value,
        members=_unconfirmed_members(subjects, NoticeKind.RESOLVED, Level.UP, severities),
    )


def _severities(subjects: list[str], outgoing: Outgoing, settings: Settings) -> dict[str, str]:
    """The severity of each configured service and each posted alert."""
    services = settings.services
    of_services = {subject: services[subject].severity.value for subject in subjects if subject in services}
    of_alerts = {
        incident.service: incident.severity.value for incident in outgoing.incidents if incident.alert
    }
    return of_services | of_alerts


def _state_of_end(subjects: list[str], outgoing: Outgoing, monitored: Container[str]) -> str:
    if not all(alert.is_resolved for alert in outgoing.posted.values()):
        return "EXPIRED"
    are_monitored = all(subject in monitored or subject == CLUSTER_SUBJECT for subject in subjects)
    return "RECOVERED" if subjects and are_monitored else "CLOSED"


def _unconfirmed_members(
    subjects: list[str], kind: NoticeKind, level: Level, severities: dict[str, str]
) -> tuple[Member, ...]:
    return tuple(
        Member(
            incident=0, service=name, kind=kind.value, level=level.value, severity=severities.get(name, "")
        )
        for name in subjects[:MEMBERS_MAX]
    )


def _as_incident(message: Message, item: Notification, state: State) -> Message:
    word, tone = _word_and_tone(item, state)
    return replace(message, state=word, tone=tone, service=item.service, opened=opened(item, state))


def _word_and_tone(item: Notification, state: State) -> tuple[str, Tone]:
    if item.service.startswith(DRILL_PREFIX):
        if item.kind is not NoticeKind.RESOLVED:
            return "DRILL", Tone.INFO
        return "DRILL", Tone.SUCCESS if is_drill_confirmed(item.service, state) else Tone.WARNING
    if item.kind is NoticeKind.RESOLVED:
        return Ending.of(item.notice.meaning.close_cause).upper(), Tone.SUCCESS
    special = {NoticeKind.FLAPPING: ("FLAPPING", Tone.WARNING), NoticeKind.EASED: (OUTAGE_ENDED, Tone.INFO)}
    return special.get(item.kind) or (item.notice.level.upper(), TONES[item.notice.level])


def _as_digest(message: Message, item: Notification, state: State) -> Message:
    parts = sorted(outbox.listed_members(state, item), key=lambda part: part.order)
    latest = {outbox.list_line_of(state, part): _as_member(part, state) for part in parts}
    failing = [member for member in latest.values() if not member.has_ended]
    recovered = pages_to_close(parts, alerted_singly(parts, state))
    ended_keys = [outbox.incident_key(state, number) for number in recovered]
    if failing:
        own_thread = outbox.incident_key(state, failing[0].incident)
        tone = Tone.FAILURE if any(member.level == Level.DOWN for member in failing) else Tone.WARNING
    else:
        own_thread = ended_keys[0] if ended_keys else message.root
        tone = (
            Tone.INFO if any(member.kind == NoticeKind.EASED for member in latest.values()) else Tone.SUCCESS
        )
    return replace(
        message,
        tone=tone,
        members=tuple(latest.values()),
        root=item.notice.page or own_thread,
        ended=tuple(key for key in ended_keys if key != own_thread),
    )


def _as_member(item: Notification, state: State) -> Member:
    incident = state.incidents.get(item.incident)
    if incident and outbox.has_outage_ended(incident, item):
        level = item.notice.level if item.kind.is_end else Level.DEGRADED
        return Member(
            incident=item.incident,
            service=item.service,
            kind=NoticeKind.EASED.value,
            level=level.value,
            state=OUTAGE_ENDED,
            severity=Severity.INFO.value,
        )
    ending = ending_of(incident) if incident else None
    ending = Ending.of(item.notice.meaning.close_cause) if item.kind is NoticeKind.RESOLVED else ending
    return Member(
        incident=item.incident,
        service=item.service,
        kind=(NoticeKind.RESOLVED if ending else item.kind).value,
        level=(Level.UP if ending else item.notice.level).value,
        state=ending.upper() if ending else "",
        severity=item.notice.severity.value,
    )


def _as_post(message: Message, item: Notification, state: State, settings: Settings) -> Message:
    """The plain form of a post. Customers read it, so it names the page but no cluster or peer."""
    post = post_of(state, item)
    titles = (one.title for one in settings.status_pages.values() if item.channel in one.notify)
    message = replace(message, sender_name=next(titles, "Status"))
    if post is None:
        page = next((one.name for one in settings.status_pages.values() if item.channel in one.notify), "")
        return replace(message, tone=Tone.INFO, cluster=page, root=f"post-{item.id}")
    tone = _POST_TONES.get(post.status, Tone.WARNING)
    root = f"post-{post.incident}"
    return replace(message, state=post.status.upper(), tone=tone, cluster=post.page, root=root)


def _member(member: Member) -> Member:
    """A copy with only the fields that watchtower itself writes."""
    return Member(
        incident=member.incident,
        service=_ascii(member.service),
        kind=member.kind,
        level=member.level,
        severity=member.severity,
        state=member.state,
    )


def _name(subject: str) -> str:
    return _safe(alert_title(subject) if is_posted(subject) else subject)


def _safe(text: str) -> str:
    return " ".join(_UNSAFE.sub(" ", text[:SUBJECT_MAX]).split())[:60]


def _ascii(text: str) -> str:
    return re.sub(r"[^ -~]", "?", text)


def _time(wall: float) -> float:
    """`wall`, or 0 (meaning "not set") if it is outside the range of the calendar."""
    return wall if to_datetime(wall) else 0.0
