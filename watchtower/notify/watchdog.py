"""Pings an external dead man's switch (Healthchecks, Dead Man's Snitch) while monitoring works.

The alerter pings for the cluster, and each peer pings its own URL if it has one. core/verdicts/selfcheck.py
decides whether a ping may be sent. The URLs are secrets, so logs and pages use the names `cluster` and
`peer`.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from typing import Final

from yarl import URL

from watchtower.breaker import Breakers, Purpose
from watchtower.clock import next_tick
from watchtower.core.addresses import is_address
from watchtower.core.secret import Secret
from watchtower.core.status import Clock, Snapshot, WatchdogStats
from watchtower.core.verdicts import selfcheck
from watchtower.core.verdicts.selfcheck import nobody_reached
from watchtower.outbound import files
from watchtower.outbound.blocking import Dialler
from watchtower.outbound.failures import NO_ANSWER, at_last_known, network_phrase
from watchtower.outbound.proxies import RESOLVING_HERE, SOCKS_PORT, is_socks, proxy_for, proxy_name
from watchtower.outbound.sessions import USER_AGENT, RequestError, session_for
from watchtower.outbound.threads import Threads

log = logging.getLogger(__name__)

TIMEOUT_S: Final = 10.0
RETRY_S: Final = 10.0
CLUSTER: Final = "cluster"
PEER: Final = "peer"
CHECK_EVERY_S: Final = 1.0
PING_REQUEST: Final = b'{"type":"ping"}'
_SENT: Final = b"sent"
_threads: Final = Threads("watchdog")


class Watchdog:
    """The pings of this process; `stats` may be read at any time. `call` sends a request to another peer."""

    def __init__(
        self,
        clock: Clock,
        snapshot: Callable[[], Snapshot],
        breakers: Callable[[], Breakers],
        call: Callable[[str, bytes, float], Awaitable[bytes]],
    ) -> None:
        self._clock = clock
        self._snapshot = snapshot
        self._breakers = breakers
        self._call = call
        self._due_boot: dict[str, float] = {}
        self._is_unreachable = False
        self.stats = WatchdogStats()

    async def run(self) -> None:
        """Ping until cancelled. Failed pings never raise."""
        while True:
            snap = self._snapshot()
            self._log_reachability(snap)
            await asyncio.gather(*(self._ping(*one, snap) for one in self._due(snap)))
            await next_tick(CHECK_EVERY_S)

    async def ping_for(self, peer: str, _request: bytes) -> bytes:
        """Send the cluster's ping for the alerter `peer`, which cannot. The reply is empty if that fails."""
        snap = self._snapshot()
        url, is_alerter = snap.settings.watchdog.ping, snap.state.lease.holder == peer
        is_sent = url and is_alerter and snap.cluster.has_quorum and await self._send(CLUSTER, url)
        return _SENT if is_sent else b""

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
            _threads.keep(1)
            refusal = ask(snap)
            if refusal != self.stats.held.get(name, ""):
                log.info("watchdog ping of the %s %s", name, f"paused: {refusal}" if refusal else "resumed")
            self.stats.held[name] = refusal
            if not refusal and self._clock.now().boot >= self._due_boot.get(name, 0.0):
                yield name, url

    async def _ping(self, name: str, url: Secret, snap: Snapshot) -> None:
        is_sent = await self._send(name, url) or (name == CLUSTER and await self._send_by_another_peer())
        now, every_s = self._clock.now(), snap.settings.watchdog.every_s
        if is_sent:
            self.stats.last_wall[name] = now.wall
        # Round to the nearest check. Otherwise every period would be one check too long.
        self._due_boot[name] = now.boot + (every_s if is_sent else min(RETRY_S, every_s)) - CHECK_EVERY_S / 2

    async def _send(self, name: str, url: Secret) -> bool:
        breaker = self._breakers().get(Purpose.WATCHDOG, name, self._clock.now().boot)
        call = breaker.begin(self._clock.now().boot)
        if call is None:
            return False
        if why := await _request(url, self._snapshot().settings.watchdog.ca_file):
            breaker.fail(call, self._clock.now().boot, why)
            log.warning("watchdog ping of the %s failed: %s", name, why)
        else:
            breaker.succeed(call, self._clock.now().boot)
        return not why

    async def _send_by_another_peer(self) -> bool:
        """Ping through another peer. If only this peer has no outbound access, alerts still get through."""
        for peer in self._snapshot().cluster.links:
            if selfcheck.watchdog_failure(self._snapshot()):
                return False
            if await self._call(peer, PING_REQUEST, TIMEOUT_S + 1.0) == _SENT:
                log.info("peer %s has sent the watchdog ping of the cluster", peer)
                return True
        return False


async def _request(url: Secret, ca_file: str = "") -> str:
    """Send a ping. Returns "" on success, else a reason that contains no part of the URL."""
    proxy = None
    try:
        proxy = proxy_for(url.reveal())
        goal, through = await _with_login(url.reveal()), await _with_login(proxy) if proxy else None
        ca_file = ca_file if goal.scheme == "https" else ""
        if through is not None and is_socks(through.scheme):
            return await _through_socks(goal, through, ca_file)
        await _get(goal, through, ca_file)
    except RequestError as error:
        return str(error)
    except OSError as error:
        return network_phrase(error) or "no connection"
    except ValueError:
        return f"the URL of {proxy_name(proxy)} is not valid" if proxy else "its URL is not valid"
    return ""


async def _get(goal: URL, through: URL | None, ca_file: str) -> None:
    trust = None
    if ca_file:
        trust = await asyncio.wrap_future(_threads.submit(lambda: files.authorities(also=ca_file)))
    async with (
        session_for(goal, through, trust, TIMEOUT_S) as session,
        session.get(goal, allow_redirects=False) as response,
    ):
        if response.status >= 300:
            raise RequestError(f"HTTP {response.status}")


async def _through_socks(goal: URL, through: URL, ca_file: str) -> str:
    proxy = proxy_name(str(through))
    try:
        why = await asyncio.wrap_future(_threads.submit(lambda: _get_by_curl(goal, through, ca_file)))
    except OSError as error:
        why = network_phrase(error) or "no connection"
    return f"{why}, through {proxy}" if why else ""


def _get_by_curl(goal: URL, through: URL, ca_file: str) -> str:
    """The ping by libcurl, because aiohttp has no SOCKS. Blocks, and may raise OSError."""
    import pycurl  # noqa: PLC0415 - a peer with workers saves this memory

    dialler, port = Dialler(), through.port or SOCKS_PORT
    resolved = [(through.raw_host or "", port, False)]
    if through.scheme in RESOLVING_HERE:
        resolved.append((goal.raw_host or "", goal.port or 0, goal.scheme == "https"))
    entries = []
    for host, number, is_verified in resolved:
        found = dialler.addresses(host, number, is_verified=is_verified)
        listed = ",".join(f"[{one}]" if ":" in one else one for one in found)
        entries += [] if is_address(host) else [f"{host}:{number}:{listed}"]
    with closing(pycurl.Curl()) as curl:
        curl.setopt(pycurl.URL, str(goal))
        curl.setopt(pycurl.PROXY, str(through.with_port(port)))
        curl.setopt(pycurl.NOPROXY, "")
        curl.setopt(pycurl.RESOLVE, entries)
        curl.setopt(pycurl.USERAGENT, USER_AGENT)
        curl.setopt(pycurl.TIMEOUT, round(TIMEOUT_S))
        curl.setopt(pycurl.NOSIGNAL, True)
        curl.setopt(pycurl.WRITEFUNCTION, len)
        if goal.scheme == "https":
            trusted = files.authorities().get_ca_certs(binary_form=True) + files.private(ca_file)
            if trusted:
                curl.setopt(pycurl.CAINFO_BLOB, "".join(map(ssl.DER_cert_to_PEM_cert, trusted)).encode())
            if folder := ssl.get_default_verify_paths().capath:
                curl.setopt(pycurl.CAPATH, folder)
        try:
            curl.perform()
        except pycurl.error as error:
            phrases = {
                pycurl.E_COULDNT_CONNECT: "no connection",
                pycurl.E_OPERATION_TIMEDOUT: NO_ANSWER,
                pycurl.E_PEER_FAILED_VERIFICATION: "the certificate is not trusted",
                pycurl.E_SSL_CONNECT_ERROR: "the TLS handshake failed",
            }
            return at_last_known(phrases.get(int(error.args[0]), "no valid answer"), dialler.trouble)
        status: int = curl.getinfo(pycurl.RESPONSE_CODE)
    return "" if status < 300 else f"HTTP {status}"


async def _with_login(text: str) -> URL:
    """A URL without a login gets the one that `~/.netrc` has for its host."""
    url = URL(text)
    if url.user or url.password:
        return url
    login = await asyncio.wrap_future(_threads.submit(lambda: files.netrc_login(text)))
    return url.with_user(login[0]).with_password(login[1]) if login else url
