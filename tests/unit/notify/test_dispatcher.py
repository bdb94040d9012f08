"""The dispatcher with a manual transport: no thread, no socket, every step of a delivery by hand."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest
from msgspec.structs import replace
from support.core.builders import Book, instant, service, settings
from support.notify.claims_bench import ACCEPTED, LOST
from support.notify.samples import unconfirmed

from watchtower.core.commands import Answer, Claim, Command, Settle
from watchtower.core.meanings import AttemptCause
from watchtower.core.model import COMMAND_VERSION, Instant, Outcome, Severity, Stage
from watchtower.core.schema.routes import Mention
from watchtower.core.secret import Secret
from watchtower.core.settings import BreakerSettings, Channel
from watchtower.core.status import Content
from watchtower.notify.delivery.claims import BEGIN_S, BUDGET_S, HOLD_S, Found, Trace
from watchtower.notify.delivery.dispatcher import Dispatcher
from watchtower.notify.delivery.failures import Fenced, cause_of, own_fault
from watchtower.notify.delivery.recorder import Ending, Recorder
from watchtower.notify.delivery.transport import Render, ThreadTransport
from watchtower.notify.message import Message
from watchtower.notify.messages.plain_form import SUMMARY

REFUSED = Ending(outcome=Outcome.NOT_SENT, detail="connection refused")


class Hands:
    """A transport whose sends and searches end when the test says so."""

    def __init__(self) -> None:
        self.full: frozenset[str] = frozenset()
        self.posts: list[tuple[Message, Recorder, asyncio.Future[Ending]]] = []
        self.searches: list[tuple[str, float, asyncio.Future[Found]]] = []

    def post(self, channel: Channel, render: Render, recorder: Recorder) -> asyncio.Future[Ending]:
        """One more send in progress."""
        assert channel.name == "chat"
        future: asyncio.Future[Ending] = asyncio.get_running_loop().create_future()
        self.posts.append((render(), recorder, future))
        return future

    def search(
        self, channel: Channel, delivery_id: str, since_wall: float, thread: str = ""
    ) -> asyncio.Future[Found]:
        """One more search in progress."""
        assert channel.name == "chat"
        future: asyncio.Future[Found] = asyncio.get_running_loop().create_future()
        self.searches.append((delivery_id, since_wall, future))
        return future

    async def warm(self, configured: Iterable[Channel]) -> dict[str, str]:
        """Nothing to load."""
        assert [channel.name for channel in configured] == ["chat"]
        return {}


class Table:
    """One peer's dispatcher, with its transport, ledger and clock."""

    def __init__(self) -> None:
        self.book = Book()
        self.boot = 100.0
        self.hands = Hands()
        self.proposed: list[Command] = []
        self.has_lost_lease = False
        ids = iter(range(1_000))
        self.dispatcher = Dispatcher(
            settings(service("web")),
            "a",
            self,
            self.submit,
            lambda: f"id-{next(ids)}",
            transport=self.hands,
            has_lost_lease=lambda _: self.has_lost_lease,
        )

    def now(self) -> Instant:
        """The test's clock."""
        return instant(self.boot)

    async def submit(self, command: Command, *, timeout_s: float = 2.0) -> Answer | None:
        """Applied at once."""
        self.proposed.append(command)
        answer = self.book.do("a", command)
        self.spread()
        return answer

    def spread(self) -> None:
        """The dispatcher sees the applied state."""
        self.dispatcher.on_state(self.book.state, self.book.state.row("a").session)

    async def turns(self) -> None:
        """Everything that can go on without the test has gone on."""
        for _ in range(20):
            await asyncio.sleep(0)  # noqa: TID251 - gives the loop its turns, waits for nothing

    async def later(self, seconds: float) -> None:
        """Advance the clock and let the dispatcher step."""
        self.boot += seconds
        self.spread()
        await self.turns()

    def commands(self, kind: type[Claim | Settle]) -> list[Command]:
        """What was proposed so far, of that kind."""
        return [command for command in self.proposed if isinstance(command, kind)]


@asynccontextmanager
async def working(table: Table | None = None) -> AsyncIterator[Table]:
    """A dispatcher at work with one notification claimed and its send in progress."""
    table = table or Table()
    running = asyncio.create_task(table.dispatcher.run())
    table.book.opened()
    table.spread()
    await table.turns()
    try:
        yield table
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


def test_nothing_is_settled_before_the_send_has_ended() -> None:
    async def scenario() -> None:
        async with working() as table:
            ((message, _, future),) = table.hands.posts
            await table.later(3.0)
            assert (len(table.commands(Claim)), table.commands(Settle)) == (1, [])
            future.set_result(ACCEPTED)
            await table.turns()
            (settle,) = table.commands(Settle)
            assert isinstance(settle, Settle)
            assert (settle.id, settle.outcome) == (message.delivery_id, Outcome.ACCEPTED)

    asyncio.run(scenario())


def test_an_alert_waits_for_the_other_peers_and_is_sent_after_an_unconfirmed_one() -> None:
    async def scenario() -> None:
        table = Table()
        table.dispatcher.on_notified(None)
        async with working(table):
            assert table.proposed == []
            table.dispatcher.on_notified({("web", "chat"): table.now().wall - 40})
            await table.turns()
            ((message, _, _),) = table.hands.posts
            (note,) = message.notes
            assert note.startswith("This confirms the unconfirmed alert of ")
            assert not message.is_repeat

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("perhaps", "trace", "is_repeat"),
    [
        ((), None, False),
        (("mail",), None, False),
        (("chat",), Trace.ABSENT, False),
        (("chat",), Trace.UNKNOWN, True),
    ],
    ids=["first attempt", "another channel may have it", "not found", "retry"],
)
def test_an_unconfirmed_alert_is_a_repeat_only_where_it_may_have_arrived(
    perhaps: tuple[str, ...], trace: Trace | None, is_repeat: bool
) -> None:
    async def scenario() -> None:
        table, first = Table(), unconfirmed(Content.DOWN, "web")
        alert = replace(first.alerts[0], channel="mail", maybe_delivered=perhaps)
        outgoing = replace(first, channels=("mail", "chat"), alerts=(alert,))
        sending = asyncio.create_task(table.dispatcher.notify("chat", outgoing))
        await table.turns()
        assert [search[0] for search in table.hands.searches] == [outgoing.id] * bool(trace)
        if trace:
            table.hands.searches[0][2].set_result(Found(trace=trace))
            await table.turns()
        ((message, _, future),) = table.hands.posts
        future.set_result(ACCEPTED)
        assert (await sending, message.is_repeat) == (Outcome.ACCEPTED, is_repeat)

    asyncio.run(scenario())


def test_transport_checks_the_claim_before_sending() -> None:
    """The check fails once the claim has expired or was taken over, or this peer's lease has expired."""

    async def scenario(*, is_taken: bool, late_s: float, has_lost_lease: bool = False) -> None:
        async with working() as table:
            ((_, recorder, _),) = table.hands.posts
            table.has_lost_lease = has_lost_lease
            if is_taken:
                (item,) = table.book.items(1)
                table.book.assign(item, "b")
                assert table.book.claim(item, "b").ok
                table.spread()
            table.boot += late_s
            recorder.pass_fence(None)

    asyncio.run(scenario(is_taken=False, late_s=HOLD_S - BUDGET_S))
    with pytest.raises(Fenced):
        asyncio.run(scenario(is_taken=False, late_s=HOLD_S - BUDGET_S + 0.1))
    with pytest.raises(Fenced):
        asyncio.run(scenario(is_taken=True, late_s=0.0))
    with pytest.raises(Fenced):
        asyncio.run(scenario(is_taken=False, late_s=0.0, has_lost_lease=True))


@pytest.mark.parametrize(("trace", "copies"), [(Trace.PRESENT, 1), (Trace.ABSENT, 2), (Trace.UNKNOWN, 2)])
def test_what_may_have_arrived_is_searched_first(trace: Trace, copies: int) -> None:
    """The search starts at the creation time, and only what it does not find is sent again."""

    async def scenario() -> None:
        async with working() as table:
            ((_, _, first),) = table.hands.posts
            first.set_result(LOST)
            await table.later(0.0)
            await table.later(17.0)
            (item,) = table.book.items(1)
            ((delivery_id, since_wall, searching),) = table.hands.searches
            assert (delivery_id, since_wall, len(table.hands.posts)) == (item.id, item.created_wall, 1)
            searching.set_result(Found(trace=trace, receipt="C1/2.3", detail="seen"))
            await table.turns()
            assert len(table.hands.posts) == copies
            if trace is Trace.PRESENT:
                assert table.book.item(item).stage is Stage.DELIVERED
                assert table.book.item(item).receipt == "C1/2.3"
                assert table.dispatcher.stats.reconciled_total == 1
            else:
                assert table.hands.posts[1][0].is_repeat is (trace is Trace.UNKNOWN)

    asyncio.run(scenario())


def test_a_search_that_breaks_is_an_unknown_trace() -> None:
    """Whatever is wrong with the transport, the alert goes out, and says that it may be a repeat."""

    async def scenario() -> None:
        async with working() as table:
            table.hands.posts[0][2].set_result(LOST)
            await table.later(0.0)
            await table.later(17.0)
            table.hands.searches[0][2].set_exception(RuntimeError("broken"))
            await table.turns()
            assert table.hands.posts[1][0].is_repeat

    asyncio.run(scenario())


@pytest.mark.parametrize("is_direct", [False, True])
def test_an_internal_error_is_reported_as_such(*, is_direct: bool) -> None:
    """The network is not blamed, the breaker counts nothing, and no exception text leaks."""

    async def scenario() -> None:
        async with working() as table:
            notifying = (
                asyncio.create_task(table.dispatcher.send_notice("chat", "Test", ())) if is_direct else None
            )
            await table.turns()
            table.hands.posts[-1][2].set_exception(KeyError("S3cretPassw0rd"))
            await table.turns()
            if notifying is not None:
                assert await notifying == "not_sent: watchtower itself failed (KeyError)"
            else:
                (item,) = table.book.items(1)
                assert item.attempts[-1].detail == "watchtower itself failed (KeyError)"
            (view,) = table.dispatcher.stats.breakers
            assert view.totals["failure"] == 0

    asyncio.run(scenario())


async def _fail(table: Table, ending: Ending, seconds: float) -> int:
    """Every send in the next seconds ends so; how many there were."""
    sends = len(table.hands.posts)
    for _ in range(round(seconds)):
        for _, _, future in table.hands.posts:
            if not future.done():
                future.set_result(ending)
        await table.later(1.0)
    return len(table.hands.posts) - sends


def test_an_open_breaker_claims_nothing_and_burns_no_attempt() -> None:
    async def scenario() -> None:
        async with working() as table:
            await _fail(table, REFUSED, 40.0)
            assert table.dispatcher.blocked() == {"chat": "open: connection refused"}
            (item,) = table.book.items(1)
            assert (item.attempt, item.stage, len(table.commands(Claim))) == (5, Stage.PENDING, 5)
            await table.later(35.0)
            assert table.dispatcher.blocked() == {"chat": "half-open: connection refused"}
            await table.later(0.0)
            assert len(table.hands.posts) == 6
            table.hands.posts[-1][2].set_result(ACCEPTED)
            await table.turns()
            assert table.dispatcher.blocked() == {}
            (view,) = table.dispatcher.stats.breakers
            assert (view.state, view.totals["open"], view.totals["close"], view.totals["fire"]) == (
                "closed",
                1,
                1,
                6,
            )

    asyncio.run(scenario())


@pytest.mark.parametrize(
    "ending",
    [
        Ending(outcome=Outcome.REJECTED, detail="HTTP 429", retry_after_s=1.0),
        Ending(outcome=Outcome.REJECTED, detail="HTTP 404: no_service", is_permanent=True),
    ],
    ids=["429 with Retry-After", "permanent"],
)
def test_a_rejection_does_not_open_the_breaker(ending: Ending) -> None:
    async def scenario() -> None:
        async with working() as table:
            sends = await _fail(table, ending, 60.0)
            assert sends >= 5
            assert table.dispatcher.blocked() == {}

    asyncio.run(scenario())


def test_a_direct_notice_passes_an_open_breaker() -> None:
    async def notify(table: Table) -> None:
        notice = asyncio.create_task(table.dispatcher.send_notice("chat", "blind", ("No majority.",)))
        await table.turns()
        table.hands.posts[-1][2].set_result(ACCEPTED)
        assert await notice == ""

    async def scenario() -> None:
        async with working() as table:
            await _fail(table, REFUSED, 40.0)
            await notify(table)
            assert table.dispatcher.blocked() == {"chat": "open: connection refused"}
            table.boot += 30.0
            await notify(table)
            assert table.dispatcher.blocked() == {}

    asyncio.run(scenario())


def test_leaving_for_the_fallback_is_counted() -> None:
    async def scenario() -> None:
        async with working() as table:
            config = settings(service("web"))
            chat = replace(config.channels["chat"], fallback="mail")
            table.dispatcher.reload(replace(config, channels={"chat": chat}))
            table.book.closed()
            table.hands.posts[0][2].set_result(ACCEPTED)
            await table.later(1.0)
            refusal = Ending(outcome=Outcome.REJECTED, detail="HTTP 404: no_service", is_permanent=True)
            table.hands.posts[1][2].set_result(refusal)
            await table.turns()
            (view,) = table.dispatcher.stats.breakers
            counts = [view.totals[event] for event in ("fire", "success", "failure", "fallback")]
            assert counts == [2, 2, 0, 1]

    asyncio.run(scenario())


def test_new_breaker_settings_reset_the_breakers() -> None:
    async def scenario() -> None:
        async with working() as table:
            await _fail(table, REFUSED, 40.0)
            table.dispatcher.reload(settings(service("web")))
            assert list(table.dispatcher.blocked()) == ["chat"]
            table.dispatcher.reload(replace(settings(service("web")), breakers=BreakerSettings(reset_s=5.0)))
            assert table.dispatcher.blocked() == {}

    asyncio.run(scenario())


def test_what_cannot_be_rendered_is_sent_in_its_plain_form() -> None:
    async def scenario() -> None:
        table = Table()
        table.book.opened()
        (item,) = table.book.items(1)
        broken = replace(item, notice=replace(item.notice, since_wall=1e18))
        table.book.state = replace(table.book.state, notifications={item.id: broken})
        running = asyncio.create_task(table.dispatcher.run())
        await table.later(0.0)
        ((message, _, future),) = table.hands.posts
        assert (message.delivery_id, message.subject) == (item.id, "[DOWN] web - test")
        future.set_result(ACCEPTED)
        await table.turns()
        assert table.book.item(item).stage is Stage.DELIVERED
        running.cancel()

    asyncio.run(scenario())


@pytest.mark.parametrize(("broken", "is_plain"), [("first_message", True), ("notified", False)])
def test_an_error_neither_blocks_nor_repeats_an_unconfirmed_alert(broken, is_plain) -> None:
    async def scenario() -> None:
        table = Table()
        setattr(table.dispatcher._amendments, broken, Mock(side_effect=KeyError))
        sending = asyncio.create_task(table.dispatcher.notify("chat", unconfirmed(Content.DOWN, "web")))
        await table.turns()
        ((message, _, future),) = table.hands.posts
        future.set_result(ACCEPTED)
        assert (await sending, SUMMARY in message.summary) == (Outcome.ACCEPTED, is_plain)

    asyncio.run(scenario())


def test_a_plugin_that_breaks_opens_no_breaker_and_gets_the_plain_form_next() -> None:
    """It may have sent a request before it broke, so that takes another attempt."""

    async def scenario() -> None:
        async with working() as table:
            broken = Ending(
                outcome=Outcome.AMBIGUOUS,
                detail=f"sent, then {own_fault(KeyError())}",
                cause=cause_of(KeyError()),
            )
            table.hands.posts[0][2].set_result(broken)
            await table.later(0.0)
            await table.later(17.0)
            table.hands.searches[0][2].set_result(Found(trace=Trace.UNKNOWN))
            await table.turns()
            assert [message.summary == SUMMARY for message, _, _ in table.hands.posts] == [False, True]
            (view,) = table.dispatcher.stats.breakers
            assert view.totals["failure"] == 0

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("secret", "detail", "stored"),
    [
        ("watchtower", "watchtower itself failed (KeyError)", "*** itself failed (KeyError)"),
        ("answer", "sent, then no answer; an answer is due", "sent, then no ***; an *** is due"),
        ("k7%20no%20answer%20Zq9", "the user k7 no answer Zq9 is unknown", "the user *** is unknown"),
    ],
)
def test_masking_a_secret_does_not_hide_the_cause_of_an_attempt(secret, detail, stored) -> None:
    """The next attempt depends on that cause."""

    async def scenario() -> None:
        async with working() as table:
            channel = Channel(
                name="mail",
                schema="mailtos",
                url=Secret(f"mailtos://{secret}:S3cretPassw0rd@mail.example.com"),
            )
            table.dispatcher.redactor.learn([channel])
            table.book.state = replace(table.book.state, gate=COMMAND_VERSION)
            cause = AttemptCause(is_unanswered=True)
            table.hands.posts[0][2].set_result(Ending(outcome=Outcome.AMBIGUOUS, detail=detail, cause=cause))
            await table.later(0.0)
            (item,) = table.book.items(1)
            assert (item.attempts[-1].detail, item.attempts[-1].cause) == (stored, cause)

    asyncio.run(scenario())


@pytest.mark.parametrize(("elsewhere", "expected"), [((), ("here",)), (("b", "c"), ())])
def test_blind_monitoring_mentions_like_a_critical_alert(
    elsewhere: tuple[str, ...], expected: tuple[str, ...]
) -> None:
    """With `policy: hold` nothing else would. Where a majority goes on, that one mentions."""

    async def scenario() -> None:
        table, wanted = Table(), settings(service("web"))
        chat = replace(wanted.channels["chat"], mention=(Mention(Severity.CRITICAL, "here"),))
        table.dispatcher.reload(replace(wanted, channels={"chat": chat}))
        notice = unconfirmed(Content.NO_MAJORITY, "cluster", elsewhere=elsewhere)
        sending = asyncio.create_task(table.dispatcher.notify("chat", notice))
        await table.turns()
        ((message, _, future),) = table.hands.posts
        future.set_result(ACCEPTED)
        assert (await sending, message.mentions) == (Outcome.ACCEPTED, expected)

    asyncio.run(scenario())


def test_a_message_is_rendered_outside_the_loop() -> None:
    def render() -> Message:
        raise LookupError(threading.current_thread().name)

    async def scenario() -> None:
        transport, channel, recorder = ThreadTransport(), settings().channels["chat"], Recorder(lambda: True)
        with pytest.raises(LookupError, match="delivery"):
            await transport.post(channel, render, recorder)
        with pytest.raises(LookupError, match="amendment"):
            await transport.amend(channel, render, recorder, may_exist=False)

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("large", "has_expired", "locked"), [(1, False, [False]), (0, False, [True]), (0, True, [])]
)
def test_large_messages_are_rendered_in_turn_unless_it_is_too_late(
    large: int, has_expired: bool, locked: list[bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    table, seen = Table(), []

    def post(channel: Channel, message: Render, recorder: Recorder) -> asyncio.Future[Ending]:
        table.boot += (BEGIN_S + 1) * has_expired
        return Hands.post(table.hands, channel, message, recorder)

    monkeypatch.setattr(table.hands, "post", post)
    monkeypatch.setattr("watchtower.notify.messages.facts.LARGE", large)
    monkeypatch.setattr(
        "watchtower.notify.delivery.dispatcher._message",
        lambda *_: seen.append(table.dispatcher._rendering.locked()),
    )

    async def scenario() -> None:
        async with working(table):
            assert seen == locked
            assert table.dispatcher._stats.fenced_total == has_expired

    asyncio.run(scenario())
