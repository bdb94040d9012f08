"""The graph of `needs:` between services."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct

from watchtower.core.schema.parts import Need


class Graph(Struct, frozen=True):
    """The dependencies. `depths`: the longest path from a service to one without any.

    `alike`: the first service with identical needs, so that thousands with one cause share one computation.
    """

    needs: dict[str, tuple[Need, ...]]
    dependents: dict[str, tuple[str, ...]]
    depths: dict[str, int]
    alike: dict[str, str]


def build_graph(needs: dict[str, tuple[Need, ...]]) -> Graph:
    """The graph for the services that have needs."""
    first: dict[tuple[Need, ...], str] = {}
    alike = {name: first.setdefault(groups, name) for name, groups in needs.items()}
    dependents: dict[str, dict[str, None]] = {}
    for name, groups in needs.items():
        for needed in names_in(groups):
            dependents.setdefault(needed, {})[name] = None
    return Graph(needs, {name: tuple(some) for name, some in dependents.items()}, _depths(needs), alike)


def _depths(needs: Mapping[str, tuple[Need, ...]]) -> dict[str, int]:
    """Iterative, because a configured chain can exceed the recursion limit."""
    depths: dict[str, int] = {}
    for start in needs:
        path = [start]
        while path:
            below = dict.fromkeys(names_in(needs.get(path[-1], ())))
            missing = [name for name in below if name in needs and name not in depths]
            if missing:
                path += reversed(missing)
                continue
            depths[path.pop()] = 1 + max((depths.get(name, 0) for name in below), default=-1)
    return depths


def names_in(groups: Iterable[Need]) -> Iterator[str]:
    """The services that these needs name."""
    for need in groups:
        yield from need.names
