"""Connection limits: idle and slow clients lock nobody out. Limits and timeouts are lowered."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import resource
import socket
from collections.abc import AsyncIterator

import aiohttp
import pytest
from support.web.world import PING_KEY, eventually, http_service, serving, world

from watchtower.core.model import Level
from watchtower.web import server as server_module
from watchtower.web.server import WebServer

CROWD = 40
UNFINISHED = b"POST /login HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nt"


@pytest.fixture
def narrow(monkeypatch: pytest.MonkeyPatch) -> None:
    """At most 20 connections."""
    monkeypatch.setattr("watchtower.web.server.CONNECTIONS_MAX", 20)


@contextlib.asynccontextmanager
async def crowd(server: WebServer, said: bytes = b"") -> AsyncIterator[list[asyncio.StreamReader]]:
    """Clients that send some bytes and then stay idle."""
    async with contextlib.AsyncExitStack() as stack:
        readers = []
        for _ in range(CROWD):
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            stack.callback(writer.close)
            writer.write(said)
            readers.append(reader)
        yield readers


async def status(http: aiohttp.ClientSession, path: str) -> int:
    """Status of one GET."""
    async with http.get(path) as answer:
        return answer.status


@pytest.mark.usefixtures("narrow")
@pytest.mark.parametrize("said", [b"", b"GET / HTTP/1.1\r\nHost: ", UNFINISHED])
def test_the_longest_idle_connections_are_closed(said: bytes, caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        async with serving(world()) as (server, http), crowd(server, said) as readers:
            for path in ("/livez", "/", "/api/v1/status", f"/ping/{PING_KEY}/nightly"):
                assert await status(http, path) == 200, path
            assert server._listener.connections <= 20
            gone = [reader for reader in readers if reader.at_eof() or reader.exception()]
            assert gone == readers[: len(gone)]
            assert len(gone) > CROWD - 20
            async with http.get("/metrics") as answer:
                text = await answer.text()
            assert f"watchtower_http_crowded_out_total {len(gone)}" in text

    with caplog.at_level(logging.WARNING):
        asyncio.run(main())
    assert [record.getMessage() for record in caplog.records] == [
        "20 HTTP connections are open, which is the limit: closing idle ones."
    ]


@pytest.mark.usefixtures("narrow")
def test_busy_connections_are_not_closed() -> None:
    """An event stream and a waiting ping survive a flood of connections."""

    async def main() -> None:
        made = world()
        made.gate = asyncio.Event()
        async with serving(made) as (server, http), http.get("/api/v1/events") as events:
            beat = asyncio.create_task(http.get(f"/ping/{PING_KEY}/nightly"))
            await eventually(lambda: bool(made.submitted))
            async with crowd(server):
                made.gate.set()
                assert (await beat).status == 200
                made.judge("shop", Level.DOWN, "2 of 3 peers see it down", down=2, up=1)
                server.on_verdicts(made.held_verdicts)
                async with asyncio.timeout(30):
                    while b"verdict" not in await events.content.readline():
                        pass

    asyncio.run(main())


def test_incomplete_requests_do_not_count_towards_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("watchtower.web.server.REQUESTS_MAX", 3)

    async def main() -> None:
        async with serving(world()) as (server, http), crowd(server, UNFINISHED) as readers:
            for path in ("/livez", "/", "/metrics"):
                assert await status(http, path) == 200, path
            monkeypatch.setattr("watchtower.web.routes.BODY_S", 0.1)
            _, writer = late = await asyncio.open_connection("127.0.0.1", server.port)
            writer.write(UNFINISHED)
            assert b" 408 " in await late[0].readline()
            writer.close()
            assert not any(reader.at_eof() for reader in readers)

    asyncio.run(main())


def test_a_slow_caller_is_answered() -> None:
    async def main() -> None:
        async with serving(world()) as (server, _):
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            path = f"/ping/{PING_KEY}/nightly".encode()
            for byte in b"POST " + path + b" HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\ndone":
                writer.write(bytes([byte]))
                await writer.drain()
                await asyncio.sleep(0.002)  # noqa: TID251 - a slow line
            assert b" 200 " in await reader.readline()
            writer.close()

    asyncio.run(main())


def test_clients_that_disconnect_early_leak_nothing() -> None:
    async def main() -> None:
        async with serving(world()) as (server, _):
            for _ in range(CROWD):
                _, writer = await asyncio.open_connection("127.0.0.1", server.port)
                writer.write(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
                writer.close()
            await eventually(lambda: server._counters.requests_total == CROWD)
            await eventually(lambda: server._listener.connections == 0)

    asyncio.run(main())


def test_a_client_that_reads_nothing_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    """The kernel closes the connection, through TCP_USER_TIMEOUT."""
    monkeypatch.setattr("watchtower.web.server.SEND_TIMEOUT_S", 1.0)

    async def main() -> None:
        many = [http_service(f"s-{number:04}", title="x" * 150) for number in range(4000)]
        async with serving(world(*many)) as (server, _):
            with socket.socket() as caller:
                caller.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                caller.setblocking(False)
                loop = asyncio.get_running_loop()
                await loop.sock_connect(caller, ("127.0.0.1", server.port))
                await loop.sock_sendall(caller, b"GET /api/v1/status HTTP/1.1\r\nHost: x\r\n\r\n")
                await eventually(lambda: server._listener.connections == 1)
                await eventually(lambda: server._listener.connections == 0)

    asyncio.run(main())


def test_without_descriptors_callers_wait_and_the_log_stays_short(caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        async with serving(world()) as (server, _):
            soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
            with contextlib.ExitStack() as stack:
                address = ("127.0.0.1", server.port)
                callers = [stack.enter_context(socket.create_connection(address)) for _ in range(5)]
                stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
                free = os.dup(0)
                os.close(free)
                resource.setrlimit(resource.RLIMIT_NOFILE, (free, hard))
                await eventually(lambda: "Cannot accept" in caplog.text)
                waited = asyncio.get_running_loop().time() + 3 * server_module._PAUSE_S
                await eventually(lambda: asyncio.get_running_loop().time() > waited)
                resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
                for caller in callers:
                    caller.sendall(b"GET /livez HTTP/1.0\r\n\r\n")
                await eventually(lambda: server._counters.requests_total == 5)

    with caplog.at_level(logging.WARNING):
        asyncio.run(main())
    assert [record.getMessage() for record in caplog.records] == [
        "Cannot accept HTTP connections: Too many open files."
    ]


@pytest.mark.parametrize(
    "said",
    [
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"GET /" + b"x" * 9000 + b" HTTP/1.1\r\n\r\n",
        b"GET / HTTP/1.1\r\nX: " + b"x" * 9000 + b"\r\n\r\n",
        b"FETCH\x00 / HTTP/1.1\r\n\r\n",
        b"GET /nope HTTP/1.1\r\nHost: x\r\nConnection: close\r\nExpect: xxx\r\n\r\n",
    ],
)
def test_a_malformed_request_gets_a_json_error(said: bytes, caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> bytes:
        async with serving(world()) as (server, _):
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            writer.write(said)
            async with asyncio.timeout(30):
                answer = await reader.read()
            writer.close()
            return answer

    with caplog.at_level(logging.WARNING):
        head, _, body = asyncio.run(main()).partition(b"\r\n\r\n")
    assert head.startswith((b"HTTP/1.0 400 ", b"HTTP/1.1 417 "))
    assert b"Server: watchtower\r\n" in head
    assert set(json.loads(body)) == {"error", "detail"}
    assert b"xxx" not in body
    assert caplog.records == []
