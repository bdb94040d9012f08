"""Outages without a quorum whose alert has not been sent: those that wait, and those that ended meanwhile.

The ended ones go into a summary. Both are saved, as nobody else knows of them.
"""

from __future__ import annotations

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
        self.doubted = {one.service for one in self.saved}
        """Those that the process before a restart, another peer or the majority may have reported."""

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

    def end(self, service: str, channel: str, target: str, *, is_doubted: bool) -> None:
        """Move the outage that waited for `channel` into the summary for `target`."""
        self.doubted |= {service} if is_doubted else set()
        self._add(target, service, self.waiting.pop((service, channel)))

    def redirect(self, channel: str, target: str) -> None:
        """Move the summary for `channel` to `target`; with "" it is dropped."""
        for service, period in self.ended.pop(channel).items():
            if target:
                self._add(target, service, period)

    def _add(self, channel: str, service: str, period: Period) -> None:
        periods = self.ended.setdefault(channel, {})
        since_wall, until_wall = periods.get(service, period)
        periods[service] = min(since_wall, period[0]), max(until_wall, period[1])

    def summarized(self, channel: str, periods: Mapping[str, Period], boot: float) -> None:
        """Forget what the accepted summary has listed, but not what has ended while it was sent."""
        self.summary_boot[channel] = boot
        left = {one: span for one, span in self.ended.pop(channel, {}).items() if periods.get(one) != span}
        self.ended |= {channel: left} if left else {}
        self.doubted &= {one.service for one in self.saved}
