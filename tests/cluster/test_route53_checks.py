"""`/route53/{service}/failed` on three real peers, while they die and come back."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.cluster.processes import Cluster, Target, running, wait_for
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(400)

PATH = "/route53/primary/failed"


@pytest.mark.parametrize("loses_majority", [pytest.param(False, marks=pytest.mark.full), True])
def test_only_a_majority_says_failed(tmp_path: Path, loses_majority: bool) -> None:
    """The answer holds while the alerter dies, ends without a majority, and returns with one."""
    primary = Target()
    with HttpSink() as sink:
        services = f"primary: {{url: {primary.url}, interval: 2s, timeout: 1s}}"
        cluster = Cluster(tmp_path, services=services, notify=f"hook: json://127.0.0.1:{sink.port}/")
        for file in map(cluster.file, cluster.names):
            file.write_text(file.read_text().replace("\nhttp:\n", "\nhttp:\n  route53: [primary]\n"))

        def failed() -> set[bool]:
            return {cluster.is_true(peer, PATH) for peer in cluster.processes}

        def has_new_alerter() -> bool:
            assert failed() == {True}
            return any(cluster.is_true(peer, "/alerter") for peer in cluster.processes)

        with running(cluster):
            cluster.wait_verdict("primary", "up")
            assert failed() == {False}
            primary.status = 503
            wait_for(lambda: failed() == {True}, 60, "all peers say failed")

            cluster.kill(cluster.alerter())
            wait_for(has_new_alerter, 60, "another alerter")

            if loses_majority:
                second, last = cluster.processes
                cluster.kill(second)
                wait_for(lambda: failed() == {False}, 60, "a single peer does not know")
                assert cluster.get(last, PATH) == {"status_code": 503, "body": "watchtower:unknown\n"}

                cluster.start(second)
                wait_for(lambda: failed() == {True}, 60, "the majority is back")

            primary.status = 200
            wait_for(lambda: failed() == {False}, 60, "the primary has recovered")
    primary.close()
