"""Extra probes along `needs:`, when a service starts failing or recovers."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from watchtower.core.dependencies import causes
from watchtower.core.model import Instant, Opinion, Result
from watchtower.core.rules.priority import Priority
from watchtower.core.settings import Settings
from watchtower.probes.queues import Priorities

DEPENDENCY_BATCH: Final = 50
DEPENDENCY_REPEAT_S: Final = 1.0
_BAD: Final = (Opinion.DOWN, Opinion.DEGRADED)


class DependencyProbes:
    """Probes the dependencies and dependents of a service that starts failing or recovers.

    The cause of a failure is then known before its alert is due, and dependents recover soon after it.
    """

    def __init__(self, probe_now: Callable[[tuple[str, ...], float], None]) -> None:
        self._probe_now = probe_now
        self._priorities: Priorities | None = None
        self._probed_boot: OrderedDict[str, float] = OrderedDict()
        self._free_boot: dict[Priority, float] = {}

    def seen(self, settings: Settings, result: Result, results: Mapping[str, Result], now: Instant) -> None:
        """Handle a new result; `results` are the latest ones before it."""
        is_failing = result.opinion in _BAD
        if result.opinion is not Opinion.UNKNOWN and is_failing is not _fails(results, result.service):
            self.changed(settings, {result.service: is_failing}, results, now)

    def suspected(
        self, settings: Settings, names: tuple[str, ...], results: Mapping[str, Result], now: Instant
    ) -> None:
        """Handle services on which other peers disagree with this one."""
        self.changed(settings, {name: not _fails(results, name) for name in names}, results, now)

    def changed(
        self, settings: Settings, changed: Mapping[str, bool], results: Mapping[str, Result], now: Instant
    ) -> None:
        """Handle services that started failing (True) or recovered (False)."""
        if self._priorities is None or self._priorities.settings is not settings:
            self._priorities, self._free_boot = Priorities(settings), {}
        if not self._priorities.needs:
            return
        wanted: dict[str, None] = {}
        for name, is_failing in changed.items():
            if is_failing:
                wanted.update(dict.fromkeys(causes.dependencies_of(settings, name)))
            else:
                related = causes.dependents_of(settings, name) + causes.dependencies_of(settings, name)
                wanted.update((one, None) for one in related if _fails(results, one))
        due: dict[Priority, list[str]] = {}
        for name in self._not_repeated(wanted, now):
            due.setdefault(self._priorities.of(name), []).append(name)
        for priority, names in due.items():
            self._schedule(names, priority, now)

    def _not_repeated(self, names: Iterable[str], now: Instant) -> list[str]:
        """The `names` that have had no extra probe within DEPENDENCY_REPEAT_S."""
        while self._probed_boot and next(iter(self._probed_boot.values())) <= now.boot - DEPENDENCY_REPEAT_S:
            self._probed_boot.popitem(last=False)
        due = [name for name in names if name not in self._probed_boot]
        self._probed_boot.update(dict.fromkeys(due, now.boot))
        return due

    def _schedule(self, names: list[str], priority: Priority, now: Instant) -> None:
        """Pace each priority separately, so that a dependency does not wait for thousands of recoveries."""
        in_s = max(0.0, self._free_boot.get(priority, 0.0) - now.boot)
        names = names[: max(0, causes.PROBES_MAX - round(in_s * causes.PROBES_PER_S))]
        for begin in range(0, len(names), DEPENDENCY_BATCH):
            batch = tuple(names[begin : begin + DEPENDENCY_BATCH])
            self._probe_now(batch, in_s)
            in_s += len(batch) / causes.PROBES_PER_S
        self._free_boot[priority] = now.boot + in_s


def _fails(results: Mapping[str, Result], name: str) -> bool:
    result = results.get(name)
    return result is not None and result.opinion in _BAD
