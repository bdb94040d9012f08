"""How soon HTTPS probes see a changed certificate, against real TLS servers."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace
from support.cluster.processes import wait_for
from support.history.builders import SetClock
from support.probes.probing import PATIENCE_S
from support.servers.targets import Authority, Listener, http

from watchtower.config.loader import service_from_url
from watchtower.core.model import Opinion, Result
from watchtower.probes.kinds.http import probe as http_probe
from watchtower.probes.net import certificate_cache, connection
from watchtower.probes.net.curl import sent_certificate
from watchtower.probes.prober import Prober

NAME = "shop.test"


class Site(Listener):
    """A server whose certificate and answer can change. It keeps connections open."""

    def __init__(self, authority: Authority, days: float, host: str, port: int) -> None:
        self._authority, self._tls = authority, authority.context(NAME, ends_days=days)
        super().__init__(self._respond, self._tls, host=host, port=port)
        self.answer = http(200)
        self.handshakes = 0

    def install(self, name: str = NAME, **fields: Any) -> None:
        self._tls.load_cert_chain(self._authority.pem(name, **fields))

    async def _respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.handshakes += not writer.get_extra_info("ssl_object").session_reused
        while await reader.readuntil(b"\r\n\r\n"):
            writer.write(self.answer)


class World:
    """One prober, whose clock advances by an interval before each probe, and a site with 30 days left."""

    def __init__(self, folder: Path, runner: asyncio.Runner, stack: contextlib.AsyncExitStack) -> None:
        self._authority, self._runner, self._stack = Authority(folder), runner, stack
        self._clock = SetClock(time.time())
        self._prober = Prober(self._clock, "a", lambda _peer: False)
        self.addresses = ["127.0.0.1"]
        self.lookups = 0
        self.site = self.serve(30)
        stack.push_async_callback(self._prober.close)

    def serve(self, days: float, host: str = "127.0.0.1", port: int = 0) -> Site:
        site = Site(self._authority, days, host, port)
        return self._runner.run(self._stack.enter_async_context(site))

    def stop(self, site: Site) -> None:
        self._runner.run(site.__aexit__())

    def look_up(self, _host: str, port: int, _family: int) -> list[connection.AddressInfo]:
        self.lookups += 1
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (one, port)) for one in self.addresses]

    def probe(self, interval_s: float = 30, name: str = "shop", **keys: Any) -> Result:
        options = {"ca": str(self._authority.ca_file), **keys}
        service = service_from_url(self.site.url(host=NAME), options=options)
        self._clock.pass_s(interval_s)
        probed = replace(service, name=name, interval_s=interval_s)
        return self._runner.run(self._prober.probe(probed, self._clock.boot + PATIENCE_S))


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    """The prober and its site."""
    stack = contextlib.AsyncExitStack()
    with asyncio.Runner() as runner:
        made = World(tmp_path, runner, stack)
        monkeypatch.setattr(connection, "_getaddrinfo", made.look_up)
        yield made
        runner.run(stack.aclose())


def days_left(result: Result) -> int | None:
    """The expiry that the result shows."""
    at_wall = result.facts.get("cert.expires_at")
    return None if at_wall is None else round((float(at_wall) - time.time()) / 86_400)


@pytest.mark.parametrize("days", [30, 500], ids=["leaf expires first", "root expires first"])
def test_only_the_reading_is_saved(world: World, monkeypatch: pytest.MonkeyPatch, days: int) -> None:
    reading = Mock(wraps=sent_certificate)
    monkeypatch.setattr(http_probe, "sent_certificate", reading)
    world.site.install(ends_days=days)
    first, *others = (world.probe() for _ in range(5))
    assert days_left(first) == min(days, 365)
    assert [one.facts for one in others] == [first.facts] * 4
    assert (world.lookups, world.site.handshakes, reading.call_count) == (5, 5, 1)


@pytest.mark.parametrize("interval_s", [10, 30, 110, 149, 200, 299, 3600])
@pytest.mark.parametrize("is_redirected", [False, True])
def test_a_change_is_seen_within_five_minutes(world: World, interval_s: int, is_redirected: bool) -> None:
    changing = world.site
    if is_redirected:
        changing = world.serve(60)
        world.site.answer = http(302, Location=changing.url(host=NAME))
    assert days_left(world.probe(interval_s)) == 30
    changing.install(ends_days=20)
    seen = [days_left(world.probe(interval_s)) for _ in range(max(1, 300 // interval_s))]
    assert seen[-1] == 20
    assert None not in seen


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"begins_days": -9, "ends_days": -3}, "certificate expired 3 days ago"),
        ({"name": "other.test"}, "certificate is not for shop.test but for other.test"),
        ({"self_signed": True}, "certificate is self-signed (for shop.test)"),
    ],
)
def test_every_probe_verifies(world: World, fields: dict[str, Any], reason: str) -> None:
    assert world.probe().opinion is Opinion.UP
    world.site.install(**fields)
    result = world.probe()
    assert (result.opinion, days_left(result)) == (Opinion.DOWN, fields.get("ends_days", 30))
    assert result.text.startswith(reason)
    world.site.install(ends_days=90)
    assert days_left(world.probe()) == 90


@pytest.mark.parametrize("connection", ["fresh", "reuse"])
def test_a_condition_sees_each_change_at_once(world: World, connection: str) -> None:
    world.probe(connection=connection)  # before the condition was added
    for days, opinion in ((5, Opinion.DEGRADED), (90, Opinion.UP), (6, Opinion.DEGRADED)):
        world.site.install(ends_days=days)
        result = world.probe(warn="cert.expires > 21d", connection=connection)
        assert (result.opinion, days_left(result)) == (opinion, days)


@pytest.mark.parametrize("connection", ["fresh", "reuse"])
def test_a_failing_service_reads_the_certificate_from_its_recheck_on(world: World, connection: str) -> None:
    """The metric of the expiry has no gap, which would restart the `for` of a rule in Prometheus."""
    world.probe(connection=connection)
    world.site.answer = http(503)
    seen = []
    for days in (40, 50, 60):
        world.site.install(ends_days=days)
        seen.append(days_left(world.probe(connection=connection)))
        assert world.probe(name="healthy", expect="status == 503").opinion is Opinion.UP
    assert seen == [30, 50, 60]


def test_a_renewal_in_the_last_minutes_is_seen_at_once(world: World) -> None:
    world.site.install(ends_days=200 / 86_400)
    assert world.probe().opinion is Opinion.UP
    world.site.install(ends_days=90)
    assert days_left(world.probe()) == 90


def test_each_address_has_its_own_certificate(world: World) -> None:
    world.serve(60, "127.0.0.2", world.site.port)
    world.addresses.append("127.0.0.2")
    for _ in range(4):
        world.addresses.reverse()
        result = world.probe()
        assert (result.facts["ip"], days_left(result)) in (("127.0.0.1", 30), ("127.0.0.2", 60))
    world.stop(world.site)
    assert [days_left(world.probe()) for _ in range(3)] == [30, 60, 60]


def test_a_reused_connection_is_replaced_in_time(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Libcurl has its own clock, so a long interval stands in for the minutes that would have to pass."""
    monkeypatch.setattr("watchtower.probes.net.http.FRESH_EVERY", 10**6)
    assert days_left(world.probe(300, connection="reuse")) == 30
    world.site.install(ends_days=90)
    wait_for(lambda: days_left(world.probe(300, connection="reuse")) == 90, 5, "a new handshake", 0.3)


def test_the_cache_is_limited(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(certificate_cache, "SERVICES_MAX", 1)
    world.probe(name="first")
    world.probe(name="second")
    world.site.install(ends_days=90)
    assert [days_left(world.probe(name=name)) for name in ("second", "first")] == [30, 90]


def test_a_slow_service_keeps_its_connection(world: World) -> None:
    results = [world.probe(connection="reuse", warn="time > 1h") for _ in range(3)]
    assert ({one.opinion for one in results}, world.site.handshakes) == ({Opinion.DEGRADED}, 1)


@pytest.mark.parametrize("connection", ["fresh", "reuse"])
def test_the_renewal_of_one_that_expires_soon_is_seen_soon(world: World, connection: str) -> None:
    """A fresh connection shows it at once, and also a machine that still has the old one."""
    world.site.install(begins_days=-80, ends_days=10)
    world.probe(connection=connection)
    world.site.install(ends_days=89)
    if connection == "reuse":  # libcurl ages a connection by the real clock
        wait_for(lambda: days_left(world.probe(259, connection=connection)) == 89, 10, "a new connection")
        return
    assert days_left(world.probe()) == 89
    world.site.install(begins_days=-80, ends_days=10)
    assert days_left(world.probe()) == 10
