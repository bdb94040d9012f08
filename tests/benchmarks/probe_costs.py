"""The rows of the `speed` table on probes: CPU for each kind, memory, detection and takeover.

Both builds run at the same time, so that whatever else the machine does slows them alike.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from unittest.mock import patch

from benchmarks.figures import tree_cpu_s, tree_rss_mb
from benchmarks.probe_sides import PEER, counts, rest, summary
from benchmarks.probe_targets import KINDS, Targets
from benchmarks.prometheus import require
from benchmarks.table import CURRENT, Row, Run
from support.cluster.processes import PEERS, Cluster, Target, wait_for
from support.servers.postgres import PASSWORD, postgres
from support.servers.redis import redis
from support.servers.targets import Authority
from support.sinks.http import HttpSink

SERVICES = 1_000
INTERVAL_S = 10.0
OUTAGES = 8
DATABASES = 200
NO_WORSE = 1.05
"""Equal builds differ by this much in one run."""


def rows(run: Run) -> Iterator[Row]:
    """Measure the rows, which takes about four minutes."""
    require("nginx", "openssl")
    targets = Targets(run.new_folder())
    with targets.serving(), patch.dict(os.environ, SSL_CERT_FILE=str(targets.certificate)):
        for kind in KINDS:
            lines = [targets.line(kind, number, INTERVAL_S) for number in range(SERVICES)]
            cpu_ms, rss_mb = costs(run, partial(targets.count, kind), lines)
            work = f"CPU per {kind.upper()} probe, 1,000 services at 10 s"
            yield _row(work, "ms", cpu_ms)
            if kind == "http":
                yield _row("memory of that peer and its worker", "MB", rss_mb)
    yield _detection(run)
    yield _takeover(run)


def database_rows(run: Run) -> Iterator[Row]:
    """The CPU for a login to PostgreSQL and a ping of Redis, which takes about a minute."""

    def row(kind: str, keys: str, count: Callable[[], int]) -> Row:
        lines = [
            f"s{number}: {{{keys}, interval: {INTERVAL_S:g}s, timeout: 5s}}" for number in range(DATABASES)
        ]
        return _row(f"CPU per {kind} probe, {DATABASES} services at 10 s", "ms", costs(run, count, lines)[0])

    with postgres(Authority(run.new_folder()), settings="max_connections = 200\n") as database:
        sessions = "select sum(sessions) from pg_stat_database"
        keys = f"url: 'postgres://probe@127.0.0.1:{database.port}/postgres', password: {json.dumps(PASSWORD)}"
        yield row("PostgreSQL", keys, lambda: int(database.admin(sessions)))
    with redis() as cache:
        counter = re.compile(r"total_connections_received:(\d+)")
        keys = f"url: 'redis://127.0.0.1:{cache.port}'"
        yield row("Redis", keys, lambda: int(counter.findall(cache.admin("INFO stats"))[0]))


@contextlib.contextmanager
def _clusters(run: Run, lines: list[str], names: tuple[str, ...]) -> Iterator[dict[Cluster, HttpSink]]:
    """A cluster of each build that sees all services up, the old one first."""
    with contextlib.ExitStack() as stack:
        clusters = {}
        for build in filter(None, (run.baseline, CURRENT)):
            sink = stack.enter_context(HttpSink())
            notify = f"hook: json://127.0.0.1:{sink.port}/"
            cluster = Cluster(run.new_folder(), services="\n".join(lines) or "{}", notify=notify, names=names)
            clusters[stack.enter_context(build.running(cluster))] = sink
        wait_for(lambda: all(summary(one, PEER).get("up", 0) >= len(lines) for one in clusters), 30, "up", 1)
        yield clusters


def _row(work: str, unit: str, figures: list[float]) -> Row:
    return Row(work, unit, figures[0] if len(figures) > 1 else None, figures[-1], times=NO_WORSE)


def costs(
    run: Run, count: Callable[[], int], lines: list[str], intervals: int = 2
) -> tuple[list[float], list[float]]:
    """CPU milliseconds per probe, and megabytes, of a peer of each build. The target `count`s probes."""
    with _clusters(run, lines, (PEER,)) as clusters:
        pids = [one.processes[PEER].pid for one in clusters]
        rest(0.7 * INTERVAL_S)  # until first probes no longer displace regular ones
        before = {pid: tree_cpu_s(pid) for pid in pids}
        begun = count()
        rest(intervals * INTERVAL_S)
        probes = (count() - begun) / len(pids)
        cpu_ms = [1000 * (tree_cpu_s(pid) - before[pid]) / probes for pid in pids]
        rss_mb = [tree_rss_mb(pid) for pid in pids]
        left_out = [found["skipped"] + found["stale"] for found in (counts(one, PEER) for one in clusters)]
        assert not any(left_out), f"probes were left out, so the builds did unequal work: {left_out}"
    return cpu_ms, rss_mb


def _detection(run: Run) -> Row:
    """Both builds probe a service at the same moments, so each outage is a fair pair."""
    with contextlib.ExitStack() as stack:
        targets = [stack.enter_context(contextlib.closing(Target())) for _ in range(OUTAGES)]
        lines = [f"s{n}: {{url: {one.url}, interval: 2s, timeout: 1s}}" for n, one in enumerate(targets)]
        sinks = stack.enter_context(_clusters(run, lines, PEERS)).values()
        delays_s = zip(*(_outage(target, list(sinks)) for target in targets), strict=True)
        # Probes start in slots of 0.1 s, so finer differences are chance.
        means_s = [statistics.mean(one) for one in delays_s]
    old_s = means_s[0] if run.baseline else None
    return Row(
        "from a failure to its alert, three peers at 2 s", "s", old_s, means_s[-1], old_s and old_s + 0.1
    )


def _takeover(run: Run) -> Row:
    """The lease is renewed once a second, so the moment of each kill adds chance to the mean."""
    with _clusters(run, [], PEERS) as clusters, ThreadPoolExecutor() as threads:
        means_s = list(threads.map(_mean_takeover_s, clusters))
    old_s = means_s[0] if run.baseline else None
    return Row("from the death of the alerter to the next", "s", old_s, means_s[-1], old_s and old_s + 0.25)


def _mean_takeover_s(cluster: Cluster) -> float:
    total_s = 0.0
    for _ in range(OUTAGES):
        cluster.kill(lost := cluster.alerter())
        began_s = time.monotonic()
        cluster.alerter()
        total_s += time.monotonic() - began_s
        cluster.start(lost)
        cluster.wait_ready()
    return total_s / OUTAGES


def _outage(target: Target, sinks: list[HttpSink]) -> list[float]:
    before = [len(sink.received) for sink in sinks]
    delays_s: dict[int, float] = {}
    target.status, begun_s = 500, time.monotonic()

    def have_all_alerted() -> bool:
        for number, sink in enumerate(sinks):
            if len(sink.received) > before[number]:
                delays_s.setdefault(number, time.monotonic() - begun_s)
        return len(delays_s) == len(sinks)

    wait_for(have_all_alerted, 20, "the alerts", every_s=0.01)
    return [delays_s[number] for number in range(len(sinks))]
