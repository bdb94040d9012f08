"""Decides when each service is probed, and runs the probes.

Schedule computes what is due, Admission limits concurrency, and Scheduler starts one task per probe. A probe
is skipped if the previous one is still running, and stale if it could not start before the next was due. Both
are counted: overload never makes a service down. Time in the queue does not count towards a timeout.
"""

from __future__ import annotations

import asyncio
import hashlib
import heapq
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.clock import wait_event
from watchtower.core.model import Instant, Opinion, Result, ResultKind
from watchtower.core.settings import (
    EXTRA_SHARE,
    JITTER_MAX,
    UNANSWERED_AFTER_S,
    Service,
    Settings,
)
from watchtower.core.status import Clock, ProbeFunction, ProbeStats, Trouble
from watchtower.probes.net.connection import is_address
from watchtower.probes.probe import Resources
from watchtower.supervision import TaskSupervisor

log = logging.getLogger(__name__)

FIRST_PROBE_WITHIN_S: Final = 20.0
FIRST_PROBES_PER_S: Final = 100
PROBES_PER_SLOT: Final = 10
SLOT_S_MIN: Final = 0.01
SLOT_S_MAX: Final = 0.1

HOST_HELD_S: Final = 1.0

WAKE_AT_LEAST_S: Final = 0.1
"""The scheduler also measures event loop lag, so it must wake more often than LAG_MAX_S."""
LAG_MAX_S: Final = 0.25
LAG_MAX_SHARE: Final = 0.1
LOOKUPS_MAX: Final = 16
"""Concurrent lookups ahead of first probes. Beyond this, probes start without one."""

Find = Callable[[str, int], Awaitable[str]]
"""Resolves host and port to an address; "" if that fails or is slow."""


class _RunningProbe(Struct, frozen=True):
    task: asyncio.Task[None]
    number: int
    host: str
    is_extra: bool


class Scheduler:
    """Probes this peer's services until `run` is cancelled.

    `find` resolves a name before its first probe. `first` names the services to probe before all others.
    `on_unanswered` is called for a probe that is still running after UNANSWERED_AFTER_S.
    """

    def __init__(
        self,
        settings: Settings,
        probe: ProbeFunction,
        clock: Clock,
        on_result: Callable[[Result], None],
        *,
        find: Find | None = None,
        resources: Resources | None = None,
        first: Callable[[], tuple[str, ...]] = tuple,
        on_unanswered: Callable[[str], None] = lambda _name: None,
    ) -> None:
        self._probe = probe
        self._clock = clock
        self._on_result = on_result
        self._find = find
        self._resources = resources or Resources()
        self._first = first
        self._on_unanswered = on_unanswered
        self._schedule = Schedule(settings, clock.now())
        self._admission = Admission(settings.probe.concurrency, settings.probe.per_host)
        self._hosts = Hosts()
        self._tasks = TaskSupervisor()
        self._in_flight: dict[str, _RunningProbe] = {}
        self._lookups: dict[str, asyncio.Task[None]] = {}
        self._recent: deque[tuple[float, str, int]] = deque()
        self._wake = asyncio.Event()
        self._lags: deque[tuple[float, float]] = deque(maxlen=64)
        self._wakes_boot = float("inf")
        self._retried: set[str] = set()
        self.stats = ProbeStats()

    def reload(self, settings: Settings) -> None:
        """Apply new settings and cancel the probes of removed or changed services."""
        self._admission.set_bounds(settings.probe.concurrency, settings.probe.per_host)
        obsolete = set(self._schedule.reload(settings, self._clock.now().boot))
        self._admission.forget(obsolete)
        self._hosts.forget(obsolete)
        self._retried -= obsolete
        for name in obsolete:
            lookup, running = self._lookups.pop(name, None), self._in_flight.pop(name, None)
            if lookup is not None:
                lookup.cancel()
            if running is not None:
                running.task.cancel()
                self._admission.end(running.number, running.host)
        self._wake.set()

    def probe_now(self, names: tuple[str, ...], in_s: float = 0.0) -> None:
        """Schedule an extra probe of these services in `in_s` seconds."""
        at_boot = self._clock.now().boot + in_s
        self._schedule.add_extra(names, at_boot)
        if at_boot < self._wakes_boot:
            self._wake.set()

    def trouble(self) -> Trouble:
        """The current shortage of local resources, if any."""
        return Trouble(reason=self._resources.reason(self._clock.now().boot))

    def lag_s(self) -> float:
        """The worst event loop lag in the last second."""
        return self._lag_since(self._clock.now().boot - 1.0)

    async def run(self) -> None:
        """Probe until cancelled, then cancel the running probes."""
        self.probe_now(self._first())
        try:
            while True:
                self._take_due()
                self._report_unanswered()
                await self._sleep()
        finally:
            await self._tasks.stop()

    async def _sleep(self) -> None:
        """Sleep until the next slot with a due probe, or until woken."""
        now_boot = self._clock.now().boot
        until_boot = min(self._schedule.next_boot(), now_boot + WAKE_AT_LEAST_S)
        until_boot = max(until_boot, now_boot + self._schedule.slot_s)
        self._wakes_boot = until_boot
        if not await wait_event(self._wake, until_boot - now_boot):
            woke_boot = self._clock.now().boot
            if woke_boot - until_boot > LAG_MAX_S:
                self._lags.append((woke_boot, woke_boot - until_boot))
        self._wakes_boot = float("inf")
        self._wake.clear()

    def _take_due(self) -> None:
        for due in self._schedule.take_due(self._clock.now().boot):
            service = self._schedule.service(due.name)
            if service is None:
                continue
            if due.name in self._in_flight:
                self._skip(due)
            elif due.name in self._lookups:
                self.stats.stale_total += not due.is_extra
            elif self._needs_lookup(service):
                self._lookups[due.name] = self._tasks.once(
                    "resolving a host", self._resolve_host(service, due)
                )
            else:
                self._admit(due, service)
        self._start_admitted()

    def _skip(self, due: Due) -> None:
        """Leave out a probe while another of its service runs. An extra one on either side is no overload."""
        running = self._in_flight.get(due.name)
        self.stats.skipped_total += running is not None and not running.is_extra and not due.is_extra

    def _admit(self, due: Due, service: Service) -> None:
        # A queued probe keeps its position, so overload slows all services equally.
        is_first = self._admission.put(due, self._hosts.host(service))
        self.stats.stale_total += not is_first and not due.is_extra

    def _start_admitted(self) -> None:
        now_boot = self._clock.now().boot
        while (admitted := self._admission.take(len(self._in_flight), now_boot)) is not None:
            due, host = admitted
            service = self._schedule.service(due.name)
            if service is None or due.name in self._in_flight:
                self._skip(due)
                self._admission.end(due.number, host)
                continue
            self.stats.started_total += 1
            self.stats.lag_s = max(0.0, now_boot - due.at_boot)
            task = self._tasks.once("a probe", self._run_probe(service, due.number, host))
            self._in_flight[due.name] = _RunningProbe(task, due.number, host, due.is_extra)
            self._recent.append((now_boot, due.name, due.number))
        self.stats.in_flight = len(self._in_flight)
        self.stats.waiting = self._admission.waiting

    def _report_unanswered(self) -> None:
        """Report probes that have been running for UNANSWERED_AFTER_S, unless our own loop lagged."""
        now_boot = self._clock.now().boot
        while self._recent and self._recent[0][0] <= now_boot - UNANSWERED_AFTER_S:
            started_boot, name, number = self._recent.popleft()
            running = self._in_flight.get(name)
            is_running = running is not None and running.number == number
            if is_running and self._lag_since(started_boot) <= LAG_MAX_S:
                self._on_unanswered(name)

    def _needs_lookup(self, service: Service) -> bool:
        is_known = self._find is None or self._hosts.knows(service)
        return not is_known and len(self._lookups) < LOOKUPS_MAX

    async def _resolve_host(self, service: Service, due: Due) -> None:
        """Resolve the host before the first probe. If that fails, the name counts as the host."""
        endpoint = service.target.endpoint()
        try:
            if self._find is not None and endpoint is not None:
                self._hosts.learn(service, await self._find(*endpoint))
        finally:
            if self._lookups.get(service.name) is asyncio.current_task():
                del self._lookups[service.name]
                self._admit(due, service)
        self._start_admitted()

    async def _run_probe(self, service: Service, number: int, host: str) -> None:
        started_boot = self._clock.now().boot
        try:
            result = await self._probe(service, started_boot + service.timeout_s)
        except Exception as error:  # task root: a bug in a probe must not make the service down
            log.exception("The probe of %s failed.", service.name)
            result = Result(
                service=service.name,
                opinion=Opinion.UNKNOWN,
                kind=ResultKind.INCONCLUSIVE,
                text=f"the probe itself failed: {type(error).__name__}",
                at_wall=self._clock.now().wall,
                duration_ms=0.0,
            )
        finally:
            # After a reload the entry may belong to a newer probe.
            running = self._in_flight.get(service.name)
            if running is not None and running.number == number:
                del self._in_flight[service.name]
                self._admission.end(number, host)
            self.stats.in_flight = len(self._in_flight)
        self._hosts.note(service, result)
        self._on_result(self._discount_lag(result, service, started_boot))
        if self._admission.waiting:
            self._start_admitted()

    def _discount_lag(self, result: Result, service: Service, started_boot: float) -> Result:
        """Make a timeout inconclusive if our own event loop lagged during the probe."""
        lag_s = self._lag_since(started_boot)
        if result.kind is not ResultKind.TIMEOUT or lag_s <= max(
            LAG_MAX_S, LAG_MAX_SHARE * service.timeout_s
        ):
            self._retried.discard(service.name)
            return result
        if service.name not in self._retried:
            self._retried.add(service.name)
            self.probe_now((service.name,), service.confirm.recheck_s)
        text = f"timed out while this peer itself was {lag_s:.1f} s late"
        return replace(result, opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE, text=text)

    def _lag_since(self, boot: float) -> float:
        """The worst event loop lag since `boot`, including a wake-up that is overdue now."""
        overdue_s = self._clock.now().boot - self._wakes_boot
        return max(overdue_s, 0.0, *(lag for woke, lag in self._lags if woke >= boot))


# ---- What is due


class Due(Struct, frozen=True, order=True):
    """One scheduled probe. Extra probes (rechecks) run once and have priority."""

    at_boot: float
    number: int
    name: str
    is_extra: bool


class Schedule:
    """When each service of this peer is due. Pure.

    A service is due at a fixed phase of its interval, so restarts do not bunch probes. Peer k of n probes k/n
    of an interval later. The phase is taken from the wall clock, which peers share, and advanced by the boot
    clock, which never jumps. New services get a first probe within FIRST_PROBE_WITHIN_S.
    """

    def __init__(self, settings: Settings, now: Instant) -> None:
        self._wall_minus_boot = now.wall - now.boot
        self._heap: list[Due] = []
        self._number = 0
        self._services: dict[str, Service] = {}
        self._extra: dict[str, float] = {}
        self.reload(settings, now.boot)

    def service(self, name: str) -> Service | None:
        """The current definition of a service; None if this peer does not probe it."""
        return self._services.get(name)

    def reload(self, settings: Settings, now_boot: float) -> tuple[str, ...]:
        """Apply new settings and return the removed or changed services. The others keep their phase."""
        names = settings.cluster.peer_names
        self._me, self._share = settings.me, names.index(settings.me) / len(names)
        old, self._services = self._services, {s.name: s for s in settings.probed_by(settings.me)}
        obsolete = {name for name, service in old.items() if self._services.get(name) != service}
        self._heap = [due for due in self._heap if due.name not in obsolete]
        heapq.heapify(self._heap)
        for name in obsolete:
            self._extra.pop(name, None)
        rate = sum(1 / service.interval_s for service in self._services.values())
        self.slot_s = min(max(PROBES_PER_SLOT / rate, SLOT_S_MIN), SLOT_S_MAX) if rate else SLOT_S_MAX
        """Probes due within this time start together: a wake-up costs as much as a probe."""
        fresh = [name for name, service in self._services.items() if old.get(name) != service]
        spread_s = min(FIRST_PROBE_WITHIN_S, len(fresh) / FIRST_PROBES_PER_S)
        for name in fresh:
            interval_s = self._services[name].interval_s
            self._push(now_boot + _fraction(name, self._me) * min(spread_s, interval_s), name, is_extra=False)
        return tuple(sorted(obsolete))

    def add_extra(self, names: Iterable[str], at_boot: float) -> None:
        """Schedule an extra probe of each service, unless an earlier one is already scheduled."""
        for name in names:
            if name in self._services and self._extra.get(name, float("inf")) > at_boot:
                self._extra[name] = at_boot
                self._push(at_boot, name, is_extra=True)

    def next_boot(self) -> float:
        """When the next probe is due; infinity if there is none."""
        return self._heap[0].at_boot if self._heap else float("inf")

    def take_due(self, now_boot: float) -> list[Due]:
        """Pop all due probes, oldest first, and reschedule the regular ones."""
        due = []
        while self._heap and self._heap[0].at_boot <= now_boot:
            entry = heapq.heappop(self._heap)
            if entry.is_extra:
                if self._extra.get(entry.name) != entry.at_boot:
                    continue
                del self._extra[entry.name]
            else:
                self._push(
                    self._next_regular(self._services[entry.name], now_boot), entry.name, is_extra=False
                )
            due.append(entry)
        return due

    def _next_regular(self, service: Service, now_boot: float) -> float:
        """The time of the next regular probe, with deterministic jitter."""
        interval_s = service.interval_s
        phase_s = (_fraction(service.name, "") + self._share) % 1.0 * interval_s - self._wall_minus_boot
        cycle = int((now_boot - phase_s) // interval_s) + 1
        at_boot = phase_s + self._jittered(service, cycle) * interval_s
        # A time this close may be the cycle that just ran early because of its jitter.
        if at_boot <= now_boot + 0.3 * interval_s:
            at_boot = phase_s + self._jittered(service, cycle + 1) * interval_s
        return at_boot

    def _jittered(self, service: Service, cycle: int) -> float:
        return cycle + (_fraction(service.name, f"{self._me} {cycle}") - 0.5) * min(
            service.jitter, JITTER_MAX
        )

    def _push(self, at_boot: float, name: str, *, is_extra: bool) -> None:
        self._number += 1
        heapq.heappush(self._heap, Due(at_boot, self._number, name, is_extra))


def _fraction(name: str, salt: str) -> float:
    """A number in [0, 1) that is the same in every process; `hash()` is not."""
    digest = hashlib.blake2b(f"{name}\x1f{salt}".encode(), digest_size=8).digest()
    return int.from_bytes(digest) / 2**64


# ---- Concurrency limits


class Admission:
    """Limits concurrent probes, in total and per host, oldest first. Host "" has no limit. Pure.

    A probe that waits for its host does not block probes of other hosts. A hanging probe causes no load, so
    it frees its host slot after HOST_HELD_S: all services of a dead host then fail within seconds.
    """

    def __init__(self, bound: int, per_host: int) -> None:
        self.set_bounds(bound, per_host)
        self._extra, self._regular = _HostQueues(), _HostQueues()
        self._held: dict[str, set[int]] = {}
        self._expiries: deque[tuple[float, str, int]] = deque()

    def set_bounds(self, bound: int, per_host: int) -> None:
        """Change the limits. Running probes are not affected."""
        self._bound, self._per_host = bound, per_host

    @property
    def waiting(self) -> int:
        """The number of queued probes."""
        return len(self._extra.names) + len(self._regular.names)

    def put(self, due: Due, host: str) -> bool:
        """Queue a probe; False if one for the same service is already queued."""
        queues = self._extra if due.is_extra else self._regular
        return queues.put(due, host, has_room=self._has_room(host))

    def take(self, in_flight: int, now_boot: float) -> tuple[Due, str] | None:
        """Pop the next probe that may start and take a slot at its host; None if there is none."""
        self._expire_slots(now_boot)
        taken = self._extra.take(self._has_room) if in_flight < self._bound * EXTRA_SHARE else None
        if taken is None and in_flight < self._bound:
            taken = self._regular.take(self._has_room)
        if taken is None:
            return None
        due, host = taken
        if host:
            self._held.setdefault(host, set()).add(due.number)
            self._expiries.append((now_boot + HOST_HELD_S, host, due.number))
        self._open(host)
        return due, host

    def forget(self, names: set[str]) -> None:
        """Drop the queued probes of these services."""
        self._extra.forget(names)
        self._regular.forget(names)

    def _expire_slots(self, now_boot: float) -> None:
        while self._expiries and self._expiries[0][0] <= now_boot:
            _, host, number = self._expiries.popleft()
            self.end(number, host)

    def end(self, number: int, host: str) -> None:
        """Free the host slot of a probe that has ended or will not start."""
        held = self._held.get(host)
        if held is None or number not in held:
            return
        held.discard(number)
        if not held:
            del self._held[host]
        self._open(host)

    def _open(self, host: str) -> None:
        if self._has_room(host):
            self._extra.open(host)
            self._regular.open(host)

    def _has_room(self, host: str) -> bool:
        return not host or len(self._held.get(host, ())) < self._per_host


class _HostQueues:
    """One queue per host, and a heap of the first probe of each host with a free slot."""

    def __init__(self) -> None:
        self.names: set[str] = set()
        self._queues: dict[str, deque[Due]] = {}
        self._heads: list[tuple[Due, str]] = []
        self._open: set[str] = set()

    def put(self, due: Due, host: str, *, has_room: bool) -> bool:
        if due.name in self.names:
            return False
        self.names.add(due.name)
        self._queues.setdefault(host, deque()).append(due)
        if has_room:
            self.open(host)
        return True

    def open(self, host: str) -> None:
        """Make the first probe of `host` eligible."""
        queue = self._queues.get(host)
        if queue and host not in self._open:
            self._open.add(host)
            heapq.heappush(self._heads, (queue[0], host))

    def take(self, has_room: Callable[[str], bool]) -> tuple[Due, str] | None:
        while self._heads:
            due, host = heapq.heappop(self._heads)
            self._open.discard(host)
            queue = self._queues.get(host)
            if not queue or not has_room(host):
                continue
            if queue[0] is not due:  # a reload removed this probe
                self.open(host)
                continue
            queue.popleft()
            if not queue:
                del self._queues[host]
            self.names.discard(due.name)
            return due, host
        return None

    def forget(self, names: set[str]) -> None:
        for host, queue in list(self._queues.items()):
            kept = deque(due for due in queue if due.name not in names)
            if kept:
                self._queues[host] = kept
            else:
                del self._queues[host]
        self.names -= names


class Hosts:
    """Maps services to hosts for the per-host limit. Names with the same address and port are one host."""

    def __init__(self) -> None:
        self._known: dict[str, str] = {}

    def learn(self, service: Service, ip: object) -> None:
        """Record the address of a service. Anything but a non-empty string is ignored."""
        endpoint = service.target.endpoint()
        if endpoint is not None and isinstance(ip, str) and ip and not service.target.is_proxied():
            self._known[service.name] = f"{ip} {endpoint[1]}"

    def note(self, service: Service, result: Result) -> None:
        """Record the address that a probe connected to."""
        self.learn(service, result.facts.get("ip"))

    def knows(self, service: Service) -> bool:
        """False if the service's name still has to be resolved."""
        if service.name in self._known or service.target.is_resolved_elsewhere():
            return True
        endpoint = service.target.endpoint()
        return endpoint is None or is_address(endpoint[0])

    def host(self, service: Service) -> str:
        """The last known address and port of `service`, else its configured name and port, else ""."""
        known = self._known.get(service.name)
        if known is not None:
            return known
        endpoint = service.target.endpoint()
        return f"{endpoint[0]} {endpoint[1]}" if endpoint else ""

    def forget(self, names: set[str]) -> None:
        """Drop the addresses of these services."""
        for name in names:
            self._known.pop(name, None)
