"""Requests and replies between peers that use the Raft links, but not the log.

Both are small (frames.CALL_BYTES_MAX), so a heartbeat never waits long behind one.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from watchtower.cluster.net.frames import CALL_BYTES_MAX, Message
from watchtower.supervision import TaskSupervisor

_log = logging.getLogger(__name__)

SERVED_MAX: Final = 64
_LINK_CHECK_EVERY_S: Final = 0.25

Handler = Callable[[str, bytes], Awaitable[bytes]]


class Calls:
    """This peer's end of the calls. All methods except `received` run in the application's loop.

    `handlers` make the replies to requests without arguments, by their body; `handler` makes all others.
    """

    def __init__(
        self,
        send: Callable[[str, Message], object],
        is_linked: Callable[[str], bool],
        new_id: Callable[[], str],
    ) -> None:
        self._send = send
        self._is_linked = is_linked
        self._new_id = new_id
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[tuple[str, str], asyncio.Future[bytes]] = {}
        self._serving = TaskSupervisor()
        self.handlers: dict[bytes, Handler] = {}
        self.handler: Handler

    async def call(self, peer: str, body: bytes, timeout_s: float) -> bytes:
        """The reply of `peer`; empty if it has none, is too late or has no link."""
        call_id, deadline_s = self._new_id(), self._loop.time() + timeout_s
        reply = self._waiting[peer, call_id] = self._loop.create_future()
        try:
            self._send(peer, {"type": "call", "id": call_id, "body": body})
            while not reply.done() and self._is_linked(peer) and self._loop.time() < deadline_s:
                await asyncio.wait({reply}, timeout=_LINK_CHECK_EVERY_S)
            return reply.result() if reply.done() else b""
        finally:
            del self._waiting[peer, call_id]

    def received(self, peer: str, message: Message) -> None:
        """Take a call or a reply, from any thread."""
        with suppress(RuntimeError):  # the application's loop has ended
            self._loop.call_soon_threadsafe(self._take, peer, message)

    def _take(self, peer: str, message: Message) -> None:
        if message["type"] == "reply":
            reply = self._waiting.get((peer, message["id"]))
            if reply is not None and not reply.done():
                reply.set_result(message["body"])
        elif len(self._serving) >= SERVED_MAX:
            self._reply(peer, message, b"")
        else:
            self._serving.once("a request of a peer", self._serve(peer, message))

    async def _serve(self, peer: str, call: Message) -> None:
        try:
            body = await (self.handlers.get(call["body"]) or self.handler)(peer, call["body"])
        except Exception:  # noqa: BLE001 - the root of a task
            _log.exception("A request of peer %s failed.", peer)
            body = b""
        self._reply(peer, call, body if len(body) <= CALL_BYTES_MAX else b"")

    def _reply(self, peer: str, call: Message, body: bytes) -> None:
        self._send(peer, {"type": "reply", "id": call["id"], "body": body})
