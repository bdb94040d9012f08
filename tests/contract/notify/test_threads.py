"""An incident in one Slack thread, with the real plugin against a mock Slack.

Later messages and acknowledgements are replies to the first, which is edited at the end.
"""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest
from msgspec.structs import replace
from support.sinks.http import HttpSink

from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.claims import Trace
from watchtower.notify.delivery.recorder import Ending, Recorder
from watchtower.notify.message import Message, Opened, Tone

FIRST = Message(
    state="DOWN",
    tone=Tone.FAILURE,
    subject="[DOWN] Checkout - prod",
    summary="Checkout is down.",
    footer="incident 42 | delivery aaaa | attempt 1 | sent by peer a | cluster prod",
    delivery_id="aaaa",
    cluster="prod",
    incident=42,
    kind="firing",
    severity="critical",
)


@pytest.fixture
def http() -> Iterator[HttpSink]:
    """A Slack-shaped sink."""
    with HttpSink() as sink:
        yield sink


def bot(http: HttpSink, target: str = "#ops") -> Channel:
    """A Slack bot at the sink."""
    url = f"slack://xoxb-1234-1234-4ddbc191d40ee098cbaae6f3523ada2d/{target}?server={http.url}"
    return Channel(name="chat", url=Secret(url), schema="slack")


def webhook(http: HttpSink) -> Channel:
    """A Slack webhook at the sink."""
    url = f"slack://T1JJ3T3L2/A1BRTD4JD/CANARYCANARYCANARYCANARY/?server={http.url}"
    return Channel(name="chat", url=Secret(url), schema="slack")


def send(where: Channel, message: Message) -> Ending:
    """One attempt."""
    return transport.attempt(where, message, Recorder(lambda: True))


def later(first: Ending, *, tone: Tone = Tone.SUCCESS, is_broadcast: bool = True) -> Message:
    """What follows the first message: its end, unless `tone` says otherwise."""
    return replace(
        FIRST,
        state="RECOVERED" if tone is Tone.SUCCESS else "WORSE",
        tone=tone,
        subject="[RECOVERED] Checkout after 4 min - prod",
        delivery_id="bbbb",
        footer=FIRST.footer.replace("aaaa", "bbbb"),
        opened=Opened(delivery_id="aaaa", receipt=first.receipt),
        is_broadcast=is_broadcast,
    )


@pytest.mark.parametrize("is_broadcast", [True, False])
def test_what_follows_is_a_reply(http: HttpSink, is_broadcast: bool) -> None:
    """A critical one is shown in the channel too, because a changed message notifies nobody."""
    first = send(bot(http), FIRST)
    ts = first.receipt.partition("/")[2]
    assert (
        send(bot(http), later(first, tone=Tone.FAILURE, is_broadcast=is_broadcast)).outcome
        is Outcome.ACCEPTED
    )
    ended = send(bot(http), later(first, is_broadcast=is_broadcast))
    assert ended.outcome is Outcome.ACCEPTED
    for reply in http.received[1:]:
        assert (reply.json["channel"], reply.json["thread_ts"]) == ("C0123ABCDEF", ts)
        assert reply.json.get("reply_broadcast", False) is is_broadcast
    assert ended.receipt != first.receipt
    assert http.updates.items == []


def amend(where: Channel, message: Message, *, may_exist: bool = False) -> Ending:
    """One attempt at a reply or an edit."""
    return transport.amend(where, message, Recorder(lambda: True), may_exist=may_exist)


def test_an_edit_is_made_once_and_keeps_the_delivery_id(http: HttpSink) -> None:
    first = send(bot(http), FIRST)
    ts = first.receipt.partition("/")[2]
    end = replace(later(first), delivery_id="aaaa", footer=FIRST.footer)
    for _ in range(2):
        assert amend(bot(http), end, may_exist=True).outcome is Outcome.ACCEPTED
    (update,) = http.updates.items
    assert (update.json["channel"], update.json["ts"]) == ("C0123ABCDEF", ts)
    assert update.json["text"].startswith("\N{LARGE GREEN CIRCLE} [RECOVERED] Checkout")
    assert update.headers["Authorization"].startswith("Bearer xoxb-")
    # It is still found as the delivery that it was.
    assert update.json["metadata"]["event_payload"]["delivery_id"] == "aaaa"
    assert "delivery aaaa" in str(update.json["blocks"])
    assert transport.search(bot(http), "aaaa", time.time(), Recorder(lambda: True)).receipt == first.receipt


def test_a_successor_edits_only_what_shows_another_state(http: HttpSink) -> None:
    edit = replace(FIRST, opened=later(send(bot(http), FIRST)).opened)
    for note in ("Acknowledged", "Acknowledged", "Withdrawn", "Acknowledged"):
        assert amend(bot(http), replace(edit, notes=(note,)), may_exist=True).outcome is Outcome.ACCEPTED
    assert ["Withdrawn" in one.body for one in http.updates.items] == [False, True, False]


def test_an_acknowledgement_whose_answer_was_lost_is_not_repeated(http: HttpSink) -> None:
    first = send(bot(http), FIRST)
    ack = replace(later(first), kind="acknowledged")
    http.set_mode("reset")
    assert amend(bot(http), ack).outcome is Outcome.AMBIGUOUS
    http.set_mode("ok")
    for mode, outcome in (("reset", Outcome.NOT_SENT), ("ok", Outcome.ACCEPTED)):
        http.set_search_mode(mode)
        assert amend(bot(http), ack, may_exist=True).outcome is outcome
    _, reply = http.received
    assert first.receipt == f"{reply.json['channel']}/{reply.json['thread_ts']}"
    assert "reply_broadcast" not in reply.json


@pytest.mark.parametrize(
    ("mode", "expected"), [("500", (False, 0)), ("429", (False, 7)), ("reset", (False, 0))]
)
def test_an_edit_that_fails_says_when_to_try_again(
    http: HttpSink, mode: str, expected: tuple[bool, float]
) -> None:
    http.update_mode = mode
    ending = amend(bot(http), later(send(bot(http), FIRST)))
    assert ending.outcome is not Outcome.ACCEPTED
    assert (ending.is_permanent, ending.retry_after_s) == expected


def test_a_thread_that_is_gone_is_no_reason_to_stay_silent(http: HttpSink) -> None:
    """The first message was deleted: the next one stands in the channel by itself."""
    first = send(bot(http), FIRST)
    http.lost_thread = "thread_not_found"
    assert send(bot(http), later(first)).outcome is Outcome.ACCEPTED
    assert "thread_ts" in http.received[1].json
    assert "thread_ts" not in http.received[2].json
    assert http.received[2].json["channel"] == "#ops"


def test_a_webhook_has_no_threads(http: HttpSink) -> None:
    """It gets no answer to remember, so each message stands by itself and nothing is updated."""
    first = send(webhook(http), FIRST)
    assert first.receipt == ""
    assert send(webhook(http), later(first)).outcome is Outcome.ACCEPTED
    assert "thread_ts" not in http.received[1].json
    assert http.updates.items == []


def test_a_thread_of_the_configuration_stays_the_thread(http: HttpSink) -> None:
    """`#ops:1700000000.000100` puts everything below that message, as the file says."""
    where = bot(http, "#ops:1700000000.000100")
    first = send(where, FIRST)
    assert send(where, later(first)).outcome is Outcome.ACCEPTED
    assert {item.json["thread_ts"] for item in http.received} == {"1700000000.000100"}


def test_a_reply_whose_answer_was_lost_is_found_in_its_thread(http: HttpSink) -> None:
    """Replies are not in the channel's history; unless the thread is searched they would be repeated."""
    first = send(bot(http), FIRST)
    http.set_mode("reset")
    assert send(bot(http), later(first, is_broadcast=False)).outcome is Outcome.AMBIGUOUS
    http.set_mode("ok")
    found = transport.search(bot(http), "bbbb", time.time(), Recorder(lambda: True, 2_097_152), first.receipt)
    assert found.trace is Trace.PRESENT
    assert found.receipt == f"C0123ABCDEF/{http.memory.messages[0]['ts']}"
    for delivery_id, thread in (("cccc", first.receipt), ("cccc", "C0123ABCDEF/1.0")):
        searched = transport.search(
            bot(http), delivery_id, time.time(), Recorder(lambda: True, 2_097_152), thread
        )
        assert searched.trace is Trace.ABSENT


@pytest.mark.parametrize(("who", "is_reply"), [("U012ABCDEF", True), ("here", False)])
def test_a_reminder_for_everybody_is_posted_outside_the_thread(
    http: HttpSink, who: str, is_reply: bool
) -> None:
    """There it would notify nobody."""
    send(bot(http), replace(later(send(bot(http), FIRST), tone=Tone.FAILURE), mentions=(who,)))
    assert ("thread_ts" in http.received[1].json) is is_reply
