"""Checks between keys: references exist, dependencies have no cycles, times are consistent.

They work on the raw content, so that an error elsewhere in a section does not hide one here. Content of the
wrong shape is skipped; reading the keys reports it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Any, Final, TypeVar

from watchtower.config.matchers import with_names_as_mapping
from watchtower.config.mentions import read_mention, unknown_rotation
from watchtower.config.parts import ALL, NEEDED_BY_ALL_MAX
from watchtower.config.sources import Faults
from watchtower.config.values import NEED_FORMS, read_local_time
from watchtower.core.formatting import duration_text, shown_key
from watchtower.core.keys import InvalidValue, KeyPath
from watchtower.core.revisions.service_keys import SOURCE_LABEL
from watchtower.core.rules import matching, schedules
from watchtower.core.schema import label_matchers
from watchtower.core.schema.label_matchers import NoMatcher
from watchtower.core.settings import (
    DEFAULT_INTERVAL_S,
    PEER_PREFIX,
)
from watchtower.core.values import (
    parse_duration,
    read_timezone,
)
from watchtower.probes.kinds.heartbeat import read_rhythm, read_times

DEPTH_MAX: Final = 50

Known = Mapping[str, set[str]]
_OWN_KEYS: Final = {"service": "", "severity": "severity:", "level": "", "group": "group:"}

_ONCE: Final = ("start", "end")
_RECURRING: Final = ("cron", "for")
_WINDOW_FIX: Final = (
    "use `start:` and `end:` for a one-time window, or `cron:` and `for:` for a recurring one"
)
T = TypeVar("T")


def check_references(content: Mapping[str, Any], faults: Faults) -> None:
    """Run all checks, adding errors to `faults`."""
    channels = _channels_and_rotations(content)
    for path, name in _named_channels(content):
        if isinstance(name, str):
            _check_receivers(name, path, channels, faults)
    known = _known_labels(content)
    _check_routes(content, known, faults)
    _check_maintenance(content, known, faults)
    _check_inhibitions(content, known, faults)
    _check_rotations(content, faults)
    _check_mentions(content, faults)
    _check_fallbacks(content, faults)
    _check_timeouts(content, faults)
    check_peers(content, faults)
    _check_ping_key(content, faults)
    _check_schedule_zones(content, faults)
    _check_route53(content, faults)
    _check_needs(content, faults)
    _check_parts(content, faults)
    _check_watchdog(content, faults)
    _check_former_names(content, faults)
    if "status_pages" in content:
        _check_status_pages(content, faults)
        _check_public_channels(content, faults)


def check_peers(content: Mapping[str, Any], faults: Faults) -> None:
    """The peers can form a cluster that probes."""
    _check_addresses(_mapping(content, "cluster", "peers"), faults)
    _check_witnesses(_mapping(content, "cluster", "peers"), faults)


def _having(content: Mapping[str, Any], section: str, *keys: str) -> list[tuple[str, Mapping[str, Any]]]:
    """The entries that have one of the `keys`. Most checks concern few of thousands of services."""
    entries = _mapping(content, section).items()
    return [(name, one) for name, one in entries if isinstance(one, dict) and not one.keys().isdisjoint(keys)]


def _parts(content: Mapping[str, Any]) -> Iterator[tuple[str, str, Mapping[str, Any]]]:
    """The section, name and entry of every service that names another part, and of every component."""
    for name, entry in _having(content, "services", "needs", "needed_by", "failover_needs"):
        yield "services", name, entry
    for name, entry in _mapping(content, "components").items():
        yield "components", name, _mapping(entry)


def _check_parts(content: Mapping[str, Any], faults: Faults) -> None:
    """Each name is used once, and `needed_by: all` does not make the map too large."""
    common = 0
    for section, name, entry in _parts(content):
        if section == "components" and name in _mapping(content, "services"):
            fix = "move these keys to the service: components are for what cannot be probed"
            faults.at((section, name), InvalidValue("a service already has this name", fix), at_key=True)
        if any(other == ALL for _, other in _one_or_more(entry.get("needed_by"), ())):
            common += 1
            if common == NEEDED_BY_ALL_MAX + 1:
                what = f"more than {NEEDED_BY_ALL_MAX} parts are needed by all"
                faults.at((section, name, "needed_by"), InvalidValue(what, "name the services that need it"))


def dependents_by_name(content: Mapping[str, Any]) -> dict[str, list[str]]:
    """For each name, the parts that have it in their `needs` or `failover_needs`."""
    found: dict[str, list[str]] = {}
    for section, name, entry in _parts(content):
        related = _related_parts(entry, (section, name))
        for needed in {other for key, _, other in related if key != "needed_by"}:
            found.setdefault(needed, []).append(name)
    return found


def _check_needs(content: Mapping[str, Any], faults: Faults) -> None:
    """Every dependency is another service or component, and there are no cycles."""
    known = {**_mapping(content, "services"), **_mapping(content, "components")}
    missing = "there is no such service"
    if "components" in content:
        missing += " or component"
    graph: dict[str, dict[str, KeyPath]] = {}
    for section, name, entry in _parts(content):
        for key, path, other in _related_parts(entry, (section, name)):
            if other not in known:
                others = (one for one in known if one != name)
                faults.at(path, InvalidValue(missing, faults.suggestions.among(other, others)))
            elif key == "failover_needs":
                continue  # a cycle here is a finding of the audit
            elif other == name:
                faults.at(path, InvalidValue(f"a {section[:-1]} cannot need itself", "remove it"))
            else:
                dependent, needed = (name, other) if key == "needs" else (other, name)
                graph.setdefault(dependent, {})[needed] = (section, name, key)
    _check_graph(graph, faults)


def _related_parts(entry: Mapping[str, Any], path: KeyPath) -> Iterator[tuple[str, KeyPath, str]]:
    """The key, path and name of every part that an entry names."""
    needs = entry.get("needs", [])
    for here, name in _needed_names(needs if isinstance(needs, list) else [needs], (*path, "needs")):
        yield "needs", here, name
    for key in ("needed_by", "failover_needs"):
        for here, name in _one_or_more(entry.get(key), (*path, key)):
            if (key, name) != ("needed_by", ALL):
                yield key, here, name


def _needed_names(given: object, path: KeyPath) -> Iterator[tuple[KeyPath, str]]:
    """Every service name below `needs`, with its path."""
    for index, entry in enumerate(given if isinstance(given, list) else ()):
        here = (*path, index)
        if isinstance(entry, str):
            yield here, entry
        for kind in NEED_FORMS if isinstance(entry, dict) else ():
            below = entry.get(kind, ())
            if isinstance(below, str) and kind == "service":
                yield (*here, kind), below
            if isinstance(below, dict) and len(below) == 1:
                ((number, below),) = below.items()
                yield from _members(below, (*here, kind, number))
            else:
                yield from _members(below, (*here, kind))


def _members(given: object, path: KeyPath) -> Iterator[tuple[KeyPath, str]]:
    for index, name in enumerate(given if isinstance(given, list) else ()):
        if isinstance(name, str):
            yield (*path, index), name


def _check_graph(graph: Mapping[str, Mapping[str, KeyPath]], faults: Faults) -> None:
    """Report each cycle once, at its first service in the file, and chains longer than DEPTH_MAX."""
    depths: dict[str, int] = {}
    unvisited = {name: iter(needed) for name, needed in graph.items()}
    for start in graph:
        stack, seen = [start], {start}
        while stack:
            here = stack[-1]
            following = next((name for name in unvisited.get(here, ()) if name not in depths), None)
            if following in seen:
                cycle = stack[stack.index(following) :]
                items = " -> ".join(shown_key(name) for name in (*cycle, following))
                what = InvalidValue(f"circular dependency: {items}", "remove one of these `needs`")
                faults.at(graph[cycle[0]][cycle[1]], what, at_key=True)
            if following is None or following in seen:
                depths[here] = 1 + max((depths.get(name, 0) for name in graph.get(here, ())), default=-1)
                seen.discard(stack.pop())
            else:
                stack.append(following)
                seen.add(following)
        if depths[start] == DEPTH_MAX + 1:  # longer chains contain this one
            what = InvalidValue(
                f"the chain of needs is {depths[start]} services deep", f"the limit is {DEPTH_MAX}"
            )
            faults.at(next(iter(graph[start].values())), what, at_key=True)


def _known_labels(content: Mapping[str, Any]) -> dict[str, set[str]]:
    """The labels that `match:` can use, with the values that they have in the file."""
    known = matching.known_of((), list(_mapping(content, "notify")), _mapping(content, "chaos"))
    services = _mapping(content, "services")
    known["service"].update(services)
    known[SOURCE_LABEL] = set()  # a file must be valid without the synced services that its routes are for
    for one in map(_mapping, services.values()):
        labels = {**_mapping(one, "labels"), "group": one.get("group")}
        for label, value in labels.items():
            if isinstance(value, str) and value:
                known.setdefault(label, set()).add(value)
    peers = _mapping(content, "cluster", "peers")
    known["service"].update(PEER_PREFIX + name for name in peers)
    for one in map(_mapping, peers.values()):
        for label in ("zone", "provider"):
            if isinstance(one.get(label), str):
                known.setdefault(label, set()).add(one[label])
    if "prometheus" in content:
        given = _mapping(content, "prometheus").get("labels")
        names = given if isinstance(given, list) else [given]
        matching.add_alert_labels(known, (name for name in names if isinstance(name, str)))
    return known


def _check_match(match: object, path: KeyPath, known: Known, faults: Faults) -> None:
    """Every key of a `match:` can match something. In a list, any label may be that of an alert."""
    match = with_names_as_mapping(match)
    if isinstance(match, list) and matching.ANY not in known.get("alertname", ()):
        for here, text in _members(match, path):
            with suppress(NoMatcher):  # reported with the keys
                for label in (one.label for one in label_matchers.parse(text) if one.label not in known):
                    unknown = matching.unknown_label(label, known, faults.suggestions.among)
                    faults.at(here, InvalidValue(unknown.what, unknown.fix))
    for label, given in _mapping(match).items():
        items = [given] if isinstance(given, str) else given
        if not isinstance(items, list) or not all(isinstance(item, str) for item in items) or not items:
            continue  # the wrong shape is reported with the keys
        try:
            matching.read(label, items, known, faults.suggestions.among)
        except NoMatcher as error:
            faults.at((*path, label), InvalidValue(error.what, error.fix), at_key=label not in known)


def _check_inhibitions(content: Mapping[str, Any], known: Known, faults: Faults) -> None:
    written = content.get("inhibitions")
    for index, rule in enumerate(written if isinstance(written, list) else ()):
        for side in ("source", "target"):
            _check_match(_mapping(rule).get(side), ("inhibitions", index, side), known, faults)


def _check_routes(content: Mapping[str, Any], known: Known, faults: Faults) -> None:
    """Routes, escalations and labels are consistent."""
    channels, escalations = _channels_and_rotations(content), list(_mapping(content, "escalation"))
    _check_escalations(content, channels, faults)
    _check_labels(content, faults)
    written = content.get("routes")
    routes = written if isinstance(written, list) else []
    for index, route in enumerate(routes):
        path: KeyPath = ("routes", index)
        _check_match(_mapping(route).get("match"), (*path, "match"), known, faults)
        _check_receivers(_mapping(route).get("notify"), (*path, "notify"), channels, faults, escalations)
        for key in ("group_wait", "group_interval", "group_name", "group_probes"):
            if key in _mapping(route) and "group_by" not in route:
                error = InvalidValue(
                    "this route has no groups", "add `group_by: [alertname]`, or `[]` for one group"
                )
                faults.at((*path, key), error, at_key=True)
    _check_reached(routes, faults)
    for path, receivers in _alerts(content):
        _check_receivers(receivers, path, channels, faults, escalations)


def _check_escalations(content: Mapping[str, Any], channels: list[str], faults: Faults) -> None:
    for name, steps in _mapping(content, "escalation").items():
        path: KeyPath = ("escalation", name)
        if name in channels:
            what = (
                f"a {'channel' if name in _mapping(content, 'notify') else 'rotation'} already has this name"
            )
            faults.at(path, InvalidValue(what, "give the escalation a name of its own"), at_key=True)
        before_s = -1.0
        for index, step in enumerate(steps if isinstance(steps, list) else ()):
            _check_receivers(_mapping(step).get("notify"), (*path, index, "notify"), channels, faults)
            before_s = _check_after(_mapping(step), (*path, index), before_s, faults)


def _check_after(step: Mapping[str, Any], path: KeyPath, before_s: float, faults: Faults) -> float:
    """Steps are in order of time, and the first is immediate. Returns the time of this step."""
    if "after" not in step:
        if before_s >= 0 and set(step) == {"notify"}:
            what = "this step has no time, so it would be notified at once like the first"
            faults.at(path, InvalidValue(what, "add `after: 10m`"))
        return max(before_s, 0.0)
    try:
        after_s = parse_duration(step["after"]) if isinstance(step["after"], str) else before_s + 1
    except InvalidValue:
        return before_s
    if before_s < 0 and after_s > 0:
        what = "nobody would be notified before this step"
        faults.at((*path, "after"), InvalidValue(what, "start the first step with `after: 0m`"))
    elif after_s <= before_s:
        what = f"this step is not later than the one before it, at {duration_text(before_s)}"
        faults.at(
            (*path, "after"),
            InvalidValue(what, "times count from the first notification, not from the previous step"),
        )
    return after_s


def _check_receivers(
    receivers: object, path: KeyPath, channels: list[str], faults: Faults, escalations: Sequence[str] = ()
) -> None:
    """Every receiver is a channel or one of `escalations`."""
    names = list(dict.fromkeys([*channels, *escalations]))
    items = list(enumerate(receivers)) if isinstance(receivers, list) else [(None, receivers)]
    for index, name in items:
        if isinstance(name, str) and name not in names:
            here = path if index is None else (*path, index)
            what = "there is no such channel under `notify:`"
            what += ", and no such escalation" if escalations else ""
            faults.at(
                here,
                InvalidValue(
                    what, faults.suggestions.among(name, names) if names else "add one under `notify:`"
                ),
            )


def _alerts(content: Mapping[str, Any]) -> Iterator[tuple[KeyPath, object]]:
    if "alert" in _mapping(content, "defaults"):
        yield ("defaults", "alert"), content["defaults"]["alert"]
    for name, service in _having(content, "services", "alert"):
        yield ("services", name, "alert"), service["alert"]


def _check_labels(content: Mapping[str, Any], faults: Faults) -> None:
    """No label has a built-in name, which would make matchers ambiguous."""
    for name, service in _mapping(content, "services").items():
        for label in _mapping(service, "labels"):
            if label in matching.BUILT_IN:
                own = _OWN_KEYS[label]
                fix = f"write `{own}` beside `labels:` instead" if own else "choose another name"
                what = f"`{label}` is reserved in matchers, so it cannot be the name of a label"
                faults.at(("services", name, "labels", label), InvalidValue(what, fix), at_key=True)


def _check_reached(routes: list[Any], faults: Faults) -> None:
    """No route follows one that always matches and does not continue."""
    for index, route in enumerate(map(_mapping, routes[:-1])):
        is_final = route.get("continue", "false") != "true" and not route.get("active")
        if route and is_final and not route.get("match"):
            what = "the route before this one matches everything, so this one is never used"
            faults.at(
                ("routes", index + 1),
                InvalidValue(what, "move that route to the end, or give it a `match:` or `continue: true`"),
            )
            return


def _check_maintenance(content: Mapping[str, Any], known: Known, faults: Faults) -> None:
    """Every maintenance window can apply, and ends."""
    written = content.get("maintenance")
    for index, window in enumerate(written if isinstance(written, list) else ()):
        if isinstance(window, Mapping):
            path: KeyPath = ("maintenance", index)
            _check_match(window.get("match"), (*path, "match"), known, faults)
            _check_times(window, path, faults)


def _check_times(window: Mapping[str, Any], path: KeyPath, faults: Faults) -> None:
    once, recurring = ([key for key in keys if key in window] for keys in (_ONCE, _RECURRING))
    if once and recurring:
        what = f"`{once[0]}` and `{recurring[0]}` exclude each other"
        faults.at((*path, recurring[0]), InvalidValue(what, _WINDOW_FIX), at_key=True)
    elif len(once) + len(recurring) == 0:
        faults.at(path, InvalidValue("the window has no time", _WINDOW_FIX))
    elif len(once) + len(recurring) == 1:
        given, pair = (*once, *recurring)[0], _ONCE if once else _RECURRING
        missing = next(key for key in pair if key != given)
        faults.at((*path, given), InvalidValue(f"`{missing}` is missing", _WINDOW_FIX), at_key=True)
    elif once:
        _check_order(window, path, faults)
    else:
        _check_pause(window, path, faults)


def _check_order(window: Mapping[str, Any], path: KeyPath, faults: Faults) -> None:
    start, end = (_read(window.get(key), read_local_time) for key in _ONCE)
    if start and end and end <= start:
        faults.at(
            (*path, "end"),
            InvalidValue("the window ends before it starts", "both are times in the same zone"),
        )


def _check_pause(window: Mapping[str, Any], path: KeyPath, faults: Faults) -> None:
    """A recurring window ends before the next one starts, or the service would never alert."""
    cron, for_s = _read(window.get("cron"), read_times), _read(window.get("for"), parse_duration)
    timezone = _read(window.get("tz", "UTC"), read_timezone)
    if cron and for_s and timezone and for_s >= (pause_s := schedules.longest_pause_s(cron, timezone)):
        what = f"the window recurs every {duration_text(pause_s)} or sooner, before it has ended"
        fix = "shorten it; to turn off the alerts of a service, use `alert: []`"
        faults.at((*path, "for"), InvalidValue(what, fix))


def _read(value: object, read: Callable[[str], T]) -> T | None:
    """The value, or None if it is invalid."""
    try:
        return read(value) if isinstance(value, str) else None
    except InvalidValue:
        return None


def _named_channels(content: Mapping[str, Any]) -> Iterator[tuple[KeyPath, object]]:
    quorum = _mapping(content, "cluster", "without_quorum")
    if "notify" in quorum:
        yield ("cluster", "without_quorum", "notify"), quorum["notify"]
    if "notify" in _mapping(content, "audit"):
        yield ("audit", "notify"), content["audit"]["notify"]
    drill = _mapping(content, "watchdog", "drill")
    if "channel" in drill:
        yield ("watchdog", "drill", "channel"), drill["channel"]
    for name in _mapping(content, "notify"):
        channel = _mapping(content, "notify", name)
        if "fallback" in channel:
            yield ("notify", name, "fallback"), channel["fallback"]


def _channels_and_rotations(content: Mapping[str, Any]) -> list[str]:
    return [*_mapping(content, "notify"), *_mapping(content, "rotations")]


def _people(content: Mapping[str, Any]) -> Iterator[tuple[KeyPath, object]]:
    for name, rotation in _mapping(content, "rotations").items():
        yield ("rotations", name, "people"), _mapping(rotation).get("people")


def _check_rotations(content: Mapping[str, Any], faults: Faults) -> None:
    """A rotation has a name of its own, and its people are channels."""
    channels = list(_mapping(content, "notify"))
    for path, people in _people(content):
        if path[1] in channels:
            error = InvalidValue("a channel already has this name", "give the rotation a name of its own")
            faults.at(path[:2], error, at_key=True)
        _check_receivers(people, path, channels, faults)


def _mentions(content: Mapping[str, Any]) -> Iterator[tuple[KeyPath, str]]:
    routes = content.get("routes")
    owners: list[tuple[KeyPath, object]] = [
        *((("notify", name), channel) for name, channel in _mapping(content, "notify").items()),
        *((("routes", at), route) for at, route in enumerate(routes if isinstance(routes, list) else ())),
    ]
    for path, owner in owners:
        for severity, given in _mapping(owner, "mention").items():
            yield from _one_or_more(given, (*path, "mention", severity))


def _check_mentions(content: Mapping[str, Any], faults: Faults) -> None:
    for path, text in _mentions(content):
        who = _read(text, read_mention)
        if who and (error := unknown_rotation(who, _mapping(content, "rotations"))):
            faults.at(path, error)


def _check_fallbacks(content: Mapping[str, Any], faults: Faults) -> None:
    """Fallbacks have no cycles, in which an undeliverable message would loop forever, whoever is on call."""
    channels = _mapping(content, "notify")
    following = {path[1]: people for path, people in _people(content)}
    following.update({name: _mapping(one).get("fallback") for name, one in channels.items()})
    for name in channels:
        ways: dict[str, list[str]] = {}
        pending = [[name]]
        while pending:
            way = pending.pop()
            for _, other in _one_or_more(following.get(way[-1]), ()):
                if other not in ways:
                    ways[other] = [*way, other]
                    pending.append(ways[other])
        if name in ways:
            cycle = " -> ".join(ways[name])
            faults.at(
                ("notify", name, "fallback"),
                InvalidValue(f"circular fallback: {cycle}", "remove one of these `fallback` keys"),
            )


def _check_timeouts(content: Mapping[str, Any], faults: Faults) -> None:
    """No timeout is longer than its interval."""
    defaults = _mapping(content, "defaults")
    default_s = _read(defaults.get("interval"), parse_duration) or DEFAULT_INTERVAL_S
    paths: list[KeyPath] = [
        ("defaults",),
        *(("services", name) for name, _ in _having(content, "services", "timeout")),
    ]
    seconds = cache(parse_duration)
    for path in paths:
        one = _mapping(content, *path)
        interval_s = _read(one.get("interval"), seconds) or default_s
        timeout_s = _read(one.get("timeout"), seconds) or 0.0
        if timeout_s > interval_s:
            what = f"the timeout is longer than the interval of {duration_text(interval_s)}"
            faults.at((*path, "timeout"), InvalidValue(what, "shorten it, or lengthen `interval:`"))


def _check_addresses(peers: Mapping[str, Any], faults: Faults) -> None:
    """No two peers have the same address; such a cluster could not form."""
    for key in ("raft", "http"):
        owners: dict[object, str] = {}
        for name in peers:
            address = _mapping(peers, name).get(key)
            first = owners.setdefault(address, name) if isinstance(address, str) else name
            if first != name:
                what = f"peer `{shown_key(first)}` has the same address"
                faults.at(
                    ("cluster", "peers", name, key), InvalidValue(what, "give each peer its own address")
                )


def _check_witnesses(peers: Mapping[str, Any], faults: Faults) -> None:
    """At least one peer probes."""
    if peers and all(_mapping(peers, name).get("witness") == "true" for name in peers):
        what = "every peer is a witness, so no peer probes the services"
        faults.at(
            ("cluster", "peers"),
            InvalidValue(what, "remove `witness` from at least one peer, preferably two"),
        )


def _check_route53(content: Mapping[str, Any], faults: Faults) -> None:
    """A service that starts a failover exists, and is not the failover name itself."""
    services, given = _mapping(content, "services"), _mapping(content, "http").get("route53", [])
    for path, name in _members(given if isinstance(given, list) else [given], ("http", "route53")):
        if name not in services:
            faults.at(
                path, InvalidValue("there is no such service", faults.suggestions.among(name, services))
            )
        elif "route53" in _mapping(services, name) or str(services[name]).startswith("route53:"):
            what = "this service is no longer down after a failover, so traffic would move back and forth"
            faults.at(path, InvalidValue(what, "name a service that probes only the primary"))


def _check_schedule_zones(content: Mapping[str, Any], faults: Faults) -> None:
    """Outside UTC, a job's schedule names its zone: the job's machine may be in either."""
    timezone = _read(_mapping(content, "alerting").get("timezone"), read_timezone)
    if timezone is None:
        return
    for name, entry in _having(content, "services", "heartbeat"):
        target = None if "tz" in entry else _read(entry["heartbeat"], read_rhythm)
        if target and target.cron and schedules.differs_from_utc(target.cron, timezone):
            what = f"this schedule could be in UTC or in {timezone}"
            fix = f"add the time zone of the machine that runs the job: `tz: {timezone}` or `tz: UTC`"
            faults.at(("services", name, "heartbeat"), InvalidValue(what, fix), is_tolerated=True)


def _check_ping_key(content: Mapping[str, Any], faults: Faults) -> None:
    """Heartbeats need the ping key, without which every ping is refused."""
    if "ping_key" in _mapping(content, "http"):
        return
    for name, _ in _having(content, "services", "heartbeat")[:1]:
        what = "heartbeats need `http.ping_key` for their URL, and it is not set"
        faults.at(
            ("services", name, "heartbeat"), InvalidValue(what, "add `ping_key: ${PING_KEY}` under `http:`")
        )


def _check_watchdog(content: Mapping[str, Any], faults: Faults) -> None:
    """Every peer with a watchdog URL exists, or its ping would never be sent."""
    peers = list(_mapping(content, "cluster", "peers"))
    for name in _mapping(content, "watchdog", "peers"):
        if peers and name not in peers:
            what = "there is no such peer under `cluster.peers`"
            faults.at(
                ("watchdog", "peers", name),
                InvalidValue(what, faults.suggestions.among(name, peers)),
                at_key=True,
            )


def _check_former_names(content: Mapping[str, Any], faults: Faults) -> None:
    """The history of a name belongs to one service."""
    services, heirs = _mapping(content, "services"), dict[str, str]()
    for name, entry in _having(content, "services", "formerly"):
        for here, former in _one_or_more(entry["formerly"], ("services", name, "formerly")):
            if former in services:
                fix = "name one that is no longer under `services:`"
                faults.at(here, InvalidValue("a service still has this name", fix))
            elif heirs.setdefault(former, name) != name:
                what = f"this is already a former name of `{shown_key(heirs[former])}`"
                faults.at(here, InvalidValue(what, "keep it for one service"))


def _check_status_pages(content: Mapping[str, Any], faults: Faults) -> None:
    """The services, groups and channels of every status page exist."""
    services = _mapping(content, "services")
    names = dict.fromkeys(sorted(services))
    groups = dict.fromkeys(
        sorted(str(one["group"]) for one in map(_mapping, services.values()) if "group" in one)
    )
    for name, page in _mapping(content, "status_pages").items():
        path: KeyPath = ("status_pages", name)
        for here, channel in _one_or_more(_mapping(page).get("notify"), (*path, "notify")):
            if channel in _mapping(content, "rotations"):
                what = "a status page cannot notify a rotation, because its people receive alerts"
                faults.at(here, InvalidValue(what, "name a channel that customers read"))
            else:
                _check_receivers(channel, here, list(_mapping(content, "notify")), faults)
        for noun, known in (("service", names), ("group", groups)):
            for given in _mapping(page, f"{noun}s"):
                if given not in known:
                    error = InvalidValue(f"there is no such {noun}", faults.suggestions.among(given, known))
                    faults.at((*path, f"{noun}s", given), error, at_key=True)
        _check_headings(_mapping(page), path, faults)


def _check_headings(page: Mapping[str, Any], path: KeyPath, faults: Faults) -> None:
    """Headings list rows of their page, and each row once."""
    rows = [row for key in ("services", "groups") for row in _mapping(page, key).items()]
    titles, internal = dict.fromkeys(str(title).strip() for _, title in rows), dict(rows)
    placed: dict[str, str] = {}
    for heading, given in _mapping(page, "headings").items():
        for here, written in _one_or_more(given, (*path, "headings", heading)):
            if (title := written.strip()) in placed:
                what = f"this row is already under `{shown_key(placed[title])}`"
                faults.at(here, InvalidValue(what, "list it once"))
            elif title in titles:
                placed[title] = heading
            elif title in internal:
                faults.at(
                    here, InvalidValue("this is an internal name", "write the name that customers read")
                )
            else:
                faults.at(
                    here, InvalidValue("the page has no such row", faults.suggestions.among(title, titles))
                )


def _check_public_channels(content: Mapping[str, Any], faults: Faults) -> None:
    """No alert is addressed to a channel of a status page."""
    pages = {
        channel: name
        for name, page in _mapping(content, "status_pages").items()
        for _, channel in _one_or_more(_mapping(page).get("notify"), ())
    }
    for path, given in (
        *_named_channels(content),
        *_alerts(content),
        *_route_receivers(content),
        *_people(content),
    ):
        for here, channel in _one_or_more(given, path):
            if channel in pages:
                what = f"this channel belongs to the status page `{shown_key(pages[channel])}`"
                faults.at(here, InvalidValue(f"{what}: customers would get alerts", "name another channel"))
    for channel in pages:
        if "fallback" in _mapping(content, "notify", channel):
            error = InvalidValue(
                "a channel of a status page cannot have a fallback",
                "remove it: posts wait until the channel works",
            )
            faults.at(("notify", channel, "fallback"), error, at_key=True)
        if "mention" in _mapping(content, "notify", channel):
            error = InvalidValue(
                "a channel of a status page cannot mention anybody", "remove it: customers read it"
            )
            faults.at(("notify", channel, "mention"), error, at_key=True)


def _route_receivers(content: Mapping[str, Any]) -> Iterator[tuple[KeyPath, object]]:
    """The `notify:` of every route and every step of an escalation."""
    lists: dict[KeyPath, object] = {("routes",): content.get("routes")}
    lists.update({("escalation", name): steps for name, steps in _mapping(content, "escalation").items()})
    for path, entries in lists.items():
        for index, entry in enumerate(entries if isinstance(entries, list) else ()):
            yield (*path, index, "notify"), _mapping(entry).get("notify")


def _one_or_more(given: object, path: KeyPath) -> list[tuple[KeyPath, str]]:
    return [(path, given)] if isinstance(given, str) else list(_members(given, path))


def _mapping(content: object, *path: str | int) -> Mapping[str, Any]:
    """The mapping at `path`, empty when there is something else or nothing."""
    here: Any = content
    for part in path:
        here = here.get(part) if isinstance(here, dict) else None
    return here if isinstance(here, dict) else {}
