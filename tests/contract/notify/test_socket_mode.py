"""Socket Mode against the stand-in for Slack, which must first satisfy Slack's own client."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
import time

import pytest
from msgspec.structs import replace
from slack_sdk import WebClient, WebhookClient
from slack_sdk.errors import SlackApiError
from slack_sdk.socket_mode import SocketModeClient
from slack_sdk.socket_mode.response import SocketModeResponse
from support.cluster.processes import wait_for
from support.sinks.socket_mode import APP_TOKEN, SlackApp
from support.web.world import world

from watchtower.core.model import PeerRow
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.notify.providers.slack import app_api, socket_mode
from watchtower.notify.providers.slack.socket_mode import SocketMode, is_chosen

BUTTON = {"type": "button", "action_id": "acknowledge-0", "value": "17/code"}


@pytest.fixture
def slack(monkeypatch):
    monkeypatch.setattr(socket_mode, "CHECK_EVERY_S", 0.02)
    with SlackApp() as app:
        yield app


class Client:
    """A peer's connections on a loop of their own. A click is answered with who has clicked what."""

    def __init__(self, slack, token=APP_TOKEN):
        self.world, self._slack, self.hangs = world(), slack, False
        self.configure(token)
        self.mode = SocketMode(lambda: self.world.snap.settings, lambda: self.world.snap)

    def configure(self, token, server=""):
        url = Secret(f"slack://xoxb-1-2-abc/#ops?server={server or self._slack.url}")
        chat = Channel(name="chat", schema="slack", url=url, app_token=Secret(token) if token else None)
        channels = {"chat": chat, "other": replace(chat, name="other")}
        self.world.snap = replace(
            self.world.snap, settings=replace(self.world.snap.settings, channels=channels)
        )

    def wait_trouble(self, text):
        wait_for(lambda: [one.trouble for one in self.mode.reports()] == [text], 10, text, 0.02)

    async def _answer(self, click):
        if self.hangs:
            await asyncio.Event().wait()
        return f"{click.by} {click.link}"

    def _run(self):
        with contextlib.closing(self._loop), contextlib.suppress(asyncio.CancelledError):
            self._loop.run_until_complete(self._task)

    def __enter__(self):
        self._loop = asyncio.new_event_loop()
        self._task = self._loop.create_task(self.mode.run(self._answer))
        self._thread = threading.Thread(target=self._run)
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._loop.call_soon_threadsafe(self._task.cancel)
        self._thread.join(30)
        assert not self._thread.is_alive()


@pytest.fixture(autouse=True)
def _clean_log(caplog):
    caplog.set_level(logging.DEBUG, "watchtower")
    yield
    text = "\n".join(
        one.getMessage() for one in caplog.get_records("call") if one.name.startswith("watchtower")
    )
    assert not [word for word in ("xapp-", "ticket", "/actions/", "internal error") if word in text]


def test_the_stand_in_satisfies_the_client_of_slack_sdk(slack):
    def on_request(client, request):
        client.send_socket_mode_response(SocketModeResponse(request.envelope_id))
        text = f"{request.type} {request.payload['actions'][0]['value']}"
        WebhookClient(request.payload["response_url"]).send(
            text=text, response_type="ephemeral", replace_original=False
        )

    web = WebClient(base_url=f"{slack.url}/api/")
    with pytest.raises(SlackApiError, match="invalid_auth"):
        web.apps_connections_open(app_token="xapp-other")
    with contextlib.closing(SocketModeClient(APP_TOKEN, web_client=web, ping_interval=1)) as client:
        client.socket_mode_request_listeners.append(on_request)
        client.connect()
        first = slack.connection()
        assert slack.click(first, BUTTON).response() == "interactive 17/code"
        wait_for(lambda: client.current_session.last_ping_pong_time, 10, "a pong")
        slack.disconnect(first, "refresh_requested")
        wait_for(lambda: first not in slack.connections, 10, "the end of the first connection")
        assert slack.click(slack.connection(), BUTTON).response() == "interactive 17/code"
        client.current_session_runner.event.set()  # `close` leaves this thread running


def test_channels_share_a_connection_which_follows_the_configuration(slack):
    with Client(slack) as client:
        assert (
            slack.click(slack.connection(), BUTTON, "<!here>").response()
            == "&lt;!here&gt; (in Slack) 17/code"
        )
        assert slack.opens == 1
        client.configure("xapp-revoked")
        client.wait_trouble("Slack says invalid_auth")
        assert client.mode.reports()[0].slack_error == "invalid_auth"
        client.configure("")
        wait_for(lambda: not (slack.connections or client.mode.reports()), 10, "no connection")


@pytest.mark.parametrize("reason", ["warning", "refresh_requested"])
def test_a_connection_works_until_its_replacement_does(slack, monkeypatch, reason):
    monkeypatch.setattr(socket_mode, "OVERLAP_S", 0.1)
    with Client(slack) as client:
        old = slack.connection()
        slack.open_answer = {"status": 503}
        slack.disconnect(old, reason)
        wait_for(lambda: slack.opens > 2, 10, "a failed renewal", 0.02)
        client.wait_trouble("")
        assert slack.click(old, BUTTON).response()
        slack.open_answer = None
        new = slack.connection(but=old)
        wait_for(lambda: slack.connections == [new], 10, "the end of the old connection")
        assert slack.click(new, BUTTON).response()
        client.wait_trouble("")


def test_a_connection_that_is_lost_or_silent_is_replaced(slack, monkeypatch):
    monkeypatch.setattr(app_api, "PING_EVERY_S", 1.0)
    with Client(slack):
        first = slack.connection()
        slack.hang_up()
        second = slack.connection(but=first)
        second.answers_pings = False
        wait_for(lambda: second not in slack.connections, 10, "the end of the silent connection")
        assert slack.connection() not in (first, second)


@pytest.mark.parametrize(
    ("field", "value", "trouble"),
    [
        ("open_answer", {"data": {"ok": False, "error": "missing_scope"}}, "Slack says missing_scope"),
        ("open_answer", {"data": {"ok": False, "error": APP_TOKEN}}, "HTTP 200"),
        ("open_answer", {"text": "<html>" * 100_000}, "HTTP 200"),
        ("open_answer", {"data": {"ok": True}}, "Slack has sent no usable URL"),
        ("open_answer", {"data": {"ok": True, "url": "ws://plain.test/"}}, "Slack has sent no usable URL"),
        ("greeting", {"type": "disconnect", "reason": "link_disabled"}, "Slack says link_disabled"),
        ("greeting", {"type": "disconnect", "reason": []}, "Slack has disconnected"),
        ("greeting", {"type": "no hello"}, "no answer in time"),
    ],
)
def test_only_a_greeting_counts_as_connected(slack, monkeypatch, field, value, trouble):
    monkeypatch.setattr(app_api, "TIMEOUT_S", 1.0)
    setattr(slack, field, value)
    with Client(slack) as client:
        client.wait_trouble(trouble)


def test_attempts_slow_down_and_obey_retry_after(slack):
    slack.open_answer = {"status": 429, "headers": {"Retry-After": "200"}}
    with Client(slack) as client, SlackApp() as failing:
        client.wait_trouble("HTTP 429")
        began_s = time.monotonic()
        with Client(failing, "xapp-revoked"):
            wait_for(lambda: failing.opens >= 5, 10, "five attempts", 0.02)
            assert time.monotonic() - began_s > 1
    assert slack.opens == 1


def test_a_socks_proxy_is_named(slack, monkeypatch):
    monkeypatch.setenv("https_proxy", "socks5://me:secret@127.0.0.1:9")
    client = Client(slack)
    client.configure(APP_TOKEN, "https://chat.test")
    with client:
        client.wait_trouble("the proxy 127.0.0.1:9 is a SOCKS proxy, and Socket Mode needs an HTTP proxy")


def test_other_frames_are_accepted_and_do_nothing(slack, caplog):
    with Client(slack):
        connection = slack.connection()
        for frame in (
            "",
            "[",
            "[1]",
            '{"a":' * 9_999,
            {"envelope_id": 1},
            {"envelope_id": "x", "payload": 3},
        ):
            slack.send(connection, frame)
        others = [
            slack.click(connection, {"type": "button", "url": "https://example.test"}),
            slack.click(connection, BUTTON, type="view_submission"),
            slack.click(connection, BUTTON, user=None),
            slack.click(connection, BUTTON, response_url="https://slack.com.elsewhere.test/"),
        ]
        assert slack.click(connection, BUTTON, user={"id": "U1"}).response() == "U1 (in Slack) 17/code"
        wait_for(lambda: "does not lead to Slack" in caplog.text, 10, "the refusal")
    assert all(one.accepted_after_s and not one.responses for one in others)


def test_a_peer_that_stops_says_so_to_those_who_wait(slack, monkeypatch):
    monkeypatch.setattr(socket_mode, "CLICKS_MAX", 1)
    monkeypatch.setattr(socket_mode, "LAST_RESPONSE_S", 20.0)
    with Client(slack) as client:
        client.hangs, old = True, slack.connection()
        waiting, excess = slack.click(old, BUTTON), slack.click(old, BUTTON)
        slack.disconnect(old, "warning")
        slack.connection(but=old)
    assert waiting.response() == "Not confirmed: peer a was interrupted. Click again."
    assert excess.accepted_after_s is None
    wait_for(lambda: not slack.connections, 10, "no connection")


def renewed_without_a_majority(slack, client):
    """The connection that replaces the first one after a refused click."""
    old = slack.connection()
    client.world.lose_quorum()
    assert slack.click(old, BUTTON).response()
    new = slack.connection(but=old)
    wait_for(lambda: slack.connections == [new], 10, "the end of the old connection")
    return new


def test_without_a_majority_the_last_connected_peer_stays(slack):
    with Client(slack) as client:
        new = renewed_without_a_majority(slack, client)
        slack.greeting = {"type": "hello", "num_connections": 3}
        assert slack.click(new, BUTTON).response()
        wait_for(lambda: not slack.connections, 10, "no connection")


@pytest.mark.parametrize("is_renewal_due", [False, True])
def test_a_peer_without_a_majority_leaves_in_the_pause_between_attempts(slack, monkeypatch, is_renewal_due):
    monkeypatch.setattr(socket_mode, "PAUSES_S", (600.0,))
    slack.greeting = {"type": "hello", "num_connections": 3}
    with Client(slack) as client:
        connection = slack.connection()
        if is_renewal_due:
            slack.disconnect(connection, "warning")
        client.world.lose_quorum()
        assert slack.click(connection, BUTTON).response()
        wait_for(lambda: not slack.connections, 10, "no connection")


def test_refused_clicks_do_not_override_retry_after(slack, caplog):
    with Client(slack) as client:
        old = slack.connection()
        slack.open_answer = {"status": 429, "headers": {"Retry-After": "200"}}
        slack.disconnect(old, "warning")
        wait_for(lambda: "HTTP 429" in caplog.text, 10, "the refused renewal")
        client.world.lose_quorum()
        for _ in range(10):
            assert slack.click(old, BUTTON).response()
        assert slack.opens == 2


def test_a_series_of_refused_clicks_skips_the_pause_only_once(slack, monkeypatch):
    monkeypatch.setattr(socket_mode, "PAUSES_S", (600.0,))
    monkeypatch.setattr(socket_mode, "AWAY_S", 600.0)
    with Client(slack) as client:
        new = renewed_without_a_majority(slack, client)
        for _ in range(10):
            assert slack.click(new, BUTTON).response()
        assert slack.opens == 2


def test_too_many_connections_are_counted_again(slack, monkeypatch):
    monkeypatch.setattr(socket_mode, "RECOUNT_S", 0.5)
    slack.greeting = {"type": "hello", "num_connections": 9}
    with Client(slack) as client:
        wait_for(lambda: any(one.surplus for one in client.mode.reports()), 10, "a surplus", 0.02)
        slack.greeting = None
        wait_for(lambda: not client.mode.reports()[0].surplus, 10, "no surplus")


@pytest.mark.parametrize(("dead", "cut", "chosen"), [("", "", "abc"), ("b", "", "acd"), ("b", "a", "cde")])
def test_three_of_nine_peers_connect(dead, cut, chosen):
    snap, peers = world().snap, "abcdefghi"
    state = replace(snap.state, peers={cut: PeerRow(paths={"chat": "no connection"})})

    def seen_by(me):
        cluster = replace(snap.cluster, links={one: one != dead for one in peers if one != me})
        return replace(snap, state=state, cluster=cluster, settings=replace(snap.settings, me=me))

    assert "".join(me for me in peers if me != dead and is_chosen(seen_by(me), "chat")) == chosen
