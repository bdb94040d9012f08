"""The demo's made-up past, so that bars and percentages have something to show. It is marked as a sample."""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from watchtower.config.loader import load
from watchtower.core.history.spans import DAY_S
from watchtower.core.history.uptime import Status
from watchtower.history.sample import seed

DAYS: Final = 90
_LATENCY_MS: Final = {"shop": 82.0, "login": 42.0, "www": 1.0, "redis": 1.0, "database": 0.5, "api": 4.0}
_REDIS_OUTAGE: Final = {"redis": Status.DOWN, "login": Status.DOWN, "shop": Status.DEGRADED}
_EVENTS: Final = (
    # days ago, seconds, what it did to which services
    (78, 900, {"database": Status.DOWN, "shop": Status.DOWN}),
    (61, 2400, {"api": Status.DEGRADED}),
    (47, 780, _REDIS_OUTAGE),
    (33, 3600, {"database": Status.MAINTENANCE, "shop": Status.MAINTENANCE}),
    (26, 1500, {"www": Status.PARTIAL}),
    (19, 420, {"shop": Status.DOWN}),
    (12, 5400, {"nightly-backup": Status.DOWN}),
    (9, 180, {"api": Status.DOWN}),
    (5, 300, _REDIS_OUTAGE),
)


def write_sample(config: Path, environs: Mapping[str, Mapping[str, str]]) -> None:
    """Give each peer in `environs` the same history, which ends now. The peers must not be running."""
    now_wall = int(time.time())
    spans: dict[str, list[tuple[Status, float, float]]] = {}
    for days, duration_s, statuses in _EVENTS:
        start_wall = now_wall - days * (DAY_S + 2_500)  # not all at the same time of day
        for service, status in statuses.items():
            spans.setdefault(service, []).append((status, start_wall, start_wall + duration_s))
    for peer, environ in environs.items():
        settings = load(config, peer=peer, environ=environ)
        seed(settings, spans, _LATENCY_MS, now_wall - DAYS * DAY_S, now_wall)
