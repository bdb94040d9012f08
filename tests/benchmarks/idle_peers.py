"""The idle rows of the `speed` table: three peers without services, of both builds in the same minute."""

from __future__ import annotations

import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from benchmarks.figures import tree_cpu_s, tree_rss_mb, written_mb
from benchmarks.table import CURRENT, Build, Row, Run
from support.cluster.processes import Cluster, wait_for
from support.sinks.http import HttpSink

from watchtower.cluster.storage.journal import _MARK_PAYLOAD, JOURNAL

SETTLE_S = 10.0
SAMPLE_S = 60.0
"""Some work is done once a minute."""
DAY_S = 86_400
TAKEOVERS = 3
COMMIT_S = 0.1
# "No worse", within the noise of one run.
ROWS = (
    ("idle peer with its worker: CPU", "%", 1.05),
    ("idle peer: written a day", "MB", 1.05),
    ("idle peer: syncs of the journal a day", "", 1.05),
    ("idle peer with its worker: memory", "MB", 1.02),
    ("takeover from an alerter that is killed just after a renewal", "s", 1.02),
)


def rows(run: Run) -> Iterator[Row]:
    """What a peer costs while nothing happens, and how soon it takes over."""
    builds = [CURRENT, *filter(None, [run.baseline])]
    measure = partial(_measure, run, threading.Barrier(len(builds), timeout=3 * SAMPLE_S))
    with ThreadPoolExecutor() as threads:
        figures = list(threads.map(measure, builds))
    for (work, unit, times), new, *old in zip(ROWS, *figures, strict=True):
        yield Row(work, unit, old[0] if old else None, new, times=times)


def _measure(run: Run, together: threading.Barrier, build: Build) -> tuple[float, ...]:
    """The figures of ROWS."""
    with HttpSink() as sink:
        cluster = Cluster(run.new_folder(), services="{}", notify=f"hook: json://127.0.0.1:{sink.port}/")
        with build.running(cluster):
            together.wait()
            time.sleep(SETTLE_S)
            before = _counters(cluster)
            time.sleep(SAMPLE_S)
            cpu, mb, syncs = ((b - a) / SAMPLE_S for a, b in zip(before, _counters(cluster), strict=True))
            rss_mb = statistics.mean(tree_rss_mb(one.pid) for one in cluster.processes.values())
            takeover_s = statistics.median(_takeover_s(cluster) for _ in range(TAKEOVERS))
    return 100 * cpu, DAY_S * mb, DAY_S * syncs, rss_mb, takeover_s


def _counters(cluster: Cluster) -> list[float]:
    """CPU seconds, megabytes written and batches in the journal, as the mean of the peers."""
    each = [
        (tree_cpu_s(one.pid), written_mb(one.pid), _journal(cluster, peer).count(_MARK_PAYLOAD))
        for peer, one in cluster.processes.items()
    ]
    return [statistics.mean(column) for column in zip(*each, strict=True)]


def _journal(cluster: Cluster, peer: str) -> bytes:
    return (cluster.disk(peer) / peer / JOURNAL).read_bytes()


def _takeover_s(cluster: Cluster) -> float:
    """At any other moment it is shorter by the age of the renewal."""
    alerter = cluster.alerter()

    def renewals() -> int:
        return _journal(cluster, alerter).count(b'"type":"renew"')

    seen = renewals()
    wait_for(lambda: renewals() > seen + 1, 10, "two renewals", every_s=0.01)
    time.sleep(COMMIT_S)
    began = time.monotonic()
    cluster.kill(alerter)
    wait_for(
        lambda: any(cluster.is_true(peer, "/alerter") for peer in cluster.processes),
        10,
        "a takeover",
        every_s=0.02,
    )
    took_s = time.monotonic() - began
    cluster.start(alerter)
    cluster.wait_ready()
    return took_s
