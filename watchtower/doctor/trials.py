"""The tests of `check --connect`, which each peer also runs for `doctor`. They send no message.

They block in threads of their own: a late event loop then causes no timeout, and a lookup that hangs delays
neither the peer's other work nor the end of a command.
"""

from __future__ import annotations

import asyncio
import errno
import shutil
import socket
import ssl
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar
from urllib.parse import urlsplit

from msgspec.structs import replace

from watchtower.aws.readings import read_once
from watchtower.clock import SystemClock
from watchtower.cluster.net.trust import Trust
from watchtower.cluster.storage.disk import WAIT_S, reason
from watchtower.core.addresses import is_address
from watchtower.core.diagnostics.doctor import HIDDEN_NAME, STRANGER, Kind, Tried, Trouble, Why
from watchtower.core.formatting import endpoint_text, listed, span
from watchtower.core.settings import Channel, PeerSettings, Service, Settings
from watchtower.core.verdicts.route53 import error_text
from watchtower.notify import destinations
from watchtower.outbound import sockets
from watchtower.outbound.failures import network_phrase, why_failed
from watchtower.outbound.missing_names import NO_SUCH_NAME
from watchtower.outbound.names import NAMES, ResolverError
from watchtower.outbound.proxies import is_loopback
from watchtower.outbound.threads import Threads
from watchtower.peer.other_peers import OtherPeers
from watchtower.probes.kinds.route53.delegation import find_delegations
from watchtower.probes.probe import SLOW_LOOKUP_S

TIMEOUT_S: Final = 4.0
TEST_S: Final = 6.0
"""The time limit for a lookup and a connection together."""
CONCURRENCY: Final = 20
PACKET_ROUNDS: Final = 2
OTHER_SECRET: Final = Trouble(Why.SECRET, "another cluster secret or cluster name")
_TIMEOUT: Final = Trouble(Why.TIMEOUT, "timeout")
_SILENT: Final = Trouble(Why.SILENT, "it accepts the connection and does not answer")
_NO_NAME: Final = Trouble(Why.NO_NAME, "the name does not resolve")
_RESOLVER: Final = Trouble(Why.RESOLVER, "the resolver fails or does not answer")
_SLOW: Final = Trouble(Why.SLOW, "slow")

_T = TypeVar("_T")
_threads: Final = Threads("trial")


class Trials:
    """One run of tests as peer `me`, which is "" on other machines. It may be cancelled at any time."""

    def __init__(self, settings: Settings, me: str) -> None:
        self._settings = settings
        self._me = me
        self._others = [one for one in settings.cluster.peers if one.name != me]
        self._done: list[Tried] = []

    @property
    def done(self) -> list[Tried]:
        """The tests that have ended: peers, names, channels, AWS."""
        return sorted(self._done, key=lambda one: ([*Kind].index(Kind(one.kind)), one.what))

    async def run(self, services: Iterable[Service]) -> None:
        """Test the other peers, the channels, AWS, and the names of these and of `services`."""
        channels = (partial(self._channel, one) for one in self._settings.channels.values())
        await asyncio.gather(
            self._each(self._ports()),
            self._packets(),
            self._each(self._names(services)),
            self._hidden_names(),
            self._each(channels),
            self._aws(),
        )

    async def listen(self) -> None:
        """Test whether the peer could listen on its ports."""
        peer, http = self._settings.cluster.peer(self._me), self._settings.http
        ports = (Kind.RAFT, peer.raft_host, peer.raft_port), (Kind.HTTP, http.listen_host, http.listen_port)
        for kind, host, port in ports:
            late = Tried(f"peer {self._me} {kind} (this machine)", False, _RESOLVER.text, kind)
            self._done.append(await in_thread(partial(_bind, late, host, port), late))

    async def _each(self, tests: Iterator[Callable[[], Awaitable[Tried]]]) -> None:
        async def work() -> None:
            for test in tests:
                self._done.append(await test())

        await asyncio.gather(*(work() for _ in range(CONCURRENCY)))

    def _ports(self) -> Iterator[Callable[[], Awaitable[Tried]]]:
        cluster, trust = self._settings.cluster, None
        if cluster.peers[1:]:
            trust = Trust(cluster=cluster.name, peer=self._settings.me, secrets=cluster.secrets)
        for peer in self._others:
            url = urlsplit(peer.http_url)
            http_port = url.port or (443 if url.scheme == "https" else 80)
            yield partial(_test_port, peer, Kind.RAFT, peer.raft_host, peer.raft_port, trust)
            yield partial(_test_port, peer, Kind.HTTP, url.hostname or "", http_port, None)

    async def _packets(self) -> None:
        """Test for the loss of large packets. It is repeated, since a busy peer may just answer late."""
        others, settings = OtherPeers(), replace(self._settings, me=self._me)
        only_small = {one.name for one in self._others}
        for _ in range(PACKET_ROUNDS):
            if only_small:
                answers, unanswered = await asyncio.gather(
                    others.ask(settings), others.unanswered_when_large(settings)
                )
                only_small &= unanswered.intersection(answers)
        text = "small packets pass and large ones do not"
        self._done += [
            Tried(f"peer {name} packets", None, text, Kind.PACKETS, name, text, code=Why.OTHER)
            for name in only_small
        ]

    def _names(self, services: Iterable[Service]) -> Iterator[Callable[[], Awaitable[Tried]]]:
        users: dict[str, list[str]] = {}
        for peer in self._others:
            for host in filter(needs_resolver, {peer.raft_host, urlsplit(peer.http_url).hostname or ""}):
                users.setdefault(host, []).append(f"peer {peer.name}")
        for service in services:
            if host := service.target.hostname():
                users.setdefault(host, []).append(service.name)
        return (partial(_test_name, host, listed(names, 3)) for host, names in users.items())

    async def _hidden_names(self) -> None:
        async def hidden(host: str) -> Tried:
            one = await _test_name(host, "sending")
            return replace(one, what=HIDDEN_NAME, subject=HIDDEN_NAME, ok=one.ok or None)

        hosts = await in_thread(partial(destinations.prepare, self._settings), set[str]())
        await self._each(partial(hidden, host) for host in sorted(hosts) if needs_resolver(host))

    async def _channel(self, channel: Channel) -> Tried:
        trouble: Trouble | None = await in_thread(
            partial(destinations.try_connection, self._settings, channel, TIMEOUT_S), _TIMEOUT
        )
        untried = f"{channel.schema}:// cannot be tested without sending a message"
        text = untried if trouble is None else trouble.text or "connected, and sent nothing"
        what = f"connection to {channel.name}"
        test = Tried(what, trouble == Trouble() or None, text, Kind.CHANNEL, channel.name)
        return test.with_trouble(trouble or Trouble())

    async def _aws(self) -> None:
        """Make the calls that this host makes when it is the alerter."""
        keys = {
            name: key for name, one in self._settings.services.items() if (key := one.target.aws_record())
        }
        if not keys:
            return
        where = f"AWS from {socket.gethostname()}" + (f" (peer {self._me})" if self._me else "")
        unfinished = Tried(where, None, "no answer in time", Kind.AWS, trouble="no answer in time")
        self._done.append(unfinished)
        services = [self._settings.services[name] for name in keys]
        readings = await read_once(services, SystemClock(), find_delegations)
        self._done.remove(unfinished)
        by_error: dict[str, list[str]] = {}
        for name, key in keys.items():
            by_error.setdefault(error_text(readings[key]), []).append(name)
        for error, names in by_error.items():
            text = f"{error or 'records and health can be read'} (for {listed(names, 3)})"
            self._done.append(Tried(where, not error, text, Kind.AWS, trouble=error and text))


def needs_resolver(host: str) -> bool:
    """False for an address and for `localhost`."""
    return bool(host) and not (is_address(host.strip("[]")) or is_loopback(host))


def trouble_of(error: BaseException) -> Trouble:
    """Why a connection failed."""
    if isinstance(error, ResolverError):
        return _RESOLVER
    if isinstance(error, TimeoutError):
        return _TIMEOUT
    return Trouble(why_failed(error), network_phrase(error) or "no valid answer")


async def free_bytes(folder: str) -> int | None:
    """The free space on the disk of `folder`; None if that cannot be found out."""
    with suppress(OSError):
        usage = await in_thread(partial(shutil.disk_usage, folder), None, WAIT_S)
        # Some network file systems report no size at all.
        return usage.free if usage and usage.total else None
    return None


async def in_thread(work: Callable[[], _T], late: _T, timeout_s: float = TEST_S) -> _T:
    """The result of blocking `work`, or `late`. Work that hangs is left behind."""
    running = _threads.submit(work)
    with suppress(TimeoutError):
        await asyncio.wait_for(asyncio.wrap_future(running), timeout_s)
    return running.result() if running.done() else late


# Ports


def _bind(test: Tried, host: str, port: int) -> Tried:
    try:
        family, *_, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        with socket.socket(family, socket.SOCK_STREAM) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind(address)
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            return replace(test, ok=None, text=f"port {port} is in use (by this peer, if it is running)")
        return replace(test, text=f"cannot listen on {_address(host, port)}: {reason(error)}")
    return replace(test, ok=True, text=f"can listen on {_address(host, port)}")


async def _test_port(peer: PeerSettings, kind: Kind, host: str, port: int, trust: Trust | None) -> Tried:
    address, source, until_s = _address(host, port), "", time.monotonic() + TEST_S
    try:
        found = await asyncio.wait_for(
            NAMES.resolve_async(host.strip("[]"), is_verified=bool(trust)), TIMEOUT_S
        )
    except OSError as error:
        trouble = _RESOLVER if isinstance(error, TimeoutError) else trouble_of(error)
    else:
        source = _source_address(found.addresses, port)
        connect = partial(_connect, found.addresses, port, peer.name, trust)
        trouble = await in_thread(connect, _TIMEOUT, until_s - time.monotonic())
    # A refused connection is not a failure, because it shows that the host is reachable.
    ok, text = {
        "": (True, " accepts connections"),
        Why.SILENT: (True, " accepts connections, but no peer answers"),
        Why.STRANGER: (None, f": {trouble.text}"),
        Why.SECRET: (None, f" has {trouble.text}"),
        Why.REFUSED: (None, " refused the connection: reachable, but the peer is not running"),
        Why.TIMEOUT: (False, f": no answer within {TIMEOUT_S:.0f} s"),
    }.get(trouble.why, (False, f": {trouble.text}"))
    test = Tried(f"peer {peer.name} {kind}", ok, address + text, kind, peer.name, "", address, source)
    return test.with_trouble(trouble)


def _connect(addresses: tuple[str, ...], port: int, peer: str, trust: Trust | None) -> Trouble:
    """Connect with small packets, so that the loss of large ones is not mistaken for a closed port."""
    try:
        with sockets.connect(addresses, port, TIMEOUT_S, sockets.SMALL_SEGMENT_BYTES) as sock:
            return _shake_hands(sock, peer, trust) if trust else Trouble()
    except OSError as error:
        return trouble_of(error)


def _shake_hands(sock: socket.socket, peer: str, trust: Trust) -> Trouble:
    """Complete the TLS handshake, or the peer would count and log a refused caller. No link is opened."""
    try:
        with trust.client.wrap_socket(sock) as tls:
            return Trouble() if trust.peer_name(tls) == peer else STRANGER
    except ssl.SSLCertVerificationError:
        return OTHER_SECRET
    except ssl.SSLError as error:
        return _SILENT if isinstance(error, ssl.SSLEOFError) else STRANGER
    except OSError:
        return _SILENT


def _source_address(addresses: Iterable[str], port: int) -> str:
    """The local address on the route to the first routable address. Connecting by UDP sends nothing."""
    for address in addresses:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as sock:
            sock.connect((address, port))
            return str(sock.getsockname()[0])
    return ""


def _address(host: str, port: int) -> str:
    return endpoint_text(host.strip("[]"), port)


# Names


async def _test_name(host: str, users: str) -> Tried:
    late = Tried(f"name {host}", False, f"no answer within {TIMEOUT_S:.0f} s", Kind.NAME, host)
    late = late.with_trouble(_RESOLVER)
    test = await in_thread(partial(_look_up, late), late, TIMEOUT_S)
    if test.why == Why.SLOW:  # one slow lookup can be an empty cache, or a busy machine
        again = await in_thread(partial(_look_up, late), test, 2 * SLOW_LOOKUP_S)
        test = test if again.trouble else again
    return replace(test, text=f"{test.text} (for {users})")


def _look_up(test: Tried) -> Tried:
    began_s = time.monotonic()
    try:
        text = ", ".join(sorted(sockets.addresses_of(test.subject))[:4])
    except UnicodeError:
        return replace(test, text=_NO_NAME.text).with_trouble(_NO_NAME)
    except OSError as error:
        trouble = _NO_NAME if error.errno in NO_SUCH_NAME else _RESOLVER
        return replace(test, text=reason(error)).with_trouble(trouble)
    if (took_s := time.monotonic() - began_s) < SLOW_LOOKUP_S:
        return replace(test, ok=True, text=text).with_trouble(Trouble())
    return replace(test, ok=True, text=f"{text} after {span(took_s)}", took_s=took_s).with_trouble(_SLOW)
