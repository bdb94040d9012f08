"""Three real peers with default settings watch a real replica set of three lose its members."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.cluster.processes import Cluster, Target, running, wait_for
from support.cluster.storms import owed
from support.servers.mongodb import PASSWORD, replica_set, url_of
from support.sinks.http import HttpSink

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]


class Site:
    """The set, a shop that needs it, and the peers. The URL names the primary last."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.members = stack.enter_context(replica_set({}, {}))
        self._sink, shop = stack.enter_context(HttpSink()), Target()
        stack.callback(shop.close)
        url = url_of(*reversed(self.members), options="replicaSet=rs0")
        services = (
            f"orders: {{url: '{url}', warn: [replicas >= 1, lag < 30s]}}\n"
            f"shop: {{url: '{shop.url}', needs: [orders]}}"
        )
        self.cluster = Cluster(folder, services=services, notify=f"hook: json://127.0.0.1:{self._sink.port}/")
        stack.enter_context(running(self.cluster, timeout_s=90))
        self.cluster.wait_verdict("orders", "up", timeout_s=90)

    def messages(self) -> list[str]:
        sent = (one.json for one in self._sink.received)
        return [f"{one['title']}\n{one['message']}" for one in sent if "orders" in one["title"]]

    def is_single_point_of_failure(self) -> bool:
        command = [sys.executable, "-m", "watchtower", "audit", "--probe", "--config", self.cluster.file("a")]
        folder = str(self.cluster.file("a").parent)
        environ = {"HOME": folder, "WT_HTTP": "127.0.0.1:1", "WT_DISK": folder}
        report = subprocess.run(command, capture_output=True, text=True, check=False, env=environ)
        assert "Checklist" in report.stdout, report.stderr
        return "orders: single-point-of-failure" in report.stdout

    def settle(self, reason: str) -> None:
        """Wait until every peer gives a reason that matches, and everything is sent."""
        cluster = self.cluster
        wait_for(lambda: len(re.findall(reason, str(cluster.status(cluster.alerter())))) >= 3, 90, reason)
        wait_for(lambda: not owed(cluster), 60, "everything is sent")


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


def test_a_lost_secondary_and_a_lost_majority_are_notified_once_each(site: Site) -> None:
    _, second, third = site.members
    assert not site.is_single_point_of_failure()
    third.kill()
    wait_for(site.messages, 60, "the lost secondary is notified")
    assert site.is_single_point_of_failure()
    second.kill()
    wait_for(lambda: site.messages()[1:], 60, "the lost majority is notified")
    # A vote keeps its first reason, which depends on whether the primary has stepped down by then.
    site.settle("no primary: 1 of 3 members|the primary has lost its majority")

    degraded, down = site.messages()
    assert degraded.startswith("[DEGRADED] orders (0 replicas, minimum 1): one failure away")
    assert f"{third.address} is unreachable; too few voters are left" in degraded
    assert down.startswith("[WORSE] orders now DOWN")
    assert all(cause in down for cause in ("majority", second.address, third.address))
    assert not any(PASSWORD in text for text in (degraded, down, *map(site.cluster.log, "abc")))


def test_a_failover_is_no_outage(site: Site) -> None:
    primary = site.members[0]
    primary.kill()
    wait_for(site.messages, 90, "the lost member is notified")
    site.settle(f"{primary.address} is unreachable")
    (message,) = site.messages()
    assert message.startswith("[DEGRADED] orders (0 replicas, minimum 1)")
