"""Pings that this peer could not record. It records them as soon as it can, so that the job is not blamed.

Few jobs send a ping again. Only the end of a run is kept: a late start could begin a run that has ended.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from watchtower.core.commands import Ping
from watchtower.core.ledger.peers import HEARTBEATS_MAX
from watchtower.core.model import Signal
from watchtower.core.status import Submit
from watchtower.supervision import TaskSupervisor

KEPT_MAX: Final = 2 * HEARTBEATS_MAX
"""There is room for one ping per service, and as many again for runs with their own id."""


class RefusedPings:
    """The latest refused ping of each job. Call `on_state` with every applied state."""

    def __init__(self, submit: Submit) -> None:
        self._submit = submit
        self._pings: dict[str, Ping] = {}
        self._tasks = TaskSupervisor()

    def keep(self, ping: Ping) -> None:
        """Remember a ping that was answered with an error."""
        has_room = ping.service in self._pings or len(self._pings) < KEPT_MAX
        if has_room and ping.signal in (Signal.SUCCESS, Signal.FAIL):
            self._pings[ping.service] = ping

    def on_state(self) -> None:
        """Record the kept pings, because a new state shows that the log can be written again."""
        if self._pings and not self._tasks:
            self._tasks.once("the recording of refused pings", self._record())

    async def _record(self) -> None:
        for name, ping in tuple(self._pings.items()):
            if await self._submit(replace(ping, is_late=True)) is None:
                return
            if self._pings.get(name) is ping:
                del self._pings[name]
