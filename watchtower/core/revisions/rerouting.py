"""What a change of the configuration does to who is notified. Both its plan and its notice come from here.

Adding, pausing or removing a service changes what is monitored, and reroutes nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from difflib import SequenceMatcher
from itertools import islice
from typing import Final

from msgspec import Struct

from watchtower.core.alerting import routing
from watchtower.core.alerting.context import severity
from watchtower.core.alerting.routing import Possible
from watchtower.core.formatting import duration_text, listed, local_time, with_more
from watchtower.core.model import Level
from watchtower.core.records.chaos import EXPERIMENT_PREFIX, RESTORE_PREFIX
from watchtower.core.records.oncall import Swap, Swaps
from watchtower.core.records.revisions import NOTIFIED_MAX
from watchtower.core.revisions import sample_alerts
from watchtower.core.revisions.editing import OnCallChange
from watchtower.core.rules import matching, oncall, schedules
from watchtower.core.rules.channels import read_by_people
from watchtower.core.settings import CLUSTER_SUBJECT, Settings
from watchtower.core.verdicts import selfcheck

_NOBODY: Final = "nobody"
_NAMES_MAX: Final = 8
_LINES_MAX: Final = 100
_LEVELS: Final = (Level.DOWN, Level.PARTIAL, Level.DEGRADED)
_PROMETHEUS: Final = "Prometheus alerts"


class Rerouted(Struct, frozen=True):
    """Messages of one kind that go elsewhere. `notify`: the channels and rotations that must learn of it."""

    kind: str
    subjects: tuple[str, ...]
    before: str
    after: str
    notify: tuple[str, ...]


Steps = Iterable[Rerouted | None]
"""None marks a comparison without a difference. It lets the caller pause, as thousands take seconds."""


def rerouted(old: Settings, new: Settings) -> Steps:
    """Everything whose recipients change, apart from who is on call in a rotation."""
    yield from _of_subjects(old, new)
    yield from _of_prometheus(old, new)
    yield from _of_channels(old, new)
    for (kind, before), after in zip(_unrouted(old).items(), _unrouted(new).values(), strict=True):
        if before and before != after:
            yield Rerouted(kind, (), before, after or _NOBODY, (before,))


def lines(steps: Steps) -> tuple[str, ...]:
    """Lines for a plan, like `Alerts of shop, blog: pager -> chat`. Alerts that reach nobody come first."""
    groups: dict[tuple[str, str, str], list[str]] = {}
    for one in sorted(filter(None, steps), key=lambda one: one.after != _NOBODY):
        groups.setdefault((one.kind, one.before, one.after), []).extend(one.subjects)
    found = [
        f"{kind} {listed(subjects, _NAMES_MAX)}".rstrip() + f": {before} -> {after}"
        for (kind, before, after), subjects in groups.items()
    ]
    return with_more(found[:_LINES_MAX], len(found))


def channels_to_notify(
    old: Settings, new: Settings, swaps: Swaps = (), at_wall: float = 0.0, steps: Steps | None = None
) -> tuple[str, ...]:
    """The channels of `old` that must learn of the change. `steps` is `rerouted`, if the caller has it."""
    names = [name for one in (rerouted(old, new) if steps is None else steps) if one for name in one.notify]
    rotations = _changed_rotations(old, new, swaps, at_wall)
    people = {
        person
        for settings, some in ((old, dict.fromkeys((*names, *rotations))), (new, rotations))
        for name in some
        for person in (
            *oncall.people_of(name, settings),
            *(swap.person for swap in _open_swaps(name, settings, swaps, at_wall)),
        )
    }
    readers = [name for name in old.alert_channels if name in people and not old.traits(name).shows_nothing]
    return tuple(readers[:NOTIFIED_MAX])


# Who is on call


def on_call(old: Settings, new: Settings, swaps: Swaps, at_wall: float) -> Iterator[OnCallChange]:
    """Who is on call before and after, in each rotation whose turns or swaps change."""
    for name in _changed_rotations(old, new, swaps, at_wall):
        (before, was), (after, now) = (_shifts(name, one, swaps, at_wall) for one in (old, new))
        had, has = (_open_swaps(name, one, swaps, at_wall) for one in (old, new))
        zone = (new.rotations.get(name) or old.rotations[name]).timezone
        said = [f"On call in {name}: {before or _NOBODY} -> {after or _NOBODY}"]
        if before == after:
            said = [f"On call in {name}: still {after}"]
        said += (f"  {when} {text}" for when, text in (("before:", was), ("after: ", now)) if text)
        said += (
            f"  the swap of {swap.person} until {local_time(swap.ends_wall, zone)} {what}"
            for some, others, what in ((had, has, "is dropped"), (has, had, "applies again"))
            for swap in some
            if swap not in others
        )
        dropped = tuple(swap.id for swap in had if swap not in has)
        yield OnCallChange(name, before, after, dropped, tuple(said))


def newcomers(old: Settings, new: Settings, swaps: Swaps, at_wall: float) -> tuple[str, ...]:
    """The channels that come on call and that only `new` has. They get the notice after the switch."""
    people = dict.fromkeys(oncall.channel_of(name, new, swaps, at_wall) for name in new.rotations)
    return tuple(name for name in people if name not in old.alert_channels)[:NOTIFIED_MAX]


def _changed_rotations(old: Settings, new: Settings, swaps: Swaps, at_wall: float) -> list[str]:
    return [
        name
        for name in old.rotations | new.rotations
        if old.rotations.get(name) != new.rotations.get(name)
        or _open_swaps(name, old, swaps, at_wall) != _open_swaps(name, new, swaps, at_wall)
    ]


def _open_swaps(name: str, settings: Settings, swaps: Swaps, at_wall: float) -> list[Swap]:
    own = oncall.swaps_of(name, settings, swaps) if name in settings.rotations else []
    return [swap for swap in own if swap.ends_wall > at_wall]


def _shifts(name: str, settings: Settings, swaps: Swaps, at_wall: float) -> tuple[str, str]:
    """Who is on call, and a text like `ann until Mon ..., then bob`."""
    if name not in settings.rotations:
        return "", ""
    rotation = settings.rotations[name]
    now, *later = islice(oncall.shifts(name, settings, swaps, at_wall), max(2, len(rotation.people)))
    if not later:
        return now.person, f"{now.person} at all times"
    following = listed([one.person for one in later], _NAMES_MAX)
    return now.person, f"{now.person} until {local_time(now.until_wall, rotation.timezone)}, then {following}"


# Whose alerts go elsewhere


def _of_subjects(old: Settings, new: Settings) -> Steps:
    """Compare the recipients of all subjects. Subjects that routes cannot distinguish are compared once."""
    has_same_rules, indexes = _rules(old) == _rules(new), (_index(old), _index(new))
    matchers = (one for route in (*old.routes, *new.routes) for one in route.match)
    by_name = matching.Index(dict.fromkeys((one,) for one in matchers if one.label == "service"))
    alike: dict[object, list[tuple[str, str]]] = {}
    for names in _kept_subjects(old, new):
        if (
            has_same_rules
            and names[0] == names[1]
            and old.services.get(names[0]) is new.services.get(names[1])
        ):
            continue
        was, now = _routed_by(names[0], old), _routed_by(names[1], new)
        if was != now or names[0] != names[1] or not has_same_rules:
            named = tuple(tuple(by_name.fitting({"service": name})) for name in names)
            alike.setdefault((was, now, named), []).append(names)
            yield None
    for pairs in alike.values():
        levels: dict[tuple[tuple[Possible, ...], ...], list[str]] = {}
        sides = list(zip(pairs[0], (old, new), indexes, strict=True))
        for level in _LEVELS:
            levels.setdefault(tuple(_recipients(level, level, *one) for one in sides), []).append(level.value)
        unseen = tuple(_recipients(Level.PARTIAL, Level.DOWN, *one) for one in sides)
        levels.setdefault(unseen, ["partial with no peer seeing it up"])
        for (before, after), some in levels.items():
            kind = "Alerts of" if len(levels) == 1 else f"Alerts ({', '.join(some)}) of"
            yield _compared(kind, tuple(name for _, name in pairs), before, after)


def _kept_subjects(old: Settings, new: Settings) -> Iterator[tuple[str, str]]:
    """The old and the new name of each subject in both configurations. Peers count as services."""
    for name in dict.fromkeys((*(one.name for one in old.watched), *old.services)):
        if (service := new.service_called(name)) and service.name in new.services:
            yield name, service.name
    yield CLUSTER_SUBJECT, CLUSTER_SUBJECT
    for prefix in (EXPERIMENT_PREFIX, RESTORE_PREFIX):
        yield from ((prefix + name, prefix + name) for name in old.chaos if name in new.chaos)


def _recipients(
    level: Level, as_severe_as: Level, subject: str, settings: Settings, index: matching.Index
) -> tuple[Possible, ...]:
    facts = matching.facts(subject, level, severity(subject, as_severe_as, settings), settings)
    return routing.at_any_time(facts, settings, index)


def _of_prometheus(old: Settings, new: Settings) -> Steps:
    if not old.prometheus or (new.prometheus and _rules(old) == _rules(new)):
        return
    samples = sample_alerts.samples(old, new, _changed_routes(old, new) if new.prometheus else None)
    if samples is None:
        named = (*(name for route in old.routes for name in route.notify), *routing.by_default(old))
        every = tuple(sorted(routing.channels_of(named, old)))
        unsure = "possibly others (too many combinations of labels to compare)"
        yield Rerouted(
            _PROMETHEUS, (), listed(every, _NAMES_MAX), unsure if new.prometheus else _NOBODY, every
        )
        return
    indexes, shown = (_index(old), _index(new)), dict[object, list[sample_alerts.Labels]]()
    for labels in samples:
        facts = sample_alerts.facts(labels, old)
        before = routing.at_any_time(facts, old, indexes[0])
        after = routing.at_any_time(facts, new, indexes[1]) if new.prometheus else ()
        simpler = shown.setdefault((before, after), [])
        if any(one.items() <= labels.items() for one in simpler[:_NAMES_MAX]):
            yield None
        elif labels:
            text = " ".join(f"{label}={value}" for label, value in labels.items())
            yield _compared(f"{_PROMETHEUS} with", (text,), before, after)
        else:
            title = f"{_PROMETHEUS} by default" if old.routes or new.routes else _PROMETHEUS
            yield _compared(title, (), before, after)
        simpler.append(labels)


def _changed_routes(old: Settings, new: Settings) -> list[int] | None:
    """The positions of the changed routes among the old and then the new; None if the default changes too."""

    def reached(names: tuple[str, ...], settings: Settings) -> object:
        return tuple(settings.escalations.get(name, name) for name in names)

    if reached(routing.by_default(old), old) != reached(routing.by_default(new), new):
        return None
    was, now = (
        [(one.match, one.active, one.is_continued, reached(one.notify, settings)) for one in settings.routes]
        for settings in (old, new)
    )
    return [
        at
        for tag, old_start, old_end, start, end in SequenceMatcher(a=was, b=now).get_opcodes()
        if tag != "equal"
        for at in (*range(old_start, old_end), *range(len(was) + start, len(was) + end))
    ]


def _of_channels(old: Settings, new: Settings) -> Steps:
    kept = new.alert_channels
    for name, channel in old.alert_channels.items():
        if name not in kept:
            yield Rerouted("Alert channel", (name,), "configured", "removed", (name,))
            continue
        if kept[name].url != channel.url:
            yield Rerouted("Messages to", (name,), "the old address", "a new address", (name,))
        if kept[name].fallback != channel.fallback:
            before, after = channel.fallback or _NOBODY, kept[name].fallback or _NOBODY
            yield Rerouted("Fallback of", (name,), before, after, (name, channel.fallback))
            continue
        # This gets no notice, because nobody chose the channel: it is merely the next in the file.
        before, after = ("".join(selfcheck.listeners(name, one)) for one in (old, new))
        is_moved = before not in ("", after)
        yield Rerouted("Failures of channel", (name,), before, after or _NOBODY, ()) if is_moved else None


def _unrouted(settings: Settings) -> dict[str, str]:
    """The messages that go to one channel or rotation, whatever the routes say."""
    first = next(iter(read_by_people(settings)), "")
    return {
        "The loss of the majority": settings.cluster.without_quorum.notify or first,
        "Drills": settings.watchdog.drill.channel if settings.watchdog.drill else "",
        "Audits": settings.audit.notify,
    }


def _compared(
    kind: str, subjects: tuple[str, ...], before: tuple[Possible, ...], after: tuple[Possible, ...]
) -> Rerouted | None:
    if set(before) == set(after):
        return None
    return Rerouted(kind, subjects, _shown(before), _shown(after), tuple(one.name for one in before))


def _recipient_text(recipient: Possible) -> str:
    text = recipient.name
    if recipient.after_s:
        text += f" after {duration_text(recipient.after_s)}"
    if recipient.during:
        text += f" ({', '.join(map(schedules.shown, recipient.during))})"
    if recipient.outside:
        text += f" (outside {', '.join(map(schedules.shown, recipient.outside))})"
    return text


def _shown(recipients: tuple[Possible, ...]) -> str:
    texts = map(_recipient_text, recipients)
    return ", ".join(texts) or _NOBODY


def _routed_by(subject: str, settings: Settings) -> object:
    """All that routing reads of a subject, besides its name."""
    service = settings.services.get(subject)
    return service and (service.alert, service.severity, service.group, service.labels)


def _rules(settings: Settings) -> object:
    return settings.routes, settings.escalations, routing.by_default(settings)


def _index(settings: Settings) -> matching.Index:
    return matching.Index(route.match for route in settings.routes)
