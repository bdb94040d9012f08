"""A text that is read again is not parsed again, and gives the same tree."""

import tracemalloc
from unittest.mock import Mock

import pytest

from watchtower.config import syntax
from watchtower.config.document import TreeCache, parse

PADDING = "#" * 1_000 + "\n"
TEXT = PADDING + 'a: &x [1, "\\ud83d\\ude00", ~]\nb:\n  - {c: *x}\n  - |\n    text\nd:\n'


def test_a_text_is_parsed_once(monkeypatch):
    """The cache is per file index: the local file is first at a start, and second beside a revision."""
    wanted, cache = [parse(TEXT, file) for file in (0, 2, 0, 2)], TreeCache()
    monkeypatch.setattr(syntax, "read", read := Mock(wraps=syntax.read))
    assert [cache.parse(TEXT, file) for file in (0, 2, 0, 2)] == wanted
    assert read.call_count == 2


@pytest.mark.parametrize("wrong", ["a: again", "e: \ud800"])
def test_errors_are_found_every_time(wrong):
    """Only valid trees are kept."""
    cache = TreeCache()
    assert [len(cache.parse(TEXT + wrong)[1]) for _ in range(2)] == [1, 1]


@pytest.mark.parametrize("use", ["*x", "{*x : 1}"])
def test_aliases_of_a_long_value_take_no_memory(use):
    """Expanded, the aliases would take 40 MB."""
    tracemalloc.start()
    try:
        _, problems = TreeCache().parse(f"a: &x {'y' * 40_000}\nb: [{', '.join([use] * 1_000)}]")
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert not problems
    assert peak < 10e6
