"""Services that fail at the same moment, on three real peers with default timers. `-s` prints the times."""

from __future__ import annotations

import contextlib
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster.processes import Cluster, Target, running, wait_for
from support.sinks.http import HttpSink
from support.sinks.pager import Pager

pytestmark = pytest.mark.timeout(400)

FULL = pytest.mark.full
ROUTES = "routes: [{match: {service: 'peer/*'}, notify: hook}, {notify: [pager, hook]}]"
SLOWER_S = 3.0
"""How much later than a webhook, which never waits, a busy machine may reach the pager."""


class Estate:
    """Many sites on one host, a shop on another, three peers, a pager and a webhook."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path, count: int, keys: str = "") -> None:
        self.host, self.shop = (stack.enter_context(contextlib.closing(Target())) for _ in range(2))
        self.pager, self.hook = stack.enter_context(Pager()), stack.enter_context(HttpSink())
        self.names = {f"site{number}" for number in range(count)}
        services = [f"{name}: {{url: '{self.host.url}?{name}', {keys}}}" for name in sorted(self.names)]
        self.cluster = Cluster(
            folder,
            services="\n".join((*services, f"shop: {self.shop.url}")),
            notify=f"pager: {self.pager.channel_url}\nhook: json://127.0.0.1:{self.hook.port}/",
            extra=ROUTES,
        )
        stack.enter_context(running(self.cluster, timeout_s=90))
        wait_for(self._is_well, 60, "every peer has probed every service", every_s=1.0)

    def _is_well(self) -> bool:
        summary = self.cluster.get("a", "/api/v1/status")["summary"]
        return summary["up"] == summary["services"]

    def paged(self) -> int:
        """How many alerts the pages have counted."""
        counts = (re.match(r"\[DIGEST\] (\d+) alerts", subject) for subject in self.pager.rings())
        return sum(int(count[1]) if count else 1 for count in counts)

    def first_wall(self, sink: HttpSink, word: str) -> float:
        """When the sink was first told of such a service; 0.0 if it was not."""
        return next((item.at_wall for item in sink.received if word in item.body), 0.0)


@pytest.fixture
def stack() -> Iterator[contextlib.ExitStack]:
    with contextlib.ExitStack() as opened:
        yield opened


@pytest.mark.parametrize("how", ["refuse", pytest.param("hang", marks=FULL)])
@pytest.mark.parametrize("count", [12, *(pytest.param(count, marks=FULL) for count in (2, 40, 500))])
def test_they_open_three_pages_at_most(
    stack: contextlib.ExitStack, tmp_path: Path, count: int, how: str
) -> None:
    estate = Estate(stack, tmp_path, count)
    began_wall = time.time()
    (estate.host.close if how == "refuse" else estate.host.hang)()
    wait_for(lambda: estate.paged() >= count, 90, "pages for all sites")
    times = [f"{item.at_wall - began_wall:.1f} s" for item in estate.pager.received]
    sys.stdout.write(f"\n{count} {how}: {len(times)} pages, after {', '.join(times)}\n")
    assert len(estate.pager.rings()) <= 3
    assert estate.first_wall(estate.pager, "site") < estate.first_wall(estate.hook, "site") + SLOWER_S

    estate.host.open()
    wait_for(lambda: not estate.pager.open_pages(), 90, "all pages are closed")
    assert estate.paged() == count


@FULL
def test_an_outage_during_a_storm_of_warnings_is_not_delayed(
    stack: contextlib.ExitStack, tmp_path: Path
) -> None:
    estate = Estate(stack, tmp_path, 500, "warn: status == 200")
    estate.host.status = 202
    wait_for(estate.pager.rings, 60, "the first warning")
    began_wall = time.time()
    estate.shop.close()
    paged_wall = wait_for(lambda: estate.first_wall(estate.pager, "[DOWN] shop"), 60, "the page of the shop")
    sys.stdout.write(f"\nthe outage was paged after {paged_wall - began_wall:.1f} s\n")
    assert paged_wall < wait_for(lambda: estate.first_wall(estate.hook, "shop"), 60, "its webhook") + SLOWER_S
