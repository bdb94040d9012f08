"""Nothing that no fault explains: exceptions in the product, and processes that ended by themselves."""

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
    """Every problem noted while the run went on, and every end that nobody asked for."""
    yield from history.problems
    for process in history.processes.values():
        if not any(phrase in process.how for phrase in (*ON_PURPOSE, *BY_THE_DISK)):
            yield f"{process.died:.2f} {process.id} ended by itself: {process.how or 'still running'}"
