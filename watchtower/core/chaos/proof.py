"""Whether a run that passed also proves a mitigation.

A proof needs three observations: the fault took effect, the probes succeeded meanwhile, and all came back.
Nothing here changes the outcome of a run, so its exit code, schedule and alerts do not depend on the proof.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.chaos.judgement import Judgement
from watchtower.core.chaos.safety import failing_over
from watchtower.core.chaos.side_effects import SideEffects
from watchtower.core.chaos.snapshot import ClusterSnapshot
from watchtower.core.dependencies.dependency_map import map_of
from watchtower.core.formatting import clean, duration_text, listed, plural
from watchtower.core.history.run_probes import RunProbe, RunProbes
from watchtower.core.ledger.chaos import TEXT_MAX
from watchtower.core.model import Level, Opinion
from watchtower.core.records.chaos import RunCheck
from watchtower.core.schema.chaos import AwsAction, Experiment, LevelExpectation
from watchtower.core.settings import Settings

_NOT_PROVEN: Final = " No mitigation is proven: "
_NAMES_MAX: Final = 3
_SUMMARY_MIN: Final = 80
_SUCCESSES_MIN: Final = 2
"""One success is also seen of a service that fails every other request."""
_ANSWERED: Final = (Opinion.UP, Opinion.DEGRADED)
_Series = Sequence[Sequence[RunProbe]]
"""The probes of one service: a list for each peer, oldest first."""


class FaultPeriod(Struct, frozen=True):
    """When the action began, when it had finished, and when the fault ended, by the peers' clock."""

    begun_wall: float
    injected_wall: float
    ended_wall: float

    def has(self, probe: RunProbe) -> bool:
        """Whether the fault can have affected the probe."""
        return self.begun_wall <= probe.at_wall + probe.took_s and probe.at_wall < self.ended_wall


class Observations:
    """Follows the statuses of one run, and weighs them with its probes at the end."""

    def __init__(self, experiment: Experiment, settings: Settings, before: ClusterSnapshot) -> None:
        self._experiment, self._settings = experiment, settings
        self._before = self._at_end = self._latest = before
        self._map = graph = map_of(settings)
        self._statuses = [one for one in experiment.expect if isinstance(one, LevelExpectation)]
        self._users = {part: graph.users_of([part]) for part in experiment.breaks}
        concerned = dict.fromkeys((*experiment.breaks, *experiment.named, *graph.users_of(experiment.breaks)))
        self._concerned = [name for name in concerned if name in settings.services]
        self._replicas = self._stopped_replicas()
        self._allowed_s = self._failover_times_s()
        self._changed: dict[str, Level] = {}
        self._down: set[str] = set()
        self.side_effects = SideEffects(experiment, settings, before)

    def _stopped_replicas(self) -> set[str]:
        """The services that stand for the lost replica of a redundant part, which itself may show nothing."""
        if len(self._users) != 1 or not failing_over(self._experiment, self._settings):
            return set()
        (users,) = self._users.values()
        return {one.service for one in self._statuses if Level.DOWN in one.levels}.difference(users)

    def see(self, at_s: float, snapshot: ClusterSnapshot) -> None:
        """Process a snapshot that was taken `at_s` after the action, while the fault was in place."""
        self.see_restored(at_s, snapshot)
        self.side_effects.see(at_s, snapshot)
        self._at_end = snapshot
        for name in self._concerned:
            levels = (self._before.level(name), snapshot.level(name))
            if Level.UNKNOWN not in levels and not self._is_back(name):
                self._changed[name] = snapshot.level(name)

    def see_restored(self, at_s: float, snapshot: ClusterSnapshot) -> None:
        """Process a snapshot that was taken after the restore. Statuses lag, so an outage still counts."""
        self.side_effects.see_restored(at_s, snapshot)
        self._latest = snapshot
        lost = {*self._experiment.breaks, *self._replicas}
        down = (
            name
            for name in snapshot.services_at(Level.DOWN)
            if name not in lost and at_s >= self._allowed_s.get(name, 0.0)
        )
        self._down |= {name for name in down if self._before.level(name) is not Level.DOWN}

    @property
    def not_back(self) -> list[str]:
        """The services that are worse than before the run, including those that `expect` leaves out."""
        return [name for name in self._concerned if not self._is_back(name)]

    def _is_back(self, name: str) -> bool:
        before = self._before.level(name)
        return before is Level.DOWN or self._latest.level(name) in (Level.UP, before)

    def added_to(self, passed: Judgement, probes: RunProbes, period: FaultPeriod) -> Judgement:
        """The judgement with its proof, or with the reasons why there is none.

        Only the observations that were made become checks, because every check of a passed run is met.
        """
        series = _by_service(probes, self._concerned)
        found = (self._effect(series, period), self._success(probes, series, period), self._recovery())
        passed = replace(passed, checks=(*passed.checks, *(one for one in found if one.held)))
        doubts = [one.observed for one in found if not one.held]
        if not doubts:
            return replace(passed, proves=self._experiment.breaks if passed.is_conclusive else ())
        why = f"{'; '.join(doubts)}."
        room = max(TEXT_MAX - len(_NOT_PROVEN + why), _SUMMARY_MIN)
        lead = clean(passed.summary, room) + _NOT_PROVEN
        # The reasons are cut where the ledger cuts the summary.
        return replace(passed, summary=lead + why, why_unproven=clean(why, TEXT_MAX - len(lead)))

    # The fault took effect

    def _effect(self, series: dict[str, _Series], period: FaultPeriod) -> RunCheck:
        signs = {part: next(self._signs(part, series, period), "") for part in self._experiment.breaks}
        doubts = [self._why_unseen(part) for part, sign in signs.items() if not sign]
        if not signs:
            doubts.append("`breaks:` names no part")
        return _check("the fault took effect", doubts, listed(list(signs.values()), _NAMES_MAX))

    def _signs(self, part: str, series: dict[str, _Series], period: FaultPeriod) -> Iterator[str]:
        """Yield what shows that `part` was hit. That the action succeeded does not: it may have missed."""
        for name in self._indicators(part):
            level = self._changed.get(name)
            if self._is_dns_failover(name):
                # It is also degraded while DNS still answers with a dead side.
                if any(_has_dns_moved(probes, period) for probes in series[name]):
                    yield f"DNS moved {name} to another side"
            elif level:
                yield f"{name} was {level}"
        action = self._experiment.action
        if not isinstance(action, AwsAction) or not action.is_failover:
            return
        # A failover can be over before a status has changed.
        own = series.get(part, ())
        if any(_has_standby_changed(probes, period) for probes in own):
            yield f"the standby of {part} took over"
        if _during(own, period, Opinion.DOWN):
            yield f"{part} was interrupted"
        # The restore of this action has waited for the event.
        if action.kind == "elasticache" and self._is_resource(part, action.id):
            yield f"AWS reported the failover of {action.id}"

    def _is_dns_failover(self, name: str) -> bool:
        return self._kind(name) == "route53" and self._changed.get(name) is not Level.DOWN

    def _indicators(self, part: str) -> list[str]:
        """The services whose change can be attributed to the fault of `part`."""
        if self._kind(part) == "route53":
            return [part]
        names = {*self._users[part], *self._replicas}
        if not self._kind(part) and len(self._users) == 1:
            names.update(self._experiment.named)
        for other, users in self._users.items():
            if other != part:
                names -= {other, *users}
        return [name for name in self._concerned if name == part or name in names]

    def _is_resource(self, part: str, identifier: str) -> bool:
        """Whether the part's address names the resource. A component has none, so `breaks` is believed."""
        service = self._settings.services.get(part)
        if service is None:
            return len(self._users) == 1
        return identifier.lower() in re.split(r"[^\w-]", service.target.instance().lower())

    def _why_unseen(self, part: str) -> str:
        if not self._kind(part):
            return f"{part} has no probe, and no service showed its fault"
        if self._kind(part) == "route53":
            return f"DNS never moved {part} to another side"
        return f"the fault had no visible effect on {part}"

    # The probes succeeded

    def _success(self, probes: RunProbes, series: dict[str, _Series], period: FaultPeriod) -> RunCheck:
        survivors = self._survivors()
        doubts = [f"{listed(sorted(self._down), _NAMES_MAX)} went down"] if self._down else []
        counts, unprobed, required = [], [], self._required()
        in_effect = self._in_effect(series, period)
        for name in survivors:
            if _during(series[name], period, Opinion.DOWN):
                within_s = self._allowed_s.get(name, 0.0)
                text = f"{_count_text(series[name], period)} of {name} failed"
                if _is_failover(series[name], period, within_s):
                    counts.append(f"{text} within the {duration_text(within_s)} allowed")
                else:
                    late = f", and that was not seen to end within {duration_text(within_s)}"
                    doubts.append(text + late if within_s else text)
                    continue
            if name in required and len(_successes(series[name], in_effect)) < _SUCCESSES_MIN:
                unprobed.append(name)
        if unknown := [one for one in self._concerned if one in required and self._ended_unknown(one)]:
            doubts.append(f"the status of {listed(unknown, _NAMES_MAX)} was unknown")
        every = [one for name in survivors for one in series[name]]
        missing = [f"peer {name}" for name in probes.missing if name not in self._before.missing_peers]
        if missing or not probes.peers:
            doubts.append(f"the probes of {listed(missing, _NAMES_MAX) or 'the peers'} could not be read")
        elif unprobed:
            names = listed(unprobed, _NAMES_MAX)
            doubts.append(f"too few probes of {names} succeeded while the fault was in effect (raise `for`)")
        elif not doubts and len(_successes(every, in_effect)) < _SUCCESSES_MIN:
            doubts.append("no service that had to survive the fault was probed often enough")
        total = f"{_count_text(every, period)} of {listed(survivors, _NAMES_MAX)} failed"
        observed = listed(counts, _NAMES_MAX) or total
        if unclear := _during(every, period, Opinion.UNKNOWN):
            observed += f"; {len(unclear)} inconclusive"
        return _check("the probes succeeded meanwhile", doubts, observed)

    def _survivors(self) -> list[str]:
        """The services whose probes must not fail. A heartbeat has only its status."""
        staying = {one.service for one in self._statuses if Level.DOWN not in one.levels}
        staying.update(filter(self._is_dns_failover, self._experiment.breaks))
        lost = {*self._experiment.breaks, *self._replicas} - staying
        return [name for name in self._concerned if name not in lost and self._kind(name) != "heartbeat"]

    def _required(self) -> set[str]:
        """The parts that must have been seen working. The others are shielded from the fault by these."""
        broken = [name for name in self._experiment.breaks if name in self._map.parts]
        broken += [one for name in broken for one in self._map.endpoints.get(name, ())]
        lost = (*broken, *self._map.without(broken).down)
        return {
            *self._experiment.named,
            *(one for name in lost for one in self._map.dependents.get(name, ())),
        }

    def _ended_unknown(self, name: str) -> bool:
        return name not in self._experiment.breaks and self._at_end.level(name) is Level.UNKNOWN

    def _failover_times_s(self) -> dict[str, float]:
        """The time that a failover may take for each service: its own, or one in its chain of needs."""
        services, concerned = self._settings.services, set(self._concerned)
        own = {
            name: within_s
            for name in self._concerned
            if (within_s := getattr(services[name].target, "failover_within_s", 0.0))
        }
        for one in sorted(self._statuses, key=lambda one: -one.within_s):
            if one.within_s and Level.DOWN not in one.levels:
                own[one.service] = one.within_s
        shared: dict[str, float] = {}
        for name in sorted(own, key=own.__getitem__):
            shared |= dict.fromkeys((*self._map.users_of([name]), *self._map.needs_of(name)), own[name])
        return {name: within_s for name, within_s in (shared | own).items() if name in concerned}

    def _in_effect(self, series: dict[str, _Series], period: FaultPeriod) -> FaultPeriod:
        """The period without the time in which a broken part still worked, or had restarted by itself."""
        if isinstance(self._experiment.action, AwsAction) and self._experiment.action.is_failover:
            return period
        from_wall, until_wall = period.injected_wall, period.ended_wall
        # For these parts, coming back during the fault is the mitigation under test.
        returning = {*failing_over(self._experiment, self._settings), *self._survivors()}
        for part in self._experiment.breaks:
            if self._is_dns_failover(part) and any(_has_dns_moved(one, period) for one in series[part]):
                unmoved = _during(series[part], period, Opinion.UP)
                from_wall = max([from_wall, *(one.at_wall for one in unmoved)])
            failed = [one.at_wall for one in _during(series.get(part, ()), period, Opinion.DOWN)]
            if not failed or self._changed.get(part) is not Level.DOWN:
                continue
            worked = [one.at_wall for one in _successes(series[part], period)]
            first_wall, last_wall = min(failed), max(failed)
            from_wall = max([from_wall, *(wall for wall in worked if wall < first_wall)])
            if self._at_end.level(part) is not Level.DOWN and part not in returning:
                until_wall = min(until_wall, last_wall)
        return replace(period, injected_wall=from_wall, ended_wall=until_wall)

    # All came back

    def _recovery(self) -> RunCheck:
        doubts = [f"{name} is still {self._latest.level(name)}" for name in self.not_back]
        return _check("all came back", doubts, listed(self._concerned, _NAMES_MAX))

    def _kind(self, name: str) -> str:
        """The kind of probe; "" for a component."""
        service = self._settings.services.get(name)
        return service.kind if service else ""


def _check(expected: str, doubts: Sequence[str], evidence: str) -> RunCheck:
    return RunCheck(expected=expected, held=not doubts, observed=listed(doubts, _NAMES_MAX) or evidence)


def _by_service(probes: RunProbes, names: Sequence[str]) -> dict[str, _Series]:
    found: dict[tuple[str, str], list[RunProbe]] = {}
    for peer, own in probes.peers.items():
        for one in own:
            found.setdefault((one.service, peer), []).append(one)
    return {name: [found.get((name, peer), []) for peer in probes.peers] for name in names}


def _during(series: _Series, period: FaultPeriod, *opinions: Opinion) -> list[RunProbe]:
    return [one for probes in series for one in probes if one.opinion in opinions and period.has(one)]


def _successes(series: _Series, period: FaultPeriod, after_wall: float = -math.inf) -> list[RunProbe]:
    """The successes that lie wholly within the fault. A request that hung may succeed by the restore."""
    from_wall = max(period.injected_wall, after_wall)
    answered = _during(series, period, *_ANSWERED)
    return [one for one in answered if from_wall <= one.at_wall <= period.ended_wall - one.took_s]


def _count_text(series: _Series, period: FaultPeriod) -> str:
    failed, every = _during(series, period, Opinion.DOWN), _during(series, period, *Opinion)
    return f"{len(failed)} of {plural(len(every), 'probe')}"


def _is_failover(series: _Series, period: FaultPeriod, within_s: float) -> bool:
    """Whether the failures were seen to end for good within the time allowed."""
    due_wall = period.begun_wall + within_s
    last_wall = max(one.at_wall for one in _during(series, period, Opinion.DOWN))
    if not within_s or last_wall > due_wall:
        return False
    # Failures that come and go have ended only if they stay away after the time is up.
    is_intermittent = any(_outages(probes, period) > 1 for probes in series)
    if is_intermittent and not _successes(series, period, due_wall):
        return False
    # A peer in another zone may reach another instance, so its successes do not speak for this one.
    for probes in series:
        failed = _during([probes], period, Opinion.DOWN)
        if failed and not _successes([probes], period, failed[-1].at_wall):
            return False
    return len(_successes(series, period, last_wall)) >= _SUCCESSES_MIN


def _outages(probes: Sequence[RunProbe], period: FaultPeriod) -> int:
    conclusive = _during([probes], period, Opinion.DOWN, *_ANSWERED)
    return sum(opinion is Opinion.DOWN for opinion, _ in groupby(one.opinion for one in conclusive))


def _has_dns_moved(probes: Sequence[RunProbe], period: FaultPeriod) -> bool:
    """Whether DNS has withdrawn a side. Weighted answers vary anyway, so a side must be in trouble too."""
    earlier = {side for one in probes if one.at_wall < period.begun_wall for side in one.serving}
    later = [one for one in _during([probes], period, Opinion.DEGRADED) if one.serving]
    return bool(later) and not earlier <= set(later[-1].serving)


def _has_standby_changed(probes: Sequence[RunProbe], period: FaultPeriod) -> bool:
    known = [one for one in probes if one.standby]
    return bool(known) and known[-1].at_wall > period.begun_wall and known[0].standby != known[-1].standby
