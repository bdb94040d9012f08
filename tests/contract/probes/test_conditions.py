"""Conditions against a real server: the phases after the connect, networks, and keys that need quotes."""

from __future__ import annotations

import asyncio
import http.server
import threading
from collections.abc import Iterator

import pytest
from support.probes.probing import PATIENCE_S

from watchtower.cli.probe import build_service
from watchtower.core.model import Opinion
from watchtower.probes.once import probe_once

FIRST_S, REST_S = 0.2, 2.0
"""The second pause is long, because a probe that is late for the first byte finds part of it gone."""
BODY = b'{"a.b": {"c d": 5}}'


class Slow(http.server.BaseHTTPRequestHandler):
    """Thinks before its first byte, and for `/long` again in the middle of the body."""

    def do_GET(self) -> None:
        """One answer in two pieces."""
        never = threading.Event()
        never.wait(FIRST_S)
        self.send_response(200)
        self.send_header("Content-Length", str(len(BODY)))
        self.end_headers()
        self.wfile.write(BODY[:5])
        self.wfile.flush()
        never.wait(REST_S if self.path == "/long" else 0)
        self.wfile.write(BODY[5:])

    def log_message(self, *_: object) -> None:
        """Say nothing."""


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    """The address of a running server."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Slow)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    yield f"http://127.0.0.1:{server.server_port}/"
    server.shutdown()
    thread.join()
    server.server_close()


@pytest.mark.parametrize(
    ("line", "opinion"),
    [
        ("time.first_byte >= 200ms", Opinion.UP),
        ("time.first_byte < 200ms", Opinion.DOWN),
        ("time.transfer >= 250ms", Opinion.UP),
        ("time.transfer < 250ms", Opinion.DOWN),
        ("ip in 127.0.0.0/8", Opinion.UP),
        ("ip in 10.0.0.0/8 ::1", Opinion.DOWN),
        ('json["a.b"]["c d"] == 5', Opinion.UP),
        ('json["a.b"].c exists', Opinion.DOWN),
    ],
)
def test_conditions_apply_to_a_real_response(url: str, line: str, opinion: Opinion) -> None:
    service = build_service(
        url + "long" * ("transfer" in line), expect=[line], warn=[], timeout_s=PATIENCE_S, verify=True
    )
    result = asyncio.run(probe_once(service))
    assert result.opinion is opinion, result.text
