"""WebSocket: the target and its keys.

The probe is in probe.py, because it needs aiohttp, which adds ten megabytes to a worker.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Final, Self

from watchtower.core.addresses import parse_http_url
from watchtower.core.keys import InvalidValue, Key, Value
from watchtower.core.secret import Secret
from watchtower.core.targets import Conflict, Keys, Trusting
from watchtower.probes.kind import CERTIFICATE, IP, JSON, REACHABLE, STATUS, TLS_TIMES, Field, ProbeKind
from watchtower.probes.kinds.http import Headers, authorization_conflicts, header_secrets

MESSAGE_MAX: Final = 4_096


class WsTarget(Trusting, frozen=True, kw_only=True, tag="ws"):
    """A ws:// or wss:// URL."""

    url: str
    headers: Headers = ()
    send: Annotated[
        Secret | None,
        Key(
            Value(read_message, "text, up to 4 KiB"),
            "first text message to send, without escapes; never shown",
        ),
    ] = None
    hidden: tuple[Secret, ...] = ()

    tls_hint = "write wss://"

    def with_keys(self, keys: Keys) -> Self:
        """Apply the keys, keeping the header that came from the user info of the URL."""
        return super().with_keys({**keys, "headers": (*self.headers, *keys.get("headers", ()))})

    def conflicts(self, keys: Keys) -> Iterator[Conflict]:
        """Report credentials that are both in the URL and in a header."""
        if self.headers:
            yield from authorization_conflicts(keys)
        yield from super().conflicts(keys)

    def secrets(self) -> Iterator[str]:
        """Header values and the first message."""
        yield from header_secrets(self.headers)
        if self.send is not None:
            yield self.send.reveal()

    def uses_tls(self) -> bool:
        """Whether the scheme is wss."""
        return self.url.startswith("wss:")


def parse_ws_target(text: str) -> WsTarget:
    """Parse a ws:// or wss:// URL; user info becomes an Authorization header."""
    url, credentials = parse_http_url("http" + text[len("ws") :])
    headers = (("Authorization", credentials),) if credentials is not None else ()
    return WsTarget(url="ws" + url[len("http") :], headers=headers)


def read_message(text: str) -> Secret:
    """The text message that is sent after the handshake."""
    if not text:
        raise InvalidValue("there is nothing to send", 'write it like send: \'{"type": "ping"}\'')
    if len(text.encode()) > MESSAGE_MAX:
        raise InvalidValue("too long", "at most 4 KiB")
    return Secret(text)


KIND: Final = ProbeKind(
    target=WsTarget,
    probe=f"{__name__}.probe",
    schemes=("ws", "wss"),
    parse_url=parse_ws_target,
    fields=(STATUS, *TLS_TIMES, Field("message", "text"), JSON, *CERTIFICATE, IP, REACHABLE),
    cost_ms=0.56,
    syntax=("ws://host/path", "wss://host/path"),
    succeeds="a handshake, and then a message or the answer to a ping",
    mistaken_schemes=("websocket",),
)
