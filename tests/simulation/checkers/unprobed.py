"""Up means that a probe succeeded."""

from __future__ import annotations

import math
from collections.abc import Iterator

from simulation.history import History
from simulation.replay import Replay


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every service that a peer showed as up before any probe of it had succeeded."""
    for name, at in history.first_up.items():
        if at < history.first_success.get(name, math.inf):
            yield f"{at:.2f} {name} is shown as up, but no probe of it has succeeded"
