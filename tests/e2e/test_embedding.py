"""A status page in a frame of another site, and behind the nginx lines of the manual, in a real Chromium."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest
from support.cluster.processes import Cluster, running
from support.ports import free_ports
from support.servers.daemons import nginx
from support.web.chromium import chromium, chromium_path
from support.web.proxies import GUIDE, blocks, localized, with_locations

pytestmark = [pytest.mark.skipif(chromium_path() is None, reason="needs chromium"), pytest.mark.timeout(120)]

FRAME = """new Promise(done => document.body.replaceChildren(
    Object.assign(document.createElement('iframe'), {src: '%s', onload: () => done()})))"""


def test_only_listed_sites_can_frame_a_page(tmp_path: Path) -> None:
    listed, other, public, closed = free_ports(4)
    page = "title: Shop, services: {shop: Shop}"
    pages = f"customers: {{{page}, embed_origins: 'http://127.0.0.1:{listed}/'}}, staff: {{{page}}}"
    cluster = Cluster(
        tmp_path,
        services=f"shop: tcp://127.0.0.1:{closed}",
        notify="",
        extra=f"status_pages: {{{pages}}}",
        names=("a",),
    )
    cluster.command_version = 0  # its query knows no base path
    file, peer = cluster.file("a"), f"http://127.0.0.1:{cluster.http['a']}"
    file.write_text(file.read_text().replace("listen:", "base_path: /watch\n  listen:"))
    (location,) = blocks("nginx", GUIDE)
    plain, below_base = re.findall(r"[\w/]+\$uri", location)
    recipe = localized(
        with_locations(location.replace(plain, below_base, 1)), tmp_path, [cluster.http["a"]] * 3
    )
    servers = f"""{recipe.replace("{0} ssl", f"127.0.0.1:{public}")}
        server {{ listen {{0}}; listen 127.0.0.1:{listed}; listen 127.0.0.1:{other}; return 200 site; }}"""

    async def browse() -> None:
        async with chromium() as tab:
            for site, url, is_shown in (
                (listed, f"{peer}/watch/status/customers", True),
                (listed, f"http://127.0.0.1:{public}/", True),
                (other, f"{peer}/watch/status/customers", False),
                (listed, f"{peer}/watch/status/staff", False),
                (listed, f"{peer}/watch/", False),
                (listed, f"{peer}/watch/config/channel", False),
            ):
                await tab.open(f"http://127.0.0.1:{site}/")
                await tab.evaluate(FRAME % url)
                frames = (await tab.call("Page.getFrameTree"))["frameTree"].get("childFrames", [])
                assert ([one["frame"]["url"] for one in frames] == [url]) is is_shown, (site, url)

    with running(cluster), nginx(tmp_path, servers, 1):
        asyncio.run(browse())
