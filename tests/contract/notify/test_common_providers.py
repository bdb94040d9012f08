"""Each provider of the table, with the URL that the manual gives: where it sends, and how it refuses.

A proxy on loopback leads every host to one stand-in.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from urllib.parse import parse_qs, unquote

import pytest
from support.cli.config_files import load_text
from support.notify.samples import SAMPLES
from support.servers.proxies import Proxy, in_thread
from support.sinks.authority import make_ca
from support.sinks.http import HttpSink

from watchtower.core.model import Outcome
from watchtower.errors import DeliveryError
from watchtower.notify import channels
from watchtower.notify.delivery import recorder, transport
from watchtower.notify.providers.catalog import PROVIDERS
from watchtower.revisions.channel_edits import pasted_url

KEY, TOKEN = "5ec7e7" + "a1" * 10, "5ec7e7" + "b2" * 21
VALUES = {
    "KEY": KEY, "TOKEN": TOKEN, "USER_KEY": KEY, "BOT_TOKEN": f"123456789:{TOKEN}", "TEAM": "T01",
    "HOOK": "B01", "ENVIRONMENT": "a.b", "WORKFLOW": "ab12" * 8, "ID": "1" * 19, "CHAT_ID": "-400000001",
    "SPACE": "AAAAb", "HOST": "chat.example.com", "ROOM": "abc", "TOPIC": KEY, "ROUTING_KEY": "ops",
    "ACCOUNT_SID": f"AC{'0a' * 16}", "SENDER": "+15555550100", "PHONE": "+15555550101",
    "FROM_ADDRESS": "alerts@example.com", "TO_ADDRESS": "oncall@example.com", "ACCESS_KEY_ID": "EXAMPLE0000",
    "SECRET_KEY": f"{KEY}/c3+d4e5f6", "REGION": "eu-west-1",
}  # fmt: skip
MANUAL = (Path(__file__).parents[3] / "docs/reference/providers.md").read_text()
URLS = dict(re.findall(r"^\| ([^|]+) \| `(\w+://[^`]+)` \|", MANUAL, re.MULTILINE))
WHY = "Something must be changed, and this sentence says at length what it is. " * 2 + "The end."


def aws(code, text):
    return (
        '<ErrorResponse xmlns="http://ses.amazonaws.com/doc/2010-12-01/">\n<Error><Type>Sender</Type>'
        f"<Code>{code}</Code><Message>{text}</Message></Error><RequestId>1</RequestId></ErrorResponse>"
    )


ATLASSIAN = {"took": 0.1, "message": "Not processable", "errors": {"alias": WHY}}
APIS = {
    "Slack": (URLS["Slack"], WHY),
    "Microsoft Teams": (URLS["Microsoft Teams"], {"error": {"code": "Disabled", "message": WHY}}),
    "Discord": (
        f"{URLS['Discord']}?wait=true",
        {"code": 50035, "errors": {"content": {"_errors": [{"code": "LONG", "message": WHY}]}}},
    ),
    "Telegram": ("https://api.telegram.org/botBOT_TOKEN/sendMessage", {"ok": False, "description": WHY}),
    "Google Chat": (
        "https://chat.googleapis.com/v1/spaces/SPACE/messages?",
        {"error": {"code": 400, "message": WHY, "status": "INVALID_ARGUMENT"}},
    ),
    "Mattermost": ("https://HOST/hooks/KEY", {"id": "web.app_error", "message": WHY, "status_code": 400}),
    "Rocket.Chat": ("https://HOST/hooks/ID/TOKEN", {"success": False, "error": WHY}),
    "Matrix": ("https://HOST/_matrix/client/v3/rooms/!ROOM:HOST/send/", {"errcode": "M_BAD", "error": WHY}),
    "ntfy": ("https://ntfy.sh/", {"code": 40009, "http": 400, "error": WHY}),
    "Pushover": ("https://api.pushover.net/1/messages.json", {"errors": [WHY], "status": 0}),
    "Gotify": ("https://HOST/message", {"error": "Bad Request", "errorDescription": WHY}),
    "PagerDuty": ("https://events.pagerduty.com/v2/enqueue", {"message": "Invalid", "errors": [WHY]}),
    "Jira Service Management": ("https://api.atlassian.com/jsm/ops/integration/v2/alerts", ATLASSIAN),
    "Opsgenie": ("https://api.opsgenie.com/v2/alerts", ATLASSIAN),
    "Splunk On-Call": (URLS["Splunk On-Call"], {"result": "failure", "message": WHY}),
    "Twilio": (
        "https://api.twilio.com/2010-04-01/Accounts/ACCOUNT_SID/Messages.json",
        {"code": 21211, "message": WHY, "status": 400},
    ),
    "Amazon SES": ("https://email.REGION.amazonaws.com/", aws("MessageRejected", WHY)),
    "Amazon SNS": ("https://sns.REGION.amazonaws.com/", aws("InvalidParameter", WHY)),
}
"""How the address of each provider's API begins, and a refusal in its form."""
TAKEN = {
    "ok": True, "requestId": "1", "room_id": "!abc:chat.example.com", "user_id": "@me:chat.example.com",
    "m.homeserver": {"base_url": "https://chat.example.com"},
}  # fmt: skip


def filled(text):
    return re.sub("[A-Z_]{2,}", lambda word: VALUES.get(word[0], word[0]), text)


def address(request):
    return unquote(f"https://{request.headers['Host']}{request.path}")


@pytest.fixture(scope="module")
def send(tmp_path_factory):
    """A function that sends an alert to a URL in a file, and returns the result and the requests."""
    folder = tmp_path_factory.mktemp("common")
    hosts = {filled(api).split("/")[2] for api, _ in APIS.values()}
    ca = make_ca(folder, "ntfy.example.com", "events.eu.pagerduty.com", *hosts)

    def send(url, status=200, answer=TAKEN):
        channel = load_text(folder, json.dumps({"notify": {"chat": filled(url)}})).channels["chat"]
        channels.validate(channel)
        sink.echo_status, before = status, len(sink.received)
        sink.echo = lambda _: answer if isinstance(answer, str) else json.dumps(answer)
        record = recorder.Recorder(lambda: True, redact=channels.Redactor([channel]).redact)
        return transport.attempt(channel, SAMPLES["down"](), record), sink.received[before:]

    with (
        HttpSink(tls=ca.context) as sink,
        in_thread(Proxy(onward={"*": sink.port})) as proxy,
        pytest.MonkeyPatch.context() as patch,
    ):
        for spelled in (str.lower, str.upper):
            patch.setenv(spelled("https_proxy"), f"http://127.0.0.1:{proxy.port}")
            patch.delenv(spelled("no_proxy"), raising=False)
        patch.setenv("REQUESTS_CA_BUNDLE", str(ca.ca_file))
        sink.set_mode("echo")
        yield send


def test_the_manual_has_a_url_for_each_provider():
    assert set(URLS) == set(APIS) == {one.name for one in PROVIDERS}


@pytest.mark.parametrize("name", URLS)
def test_the_url_of_the_manual_sends_from_the_file_and_the_form(send, name):
    for url in {filled(URLS[name]), pasted_url(filled(URLS[name]))}:
        ending, requests = send(url, answer="ok" if name == "Slack" else TAKEN)
        assert ending.outcome is Outcome.ACCEPTED, ending.detail
        (sent,) = (one for one in requests if address(one).startswith(unquote(filled(APIS[name][0]))))
        assert ("RawMessage.Data" if name == "Amazon SES" else "Checkout") in sent.body


@pytest.mark.parametrize("name", URLS)
def test_a_refusal_shows_the_whole_sentence_without_secrets(send, name):
    refusal = APIS[name][1] if isinstance(APIS[name][1], str) else json.dumps(APIS[name][1])
    secret = TOKEN if "TOKEN" in URLS[name] else KEY
    ending, _ = send(URLS[name], 400, refusal.replace("Something", secret))
    assert (ending.outcome, ending.is_permanent) == (Outcome.REJECTED, True)
    assert WHY.replace("Something", "***") in ending.detail
    assert not set("{<") & set(ending.detail)


@pytest.mark.parametrize(
    ("name", "status", "answer", "words"),
    [
        (
            "Amazon SES",
            400,
            aws("X", "alerts@example.com, oncall@example.com"),
            "alerts@example.com, oncall@",
        ),
        ("Amazon SES", 200, aws("Paused", "it&apos;s paused"), "HTTP 200: it's paused (Paused)"),
        ("Twilio", 400, {"message": "+15555550101 is unverified"}, "+15555550101 is unverified"),
        ("Twilio", 201, {"status": "failed", "error_message": "no route"}, "HTTP 201: no route"),
        ("Telegram", 400, {"description": "x", "parameters": {"migrate_to_chat_id": -1002}}, "id: -1002"),
        ("Microsoft Teams", 200, "Webhook message delivery failed with error: 413", "with error: 413"),
        ("Mattermost", 200, "<!DOCTYPE html><title>Sign in</title>", "the API of Mattermost: Sign in"),
        ("Mattermost", 400, "<html><head><title>Wrong port</title>", "HTTP 400: Wrong port"),
        ("Discord", 400, {"content": ["Too long."]}, "Too long."),
        ("Mattermost", 403, {"message": "gesperrt f\xfcr\n\ud800"}, "gesperrt f\xfcr ?"),
    ],
)
def test_a_refusal_says_what_to_change(send, name, status, answer, words):
    ending, _ = send(URLS[name], status, answer)
    assert ending.outcome is Outcome.REJECTED
    assert words in ending.detail


@pytest.mark.parametrize(
    ("name", "status", "answer", "wait_s"),
    [
        ("Amazon SES", 400, aws("Throttling", "Maximum sending rate exceeded."), 0),
        ("Amazon SNS", 400, aws("KMSThrottling", "Rate exceeded"), 0),
        ("Twilio", 400, {"code": 21611, "message": "the queue is full"}, 0),
        ("Google Chat", 409, {"error": {"status": "ABORTED"}}, 0),
        ("Discord", 429, {"retry_after": 64.5}, 64.5),
        ("Telegram", 200, {"ok": False, "parameters": {"retry_after": 35}}, 35),
        ("Telegram", 400, {"description": "Bad Request: too Many Requests: retry after 8"}, 8),
        ("Rocket.Chat", 429, {"error": "You must wait 12 seconds before trying"}, 12),
        ("Matrix", 429, {"errcode": "M_LIMIT_EXCEEDED", "retry_after_ms": 2000}, 2),
    ],
)
def test_a_passing_error_is_waited_out_and_gets_no_simpler_message(send, name, status, answer, wait_s):
    ending, requests = send(URLS[name], status, answer)
    assert (ending.outcome, ending.is_permanent, ending.retry_after_s) == (Outcome.REJECTED, False, wait_s)
    assert len(requests) == 1


@pytest.mark.parametrize(
    ("url", "api"),
    [
        ("https://HOST:8443/team/chat/hooks/KEY/?channel=ops", "https://HOST:8443/team/chat/hooks/KEY"),
        ("mmosts://HOST/hooks/KEY", "https://HOST/hooks/KEY"),
        (f"{URLS['Discord']}?wait=true", APIS["Discord"][0]),
        ("discord://ID/TOKEN?tts=yes", APIS["Discord"][0]),
        (
            "https://canary.discord.com/api/v10/webhooks/ID/TOKEN?wait=true&thread_id=5",
            f"{URLS['Discord']}?thread_id=5&wait=true",
        ),
        ("https://HOST/push/message?token=Ab.cd-ef_123456&priority=8", "https://HOST/push/message"),
        ("https://ntfy.example.com/TOPIC", "https://ntfy.example.com/"),
        (f"{APIS['Telegram'][0]}?chat_id=CHAT_ID&message_thread_id=5", APIS["Telegram"][0]),
        ("https://events.pagerduty.com/integration/KEY/enqueue", APIS["PagerDuty"][0]),
        (
            "https://events.eu.pagerduty.com/integration/KEY/enqueue",
            "https://events.eu.pagerduty.com/v2/enqueue",
        ),
    ],
)
def test_other_pasted_forms(send, url, api):
    ending, (sent,) = send(url)
    assert (ending.outcome, address(sent)) == (Outcome.ACCEPTED, filled(api))


@pytest.mark.parametrize(
    ("url", "advice"),
    [
        ("https://HOST/hooks/deploy", "mmosts://HOST/KEY; for a webhook of your own, write jsons://"),
        ("https://hooks.slack.com/services/TEAM", "copy the whole URL"),
        ("https://example.webhook.office.com/webhookb2/KEY", "Workflows in Teams"),
        ("twilio://ACCOUNT_SID:TOKEN@Acme/PHONE?method=call", "cannot come from a name"),
        ("twilio://ACCOUNT_SID:TOKEN@TwelveLetter/PHONE", "invalid"),
    ],
)
def test_an_unusable_url_gets_advice_that_works(send, url, advice):
    with pytest.raises(DeliveryError, match=advice):
        send(url)


@pytest.mark.parametrize(
    "sender", ["Watchtower", "Acme1", "Acme%20Ops", "+4712345678", "+298123456", "12345"]
)
def test_twilio_takes_names_and_short_numbers_as_senders(send, sender):
    _, (sent,) = send(f"twilio://ACCOUNT_SID:TOKEN@{sender}/+4787654321")
    form = parse_qs(sent.body)
    assert (form["From"], form["To"]) == ([unquote(sender)], ["+4787654321"])


def test_a_call_reads_no_link_aloud(send):
    (text,), (call,) = (send(URLS["Twilio"] + option)[1] for option in ("", "?method=call"))
    assert "://" in unquote(text.body)
    assert "://" not in unquote(call.body)
    assert "Checkout" in call.body
