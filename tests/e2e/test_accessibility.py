"""Every operator page under axe in a real Chromium, without console errors or sideways scrolling."""

from __future__ import annotations

import asyncio
from itertools import product

import pytest
from support.web.axe import violations
from support.web.chromium import chromium, chromium_path
from support.web.fleet import break_redis, fleet
from support.web.world import WRITE, World, serving

from watchtower.core.model import Level

pytestmark = [
    pytest.mark.skipif(chromium_path() is None, reason="needs chromium"),
    pytest.mark.timeout(600),
]


def _scenes(count: int) -> list[tuple[World, list[str]]]:
    broken, blind = break_redis(fleet(count)), break_redis(fleet(count))
    broken.open("drill/chat", 4)
    broken.judge("peer/c", Level.DOWN, "Not reporting for 56 s")
    broken.turn(reload_error=f"unknown key\n45 | services2: {'x' * 80}\n   | ^^^^^^^^^")
    blind.lose_quorum()
    (sent,) = broken.snap.state.notifications
    paths = ["/", "/services/shop", "/incidents", "/incidents/1", "/notifications", f"/notifications/{sent}"]
    paths += ["/channels", "/uptime", "/?select=yes"]
    paths += ["/cluster", "/silences", "/login", f"/a/1/{broken.link_code(1)}"]
    return [(broken, paths), (blind, ["/"]), (fleet(0), ["/"])]


@pytest.mark.parametrize(
    ("count", "screens"),
    [
        (5, [(1440, "light"), (390, "dark")]),
        pytest.param(1_000, list(product((1440, 768, 390), ("light", "dark"))), marks=pytest.mark.full),
    ],
)
def test_axe_finds_nothing(count: int, screens: list[tuple[int, str]]) -> None:
    async def main() -> None:
        found = []
        async with chromium() as tab:
            for made, paths in _scenes(count):
                async with serving(made) as (server, _):
                    await tab.open(f"http://127.0.0.1:{server.port}/login")
                    await tab.evaluate(f"token.value = '{WRITE}'; document.forms[0].submit()")
                    await tab.wait("location.pathname === '/'")
                    for path in paths:
                        await tab.open(f"http://127.0.0.1:{server.port}{path}")
                        for width, scheme in screens:
                            await tab.emulate(width, scheme=scheme)
                            found += [f"{path} {width} {scheme}: {one}" for one in await violations(tab)]
                            assert await tab.evaluate("document.documentElement.scrollWidth") <= width, path
                    await tab.open("about:blank")
            assert not found, "\n".join(found)
            assert tab.complaints == []

    asyncio.run(main())
