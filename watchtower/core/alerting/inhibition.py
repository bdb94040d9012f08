"""Which alerts inhibit which, by the rules of Alertmanager.

A source counts even if it is muted or has no route. An alert that matches both sides of a rule is not
inhibited by another that does, or the two would mute each other. Watchtower's own subjects are on neither
side. A partial outage, which no majority has confirmed, inhibits only other partial outages, unless the rule
names that status.

A label of `equal` that two posted alerts lack counts as equal, as in Alertmanager. Most services have few
labels, so one that lacks it is on neither side of that rule.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import product

from watchtower.core.model import Level
from watchtower.core.rules import matching
from watchtower.core.rules.matching import Facts
from watchtower.core.schema.routes import Inhibition
from watchtower.core.settings import Settings

_Place = tuple[int, tuple[str, ...], bool, bool]
"""The position of a rule, the values of its `equal` labels, whether a source also matches its target, and
whether it inhibits only partial outages."""


class _Subjects:
    """A two-way index of subjects and places."""

    def __init__(self) -> None:
        self.at: dict[_Place, dict[str, None]] = {}
        self.places: dict[str, list[_Place]] = {}

    def move(self, subject: str, places: list[_Place]) -> list[_Place]:
        """Set the subject's places, and return the places that are affected."""
        before = self.places.pop(subject, [])
        for place in before:
            del self.at[place][subject]
            if not self.at[place]:
                del self.at[place]
        for place in places:
            self.at.setdefault(place, {})[subject] = None
            self.places[subject] = places
        return [] if before == places else before + places


class Sources:
    """An index of the `firing` subjects that can inhibit. The alerter updates it from pass to pass."""

    def __init__(self, settings: Settings, firing: Mapping[str, Facts | None]) -> None:
        self.settings = settings
        """Others with the same inhibitions may replace them, before an `update` of the changed services."""
        self._sources, self._targets = _Subjects(), _Subjects()
        self._first: dict[_Place, str] = {}
        self.update(firing, {})

    def inhibiting(self, subject: str, facts: Facts) -> Iterator[str]:
        """For each rule that inhibits `subject`, the first of its sources by name."""
        return filter(None, map(self._first.get, self._as_target(subject, facts)))

    def inhibited_by(self, subjects: Iterable[str]) -> Iterator[str]:
        """The known targets for which one of `subjects` is the first source of a rule."""
        for subject in subjects:
            for place in self._sources.places.get(subject, ()):
                if self._first[place] == subject:
                    yield from self._targets.at.get(place, ())

    def update(self, firing: Mapping[str, Facts | None], targets: Mapping[str, Facts | None]) -> list[str]:
        """Add, replace or (with None) remove subjects. Return the known targets whose inhibitor changes."""
        for subject, facts in targets.items():
            self._targets.move(subject, list(self._as_target(subject, facts)) if facts else [])
        touched, changed = list[_Place](), list[str]()
        for subject, facts in firing.items():
            touched += self._sources.move(subject, list(self._as_source(subject, facts)) if facts else [])
        for place in dict.fromkeys(touched):
            first = min(self._sources.at.get(place, ()), default="")
            if first != self._first.pop(place, ""):
                changed += self._targets.at.get(place, ())
            if first:
                self._first[place] = first
        return changed

    def _as_source(self, subject: str, facts: Facts) -> Iterator[_Place]:
        for number, rule in self._rules_for(subject, facts):
            if matching.fits(rule.source, facts):
                is_limited = _is_partial(facts) and not _names_partial(rule)
                yield number, _values(rule, facts), matching.fits(rule.target, facts), is_limited

    def _as_target(self, subject: str, facts: Facts) -> Iterator[_Place]:
        for number, rule in self._rules_for(subject, facts):
            if matching.fits(rule.target, facts):
                on_both_sides = (False,) if matching.fits(rule.source, facts) else (False, True)
                limited = (False, True) if _is_partial(facts) else (False,)
                yield from product([number], [_values(rule, facts)], on_both_sides, limited)

    def _rules_for(self, subject: str, facts: Facts) -> Iterator[tuple[int, Inhibition]]:
        for number, rule in enumerate(self.settings.inhibitions):
            if self.settings.is_monitored(subject, with_services=rule.probes and all(_values(rule, facts))):
                yield number, rule


def _is_partial(facts: Facts) -> bool:
    return facts["level"] == Level.PARTIAL


def _names_partial(rule: Inhibition) -> bool:
    on_level = (matcher for matcher in rule.source if matcher.label == "level" and not matcher.is_not)
    return any(Level.PARTIAL in pattern for matcher in on_level for pattern in matcher.patterns)


def _values(rule: Inhibition, facts: Facts) -> tuple[str, ...]:
    return tuple(matching.value_of(label, facts) for label in rule.equal)
