"""When each service is due for a probe. Pure."""

from __future__ import annotations

import hashlib
import heapq
from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from watchtower.core.model import Instant
from watchtower.core.settings import (
    JITTER_MAX,
    Service,
    Settings,
)

FIRST_PROBE_WITHIN_S: Final = 20.0
FIRST_PROBES_PER_S: Final = 100
PROBES_PER_SLOT: Final = 10
SLOT_S_MIN: Final = 0.01
SLOT_S_MAX: Final = 0.1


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
        self._phases: dict[str, float] = {}
        """The phase of each service, as a share of its interval."""
        self.reload(settings, now.boot)

    def service(self, name: str) -> Service | None:
        """The current definition of a service; None if this peer does not probe it."""
        return self._services.get(name)

    def reload(self, settings: Settings, now_boot: float) -> tuple[str, ...]:
        """Apply new settings and return the removed or changed services. The others keep their phase."""
        names = settings.cluster.peer_names
        self._me, self._share = settings.me, names.index(settings.me) / len(names)
        self._substitutions = settings.substitutions
        old, self._services = self._services, {s.name: s for s in settings.probed_by(settings.me)}
        obsolete = {
            name for name, service in old.items() if not service.is_probed_like(self._services.get(name))
        }
        self._heap = [due for due in self._heap if due.name not in obsolete]
        heapq.heapify(self._heap)
        for name in obsolete:
            self._extra.pop(name, None)
            del self._phases[name]
        rate = sum(1 / service.interval_s for service in self._services.values())
        self.slot_s = min(max(PROBES_PER_SLOT / rate, SLOT_S_MIN), SLOT_S_MAX) if rate else SLOT_S_MAX
        """Probes due within this time start together: a wake-up costs as much as a probe."""
        fresh = [name for name in self._services if name in obsolete or name not in old]
        spread_s = min(FIRST_PROBE_WITHIN_S, len(fresh) / FIRST_PROBES_PER_S)
        for name in fresh:
            self._phases[name] = _fraction(name, "")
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
        share = (self._phases[service.name] + self._turn(service)) % 1.0
        phase_s = share * interval_s - self._wall_minus_boot
        cycle = int((now_boot - phase_s) // interval_s) + 1
        # A time this close may be the cycle that just ran early because of its jitter.
        close_boot = now_boot + 0.3 * interval_s
        if phase_s + (cycle + JITTER_MAX / 2) * interval_s > close_boot:  # else no jitter is worth computing
            at_boot = phase_s + self._jittered(service, cycle) * interval_s
            if at_boot > close_boot:
                return at_boot
        return phase_s + self._jittered(service, cycle + 1) * interval_s

    def _turn(self, service: Service) -> float:
        """This peer's offset as a share of the interval. A substitute takes the turn of the absent peer."""
        peer = self._substitutions.get(service.name, self._me)
        is_among_few = service.is_placed and peer in service.voters
        return service.voters.index(peer) / len(service.voters) if is_among_few else self._share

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
