"""Packs the commands of a pass into log entries, and those into rounds that are submitted together.

The commands of a batch share the cost of copying and searching the ledger. The entries of a round share the
trip to the leader and its disk sync.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Final, TypeVar

import msgspec

from watchtower.core.commands import ENTRY_BYTES_MAX, Batch, Batched, Command, Transition

BATCH_BYTES_MAX: Final = ENTRY_BYTES_MAX - 2_048
"""Leaves room for the fields of the entry."""
ROUND_ENTRIES_MAX: Final = 20
ROUND_BYTES_MAX: Final = 2 * ENTRY_BYTES_MAX
"""A renewal of the lease waits behind a round, which must therefore be short even on a slow link."""
ROUND_SERVICES: Final = 6_000
"""A round has ROUND_BYTES_MAX for every so many services, as all peers search their tables after each."""
_C = TypeVar("_C", bound=Command)


def rounds(commands: Iterable[Command], services: int = 0) -> Iterator[list[Command]]:
    """The commands in their order, in batches."""
    return _packed(
        _batched(commands), ROUND_BYTES_MAX * max(1, services // ROUND_SERVICES), ROUND_ENTRIES_MAX
    )


def _batched(commands: Iterable[Command]) -> Iterator[Command]:
    # Transitions get their own batches, because obsolete notifications are cancelled only after a batch.
    for _, alike in groupby(commands, lambda one: (isinstance(one, Batched), isinstance(one, Transition))):
        for some in _packed(alike, BATCH_BYTES_MAX):
            members = tuple(one for one in some if isinstance(one, Batched))
            yield from (Batch(commands=members),) if len(members) > 1 else some


def _packed(commands: Iterable[_C], bytes_max: int, count_max: int | None = None) -> Iterator[list[_C]]:
    some, used_bytes = list[_C](), 0
    for command in commands:
        size_bytes = len(msgspec.json.encode(command)) + len(",")
        if some and (used_bytes + size_bytes > bytes_max or len(some) == count_max):
            yield some
            some, used_bytes = [], 0
        some.append(command)
        used_bytes += size_bytes
    if some:
        yield some
