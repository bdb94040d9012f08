"""Executes the orders of `Claims`: proposes, searches, sends, and counts the outcomes.

The invariant: every order is answered to `Claims`, whatever fails, so that each claim ends with a reason. And
no byte of a claimed notification leaves unless the fence, `_may_send`, holds at that moment.

An attempt that exceeds its time budget is abandoned: its socket is closed and the outcome is ambiguous, or
not sent if no byte had left. Three kinds of message have no claim, and are not settled: alerts without a
majority, the tests that do not go through the ledger, and amendments.

All I/O goes through the Transport, so the simulation runs this module without threads or sockets.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections import Counter
from collections.abc import Callable, Collection
from functools import partial
from typing import Final, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from watchtower.breaker import Breaker, Breakers, Call, Event, Position, Purpose
from watchtower.clock import wait_event
from watchtower.core.commands import Answer, Claim, Settle
from watchtower.core.decide import is_as_before
from watchtower.core.formatting import plural
from watchtower.core.model import Instant, NoticeKind, Notification, Outcome, State
from watchtower.core.revisions.editing import ChannelTest
from watchtower.core.settings import Channel, Settings
from watchtower.core.status import (
    WRITE_S,
    BreakerView,
    Clock,
    DeliveryStats,
    Notified,
    Outgoing,
    Submit,
    UnconfirmedAlert,
)
from watchtower.core.verdicts.selfcheck import NO_SECRET
from watchtower.notify.channels import Redactor, build, is_unconfirmed, redacting, restrict_library_logs
from watchtower.notify.delivery import amendments
from watchtower.notify.delivery.amendment_queue import AmendmentQueue, Job, amended_channels
from watchtower.notify.delivery.claims import (
    BEGIN_S,
    HOLD_S,
    SEARCH_S,
    Claims,
    Found,
    Search,
    Sending,
    Trace,
    hold_s,
)
from watchtower.notify.delivery.failures import Fenced, cause_of, own_fault
from watchtower.notify.delivery.recorder import DETAIL_MAX, TOO_LATE, Ending, Recorder
from watchtower.notify.delivery.transport import SEARCH_BODY_MAX, Render, Transport
from watchtower.notify.message import NOTICE, Message, Tone, direct
from watchtower.notify.messages import plain_form, quorum_loss
from watchtower.notify.messages.facts import is_large, opened
from watchtower.notify.messages.render import render
from watchtower.notify.providers import pagers
from watchtower.notify.providers.slack.channel import is_receipt
from watchtower.supervision import TaskSupervisor

log = logging.getLogger(__name__)

_BREAKER_EVENTS: Final = {
    Event.OPEN: "open: too many failures, paused",
    Event.HALF_OPEN: "half-open: trying one request",
    Event.CLOSE: "closed: working again",
}
_UNSAVED: Final = "(test)"
_UNRENDERED: Final = "internal error while rendering notification %s; sending it in its plain form"

TEST_MAX_S: Final = 40.0
"""A browser waits for the test, and a proxy in between gives up after two minutes."""
STEP_AT_LEAST_S: Final = 1.0

_Result = TypeVar("_Result", Ending, Found)


class Dispatcher:
    """This peer's sender of notifications. `stats` and `redactor` may be read at any time.

    Pass applied states to `on_state` and keep `run` running. All calls must be made on the app loop.
    """

    def __init__(
        self,
        settings: Settings,
        me: str,
        clock: Clock,
        submit: Submit,
        new_id: Callable[[], str],
        *,
        transport: Transport,
        has_lost_lease: Callable[[Instant], bool],
    ) -> None:
        self._settings = settings
        self._clock = clock
        self._submit = submit
        self._new_id = new_id
        self._claims = Claims(me, new_id)
        self._rendering = threading.Lock()
        self._amendments = AmendmentQueue(me)
        self._transport = transport
        self._has_lost_lease = has_lost_lease
        self._state = State()
        self._session = 0
        self._may_sleep = False
        self._notified: Notified | None = {}
        self._notifying: Counter[str] = Counter()
        self._changed = asyncio.Event()
        self._idle = asyncio.Event()
        self._tasks = TaskSupervisor()
        self.paths = Paths(settings, clock.now())
        self._stats = DeliveryStats()
        self.redactor = Redactor(settings.channels.values(), settings)
        restrict_library_logs(self.redactor)

    @property
    def stats(self) -> DeliveryStats:
        """Delivery counters, and the current state of the breakers and of acknowledgements."""
        self._stats.breakers = self.paths.views(self._clock.now())
        self._stats.unacknowledged = self._amendments.unacknowledged()
        return self._stats

    def blocked(self) -> dict[str, str]:
        """Channels blocked by this peer's breakers, with the reasons, for its report."""
        return self.paths.report(self._clock.now())

    def trials(self, now: Instant) -> tuple[str, ...]:
        """Those of the `blocked` channels whose breaker lets one attempt through."""
        return self.paths.trials(now)

    def on_state(self, state: State, session: int) -> None:
        """Store a newly applied state and this process's session in it, which is 0 before it joins."""
        may_sleep_on = self._may_sleep and session == self._session and is_as_before(self._state, state)
        if not may_sleep_on:
            self._changed.set()
        self._state = state
        self._session = session

    def on_notified(self, notified: Notified | None) -> None:
        """Set what was sent without a majority. None means unknown, and pauses claims."""
        if notified != self._notified:
            self._notified = notified
            self._changed.set()

    def on_unconfirmed(self, alerts: tuple[UnconfirmedAlert, ...]) -> None:
        """Set the records of what was sent without a majority, whose pages may have to be acknowledged."""
        self._amendments.on_unconfirmed(alerts)

    def reload(self, settings: Settings) -> None:
        """Use other channels from now on. Attempts under way finish with the old ones."""
        self._settings = settings
        self.redactor.learn(settings.channels.values(), settings)
        self.paths.reload(settings, self._clock.now())
        self._tasks.once("loading the channels", self._warm())
        self._changed.set()

    async def run(self) -> None:
        """Dispatch until cancelled. Channel failures never raise."""
        await self._warm()
        while True:
            self._changed.clear()
            wake_boot = self._step()
            pause_s = max(0.01, wake_boot - self._clock.now().boot)
            self._may_sleep = self._has_nothing_to_send()
            if not self._may_sleep:
                pause_s = min(STEP_AT_LEAST_S, pause_s)
            await wait_event(self._changed, pause_s)

    async def _warm(self) -> None:
        for reason in (await self._transport.warm(self._settings.channels.values())).values():
            log.error("channel unusable: %s", reason)

    def _has_nothing_to_send(self) -> bool:
        """True if neither time nor a lease renewal can create work. Either can trigger amendments."""
        return self._claims.is_idle and not amended_channels(self._settings) and not self._claims.sees_queue

    async def drain(self, timeout_s: float) -> None:
        """Claim nothing more and wait for what is under way; `run` must be running."""
        self._claims.drain()
        try:
            async with asyncio.timeout(timeout_s):
                while not self._claims.is_idle:
                    self._idle.clear()
                    await self._idle.wait()
        except TimeoutError:
            log.warning("stopping with notifications still being sent; another peer will take them over")

    # Claimed notifications

    def _step(self) -> float:
        """Start a task for everything that is due. Returns when to step again at the latest."""
        now = self._clock.now()
        full = self._transport.full | self.paths.shut(now) | frozenset(self._notifying)
        orders = self._claims.step(
            self._state, self._session, self._settings, now, full, is_paused=self._notified is None
        )
        # If one of these tasks fails, its claim expires and is taken over.
        for claim in orders.claims:
            # Wait for as long as the claim could be used. On a slow disk, the next one would be no faster.
            self._tasks.once("a claim", self._propose(claim, BEGIN_S))
        for settle in orders.settles:
            self._tasks.once("a settlement", self._propose(settle, WRITE_S))
        for search in orders.searches:
            self._tasks.once("a search", self._search(search))
        for sending in orders.sends:
            self._tasks.once("a delivery", self._send(sending))
        if self._claims.is_idle:
            self._idle.set()
        self._start_amendments(now, full)
        return orders.wake_boot

    async def _propose(self, command: Claim | Settle, timeout_s: float) -> None:
        answer: Answer | None = None
        try:
            answer = await self._submit(command, timeout_s=timeout_s)
        finally:
            self._claims.note_answer(command, answer, self._clock.now())
            self._changed.set()

    async def _search(self, order: Search) -> None:
        """Search for an earlier copy. If the search fails, the delivery proceeds without it."""
        found = Found(trace=Trace.UNKNOWN, detail="the search failed")
        left_s = max(0.0, order.until_boot - self._clock.now().boot)
        try:
            first = opened(order.item, self._state)
            thread = first.receipt if first else ""
            since_wall = order.item.created_wall
            found = await self._search_channel(
                order.channel, order.item.id, since_wall, thread, within_s=left_s
            )
        finally:
            found = self._redacted(found)
            self._claims.end_search(order, found)
            self._changed.set()
        if found.trace is Trace.PRESENT:
            self._stats.reconciled_total += 1
        log.info(
            "notification %s to %s: searched the channel for an earlier copy: %s (%s)",
            order.item.id,
            order.channel.name,
            found.trace.value,
            found.detail,
        )

    async def _search_channel(
        self, channel: Channel, delivery_id: str, since_wall: float, thread: str = "", *, within_s: float
    ) -> Found:
        future = self._transport.search(channel, delivery_id, since_wall, thread)
        done, _ = await asyncio.wait({future}, timeout=within_s)
        if done:
            return future.result()
        future.cancel()
        return Found(trace=Trace.UNKNOWN, detail="no answer in time")

    async def _send(self, order: Sending) -> None:
        """One attempt, from rendering to the outcome that is to be settled."""
        channel = order.channel
        if order.is_takeover:
            self._stats.takeovers_total += 1
        fence = partial(self._may_send, order)
        recorder = Recorder(fence, redact=self.redactor.redact)
        now_wall = self._clock.now().wall
        message = partial(self._render, order, self._state, self._settings, now_wall, self._notified or {})
        left_s = order.ends_boot - self._clock.now().boot

        ending = await self._attempt(left_s, channel, message, recorder)

        outcome = self._claims.end_attempt(order, ending, self._clock.now())
        is_rejected_for_good = ending.outcome is Outcome.REJECTED and ending.is_permanent
        if is_rejected_for_good and channel.fallback:
            self.paths.count_fallback(channel.name, self._clock.now())
        self._count(channel.name, outcome, ending)
        self._log(order, outcome, ending)
        self._changed.set()

    def _may_send(self, order: Sending) -> bool:
        """Check the fence. This runs in a channel's thread, so it reads only atomically replaced values."""
        now = self._clock.now()
        holds_claim = self._claims.may_send(self._state, self._session, order, now.boot)
        return holds_claim and not self._has_lost_lease(now)

    def _render(
        self, order: Sending, state: State, settings: Settings, now_wall: float, notified: Notified
    ) -> Message:
        """Runs in a channel's thread. Large messages take turns: together they could all miss BEGIN_S."""
        if not is_large(order.item, state, settings):
            return _message(order, state, settings, now_wall, notified)
        with self._rendering:
            if not self._may_send(order):  # rendering it would make the next one late too
                raise Fenced(TOO_LATE.detail)
            return _message(order, state, settings, now_wall, notified)

    def _log(self, order: Sending, outcome: Outcome, ending: Ending) -> None:
        is_whole = outcome is Outcome.ACCEPTED and not ending.cause.is_partial
        level = logging.INFO if is_whole else logging.WARNING
        log.log(
            level,
            "notification %s to %s%s %s%s: %s",
            order.item.id,
            order.channel.name,
            f", attempt {order.item.attempt}," if order.item.attempt > 1 else "",
            _outcome_text(outcome),
            f" ({ending.detail})" if ending.detail else "",
            _description(order.item),
        )

    # One attempt, with or without a claim

    async def _attempt(
        self, budget_s: float, channel: Channel, message: Render, recorder: Recorder
    ) -> Ending:
        """Send once. Never raises, because the claim must be settled with a reason in every case."""
        if channel.lacks_secret:  # a permanent error or an open breaker would outlast the repair
            return Ending(outcome=Outcome.REJECTED, detail=NO_SECRET)
        more_s = max(0.0, hold_s(channel) - HOLD_S)
        trip = self.paths.begin(channel.name, self._clock.now(), more_s)
        ending = None  # after an exception it stays None, which the breaker does not count
        try:
            future = self._transport.post(channel, message, recorder)
            ending = await self._await_or_abandon(budget_s, future, recorder)
        except Fenced:  # a large message has waited too long to be rendered
            return TOO_LATE
        except Exception as error:  # the root of the attempt
            log.exception("internal error while sending to channel %s", channel.name)
            abandoned = recorder.abandon()
            if abandoned.outcome is Outcome.ACCEPTED:
                return abandoned
            return replace(abandoned, detail=own_fault(error), cause=cause_of(error))
        finally:
            self.paths.end(trip, ending, self._clock.now())
        return ending

    async def _await_or_abandon(
        self, budget_s: float, future: asyncio.Future[Ending], recorder: Recorder
    ) -> Ending:
        done, _ = await asyncio.wait({future}, timeout=budget_s)
        if done:
            return self._redacted(future.result())
        ending = recorder.abandon()
        future.cancel()
        return self._redacted(ending)

    async def _send_unclaimed(
        self, name: str, message: Render, fence: Callable[[], bool] = lambda: True
    ) -> Ending:
        """One attempt without a claim. The caller decides whether to try again."""
        channel = self._settings.alert_channels.get(name)
        if channel is None or name in self._transport.full:
            why = "is not configured" if channel is None else "is still busy with stalled deliveries"
            ending = Ending(outcome=Outcome.NOT_SENT, detail=f"channel {name} {why}")
        else:
            recorder = Recorder(fence, redact=self.redactor.redact)
            ending = await self._attempt(hold_s(channel), channel, message, recorder)
        self._count(name, ending.outcome, ending)
        log.debug("message to %s %s (%s)", name, _outcome_text(ending.outcome), ending.detail)
        return ending

    def _redacted(self, result: _Result) -> _Result:
        detail = self.redactor.redact(result.detail)
        # The id of a Slack channel may be a part of the URL, but is no secret, and the thread is found by it.
        receipt = result.receipt if is_receipt(result.receipt) else self.redactor.redact(result.receipt)
        return replace(result, detail=detail[:DETAIL_MAX], receipt=receipt[:DETAIL_MAX])

    def _count(self, channel: str, outcome: Outcome, ending: Ending) -> None:
        key = (channel, outcome.value)
        self._stats.outcomes_total[key] = self._stats.outcomes_total.get(key, 0) + 1
        if ending.is_fenced:
            self._stats.fenced_total += 1
        if outcome is Outcome.AMBIGUOUS:
            self._stats.ambiguous_total += 1

    # Alerts without a majority

    async def notify(
        self, name: str, outgoing: Outgoing, fence: Callable[[], bool] = lambda: True
    ) -> Outcome:
        """Send a notification without a majority, if `fence` holds before its first byte.

        Nothing is claimed for the channel meanwhile: a recovery could otherwise overtake the ledger's alert.
        """
        self._notifying[name] += 1
        try:
            return await self._notify(name, outgoing, fence)
        finally:
            self._notifying -= Counter((name,))
            self._changed.set()

    async def _notify(self, name: str, outgoing: Outgoing, fence: Callable[[], bool]) -> Outcome:
        channel = self._settings.channels.get(name)
        may_repeat = outgoing.is_retry(name)
        if outgoing.may_have_arrived(name) and channel is not None:
            since_wall = outgoing.alerts[0].at_wall
            found = await self._search_channel(channel, outgoing.id, since_wall, within_s=SEARCH_S)
            if found.trace is Trace.PRESENT:
                self._note_accepted(name, outgoing, found.receipt)
                return Outcome.ACCEPTED
            may_repeat &= found.trace is Trace.UNKNOWN
        message = self._renderer(name, outgoing, may_repeat=may_repeat)
        ending = await self._send_unclaimed(name, message, fence)
        if ending.outcome is Outcome.ACCEPTED:
            self._note_accepted(name, outgoing, ending.receipt)
        return ending.outcome

    def _note_accepted(self, name: str, outgoing: Outgoing, receipt: str) -> None:
        try:
            self._amendments.notified(name, outgoing, receipt, self._clock.now())
        except Exception:  # the caller must learn the outcome, or it would send the message again
            log.exception("notification %s cannot be edited later", outgoing.id)

    def _renderer(self, name: str, outgoing: Outgoing, *, may_repeat: bool) -> Render:
        """The result runs in a channel's thread, which must not read the amendments."""
        settings = self._settings
        now_wall = self._clock.now().wall

        def plain() -> Message:
            return plain_form.of_outgoing(outgoing, settings, now_wall, may_repeat=may_repeat)

        try:
            first = self._amendments.first_message(name, outgoing)
        except Exception:  # an alert without its details is better than none
            log.exception(_UNRENDERED, outgoing.id)
            return plain

        def message() -> Message:
            try:
                full = quorum_loss.describe(outgoing, settings, now_wall, may_repeat=may_repeat, channel=name)
            except Exception:  # as above
                log.exception(_UNRENDERED, outgoing.id)
                return plain()
            return replace(full, opened=first)

        return message

    # Tests

    async def send_notice(self, channel: str, title: str, lines: tuple[str, ...]) -> str:
        """Send a notice outside the ledger to test a channel. Returns "" if accepted, else the reason."""
        notice = self._notice(title, lines)
        ending = await self._send_unclaimed(channel, lambda: notice)
        if ending.cause.is_partial:
            return ending.detail
        return "" if ending.outcome is Outcome.ACCEPTED else f"{ending.outcome.value}: {ending.detail}"

    async def send_test(self, channel: Channel) -> ChannelTest:
        """Test a valid channel that need not be configured, and close the page that this opens."""
        plugin = await asyncio.to_thread(build, channel)
        text = f"This is a test of channel {channel.name}. Nothing is wrong, and nothing needs to be done."
        message = replace(self._notice("Test message", (text,)), root=f"test-{self._new_id()}")
        ending = await self._send_unsaved(channel, message)
        test = ChannelTest(ending.outcome, ending.detail, channel.schema, is_partial=ending.cause.is_partial)
        if ending.outcome is Outcome.ACCEPTED and is_unconfirmed(plugin):
            return replace(test, outcome=Outcome.AMBIGUOUS, detail="this kind of channel confirms nothing")
        if ending.outcome not in (Outcome.ACCEPTED, Outcome.AMBIGUOUS) or not pagers.opens_pages(plugin):
            return test
        if pagers.can_close_one(plugin):
            closing = await self._send_unsaved(channel, replace(message, tone=Tone.SUCCESS))
            # A request that was not answered may still arrive after the one that closes its page.
            if ending.outcome is closing.outcome is Outcome.ACCEPTED:
                return replace(test, page="closed")
        return replace(test, page="open")

    async def _send_unsaved(self, channel: Channel, message: Message) -> Ending:
        """One attempt that uses no breaker, counter or thread of the configured channels."""
        if _UNSAVED in self._transport.full:
            return Ending(outcome=Outcome.NOT_SENT, detail="earlier tests are still waiting for an answer")
        with redacting(channel) as redactor:
            recorder = Recorder(lambda: True, redact=redactor.redact)
            future = self._transport.post(replace(channel, name=_UNSAVED), lambda: message, recorder)
            ending = await self._await_or_abandon(min(hold_s(channel), TEST_MAX_S), future, recorder)
        return replace(ending, detail=redactor.redact(ending.detail))

    def _notice(self, title: str, lines: tuple[str, ...]) -> Message:
        return direct(
            settings=self._settings,
            kind=NOTICE,
            title=title,
            lines=lines,
            delivery_id=self._new_id(),
            at_wall=self._clock.now().wall,
        )

    # Amendments

    def _start_amendments(self, now: Instant, full: Collection[str]) -> None:
        try:
            self._amendments.observe(self._state, self._session, self._settings, now, self._notified)
            while job := self._amendments.take(self._settings, now, full):
                self._tasks.once("an amendment", self._amend(job, self._settings))
        except Exception:  # alerts must go on without them
            log.exception("internal error while queueing amendments")

    async def _amend(self, job: Job, settings: Settings) -> None:
        """One attempt at an amendment. Neither the ledger nor the breaker learns of it."""
        amendment = job.amendment
        channel = settings.channels[amendment.channel]
        search_s = SEARCH_S if job.may_exist else 0.0
        until_boot = self._clock.now().boot + search_s + BEGIN_S
        fence = partial(self._may_amend, job, until_boot)
        recorder = Recorder(fence, SEARCH_BODY_MAX, self.redactor.redact)
        try:
            message = partial(amendments.describe, amendment, self._state, settings)
            future = self._transport.amend(channel, message, recorder, may_exist=job.may_exist)
            ending = await self._await_or_abandon(search_s + hold_s(channel), future, recorder)
        except Exception as error:  # the root of the attempt
            log.exception("internal error while amending a message in channel %s", channel.name)
            ending = replace(
                recorder.abandon(), detail=own_fault(error), cause=cause_of(error), is_permanent=True
            )
        self._amendments.end_attempt(job, ending, self._clock.now())
        self._report_amendment(job, ending)
        if amendment.page:  # the next one of a burst need not wait
            self._changed.set()

    def _may_amend(self, job: Job, until_boot: float) -> bool:
        """The fence of an amendment. Like `_may_send`, it runs in a channel's thread."""
        now = self._clock.now()
        if now.boot > until_boot or not self._amendments.is_mine(job, now):
            return False
        return job.is_local or not self._has_lost_lease(now)

    def _report_amendment(self, job: Job, ending: Ending) -> None:
        amendment = job.amendment
        key = amendment.channel, ending.outcome.value
        self._stats.amendments_total[key] = self._stats.amendments_total.get(key, 0) + 1
        if amendment.page:
            what = "acknowledgement of page"
        elif amendment.is_reply:
            what = "reply to message"
        else:
            what = "edit of message"
        log.log(
            _amendment_log_level(job, ending),
            "%s %s in %s %s (%s)",
            what,
            amendment.opened.delivery_id,
            amendment.channel,
            _outcome_text(ending.outcome),
            ending.detail,
        )


class Trip(Struct, frozen=True):
    """A send in progress. Without a `call` its breaker does not count it."""

    breaker: Breaker
    call: Call | None


class Paths:
    """This peer's circuit breakers, one for the network path to each channel.

    A rejected token is a success here: it proves that the path works. Nothing is claimed for a channel whose
    breaker is open; the core assigns another sender based on `report`.
    """

    def __init__(self, settings: Settings, now: Instant) -> None:
        self.breakers = Breakers(settings.breakers, _log_breaker_event)
        self._create(settings, now)

    def reload(self, settings: Settings, now: Instant) -> None:
        """Apply new breaker settings and channels."""
        self.breakers.reload(settings.breakers, {Purpose.CHANNEL: settings.channels})
        self._create(settings, now)

    def _create(self, settings: Settings, now: Instant) -> None:
        """Create the breakers up front, so that they are displayed before the first send."""
        for name in settings.channels:
            self.breakers.get(Purpose.CHANNEL, name, now.boot)

    def shut(self, now: Instant) -> frozenset[str]:
        """Channels that nothing may be claimed for: their breaker is open, or its one trial is under way."""
        exceptions = self.breakers.not_closed(Purpose.CHANNEL, now.boot)
        return frozenset(name for name, breaker in exceptions if not breaker.allows(now.boot))

    def begin(self, channel: str, now: Instant, more_s: float = 0.0) -> Trip:
        """Start a send that may take `more_s` longer than usual.

        A send that was claimed before the breaker opened proceeds, but is not counted.
        """
        breaker = self.breakers.get(Purpose.CHANNEL, channel, now.boot)
        return Trip(breaker=breaker, call=breaker.begin(now.boot, more_s))

    @staticmethod
    def end(trip: Trip, ending: Ending | None, now: Instant) -> None:
        """Count the result. None and an internal error say nothing about the path."""
        if trip.call is None:
            return
        if ending is None or ending.is_fenced or ending.cause.is_own_fault:
            trip.breaker.cancel(trip.call, now.boot)
        elif is_failure(ending):
            trip.breaker.fail(trip.call, now.boot, ending.detail)
        else:
            trip.breaker.succeed(trip.call, now.boot)

    def count_fallback(self, channel: str, now: Instant) -> None:
        """Record that a delivery was moved from this channel to its fallback."""
        self.breakers.get(Purpose.CHANNEL, channel, now.boot).fell_back(now.boot)

    def report(self, now: Instant) -> dict[str, str]:
        """Channels whose breaker is not closed, as `position: reason`.

        The text does not change with time, so it is replicated only once.
        """
        exceptions = self.breakers.not_closed(Purpose.CHANNEL, now.boot)
        return {name: f"{breaker.position.value}: {breaker.why}" for name, breaker in exceptions}

    def trials(self, now: Instant) -> tuple[str, ...]:
        """Channels whose breaker is half-open."""
        exceptions = self.breakers.not_closed(Purpose.CHANNEL, now.boot)
        return tuple(name for name, breaker in exceptions if breaker.position is Position.HALF_OPEN)

    def reset(self, channel: str, now: Instant) -> None:
        """Forget the failures that an experiment has caused, which would delay real alerts."""
        self.breakers.get(Purpose.CHANNEL, channel, now.boot).reset(now.boot)

    def views(self, now: Instant) -> tuple[BreakerView, ...]:
        """All breakers, for display."""
        return self.breakers.views(now)


def _message(
    order: Sending, state: State, settings: Settings, now_wall: float, notified: Notified
) -> Message:
    """The full message, or its plain form if that cannot be made or broke the previous attempt."""
    item = order.item
    try:
        message = render(
            item, state, settings, may_repeat=order.may_repeat, now_wall=now_wall, notified=notified
        )
    except Exception:  # an alert without its details is better than none
        log.exception(_UNRENDERED, item.id)
        return plain_form.of_notification(item, state, settings, may_repeat=order.may_repeat)
    # After a request, the transport could not try the plain form itself without risking a duplicate.
    return plain_form.of_message(message) if _has_broken_last_attempt(item) else message


def _has_broken_last_attempt(item: Notification) -> bool:
    """True if it ended with an internal error. The detail of a rejection is the channel's text."""
    if not item.attempts:
        return False
    last = item.attempts[-1]
    is_our_text = last.outcome in (Outcome.NOT_SENT, Outcome.AMBIGUOUS)
    return is_our_text and last.cause.is_own_fault


def is_failure(ending: Ending) -> bool:
    """True if the path failed. It works if a rejection is permanent, about one message, or asks to wait."""
    if ending.outcome in (Outcome.NOT_SENT, Outcome.AMBIGUOUS):
        return True
    is_answer = ending.is_permanent or ending.is_about_content or ending.retry_after_s > 0
    return ending.outcome is Outcome.REJECTED and not is_answer


def _amendment_log_level(job: Job, ending: Ending) -> int:
    if job.amendment.page:  # until it is acknowledged, the page goes on escalating
        has_failed = ending.outcome is not Outcome.ACCEPTED and not ending.is_fenced
        return logging.WARNING if has_failed else logging.INFO
    if ending.is_permanent:
        return logging.WARNING
    return logging.DEBUG if job.failures > 1 else logging.INFO


def _log_breaker_event(purpose: Purpose, name: str, event: Event) -> None:
    if event in _BREAKER_EVENTS:
        level = logging.INFO if event is Event.CLOSE else logging.WARNING
        log.log(level, "circuit breaker of %s %s %s", purpose.value, name, _BREAKER_EVENTS[event])


def _outcome_text(outcome: Outcome) -> str:
    texts = {Outcome.AMBIGUOUS: "may have been delivered", Outcome.DEAD: "failed and will not be retried"}
    return texts.get(outcome, outcome.value.replace("_", " "))


def _description(item: Notification) -> str:
    """Describe the item for the log, such as `incident 17 shop resolved` or `test message`."""
    if item.kind.is_of_incident:
        return f"incident {item.incident} {item.service.replace('/', ' ')} {item.kind}"
    if item.kind is NoticeKind.DIGEST:
        return f"digest of {plural(len(item.members), 'alert')}"
    if item.kind is NoticeKind.POST:
        return f"{item.notice.reason} on {item.service}"
    texts = {
        NoticeKind.TEST: "test message",
        NoticeKind.CEILING: "rate limit reached",
        NoticeKind.AUDIT: "audit",
        NoticeKind.REVISION: f"notice of revision {item.notice.step}",
    }
    return texts.get(item.kind, "summary of missed outages")
