"""An outage in a real Chromium, against three real peers behind one address, while the serving peer dies."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import nullcontext, suppress
from pathlib import Path

import aiohttp
import pytest
from support.servers.daemons import stopped
from support.web.axe import violations
from support.web.chromium import Tab, chromium, chromium_path
from support.web.proxies import documented_proxy

from watchtower.cli.demo.sandbox import Sandbox

pytestmark = [
    pytest.mark.skipif(chromium_path() is None, reason="needs chromium"),
    pytest.mark.timeout(300),
]

WITHIN_S = 60.0
IS_LIVE = "document.getElementById('link-state').textContent === 'live'"
IS_RESOLVED = "/redis is resolved/.test(document.querySelector('[data-headline]').dataset.headline)"
STREAM_CUT = "Failed to load resource: net::ERR_INCOMPLETE_CHUNKED_ENCODING"
"""What Chromium itself logs when HAProxy passes on that the killed peer's event stream broke off."""
SERVING = "fetch('/livez').then(answer => answer.json()).then(health => health.serviceId)"
CAUSES = "[...document.querySelectorAll('[data-cause]')].map(card => card.dataset.cause).join()"
CARD = "document.querySelector('[data-cause=redis]')"


@pytest.fixture
def sandbox(tmp_path: Path) -> Iterator[Sandbox]:
    """The demo's cluster, still starting."""
    with Sandbox(tmp_path, None) as made:
        yield made


def shows(text: str) -> str:
    """An expression that is true while the page has `text` on it, in any case."""
    return f"document.querySelector('main').innerText.toLowerCase().includes({text.lower()!r})"


async def seconds_until(tab: Tab, expression: str) -> float:
    """Wait until `expression` holds without a reload of the page."""
    start = time.monotonic()
    await tab.evaluate("window.isSamePage = true")
    await tab.wait(expression, WITHIN_S)
    assert await tab.evaluate("window.isSamePage")
    return time.monotonic() - start


async def follow_outage(tab: Tab, sandbox: Sandbox, url: str) -> str:
    """Go through the outage as the person on call, and return the times that it took."""
    await tab.open(f"{url}/login")
    await tab.evaluate(f"token.value = '{sandbox.token}'; token.form.submit()")
    await tab.wait(f"{IS_LIVE} && {shows('All systems operational')} && {shows('sample')}", WITHIN_S)

    sandbox.redis.set_broken(is_broken=True)
    has_facts = f"/connection refused[^]*affects[^]*(shop[^]*login|login[^]*shop)/i.test({CARD}.innerText)"
    failed_s = await seconds_until(tab, f"{CAUSES} === 'redis' && {has_facts}")
    assert await violations(tab) == []

    link = f"{CARD}.querySelector('a[href*=\"/incidents/\"]')"
    await tab.wait(f"!!{link}", WITHIN_S)
    await tab.evaluate(f"{link}.click()")
    await tab.wait(f"{IS_LIVE} && !!document.querySelector('#ack button')", WITHIN_S)
    await tab.evaluate("document.querySelector('#ack button').click()")
    await tab.wait(f"{IS_LIVE} && {shows('acknowledged by demo')} && !{IS_RESOLVED}", WITHIN_S)
    assert tab.complaints == []

    victim = await tab.evaluate(SERVING)
    sandbox.kill(victim)
    sandbox.redis.set_broken(is_broken=False)
    resolved_s = await seconds_until(tab, f"{IS_LIVE} && {IS_RESOLVED}")
    assert await tab.evaluate(SERVING) != victim
    assert await tab.evaluate(shows("acknowledged by demo"))
    assert await violations(tab) == []
    return f"one card after {failed_s:.1f} s; resolved {resolved_s:.1f} s after the kill and the repair"


@pytest.mark.parametrize(
    "proxy",
    [pytest.param("nginx", marks=pytest.mark.full), "haproxy", pytest.param("demo", marks=pytest.mark.full)],
)
def test_the_page_outlives_its_peer(sandbox: Sandbox, proxy: str, measured: Callable[[str], None]) -> None:
    sandbox.wait_until_ready()

    async def main(url: str) -> str:
        async with chromium() as tab:
            await tab.call("Security.setIgnoreCertificateErrors", ignore=True)
            times = await follow_outage(tab, sandbox, url)
            assert tab.complaints in ([[], [STREAM_CUT]] if proxy == "haproxy" else [[]])
            return times

    ports = list(sandbox.proxy.ports.values())
    own = nullcontext(sandbox.proxy.url)
    with own if proxy == "demo" else documented_proxy(proxy, sandbox.folder, ports) as url:
        measured(asyncio.run(main(url)))


@pytest.mark.full
def test_haproxy_leaves_a_peer_that_hangs(sandbox: Sandbox, measured: Callable[[str], None]) -> None:
    """The peer's port still accepts connections, so only the health check can tell."""
    sandbox.wait_until_ready()

    async def serving(url: str) -> str:
        async with asyncio.timeout(WITHIN_S), aiohttp.ClientSession() as http:
            while True:
                with suppress(aiohttp.ClientError):
                    async with http.get(f"{url}/livez", ssl=False) as answer:
                        return str((await answer.json())["serviceId"])

    with documented_proxy("haproxy", sandbox.folder, list(sandbox.proxy.ports.values())) as url:
        victim = asyncio.run(serving(url))
        with stopped(sandbox.processes[victim].pid):
            start = time.monotonic()
            assert asyncio.run(serving(url)) != victim
            measured(f"another peer after {time.monotonic() - start:.0f} s")
