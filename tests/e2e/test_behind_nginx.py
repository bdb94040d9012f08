"""Acknowledging through a real nginx in a real Chromium: a plain `proxy_pass`, and the lines of the manual.

The server is real, the cluster behind it made up; nginx and Chromium talk over loopback alone.
"""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from msgspec.structs import replace
from support.servers.daemons import nginx
from support.web.chromium import Tab, chromium, chromium_path
from support.web.proxies import blocks, localized, with_locations
from support.web.world import WRITE, World, serving, world

from watchtower.config.loader import load
from watchtower.core.model import Level
from watchtower.core.settings import Settings

pytestmark = [
    pytest.mark.skipif(chromium_path() is None, reason="needs chromium"),
    pytest.mark.timeout(600),
]

PLAIN = "server {{ listen {{0}}; location / {{ proxy_pass http://127.0.0.1:{port}; }} }}"


def documented(folder: Path, port: int) -> str:
    """The lines of the manual, with the addresses and files of this test."""
    words = ["openssl", "passwd", "-apr1", "s3cret"]
    hashed = subprocess.run(words, capture_output=True, check=True, text=True)
    (folder / "watch.users").write_text(f"jane:{hashed.stdout}")
    return localized(with_locations(blocks("nginx")[1]), folder, [port] * 3)


def settings(folder: Path, public_url: str) -> Settings:
    """What the manual's lines for watchtower.yaml make of it, with the address of this test's nginx."""
    text = blocks("yaml")[0].replace("https://watch.example.com", public_url).replace("10.0.1.5", "127.0.0.1")
    (folder / "watchtower.yaml").write_text(text)
    return load(folder / "watchtower.yaml", peer=None, environ={})


def broken(**http: Any) -> World:
    """A shop and a database that are down."""
    made = world(applies=True, **http)
    for number, service in ((17, "shop"), (18, "orders-db")):
        made.judge(service, Level.DOWN, "2 of 3 peers see it down", down=2, up=1)
        made.open(service, number)
    return made


async def go(tab: Tab, url: str) -> None:
    """Open an address that may have a login in it, which the browser does not show."""
    await tab.call("Page.navigate", url=url)
    await tab.wait(f"location.pathname === '{urlsplit(url).path}'")


async def acknowledge(tab: Tab, made: World, base: str) -> list[str]:
    """Acknowledge one incident by its link and the other after a login; return the authors."""
    await go(tab, f"{base}/a/17/{made.link_code(17)}")
    await tab.evaluate("document.querySelector('main form button').click()")
    await tab.wait("document.body.innerText.toLowerCase().includes('acknowledged by')")
    await go(tab, f"{base}/login")
    await tab.evaluate(f"document.getElementById('token').value = '{WRITE}'; document.forms[0].submit()")
    await tab.wait("location.pathname === '/'")
    await go(tab, f"{base}/incidents/18")
    await tab.wait("document.getElementById('link-state').textContent === 'live'")
    await tab.evaluate("document.querySelector('#ack button').click()")
    await tab.wait("document.body.innerText.toLowerCase().includes('acknowledged by')")
    return [ack.by for number in (17, 18) if (ack := made.snap.state.incidents[number].ack)]


def test_a_plain_proxy_pass_is_enough(tmp_path: Path) -> None:
    """Nginx sends its own name for the peer as Host; `http.public_url` says whose pages are ours."""

    async def main() -> None:
        made = broken()
        async with serving(made) as (server, _), chromium() as tab:
            made.server = server
            with nginx(tmp_path, PLAIN.format(port=server.port), 1) as ((port,), _process):
                base = f"http://127.0.0.1:{port}"
                http = replace(made.snap.settings.http, public_url=base)
                made.turn(settings=replace(made.snap.settings, http=http))
                server.reload(made.snap.settings)
                assert await acknowledge(tab, made, base) == ["somebody (by link)", "ops-lead"]
                assert tab.complaints == []

    asyncio.run(main())


def test_the_lines_of_the_manual_work(tmp_path: Path) -> None:
    async def main() -> None:
        made = broken()
        async with serving(made) as (server, http), chromium() as tab:
            made.server = server
            await tab.call("Security.setIgnoreCertificateErrors", ignore=True)
            with nginx(tmp_path, documented(tmp_path, server.port), 1) as ((port,), _process):
                base = f"https://127.0.0.1:{port}"
                said = settings(tmp_path, base).http
                ours = replace(
                    made.snap.settings.http,
                    public_url=said.public_url,
                    user_header=said.user_header,
                    trusted_proxies=said.trusted_proxies,
                )
                made.turn(settings=replace(made.snap.settings, http=ours))
                server.reload(made.snap.settings)
                async with http.get(base, ssl=False) as answer:
                    assert (answer.status, answer.headers["Server"][:5]) == (401, "nginx")
                async with http.get(f"{base}/ping/wrong/nightly", ssl=False) as answer:
                    assert answer.headers["Content-Type"] == "application/json"
                async with http.get(f"{base}/status/none", ssl=False) as answer:
                    assert answer.status == 404
                await go(tab, f"https://jane:s3cret@127.0.0.1:{port}/")
                assert await acknowledge(tab, made, base) == ["jane (by link)", "jane (ops-lead)"]
                assert tab.complaints == []

    asyncio.run(main())
