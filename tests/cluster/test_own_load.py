"""Real peers under their own load: lag counts only in the process that probes, and is no outage."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster.processes import FAULTY, Cluster, Target, running, wait_for
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(300)


@contextlib.contextmanager
def watching(folder: Path, *, workers: int) -> Iterator[tuple[Cluster, Target]]:
    """One timeout of `web` is an outage."""
    with contextlib.closing(Target()) as target, HttpSink() as sink:
        cluster = Cluster(
            folder,
            names=("a",),
            services=f"web: {{url: {target.url}, interval: 2s, timeout: 2s, confirm: {{failures: 1}}}}",
            notify=f"hook: json://127.0.0.1:{sink.port}/",
            extra=f"probe: {{workers: {workers}}}",
        )
        cluster.program = FAULTY
        with running(cluster):
            cluster.wait_verdict("web", "up")
            yield cluster, target


def has_incident(cluster: Cluster) -> bool:
    """Whether `web` has ever had one."""
    return any(one["service"] == "web" for one in cluster.get("a", "/api/v1/incidents")["incidents"])


def rest(seconds: float) -> None:
    """Let time pass."""
    until = time.monotonic() + seconds
    wait_for(lambda: time.monotonic() > until, seconds, "time to pass")


def test_timeouts_count_while_the_main_loop_keeps_lagging(tmp_path: Path) -> None:
    """The worker has measured them properly."""
    with watching(tmp_path, workers=1) as (cluster, target):

        def is_open_after_a_lag() -> bool:
            cluster.inject("a", "block 2.2")
            rest(3.0)
            assert "event loop" not in str(cluster.status("a"))
            return has_incident(cluster)

        target.hang()
        wait_for(is_open_after_a_lag, 20, "an incident")


@pytest.mark.parametrize("workers", [pytest.param(0, marks=pytest.mark.full), 1])
def test_a_host_that_stands_still_during_a_probe_reports_no_outage(tmp_path: Path, workers: int) -> None:
    """The probe's time is over when its process runs again, and the peer says that it was late."""
    with watching(tmp_path, workers=workers) as (cluster, target):
        peer = cluster.processes["a"].pid
        pids = [peer, *map(int, Path(f"/proc/{peer}/task/{peer}/children").read_text().split())]
        hits = target.hits
        target.hang()
        wait_for(lambda: target.hits > hits, 10, "a probe that waits", every_s=0.01)
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        target.close()
        target.open()
        rest(6.5)
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
        wait_for(lambda: " s late" in str(cluster.status("a")), 10, "the peer unhealthy")
        wait_for(lambda: target.hits > hits + 2, 10, "further probes")
        assert not has_incident(cluster)


def test_a_busy_peer_is_not_reported_down(tmp_path: Path) -> None:
    """Its loop stands still long enough for both others to vote down, and it reports in between."""
    with HttpSink() as sink:
        cluster = Cluster(tmp_path, services="{}", notify=f"hook: json://127.0.0.1:{sink.port}/")
        cluster.program = FAULTY
        with running(cluster):
            alerter = cluster.alerter()
            busy = next(name for name in cluster.names if name != alerter)

            def shown() -> str:
                return str(cluster.get(alerter, f"/api/v1/services/peer/{busy}"))

            def reported_at() -> str:
                peers = cluster.get(alerter, "/api/v1/peers")["peers"]
                return next(one["reported_at"] for one in peers if one["name"] == busy)

            def is_excused_in_a_lag() -> bool:
                # Right after a report, since a peer that is silent for 15 s is down in any case.
                before = reported_at()
                wait_for(lambda: reported_at() != before, 30, "a report")
                cluster.inject(busy, "block 10")
                rest(9.8)
                is_excused = "slow to answer" in shown()
                wait_for(lambda: "reports and answers" in shown(), 30, "its answers")
                return is_excused

            wait_for(is_excused_in_a_lag, 60, "two votes against it")
            incidents = cluster.get(alerter, "/api/v1/incidents")["incidents"]
            assert [one for one in incidents if one["level"] == "down"] == []
