"""Extra probes along `needs:`, when a service starts failing or recovers."""

from __future__ import annotations

import heapq
from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping
from itertools import chain
from typing import Final

from watchtower.core.changes import written
from watchtower.core.dependencies import causes
from watchtower.core.model import Incident, Instant, Level, Opinion, Result, State
from watchtower.core.rules.priority import Priority
from watchtower.core.settings import UNANSWERED_AFTER_S, Settings
from watchtower.probes.queues import Priorities
from watchtower.probes.track import BADNESS

DEPENDENCY_BATCH: Final = 50
DEPENDENCY_REPEAT_S: Final = 1.0
SUSPECT_AFTER_S: Final = 0.5
"""A need that takes longer to answer is voted suspect, in time to keep the alert of its dependent held."""
LAST_PROBE_S: Final = 2.0
"""A service that may reconnect is probed this long before its time is up. Its votes may be outdated."""
SEEMINGLY_UP_MAX: Final = 2 * causes.PROBES_PER_S
"""So many dependents can be probed between the first success of a need and its recovery in the ledger."""


class DependencyProbes:
    """Probes the dependencies and dependents of a service that starts failing or recovers.

    The cause of a failure is then known before its alert is due, and dependents recover soon after it. Alerts
    are held for these probes, so `await_probes` (see Vantage) makes the votes show which are pending.
    """

    def __init__(
        self,
        probe_now: Callable[[tuple[str, ...], float], None],
        await_probes: Callable[[Iterable[str], float, float], None],
    ) -> None:
        self._probe_now = probe_now
        self._await_probes = await_probes
        self._priorities: Priorities | None = None
        # The latest requests: for any reason, after any recovery, and after that of a service's own need.
        self._probed_boot: OrderedDict[str, float] = OrderedDict()
        self._recovery_boot: OrderedDict[str, float] = OrderedDict()
        self._reprobed_boot: OrderedDict[str, float] = OrderedDict()
        # Services whose needs had been probed just before they failed. The next failure tries again.
        self._too_soon: set[str] = set()
        self._overdue: set[str] = set()
        self._free_boot: dict[Priority, float] = {}
        # The services that have gone down in the ledger, and have not answered this peer since.
        self._down: set[str] = set()
        # A heap of the times until which services may reconnect.
        self._reconnecting: list[tuple[float, str]] = []

    def seen(self, settings: Settings, result: Result, results: Mapping[str, Result], now: Instant) -> None:
        """Handle a new result; `results` are the latest ones before it."""
        name, before = result.service, results.get(result.service)
        self._overdue.discard(name)
        if not settings.graph.needs or result.opinion is Opinion.UNKNOWN:
            return
        change = _badness(result) - _badness(before)
        if change < 0 or (before and _has_hung(result, before)):
            self._probe_dependents(settings, [name], results, now)
        is_retry = name in self._too_soon and _badness(result) > 0
        if change or is_retry:
            self.changed(settings, {name: change >= 0}, results, now)
        if change <= 0:
            self._too_soon.discard(name)
        if name in self._down and result.opinion is not Opinion.DOWN:
            self._down.remove(name)
            self._probe_seemingly_up(settings, name, results, now)

    def unanswered(self, settings: Settings, name: str, results: Mapping[str, Result], now: Instant) -> None:
        """Handle a probe that is overdue."""
        self._overdue.add(name)
        self.changed(settings, {name: True}, results, now)

    def applied(
        self, settings: Settings, before: State, state: State, results: Mapping[str, Result], now: Instant
    ) -> None:
        """Handle the incidents that have opened or ended, also those of jobs and of what others probe."""
        opened, ended = dict[str, bool](), []
        for number in written(before.incidents, state.incidents) if settings.graph.needs else ():
            old, new = before.incidents.get(number), state.incidents[number]
            self._note_reconnecting(old, new, now)
            if new.service in results and _has_gone_down(old, new):
                self._down.add(new.service)
            if old is None and new.is_open and new.service not in results:
                opened[new.service] = True
            elif old and old.is_open and (not new.is_open or old.level is Level.DOWN is not new.level):
                ended.append(new.service)
        if opened or ended:
            self._probe_dependents(settings, ended, results, now)
            recovered = {name: False for name in ended if name not in results}
            self.changed(settings, recovered | opened, results, now)
        self._probe_reconnecting(settings, results, now)

    def _note_reconnecting(self, old: Incident | None, new: Incident, now: Instant) -> None:
        hold = new.muted
        if new.is_open and hold and hold.is_reconnecting and (old is None or old.muted != hold):
            # Both times are the alerter's, whose clock may differ from ours.
            left_s = hold.until_wall - new.timeline[-1].at_wall
            heapq.heappush(self._reconnecting, (now.boot + left_s, new.service))

    def _probe_reconnecting(self, settings: Settings, results: Mapping[str, Result], now: Instant) -> None:
        """Probe the services whose time to reconnect is nearly up. If there are many, begin earlier."""
        waiting, due = self._reconnecting, []
        while waiting and waiting[0][0] - now.boot <= LAST_PROBE_S + len(waiting) / causes.PROBES_PER_S:
            name = heapq.heappop(waiting)[1]
            if name in settings.services and _fails(results, name):
                due.append(name)
        if due:
            self._schedule(settings, due, now)

    def suspected(
        self, settings: Settings, names: tuple[str, ...], results: Mapping[str, Result], now: Instant
    ) -> None:
        """Handle services on which other peers disagree with this one."""
        self.changed(settings, {name: not _fails(results, name) for name in names}, results, now)

    def changed(
        self, settings: Settings, changed: Mapping[str, bool], results: Mapping[str, Result], now: Instant
    ) -> None:
        """Handle services that started failing (True) or recovered (False)."""
        if not settings.graph.needs:
            return
        may_fail, awaited = dict[str, None](), dict[str, tuple[str, ...]]()
        for name in filter(changed.get, changed):
            needs = causes.dependencies_of(settings, name)
            may_fail.update(dict.fromkeys(needs))
            if name in self._too_soon or not _is_down(results, name):
                awaited[name] = needs
        recovered = [name for name, is_failing in changed.items() if not is_failing]
        related = causes.dependents_of(settings, *recovered) + causes.dependencies_of(settings, *recovered)
        # After an inconclusive probe, the vote may still be down.
        may_recover = (one for one in related if one in results and results[one].opinion is not Opinion.UP)
        wanted = _not_repeated(may_fail, self._probed_boot, now) + self._due_after_recovery(may_recover, now)
        due = set(self._schedule(settings, list(dict.fromkeys(wanted)), now))
        self._too_soon.update(name for name, needs in awaited.items() if not due.issuperset(needs))
        needed = dict.fromkeys(chain.from_iterable(awaited.values()))
        names = (name for name in needed if name in due and not _is_down(results, name))
        self._await_probes(names, now.boot, now.boot + SUSPECT_AFTER_S)

    def _probe_dependents(
        self, settings: Settings, recovered: list[str], results: Mapping[str, Result], now: Instant
    ) -> None:
        """Probe the failing dependents of what has `recovered`. Until then their votes are outdated.

        The votes of other peers do not lead here, because suspect votes would then cause each other.
        """
        dependents = causes.dependents_of(settings, *recovered)
        failing = (name for name in dependents if _fails(results, name) or name in self._overdue)
        due = _not_repeated(failing, self._reprobed_boot, now)
        self._due_after_recovery(due, now)
        self._await_probes(self._schedule(settings, due, now), now.boot + causes.RECONNECT_S, now.boot)

    def _probe_seemingly_up(
        self, settings: Settings, need: str, results: Mapping[str, Result], now: Instant
    ) -> None:
        """Probe the dependents that may have failed unseen during an outage which is about to end.

        Only a failure that is seen before that end gives a dependent the minute to reconnect.
        """
        dependents = (name for name in causes.dependents_of(settings, need) if name in results)
        up = (name for name in dependents if not _fails(results, name))
        stalest = heapq.nsmallest(SEEMINGLY_UP_MAX, up, key=lambda name: results[name].at_wall)
        self._schedule(settings, _not_repeated(stalest, self._probed_boot, now), now)

    def _due_after_recovery(self, names: Iterable[str], now: Instant) -> list[str]:
        """Record and return the `names` to probe. A probe for an earlier failure cannot show the recovery."""
        due = _not_repeated(names, self._recovery_boot, now)
        _not_repeated(due, self._probed_boot, now)
        return due

    def _schedule(self, settings: Settings, names: list[str], now: Instant) -> list[str]:
        """Request the probes for which there is room, and return their names.

        Each priority is paced separately, so that a dependency does not wait for thousands of recoveries.
        """
        if self._priorities is None or self._priorities.settings is not settings:
            self._priorities, self._free_boot = Priorities(settings), {}
        due, scheduled = dict[Priority, list[str]](), list[str]()
        for name in names:
            due.setdefault(self._priorities.of(name), []).append(name)
        for priority, wanted in due.items():
            in_s = max(0.0, self._free_boot.get(priority, 0.0) - now.boot)
            fitting = wanted[: max(0, causes.PROBES_MAX - round(in_s * causes.PROBES_PER_S))]
            for begin in range(0, len(fitting), DEPENDENCY_BATCH):
                batch = tuple(fitting[begin : begin + DEPENDENCY_BATCH])
                self._probe_now(batch, in_s)
                in_s += len(batch) / causes.PROBES_PER_S
            self._free_boot[priority] = now.boot + in_s
            scheduled += fitting
        return scheduled


def _not_repeated(names: Iterable[str], probed_boot: OrderedDict[str, float], now: Instant) -> list[str]:
    """Record and return the `names` that have had no such probe within DEPENDENCY_REPEAT_S."""
    while probed_boot and next(iter(probed_boot.values())) <= now.boot - DEPENDENCY_REPEAT_S:
        probed_boot.popitem(last=False)
    due = [name for name in names if name not in probed_boot]
    probed_boot.update(dict.fromkeys(due, now.boot))
    return due


def _has_gone_down(old: Incident | None, new: Incident) -> bool:
    return new.is_open and new.level is Level.DOWN and (old is None or old.level is not Level.DOWN)


def _has_hung(result: Result, before: Result) -> bool:
    """True if the service has answered unusually late. Its dependents may have failed meanwhile."""
    is_late = result.latency_ms > max(1000 * UNANSWERED_AFTER_S, 2 * before.duration_ms)
    return is_late and result.opinion is not Opinion.DOWN


def _badness(result: Result | None) -> int:
    return BADNESS[result.opinion] if result else 0


def _is_down(results: Mapping[str, Result], name: str) -> bool:
    return name in results and results[name].opinion is Opinion.DOWN


def _fails(results: Mapping[str, Result], name: str) -> bool:
    return _badness(results.get(name)) > 0
