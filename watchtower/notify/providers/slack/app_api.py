"""The requests of Socket Mode: opening a WebSocket, and responding to the person who has clicked.

slack_sdk's client is not used, because it would bypass the name cache and log the URLs, which are secrets.
The protocol: https://docs.slack.dev/apis/events-api/using-socket-mode
"""

from __future__ import annotations

import asyncio
import re
import ssl
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Final

import aiohttp
from yarl import URL

from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.errors import DeliveryError
from watchtower.notify import channels
from watchtower.notify.delivery import hooks
from watchtower.notify.delivery.responses import read
from watchtower.notify.providers.slack.channel import Slack
from watchtower.notify.providers.slack.errors import CODE
from watchtower.outbound.failures import network_phrase, retry_after_s
from watchtower.outbound.proxies import is_loopback, is_socks, proxy_for, proxy_name
from watchtower.outbound.sessions import RequestError, session_for
from watchtower.outbound.threads import Threads

TIMEOUT_S: Final = 10.0
PING_EVERY_S: Final = 10.0
"""aiohttp ends a connection that does not answer a ping in half this time."""
CLOSE_S: Final = 1.0
FRAME_BYTES_MAX: Final = 1_048_576
ANSWER_BYTES_MAX: Final = 16_384
RETRY_AFTER_MAX_S: Final = 300
_SLACK_HOSTS: Final = (".slack.com", ".slack-gov.com")
_threads: Final = Threads("socket mode")

WebSocket = aiohttp.ClientWebSocketResponse


class RefusalError(RequestError):
    """Slack has refused or ended a connection with an error `code`."""

    def __init__(self, code: str) -> None:
        super().__init__(f"Slack says {code}")
        self.code = code


class AppApi:
    """One Slack app, reached as `channel` is. `retry_after_s` is from the latest attempt to connect."""

    def __init__(self, channel: Channel, token: Secret) -> None:
        self._channel = channel
        self._token = token
        self.retry_after_s = 0.0

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[WebSocket]:
        """A new WebSocket. Raises RequestError."""
        self.retry_after_s = 0.0
        api, trust = await self._endpoint()
        goal = _checked(await self._socket_url(api, trust), api)
        async with (
            _session(goal, trust) as session,
            session.ws_connect(
                goal,
                heartbeat=PING_EVERY_S,
                max_msg_size=FRAME_BYTES_MAX,
                timeout=aiohttp.ClientWSTimeout(ws_close=CLOSE_S),
            ) as socket,
        ):
            yield socket

    async def respond(self, response_url: Any, text: str) -> None:
        """Show `text` to the person who has clicked, and to nobody else. Raises RequestError."""
        api, trust = await self._endpoint()
        goal = _checked(response_url, api)
        if goal.host != api.host and not str(goal.host).endswith(_SLACK_HOSTS):
            raise RequestError("its response URL does not lead to Slack")
        # By default, the response would replace the alert.
        body = {"text": text, "mrkdwn": False, "response_type": "ephemeral", "replace_original": False}
        async with (
            _session(goal, trust) as session,
            session.post(goal, json=body, allow_redirects=False) as response,
        ):
            if response.status != 200:
                raise RequestError(f"HTTP {response.status}")

    async def _socket_url(self, api: URL, trust: ssl.SSLContext) -> Any:
        headers = {"Authorization": f"Bearer {self._token.reveal()}"}
        async with (
            _session(api, trust) as session,
            session.post(api, headers=headers, data=aiohttp.FormData(), allow_redirects=False) as response,
        ):
            body = b""
            while piece := await response.content.read(ANSWER_BYTES_MAX - len(body)):
                body += piece
        wait = response.headers.get("Retry-After", "")
        self.retry_after_s = retry_after_s(wait, time.time(), RETRY_AFTER_MAX_S)
        answer = read(body)
        if response.status == 200 and answer.get("ok") is True:
            return answer.get("url")
        raise refusal(answer.get("error"), f"HTTP {response.status}")

    async def _endpoint(self) -> tuple[URL, ssl.SSLContext]:
        """The URL that opens connections, and the authorities. Both may be read from a slow disk."""

        def load() -> tuple[URL, ssl.SSLContext]:
            plugin = channels.build(self._channel)
            if not isinstance(plugin, Slack):
                raise DeliveryError("not Slack")
            return URL(plugin.connections_url), hooks.load_authorities(self._channel.ca_file)

        try:
            return await asyncio.wrap_future(_threads.submit(load))
        except (DeliveryError, OSError, ValueError) as error:
            raise RequestError(network_phrase(error) or "the channel's URL is unusable") from None


def refusal(code: Any, otherwise: str) -> RequestError:
    """The error for Slack's code, or with the text `otherwise` if it does not look like a code."""
    return RefusalError(code) if isinstance(code, str) and CODE.fullmatch(code) else RequestError(otherwise)


def _checked(given: Any, api: URL) -> URL:
    """A URL from Slack, with the scheme of HTTP. Only a server on loopback may name one without TLS."""
    try:
        url = URL(re.sub("^ws", "http", given))
        is_local = api.scheme == url.scheme == "http" and is_loopback(url.host or "")
        if url.host and (url.scheme == "https" or is_local):
            return url
    except (TypeError, ValueError):
        pass
    raise RequestError("Slack has sent no usable URL")


@asynccontextmanager
async def _session(goal: URL, trust: ssl.SSLContext) -> AsyncIterator[aiohttp.ClientSession]:
    try:
        proxy = proxy_for(str(goal))
        if proxy and is_socks(proxy):
            raise RequestError(f"{proxy_name(proxy)} is a SOCKS proxy, and Socket Mode needs an HTTP proxy")
        async with session_for(goal, URL(proxy) if proxy else None, trust, TIMEOUT_S) as session:
            yield session
    except ValueError:
        raise RequestError("the URL of the proxy or of Slack is not valid") from None
