"""Searching for an earlier copy of a delivery, with real plugins against a mock Slack and a webhook.

A wrong "absent" repeats an alert and a wrong "present" loses one, so every unclear response must be
"unknown".
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator

import pytest
from aiohttp import web
from apprise.plugins import opsgenie, pagerduty
from msgspec.structs import replace
from support.sinks.http import HttpSink

from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.claims import Found, Trace
from watchtower.notify.delivery.recorder import Recorder
from watchtower.notify.message import Message, Tone
from watchtower.notify.providers.slack import channel as slack

ID = "0123456789abcdef"
BOT = "slack://xoxb-1234-1234-4ddbc191d40ee098cbaae6f3523ada2d"
MESSAGE = Message(
    state="DOWN",
    tone=Tone.FAILURE,
    subject="[DOWN] Checkout - prod",
    summary="Checkout is down.",
    footer=f"incident 42 | delivery {ID} | attempt 1 | sent by peer a | cluster prod",
    delivery_id=ID,
    cluster="prod",
    incident=42,
)


@pytest.fixture
def http() -> Iterator[HttpSink]:
    """A sink that can be searched."""
    with HttpSink() as sink:
        yield sink


def channel(url: str, *, search: bool = False) -> Channel:
    """A channel with that URL."""
    return Channel(name="chat", url=Secret(url), schema=url.partition(":")[0], search=search)


def bot(http: HttpSink, target: str = "+C0123ABCDEF") -> Channel:
    """A Slack bot at the sink."""
    return channel(f"{BOT}/{target}?server={http.url}")


def hook(http: HttpSink, options: str = "") -> Channel:
    """A webhook at the sink that can be searched."""
    return channel(f"json://127.0.0.1:{http.port}/hook{options}", search=True)


def send(where: Channel, message: Message = MESSAGE) -> Outcome:
    """One attempt."""
    return transport.attempt(where, message, Recorder(lambda: True)).outcome


def search_for(where: Channel, delivery_id: str = ID, since_wall: float = 0.0) -> Found:
    """One search."""
    recorder = Recorder(lambda: True, 2_097_152)
    return transport.search(where, delivery_id, since_wall or time.time(), recorder)


@pytest.mark.parametrize("target", ["+C0123ABCDEF", "#ops", "ops"])
def test_a_bot_finds_its_message_in_the_history_of_its_channel(http: HttpSink, target: str) -> None:
    assert send(bot(http, target), replace(MESSAGE, footer="")) is Outcome.ACCEPTED
    found = search_for(bot(http, target))
    assert (found.trace, found.receipt) == (
        Trace.PRESENT,
        f"C0123ABCDEF/{http.memory.messages[0]['ts']}",
    )
    assert search_for(bot(http, target), "fedcba9876543210").trace is Trace.ABSENT
    assert http.searches.items[-1].headers["Authorization"].startswith("Bearer xoxb-")


def test_a_message_whose_answer_was_lost_is_found(http: HttpSink) -> None:
    http.set_mode("reset")
    assert send(bot(http)) is Outcome.AMBIGUOUS
    assert send(hook(http)) is Outcome.AMBIGUOUS
    http.memory.messages[0].pop("text")
    assert search_for(bot(http)).trace is Trace.PRESENT
    assert search_for(hook(http)).trace is Trace.PRESENT


def test_bare_text_is_found_like_blocks(http: HttpSink) -> None:
    http.set_mode("form")
    assert send(bot(http), replace(MESSAGE, footer="")) is Outcome.ACCEPTED
    assert search_for(bot(http)).trace is Trace.PRESENT
    http.memory.clear()
    assert send(bot(http)) is Outcome.ACCEPTED
    http.memory.messages[0].pop("metadata")
    assert search_for(bot(http)).trace is Trace.PRESENT


def test_a_full_channel_is_read_page_by_page_and_not_for_ever(http: HttpSink) -> None:
    assert send(bot(http)) is Outcome.ACCEPTED
    talk = [{"type": "message", "ts": f"{time.time():.6f}", "text": "x"} for _ in range(250)]
    http.memory.messages[:0] = talk
    assert search_for(bot(http)).trace is Trace.PRESENT
    http.memory.messages[:0] = talk
    assert search_for(bot(http)).trace is Trace.UNKNOWN
    assert search_for(bot(http), since_wall=time.time() + slack.CLOCK_ERROR_S + 60).trace is Trace.ABSENT


@pytest.mark.parametrize("skew_s", [-3_600.0, 3_600.0])
def test_a_wrong_clock_of_the_announcing_peer_hides_nothing(http: HttpSink, skew_s: float) -> None:
    """The search uses Slack's own time, with a margin of two hours."""
    assert send(bot(http)) is Outcome.ACCEPTED
    assert search_for(bot(http), since_wall=time.time() + skew_s).trace is Trace.PRESENT


@pytest.mark.parametrize("target", ["+C9999999999", "#nowhere", "@someone", "U0123ABCDEF"])
def test_what_a_bot_cannot_search_is_unknown(http: HttpSink, target: str) -> None:
    assert search_for(bot(http, target)).trace is Trace.UNKNOWN


@pytest.mark.parametrize("mode", ["500", "reset"])
def test_a_search_that_fails_is_unknown(http: HttpSink, mode: str) -> None:
    http.set_search_mode(mode)
    for where in (bot(http), hook(http)):
        assert search_for(where).trace is Trace.UNKNOWN
    http.set_mode("refuse")
    for where in (bot(http), hook(http)):
        assert search_for(where).trace is Trace.UNKNOWN


def test_a_webhook_is_asked_with_the_headers_and_parameters_of_its_posts(http: HttpSink) -> None:
    where = hook(http, "?+X-Key=secret-key&-team=ops")
    assert search_for(where).trace is Trace.ABSENT
    assert send(where) is Outcome.ACCEPTED
    assert search_for(where).trace is Trace.PRESENT
    asked = http.searches.items[-1]
    assert asked.path == f"/hook?team=ops&delivery_id={ID}"
    assert asked.headers["X-Key"] == "secret-key"


def test_a_page_that_says_yes_to_everybody_is_unknown(
    http: HttpSink, monkeypatch: pytest.MonkeyPatch
) -> None:
    """200 without the id is no delivery: else a wrong URL would lose alerts in silence."""
    monkeypatch.setattr("support.sinks.http.search_answer", lambda *_: (200, {"welcome": "home"}))
    assert search_for(hook(http)) == Found(trace=Trace.UNKNOWN, detail="HTTP 200")
    assert len(http.searches.items) == 1


def test_channels_that_cannot_be_asked(http: HttpSink) -> None:
    slack = f"slack://T1JJ3T3L2/A1BRTD4JD/CANARYCANARYCANARYCANARY/?server={http.url}"
    for url in (f"json://127.0.0.1:{http.port}/hook", slack, f"form://127.0.0.1:{http.port}/in"):
        assert search_for(channel(url)).trace is Trace.UNKNOWN
    assert search_for(channel("nosuch://x")).trace is Trace.UNKNOWN
    assert http.received == http.searches.items == []


def test_pagerduty_and_opsgenie_merge_repeats_by_key() -> None:
    """They deduplicate, so no search is needed."""
    key = "0123456789abcdef0123456789abcdef"
    for url in (f"pagerduty://{key}@apikey0123456789", f"opsgenie://{key[:8]}-0000-0000-0000-{key[:12]}"):
        assert search_for(channel(url)).trace is Trace.MERGED


class PagerSink(HttpSink):
    """Answers like the paging services: accepted, with a request id."""

    async def _answer(self, request: web.Request, mode: str, body: str) -> web.StreamResponse:
        return web.json_response({"requestId": "1", "status": "success"}, status=202)


@pytest.fixture
def pager() -> Iterator[HttpSink]:
    """A sink that pages."""
    with PagerSink() as sink:
        yield sink


@pytest.mark.parametrize("second", ["", "@apikey0123456789"])
def test_pagerduty_gets_one_key_for_the_whole_incident(
    pager: HttpSink, monkeypatch: pytest.MonkeyPatch, second: str
) -> None:
    lookup = dict.fromkeys(pagerduty.PAGERDUTY_API_LOOKUP, f"{pager.url}/v2/enqueue")
    monkeypatch.setattr(pagerduty, "PAGERDUTY_API_LOOKUP", lookup)
    where = channel(f"pagerduty://0123456789abcdef0123456789abcdef{second}")
    assert send(where) is Outcome.ACCEPTED
    assert send(where, replace(MESSAGE, tone=Tone.SUCCESS)) is Outcome.ACCEPTED
    events = [(item.json["event_action"], item.json["dedup_key"]) for item in pager.received]
    assert {item.json.get("routing_key") for item in pager.received} == {"0123456789abcdef0123456789abcdef"}
    assert events == [("trigger", "prod/incident-42"), ("resolve", "prod/incident-42")]


def test_opsgenie_opens_and_closes_one_alert_by_its_alias(
    pager: HttpSink, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The end is a request of its own; the plugin alone would have said "sent" and sent nothing."""
    for region in opsgenie.OPSGENIE_API_LOOKUP:
        monkeypatch.setitem(opsgenie.OPSGENIE_API_LOOKUP, region, f"{pager.url}/v2/alerts")
    where = channel("opsgenie://01234567-0000-0000-0000-0123456789ab")
    assert send(where, replace(MESSAGE, severity="critical")) is Outcome.ACCEPTED
    assert send(where, replace(MESSAGE, tone=Tone.SUCCESS)) is Outcome.ACCEPTED
    opened, closed = pager.received
    assert opened.json["priority"] == "P1"
    assert (opened.path, json.loads(opened.body)["alias"]) == ("/v2/alerts", "prod/incident-42")
    assert closed.path == "/v2/alerts/prod%2Fincident-42/close?identifierType=alias"
