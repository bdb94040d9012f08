"""How long a real peer takes to check a large map against 90 days, and whether alerts wait for that."""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import msgspec
from support.cluster.processes import Cluster, Target, running, wait_for
from support.core.outage_histories import score, simulated, store
from support.sinks.http import HttpSink

from watchtower.core.dependencies.inferred import Inferences

CAUSES = 200
ROUNDS = 5
CHECK_MAX_S = 10.0
LATER_MAX_S = 0.5


def alert_delay_s(canary: Target, sink: HttpSink) -> float:
    """Fail just after a probe, so that each delay includes one whole interval, and recover."""
    hits, sent = canary.hits, len(sink.log.items)
    wait_for(lambda: canary.hits > hits, 60, "a probe", 0.01)
    canary.close()
    started = time.monotonic()
    wait_for(lambda: sink.log.items[sent:], 60, "the alert", 0.01)
    delay_s = time.monotonic() - started
    canary.open()
    wait_for(lambda: sink.log.items[sent + 1 :], 60, "the recovery")
    return delay_s


def check(cluster: Cluster) -> tuple[float, Inferences]:
    started = time.monotonic()
    found = msgspec.convert(cluster.get("a", "/api/v1/inferences", timeout_s=120), Inferences)
    return time.monotonic() - started, found


def main(arguments: list[str]) -> int:
    """Print the table. The peer is restarted for each round, because it keeps its result."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--services", type=int, default=25_000)
    names = [f"s{number}" for number in range(parser.parse_args(arguments).services - 1)]
    spans, planted = simulated(names, 1, causes=CAUSES, now=int(time.time()))
    rounds = []
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(Target()) as target,
        closing(Target()) as canary,
        HttpSink() as sink,
        ThreadPoolExecutor(1) as thread,
    ):
        lines = [f"{name}: {{url: 'tcp://127.0.0.1:{target.port}', interval: 60s}}" for name in names]
        cluster = Cluster(
            Path(folder),
            services="\n".join([*lines, f"canary: {{url: '{canary.url}', interval: 1s}}"]),
            notify=f"hook: json://127.0.0.1:{sink.port}/",
            extra="alerting: {flap: {high: 100%}}",
            names=("a",),
        )
        store(spans, cluster)
        for _ in range(ROUNDS):
            with running(cluster, timeout_s=180):
                alert_delay_s(canary, sink)  # the first one includes the start
                usual_s = alert_delay_s(canary, sink)
                checking = thread.submit(check, cluster)
                during_s = alert_delay_s(canary, sink)
                check_s, found = checking.result()
                rounds.append((check_s, usual_s, during_s))
                cluster.stop()
    check_s, usual_s, during_s = map(statistics.median, zip(*rounds, strict=True))
    whole, wrong = score(found.inferences, planted)
    sys.stdout.write(
        f"| the check, median of {ROUNDS} | {check_s:.1f} s |\n"
        f"| causes found, wrong inferences | {whole} of {CAUSES}, {len(wrong)} |\n"
        f"| alert before and during it | {usual_s:.2f} s, {during_s:.2f} s ({during_s / usual_s:.2f} x) |\n"
    )
    return int(
        check_s > CHECK_MAX_S or during_s > usual_s + LATER_MAX_S or whole < 0.95 * CAUSES or bool(wrong)
    )
