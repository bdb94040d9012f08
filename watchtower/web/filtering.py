"""The filters of every list: `?status=down`, `?service=shop`, `?team=web`, `?muted=false`, `?since=7d`.

A list declares what its items have in a `Listing`, and a `Query` reads a request's parameters against it.
Every parameter is applied, or named in a hint. It is refused only where that has always been so, because
scripts rely on a 200.
"""

from __future__ import annotations

import difflib
import math
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property, partial
from itertools import filterfalse
from typing import Any, Final, Generic, TypeVar

from watchtower.core.formatting import listed, shown_key, suggestion, with_more
from watchtower.core.keys import InvalidValue
from watchtower.core.model import Level, Severity
from watchtower.core.records.prometheus import Alert
from watchtower.core.rules import matching
from watchtower.core.rules.filters import SCANS_MAX, Filter, Filters
from watchtower.core.schema.label_matchers import NoMatcher
from watchtower.core.status import Snapshot
from watchtower.core.values import parse_duration
from watchtower.web.routes import BadQuery, Param

_T = TypeVar("_T")
_Found = TypeVar("_Found")
Test = Callable[["Query[Any]", _T], bool]

HINTS_MAX: Final = 5
MATCH: Final = Param("match", "Only what matches all of these.", list[str], ["level!=up"])
_SERVICE: Final = Param("service", "Only these services, by name, title or wildcard.")
_GROUP: Final = Param("group", "Only the services in these groups.")
_PERIOD: Final = (
    Param("since", "Only what had not ended by this time (RFC 3339, or a duration ago).", example="7d"),
    Param("until", "Only what had begun by this time (RFC 3339, or a duration ago).", example="1h"),
)
_STATUS_KEYS: Final = ("status", "state", "level", "verdict", "stage")
"""The documents call a status by all of these names."""
_SYNONYMS: Final = (
    ("resolved", "closed"),
    ("ended", "over"),
    ("pending", "waits", "waiting"),
    ("sending", "claimed"),
    ("unconfirmed", "uncertain"),
    ("failed", "dead"),
    ("grouped", "digested"),
)
"""A status may be given as the documents have it."""
_YES: Final = ("", "true", "1", "yes", "on")
_NO: Final = ("false", "0", "no", "off")
_PLAIN_MATCHER: Final = re.compile(r"\s*(\w+!?)=([\w,! -]+)")
_TIME_CHARS_MAX: Final = 64


@dataclass(frozen=True)
class Field(Generic[_T]):
    """A value of an item that a parameter is compared with. `known` returns the values that can occur."""

    of: Callable[[_T], object]
    known: Callable[[Snapshot], Iterable[str]] | None = None


@dataclass(frozen=True, kw_only=True)
class Listing(Generic[_T]):
    """What the items of one list can be filtered by.

    Attributes:
        statuses: A test for each word. An item may have several, such as `open` and `muted`.
        is_about: Whether an item belongs to the services that the query selects.
        has_only_services: Its items are the services that are probed: no alerts, and no paused ones.
        period: When an item began and ended.
        fields: Further values, by parameter.
        own: The parameters that the handler reads itself.
        strict: The parameters whose first value is refused if it is invalid.
    """

    statuses: Mapping[str, Test[_T]] = field(default_factory=dict)
    is_about: Test[_T] | None = None
    has_only_services: bool = False
    period: Callable[[_T], tuple[float, float]] | None = None
    fields: Mapping[str, Field[_T]] = field(default_factory=dict)
    own: tuple[Param, ...] = ()
    strict: Collection[str] = ()

    @property
    def params(self) -> tuple[Param, ...]:
        """The parameters, for the OpenAPI document and for hints."""
        status = Param("status", f"Any of these, separated by commas: {', '.join(self.statuses)}.")
        found = (
            *((status,) if self.statuses else ()),
            *((_SERVICE, _GROUP, MATCH) if self.is_about else ()),
            *(Param(name, f"Only those with this {name}.") for name in self.fields),
            *(_PERIOD if self.period else ()),
            *self.own,
        )
        return tuple({one.name: one for one in found}.values())


def one_of(words: Iterable[str], word_of: Callable[[Query[Any], _T], object]) -> dict[str, Test[_T]]:
    """The tests for statuses of which an item has one."""

    def test_for(word: str) -> Test[_T]:
        return lambda query, item: word_of(query, item) == word

    return {str(word): test_for(word) for word in words}


class Query(Generic[_T]):
    """The filters of one request. The values of a parameter are alternatives, and all parameters must hold.

    Raises BadQuery.
    """

    def __init__(self, listing: Listing[_T], snap: Snapshot, params: Mapping[str, str]) -> None:
        self.snap = snap
        self.since_wall = -math.inf
        self._listing, self._params = listing, params
        self._hints: list[str] = []
        self._tests: list[Callable[[_T], bool]] = []
        self._conditions: list[tuple[set[str], bool]] = []
        """Statuses, and whether an item must have one of them or none."""
        self._names: list[str] = []
        self._matchers: list[str] = []
        self._computed: dict[object, Any] = {}
        self._selected: dict[tuple[str, Severity], bool] = {}
        self._others: list[matching.Facts] = []
        """The selected subjects that are not services."""
        self._read_all(_by_key(params))
        self._named = self._filter(["service=" + "\n".join(self._names)] if self._names else [])
        self._matched = self._filter(self._matchers)
        self._read_levels()
        if listing.has_only_services:
            self._note_paused()

    @property
    def is_set(self) -> bool:
        """Whether it can leave items out."""
        return bool(self._tests or self._conditions or self.filters)

    @property
    def filters(self) -> list[Filter]:
        """The parts that select services."""
        return [one for one in (self._named, self._matched) if one]

    @property
    def hint(self) -> str:
        """What was ignored or names nothing. Read it after selecting."""
        return _joined([*(text for one in self.filters for text in self._unknown(one)), *self._hints])

    def _unknown(self, wanted: Filter) -> list[str]:
        """The hints about values that no service has, unless an alert or a removed service had them."""
        if wanted.is_too_large or self._listing.has_only_services:
            return [wanted.hint]
        if wanted.is_for_alerts or (self._others and not wanted.names and len(wanted.unknown) == 1):
            return []
        return [
            text
            for value, text in wanted.unknown
            if not any(matching.fits((value,), one) for one in self._others)
        ]

    def add_hint(self, text: str) -> None:
        """Say why the answer may be incomplete."""
        self._hints.insert(0, text)

    def select(self, items: Iterable[_T]) -> list[_T]:
        """The items that pass every filter."""
        return list(self.with_status(self.covered(items), self._listing.statuses))

    def accepts(self, item: _T) -> bool:
        """Whether an item passes every filter."""
        return bool(self.select((item,)))

    # These chain `filter`, because a list may have tens of thousands of items.

    def covered(self, items: Iterable[_T]) -> Iterable[_T]:
        """The items that pass all filters but those on their status."""
        if self._listing.is_about and self.filters:
            items = filter(partial(self._listing.is_about, self), items)
        for test in self._tests:
            items = filter(test, items)
        return items

    def with_status(self, items: Iterable[_Found], statuses: Mapping[str, Test[_Found]]) -> Iterable[_Found]:
        """The items, of this list or another, that pass the filters on the status."""
        for words, is_wanted in self._conditions:
            tests = [partial(statuses[word], self) for word in words if word in statuses]
            has_one = tests[0] if len(tests) == 1 else partial(_passes_any, tests)
            items = filter(has_one, items) if is_wanted else filterfalse(has_one, items)
        return items

    def requires(self, word: str) -> bool:
        """Whether only items with this status are wanted, so that the others need not be read."""
        return ({word}, True) in self._conditions

    def once(self, compute: Callable[[Query[Any]], _Found]) -> _Found:
        """The result of `compute`, which the tests of all items share."""
        if compute not in self._computed:
            self._computed[compute] = compute(self)
        found: _Found = self._computed[compute]
        return found

    @cached_property
    def services(self) -> frozenset[str]:
        """The selected services of the configuration."""
        return frozenset.intersection(*(frozenset(one.names) for one in self.filters))

    def selects(
        self,
        subject: str,
        severity: Severity = Severity.CRITICAL,
        alert: Callable[[], Alert | None] = lambda: None,
    ) -> bool:
        """Whether a service, or another subject such as an alert or a removed service, is selected.

        `service=` compares only the subject. Matchers also see the labels of an alert, as in a silence.
        """
        if not (self._named or self._matched):
            return True
        if subject in self.snap.settings.services:
            return subject in self.services
        if (subject, severity) not in self._selected:
            self._selected[subject, severity] = self._selects(subject, severity, alert)
        return self._selected[subject, severity]

    def _selects(self, subject: str, severity: Severity, alert: Callable[[], Alert | None]) -> bool:
        settings, named, matched = self.snap.settings, self._named, self._matched
        if service := settings.service_called(subject):
            return service.name in self.services
        is_spelled = subject.casefold() in map(str.casefold, self._names[:SCANS_MAX])
        if named and not (is_spelled or named.fits({"service": subject})):
            return False
        facts = matching.facts(subject, Level.DOWN, severity, settings, alert() if matched else None)
        if matched and not matched.fits(facts):
            return False
        self._others.append(facts)
        return True

    # Reading the parameters

    def _read_all(self, by_key: Mapping[str, list[str]]) -> None:
        own = {one.name for one in self._listing.own}
        pairs = [(key, values) for key, values in by_key.items() if key not in (*own, MATCH.name)]
        texts = list(dict.fromkeys(by_key.get(MATCH.name, ())))
        try:
            for text in texts if MATCH.name in self._listing.strict else ():
                self._index.check(text)
        except NoMatcher as error:
            raise BadQuery(str(error)) from None
        for text in matching.with_names_joined(texts):
            plain = _PLAIN_MATCHER.fullmatch(text)
            pairs.append(
                (plain[1], [plain[2]]) if plain and self._is_own(*plain.groups()) else ("match", [text])
            )
        if len(pairs) > SCANS_MAX:
            self._hints.append(f"a query has at most {SCANS_MAX} filters")
            self._tests.append(lambda _: False)
        for key, values in pairs[:SCANS_MAX]:
            if not self._read(key, list(dict.fromkeys(values))):
                self._hints.append(_unknown_text(key, self._listing.params))
        self._hints += _repeated(by_key, self._listing.own)

    def _is_own(self, key: str, value: str) -> bool:
        """Whether a matcher means a property of the item, as in `match=status=down`, and not a label."""
        name = key.removesuffix("!")
        if name == "severity":
            return name in self._listing.fields
        is_status = name in _STATUS_KEYS and name != "level" and self._are_statuses([value])
        return is_status and not self._is_label(name)

    def _read(self, key: str, values: list[str]) -> bool:
        """Add the filter of one parameter. Returns False if this list has none of that name."""
        listing, name, is_not = self._listing, key.removesuffix("!"), key.endswith("!")
        is_label = bool(listing.is_about) and name != "level" and self._is_label(name)
        is_status = self._status_called(name) or self._status_called(name.removeprefix("un"))
        if is_status and all(one.lower() in (*_YES, *_NO) for one in values):
            self._read_statuses(key, [f"!{name}" if one.lower() in _NO else name for one in values])
        elif key == MATCH.name and listing.is_about:
            self._matchers += values
        elif not any(one.strip(", ") for one in values):
            self._hints.append(f"`{shown_key(key)}` has no value, and was ignored")
        elif name in listing.fields:
            self._read_field(key, values, listing.fields[name])
        elif key in ("since", "until") and listing.period:
            self._read_time(key, values, listing.period)
        elif name in _STATUS_KEYS and listing.statuses and (not is_label or self._are_statuses(values)):
            self._read_statuses(key, values)
        elif listing.is_about and (key == "service" or (key == "name" and not is_label)):
            self._names += values
        elif is_label or self._is_label_of_alerts(name):
            operator = "!=" if is_not else "="
            self._matchers.append(name + operator + "\n".join(values))
        else:
            return False
        return True

    def _is_label(self, name: str) -> bool:
        """True for a label of the configuration. Those of alerts come and go, so they override no word."""
        return name in self._index.labels

    def _is_label_of_alerts(self, name: str) -> bool:
        has_alerts = self._listing.is_about and not self._listing.has_only_services
        return bool(has_alerts) and name in self.once(_labels_of_alerts)

    @property
    def _index(self) -> Filters:
        return self.snap.settings.cached(Filters)

    def _status_called(self, word: str) -> str:
        synonyms = (one for words in _SYNONYMS if word in words for one in words)
        return next((one for one in (word, *synonyms) if one in self._listing.statuses), "")

    def _are_statuses(self, values: Sequence[str]) -> bool:
        return all(self._status_called(word) for word, _ in _words("", values))

    def _read_statuses(self, key: str, values: Sequence[str]) -> None:
        found: dict[bool, set[str]] = {}
        for word, is_wanted in _words(key, values):
            if word in ("all", "any") and is_wanted:
                return
            if status := self._status_called(word):
                found.setdefault(is_wanted, set()).add(status)
            elif status := self._status_called(word.removeprefix("un")):
                found.setdefault(not is_wanted, set()).add(status)
            else:
                fix = _choices(word, self._listing.statuses)
                self._reject(key, word, f"`{shown_key(word)}` is not a valid {key} here", fix)
        self._conditions += [(words, is_wanted) for is_wanted, words in found.items()]

    def _read_levels(self) -> None:
        """Turn the matchers on `level` into a filter on the status."""
        if self._matched is None or len(self._matched.levels) == len(Level):
            return
        levels = self._matched.levels
        if not levels or not levels.isdisjoint(self._listing.statuses):
            others = set[str](Level) - levels
            is_shorter = len(others) == 1 and others <= self._listing.statuses.keys()
            self._conditions.append((others, False) if is_shorter else (set(levels), True))
        else:
            self._hints.append("this list has no such `level`, so that matcher was ignored")
        if not self._matched.matchers and not self._matched.hint:
            self._matched = None

    def _read_field(self, key: str, values: Sequence[str], value: Field[_T]) -> None:
        words = dict(_words(key, values))
        known = {one.casefold() for one in value.known(self.snap)} if value.known else None
        for word in [one for one in words if known is not None and one not in known][:HINTS_MAX]:
            hint = f"no {key} is called `{shown_key(word)}`; {suggestion(word, sorted(known or ()))}"
            if self._is_strict(key, word):
                raise BadQuery(hint)
            self._hints.append(hint)
        accepts_others = not any(words.values())
        self._tests.append(lambda item: words.get(str(value.of(item)).casefold(), accepts_others))

    def _read_time(
        self, key: str, values: Sequence[str], period: Callable[[_T], tuple[float, float]]
    ) -> None:
        at_wall, now_wall = _parse_wall(values[0], self.snap.now.wall), self.snap.now.wall
        self._hints += _repeated({key: list(values)}, _PERIOD)
        if at_wall is None:
            fix = (
                "write a duration like 7d, or a time with its zone like 2026-01-31T00:00:00Z; write + as %2B"
            )
            self._reject(key, values[0], f"{key} is not a time", fix)
        elif key == "until":
            self._tests.append(lambda item: period(item)[0] <= at_wall)
        elif at_wall > (_parse_wall(self._params.get("until", ""), now_wall) or math.inf):
            self._hints.append("since is later than until")
            self._tests.append(lambda _: False)
        else:
            self.since_wall = at_wall
            self._tests.append(lambda item: period(item)[1] >= at_wall)

    def _filter(self, texts: Sequence[str]) -> Filter | None:
        valid = []
        for text in texts:
            try:
                self._index.check(text)
            except NoMatcher as error:
                self._hints.append(f"a matcher was ignored: {error}")
            else:
                valid.append(text)
        return self._index.read(tuple(valid)) if valid else None

    def _note_paused(self) -> None:
        """A list without them would suggest that they do not exist."""
        asked = (*self._params, *(self._params.get(key, "") for key in _STATUS_KEYS))
        paused = [
            name
            for name in (self._named.names if self._named else ())
            if name not in self.snap.settings.services
        ]
        if paused or "paused" in asked:
            names = f" ({listed(paused, 3)})" if paused else ""
            self._hints.append(f"paused services{names} are listed only under `paused` in /api/v1/status")

    def _is_strict(self, key: str, value: str) -> bool:
        first = self._params.get(key, "").casefold()
        return key in self._listing.strict and value.casefold() in (first, *dict(_words(key, [first])))

    def _reject(self, key: str, value: str, what: str, fix: str) -> None:
        if self._is_strict(key, value):
            raise BadQuery(f"{what}; {fix}")
        self._hints.append(f"{what}, and was ignored; {fix}")


def ignored(params: Mapping[str, str], known: Sequence[Param]) -> str:
    """The hint for a route that is no list, and reads only the `known` parameters."""
    by_key, names = _by_key(params), {one.name for one in known}
    return _joined(
        [*(_unknown_text(key, known) for key in by_key if key not in names), *_repeated(by_key, known)]
    )


def _choices(word: str, known: Collection[str]) -> str:
    """The word that was mistyped, or else all. The closest may mean the opposite, as for `inactive`."""
    close = [one for one in difflib.get_close_matches(word[:40], known, cutoff=0.75) if one[0] == word[0]]
    return f"did you mean `{close[0]}`?" if close else f"allowed: {', '.join(known)}"


def _unknown_text(key: str, known: Sequence[Param]) -> str:
    allowed = f"allowed: {', '.join(one.name for one in known)}" if known else "this route has none"
    return f"`{shown_key(key)}` is not a valid parameter, and was ignored; {allowed}"


def _repeated(by_key: Mapping[str, list[str]], known: Sequence[Param]) -> list[str]:
    single = (one.name for one in known if one.type != list[str])
    return [f"only the first `{key}` was used" for key in single if len(set(by_key.get(key, ()))) > 1]


def _joined(hints: Iterable[str]) -> str:
    distinct = [one for one in dict.fromkeys(hints) if one]
    return "; ".join(with_more(distinct[:HINTS_MAX], len(distinct)))


def _by_key(params: Mapping[str, str]) -> dict[str, list[str]]:
    """The values of each parameter. `items` of a request's query repeats a key."""
    found: dict[str, list[str]] = {}
    for key, value in params.items():
        found.setdefault(key, []).append(value)
    return found


def _words(key: str, values: Sequence[str]) -> Iterator[tuple[str, bool]]:
    """Each word between commas, and whether it is wanted: `status!=up` and `status=!up` exclude it."""
    for word in filter(None, map(str.strip, ",".join(values).casefold().split(","))):
        yield word.removeprefix("!"), word.startswith("!") is key.endswith("!")


def _labels_of_alerts(query: Query[Any]) -> set[str]:
    alerts = (query.snap.state.alerts or {}).values()
    return {label for alert in alerts for label in alert.labels}


def _passes_any(tests: Sequence[Callable[[_T], bool]], item: _T) -> bool:
    return any(test(item) for test in tests)


def _parse_wall(text: str, now_wall: float) -> float | None:
    if len(text) > _TIME_CHARS_MAX:
        return None
    with suppress(InvalidValue):
        return now_wall - parse_duration(text)
    with suppress(ValueError):
        if (at := datetime.fromisoformat(text)).tzinfo:
            return at.timestamp()
    return None
