"""Maintenance as customers learn of it: what is planned, and what was announced and no longer is.

Only times and rows are compared, so it does not matter whether a command or the file has changed a plan.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.core.alerting import muting
from watchtower.core.dependencies import causes
from watchtower.core.formatting import listed, utc
from watchtower.core.history.spans import DAY_S
from watchtower.core.model import Level, Matcher, Silence, SilenceKind, State
from watchtower.core.records.statuspage_rows import (
    INDIRECT,
    Announcement,
    AnnouncementKind,
    PageRecord,
    feed_id,
)
from watchtower.core.rules import matching, schedules
from watchtower.core.settings import Settings, Window
from watchtower.core.statuspage.rows import Row, by_key

ANNOUNCED_S: Final = 14 * DAY_S
"""How early maintenance is shown."""
WITHDRAWN_S: Final = 30 * DAY_S
"""How long a feed says that it was withdrawn."""
ENDING_S: Final = 5
"""This close to its end, maintenance counts as ended: the clock of the peer that ended it may be ahead."""
_MINUTE_S: Final = 60
SHOWN_MAX: Final = 10
KEPT_MAX: Final = 50
"""The limit of current announcements, and separately of withdrawals."""


class Work(Struct, frozen=True):
    """One period of maintenance. Its reason is internal, and its `text` is for customers."""

    starts_wall: float
    ends_wall: float
    matchers: tuple[Matcher, ...]
    created_wall: float
    changed_wall: float
    text: str

    @property
    def announced_wall(self) -> float:
        """From when it is shown."""
        return max(self.created_wall, self.starts_wall - ANNOUNCED_S)

    @property
    def is_cancelled(self) -> bool:
        """True if it was ended before its start."""
        return self.ends_wall <= self.starts_wall


class Plan(NamedTuple):
    """A work and the rows that it covers, if any. `direct`: the keys of those that it matches itself."""

    work: Work
    rows: Sequence[Row]
    direct: frozenset[str]


Plans = Sequence[Plan]


def works_of(state: State, settings: Settings, now_wall: float) -> list[Work]:
    """What is in progress or announced, or was cancelled while it was announced; the earliest first."""
    manual = [one for _, one in sorted(state.silences.items()) if one.kind is SilenceKind.MAINTENANCE]
    works = [
        Work(
            one.starts_wall,
            one.ends_wall,
            matching.after_renames(one.matchers, settings),
            one.created_wall,
            one.edited_wall or one.created_wall,
            one.public_text or "",
        )
        for one in manual
    ]
    at_wall = state.config.at_wall
    for window in settings.maintenance:
        work = Work(
            *schedules.open_or_next(window, now_wall), window.match, at_wall, at_wall, window.public_text
        )
        if not any(stands_for(one, window, work.starts_wall, work.ends_wall, settings) for one in manual):
            works.append(work)
    near = (one for one in works if min(now_wall, one.ends_wall) > one.starts_wall - ANNOUNCED_S)
    shown = (one for one in near if max(one.starts_wall, one.ends_wall) > now_wall)
    return sorted(shown, key=lambda work: (work.starts_wall, work.ends_wall))


def stands_for(
    one: Silence, window: Window, starts_wall: float, ends_wall: float, settings: Settings
) -> bool:
    """True if one-time maintenance is this occurrence of a window: extended, or since made recurring."""
    return (
        0 <= one.starts_wall - starts_wall < _MINUTE_S
        and one.ends_wall >= ends_wall
        and matching.with_current_names(one.matchers, settings) == window.match
    )


def plans_of(works: Sequence[Work], rows: Sequence[Row], settings: Settings) -> Plans:
    """The plan of each work. Pausing or renaming a service does not call maintenance off."""
    if not works:
        return ()
    places: dict[str, list[int]] = {}
    for at, row in enumerate(rows):
        for service in filter(None, map(settings.service_called, row.services)):
            places.setdefault(service.name, []).append(at)
    plans = []
    for work, covered in zip(works, _covered(works, list(places), settings), strict=True):
        direct, indirect = ({at for name in names for at in places.get(name, ())} for names in covered)
        keys = frozenset(rows[at].key for at in direct)
        plans.append(Plan(work, [rows[at] for at in sorted(direct | indirect)], keys))
    return plans


def muted_dependents(works: Sequence[Work], state: State, settings: Settings) -> dict[Work, set[str]]:
    """The services that fail because of each work in progress, which `needs:` may not have predicted."""
    by_root: dict[int, list[str]] = {}
    for incident in muting.in_maintenance_by_cause(state) if works else ():
        by_root.setdefault(incident.muted.root if incident.muted else 0, []).append(incident.service)
    index, found = matching.Index(tuple(work.matchers for work in works)), dict[Work, set[str]]()
    for root in filter(None, map(state.incidents.get, by_root)):
        for place in index.fitting(matching.incident_facts(root, settings)):
            found.setdefault(works[place], set()).update(by_root[root.number])
    return found


def _covered(
    works: Sequence[Work], shown: Sequence[str], running: Settings
) -> Iterator[tuple[list[str], list[str]]]:
    """What each work matches among the services `shown` and their dependencies, and what needs that."""
    settings = running.unpaused if running.paused_services else running
    graph, index = settings.graph, matching.Index(tuple(work.matchers for work in works))
    names = dict.fromkeys((*shown, *causes.dependencies_of(settings, *shown)))
    matched: list[list[str]] = [[] for _ in works]
    for name in names:
        facts = matching.facts(name, Level.DOWN, settings.services[name].severity, settings)
        for place in index.fitting(facts):
            matched[place].append(name)
    needed = [[name for name in some if name in graph.dependents] for some in matched]
    for work, direct, lost in zip(works, matched, needed, strict=True):
        dependents = (name for name in causes.dependents_of(settings, *lost) if name in names)
        among = sorted(dependents, key=lambda name: graph.depths[name])
        # Two works at a time can take away all members of an `any_of`, and a paused member is no spare.
        others = zip(works, needed, strict=True) if among else ()
        also_lost = {name for other, some in others if _overlap(work, other) for name in some}
        yield direct, causes.reached_by(graph, lost, also_lost.union(running.paused), among)


def _overlap(one: Work, other: Work) -> bool:
    return max(one.starts_wall, other.starts_wall) < min(one.ends_wall, other.ends_wall)


def announcements(
    record: PageRecord, plans: Plans, rows: Sequence[Row], now_wall: float
) -> dict[str, Announcement]:
    """The announcements of `record`, brought up to date.

    Withdrawals come first, so that none is lost if only the beginning fits into an entry of the log.
    """
    known, on_page, soon_wall = dict(sorted(record.announcements.items())), by_key(rows), now_wall + ENDING_S
    live = [one for one in plans if one.rows and one.work.ends_wall > soon_wall and not one.work.is_cancelled]
    planned = [(one.work, {row.key for row in one.rows}) for one in live]
    withdrawn = {id_: one for id_, one in known.items() if one.kind is not AnnouncementKind.PLANNED}
    current, dropped = {}, {}
    for id_, one in known.items():
        if id_ in withdrawn or one.ends_wall <= soon_wall:
            continue
        keys = dict.fromkeys(on_page[key].key for key in one.row_keys if key in on_page)
        same = {key for work, some in planned if times(work) == times(one) for key in some}
        going_on = {key for work, some in planned if _includes(work, one, now_wall) for key in some}
        if kept := tuple(key for key in keys if key in same):
            current[id_] = replace(one, rows=kept)
        if lost := tuple(key for key in keys if key not in going_on):
            dropped[feed_id(id_, " ".join(lost))] = replace(one, rows=lost, at_wall=now_wall)
    new = _new(record, live, current, now_wall)
    moved = {key for one in new.values() for key in one.rows}
    for id_, one in dropped.items():
        kind = AnnouncementKind.CANCELLED if now_wall < one.starts_wall else AnnouncementKind.ENDED_EARLY
        is_moved = moved.issuperset(one.rows)
        withdrawn.setdefault(id_, replace(one, kind=AnnouncementKind.RESCHEDULED if is_moved else kind))
    withdrawn |= _cancelled_unrecorded(record, plans, [*(withdrawn | current | new).values()])
    latest = sorted(withdrawn.items(), key=lambda item: item[1].at_wall)[-KEPT_MAX:]
    marked = {id_: _with_indirect_marked(_with_text(one, live), live) for id_, one in (current | new).items()}
    return {id_: one for id_, one in latest if now_wall - one.at_wall < WITHDRAWN_S} | marked


def _with_text(one: Announcement, plans: Plans) -> Announcement:
    keys, same = set(one.rows), (plan for plan in plans if plan.work.text and times(plan.work) == times(one))
    texts = (plan.work.text for plan in same if any(row.key in keys for row in plan.rows))
    return replace(one, text=next(texts, UNSET))


def _with_indirect_marked(one: Announcement, plans: Plans) -> Announcement:
    direct = {key for plan in plans if times(plan.work) == times(one) for key in plan.direct}
    return replace(one, rows=tuple(key if key in direct else INDIRECT + key for key in one.rows))


def times(one: Work | Announcement) -> tuple[int, int]:
    """Start and end in whole seconds."""
    return int(one.starts_wall), int(one.ends_wall)


def _includes(work: Work, announced: Announcement, now_wall: float) -> bool:
    """True if what is left of the announced time lies within `work`, as when that was extended."""
    start, end = times(work)
    return start <= max(announced.starts_wall, now_wall) and end >= int(announced.ends_wall)


def _new(
    record: PageRecord, plans: Plans, current: Mapping[str, Announcement], now_wall: float
) -> dict[str, Announcement]:
    """Announcements for the rows and times that have none."""
    new: dict[str, Announcement] = {}
    for work, rows, _ in plans[:SHOWN_MAX]:
        others = (*current.values(), *new.values())
        announced = {key for one in others if times(one) == times(work) for key in one.rows}
        unannounced = [row for row in rows if row.key not in announced]
        if not unannounced or len(others) >= KEPT_MAX:
            continue
        name = planned_name([row.title for row in unannounced], work.starts_wall, work.ends_wall)
        # The first record keeps the ids and dates that the feed had without one. Later ids are unique,
        # because a reader would not show again what is planned, cancelled and planned once more.
        at_wall = now_wall if record.basis else work.announced_wall
        id_ = feed_id(record.feed_base, f"{name}{times(work)}{at_wall}" if record.basis else name)
        while id_ in new or id_ in current:
            id_ = feed_id(id_, name)
        new[id_] = _announcement(AnnouncementKind.PLANNED, work, unannounced, at_wall)
    return new


def _cancelled_unrecorded(
    record: PageRecord, plans: Plans, announced: Sequence[Announcement]
) -> dict[str, Announcement]:
    """Cancellations of maintenance that was never recorded.

    The page shows maintenance before it is recorded, briefly or while no peer alerts.
    """
    found = {}
    for work, rows, _ in (plan for plan in plans if plan.work.is_cancelled):
        keys = {key for one in announced if int(one.starts_wall) == int(work.starts_wall) for key in one.rows}
        if unannounced := [row for row in rows if row.key not in keys]:
            id_ = feed_id(record.feed_base, f"cancelled/{work.starts_wall}/{work.ends_wall}")
            unknown_end = replace(work, ends_wall=work.starts_wall)
            found[id_] = _announcement(AnnouncementKind.CANCELLED, unknown_end, unannounced, work.ends_wall)
    return found


def _announcement(kind: AnnouncementKind, work: Work, rows: Iterable[Row], at_wall: float) -> Announcement:
    keys = tuple(row.key for row in rows)
    return Announcement(
        kind=kind, rows=keys, starts_wall=work.starts_wall, ends_wall=work.ends_wall, at_wall=at_wall
    )


def planned_name(titles: Sequence[str], starts_wall: float, ends_wall: float) -> str:
    """The text from which a feed without a record derives an announcement's id. Readers have stored these."""
    start, end = (utc(max(0, int(wall)), "%Y-%m-%d %H:%M") for wall in (starts_wall, ends_wall))
    return f"Planned maintenance: {listed(titles, 6)}From {start} to {end}."
