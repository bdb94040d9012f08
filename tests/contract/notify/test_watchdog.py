"""Pings against a real HTTP server that plays the dead man's switch: when they come, and when they stop.

When a ping is sent: tests/unit/core/verdicts/test_selfcheck_watchdog.py. Tested here: that it arrives, that a
held ping does not, and that the URL is in no log.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator

import pytest
from aiohttp import web
from msgspec.structs import replace
from support.web.world import eventually, world

from watchtower.breaker import Breakers, Purpose
from watchtower.clock import SystemClock
from watchtower.core.secret import Secret
from watchtower.core.settings import BreakerSettings, WatchdogSettings
from watchtower.core.status import Snapshot
from watchtower.notify.watchdog import Watchdog

DEADLINE_S = 30.0
SECRET = "c0ffee-switch"


class Switch:
    """The outside: it notes what it was asked, and answers with `status`."""

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.status = 200
        self.port = 0
        self._received = asyncio.Event()

    async def answer(self, request: web.Request) -> web.Response:
        """One ping."""
        self.asked.append(request.path)
        self._received.set()
        return web.Response(status=self.status)

    async def until(self, count: int) -> None:
        """Wait for so many pings in all."""
        async with asyncio.timeout(DEADLINE_S):
            while len(self.asked) < count:
                self._received.clear()
                await self._received.wait()


@contextlib.asynccontextmanager
async def switch() -> AsyncIterator[Switch]:
    """A switch on a port of its own."""
    made = Switch()
    app = web.Application()
    app.router.add_get("/{tail:.*}", made.answer)
    runner = web.AppRunner(app)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    made.port = runner.addresses[0][1]
    try:
        yield made
    finally:
        await runner.cleanup()


def well(port: int, every_s: float = 60.0) -> Snapshot:
    """A healthy alerter that pings for the cluster and for itself."""
    snap = world().snap
    me, base = snap.settings.me, f"http://127.0.0.1:{port}/{SECRET}"
    pings = WatchdogSettings(ping=Secret(base), peer_pings={me: Secret(f"{base}/peer")}, every_s=every_s)
    cluster = replace(snap.cluster, last_commit_age_s=0.1)
    return replace(
        snap,
        settings=replace(snap.settings, watchdog=pings),
        cluster=cluster,
        is_alerter=True,
        ready_reason="",
        unhealthy_reason="",
        loop_lag_s=0.0,
    )


class Bench:
    """A watchdog whose snapshot the test changes."""

    def __init__(self, snap: Snapshot) -> None:
        self.snap = snap
        self.breakers = Breakers(BreakerSettings(), lambda *_: None)
        self.others: dict[str, Bench] = {}
        self.dog = Watchdog(SystemClock(), lambda: self.snap, lambda: self.breakers, self._call)

    async def _call(self, peer: str, body: bytes, _timeout_s: float) -> bytes:
        other = self.others.get(peer)
        return await other.dog.ping_for(self.snap.settings.me, body) if other else b""

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """While it pings."""
        task = asyncio.create_task(self.dog.run())
        try:
            yield
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task


def test_the_cluster_and_the_peer_ping_once_each() -> None:
    async def scene() -> None:
        async with switch() as outside:
            bench = Bench(well(outside.port))
            async with bench.running():
                await outside.until(2)
                await eventually(lambda: set(bench.dog.stats.last_wall) == {"cluster", "peer"})
            assert sorted(outside.asked) == [f"/{SECRET}", f"/{SECRET}/peer"]

    asyncio.run(scene())


def test_a_ping_is_held_while_alerts_cannot_be_delivered() -> None:
    """The peer is well and says so; for the cluster somebody else is the alerter."""

    async def scene() -> None:
        async with switch() as outside:
            bench = Bench(replace(well(outside.port), is_alerter=False))
            async with bench.running():
                await outside.until(1)
                await eventually(lambda: bench.dog.stats.held["cluster"] == "another peer is the alerter")
                bench.snap = well(outside.port)
                await outside.until(2)
            assert outside.asked == [f"/{SECRET}/peer", f"/{SECRET}"]

    asyncio.run(scene())


def test_that_nobody_is_reached_holds_the_ping_and_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING)

    async def scene() -> None:
        async with switch() as outside:
            bench, held = Bench(well(outside.port)), "no channel is configured"
            works = bench.snap.settings
            async with bench.running():
                await outside.until(2)
                bench.snap = replace(bench.snap, settings=replace(works, channels={}))
                await eventually(lambda: bench.dog.stats.held["cluster"] == held)
                bench.snap = replace(
                    bench.snap, settings=replace(works, channels={}, watchdog=WatchdogSettings())
                )
                await eventually(lambda: not bench.dog.stats.held)
                bench.snap = replace(bench.snap, settings=works)
                await eventually(lambda: "alerts can be delivered again" in caplog.text)

    asyncio.run(scene())
    said = [record.getMessage() for record in caplog.records if "delivered" in record.getMessage()]
    assert said == [
        "no alert can be delivered: no channel is configured",
        "alerts can be delivered again",
    ]


def test_a_failing_switch_is_logged_without_its_url(caplog: pytest.LogCaptureFixture) -> None:
    """An error is logged by the ping's name and counted by its breaker; the URL is in no record."""
    caplog.set_level(logging.DEBUG)

    async def scene() -> None:
        async with switch() as outside:
            outside.status = 500
            bench = Bench(well(outside.port))
            async with bench.running():
                await outside.until(2)
                await eventually(lambda: caplog.text.count("failed: HTTP 500") == 2)
            assert bench.dog.stats.last_wall == {}
            views = bench.breakers.views(SystemClock().now())
            assert {view.purpose for view in views} == {Purpose.WATCHDOG.value}
            assert all(view.totals["failure"] == 1 for view in views)

    asyncio.run(scene())
    ours = "\n".join(record.getMessage() for record in caplog.records if record.name.startswith("watchtower"))
    assert "HTTP 500" in ours
    assert SECRET not in ours


@pytest.mark.parametrize(("is_holder", "asked"), [(True, [f"/{SECRET}"]), (False, [])])
def test_another_peer_pings_for_an_alerter_without_a_way_out(is_holder: bool, asked: list[str]) -> None:
    async def scene() -> None:
        async with switch() as outside:
            async with switch() as gone:
                snap = well(gone.port)
            me, last = snap.settings.me, [*snap.cluster.links][-1]
            lease = replace(snap.state.lease, holder=me if is_holder else last)
            state = replace(snap.state, lease=lease)
            bench = Bench(replace(snap, state=state))
            bench.others[last] = Bench(replace(well(outside.port), state=state, is_alerter=False))
            async with bench.running():
                await eventually(lambda: len(bench.dog._due_boot) == 2)
            assert outside.asked == asked
            assert [*bench.dog.stats.last_wall] == ["cluster"] * is_holder

    asyncio.run(scene())


def test_a_switch_that_is_not_there_is_no_crash() -> None:
    async def scene() -> None:
        async with switch() as outside:
            port = outside.port
        bench = Bench(well(port))
        async with bench.running():
            views = bench.breakers.views
            await eventually(lambda: any(view.totals["failure"] for view in views(SystemClock().now())))
        assert bench.dog.stats.last_wall == {}

    asyncio.run(scene())
