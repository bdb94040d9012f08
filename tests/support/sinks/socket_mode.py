"""A stand-in for a Slack app in Socket Mode, on top of the HTTP sink.

It follows https://docs.slack.dev/apis/events-api/using-socket-mode. tests/contract/notify/test_socket_mode.py
shows that the client of slack_sdk works with it.
"""

from __future__ import annotations

import itertools
import json
import secrets
import time
from dataclasses import dataclass, field

from aiohttp import WSMsgType, web
from support.cluster.processes import wait_for
from support.ports import free_port
from support.sinks.http import HttpSink
from support.sinks.records import SLACK_CHANNEL

APP_TOKEN = "xapp-1-A0123ABCDEF-1234567890-feedfacefeedface"
CONNECTIONS_MAX = 10
HOSTS = ("slack.com", "wss-primary.slack.com", "hooks.slack.com")


@dataclass(eq=False)
class Connection:
    """One WebSocket. `peer` is the name of the entrance that it has used."""

    socket: web.WebSocketResponse
    peer: str
    answers_pings: bool = True


@dataclass
class Envelope:
    """A click that was sent, how soon it was accepted, and what was posted to its response URL."""

    sent_s: float = field(default_factory=time.monotonic)
    accepted_after_s: float | None = None
    responses: list[dict] = field(default_factory=list)

    def response(self) -> str:
        """Wait for the text that only the person who has clicked sees."""
        (body,) = wait_for(lambda: self.responses, 20, "a response to the click", 0.02)
        assert (body["response_type"], body["replace_original"]) == ("ephemeral", False)
        assert self.accepted_after_s is not None
        return body["text"]


def buttons(message: dict) -> dict[str, dict]:
    """The buttons of a message by label."""
    blocks = (block for block in message["blocks"] if block["type"] == "actions")
    return {one["text"]["text"]: one for block in blocks for one in block["elements"]}


class SlackApp(HttpSink):
    """With TLS it names Slack's own HOSTS, which a proxy must lead here.

    `open_answer` replaces the answer of apps.connections.open, and `greeting` the first frame.
    """

    def __init__(self, **options) -> None:
        super().__init__(**options)
        self.connections: list[Connection] = []
        self.opens = 0
        self.open_answer: dict | None = None
        self.greeting: dict | None = None
        self._tickets: set[str] = set()
        self._envelopes: dict[str, Envelope] = {}
        self._entrances: dict[int, str] = {}
        self._numbers = itertools.count()

    def entrance(self, peer: str) -> int:
        """Another port, by which the connections of `peer` are recognized."""
        port = free_port()
        self._call(web.TCPSite(self._runner, "127.0.0.1", port, ssl_context=self._tls).start())
        self._entrances[port] = peer
        return port

    def connection(self, peer: str = "", but: Connection | None = None) -> Connection:
        """Wait for a connection of the peer, and return its newest."""

        def own() -> list[Connection]:
            return [one for one in self.connections if one.peer == peer and one is not but]

        return wait_for(own, 20, f"a connection of {peer or 'the client'}", 0.02)[-1]

    def send(self, connection: Connection, frame: object) -> None:
        self._call(connection.socket.send_str(frame if isinstance(frame, str) else json.dumps(frame)))

    def disconnect(self, connection: Connection, reason: str) -> None:
        """Announce the end of a connection. It still delivers clicks until it is closed."""
        self.send(connection, {"type": "disconnect", "reason": reason, "debug_info": {"host": "wss-1"}})

    def click(self, connection: Connection, button: dict, name: str = "jane", **changes) -> Envelope:
        number = f"envelope-{next(self._numbers)}"
        payload = {
            "type": "block_actions",
            "user": {"id": "U0123ABCDEF", "username": name, "name": name, "team_id": "T0123ABCDEF"},
            "team": {"id": "T0123ABCDEF", "domain": "example"},
            "channel": SLACK_CHANNEL,
            "response_url": f"{'https://hooks.slack.com' if self._tls else self.url}/actions/{number}",
            "actions": [{"action_id": "x1Yz", **button, "block_id": "b1", "action_ts": f"{time.time():.6f}"}],
        }
        self._envelopes[number] = Envelope()
        frame = {"envelope_id": number, "type": "interactive", "accepts_response_payload": False}
        self.send(connection, frame | {"payload": payload | changes})
        return self._envelopes[number]

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        self._transports.add(request.transport)
        if (request.method, request.path) == ("POST", "/api/apps.connections.open"):
            return self._ticket(request)
        if request.path == "/link/":
            return await self._serve(request)
        if request.path.startswith("/actions/"):
            self._envelopes[request.path.removeprefix("/actions/")].responses.append(await request.json())
            return web.json_response({"ok": True})
        return await super()._handle(request)

    def _ticket(self, request: web.Request) -> web.Response:
        self.opens += 1
        if self.open_answer:
            return web.json_response(**self.open_answer)
        if request.headers.get("Authorization") != f"Bearer {APP_TOKEN}":
            return web.json_response({"ok": False, "error": "invalid_auth"})
        self._tickets.add(ticket := secrets.token_hex(8))
        base = "wss://wss-primary.slack.com" if self._tls else f"ws://127.0.0.1:{self.port}"
        return web.json_response({"ok": True, "url": f"{base}/link/?ticket={ticket}&app_id=a1"})

    async def _serve(self, request: web.Request) -> web.StreamResponse:
        self._tickets.remove(request.query["ticket"])
        socket = web.WebSocketResponse(autoping=False)
        connection = Connection(socket, self._entrances.get(request.get_extra_info("sockname")[1], ""))
        await socket.prepare(request)
        if len(self.connections) >= CONNECTIONS_MAX:
            await socket.send_json({"type": "disconnect", "reason": "too_many_websockets"})
            return socket
        hello = {"type": "hello", "num_connections": len(self.connections) + 1}
        await socket.send_json(self.greeting or hello | {"connection_info": {"app_id": "A0123ABCDEF"}})
        self.connections.append(connection)
        try:
            async for frame in socket:
                if frame.type is WSMsgType.PING and connection.answers_pings:
                    await socket.pong(frame.data)
                elif frame.type is WSMsgType.TEXT and (
                    sent := self._envelopes.get(frame.json()["envelope_id"])
                ):
                    sent.accepted_after_s = time.monotonic() - sent.sent_s
        finally:
            self.connections.remove(connection)
        return socket
