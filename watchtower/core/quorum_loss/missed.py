"""Outages that occurred without a majority and whose alert has not been sent.

An outage that ends before its alert is sent goes into a summary. All are saved to disk, because no other peer
knows of them.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping

from watchtower.core.status import Unsent

Period = tuple[float, float]
"""When an outage began, and when it was last seen, by the wall clock."""


class MissedOutages:
    """The unsent outages: ongoing ones by service and channel, ended ones by their summary's channel."""

    def __init__(self, saved: Iterable[Unsent] = ()) -> None:
        self._waiting: dict[tuple[str, str], Period] = {}
        self._ended: dict[str, dict[str, Period]] = {}
        self._summary_boot: dict[str, float] = {}
        for outage in saved:
            if outage.has_ended:
                self._ended.setdefault(outage.channel, {})[outage.service] = (
                    outage.since_wall,
                    outage.until_wall,
                )
            else:
                self._waiting[outage.service, outage.channel] = outage.since_wall, outage.until_wall
        self._restored = {outage.service for outage in self.saved}
        """The services of the outages that an earlier process has saved."""

    def __bool__(self) -> bool:
        return bool(self._waiting or self._ended)

    @property
    def saved(self) -> tuple[Unsent, ...]:
        """The outages to save for a restart."""
        waiting = (Unsent(*pair, *period, has_ended=False) for pair, period in self._waiting.items())
        ended = (
            Unsent(service, channel, *period, has_ended=True)
            for channel, periods in self._ended.items()
            for service, period in periods.items()
        )
        return (*waiting, *ended)

    @property
    def waiting(self) -> tuple[tuple[str, str], ...]:
        """The service and channel of each outage that is waiting for its alert."""
        return tuple(self._waiting)

    @property
    def channels(self) -> tuple[str, ...]:
        """The channels for which there is a summary."""
        return tuple(self._ended)

    def wait(self, service: str, channel: str, period: Period) -> None:
        """Record an outage whose alert is due on `channel`, unless it is already waiting."""
        self._waiting.setdefault((service, channel), period)

    def prolong(self, service: str, channel: str, until_wall: float) -> None:
        """Record that a waiting outage has been seen again."""
        self._waiting[service, channel] = self._waiting[service, channel][0], until_wall

    def forget(self, service: str, channel: str) -> None:
        """Drop a waiting outage that needs no summary."""
        del self._waiting[service, channel]

    def end(self, service: str, channel: str, target: str) -> None:
        """Move the outage that waited for `channel` into the summary for `target`."""
        self._add(target, service, self._waiting.pop((service, channel)))

    def redirect(self, channel: str, target: str) -> None:
        """Move the summary for `channel` to `target`; with "" it is dropped."""
        for service, period in self._ended.pop(channel).items():
            if target:
                self._add(target, service, period)

    def _add(self, channel: str, service: str, period: Period) -> None:
        periods = self._ended.setdefault(channel, {})
        since_wall, until_wall = periods.get(service, period)
        periods[service] = min(since_wall, period[0]), max(until_wall, period[1])

    def summaries(self, boot: float, every_s: float) -> Iterator[tuple[str, dict[str, Period]]]:
        """The summaries that are due: the channel, and its outages."""
        for channel, periods in self._ended.items():
            # A new process must probe before it can say what fails again.
            if not self._restored.isdisjoint(periods):
                self._summary_boot.setdefault(channel, boot)
            if boot - self._summary_boot.get(channel, -math.inf) >= every_s:
                yield channel, dict(periods)

    def forget_summarized(self, channel: str, periods: Mapping[str, Period], boot: float) -> None:
        """Forget the outages that an accepted summary listed. Keep those that ended while it was sent."""
        self._summary_boot[channel] = boot
        left = {
            subject: span
            for subject, span in self._ended.pop(channel, {}).items()
            if periods.get(subject) != span
        }
        self._ended |= {channel: left} if left else {}
        self._restored &= {outage.service for outage in self.saved}
