"""Outages without a quorum whose alert has not been sent: those that wait, and those that ended meanwhile.

The ended ones go into a summary. Both are saved, as nobody else knows of them.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

from watchtower.core.status import Unsent

Period = tuple[float, float]
"""When an outage began, and when it was last seen, by the wall clock."""


class UnsentOutages:
    """`waiting` is by service and channel; `ended` by the channel of the summary, then by service."""

    def __init__(self, saved: Iterable[Unsent] = ()) -> None:
        self.waiting: dict[tuple[str, str], Period] = {}
        self.ended: dict[str, dict[str, Period]] = {}
        self.summary_boot: dict[str, float] = {}
        for one in saved:
            if one.has_ended:
                self.ended.setdefault(one.channel, {})[one.service] = one.since_wall, one.until_wall
            else:
                self.waiting[one.service, one.channel] = one.since_wall, one.until_wall
        self.doubted = set(self.ended)
        """The channels that may have got their summary just before a restart."""

    def __bool__(self) -> bool:
        return bool(self.waiting or self.ended)

    @property
    def saved(self) -> tuple[Unsent, ...]:
        """What a restart needs."""
        waiting = (Unsent(*pair, *period, has_ended=False) for pair, period in self.waiting.items())
        ended = (
            Unsent(service, channel, *period, has_ended=True)
            for channel, periods in self.ended.items()
            for service, period in periods.items()
        )
        return (*waiting, *ended)

    def end(self, service: str, channel: str, target: str) -> None:
        """Move the outage that waited for `channel` into the summary for `target`."""
        since_wall, until_wall = self.waiting.pop((service, channel))
        periods = self.ended.setdefault(target, {})
        earlier = periods.get(service, (math.inf, -math.inf))
        periods[service] = min(since_wall, earlier[0]), max(until_wall, earlier[1])

    def summarized(self, channel: str, periods: Mapping[str, Period], boot: float) -> None:
        """Forget what the accepted summary has listed, but not what has ended while it was sent."""
        self.summary_boot[channel] = boot
        self.doubted.discard(channel)
        left = {one: span for one, span in self.ended.pop(channel, {}).items() if periods.get(one) != span}
        self.ended |= {channel: left} if left else {}
