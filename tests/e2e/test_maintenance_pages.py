"""Planning, extending and editing maintenance on three real peers, in a real Chromium."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from datetime import datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from support.cluster.processes import ADMIN_TOKEN, Cluster, Target, running, wait_for
from support.web.chromium import Tab, chromium, chromium_path
from support.web.forms import WITHIN_S, check_page, press

pytestmark = [
    pytest.mark.skipif(chromium_path() is None, reason="needs chromium"),
    pytest.mark.timeout(300),
]

ZONE = "Asia/Tokyo"
EXTRA = """
status_pages:
  shop: {title: Shop, services: {shop: Checkout}}
  other: {title: Other, services: {wiki: Wiki}}
maintenance:
  # asked for by Jane
  - {match: wiki, cron: 0 3 29 2 *, for: 1m}  # leap years
"""
TEXT = "New <b>disks</b> for ${HOME}"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Three peers on their local files."""
    with closing(Target()) as target:
        services, notify = (
            f"shop: {target.url}\nwiki: {target.url}",
            f"hook: {target.url.replace('http', 'json')}",
        )
        with running(
            Cluster(tmp_path, services=services, notify=notify, extra=EXTRA), timeout_s=WITHIN_S
        ) as made:
            yield made


async def _tick(tab: Tab, *values: str) -> None:
    for value in values:
        await tab.evaluate(f"document.querySelector('#new [value={value}]').click()")


async def _edit(tab: Tab, text: str) -> None:
    await tab.open(await tab.evaluate(f"document.querySelector('[aria-label=\"Edit {text}\"]').href"))


def _listed(cluster: Cluster, key: str) -> Any:
    return cluster.get("b", "/api/v1/maintenance", token=ADMIN_TOKEN)[key]


def _command(cluster: Cluster, *words: str) -> str:
    command = [sys.executable, "-m", "watchtower", *words]
    environ = os.environ | {"WATCHTOWER_TOKEN": ADMIN_TOKEN, "WATCHTOWER_CONFIG": str(cluster.file("b"))}
    environ |= {"WT_HTTP": f"127.0.0.1:{cluster.http['b']}", "WT_DISK": str(cluster.disk("b"))}
    done = subprocess.run(command, capture_output=True, text=True, env=environ, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_maintenance_is_extended_edited_and_made_recurring(cluster: Cluster) -> None:
    async def browse() -> None:
        async with chromium() as tab:
            await tab.call("Emulation.setTimezoneOverride", timezoneId=ZONE)
            url = f"http://127.0.0.1:{cluster.http['b']}"
            await tab.open(f"{url}/login?next=/silences")
            await press(tab, "Log in", "No silences", token=ADMIN_TOKEN)
            await tab.open(f"{url}/silences?services=shop&services=nobody")
            assert "Repeats" not in await tab.evaluate("document.body.innerText")
            await _tick(tab, "maintenance")
            await press(tab, "Preview", TEXT, public_text=TEXT, reason="internal")
            await press(tab, "Start maintenance", "Extend")
            (first,) = _listed(cluster, "maintenance")
            await press(tab, "Extend", "Extend")
            await check_page(tab)
            await _edit(tab, "service=shop")
            await check_page(tab)
            await press(tab, "Preview", "Mutes", reason="internal, too")
            await press(tab, "Save", "internal, too")
            (edited,) = _listed(cluster, "maintenance")
            start, end = (datetime.fromisoformat(edited[key]) for key in ("starts_at", "ends_at"))
            assert (edited["id"], edited["starts_at"]) == (first["id"], first["starts_at"])
            assert round((end - start).total_seconds()) == 5 * 3600

            await _edit(tab, "service=shop")
            await _tick(tab, "weekly")
            await check_page(tab)
            schedule = f"every {start.astimezone(ZoneInfo(ZONE)):%A at %H:%M} {ZONE}, for 5 h"
            await press(tab, "Preview", schedule)
            await press(tab, "Save", schedule)
            assert [one["text"] for one in cluster.get("b", "/status/shop/status.json")["maintenance"]] == [
                TEXT
            ]
            _command(cluster, "config", "pull")
            assert "Nothing to change" in _command(cluster, "apply", str(cluster.file("b")), "--yes")
            assert EXTRA.strip() in cluster.file("b").read_text()

            await tab.evaluate(
                "window.isOld = true; [...document.querySelectorAll('[href*=edit]')].pop().click()"
            )
            await tab.wait("!window.isOld")
            await press(tab, "Remove", "No longer mutes")
            await press(tab, "Remove", "0 3 29 2 *")
            assert len(_listed(cluster, "windows")) == 1
            await press(tab, "End", "ended")

    asyncio.run(browse())

    def past(peer: str, page: str = "shop") -> Any:
        return cluster.get(peer, f"/status/{page}/status.json")["past_maintenance"]

    wait_for(lambda: past("a") and past("a") == past("b") == past("c"), WITHIN_S, "the history")
    (entry,) = before = past("a")
    assert (entry["components"], entry["text"]) == (["Checkout"], TEXT)
    assert datetime.fromisoformat(entry["ends_at"]).timestamp() <= time.time()
    assert [one for one in past("a", "other") if one["text"]] == []
    cluster.kill(*cluster.names)
    cluster.start(*cluster.names)
    cluster.wait_ready(timeout_s=WITHIN_S)
    wait_for(lambda: past("c") == before, WITHIN_S, "the history after a restart")
