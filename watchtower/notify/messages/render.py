"""Turns a notification into a Message.

A message is made in three steps, and each reads only the result of the one before:

1. facts.py reads the ledger, and gathers what the message is about.
2. The facts are worded as a `Message`: by incidents.py for one incident, by digests.py for several, by
   statuspage.py for a post, and here for the rest. This module adds the notes, links and footer.
3. A format writes the Message for a channel: slack/blocks.py, mail/body.py, text_formats.py, webhook.py.
   All but the webhook show its `Outline`, in the order that layout.py gives it.

So every attempt on every peer has the same text except for its sender. Without a majority, quorum_loss.py
takes the place of this module.

To add a field to an alert in Slack, mail and chats, see incidents.py.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from watchtower.core.formatting import listed, utc_and_local
from watchtower.core.model import Arrival, NoticeKind, Notification, Outcome, Severity, State
from watchtower.core.records.audit import AuditLists, SentAudit
from watchtower.core.records.certificates import is_certificate
from watchtower.core.settings import Settings
from watchtower.core.status import Notified
from watchtower.notify.message import (
    LINE_MAX,
    WHY,
    Link,
    Message,
    Outline,
    Tone,
    clean,
    delivery_mark,
    filled,
)
from watchtower.notify.messages import digests, incidents, wording
from watchtower.notify.messages.facts import (
    DeliveryFacts,
    DigestFacts,
    Facts,
    IncidentFacts,
    MissedFacts,
    PostFacts,
    gather,
)
from watchtower.notify.messages.statuspage import public_message
from watchtower.notify.messages.wording import NAME_MAX, name_of, subject_line
from watchtower.notify.providers import alertmanager

STOPPED_NOTE: Final = "This may be a repeat: the previous sender stopped during delivery."
LOST_NOTE: Final = "This may be a repeat: the response to an earlier attempt was lost."
UNDELIVERED_NOTE: Final = "The alert itself may not have reached you."
SHARED_NOTE: Final = "Other incidents of the same digest or group may join this page without a new alert."


def render(
    notification: Notification,
    state: State,
    settings: Settings,
    *,
    may_repeat: bool = True,
    now_wall: float = 0.0,
    notified: Notified | None = None,
) -> Message:
    """The message for one attempt at `notification`. Never raises.

    `may_repeat` is False if a search has ruled out a duplicate. `now_wall` decides which silences are
    active; without it, the time of the notification does. `notified` has the alerts that it may confirm.
    """
    facts = gather(
        notification, state, settings, may_repeat=may_repeat, now_wall=now_wall, notified=notified or {}
    )
    if isinstance(facts, PostFacts):
        return public_message(facts, settings)
    message = _content(facts, settings)
    message = _with_envelope(message, facts, settings)
    if facts.alert_group:
        message = replace(message, alert_group=alertmanager.alert_group(facts.alert_group, settings))
    if facts.group:
        message = digests.with_group(message, facts.group, settings)
    return wording.with_alert(message, facts.incident)


def _content(facts: Facts, settings: Settings) -> Message:
    """What the message says: its subject, summary, outline and facts."""
    about = facts.about
    if isinstance(about, IncidentFacts):
        return incidents.describe(about, settings)
    if isinstance(about, DigestFacts):
        return digests.digest(about, settings)
    if isinstance(about, MissedFacts):
        return digests.missed(about, settings)
    if facts.item.kind is NoticeKind.AUDIT:
        return _audit(facts.item, about, settings)
    describe = {NoticeKind.TEST: _test, NoticeKind.CEILING: _ceiling, NoticeKind.REVISION: _revision}
    return describe[facts.item.kind](facts.item, settings)


# What every message has


def _with_envelope(message: Message, facts: Facts, settings: Settings) -> Message:
    """Add the notes, links and footer, and the fields that programs read."""
    item = facts.item
    notice = item.notice
    is_of_incident = item.kind.is_of_incident
    channel = settings.channels.get(item.channel)
    return replace(
        message,
        notes=tuple(_notes(item, facts.delivery, settings)),
        links=_links(facts, message.tone, settings),
        mentions=facts.mentions,
        footer=_footer(item, settings),
        delivery_id=item.id,
        root=message.root or facts.delivery.thread,
        attempt=item.attempt,
        is_repeat=facts.delivery.is_repeat,
        cluster=settings.cluster.name,
        peer=settings.me,
        incident=item.incident,
        service=clean(item.service, LINE_MAX) if is_of_incident else "",
        title=name_of(item.service, settings) if is_of_incident else "",
        kind=item.kind.value,
        level=notice.level.value,
        severity=(Severity.INFO if item.kind is NoticeKind.EASED else notice.severity).value,
        reason=clean(notice.reason, LINE_MAX),
        at_wall=notice.at_wall,
        timezone=settings.alerting.timezone,
        opened=facts.delivery.opened,
        is_interactive=bool(channel and channel.app_token),
        # Nobody looks into the thread of a certificate's warning a week later.
        is_broadcast=notice.severity is Severity.CRITICAL or is_certificate(item.service),
    )


def _links(facts: Facts, tone: Tone, settings: Settings) -> tuple[Link, ...]:
    item = facts.item
    if item.kind is NoticeKind.TEST:
        return ()
    absent = facts.absent_peers | wording.unresponsive_peers(item.notice.evidence, settings)
    if item.kind is NoticeKind.AUDIT:
        return wording.map_links(settings, absent)
    if not item.kind.is_of_incident:
        return wording.overview(settings, absent=absent)
    has_nothing_to_acknowledge = tone is Tone.SUCCESS or item.kind.is_end
    if has_nothing_to_acknowledge:
        return wording.links(item.service, settings, absent=absent)
    return wording.links(item.service, settings, incident=item.incident, mark=facts.mark, absent=absent)


def _notes(item: Notification, delivery: DeliveryFacts, settings: Settings) -> Iterator[str]:
    """The notes about the delivery itself."""
    if delivery.is_repeat:
        was_response_lost = any(attempt.outcome is Outcome.AMBIGUOUS for attempt in item.attempts)
        is_own_doubt = item.arrival is not Arrival.NO  # otherwise the attempt was at an earlier alert
        yield STOPPED_NOTE if is_own_doubt and not was_response_lost else LOST_NOTE
    if delivery.confirms:
        yield _confirmation_note(delivery, settings)
    if delivery.is_recovery_without_alert:
        yield UNDELIVERED_NOTE
    if delivery.members_without_alert:
        names = listed(delivery.members_without_alert, 5)
        yield clean(f"{UNDELIVERED_NOTE.removesuffix('.')}: {names}.", LINE_MAX)
    if item.notice.instead_of:
        yield fallback_note(item.notice.instead_of, item.notice.instead_because)
    yield from _page_notes(delivery)
    yield from _already_sent_notes(item, delivery)


def _confirmation_note(delivery: DeliveryFacts, settings: Settings) -> str:
    """The note on an alert whose channel has had an unconfirmed one."""
    if delivery.part_count == 1:
        (sent_wall,) = delivery.confirms.values()
        when = utc_and_local(sent_wall, settings.alerting.timezone)
        return f"This confirms the unconfirmed alert of {when}."
    names = listed([name_of(subject, settings) for subject in delivery.confirms], 5)
    return clean(f"This confirms the unconfirmed alerts for {names}.", LINE_MAX)


def fallback_note(instead_of: str, because: str = "") -> str:
    """The note on a message that was meant for another channel."""
    reason = clean(because, LINE_MAX - 25)
    if reason:
        return f"Sent here because {reason}."
    return f"Sent here instead of {clean(instead_of, NAME_MAX)}."


def _page_notes(delivery: DeliveryFacts) -> Iterator[str]:
    """Notes on the other incidents of a shared extra page, which keeps the text of its first message."""
    if delivery.others_on_page is None:
        return
    if delivery.others_on_page:
        yield clean(f"Also on this page: {listed(delivery.others_on_page, 5)}.", LINE_MAX)
    yield SHARED_NOTE


def _already_sent_notes(item: Notification, delivery: DeliveryFacts) -> Iterator[str]:
    """Notes on what fallback channels delivered while this one was failing."""
    for channel, count in sorted(Counter(delivery.sent_by_fallback).items()):
        name = clean(channel, NAME_MAX)
        if item.kind not in (NoticeKind.DIGEST, NoticeKind.MISSED):
            yield f"Already sent by {name}."
        elif count == delivery.part_count:
            yield f"All of this was already sent by {name}."
        else:
            yield f"{count} of these {delivery.part_count} were already sent by {name}."


def _footer(item: Notification, settings: Settings) -> str:
    parts = (
        f"incident {item.incident}" if item.incident else "",
        delivery_mark(item.id),
        f"attempt {item.attempt}",
        f"sent by peer {settings.me}",
        f"cluster {settings.cluster.name}",
    )
    return clean(" | ".join(part for part in parts if part), LINE_MAX)


# Messages without an incident, each in a thread of its own


def _test(item: Notification, settings: Settings) -> Message:
    """A test message, which names the peer, the channel and who requested it."""
    channel = clean(item.channel, NAME_MAX)
    request = clean(item.notice.reason, LINE_MAX)
    when = utc_and_local(item.notice.at_wall, settings.alerting.timezone)
    return Message(
        state="TEST",
        tone=Tone.INFO,
        subject=subject_line([f"[TEST] Channel {channel} works from peer {settings.me}"], settings),
        summary=f"This is only a test: alerts sent by peer {settings.me} reach you on channel {channel}.",
        outline=Outline(
            headline="This is only a test",
            text=f"Alerts sent by peer {settings.me} reach you on channel {channel}.",
            facts=((WHY, request), ("At", when)),
        ),
        facts=(("Test", request), ("Asked", when), ("Path", f"peer {settings.me}, channel {channel}")),
        root=f"test-{item.id}",
    )


def _ceiling(item: Notification, settings: Settings) -> Message:
    """The notice that a channel has reached its hourly rate limit."""
    channel = clean(item.channel, NAME_MAX)
    configured = settings.channels.get(item.channel)
    effect = "no more messages" if configured and configured.rate.is_hard else "alerts are grouped"
    at = ("At", utc_and_local(item.notice.at_wall, settings.alerting.timezone))
    return Message(
        state="CEILING",
        tone=Tone.WARNING,
        subject=subject_line([f"[RATE LIMIT] Channel {channel}: {effect} until the next hour"], settings),
        summary=clean(f"Channel {channel}: {item.notice.reason}.", LINE_MAX),
        outline=Outline(
            headline=f"Channel {channel} has reached its rate limit",
            facts=((WHY, clean(item.notice.reason, LINE_MAX)), at),
        ),
        facts=(at,),
        root=f"ceiling-{item.id}",
    )


def _audit(item: Notification, stored: SentAudit | None, settings: Settings) -> Message:
    """The result of the scheduled audit. If a newer audit has replaced it, only its summary remains."""
    summary = clean(item.notice.reason, LINE_MAX)
    lists = stored.lists if stored else AuditLists()
    facts = filled(
        ("Changes", clean(stored.changes, LINE_MAX) if stored else ""),
        ("Checklist", clean(stored.checklist_result, LINE_MAX) if stored else ""),
        ("At", utc_and_local(item.notice.at_wall, settings.alerting.timezone)),
        ("Full report", "run: watchtower audit"),
    )
    groups = (
        *wording.stored_listing("Open findings", lists.findings.lines, lists.findings.omitted),
        *wording.stored_listing("Inferred", lists.inferences.lines, lists.inferences.omitted),
        *wording.stored_listing("Not checked", lists.gaps.lines, lists.gaps.omitted),
    )
    return Message(
        state="AUDIT",
        tone=Tone.WARNING if lists.findings.lines else Tone.INFO,
        subject=subject_line([f"[AUDIT] {summary}"], settings),
        summary=clean(f"Scheduled audit for single points of failure: {summary}.", LINE_MAX),
        outline=Outline(
            headline="Audit for single points of failure", facts=(("Result", summary), *facts), groups=groups
        ),
        facts=facts,
        groups=groups,
        root=f"audit-{item.id}",
    )


def _revision(item: Notification, settings: Settings) -> Message:
    """The notice to the old channels that a revision changes who is notified."""
    notice = item.notice
    message = Message(
        state="CONFIG",
        tone=Tone.INFO,
        subject=subject_line([f"[CONFIG] revision {notice.step} changes who is notified"], settings),
        summary=clean(f"Revision {notice.step} {notice.reason}", LINE_MAX),
        facts=(
            ("Effect", "Alerts that came to this channel may go elsewhere from now on."),
            ("At", utc_and_local(notice.at_wall, settings.alerting.timezone)),
            ("Details", "run: watchtower config history"),
        ),
        root=f"revision-{item.id}",
        ended=(f"revision-{item.id}",),  # no later message would close its page
    )
    return message.headed("A revision changes who is notified")
