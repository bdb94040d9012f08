"""Which of several services need the same thing."""

from __future__ import annotations

from collections.abc import Sequence

from watchtower.core.dependencies.causes import dependencies_of
from watchtower.core.schema.graph import names_in
from watchtower.core.settings import Settings


def dependent_counts(names: Sequence[str], settings: Settings) -> dict[str, int]:
    """For all that `names` need, directly or not, how many of them need it. The nearest comes first."""
    graph = settings.graph
    # A set of dependents is an integer with a bit for each name. Real sets would be quadratic on a chain.
    own = {name: 1 << place for place, name in enumerate(names)}
    dependents = dict.fromkeys(dependencies_of(settings, *names), 0)
    for name in sorted(own.keys() | dependents.keys(), key=lambda name: -graph.depths.get(name, 0)):
        passed_on = own.get(name, 0) | dependents.get(name, 0)
        for need in names_in(graph.needs.get(name, ())):
            dependents[need] |= passed_on
    return {need: bits.bit_count() for need, bits in dependents.items()}
