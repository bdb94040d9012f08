"""A fault causes only a few elections, however long it lasts, and no peer keeps deposing leaders."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation.history import History
from simulation.replay import Replay

from watchtower.core.settings import LAN

FREE: Final = 6
EACH: Final = 2
STRIKES: Final = {"power-cut": 2, "rolling-restart": 6, "lossy": 8, "delay": 3, "slow-disk": 6}
"""Kinds that strike more than once."""
NO_LEADER: Final = ("size limit", "slow disks", "far apart")


def check(history: History, replay: Replay) -> Iterator[str]:
    """Report more terms than the faults explain."""
    strikes = sum(count * STRIKES.get(kind, 1) for kind, count in history.faults.items())
    # No leader lasts while its entries are lost, or while every response exceeds its fallback timeout.
    leaderless = {
        (one.since, min(one.until, history.healed_at)) for one in history.spells if one.what in NO_LEADER
    }
    allowed = (
        FREE + EACH * strikes + round(sum(until - since for since, until in leaderless) / LAN.raft_min_s)
    )
    if history.terms > allowed:
        yield f"the term is {history.terms} after {strikes} strikes, {allowed} are explained"
