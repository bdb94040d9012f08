"""Amendments to a Slack bot's first message: a reply on acknowledgement, and an edit on recovery.

Amendments are derived from the applied state, and are not in the ledger. Everything here is pure;
amendment_queue.py decides who sends them, and when.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.core.ledger import outbox
from watchtower.core.model import Acknowledgement, Incident, Level, NoticeKind, Notification, Stage, State
from watchtower.core.settings import Settings
from watchtower.core.status import Outgoing
from watchtower.notify import quorum_loss
from watchtower.notify.message import LINE_MAX, Message, Opened, Tone, clean, direct
from watchtower.notify.render import render
from watchtower.notify.slack.channel import ACKNOWLEDGED, is_receipt
from watchtower.notify.wording import name_of

_ID_CHARS: Final = 16


class First(Struct, frozen=True):
    """A bot's message that starts a thread. `parts` are its alerts, or their recoveries once resolved."""

    message: Notification
    parts: tuple[Notification, ...]
    open_incidents: frozenset[int]

    @property
    def has_ended(self) -> bool:
        """True once all its incidents have ended."""
        return not self.open_incidents

    @property
    def opened(self) -> Opened:
        """The reference to the message in its channel."""
        return Opened(delivery_id=self.message.id, receipt=self.message.receipt)


class Acknowledged(Struct, frozen=True):
    """The content of a reply."""

    incident: Incident
    ack: Acknowledgement


class Amendment(Struct, frozen=True, kw_only=True):
    """A reply to the message `opened`, or its edit, due since `at_wall`. `id` is the same on every peer."""

    id: str
    channel: str
    opened: Opened
    at_wall: float
    content: Acknowledged | First | Outgoing

    @property
    def is_reply(self) -> bool:
        """True for a reply. Unlike an edit, a reply would be visible twice if it were sent twice."""
        return isinstance(self.content, Acknowledged)


def firsts(state: State, before: Iterable[First], now_wall: float) -> list[First]:
    """The first messages of bots, oldest first.

    `before` is the previous result: the ledger may prune a message in the very entry that ends its incident.
    """
    known = {
        one.message.id: one for one in before if not one.has_ended or one.message.id in state.notifications
    }
    begun: set[tuple[int, str]] = set()
    posted = (
        one
        for one in state.notifications.values()
        if one.receipt and one.stage is Stage.DELIVERED and is_receipt(one.receipt)
    )
    for item in sorted(posted, key=lambda item: item.order):
        if item.kind.is_alert and (item.incident, item.channel) not in begun:
            begun.add((item.incident, item.channel))
            known.setdefault(item.id, _first(item, (item,)))
        elif item.kind is NoticeKind.DIGEST and item.id not in known:
            members = tuple(state.notifications[name] for name in item.members if name in state.notifications)
            if any(member.kind.is_alert for member in members):
                known[item.id] = _first(item, members)
    still_open = {one.number for one in state.incidents.values() if not one.closed_wall} if known else set()
    return [
        one
        if one.open_incidents <= still_open
        else _first(one.message, tuple(_latest(part, state, now_wall) for part in one.parts))
        for one in sorted(known.values(), key=lambda one: one.message.order)
    ]


def _first(message: Notification, parts: tuple[Notification, ...]) -> First:
    return First(
        message, parts, frozenset(one.incident for one in parts if one.kind is not NoticeKind.RESOLVED)
    )


def _latest(part: Notification, state: State, now_wall: float) -> Notification:
    """`part`, or a recovery in its place. The ledger has none if recoveries are turned off."""
    if part.kind is NoticeKind.RESOLVED or outbox.is_open(state, part):
        return part
    incident = state.incidents.get(part.incident)
    notice = replace(
        part.notice,
        level=Level.UP,
        reason=incident.timeline[-1].reason if incident and incident.timeline else "",
        at_wall=incident.closed_wall if incident else now_wall,
        evidence=(),
    )
    return replace(part, kind=NoticeKind.RESOLVED, notice=notice, is_retracted=UNSET)


def due(state: State, known: Iterable[First]) -> Iterator[Amendment]:
    """All amendments of these messages, whether or not they have been sent."""
    threads: dict[tuple[int, str], Amendment] = {}
    acknowledged = {one.number: (one, one.ack) for one in state.incidents.values() if one.ack}
    for first in known:
        item = first.message
        if first.has_ended:
            at_wall = max(item.settled_wall, *(part.notice.at_wall for part in first.parts))
            yield Amendment(
                id=item.id, channel=item.channel, opened=first.opened, at_wall=at_wall, content=first
            )
        parts = first.parts if acknowledged else ()
        for incident, ack in (acknowledged[part.incident] for part in parts if part.incident in acknowledged):
            place = incident.number, item.channel
            # A thread of its own is better than a digest's, but a later message must not move the reply.
            if place not in threads or (item.incident and item.settled_wall <= ack.at_wall):
                threads[place] = reply(incident, ack, item.channel, first.opened)
    yield from threads.values()


def reply(incident: Incident, ack: Acknowledgement, channel: str, opened: Opened) -> Amendment:
    """The reply that shows `ack` below the message `opened`."""
    key = ascii((incident.number, channel, ack.at_wall, ack.by, ack.note))
    return Amendment(
        id=hashlib.sha256(key.encode()).hexdigest()[:_ID_CHARS],
        channel=channel,
        opened=opened,
        at_wall=ack.at_wall,
        content=Acknowledged(incident, ack),
    )


def describe(amendment: Amendment, state: State, settings: Settings) -> Message:
    """The reply, or the new text of the first message, which keeps its delivery id."""
    content = amendment.content
    if isinstance(content, Acknowledged):
        message = _acknowledged(amendment.id, content, settings)
    elif isinstance(content, Outgoing):
        message = quorum_loss.in_place_of_alert(content, settings, amendment.at_wall)
    elif content.message.kind is NoticeKind.DIGEST:
        ended = replace(state, notifications=state.notifications | {one.id: one for one in content.parts})
        notice = replace(content.message.notice, level=Level.UP, at_wall=amendment.at_wall)
        message = render(replace(content.message, notice=notice), ended, settings, may_repeat=False)
    else:
        message = render(content.parts[0], state, settings, may_repeat=False)
    return replace(message, opened=amendment.opened, notes=(), is_broadcast=False)


def _acknowledged(delivery_id: str, content: Acknowledged, settings: Settings) -> Message:
    ack, incident = content.ack, content.incident
    message = direct(
        settings=settings,
        kind=ACKNOWLEDGED,
        title=f"Acknowledged by {ack.by}: {name_of(incident.service, settings)}",
        lines=(ack.note or "Reminders and escalation have stopped.",),
        delivery_id=delivery_id,
        at_wall=ack.at_wall,
        tone=Tone.INFO,
    )
    return replace(message, incident=incident.number, service=clean(incident.service, LINE_MAX))
