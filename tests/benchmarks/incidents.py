"""Checks that a peer's memory does not grow with the number of incidents.

Three real peers on loopback use synthetic probes (failing_peer.py): services fail one after the other, and
users are notified of each. Prints the memory of each peer every 500 incidents: the minimum since the previous
row, as it rises and falls with Raft's log. The exit code is 1 if any has grown by more than GROWTH_MB_MAX
since the first thousand: by then the ledger has reached its limit.

    python -m tests.benchmarks incidents [--incidents 5000] [--services 100]
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.figures import rss_mb
from support.cluster.processes import Cluster, running, wait_for
from support.sinks.http import HttpSink

FAILING = ["-m", "benchmarks.failing_peer"]
EVERY = 500
SETTLED = 1_000
GROWTH_MB_MAX = 4.0


def newest(cluster: Cluster) -> int:
    """The number of incidents so far, or 0 if no peer responds."""
    answer = cluster.get("a", "/api/v1/incidents?limit=1", timeout_s=10.0) or {}
    return max((int(one["number"]) for one in answer.get("incidents", [])), default=0)


def least_until(cluster: Cluster, wanted: int) -> dict[str, float]:
    """The minimum memory of each peer until there have been this many incidents."""
    seen = [memory_of(cluster)]

    def is_there() -> bool:
        seen.append(memory_of(cluster))
        return newest(cluster) >= wanted

    wait_for(is_there, 3_600.0, f"{wanted} incidents", 1.0)
    return {peer: min(one[peer] for one in seen) for peer in cluster.names}


def memory_of(cluster: Cluster) -> dict[str, float]:
    """The memory use of each peer, in MB."""
    return {peer: rss_mb(process.pid) for peer, process in cluster.processes.items()}


def measure(folder: Path, incidents: int, services: int) -> bool:
    """Print a row for every EVERY incidents, and return whether memory stayed flat."""
    lines = "\n".join(
        f"s{n}: {{url: 'https://host{n}.example.test/', interval: 2s}}" for n in range(services)
    )
    rows: list[tuple[int, dict[str, float]]] = []
    with HttpSink() as sink:
        cluster = Cluster(
            folder,
            services=lines,
            notify=f"hook: {{url: 'json://127.0.0.1:{sink.port}/', rate: {{every: 0s, hour: 10000}}}}",
            extra="probe: {workers: 0}\nalerting: {flap: {high: 100%}}",
        )
        cluster.program = FAILING
        began = time.monotonic()
        with running(cluster, timeout_s=120.0):
            for wanted in range(EVERY, incidents + 1, EVERY):
                memory = least_until(cluster, wanted)
                rows.append((wanted, memory))
                shown = " | ".join(f"{mb:.1f}" for mb in memory.values())
                sys.stdout.write(f"| {wanted} | {time.monotonic() - began:.0f} s | {shown} |\n")
                sys.stdout.flush()
    first = next(memory for count, memory in rows if count >= min(SETTLED, incidents))
    return all(mb - first[peer] <= GROWTH_MB_MAX for peer, mb in rows[-1][1].items())


def main(arguments: list[str]) -> int:
    """Run the benchmark, and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.benchmarks incidents")
    parser.add_argument("--incidents", type=int, default=5_000)
    parser.add_argument("--services", type=int, default=100)
    options = parser.parse_args(arguments)
    sys.stdout.write("| incidents | after | RSS a, MB | b | c |\n|---|---|---|---|---|\n")
    with tempfile.TemporaryDirectory() as folder:
        is_level = measure(Path(folder), options.incidents, options.services)
    sys.stdout.write("level\n" if is_level else f"grown by more than {GROWTH_MB_MAX:.0f} MB\n")
    return 0 if is_level else 1
