"""What differs between two versions of a table. Rows are immutable, so they are compared by identity."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import compress
from operator import is_not
from typing import TypeVar

from watchtower.core.model import State
from watchtower.core.tables import Table

_K = TypeVar("_K")


def written(before: Mapping[_K, object], after: Mapping[_K, object]) -> list[_K]:
    """The keys of the rows that are new or replaced, in the order of writing if that is known."""
    if before is after:
        return []
    if (touched := _touched(before, after)) is not None:
        return [key for key in touched if key in after and after[key] is not before.get(key)]
    return list(compress(after, map(is_not, after.values(), map(before.get, after))))  # the loop runs in C


def changed(before: Mapping[_K, object], after: Mapping[_K, object]) -> list[_K]:
    """The keys of the rows that were `written`, then those of the deleted rows."""
    if not before:
        return list(after)
    keys = written(before, after)
    if len(before) + sum(key not in before for key in keys) > len(after):
        keys += [key for key in _touched(before, after) or before if key not in after and key in before]
    return keys


def _touched(before: Mapping[_K, object], after: Mapping[_K, object]) -> Mapping[_K, None] | None:
    return after.touched_since(before) if isinstance(before, Table) and isinstance(after, Table) else None


def with_changed_incidents(before: State, after: State) -> list[str]:
    """The subjects of the incidents that have `changed`."""
    numbers = changed(before.incidents, after.incidents)
    return [(after.incidents.get(number) or before.incidents[number]).service for number in numbers]
