"""Inhibition: an alert is muted while another one fires, by the rules of Alertmanager.

A source counts even if it is muted or has no route. What matches both sides of a rule is not inhibited by
another that does, or the two would mute each other.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from watchtower.core import matching
from watchtower.core.matching import Facts
from watchtower.core.routes import Inhibition
from watchtower.core.settings import Settings

_Place = tuple[int, tuple[str, ...], bool]
"""The position of a rule, the values of its `equal` labels, and whether a source also matches its target."""


class Sources:
    """What can inhibit among the `firing` subjects, for any number of targets."""

    def __init__(self, settings: Settings, firing: Mapping[str, Facts]) -> None:
        self._settings = settings
        self._places: dict[_Place, dict[str, None]] = {}
        for subject, facts in firing.items():
            for number, rule in self._rules_for(subject):
                if matching.fits(rule.source, facts):
                    place = number, _values(rule, facts), matching.fits(rule.target, facts)
                    self._places.setdefault(place, {})[subject] = None

    def inhibiting(self, subject: str, facts: Facts) -> Iterator[str]:
        """The sources that inhibit `subject`."""
        for number, rule in self._rules_for(subject):
            if matching.fits(rule.target, facts):
                for is_target in (False,) if matching.fits(rule.source, facts) else (False, True):
                    yield from self._places.get((number, _values(rule, facts), is_target), ())

    def _rules_for(self, subject: str) -> Iterable[tuple[int, Inhibition]]:
        rules = enumerate(self._settings.inhibitions)
        return (one for one in rules if self._settings.is_monitored(subject, with_services=one[1].probes))


def _values(rule: Inhibition, facts: Facts) -> tuple[str, ...]:
    return tuple(matching.value_of(label, facts) for label in rule.equal)
