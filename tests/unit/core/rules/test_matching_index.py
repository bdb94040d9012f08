"""The index of matchers finds the same rows as trying each one, and tries only a few."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from watchtower.core.model import Matcher
from watchtower.core.rules import matching
from watchtower.core.rules.matching import Index, fits

LABELS = st.sampled_from(["service", "team"])
MATCHERS = st.builds(
    Matcher,
    label=LABELS,
    patterns=st.lists(st.text("ab*?", min_size=1, max_size=4), min_size=1, max_size=3).map(tuple),
    is_not=st.booleans(),
)
ROWS = st.lists(st.lists(MATCHERS, max_size=3).map(tuple), max_size=8)
FACTS = st.dictionaries(LABELS, st.text("ab", max_size=4))


@given(rows=ROWS, facts=st.lists(FACTS, max_size=4))
def test_the_index_finds_exactly_the_matching_rows(
    rows: list[tuple[Matcher, ...]], facts: list[dict[str, str]]
) -> None:
    index = Index(rows)
    for found in facts:
        assert index.fitting(found) == [place for place, row in enumerate(rows) if fits(row, found)]


def test_the_index_tries_few_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    rows = [
        (Matcher(label="service", patterns=(text.format(number),)),)
        for number in range(100, 266)
        for text in ("shop-{}", "web-{}-*", "*-{}-db")
    ]
    tried: list[object] = []

    def counted(row: tuple[Matcher, ...], found: dict[str, str]) -> bool:
        tried.append(row)
        return fits(row, found)

    monkeypatch.setattr(matching, "fits", counted)
    index = Index(rows)
    for name in ("shop-123", "web-123-x", "x-123-db", "other"):
        assert len(index.fitting({"service": name})) == (name != "other")
    assert len(tried) == 3
