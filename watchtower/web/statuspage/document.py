"""All that a status page says. Its HTML, feed, badges and export are made from this document alone.

No field holds a service name, target, peer, probe result, reason or author. Every text is from the
page's own settings, from a post, from the public text of maintenance, or is fixed wording.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, date, datetime
from enum import StrEnum
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from watchtower.core.history.uptime import Status
from watchtower.core.records.statuspage import PostStatus
from watchtower.core.records.statuspage_rows import AnnouncementKind

DAYS: Final = 90
# An export reads the document from the network, and these become file names, links and CSS.
_Slug = Annotated[str, Meta(pattern="^[a-z0-9-]{1,80}$")]
_Link = Annotated[str, Meta(pattern="^([Hh][Tt][Tt][Pp][Ss]?://.*)?$")]
_Colour = Annotated[str, Meta(pattern="^#[0-9a-f]{6}$")]
_LogoFile = Annotated[str, Meta(pattern=r"^(logo\.(svg|png|jpg|webp))?$")]


class PublicStatus(StrEnum):
    """A status in the words of customers, the worst first."""

    OUTAGE = "outage"
    PARTIAL = "partial_outage"
    DEGRADED = "degraded"
    MAINTENANCE = "maintenance"
    NO_DATA = "no_data"
    OPERATIONAL = "operational"

    @property
    def text(self) -> str:
        """The status as text, such as `partial outage`."""
        return self.replace("_", " ")

    @property
    def is_failing(self) -> bool:
        """True for an unplanned problem."""
        return self in (PublicStatus.OUTAGE, PublicStatus.PARTIAL, PublicStatus.DEGRADED)


_ORDER: Final = tuple(PublicStatus)
STATUSES: Final[dict[str, PublicStatus]] = {
    Status.UP: PublicStatus.OPERATIONAL,
    Status.DEGRADED: PublicStatus.DEGRADED,
    Status.PARTIAL: PublicStatus.PARTIAL,
    Status.DOWN: PublicStatus.OUTAGE,
    Status.MAINTENANCE: PublicStatus.MAINTENANCE,
    Status.UNKNOWN: PublicStatus.NO_DATA,
    Status.NO_DATA: PublicStatus.NO_DATA,
}
"""A Level also works as a key, because its values are among these."""


def public_time(wall: float) -> datetime:
    """The time, rounded down to whole seconds."""
    return datetime.fromtimestamp(max(0, int(wall)), UTC)


def worst(statuses: Iterable[PublicStatus]) -> PublicStatus:
    """The worst of them; NO_DATA if there is none."""
    return min(statuses, key=_ORDER.index, default=PublicStatus.NO_DATA)


def is_partly_down(statuses: set[PublicStatus]) -> bool:
    """True if some rows have an outage, and others do not."""
    return PublicStatus.OUTAGE in statuses and len(statuses) > 1


class PublicDay(Struct, frozen=True, omit_defaults=True, gc=False):
    """The worst status of a day, and for how long it held unless that is `operational`."""

    status: PublicStatus
    lasted_s: int = 0


class PublicComponent(Struct, frozen=True, kw_only=True):
    """One row. `uptime` is a ratio from 0 to 1 over `days`, the last of which is today.

    `id` is derived from its first `name`. Its badges are also served under `former_ids`, the ids of rows that
    were merged into it. `heading` is empty if it is under none. `uptime_so_far` is like `uptime_text`, but
    does not wait for a day of data.
    """

    id: _Slug
    name: str
    status: PublicStatus
    uptime: Annotated[float, Meta(ge=0, le=1)] | None
    uptime_text: str
    days: tuple[PublicDay, ...]
    former_ids: tuple[_Slug, ...] = ()
    heading: str = ""
    uptime_so_far: str = ""


class PublicUpdate(Struct, frozen=True, kw_only=True):
    """A post. `affected` has the names of components."""

    id: _Slug
    status: PostStatus
    text: str
    at: datetime
    edited_at: datetime | None = None
    affected: tuple[str, ...] = ()


class PublicIncident(Struct, frozen=True, kw_only=True):
    """An incident or notice that people have posted, with its updates, the latest first."""

    id: _Slug
    title: str
    is_current: bool
    updates: Annotated[tuple[PublicUpdate, ...], Meta(min_length=1)]


class PublicOutage(Struct, frozen=True, kw_only=True):
    """A period in which monitoring saw a component fail. `ended_at` is null until it has been seen to work.

    An `outage` is only the time that it was down. A milder period before or after it is another entry, and
    one that ended because an outage began has `worsened`. `incident` is the posted incident that an ended
    period is part of, if any.
    Maintenance, a pause or a gap in the data hides an outage from `last_seen_at` on. If the component works
    after that, this time becomes `ended_at`, and `recovered_at` is later.
    """

    id: _Slug
    component: str
    status: PublicStatus
    started_at: datetime
    ended_at: datetime | None
    incident: _Slug | None = None
    last_seen_at: datetime | None = None
    recovered_at: datetime | None = None
    worsened: bool = False


class PublicMaintenance(Struct, frozen=True, kw_only=True):
    """Planned work. `text` was written for customers."""

    components: tuple[str, ...]
    state: Literal["scheduled", "in_progress"]
    announced_at: datetime
    starts_at: datetime
    ends_at: datetime
    text: str = ""


class PublicPastMaintenance(Struct, frozen=True, kw_only=True):
    """Maintenance that has ended, with the times at which it really began and ended."""

    id: _Slug
    components: tuple[str, ...]
    starts_at: datetime
    ends_at: datetime
    text: str


class PublicAnnouncement(Struct, frozen=True, kw_only=True):
    """An entry of the feed about maintenance, with the times that were planned."""

    id: str
    kind: AnnouncementKind
    components: tuple[str, ...]
    at: datetime
    starts_at: datetime
    ends_at: datetime
    text: str = ""


class PublicPage(Struct, frozen=True, kw_only=True):
    """A status page. `updated_at` is the time of its data, null if there never was any.

    The ids of its feed are made from `feed_base`. `today` and the days of each row are those of `timezone`.
    """

    name: str
    title: str
    url: _Link
    website: _Link
    accent: _Colour
    logo: _LogoFile
    status: PublicStatus
    headline: str
    updated_at: datetime | None
    stale_after_s: float
    today: date
    has_sample_history: bool
    components: tuple[PublicComponent, ...]
    incidents: tuple[PublicIncident, ...]
    outages: tuple[PublicOutage, ...]
    maintenance: tuple[PublicMaintenance, ...]
    announcements: tuple[PublicAnnouncement, ...] = ()
    feed_base: str = ""
    subscribe_url: _Link = ""
    timezone: str = ""
    past_maintenance: tuple[PublicPastMaintenance, ...] = ()

    @property
    def colour(self) -> PublicStatus:
        """The status that the banner is drawn in. It is green only if every row is known to work."""
        if self.is_partly_down:
            return PublicStatus.OUTAGE
        is_well = self.status is PublicStatus.OPERATIONAL
        return worst((self.status, *(one.status for one in self.components))) if is_well else self.status

    @property
    def is_partly_down(self) -> bool:
        """True if only some rows are down. `status` is then `partial_outage`.

        The page itself uses those words only for the status of a row.
        """
        return is_partly_down({one.status for one in self.components})
