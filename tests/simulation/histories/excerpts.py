"""Cuts a played history into excerpts that are short enough for the rules, which keep sets of seconds.

An excerpt has all seconds from BEFORE_S before its events to AFTER_S after them, whether they were played or
skipped. So the rules judge true durations. It begins with the earlier messages that its receivers still show.

Invariant: each change and each message is among the `judged` seconds of exactly one excerpt. Nothing can
become wrong at any other time, and what has become wrong is overdue within AFTER_S.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from operator import attrgetter, itemgetter
from typing import Final

from msgspec import Struct
from msgspec.structs import replace
from simulation.history import History
from simulation.receivers import Delivery, Pager, claim_of, read
from simulation.rules import clock
from simulation.rules.relapses import CARRIED_OVER_S

BEFORE_S: Final = clock.WAIT_MAX_S + clock.MEMORY_INTERVALS * clock.UNPROBED_INTERVAL_S + 120
"""A failure may double the wait of the next for this long. A history is probed every 30 s."""
AFTER_S: Final = clock.WAIT_MAX_S + clock.MILD_S + 120
"""The longest wait, the delay by the hourly limit, and the deadline."""
JUDGED_S: Final = 3_600
ROUNDED_S: Final = 2
"""The rules may date a violation this much before the event that caused it."""
LIMITED_S: Final = 2 * 3_600
"""The messages of one hour can slow a channel down in the next."""
_AT: Final = attrgetter("at")


class Excerpt(Struct, frozen=True, kw_only=True):
    """`history` counts from the table's second `start`, and so does `judged`."""

    history: History
    start: int
    judged: range


def excerpts(played: History) -> Iterator[Excerpt]:
    """The excerpts of a history that HistoryWorld has played, in order."""
    shown, taken = _StillShown(), 0
    changes = sorted(played.truth, key=itemgetter(0))
    conditions: dict[str, str] = {}
    applied = 0
    for judged in _judged_periods(played):
        start, end = judged.start - BEFORE_S, min(judged.stop + AFTER_S, round(played.ended_at))
        while taken < len(played.deliveries) and played.deliveries[taken].at <= start + 1:
            shown.take(played.deliveries[taken])
            taken += 1
        while applied < len(changes) and changes[applied][0] <= start:
            conditions[changes[applied][1]] = changes[applied][2]
            applied += 1
        within = changes[applied : bisect_right(changes, end, key=itemgetter(0))]
        deliveries = played.deliveries[taken : bisect_right(played.deliveries, end, key=_AT)]
        # The rules take time for each service, so those of which nothing can be wrong are left out.
        services = {service for _, service, _ in within}.union(*map(read, deliveries))
        services &= played.final_conditions.keys()
        services.update(service for service, condition in conditions.items() if condition != "well")

        history = _without_events(played, start, end)
        history.truth = [(0.0, service, conditions.get(service, "well")) for service in sorted(services)]
        history.truth += [(at - start, service, condition) for at, service, condition in within if at >= 0]
        history.deliveries = [
            replace(one, at=CARRIED_OVER_S, posted_at=CARRIED_OVER_S) for one in shown.about(services)
        ]
        history.deliveries += [
            replace(one, at=one.at - start, posted_at=one.posted_at - start) for one in deliveries
        ]
        yield Excerpt(history=history, start=start, judged=range(BEFORE_S, judged.stop - start))


def _judged_periods(played: History) -> Iterator[range]:
    """Periods of about JUDGED_S at most, which do not overlap, around all changes and messages."""
    events = sorted({math.floor(event.at) for event in (*played.seconds[1:], *played.deliveries)})
    place = stop = 0
    while place < len(events):
        start = max(events[place] - ROUNDED_S, stop) if place else events[0] - ROUNDED_S
        place = bisect_left(events, events[place] + JUDGED_S)
        stop = events[place - 1] + ROUNDED_S + 1
        yield range(start, stop)


def _without_events(played: History, start: int, end: int) -> History:
    """The peers, the seconds and the load of the channels in that time."""
    history = History()
    history.shape = played.shape
    history.statuses = played.statuses
    history.slower_s = played.slower_s
    history.processes = {
        name: replace(life, born=-1.0, died=math.inf) for name, life in played.processes.items()
    }
    place = max(0, bisect_right(played.seconds, start, key=_AT) - 1)
    for second in range(start + 1, end + 1):
        while place + 1 < len(played.seconds) and played.seconds[place + 1].at <= second:
            place += 1
        history.seconds.append(replace(played.seconds[place], at=second - start))
    first, last = (bisect_right(played.receipts, at, key=_AT) for at in (start - LIMITED_S, end))
    history.receipts = [replace(receipt, at=receipt.at - start) for receipt in played.receipts[first:last]]
    return history


class _StillShown:
    """The few messages that leave a receiver in the same state as all that it has got so far."""

    def __init__(self) -> None:
        self._pager = Pager()
        self._on_page: dict[str, list[Delivery]] = {}
        self._in_chat: dict[str, dict[tuple, Delivery]] = {}
        """By service, the latest message of each kind. An older warning, note or digest may count."""

    def take(self, delivery: Delivery) -> None:
        if not delivery.key:
            for service, word in read(delivery).items():
                notes = (
                    delivery.calls_flapping(service),
                    delivery.leaves_warning(service),
                    delivery.is_summary,
                )
                self._in_chat.setdefault(service, {})[word, claim_of(delivery, service), notes] = delivery
            return
        before = self._pager.pages.get(delivery.key)
        self._pager.take(delivery)
        if delivery.closes:
            self._on_page.pop(delivery.key, None)
        elif self._pager.pages[delivery.key] != before:
            self._on_page.setdefault(delivery.key, []).append(delivery)

    def about(self, services: set[str]) -> list[Delivery]:
        """Those of all open pages, and those in the chat about these services, in order."""
        found = {delivery for deliveries in self._on_page.values() for delivery in deliveries}
        for service in services:
            found.update(self._in_chat.get(service, {}).values())
        return sorted(found, key=_AT)
