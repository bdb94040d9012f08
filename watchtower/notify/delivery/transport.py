"""One attempt at a channel: apply its template, choose a format, and call its plugin in a thread.

The only retries here are in a simpler form, after the channel has rejected the message or an internal error
has kept it from leaving. A request whose answer is lost is never repeated here: recorder.py decides the
outcome, and claims.py what follows it.

Each attempt has its own daemon thread, so a stalled Slack request delays neither mail nor shutdown.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from apprise.common import NotifyType, OverflowMode
from apprise.plugins.base import NotifyBase
from msgspec.structs import replace

from watchtower import templating
from watchtower.core.formatting import rounded_duration, utc_and_local
from watchtower.core.model import Outcome
from watchtower.core.settings import Channel
from watchtower.errors import DeliveryError
from watchtower.notify import channels
from watchtower.notify.delivery.claims import Found, Trace
from watchtower.notify.delivery.failures import Fenced, own_fault
from watchtower.notify.delivery.hooks import recording
from watchtower.notify.delivery.recorder import Ending, Proof, Recorder, Rehearsal
from watchtower.notify.formats.fitting import Fit, fit, simpler_fit
from watchtower.notify.formats.shortening import cut
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.message import ACKNOWLEDGED, SUBJECT_MAX, LinkKind, Message, clean, clean_post, marked
from watchtower.notify.messages import plain_form
from watchtower.notify.providers import pagers, urgency
from watchtower.notify.providers.catalog import provider_of
from watchtower.notify.providers.pagers import Opsgenie, ServiceManagement
from watchtower.notify.providers.plugin import Plugin
from watchtower.notify.providers.slack import channel as slack
from watchtower.notify.providers.slack.channel import Slack
from watchtower.notify.providers.sns import Sns
from watchtower.notify.providers.webhook import Webhook
from watchtower.outbound import patches
from watchtower.outbound.blocking import Dialler
from watchtower.outbound.threads import Threads

log = logging.getLogger(__name__)

BODY_LINE_MAX: Final = templating.OUTPUT_MAX * 3 // 4
"""This also limits variables, so that an alert's long description does not make a template fail."""
_TEXTS: Final = (
    "subject", "summary", "state", "kind", "level", "severity", "service", "title", "reason", "cluster",
    "peer", "delivery_id",
)  # fmt: skip
_LINKED: Final = {
    "acknowledge": LinkKind.ACKNOWLEDGE,
    "silence": LinkKind.SILENCE,
    "runbook": LinkKind.RUNBOOK,
    "dashboard": LinkKind.DASHBOARD,
}
_MANY_BLANK: Final = re.compile(r"\n{3,}")

THREADS_MAX: Final = 2
THREADS_KEPT_MAX: Final = 8
"""This many threads are started in advance, in case the host cannot start more when an alert is due."""
SEARCH_BODY_MAX: Final = 2_097_152
"""A page of a busy Slack channel's history is far longer than any answer to a message."""
_BROKEN: Final = Ending(outcome=Outcome.NOT_SENT, detail="blocked by the experiment break-channel")

_T = TypeVar("_T")
Render = Callable[[], Message]
"""Makes the message in the thread that sends it, because one about thousands of services takes long."""


class Transport(Protocol):
    """The I/O of the dispatcher, which the simulation replaces. Call it on the app loop."""

    @property
    def full(self) -> frozenset[str]:
        """Names of channels that can take nothing more now, as when sends hang there."""

    def post(self, channel: Channel, render: Render, recorder: Recorder) -> asyncio.Future[Ending]:
        """Send the message once. Channel failures raise neither here nor from the future.

        `recorder.pass_fence` is called right before the first byte; if it raises, nothing is sent. To give
        up, call `recorder.abandon` and cancel the future.
        """

    def amend(
        self, channel: Channel, render: Render, recorder: Recorder, *, may_exist: bool
    ) -> asyncio.Future[Ending]:
        """Like `post`, to acknowledge a page, or for a Slack bot's reply to `Message.opened` or its edit.

        It never makes a channel `full`. With `may_exist`, the thread is read first, and an amendment that is
        already there counts as accepted.
        """

    def search(
        self, channel: Channel, delivery_id: str, since_wall: float, thread: str = ""
    ) -> asyncio.Future[Found]:
        """Search the channel for a delivery made at `since_wall` or later. Cancel the future to give up.

        `thread` is the receipt of the incident's first message, to which the delivery may be a reply.
        """

    async def warm(self, configured: Iterable[Channel]) -> dict[str, str]:
        """Load the plugins. Returns the reason for each unusable channel."""


class ThreadTransport:
    """Runs the blocking plugins in daemon threads. An abandoned thread counts until it ends.

    `is_broken` says whether an experiment makes the channel of that name unreachable now. Raises
    DeliveryError when the patches cannot be installed.
    """

    def __init__(self, is_broken: Callable[[str], bool] = lambda _: False) -> None:
        patches.install()
        self._is_broken = is_broken
        self._running: Counter[str] = Counter()
        self._threads = Threads("delivery")
        self._amending = Threads("amendment")

    @property
    def full(self) -> frozenset[str]:
        """Channels whose THREADS_MAX threads are all taken."""
        return frozenset(name for name, count in self._running.items() if count >= THREADS_MAX)

    def post(self, channel: Channel, render: Render, recorder: Recorder) -> asyncio.Future[Ending]:
        """One attempt in a thread."""
        if self._is_broken(channel.name):
            return self._start(channel.name, lambda: _BROKEN)
        return self._start(channel.name, lambda: attempt(channel, render(), recorder))

    def amend(
        self, channel: Channel, render: Render, recorder: Recorder, *, may_exist: bool
    ) -> asyncio.Future[Ending]:
        """One attempt, in a thread that is not among those kept for alerts."""
        if self._is_broken(channel.name):
            return self._start("", lambda: _BROKEN, self._amending)
        return self._start(
            "", lambda: amend(channel, render(), recorder, may_exist=may_exist), self._amending
        )

    def search(
        self, channel: Channel, delivery_id: str, since_wall: float, thread: str = ""
    ) -> asyncio.Future[Found]:
        """Search in a thread. Cancelling closes its socket."""
        recorder = Recorder(lambda: True, SEARCH_BODY_MAX)
        future = self._start(
            channel.name, partial(search, channel, delivery_id, since_wall, recorder, thread)
        )

        def on_done(done: asyncio.Future[Found]) -> None:
            if done.cancelled():
                recorder.abandon()

        future.add_done_callback(on_done)
        return future

    async def warm(self, configured: Iterable[Channel]) -> dict[str, str]:
        """Load the plugins in a thread."""
        configured = tuple(configured)
        self._threads.keep(min(len(configured) + 1, THREADS_KEPT_MAX))
        return await self._start("", partial(channels.warm, configured))

    def _start(self, name: str, work: Callable[[], _T], threads: Threads | None = None) -> asyncio.Future[_T]:
        """Run `work` in a thread; the future may be abandoned."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[_T] = loop.create_future()
        self._running[name] += 1

        def finish(done: Future[_T]) -> None:
            self._running[name] -= 1
            if future.done():
                return
            if (error := done.exception()) is not None:
                future.set_exception(error)
            else:
                future.set_result(done.result())

        def hand_over(done: Future[_T]) -> None:
            # If the loop is closed, nothing is waiting.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(finish, done)

        (threads or self._threads).submit(work).add_done_callback(hand_over)
        return future


# Attempts


def attempt(channel: Channel, message: Message, recorder: Recorder) -> Ending:
    """Send `message` once, if the fence of `recorder` allows it. Blocks and never raises.

    If its content keeps it from being sent or accepted, its plain form is sent instead.
    """
    first = _attempt(channel, apply_template(message, channel), recorder)
    is_content_refused = first.is_about_content and first.is_permanent
    # A plugin that catches its own error returns without a request.
    has_broken = first.cause.is_own_fault or not recorder.exchanges
    is_unwritten = has_broken and first.outcome is Outcome.NOT_SENT
    if not (is_content_refused or is_unwritten):
        return first

    log.warning("retrying message %s to %s in its plain form", message.delivery_id, channel.name)
    recorder.start_over()
    second = _attempt(channel, plain_form.of_message(message), recorder)
    if is_content_refused and second.outcome is Outcome.NOT_SENT:
        return first  # the refusal is still the channel's last answer
    return second


def _attempt(channel: Channel, message: Message, recorder: Recorder) -> Ending:
    """Build the plugin, run it under the recorder, and judge what it returns by what was recorded."""
    recorder.ca_file = channel.ca_file
    try:
        plugin = channels.build(channel)
    except DeliveryError as error:
        return Ending(outcome=Outcome.REJECTED, detail=str(error), is_permanent=True)
    recorder.provider = provider_of(plugin)

    try:
        with recording(recorder):
            is_accepted = _send(plugin, message, recorder)
            if is_accepted and pagers.is_joined(plugin):
                is_accepted = _close_other_pages(channel, message, recorder)
    except Fenced:
        is_accepted = False
    except Exception as error:  # noqa: BLE001 - the root of the attempt: any of 170 plugins may raise anything
        log.warning("the plugin of channel %s failed with %s", channel.name, type(error).__name__)
        recorder.note_raised_error(error)
        is_accepted = False

    proof = channels.proof_of(plugin)
    if isinstance(plugin, Plugin):  # it knows its channel's errors, and refines the recorder's result
        return plugin.ending(recorder, is_accepted=is_accepted, proof=proof)
    return recorder.ending(is_accepted=is_accepted, proof=proof)


def amend(channel: Channel, message: Message, recorder: Recorder, *, may_exist: bool) -> Ending:
    """Acknowledge a page, or amend a Slack message. Blocks. Raises DeliveryError for an unusable URL."""
    recorder.ca_file = channel.ca_file
    plugin = channels.build(channel)
    if message.kind == ACKNOWLEDGED and message.root and pagers.can_acknowledge(plugin):
        return _attempt(channel, message, recorder)
    if not (isinstance(plugin, Slack) and plugin.is_bot):
        return Ending(outcome=Outcome.NOT_SENT, detail="its URL does not allow that", is_permanent=True)
    # A template is written for alerts, and would hide who has acknowledged.
    if message.kind != ACKNOWLEDGED:
        message = apply_template(message, channel)
    with recording(recorder):
        return plugin.amend(message, recorder, may_exist=may_exist)


def search(
    channel: Channel, delivery_id: str, since_wall: float, recorder: Recorder, thread: str = ""
) -> Found:
    """Search the channel for the delivery. Any failure gives Trace.UNKNOWN."""
    recorder.ca_file = channel.ca_file
    try:
        with recording(recorder):
            plugin = channels.build(channel)
            if isinstance(plugin, Slack) and plugin.is_bot:
                return slack.search_history(plugin, delivery_id, since_wall, thread)
            if isinstance(plugin, Webhook) and channel.search:
                return plugin.search(delivery_id)
            if pagers.is_joined(plugin):
                return Found(trace=Trace.MERGED)
            return Found(trace=Trace.UNKNOWN, detail=f"{plugin.service_name} cannot be searched")
    except Exception as error:  # noqa: BLE001 - any plugin may raise; the message is sent as a possible repeat
        return Found(trace=Trace.UNKNOWN, detail=f"the search failed: {own_fault(error)}")


def rehearse(channel: Channel, message: Message, rehearsal: Rehearsal | None = None) -> list[str]:
    """The URLs with which an HTTP plugin would begin to send `message`. Nothing is sent."""
    rehearsal = rehearsal or Rehearsal()
    # A plugin may raise anything for the request that was stopped.
    with recording(rehearsal), contextlib.suppress(Exception):
        _send(channels.build(channel), message, rehearsal)
    return rehearsal.urls


def _close_other_pages(channel: Channel, message: Message, recorder: Recorder) -> bool:
    """Close the additional pages that the message resolves, up to the first failure."""
    return all(_send(channels.build(channel), message, recorder, thread) for thread in message.ended)


def _send(plugin: NotifyBase, message: Message, recorder: Recorder, ended: str = "") -> bool:
    """Pass `message` to the plugin. With `ended`, close that thread's on-call alert instead."""
    if isinstance(plugin, Plugin | Webhook | Opsgenie | ServiceManagement | Sns):
        plugin.message = message
    if message.kind == ACKNOWLEDGED:
        return pagers.acknowledge(plugin, message, recorder)

    kind = _notify_type(plugin, message, is_closing=bool(ended))
    if pagers.is_joined(plugin):
        pagers.join(plugin, message, ended)
    urgency.adjust(plugin, message)
    richest = fit(plugin, message)

    is_unseen = channels.proof_of(plugin) is Proof.NONE and not isinstance(plugin, Plugin)
    if is_unseen:  # no hook sees its first byte, so the fence is checked before it starts
        recorder.dialler.is_direct = True
        _give_address(plugin, recorder.dialler)
        recorder.begin_unseen()
    if _notify(plugin, kind, richest, recorder):
        return True

    if isinstance(plugin, Plugin | Webhook):  # ours handle a rejected format, or have no simpler one
        return False
    simpler = simpler_fit(plugin, message, recorder.last, richest)
    return simpler is not None and _notify(plugin, kind, simpler, recorder)


def _notify_type(plugin: NotifyBase, message: Message, *, is_closing: bool) -> NotifyType:
    """What apprise calls the type. An on-call service opens or closes a page by it; others take a colour."""
    if pagers.is_joined(plugin):
        return NotifyType.SUCCESS if is_closing else pagers.event_of(message)
    tone = message.tone if provider_of(plugin).reads_type else message.colour
    return NotifyType(tone.value)


def _give_address(plugin: Any, dialler: Dialler) -> None:
    """Resolve the host for plugins whose lookups bypass the hooks. Raises OSError."""
    if "rsyslog" in plugin.schemas():  # it hands the name to sendto
        plugin.host = dialler.ipv4(plugin.host)
    elif "xmpp" in plugin.schemas():
        from watchtower.notify.providers import xmpp  # noqa: PLC0415 - plugins are loaded when they are used

        xmpp.give_address(plugin, dialler)


def _notify(plugin: NotifyBase, kind: NotifyType, what: Fit, recorder: Recorder) -> bool:
    recorder.rewrite = what.rewrite
    if what.is_final:
        return plugin.send(body=what.body, title=what.title, notify_type=kind, body_format=what.format)
    return bool(
        plugin.notify(
            body=what.body,
            title=what.title,
            notify_type=kind,
            # Text is declared as such, so every plugin escapes it its own way.
            body_format=what.format,
            overflow=OverflowMode.TRUNCATE,
        )
    )


# Templates


def apply_template(message: Message, channel: Channel) -> Message:
    """`message` with the subject and body of the channel's template; unchanged if the template fails.

    The output is cleaned and escaped like any other text, except for the URLs of the message's own links: a
    template cannot add markup or mentions.
    """
    template = channel.template
    if template is None:
        return message
    tidy = clean_post if message.page else clean
    try:
        values = values_of(message)
        subject = tidy(templating.render(template.subject, values), SUBJECT_MAX) if template.subject else ""
        lines = templating.render(template.body, values).splitlines() if template.body else []
        if message.is_list and channel.traits.is_for_people:
            # A template that was written for single alerts would not say which services fail.
            if subject and not templating.uses(template.subject, "subject"):
                subject = f"{subject} {message.subject}"
            if lines and not templating.uses(template.body, "groups", "standard"):
                lines += ["", *values["standard"].splitlines()]
            if lines and message.outline:  # any other URL in the text is defused
                message = replace(message, links=(*message.links, *(message.outline.links or ())))
        body = _MANY_BLANK.sub("\n\n", "\n".join(tidy(line, BODY_LINE_MAX) for line in lines))
    except Exception as error:  # noqa: BLE001 - a broken template must not stop the alert
        log.warning(
            "the template of channel %s failed with %s; the standard text is sent",
            channel.name,
            type(error).__name__,
        )
        return message
    return replace(
        message,
        subject=marked(subject or message.subject, message, SUBJECT_MAX),
        has_custom_subject=bool(subject),
        body=body.strip("\n"),
    )


def values_of(message: Message) -> dict[str, Any]:
    """The variables of a template (templating.VARIABLES and LISTS)."""
    urls = {link.kind: link.url for link in reversed(message.links)}
    return {
        **{name: getattr(message, name) for name in _TEXTS},
        "since": utc_and_local(message.since_wall, message.timezone) if message.since_wall else "",
        "at": utc_and_local(message.at_wall, message.timezone) if message.at_wall else "",
        "duration": rounded_duration(message.at_wall - message.since_wall) if message.since_wall else "",
        "incident": message.incident,
        "attempt": message.attempt,
        **{name: urls.get(kind, "") for name, kind in _LINKED.items()},
        "status": urls.get(LinkKind.STATUS, urls.get(LinkKind.INCIDENTS, "")),
        "standard": plain(message, BODY_LINE_MAX),
        "evidence": [
            {name: getattr(vote, name) for name in templating.LISTS["evidence"]} for vote in message.evidence
        ],
        "facts": [{"label": label, "value": cut(value, BODY_LINE_MAX)} for label, value in message.facts],
        "groups": [{"title": group.title, "lines": list(group.lines)} for group in message.groups],
        "links": [{"label": link.label, "url": link.url} for link in message.links],
        "notes": [{"text": note} for note in message.notes],
    }
