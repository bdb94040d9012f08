"""Queues of services in the order of core/rules/priority.py. They remember whose turn it is. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterator

from watchtower.core.model import Level, Severity
from watchtower.core.rules import matching
from watchtower.core.rules.priority import Priority, SubjectQueue, priority
from watchtower.core.schema.parts import Need
from watchtower.core.settings import PEER_PREFIX, Settings


class Priorities:
    """The priority of each service. It needs no channels, which a worker is not given.

    Dependencies and peers get their own turns, so they do not wait behind a burst of failures that have the
    same receivers.
    """

    def __init__(self, settings: Settings) -> None:
        self.needs: dict[str, tuple[Need, ...]] = {}
        self.causes: dict[str, Severity] = {}
        """The services that others need, directly or not, each with its dependents' highest severity."""
        self.reload(settings)

    def reload(self, settings: Settings) -> None:
        """Apply new settings. `needs` and `causes` change in place, because the queues share them."""
        self.settings = settings
        self.causes.clear()
        self.needs.clear()
        self.needs.update((name, one.needs) for name, one in settings.services.items() if one.needs)
        self._known: dict[str, tuple[Severity, tuple[str, ...]]] = {}
        self._distinct: dict[object, tuple[Severity, tuple[str, ...]]] = {}
        for name in sorted(self.needs, key=lambda dependent: settings.services[dependent].severity.rank):
            path = [name]
            while path:
                for need in self.needs.get(path.pop(), ()):
                    found = [needed for needed in need.names if needed not in self.causes]
                    self.causes.update(dict.fromkeys(found, settings.services[name].severity))
                    path += found

    def of(self, name: str, *, can_wait: bool = False) -> Priority:
        """The priority of a service. Routes are tried at the first call, which keeps a reload short."""
        known = self._known.get(name)
        if known is None:
            found = self._find(name)
            known = self._known[name] = self._distinct.setdefault(found, found)
        return priority(*known, can_wait=can_wait)

    def _find(self, name: str) -> tuple[Severity, tuple[str, ...]]:
        service = self.settings.services.get(name)
        if service is None or name.startswith(PEER_PREFIX):
            return Severity.CRITICAL, (PEER_PREFIX,)
        receivers = service.alert or ()
        if service.alert is None and self.settings.routes:
            facts = matching.facts(name, Level.DOWN, service.severity, self.settings)
            routes = (route for route in self.settings.routes if matching.fits(route.match, facts))
            receivers = tuple(one for route in routes for one in route.notify)
        if name in self.causes:
            return min(service.severity, self.causes[name], key=lambda one: one.rank), (*receivers, "")
        return service.severity, receivers


class ServiceQueue(SubjectQueue):
    """A queue that knows the priority of each service."""

    def __init__(self, priorities: Priorities) -> None:
        super().__init__()
        self._priorities, self.needs = priorities, priorities.needs

    def put(self, name: str, *, can_wait: bool = False) -> None:
        """Add a service."""
        self.add(name, self._priorities.of(name, can_wait=can_wait))


class PacedQueue(ServiceQueue):
    """A queue that releases `per_s` services per second, and up to `burst` at once after being idle."""

    def __init__(self, priorities: Priorities, *, per_s: int, burst: int) -> None:
        super().__init__(priorities)
        self._per_s, self._burst = per_s, burst
        self._spent_until_boot = -math.inf

    def allowance(self, now_boot: float) -> int:
        """The number of services that may be released now."""
        return round(min(self._burst, (now_boot - self._spent_until_boot) * self._per_s))

    def due(self, now_boot: float) -> Iterator[str]:
        """Remove and yield services as `drain` does, up to the allowance."""
        self._spent_until_boot = max(self._spent_until_boot, now_boot - self._burst / self._per_s)
        for _, name in zip(range(self.allowance(now_boot)), self.drain(), strict=False):
            self._spent_until_boot += 1 / self._per_s
            yield name
