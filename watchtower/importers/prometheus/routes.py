"""Alertmanager's tree of routes as a list that notifies the same receivers.

An inner route comes before its outer one and has the matchers of both. In the tree, `continue` goes on to the
siblings but not to the parent's receiver; in the list a route without channels stops the alert before it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import product
from math import prod
from typing import Any, Final

from watchtower.core import matching
from watchtower.core.model import Matcher
from watchtower.importers.prometheus.intervals import active_hours
from watchtower.importers.prometheus.patterns import globs
from watchtower.importers.prometheus.section import Section
from watchtower.importers.result import CannotImport, Result
from watchtower.importers.text import duration

ROUTES_MAX: Final = 200
_REPEAT_S: Final = 4 * 3600.0
_QUOTED: Final = r'"(?:\\.|[^"\\])*"'
_MATCHER: Final = re.compile(rf'\s*({_QUOTED}|[^\s=!~,"]+)\s*(=~|!~|!=|=)\s*({_QUOTED}|[^,"]*)\s*(?:,\s*|$)')

Match = Mapping[tuple[str, bool], tuple[str, ...]]
"""The patterns by label and by whether they are negated."""


@dataclass(frozen=True)
class _Row:
    match: Match
    notify: tuple[str, ...] = ()
    repeat_s: float = 0.0
    active: tuple[str, ...] = ()
    is_continued: bool = False


def matchers(section: Section, prefix: str = "") -> list[tuple[str, str, str]]:
    """Label, operator and value of `match`, `match_re` and `matchers`."""
    found = [(label, "=", value) for label, value in section.pairs(f"{prefix}match").items()]
    found += [(label, "=~", value) for label, value in section.pairs(f"{prefix}match_re").items()]
    for line in section.texts(f"{prefix}matchers"):
        rest = re.sub(r"(?s)^\{(.*)\}$", r"\1", line.strip()).strip()
        while rest:
            if not (one := _MATCHER.match(rest)):
                raise CannotImport(f"the matcher `{line}` cannot be read")
            found.append((_unquoted(one[1]), one[2], _unquoted(one[3].strip())))
            rest = rest[one.end() :]
    return found


def shown(found: list[tuple[str, str, str]]) -> str:
    """Matchers as Alertmanager prints them."""
    return "{" + ", ".join(f'{label}{op}"{value}"' for label, op, value in found) + "}"


def _unquoted(text: str) -> str:
    return re.sub(r'\\([\\"])', r"\1", text[1:-1] if text.startswith('"') else text)


def _choices(label: str, op: str, value: str) -> list[Match]:
    """Matches of which one holds exactly if the matcher does. To Alertmanager a missing label is empty."""
    patterns = globs(value) if "~" in op else (value,)
    if ("~" not in op and re.search(r"[*?]", value)) or any(one.startswith("!") for one in patterns):
        raise CannotImport("`*`, `?` and a leading `!` cannot be matched literally")
    is_not = op.startswith("!")
    if "*" in patterns:
        return [] if is_not else [{}]
    filled = tuple("*" if one == "?*" else one for one in patterns if one)
    present: Match = {(label, is_not): filled} if filled else {}
    if "" not in patterns:
        return [present]
    if is_not:
        return [{(label, False): ("*",), **present}]
    return [*filter(None, [present]), {(label, True): ("*",)}]


def _is_within(pattern: str, others: tuple[str, ...]) -> bool:
    """True if it is certain that all that matches `pattern` matches one of the others."""
    if "*" in pattern:
        others = tuple(other for other in others if "?" not in other or other == pattern)
    return matching.fits([Matcher(label="value", patterns=others)], {"value": pattern})


def _common(first: str, second: str) -> Iterator[str]:
    if _is_within(first, (second,)):
        yield first
    elif _is_within(second, (first,)):
        yield second
    elif all(re.search(r"[*?]", pattern) for pattern in (first, second)):
        starts = sorted(re.split(r"[*?]", pattern)[0] for pattern in (first, second))
        if starts[1].startswith(starts[0]):
            raise CannotImport(f"one label cannot be required to match both `{first}` and `{second}`")


def _both(first: Match, second: Match) -> list[Match]:
    """The match that requires both, or none if they exclude each other."""
    merged = {**first, **second}
    for key in first.keys() & second.keys():
        common = (one for pair in product(first[key], second[key]) for one in _common(*pair))
        merged[key] = tuple(dict.fromkeys(first[key] + second[key] if key[1] else common))
    for (label, is_not), patterns in merged.items():
        if not is_not and all(_is_within(one, merged.get((label, True), ())) for one in patterns):
            return []
    return [merged]


def _covers(wide: Match, narrow: Match) -> bool:
    for key, patterns in wide.items():
        if key not in narrow:
            return False
        inner, outer = (patterns, narrow[key]) if key[1] else (narrow[key], patterns)
        if not all(_is_within(one, outer) for one in inner):
            return False
    return True


def _reachable(rows: list[_Row], checked: list[_Row]) -> list[_Row]:
    """The rows that no earlier one covers. Those in `checked` have been compared with each other."""
    old = set(map(id, checked))
    kept: list[_Row] = []
    new: list[_Row] = []
    for row in rows:
        earlier = new if id(row) in old else kept
        if not any(not before.is_continued and _covers(before.match, row.match) for before in earlier):
            kept.append(row)
            if id(row) not in old:
                new.append(row)
        if len(kept) > 2 * ROUTES_MAX:
            raise _TooManyRoutes
    return kept


class _TooManyRoutes(CannotImport):
    """Ends the whole import: leaving out some route would send its alerts to the wrong people."""

    def __init__(self) -> None:
        super().__init__(
            f"the tree needs more than {ROUTES_MAX} routes as a list; "
            "`continue` on a route that has routes of its own multiplies those after it"
        )


def _continued(rows: list[_Row], later: list[_Row]) -> list[_Row]:
    """The rows of a route with `continue`, and then those of its later siblings."""
    made: list[_Row] = []
    for position, row in enumerate(rows, 1):
        if row.notify:
            made.append(replace(row, is_continued=True))
        if row.is_continued:
            continue
        if position == len(rows):
            return [*made, *later, _Row(row.match)]
        # The siblings are repeated here, because the alert must skip the remaining rows.
        made += [replace(one, match=both) for one in later for both in _both(row.match, one.match)]
        made.append(_Row(row.match))
    return made + later


def _written(match: Match) -> list[dict[str, object]]:
    """One `match:`, or several that share a long list of values."""
    choices: dict[str, list[object]] = {}
    for label, _ in match:
        wanted, unwanted = match.get((label, False), ()), [f"!{one}" for one in match.get((label, True), ())]
        room = matching.PATTERNS_MAX - len(unwanted)
        if room < 1:
            raise CannotImport(f"it excludes more than {matching.PATTERNS_MAX - 1} values of `{label}`")
        lists = [[*wanted[start : start + room], *unwanted] for start in range(0, len(wanted) or 1, room)]
        choices[label] = [values if values[1:] else values[0] for values in lists]
    if prod(map(len, choices.values())) > ROUTES_MAX:
        raise _TooManyRoutes
    return [dict(zip(choices, values, strict=True)) for values in product(*choices.values())]


@dataclass
class Tree:
    """What routes refer to: the channels of each receiver, and the time intervals by name."""

    result: Result
    receivers: Mapping[str, tuple[str, ...] | None]
    intervals: Mapping[str, Section]

    def convert(self, root: Section) -> None:
        """Add `routes`, and the root route as `defaults.alert` and `alerting.repeat`."""
        default = self._own(root, _Row({}, repeat_s=_REPEAT_S), "at the root")
        rows = self._children(root, default, "")
        self._list_unread(root, "at the root")
        # The default applies only if no route has matched, so an alert that has continued needs no stop.
        while (
            rows
            and not rows[-1].notify
            and any(not row.active and _covers(row.match, rows[-1].match) for row in rows[:-1])
        ):
            rows.pop()
        routes: list[dict[str, Any]] = []
        for row in rows:
            repeat = row.notify and row.repeat_s != default.repeat_s and duration(row.repeat_s)
            rest = {"repeat": repeat, "active": list(row.active), "continue": row.is_continued}
            for match in _written(row.match):
                route = {"match": match, "notify": list(row.notify), **rest}
                routes.append({key: value for key, value in route.items() if value or key == "notify"})
        if len(routes) > ROUTES_MAX:
            raise _TooManyRoutes
        self.result.sections["defaults"] = {"alert": list(default.notify)}
        self.result.sections["alerting"] = {"repeat": duration(default.repeat_s)}
        if routes:
            self.result.sections["routes"] = routes

    def _own(self, route: Section, parent: _Row, name: str) -> _Row:
        receiver = route.text("receiver")
        if receiver and receiver not in self.receivers:
            raise CannotImport(f"there is no receiver `{receiver}`")
        wanted_s = route.seconds("repeat_interval") or parent.repeat_s
        repeat_s = min(max(wanted_s, 60), 7 * 86400)
        if repeat_s != wanted_s:
            self.result.lose("route", name, f"reminders come every {duration(repeat_s)}, which is the limit")
        notify = self.receivers.get(receiver, parent.notify)
        if notify is None:
            notify = parent.notify
            instead = ", ".join(notify) or "nobody"
            self.result.lose("route", name, f"the receiver {receiver} has no channel; it notifies {instead}")
        return replace(parent, notify=notify, repeat_s=repeat_s)

    def _list_unread(self, route: Section, name: str) -> None:
        route.ignore("group_by", "group_wait", "group_interval", "continue", "routes")
        if unread := ", ".join(route.unread()):
            self.result.lose("route", name, f"no equivalent of {unread}")

    def _children(self, route: Section, own: _Row, path: str) -> list[_Row]:
        later: list[_Row] = []
        for number, child in reversed(list(enumerate(route.sections("routes"), 1))):
            name = f"{path}{number}"
            try:
                name += " " + shown(matchers(child))
                rows = self._rows(child, own, f"{path}{number}.", name)
                later = _reachable(_continued(rows, later) if child.flag("continue") else rows + later, later)
            except _TooManyRoutes:
                raise
            except CannotImport as error:
                self.result.skip("route", name, f"{error}; its alerts take the next route that matches")
        return later

    def _rows(self, route: Section, parent: _Row, path: str, name: str) -> list[_Row]:
        matches = [parent.match]
        for matcher in matchers(route):
            matches = [both for pair in product(matches, _choices(*matcher)) for both in _both(*pair)]
            if len(matches) > ROUTES_MAX:
                raise _TooManyRoutes
        if not matches:
            raise CannotImport("no alert can match it")
        inherited = self._own(route, parent, name)
        try:
            hours = active_hours(route, self.intervals)
        except CannotImport as error:
            self.result.lose("route", name, f"it notifies at all times: {error}")
            hours = None
        self._list_unread(route, name)
        rows: list[_Row] = []
        for match in matches:
            _written(match)  # A match beyond the limits costs this route, not the whole file.
            own = replace(inherited, match=match)
            rows += self._children(route, own, path)
            if hours and own.notify:
                rows.append(replace(own, active=hours, is_continued=True))
            # Outside its hours a route of Alertmanager still takes the alert, and sends nothing.
            rows.append(own if hours is None else _Row(match))
        return rows
