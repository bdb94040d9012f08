"""What the probes of one process share: resolver, TLS contexts, HTTP engine, ICMP sockets, subprocesses.

The engine and the session are created on first use because they belong to the running event loop.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

import aiohappyeyeballs

from watchtower import __version__
from watchtower.core.settings import DnsSettings
from watchtower.core.status import Clock
from watchtower.core.targets import Target, Trusting
from watchtower.outbound.threads import Jobs
from watchtower.probes.failures import LocalError
from watchtower.probes.net.certificate_cache import CertificateCache
from watchtower.probes.net.certificates import NO_PEMS, PEMS_KEPT_S, Pems, Roots, Trust, roots, trust
from watchtower.probes.net.connection import NEXT_ADDRESS_AFTER_S, Resolver, dial
from watchtower.probes.net.curl import Engine
from watchtower.probes.net.ping import Pinger
from watchtower.probes.net.tokens import Tokens
from watchtower.probes.probe import ProbeRun, Resources, socket_factory
from watchtower.probes.subprocesses import Children

if TYPE_CHECKING:
    import aiohttp

    from watchtower.aws.region import Region
    from watchtower.probes.net.nameservers import Finder

ROOTS_WAIT_S: Final = 5.0
"""After this long, probes start without the system's roots, so that a hung disk stops only those that
verify certificates."""
_Memory = TypeVar("_Memory")


class Tools:
    """The shared resources of all probes. `link_up(peer)` is whether the cluster link to `peer` is up.

    `storage_path` is set in a running peer, and empty for a one-off probe.
    """

    def __init__(self, clock: Clock, me: str, link_up: Callable[[str], bool], storage_path: str = "") -> None:
        self.folder = Path(storage_path) / me if storage_path else None
        self._shared: dict[Callable[[Tools], Any], Any] = {}
        self.clock = clock
        self.link_up = link_up
        self.user_agent = f"watchtower/{__version__} (peer={me})"
        self.resources = Resources()
        self.resolver = Resolver()
        # Load now: OpenSSL silently skips a bundle that it cannot open, so a context created while
        # descriptors are exhausted would reject every certificate from then on.
        self._verified: Trust | None = None
        self.roots = Roots()
        self._load_roots()
        self._unverified = trust(verify=False)
        self._contexts: dict[tuple[bool, Pems], tuple[Trust, float]] = {}
        self._file_checks = Jobs("files", _try_reading)
        self.certificates = CertificateCache()
        self.pinger = Pinger(clock)
        self.tokens = Tokens(clock)
        self.without_edns: set[tuple[str, int]] = set()
        """DNS servers that only answer queries without EDNS."""
        self.wants_tls: set[tuple[Target, tuple[str, int]]] = set()
        """Databases that have accepted a login only over TLS."""
        self._memories: dict[Target, Any] = {}
        self._finders: dict[DnsSettings, Finder] = {}
        self._regions: dict[str, Region] = {}
        self._engine: Engine | None = None
        self.children = Children()
        self._session: aiohttp.ClientSession | None = None

    def _load_roots(self) -> None:
        def load() -> None:
            verified = trust(verify=True)
            self.roots = roots()
            self._verified = verified

        thread = threading.Thread(target=load, name="roots", daemon=True)
        try:
            thread.start()
        except RuntimeError:  # no thread can be started
            load()
        else:
            thread.join(ROOTS_WAIT_S)

    def system_trust(self) -> Trust:
        """The context with the system's roots. Raises LocalError until they have been read."""
        if self._verified is None:
            which, now_boot = "the system's CA file", self.clock.now().boot
            raise LocalError(self.resources.note_hung_file(which, now_boot, lambda: bool(self._verified)))
        return self._verified

    async def check_files(self, target: Target, run: ProbeRun) -> None:
        """Raise LocalError if a PEM file of `target` hangs: libraries would read it on the event loop."""
        if not isinstance(target, Trusting) or not (target.ca or target.cert):
            return
        read = await run.wait_for_file(self._file_checks, (target.ca, target.cert, target.key))
        if not read.done():
            which = "the CA file, certificate or key of a service"
            raise LocalError(self.resources.note_hung_file(which, self.clock.now().boot, read.done))

    def trust(self, *, verify: bool, pems: Pems = NO_PEMS) -> Trust:
        """The shared TLS context for these settings. Raises LocalError if a PEM file is unusable."""
        if pems == NO_PEMS:
            return self.system_trust() if verify else self._unverified
        if verify and not pems.ca:
            self.system_trust()
        now_boot = self.clock.now().boot
        context, read_boot = self._contexts.get((verify, pems), (None, 0.0))
        if context is None or now_boot - read_boot > PEMS_KEPT_S:
            try:
                context = trust(verify=verify, pems=pems)
            except OSError as error:
                reason = getattr(error, "reason", "") or error.strerror or type(error).__name__
                raise LocalError(f"a PEM file of this service cannot be used here ({reason})") from None
            self._contexts[verify, pems] = context, now_boot
        return context

    def memory(self, target: Target, create: Callable[[], _Memory]) -> _Memory:
        """The state that is kept between the probes of `target`."""
        memory: _Memory | None = self._memories.get(target)
        if memory is None:
            memory = self._memories[target] = create()
        return memory

    def shared(self, create: Callable[[Tools], _Memory]) -> _Memory:
        """The object that all probes of a kind share. Its `close` coroutine is awaited at shutdown."""
        if create not in self._shared:
            self._shared[create] = create(self)
        shared: _Memory = self._shared[create]
        return shared

    def finder(self, settings: DnsSettings) -> Finder:
        """The shared finder of nameservers for these settings."""
        from watchtower.probes.net.nameservers import Finder  # noqa: PLC0415 - dnspython is large

        if settings not in self._finders:
            self._finders[settings] = Finder(settings, self.resolver, self.clock)
        return self._finders[settings]

    def region(self, name: str) -> Region:
        """The shared reader of an AWS region."""
        from watchtower.aws.region import Region  # noqa: PLC0415 - few configurations need it

        if name not in self._regions:
            self._regions[name] = Region(name, self.clock, is_probe=True)
        return self._regions[name]

    def engine(self) -> Engine:
        """The engine for HTTP requests."""
        if self._engine is None:
            self._engine = Engine()
        return self._engine

    def session(self, create: Callable[[Resolver], aiohttp.ClientSession]) -> aiohttp.ClientSession:
        """The session for WebSocket connections. The caller passes `create`, so only it imports aiohttp."""
        if self._session is None:
            self._session = create(self.resolver)
        return self._session

    async def connect(self, host: str, port: int, run: ProbeRun) -> socket.socket:
        """Connect to the first address of `host` that accepts. The caller closes the socket.

        Raises OSError, or UnicodeError for an invalid name.
        """
        run.new_connection()
        addresses = await self.resolver.lookup(host, port)
        run.enter("connect")
        if len(addresses) == 1:
            connected = await dial(addresses[0], run)
            run.attempts.clear()
        else:
            connected = await aiohappyeyeballs.start_connection(
                addresses,
                happy_eyeballs_delay=NEXT_ADDRESS_AFTER_S,
                interleave=1,
                socket_factory=socket_factory,
            )
            run.connected()
        run.is_reached = True
        run.enter("")
        return connected

    async def close(self) -> None:
        """Close all sockets and kill running subprocesses."""
        for shared in self._shared.values():
            await shared.close()
        if self._session is not None:
            await self._session.close()
        if self._engine is not None:
            self._engine.close()
        for region in self._regions.values():
            region.close()
        self.pinger.close()
        await self.children.close()
        await self.resolver.close()


def _try_reading(paths: tuple[str, ...]) -> None:
    for path in filter(None, paths):
        with suppress(OSError), Path(path).open("rb") as file:  # the probe reports an unusable file
            file.read(1)
