"""Three real peers and a real Redis: the scheduled audit, and live risk when the replica stops."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from support.cluster.processes import Cluster, running, wait_for
from support.servers.redis import redis
from support.sinks.http import HttpSink

from watchtower.audit.scheduled import CHECK_EVERY_S

pytestmark = pytest.mark.timeout(300)


def test_one_audit_and_the_risk_outlive_the_alerter(tmp_path: Path) -> None:
    """The next alerter sends no second audit, and says what the lost replica puts at risk."""
    with (
        HttpSink() as sink,
        redis() as primary,
        redis(None, f"replicaof 127.0.0.1 {primary.port}") as replica,
    ):
        wait_for(lambda: "state=online" in primary.admin("INFO replication"), 30, "the replica follows")
        services = (
            f"redis: {{url: 'redis://127.0.0.1:{primary.port}', interval: 2s, warn: replicas >= 1}}\n"
            f"login: {{url: 'tcp://127.0.0.1:{primary.port}', needs: redis}}"
        )
        notify = f"hook: json://127.0.0.1:{sink.port}/"
        cluster = Cluster(tmp_path, services=services, notify=notify, extra="audit: {notify: hook}")

        def bodies(start: str) -> list[dict[str, str]]:
            return [one.json for one in sink.received if one.json["title"].startswith(start)]

        def audits(peer: str) -> list[str]:
            doc = cluster.get(peer, "/api/v1/notifications") or {"notifications": []}
            return [one["stage"] for one in doc["notifications"] if one["kind"] == "audit"]

        with running(cluster):
            first = cluster.alerter()
            other = next(name for name in cluster.names if name != first)
            wait_for(lambda: audits(other) == ["delivered"], 60, "the first audit")
            assert "single point of failure" in bodies("[AUDIT]")[0]["message"]
            cluster.kill(first)
            wait_for(lambda: bodies(f"[DOWN] peer {first}"), 60, "another peer alerts")
            checked_at = time.monotonic() + CHECK_EVERY_S + 2
            replica.admin("SHUTDOWN NOSAVE")
            alerts = wait_for(lambda: bodies("[DEGRADED] redis"), 60, "the alert")
            assert alerts[0]["title"].endswith("minimum 1): one failure away from losing 1 service - test")
            exposed = wait_for(lambda: (cluster.get(other, "/api/v1/risk") or {}).get("services"), 30, "risk")
            assert exposed == ["redis", "login"]
            wait_for(lambda: time.monotonic() > checked_at, 30, "the new alerter has checked the schedule")
            assert len(bodies("[AUDIT]")) == 1
