"""Failovers that need what they protect, limits and speed. Losses are compared with brute force elsewhere."""

from __future__ import annotations

import random
import time
import timeit

import pytest

from watchtower.core.dependencies.dependency_map import DependencyMap
from watchtower.core.schema.parts import Need, Part


def mixed(count: int) -> list[Part]:
    """Each part has a zone and three needs; some are groups, some degraded."""
    dice = random.Random(1)  # noqa: S311 - the same map on every run
    names = [f"p{number}" for number in range(count)]

    def need(below: int) -> Need:
        members = tuple(dice.sample(names[:below], dice.randint(1, 3)))
        degraded = dice.choice(["", "", "", "slow"])
        return Need(names=members, at_least=dice.randint(1, len(members)), degraded=degraded)

    return [
        Part(name=name, zones=(dice.choice("abc"),), needs=tuple(need(at) for _ in range(3) if at > 20))
        for at, name in enumerate(names)
    ]


def chain(count: int) -> list[Part]:
    """Each part needs the next: the largest result that a map without cycles has."""
    return [
        Part(name=f"p{at}", needs=(Need(names=(f"p{at + 1}",)),) * (at + 1 < count)) for at in range(count)
    ]


@pytest.mark.parametrize("parts", [mixed(1000), chain(1000)], ids=["mixed", "chain"])
@pytest.mark.parametrize("cpu_s", [0.5, pytest.param(0.05, marks=pytest.mark.timing)])
def test_all_single_failures_of_1000_parts_cost_little(parts: list[Part], cpu_s: float) -> None:
    """This measures CPU time with every Loss built.

    The best run counts, because other tests share the cores.
    """
    graph = DependencyMap(parts)
    runs_s = (
        timeit.timeit(lambda: dict(graph.single_failures()), timer=time.thread_time, number=1)
        for _ in range(100)
    )
    assert any(run_s < cpu_s for run_s in runs_s)


def test_a_chain_may_be_longer_than_the_recursion_limit() -> None:
    """A map in JSON has no limit on its depth."""
    assert len(DependencyMap(chain(5000)).without(["p4999"]).down) == 4999


def test_an_unknown_name_is_refused_unless_it_has_failed_already() -> None:
    """Peers and channels have incidents too, and are not on the map."""
    graph = DependencyMap(chain(2))
    assert graph.without(["p1"], failed=["peer/a"]).down == ("p0",)
    with pytest.raises(KeyError):
        graph.without(["p2"])


def test_pairs_are_incomplete_exactly_when_a_limit_cuts_them() -> None:
    """What was found until then is kept."""
    graph = DependencyMap(mixed(40))
    found = graph.pairs().found
    assert graph.pairs(limit=len(found)).is_complete
    for cut in (graph.pairs(limit=len(found) - 1), graph.pairs(steps=100)):
        assert not cut.is_complete
        assert cut.found == found[: len(cut.found)] != found


@pytest.mark.parametrize(
    ("zones", "agent", "causes"),
    [
        ((), Part(name="agent"), []),
        ((), Part(name="agent", needs=(Need(names=("db",)),)), ["db"]),
        ((), Part(name="agent", needs=(Need(names=("db",), degraded="no log"),)), []),
        (("a", "b"), Part(name="agent", zones=("a",)), ["zone:a"]),
        (("a", "b"), Part(name="agent", zones=("c",)), []),
        (("a", "b"), Part(name="agent", zones=("a", "b")), []),
        (("a",), Part(name="agent", zones=("a",)), []),
    ],
)
def test_a_failover_that_needs_what_it_protects(
    zones: tuple[str, ...], agent: Part, causes: list[str]
) -> None:
    """The agent is lost with the database, or with a zone that the database should survive."""
    graph = DependencyMap([Part(name="db", zones=zones, failover_needs=("agent",)), agent])
    assert graph.circular_failovers() == tuple(("db", "agent", cause) for cause in causes)
