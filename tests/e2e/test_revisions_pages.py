"""Changing the configuration of three real peers, in a real Chromium and through the API."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from urllib.error import HTTPError

import pytest
from support.cluster.processes import ADMIN_TOKEN, Cluster, Target, running, wait_for
from support.web.chromium import Tab, chromium, chromium_path
from support.web.forms import WITHIN_S, check_page, press

pytestmark = [
    pytest.mark.skipif(chromium_path() is None, reason="needs chromium"),
    pytest.mark.timeout(300),
]

TEXT = "document.getElementById('text').value"


@pytest.fixture
def target() -> Iterator[Target]:
    """A service that is up."""
    with closing(Target()) as made:
        yield made


@pytest.fixture
def cluster(tmp_path: Path, target: Target) -> Iterator[Cluster]:
    """Three peers on their local files."""
    services = f"# what earns money\nshop: {target.url}  # ask Jane"
    notify = f"hook: {target.url.replace('http', 'json')}"
    with running(Cluster(tmp_path, services=services, notify=notify), timeout_s=WITHIN_S) as made:
        yield made


async def _apply(tab: Tab, label: str, number: int, **fields: str) -> None:
    await press(tab, label, f"Revision {number}", **fields)
    await _in_force(tab, number)


async def _in_force(tab: Tab, number: int) -> None:
    await tab.wait(
        f"/In force on a, b, c/.test(document.getElementById('revision-{number}').innerText)", WITHIN_S
    )


async def _log_in(tab: Tab, cluster: Cluster) -> str:
    url = f"http://127.0.0.1:{cluster.http['b']}"
    await tab.open(f"{url}/login?next=/config")
    await press(tab, "Log in", "No revisions", token=ADMIN_TOKEN)
    return url


def test_a_service_is_added_paused_and_taken_back(cluster: Cluster, target: Target) -> None:
    async def browse() -> None:
        async with chromium() as tab:
            url = await _log_in(tab, cluster)
            await press(tab, "Edit the file", "Review changes")
            before = await tab.evaluate(TEXT)
            assert "# ask Jane" in before
            await tab.open(f"{url}/config/service")
            await press(tab, "Save", "with that name already", name="shop", url=target.url)
            await press(
                tab, "Try it now", "allow", name="checkout", url=f"exec:/bin/touch {cluster.folder}/ran"
            )
            assert not (cluster.folder / "ran").exists()
            await press(tab, "Save", "Not applied", url=target.url, interval="soon")
            assert await tab.evaluate("document.querySelector('[aria-invalid]').id") == "interval"
            await press(tab, "Try it now", "a, b and c can run it", interval="2s", expect="status == 200")
            assert await tab.evaluate("document.querySelectorAll('#results .up').length") == 3
            await check_page(tab)
            await press(tab, "Save", "Notified when it is down")
            cluster.wait_verdict("checkout", "up", timeout_s=WITHIN_S)

            await tab.wait("/3 of 3/.test(document.querySelector('#summary.up').innerText)", WITHIN_S)
            await press(tab, "Edit", "peer b, revision 1")
            await press(tab, "Pause", "checkout paused")
            await press(tab, "Configuration", "Revision 2")
            await _in_force(tab, 2)
            assert [cluster.status(peer)["paused"] for peer in cluster.names] == [["checkout"]] * 3
            await press(tab, "checkout", "checkout paused")
            await press(tab, "Edit", "(paused)")
            await press(tab, "Try it now", "c: up")
            await press(tab, "Resume", "Notified when it is down")
            await press(tab, "Configuration", "Revision 3")
            await press(tab, "Back to revision 2", "~ services.checkout")
            await _apply(tab, "Apply", 4)
            await check_page(tab)
            await press(tab, "checkout", "checkout paused")
            await press(tab, "Edit", "(paused)")
            await press(tab, "Remove", "- services.checkout")
            await press(tab, "Remove checkout", "Services 1")
            await press(tab, "Configuration", "Revision 5")
            await press(tab, "All changes", "- services.checkout")
            await check_page(tab)
            await press(tab, "History", "Revision 4")
            await press(tab, "Edit the file", "Review changes")
            assert await tab.evaluate(TEXT) == before

    asyncio.run(browse())


@pytest.mark.full
def test_the_form_has_the_fields_of_the_chosen_kind(cluster: Cluster, target: Target) -> None:
    async def browse() -> None:
        async with chromium() as tab:
            url = await _log_in(tab, cluster)
            await tab.open(f"{url}/")
            await press(tab, "Add a service", "Interval")
            await tab.evaluate("document.querySelector('[name=needs][value=shop]').click()")
            await press(tab, "Heartbeat", "Grace", name="port", labels="team=web")
            assert "Interval" not in await tab.evaluate("document.body.innerText")
            await tab.evaluate("document.querySelector('[name=alert][value=hook]').click()")
            await press(tab, "TCP port", "Interval")
            await press(tab, "Save", "Notified when it is down", url=f"tcp://{target.url.split('/')[2]}")
            assert "team=web" in await tab.evaluate("document.body.innerText")
            assert cluster.get("b", "/api/v1/services/port")["told_by"] == "its own `alert:`"
            await tab.open(f"{url}/config/service?name=shop")
            await press(tab, "Remove", "port needs it")

    asyncio.run(browse())


def test_an_error_names_the_field_by_its_label(cluster: Cluster) -> None:
    async def browse() -> None:
        async with chromium() as tab:
            url = await _log_in(tab, cluster)
            await tab.open(f"{url}/config/service?kind=tcp")
            await press(tab, "Save", "Not applied", name="db", url="127.0.0.1")
            banner = "document.querySelector('main [role=alert]').innerText"
            assert 'Check the field "Host and port": the port is missing' in await tab.evaluate(banner)
            await press(tab, "Save", "Not applied", name="shop")
            assert 'Check the field "Name": a service' in await tab.evaluate(banner)
            await press(tab, "Save", "Not applied: labels, line 1", name="db", url="127.0.0.1:1", labels="a")

    asyncio.run(browse())


def test_the_browser_suggests_its_time_zone(cluster: Cluster) -> None:
    async def browse() -> None:
        async with chromium() as tab:
            await tab.call("Emulation.setTimezoneOverride", timezoneId="America/North_Dakota/New_Salem")
            await _log_in(tab, cluster)
            await press(tab, "Time zone: UTC", "Messages show it")
            await press(tab, "Save", "did you mean Europe/Berlin", timezone="Berlin")
            await check_page(tab)
            await _apply(tab, "Use this browser's: America/North_Dakota/New_Salem", 1)
            await tab.wait("document.body.innerText.includes('Time zone: America/')", WITHIN_S)
            await check_page(tab)

    asyncio.run(browse())


def test_the_file_is_edited_with_errors_in_place(cluster: Cluster, target: Target) -> None:
    """The token is masked and still works; a change by somebody else is not undone unseen."""

    async def browse() -> None:
        async with chromium() as tab:
            await _log_in(tab, cluster)
            await press(tab, "Edit the file", "Review changes")
            text = await tab.evaluate(TEXT)
            assert ADMIN_TOKEN not in text
            await press(
                tab, "Review changes", "defaults.interval", text=text + "defaults: {interval: soon}\n"
            )
            marked = "document.querySelector('#marks [data-error]').dataset.number"
            await tab.wait(f"{marked} === '{len(text.splitlines()) + 1}'")
            await check_page(tab)
            drawn = await tab.evaluate("[...marks.children].map(row => row.textContent).join('\\n')")
            assert "interval: soon" in drawn
            assert drawn in await tab.evaluate(TEXT)
            assert (
                await tab.evaluate("marks.querySelector('[data-error] .yaml-name').textContent") == "defaults"
            )
            await press(tab, "Review changes", "~ defaults", text=text + "defaults: {interval: 20s}\n")

            other = text.replace("services:\n", f"services:\n  blog: {target.url}\n") + f"#{'x' * 99}\n" * 500
            cluster.act("c", "/api/v1/config/revisions", {"text": other}, timeout_s=WITHIN_S)
            wait_for(lambda: cluster.status("b")["config"]["revision"] == 1, WITHIN_S, "revision 1")
            await press(tab, "Apply", "- services.blog")
            await _apply(tab, "Apply", 2)
            await press(tab, "Back to the local files", "can run it")
            await _apply(tab, "Apply", 3)
            assert tab.complaints == []

    asyncio.run(browse())

    assert cluster.get("a", "/api/v1/config")["status_code"] == 401
    for body, status in (
        ({"text": "#" * (10 * 2**20 + 1)}, 413),
        ({}, 400),
        ({"text": cluster.file("a").read_text().replace("scope: admin", "scope: write")}, 409),
        ({"rollback": 3}, 404),
        ({"rollback": 1, "base": 2}, 409),
    ):
        with pytest.raises(HTTPError) as refused:
            cluster.act("a", "/api/v1/config/revisions", body, timeout_s=WITHIN_S)
        with refused.value as answer:
            assert answer.code == status
