"""Makes the public document of a status page. This is the only place where internal data becomes public."""

from __future__ import annotations

import hashlib
import math
import re
import unicodedata
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core import matching, schedules
from watchtower.core.alerting import muting
from watchtower.core.model import Level, Matcher, SilenceKind
from watchtower.core.posts import PostStatus, by_incident
from watchtower.core.settings import Settings
from watchtower.core.spans import DAY_S, Span, union
from watchtower.core.status import Snapshot
from watchtower.core.status_pages import StatusPage
from watchtower.core.uptime import Period, Status, Uptime
from watchtower.core.verdicts.quorum import is_current
from watchtower.web.statuspage.document import (
    DAYS,
    PublicComponent,
    PublicDay,
    PublicIncident,
    PublicMaintenance,
    PublicOutage,
    PublicPage,
    PublicStatus,
    PublicUpdate,
    combined,
    worst,
)

NOTICE_S: Final = 7 * DAY_S
"""How long a notice stays at the top of the page."""
ANNOUNCED_S: Final = 14 * DAY_S
"""How early maintenance is shown."""
COVERED_S: Final = DAY_S
"""A post covers the outages until the next one, at most for this long: incidents get forgotten."""
RESOLVED_EARLY_S: Final = 300
"""An outage that outlasts a posted incident by more than this needs its own word that it has ended."""
OUTAGES_MAX: Final = 50
MAINTENANCE_MAX: Final = 10
_STATUSES: Final[dict[str, PublicStatus]] = {
    Status.UP: PublicStatus.OPERATIONAL,
    Status.DEGRADED: PublicStatus.DEGRADED,
    Status.PARTIAL: PublicStatus.PARTIAL,
    Status.DOWN: PublicStatus.OUTAGE,
    Status.MAINTENANCE: PublicStatus.MAINTENANCE,
    Status.UNKNOWN: PublicStatus.NO_DATA,
    Status.NO_DATA: PublicStatus.NO_DATA,
}
"""Also by Level, whose values are among these."""
_HEADLINES: Final = {
    PublicStatus.OUTAGE: "Major outage",
    PublicStatus.PARTIAL: "Partial outage",
    PublicStatus.DEGRADED: "Some systems are degraded",
    PublicStatus.MAINTENANCE: "Maintenance in progress",
    PublicStatus.NO_DATA: "No recent data",
    PublicStatus.OPERATIONAL: "All systems operational",
}


class _Row(Struct, frozen=True):
    id: str
    title: str
    services: tuple[str, ...]


class _History(Struct, frozen=True):
    window: Period
    days: tuple[PublicDay, ...]
    outages: list[PublicOutage]


class _Work(Struct, frozen=True):
    starts_wall: float
    ends_wall: float
    matchers: tuple[Matcher, ...]
    created_wall: float


class Publisher:
    """Publishes one page of one configuration. It keeps what changes rarely: rows, matches and history."""

    def __init__(self, page: StatusPage, settings: Settings) -> None:
        self._page = page
        self._rows = list(_rows(page, settings))
        self._uptime: Uptime | None = None
        self._histories: list[_History] = []
        self._matched: dict[tuple[Matcher, ...], set[str]] = {}

    def document(self, snap: Snapshot) -> PublicPage:
        """The page as of `snap`."""
        page, now_wall = self._page, snap.now.wall
        if snap.uptime is not self._uptime:
            self._uptime, self._histories = snap.uptime, [_history(row, snap.uptime) for row in self._rows]
        works = self._match(snap)
        covered = {
            name for work in works if work.starts_wall <= now_wall for name in self._matched[work.matchers]
        }
        covered.update(one.service for one in muting.in_maintenance_by_cause(snap.state))
        components, ongoing, ended = [], [], list[PublicOutage]()
        for row, history in zip(self._rows, self._histories, strict=True):
            statuses = (_status(snap, name, is_in_maintenance=name in covered) for name in row.services)
            status = worst(one for one in statuses if one is not PublicStatus.NO_DATA)
            window = history.window
            components.append(
                PublicComponent(
                    id=row.id,
                    name=row.title,
                    status=status,
                    uptime=window.ratio,
                    uptime_text=window.percent,
                    days=_with_today(history.days, status),
                )
            )
            opened = (snap.state.open_incident(name) for name in row.services if name not in covered)
            since_wall = min((one.since_wall for one in opened if one), default=math.inf)
            if status.is_failing and since_wall < math.inf:
                ongoing.append(_outage(row, status, since_wall, None))
            # In the history an outage also ends where the data ends. That must not read as a recovery.
            ended += (
                one for one in history.outages if one.ended_at and one.ended_at.timestamp() <= since_wall
            )
        incidents = tuple(_incidents(snap, page.name))
        status, headline = _summary(components, incidents)
        # Only a majority can commit a report, so this time stands still without one.
        reported_wall = max((row.reported_wall for row in snap.state.peers.values()), default=0.0)
        last_wall = (snap.uptime.as_of_wall or now_wall) - 1
        return PublicPage(
            name=page.name,
            title=page.title,
            url=page.url,
            website=page.website,
            accent=page.accent,
            logo=page.logo.file if page.logo else "",
            status=status,
            headline=headline,
            updated_at=_time(min(reported_wall, now_wall)) if reported_wall else None,
            stale_after_s=page.stale_after_s,
            today=datetime.fromtimestamp(last_wall, schedules.zone(snap.uptime.timezone)).date(),
            has_sample_history=snap.uptime.sample_until_wall > 0,
            components=tuple(components),
            incidents=incidents,
            outages=(*_newest_first(ongoing), *_folded(_newest_first(ended)[:OUTAGES_MAX], incidents)),
            maintenance=tuple(self._maintenance(work, now_wall) for work in works[:MAINTENANCE_MAX]),
        )

    def _match(self, snap: Snapshot) -> list[_Work]:
        """The maintenance that covers any service of the page, the earliest first."""
        works, known = _works(snap), self._matched
        names = [name for row in self._rows for name in row.services]
        self._matched = {
            work.matchers: known[work.matchers]
            if work.matchers in known
            else _covered(work, names, snap.settings)
            for work in works
        }
        return [work for work in works if self._matched[work.matchers]]

    def _maintenance(self, work: _Work, now_wall: float) -> PublicMaintenance:
        covered = self._matched[work.matchers]
        return PublicMaintenance(
            components=tuple(row.title for row in self._rows if not covered.isdisjoint(row.services)),
            state="in_progress" if work.starts_wall <= now_wall else "scheduled",
            announced_at=_time(max(work.created_wall, work.starts_wall - ANNOUNCED_S)),
            starts_at=_time(work.starts_wall),
            ends_at=_time(work.ends_wall),
        )


def service_status(snap: Snapshot, name: str) -> PublicStatus:
    """The status that a page would show for one service."""
    active = (work for work in _works(snap) if work.starts_wall <= snap.now.wall)
    is_covered = any(_covered(work, [name], snap.settings) for work in active)
    is_explained = any(one.service == name for one in muting.in_maintenance_by_cause(snap.state))
    return _status(snap, name, is_in_maintenance=is_covered or is_explained)


def _status(snap: Snapshot, name: str, *, is_in_maintenance: bool) -> PublicStatus:
    """An open incident wins over the verdict, so that missing votes do not hide an outage."""
    if not is_current(snap.view, snap.now) or name not in snap.settings.services:
        return PublicStatus.NO_DATA
    if is_in_maintenance:
        return PublicStatus.MAINTENANCE
    known = snap.state.open_incident(name) or snap.view.held_verdicts.get(name)
    return _STATUSES[known.level] if known else PublicStatus.NO_DATA


def _summary(
    components: Sequence[PublicComponent], incidents: Iterable[PublicIncident]
) -> tuple[PublicStatus, str]:
    """The page never claims that all is well while a row has no data, or people report an incident."""
    statuses = {one.status for one in components}
    status = combined(statuses)
    if not status.is_failing and statuses != {PublicStatus.NO_DATA}:
        if any(one.updates[0].status.is_open for one in incidents):
            return PublicStatus.DEGRADED, "We are working on an incident"
        if status is PublicStatus.NO_DATA:
            return PublicStatus.OPERATIONAL, "No known problems"
    return status, _HEADLINES[status]


def _rows(page: StatusPage, settings: Settings) -> Iterator[_Row]:
    by_group: dict[str, list[str]] = {}
    for service in settings.watched:
        by_group.setdefault(service.group, []).append(service.name)
    by_title: dict[str, list[str]] = {}
    for name, title in page.services:
        by_title.setdefault(title, []).append(name)
    for group, title in page.groups:
        by_title.setdefault(title, []).extend(by_group.get(group, ()))
    taken = set()
    for title, names in by_title.items():
        letters = unicodedata.normalize("NFKD", title.casefold()).encode("ascii", "ignore").decode()
        slug = "-".join(re.findall("[a-z0-9]+", letters))[:60]
        if not slug or slug in taken:
            slug = f"{slug or 'service'}-{hashlib.sha256(title.encode()).hexdigest()[:6]}"
        taken.add(slug)
        yield _Row(slug, title, tuple(names))


def _history(row: _Row, uptime: Uptime) -> _History:
    names = row.services[0] if len(row.services) == 1 else row.services
    days = tuple(map(_day, uptime.days(names, DAYS)))
    outages = [
        _outage(row, _STATUSES[one.status], one.from_wall, one.to_wall)
        for one in uptime.merged_outages(names, DAYS * DAY_S, OUTAGES_MAX)
        if not one.is_ongoing
    ]
    return _History(uptime.window(names, DAYS * DAY_S), days, outages)


def _with_today(days: tuple[PublicDay, ...], status: PublicStatus) -> tuple[PublicDay, ...]:
    """The history is some seconds behind, and a failing row must not end in a green day."""
    is_worse = status.is_failing and not days[-1].status.is_failing
    return (*days[:-1], PublicDay(status)) if is_worse else days


@lru_cache(maxsize=8_192)
def _day(period: Period) -> PublicDay:
    # In the order in which they decide the status.
    lasted_s = period.down_s or period.degraded_s or period.partial_s or period.maintenance_s
    return PublicDay(_STATUSES[period.status], lasted_s)


def _outage(row: _Row, status: PublicStatus, from_wall: float, to_wall: float | None) -> PublicOutage:
    return PublicOutage(
        id=f"{row.id}-{int(from_wall)}",
        component=row.title,
        status=status,
        started_at=_time(from_wall),
        ended_at=_time(to_wall) if to_wall else None,
    )


def _newest_first(outages: Iterable[PublicOutage]) -> list[PublicOutage]:
    return sorted(outages, key=lambda outage: outage.started_at, reverse=True)


def _folded(outages: Iterable[PublicOutage], incidents: Sequence[PublicIncident]) -> Iterator[PublicOutage]:
    """The ended `outages`, each with the earliest posted incident that was open during it."""
    periods = sorted((span, one.id) for one in incidents for span in _open_spans(one))
    for outage in outages:
        from_wall, to_wall = outage.started_at.timestamp(), (outage.ended_at or outage.started_at).timestamp()
        covering = (
            incident
            for (start, end), incident in periods
            if from_wall <= end and start <= to_wall <= end + RESOLVED_EARLY_S
        )
        yield replace(outage, incident=next(covering, None))


def _open_spans(incident: PublicIncident) -> list[Span]:
    updates = incident.updates[::-1]
    walls = [int(one.at.timestamp()) for one in updates]
    periods = zip(updates, walls, (*walls[1:], walls[-1] + COVERED_S), strict=True)
    return union((start, min(end, start + COVERED_S)) for one, start, end in periods if one.status.is_open)


def _incidents(snap: Snapshot, page: str) -> Iterator[PublicIncident]:
    incidents = by_incident(post for post in snap.state.posts or () if post.page == page)
    for posts in reversed(incidents.values()):
        last = posts[-1]
        age_s = snap.now.wall - last.at_wall
        is_on_top = last.status.is_open or (last.status is PostStatus.NOTICE and age_s < NOTICE_S)
        if is_on_top or age_s < DAYS * DAY_S:
            updates = (
                PublicUpdate(id=one.id, status=one.status, text=one.text, at=_time(one.at_wall))
                for one in reversed(posts)
            )
            yield PublicIncident(
                id=last.incident, title=last.title, is_current=is_on_top, updates=tuple(updates)
            )


def _works(snap: Snapshot) -> list[_Work]:
    """Maintenance that is in progress or announced, the earliest first. Its reason is internal."""
    now_wall = snap.now.wall
    works = [
        _Work(one.starts_wall, one.ends_wall, one.matchers, one.created_wall)
        for one in snap.state.silences.values()
        if one.kind is SilenceKind.MAINTENANCE
    ]
    works += (
        _Work(*schedules.open_or_next(one, now_wall), one.match, snap.state.config.at_wall)
        for one in snap.settings.maintenance
    )
    shown = (one for one in works if one.ends_wall > now_wall > one.starts_wall - ANNOUNCED_S)
    return sorted(shown, key=lambda work: (work.starts_wall, work.ends_wall))


def _covered(work: _Work, names: Iterable[str], settings: Settings) -> set[str]:
    """The services whose outage the maintenance would mute."""
    services = (settings.services[name] for name in names if name in settings.services)
    return {
        one.name
        for one in services
        if matching.fits(work.matchers, matching.facts(one.name, Level.DOWN, one.severity, settings))
    }


def _time(wall: float) -> datetime:
    return datetime.fromtimestamp(max(0, int(wall)), UTC)
