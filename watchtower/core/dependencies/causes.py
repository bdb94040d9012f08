"""The dependency graph of `needs:`: the root causes of a failure, and its impact.

A subject is failing if it has an open incident and its status is not `unknown`.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from collections.abc import Set as AbstractSet
from typing import Final

from msgspec import Struct

from watchtower.core.model import Incident, Level, State
from watchtower.core.schema.graph import Graph, names_in
from watchtower.core.schema.parts import Need
from watchtower.core.settings import Settings
from watchtower.core.view import HeldVerdict

AFFECTED_SHOWN_MAX: Final = 50
PROBES_PER_S: Final = 200
PROBES_MAX: Final = 2_000
"""When a service changes, up to PROBES_MAX related services are probed at PROBES_PER_S.

The others wait for their turn.
"""
RECONNECT_S: Final = 3.0
"""A probe that begins sooner after the recovery of a cause does not show that a dependent fails by itself."""
_MILD: Final = (Level.DEGRADED, Level.PARTIAL)


class Causes:
    """Finds and caches root causes for a fixed set of `failing` subjects.

    Only `candidates` (None: all) can be roots; the search still passes through the others.
    """

    def __init__(
        self, graph: Graph, failing: Mapping[str, Level], candidates: AbstractSet[str] | None = None
    ) -> None:
        self._graph = graph
        self._failing = failing
        self._candidates = failing.keys() if candidates is None else candidates
        self._roots: dict[tuple[str, bool], tuple[str, ...]] = {}

    def unmet(self, name: str, level: Level) -> tuple[Need, ...]:
        """The unmet needs that explain `name` at `level`. Only a dependency that is down explains down."""
        return tuple(need for need in self._graph.needs.get(name, ()) if self._is_unmet(need, level))

    def roots(self, name: str, level: Level) -> tuple[str, ...]:
        """The deepest failing candidates that explain `name` at `level`."""
        alike = self._graph.alike.get(name)
        if alike is None:
            return ()
        key = (alike, level is Level.DOWN)
        known = self._roots.get(key)
        if known is None:
            found: dict[str, None] = {}
            for cause in dict.fromkeys(names_in(self.unmet(alike, level))):
                if not self._explains(cause, level):
                    continue
                own = (cause,) if cause in self._candidates else ()
                found.update(dict.fromkeys(self.roots(cause, self._failing[cause]) or own))
            known = self._roots[key] = tuple(found)
        return known

    def _is_unmet(self, need: Need, level: Level) -> bool:
        left = sum(not self._explains(name, level) for name in need.names)
        return left < need.at_least

    def _explains(self, name: str, level: Level) -> bool:
        own = self._failing.get(name)
        return own is Level.DOWN or (own in _MILD and level is not Level.DOWN)


def sole_causes(graph: Graph, failing: Mapping[str, Level], names: AbstractSet[str]) -> Causes:
    """The causes among `names`, as if only they and the services that they explain were failing."""
    explained = {name: failing[name] for name in names}
    so_far = Causes(graph, explained)
    for name in sorted(failing.keys() - names if names else (), key=lambda one: graph.depths.get(one, 0)):
        if so_far.unmet(name, failing[name]):
            explained[name] = failing[name]
    return Causes(graph, explained, names)


def failing(
    incidents: Iterable[Incident], held_verdicts: Mapping[str, HeldVerdict] | None = None
) -> dict[str, Level]:
    """The status of each subject with an open incident, except unknown ones, and those that are up again."""
    levels: dict[str, Level] = {
        one.service: one.level for one in incidents if not one.closed_wall and one.level is not Level.UP
    }
    if held_verdicts is None:
        return levels
    return {name: level for name, level in levels.items() if not _is_unknown(held_verdicts.get(name))}


def _is_unknown(held: HeldVerdict | None) -> bool:
    return held is None or held.level is Level.UNKNOWN


def dependencies_of(settings: Settings, *names: str) -> tuple[str, ...]:
    """Everything that one of `names` needs, directly or not, the nearest first."""
    graph, found = settings.graph, dict[str, None]()
    ring = dict.fromkeys(filter(None, map(graph.alike.get, names)))
    while ring:
        ring = {n: None for one in ring for n in names_in(graph.needs.get(one, ())) if n not in found}
        found.update(ring)
    return tuple(found)


def dependents_of(settings: Settings, *names: str) -> tuple[str, ...]:
    """Everything that needs one of `names`, directly or not, the nearest first."""
    graph, found, ring = settings.graph, dict[str, None](), dict.fromkeys(names)
    while ring:
        ring = {n: None for one in ring for n in graph.dependents.get(one, ()) if n not in found}
        found.update(ring)
    return tuple(found)


class Affected(Struct, frozen=True, kw_only=True):
    """A dependent of a failed service, at `distance` 1 if direct. `degraded` is from its Need."""

    service: str
    title: str
    degraded: str
    distance: int
    is_failing: bool


class AffectedServices(Struct, frozen=True, kw_only=True):
    """The first of `count` affected services; the `failing` ones come first."""

    rows: tuple[Affected, ...] = ()
    count: int = 0
    failing: int = 0


def impact(
    state: State, settings: Settings, subject: str, limit: int = AFFECTED_SHOWN_MAX
) -> AffectedServices:
    """The services affected by the loss of `subject`, given what is failing already.

    A need with enough members left is met. A service that keeps running (`degraded:`) affects others only if
    it fails.
    """
    if subject not in settings.graph.dependents:
        return AffectedServices()
    return impact_among(failing(state.incidents.values()), settings, subject, limit)


def impact_among(
    bad: Container[str], settings: Settings, subject: str, limit: int = AFFECTED_SHOWN_MAX
) -> AffectedServices:
    """The `impact` of `subject` while the services in `bad` are failing."""
    graph, gone, found = settings.graph, {subject: 0}, dict[str, Affected]()
    # Sort dependencies first, so that each service is visited once.
    for name in sorted(dependents_of(settings, subject), key=lambda one: graph.depths[one]):
        need = _unmet_need(graph.needs[name], gone, bad)
        if need is None:
            continue
        distance = 1 + min(gone[one] for one in need.names if one in gone)
        if name in bad or not need.degraded:
            gone[name] = distance
        found[name] = Affected(
            service=name,
            title=settings.services[name].shown_as,
            degraded=need.degraded,
            distance=distance,
            is_failing=name in bad,
        )
    rows = sorted(found.values(), key=lambda row: (not row.is_failing, row.distance, row.service))
    count = sum(row.is_failing for row in rows)
    return AffectedServices(rows=tuple(rows[:limit]), count=len(rows), failing=count)


def reached_by(
    graph: Graph, lost: Iterable[str], also_lost: Container[str], among: Iterable[str]
) -> list[str]:
    """The services that would go down or degrade without `lost`. `among` has dependencies first."""
    gone, found = set(lost), []
    for name in among:
        if need := _unmet_need(graph.needs[name], gone, also_lost):
            found.append(name)
            gone.update(() if need.degraded else (name,))
    return found


def _unmet_need(groups: tuple[Need, ...], gone: Container[str], bad: Container[str]) -> Need | None:
    """A need that is unmet because of what is `gone`, preferably one without `degraded:`."""
    unmet = [
        need
        for need in groups
        if any(name in gone for name in need.names)
        and sum(name not in gone and name not in bad for name in need.names) < need.at_least
    ]
    return min(unmet, key=lambda need: bool(need.degraded), default=None)
