"""The list of incidents in a real Chromium. The server is real, the cluster behind it made up."""

from __future__ import annotations

import asyncio

import pytest
from support.history.incidents import ended
from support.web.chromium import chromium, chromium_path
from support.web.world import NOW, serving, world

from watchtower.core.history.archive import Archive

pytestmark = [pytest.mark.skipif(chromium_path() is None, reason="needs chromium"), pytest.mark.timeout(300)]


def test_a_filter_applies_while_typing_and_holds_on_the_next_page() -> None:
    """All of these incidents have left the ledger."""
    made, archive = world(), Archive()
    archive.take(tuple(ended(n, "shop" if n % 2 else "orders-db", NOW - 60) for n in range(1, 105)))
    made.turn(archive=archive)

    async def main() -> None:
        async with chromium() as tab, serving(made) as (server, _):
            await tab.open(f"http://127.0.0.1:{server.port}/incidents")
            await tab.evaluate("document.querySelector('#search').focus()")
            await tab.call("Input.insertText", text="shop")
            await tab.wait("!document.querySelector('#incident-104')", 60)
            assert await tab.evaluate("document.activeElement.value") == "shop"
            await tab.open(await tab.evaluate("document.querySelector('[href*=cursor]').href"))
            shown = await tab.evaluate("[...document.querySelectorAll('article')].map(one => one.id)")
            assert shown == ["incident-3", "incident-1"]

    asyncio.run(main())
