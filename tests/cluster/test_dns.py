"""Three peers watch names and zones on Knot servers."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from support.cluster.processes import Cluster, running, wait_for
from support.servers.hierarchy import ADDRESSES, Hierarchy, zone
from support.sinks.http import HttpSink

SERVICES = """\
split: {dns: www.behind.test, servers: '${RESOLVER}'}
www: {dns: www.good.test, servers: authoritative, expect: [answers == 192.0.2.10]}
zone: {dns_zone: secure.test, warn: [signatures.expires > 7d, serial.lag < 10m]}"""


@pytest.mark.full
@pytest.mark.timeout(300)
def test_different_answers_and_a_dead_nameserver(tmp_path: Path) -> None:
    """The first is said while it lasts; the second is notified as a warning that names the server."""
    with Hierarchy(tmp_path).running() as world, HttpSink() as sink:
        cluster = Cluster(
            tmp_path,
            services=SERVICES,
            notify=f"hook: {sink.url.replace('http', 'json', 1)}",
            extra=f"dns: {{roots: '{world.root}'}}\ndefaults: {{interval: 2s}}",
        )
        for number, peer in enumerate(cluster.names, 1):
            cluster.environ[peer] = {"RESOLVER": f"{ADDRESSES[number]}:{world.port}"}

        def status() -> str:
            return json.dumps(cluster.status("a"))

        with running(cluster):
            said = "with different answers: 192.0.2.10 at a, b; 192.0.2.9 at c"
            wait_for(lambda: said in status(), 60, said, 0.3)
            with world.changed(ADDRESSES[3], "behind.test", zone("behind.test")):
                wait_for(lambda: "different answers" not in status(), 60, "the same answers", 0.3)
            cluster.wait_verdict("zone", "up", timeout_s=60)
            world.processes[ADDRESSES[2]].terminate()
            for service in ("www", "zone"):
                cluster.wait_verdict(service, "degraded", timeout_s=60)
            told = "1 of 3 nameservers fails: ns2."
            wait_for(lambda: any(told in str(item.body) for item in sink.received), 60, told)
