"""The graph of `needs:` between services, and the graph functions that the dependency map shares with it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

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
    dependents, depths = invert(needs), dict[str, int]()
    for name in dependencies_first(needs, dependents):
        depths[name] = 1 + max((depths.get(needed, 0) for needed in names_in(needs[name])), default=-1)
    return Graph(needs, dependents, depths, alike)


def invert(needs: Mapping[str, Iterable[Need]]) -> dict[str, tuple[str, ...]]:
    """The direct dependents of everything that is needed."""
    dependents: dict[str, dict[str, None]] = {}
    for name, groups in needs.items():
        for need in groups:
            for needed in need.names:
                dependents.setdefault(needed, {})[name] = None
    return {name: tuple(names) for name, names in dependents.items()}


def dependencies_first(names: Iterable[str], dependents: Mapping[str, Sequence[str]]) -> list[str]:
    """Sort `names` so that each follows what it needs, as far as cycles allow.

    This is a reverse postorder. graphlib refuses cycles, which the dependency map may have, and a recursive
    search could exceed the recursion limit on a long chain.
    """
    order: list[str] = []
    seen: set[str] = set()
    stack = [(name, False) for name in names]
    while stack:
        name, is_done = stack.pop()
        if is_done:
            order.append(name)
        elif name not in seen:
            seen.add(name)
            stack.append((name, True))
            stack += [(other, False) for other in dependents.get(name, ()) if other not in seen]
    return order[::-1]


def names_in(groups: Iterable[Need]) -> Iterator[str]:
    """The services that these needs name."""
    for need in groups:
        yield from need.names
