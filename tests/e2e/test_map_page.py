"""The map page in a real Chromium."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from support.web.axe import violations
from support.web.chromium import chromium, chromium_path
from support.web.shop import lose_replica, shop
from support.web.world import serving

pytestmark = [pytest.mark.skipif(chromium_path() is None, reason="needs chromium"), pytest.mark.timeout(300)]


@pytest.mark.parametrize("more", [0, pytest.param(1_000, marks=pytest.mark.full)])
def test_a_click_shows_what_is_lost_and_the_page_stays_live(tmp_path: Path, more: int) -> None:
    async def main() -> None:
        made = shop(tmp_path, more)
        async with chromium() as tab, serving(made) as (server, _):
            await tab.open(f"http://127.0.0.1:{server.port}/map")
            middle = await tab.evaluate(
                "(box => ({x: box.x + 20, y: box.y + 20}))(window['part-redis'].getBoundingClientRect())"
            )
            for event in ("mousePressed", "mouseReleased"):
                await tab.call("Input.dispatchMouseEvent", type=event, button="left", clickCount=1, **middle)
            await tab.wait("location.search === '?part=redis'")
            assert "login" in await tab.evaluate("window['would-down'].innerText")
            await tab.evaluate("search.focus()")
            await tab.call("Input.insertText", text="network")
            await tab.wait("document.querySelectorAll('#parts tbody tr').length === 1")
            lose_replica(made).apply()
            await tab.wait("window.risk && window['part-redis'].textContent.includes('degraded')", 60)
            assert "shop carts from the database" in await tab.evaluate("window['would-degraded'].innerText")
            for width, scheme in ((1440, "light"), (390, "dark")):
                await tab.emulate(width, scheme=scheme)
                assert await violations(tab) == []
                assert await tab.evaluate("document.documentElement.scrollWidth") <= width
            assert tab.complaints == []

    asyncio.run(main())
