"""Experiments: one at a time, and none is left open and unreported when its runner is gone."""

from __future__ import annotations

from collections.abc import Iterator

from simulation.history import History
from simulation.replay import Replay

from watchtower.core.records.chaos import RESTORE_PREFIX


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every run that began beside another, or is neither restored nor alerted at the end."""
    yield from replay.overlapping_runs
    for peer, state in history.finals.items():
        for run in state.runs or ():
            # It waits for minutes for services that are down, and those are alerted themselves.
            is_awaited = any(map(state.open_incident, run.services))
            if run.is_active and not is_awaited and not state.open_incident(RESTORE_PREFIX + run.experiment):
                yield f"{peer} ends with run {run.id} {run.outcome}, restored: {run.restored}"
