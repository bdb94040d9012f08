"""What differs between two versions of a table. Rows are immutable, so they are compared by identity."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import compress
from operator import is_not
from typing import TypeVar

from watchtower.core.model import State

_K = TypeVar("_K")


def written(before: Mapping[_K, object], after: Mapping[_K, object]) -> list[_K]:
    """The keys of the rows that are new or replaced, in order. The loop over all rows runs in C."""
    if before is after:
        return []
    return list(compress(after, map(is_not, after.values(), map(before.get, after))))


def changed(before: Mapping[_K, object], after: Mapping[_K, object]) -> list[_K]:
    """The keys of the rows that were `written`, then those of the deleted rows."""
    keys = written(before, after)
    if len(before) + sum(key not in before for key in keys) > len(after):
        keys += [key for key in before if key not in after]
    return keys


def with_changed_incidents(before: State, after: State) -> list[str]:
    """The subjects of the incidents that have `changed`."""
    numbers = changed(before.incidents, after.incidents)
    return [(after.incidents.get(number) or before.incidents[number]).service for number in numbers]
