"""Keeps this peer connected to the Slack apps that have an `app_token`, and answers the clicks that arrive.

Slack hands a click to any one connection of the app, once. So several peers connect, a connection is
replaced before it is closed, and every click that is accepted gets a response. Alerts never wait for any of
this: they are posted by channel.py.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from aiohttp import WSMsgType

from watchtower.clock import next_tick
from watchtower.core.diagnostics.doctor import SlackSocket
from watchtower.core.rules.action_links import Click
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel, Settings
from watchtower.core.status import Snapshot
from watchtower.notify.delivery.responses import read
from watchtower.notify.providers.slack import app_api
from watchtower.notify.providers.slack.app_api import AppApi, WebSocket
from watchtower.notify.providers.slack.blocks import TEXT_MAX, slack_text
from watchtower.notify.providers.slack.buttons import click_of
from watchtower.outbound.sessions import RequestError
from watchtower.supervision import TaskSupervisor

log = logging.getLogger(__name__)

PEERS_MAX: Final = 3
"""Slack allows an app ten connections, and a peer has two while it renews one."""
PAUSES_S: Final = (0.0, 0.0, 0.0, 1.0, 2.0, 5.0, 15.0)
"""The pause after an attempt to connect, by the attempts of the last minute. Slack allows 50 a minute."""
OVERLAP_S: Final = 2.0
"""A replaced connection stays open for the clicks that are on their way."""
RECOUNT_S: Final = 60.0
"""Slack counts the app's connections only for a new one. A count that is too high is checked this often."""
AWAY_S: Final = 15.0
"""A peer that has refused a click for lack of a majority leaves the next ones to the others for this long."""
CLICKS_MAX: Final = 50
CHECK_EVERY_S: Final = 1.0
FRAME_EVERY_S: Final = 0.01
LAST_RESPONSE_S: Final = 2.0
_RENEWALS: Final = ("warning", "refresh_requested")

Answer = Callable[[Click], Awaitable[str]]


class SocketMode:
    """The connections of this process."""

    def __init__(self, settings: Callable[[], Settings], snapshot: Callable[[], Snapshot]) -> None:
        self._settings = settings
        self._snapshot = snapshot
        self._apps: dict[Secret, _App] = {}

    def reports(self) -> tuple[SlackSocket, ...]:
        """The state of each connection, for `watchtower doctor`."""
        return tuple(app.report() for app in self._apps.values())

    async def run(self, answer: Answer) -> None:
        """Follow the configuration until cancelled. `answer` carries a click out."""
        try:
            while True:
                wanted = self._wanted()
                await self._keep_only(wanted)
                for token in wanted.keys() - self._apps.keys():
                    self._apps[token] = _App(wanted[token], token, self._snapshot, answer)
                for app in self._apps.values():
                    app.connect_if_due()
                await next_tick(CHECK_EVERY_S)
        finally:
            await self._keep_only({})

    def _wanted(self) -> dict[Secret, Channel]:
        """The apps to connect to, each with its first channel."""
        apps = {one.app_token: one for one in reversed(self._settings().channels.values()) if one.app_token}
        return {token: one for token, one in apps.items() if is_chosen(self._snapshot(), one.name)}

    async def _keep_only(self, wanted: dict[Secret, Channel]) -> None:
        for token, app in tuple(self._apps.items()):
            if wanted.get(token) != app.channel:
                await self._apps.pop(token).close()


def is_chosen(snap: Snapshot, channel: str) -> bool:
    """Whether this peer is among the first PEERS_MAX that run. Those that cannot reach Slack come last."""
    me = snap.settings.me
    running = [me, *(peer for peer, is_up in snap.cluster.links.items() if is_up)]
    running.sort(key=lambda peer: (channel in snap.state.row(peer).paths, peer))
    return me in running[:PEERS_MAX] and not snap.cluster.is_removed


class _App:
    """The connections to one app. At most one is opening or current; any others wait to be replaced."""

    def __init__(
        self, channel: Channel, token: Secret, snapshot: Callable[[], Snapshot], answer: Answer
    ) -> None:
        self.channel = channel
        self._api = AppApi(channel, token)
        self._snapshot = snapshot
        self._answer = answer
        self._loop = asyncio.get_running_loop()
        self._connections, self._clicks, self._responses = (TaskSupervisor() for _ in range(3))
        self._current: asyncio.Task[None] | None = None
        self._open: set[asyncio.Task[None]] = set()
        self._attempts_s = deque[float](maxlen=len(PAUSES_S) - 1)
        self._not_before_s = 0.0
        self._recount_s = math.inf
        self._away_until_s = 0.0
        self._is_away = False
        self._trouble = self._slack_error = ""
        self._surplus = 0

    def report(self) -> SlackSocket:
        trouble = "" if self._open or self._is_away else self._trouble or "it is still connecting"
        return SlackSocket(
            channel=self.channel.name,
            trouble=trouble,
            surplus=self._surplus,
            slack_error=trouble and self._slack_error,
        )

    async def close(self) -> None:
        self._not_before_s = math.inf
        await self._connections.stop()
        await self._clicks.stop()
        with suppress(TimeoutError):
            await asyncio.wait_for(self._responses.wait(), LAST_RESPONSE_S)

    def connect_if_due(self) -> None:
        now_s = self._loop.time()
        if now_s >= self._recount_s:
            self._current = None
            self._recount_s = math.inf
        self._is_away = self._is_away and self._wants_to_leave()
        if self._is_away or now_s < self._not_before_s or (self._current and not self._current.done()):
            return
        self._not_before_s = now_s + PAUSES_S[sum(now_s - at_s < 60 for at_s in self._attempts_s)]
        self._attempts_s.append(now_s)
        self._recount_s = math.inf
        self._current = self._connections.once("a connection to Slack", self._connect())

    def _renew(self) -> None:
        if self._current in self._open:
            self._recount_s = 0.0
            self.connect_if_due()

    def _leave_to_others(self) -> None:
        """Renew the connection, because only a greeting tells whether other peers are connected."""
        now_s = self._loop.time()
        may_connect = self._not_before_s < math.inf and not self._api.retry_after_s
        # The pause can outlast AWAY_S. Skipping it once in that time stays within Slack's limit.
        if may_connect and now_s >= self._away_until_s:
            self._not_before_s = now_s
        self._away_until_s = now_s + AWAY_S
        self._renew()

    def _is_overloaded(self) -> bool:
        return len(self._clicks) + len(self._responses) >= CLICKS_MAX

    def _wants_to_leave(self) -> bool:
        return self._loop.time() < self._away_until_s and not self._snapshot().cluster.has_quorum

    async def _connect(self) -> None:
        task: Any = asyncio.current_task()
        try:
            async with self._api.connection() as socket:
                await self._receive(socket, task)
        except RequestError as error:
            if task is self._current:
                self._not_before_s = max(self._not_before_s, self._loop.time() + self._api.retry_after_s)
                self._note(str(error), error.code if isinstance(error, app_api.RefusalError) else "")
        finally:
            self._open.discard(task)

    async def _receive(self, socket: WebSocket, task: asyncio.Task[None]) -> None:
        """Handle the frames of one connection. Raises RequestError when it ends."""
        async with asyncio.timeout(app_api.TIMEOUT_S) as greeting:
            async for frame in socket:
                match read(frame.data.encode()) if frame.type is WSMsgType.TEXT else {}:
                    case {"type": "hello", **hello} if task not in self._open:
                        greeting.reschedule(None)
                        self._on_hello(task, hello.get("num_connections"))
                    case {"type": "disconnect", "reason": reason} if reason in _RENEWALS:
                        if task is self._current:
                            self._renew()
                    case {"type": "disconnect", **why}:
                        raise app_api.refusal(why.get("reason"), "Slack has disconnected")
                    # Slack shows a warning for a click that is not accepted, which is right under overload.
                    case {"envelope_id": str(envelope), **rest} if not self._is_overloaded():
                        if click := click_of(payload := rest.get("payload", {})):
                            self._clicks.once("a click in Slack", self._on_click(click, payload))
                        await socket.send_json({"envelope_id": envelope})
                await next_tick(FRAME_EVERY_S)  # a flood must leave the loop to the alerts
        raise RequestError("the connection was lost")

    def _on_hello(self, task: asyncio.Task[None], count: Any) -> None:
        """Note a new connection, and close those that it replaces. `count` includes all of these."""
        for old in self._open:
            self._loop.call_later(OVERLAP_S, old.cancel)
        self._open.add(task)
        self._note("")
        settings = self._snapshot().settings
        peers = settings.cluster.peer_names
        others = min(count, 100) - len(self._open) if isinstance(count, int) else 0
        self._surplus = max(0, others + 1 - min(len(peers), PEERS_MAX))
        if self._surplus:
            # Peers that renew at the same moment would count each other twice.
            turn = sum(peer < settings.me for peer in peers)
            self._recount_s = self._loop.time() + RECOUNT_S + turn * 3 * OVERLAP_S
        # The last connected peer stays, so that people learn that there is no majority.
        if others > 0 and self._wants_to_leave():
            self._is_away = True
            for one in self._open:
                one.cancel()

    def _note(self, trouble: str, slack_error: str = "") -> None:
        if trouble and trouble != self._trouble:
            log.warning("channel %s: no connection for Slack's buttons: %s", self.channel.name, trouble)
        elif self._trouble and not trouble:
            log.info("channel %s: connected for Slack's buttons again", self.channel.name)
        self._trouble, self._slack_error = trouble, slack_error

    async def _on_click(self, click: Click, payload: Any) -> None:
        text = f"Not confirmed: peer {self._snapshot().settings.me} was interrupted. Click again."
        try:
            text = await self._answer(click)
            if not self._snapshot().cluster.has_quorum:
                self._leave_to_others()
        finally:
            self._responses.once("a response to a click", self._respond(payload, text))

    async def _respond(self, payload: Any, text: str) -> None:
        log.info("channel %s: response to a click: %s", self.channel.name, text)
        try:
            await self._api.respond(payload.get("response_url"), slack_text(text, TEXT_MAX))
        except RequestError as error:
            log.warning("channel %s: the response to a click was not delivered: %s", self.channel.name, error)
