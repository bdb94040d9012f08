"""Every channel that the documentation names: passed by `check`, then an incident from beginning to end.

The plugins ask for their providers' own hosts; a proxy on loopback leads them all to one stand-in, for which
an authority of the test vouches. For on-call services a row says how their documentation reads a request: the
key that an alert is known by, and whether the request opens or closes it.
"""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from secrets import token_hex
from typing import Any, Final
from unittest.mock import AsyncMock
from urllib.parse import unquote

import pytest
from aiohttp import web
from click.testing import CliRunner
from msgspec.structs import replace
from support.notify import digests as storms
from support.notify.builders import notification, settings, state
from support.servers.proxies import Proxy, in_thread
from support.sinks.authority import make_ca
from support.sinks.http import HttpSink
from support.sinks.mail import MailSink
from support.sinks.records import Received

from watchtower.cli.main import main
from watchtower.clock import SystemClock
from watchtower.config.loader import load
from watchtower.core.ledger.outbox import extra_page
from watchtower.core.ledger.pagers import group_page
from watchtower.core.model import NoticeKind, Notification, Outcome
from watchtower.core.revisions.editing import ChannelTest
from watchtower.core.schema.channel_kinds import PAGERS
from watchtower.core.settings import Channel, Settings
from watchtower.errors import DeliveryError
from watchtower.notify import channels
from watchtower.notify.channels import validate
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.dispatcher import Dispatcher
from watchtower.notify.delivery.recorder import Ending, Recorder
from watchtower.notify.message import Message
from watchtower.notify.messages.render import render
from watchtower.notify.providers.catalog import provider_of
from watchtower.revisions.channel_edits import pasted_url

HEX: Final = "0123456789abcdef0123456789abcdef"
UUID: Final = "01234567-0123-0123-0123-0123456789ab"
OPENS, CLOSES = "opens", "closes"
Event = tuple[str, str]

HOSTS: Final = (
    "hooks.slack.com", "slack.com", "discord.com", "api.fluxer.app", "media.guilded.gg",
    "chat.googleapis.com", "api.ciscospark.com", "api.stoat.chat", "*.zulipchat.com", "api.telegram.org",
    "api.pushover.net", "api.twilio.com", "prod-01.westus.logic.azure.com", "events.pagerduty.com",
    "api.opsgenie.com", "api.atlassian.com", "alert.victorops.com", "api.ilert.com", "api.pagertree.com",
    "api.squadcast.com", "api.incident.io", "signals.firehydrant.com", "connect.signl4.com",
    "rest.nexmo.com", "gateway.seven.io", "api.onesignal.com", "ntfy.sh", "*.example.com",
    "a.b.environment.api.powerplatform.com",
)  # fmt: skip

CHATS: Final = {
    "slack webhook": f"slack://T1JJ3T3L2/A1BRTD4JD/{HEX[:24]}",
    "slack bot": "slack://xoxb-1234-1234-4ddbc191d40ee098cbaae6f3523ada2d/#ops",
    "webhook": "json://127.0.0.1:{port}/hook",
    "form": "form://127.0.0.1:{port}/in",
    "discord": f"discord://4174216298/{HEX}{HEX}",
    "fluxer": f"fluxer://1234567890/{HEX}",
    "guilded": f"guilded://4174216298/{HEX}{HEX}",
    "mattermost": f"mmost://127.0.0.1:{{port}}/{HEX}",
    "rocket": f"rocket://{HEX}/{HEX}@127.0.0.1:{{port}}/#ops",
    "teams": f"workflows://prod-01.westus.logic.azure.com:443/{HEX}/{HEX}",
    "google chat": f"gchat://ABCD1234/{HEX}/{HEX}",
    "webex": f"wxteams://{HEX}{HEX}{HEX[:16]}",
    "revolt": f"revolt://{HEX}/01ABCDEF",
    "zulip": f"zulip://bot@example/{HEX}/ops",
    "telegram": "tgram://123456789:abcdefg_hijklmnop1234567890abcdef/12315544/",
    "ntfy": "ntfy://127.0.0.1:{port}/topic",
    "gotify": "gotify://127.0.0.1:{port}/abcdefghijklmno",
    "pushover": f"pover://{HEX[:30]}@{HEX[:30]}",
    "twilio": f"twilio://AC{HEX}:{HEX}@15551230000/15551230001",
}


def _says(key: str, event: str, *closing: str) -> Callable[[Received], Event]:
    """A reader of JSON with the key and the event in fields of these names; no event at all opens."""

    def read(received: Received) -> Event:
        said: dict[str, Any] = json.loads(received.body)
        return said[key], CLOSES if said.get(event) in closing else OPENS

    return read


def _alias(received: Received) -> Event:
    """Opsgenie and its heir: POST alerts with an alias, POST alerts/ALIAS/close?identifierType=alias."""
    path, _, query = received.path.partition("?")
    parts = path.partition("/v2/alerts")[2].split("/")
    if len(parts) == 1:
        return json.loads(received.body)["alias"], OPENS
    assert (parts[2], query) == ("close", "identifierType=alias")
    return unquote(parts[1]), CLOSES


ON_CALL: Final[dict[str, tuple[str, Callable[[Received], Event]]]] = {
    "pagerduty": (f"pagerduty://{HEX}", _says("dedup_key", "event_action", "resolve")),
    "opsgenie": (f"opsgenie://{UUID}", _alias),
    "jira": (f"jira://{UUID}", _alias),
    "splunk": ("splunk://everyone@0123abcd", _says("entity_id", "message_type", "RECOVERY")),
    "victorops": ("victorops://everyone@0123abcd", _says("entity_id", "message_type", "RECOVERY")),
    "ilert": ("ilert://il1api0460d849fcdc753d4f", _says("alertKey", "eventType", "RESOLVE")),
    "pagertree": ("pagertree://int_0123456789", _says("id", "event_type", "resolve")),
    "squadcast": (f"squadcast://{HEX}", _says("event_id", "status", "resolve")),
    "incidentio": (f"incidentio://01ABCDEF/{HEX}", _says("deduplication_key", "status", "resolved")),
    "firehydrant": (f"firehydrant://{HEX}", _says("idempotency_key", "status", "CLOSED")),
    "signl4": (f"signl4://{HEX[:10]}", _says("X-S4-ExternalID", "X-S4-Status", "resolved")),
    "goalert": (f"goalert://127.0.0.1:{{port}}/{UUID}", _says("dedup", "action", "close")),
    "opsimate": (f"opsimate://{HEX}@127.0.0.1:{{port}}", _says("id", "status", "resolved")),
}


TAKES_NOTHING: Final[dict[str, tuple[str, dict[str, str], str]]] = {
    "vonage": (
        "vonage://abcd1234:abcdefgh12345678@15551230000/15551230001",
        {"": '{"messages": [{"status": "4", "error-text": "Bad Credentials"}]}'},
        "Bad Credentials",
    ),
    "seven": (f"seven://{HEX}/15551230001", {"": '{"success": "900", "messages": []}'}, "900"),
    "onesignal": (
        f"onesignal://{UUID}@{HEX}/#all",
        {"": '{"id": "", "errors": ["All included players are not subscribed"]}'},
        "not subscribed",
    ),
    "rocket": (
        "rocket://me:pw123456@127.0.0.1:{port}/#ops",
        {
            "login": '{"status": "success", "data": {"authToken": "t", "userId": "u"}}',
            "chat.": '{"success": false, "error": "the room is read-only"}',
            "": '{"status": "success"}',
        },
        "the room is read-only",
    ),
    **{
        name: (
            f"{name}://me:pw123456@127.0.0.1:{{port}}",
            {"AuthenticateByName": '{"AccessToken": "a", "User": {"Id": "1"}}', "": "[]"},
            "nobody is logged in to read it",
        )
        for name in ("emby", "jellyfin")
    },
}
"""Providers that answer HTTP 200 though nobody gets the message: by path, and in which words."""


class Provider(HttpSink):
    """Responds as Slack to Slack, and with common success fields to all other providers."""

    async def _answer(self, request: web.Request, mode: str, body: str) -> web.StreamResponse:
        if mode != "ok" or request.path.startswith(("/services/", "/api/chat.")):
            return await super()._answer(request, mode, body)
        return web.json_response({"requestId": "1", "status": "success", "ok": True})


@dataclass(frozen=True)
class Providers:
    """The stand-in, the same in clear on loopback, and the channels as `check` passed them."""

    sink: Provider
    plain: Provider
    settings: Settings


@pytest.fixture(scope="module")
def providers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Providers]:
    """One file with every channel, checked by the command line, and one place that answers for all."""
    folder = tmp_path_factory.mktemp("providers")
    ca = make_ca(folder, *HOSTS)
    with Provider() as plain, Provider(tls=ca.context) as sink, pytest.MonkeyPatch.context() as patch:
        # Whoever is on loopback is asked in clear, and both write into one log.
        plain.log, plain.memory = sink.log, sink.memory
        with in_thread(Proxy(onward={"*": sink.port})) as proxy:
            patch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{proxy.port}")
            patch.setenv("REQUESTS_CA_BUNDLE", str(ca.ca_file))
            patch.delenv("NO_PROXY", raising=False)
            urls = CHATS | {name: url for name, (url, _) in ON_CALL.items()}
            notify = {name.replace(" ", "-"): url.format(port=plain.port) for name, url in urls.items()}
            file = folder / "watchtower.yaml"
            file.write_text(json.dumps({"notify": notify, "services": {"shop": "tcp://127.0.0.1:1"}}))
            checked = CliRunner().invoke(main, ["check", "--config", str(file)])
            assert checked.exit_code == 0, checked.output
            yield Providers(sink, plain, load(file, peer=None, environ={}))


def _notified(kind: NoticeKind, channel: str = "chat", **fields: Any) -> tuple[Notification, Message]:
    item = notification(kind, channel=channel, **fields)
    return item, render(item, state(item), settings())


def _send(channel: Channel, message: Message) -> Ending:
    return transport.attempt(channel, message, Recorder(lambda: True))


def _lifecycle(providers: Providers, name: str) -> tuple[str, list[Received]]:
    """An alert, its repeat, a reminder and the end, all accepted; the thread, and what arrived."""
    channel = providers.settings.channels[name.replace(" ", "-")]
    before = len(providers.sink.received)
    _, first = _notified(NoticeKind.FIRING)
    messages = [
        first,
        replace(first, is_repeat=True),
        _notified(NoticeKind.REMINDER)[1],
        _notified(NoticeKind.RESOLVED)[1],
    ]
    for message in messages:
        ending = _send(channel, message)
        assert ending.outcome is Outcome.ACCEPTED, ending.detail
    return first.thread, providers.sink.received[before:]


@pytest.mark.parametrize("name", ON_CALL)
def test_an_incident_is_one_alert_that_its_end_closes(providers: Providers, name: str) -> None:
    thread, received = _lifecycle(providers, name)
    read = ON_CALL[name][1]
    assert [read(item) for item in received] == [
        *[(f"prod/{thread}", OPENS)] * 3,
        (f"prod/{thread}", CLOSES),
    ]


@pytest.mark.parametrize("name", ON_CALL)
def test_an_extra_page_is_opened_and_closed_under_its_whole_key(providers: Providers, name: str) -> None:
    key, before = extra_page(group_page("a" * 24), name, "critical-step1-1"), len(providers.sink.received)
    for kind in (NoticeKind.ESCALATION, NoticeKind.RESOLVED):
        _send(providers.settings.channels[name], replace(_notified(kind)[1], root=key))
    events = [ON_CALL[name][1](item) for item in providers.sink.received[before:]]
    assert events == [(f"prod/{key}", OPENS), (f"prod/{key}", CLOSES)]


ACKNOWLEDGES: Final = {
    "pagerduty": ("event_action", "acknowledge"),
    "splunk": ("message_type", "ACKNOWLEDGEMENT"),
    "victorops": ("message_type", "ACKNOWLEDGEMENT"),
    "ilert": ("eventType", "ACCEPT"),
    "pagertree": ("event_type", "acknowledge"),
    "signl4": ("X-S4-Status", "acknowledged"),
    "jira": None,
    "opsgenie": None,
}


@pytest.mark.parametrize("name", ACKNOWLEDGES)
def test_a_page_is_acknowledged_under_its_key(providers: Providers, name: str) -> None:
    channel, before = (
        replace(providers.settings.channels[name], acknowledge=True),
        len(providers.sink.received),
    )
    validate(channel)
    message = replace(_notified(NoticeKind.FIRING)[1], kind="acknowledged", root="page-1")
    assert (
        transport.amend(channel, message, Recorder(lambda: True), may_exist=True).outcome is Outcome.ACCEPTED
    )
    (request,) = providers.sink.received[before:]
    if event := ACKNOWLEDGES[name]:
        assert (ON_CALL[name][1](request)[0], request.json[event[0]]) == ("prod/page-1", event[1])
    else:
        assert request.path.endswith("/alerts/prod%2Fpage-1/acknowledge?identifierType=alias")


@pytest.mark.parametrize("url", [CHATS["slack bot"], ON_CALL["squadcast"][0], f"jira://{UUID}?alias=all"])
def test_acknowledge_is_refused_where_it_cannot_work(url: str) -> None:
    with pytest.raises(DeliveryError, match=r"`acknowledge` needs.*PagerDuty.*ilert, PagerTree, SIGNL4"):
        validate(replace(settings({"new": url}).channels["new"], acknowledge=True))


def _press_test(providers: Providers, url: str) -> tuple[ChannelTest, list[Received]]:
    (channel,) = settings({"new": pasted_url(url.format(port=providers.plain.port))}).channels.values()
    before, threads = len(providers.sink.received), transport.ThreadTransport()
    dispatcher = Dispatcher(
        settings(), "a", SystemClock(), AsyncMock(), token_hex, transport=threads, has_lost_lease=bool
    )
    return asyncio.run(dispatcher.send_test(channel)), providers.sink.received[before:]


@pytest.mark.parametrize("name", ON_CALL)
def test_the_test_of_a_form_closes_its_page(providers: Providers, name: str) -> None:
    url, read = ON_CALL[name]
    test, received = _press_test(providers, url)
    key = read(received[0])[0]
    assert key.startswith("prod/test-")
    assert (test.page, [read(one) for one in received]) == ("closed", [(key, OPENS), (key, CLOSES)])


def test_a_test_closes_no_page_that_incidents_share(providers: Providers) -> None:
    test, received = _press_test(providers, f"opsgenie://{UUID}?alias=all")
    assert (test.page, [_alias(one) for one in received]) == ("open", [("all", OPENS)])


def test_a_test_has_the_normal_priority(providers: Providers) -> None:
    _, (one,) = _press_test(providers, CHATS["pushover"])
    assert "priority=0&" in one.body


def test_a_test_is_not_accepted_without_an_answer(providers: Providers) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        test, _ = _press_test(providers, f"rsyslog://127.0.0.1:{silent.getsockname()[1]}")
    assert test.outcome is Outcome.AMBIGUOUS


_FLOW: Final = (
    f"workflows/{HEX}/triggers/manual/paths/invoke?api-version=1&sp=/triggers/manual/run&sv=1.0&sig=Ab-c_d"
)


@pytest.mark.parametrize(
    "url",
    [
        f"https://hooks.slack.com/services/T1JJ3T3L2/A1BRTD4JD/{HEX[:24]}",
        f"https://discord.com/api/webhooks/4174216298/{HEX}-_X?wait=true",
        f"https://discord.com/api/webhooks/4174216298/{HEX}?thread_id=5&wait=true",
        f"https://prod-01.westus.logic.azure.com/{_FLOW}",
        f"https://a.b.environment.api.powerplatform.com/powerautomate/automations/direct/{_FLOW}",
        "https://ntfy.sh/My_topic-1",
        "https://ntfy.example.com/My_topic-1",
        "https://hook.example.com/a/b/?code=x%2By%3D&c=d",
    ],
)
def test_a_pasted_url_is_the_one_that_gets_the_message(providers: Providers, url: str) -> None:
    test, (one,) = _press_test(providers, url)
    assert test.outcome is Outcome.ACCEPTED
    assert unquote(f"https://{one.headers['Host']}{one.path}{one.json.get('topic', '')}") == unquote(url)


@pytest.mark.parametrize("name", CHATS)
def test_a_chat_shows_the_beginning_and_the_end(providers: Providers, name: str) -> None:
    _, received = _lifecycle(providers, name)
    assert len(received) == 4
    said = [unquote(item.body.replace("+", " ")).replace("\\\\", "") for item in received]
    assert ["RECOVERED" in text for text in said] == [False, False, False, True]
    assert all("Checkout" in text for text in said)


@pytest.mark.parametrize("name", TAKES_NOTHING)
def test_a_message_that_nobody_gets_is_refused(providers: Providers, name: str) -> None:
    url, answers, words = TAKES_NOTHING[name]
    sink, (channel,) = (
        providers.sink,
        settings({"chat": url.format(port=providers.plain.port)}).channels.values(),
    )
    for one in (sink, providers.plain):
        one.echo = lambda item: next(said for part, said in answers.items() if part in item.path)
        one.echo_status = 200
        one.set_mode("echo")
    try:
        ending = _send(channel, _notified(NoticeKind.FIRING)[1])
    finally:
        sink.set_mode("ok")
        providers.plain.set_mode("ok")
    assert ending.outcome is Outcome.REJECTED, ending.detail
    assert words in ending.detail


def test_a_mailbox_gets_the_beginning_and_the_end() -> None:
    with MailSink() as sink:
        url = f"mailto://127.0.0.1:{sink.port}?from=watchtower@example.com&to=ops@example.com"
        (channel,) = settings({"mail": url}).channels.values()
        for kind in (NoticeKind.FIRING, NoticeKind.RESOLVED):
            assert _send(channel, _notified(kind)[1]).outcome is Outcome.ACCEPTED
        assert len({mail["References"] for mail in sink.mails}) == 1
        assert "RECOVERED" in sink.mails[1]["Subject"]


@pytest.mark.parametrize("name", ON_CALL)
def test_a_fire_drill_and_a_test_reach_the_pager(providers: Providers, name: str) -> None:
    """Both open an alert; the end of a drill closes it, also when nobody has answered."""
    channel, read = providers.settings.channels[name], ON_CALL[name][1]
    before = len(providers.sink.received)
    for kind, service in (
        (NoticeKind.TEST, "shop"),
        (NoticeKind.FIRING, "drill/x"),
        (NoticeKind.RESOLVED, "drill/x"),
    ):
        ending = _send(channel, _notified(kind, service=service)[1])
        assert ending.outcome is Outcome.ACCEPTED, ending.detail
    (test, _), (drill, _), (end, _) = events = [read(item) for item in providers.sink.received[before:]]
    assert [event for _, event in events] == [OPENS, OPENS, CLOSES]
    assert drill == end != test


@pytest.mark.parametrize("name", ["pagerduty", "jira", "splunk"])
def test_a_digest_closes_every_alert_that_is_resolved(providers: Providers, name: str) -> None:
    """Each was opened individually, and would page until it is closed."""
    before, message = len(providers.sink.received), storms.digest_of_recoveries()
    assert _send(providers.settings.channels[name], message).outcome is Outcome.ACCEPTED
    read = ON_CALL[name][1]
    closed = [read(item) for item in providers.sink.received[before:]]
    assert closed == [(f"prod/incident-{one.incident}", CLOSES) for one in message.members]
    assert len(closed) > 1


def test_the_core_knows_the_same_on_call_services() -> None:
    """An open on-call alert is closed even if the majority was lost in between."""
    keyed = (one for one in channels._all_plugins().plugins() if provider_of(one).page_key)
    schemes = {scheme for one in keyed for scheme in one.schemas(one)}
    assert set(PAGERS) == schemes == set(ON_CALL) | {"goalerts", "opsimates"}
