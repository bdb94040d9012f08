"""Applies the faults of built-in experiments to this peer. A timer in this process ends each fault.

A guardian in a second process could be killed while the peer stays frozen, and PID 1 of a container ignores
SIGSTOP. A fault inside the peer needs no privilege and cannot outlive its timer.
"""

from __future__ import annotations

import asyncio
import ctypes
import logging
import math
from collections.abc import Callable
from typing import Final

from watchtower.core.model import State
from watchtower.core.rules.chaos_builtin import BREAK_CHANNEL, LEAD_S, OwnFault, wanted_fault
from watchtower.core.settings import Settings
from watchtower.core.status import Clock

log = logging.getLogger(__name__)

WATCH_EVERY_S: Final = 0.5
ELECTION_S: Final = 5.0
"""A channel stays broken if the majority is lost for less than this, or an election would fail the run."""


class OwnFaults:
    """Follows the applied states on the app loop. `cut` disconnects the other peers for some seconds.

    `on_repair` is called with a channel that is no longer broken.
    """

    def __init__(
        self,
        clock: Clock,
        settings: Callable[[], Settings],
        cut: Callable[[float], None],
        *,
        has_quorum: Callable[[], bool],
        on_repair: Callable[[str], None],
    ) -> None:
        self._has_quorum = has_quorum
        self._on_repair = on_repair
        self._clock = clock
        self._settings = settings
        self._cut = cut
        self._started_wall = clock.now().wall
        self._runs: object = None
        self._fault: OwnFault | None = None
        self._broken_until_boot = 0.0

    def on_state(self, state: State) -> None:
        """Schedule the fault of a new run, or cancel the fault of a run that has ended."""
        if state.runs is self._runs:
            return
        self._runs, fault = state.runs, wanted_fault(state, self._settings())
        if fault and self._fault and fault.from_wall == self._fault.from_wall:
            return
        self._fault, self._broken_until_boot = fault, 0.0
        # A run from before this process is replayed from the journal: a restart must end its fault.
        if fault is not None and fault.from_wall - LEAD_S > self._started_wall:
            asyncio.get_running_loop().call_later(
                fault.from_wall - self._clock.now().wall, self._begin, fault
            )

    def is_broken(self, channel: str) -> bool:
        """Whether sending to `channel` must currently fail."""
        fault = self._fault
        return (
            fault is not None and fault.target == channel and self._clock.now().boot < self._broken_until_boot
        )

    def _begin(self, fault: OwnFault) -> None:
        now = self._clock.now()
        left_s = min(fault.for_s, fault.until_wall - now.wall)
        is_mine = fault.name == BREAK_CHANNEL or fault.target == self._settings().me
        if fault is not self._fault or left_s <= 0 or not is_mine:
            return
        log.warning("experiment %s: simulating a failure of %s for %.0f s", fault.name, fault.subject, left_s)
        if fault.name == BREAK_CHANNEL:
            self._broken_until_boot = now.boot + left_s
            self._watch_channel(fault.target)
        elif fault.is_freeze:
            _freeze(left_s)
        else:
            self._cut(left_s)

    def _watch_channel(self, channel: str, quorum_boot: float = -math.inf) -> None:
        now_boot = self._clock.now().boot
        quorum_boot = now_boot if self._has_quorum() else quorum_boot
        # Without a majority no abort can be recorded, and that loss is itself a real alert.
        if self.is_broken(channel) and now_boot - quorum_boot < ELECTION_S:
            asyncio.get_running_loop().call_later(WATCH_EVERY_S, self._watch_channel, channel, quorum_boot)
            return
        self._broken_until_boot = 0.0
        self._on_repair(channel)


def _freeze(for_s: float) -> None:
    """Stop every thread of this process, until the time is over or a signal such as SIGTERM arrives.

    Unlike CDLL, PyDLL holds the interpreter lock during the call. It ends up to a second early, because
    `/livez` fails after a pause of a full 30 s and would get the peer restarted.
    """
    ctypes.PyDLL(None).sleep(math.ceil(for_s) - 1)
