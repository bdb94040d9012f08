"""Connects to the public hosts of the channels, as evidence for probes/uplink.py. Not a byte is sent.

The hosts are named nowhere, because some contain a secret.
"""

from __future__ import annotations

import asyncio
import math
import socket
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from watchtower.clock import wait_event
from watchtower.core.settings import Channel, Settings
from watchtower.core.status import Clock
from watchtower.notify.destinations import Destination, direct_destinations
from watchtower.outbound.names import NAMES
from watchtower.outbound.threads import Threads
from watchtower.probes.failures import LocalError
from watchtower.probes.health import AT_MOST_EVERY_S, Reach, any_succeeds, connect_to
from watchtower.probes.uplink import Scope, scope_of
from watchtower.probes.votes import Vantage

EVERY_S: Final = 10.0
RARELY_S: Final = 300.0
"""For mail servers, which log each connection and may ban a client, and for hosts that never answered."""
NEW_S: Final = 60.0
"""For this long after a start or a reload, a host that has not answered is tried as often as the others."""
HTTP_FIRST_S: Final = 0.25
"""Other hosts are tried only if no HTTP host has answered by then."""
HOSTS_MAX: Final = 5

_threads: Final = Threads("channel hosts")


class UplinkCheck:
    """Checks regularly, and when a service begins to fail."""

    def __init__(self, settings: Callable[[], Settings], clock: Clock, vantage: Vantage) -> None:
        self._settings = settings
        self._clock = clock
        self._vantage = vantage
        self._wake = asyncio.Event()
        self._channels: Mapping[str, Channel] = {}
        self._destinations: list[Destination] = []
        self._answered: Destination | None = None
        """The host that was the last to answer."""
        self._loaded_boot = self._checked_boot = -math.inf

    def check_if_due(self) -> None:
        """Check now if a failure waits for that."""
        if self._vantage.uplink.is_check_due:
            self._wake.set()

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            await self._follow_settings()
            if self._vantage.uplink.is_check_due or self._clock.now().boot >= self._due_boot():
                await self._check()
            await asyncio.sleep(AT_MOST_EVERY_S)  # noqa: TID251 - rate limit when many services fail
            await wait_event(self._wake, 1.0)
            self._wake.clear()

    async def _follow_settings(self) -> None:
        settings = self._settings()
        channels = {} if settings.cluster.reference else settings.channels
        if channels is self._channels or channels == self._channels:
            return
        find = partial(direct_destinations, settings)
        self._destinations = await asyncio.wrap_future(_threads.submit(find)) if channels else []
        self._channels, self._loaded_boot, self._checked_boot = channels, self._clock.now().boot, -math.inf
        if self._answered not in self._destinations:
            self._answered = None
            self._vantage.note_uplink_check(self._loaded_boot, self._clock.now(), is_reached=None)

    def _due_boot(self) -> float:
        if self._answered is None:
            is_often = self._checked_boot - self._loaded_boot < NEW_S
        else:
            is_often = self._answered.is_http or self._vantage.uplink.is_silent
        return self._checked_boot + (EVERY_S if is_often else RARELY_S)

    async def _check(self) -> None:
        public = {one: found for one in self._destinations if (found := _public_addresses(one.host))}
        if not public and self._answered is None:
            return
        chosen = sorted(public, key=lambda one: (one != self._answered, not one.is_http))[:HOSTS_MAX]
        delay_s = HTTP_FIRST_S if any(one.is_http for one in chosen) else 0.0
        attempts = [
            self._answers(one, address, 0.0 if one.is_http else delay_s)
            for one in chosen
            for address in public[one]
        ]
        self._checked_boot = self._clock.now().boot
        try:
            is_reached = await any_succeeds(attempts) if attempts else None
        except LocalError:  # this process has no socket, which says nothing about the uplink
            is_reached = None
        self._vantage.note_uplink_check(self._checked_boot, self._clock.now(), is_reached=is_reached)

    async def _answers(self, destination: Destination, address: str, delay_s: float) -> bool:
        """Whether the host accepts or refuses a connection: a provider that is down may well refuse."""
        await asyncio.sleep(delay_s)  # noqa: TID251 - see HTTP_FIRST_S
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        reach = await connect_to((family, socket.SOCK_STREAM, 0, "", (address, destination.port)))
        if reach is Reach.UNREACHED:
            return False
        self._answered = destination
        return True


def _public_addresses(host: str) -> list[str]:
    """The first of each family. peer/lookahead.py keeps them current."""
    public = [one for one in NAMES.last_known(host) if scope_of(one) is Scope.PUBLIC]
    return list({":" in one: one for one in reversed(public)}.values())
