"""The maintenance that a status page has had.

It is recorded while it is in progress, and never derived from a schedule afterwards. So a change of the
configuration can neither rewrite nor invent it. An edit affects only the time after it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from watchtower.core.history.spans import DAY_S
from watchtower.core.records.statuspage_rows import AnnouncementKind, HeldMaintenance, PageRecord
from watchtower.core.statuspage.maintenance import Plans, Work
from watchtower.core.statuspage.rows import Row, by_key

KEPT_S: Final = 90 * DAY_S
KEPT_MAX: Final = 100
ROWS_MAX: Final = 10_000
"""The limit of rows that the entries of one page name in total."""


class _Period(NamedTuple):
    """The maintenance of one row. Rows with equal periods share an entry."""

    planned_wall: int
    starts_wall: float
    ends_wall: float
    text: str


def history(
    record: PageRecord, plans: Plans, rows: Sequence[Row], configured_wall: float, now_wall: float
) -> dict[str, HeldMaintenance]:
    """The history of `record`, brought up to date. `configured_wall`: when the configuration last changed."""
    on_page, running = by_key(rows), _running(plans, now_wall)
    periods: list[tuple[_Period, str]] = []
    for _, one in sorted((record.history or {}).items(), key=lambda item: (-item[1].starts_wall, item[0])):
        for key in one.rows:
            period = _Period(one.planned_wall, one.starts_wall, one.ends_wall, one.text)
            place = (one.planned_wall, on_page[key].key if key in on_page else key)
            work = running.get(place)
            # An extension at the last moment may be recorded after the former end.
            if work and one.ends_wall > min(now_wall, max(work.changed_wall, configured_wall)):
                period = period._replace(ends_wall=work.ends_wall, text=work.text)
                del running[place]
            elif one.ends_wall > now_wall:
                period = period._replace(ends_wall=now_wall)
            periods.append((period, key))
    for (planned_wall, key), work in running.items():
        starts_wall = min(max(work.starts_wall, work.changed_wall, configured_wall), now_wall)
        periods.append((_Period(planned_wall, starts_wall, work.ends_wall, work.text), key))
    known = {(period.planned_wall, key) for period, key in periods}
    unseen = _unseen(record, configured_wall, now_wall)
    periods += ((period, key) for period, key in unseen if (period.planned_wall, key) not in known)
    return _latest(_entries(periods), now_wall)


def _running(plans: Plans, now_wall: float) -> dict[tuple[int, str], Work]:
    """The work in progress by its start, which no edit changes, and by row. Of two, the longer one counts."""
    begun = (plan for plan in plans if plan.work.starts_wall <= now_wall < plan.work.ends_wall)
    return {
        (int(work.starts_wall), row.key): work
        for work, rows, _ in sorted(begun, key=lambda plan: (plan.work.ends_wall, plan.work.text))
        for row in rows
    }


def _unseen(record: PageRecord, configured_wall: float, now_wall: float) -> Iterator[tuple[_Period, str]]:
    """What was announced and has passed unchanged. The peers themselves may have been down for that work."""
    for _, one in sorted(record.announcements.items()):
        starts_wall = max(one.starts_wall, one.at_wall)
        if (
            one.kind is AnnouncementKind.PLANNED
            and configured_wall <= starts_wall < one.ends_wall <= now_wall
        ):
            period = _Period(int(one.starts_wall), starts_wall, one.ends_wall, one.text or "")
            yield from ((period, key) for key in one.row_keys)


def _entries(periods: Sequence[tuple[_Period, str]]) -> dict[str, HeldMaintenance]:
    # A change that took several entries of the log may have left a row in two places.
    unique = {(period.planned_wall, period.starts_wall, key): period for period, key in periods}
    grouped: dict[_Period, list[str]] = {}
    for (_, _, key), period in unique.items():
        if period.starts_wall < period.ends_wall:
            grouped.setdefault(period, []).append(key)
    entries = {}
    for period, keys in grouped.items():
        name = f"{period.planned_wall} {period.starts_wall:.3f} {' '.join(sorted(keys))}"
        id_ = hashlib.sha256(name.encode()).hexdigest()[:16]
        entries[id_] = HeldMaintenance(rows=tuple(sorted(keys)), **period._asdict())
    return entries


def _latest(entries: Mapping[str, HeldMaintenance], now_wall: float) -> dict[str, HeldMaintenance]:
    kept, room = {}, ROWS_MAX
    for id_, one in sorted(entries.items(), key=lambda item: (-item[1].ends_wall, item[0]))[:KEPT_MAX]:
        room -= len(one.rows)
        if room >= 0 and now_wall - one.ends_wall < KEPT_S:
            kept[id_] = one
    return kept
