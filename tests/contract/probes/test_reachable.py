"""The field `reachable` with every kind that has it, against listeners on loopback."""

from __future__ import annotations

import asyncio
import socket
import time
from typing import Any

import pytest
from support.ports import free_port
from support.probes.probing import CLIENTS, SCHEMES, probe_once, probe_url
from support.servers.proxies import Proxy, in_thread
from support.servers.targets import (
    Handler,
    Listener,
    after_words,
    full_backlog,
    hang,
    hang_up,
    http,
    reset,
    say,
)

from watchtower.config.loader import service_from_url
from watchtower.core.model import Basis, Opinion, Result
from watchtower.probes.net import connection, ping

CLOSED = "reachable == false"


def served(handler: Handler, url: str, **keys: Any) -> Result:
    async def run() -> Result:
        async with Listener(handler) as server:
            filled = {name: one.format(server.port) for name, one in {"expect": CLOSED, **keys}.items()}
            one = service_from_url(url.format(server.port), options=filled)
            result = await probe_once(one.target, expect=one.expect, timeout_s=one.timeout_s)
            for _ in range(5):  # or the listener would close while it is still accepting the connection
                await asyncio.sleep(0)  # noqa: TID251 - yields to the event loop
            return result

    return asyncio.run(run())


def answers(status: int, **headers: str) -> Handler:
    return after_words(say(http(status, **headers)))


def resolve_to(monkeypatch: pytest.MonkeyPatch, *ips: str, after_s: float = 0.0) -> None:
    def lookup(_host: str, port: int, _family: int) -> list[connection.AddressInfo]:
        time.sleep(after_s)
        if not ips:
            raise socket.gaierror(socket.EAI_NONAME, "")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (ip, port)) for ip in ips]

    monkeypatch.setattr(connection, "_getaddrinfo", lookup)


@pytest.mark.parametrize("scheme", SCHEMES)
def test_a_closed_port_is_up_and_an_open_one_is_down(scheme: str) -> None:
    address = f"127.0.0.1:{free_port()}"
    closed = probe_url(f"{scheme}://{address}", expect=CLOSED)
    assert closed.text == f"not reachable, as expected: connection refused by {address}"
    assert (closed.opinion, closed.basis) == (Opinion.UP, Basis.ABSENCE)
    for handler in (hang_up, reset):
        opened = served(handler, scheme + "://127.0.0.1:{}")
        assert (opened.opinion, opened.text.partition(":")[0]) == (Opinion.DOWN, "reachable, but must not be")


@pytest.mark.parametrize("scheme", CLIENTS)
def test_a_timeout_is_up_only_before_the_connection(scheme: str) -> None:
    with full_backlog() as port:
        silent = probe_url(f"{scheme}://127.0.0.1:{port}", expect=CLOSED, warn="time < 1ms", timeout="500ms")
    assert (silent.opinion, silent.latency_ms) == (Opinion.UP, 0.0), silent.text
    assert served(hang, scheme + "://127.0.0.1:{}", timeout="500ms").opinion is Opinion.DOWN


def test_quic_is_unreachable_if_refused_or_silent() -> None:
    keys = {"expect": CLOSED, "http_version": "3", "timeout": "500ms"}
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        for port in (free_port(), silent.getsockname()[1]):
            result = probe_url(f"https://127.0.0.1:{port}", **keys)
            assert result.opinion is Opinion.UP, result.text


@pytest.mark.skipif(not ping.may_ping(), reason="needs permission to ping")
def test_ping(monkeypatch: pytest.MonkeyPatch) -> None:
    assert probe_url("icmp://127.0.0.1", expect=CLOSED).opinion is Opinion.DOWN
    monkeypatch.setattr(ping.Ping, "send", lambda *_: None)
    assert probe_url("icmp://127.0.0.1", expect=CLOSED, timeout="100ms").opinion is Opinion.UP


@pytest.mark.parametrize("scheme", CLIENTS)
def test_every_address_must_be_closed(scheme: str, monkeypatch: pytest.MonkeyPatch) -> None:
    others = [f"127.0.0.{number}" for number in range(2, 10)]
    for ips, opinion in (
        (others, Opinion.UP),
        ([*others[1:], "127.0.0.1"], Opinion.DOWN),
        ([*others, "127.0.0.1"], Opinion.UNKNOWN),
        ([], Opinion.UNKNOWN),
    ):
        resolve_to(monkeypatch, *ips)
        result = served(hang_up, scheme + "://db.test:{}")
        assert result.opinion is opinion, result.text


def test_every_host_must_be_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve_to(monkeypatch)
    for host, opinion in (
        ("127.0.0.2", Opinion.UP),
        ("127.0.0.1", Opinion.DOWN),
        ("db.test", Opinion.UNKNOWN),
    ):
        assert served(hang_up, f"postgres://127.0.0.1:{free_port()},{host}:{{}}/db").opinion is opinion


def test_a_redirect_to_a_closed_port_is_reachable() -> None:
    away = answers(302, Location=f"http://127.0.0.1:{free_port()}/")
    for expect in (CLOSED, f"{CLOSED} or status == 403"):
        assert served(away, "http://127.0.0.1:{}", expect=expect).opinion is Opinion.DOWN


@pytest.mark.parametrize(
    ("scheme", "status", "expect", "opinion"),
    [
        ("http", 200, CLOSED, "down"),
        ("https", 200, CLOSED, "down"),
        ("http", 403, CLOSED, "unknown"),
        ("http", 403, f"{CLOSED} or status == 403", "up"),
        ("http", 200, "reachable == true", "up"),
        ("http", 503, "reachable == true", "down"),
    ],
)
def test_through_a_working_proxy(scheme: str, status: int, expect: str, opinion: str) -> None:
    with in_thread(Proxy()) as proxy:
        result = served(answers(status), scheme + "://127.0.0.1:{}", expect=expect, proxy=proxy.url(""))
    assert result.opinion == opinion, result.text


def test_what_fails_before_the_service_is_tried_proves_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    dead = f"http://127.0.0.1:{free_port()}"
    oauth2 = {"token_url": dead, "client_id": "a", "client_secret": "b"}
    results = [
        probe_url(dead, expect=CLOSED, proxy=dead),
        probe_url(dead, expect=CLOSED, auth={"oauth2": oauth2}),
    ]
    for url in (dead, dead.replace("http", "https")):
        results += [
            served(one, url, proxy="http://127.0.0.1:{}") for one in (reset, answers(407), answers(502))
        ]
    resolve_to(monkeypatch, "127.0.0.1", after_s=0.2)
    with full_backlog() as port:
        results.append(probe_url(f"tcp://db.test:{port}", expect=CLOSED, timeout="300ms"))
    assert [one.text for one in results if one.opinion is not Opinion.UNKNOWN] == []


@pytest.mark.parametrize(
    ("expect", "closed_200_403_503"),
    [
        (CLOSED, "up down down down"),
        ("not reachable == true", "up down down down"),
        ("reachable != true", "up down down down"),
        (f"{CLOSED} or status == 403", "up down up down"),
        (f"{CLOSED} or time < 1m", "up up down down"),
        ("reachable == true", "down up down down"),
        ("reachable == true or not header.x exists", "down up down down"),
    ],
)
def test_with_other_fields(expect: str, closed_200_403_503: str) -> None:
    url = f"http://127.0.0.1:{free_port()}"
    results = [probe_url(url, expect=expect)]
    results += [served(answers(status), "http://127.0.0.1:{}", expect=expect) for status in (200, 403, 503)]
    assert " ".join(one.opinion for one in results) == closed_200_403_503
