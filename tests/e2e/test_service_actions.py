"""Working on services from their pages and from the overview, with three real peers and a real Chromium."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path

import pytest
from support.cli.commands import watchtower
from support.cluster.processes import ADMIN_TOKEN, Cluster, Target, running
from support.web.chromium import Tab, chromium, chromium_path
from support.web.forms import WITHIN_S, check_page, press

pytestmark = [
    pytest.mark.skipif(chromium_path() is None, reason="needs chromium"),
    pytest.mark.timeout(300),
]

PAGE = "status_pages: {shop: {title: Example, services: {shop: Web shop}}}"


async def _tick(tab: Tab, *names: str) -> None:
    for name in names:
        await tab.evaluate(f"document.getElementById('tick-{name}').click()")


async def _on_a_service(tab: Tab, url: str, cluster: Cluster) -> None:
    await tab.open(f"{url}/services/shop")
    await press(tab, "Pause", "Saving overrides the local files")
    await check_page(tab)
    await press(tab, "Pause shop", "Web shop paused")
    await check_page(tab)
    await press(tab, "Resume", "Notified when it is down")
    await press(tab, "Edit", "What to watch")
    await press(tab, "Save", "Notified when it is down", title="Store")
    assert cluster.get("b", "/status/shop/status.json")["components"][0]["name"] == "Store"
    await press(tab, "Remove", "the status page Example shows it")
    await press(tab, "Back", "Notified when it is down")

    await press(tab, "Clone", "Clone shop")
    assert "hunter2" not in await tab.evaluate("document.documentElement.outerHTML")
    await press(tab, "Save", "already exists", name="shop")
    await press(tab, "Try it now", "c: up", name="Second shop", interval="3s")
    await press(tab, "Save", "team=web")
    assert await tab.evaluate("location.pathname") == "/services/second-shop"
    await check_page(tab)


async def _on_the_overview(tab: Tab, url: str, cluster: Cluster) -> None:
    await tab.open(f"{url}/")
    assert await tab.evaluate("document.querySelectorAll('[type=checkbox]').length") == 0
    await press(tab, "Select", "Tick all")
    await press(tab, "Pause", "tick 1 to")
    await press(tab, "Back", "Select")
    await press(tab, "Select", "Tick all")
    await _tick(tab, "db", "blog", "broken")
    await check_page(tab)
    # The page goes on updating, and keeps the ticks.
    as_of = await tab.evaluate("document.querySelector('footer time').dateTime")
    await tab.wait(f"document.querySelector('footer time').dateTime !== '{as_of}'", WITHIN_S)
    await press(tab, "Pause", "Paused 3")
    assert cluster.status("b")["paused"] == ["db", "blog", "broken"]

    await press(tab, "Select", "Tick all")
    await _tick(tab, "db", "blog")
    await press(tab, "Silence", "Preview")
    await press(tab, "Preview", "2 services")

    await tab.open(f"{url}/?select=yes")
    await _tick(tab, "db")
    await press(tab, "Remove", "db stays, because blog needs it")
    await tab.open(f"{url}/?select=yes")
    await _tick(tab, "db", "blog")
    await press(tab, "Remove", "- services.blog")
    await press(tab, "Remove 2 services", "Paused 1")

    await press(tab, "Select", "Tick all")
    await tab.evaluate("document.querySelector('[data-tick-all]').click()")
    await press(tab, "Resume", "Services 3")
    await press(tab, "Select", "Tick all")
    await _tick(tab, "shop", "broken")
    await press(tab, "Silence", "Preview")
    assert await tab.evaluate("document.querySelectorAll('[name=services]:checked').length") == 2


def test_services_are_paused_cloned_and_removed_where_they_are_shown(tmp_path: Path) -> None:
    async def browse() -> None:
        async with chromium() as tab:
            await tab.open(f"{url}/login")
            await press(tab, "Log in", "Services", token=ADMIN_TOKEN)
            await _on_a_service(tab, url, cluster)
            await _on_the_overview(tab, url, cluster)

    with closing(Target()) as target:
        services = (
            f"shop: {{url: '{target.url}', title: Web shop, labels: {{team: web}}, formerly: old, "
            "auth: {bearer: hunter2}, expect: [status == 200, body contains up]}\n"
            f"db: {target.url}\nblog: {{url: '{target.url}', needs: db}}\n"
            f"broken: {{url: '{target.url}', expect: status == 204}}"
        )
        notify = f"hook: {target.url.replace('http', 'json')}"
        made = Cluster(tmp_path, services=services, notify=notify, extra=PAGE)
        with running(made, timeout_s=WITHIN_S) as cluster:
            url = f"http://127.0.0.1:{cluster.http['b']}"
            cluster.wait_verdict("broken", "down", timeout_s=WITHIN_S)
            asyncio.run(browse())
            file, environ = str(cluster.file("b")), {"WT_HTTP": url[7:], "WT_DISK": str(cluster.disk("b"))}
            assert watchtower("config", "pull", "--config", file, **environ).returncode == 0
            assert "Nothing to change" in watchtower("apply", file, "--yes", **environ).stdout
            entry = cluster.get("b", "/api/v1/config/services/second-shop", token=ADMIN_TOKEN)
            assert list(entry["keys"]) == ["url", "labels", "auth", "expect", "interval", "title"]
            assert entry["keys"]["expect"] == ["status == 200", "body contains up"]
