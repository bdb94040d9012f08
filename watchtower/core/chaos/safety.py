"""What the map predicts for an experiment, and when a run is refused or aborted."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct

from watchtower.core.chaos.snapshot import ClusterSnapshot
from watchtower.core.dependencies.dependency_map import Loss, map_of
from watchtower.core.dependencies.redundancy import is_redundant, on_one_server
from watchtower.core.formatting import duration_text, listed
from watchtower.core.model import Level, zero_if_future
from watchtower.core.records.chaos import RunOutcome, active_run
from watchtower.core.rules import schedules
from watchtower.core.schema.chaos import BlockPort, Experiment, Harm, HttpCall, LevelExpectation
from watchtower.core.settings import CHANNEL_PREFIX, Settings

NAMES_MAX: Final = 8


class Refusal(Struct, frozen=True):
    """Why a run may not start, and whether `--force` overrides that."""

    rule: str
    text: str
    can_force: bool = True


def predict(experiment: Experiment, settings: Settings) -> Loss:
    """The services that go down or degrade with what the action breaks, if the failovers work."""
    lost = _wholly_lost(experiment, settings)
    return _loss((*lost, *_alternatives_lost(lost, experiment, settings)), experiment, settings)


def worst_case(experiment: Experiment, settings: Settings) -> Loss:
    """The services that go down or degrade until a replica has taken over, or if none does."""
    lost = experiment.breaks
    return _loss((*lost, *_alternatives_lost(lost, experiment, settings)), experiment, settings)


def failing_over(experiment: Experiment, settings: Settings) -> list[str]:
    """The redundant parts of which the action takes only one replica."""
    graph = map_of(settings)
    broken = [name for name in experiment.breaks if name in graph.parts]
    gone = {*broken, *graph.without(broken).down}
    return [
        name
        for name in broken
        if is_redundant(graph.parts[name])
        and gone.isdisjoint(graph.parts[name].failover_needs)
        and not _takes_all_replicas(experiment, name)
    ]


def _wholly_lost(experiment: Experiment, settings: Settings) -> list[str]:
    surviving = failing_over(experiment, settings)
    return [name for name in experiment.breaks if name not in surviving]


def _takes_all_replicas(experiment: Experiment, name: str) -> bool:
    for one in experiment.expect:
        if isinstance(one, LevelExpectation) and one.service == name:
            return Level.DOWN in one.levels
    # On a client's host, a blocked port cuts off every replica.
    return isinstance(experiment.action, BlockPort)


def _alternatives_lost(lost: Sequence[str], experiment: Experiment, settings: Settings) -> list[str]:
    """The other members of groups that are the same server as a lost part."""
    graph, services = map_of(settings), settings.services
    users = (graph.parts[user] for name in lost for user in graph.dependents.get(name, ()))
    groups = dict.fromkeys(need.names for user in users for need in user.needs if need.names[1:])
    hit = (some for names in groups for some in on_one_server(names, services) if set(some) & set(lost))
    others = dict.fromkeys(name for some in hit for name in some if name not in experiment.breaks)
    # A call can switch off a single path of a web server.
    is_call = isinstance(experiment.action, HttpCall)
    return [name for name in others if not (is_call and services[name].kind == "http")]


def _loss(broken: Sequence[str], experiment: Experiment, settings: Settings) -> Loss:
    graph = map_of(settings)
    lost = [name for name in broken if name in graph.parts]
    loss = graph.without(lost)
    others = set(graph.services).difference(experiment.breaks)
    return Loss(
        tuple(name for name in (*lost, *loss.down) if name in others),
        {name: text for name, text in loss.degraded.items() if name in others},
    )


def steady_services(experiment: Experiment, settings: Settings) -> tuple[str, ...]:
    """The services that must be up before and after a run."""
    probed = (name for name in experiment.breaks if name in settings.services)
    return tuple(dict.fromkeys((*probed, *experiment.named)))


def plan_lines(experiment: Experiment, settings: Settings) -> list[str]:
    """What a run would do, and what the map predicts."""
    loss, worst = predict(experiment, settings), worst_case(experiment, settings)
    effects = [f"{name} degraded" for name in loss.degraded] + [f"{name} DOWN" for name in loss.down]
    predicted = listed(effects, 50) if effects else "nothing else is down or degraded"
    surviving = failing_over(experiment, settings)
    lasts, deadline = duration_text(experiment.duration_s), duration_text(experiment.deadline_s)
    rows = [
        ("action", experiment.action.text),
        ("restore", experiment.restore_text),
        ("check", experiment.check.text if experiment.check else ""),
        ("on", experiment.on.text),
        ("environment", experiment.environment),
        ("for", f"{lasts}; restored after {deadline} at the latest"),
        ("window", _window_text(experiment)),
        ("breaks", ", ".join(experiment.breaks)),
        ("a replica takes over for", ", ".join(surviving)),
        ("predicted by the map", predicted if experiment.breaks else "unknown: name the part in `breaks:`"),
        ("depends on the failover", listed([name for name in worst.down if name not in loss.down], 50)),
    ]
    for one in experiment.expect:
        is_doomed = (
            isinstance(one, LevelExpectation) and one.service in loss.down and Level.DOWN not in one.levels
        )
        rows.append(("expect", f"{one.text} (the map predicts that this fails)" if is_doomed else one.text))
    return [f"{label}: {text}" for label, text in rows if text]


def refusals(experiment: Experiment, settings: Settings | None, snapshot: ClusterSnapshot) -> list[Refusal]:
    """Every reason not to start now. A built-in experiment needs no `settings`."""
    return [
        *_by_cluster(experiment, settings, snapshot),
        *_by_time(experiment, snapshot),
        *(refusals_by_file(experiment, settings) if settings else ()),
    ]


def _by_cluster(experiment: Experiment, settings: Settings | None, now: ClusterSnapshot) -> Iterator[Refusal]:
    if not now.has_quorum:
        yield Refusal("no-quorum", "the cluster has no majority", can_force=False)
    if now.missing_peers:
        yield Refusal("peer-missing", f"a peer is missing: {', '.join(now.missing_peers)}")
    if down := now.critical_down:
        yield Refusal("critical-down", f"a critical service is down: {listed(down, NAMES_MAX)}")
    if now.lost:
        yield Refusal("redundancy-lost", f"redundancy is lost: {listed(now.lost, 3)}")
    for name in steady_services(experiment, settings) if settings else ():
        if name not in now.levels:
            yield Refusal("not-monitored", f"the peers do not monitor {name}", can_force=False)
        elif now.level(name) is not Level.UP and name not in down:
            yield Refusal("not-steady", f"{name} is {now.level(name)}, and must be up first")


def _by_time(experiment: Experiment, now: ClusterSnapshot) -> Iterator[Refusal]:
    if run := active_run(now.runs):
        state = "is in progress" if run.outcome is RunOutcome.RUNNING else "is not restored yet"
        yield Refusal("one-at-a-time", f"run {run.id} of {run.experiment} {state}", can_force=False)
    elif now.runs and experiment.pause_s:
        left_s = zero_if_future(now.runs[-1].ended_wall, now.at_wall) + experiment.pause_s - now.at_wall
        if left_s > 0:
            yield Refusal("pause", f"the last run has just ended: wait {duration_text(math.ceil(left_s))}")
    if not experiment.window:
        return
    if not schedules.is_active(experiment.window, now.at_wall):
        yield Refusal("window", f"outside the window {_window_text(experiment)}")
    elif not schedules.is_active(experiment.window, now.at_wall + experiment.deadline_s):
        yield Refusal("window", f"the window {_window_text(experiment)} ends before the deadline")


def refusals_by_file(experiment: Experiment, settings: Settings) -> Iterator[Refusal]:
    """The refusals that only a change of the configuration can remove."""
    if experiment.at_most:
        # An action may hit only one database or backend at an address. If it hits all, the run is aborted.
        loss = _loss(_wholly_lost(experiment, settings), experiment, settings)
        if excess := _excess(experiment.at_most, loss.down, tuple(loss.degraded)):
            yield Refusal("at-most", f"the map predicts {excess}")
    for name in experiment.named:
        service = settings.services.get(name)
        if service and service.interval_s > experiment.duration_s:
            interval = duration_text(service.interval_s)
            yield Refusal("too-short", f"{name} is probed every {interval}, so it could fail unnoticed")


def abort_reason(
    experiment: Experiment, settings: Settings, before: ClusterSnapshot, now: ClusterSnapshot
) -> str:
    """Why the run must be aborted, or "". Problems that existed `before` were overridden by `--force`."""
    if not now.has_quorum:
        return "the cluster has lost its majority"
    if missing := [name for name in now.missing_peers if name not in before.missing_peers]:
        return f"a peer is missing: {', '.join(missing)}"
    for name in experiment.named:
        if now.level(name) is Level.UNKNOWN and name not in experiment.breaks:
            return f"the status of {name} is unknown"
    down, degraded = (
        [one for one in now.services_at(level) if before.level(one) != level and one not in experiment.breaks]
        for level in (Level.DOWN, Level.DEGRADED)
    )
    if experiment.at_most and (excess := _excess(experiment.at_most, down, degraded)):
        return excess
    if critical := [name for name in now.critical_down if name in down]:
        foreseen = {*experiment.named, *worst_case(experiment, settings).down}
        if surprises := [name for name in critical if name not in foreseen]:
            return f"{listed(surprises, NAMES_MAX)} went down, which neither `expect` nor the map predicted"
    return _held_back(experiment, settings, before, now)


def _held_back(
    experiment: Experiment, settings: Settings, before: ClusterSnapshot, now: ClusterSnapshot
) -> str:
    """The reason to abort if the fault may be blocking a real alert, as when it stops the mail relay."""
    stuck = {one.id: one.channel for one in now.notifications if one.failures and not one.stage.finished}
    known = {one.channel for one in before.notifications if one.failures and one.id in stuck}
    failing = set(stuck.values()) - known
    if not failing:
        return ""
    loss = worst_case(experiment, settings)
    own = {*experiment.breaks, *experiment.named, *loss.down, *loss.degraded}
    own |= {CHANNEL_PREFIX + name for name in settings.channels}
    by_id = {one.id: one for one in now.notifications}
    for one in now.notifications:
        is_waiting = one.channel in failing and not by_id.get(one.digest, one).stage.finished
        if is_waiting and one.kind.is_alert and one.service not in own:
            return f"a real alert about {one.service} does not reach {one.channel}"
    return ""


def _excess(allowed: Harm, down: Sequence[str], degraded: Sequence[str]) -> str:
    for word, names, most in (("down", down, allowed.down), ("degraded", degraded, allowed.degraded)):
        if most is not None and len(names) > most:
            return f"{len(names)} {word} ({listed(names, NAMES_MAX)}), and `at_most` allows {most}"
    return ""


def _window_text(experiment: Experiment) -> str:
    return ", ".join(map(schedules.shown, experiment.window))
