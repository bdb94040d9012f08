"""Slack's recipients and errors, with the real plugin against a mock Slack."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator

import pytest
from msgspec.structs import replace
from support.notify.builders import MESSAGE
from support.sinks.http import HttpSink
from support.sinks.records import SLACK_CHANNEL

from watchtower.core.model import Outcome
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.errors import DeliveryError
from watchtower.notify import channels
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.claims import Trace
from watchtower.notify.delivery.recorder import Ending, Recorder
from watchtower.notify.message import Message, Opened
from watchtower.notify.providers.slack.channel import Slack

BOT, HOOK = "xoxb-1-2-abc", "T000/B000/madeup"
PAT, TS = "pat.o'neill+ops@example.com", "1700000000.000100"


@pytest.fixture
def http() -> Iterator[HttpSink]:
    """A Slack-shaped sink."""
    with HttpSink() as sink:
        yield sink


def slack(http: HttpSink, rest: str) -> Channel:
    """A channel at the sink."""
    url = f"slack://{rest}{'&' if '?' in rest else '?'}server={http.url}"
    return Channel(name="chat", url=Secret(url), schema="slack")


def send(channel: Channel, message: Message = MESSAGE) -> Ending:
    """One attempt."""
    return transport.attempt(channel, message, Recorder(lambda: True))


@pytest.mark.parametrize(
    ("written", "sent", "caution"),
    [
        ("ops", "#ops", ""),
        ("?to=#障害-対応", "#障害-対応", ""),
        ("#st%C3%B6rungen", "#störungen", ""),
        ("C0123ABCDEF", "C0123ABCDEF", ""),
        ("?to=+C0123ABCDEF", "C0123ABCDEF", ""),
        ("U0123ABCDEF", "U0123ABCDEF", ""),
        (PAT, "U0123ABCDEF", ""),
        (f"?to={PAT}", "U0123ABCDEF", ""),
        (f"Pat:{PAT}", "U0123ABCDEF", ""),
        ("@jane.doe", "@jane.doe", "member id"),
        ("DEPLOYMENTS", "#DEPLOYMENTS", "lower-case"),
        ("#C0123ABCDEF", "#C0123ABCDEF", "remove the #"),
        ("x" * 81, "#" + "x" * 81, "up to 80"),
        ("#ops:1700000000000100", "#ops", "with a dot"),
        ("?to=ops&to=dev", "#dev", "only the last"),
    ],
)
def test_a_recipient_is_used_as_written_or_named(
    http: HttpSink, written: str, sent: str, caution: str
) -> None:
    channel = slack(http, f"{BOT}/{written}")
    channels.validate(channel)
    assert send(channel).outcome is Outcome.ACCEPTED
    assert [one.json["channel"] for one in http.received] == [sent]
    assert [caution in one for one in channels.cautions(channel)] == [True] * bool(caution)
    assert channels.addressing(channel).startswith(f"to {PAT if PAT in written else sent}")


def test_a_bot_without_a_recipient_is_refused_but_one_in_force_still_delivers(http: HttpSink) -> None:
    channel = slack(http, f"{BOT}/")
    with pytest.raises(DeliveryError, match="add /#name"):
        channels.validate(channel)
    assert send(channel).outcome is Outcome.ACCEPTED


@pytest.mark.parametrize("name", ["x" * 80, "störungen", "चेतावनी", f"ops:{TS}"])
def test_it_is_searched_where_it_was_posted(
    http: HttpSink, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.setitem(SLACK_CHANNEL, "name", name.partition(":")[0])
    channel = slack(http, f"Night%20Watch@{BOT}/#{name}")
    receipt = send(channel).receipt
    found = transport.search(channel, MESSAGE.delivery_id, time.time(), Recorder(lambda: True))
    assert (found.trace, found.receipt, [*channels.cautions(channel)]) == (Trace.PRESENT, receipt, [])
    assert http.received[0].json["username"] == "Night Watch"


def test_what_only_check_refuses_is_delivered(http: HttpSink, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Slack, "workflow_trigger_url", f"{http.url}/triggers")
    for rest in (f"{BOT}/#dev/#ops", f"{HOOK}?mode=trigger"):
        assert send(slack(http, rest)).outcome is Outcome.ACCEPTED
    assert [one.json.get("channel", one.path) for one in http.received] == [
        "#dev",
        "#ops",
        f"/triggers/{HOOK}",
    ]


def test_a_webhook_may_refuse_in_json(http: HttpSink) -> None:
    http.refusal = 429, '{"retry_after":1,"ok":false,"error":"rate_limited"}'
    ending = send(slack(http, HOOK))
    assert (ending.outcome, ending.is_permanent, ending.retry_after_s) == (Outcome.REJECTED, False, 1.0)


def test_a_govslack_webhook_with_options_stays_one() -> None:
    """Its token must not go to slack.com."""
    url = Secret(f"https://hooks.slack-gov.com/services/{HOOK}?footer=no")
    plugin = channels.build(Channel(name="chat", url=url, schema="slack"))
    assert (plugin.mode, plugin.addressing()) == (
        "gov-hook",
        "to the channel of the webhook, from the Slack app",
    )


@pytest.mark.parametrize(
    ("token", "status", "code", "expected"),
    [
        (BOT, 200, "msg_blocks_too_long", "rejected lasting message"),
        (BOT, 200, "never_heard_of", "rejected lasting message"),
        (BOT, 200, "is_archived", "rejected lasting"),
        (BOT, 200, "token_revoked", "rejected lasting"),
        (BOT, 200, "org_login_required", "rejected"),
        (BOT, 200, "accesslimited", "rejected"),
        (BOT, 429, "ratelimited", "rejected"),
        (BOT, 503, "never_heard_of", "rejected"),
        (BOT, 200, "fatal_error", "ambiguous"),
        (HOOK, 400, "no_text", "rejected lasting message"),
        (HOOK, 413, "", "rejected lasting message"),
        (HOOK, 403, "invalid_token", "rejected lasting"),
        (HOOK, 410, "channel_is_archived", "rejected lasting"),
        (HOOK, 403, "never_heard_of", "rejected lasting"),
        (HOOK, 500, "rollup_error", "rejected"),
    ],
)
def test_an_error_has_its_class(http: HttpSink, token: str, status: int, code: str, expected: str) -> None:
    http.refusal = status, json.dumps({"ok": False, "error": code}) if token == BOT else code
    ending = send(slack(http, f"{token}/#ops"))
    assert (
        ending.outcome + " lasting" * ending.is_permanent + " message" * ending.is_about_content == expected
    )
    assert code in ending.detail
    assert (len(http.received) > 1) is ending.is_about_content


@pytest.mark.parametrize("target", ["#ops", f"#ops:{TS}"])
@pytest.mark.parametrize("code", ["restricted_action_thread_locked", "restricted_action", "never_heard_of"])
def test_a_refused_reply_is_posted_outside(http: HttpSink, target: str, code: str) -> None:
    http.lost_thread = code
    reply = replace(MESSAGE, opened=Opened(delivery_id="aaaa", receipt=f"C0123ABCDEF/{TS}"))
    assert send(slack(http, f"{BOT}/{target}"), reply).outcome is Outcome.ACCEPTED
    (posted,) = http.memory.messages
    assert ("thread_ts" in posted, "blocks" in posted) == (False, True)


def test_a_failed_lookup_has_delivered_nothing(http: HttpSink) -> None:
    """An address that Slack does not know is the channel's trouble."""
    unknown = send(slack(http, f"{BOT}/nobody@example.com"))
    assert (unknown.is_permanent, unknown.is_about_content) == (True, False)
    assert "users_not_found; write the address" in unknown.detail
    http.set_search_mode("reset")
    assert send(slack(http, f"{BOT}/{PAT}")).outcome is Outcome.NOT_SENT
    assert http.received == []
