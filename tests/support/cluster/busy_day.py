"""Real peers with every kind of problem at once, and a terminal to look at them."""

from __future__ import annotations

import contextlib
import os
import pty
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from support.cluster.processes import Cluster, Target, running, wait_for
from support.sinks.http import HttpSink

SERVICES = """
search: {url: '@well', interval: 2s, group: web}
shop: {url: '@failing', interval: 2s, group: web, needs: [cache], expect: ['status == 200', 'json.db == up']}
login: {url: '@failing', interval: 2s, group: web, needs: [cache]}
reports: {url: '@failing', interval: 2s, needs: [warehouse]}
warehouse: {url: '@refusing', interval: 2s}
payments: {url: '@failing', interval: 2s}
cache: {url: '@refusing', interval: 2s}
images: {url: '@well', interval: 2s}
"""
EXTRA = "prometheus: {}\nprobe: {after_boot: 0s}\nalerting: {timezone: Europe/Berlin}"


@contextlib.contextmanager
def busy_day(folder: Path) -> Iterator[Cluster]:
    """An outage with dependents, an alert, an acknowledgement, twenty silenced alerts and a maintenance."""
    with contextlib.ExitStack() as stack:
        well, failing, refusing = (stack.enter_context(contextlib.closing(Target())) for _ in range(3))
        sink = stack.enter_context(HttpSink())
        services = SERVICES.replace("@well", well.url).replace("@failing", failing.url)
        services = services.replace("@refusing", f"tcp://127.0.0.1:{refusing.port}")
        cluster = Cluster(
            folder, services=services, notify=f"chat: json://127.0.0.1:{sink.port}/", extra=EXTRA
        )
        stack.enter_context(running(cluster, timeout_s=90))
        for path, matcher, reason in (
            ("maintenance", "service=warehouse", "upgrade to PostgreSQL 18"),
            ("silences", 'alertname="HighLoad"', "batch import"),
        ):
            cluster.act("a", f"/api/v1/{path}", {"matchers": [matcher], "for": "2h", "reason": reason})
        refusing.close()
        cluster.wait_verdict("cache", "down", timeout_s=60)
        cluster.wait_verdict("warehouse", "down", timeout_s=60)
        failing.status = 502
        disk = {"alertname": "DiskFull", "severity": "critical", "instance": "db1"}
        load = ({"alertname": "HighLoad", "severity": "warning", "instance": f"web{n}"} for n in range(20))
        alerts = [{"labels": disk, "annotations": {"summary": "/var is 98 % full"}}]
        cluster.act("a", "/api/v2/alerts", [*alerts, *({"labels": one} for one in load)])
        wanted = Counter({"": 3, "silenced": 20, "suppressed": 2, "maintenance": 2})
        wait_for(lambda: _reasons(cluster) == wanted, 60, "all incidents")
        number = cluster.get("a", "/api/v1/services/payments")["incident"]
        cluster.act("a", f"/api/v1/incidents/{number}/ack", {"by": "Jane", "note": "calling the provider"})
        wait_for(lambda: cluster.status("a")["summary"]["acknowledged"], 30, "the acknowledgement")
        wait_for(lambda: _is_unanimous(cluster), 60, "the votes of the slowest peer")
        yield cluster


def _reasons(cluster: Cluster) -> Counter[str]:
    return Counter((one["withheld"] or {}).get("why", "") for one in cluster.status("a")["incidents"])


def _is_unanimous(cluster: Cluster) -> bool:
    services = cluster.status("a")["services"]
    return all(vote["opinion"] == one["verdict"] for one in services for vote in one["votes"])


def on_terminal(columns: int, *arguments: str) -> str:
    """What `watchtower ARGUMENTS` writes to a terminal of that width, with its colours."""
    ours, theirs = pty.openpty()
    environ = {"COLUMNS": str(columns), "TERM": "xterm", "LANG": "C.UTF-8"}
    written = b""
    with subprocess.Popen([sys.executable, "-m", "watchtower", *arguments], stdout=theirs, env=environ):
        os.close(theirs)
        with contextlib.suppress(OSError):  # how Linux reports the end
            while part := os.read(ours, 65_536):
                written += part
    os.close(ours)
    return written.decode().replace("\r\n", "\n")
