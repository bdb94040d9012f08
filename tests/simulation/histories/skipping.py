"""Skips the seconds of a history in which the peers would only probe, and renew the lease.

A skip moves the wall clocks of all peers, and leaves their boot clocks alone. The product dates failures,
waits, reminders and the hourly limit by the wall clock, so these keep their true distances. Leases and the
freshness of votes go by the boot clock, so no peer finds that it has been away.

Invariant: a skip begins only when the peers are idle, and ends before the next change or deadline. The only
deadlines that it passes are those of reminders, long after a change.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace
from simulation.ideal import IdealWorld
from simulation.process import Process
from simulation.rules import clock

from watchtower.core.alerting import due
from watchtower.core.alerting.context import Context
from watchtower.core.ledger import outbox
from watchtower.core.model import Instant
from watchtower.core.settings import DEFAULT_INTERVAL_S
from watchtower.probes.failed_probes import COUNTED_PROBES

FOUND_S: Final = 45
"""By then every peer has probed a service that has changed, and has confirmed what it saw."""
SENT_S: Final = 20
"""After this, a message no longer makes the next one wait."""
AWAKE_S: Final = 5
"""The peers run this long before and after a deadline, and before a change: each reports and decides."""
WAITS_S: Final = clock.WAIT_MAX_S + 300
"""This long after a change, every wait that it began is over, and only reminders are left."""
REMINDED_S: Final = 60
"""An overdue reminder is sent this long before the next change, so that the two share no digest."""
APPENDED_S: Final = 0.05
"""The ideal log has a proposal after this long."""
UNIT_S: Final = round(DEFAULT_INTERVAL_S)
"""Only whole intervals are skipped, so that each probe keeps its place in the interval."""


class Skipper:
    """Decides on the skips of one world, and makes them."""

    def __init__(self, world: IdealWorld) -> None:
        self._world = world
        self._changed_second = -math.inf
        self._busy_until = 0.0
        self._remembered: dict[str, int] = {}
        """By service, for how many more probes the peers may remember its previous status."""

    def note_change(self, second: int, services: Iterable[str]) -> None:
        """These services have just changed."""
        self._changed_second = second
        self._busy_until = self._world.time.now + FOUND_S
        self._remembered |= dict.fromkeys(services, COUNTED_PROBES)

    def skip(self, second: int, next_change: int) -> int:
        """Skip as much as possible of the time from `second` to the next change. Returns the seconds."""
        if next_change - second < UNIT_S + AWAKE_S or not self._is_idle():
            return 0
        free_s = next_change - second - AWAKE_S
        due_s = self._due_s()
        if second - self._changed_second < WAITS_S:
            free_s = min(free_s, due_s - AWAKE_S)
        elif due_s < free_s:
            free_s -= REMINDED_S
        by_s = max(0, int(free_s // UNIT_S) * UNIT_S)
        if by_s:
            for process in self._world.living:
                _move_wall_clock(process, by_s)
            self._repeat_probes(by_s // UNIT_S)
            self._busy_until = self._world.time.now + AWAKE_S
        return by_s

    def _is_idle(self) -> bool:
        world = self._world
        now, history = world.time.now, world.history
        if now < self._busy_until or (history.deliveries and now < history.deliveries[-1].at + SENT_S):
            return False
        # A report that is applied after the skip would show the clock of its peer as wrong.
        is_proposing = history.proposals and now < history.proposals[-1].at + APPENDED_S
        return not is_proposing and all(one.raft.index == len(world.log.records) for one in world.living)

    def _due_s(self) -> float:
        """The seconds until the alerter may have something to do, by its own deadlines."""
        alerter = next((process for process in self._world.living if process.is_alerter()), None)
        if alerter is None or outbox.unfinished(alerter.state):
            return 0.0
        snap = alerter.peer.snapshot()
        # Look back, because the alerter may have yet to act on a deadline that has just passed.
        before = Instant(wall=snap.now.wall - AWAKE_S, boot=snap.now.boot - AWAKE_S)
        context = Context(snap.state, snap.settings, snap.view, before)
        due_s = math.inf
        for incident in snap.state.incidents.values():
            if incident.is_open:
                is_polled = due.is_polled(context, incident.service)
                due_s = min(due_s, 0.0 if is_polled else due.in_s(context, incident.service))
        return due_s - AWAKE_S

    def _repeat_probes(self, count: int) -> None:
        """Give the peers the results of the skipped probes, where they would change anything.

        A peer counts the failures in its last ten probes. Without these results, outages that are days apart
        would be among the same ten.
        """
        for process in self._world.living:
            results = process.peer.snapshot().results
            for service, remaining in self._remembered.items():
                for _ in range(min(count, remaining)):
                    process.loop.call_soon(process.peer.on_result, results[service])
        self._remembered = {name: left - count for name, left in self._remembered.items() if left > count}


def _move_wall_clock(process: Process, by_s: int) -> None:
    """Move the host's clock, and the three guards that would take this for a wrong clock."""
    process.host.clock.step(by_s)
    process.clock._wall_minus_boot += by_s
    process.peer._parts.vantage._health._wall_minus_boot += by_s
    # No incident counts as older than the boot clock has seen it open, so there would be no reminder.
    local = process.peer._local
    opened_boot = {number: boot - by_s for number, boot in local.view.opened_boot.items()}
    local.view = replace(local.view, opened_boot=opened_boot)
