"""Clocks and timed waits: wall time for display and schedules, CLOCK_BOOTTIME for leases and freshness.

CLOCK_BOOTTIME keeps running while the machine is suspended, so a lease cannot outlive a suspend. Platforms
without it (macOS) fall back to the monotonic clock.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Callable, Collection
from typing import Final

from watchtower.core.model import Instant
from watchtower.core.status import Clock

log = logging.getLogger(__name__)

_BOOT_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)

JUMP_S: Final = 2.0
"""Smaller changes are followed at once: NTP adjusts clocks in such steps."""
AGREE_S: Final = 5.0
"""Tolerance for clock skew between peers and for the delay of their reports."""
BELIEVED_S: Final = 60.0
"""A new time that no peer contradicts is accepted after this long."""
FOLLOWED_S: Final = 1_800.0
"""Any new time is accepted after this long: all peers may be holding back the same step."""

IDLE_TICK_S: Final = 1.0
"""Idle peers write at multiples of this on the wall clock, so that their entries can share one sync."""


class SystemClock:
    """The machine's own clocks."""

    def now(self) -> Instant:
        """Wall and boot time, read together."""
        return Instant(wall=time.time(), boot=time.clock_gettime(_BOOT_CLOCK))


class SteadyClock:
    """Hides steps of the wall clock until they are confirmed. `others` returns the other peers' offsets.

    Silences, maintenance, escalation and heartbeats use wall time, so a clock that is briefly an hour ahead
    would expire them all. After a step the old wall time is advanced by the boot clock until the other peers
    agree with the new time or it has lasted long enough.
    """

    def __init__(self, clock: Clock, others: Callable[[], Collection[float]] = tuple) -> None:
        self.others = others
        self._clock = clock
        now = clock.now()
        self._wall_minus_boot = now.wall - now.boot
        self._jumped_boot = math.inf

    def now(self) -> Instant:
        """Boot time, and the wall time that belongs to it."""
        now = self._clock.now()
        wall_minus_boot = now.wall - now.boot
        jump_s = wall_minus_boot - self._wall_minus_boot
        if abs(jump_s) < JUMP_S:
            self._follow(wall_minus_boot)
        else:
            self._on_step(jump_s, now.boot, wall_minus_boot)
        return Instant(wall=now.boot + self._wall_minus_boot, boot=now.boot)

    def _on_step(self, jump_s: float, boot: float, wall_minus_boot: float) -> None:
        """Accept the step if it is confirmed or has lasted."""
        if self._jumped_boot == math.inf:
            self._jumped_boot = boot
            log.warning(
                "wall clock stepped by %+.1f s; the old time is kept until the new one is confirmed", jump_s
            )
        others, lasts_s = self.others(), boot - self._jumped_boot
        # Count instead of taking the median: that of a right and a wrong clock matches neither.
        confirm = sum(abs(differ_s - jump_s) < AGREE_S for differ_s in others)
        contradict = sum(abs(differ_s) < AGREE_S for differ_s in others)
        if confirm > contradict or lasts_s >= (FOLLOWED_S if contradict > confirm else BELIEVED_S):
            log.warning("wall clock accepted, %+.1f s from the time before", jump_s)
            self._follow(wall_minus_boot)

    def _follow(self, wall_minus_boot: float) -> None:
        # Assign rather than add: another thread may be doing the same.
        self._wall_minus_boot, self._jumped_boot = wall_minus_boot, math.inf


def until_tick(now_s: float, every_s: float) -> float:
    """Seconds from `now_s` to the next multiple of `every_s`, skipping one that is very close.

    Periodic tasks align to these ticks, so that an idle process wakes once for all of them.
    """
    left_s = every_s - now_s % every_s
    return left_s if left_s > every_s / 4 else left_s + every_s


async def next_tick(every_s: float) -> None:
    """Sleep until the next tick of the event loop's clock."""
    await asyncio.sleep(until_tick(asyncio.get_running_loop().time(), every_s))  # noqa: TID251 - for periodic tasks


async def wait_event(event: asyncio.Event, timeout_s: float) -> bool:
    """Wait for `event`; False on timeout."""
    try:
        async with asyncio.timeout(timeout_s):
            return await event.wait()
    except TimeoutError:
        return False
