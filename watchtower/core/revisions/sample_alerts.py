"""Sample Prometheus alerts that cover every case that two lists of routes may treat differently.

An alert can have any labels, but only the routes that match it count. So labels are chosen one after the
other, and of the choices that leave the same routes in question, one is kept. Sets of routes are bit masks.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from itertools import permutations, product
from typing import Final

from watchtower.core.model import Matcher
from watchtower.core.records.prometheus import Alert, alert_subject
from watchtower.core.rules import matching
from watchtower.core.schema.label_matchers import examples
from watchtower.core.schema.prometheus import SEVERITIES, alert_level, alert_severity
from watchtower.core.schema.routes import Route
from watchtower.core.settings import Settings

Labels = dict[str, str]
SAMPLES_MAX: Final = 5_000
_CHOICES_MAX: Final = 200_000
_JOINED_GLOBS_MAX: Final = 30
_BY_SEVERITY: Final = ("severity", "level")
"""These labels are chosen together, because the status follows from the severity."""


def samples(old: Settings, new: Settings, changed: Collection[int] | None) -> list[Labels] | None:
    """Labels for each combination of routes, the fewest first; None if there are too many.

    With `changed`, the result has only combinations that include one of these positions in the old and then
    the new routes.
    """
    routes = (*old.routes, *new.routes)
    if not all(examples(one) for route in routes for one in route.match):
        return None
    names = dict.fromkeys(one.label for route in routes for one in route.match)
    groups = [_BY_SEVERITY, *((name,) for name in names if name not in _BY_SEVERITY)]
    sides = (_mask(range(len(old.routes))), _mask(range(len(old.routes), len(routes))))
    wanted, found, budget = _mask(changed or ()), {sum(sides): Labels()}, _CHOICES_MAX
    chosen: set[str] = set()
    for group in groups:
        chosen.update(group)
        final = _mask([at for at, route in enumerate(routes) if _is_final(route, chosen)])
        choices, earlier, found = _choices(group, routes, old), found, {}
        budget -= len(choices) * len(earlier)
        if budget < 0:
            return None
        for (fitting, more), (left, labels) in product(choices.items(), earlier.items()):
            reached = sum(_up_to_first(left & fitting & side, final) for side in sides)
            if changed is None or reached & wanted:
                found.setdefault(reached, labels | more)
    return sorted(found.values(), key=len) if len(found) <= SAMPLES_MAX else None


def facts(labels: Labels, settings: Settings) -> matching.Facts:
    """What routes see of an alert with these labels."""
    alert = Alert(labels={"alertname": "_", **labels}, starts_wall=0.0, ends_wall=0.0, received_wall=0.0)
    return matching.facts(
        alert_subject(alert, "0"), alert_level(alert), alert_severity(alert), settings, alert
    )


def _choices(group: Sequence[str], routes: Sequence[Route], settings: Settings) -> dict[int, Labels]:
    """Values for some labels, by the routes that they do not rule out."""
    rows = [tuple(one for one in route.match if one.label in group) for route in routes]
    places: dict[tuple[Matcher, ...], int] = {}
    for at, row in enumerate(rows):
        places[row] = places.get(row, 0) | 1 << at
    index, masks, found = matching.Index(places), list(places.values()), dict[int, Labels]()
    for values in product(*(_values(label, rows) for label in reversed(group))):
        labels = {label: value for label, value in zip(reversed(group), values, strict=True) if value}
        found.setdefault(sum(masks[at] for at in index.fitting(facts(labels, settings))), labels)
    return found


def _values(label: str, rows: Sequence[Sequence[Matcher]]) -> Iterator[str]:
    """The values to try for a label.

    A glob matches its own text, and `db-*` and `*-prod` both match their concatenation.
    """
    patterns = dict.fromkeys(
        text for row in rows for one in row if one.label == label for text in examples(one)
    )
    yield from ("", *patterns, *(SEVERITIES if label == "severity" else ()), "other")
    yield from map("".join, permutations([one for one in patterns if "*" in one][:_JOINED_GLOBS_MAX], 2))


def _is_final(route: Route, chosen: set[str]) -> bool:
    """Whether no later route is tried if this one matches the chosen labels."""
    return not (route.is_continued or route.active) and all(one.label in chosen for one in route.match)


def _up_to_first(routes: int, final: int) -> int:
    ends = routes & final
    return routes & (ends ^ (ends - 1))


def _mask(positions: Collection[int]) -> int:
    return sum(1 << at for at in positions)
