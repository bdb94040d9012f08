"""The rules that check the map against what happened: experiments, outages and addresses. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, time
from typing import Final

from watchtower.audit.evidence import QUARTER_DAYS
from watchtower.audit.findings import Finding, Gap, Outcomes
from watchtower.audit.followers import FollowerSearch
from watchtower.audit.hosts import Addresses, Hosts, shared_addresses
from watchtower.audit.outages import (
    TOGETHER_MIN,
    Following,
    Record,
    SharedCauses,
    dates,
    days_read,
    find_unexplained,
    least_count,
    may_overlap_by_chance,
    overlapping,
    records_of,
    unmet,
)
from watchtower.audit.own_network import exclude_network_outages
from watchtower.audit.together import failing_together
from watchtower.core.dependencies.dependency_map import DependencyMap, Loss, map_of
from watchtower.core.dependencies.inferred import (
    ADDRESSES,
    GENERAL_OUTAGES,
    HISTORY,
    Inference,
    InferenceRule,
    Inferences,
    applicable,
    is_declared,
)
from watchtower.core.formatting import clean, joined, plural
from watchtower.core.history.spans import DAY_S, Span, union
from watchtower.core.history.uptime import DAYS_MAX, Uptime
from watchtower.core.model import Severity, State
from watchtower.core.records.chaos import Run, RunOutcome, deciding_runs, revealing_runs
from watchtower.core.schema.parts import Need, Part
from watchtower.core.settings import Settings

CONTRADICTIONS_MIN: Final = 2


def infer(
    settings: Settings, state: State, uptime: Uptime, addresses: Addresses, now_wall: float
) -> Inferences:
    """Apply all rules. This takes seconds for a large cluster."""
    graph, runs = map_of(settings), state.runs or ()
    experiments = union(
        (int(run.started_wall), int(run.ended_wall or now_wall) + 1) for run in runs if run.broken
    )
    records, hosts = records_of(settings, uptime, experiments), Hosts(settings, state, addresses)
    general = exclude_network_outages(records, settings, hosts)
    find_unexplained(records, graph)
    causes, search = SharedCauses(graph, records), FollowerSearch(records)
    # Outages from before a repair no longer count once an experiment has proven it.
    deciding = deciding_runs(runs, settings.chaos).items()
    proven_walls = {name: run.started_wall for name, run in deciding if run.outcome is RunOutcome.HELD}
    found = [
        *from_experiments(runs, settings, now_wall),
        *_failed_alternatives(graph, records, causes),
        *_failed_fallbacks(graph, records, proven_walls, now_wall),
        *failing_together(graph, search, causes, hosts, proven_walls),
    ]
    gaps = {}
    if search.steps_left < 0:
        gaps[HISTORY] = "the search for services that fail together reached its limit"
    elif (days := days_read(uptime)) < DAYS_MAX:
        gaps[HISTORY] = f"there are so many outages that only the last {days} days were compared"
    elif records and not any(one.observed_s for one in records.values()):
        gaps[HISTORY] = f"peer {settings.me} has no history to compare the map with"
    if len(general) >= TOGETHER_MIN:
        gaps[GENERAL_OUTAGES] = (
            f"{len(general)} times all services on one path from the peers failed and recovered at once. "
            "That may have been the peers' own network, so these outages link nothing"
        )
    if silent := [name for name in settings.cluster.voter_names if name not in addresses]:
        gaps[ADDRESSES] = f"those that services have from {joined(silent)} could not be read"
    return Inferences((*_without_repeats(found), *shared_addresses(graph, _groups(graph), hosts)), gaps)


def _without_repeats(found: Iterable[Inference]) -> Iterator[Inference]:
    """Omit what an earlier inference, which has stronger evidence, has said."""
    links, groups = set[tuple[str, str]](), defaultdict[str, list[tuple[set[str], InferenceRule]]](list)
    for one in found:
        names = {one.cause, *one.services} - {""}
        earlier = {rule for group, rule in groups[one.services[0]] if names <= group}
        if one.guess:  # a guess is news, even about a part of a group
            earlier.discard(one.rule)
        if earlier and one.rule is InferenceRule.FAIL_TOGETHER:
            continue
        for name in names:
            groups[name].append((names, one.rule))
        new = {name for name in one.services if (name, one.suspect) not in links}
        if left := one.about(new):
            links.update((name, one.cause) for name in new if one.cause)
            yield left


def loss_with_experiments(graph: DependencyMap, lost: Sequence[str], found: Inferences) -> Loss:
    """What is lost with `lost` according to the map, and to the experiments that have contradicted it.

    If login went down with redis against the map, then so does whatever needs login.
    """
    shown = [one for one in applicable(found.inferences, graph) if one.is_from_experiment and one.cause]
    fallen: set[str] = set()
    while True:
        loss = graph.without([*lost, *fallen])
        gone = {*lost, *fallen, *loss.down}
        more = {name for one in shown if one.cause in gone for name in one.services} - gone
        if not more:
            degraded = {name: how for name, how in loss.degraded.items() if name not in fallen}
            return Loss(tuple(name for name in graph.parts if name in gone and name not in lost), degraded)
        fallen |= more


def outcomes_of(found: Inferences, graph: DependencyMap) -> Outcomes:
    """The inferences as findings of the audit. Only those from experiments change an exit code."""
    for one in applicable(found.inferences, graph):
        is_note = one.rule in (InferenceRule.FAIL_TOGETHER, InferenceRule.SHARED_ADDRESS)
        yield Finding(
            rule=one.rule.value,
            subject=one.subject,
            severity=Severity.INFO if is_note else Severity.WARNING,
            summary=one.summary,
            fix=one.fix,
            evidence=one.evidence,
            down=one.services,
            owner=graph.parts[one.suspect].owner if one.suspect else "",
            guess=one.guess,
            is_from_experiment=one.is_from_experiment,
        )
    yield from (Gap(subject, reason) for subject, reason in found.not_checked.items())


# undeclared-dependency


def from_experiments(runs: Iterable[Run], settings: Settings, now_wall: float) -> Iterator[Inference]:
    """The services that went down with a fault and came back with its restore, against the map."""
    graph = map_of(settings)
    seen = defaultdict[tuple[InferenceRule, tuple[str, ...]], dict[str, Run]](dict)
    for run in revealing_runs(sorted(runs, key=lambda run: run.started_wall)):
        # An experiment that was removed cannot pass any more, so its finding has to expire.
        if run.experiment not in settings.chaos and now_wall - run.started_wall > QUARTER_DAYS * DAY_S:
            continue
        broken = tuple(name for name in run.broken if name in graph.parts)
        for name in _surprises(graph, broken, run.followed or ()):
            if not any(is_declared(graph, name, cause) for cause in broken):
                seen[InferenceRule.UNDECLARED_DEPENDENCY, broken][name] = run
            elif (
                name not in run.fell
                and not broken[1:]
                and run.started_wall > _tested_wall(graph.parts[broken[0]], now_wall)
            ):
                seen[InferenceRule.MAP_CONTRADICTED, broken][name] = run
    for (rule, broken), fallen in seen.items():
        some = {run.id: run for run in fallen.values()}.values()
        # A run that broke several parts blames none of them alone.
        cause, services = ("", (*broken, *fallen)) if broken[1:] else (broken[0], tuple(fallen))
        yield Inference(
            rule=rule,
            cause=cause,
            services=services,
            is_from_experiment=True,
            when=f"in the experiment {clean(joined(run.experiment for run in some))}",
            evidence=f"down from the fault to the restore: {dates(run.started_wall for run in some)}",
        )


def _surprises(graph: DependencyMap, broken: Sequence[str], followed: Sequence[str]) -> list[str]:
    """Those of `followed` that the map explains neither by the fault nor by one another."""
    if not broken:
        return []
    known = [name for name in followed if name in graph.parts]
    down = {*broken, *known, *graph.without((*broken, *known)).down}
    return [
        name
        for name in known
        if all(len(set(need.names) - down) >= need.at_least for need in graph.hard_needs(name))
    ]


def _tested_wall(part: Part, now_wall: float) -> float:
    """The end of the day in `proven:`, or 0 if that day has not begun in any time zone."""
    wall = datetime.combine(part.proven, time.max, UTC).timestamp() if part.proven else 0.0
    return wall if wall < now_wall + 2 * DAY_S else 0.0


# map-contradicted


def _groups(graph: DependencyMap) -> list[Need]:
    """Each group of alternatives, once."""
    needs = (need for part in graph.parts.values() for need in part.needs if need.at_least < len(need.names))
    return list({frozenset(need.names): need for need in needs}.values())


def _failed_alternatives(
    graph: DependencyMap, records: Mapping[str, Record], causes: SharedCauses
) -> Iterator[Inference]:
    groups = _groups(graph)
    for need in groups:
        members = [records[name] for name in need.names if name in records]
        times = _times_lost(need, members)
        if len(times) < CONTRADICTIONS_MIN:
            continue
        *_, second, first = sorted(members, key=lambda one: len(one.outages))
        # Different zones are meant to fail apart even at one provider, so only a component is an explanation.
        is_explained = any(name in graph.parts for name in causes.explaining(need.names, times))
        if not is_explained and not may_overlap_by_chance(first, second, len(times), len(groups)):
            yield Inference(
                rule=InferenceRule.MAP_CONTRADICTED,
                services=need.names,
                are_alternatives=True,
                when=plural(len(times), "time"),
                evidence=dates(start for start, _ in times),
            )


def _times_lost(need: Need, members: Sequence[Record]) -> list[Span]:
    """When too few were left. One long outage of a member counts once, however often the others fail."""
    times, counted = [], set[tuple[str, Span]]()
    for start, end in unmet(need, (one.unexplained for one in members)):
        involved = {
            (one.name, span) for one in members if (span := overlapping(one.unexplained, start, start))
        }
        if counted.isdisjoint(involved):
            times.append((start, end))
            counted |= involved
    return times


def _failed_fallbacks(
    graph: DependencyMap, records: Mapping[str, Record], proven_walls: Mapping[str, float], now_wall: float
) -> Iterator[Inference]:
    needs = (need for part in graph.parts.values() for need in part.needs)
    pairs = sum(len(need.names) for need in needs if need.degraded or need.at_least < len(need.names))
    for cause in (records[name] for name in graph.dependents if pairs and name in records):
        since_wall = max(proven_walls.get(cause.name, 0.0), _tested_wall(graph.parts[cause.name], now_wall))
        outages, fallen = [one for one in cause.outages if one[0] > since_wall], []
        # The outages of a dependent that has no fallback are explained, so it is never found here.
        for dependent in (records[name] for name in graph.dependents[cause.name] if name in records):
            found = _taken_down(dependent, cause, outages)
            count = len(found.shared)
            if count >= CONTRADICTIONS_MIN and not may_overlap_by_chance(cause, dependent, count, pairs):
                fallen.append(found)
            (_taken_down(dependent, cause, cause.outages) if since_wall else found).mark_explained()
        if fallen:
            yield Inference(
                rule=InferenceRule.MAP_CONTRADICTED,
                cause=cause.name,
                services=tuple(sorted(one.follower.name for one in fallen)),
                when=f"in {least_count(fallen)} of the {len(outages)} outages of {cause.name}",
                evidence=dates({start for one in fallen for start, _ in one.shared}),
            )


def _taken_down(dependent: Record, cause: Record, outages: Sequence[Span]) -> Following:
    """The outages of `cause` in which `dependent` failed, perhaps after a while, and did not recover."""
    margin_s, shared = max(dependent.margin_s, cause.margin_s), {}
    for start, end in dependent.unexplained:
        during = overlapping(outages, start - dependent.margin_s, start + cause.margin_s)
        if during and end >= during[1] - margin_s:
            shared[during] = (start, end)
    return Following(dependent, shared)
