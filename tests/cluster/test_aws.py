"""Three real peers watch a database in the stand-in for AWS."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from support.aws.account import stand_in
from support.cluster.processes import Cluster, running, wait_for
from support.sinks.http import HttpSink

SERVICES = "orders: {rds: orders, region: us-east-1, warn: replicas >= 1, interval: 2s, timeout: 2s}"


@pytest.mark.full
@pytest.mark.timeout(400)
def test_a_lost_standby_is_notified(tmp_path: Path) -> None:
    """While the database is still available; and so is its return."""
    with stand_in() as aws, HttpSink() as sink:
        rds = aws.client("rds")
        rds.create_db_instance(
            DBInstanceIdentifier="orders", DBInstanceClass="db.t4g.medium", Engine="postgres", MultiAZ=True
        )
        cluster = Cluster(tmp_path, services=SERVICES, notify=f"ops: json://127.0.0.1:{sink.port}/")
        cluster.environ = dict.fromkeys(cluster.names, aws.environ)

        def notified(text: str, *, is_multi_az: bool) -> None:
            rds.modify_db_instance(DBInstanceIdentifier="orders", MultiAZ=is_multi_az, ApplyImmediately=True)
            wait_for(
                lambda: any(text in json.dumps(one.json) for one in sink.received), what=text, timeout_s=90
            )

        with running(cluster, timeout_s=90):
            notified("[DEGRADED] orders (0 replicas, minimum 1)", is_multi_az=False)
            notified("[RECOVERED] orders", is_multi_az=True)
