"""A recovery is notified in time once enough peers can see it.

Without a resolution, users mistake the next outage of a service for the old one. Only seconds with a majority
count; silence.py checks what is sent without one.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby
from typing import Final

from simulation.history import History
from simulation.replay import Replay

ALLOWED_S: Final = 60
"""A service that was healthy and failed again in this time may have been down all the time."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every service whose resolution is overdue."""
    seconds = sorted(history.unended, key=lambda one: (one.service, one.at))
    changes = {(service, at) for at, service, _ in history.truth}
    changes |= {(service, ended) for _, service, _, ended in history.misled}
    for name, believed in groupby(seconds, lambda one: one.service):
        changed = [at for service, at in changes if service == name]
        undelivered, since = 0, 0.0
        for second in believed:
            latest = max(at for at in changed if at <= second.at)
            undelivered, since = (undelivered if latest == since else 0), latest
            may_wait = second.reason or history.awaits_its_sender(name, second.at)
            undelivered += bool(second.notifiers) and not may_wait
            if undelivered > ALLOWED_S + history.pause_s and not history.is_forgotten(name, second.at):
                yield f"{name} is well since {since:.0f}, and at {second.at:.0f} users think it is down"
                break
