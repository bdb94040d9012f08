"""A table answers like a search of its rows, in every version, and reads only what is asked for."""

from __future__ import annotations

from random import Random

import msgspec
import pytest

from watchtower.core import tables
from watchtower.core.changes import changed, written
from watchtower.core.tables import Table, select


def by_first(row: list[int]) -> int | None:
    """An index that leaves some rows out."""
    return row[0] or None


@pytest.mark.parametrize("seed", range(10))
def test_every_version_answers_like_a_plain_dictionary(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Versions branch, as when a command is refused, and outlive the history."""
    monkeypatch.setattr(tables, "VERSIONS_KEPT", 6)
    monkeypatch.setattr(tables, "WRITES_KEPT", 12)
    random = Random(seed)  # noqa: S311 - test data
    versions = [Table({"0": [1]}, (by_first,))]
    for _ in range(30):
        table = random.choice(versions[-2:]).copy()
        for key in random.choices("01234567", k=random.randrange(6)):
            if random.random() < 0.3:
                table.pop(key, None)
            else:
                table[key] = random.choice((table.get(key, [0]), [random.randrange(4)]))
        versions.append(table)
    for table in versions:
        plain = dict(table)
        for values in ({1}, {2, 3}):
            assert sorted(select(table, by_first, values)) == sorted(select(plain, by_first, values))
        for other in versions:
            for compare in (written, changed):
                assert sorted(compare(other, table)) == sorted(compare(dict(other), plain))
        for order in (None, "deterministic"):
            assert msgspec.json.encode(table, order=order) == msgspec.json.encode(plain, order=order)


def test_one_write_among_many_rows_is_found_without_a_search(monkeypatch: pytest.MonkeyPatch) -> None:
    before = Table({number: [number] for number in range(100)}, (by_first,))
    after = before.copy()
    after[7] = [8]
    del after[9]
    for name in ("values", "items", "__iter__"):
        monkeypatch.setattr(Table, name, None)
    assert changed(before, after) == [7, 9]
    assert select(after, by_first, (7, 8, 9)) == [[8], [8]]


def test_the_history_is_limited() -> None:
    first = table = Table({0: [0]})
    for _ in range(tables.VERSIONS_KEPT + 1):
        table = table.copy()
    assert table.touched_since(first) is None


def test_a_write_that_would_not_be_recorded_is_refused() -> None:
    table = Table({0: [0]})
    with pytest.raises(TypeError):
        table |= {1: [1]}
