"""Probes of reference targets on loopback: does this peer reach anything at all?"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import threading
import time
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import settings
from support.ports import free_port
from support.probes.probing import PATIENCE_S
from support.probes.vantage import watching
from support.servers.targets import Listener, full_backlog, hang

from watchtower.clock import SystemClock
from watchtower.core.settings import Settings
from watchtower.probes import health
from watchtower.probes.health import Reach, Reference, targets


def with_reference(*reference: str) -> Settings:
    """Settings of peer a with these reference targets."""
    made = settings()
    return replace(made, cluster=replace(made.cluster, reference=reference))


def with_peers(*urls: str) -> Settings:
    """Settings of peer a, whose peers answer at these addresses, without reference targets."""
    made = settings()
    peers = tuple(
        replace(peer, http_url=url)
        for peer, url in zip(made.cluster.peers, ("http://me", *urls), strict=True)
    )
    return replace(made, cluster=replace(made.cluster, peers=peers))


async def notes(
    wanted: Settings,
    enough: Callable[[list[Reach]], bool],
    *,
    ask: bool = False,
    within_s: float = PATIENCE_S,
) -> list[Reach]:
    """What the probes found until it is enough; with `ask`, a probe is asked for after each."""
    found: list[Reach] = []
    news = asyncio.Event()

    def note(reach: Reach, began_boot: float, shown: str) -> None:
        assert began_boot <= SystemClock().now().boot
        assert shown
        found.append(reach)
        news.set()
        if ask:
            reference.check_soon()

    reference = Reference(wanted, SystemClock(), note)
    task = asyncio.create_task(reference.run())
    try:
        async with asyncio.timeout(within_s):
            while not enough(found):
                await news.wait()
                news.clear()
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
    return found


def first(found: list[Reach]) -> bool:
    """One probe is enough."""
    return bool(found)


def test_one_target_that_answers_is_enough(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(health, "TIMEOUT_S", 600.0)

    async def run() -> list[Reach]:
        with full_backlog() as silent:
            async with Listener(hang) as server:
                wanted = with_reference(f"tcp://127.0.0.1:{silent}", f"tcp://127.0.0.1:{server.port}")
                return await notes(wanted, first)

    assert asyncio.run(run()) == [Reach.REACHED]


def test_the_check_fails_if_no_target_answers() -> None:
    """One of them refuses, which a firewall may do."""

    async def run() -> tuple[list[Reach], float]:
        with full_backlog() as silent:
            wanted = with_reference(f"tcp://127.0.0.1:{silent}", f"tcp://127.0.0.1:{free_port()}")
            begun = time.monotonic()
            return await notes(wanted, first), time.monotonic() - begun

    found, took_s = asyncio.run(run())
    assert found == [Reach.REFUSED]
    assert took_s > 1.9


@pytest.mark.usefixtures("invalid_names")
def test_unresolvable_names_do_not_pass_the_check() -> None:
    """An unknown or invalid name says nothing about the network."""
    wanted = with_reference("https://no-such-host.invalid", f"tcp://{'x' * 70}.invalid:53")
    assert asyncio.run(notes(wanted, first)) == [Reach.UNRESOLVED]


def address(port: int) -> tuple[Any, ...]:
    """A port of loopback, as getaddrinfo gives it."""
    return socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", port)


def test_all_addresses_of_a_name_are_tried_side_by_side(monkeypatch: pytest.MonkeyPatch) -> None:
    """Silent addresses do not use up the time of the last one."""
    monkeypatch.setattr(health, "TIMEOUT_S", 600.0)

    async def run() -> list[Reach]:
        with full_backlog() as silent:
            async with Listener(hang) as server:
                found = [*[address(silent)] * 7, address(server.port)]
                monkeypatch.setattr(socket, "getaddrinfo", lambda *_: found)
                return await notes(with_reference("tcp://many.example:1"), first)

    assert asyncio.run(run()) == [Reach.REACHED]


@pytest.mark.parametrize(
    ("code", "reach"),
    [(socket.EAI_AGAIN, Reach.REACHED), (None, Reach.REACHED), (socket.EAI_NONAME, Reach.UNRESOLVED)],
)
def test_the_previous_address_serves_unless_the_name_is_gone(
    monkeypatch: pytest.MonkeyPatch, code: int | None, reach: Reach
) -> None:
    """A lookup that fails or hangs is no sign that the network is down."""
    released, ports = threading.Event(), list[int]()

    def ask(*_: object) -> list[tuple[Any, ...]]:
        if ports:
            return [address(ports.pop())]
        if code is None:
            released.wait(PATIENCE_S)
        raise socket.gaierror(code or socket.EAI_AGAIN, "no address")

    async def run() -> list[Reach]:
        async with Listener(hang) as server:
            ports.append(server.port)
            monkeypatch.setattr(socket, "getaddrinfo", ask)
            return await notes(with_reference("tcp://one.example:1"), lambda all_: len(all_) == 2, ask=True)

    try:
        assert asyncio.run(run()) == [Reach.REACHED, reach]
    finally:
        released.set()


def test_without_targets_the_other_peers_serve() -> None:
    """A peer that answers, or whose machine at least refuses, proves our network; silence does not."""

    async def run() -> list[Reach]:
        with full_backlog() as silent:
            deaf = f"http://127.0.0.1:{silent}"
            refused = await notes(with_peers(deaf, f"http://127.0.0.1:{free_port()}"), first)
            return refused + await notes(with_peers(deaf, deaf), first)

    assert asyncio.run(run()) == [Reach.REACHED, Reach.UNREACHED]


def test_a_failure_triggers_a_check_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A requested check runs at once, but repeated requests are rate-limited."""
    monkeypatch.setattr(health, "EVERY_S", 600.0)

    async def run() -> tuple[int, float]:
        async with Listener(hang) as server:
            wanted = with_reference(f"tcp://127.0.0.1:{server.port}")
            begun = time.monotonic()
            found = await notes(wanted, lambda all_found: len(all_found) == 4, ask=True)
            return len(found), time.monotonic() - begun

    count, took_s = asyncio.run(run())
    assert count == 4
    assert took_s > 1.4


def test_a_single_peer_without_targets_checks_nothing() -> None:
    alone = watching(peers=("a",))
    assert targets(alone) == ()
    with contextlib.suppress(TimeoutError):
        asyncio.run(notes(alone, first, within_s=0.2))
        pytest.fail("there was a note")


def test_targets_are_read_from_addresses() -> None:
    """A scheme that names a port needs none."""
    wanted = with_reference("tcp://192.0.2.1:53", "https://www.example", "http://[2001:db8::1]:8080/x")
    assert targets(wanted) == (("192.0.2.1", 53), ("www.example", 443), ("2001:db8::1", 8080))


def test_a_late_loop_does_not_lose_the_network(monkeypatch: pytest.MonkeyPatch) -> None:
    """The connection succeeds, but the timeout expires before the event loop notices."""
    monkeypatch.setattr(health, "TIMEOUT_S", 0.0)
    with socket.create_server(("127.0.0.1", 0)) as server:
        wanted = with_reference(f"tcp://127.0.0.1:{server.getsockname()[1]}")
        assert Reach.UNREACHED not in asyncio.run(notes(wanted, lambda found: Reach.REACHED in found))
