"""Posts: what people write on a status page. Posts with the same `incident` are updates of one incident."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import Final

from msgspec import UNSET, Struct, UnsetType

AFFECTED_MAX: Final = 200
TEXT_MAX: Final = 2_000
TITLE_MAX: Final = 120
PAGE_PREFIX: Final = "status/"
"""Notifications of posts on the page `customers` have the subject `status/customers`."""


class PostStatus(StrEnum):
    """The progress of an incident. A NOTICE is an announcement that belongs to no incident."""

    INVESTIGATING = "investigating"
    IDENTIFIED = "identified"
    MONITORING = "monitoring"
    RESOLVED = "resolved"
    NOTICE = "notice"

    @property
    def is_open(self) -> bool:
        """True if further updates are expected."""
        return self not in (PostStatus.RESOLVED, PostStatus.NOTICE)


class Impact(StrEnum):
    """The least severe status that the affected rows of an open incident show, listed worst first."""

    OUTAGE = "outage"
    PARTIAL = "partial_outage"
    DEGRADED = "degraded"


class Post(Struct, frozen=True, kw_only=True):
    """One post. `incident` is the id of the first post of its incident. Authors are never published.

    `affected` has the keys of rows, and comes with `impact`. These and `title` hold for the whole incident,
    as its latest post has them.
    """

    id: str
    page: str
    incident: str
    status: PostStatus
    title: str
    text: str
    author: str
    at_wall: float
    affected: tuple[str, ...] | UnsetType = UNSET
    impact: Impact | UnsetType = UNSET
    edited_by: str | UnsetType = UNSET
    edited_wall: float | UnsetType = UNSET


def by_incident(posts: Iterable[Post]) -> dict[str, list[Post]]:
    """The posts of each incident in their order, the incident with the latest post last."""
    found: dict[str, list[Post]] = {}
    for post in posts:
        found[post.incident] = [*found.pop(post.incident, ()), post]
    return found
