"""The world of a history: healthy peers on the ideal log, and services that change as the table says."""

from __future__ import annotations

import gc
from bisect import bisect_right
from collections.abc import Sequence
from itertools import groupby
from operator import attrgetter, itemgetter
from typing import Final

from msgspec.structs import replace
from simulation.histories.skipping import Skipper
from simulation.histories.table import Change
from simulation.ideal import IdealWorld
from simulation.plans import Plan

CONDITIONS: Final = {"up": "well", "degraded": "slow", "down": "errs"}
BEGINS_AT: Final = 60.25
"""When second 0 of the history is played: the cluster is founded, and its loops are between two ticks."""


class HistoryWorld(IdealWorld):
    """Plays the changes, and `tail_s` more. Once it has run, its History is dated in the table's seconds.

    That History has one Second for each second with a change, which holds until the next. It lacks the log.
    """

    is_troubled = False
    faults_s = BEGINS_AT

    def __init__(self, plan: Plan, changes: Sequence[Change], *, tail_s: int, skips: bool) -> None:
        super().__init__(plan)
        for host in self.hosts.values():
            host.clock.drift(1.0)  # as under NTP
        self._changes = changes
        self._tail_s = tail_s
        self._skipper = Skipper(self)
        self._skips = skips
        self._now_second = 0
        self._offsets = [(0.0, -BEGINS_AT)]
        """From which simulated time on how much must be added to get the table's second."""
        self._forgotten = 0

    def _schedule_final_outage(self) -> None:
        """A history has outages enough."""

    def _sample(self) -> None:
        """No peer or channel has a fault, so a sample at each change is enough."""

    def _play(self) -> None:
        self.time.run(BEGINS_AT)
        self._sample_change()
        for second, group in groupby(self._changes, attrgetter("second")):
            self._go_to(second)
            changes = list(group)
            for change in changes:
                self.targets.become(change.service, CONDITIONS[change.status])
            self._skipper.note_change(second, (change.service for change in changes))
            self._sample_change()
            self._forget_log()
        self._go_to(self._now_second + self._tail_s)

    def _sample_change(self) -> None:
        self.history.seconds.append(replace(self._second(has_majority=True), at=self._now_second))

    def _go_to(self, second: int) -> None:
        while self._now_second < second:
            skipped_s = self._skipper.skip(self._now_second, second) if self._skips else 0
            if skipped_s:
                self._offsets.append((self.time.now, self._offsets[-1][1] + skipped_s))
            self.time.run(self.time.now + 1)
            self._now_second += skipped_s + 1

    def _forget_log(self) -> None:
        """No rule reads the log, and each entry holds a state: a long history would take gigabytes."""
        records = self.log.records
        applied = min(process.raft.index for process in self.living) - 1
        # The list keeps its length, because peers know an entry by its place.
        records[self._forgotten : applied] = [records[applied]] * (applied - self._forgotten)
        self._forgotten = applied
        self.history.log.clear()
        self.history.acks.clear()
        del self.history.proposals[:-1]
        gc.collect(0)

    def _finish(self) -> None:
        super()._finish()
        history, dated = self.history, self._dated
        history.ended_at = self._now_second
        history.truth = [(round(dated(at)), service, condition) for at, service, condition in history.truth]
        history.receipts = [replace(receipt, at=dated(receipt.at)) for receipt in history.receipts]
        history.deliveries = [
            replace(delivery, at=dated(delivery.at), posted_at=dated(delivery.posted_at))
            for delivery in history.deliveries
        ]
        if any(life.born > BEGINS_AT for life in history.processes.values()):
            history.problem("a peer has ended by itself")

    def _dated(self, at: float) -> float:
        """The table's second at a simulated time. What happens at the instant of a skip precedes it."""
        place = bisect_right(self._offsets, at - 1e-6, key=itemgetter(0))
        return at + self._offsets[max(0, place - 1)][1]
