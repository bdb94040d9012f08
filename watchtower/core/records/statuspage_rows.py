"""What the ledger remembers of a status page, because readers keep it: ids, and its maintenance."""

from __future__ import annotations

import uuid
from enum import StrEnum
from typing import Final

from msgspec import UNSET, Struct, UnsetType

INDIRECT: Final = "~"
"""Precedes the key of a row that planned maintenance reaches only through a dependency.

A peer older than 0.5.0 skips a key that it does not know. For a plain key it would publish a cancellation.
"""


class AnnouncementKind(StrEnum):
    """What a feed says about maintenance. All but the first withdraw an earlier announcement."""

    PLANNED = "planned"
    CANCELLED = "cancelled"
    ENDED_EARLY = "ended_early"
    RESCHEDULED = "rescheduled"


class Announcement(Struct, frozen=True, kw_only=True):
    """An entry of a feed about maintenance, with the times that were planned. `rows` are by `Row.key`."""

    kind: AnnouncementKind
    rows: tuple[str, ...]
    starts_wall: float
    ends_wall: float
    at_wall: float
    text: str | UnsetType = UNSET

    @property
    def row_keys(self) -> list[str]:
        """`rows` without the prefix INDIRECT."""
        return [key.removeprefix(INDIRECT) for key in self.rows]


class HeldMaintenance(Struct, frozen=True, kw_only=True):
    """Maintenance that has begun. Until `ends_wall` has passed, that is the planned end.

    `planned_wall` is the start of the work. `starts_wall` is later for rows that have joined it since.
    """

    rows: tuple[str, ...]
    planned_wall: int
    starts_wall: float
    ends_wall: float
    text: str


class PageRecord(Struct, frozen=True, kw_only=True):
    """The record of one page.

    `basis`: a digest of what it was made from. `feed_base`: the page's first address or title, and its name.
    `row_ids`: by `service/<name>`, `group/<name>` and `title/<title>`. `announcements`: by `feed_id`.
    """

    basis: str = ""
    feed_base: str = ""
    row_ids: dict[str, str] = {}
    announcements: dict[str, Announcement] = {}
    history: dict[str, HeldMaintenance] | UnsetType = UNSET


def feed_id(base: str, name: str) -> str:
    """The id of an entry of a feed; without a name, of the feed itself."""
    return uuid.uuid5(uuid.NAMESPACE_URL, f"{base}/{name}").urn
