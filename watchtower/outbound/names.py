"""The addresses of names: a fresh answer if it comes within a second, else the last good one.

Every connection queries the system's resolver, so a changed address takes effect at once. The last good
answer is used only while the resolver is slow or failing (as in RFC 8767). An NXDOMAIN from a nameserver
erases it.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import math
import socket
import threading
import time
from collections.abc import Callable, Iterable
from concurrent import futures
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from watchtower.clock import SystemClock
from watchtower.core.addresses import is_address
from watchtower.core.status import Clock
from watchtower.outbound.missing_names import NO_SUCH_NAME, has_address, is_gone
from watchtower.outbound.sockets import addresses_of
from watchtower.outbound.threads import Job, Jobs

log = logging.getLogger(__name__)

UNVERIFIED_S: Final = 86_400.0
"""How long a stale address is used without TLS. Its next owner would receive the message and the login."""
LOOKUP_S: Final = 30.0
"""How long to wait for a name without a known address. If two of three nameservers are dead, each query
takes 10 s."""
NAMES_MAX: Final = 512
ADDRESSES_MAX: Final = 32
SAVED_BYTES_MAX: Final = 2**20
REDATE_S: Final = 3_600.0
"""An unchanged answer is saved again this often, to update its timestamp."""
_SKEW_S: Final = 60.0
_POLL_S: Final = 0.25
_LOGGED_EVERY_S: Final = 300.0

SLOW: Final = "the resolver does not answer in time"
FAILS: Final = "the resolver fails or does not answer"


class ResolverError(socket.gaierror):
    """The resolver did not say whether the name exists. `strerror` is SLOW or FAILS."""

    def __init__(self, text: str) -> None:
        super().__init__(socket.EAI_AGAIN, text)


class Answer(Struct, frozen=True):
    """Addresses, best first. `trouble` says why they are the last known ones, and is "" for fresh ones."""

    addresses: tuple[str, ...]
    trouble: str = ""


class _Known(Struct, frozen=True):
    """The resolver's last answer, which has no addresses if the name does not exist."""

    addresses: tuple[str, ...]
    at_boot: float


class _Saved(Struct, frozen=True):
    addresses: Annotated[tuple[str, ...], Meta(max_length=ADDRESSES_MAX)]
    at_wall: float


def system_lookup(name: str) -> tuple[str, ...]:
    """The addresses of `name`; none if it does not exist. Raises OSError if that is not known."""
    # Without a free descriptor, getaddrinfo reports an unknown name. Opening a socket before and after the
    # lookup raises the real error.
    socket.socket().close()
    try:
        return addresses_of(name)
    except UnicodeError:
        return ()
    except socket.gaierror as error:
        socket.socket().close()
        if error.errno in NO_SUCH_NAME and is_gone(name, error):
            return ()
        raise ResolverError(FAILS) from None


class Names:
    """Looks names up, and remembers the answers. Any thread and any event loop may use it.

    `is_verified` means that TLS will check the name, so an address of any age is safe to use. Failures raise
    ResolverError, socket.gaierror if the name does not exist, or OSError if this host is out of resources.
    """

    def __init__(self, clock: Clock, lookup: Callable[[str], tuple[str, ...]] = system_lookup) -> None:
        self._clock = clock
        self._lookup = lookup
        self._jobs = Jobs("lookup", self._ask)
        self._lock = threading.Lock()
        self._known: dict[str, _Known] = {}
        self._saved: dict[str, _Known] = {}
        self._logged_boot = -math.inf

    def look_ahead(self, hosts: Iterable[str]) -> None:
        """Begin to look up those of `hosts` that are names, and keep threads for later lookups."""
        names = _names(hosts)
        self._jobs.threads.keep(min(len(names), 4))
        for name in names:
            self._jobs.join(name)

    def knows(self, hosts: Iterable[str]) -> bool:
        """True if there has been an answer for each of `hosts`."""
        return all(_key(name) in self._known for name in _names(hosts))

    def last_known(self, host: str) -> tuple[str, ...]:
        """The addresses in the latest answer for `host`, without a lookup."""
        if is_address(host):
            return (host,)
        known = self._known.get(_key(host))
        return known.addresses if known else ()

    def resolve(
        self, host: str, *, is_verified: bool, is_wanted: Callable[[], bool] = lambda: True
    ) -> Answer:
        """The addresses of `host`. The wait for a slow resolver ends early once `is_wanted` is false."""
        if is_address(host):
            return Answer((host,))
        job, until_s = self._jobs.join(host.lower()), time.monotonic() + LOOKUP_S
        while not (answer := self._answer(host, job, until_s, is_verified=is_verified)):
            if not job.future.done() and not job.fresh_for_s and not is_wanted():
                raise ResolverError(SLOW)
            futures.wait([job.future], job.fresh_for_s or _POLL_S)
        return answer

    async def resolve_async(self, host: str, *, is_verified: bool) -> Answer:
        """As `resolve`, without blocking the loop. The lookup goes on if the caller is cancelled."""
        if is_address(host):
            return Answer((host,))
        job, until_s = self._jobs.join(host.lower()), time.monotonic() + LOOKUP_S
        # Poll, because a callback for each caller would pile up on a lookup that hangs.
        pause_s = 0.001
        while not (answer := self._answer(host, job, until_s, is_verified=is_verified)):
            await asyncio.sleep(min(pause_s, job.fresh_for_s or _POLL_S))  # noqa: TID251 - see above
            pause_s = min(pause_s * 2, _POLL_S / 5)
        return answer

    def _answer(self, host: str, job: Job, until_s: float, *, is_verified: bool) -> Answer | None:
        """The fresh or last known answer, or None if the caller should keep waiting."""
        if job.fresh_for_s:
            return None
        is_done = job.future.done()
        error = job.future.exception() if is_done else ResolverError(SLOW)
        known, now_boot = self._known.get(_key(host)), self._clock.now().boot
        if error is None:
            if known is None or not known.addresses:
                raise socket.gaierror(socket.EAI_NONAME, "the name does not resolve")
            return Answer(known.addresses)
        if known and known.addresses and (is_verified or now_boot - known.at_boot < UNVERIFIED_S):
            trouble = (error.strerror or "") if isinstance(error, ResolverError) else "no lookup is possible"
            if now_boot - self._logged_boot >= _LOGGED_EVERY_S:
                self._logged_boot = now_boot
                log.warning("%s; the last known addresses of channels, proxies and peers are used", trouble)
            return Answer(known.addresses, trouble)
        if is_done or time.monotonic() >= until_s:
            raise error
        return None

    def _ask(self, name: str) -> None:
        fresh = _Known(self._lookup(name)[:ADDRESSES_MAX], self._clock.now().boot)
        old = self._known.get(_key(name), fresh)
        families = set(map(_family, fresh.addresses))
        lacking = tuple(one for one in old.addresses if _family(one) not in families)
        if families and lacking and fresh.at_boot - old.at_boot < UNVERIFIED_S:
            # getaddrinfo does not report a failure for just one family, which may be the only usable one.
            half = ADDRESSES_MAX // 2
            self._keep(name, _Known(fresh.addresses[:half] + lacking[:half], old.at_boot))
            if has_address(name, _family(lacking[0])) is not False:
                return
        self._keep(name, fresh)

    def _keep(self, name: str, known: _Known) -> None:
        with self._lock:
            self._known[_key(name)] = known
            self._trim()

    def _trim(self) -> None:
        while len(self._known) > NAMES_MAX:
            del self._known[min(self._known, key=lambda key: self._known[key].at_boot)]

    # Across restarts

    @property
    def is_saved(self) -> bool:
        """False if `save` has something to write."""
        with self._lock:
            return all(_is_same(known, self._saved.get(key)) for key, known in self._known.items())

    def save(self, write: Callable[[bytes], None]) -> None:
        """Pass what is known to `write`, which may block and raise."""
        with self._lock:
            known, now = dict(self._known), self._clock.now()
        to_wall = now.wall - now.boot
        saved = {
            key: _Saved(one.addresses, one.at_boot + to_wall) for key, one in known.items() if one.addresses
        }
        write(msgspec.json.encode(saved))
        self._saved = known

    def restore(self, content: bytes) -> None:
        """Load the output of `save`, keeping any newer answers. Raises ValueError if it is damaged."""
        if len(content) > SAVED_BYTES_MAX:
            raise ValueError("it is too large")
        try:
            saved = msgspec.json.decode(content, type=dict[str, _Saved])
        except RecursionError:
            raise ValueError("it is nested too deeply") from None
        if len(saved) > NAMES_MAX or not all(
            is_address(a) for entry in saved.values() for a in entry.addresses
        ):
            raise ValueError("it contains something other than addresses")
        now, restored = self._clock.now(), {}
        for key, entry in saved.items():
            age_s = now.wall - entry.at_wall
            # A date in the future says nothing about the age.
            restored[key] = _Known(
                entry.addresses, now.boot - (max(age_s, 0) if age_s > -_SKEW_S else UNVERIFIED_S)
            )
        with self._lock:
            self._saved, self._known = restored, restored | self._known
            self._trim()


def _names(hosts: Iterable[str]) -> set[str]:
    return {host.lower() for host in hosts if host and not is_address(host)}


def _family(address: str) -> int:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _key(name: str) -> str:
    """The hash of a name. The name itself is not saved, because the host of a channel can be a secret."""
    return hashlib.sha256(name.lower().encode(errors="replace")).hexdigest()


def _is_same(known: _Known, saved: _Known | None) -> bool:
    if saved is None or not known.addresses:
        return not known.addresses and not (saved and saved.addresses)
    return set(known.addresses) == set(saved.addresses) and known.at_boot - saved.at_boot < REDATE_S


NAMES: Final = Names(SystemClock())
"""The whole process shares this instance, as it shares the system's resolver."""
