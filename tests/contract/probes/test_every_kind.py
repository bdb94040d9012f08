"""The network failures that every TCP-based kind must classify alike. A new kind adds a row to KINDS."""

from __future__ import annotations

import asyncio
import socket
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import pytest
from support.ports import free_port
from support.probes.probing import (
    PATIENCE_S,
    all_at_deadline,
    assert_timeout,
    probe_all,
    probe_once,
    probe_server,
)
from support.servers.targets import (
    Handler,
    Listener,
    after_words,
    endless,
    full_backlog,
    hang,
    hang_up,
    reset,
)

from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.secret import Secret
from watchtower.core.targets import Target
from watchtower.probes.kinds import REGISTRY
from watchtower.probes.kinds.amqp import AmqpTarget
from watchtower.probes.kinds.grpc import GrpcTarget
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.http import probe as http
from watchtower.probes.kinds.mail import ImapTarget, SmtpTarget
from watchtower.probes.kinds.mongodb import MongoTarget
from watchtower.probes.kinds.mqtt import MqttTarget
from watchtower.probes.kinds.mysql import MysqlTarget
from watchtower.probes.kinds.postgres import PostgresTarget
from watchtower.probes.kinds.redis import RedisTarget
from watchtower.probes.kinds.ssh import SshTarget
from watchtower.probes.kinds.tcp import TcpTarget
from watchtower.probes.kinds.tls import TlsTarget
from watchtower.probes.kinds.ws import WsTarget

ANSWER, LOGIN, HANDSHAKE = "waiting for the answer", "logging in", "in the TLS handshake"


class Row(NamedTuple):
    """How to build a target from `host` and `port`, and the phase in which it first waits for the server."""

    target: Callable[..., Target]
    phase: str
    server_first: bool = False


def by_url(target: Callable[..., Target], scheme: str) -> Callable[..., Target]:
    """Adapt a target that takes a URL."""
    return lambda host, port: target(url=f"{scheme}://{host}:{port}/")


KINDS: Final = {
    "http": Row(by_url(HttpTarget, "http"), ANSWER),
    "https": Row(by_url(HttpTarget, "https"), HANDSHAKE),
    "tcp": Row(partial(TcpTarget, send=Secret("x")), ANSWER),
    "tls": Row(TlsTarget, HANDSHAKE),
    "starttls": Row(partial(TlsTarget, starttls="ftp"), ANSWER, server_first=True),
    "smtp": Row(SmtpTarget, ANSWER, server_first=True),
    "smtps": Row(partial(SmtpTarget, tls=True), HANDSHAKE),
    "imap": Row(ImapTarget, ANSWER, server_first=True),
    "imaps": Row(partial(ImapTarget, tls=True), HANDSHAKE),
    "ssh": Row(SshTarget, ANSWER, server_first=True),
    "grpc": Row(GrpcTarget, ANSWER),
    "grpcs": Row(partial(GrpcTarget, tls=True), HANDSHAKE),
    "ws": Row(by_url(WsTarget, "ws"), ANSWER),
    "wss": Row(by_url(WsTarget, "wss"), HANDSHAKE),
    "postgres": Row(partial(PostgresTarget, user="a", database="b"), LOGIN),
    "postgres over TLS": Row(partial(PostgresTarget, user="a", database="b", tls=True), ANSWER),
    "mysql": Row(partial(MysqlTarget, user="a"), ANSWER, server_first=True),
    "mysql over TLS": Row(partial(MysqlTarget, user="a", tls=True), ANSWER, server_first=True),
    "mongodb": Row(MongoTarget, LOGIN),
    "mongodb over TLS": Row(partial(MongoTarget, tls=True), HANDSHAKE),
    "redis": Row(partial(RedisTarget, password=Secret("x")), LOGIN),
    "rediss": Row(partial(RedisTarget, tls=True), HANDSHAKE),
    "amqp": Row(partial(AmqpTarget, user="a"), LOGIN),
    "amqps": Row(partial(AmqpTarget, user="a", tls=True), HANDSHAKE),
    "mqtt": Row(MqttTarget, LOGIN),
    "mqtts": Row(partial(MqttTarget, tls=True), HANDSHAKE),
}
NOT_OVER_TCP: Final = {
    "dns",
    "dns_zone",
    "domain",
    "icmp",
    "udp",
    "route53",
    "rds",
    "elasticache",
    "nat",
    "exec",
    "heartbeat",
}


async def at(host: str, port: int, timeout_s: float = PATIENCE_S) -> dict[str, Result]:
    """Probe one endpoint with all kinds concurrently."""
    return await probe_all({name: row.target(host=host, port=port) for name, row in KINDS.items()}, timeout_s)


async def served_by(handler: Handler, timeout_s: float = PATIENCE_S) -> dict[str, Result]:
    """As `at`, for a server that runs `handler`."""
    async with Listener(handler) as server:
        return await at("127.0.0.1", server.port, timeout_s)


def assert_down(results: dict[str, Result], kind: ResultKind, text: str) -> None:
    """All failed with `text`, in which `{phase}` is that of the row."""
    for name, result in results.items():
        expected = (Opinion.DOWN, kind, text.format(phase=KINDS[name].phase))
        assert (result.opinion, result.kind, result.text) == expected, name


def assert_timeouts(probe: Callable[[float], dict[str, Result]], text: str) -> None:
    """All ran into their deadline, with `text` as in `assert_down`."""
    texts = {name: text.format(phase=row.phase) for name, row in KINDS.items()}
    assert_down(all_at_deadline(probe, texts), ResultKind.TIMEOUT, text)


def test_every_kind_has_a_row() -> None:
    """A new kind cannot be left out by accident."""
    assert REGISTRY.keys() - KINDS.keys() == NOT_OVER_TCP


def test_refused() -> None:
    """The message names the address."""
    port = free_port()
    assert_down(
        asyncio.run(at("127.0.0.1", port)), ResultKind.REFUSED, f"connection refused by 127.0.0.1:{port}"
    )


def test_refused_over_quic() -> None:
    """HTTP/3 is refused like the others, and is not a local error."""
    port = free_port()
    result = asyncio.run(probe_once(HttpTarget(url=f"https://127.0.0.1:{port}/", http_version="3")))
    assert_down({"https": result}, ResultKind.REFUSED, f"connection refused by 127.0.0.1:{port}")


def test_connect_timeout() -> None:
    """A full backlog leaves the SYN unanswered."""
    with full_backlog() as port:
        assert_timeouts(
            lambda timeout_s: asyncio.run(at("127.0.0.1", port, timeout_s)),
            "timeout after N s while connecting",
        )


@pytest.mark.parametrize(
    ("code", "text"),
    [(socket.EAI_NONAME, "name does not exist (NXDOMAIN)"), (socket.EAI_AGAIN, "no answer from DNS")],
)
def test_unknown_name(monkeypatch: pytest.MonkeyPatch, code: int, text: str) -> None:
    """A negative response and a missing one are both DNS failures."""

    def fail(*_args: object) -> None:
        raise socket.gaierror(code, "")

    monkeypatch.setattr(socket, "getaddrinfo", fail)
    assert_down(asyncio.run(at("no-such-host.invalid", 9)), ResultKind.DNS, text)


def test_no_route() -> None:
    """In a new network namespace even loopback is down, so the kernel has no route to it."""
    if subprocess.run(["unshare", "-rn", "true"], check=False).returncode:
        pytest.skip("the kernel allows no network namespace")
    code = f"import runpy; runpy.run_path({__file__!r})['assert_no_route']()"
    subprocess.run(["unshare", "-rn", sys.executable, "-c", code], cwd=Path(__file__).parents[2], check=True)


def assert_no_route() -> None:
    """The part of `test_no_route` that runs in the namespace."""
    assert_down(asyncio.run(at("127.0.0.1", 9)), ResultKind.UNREACHABLE, "network is unreachable")


def test_response_timeout() -> None:
    """The message names the phase."""
    assert_timeouts(
        lambda timeout_s: asyncio.run(served_by(hang, timeout_s)), "timeout after N s while {phase}"
    )


@pytest.mark.timing
@pytest.mark.parametrize("handler", [hang, endless(b"\x16", 0.02)], ids=["silence", "drip"])
def test_no_kind_outlasts_its_timeout(handler: Handler) -> None:
    """`timeout` is the longest that a probe takes."""
    for name, result in asyncio.run(served_by(handler, 0.6)).items():
        assert result.opinion is not Opinion.UP or name == "tcp", name
        assert result.duration_ms < 1500, name


def test_a_cancelled_transfer_knows_its_phase(monkeypatch: pytest.MonkeyPatch) -> None:
    """If libcurl does not time out before the deadline, the socket shows whether TCP was connected."""
    monkeypatch.setattr(http, "EARLY_MS", -10_000)
    with full_backlog() as port:
        target = KINDS["https"].target("127.0.0.1", port)
        assert_timeout("connecting", lambda timeout_s: asyncio.run(probe_once(target, timeout_s=timeout_s)))
    assert_timeout(HANDSHAKE, lambda timeout_s: asyncio.run(served_by(hang, timeout_s))["https"])


@pytest.mark.parametrize("ending", [reset, hang_up])
def test_disconnect_on_accept(ending: Handler) -> None:
    """This races with the client's first write, so the exact message varies."""
    for name, result in asyncio.run(served_by(ending)).items():
        allowed = (
            (ResultKind.RESET, ResultKind.TLS) if KINDS[name].phase == HANDSHAKE else (ResultKind.RESET,)
        )
        assert result.opinion is Opinion.DOWN, name
        assert result.kind in allowed, (name, result.text)
        assert any(word in result.text for word in ("reset", "closed", "handshake")), (name, result.text)


@pytest.mark.parametrize(
    ("name", "ending", "text"),
    [(name, reset, "connection reset while {phase}") for name in KINDS]
    + [
        (name, hang_up, "connection closed while {phase}")
        for name, row in KINDS.items()
        if row.phase != HANDSHAKE
    ],
)
def test_disconnect_instead_of_the_first_response(name: str, ending: Handler, text: str) -> None:
    """A reset and an orderly close are distinguished."""
    row = KINDS[name]
    result = probe_server(
        ending if row.server_first else after_words(ending),
        lambda port: row.target(host="127.0.0.1", port=port),
    )
    assert_down({name: result}, ResultKind.RESET, text)
