"""What a person reads at each provider of the table, taken from the request of its real plugin.

The readers and limits follow the providers' documentation, and use nothing of the product.
"""

from __future__ import annotations

import base64
import email
import html
import json
import re
from email.policy import default
from functools import cache
from urllib.parse import parse_qs

import pytest
from aiohttp import web
from markdown_it import MarkdownIt
from msgspec.structs import replace
from support.notify import builders as made
from support.notify import digests as storms
from support.notify.injection import assert_inert_slack
from support.servers.proxies import Proxy, in_thread
from support.sinks.authority import make_ca
from support.sinks.http import HttpSink

from watchtower.core.model import Outcome
from watchtower.core.records.prometheus import Alert
from watchtower.notify.delivery import recorder, transport
from watchtower.notify.messages.render import render
from watchtower.notify.messages.wording import with_alert
from watchtower.notify.providers.catalog import PROVIDERS

HEX = "0123456789abcdef0123456789abcdef"
HOSTS = (
    "hooks.slack.com", "discord.com", "api.telegram.org", "chat.googleapis.com", "api.pushover.net",
    "events.pagerduty.com", "api.opsgenie.com", "api.atlassian.com", "alert.victorops.com", "api.twilio.com",
    "*.us-east-1.amazonaws.com", "*.example.com",
)  # fmt: skip
RUNBOOK = "https://runbooks.example.com/~ops/disk_full_(db)?a=*&region=eu&timestamp=now&copy;=1#_top_"
GRAPH = "https://grafana.example.com/graph?expr=" + "node_bytes%7B" * 100
QUOTED = r"*/5 * * * * no *backup* in _cache_ ~a~ [b](c) &#64;all &amp; 1 < 2 app@10.0.3.7 C:\tmp db8::a:1"


def units(text):
    """UTF-16 code units."""
    return len(text.encode("utf-16-le")) // 2


def within(limit, text, measure=units):
    """`text`, which must not exceed `limit`."""
    assert 0 < measure(text) <= limit
    return text


def from_html(page):
    """The visible text, with the target of each link."""
    return html.unescape(re.sub(r'<a [^>]*href="([^"]*)"[^>]*>|<[^>]*>', r"\1 ", page))


def from_markdown(text):
    """What CommonMark shows."""
    return from_html(MarkdownIt().render(text))


def from_chat(text):
    """What a chat without escapes shows: marks vanish outside of code and links."""
    return re.sub(r"`([^`]*)`|(https://\S+)|[*~]|\b_|_\b", r"\1\2", text)


def _slack(request):
    assert_inert_slack(request.json)
    within(12_000, json.dumps(request.json["blocks"], ensure_ascii=False))

    def read(node):
        if node["type"] == "mrkdwn":
            return html.unescape(from_chat(node["text"]))
        if "elements" in node:
            return "".join(map(read, node["elements"]))
        return node.get("url") or (node["text"] if isinstance(node["text"], str) else read(node["text"]))

    return "\n".join(map(read, request.json["blocks"]))


def _teams(request):
    within(28_000, request.body)
    within(14_000, json.dumps(request.json, ensure_ascii=False))
    return from_markdown(request.json["attachments"][0]["content"]["body"][-1]["text"])


def _rocket_chat(request):
    """A link works only if its parentheses are percent-encoded."""
    text = within(5_000, request.json["text"])
    assert not re.search(r"<http[^|]*\)", text)
    return from_chat(text).replace("%28", "(").replace("%29", ")")


def _telegram(request):
    assert request.json["parse_mode"] == "HTML"
    text = re.sub(r"\A<b>(.*)</b>", r"\1", request.json["text"])
    assert not re.search(r"[<>]|&(?!amp;|lt;|gt;)", text)
    return within(4_096, html.unescape(text))


def _pagerduty(request):
    event = json.loads(within(512_000, request.body))
    assert "\n" not in within(1_024, event["payload"]["summary"])
    return "\n".join((*event["payload"]["custom_details"].values(), *(one["href"] for one in event["links"])))


def _atlassian(request):
    within(130, request.json["message"])
    return within(15_000, request.json["description"])


def _ses(request):
    raw = base64.b64decode(parse_qs(request.body)["RawMessage.Data"][0])
    page = email.message_from_bytes(raw, policy=default).get_body(("html",)).get_content()
    return from_html(within(102_000, page.encode(), len).decode())


READERS = {
    "Slack": (f"slack://T1JJ3T3L2/A1BRTD4JD/{HEX[:24]}", _slack),
    "Microsoft Teams": (f"workflows://teams.example.com:443/{HEX}/{HEX}", _teams),
    "Discord": (
        f"discord://4174216298/{HEX}?ping=@here",
        lambda one: from_markdown(within(2_000, one.json["content"])),
    ),
    "Telegram": (f"tgram://123456789:{HEX}/12315544", _telegram),
    "Google Chat": (
        f"gchat://ABCD1234/{HEX}/{HEX}",
        lambda one: from_chat(json.loads(within(32_000, one.body))["text"]),
    ),
    "Mattermost": (
        f"mmosts://chat.example.com/{HEX}",
        lambda one: from_markdown(within(16_383, one.json["text"], len)),
    ),
    "Rocket.Chat": (
        f"rockets://{HEX}/{HEX}@chat.example.com/#ops",
        _rocket_chat,
    ),
    "Matrix": (
        f"matrixs://{HEX}@chat.example.com/!ops:example.com?discovery=no&e2ee=no",
        lambda one: json.loads(within(64_000, one.body))["body"],
    ),
    "ntfy": (
        "ntfys://ntfy.example.com/topic",
        lambda one: within(4_096, one.json["message"].encode(), len).decode(),
    ),
    "Pushover": (
        f"pover://{HEX[:30]}@{HEX[:30]}",
        lambda one: within(1_024, parse_qs(one.body)["message"][0], len),
    ),
    "Gotify": ("gotifys://push.example.com/abcdefghijklmno", lambda one: one.json["message"]),
    "PagerDuty": (f"pagerduty://{HEX}", _pagerduty),
    "Jira Service Management": (f"jira://{HEX}", _atlassian),
    "Opsgenie": (f"opsgenie://{HEX}", _atlassian),
    "Splunk On-Call": ("splunk://everyone@0123abcd", lambda one: within(20_480, one.json["state_message"])),
    "Amazon SES": (f"ses://alerts@example.com/AKIAMADEUP/{HEX}/us-east-1/ops@example.com", _ses),
}
TEXT_MESSAGES = {
    "Twilio": (f"twilio://AC{HEX}:{HEX}@15551230000/15551230001", "Body"),
    "Amazon SNS": (f"sns://AKIAMADEUP/{HEX}/us-east-1/+15551230001", "Message"),
}
SMALL = ("Discord", "Telegram", "Rocket.Chat", "ntfy", "Pushover")


class _Anybody(HttpSink):
    async def _answer(self, request, mode, body):
        if request.path.startswith("/services/"):
            return await super()._answer(request, mode, body)
        if "Action=CreateTopic" in body:
            return web.Response(text="<R><TopicArn>arn:ops</TopicArn></R>")
        if "strict" in request.path_qs and len(json.loads(body)["text"]) > 4_096:
            return web.json_response({"message": "too long"}, status=400)
        ids = {"requestId": "1", "room_id": "!ops:example.com", "user_id": "@me:example.com", "event_id": "1"}
        return web.json_response({"ok": True, **ids})


@pytest.fixture(scope="module")
def send(tmp_path_factory):
    """Sends a message to a URL, and returns its request. A proxy leads every host to one sink on loopback."""
    ca = make_ca(tmp_path_factory.mktemp("ca"), *HOSTS)
    with (
        _Anybody(tls=ca.context) as sink,
        in_thread(Proxy(onward={"*": sink.port})) as proxy,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{proxy.port}")
        patch.setenv("REQUESTS_CA_BUNDLE", str(ca.ca_file))
        for name in ("NO_PROXY", "no_proxy", "https_proxy"):
            patch.delenv(name, raising=False)

        def sent(url, message, pick=max):
            before = len(sink.received)
            channel = made.settings({"chat": url}).channels["chat"]
            ending = transport.attempt(channel, message, recorder.Recorder(lambda: True))
            assert ending.outcome is Outcome.ACCEPTED, ending.detail
            return pick(sink.received[before:], key=lambda one: len(one.body))

        yield sent


def shown(send, name, message, option=""):
    """What the provider shows of `message`."""
    url, read = READERS[name]
    return read(send(url + option, message))


def alert(description, runbook=RUNBOOK):
    """An alert with evidence, a runbook and a link to a long query."""
    message = render(made.notification(notice_evidence=storms.REFUSED), made.state(), made.settings())
    texts = {"description": description, "runbook_url": runbook}
    posted = Alert(
        labels={"instance": "db1:9100"},
        annotations=texts,
        url=GRAPH,
        starts_wall=1,
        ends_wall=9,
        received_wall=1,
    )
    links = tuple(link for link in message.links if link.label != "Runbook")
    return with_alert(replace(message, links=links), replace(storms.incident(42, "shop"), alert=posted))


@cache
def digest(count):
    """The names of so many services, and their digest."""
    names = [f"worker-{number:03}" for number in range(count)]
    incidents = [storms.incident(*pair) for pair in enumerate(names, 1)]
    return names, storms.digest(incidents, [storms.member(*pair) for pair in enumerate(names, 1)], 0)


def test_every_provider_of_the_table_is_read_here():
    assert {row.name for row in PROVIDERS} == {*READERS, *TEXT_MESSAGES}


@pytest.mark.parametrize("name", READERS)
def test_links_and_quoted_text_arrive_unchanged(send, name):
    text = shown(send, name, alert(QUOTED))
    assert QUOTED in text
    assert RUNBOOK in text
    assert GRAPH in text or name in ("Discord", "Pushover")
    assert "#silence" in text


@pytest.mark.parametrize("name", ["Slack", "Telegram", "Amazon SES", "PagerDuty"])
def test_a_tag_stays_where_it_can_be_escaped(send, name):
    assert "got <nil> and </b>" in shown(send, name, alert("got <nil> and </b>"))


@pytest.mark.parametrize("name", ["Slack", "Amazon SES", "PagerDuty"])
def test_an_at_sign_stays_where_it_mentions_nobody(send, name):
    text = shown(send, name, alert("@daily needs @types/node, says <@U1> to @here"))
    assert re.findall(r"@(?:daily|types|U1|here)", text) == ["@daily", "@types"]


@pytest.mark.parametrize("name", READERS)
def test_a_link_with_marks_in_its_path_arrives(send, name):
    text = shown(send, name, alert("", "https://runbooks.example.com/@ops/_a_/DB|full"))
    assert "https://runbooks.example.com/@ops/_a_/DB%7Cfull" in text


@pytest.mark.parametrize("name", ["Google Chat", "Rocket.Chat"])
def test_a_server_with_a_lower_limit_gets_less_in_the_same_markup(send, name):
    url, read = READERS[name]
    text = read(send(url.replace(HEX, f"{HEX}strict"), alert(QUOTED + " more" * 2_000), pick=min))
    assert QUOTED in within(4_096, text)
    assert RUNBOOK in text


def test_a_topic_sends_the_whole_message_by_mail_and_one_segment_to_others(send):
    message = alert(QUOTED + ("\n" + "\N{FIRE}" * 8_000) * 3)
    form = parse_qs(send(f"sns://AKIAMADEUP/{HEX}/us-east-1/#ops", message).body)
    texts = json.loads(within(262_144, form["Message"][0].encode(), len))
    assert form["MessageStructure"] == ["json"]
    assert within(99, form["Subject"][0]).startswith(message.subject)
    assert within(160, texts["default"]).startswith(message.subject)
    assert RUNBOOK in texts["email"]
    assert QUOTED in texts["email"]


@pytest.mark.parametrize("name", ["Telegram", "Pushover"])
@pytest.mark.parametrize("option", ["?format=markdown", "?format=html"])
def test_a_format_in_the_url_does_not_change_the_text(send, name, option):
    assert QUOTED in shown(send, name, alert(QUOTED), option)


@pytest.mark.parametrize("name", READERS)
@pytest.mark.parametrize("filler", ['&<"* ', "\N{FIRE}\u78c1"], ids=["marks", "wide"])
def test_a_long_text_gives_way_to_the_links(send, name, filler):
    message = replace(alert(filler * 8_000), subject=(filler[::-1] * 75)[:150].strip())
    text = shown(send, name, message)
    assert filler * 20 in text
    assert RUNBOOK in text
    assert message.links[0].url in text
    assert message.delivery_id in text


@pytest.mark.parametrize("name", READERS)
def test_a_digest_names_all_that_fit(send, name):
    names, message = digest(30 if name in SMALL else 500)
    text = shown(send, name, message)
    assert [one for one in names if one not in text] == []


@pytest.mark.parametrize("name", SMALL)
def test_a_digest_that_does_not_fit_counts_the_rest(send, name):
    assert re.search(r"and 498 more: (worker-\d+, ){30,}…", shown(send, name, digest(500)[1]))


@pytest.mark.parametrize("name", TEXT_MESSAGES)
def test_a_text_message_is_one_segment(send, name):
    url, field = TEXT_MESSAGES[name]
    message = replace(alert(QUOTED), subject="[DOWN] *a* & " + "\N{FIRE}" * 100)
    assert within(70, parse_qs(send(url, message).body)[field][0]).startswith("[DOWN] *a* & ")


@pytest.mark.parametrize("name", ["Slack", "Mattermost", "Google Chat", "Rocket.Chat", "Telegram"])
def test_a_link_with_quotes_and_nested_parentheses_arrives(send, name):
    text = shown(send, name, alert("", "https://runbooks.example.com/?_g=(time:(to:'now'))&q=\"a|b c\""))
    assert "https://runbooks.example.com/?_g=(time:(to:'now'))&q=%22a%7Cb%20c%22" in text


@pytest.mark.parametrize(("option", "mentions"), [("", []), ("&ping=<@42>", ["<@42>"])])
def test_a_discord_thread_mentions_only_whom_the_url_names(send, option, mentions):
    request = send(f"discord://4174216298/{HEX}?thread=7{option}", alert(QUOTED))
    assert re.findall(r"<?@\w+>?", request.json.get("content", "")) == mentions
    assert QUOTED in from_markdown(request.json["embeds"][0]["description"])


def test_rocket_chat_gets_nothing_that_would_make_a_link_of_its_subject(send):
    """Its parser reads a label from the first `[` to the first `](`, across lines and code."""
    text = send(READERS["Rocket.Chat"][0], alert(QUOTED)).json["text"]
    assert text.startswith("**[DOWN] ")
    assert "](" not in text


def test_pagerduty_gets_a_title_a_source_details_and_links(send):
    message = alert("First\nSecond")
    event = send(f"pagerduty://{HEX}", message).json
    assert (event["payload"]["summary"], event["payload"]["source"]) == (message.subject, "db1:9100")
    assert event["payload"]["custom_details"]["Description"] == "First\nSecond"
    assert {"href": RUNBOOK, "text": "Runbook"} in event["links"]
    probed = send(f"pagerduty://{HEX}", replace(message, alert=None)).json["payload"]
    assert (probed["source"], probed["component"]) == ("shop.example.com", "shop")


def test_pagerduty_keeps_what_the_url_sets(send):
    event = send(f"pagerduty://{HEX}@key/dc1/db?+team=ops&click=https://a.example", alert("")).json
    payload = event["payload"]
    assert (payload["source"], payload["component"], payload["custom_details"]["team"]) == (
        "dc1",
        "db",
        "ops",
    )
    assert event["links"][0] == {"href": "https://a.example"}
