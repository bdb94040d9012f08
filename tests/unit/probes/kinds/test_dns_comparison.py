"""Comparing DNS answers and serials."""

from __future__ import annotations

import pytest

from watchtower.probes.kinds.dns.comparison import AnswerHistory, content_text, disagreement, is_behind


@pytest.mark.parametrize(
    ("one", "other", "disagree"),
    [
        ("ab", "ba", False),
        ("ab ab", "a a", True),
        ("a b", "b b", False),
        ("ab cd", "bc de", False),
        ("a b", "c c", True),
    ],
)
def test_disagreement(one: str, other: str, disagree: bool) -> None:
    """A word is an answer, a letter a record."""
    samples = {"1": [*map(frozenset, one.split())], "2": [*map(frozenset, other.split())]}
    assert bool(disagreement(samples)) is disagree


def test_a_rotating_answer_stops_being_reported() -> None:
    """Each report is an entry in the log."""
    memory = AnswerHistory()
    seen = [memory.steady(frozenset(record)) for record in "aaaabbbb" * 20]
    assert seen == ["", "", "a", "a", *[""] * 156]


def test_long_answers_stay_different() -> None:
    assert content_text(frozenset({"x" * 200 + "a"})) != content_text(frozenset({"x" * 200 + "b"}))


def test_serials_wrap_around() -> None:
    assert [is_behind(*pair) for pair in ((6, 7), (7, 7), (2**32 - 1, 1), (1, 2**32 - 1))] == [
        True,
        False,
    ] * 2
