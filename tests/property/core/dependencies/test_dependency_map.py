"""The map equals brute force on random maps with groups, degraded needs, cycles and shared causes."""

from __future__ import annotations

from itertools import combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from watchtower.core.dependencies.dependency_map import DependencyMap, Loss, Pair
from watchtower.core.schema.parts import Need, Part


@st.composite
def maps(draw: st.DrawFn) -> DependencyMap:
    """Up to 14 parts, in any order."""
    dice = draw(st.randoms(use_true_random=True))
    names = [f"p{number}" for number in range(dice.randint(2, 14))]
    has_cycles, parts = dice.random() < 0.3, []
    for index, name in enumerate(names):
        others = names[:index] + names[index + 1 :] * has_cycles
        needs = []
        for number in range(dice.randint(0, 3) if others else 0):
            members = tuple(dice.sample(others, dice.randint(1, min(4, len(others)))))
            degraded = dice.choice(["", "", f"way {number}"])
            needs.append(Need(names=members, at_least=dice.randint(1, len(members)), degraded=degraded))
        zones, people = (tuple(dice.sample("xyz", dice.choice([0, 0, 1, 2]))) for _ in range(2))
        parts.append(Part(name=name, needs=tuple(needs), zones=zones, people=people))
    dice.shuffle(parts)
    return DependencyMap(parts)


def is_unmet(need: Need, down: set[str]) -> bool:
    """Too few members are left."""
    return len(set(need.names) - down) < need.at_least


def all_down(graph: DependencyMap, lost: set[str]) -> set[str]:
    """Applies the definition until nothing changes."""
    down = lost | {
        part.name
        for part in graph.parts.values()
        if any(is_unmet(need, lost) and not need.degraded for need in part.needs)
        or (part.zones and all(f"zone:{zone}" in lost for zone in part.zones))
        or (part.people and all(f"person:{person}" in lost for person in part.people))
    }
    return down if down == lost else all_down(graph, down)


def loss(graph: DependencyMap, lost: set[str], failed: set[str]) -> Loss:
    """What is lost beyond the effect of `failed`."""
    before, after = all_down(graph, failed), all_down(graph, failed | lost)
    texts = {
        name: "; ".join(
            one.degraded for one in part.needs if is_unmet(one, after) and not is_unmet(one, before)
        )
        for name, part in graph.parts.items()
        if name not in after
    }
    down = tuple(name for name in graph.parts if name in after - before - lost)
    return Loss(down, {name: text for name, text in texts.items() if text})


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(maps(), st.data())
def test_losses_equal_brute_force(graph: DependencyMap, data: st.DataObject) -> None:
    names = [*graph.parts, *graph.causes]
    failed, lost = (data.draw(st.sets(st.sampled_from(names), max_size=most)) for most in (2, 4))
    assert graph.without(lost, failed) == loss(graph, lost, failed)
    singles = {name: loss(graph, {name}, failed) for name in names}
    assert dict(graph.single_failures(failed)) == {
        name: one for name, one in singles.items() if one != Loss()
    }
    risks = {part: tuple(name for name in names if part in singles[name].down) for part in graph.parts}
    assert dict(graph.at_risk(failed)) == {part: causes for part, causes in risks.items() if causes}


@settings(max_examples=300, deadline=None)
@given(maps())
def test_pairs_equal_brute_force(graph: DependencyMap) -> None:
    """No pair is missing, and each has only what neither part affects alone."""
    alone = {name: all_down(graph, {name}) for name in graph.parts}
    expected = tuple(
        Pair(first, second, tuple(name for name in graph.parts if name in more))
        for first, second in combinations(graph.parts, 2)
        if (more := all_down(graph, {first, second}) - alone[first] - alone[second])
    )
    pairs = graph.pairs()
    assert (pairs.found, pairs.is_complete) == (expected, True)
