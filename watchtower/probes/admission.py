"""Which of the due probes may start: the limits on concurrency, in total and per host. Pure."""

from __future__ import annotations

import heapq
import math
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from typing import Final

from watchtower.core.addresses import is_address
from watchtower.core.model import Result
from watchtower.core.rules.priority import SHARE, Priority, Turns
from watchtower.core.settings import (
    EXTRA_SHARE,
    Service,
)
from watchtower.probes.schedule import Due

HOST_HELD_S: Final = 1.0


class Admission:
    """Limits concurrent probes, in total and per host, by priority and age. Host "" has no limit.

    A probe that waits for its host does not block probes of other hosts. A hanging probe causes no load, so
    it frees its host slot after HOST_HELD_S, and adds another while it hangs. The rate thus doubles each
    second, and hundreds of services on a dead host fail together. A host that succeeds late is slow, not
    dead, and loses the added slots.

    Probes that time out can occupy every slot for a long time. The last slots are therefore a reserve, which
    a priority may use only while it holds fewer slots than are free.
    """

    def __init__(self, bound: int, per_host: int) -> None:
        self.set_bounds(bound, per_host)
        self._lanes: defaultdict[Priority, _Lane] = defaultdict(_Lane)
        self._busy: dict[Priority, _Lane] = {}
        self._turns = Turns()
        self._running: dict[int, _Lane] = {}
        self.waiting = 0
        """The number of queued probes."""
        self._held: dict[str, set[int]] = {}
        self._hanging: dict[str, set[int]] = {}
        self._expiries: deque[tuple[float, str, int]] = deque()

    def set_bounds(self, bound: int, per_host: int) -> None:
        """Change the limits. Running probes are not affected."""
        self._bound, self._per_host = bound, per_host
        self._most = math.ceil(bound * EXTRA_SHARE)
        self._reserve = bound // SHARE

    def has_room_for(self, count: int) -> bool:
        """Whether nothing is queued and `count` more probes may run, so their order does not matter."""
        return not self.waiting and len(self._running) + count <= self._bound

    def admit(self, due: Due, host: str, priority: Priority, now_boot: float) -> bool:
        """Take the slots for a probe without queuing it; False if its host is busy.

        Call `has_room_for` first.
        """
        if not self._has_room(host):
            return False
        self._hold(due, host, self._lanes[priority], now_boot)
        return True

    def put(self, due: Due, host: str, priority: Priority) -> bool:
        """Queue a probe; False if one for the same service is already queued."""
        lane = self._lanes[priority]
        if priority not in self._busy:
            self._busy[priority] = lane
            self._turns.add(priority)
        is_first = (lane.extra if due.is_extra else lane.regular).put(
            due, host, has_room=self._has_room(host)
        )
        self.waiting += is_first
        return is_first

    def take(self, now_boot: float) -> tuple[Due, str] | None:
        """Pop the next probe that may start and take its slots; None if there is none."""
        while self._expiries and self._expiries[0][0] <= now_boot:
            _, host, number = self._expiries.popleft()
            if number in self._running:
                self._hanging.setdefault(host, set()).add(number)
            self._release(number, host)
        for priority in self._turns if self.waiting else ():
            if taken := self._take_from(self._busy[priority]):
                self._start(*taken, priority, now_boot)
                return taken
        return None

    def _take_from(self, lane: _Lane) -> tuple[Due, str] | None:
        running = len(self._running)
        may_use_reserve = lane.running < min(self._reserve, self._most - running)
        taken = None
        if lane.extra.names and (may_use_reserve or running < self._most - self._reserve):
            taken = lane.extra.take(self._has_room)
        if taken is None and (may_use_reserve or running < self._bound):
            taken = lane.regular.take(self._has_room)
        return taken

    def _start(self, due: Due, host: str, priority: Priority, now_boot: float) -> None:
        lane = self._busy[priority]
        self.waiting -= 1
        self._turns.note_served(priority)
        if not lane.extra.names and not lane.regular.names:
            del self._busy[priority]
            self._turns.remove(priority)
        self._hold(due, host, lane, now_boot)
        self._open(host)

    def _hold(self, due: Due, host: str, lane: _Lane, now_boot: float) -> None:
        self._running[due.number] = lane
        lane.running += 1
        if host:
            self._held.setdefault(host, set()).add(due.number)
            self._expiries.append((now_boot + HOST_HELD_S, host, due.number))

    def clear(self) -> list[Due]:
        """Remove all queued probes and return them, oldest first."""
        queued = []
        for lane in self._busy.values():
            queued += [*lane.extra, *lane.regular]
            lane.extra, lane.regular = _HostQueues(), _HostQueues()
        self._lanes = defaultdict(_Lane, {key: lane for key, lane in self._lanes.items() if lane.running})
        self._busy, self._turns, self.waiting = {}, Turns(), 0
        return sorted(queued)

    def end(self, number: int, host: str, *, has_succeeded: bool = False) -> None:
        """Free the slots of a probe that has ended or will not start."""
        self._running.pop(number).running -= 1
        hanging = self._hanging.get(host)
        if hanging and number in hanging:
            hanging.remove(number)
            if has_succeeded or not hanging:
                del self._hanging[host]
        self._release(number, host)
        if not self._running:
            self._expiries.clear()

    def _release(self, number: int, host: str) -> None:
        held = self._held.get(host)
        if held is None or number not in held:
            return
        held.discard(number)
        if not held:
            del self._held[host]
        self._open(host)

    def _open(self, host: str) -> None:
        if self._busy and self._has_room(host):
            for lane in self._busy.values():
                lane.extra.open(host)
                lane.regular.open(host)

    def _has_room(self, host: str) -> bool:
        return not host or len(self._held.get(host, ())) < self._per_host + len(self._hanging.get(host, ()))


class _Lane:
    """The probes of one priority."""

    def __init__(self) -> None:
        self.extra, self.regular = _HostQueues(), _HostQueues()
        self.running = 0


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
            queue.popleft()
            if not queue:
                del self._queues[host]
            self.names.discard(due.name)
            return due, host
        return None

    def __iter__(self) -> Iterator[Due]:
        return (due for queue in self._queues.values() for due in queue)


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
        ip = result.facts.get("ip")
        if ip != self._known.get(service.name, "").partition(" ")[0]:
            self.learn(service, ip)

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
