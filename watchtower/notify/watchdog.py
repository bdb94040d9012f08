"""Pings an external dead man's switch (Healthchecks, Dead Man's Snitch) while monitoring works.

The alerter pings for the cluster, and each peer pings its own URL if it has one. core/selfcheck.py decides
whether a ping may be sent. The URLs are secrets, so logs and pages use the names `cluster` and `peer`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from typing import Final

import aiohttp
from requests.utils import get_netrc_auth
from yarl import URL

from watchtower import __version__
from watchtower.breaker import Breakers, Purpose
from watchtower.core import selfcheck
from watchtower.core.secret import Secret
from watchtower.core.selfcheck import nobody_reached
from watchtower.core.status import Clock, Snapshot, WatchdogStats
from watchtower.proxies import proxy_for, proxy_name

log = logging.getLogger(__name__)

TIMEOUT_S: Final = 10.0
RETRY_S: Final = 10.0
CLUSTER: Final = "cluster"
PEER: Final = "peer"
_HEADERS: Final = {"User-Agent": f"watchtower/{__version__}"}


class Watchdog:
    """The pings of this process; `stats` may be read at any time."""

    def __init__(
        self, clock: Clock, snapshot: Callable[[], Snapshot], breakers: Callable[[], Breakers]
    ) -> None:
        self._clock = clock
        self._snapshot = snapshot
        self._breakers = breakers
        self._due_boot: dict[str, float] = {}
        self._is_unreachable = False
        self.stats = WatchdogStats()

    async def run(self) -> None:
        """Ping until cancelled. Failed pings never raise."""
        timeout = aiohttp.ClientTimeout(total=TIMEOUT_S)
        async with aiohttp.ClientSession(timeout=timeout, headers=_HEADERS) as session:
            while True:
                snap = self._snapshot()
                self._log_reachability(snap)
                pings = [self._ping(session, *one, snap) for one in self._due(snap)]
                await asyncio.gather(*pings)
                await asyncio.sleep(1.0)  # noqa: TID251 - it paces itself: a ping is due by the clock alone

    def _log_reachability(self, snap: Snapshot) -> None:
        """Log when alerts become undeliverable, and when that ends."""
        reason = nobody_reached(snap)
        if reason and not self._is_unreachable:
            log.error("no alert can be delivered: %s", reason)
        elif self._is_unreachable and not reason:
            log.warning("alerts can be delivered again")
        self._is_unreachable = bool(reason)

    def _due(self, snap: Snapshot) -> Iterator[tuple[str, Secret]]:
        """Pings that are due and allowed."""
        wanted = snap.settings.watchdog
        own = wanted.peer_pings.get(snap.settings.me)
        for name, url, ask in (
            (CLUSTER, wanted.ping, selfcheck.watchdog_failure),
            (PEER, own, selfcheck.peer_watchdog_failure),
        ):
            if url is None:
                self.stats.held.pop(name, None)
                continue
            refusal = ask(snap)
            if refusal != self.stats.held.get(name, ""):
                log.info("watchdog ping of the %s %s", name, f"paused: {refusal}" if refusal else "resumed")
            self.stats.held[name] = refusal
            if not refusal and self._clock.now().boot >= self._due_boot.get(name, 0.0):
                yield name, url

    async def _ping(self, session: aiohttp.ClientSession, name: str, url: Secret, snap: Snapshot) -> None:
        breaker = self._breakers().get(Purpose.WATCHDOG, name, self._clock.now().boot)
        call = breaker.begin(self._clock.now().boot)
        if call is None:
            return
        why = await _request(session, url)
        now = self._clock.now()
        if why:
            breaker.fail(call, now.boot, why)
            log.warning("watchdog ping of the %s failed: %s", name, why)
        else:
            breaker.succeed(call, now.boot)
            self.stats.last_wall[name] = now.wall
        every_s = snap.settings.watchdog.every_s
        self._due_boot[name] = now.boot + (min(RETRY_S, every_s) if why else every_s)


async def _request(session: aiohttp.ClientSession, url: Secret) -> str:
    """Send a ping. Returns "" on success, else a reason that contains no part of the URL."""
    proxy = None
    try:
        proxy = proxy_for(url.reveal())
        if proxy and proxy.startswith("socks"):  # aiohttp has no SOCKS
            proxy = None
        goal, through = _with_login(url.reveal()), _with_login(proxy) if proxy else None
        async with session.get(goal, allow_redirects=False, proxy=through) as response:
            if response.status < 300:
                return ""
            why = f"HTTP {response.status}"
    except TimeoutError:
        why = "no answer in time"
    except aiohttp.ClientHttpProxyError as error:
        why = f"HTTP {error.status}"
    except (aiohttp.ClientError, ValueError, OSError) as error:
        why = type(error).__name__
    return f"{why}, through {proxy_name(proxy)}" if proxy else why


def _with_login(text: str) -> URL:
    """A URL without a login gets the one that `~/.netrc` has for its host."""
    url = URL(text)
    login = None if url.user or url.password else get_netrc_auth(text)
    return url.with_user(login[0]).with_password(login[1]) if login else url
