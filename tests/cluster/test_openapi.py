"""schemathesis against three real peers: no internal error, and every answer is in openapi.json."""

from __future__ import annotations

import contextlib
import json
import logging
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster.processes import ADMIN_TOKEN, TESTS, Cluster, Target, running, wait_for
from support.sinks.http import HttpSink

log = logging.getLogger(__name__)
pytestmark = pytest.mark.timeout(900)

# 503 is a documented answer, so `not_a_server_error` is not among them; 500 is documented nowhere.
CHECKS = "status_code_conformance,content_type_conformance,response_schema_conformance"
STREAMS = "/events$"
DISRUPTIVE = "drain$|/transfer$|/resize$"
MAY_NEVER_SUCCEED = {"GET /leader", "GET /alerter", "GET /api/v1/health"}
"""Peer a need not have these roles, and the services of the test are down."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Peers with something behind every route, and its names in names.json."""
    with HttpSink() as sink, contextlib.closing(Target()) as target:
        target.status = 503
        services = (
            f"db: {{url: '{target.url}', interval: 2s}}\n"
            f"shop: {{url: '{target.url}', interval: 2s, needs: db, slo: 99.9% over 30d}}\n"
            "job: {heartbeat: 1h}"
        )
        pages = "status_pages: {customers: {title: Example, services: {shop: Checkout}}}\nprometheus: {}"
        pages += "\nrotations: {web: {people: hook, every: monday 09:00}}"
        made = Cluster(
            tmp_path, services=services, notify=f"hook: json://127.0.0.1:{sink.port}/", extra=pages
        )
        for file in map(made.file, made.names):
            file.write_text(file.read_text().replace("\nhttp:\n", "\nhttp:\n  route53: [shop]\n"))
        with running(made, timeout_s=60):
            (tmp_path / "names.json").write_text(json.dumps(_names(made)))
            yield made
            assert [peer for peer in made.names if "Traceback" in made.log(peer)] == []


def _names(cluster: Cluster) -> dict[str, dict[str, object]]:
    def first(path: str, field: str):
        return wait_for(lambda: (cluster.get("a", f"/api/v1/{path}") or {}).get(field), 60, field)

    def muted(kind: str) -> dict[str, object]:
        body = {"matchers": ["service=job"], "for": "1h"}
        return {"id": cluster.act("a", f"/api/v1/{kind}", body)["silence"]["id"]}

    def post() -> str:
        return cluster.act("a", "/api/v1/status-pages/customers/posts", {"text": "Slow."})["post"]["id"]

    def revision() -> int:
        cluster.act("a", "/api/v1/config/revisions", {"text": cluster.file("a").read_text()})
        return first("config/revisions", "in_force")

    def ended_run() -> str:
        cluster.act(
            "a",
            "/api/v1/chaos/runs",
            {"id": "1", "experiment": "break-channel", "target": "hook", "deadline_s": 60},
        )
        return cluster.act("a", "/api/v1/chaos/runs/1", {"rev": 1, "outcome": "aborted", "restored": "yes"})[
            "id"
        ]

    return {
        "/": {
            "name": "shop",
            "number": first("services/shop", "incident"),
            "matchers": [["service=job"]],
            "for": "1h",
            "page": "customers",
        },
        "/ping/": {
            "name": "job",
            "ping_key": "ping-me-0123456789abcdef",
            "signal": ["0", "1", "start", "log"],
        },
        "/notifications/": {"id": first("notifications", "notifications")[0]["id"]},
        "/badge/": {"kind": ["status", "uptime", "latency"]},
        "/posts": {"id": post()},
        "/swaps": {
            "id": cluster.act("a", "/api/v1/oncall/web/swaps", {"person": "hook"})["id"],
            "rotation": "web",
            "person": "hook",
        },
        "/chaos/builtin/": {"experiment": "kill-peer"},
        "/chaos/runs/": {"id": ended_run()},
        "/config/revisions/": {"number": revision()},
        "/config/services/": {"name": "db"},  # shop needs it, so no request can remove it
        "/silences/": muted("silences"),
        "/silence/": muted("silences"),
        "/maintenance/": muted("maintenance"),
    }


def _run(cluster: Cluster, *options: str, token: str = ADMIN_TOKEN) -> set[str]:
    """Run schemathesis against peer a. Returns the operations that never succeeded."""
    url, statuses = f"http://127.0.0.1:{cluster.http['a']}/openapi.json", cluster.folder / "statuses.txt"
    statuses.write_text("")
    command = [sys.executable, "-m", "schemathesis.cli", "run", url, f"--checks={CHECKS}", *options]
    command += ["--suppress-health-check=all", "--request-timeout=60", "--max-redirects=0"]
    command += [f"--header=Authorization: Bearer {token}"] if token else []
    environ = {**os.environ, "SCHEMATHESIS_HOOKS": str(TESTS / "support/web/schemathesis_hooks.py")}
    done = subprocess.run(
        command, cwd=cluster.folder, env=environ, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    rows = [line.split(" ", 1) for line in statuses.read_text().splitlines()]
    tried, counts = {operation for _, operation in rows}, Counter(status for status, _ in rows)
    failed = tried - {operation for status, operation in rows if status < "300"}
    log.info("%d requests to %d operations: %s; no success: %s", len(rows), len(tried), counts, failed)
    assert rows
    assert "500" not in counts
    return failed


def test_every_operation_answers_as_documented(cluster: Cluster) -> None:
    """A few requests for each, the same in every run."""
    few = ("--phases=examples,fuzzing", "--max-examples=3", "--mode=positive", "--generation-deterministic")
    failed = _run(cluster, *few, f"--exclude-path-regex={STREAMS}|{DISRUPTIVE}")
    assert not failed & {
        "GET /api/v1/status",
        "GET /api/v1/config",
        "GET /api/v1/config/revisions/{number}",
        "GET /api/v1/services/{name}",
        "GET /api/v1/incidents/{number}",
    }


@pytest.mark.full
def test_no_request_gets_an_undocumented_answer(cluster: Cluster) -> None:
    """Valid and invalid requests; then without a token, the disruptive ones, and without a majority."""
    many, few = (
        ("--phases=examples,coverage,fuzzing", "--max-examples=50"),
        ("--phases=fuzzing", "--max-examples=5"),
    )
    failed = _run(cluster, *many, f"--exclude-path-regex={STREAMS}|{DISRUPTIVE}")
    assert {one for one in failed if one.startswith("GET ")} <= MAY_NEVER_SUCCEED
    _run(cluster, *few, f"--exclude-path-regex={STREAMS}", token="")
    _run(cluster, *many, f"--include-path-regex={DISRUPTIVE}")
    cluster.kill("b", "c")
    wait_for(lambda: not cluster.is_true("a", "/quorum"), 60, "the quorum is lost")
    _run(cluster, *few, f"--exclude-path-regex={STREAMS}")
