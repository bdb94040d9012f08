"""A status page in a real Chromium. The server is real, the cluster behind it made up."""

from __future__ import annotations

import asyncio
import time
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace
from support.cli.commands import watchtower
from support.web.axe import violations
from support.web.chromium import Tab, chromium, chromium_path
from support.web.status_pages import add_trouble, published
from support.web.world import WRITE, World, serving

from watchtower.core.history.uptime import Status, Uptime, sample_spans

pytestmark = [pytest.mark.skipif(chromium_path() is None, reason="needs chromium"), pytest.mark.timeout(600)]


def _report_now(made: World) -> None:
    """The page compares the time of its data with real clocks."""
    snap, wall = made.snap, time.time()
    rows = {name: replace(row, reported_wall=wall) for name, row in snap.state.peers.items()}
    made.turn(state=replace(snap.state, peers=rows), now=replace(snap.now, wall=wall, boot=snap.now.boot + 2))


async def _shows(tab: Tab, text: str) -> None:
    await tab.wait(f"document.querySelector('main').innerText.includes({text!r})", 60)


async def _grows_old(tab: Tab) -> None:
    await tab.evaluate("{ const now = Date.now; Date.now = () => now() + 301_000; }")
    await _shows(tab, "No recent data")
    for part, claim in (("#summary", "outage"), (".rows", "Degraded")):
        assert claim not in await tab.evaluate(f"document.querySelector({part!r}).innerText")


@pytest.mark.parametrize("zone", ["UTC", "Pacific/Auckland"])
def test_an_outage_is_listed_on_the_day_of_its_bar(zone: str) -> None:
    """It begins at 00:10 on the day after Auckland's clocks went forward, and so a day earlier in UTC."""
    began = datetime(2026, 9, 28, 0, 10, tzinfo=ZoneInfo("Pacific/Auckland")).timestamp()
    made, now = published(1), int(began) + 5 * 86_400
    spans = sample_spans(
        {"internal-0": [(Status.DOWN, began, began + 600)]}, began - 1e6, now, is_sample=False
    )
    made.turn(uptime=Uptime(spans, now, zone))
    made.turn(now=replace(made.snap.now, wall=now))
    day, listed = (27, "2026-09-27 11:10 UTC (Sep 28, 12:10") if zone == "UTC" else (28, "Sep 28, 12:10")

    async def main() -> None:
        async with chromium() as tab, serving(made) as (server, _):
            url = f"http://127.0.0.1:{server.port}/status/customers"
            await tab.call("Emulation.setTimezoneOverride", timezoneId="Pacific/Auckland")
            await tab.call("Emulation.setLocaleOverride", locale="en-US")
            await tab.open(url)
            await tab.wait("document.querySelector('#past time[title]') !== null")
            assert (await tab.evaluate("document.querySelector('#past time').textContent")).startswith(listed)
            assert (await tab.evaluate("document.querySelector('#past time').title")).endswith(f":10 {zone}")
            bars = await tab.evaluate("document.querySelector('#components').textContent")
            assert f"Sep {day} ({zone}): outage for 10 min" in bars
            await tab.call("Emulation.setTimezoneOverride", timezoneId="America/Los_Angeles")
            await tab.emulate(320)
            await tab.open(f"{url}/")
            await tab.wait("document.querySelector('#past time[title]') !== null")
            assert await tab.evaluate("document.documentElement.scrollWidth") <= 320

    asyncio.run(main())


def test_an_update_keeps_open_the_list_that_was_open() -> None:
    """Past incidents and past maintenance each have a list of earlier ones."""
    update = """text => {
        const next = main.cloneNode(true);
        next.querySelector("#past").innerHTML = `<details id="a"></details><details id="b">${text}</details>`;
        show(next);
    }"""

    async def main() -> None:
        async with chromium() as tab, serving(published(1)) as (server, _):
            await tab.open(f"http://127.0.0.1:{server.port}/status/customers")
            await tab.evaluate(f"({update})('old'); byId('b').open = true; ({update})('new')")
            assert await tab.evaluate("[byId('a').open, byId('b').open]") == [False, True]

    asyncio.run(main())


def test_it_updates_and_says_when_it_cannot(tmp_path: Path) -> None:
    async def main() -> None:
        made = published(30, accent="#ffdd00", headings=(("Storefront", ("Checkout", "Login")),))
        async with chromium() as tab:
            async with serving(made) as (server, _):
                url = f"http://127.0.0.1:{server.port}"
                _report_now(made)
                await tab.open(f"{url}/status/customers")
                await _shows(tab, "All systems operational")
                await tab.evaluate("document.querySelector('#search').focus()")
                await tab.call("Input.insertText", text="check")
                add_trouble(made)
                await tab.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
                await _shows(tab, "A cache has failed")
                assert await tab.evaluate("document.querySelectorAll('.rows li:not([hidden])').length") == 1
                assert await tab.evaluate("document.activeElement.value") == "check"
                assert "Other services" not in await tab.evaluate("document.body.innerText")
                for width, scheme in ((1440, "light"), (390, "dark")):
                    await tab.emulate(width, 900, scheme)
                    assert await violations(tab) == []
                    assert await tab.evaluate("document.documentElement.scrollWidth") <= width
                assert tab.complaints == []
                await asyncio.to_thread(
                    watchtower, "statuspage", "export", "customers", str(tmp_path), "--url", url
                )
            await _grows_old(tab)

            await tab.open((tmp_path / "index.html").as_uri())
            await _shows(tab, "API: outage\nsince")
            await _grows_old(tab)
            assert await violations(tab) == []

            await tab.call("Emulation.setScriptExecutionDisabled", value=True)
            await tab.open((tmp_path / "index.html").as_uri() + "?plain")
            for text in (
                "Checkout: degraded\nsince",
                "Storefront\nCheckout",
                "Updated 20",
                "A cache has failed",
                "Planned maintenance: Login",
            ):
                await _shows(tab, text)

    asyncio.run(main())


def test_an_operator_posts_with_the_form() -> None:
    async def main() -> None:
        made = published()
        async with chromium() as tab, serving(made) as (server, http):
            await tab.open(f"http://127.0.0.1:{server.port}/login?next=/status-pages")
            for name, text in (("token", WRITE), ("text", "Checkout is slow")):
                field = f"document.querySelector('[name={name}]')"
                await tab.wait(f"!!{field}", 60)
                await tab.evaluate(f"{field}.value = {text!r}; {field}.form.requestSubmit()")
            await _shows(tab, "by ops-lead")
            assert await violations(tab) == []
            assert "Checkout is slow" in await (await http.get("/status/customers")).text()
            assert [item.channel for item in made.snap.state.notifications.values()] == ["mail"]
            for action, question, tick, result in (
                ("edit", "Edit the post", "[value=login]", "Degraded: Login"),
                ("delete", "Delete this post?", "h1", "New incident"),
            ):
                await tab.evaluate(f"document.querySelector('.posts [href$={action}]').click()")
                await _shows(tab, question)
                assert await violations(tab) == []
                assert len(made.snap.state.posts) == 1
                await tab.evaluate(
                    f"document.querySelectorAll('{tick}, main button').forEach(one => one.click())"
                )
                await _shows(tab, result)
            assert made.snap.state.posts == ()

    asyncio.run(main())
