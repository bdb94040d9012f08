"""On-call rotations, which are configured, and their swaps, which are in the ledger. See rules/oncall.py."""

from __future__ import annotations

from datetime import date

from msgspec import Struct, UnsetType


class Rotation(Struct, frozen=True, kw_only=True):
    """Channels that take turns. The first of `people` is on call at the end of the day `start`.

    The handover is at `minute` of the local day: on `weekday` (Monday is 0), or daily if that is None.
    """

    people: tuple[str, ...]
    weekday: int | None
    minute: int
    timezone: str = ""
    start: date = date(2024, 1, 1)


class Swap(Struct, frozen=True, kw_only=True):
    """A time in which the channel `person` is on call, whoever's turn it is."""

    id: str
    rotation: str
    person: str
    starts_wall: float
    ends_wall: float
    author: str = ""
    reason: str = ""


Swaps = tuple[Swap, ...] | UnsetType
"""The swaps, oldest first. If two overlap, the newer one applies."""
