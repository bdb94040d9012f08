"""The search for pairs in a real child process."""

from __future__ import annotations

from datetime import date

from watchtower.audit.evidence import Evidence
from watchtower.audit.failures import double_failures
from watchtower.audit.findings import Gap
from watchtower.audit.pairs import find_pairs
from watchtower.core.dependencies.dependency_map import DependencyMap, Pair, Pairs
from watchtower.core.schema.parts import Need, Part

MEMBERS = [Part(name=name, confirmed=date(2026, 10, 1)) for name in "abc"]
GRAPH = DependencyMap([*MEMBERS, Part(name="shop", needs=(Need(names=("a", "b", "c"), at_least=2),))])


def test_the_child_finds_the_pairs_up_to_the_limit() -> None:
    found = tuple(Pair(first, second, ("shop",)) for first, second in ("ab", "ac", "bc"))
    assert find_pairs(GRAPH) == Pairs(found)
    assert find_pairs(GRAPH, limit=2) == Pairs(found[:2], is_complete=False, limit=2)


def test_a_child_that_does_not_finish_gives_an_incomplete_result() -> None:
    """The rest of the audit goes on."""
    assert find_pairs(GRAPH, timeout_s=0) == Pairs(is_complete=False, error="reached its limit of 0 s")


def test_the_report_says_why_the_child_failed() -> None:
    """Here, it cannot find a member of the group."""
    broken = DependencyMap([Part(name="shop", needs=(Need(names=("a", "b")),))])
    outcomes = double_failures(Evidence(map=broken, today=date(2026, 10, 1)), find_pairs(broken))
    assert list(outcomes) == [
        Gap("pairs", "the search failed: KeyError: 'a'; all single failures were checked")
    ]


def test_a_map_without_groups_needs_no_child() -> None:
    """A child would have run into the timeout."""
    assert find_pairs(DependencyMap(MEMBERS), timeout_s=0) == Pairs()
