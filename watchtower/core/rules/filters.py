"""Filters of the status: which services a list of matchers like `team=shop` selects.

A silence refuses a value that nothing has. A filter is in a script that nobody watches, so here such a value
only gets a hint, and the values beside it keep their meaning.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Final

from msgspec import Struct

from watchtower.core.model import Level, Matcher, Severity
from watchtower.core.rules import matching
from watchtower.core.rules.action_links import label_key
from watchtower.core.rules.aliases import Aliases
from watchtower.core.schema import label_matchers
from watchtower.core.schema.label_matchers import NoMatcher
from watchtower.core.schema.passwords import masked
from watchtower.core.settings import PEER_PREFIX, Settings

KEPT_MAX: Final = 256
SCANS_MAX: Final = 50
"""The limit of matchers, and of wildcards, in one filter. Each may scan every service."""
HINTS_MAX: Final = 3
"""A suggestion compares a value with all known ones, which is slow."""


class Filter(Struct, frozen=True, kw_only=True):
    """A parsed filter.

    `names` are the services that `matchers` select, including paused ones and peers. `levels` are the
    statuses that the label `level` selects. `hint` names what no service has, and `is_for_alerts` is set if
    only alerts have such a label.
    """

    matchers: tuple[Matcher, ...]
    levels: frozenset[Level]
    names: tuple[str, ...]
    hint: str
    is_for_alerts: bool
    is_too_large: bool = False
    unknown: tuple[tuple[Matcher, str], ...] = ()
    """Each value that no service has, with its part of `hint`."""

    def fits(self, facts: matching.Facts) -> bool:
        """True if it selects a subject that is not among the services."""
        return not self.is_too_large and matching.fits(self.matchers, facts)

    @property
    def names_peers(self) -> bool:
        """True if the filter names peers explicitly. `team!=shop` matches them only incidentally."""
        wanted = (one for one in self.matchers if one.label == "service" and not one.is_not)
        return any(
            pattern.startswith(PEER_PREFIX) for one in wanted for pattern in label_matchers.examples(one)
        )


class Filters:
    """Reads filters for one configuration. With its index, a filter costs only as much as it selects."""

    def __init__(self, settings: Settings) -> None:
        self._key = label_key(settings)
        services = settings.services | settings.paused_services
        self._names = tuple(services)
        self._positions: dict[str, dict[str, list[int]]] = {
            "service": {},
            "group": {},
            "severity": {one.value: [] for one in Severity},
            "level": {one.value: [] for one in Level},
        }
        self._aliases = Aliases(
            {name: (service.title, *service.formerly) for name, service in services.items()}
        )
        for position, (name, service) in enumerate(services.items()):
            facts = matching.labels_of(service) | {"service": name, "severity": service.severity.value}
            for label, value in facts.items():
                self._positions.setdefault(label, {}).setdefault(value, []).append(position)
        self._of_alerts: dict[str, set[str]] = {}
        if settings.prometheus:
            matching.add_alert_labels(self._of_alerts, matching.alert_labels(settings))
        self.labels = {*self._positions, *self._of_alerts}
        self.read = lru_cache(KEPT_MAX)(self._read)

    def check(self, text: str) -> None:
        """Raises NoMatcher unless `text` is a matcher, or the name of a service."""
        if not self._is_name(text):
            tuple(self._matchers(text))

    def service_name(self, text: str) -> str:
        """The name of the service that has `text` as its name, title or former name; else `text`."""
        return self._aliases.resolve(text) or text

    def _is_name(self, text: str) -> bool:
        patterns = self._split("service", text) if matching.is_name(text) else ()
        return any(matching.is_glob(one) or self._aliases.resolve(one) for one in patterns)

    def _read(self, texts: tuple[str, ...]) -> Filter:
        """The filter in which all of `texts` must match. Raises NoMatcher for one without a label."""
        for text in filter(matching.is_name, texts):
            self.check(text)
        matchers = [
            one for text in matching.with_names_joined(dict.fromkeys(texts)) for one in self._matchers(text)
        ]
        wildcards = sum(matching.is_glob(pattern) for one in matchers for pattern in one.patterns)
        if max(len(matchers), wildcards) > SCANS_MAX:
            hint = f"a filter has at most {SCANS_MAX} matchers and {SCANS_MAX} wildcards"
            return Filter(
                matchers=(), levels=frozenset(), names=(), hint=hint, is_for_alerts=False, is_too_large=True
            )
        of_level = [one for one in matchers if one.label == "level"]
        others = tuple(one for one in matchers if one.label != "level")
        unknown = [(one.label, pattern) for one in matchers for pattern in self._unknown(one)]
        hints = {
            Matcher(label=label, patterns=(value,)): self._hint(label, value)
            for label, value in unknown[:HINTS_MAX]
        }
        return Filter(
            matchers=others,
            unknown=tuple(hints.items()),
            levels=frozenset(one for one in Level if matching.fits(of_level, {"level": one.value})),
            names=tuple(self._names[at] for at in self._selected(others)),
            hint="; ".join(dict.fromkeys(hints.values())),
            is_for_alerts=all(
                label in self._of_alerts and not self._positions.get(label) for label, _ in unknown
            ),
        )

    def _matchers(self, text: str) -> Iterator[Matcher]:
        if label_matchers.is_alertmanager_syntax(text):
            yield from label_matchers.parse_typed(text, self._key)
            return
        key, equals, value = unicodedata.normalize("NFC", text).partition("=")
        if not key or not equals:
            raise NoMatcher("match is the name of a service, or label=value as in ?match=team=shop")
        label = key.removesuffix("!").strip()
        patterns: dict[bool, list[str]] = {}
        for one in self._split(label, value):
            is_not = key.endswith("!") or one.startswith("!")
            pattern = one if key.endswith("!") else one.removeprefix("!")
            patterns.setdefault(is_not, []).append(masked(self._canonical(label, pattern)))
        for is_not, some in patterns.items():
            yield Matcher(label=label, patterns=tuple(dict.fromkeys(some)), is_not=is_not)

    def _split(self, label: str, value: str) -> Iterator[str]:
        """Split a value at line breaks, and at commas unless they are part of a title or a group."""
        for line in value.split("\n"):
            is_whole = self._canonical(label, line) in self._positions.get(label, ())
            yield from [line] if is_whole else map(str.strip, line.split(","))

    def _canonical(self, label: str, value: str) -> str:
        """The value itself, or the name of the service that has it as its title or former name."""
        return self.service_name(value) if label == "service" else value

    def _values(self, label: str, pattern: str) -> Iterator[str]:
        return matching.values_like(pattern, self._positions.get(label, {}))

    def _unknown(self, matcher: Matcher) -> Iterator[str]:
        """The matcher's patterns that match nothing. A wildcard that excludes nothing is not a mistake."""
        if matcher.syntax:
            is_spare = matching.fits((matcher,), {}) and matcher.label in self._positions
            yield from () if is_spare or self._unlike_missing(matcher) else matcher.patterns
            return
        for pattern in matcher.patterns:
            is_spare = matcher.is_not and matching.is_glob(pattern) and matcher.label in self._positions
            if not is_spare and next(self._values(matcher.label, pattern), None) is None:
                yield pattern

    def _unlike_missing(self, matcher: Matcher) -> list[str]:
        """The values of its label for which the matcher gives a different result than for a missing label."""
        label = matcher.label
        if not matcher.syntax:
            return [value for pattern in matcher.patterns for value in self._values(label, pattern)]
        missing = matching.fits((matcher,), {})
        return [
            one
            for one in self._positions.get(label, ())
            if matching.fits((matcher,), {label: one}) != missing
        ]

    def _hint(self, label: str, pattern: str) -> str:
        if label not in self._positions:
            return str(matching.unknown_label(label, self._positions))
        return str(matching.unknown_value(label, pattern, self._positions[label]))

    def _selected(self, matchers: Iterable[Matcher]) -> list[int]:
        """The positions of the services that `matching.fits` accepts."""
        wanted, unwanted = list[set[int]](), set[int]()
        for one in matchers:
            found = {at for value in self._unlike_missing(one) for at in self._positions[one.label][value]}
            if matching.fits((one,), {}):
                unwanted |= found
            else:
                wanted.append(found)
        return sorted((set.intersection(*wanted) if wanted else set(range(len(self._names)))) - unwanted)
