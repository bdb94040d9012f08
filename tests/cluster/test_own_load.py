"""A single real peer, whose vote is the verdict: lag counts only in the process that probes."""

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


@pytest.mark.parametrize("workers", [0, 1])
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
