"""The pauses between two rounds of the report loop and of the evaluation loop."""

from __future__ import annotations

import asyncio
from typing import Final

from watchtower.clock import wait_event

GROUP_COMMIT_S: Final = 0.025
PAUSE_FACTOR: Final = 3.0
"""A loop pauses this many times as long as it worked, so the peer stays responsive in a large outage."""
PAUSE_S_MAX: Final = 0.25
"""The limit is low because an alert waits for such a pause at each of its votes and passes."""
REPORT_GAP_S_PER_ROW: Final = 1e-6
"""For each service and peer: 0.03 s with 10,000 services on three peers, 0.23 s with 25,000 on nine."""


def report_gap_s(services: int, peers: int) -> float:
    """The least pause after a report that had room for more votes.

    However few votes it has, each peer copies and compares tables that have a row for every service.
    """
    return min(REPORT_GAP_S_PER_ROW * services * peers, PAUSE_S_MAX)


def pause_after_s(worked_s: float, factor: float = PAUSE_FACTOR) -> float:
    """The pause that follows a round which took `worked_s`."""
    return max(GROUP_COMMIT_S, min(factor * worked_s, PAUSE_S_MAX))


async def debounce(event: asyncio.Event, timeout_s: float, pause_s: float) -> None:
    """Wait for `event` or the timeout, but at least `pause_s`, then clear the event."""
    loop = asyncio.get_running_loop()
    earliest = loop.time() + pause_s
    await wait_event(event, timeout_s)
    if (left_s := earliest - loop.time()) > 0:
        await asyncio.sleep(left_s)  # noqa: TID251 - at most forty passes and forty reports a second
    event.clear()
