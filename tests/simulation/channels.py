"""The channels of the simulated world, and the transport that delivers a peer's messages to them.

A channel accepts, refuses, hangs, loses its answer, limits the rate, drops packets or cannot be reached, for
everybody or for some senders; it may be searchable, or merge messages with the same key. It remembers every
message it accepted: when, from which process of which peer, under which delivery id, and whether it said that
it may be a repeat. Its receiver (receivers.py) gets the rendered text. The transport calls the real check of
the claim just before it sends the first byte.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Iterable
from functools import cache
from random import Random
from typing import Final, Protocol

from apprise.common import NotifyType
from apprise.plugins.base import NotifyBase
from msgspec import Struct
from msgspec.structs import replace
from simulation.configuration import SCHEMAS
from simulation.loop import PeerLoop, Timeline
from simulation.receivers import Delivery

from watchtower.core.model import NoticeKind, Outcome, State
from watchtower.core.secret import Secret
from watchtower.core.settings import CLUSTER_SUBJECT, Channel
from watchtower.notify import channels
from watchtower.notify.delivery.claims import Found, Trace
from watchtower.notify.delivery.failures import Fenced
from watchtower.notify.delivery.recorder import Ending, Exchange, Recorder
from watchtower.notify.delivery.transport import Render
from watchtower.notify.formats.fitting import fit
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.message import ACKNOWLEDGED, Message, Tone
from watchtower.notify.providers import pagers
from watchtower.notify.providers.alertmanager import alertmanager_body
from watchtower.notify.providers.mail.body import mail_parts

SENDS_MAX: Final = 2
FILTERED: Final = Ending(outcome=Outcome.REJECTED, detail="spam", is_permanent=True, is_about_content=True)


class Receipt(Struct, frozen=True, kw_only=True):
    """One message that a channel accepted. `process` names the process that sent it.

    `about`: each service that it contains, with its NoticeKind, whether alone or in a digest.
    """

    at: float
    process: str
    peer: str
    channel: str
    delivery_id: str
    kind: str
    service: str
    incident: int
    attempt: int
    is_marked: bool
    mode: str
    about: tuple[tuple[str, str], ...] = ()

    @property
    def is_confirmed(self) -> bool:
        """True if the message is a notification of the ledger."""
        return self.attempt > 0


class Amended(Struct, frozen=True, kw_only=True):
    """A reply or an edit of the message `first_id`, or the acknowledgement of `page`, that was accepted."""

    at: float
    process: str
    channel: str
    first_id: str
    delivery_id: str
    incident: int
    is_reply: bool
    is_green: bool
    notes: tuple[str, ...] = ()
    page: str = ""


class SimChannel:
    """One destination. `ways`: `plain`, `searchable` or `merging`."""

    def __init__(self, name: str, way: str) -> None:
        self.name = name
        self.way = way
        self.mode = "accepts"
        self.mode_peers: tuple[str, ...] = ()
        self.wait_s = 0.0
        self.slow_s = 0.0
        self.filtered = ""
        """Messages about this service are rejected, unless they close a page."""
        self.tried: set[str] = set()
        self.received: list[Receipt] = []
        self.amended: dict[str, tuple[Tone, tuple[str, ...]]] = {}
        self.refused = 0

    def mode_for(self, peer: str) -> str:
        """How a message of `peer` is treated now."""
        return self.mode if not self.mode_peers or peer in self.mode_peers else "accepts"

    def answer(self, mode: str) -> tuple[int, float]:
        """Status and Retry-After."""
        return {"refuses": (503, 0.0), "forbids": (403, 0.0), "limits": (429, self.wait_s)}.get(
            mode, (200, 0.0)
        )

    def receipt(self, delivery_id: str) -> str:
        """The receipt that tells a bot where the latest copy is."""
        places = [place for place, one in enumerate(self.received) if one.delivery_id == delivery_id]
        return f"C0123ABCDEF/1.{places[-1]}" if places and SCHEMAS[self.name] == "slack" else ""

    def has(self, delivery_id: str) -> bool:
        """Whether it has this delivery."""
        return any(receipt.delivery_id == delivery_id for receipt in self.received)


class Claims(Protocol):
    """The process whose messages a transport delivers."""

    id: str
    name: str
    is_dead: bool
    loop: PeerLoop

    @property
    def is_troubled(self) -> bool:
        """True until the healing: connecting may take long."""
        ...

    def received(self, receipt: Receipt) -> None:
        """A message of this process was accepted."""

    @property
    def state(self) -> State:
        """The state it has applied."""
        ...

    def delivered(self, delivery: Delivery) -> None:
        """A request of this process has reached its receiver."""

    def amended(self, amended: Amended) -> None:
        """A reply or an edit of this process was accepted."""

    def let_go(self, channel: str, message: Message) -> None:
        """The first byte of a message is leaving."""

    def swallowed(self, receipt: Receipt) -> None:
        """A message was neither delivered nor answered."""

    def rejected(self, receipt: Receipt) -> None:
        """A message was answered with an error."""

    def unsearched(self, delivery_id: str) -> None:
        """A search was not answered."""

    def asked(self, delivery_id: str, wait_s: float) -> None:
        """A channel asked to wait."""


class _Attempt(Struct):
    """One message in flight. `requests` are those not answered yet: a pager may get several."""

    channel: SimChannel
    message: Message
    recorder: Recorder
    future: asyncio.Future[Ending]
    requests: list[Delivery]
    is_first_request: bool = True


class SimTransport:
    """Everything that one process sends to a channel, in place of the real transport."""

    def __init__(
        self, sender: Claims, time: Timeline, random: Random, channels: dict[str, SimChannel]
    ) -> None:
        self._sender = sender
        self._time = time
        self._random = random
        self._channels = channels
        self._running: Counter[str] = Counter()

    @property
    def full(self) -> frozenset[str]:
        """The channels that cannot accept another request now."""
        return frozenset(name for name, count in self._running.items() if count >= SENDS_MAX)

    def post(self, channel: Channel, render: Render, recorder: Recorder) -> asyncio.Future[Ending]:
        """Deliver one message: connect, check the claim, send, and wait for the response."""
        message = render()
        future: asyncio.Future[Ending] = self._sender.loop.create_future()
        self._running[channel.name] += 1
        future.add_done_callback(lambda _done: self._running.subtract((channel.name,)))
        wait_s = self._random.choice((0.01, 0.03, 0.1, 0.4))
        if self._sender.is_troubled and self._random.random() < 0.15:
            wait_s = self._random.uniform(1.0, 4.0)
        attempt = _Attempt(
            self._channels[channel.name], message, recorder, future, self._requests(channel, message)
        )
        self._sender.loop.call_later(wait_s, self._connected, attempt)
        return future

    def search(
        self, channel: Channel, delivery_id: str, since_wall: float, thread: str = ""
    ) -> asyncio.Future[Found]:
        """Look for a delivery in the channel."""
        future: asyncio.Future[Found] = self._sender.loop.create_future()
        wait_s = self._random.uniform(0.02, 0.3)
        self._sender.loop.call_later(wait_s, self._searched, channel.name, delivery_id, future)
        return future

    def amend(
        self, channel: Channel, render: Render, recorder: Recorder, *, may_exist: bool
    ) -> asyncio.Future[Ending]:
        """Deliver an amendment. Its delay is not random, so that a saved plan keeps its schedule."""
        future: asyncio.Future[Ending] = self._sender.loop.create_future()
        attempt = _Attempt(self._channels[channel.name], render(), recorder, future, [])
        wait_s = (0.01, 0.1, 0.4, 3.0 * self._sender.is_troubled)[int(self._time.now * 1_000) % 4]
        self._sender.loop.call_later(wait_s, self._amend, attempt, may_exist)
        return future

    def _amend(self, attempt: _Attempt, may_exist: bool) -> None:
        channel, message, recorder, future = (
            attempt.channel,
            attempt.message,
            attempt.recorder,
            attempt.future,
        )
        page = message.thread if channel.way == "merging" else ""
        mode, is_reply = channel.mode_for(self._sender.name), message.kind == ACKNOWLEDGED and not page
        if future.done() or mode == "drops packets":
            return
        can_read = channel.way == "searchable"
        if mode == "is away" or (may_exist and is_reply and not can_read):
            future.set_result(Ending(outcome=Outcome.NOT_SENT, detail=mode, is_permanent=mode == "accepts"))
            return
        try:
            recorder.pass_fence(None)
        except Fenced:
            future.set_result(recorder.ending(is_accepted=False))
            return
        shown = message.tone, message.notes
        is_found = may_exist and can_read and channel.amended.get(message.delivery_id) == shown
        if mode in ("accepts", "hangs", "loses answers") and not is_found:
            channel.amended[message.delivery_id] = shown
            place = message.opened.receipt.partition(".")[2]
            amended = Amended(
                at=self._time.now,
                process=self._sender.id,
                channel=channel.name,
                first_id="" if page else channel.received[int(place)].delivery_id,
                delivery_id=message.delivery_id,
                incident=message.incident,
                is_reply=is_reply,
                is_green=message.is_resolved,
                notes=message.notes,
                page=page,
            )
            self._sender.amended(amended)
        if mode in ("hangs", "swallows"):
            return
        if mode != "loses answers":
            recorder.last.status, recorder.last.retry_after_s = channel.answer(mode)
        future.set_result(recorder.ending(is_accepted=mode == "accepts"))

    async def warm(self, configured: Iterable[Channel]) -> dict[str, str]:
        """Nothing to load."""
        return {}

    def _searched(self, name: str, delivery_id: str, future: asyncio.Future[Found]) -> None:
        channel = self._channels[name]
        mode = channel.mode_for(self._sender.name)
        if future.done():
            return
        if mode != "accepts":
            self._sender.unsearched(delivery_id)
        if mode in ("hangs", "swallows", "drops packets"):
            return
        if channel.way == "merging":
            future.set_result(Found(trace=Trace.MERGED))
        elif channel.way == "plain" or mode != "accepts":
            future.set_result(Found(trace=Trace.UNKNOWN, detail="the channel cannot be asked"))
        else:
            trace = Trace.PRESENT if channel.has(delivery_id) else Trace.ABSENT
            future.set_result(Found(trace=trace, receipt=channel.receipt(delivery_id)))

    def _requests(self, channel: Channel, message: Message) -> list[Delivery]:
        """What the receiver gets, rendered by the product's own formats."""
        tried = self._channels[channel.name].tried
        request = Delivery(
            at=0.0,
            posted_at=self._time.now,
            channel=channel.name,
            process=self._sender.id,
            id=message.delivery_id,
            entries=self._sender.state.entries,
            is_first=message.attempt <= 1 and message.delivery_id not in tried and not message.is_repeat,
            is_confirmed=message.attempt > 0,
            subject=message.subject,
            text=mail_parts(message).text if channel.schema == "mailto" else plain(message),
            everything=tuple(one.service for one in message.members),
            body=alertmanager_body(message, channel) if channel.is_alertmanager else {},
        )
        tried.add(message.delivery_id)
        if self._channels[channel.name].way != "merging":
            return [request]
        page = fit(_pager(), message)
        request = replace(request, subject=page.title, text=_as_shown(page.body))
        first = replace(request, key=message.thread, closes=pagers.event_of(message) is NotifyType.SUCCESS)
        return [first, *(replace(request, key=key, closes=True) for key in message.ended)]

    def _connected(self, attempt: _Attempt) -> None:
        recorder, future = attempt.recorder, attempt.future
        if future.done():
            return
        mode = attempt.channel.mode_for(self._sender.name)
        exchange = recorder.begin()
        if mode == "is away":
            exchange.error = "connection refused"
            future.set_result(recorder.ending(is_accepted=False))
            return
        if mode == "drops packets":
            return
        try:
            recorder.pass_fence(None)
        except Fenced:
            future.set_result(recorder.ending(is_accepted=False))
            return
        self._sender.let_go(attempt.channel.name, attempt.message)
        self._time.after(self._random.uniform(0.002, 0.05), self._arrived, attempt, exchange)

    def _arrived(self, attempt: _Attempt, exchange: Exchange) -> None:
        """Handle a request at the channel, even if its sender has died since."""
        channel, message = attempt.channel, attempt.message
        mode = channel.mode_for(self._sender.name)
        is_filtered = channel.filtered and channel.filtered in dict(_about(message))
        # Only mail and Slack report a rejection of the content, so it cannot keep a page from being closed.
        if mode == "accepts" and is_filtered and not attempt.requests[0].closes:
            mode, exchange.refused = "forbids", FILTERED
        if mode not in ("accepts", "hangs", "loses answers", "is away"):
            channel.refused += 1
            if mode in ("swallows", "drops packets"):
                self._sender.swallowed(self._receipt(channel.name, message, mode))
            else:
                self._sender.rejected(self._receipt(channel.name, message, mode))
        else:
            self._sender.delivered(replace(attempt.requests[0], at=self._time.now))
            if attempt.is_first_request:
                receipt = self._receipt(channel.name, message, mode)
                channel.received.append(receipt)
                self._sender.received(receipt)
        if mode in ("hangs", "swallows", "drops packets"):
            return
        if mode == "limits":
            self._sender.asked(message.delivery_id, channel.wait_s)
        status, retry_after_s = channel.answer(mode)
        if mode in ("loses answers", "is away"):
            exchange.error = "the connection was reset"
            status = 0
        wait_s = self._random.choice((0.002, 0.02, 0.1, 0.5)) + channel.slow_s
        self._time.after(wait_s, self._answer, attempt, exchange, status, retry_after_s)

    def _answer(self, attempt: _Attempt, exchange: Exchange, status: int, retry_after_s: float) -> None:
        if not self._sender.is_dead:
            self._sender.loop.call_soon(self._answered, attempt, exchange, status, retry_after_s)

    def _answered(self, attempt: _Attempt, exchange: Exchange, status: int, retry_after_s: float) -> None:
        if attempt.future.done():
            return
        exchange.status, exchange.retry_after_s = status, retry_after_s
        attempt.requests, attempt.is_first_request = attempt.requests[1:], False
        if status == 200 and attempt.requests:
            self._connected(attempt)
        else:
            receipt = attempt.channel.receipt(attempt.message.delivery_id)
            attempt.future.set_result(attempt.recorder.ending(is_accepted=status == 200, receipt=receipt))

    def _receipt(self, name: str, message: Message, mode: str) -> Receipt:
        return Receipt(
            at=self._time.now,
            process=self._sender.id,
            peer=self._sender.name,
            channel=name,
            delivery_id=message.delivery_id,
            kind=message.kind,
            service=message.service,
            incident=message.incident,
            attempt=message.attempt,
            is_marked=message.is_repeat,
            mode=mode,
            about=_about(message),
        )


@cache
def _pager() -> NotifyBase:
    """A plugin that is asked for its limits, and sends nothing."""
    url = "goalert://pager.example/00000000-0000-0000-0000-000000000000"
    return channels.build(Channel(name="pager", url=Secret(url), schema="goalert"))


def _as_shown(markdown: str) -> str:
    """The text that a person reads in the pager, without the marks for bold, code and escapes."""
    return re.sub(r"\\(\W|_)|\*\*|`", r"\1", markdown)


def _about(message: Message) -> tuple[tuple[str, str], ...]:
    # A digest begins with what is most urgent; here the latest message on a service comes last.
    ordered = sorted(message.members, key=lambda one: (one.incident, one.has_ended))
    about = tuple((one.service, one.kind) for one in ordered if one.kind != NoticeKind.MISSED)
    if "MONITORING IS BLIND" in message.subject:
        about += ((CLUSTER_SUBJECT, NoticeKind.FIRING),)
    elif "Monitoring has a majority again" in message.subject or "was removed from" in message.subject:
        about += ((CLUSTER_SUBJECT, NoticeKind.RESOLVED),)
    return about or ((message.service, message.kind),)
