"""The plain form of a message, which is sent when the full one cannot be made or is refused for its content.

It says what happened to which subject, in ASCII, without any text from a probe, a post or a person. It keeps
the fields that link it to other messages: the delivery id, kind, tone, thread and on-call key. Nothing in
this module may raise.
"""

from __future__ import annotations

import re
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
from watchtower.notify.digests import ended_keys
from watchtower.notify.message import MARK, NOTICE, SUBJECT_MAX, UNSEEN_ACKS, Member, Message, Tone
from watchtower.notify.quorum_loss_body import MEMBERS_MAX
from watchtower.notify.render import opened, thread_of

SUMMARY: Final = "The full text of this message could not be sent."
REPEAT_NOTE: Final = "This may be a repeat."
_NAMED_MAX: Final = 5
_UNSAFE: Final = re.compile(r"[^A-Za-z0-9 ,/_-]+")
"""Dots and colons are removed, so that no name can become a link."""
_OWN_LINKS: Final = ("Acknowledge", "Status", "All incidents")
_TONES: Final = {Level.DOWN: Tone.FAILURE, Level.UP: Tone.SUCCESS}
_POST_TONES: Final = {PostStatus.RESOLVED: Tone.SUCCESS, PostStatus.NOTICE: Tone.INFO}
_INFORMATIVE: Final = (NoticeKind.TEST, NoticeKind.MISSED, NoticeKind.AUDIT, NoticeKind.REVISION)


def of_message(message: Message) -> Message:
    """`message` without its texts."""
    is_up = message.tone is Tone.SUCCESS
    is_one_peer = message.kind == NOTICE
    # A digest that also contains recoveries is named after the failing services.
    named = [one.service for one in message.members if is_up or one.kind != NoticeKind.RESOLVED]
    names = [_name(one) for one in ([message.service] if message.service else named)]
    about = "status update" if message.kind == NoticeKind.POST else message.kind
    what = listed(names, _NAMED_MAX) or _safe(message.title if is_one_peer else about)
    cluster, state = _safe(message.cluster), _safe(message.state)
    tail = f"{MARK * message.is_unconfirmed} - {cluster}"
    count = f"{plural(len(names), 'subject')}. " * (len(names) > _NAMED_MAX)
    return replace(
        message,
        subject=f"[{state}] {what}"[: SUBJECT_MAX - len(tail)] + tail,
        summary=f"{count}{SUMMARY} {message.caveat}".rstrip(),
        outline=None,
        facts=(),
        groups=(),
        members=tuple(_member(one) for one in message.members),
        evidence=(),
        notes=(REPEAT_NOTE,) * message.is_repeat,
        links=tuple(one for one in message.links if one.label.startswith(_OWN_LINKS) and one.url.isascii()),
        alert=None,
        # A search of a Slack channel finds an earlier copy by this id.
        footer=f"delivery {message.delivery_id} | plain form",
        body="",
        page=None,
        service=_ascii(message.service),
        title=what,
        reason="",
        since_wall=_time(message.since_wall),
        at_wall=_time(message.at_wall),
        timezone="UTC",
    )


def of_notification(item: Notification, state: State, settings: Settings, *, may_repeat: bool) -> Message:
    """The plain form of a notification, for use when `render` fails."""
    notice = item.notice
    has_findings = item.kind is NoticeKind.AUDIT and bool(state.audit and state.audit.lines)
    message = Message(
        state=item.kind.upper(),
        tone=Tone.INFO if item.kind in _INFORMATIVE and not has_findings else Tone.WARNING,
        subject="",
        summary="",
        delivery_id=item.id,
        attempt=item.attempt,
        is_repeat=may_repeat and item.arrival is not Arrival.NO,
        kind=item.kind.value,
        severity=notice.severity.value,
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
        is_repeat=may_repeat or outgoing.is_again,
        cluster=settings.cluster.name,
        peer=settings.me,
        kind=NOTICE,
        title=f"peer {settings.me} has no majority",
        at_wall=at_wall,
        root=outgoing.alerts[0].thread,
    )
    if outgoing.content is Content.NO_MAJORITY:
        return of_message(message)
    message = replace(
        message, is_unconfirmed=not outgoing.is_confirmed, caveat=UNSEEN_ACKS * outgoing.is_escalation
    )
    is_down = outgoing.content in (Content.DOWN, Content.FEED)
    kind, level = (NoticeKind.FIRING, Level.DOWN) if is_down else (NoticeKind.RESOLVED, Level.UP)
    kind = NoticeKind.MISSED if outgoing.content is Content.MISSED else kind
    goes_on = set(outgoing.goes_on)
    names = [name for name in outgoing.subjects if name not in goes_on]
    severities = {name: settings.services[name].severity.value for name in names if name in settings.services}
    severities |= {one.service: one.severity.value for one in outgoing.incidents if one.alert}
    members = tuple(
        Member(
            incident=0, service=name, kind=kind.value, level=level.value, severity=severities.get(name, "")
        )
        for name in names[:MEMBERS_MAX]
    )
    if is_down:
        worst = next((one for one in Severity if one in severities.values()), Severity.CRITICAL)
        message = replace(message, severity=worst.value)
    if kind is NoticeKind.MISSED:
        return of_message(
            replace(
                message,
                state="MISSED",
                tone=Tone.INFO,
                severity=Severity.INFO.value,
                level=level.value,
                members=members,
            )
        )
    is_monitored = all(name in severities or name == CLUSTER_SUBJECT for name in names)
    state = "DOWN" if is_down else "RECOVERED" if members and is_monitored else "CLOSED"
    if not (is_down or all(alert.is_resolved for alert in outgoing.posted.values())):
        state = "EXPIRED"
    title = "a confirmed alert has taken over"
    return of_message(
        replace(message, state=state, tone=_TONES[level], level=level.value, title=title, members=members)
    )


def _as_incident(message: Message, item: Notification, state: State) -> Message:
    word, tone = item.notice.level.upper(), _TONES.get(item.notice.level, Tone.WARNING)
    if item.kind is NoticeKind.RESOLVED:
        word, tone = Ending.of(item.notice.reason).upper(), Tone.SUCCESS
    elif item.kind is NoticeKind.FLAPPING:
        word, tone = "FLAPPING", Tone.WARNING
    if item.service.startswith(DRILL_PREFIX):
        is_confirmed = item.service == DRILL_PREFIX + state.drill.channel and state.drill.arrived_wall > 0
        ended = Tone.SUCCESS if is_confirmed else Tone.WARNING
        word, tone = "DRILL", ended if item.kind is NoticeKind.RESOLVED else Tone.INFO
    return replace(
        message,
        state=word,
        tone=tone,
        service=item.service,
        opened=opened(item, state),
    )


def _as_digest(message: Message, item: Notification, state: State) -> Message:
    ordered = sorted(outbox.worth_sending(state, item), key=lambda one: one.order)
    latest = {one.incident: _as_member(one, state) for one in ordered}.values()
    failing = [one for one in latest if one.kind != NoticeKind.RESOLVED]
    keys = ended_keys(ordered, state)
    root = outbox.incident_key(state, failing[0].incident) if failing else next(iter(keys), message.root)
    tone = Tone.FAILURE if any(one.level == Level.DOWN for one in failing) else Tone.WARNING
    return replace(
        message,
        tone=tone if failing else Tone.SUCCESS,
        members=tuple(latest),
        root=item.notice.page or root,
        ended=tuple(key for key in keys if key != root),
    )


def _as_member(item: Notification, state: State) -> Member:
    incident = state.incidents.get(item.incident)
    ending = ending_of(incident) if incident else None
    ending = Ending.of(item.notice.reason) if item.kind is NoticeKind.RESOLVED else ending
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
