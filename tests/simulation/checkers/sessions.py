"""Sessions: nothing that an earlier process of a peer proposed has an effect in a later one."""

from __future__ import annotations

from collections.abc import Iterator

from simulation.history import History
from simulation.replay import Replay


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every entry that took effect although its proposer's session had ended."""
    yield from replay.strangers
