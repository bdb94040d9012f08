"""The product raises no exceptions, and no process exits without a fault that explains it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation.history import History
from simulation.replay import Replay

ON_PURPOSE: Final = (
    "crashes",
    "loses",
    "dies beside",
    "is set up anew",
    "killed while writing",
    "ends with 0",
    "the run is over",
)
BY_THE_DISK: Final = ("No space left", "cannot be used")


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every problem recorded during the run, and every unexpected exit."""
    yield from history.problems
    for process in history.processes.values():
        if not any(phrase in process.how for phrase in (*ON_PURPOSE, *BY_THE_DISK)):
            yield f"{process.died:.2f} {process.id} ended by itself: {process.how or 'still running'}"
