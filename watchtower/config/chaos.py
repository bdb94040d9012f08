"""The keys of `chaos:`, their defaults, and the checks of an experiment against the rest of the file."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator
from typing import Final, TypeVar

from msgspec.structs import replace

from watchtower.config.chaos_grammar import FAULT_MAX_S, ActionType, HarmType, read_expectation, read_place
from watchtower.config.command_text import command_outline
from watchtower.config.values import read_hours
from watchtower.core.dependencies.dependency_map import map_of
from watchtower.core.formatting import suggestion
from watchtower.core.keys import Fault, InvalidValue, Key, KeyPath, ListOf, MapOf, Section, Value
from watchtower.core.model import Level
from watchtower.core.schema.chaos import (
    BUILT_IN,
    Action,
    AlertExpectation,
    AwsAction,
    BlockPort,
    BuiltIn,
    Command,
    Experiment,
    HttpCall,
    LevelExpectation,
)
from watchtower.core.schema.parts import QUARTERLY
from watchtower.core.secret import Secret
from watchtower.core.settings import Settings
from watchtower.core.targets import Keys
from watchtower.core.values import TIMEZONE, duration, line, read_name
from watchtower.probes.kinds.heartbeat import read_times

EXPERIMENTS_MAX: Final = 100
_PERIODS: Final = {"quarter": QUARTERLY, "month": "0 9 1 * *", "week": "0 9 * * 1"}
_BUILT_IN_FIELDS: Final = ("action", "environment", "pause_s", "window", "cron", "timezone")
_SETTLE_S: Final = 10.0
"""How long a status must still hold after its `within`."""
_RESTORE_MARGIN_S: Final = 30.0
_AWS_FAULT_S: Final = 180.0
_AWS_RECOVER_S: Final = 600.0
Problems = Iterator[tuple[KeyPath, str, str]]
Step = TypeVar("Step", bound=Action)

PERIOD: Final = Value(
    lambda text: _PERIODS.get(text.lower().removesuffix("ly")) or read_times(text),
    "`quarter`, `month`, `week`, `monday 10:00` or cron",
)
_EXPERIMENT: Final = Section(
    None,
    Key(
        ActionType(),
        "the fault, see [actions](chaos.md#actions)",
        name="action",
        secret=True,
        unset="the built-in experiment of that name",
    ),
    Key(
        ActionType(),
        "command or HTTP call that undoes the action; it may run twice",
        name="restore",
        secret=True,
    ),
    Key(ActionType(), "command or HTTP call that succeeds once the fault is gone", name="check", secret=True),
    Key(
        Value(read_place, "ssh:// or agent:// URL"),
        "where the action runs",
        name="on",
        unset="where `chaos run` is typed",
    ),
    Key(
        ListOf(Value(read_expectation, "expectation"), 30, least=1),
        "what must hold, see [expectations](chaos.md#expectations)",
        name="expect",
    ),
    Key(
        ListOf(line(label="name"), 20),
        "services and components that the action takes down",
        name="breaks",
        unset="the one that the experiment names",
    ),
    Key(
        Value(read_name, "name"),
        "unless this is `staging`, a run must be confirmed by typing the cluster's name",
        name="environment",
        unset="none",
    ),
    Key(
        duration(1, FAULT_MAX_S),
        "how long the fault lasts",
        name="for",
        field="duration_s",
        unset="long enough for the probes to detect it, at least 30s",
    ),
    Key(
        duration(2, 2 * FAULT_MAX_S),
        "when the guardian ends the fault at the latest",
        name="deadline",
        field="deadline_s",
        unset="`for` + 30s",
    ),
    Key(
        duration(1, 3600),
        "how soon after the restore the services must be up",
        name="recover",
        field="recover_s",
        unset="2m, for AWS 10m, at least `for`",
    ),
    Key(
        duration(0, 86_400),
        "minimum time since the last run of any experiment",
        name="pause",
        field="pause_s",
        unset="`30s`",
    ),
    Key(
        ListOf(Value(read_hours, "times of the week"), 20),
        "when it may run, as in `mon-thu 10:00-16:00`",
        name="window",
        unset="always",
    ),
    Key(
        HarmType(),
        "how many other services may be affected, both as predicted by the map and during the run",
        name="at_most",
        unset="no limit",
    ),
    Key(
        PERIOD, "when the alerter runs it; a period means 09:00 on its first day", name="every", field="cron"
    ),
    Key(
        TIMEZONE, "time zone of `every` and `window`", name="tz", field="timezone", unset="that of `alerting`"
    ),
)
CHAOS: Final = Key(
    MapOf(_EXPERIMENT, EXPERIMENTS_MAX, noun="experiment", check_name=read_name, build=dict),
    "[experiments](chaos.md) that break something on purpose",
    name="chaos",
    default={},
)


def build_experiment(name: str, entry: Keys, settings: Settings, faults: list[Fault]) -> Experiment:
    """The experiment with its defaults. It is valid unless something was added to `faults`."""
    timezone = settings.alerting.timezone
    given = Experiment(name=name, **{"action": BuiltIn(name=name, text=name), "timezone": timezone, **entry})
    window = tuple(replace(hours, timezone=hours.timezone or given.timezone) for hours in given.window)
    if isinstance(given.action, BuiltIn):
        experiment = given
        problems = [*_built_in_problems(name, given.action, entry, settings)]
    else:
        experiment = _with_defaults(given, entry, settings)
        problems = [*_step_problems(experiment), *_hypothesis_problems(experiment, settings)]
    faults += (Fault(("chaos", name, *path), InvalidValue(what, fix)) for path, what, fix in problems)
    return replace(experiment, window=window)


def with_variables(experiment: Experiment, values: Iterable[str]) -> Experiment:
    """Keeps the `values` that came from `${}` out of the texts of its commands and calls."""
    secrets = sorted(set(filter(None, values)))

    def hidden(step: Step) -> Step:
        if not isinstance(step, Command):
            return step
        return replace(step, outline=command_outline(step.argv, secrets))

    return replace(
        experiment,
        action=hidden(experiment.action),
        restore=experiment.restore and hidden(experiment.restore),
        check=experiment.check and hidden(experiment.check),
        secrets=tuple(map(Secret, secrets)),
    )


def _with_defaults(given: Experiment, entry: Keys, settings: Settings) -> Experiment:
    is_aws = isinstance(given.action, AwsAction)
    services = [settings.services[name] for name in given.named if name in settings.services]
    needed_s = [
        _AWS_FAULT_S if is_aws else given.duration_s,
        *(one.within_s + _SETTLE_S for one in given.expect),
        *(
            one.interval_s
            + one.confirm.failures * (one.timeout_s + one.confirm.recheck_s)
            + settings.alerting.usual_hold_s
            for one in services
        ),
    ]
    room_s = max(given.deadline_s / 2, given.deadline_s - 5) if "deadline_s" in entry else math.inf
    duration_s = entry.get("duration_s", min(math.ceil(max(needed_s)), room_s, FAULT_MAX_S))
    return replace(
        given,
        breaks=given.breaks if "breaks" in entry else _broken_part(given, settings),
        duration_s=duration_s,
        deadline_s=entry.get("deadline_s", duration_s + _RESTORE_MARGIN_S),
        recover_s=entry.get("recover_s", max(_AWS_RECOVER_S if is_aws else given.recover_s, duration_s)),
    )


def _broken_part(experiment: Experiment, settings: Settings) -> tuple[str, ...]:
    """The part that the name, the action or `expect` refer to, unless that is ambiguous."""
    graph, action, expect = map_of(settings), experiment.action, experiment.expect
    levels = {one.service: one.levels for one in expect if isinstance(one, LevelExpectation)}
    survivors = {name for name, some in levels.items() if Level.DOWN not in some}
    alerted = {one.service for one in expect if isinstance(one, AlertExpectation) and one.count}
    expected = ((alerted | levels.keys()) - survivors) & graph.parts.keys()
    text = f"{experiment.name} {action.outline if isinstance(action, Command) else action.text}"
    named = {name for name in graph.parts if name in text and re.search(rf"\b{re.escape(name)}\b", text)}
    if isinstance(action, BlockPort):
        named |= {one.name for one in settings.watched if getattr(one.target, "port", 0) == action.port}
    found = expected | (named if isinstance(action, AwsAction) else named - survivors)
    losses = [graph.without([name]) for name in found]
    roots = found - {name for loss in losses for name in (*loss.down, *loss.degraded)}
    roots = roots & expected or roots
    return tuple(roots) if len(roots) == 1 else ()


def _built_in_problems(name: str, action: BuiltIn, entry: Keys, settings: Settings) -> Problems:
    if action.name not in BUILT_IN:
        yield (), "`action` is missing", "add `action:` here"
        return
    if action.name != name:
        yield ("action",), "a built-in experiment cannot be renamed", f"call this entry `{action.name}`"
    for key in _EXPERIMENT.keys.values():
        if key.field in entry and key.field not in _BUILT_IN_FIELDS:
            yield (key.name,), f"a built-in experiment does not accept `{key.name}`", "remove it"
    channels = (*settings.alert_channels, *settings.rotations)
    known = channels if action.name == "break-channel" else settings.cluster.peer_names
    if action.target and action.target not in known:
        yield ("action",), "there is no such peer or channel", suggestion(action.target, known)


def _step_problems(experiment: Experiment) -> Problems:
    if experiment.name in BUILT_IN:
        yield (), "a built-in experiment has this name", "choose another name"
    needs_restore = isinstance(experiment.action, Command | HttpCall)
    if needs_restore and not experiment.restore:
        yield (), "`restore` is missing", "add `restore:` with a step that undoes the action"
    if experiment.restore and not needs_restore:
        yield ("restore",), "this action has its own restore", "remove it"
    is_http, is_aws = isinstance(experiment.action, HttpCall), isinstance(experiment.action, AwsAction)
    wanted, noun = (HttpCall, "an HTTP call") if is_http else (Command, "a command")
    for key, step in (("restore", experiment.restore), ("check", experiment.check)):
        if step and not is_aws and not isinstance(step, wanted):
            yield (key,), f"with this action, this must be {noun}", "to mix the two, use `curl` as a command"
    if is_aws and experiment.check:
        yield ("check",), "this action has its own check", "remove it"
    if (is_http or is_aws) and experiment.on.kind == "ssh":
        yield ("on",), "HTTP and AWS actions cannot run over SSH", "remove it"
    if experiment.cron and not experiment.peers_can_run:
        what = "a scheduled experiment cannot use ssh://, or run commands on the alerter's host"
        yield ("every",), what, "use `on: agent://host:port`, or call `watchtower chaos run` from cron"
    if experiment.deadline_s <= experiment.duration_s:
        yield ("deadline",), "the deadline must be longer than `for`", "raise it, or leave it out"


def _hypothesis_problems(experiment: Experiment, settings: Settings) -> Problems:
    if not experiment.expect:
        yield (), "`expect` is missing", "add what must hold, as in `expect: [login is up]`"
    services = {*settings.services, *settings.paused}
    channels = (*settings.channels, *settings.rotations)
    for index, expectation in enumerate(experiment.expect):
        path = ("expect", index)
        if expectation.service and expectation.service not in services:
            yield path, "there is no such service", suggestion(expectation.service, sorted(services))
        if (
            isinstance(expectation, AlertExpectation)
            and expectation.channel
            and expectation.channel not in channels
        ):
            yield path, "there is no such channel", suggestion(expectation.channel, channels)
        if expectation.within_s > experiment.duration_s:
            yield path, "the fault ends before this time", "shorten `within`, or raise `for` and `deadline`"
    parts = map_of(settings).parts
    for index, name in enumerate(experiment.breaks):
        if name not in parts and name not in settings.paused:
            yield ("breaks", index), "there is no such service or component", suggestion(name, parts)
    if experiment.at_most and not experiment.breaks:
        yield (
            ("at_most",),
            "the map cannot predict the impact",
            "name what the action takes down in `breaks:`",
        )
