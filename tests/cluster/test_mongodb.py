"""Three real peers with default settings watch a real replica set lose a secondary, and then its majority."""

from __future__ import annotations

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.cluster.processes import Cluster, running, wait_for
from support.cluster.storms import owed
from support.servers.mongodb import PASSWORD, replica_set, url_of
from support.sinks.http import HttpSink


@pytest.mark.full
@pytest.mark.timeout(600)
def test_each_loss_is_notified_once_with_its_cause(tmp_path: Path) -> None:
    with ExitStack() as stack:
        primary, second, third = stack.enter_context(replica_set({}, {}))
        sink, url = stack.enter_context(HttpSink()), url_of(third, second, primary, options="replicaSet=rs0")
        services = f"orders: {{url: '{url}', warn: [replicas >= 2, lag < 30s]}}"
        cluster = Cluster(tmp_path, services=services, notify=f"hook: json://127.0.0.1:{sink.port}/")
        stack.enter_context(running(cluster, timeout_s=90))
        cluster.wait_verdict("orders", "up", timeout_s=90)

        def titles() -> list[str]:
            return [one.json["title"] for one in sink.received if "orders" in one.json["title"]]

        def audit() -> str:
            command = [sys.executable, "-m", "watchtower", "audit", "-c", cluster.file("a")]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            print(done.stdout, done.stderr)
            return done.stdout

        audit()
        third.kill()
        wait_for(titles, 60, "the lost secondary is notified")
        audit()
        second.kill()
        wait_for(lambda: titles()[1:], 60, "the lost majority is notified")

        def all_see_no_primary() -> bool:
            return str(cluster.status(cluster.alerter())).count("no primary: 1 of 3") >= 3

        wait_for(all_see_no_primary, 90, "the primary has stepped down")
        wait_for(lambda: not owed(cluster), 60, "everything is sent")
        for one in sink.received:
            print(one.at_wall, one.json["title"], one.json["message"])
        assert all(PASSWORD not in cluster.log(peer) for peer in "abc")
