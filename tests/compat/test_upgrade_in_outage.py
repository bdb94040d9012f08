"""An upgrade with all peers stopped, in the middle of outages for which the release has other rules.

Afterwards each outage ends, and no page stays open.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest
from compat.mixed import Mixed
from compat.release import RECORDED, Release
from support.cluster.processes import Target, wait_for
from support.sinks.http import HttpSink
from support.sinks.pager import Pager

pytestmark = pytest.mark.timeout(900)

RELEASE = Release(RECORDED / "80a10fd")
"""The last one in which an outage is no problem of its own."""
ROUTES = """
routes:
  - {match: {group: shop, severity: critical}, notify: [pager, chat]}
  - {match: {group: shop}, notify: chat}
  - {notify: hook}
"""
SITES = ("shop", "search")
POLL_S = 0.2


class Shop:
    """Two sites, the peers of the release that watch them, a chat and a pager."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path, *, full: bool) -> None:
        self.sites = {name: stack.enter_context(contextlib.closing(Target())) for name in SITES}
        for site in self.sites.values():
            site.document = {"disk": "ok"}
        self.chat, self.pager = stack.enter_context(HttpSink()), stack.enter_context(Pager())
        keys = "warn: json.disk == ok, group: shop, interval: 2s, timeout: 2s"
        cluster = Mixed(
            folder,
            RELEASE,
            old="abc",
            full=full,
            services="\n".join(f"{name}: {{url: {site.url}, {keys}}}" for name, site in self.sites.items()),
            notify=f"chat: json://127.0.0.1:{self.chat.port}/\npager: {self.pager.channel_url}",
            extra=ROUTES,
        )
        self.cluster = stack.enter_context(cluster)
        cluster.launch(*cluster.names)

    def told(self, name: str) -> list[str]:
        """The kinds of the chat's messages about a site, alone or in a digest."""
        kinds = []
        for body in (item.json for item in self.chat.received):
            members = body.get("members") or [{**(body["incident"] or {}), "kind": body["kind"]}]
            kinds += [member["kind"] for member in members if member.get("service") == name]
        return kinds

    def wait_told(self, name: str, kind: str) -> None:
        """Until the chat's latest message about the site is of that kind."""
        wait_for(lambda: self.told(name)[-1:] == [kind], 90, f"{name}: {kind}")

    def paged(self) -> list[str]:
        """The site of each open page."""
        return sorted(name for page in self.pager.open_pages() for name in SITES if f"] {name}" in page)

    def upgrade(self) -> None:
        """Stop all peers, and start today's code on their disks."""
        self.cluster.stop(timeout_s=60)
        for peer in self.cluster.names:
            self.cluster.install(peer)
        self.cluster.launch(*self.cluster.names)

    @contextlib.contextmanager
    def flapping(self, name: str) -> Iterator[None]:
        """The site changes its answer whenever a peer shows the status that belongs to it."""
        site, over = self.sites[name], threading.Event()

        def flap() -> None:
            while not over.wait(POLL_S):
                shown = next(filter(None, (self.cluster.verdict(peer, name) for peer in "abc")), "")
                site.status = {"up": 500, "down": 200}.get(shown, site.status)

        thread = threading.Thread(target=flap, daemon=True)
        thread.start()
        try:
            yield
        finally:
            over.set()
            thread.join()
            site.status = 200


@pytest.fixture
def shop(tmp_path: Path, full: bool) -> Iterator[Shop]:
    with contextlib.ExitStack() as stack:
        yield Shop(stack, tmp_path, full=full)


def test_an_upgrade_during_outages_that_began_in_a_warning(shop: Shop) -> None:
    """The outage of `search` ends before it, unannounced by that release, and that of `shop` after it."""
    for name, site in shop.sites.items():
        site.document = {"disk": "full"}
        shop.wait_told(name, "firing")
        site.status = 500
        shop.wait_told(name, "worsened")
        wait_for(lambda name=name: name in shop.paged(), 60, f"the page of {name}")

    shop.sites["search"].status = 200
    shop.cluster.wait_verdict("search", "degraded")
    assert shop.told("search") == shop.told("shop") == ["firing", "worsened"]
    assert shop.paged() == ["search", "shop"]

    shop.upgrade()
    shop.wait_told("search", "eased")
    wait_for(lambda: shop.paged() == ["shop"], 60, "only the outage that lasts has a page")
    shop.sites["shop"].status = 200
    shop.wait_told("shop", "eased")
    wait_for(lambda: not shop.pager.open_pages(), 60, "no page is open")

    for name, site in shop.sites.items():
        site.document = {"disk": "ok"}
        shop.wait_told(name, "resolved")
        assert shop.told(name) == ["firing", "worsened", "eased", "resolved"]
    shop.cluster.pass_checkpoint()
    assert shop.pager.open_pages() == []
    assert len(shop.pager.rings()) == len(SITES)


def test_an_upgrade_during_a_flapping_outage(shop: Shop) -> None:
    """The site keeps failing throughout the upgrade. No page rings again, and a webhook gets each outage."""
    with shop.flapping("shop"):
        shop.wait_told("shop", "flapping")
        wait_for(lambda: "FLAPPING" in "".join(shop.pager.open_pages()), 60, "the page about the flapping")
        shop.cluster.stop(timeout_s=60)
    site, before, rings = shop.sites["shop"], shop.told("shop"), shop.pager.rings()
    site.status = 500
    shop.upgrade()
    shop.cluster.wait_verdict("shop", "down")
    for status, kind in ((200, "resolved"), (500, "firing"), (200, "resolved")):
        assert shop.paged() == ["shop"]
        site.status = status
        shop.wait_told("shop", kind)

    wait_for(lambda: not shop.pager.open_pages(), 60, "no page is open")
    shop.cluster.pass_checkpoint()
    since = shop.told("shop")[len(before) :]
    assert since[-3:] == ["resolved", "firing", "resolved"]
    assert all(one != following for one, following in pairwise(since))
    assert shop.pager.rings() == rings
