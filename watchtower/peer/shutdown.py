"""Drain and graceful stop: hands this peer's roles over without raising an alert.

In order: stop deciding, release the alerting lease, commit `Leaving`, wait for another peer to take the
lease, transfer Raft leadership. Deliveries in flight are completed. A drained peer keeps following the log
and reporting, but its votes count only for services that have no other peer.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final

from watchtower.clock import wait_event
from watchtower.cluster.raft.node import Cluster
from watchtower.core.commands import Leaving
from watchtower.core.model import State
from watchtower.core.status import Clock
from watchtower.notify.delivery.dispatcher import Dispatcher

log = logging.getLogger(__name__)

LEAVING_FOR_S: Final = 60.0
DRAIN_MAX_S: Final = 86_400.0
DELIVERY_WAIT_S: Final = 11.0
"""Ten seconds for a delivery attempt and one to record its outcome."""
HAND_OVER_S: Final = 2.0
SUCCESSOR_S: Final = 1.0
TRANSFER_S: Final = 3.0
RETRY_S: Final = 0.1
_SAME_S: Final = 0.001
_UNCONFIRMED: Final = "the cluster has not confirmed it yet; it will once there is a majority"


class Shutdown:
    """The drain and stop state of a peer.

    `step_lease` proposes the next lease command. `session` returns the session of this process, or 0.
    """

    def __init__(
        self,
        me: str,
        clock: Clock,
        cluster: Cluster,
        dispatcher: Dispatcher,
        *,
        step_lease: Callable[[], Awaitable[None]],
        session: Callable[[State], int],
    ) -> None:
        self._me = me
        self._clock = clock
        self._cluster = cluster
        self._dispatcher = dispatcher
        self._step_lease = step_lease
        self._session = session
        self._until_boot = 0.0
        self._is_leaving = False
        self._transfer_error = ""
        self._applied = asyncio.Event()

    @property
    def phase(self) -> str:
        """`stopping`, `draining`, or "" while this peer is active."""
        if self._is_leaving:
            return "stopping"
        return "draining" if self._clock.now().boot < self._until_boot else ""

    @property
    def until_wall(self) -> float:
        """Until when a drain lasts, in Unix seconds; 0.0 without one."""
        now = self._clock.now()
        return now.wall + self._until_boot - now.boot if now.boot < self._until_boot else 0.0

    def on_applied(self) -> None:
        """Call for every newly applied state."""
        state = self._cluster.state
        if self._me in state.members and not state.row(self._me).session:
            self._until_boot = 0.0  # it was drained for its removal, and has been added again
        self._applied.set()

    async def drain(self, for_s: float) -> str:
        """Drain for `for_s` seconds. Returns "" once that is committed, otherwise the reason."""
        if self._is_leaving:
            return "this peer is stopping"
        if not 0 < for_s <= DRAIN_MAX_S:
            return f"a drain lasts up to {DRAIN_MAX_S:.0f} s"
        log.info("drain started, for %.0f s", for_s)
        self._until_boot = self._clock.now().boot + for_s
        is_applied = await self._hand_over(self.until_wall)
        return "" if is_applied else _UNCONFIRMED

    async def undrain(self) -> str:
        """End a drain. Returns "" once that is committed, otherwise the reason."""
        if self._is_leaving:
            return "this peer is stopping"
        log.info("drain ended")
        self._until_boot = 0.0
        is_applied = await self._until(self._is_back, HAND_OVER_S)
        return "" if is_applied else _UNCONFIRMED

    async def leave(self) -> None:
        """Hand over before stopping. A drain that lasts beyond LEAVING_FOR_S keeps its end."""
        until_wall = max(self.until_wall, self._clock.now().wall + LEAVING_FOR_S)
        self._is_leaving = True
        log.info("stopping: handing over to the other peers")
        finishing = asyncio.create_task(self._dispatcher.drain(DELIVERY_WAIT_S))
        try:
            await self._hand_over(until_wall)
            await finishing
        finally:
            finishing.cancel()

    async def _hand_over(self, until_wall: float) -> bool:
        """Give up the lease and Raft leadership; True if the release and `Leaving` were applied."""

        async def attempt() -> None:
            await asyncio.gather(self._step_lease(), self._submit_leaving(until_wall))

        is_applied = await self._until(lambda: self._has_left(until_wall), HAND_OVER_S, attempt)
        if is_applied:
            await self._until(lambda: self._cluster.state.lease.holder != self._me, SUCCESSOR_S)
        if not await self._until(self._does_not_lead, TRANSFER_S, self._transfer):
            log.info("Raft leadership was not handed over: %s", self._transfer_error)
        return is_applied

    async def _submit_leaving(self, until_wall: float) -> None:
        now, state = self._clock.now(), self._cluster.state
        if self._session(state) and not self._is_leaving_applied(state, until_wall):
            await self._cluster.submit(Leaving(for_s=until_wall - now.wall, at_wall=now.wall), timeout_s=1.0)

    async def _transfer(self) -> None:
        """Try once. A retry may succeed when a follower has caught up."""
        try:
            async with asyncio.timeout(TRANSFER_S):
                self._transfer_error = await self._cluster.transfer() or "no peer has taken it yet"
        except TimeoutError:
            self._transfer_error = "no answer"

    async def _until(
        self,
        holds: Callable[[], bool],
        timeout_s: float,
        attempt: Callable[[], Awaitable[None]] | None = None,
    ) -> bool:
        """Repeat `attempt` until `holds` is true or the timeout expires, and return `holds()`."""
        until_boot = self._clock.now().boot + timeout_s
        while not holds() and self._clock.now().boot < until_boot:
            self._applied.clear()
            if attempt is not None:
                await attempt()
            if not holds():
                await wait_event(self._applied, RETRY_S)
        return holds()

    def _has_left(self, until_wall: float) -> bool:
        state = self._cluster.state
        session = self._session(state)
        holds = (state.lease.holder, state.lease.session) == (self._me, session) and not state.lease.released
        return not session or (not holds and self._is_leaving_applied(state, until_wall))

    def _is_leaving_applied(self, state: State, until_wall: float) -> bool:
        return abs(state.row(self._me).leaving_until_wall - until_wall) < _SAME_S

    def _does_not_lead(self) -> bool:
        """True for a follower, and for a single peer, which has no successor."""
        status = self._cluster.status()
        return status.role != "leader" or not status.links

    def _is_back(self) -> bool:
        state = self._cluster.state
        return bool(self._session(state)) and not state.row(self._me).leaving_until_wall
