"""Makes the public document of a status page. This is the only place where internal data becomes public."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from functools import lru_cache
from itertools import islice
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import muting
from watchtower.core.alerting.incidents import Ending, ending_of
from watchtower.core.history.archive import Selection
from watchtower.core.history.spans import DAY_S, Span, union
from watchtower.core.history.uptime import BRIDGED_S, MergedOutage, Period, Uptime
from watchtower.core.model import Incident, Level, Matcher
from watchtower.core.records.statuspage import PostStatus, by_incident
from watchtower.core.records.statuspage_rows import AnnouncementKind, PageRecord
from watchtower.core.rules import internal_warnings, matching, schedules
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.status import Snapshot
from watchtower.core.statuspage import maintenance
from watchtower.core.statuspage.recording import record_of
from watchtower.core.statuspage.rows import Row, affected_rows, by_key, rows_of
from watchtower.core.verdicts.quorum import is_current
from watchtower.web.api.statuspage import latest_posts
from watchtower.web.statuspage.document import (
    DAYS,
    STATUSES,
    PublicAnnouncement,
    PublicComponent,
    PublicDay,
    PublicIncident,
    PublicMaintenance,
    PublicOutage,
    PublicPage,
    PublicPastMaintenance,
    PublicStatus,
    PublicUpdate,
    is_partly_down,
    public_time,
    worst,
)
from watchtower.web.statuspage.outages import Recorded, outages_of

NOTICE_S: Final = 7 * DAY_S
"""How long a notice stays at the top of the page."""
COVERED_S: Final = DAY_S
"""A post covers outages until the next post, but at most this long, as people forget to resolve."""
RESOLVED_EARLY_S: Final = 300
"""An outage that outlasts a posted incident by more than this gets its own entry when it ends."""
UNRECOVERED_S: Final = DAY_S
"""How long a service that was paused while failing affects its row and the banner. It may be retired."""
OUTAGES_MAX: Final = 50
_HEADLINES: Final = {
    PublicStatus.OUTAGE: "Major outage",
    PublicStatus.PARTIAL: "Some systems have a partial outage",
    PublicStatus.DEGRADED: "Some systems are degraded",
    PublicStatus.MAINTENANCE: "Maintenance in progress",
    PublicStatus.NO_DATA: "No recent data",
    PublicStatus.OPERATIONAL: "All systems operational",
}


class _RowHistory(Struct, frozen=True):
    window: Period
    days: tuple[PublicDay, ...]
    outages: tuple[MergedOutage, ...]


class Publisher:
    """Publishes one page of one configuration. It keeps what changes rarely: rows, matches and history."""

    def __init__(self, page: StatusPage) -> None:
        self._page = page
        self._row_ids: dict[str, str] | None = None
        self._rows: list[Row] = []
        self._by_key: dict[str, Row] = {}
        self._uptime: Uptime | None = None
        self._histories: list[_RowHistory] = []
        self._archived: dict[int, Incident] = {}
        self._works: list[maintenance.Work] | None = None
        self._plans: maintenance.Plans = ()
        self._rules: tuple[tuple[Matcher, ...], ...] = ()
        self._muted: set[str] = set()

    def document(self, snap: Snapshot) -> PublicPage:
        """The page as of `snap`."""
        page, now_wall = self._page, snap.now.wall
        record = record_of(snap.state, page)
        self._refresh(snap, record)
        covered = self._muted | {one.service for one in muting.in_maintenance_by_cause(snap.state)}
        by_service: dict[str, list[Incident]] = {}
        for incident in (self._archived | snap.state.incidents).values():
            by_service.setdefault(incident.service, []).append(incident)
        components, outages = [], list[PublicOutage]()
        marks, is_unrecovered = self._marks(snap), False
        for row, history in zip(self._rows, self._histories, strict=True):
            statuses = (_status(snap, name, is_in_maintenance=name in covered) for name in row.services)
            status = worst(one for one in statuses if one is not PublicStatus.NO_DATA)
            names = (one for name in row.services for one in snap.settings.names_of(name))
            known = [one for name in names for one in by_service.get(name, ())]
            if _is_paused_while_failing(snap, history, known):
                status, is_unrecovered = worst((status, PublicStatus.NO_DATA)), True
            shown, window = worst((status, marks.get(row.id, status))), history.window
            components.append(
                PublicComponent(
                    id=row.id,
                    former_ids=row.former_ids,
                    name=row.title,
                    heading=row.heading,
                    status=shown,
                    uptime=window.ratio,
                    uptime_text=window.percent,
                    uptime_so_far=window.percent_so_far,
                    days=_with_today(history.days, shown),
                )
            )
            opened = (one.service for one in known if one.is_open)
            unpublished = {name for name in opened if name in covered or is_internal(snap, name)}
            recorded = Recorded(history.outages, known, snap.uptime.internal_until_wall)
            outages += outages_of(row, status, recorded, unpublished)
        ongoing = (one for one in outages if not one.ended_at)
        ended = (one for one in outages if one.ended_at)
        incidents = tuple(_incidents(snap, page.name, self._by_key))
        status, headline = _summary(components, incidents, is_unrecovered=is_unrecovered)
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
            updated_at=public_time(min(reported_wall, now_wall)) if reported_wall else None,
            stale_after_s=page.stale_after_s,
            today=datetime.fromtimestamp(last_wall, schedules.zone(snap.uptime.timezone)).date(),
            timezone=snap.uptime.timezone,
            has_sample_history=snap.uptime.sample_until_wall > 0,
            components=tuple(components),
            incidents=incidents,
            outages=(*_newest_first(ongoing), *_folded(_latest(ended), incidents)),
            maintenance=tuple(islice(self._maintenance(record, snap), maintenance.SHOWN_MAX)),
            past_maintenance=tuple(self._past_maintenance(record, now_wall)),
            announcements=tuple(self._announcements(record, now_wall)),
            feed_base=record.feed_base,
            subscribe_url=page.subscribe_url,
        )

    def _marks(self, snap: Snapshot) -> dict[str, PublicStatus]:
        """Each row's status according to open posts. An isolated peer cannot know which are still open."""
        marks: dict[str, PublicStatus] = {}
        for post in latest_posts(snap, self._page.name) if is_current(snap.view, snap.now) else ():
            if post.status.is_open and post.impact:
                status = PublicStatus(post.impact)
                for row in affected_rows(post, self._by_key):
                    marks[row.id] = worst((status, marks.get(row.id, status)))
        return marks

    def _refresh(self, snap: Snapshot, record: PageRecord) -> None:
        state, settings = snap.state, snap.settings
        if record.row_ids != self._row_ids:
            self._row_ids, self._rows = record.row_ids, rows_of(self._page, settings, record.row_ids)
            self._by_key, self._works = by_key(self._rows), None
        if snap.uptime is not self._uptime:
            public = snap.uptime.for_customers()
            self._uptime, self._histories = snap.uptime, [_history(row, public, snap) for row in self._rows]
            self._archived = _archived(self._rows, self._histories, snap)
        if (works := maintenance.works_of(state, settings, snap.now.wall)) != self._works:
            self._works, self._plans = works, maintenance.plans_of(works, self._rows, settings)
        if (rules := muting.maintenance_rules(state, settings, snap.now.wall)) != self._rules:
            self._rules, self._muted = rules, set(muting.muted_if_down(rules, settings))

    def _maintenance(self, record: PageRecord, snap: Snapshot) -> Iterator[PublicMaintenance]:
        """A row that fails unexpectedly is named too. It is not recorded, or its recovery would be news."""
        now_wall, plans = snap.now.wall, [one for one in self._plans if not one.work.is_cancelled]
        begun = [one.work for one in plans if one.work.starts_wall <= now_wall]
        muted = maintenance.muted_dependents(begun, snap.state, snap.settings)
        planned = [one for one in record.announcements.values() if one.kind is AnnouncementKind.PLANNED]
        for work, expected, _ in plans:
            rows = expected
            if work in muted:
                keys = {row.key for row in expected}
                rows = [row for row in self._rows if row.key in keys or muted[work] & set(row.services)]
            if not rows:
                continue
            told = (one.at_wall for one in planned if maintenance.times(one) == maintenance.times(work))
            yield PublicMaintenance(
                components=tuple(row.title for row in rows),
                state="in_progress" if work.starts_wall <= now_wall else "scheduled",
                announced_at=public_time(min(told, default=work.announced_wall)),
                starts_at=public_time(work.starts_wall),
                ends_at=public_time(work.ends_wall),
                text=work.text,
            )

    def _past_maintenance(self, record: PageRecord, now_wall: float) -> Iterator[PublicPastMaintenance]:
        """The latest first. Rows that have left the page are not named."""
        places = {row.id: at for at, row in enumerate(self._rows)} if record.history else {}
        for id_, one in sorted(
            (record.history or {}).items(), key=lambda item: (-item[1].ends_wall, item[0])
        ):
            shown = sorted({places[self._by_key[key].id] for key in one.rows if key in self._by_key})
            if shown and 0 <= now_wall - one.ends_wall < DAYS * DAY_S:
                yield PublicPastMaintenance(
                    id=id_,
                    components=tuple(self._rows[at].title for at in shown),
                    starts_at=public_time(one.starts_wall),
                    ends_at=public_time(one.ends_wall),
                    text=one.text,
                )

    def _announcements(self, record: PageRecord, now_wall: float) -> Iterator[PublicAnnouncement]:
        """The announcements. If a record exists, only recorded ones appear, so each can be withdrawn."""
        known = record.announcements
        if not record.basis:
            known = maintenance.announcements(record, self._plans, self._rows, now_wall)
        for id_, one in sorted(known.items(), key=lambda item: (item[1].starts_wall, item[0])):
            titles = dict.fromkeys(self._by_key[key].title for key in one.row_keys if key in self._by_key)
            is_planned = one.kind is AnnouncementKind.PLANNED
            if titles and now_wall < (one.ends_wall if is_planned else one.at_wall + maintenance.WITHDRAWN_S):
                yield PublicAnnouncement(
                    id=id_,
                    kind=one.kind,
                    components=tuple(titles),
                    at=public_time(one.at_wall),
                    starts_at=public_time(one.starts_wall),
                    ends_at=public_time(one.ends_wall),
                    text=(one.text or "") if is_planned else "",
                )


def service_status(snap: Snapshot, name: str) -> PublicStatus:
    """The status that a page would show for one service."""
    service = snap.settings.services.get(name)
    if service is None:
        return PublicStatus.NO_DATA
    rules = muting.maintenance_rules(snap.state, snap.settings, snap.now.wall)
    facts = matching.facts(name, Level.DOWN, service.severity, snap.settings)
    is_covered = any(matching.fits(rule, facts) for rule in rules)
    is_explained = any(one.service == name for one in muting.in_maintenance_by_cause(snap.state))
    return _status(snap, name, is_in_maintenance=is_covered or is_explained)


def _status(snap: Snapshot, name: str, *, is_in_maintenance: bool) -> PublicStatus:
    """A service's public status. An open incident takes priority, so missing votes hide no outage."""
    if not is_current(snap.view, snap.now) or name not in snap.settings.services:
        return PublicStatus.NO_DATA
    if is_in_maintenance:
        return PublicStatus.MAINTENANCE
    known = snap.state.open_incident(name) or snap.view.held_verdicts.get(name)
    if known and is_internal(snap, name):
        return PublicStatus.OPERATIONAL
    return STATUSES[known.level] if known else PublicStatus.NO_DATA


def is_internal(snap: Snapshot, name: str) -> bool:
    """True if the service has a warning, and customers cannot notice that."""
    incident, held = snap.state.open_incident(name), snap.view.held_verdicts.get(name)
    if incident is not None and incident.level is Level.DOWN:
        return False
    if held is not None and held.level in (Level.DEGRADED, Level.PARTIAL):
        return held.is_internal
    # The incident lags behind a recovery and an outage, and outlasts a restart.
    service = snap.settings.service_called(name)
    return bool(incident and service and internal_warnings.is_by_incident(service, incident))


def _is_paused_while_failing(snap: Snapshot, history: _RowHistory, incidents: Iterable[Incident]) -> bool:
    """True if a paused service of the row was failing until lately. The history is some seconds behind."""
    paused, now_wall = snap.settings.paused_services, snap.now.wall
    recent = (one for one in incidents if one.is_open or now_wall - one.closed_wall < BRIDGED_S)
    outages = (one for one in history.outages if now_wall - one.to_wall < UNRECOVERED_S)
    unresolved = (one for one in recent if one.service in paused and ending_of(one) is not Ending.RESOLVED)
    return any(name in paused for one in outages for name in one.unrecovered) or any(
        not internal_warnings.is_by_incident(paused[one.service], one) for one in unresolved
    )


def _summary(
    components: Sequence[PublicComponent], incidents: Iterable[PublicIncident], *, is_unrecovered: bool
) -> tuple[PublicStatus, str]:
    """The overall status and headline. A row without data or an open post rules out "all operational"."""
    statuses = {one.status for one in components}
    if is_partly_down(statuses):
        return PublicStatus.PARTIAL, "Some systems are down"
    status = worst(statuses)
    if not status.is_failing and statuses != {PublicStatus.NO_DATA}:
        if any(one.updates[0].status.is_open for one in incidents):
            return PublicStatus.DEGRADED, "We are working on an incident"
        if status is PublicStatus.NO_DATA and is_unrecovered:
            return status, "Recovery not confirmed"
        if status is PublicStatus.NO_DATA:
            return PublicStatus.OPERATIONAL, "No known problems"
    return status, _HEADLINES[status]


def _history(row: Row, uptime: Uptime, snap: Snapshot) -> _RowHistory:
    services = filter(None, map(snap.settings.service_called, row.services))
    names = row.services[0] if len(row.services) == 1 else row.services
    days = tuple(map(_day, uptime.days(names, DAYS)))
    outages = uptime.merged_outages(services, DAYS * DAY_S, OUTAGES_MAX)
    return _RowHistory(uptime.window(names, DAYS * DAY_S), days, outages)


def _archived(rows: Sequence[Row], histories: Sequence[_RowHistory], snap: Snapshot) -> dict[int, Incident]:
    """The resolved incidents of outages that have not ended. They make feed ids, which outlast the ledger."""
    numbers = []
    for is_ongoing in (True, False):  # separately, because one that a pause has left may be months old
        left = [
            (row, one)
            for row, history in zip(rows, histories, strict=True)
            for one in history.outages
            if one.unrecovered and one.is_ongoing is is_ongoing
        ]
        if left:
            names = {name for row, _ in left for one in row.services for name in snap.settings.names_of(one)}
            since_wall, until_wall = (
                min(one.from_wall for _, one in left),
                max(one.to_wall for _, one in left),
            )
            numbers += snap.archive.select(
                Selection(services=names, since_wall=since_wall, until_wall=until_wall)
            )
    return {number: found for number in numbers if (found := snap.archive.incident(snap.state, number))}


def _with_today(days: tuple[PublicDay, ...], status: PublicStatus) -> tuple[PublicDay, ...]:
    """The history is some seconds behind, and a failing row must not end in a green day."""
    is_worse = status.is_failing and not days[-1].status.is_failing
    return (*days[:-1], PublicDay(status)) if is_worse else days


@lru_cache(maxsize=8_192)
def _day(period: Period) -> PublicDay:
    # These are in the order in which they decide the status.
    lasted_s = period.down_s or period.degraded_s or period.partial_s or period.maintenance_s
    return PublicDay(STATUSES[period.status], lasted_s)


def _newest_first(outages: Iterable[PublicOutage]) -> list[PublicOutage]:
    return sorted(outages, key=lambda outage: outage.started_at, reverse=True)


def _latest(outages: Iterable[PublicOutage]) -> list[PublicOutage]:
    """The latest outages, and as many milder periods. With one limit, warnings would displace outages."""
    ordered = _newest_first(outages)
    down = [one for one in ordered if one.status is PublicStatus.OUTAGE]
    milder = [one for one in ordered if one.status is not PublicStatus.OUTAGE]
    return _newest_first((*down[:OUTAGES_MAX], *milder[:OUTAGES_MAX]))


def _folded(outages: Iterable[PublicOutage], incidents: Sequence[PublicIncident]) -> Iterator[PublicOutage]:
    """The ended `outages`, each with the earliest posted incident that was open during it."""
    periods = sorted((span, one.id) for one in incidents for span in _open_spans(one))
    for outage in outages:
        from_wall, to_wall = (
            outage.started_at.timestamp(),
            (outage.recovered_at or outage.started_at).timestamp(),
        )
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


def _incidents(snap: Snapshot, page: str, rows: Mapping[str, Row]) -> Iterator[PublicIncident]:
    incidents = by_incident(post for post in snap.state.posts or () if post.page == page)
    for posts in reversed(incidents.values()):
        last = posts[-1]
        age_s = snap.now.wall - last.at_wall
        is_on_top = last.status.is_open or (last.status is PostStatus.NOTICE and age_s < NOTICE_S)
        if is_on_top or age_s < DAYS * DAY_S:
            updates = (
                PublicUpdate(
                    id=one.id,
                    status=one.status,
                    text=one.text,
                    at=public_time(one.at_wall),
                    edited_at=public_time(one.edited_wall) if one.edited_wall else None,
                    affected=tuple(row.title for row in affected_rows(one, rows)),
                )
                for one in reversed(posts)
            )
            yield PublicIncident(
                id=last.incident, title=last.title, is_current=is_on_top, updates=tuple(updates)
            )
