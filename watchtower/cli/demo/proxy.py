"""The demo's one address: a reverse proxy over its peers, in the place of nginx or HAProxy.

It uses one peer until that peer fails, so it never switches to a peer that is still starting. It responds
with HTTP/1.0, so the event stream of a killed peer simply ends and the browser reconnects without an error.
"""

from __future__ import annotations

import http.client
import http.server
from collections.abc import Mapping
from contextlib import closing, suppress
from ipaddress import IPv4Address
from typing import Final

from watchtower.cli.demo.services import BODY_BYTES_MAX, LOOPBACK, ThreadingServer

SILENCE_S: Final = 60.0
"""This is longer than the pause between two keep-alives of an event stream."""
_HOP_BY_HOP: Final = frozenset({"connection", "keep-alive", "transfer-encoding", "upgrade", "expect"})


class Proxy(ThreadingServer):
    """Forwards to `ports`, by peer. `serving` is the peer that is tried first."""

    def __init__(self, address: tuple[str, int], ports: Mapping[str, int]) -> None:
        self.ports = ports
        self.serving = next(iter(ports))
        super().__init__(address, _Handler)
        host = LOOPBACK if IPv4Address(address[0]).is_unspecified else address[0]
        self.url = f"http://{host}:{self.port}"


class _Handler(http.server.BaseHTTPRequestHandler):
    server: Proxy
    timeout = SILENCE_S

    def handle(self) -> None:
        # The browser has left, the peer died in the middle of its answer, or the request is malformed.
        with suppress(OSError, ValueError, http.client.HTTPException):
            super().handle()

    def do_GET(self) -> None:
        length = self.headers.get("Content-Length", "0")
        if not length.isdecimal() or "Transfer-Encoding" in self.headers:
            self.send_error(411)
        elif int(length) > BODY_BYTES_MAX:
            self.send_error(413)
        elif not self._forward(self.rfile.read(int(length))):
            self.send_error(502, "No peer answers", "Start the peers with `watchtower demo start`")

    do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = do_GET  # noqa: N815 - http.server's names

    def _forward(self, body: bytes) -> bool:
        """Relay the answer of the first peer that gives one; False if none does."""
        proxy = self.server
        headers = {name: value for name, value in self.headers.items() if name.lower() not in _HOP_BY_HOP}
        for peer in dict.fromkeys((proxy.serving, *proxy.ports)):
            with closing(http.client.HTTPConnection(LOOPBACK, proxy.ports[peer], SILENCE_S)) as connection:
                try:
                    connection.request(self.command, self.path, body or None, headers)
                    answer = connection.getresponse()
                except OSError as error:
                    if self.command in ("GET", "HEAD") or isinstance(error, ConnectionRefusedError):
                        continue
                    return False  # a change that may have been applied is not repeated
                proxy.serving = peer
                self._relay(answer)
                return True
        return False

    def _relay(self, answer: http.client.HTTPResponse) -> None:
        with answer:
            self.send_response_only(answer.status, answer.reason)
            for name, value in answer.getheaders():
                if name.lower() not in _HOP_BY_HOP:
                    self.send_header(name, value)
            self.end_headers()
            while chunk := answer.read1():
                self.wfile.write(chunk)

    def log_message(self, *_: object) -> None:
        """Keep requests off the terminal."""
