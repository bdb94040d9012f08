"""Which alerts inhibit which, by the rules of Alertmanager.

A source counts even if it is muted or has no route. An alert that matches both sides of a rule is not
inhibited by another that does, or the two would mute each other. Watchtower's own subjects are on neither
side.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from watchtower.core.rules import matching
from watchtower.core.rules.matching import Facts
from watchtower.core.schema.routes import Inhibition
from watchtower.core.settings import Settings

_Place = tuple[int, tuple[str, ...], bool]
"""The position of a rule, the values of its `equal` labels, and whether a source also matches its target."""


class _Subjects:
    """A two-way index of subjects and places."""

    def __init__(self) -> None:
        self.at: dict[_Place, dict[str, None]] = {}
        self._places: dict[str, list[_Place]] = {}

    def move(self, subject: str, places: list[_Place]) -> list[_Place]:
        """Set the subject's places, and return the places that are affected."""
        before = self._places.pop(subject, [])
        for place in before:
            del self.at[place][subject]
            if not self.at[place]:
                del self.at[place]
        for place in places:
            self.at.setdefault(place, {})[subject] = None
            self._places[subject] = places
        return [] if before == places else before + places


class Sources:
    """An index of the `firing` subjects that can inhibit. The alerter updates it from pass to pass."""

    def __init__(self, settings: Settings, firing: Mapping[str, Facts | None]) -> None:
        self._settings = settings
        self._sources, self._targets = _Subjects(), _Subjects()
        self._first: dict[_Place, str] = {}
        self.update(firing, {})

    def inhibiting(self, subject: str, facts: Facts) -> Iterator[str]:
        """For each rule that inhibits `subject`, the first of its sources by name."""
        return filter(None, map(self._first.get, self._as_target(subject, facts)))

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
        for number, rule in self._rules_for(subject):
            if matching.fits(rule.source, facts):
                yield number, _values(rule, facts), matching.fits(rule.target, facts)

    def _as_target(self, subject: str, facts: Facts) -> Iterator[_Place]:
        for number, rule in self._rules_for(subject):
            if matching.fits(rule.target, facts):
                yield number, _values(rule, facts), False
                if not matching.fits(rule.source, facts):
                    yield number, _values(rule, facts), True

    def _rules_for(self, subject: str) -> Iterator[tuple[int, Inhibition]]:
        for number, rule in enumerate(self._settings.inhibitions):
            if self._settings.is_monitored(subject, with_services=rule.probes):
                yield number, rule


def _values(rule: Inhibition, facts: Facts) -> tuple[str, ...]:
    return tuple(matching.value_of(label, facts) for label in rule.equal)
