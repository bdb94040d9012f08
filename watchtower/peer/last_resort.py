"""Which peer serves the pages behind a Kubernetes Service while there is no majority.

A Service has no backup servers: it uses the pods that are ready. So one peer must call itself ready then, and
a peer that is merely cut off must not. The peer cannot tell these cases apart by asking the others. But the
name of a headless Service has the addresses of the ready pods, so Kubernetes tells it whether they still run.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final
from urllib.parse import urlsplit

from watchtower.core.settings import PeerSettings, Settings
from watchtower.outbound.names import NAMES, ResolverError
from watchtower.peer.other_peers import OtherPeers

READY_PEERS_VARIABLE: Final = "WATCHTOWER_READY_PEERS"
ASK_S: Final = 1.0
KEPT_S: Final = 0.5
"""The check needs no token, so this limits the requests that callers can cause."""


class LastResort:
    """Decides for this peer. `ready_name` resolves to the ready peers; it is "" if there is no such name."""

    def __init__(self, settings: Callable[[], Settings], ready_name: str) -> None:
        self._settings = settings
        self._others = OtherPeers()
        self._ready_name = ready_name
        self._lock = asyncio.Lock()
        self._is_needed = False
        self._until_s = 0.0

    async def is_needed(self) -> bool:
        """Whether no other peer serves the pages. Ask only while this peer has no majority."""
        loop = asyncio.get_running_loop()
        async with self._lock:
            if loop.time() >= self._until_s:
                self._is_needed = await self._decide(self._settings())
                self._until_s = loop.time() + KEPT_S
            return self._is_needed

    async def _decide(self, settings: Settings) -> bool:
        others = [peer for peer in settings.cluster.peers if peer.name != settings.me]
        majorities, ready = await asyncio.gather(
            self._others.ask_majority(others, ASK_S), self._ready(others)
        )
        ready = set(majorities) if ready is None else ready
        return is_last_resort(settings.me, majorities, ready)

    async def _ready(self, others: Sequence[PeerSettings]) -> set[str] | None:
        """The peers that may be ready: all of them if the resolver fails. None without a name to ask."""
        if not self._ready_name:
            return None
        hosts = (urlsplit(peer.http_url).hostname or "" for peer in others)
        ready, *found = await asyncio.gather(*map(_addresses, (self._ready_name, *hosts)))
        return {
            peer.name
            for peer, addresses in zip(others, found, strict=True)
            if ready is None or addresses is None or ready & addresses
        }


def is_last_resort(me: str, majorities: Mapping[str, bool], ready: Collection[str]) -> bool:
    """`majorities` says of each peer that answers whether it has a majority. `ready` has the ready peers."""
    if any(majorities.values()):
        return False
    # Only the first of those that see each other is ready, so that rollouts and node drains go on waiting.
    if any(name < me for name in ready if name in majorities):
        return False
    # One peer alone is no majority. Two that do not answer may be one, from which this peer is cut off.
    return sum(name not in majorities for name in ready) <= 1


async def _addresses(host: str) -> set[str] | None:
    """The present addresses of `host`; None if they are not known in time."""
    try:
        async with asyncio.timeout(ASK_S):
            answer = await NAMES.resolve_async(host, is_verified=False)
    except OSError as error:
        does_not_exist = isinstance(error, socket.gaierror) and not isinstance(error, ResolverError)
        return set() if does_not_exist else None
    return None if answer.trouble else set(answer.addresses)
