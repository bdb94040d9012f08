"""When a channel sends Retry-After to one peer, all peers wait that long before retrying the message."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation.history import History
from simulation.replay import Replay

from watchtower.core.model import Outcome

POLL_S: Final = 1.5
"""A wrong clock shortens a wait by at most one polling interval."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every message that was retried before its Retry-After had passed."""
    for at, process, delivery_id, wait_s in history.asked:
        known = min(
            (
                one.at
                for one in replay.settles
                if (one.id, one.boot) == (delivery_id, process)
                and one.at >= at
                and one.outcome is Outcome.REJECTED
            ),
            default=float("inf"),
        )
        for let in history.lets:
            if let.delivery_id == delivery_id and known < let.at < at + wait_s - POLL_S:
                yield (
                    f"{let.at:.2f} {let.process} sends {delivery_id}, "
                    f"asked at {at:.2f} to wait {wait_s:.0f} s"
                )
