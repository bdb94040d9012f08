"""What the uptime history costs one process: recording, reading and refilling, without the network."""

from __future__ import annotations

import argparse
import sys
import time
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

import msgspec
from msgspec.structs import replace
from support.web.world import BOOT, NOW, http_service, world

from watchtower.core.history.spans import DAY_S, Cursor, SpanRow, Spans
from watchtower.core.history.uptime import Status, Uptime, sample_spans
from watchtower.core.model import Instant, Level, Opinion
from watchtower.history.recording import Recorder
from watchtower.history.rollups import line_of, line_point
from watchtower.history.store import LINE_PROBES

SECONDS = 100


@contextmanager
def timed(what: str, times: int = 1) -> Iterator[None]:
    """Print the CPU time of the block as a row."""
    begun = time.process_time()
    yield
    sys.stdout.write(f"| {what} | {(time.process_time() - begun) * 1000 / times:.1f} ms |\n")


def recording(level: Level) -> None:
    """10,000 services that all have one status."""
    made = world(*(http_service(f"s{number}") for number in range(10_000)))
    for name in made.snap.settings.services:
        made.held_verdicts[name] = replace(made.held_verdicts[name], level=level)
    recorder = Recorder(Spans())
    tracemalloc.start()
    recorder.observe(made.snap)
    held_mb = tracemalloc.get_traced_memory()[0] / 1e6
    tracemalloc.stop()
    with timed(f"recording 10,000 services that are {level} ({held_mb:.1f} MB), each second", SECONDS):
        for second in range(SECONDS):
            recorder.observe(replace(made.snap, now=Instant(wall=NOW + second, boot=BOOT)))


def reading(outages: int) -> None:
    """1,000 services with that many outages each in 90 days. Nothing is cached."""
    random, first = Random(1), NOW - 90 * DAY_S  # noqa: S311 - the same in every run
    starts = {f"s{number}": [random.uniform(first, NOW) for _ in range(outages)] for number in range(1_000)}
    troubles = {name: [(Status.DOWN, at, at + 300) for at in some] for name, some in starts.items()}
    spans, line = sample_spans(troubles, first, NOW), line_point(Opinion.UP, 80) * LINE_PROBES
    uptime, about = Uptime(spans, NOW), f"1,000 services with {outages} outages each"
    with timed(f"{about}: recent bars, 30-day percentage, latency line"):
        _ = [(uptime.recent(name), uptime.window(name, 30 * DAY_S).percent, line_of(line)) for name in starts]
    with timed(f"{about}: 90 day bars"):
        _ = [uptime.days(name) for name in starts]
    with timed(f"{about}: refill, both sides"):
        wiped, cursor = Spans(), Cursor()
        while cursor.since != spans.version:
            rows, cursor = spans.page(cursor)
            wiped.merge(msgspec.json.decode(msgspec.json.encode(rows), type=list[SpanRow]))


def main(arguments: list[str]) -> int:
    """Print the table."""
    argparse.ArgumentParser(description=__doc__).parse_args(arguments)
    sys.stdout.write("| work | CPU |\n|---|---|\n")
    recording(Level.UP)
    recording(Level.DOWN)
    reading(3)
    reading(30)
    return 0
