"""Malformed bodies, sent as raw bytes: they get 400 and are not logged."""

from __future__ import annotations

import asyncio
import json
import logging

import pytest
from support.web.world import ADMIN, World, eventually, serving, world

PATHS = ("/login", "/a/17/{code}", "/silences", "/incidents/17/ack", "/api/v1/silences")
FORM = "application/x-www-form-urlencoded"
PART = b'--x\r\nContent-Disposition: form-data; name="by"\r\n\r\n'
UNREADABLE = [
    (FORM, b"token=\xff"),
    (f"{FORM}; charset=nope", b"token=x"),
    ("multipart/form-data", b"--x\r\n"),
    ("multipart/form-data; boundary=x", b"no such thing"),
    ("multipart/form-data; boundary=x", b"--x\r\n\r\nhello\r\n--x--\r\n"),
    ("multipart/form-data; boundary=x", PART + b"\xff\r\n--x--\r\n"),
]


def head(path: str, kind: str, length: int) -> bytes:
    """The head of a POST by an administrator."""
    return (
        f"POST {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nAuthorization: Bearer {ADMIN}\r\n"
        f"Content-Type: {kind}\r\nContent-Length: {length}\r\n\r\n"
    ).encode()


def broken(made: World) -> list[str]:
    """Every kind of path that takes a body, with an incident to act on."""
    made.open("shop", 17)
    return [path.replace("{code}", made.link_code(17)) for path in PATHS]


@pytest.mark.parametrize(("kind", "said"), UNREADABLE)
def test_what_cannot_be_read_is_answered_by_400(
    kind: str, said: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    made = world()

    async def main() -> None:
        async with serving(made) as (server, _):
            for path in broken(made):
                reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
                writer.write(head(path, kind, len(said)) + said)
                async with asyncio.timeout(30):
                    first, _, body = (await reader.read()).partition(b"\r\n\r\n")
                writer.close()
                assert first.startswith(b"HTTP/1.1 400 "), (path, first)
                assert set(json.loads(body)) == {"error", "detail"}
            assert server._counters.failed_total == 0

    with caplog.at_level(logging.WARNING):
        asyncio.run(main())
    assert made.submitted == []
    assert caplog.records == []


def test_a_disconnect_during_the_body_is_not_an_internal_error(caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        made = world()
        async with serving(made) as (server, _):
            for path in broken(made):
                _, writer = await asyncio.open_connection("127.0.0.1", server.port)
                writer.write(head(path, FORM, 100) + b"token=")
                await eventually(lambda: server._counters.requests_total > 0)
                writer.transport.abort()
                await eventually(lambda: server._listener.connections == 0)
                server._counters.requests_total = 0
            assert server._counters.failed_total == 0

    with caplog.at_level(logging.WARNING):
        asyncio.run(main())
    assert caplog.records == []


def test_a_multipart_form_is_accepted() -> None:
    made = world()

    async def main() -> None:
        async with serving(made) as (server, _):
            said = PART + b"Jane\r\n--x--\r\n"
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            writer.write(head(broken(made)[1], "multipart/form-data; boundary=x", len(said)) + said)
            assert b" 303 " in await reader.readline()
            writer.close()

    asyncio.run(main())
    (taken,) = made.submitted
    assert taken.by == "Jane (by link)"
