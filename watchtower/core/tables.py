"""Dictionaries that know what was written to them, so that nobody has to search 25,000 rows for a few.

A table of the state never changes: a command writes to a copy, before anybody else sees that. A `Table` is
such a copy. What it knows beyond its rows is neither stored nor replicated, and only saves time: a plain
dictionary, as from a snapshot, gives the same rows by a search.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping
from itertools import chain
from typing import Any, Final, Generic, NoReturn, TypeVar

VERSIONS_KEPT: Final = 200
WRITES_KEPT: Final = 20_000
"""A table remembers at most this many writes to its earlier versions. Beyond that, a search is as fast."""

_K = TypeVar("_K")
_V = TypeVar("_V")


class Table(dict[_K, _V], Generic[_K, _V]):
    """A copy of `rows`. A copy of another table inherits its history and its indexes.

    An index is a function of one row that returns the value to find the row by, or None to leave it out.
    """

    __slots__ = ("_history", "_indexes")

    def __init__(self, rows: Mapping[_K, _V], indexes: Collection[Callable[[_V], Hashable]] = ()) -> None:
        super().__init__(rows)
        self._history: tuple[list[_K], ...] = ([],)
        """The keys written to each version, this one first. Each list identifies its version."""
        self._indexes: dict[Callable[[_V], Hashable], _Index[_K]] = {}
        if isinstance(rows, Table):
            self._history += _recent(rows._history)  # noqa: SLF001 - of this class
            self._indexes = {by: _Index(index.keys_by_value) for by, index in rows._indexes.items()}  # noqa: SLF001 - as above
        for by in indexes:
            if by not in self._indexes:
                self._indexes[by] = _Index(_grouped(rows, by))

    def __setitem__(self, key: _K, row: _V) -> None:
        self._note(key, row)
        super().__setitem__(key, row)

    def __delitem__(self, key: _K) -> None:
        self._note(key, None)
        super().__delitem__(key)

    def pop(self, key: _K, *default: Any) -> Any:
        """Delete a row, and return it."""
        self._note(key, None)
        return super().pop(key, *default)

    def update(self, rows: Mapping[_K, _V]) -> None:  # type: ignore[override] # only this form is recorded
        """Add or replace rows."""
        for key, row in rows.items():
            self[key] = row

    def copy(self) -> Table[_K, _V]:
        """The next version."""
        return Table(self)

    def _refuse(self, *_args: object) -> NoReturn:
        raise TypeError("a table would not record this write")

    clear = popitem = setdefault = __ior__ = _refuse

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)

    def touched_since(self, earlier: Table[_K, Any]) -> dict[_K, None] | None:
        """The keys that were written or deleted since an earlier version, or None if that is not known."""
        wanted = earlier._history[0]
        for age, keys in enumerate(self._history):
            if keys is wanted:
                return dict.fromkeys(chain.from_iterable(reversed(self._history[:age])))
        return None

    def index(self, by: Callable[[_V], Hashable]) -> Mapping[Hashable, Collection[_K]] | None:
        """The keys of the rows by their value in this index, if the table has it."""
        return self._indexes[by].keys_by_value if by in self._indexes else None

    def _note(self, key: _K, new: _V | None) -> None:
        self._history[0].append(key)
        old = self.get(key)
        for by, index in self._indexes.items():
            old_value = None if old is None else by(old)
            new_value = None if new is None else by(new)
            if old_value != new_value:
                index.move(key, old_value, new_value)


def select(rows: Mapping[Any, _V], by: Callable[[_V], Hashable], values: Collection[Hashable]) -> list[_V]:
    """The rows that have one of these distinct values in an index. Their order differs between peers."""
    index = rows.index(by) if isinstance(rows, Table) else None
    if index is None:
        return [row for row in rows.values() if by(row) in values] if values else []
    return [rows[key] for value in values for key in index.get(value, ())]


class _Index(Generic[_K]):
    """It shares its dictionaries with the index of the previous version until it writes to them."""

    __slots__ = ("_copied", "keys_by_value")

    def __init__(self, keys_by_value: dict[Hashable, dict[_K, None]]) -> None:
        self.keys_by_value = keys_by_value
        self._copied: set[Hashable] = set()

    def move(self, key: _K, old: Hashable, new: Hashable) -> None:
        if old is not None:
            keys = self._own_keys(old)
            del keys[key]
            if not keys:
                del self.keys_by_value[old]
        if new is not None:
            self._own_keys(new)[key] = None

    def _own_keys(self, value: Hashable) -> dict[_K, None]:
        if not self._copied:
            self.keys_by_value = self.keys_by_value.copy()
        keys = self.keys_by_value.get(value)
        if keys is None or value not in self._copied:
            keys = self.keys_by_value[value] = keys.copy() if keys else {}
            self._copied.add(value)
        return keys


def _grouped(rows: Mapping[_K, _V], by: Callable[[_V], Hashable]) -> dict[Hashable, dict[_K, None]]:
    found: dict[Hashable, dict[_K, None]] = {}
    for key, row in rows.items():
        if (value := by(row)) is not None:
            found.setdefault(value, {})[key] = None
    return found


def _recent(history: tuple[list[_K], ...]) -> tuple[list[_K], ...]:
    """The latest versions that are within the limits, and at least one."""
    kept = history[:VERSIONS_KEPT]
    while len(kept) > 1 and sum(map(len, kept)) > WRITES_KEPT:
        kept = kept[: len(kept) // 2]
    return kept
