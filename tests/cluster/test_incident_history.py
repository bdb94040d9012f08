"""An outage with its notes outlasts noise, lost disks, new peer names, a new secret and a rescue."""

from __future__ import annotations

import json
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
from support.cluster.operating import Operated, new_secret
from support.cluster.processes import ADMIN_TOKEN, Target, wait_for
from support.sinks.http import HttpSink

from watchtower.cli.client import Peers
from watchtower.core.formatting import rfc3339

pytestmark = pytest.mark.timeout(300)
NOISE = 450
EXTRA = "prometheus: {}\nroutes: [{match: {severity: info}, notify: []}]\n"


def begin(cluster: Operated, *peers: str) -> None:
    """Write the files of a cluster of these peers, with a new secret."""
    (cluster.folder / "secret").write_text(new_secret())
    cluster.write(*peers)
    for peer in peers:
        cluster.file(peer).write_text(cluster.file(peer).read_text() + EXTRA)


def listed(cluster: Operated, peer: str, query: str) -> list[Any]:
    """All pages."""
    doc, found = {"next": ""}, list[Any]()
    while doc.get("next") is not None:
        doc = cluster.get(peer, f"/api/v1/incidents?limit=200&{query}&cursor={doc['next']}") or {}
        found += doc.get("incidents", [])
    return found


def outage_then_noise(cluster: Operated, target: Target) -> int:
    """The number of an outage that has left the ledger."""

    def delivered() -> list[str]:
        items = cluster.get("a", "/api/v1/notifications?stage=delivered")["notifications"]
        return [one["kind"] for one in items if one["service"] == "web"]

    target.status = 500
    wait_for(delivered, 30, "the alert")
    wait_for(lambda: cluster.get("a", "/api/v1/uptime/web")["outages"], 60, "the downtime")
    target.status = 200
    wait_for(lambda: "resolved" in delivered(), 30, "the recovery")
    alerts = [
        {"labels": {"alertname": "Throttled", "pod": f"p{n}", "severity": "info"}} for n in range(NOISE)
    ]
    cluster.act("a", "/api/v2/alerts", alerts)
    wait_for(lambda: len(listed(cluster, "a", "severity=info")) == NOISE, 30, "the noise")
    cluster.act("a", "/api/v2/alerts", [{**one, "endsAt": rfc3339(time.time())} for one in alerts])
    wait_for(lambda: not listed(cluster, "a", "severity=info&state=open"), 60, "its end")
    return int(listed(cluster, "a", "service=web")[0]["number"])


def test_the_past_stays(tmp_path: Path) -> None:
    """The backup is taken from a peer that keeps no history itself."""
    with HttpSink() as sink, closing(Target()) as target, ExitStack() as stack:
        cluster = Operated(tmp_path, url=target.url, sink_port=sink.port, names=tuple("abcxyz"))
        stack.callback(cluster.kill)
        begin(cluster, *"abc")
        cluster.start("a", "b")
        cluster.options = ["--no-history"]
        cluster.start("c")
        cluster.options = []
        cluster.wait_ready(*"abc")
        path = f"/api/v1/incidents/{outage_then_noise(cluster, target)}"
        wait_for(lambda: cluster.get("c", path).get("status_code") == 404, 10, "the ledger to drop it")
        cluster.act("b", f"{path}/notes", {"text": "rolled back"})

        def past(peer: str) -> list[Any]:
            outages = (cluster.get(peer, "/api/v1/uptime/web") or {}).get("outages", [])
            return [cluster.get(peer, path), listed(cluster, peer, "severity=info"), bool(outages)]

        before = wait_for(lambda: (seen := past("b")) == past("a") and seen, 30, "the same at both")
        assert before
        assert [note["text"] for note in before[0]["notes"]] == ["rolled back"]
        assert (len(before[0]["notifications"]), len(before[1]), before[2]) == (2, NOISE, True)
        file = tmp_path / "backup"
        file.write_bytes(
            Peers([f"http://127.0.0.1:{cluster.http['c']}"], ADMIN_TOKEN).get_bytes("/api/v1/cluster/backup")
        )
        cluster.kill()

        begin(cluster, *"xyz")
        cluster.must("cluster", "restore", str(file), "--yes", peer="x", name=True)
        cluster.start(*"xyz")
        cluster.wait_ready("x")
        saved = cluster.disk("y") / "y" / "history"
        wait_for(
            lambda: any(b"rolled back" in one.read_bytes() for one in saved.glob("*-wal")),
            30,
            "y has fetched it",
        )
        assert cluster.get("y", path)["status_code"] == 404, "y does not know yet who may read"
        cluster.must("cluster", "resize", "--yes", peer="x")
        wait_for(lambda: all(past(peer) == before for peer in "xyz"), 60, "the past at the new peers")
        assert (
            json.loads(cluster.must("cluster", "backup", str(file), "--force", "--json", peer="x"))[
                "history_gap"
            ]
            == ""
        )
        cluster.act("z", f"{path}/notes", {"text": "written just before the crash"})
        cluster.kill(*"zyx")

        cluster.must("cluster", "rescue", "--yes", peer="z", name=True)
        cluster.start("z")
        wait_for(lambda: past("z")[1:] == before[1:], 30, "the past at the survivor")
        assert len(cluster.get("z", path)["notes"]) == 2
        shown = cluster.must("incidents", "--severity", "critical", "--since", "yesterday", peer="z")
        assert ("web" in shown, "Throttled" in shown) == (True, False)
