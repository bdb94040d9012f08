"""The overview in a real Chromium: it shows what is down, and turns over by itself when events come.

The server is real, the cluster behind it made up; skipped on machines without Chromium.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.servers.daemons import nginx
from support.web.chromium import chromium, chromium_path
from support.web.fleet import break_redis, fleet
from support.web.world import READ, World, serving, world

from watchtower.core.model import Level, Opinion
from watchtower.web.server import WebServer

pytestmark = [
    pytest.mark.skipif(chromium_path() is None, reason="needs chromium"),
    pytest.mark.timeout(600),
]


def _break(made: World, text: str = "timeout after 10 s") -> None:
    for peer in ("a", "b"):
        made.vote(peer, "shop", Opinion.DOWN, text)
    made.judge("shop", Level.DOWN, "2 of 3 peers see it down", down=2, up=1)
    made.open("shop", 17)


def _apply(server: WebServer, made: World) -> None:
    index = made.snap.cluster.applied_index + 1
    made.turn(cluster=replace(made.snap.cluster, applied_index=index))
    server.on_verdicts(made.held_verdicts)
    server.on_state(made.snap.state, index)


def test_the_page_turns_red_and_green_again_without_a_reload() -> None:
    async def main() -> None:
        made = world()
        async with serving(made) as (server, _), chromium() as tab:
            await tab.open(f"http://127.0.0.1:{server.port}/")
            await tab.wait("document.querySelector('h1').textContent === 'All systems operational'")
            await tab.wait("document.getElementById('link-state').textContent === 'live'")
            await tab.evaluate("window.neverReloaded = true")
            _break(made)
            _apply(server, made)
            await tab.wait("document.querySelector('h1').textContent === 'Shop is down'", within_s=5)
            assert "timeout after 10 s" in await tab.evaluate("document.getElementById('live').innerText")
            assert await tab.evaluate("document.title") == "1 down · prod"
            assert (await tab.evaluate("document.getElementById('favicon').href")).endswith("/trouble.svg")
            assert await tab.evaluate("document.getElementById('announce').textContent") == "Shop is down"
            for peer in ("a", "b"):
                made.vote(peer, "shop", Opinion.UP)
            made.judge("shop", Level.UP, "3 of 3 peers see it up", up=3)
            made.close(17)
            _apply(server, made)
            await tab.wait(
                "document.querySelector('h1').textContent === 'All systems operational'", within_s=5
            )
            assert await tab.evaluate("window.neverReloaded") is True
            assert tab.complaints == []

    asyncio.run(main())


def test_the_page_says_when_its_peer_is_gone() -> None:
    """An old green page is worse than none. It offers the other peers."""

    async def main() -> None:
        made = world()
        async with chromium() as tab:
            async with serving(made) as (server, _):
                await tab.open(f"http://127.0.0.1:{server.port}/")
                await tab.wait("document.getElementById('link-state').textContent === 'live'")
            await tab.wait("document.getElementById('link-state').textContent.includes('connection lost')")
            assert await tab.evaluate("document.title") == "NOT UPDATED · all up · prod"
            offered = "[...document.querySelectorAll('#lost:not([hidden]) a')].map(link => link.href)"
            assert await tab.evaluate(offered) == [f"http://{peer}.example.com:8080/" for peer in "bc"]

    asyncio.run(main())


def test_behind_a_proxy_the_page_goes_on_with_another_peer(tmp_path: Path) -> None:
    async def main() -> None:
        first, second = world(), world()
        second.turn(settings=replace(second.snap.settings, me="b"))
        async with serving(second) as (spare, _), chromium() as tab, AsyncExitStack() as running:
            server, _ = await running.enter_async_context(serving(first))
            text = (
                f"upstream peers {{ server 127.0.0.1:{server.port}; server 127.0.0.1:{spare.port} backup; }}"
                "server { listen {0}; location / { proxy_pass http://peers; } }"
            )
            with nginx(tmp_path, text, 1) as ((port,), _process):
                await tab.open(f"http://127.0.0.1:{port}/")
                await tab.wait("document.getElementById('link-state').textContent === 'live'")
                await tab.evaluate("window.neverReloaded = true")
                await running.aclose()
                await tab.wait("document.getElementById('where').textContent.endsWith('peer b')")
                _break(second)
                _apply(spare, second)
                await tab.wait("document.querySelector('[data-cause=shop]') && window.neverReloaded")
                await tab.wait("document.getElementById('link-state').textContent === 'live'")

    asyncio.run(main())


def test_search_focus_and_a_collapsed_group_outlive_updates() -> None:
    async def main() -> None:
        made = fleet(1_000)
        async with serving(made) as (server, _), chromium() as tab:
            await tab.open(f"http://127.0.0.1:{server.port}/")
            await tab.evaluate("document.querySelector('.group summary').click()")
            await tab.call("Input.dispatchKeyEvent", type="keyDown", key="/", text="/")
            _apply(server, break_redis(made))
            await tab.wait("document.querySelector('[data-cause=redis]') !== null")
            assert await tab.evaluate("document.querySelector('.group').open") is False
            await tab.call("Input.insertText", text="redis-999")
            await tab.wait("document.querySelectorAll('#list li').length === 1")
            assert "redis-999" in await tab.evaluate("document.getElementById('list').innerText")
            assert await tab.evaluate("[location.search, document.activeElement.id]") == [
                "?q=redis-999",
                "search",
            ]
            assert tab.complaints == []

    asyncio.run(main())


def test_the_overview_of_1000_services_is_light(record_property: Callable[[str, object], None]) -> None:
    """The page must be under 300 KB with its assets, uncompressed. The time is only recorded."""

    async def main() -> None:
        async with serving(break_redis(fleet(1_000))) as (server, _), chromium() as tab:
            # The browser has started and the templates are compiled, but nothing of this page is cached.
            await tab.open(f"http://127.0.0.1:{server.port}/?q=nothing")
            await tab.wait("document.getElementById('link-state').textContent === 'live'")
            await tab.call("Network.enable")
            await tab.call("Network.setCacheDisabled", cacheDisabled=True)
            await tab.open(f"http://127.0.0.1:{server.port}/")
            await tab.wait("performance.getEntriesByName('first-contentful-paint').length")
            entries = await tab.evaluate("performance.getEntries().map(entry => entry.toJSON())")
        files = [one for one in entries if one.get("initiatorType", "fetch") != "fetch"]
        sent, plain = (sum(one[size] for one in files) for size in ("transferSize", "decodedBodySize"))
        ready_ms = max(
            one["startTime"] + one["duration"]
            for one in entries
            if one["entryType"] in ("paint", "navigation")
        )
        record_property(
            "overview of 1,000 services", f"{ready_ms:.0f} ms, {sent} bytes, {plain} uncompressed"
        )
        assert 0 < sent < plain < 300_000

    asyncio.run(main())


def test_hostile_evidence_runs_nothing_when_put_in_place_by_the_script() -> None:
    async def main() -> None:
        made = world()
        async with serving(made) as (server, _), chromium() as tab:
            await tab.open(f"http://127.0.0.1:{server.port}/")
            await tab.wait("document.getElementById('link-state').textContent === 'live'")
            _break(made, "<img src=x onerror='window.pwned=1'><script>window.pwned=1</script>")
            _apply(server, made)
            await tab.wait("document.querySelector('h1').textContent === 'Shop is down'", within_s=5)
            assert "<img src=x" in await tab.evaluate("document.getElementById('live').innerText")
            assert await tab.evaluate("typeof window.pwned") == "undefined"
            assert await tab.evaluate("document.querySelectorAll('#live img, #live script').length") == 0

    asyncio.run(main())


def test_logging_in_with_the_form_shows_the_page() -> None:
    async def main() -> None:
        async with serving(world(anonymous_read=False)) as (server, _), chromium() as tab:
            await tab.open(f"http://127.0.0.1:{server.port}/")
            for token, words in (("wrong", "Unknown token"), (READ, "services are up")):
                await tab.evaluate(
                    f"document.getElementById('token').value = '{token}'; document.forms[0].submit()"
                )
                await tab.wait(f"document.body.innerText.includes('{words}')")
            await tab.wait("document.getElementById('link-state').textContent === 'live'")
            assert await tab.evaluate("document.cookie") == ""

    asyncio.run(main())


def test_a_phone_needs_no_sideways_scrolling() -> None:
    async def main() -> None:
        broken, blind = world(), world()
        _break(broken, "x" * 160)
        _break(blind)
        blind.lose_quorum()
        async with chromium() as tab:
            await tab.call(
                "Emulation.setDeviceMetricsOverride", width=360, height=800, deviceScaleFactor=1, mobile=True
            )
            for made in (world(), broken, blind):
                async with serving(made) as (server, _):
                    for path in ("/", "/services/shop", "/incidents"):
                        await tab.open(f"http://127.0.0.1:{server.port}{path}")
                        width = await tab.evaluate("document.documentElement.scrollWidth")
                        assert width <= 360, (path, width)

    asyncio.run(main())
