"""The page of rotations in a real Chromium. The server is real, the cluster behind it made up."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace
from support.web.axe import violations
from support.web.chromium import chromium, chromium_path
from support.web.status_pages import published
from support.web.world import WRITE, serving

from watchtower.core.records.oncall import Rotation

pytestmark = [pytest.mark.skipif(chromium_path() is None, reason="needs chromium"), pytest.mark.timeout(600)]


def test_a_swap_with_the_form() -> None:
    """Its time is in the rotation's zone, and the day on which the clock is put back has 25 hours."""

    async def main() -> None:
        made = published()
        snap, start_wall = made.snap, datetime(2026, 10, 24, 7, tzinfo=UTC).timestamp()
        web = Rotation(
            people=tuple(snap.settings.alert_channels), weekday=0, minute=540, timezone="Europe/Berlin"
        )
        made.turn(
            settings=replace(snap.settings, rotations={"web": web}),
            now=replace(snap.now, wall=start_wall - 60),
        )
        async with chromium() as tab, serving(made) as (server, _):
            await tab.open(f"http://127.0.0.1:{server.port}/login?next=/oncall")
            for name, text in (("token", WRITE), ("starts", "2026-10-24T09:00")):
                field = f"document.querySelector('[name={name}]')"
                await tab.wait(f"!!{field}", 60)
                await tab.evaluate(f"{field}.value = {text!r}; {field}.form.requestSubmit()")
            await tab.wait(
                "!!document.querySelector('.ledger button') && document.readyState == 'complete'", 60
            )
            assert await violations(tab) == []
            assert await tab.evaluate("document.querySelector('.top').offsetHeight") < 60, "all tabs in a row"
            (swap,) = made.snap.state.swaps
            assert (swap.starts_wall, swap.ends_wall) == (start_wall, start_wall + 25 * 3_600)
            await tab.evaluate("document.querySelector('.ledger button').click()")
            await tab.wait("!document.querySelector('.ledger button')", 60)
            assert made.snap.state.swaps == ()

    asyncio.run(main())
