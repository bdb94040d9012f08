"""The health of this peer as a vantage point: network, resolver, process, clock, agreement with others.

An unhealthy peer votes unknown instead of down, but only on the failures that its trouble can explain. It
recovers after two successful reference checks, or some seconds after the lag or the clock step.

Lag counts only in the process that runs the probes. When workers run them, lag in the peer's own event loop
cannot distort a result. The peer only has to read the results that arrived in the meantime before it reports.
"""

from __future__ import annotations

import asyncio
import errno
import math
import os
import socket
from collections.abc import Callable, Coroutine
from contextlib import suppress
from enum import Enum, auto
from typing import Final
from urllib.parse import urlsplit

from watchtower.clock import wait_event
from watchtower.core.model import Basis, Instant, Opinion, Result, ResultKind
from watchtower.core.probing.local_problems import Cause
from watchtower.core.settings import Service, Settings
from watchtower.core.status import Clock, Trouble
from watchtower.probes.failures import LocalError
from watchtower.probes.lookups import Lookups, wait_in_parts
from watchtower.probes.net.connection import NO_ANSWER, AddressInfo, Resolver, connect
from watchtower.probes.probe import SLOW_LOOKUP_S
from watchtower.probes.uplink import Uplink
from watchtower.supervision import TaskSupervisor

_NETWORK_DOWN: Final = "its own network may be down"
LATE_S: Final = 1.0
LATE_REMEMBERED_S: Final = 10.0
PAUSED_S: Final = 5.0
CATCH_UP_S: Final = 3.0
"""After a pause of its loop, a peer has this long to read the results of its workers."""
BEHIND_S_MAX: Final = 30.0
"""A peer that is too busy to catch up reports the results it has read, until they are this old and so
stale."""
CLOCK_STEP_S: Final = 5.0
STEP_REMEMBERED_S: Final = 30.0
RECOVER_AFTER_CHECKS: Final = 2
REPORT_AFTER_S: Final = 5.0
"""A problem affects votes at once, but is reported only if it lasts this long, which one lag spike does
not."""
_BEHIND: Final = f"its probe results come more than {BEHIND_S_MAX:.0f} s late"
_NO_UPLINK: Final = f"{_NETWORK_DOWN}: no channel's host and no service at a public address answers"
CHECK_WAIT_S: Final = 3.0
CHECK_WAIT_LATE_S: Final = 10.0
"""How long a failure waits for its reference check: normally, and while the event loop is lagging."""

EVERY_S: Final = 5.0
AT_MOST_EVERY_S: Final = 0.5
TIMEOUT_S: Final = 2.0
_PORTS: Final = {"http": 80, "https": 443, "tcp": 0}
_SHORTAGES: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


class Reach(Enum):
    """The outcome of a reference check.

    REFUSED means that no target accepts and one refuses, as behind a firewall that rejects connections.
    UNRESOLVED means that no target has an address. NO_SOCKET means that this process cannot open a socket.
    """

    REACHED = auto()
    UNREACHED = auto()
    REFUSED = auto()
    UNRESOLVED = auto()
    NO_SOCKET = auto()


OnCheck = Callable[[Reach, float, str], None]
"""Called with the outcome of a check, its start time and its targets."""


_ANY_FAILURE: Final = frozenset((Cause.PAUSE, Cause.DISSENT))
NO_NETWORK: Final = frozenset((Cause.NETWORK, Cause.REFERENCE_NAMES, Cause.UPLINK))
_NO_CONNECTION: Final = _ANY_FAILURE | NO_NETWORK | {Cause.PROCESS}
_EXPLAINED_BY: Final[dict[ResultKind | Basis, frozenset[Cause]]] = {
    ResultKind.STATUS: _ANY_FAILURE,
    Basis.CONTENT: _ANY_FAILURE,
    Basis.DATE: _ANY_FAILURE | {Cause.CLOCK},
    Basis.TRANSPORT: _NO_CONNECTION | {Cause.LAG},
    ResultKind.TIMEOUT: _NO_CONNECTION | {Cause.LAG},
    ResultKind.RESET: _NO_CONNECTION | {Cause.LAG},  # servers hang up on slow clients
    ResultKind.TLS: _NO_CONNECTION | {Cause.CLOCK},
}
"""All other failures default to _NO_CONNECTION. For resolver problems, see Result.without_lookup."""


def explanations(result: Result, service: Service) -> frozenset[Cause]:
    """The kinds of local problems that could have caused this failed result."""
    if service.kind == "exec":
        return frozenset(Cause)  # a program may depend on anything
    is_condition = result.kind is ResultKind.CONDITION
    causes = _EXPLAINED_BY.get(result.basis if is_condition else result.kind, _NO_CONNECTION)
    if service.target.is_proxied():
        causes |= NO_NETWORK  # a proxy that has lost its uplink responds with an error page
    # A warning implies a response, so the service is not among those that only this peer sees down.
    return causes - _ANY_FAILURE if is_condition and result.opinion is Opinion.DEGRADED else causes


class Health:
    """Collects the reasons to distrust this peer's failed probes. Pure."""

    def __init__(self, now: Instant) -> None:
        self._successes = RECOVER_AFTER_CHECKS
        self._reference_bad: dict[Cause, str] = {}
        self._checked_boot = self._given_up_boot = 0.0
        self.reached_boot = float("-inf")
        """The start of the first successful reference check after a failed one."""
        self._late_until_boot = 0.0
        self._late_s = 0.0
        self._paused_until_boot = 0.0
        self._behind_since_boot = math.inf
        self._stepped_until_boot = 0.0
        self._wall_minus_boot = now.wall - now.boot
        self._since_boot = 0.0
        self.lookups = Lookups()
        self.uplink = Uplink()
        self.has_reference = True
        """False for a single peer without `cluster.reference`; set by Vantage."""
        self.trouble = Trouble()
        """A problem of the scheduler or the workers; set by Vantage."""
        self.dissent = ""
        """Set by Vantage when the other peers contradict most of our down votes."""

    def note_reference(self, reach: Reach, began_boot: float, targets: str) -> None:
        """Record the outcome of a reference check that began at `began_boot`."""
        self._checked_boot = began_boot
        if reach is Reach.REACHED and not self._successes:
            self.reached_boot = began_boot
        self._successes = self._successes + 1 if reach is Reach.REACHED else 0
        if reach in (Reach.UNREACHED, Reach.REFUSED):
            reason = f"{_NETWORK_DOWN}: it cannot reach any address of cluster.reference ({targets})"
            self._reference_bad = {Cause.NETWORK: reason}
        elif reach is Reach.UNRESOLVED:
            reason = f"its resolver returns no address for cluster.reference ({targets})"
            self._reference_bad = {Cause.REFERENCE_NAMES: reason}
        elif reach is Reach.NO_SOCKET:
            self._reference_bad = {Cause.PROCESS: "it has no free file descriptor or memory for a connection"}
        elif self._successes >= RECOVER_AFTER_CHECKS:
            self._reference_bad = {}

    def forget_reference(self) -> None:
        """Clear a failed reference check when no targets are left that could succeed."""
        self._successes, self._reference_bad, self.reached_boot = RECOVER_AFTER_CHECKS, {}, float("-inf")

    def note_loop_lag(self, lag_s: float, now: Instant) -> None:
        """Record the event loop lag, and check for a step of the wall clock."""
        if lag_s > LATE_S:
            self._late_until_boot, self._late_s = now.boot + LATE_REMEMBERED_S, lag_s
        if lag_s > PAUSED_S:
            self._paused_until_boot = now.boot + LATE_REMEMBERED_S
        difference = now.wall - now.boot
        if abs(difference - self._wall_minus_boot) > CLOCK_STEP_S:
            self._stepped_until_boot = now.boot + STEP_REMEMBERED_S
        self._wall_minus_boot = difference

    def awaits_check(self, since_boot: float, now: Instant) -> bool:
        """Whether a failure from `since_boot` still waits for a reference check that began after it."""
        wait_s = CHECK_WAIT_LATE_S if now.boot < self._late_until_boot else CHECK_WAIT_S
        # Later lag must not withdraw a vote that has already stopped waiting.
        self._given_up_boot = max(self._given_up_boot, now.boot - wait_s)
        checked_boot = min(self._checked_boot if self.has_reference else math.inf, self.uplink.known_boot)
        return since_boot > max(checked_boot, self._given_up_boot)

    @property
    def network_fault(self) -> str:
        """Why the reference checks do not show a working network, or ""."""
        return next(iter(self._reference_bad.values()), "")

    def is_checked_since(self, boot: float) -> bool:
        """Whether a reference check that began at or after `boot` has ended."""
        return self._checked_boot >= boot

    def is_catching_up(self, now: Instant) -> bool:
        """Whether the votes are outdated because of unread results, and CATCH_UP_S has not yet passed."""
        is_behind = self._behind_s(now) > PAUSED_S
        self._behind_since_boot = min(self._behind_since_boot, now.boot) if is_behind else math.inf
        return is_behind and now.boot - self._behind_since_boot < CATCH_UP_S

    def _behind_s(self, now: Instant) -> float:
        return 0.0 if self.trouble.read_boot is None else now.boot - self.trouble.read_boot

    def _own_lag(self, now: Instant) -> str:
        return f"its own event loop was {self._late_s:.1f} s late" if now.boot < self._late_until_boot else ""

    def _pause(self, late: str, now: Instant) -> str:
        if self.trouble.is_paused:
            return self.trouble.reason
        if not self.is_catching_up(now) and self._behind_s(now) > BEHIND_S_MAX:
            return _BEHIND
        have_workers_probed = self.trouble.read_boot is not None and not self.trouble.reason
        return late if now.boot < self._paused_until_boot and not have_workers_probed else ""

    def troubles(self, now: Instant) -> dict[Cause, str]:
        """Every current problem with its description, the most important first."""
        late = self._own_lag(now)
        workers = Cause.FILE if self.trouble.is_hung_file else Cause.PROCESS
        found = (
            (Cause.LAG if self.trouble.is_late else workers, self.trouble.reason),
            (Cause.NETWORK, self._reference_bad.get(Cause.NETWORK)),
            (Cause.UPLINK, _NO_UPLINK if self.uplink.is_lost else ""),
            (Cause.RESOLVER, self.lookups.fault),
            *self._reference_bad.items(),
            (Cause.LAG, late if self.trouble.read_boot is None else ""),
            (Cause.PAUSE, self._pause(late, now)),
            (Cause.CLOCK, "its wall clock was stepped" if now.boot < self._stepped_until_boot else ""),
            (Cause.DISSENT, self.dissent),
        )
        return {cause: reason for cause, reason in found if reason}

    def reason(self, now: Instant) -> str:
        """Why this peer is unhealthy, or ""."""
        return next(iter(self.troubles(now).values()), "")

    def lasting_trouble(self, now: Instant) -> tuple[Cause, str] | None:
        """Why this peer is unhealthy, once that has lasted REPORT_AFTER_S.

        A shortage of descriptors is reported at once.
        """
        troubles = self.troubles(now).items()
        if not troubles:
            self._since_boot = 0.0
        elif not self._since_boot:
            self._since_boot = now.boot
        if Cause.PROCESS in self._reference_bad:
            # The peer accepts no connections either, and the alert should say why.
            return next(iter(troubles))
        due_boot = self._since_boot + REPORT_AFTER_S
        return next(((cause, why) for cause, why in troubles if self._seen_boot(why, now) >= due_boot), None)

    def _seen_boot(self, reason: str, now: Instant) -> float:
        """When this trouble was last present. A lag is remembered for longer than it lasts."""
        if reason == self._own_lag(now):
            return self._late_until_boot - LATE_REMEMBERED_S
        return (self.trouble.ended_boot if reason == self.trouble.reason else None) or now.boot


class Reference:
    """Checks that this peer's network works: any one reference target must accept a TCP connection.

    Without configured targets the other peers are used, and uplink.py watches the way beyond them. While a
    lookup is slow or gets no answer, the previous addresses are used, because this check is about the network
    and not the resolver.
    """

    def __init__(self, settings: Settings, clock: Clock, on_check: OnCheck) -> None:
        self._clock = clock
        self._on_check = on_check
        self._wake = asyncio.Event()
        self._resolver = Resolver()
        self._tasks = TaskSupervisor()
        self._addresses: dict[tuple[str, int], list[AddressInfo]] = {}
        self._lookups: dict[tuple[str, int], asyncio.Task[None]] = {}
        self._was_refused = False
        """Whether a target has refused during the current check."""
        self.reload(settings)

    def reload(self, settings: Settings) -> None:
        """Apply new reference targets."""
        self._targets = targets(settings)
        self._addresses = {one: known for one, known in self._addresses.items() if one in self._targets}
        self._lookups = {one: task for one, task in self._lookups.items() if not task.done()}
        # A refusal from a peer proves that the network works; from a public target it suggests a firewall.
        self._are_peers = not settings.cluster.reference
        self._wake.set()

    def check_soon(self) -> None:
        """Check now, because a probe has failed."""
        self._wake.set()

    async def run(self) -> None:
        """Check every EVERY_S until cancelled. Call once."""
        try:
            while True:
                if self._targets:
                    await self._check()
                await asyncio.sleep(AT_MOST_EVERY_S)  # noqa: TID251 - rate limit when many services fail
                await wait_event(self._wake, EVERY_S)
                self._wake.clear()
        finally:
            await self._tasks.stop()
            await self._resolver.close()

    async def _check(self) -> None:
        began_boot, checked = self._clock.now().boot, self._targets
        self._was_refused = False
        try:
            if await any_succeeds([self._reaches(target) for target in checked]):
                reach = Reach.REACHED
            elif self._was_refused:
                reach = Reach.REFUSED
            else:
                reach = Reach.UNREACHED if any(map(self._addresses.get, checked)) else Reach.UNRESOLVED
        except LocalError:
            reach = Reach.NO_SOCKET
        self._on_check(reach, began_boot, ", ".join(f"{host}:{port}" for host, port in checked))

    async def _reaches(self, target: tuple[str, int]) -> bool:
        """Whether any address of `target` accepts. All are tried at once."""
        lookup = self._lookups.get(target)
        if lookup is None or lookup.done():
            lookup = self._lookups[target] = self._tasks.once("a lookup", self._look_up(target))
        await wait_in_parts([lookup], SLOW_LOOKUP_S if self._addresses.get(target) else TIMEOUT_S)
        return await any_succeeds([self._connects(address) for address in self._addresses.get(target, ())])

    async def _look_up(self, target: tuple[str, int]) -> None:
        try:
            self._addresses[target] = await self._resolver.lookup(*target)
        except socket.gaierror as error:
            if error.errno not in NO_ANSWER:
                self._addresses.pop(target, None)
        except (OSError, UnicodeError):
            return

    async def _connects(self, address: AddressInfo) -> bool:
        """Whether a TCP connect succeeds, or is refused where that counts. Raises LocalError."""
        reach = await connect_to(address)
        self._was_refused |= reach is Reach.REFUSED
        return reach is Reach.REACHED or (reach is Reach.REFUSED and self._are_peers)


async def connect_to(address: AddressInfo) -> Reach:
    """Open a TCP connection and close it: REACHED, REFUSED or UNREACHED. Raises LocalError."""
    try:
        with socket.socket(*address[:3]) as sock:
            await _connect_in_time(sock, address)
    except ConnectionRefusedError:
        return Reach.REFUSED
    except OSError as error:
        if error.errno in _SHORTAGES:
            raise LocalError from error
        return Reach.UNREACHED
    return Reach.REACHED


async def _connect_in_time(sock: socket.socket, address: AddressInfo) -> None:
    """Connect within TIMEOUT_S. Raises OSError.

    The state of the socket decides, because a lagging loop may run the timer before it sees the connection.
    """
    try:
        async with asyncio.timeout(TIMEOUT_S):
            await connect(sock, address[4])
    except TimeoutError:
        if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code)) from None
        sock.getpeername()


async def any_succeeds(attempts: list[Coroutine[None, None, bool]]) -> bool:
    """Run the attempts concurrently until one succeeds. If none does, the first exception is raised."""
    tasks = [asyncio.create_task(attempt) for attempt in attempts]
    try:
        for finished in asyncio.as_completed(tasks):
            with suppress(LocalError):
                if await finished:
                    return True
        return any(task.result() for task in tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def targets(settings: Settings) -> tuple[tuple[str, int], ...]:
    """(host, port) of every reference target: the configured ones, else the other peers."""
    cluster = settings.cluster
    urls = cluster.reference or tuple(
        peer.http_url for peer in cluster.peers if peer.name != settings.me and peer.http_url
    )
    parts = [urlsplit(url) for url in urls]
    return tuple((part.hostname or "", part.port or _PORTS.get(part.scheme, 0)) for part in parts)
