"""Decides when each service is probed, and runs the probes.

Schedule computes what is due, Admission limits concurrency, and Scheduler starts one task per probe. A probe
is skipped if the previous one is still running, and stale if it could not start before the next was due. Both
are counted: overload never makes a service down. Time in the queue does not count towards a timeout.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.model import Basis, Opinion, Result, ResultKind
from watchtower.core.rules.reachability import may_be_unreachable
from watchtower.core.settings import (
    UNANSWERED_AFTER_S,
    Service,
    Settings,
)
from watchtower.core.status import Clock, ProbeFunction, ProbeStats, Trouble
from watchtower.probes.admission import Admission, Hosts
from watchtower.probes.probe import Resources
from watchtower.probes.queues import Priorities
from watchtower.probes.schedule import Due, Schedule
from watchtower.supervision import TaskSupervisor

log = logging.getLogger(__name__)

WAKE_AT_LEAST_S: Final = 0.1
"""While probes run, the scheduler measures event loop lag, so it must wake more often than LAG_MAX_S."""
IDLE_S_MAX: Final = 5.0
"""Timers stop while the host is suspended, so a longer sleep would delay the probes after it resumes."""
LAG_MAX_S: Final = 0.25
LAG_MAX_SHARE: Final = 0.1
LOOKUPS_MAX: Final = 16
"""Concurrent lookups ahead of first probes. Beyond this, probes start without one."""

Find = Callable[[str, int], Awaitable[str]]
"""Resolves host and port to an address; "" if that fails or is slow."""


class _RunningProbe(Struct):
    task: asyncio.Task[None]
    number: int
    host: str
    is_extra: bool
    has_skipped_extra: bool = False


class Scheduler:
    """Probes this peer's services until `run` is cancelled.

    Invariant: a service has at most one probe running, which holds one slot of Admission until it ends or a
    reload cancels it. A due probe goes through `_dispatch_due`, `_start` and `_run_probe` to `on_result`.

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
        self._priorities = Priorities(settings)
        self._tasks = TaskSupervisor()
        self._in_flight: dict[str, _RunningProbe] = {}
        self._lookups: dict[str, asyncio.Task[None]] = {}
        self._recent: deque[tuple[float, str, int]] = deque()
        self._wake = asyncio.Event()
        self._lags: deque[tuple[float, float]] = deque(maxlen=64)
        self._wakes_boot = float("inf")
        self._slept_boot = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._retried: set[str] = set()
        self.stats = ProbeStats()

    def reload(self, settings: Settings) -> None:
        """Apply new settings and cancel the probes of removed or changed services."""
        self._admission.set_bounds(settings.probe.concurrency, settings.probe.per_host)
        obsolete = set(self._schedule.reload(settings, self._clock.now().boot))
        self._priorities = Priorities(settings)
        for due in self._admission.clear():
            if due.name not in obsolete:
                self._queue(due, settings.services[due.name])
        self._hosts.forget(obsolete)
        self._retried -= obsolete
        for name in obsolete:
            lookup = self._lookups.pop(name, None)
            if lookup is not None:
                lookup.cancel()
            running = self._in_flight.pop(name, None)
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
        return self._resources.trouble(self._clock.now().boot)

    async def run(self) -> None:
        """Probe until cancelled, then cancel the running probes."""
        self.probe_now(self._first())
        try:
            while True:
                self._dispatch_due()
                self._report_unanswered()
                await self._sleep()
        finally:
            await self._tasks.stop()

    async def _sleep(self) -> None:
        """Sleep until the next slot with a due probe, or until woken."""
        self._slept_boot = self._clock.now().boot
        self._set_timer(self._slept_boot)
        await self._wake.wait()
        woke_boot = self._clock.now().boot
        if woke_boot - self._wakes_boot > LAG_MAX_S:
            self._lags.append((woke_boot, woke_boot - self._wakes_boot))
        self._wakes_boot = float("inf")
        self._wake.clear()

    def _set_timer(self, now_boot: float) -> None:
        most_s = WAKE_AT_LEAST_S if self._in_flight or self._lookups else IDLE_S_MAX
        until_boot = min(self._schedule.next_boot(), now_boot + most_s)
        self._wakes_boot = max(until_boot, self._slept_boot + self._schedule.slot_s)
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(self._wakes_boot - now_boot, self._wake.set)

    def _dispatch_due(self) -> None:
        """Start, queue or skip each probe that is due."""
        now_boot = self._clock.now().boot
        taken = self._schedule.take_due(now_boot)
        has_room = self._admission.has_room_for(len(taken))
        for due in taken:
            service = self._schedule.service(due.name)
            if service is None:
                continue
            if due.name in self._in_flight:
                self._skip(due)
            elif due.name in self._lookups:
                self._count_stale(due)
            elif self._needs_lookup(service):
                self._lookups[due.name] = self._tasks.once(
                    "resolving a host", self._resolve_host(service, due)
                )
            elif has_room:
                self._start_or_queue(due, service, now_boot)
            else:
                self._queue(due, service)
        self._start_admitted()

    def _start_or_queue(self, due: Due, service: Service, now_boot: float) -> None:
        """Bypass the queues, unless the host is busy. This is the usual case."""
        host = self._hosts.host(service)
        if self._admission.admit(due, host, self._priorities.of(due.name), now_boot):
            self._start(due, service, host, now_boot)
        else:
            self._queue(due, service)

    def _skip(self, due: Due) -> None:
        """Skip a probe whose service is being probed. That is overload only if both probes are regular."""
        running = self._in_flight.get(due.name)
        if running is None:
            return
        if due.is_extra:
            running.has_skipped_extra = True
            return
        service = self._schedule.service(due.name)
        if service is not None and may_be_unreachable(service):
            return  # its probes are meant to use up the timeout
        if not running.is_extra:
            self.stats.skipped_total += 1

    def _queue(self, due: Due, service: Service) -> None:
        # A queued probe keeps its position, so overload slows all services of a priority equally.
        is_first = self._admission.put(due, self._hosts.host(service), self._priorities.of(due.name))
        if not is_first:
            self._count_stale(due)

    def _count_stale(self, due: Due) -> None:
        """Count a regular probe that is due while the previous one has yet to start."""
        if not due.is_extra:
            self.stats.stale_total += 1

    def _start_admitted(self) -> None:
        now_boot = self._clock.now().boot
        while (admitted := self._admission.take(now_boot)) is not None:
            due, host = admitted
            service = self._schedule.service(due.name)
            if service is None or due.name in self._in_flight:
                self._skip(due)
                self._admission.end(due.number, host)
                continue
            self._start(due, service, host, now_boot)
        self.stats.in_flight = len(self._in_flight)
        self.stats.waiting = self._admission.waiting

    def _start(self, due: Due, service: Service, host: str, now_boot: float) -> None:
        self.stats.started_total += 1
        self.stats.lag_s = max(0.0, now_boot - due.at_boot)
        task = self._tasks.once("a probe", self._run_probe(service, due.number, host))
        self._in_flight[due.name] = _RunningProbe(task, due.number, host, due.is_extra)
        self._recent.append((now_boot, due.name, due.number))

    def _report_unanswered(self) -> None:
        """Report probes that have been running for UNANSWERED_AFTER_S, unless our own loop lagged."""
        now_boot = self._clock.now().boot
        while self._recent and self._recent[0][0] <= now_boot - UNANSWERED_AFTER_S:
            started_boot, name, number = self._recent.popleft()
            running = self._in_flight.get(name)
            is_running = running is not None and running.number == number
            if is_running and self.lag_since(started_boot) <= LAG_MAX_S:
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
                self._queue(due, service)
        self._start_admitted()

    async def _run_probe(self, service: Service, number: int, host: str) -> None:
        """Probe once, pass the result on, and give the slot to the next probe."""
        started_boot, has_succeeded = self._clock.now().boot, False
        try:
            result = await self._probe(service, started_boot + service.timeout_s)
            has_succeeded = result.opinion in (Opinion.UP, Opinion.DEGRADED)
        except Exception as error:  # task root: a bug in a probe must not make the service down
            log.exception("The probe of %s failed.", service.name)
            result = _result_of_bug(service, error, self._clock.now().wall)
        finally:
            running = self._in_flight.get(service.name)
            # After a reload the entry may belong to a newer probe.
            if running is not None and running.number == number:
                del self._in_flight[service.name]
                self._admission.end(number, host, has_succeeded=has_succeeded)
            self.stats.in_flight = len(self._in_flight)
        if running is not None and running.has_skipped_extra and result.opinion is not Opinion.UP:
            # The service may have recovered since this probe began.
            self.probe_now((service.name,), service.confirm.recheck_s)
        self._hosts.note(service, result)
        self._on_result(self._discount_lag(result, service, started_boot))
        if self._admission.waiting:
            self._start_admitted()
        if not self._in_flight:
            self._become_idle()

    def _become_idle(self) -> None:
        """Put off a wake-up that would only measure lag, since no probe is running that lag could affect."""
        self._recent.clear()
        now_boot = self._clock.now().boot
        if now_boot < self._wakes_boot < self._schedule.next_boot():
            self._set_timer(now_boot)

    def _discount_lag(self, result: Result, service: Service, started_boot: float) -> Result:
        """Make a probe that took too long inconclusive if our own event loop lagged during it.

        Only the first such probe in a row is repeated, because more probes would add to the lag.
        """
        took_s = result.duration_ms / 1000
        has_waited_in_vain = result.basis is Basis.ABSENCE and took_s > service.timeout_s / 2
        is_timeout = result.kind is ResultKind.TIMEOUT or has_waited_in_vain
        is_slow = result.kind is ResultKind.CONDITION and result.basis is Basis.TRANSPORT
        lag_s = self.lag_since(started_boot) if is_timeout or is_slow else 0.0
        tolerated_s = max(LAG_MAX_S, LAG_MAX_SHARE * (service.timeout_s if is_timeout else took_s))
        if lag_s <= tolerated_s:
            self._retried.discard(service.name)
            return result
        if service.name not in self._retried:
            self._retried.add(service.name)
            self.probe_now((service.name,), service.confirm.recheck_s)
        text = f"{'timed out' if is_timeout else 'slow'} while this peer itself was {lag_s:.1f} s late"
        return replace(result, opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE, text=text)

    def lag_since(self, boot: float) -> float:
        """The worst event loop lag since `boot`, including a wake-up that is overdue now."""
        overdue_s = self._clock.now().boot - self._wakes_boot
        return max(overdue_s, 0.0, *(lag for woke, lag in self._lags if woke >= boot))


def _result_of_bug(service: Service, error: Exception, now_wall: float) -> Result:
    return Result(
        service=service.name,
        opinion=Opinion.UNKNOWN,
        kind=ResultKind.INCONCLUSIVE,
        text=f"the probe itself failed: {type(error).__name__}",
        at_wall=now_wall,
        duration_ms=0.0,
    )
