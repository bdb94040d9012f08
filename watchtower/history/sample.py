"""A made-up history for the demo. It is marked as a sample, and the mark reaches every peer with it."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from contextlib import closing
from pathlib import Path
from random import Random
from typing import Final

from watchtower.core.history.spans import DAY_S
from watchtower.core.history.uptime import Status, sample_spans
from watchtower.core.model import Opinion
from watchtower.core.settings import Settings
from watchtower.history.database import HistoryFile, Known, Work
from watchtower.history.files import SpanFile
from watchtower.history.rollups import BUCKET_S, Bucket, Rollup
from watchtower.history.store import FILE

LATENCIES_S: Final = 2 * DAY_S
_PROBES_PER_BUCKET: Final = 3
_Troubles = Iterable[tuple[Status, float, float]]


def seed(
    settings: Settings,
    troubles: Mapping[str, _Troubles],
    latencies_ms: Mapping[str, float],
    from_wall: float,
    to_wall: float,
) -> None:
    """Write the history of a peer that has never run: uptime, and the latencies of the last two days."""
    listed = {name: list(some) for name, some in troubles.items()}
    with closing(SpanFile(settings)) as span_file:
        span_file.write_all(sample_spans(listed, from_wall, to_wall))
    work = Work()
    first = math.ceil(max(from_wall, to_wall - LATENCIES_S) / BUCKET_S) * BUCKET_S
    for number, (name, typical_ms) in enumerate(latencies_ms.items(), 1):
        random = Random(f"{settings.me} {name}")  # noqa: S311 - noise for a picture
        here_ms = typical_ms * random.uniform(0.8, 1.3)
        work.known.append(Known(number, name, ""))
        work.buckets += (
            Bucket(number, start, _rollup(start, here_ms, listed.get(name, ()), random))
            for start in range(first, int(to_wall), BUCKET_S)
        )
    with closing(HistoryFile(Path(settings.storage_path) / settings.me / FILE)) as file:
        file.write(work)


def _rollup(start: int, typical_ms: float, troubles: _Troubles, random: Random) -> Rollup:
    """Probes that follow the time of day, are slow while degraded and fail while down."""
    statuses = {status for status, since, until in troubles if since <= start < until}
    factor = (4 if Status.DEGRADED in statuses else 1) * (1 + math.sin(math.tau * start / DAY_S) / 6)
    rollup = Rollup()
    for _ in range(_PROBES_PER_BUCKET):
        opinion = Opinion.DOWN if Status.DOWN in statuses else Opinion.UP
        rollup.add(opinion, typical_ms * factor * random.lognormvariate(0, 0.12))
    return rollup
