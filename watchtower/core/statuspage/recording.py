"""The stage of `decide` that keeps the record of each status page up to date."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from typing import Final, TypeVar

import msgspec
from msgspec import UNSET

from watchtower.core.alerting.context import Context
from watchtower.core.commands import Command, RecordPage
from watchtower.core.model import State
from watchtower.core.records.statuspage_rows import INDIRECT, HeldMaintenance, PageRecord
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.statuspage.history import history
from watchtower.core.statuspage.maintenance import announcements, plans_of, works_of
from watchtower.core.statuspage.rows import remembered_ids, rows_of

REMOVED_MAX: Final = 10
"""This many removed pages are remembered, and get their ids back if they return."""
_IDS_BYTES_MAX: Final = 12_000
_MAINTENANCE_BYTES_MAX: Final = 45_000
"""This fits an announcement with every row of the longest page. Both limits together fit into an entry."""
_T = TypeVar("_T")


def record_of(state: State, page: StatusPage) -> PageRecord:
    """The record of the page; an empty one if there is none yet."""
    known = (state.page_records or {}).get(page.name)
    return known or PageRecord(feed_base=f"{page.url or page.title}/{page.name}")


def page_records(context: Context) -> Iterator[Command]:
    """The changes to the first outdated record. One page is enough work for a pass that also has to alert."""
    state, settings, now_wall = context.state, context.settings, context.now.wall
    if not settings.status_pages:
        return
    works = works_of(state, settings, now_wall)
    begun = [work.starts_wall <= now_wall for work in works]
    basis = hashlib.sha256(msgspec.json.encode((state.config.hash, works, begun))).hexdigest()[:16]
    if works and (settings.graph.needs or settings.unpaused_needs):
        basis += INDIRECT  # a stored record may lack such rows
    page = next((one for one in settings.status_pages.values() if record_of(state, one).basis != basis), None)
    if page is None:
        return
    record = record_of(state, page)
    rows = rows_of(page, settings, record.row_ids)
    ids, is_complete = _changes(record.row_ids, remembered_ids(rows, record.row_ids), _IDS_BYTES_MAX)
    plans = plans_of(works, rows, settings) if is_complete else ()
    # The history comes first, because it reads the announcements that have expired.
    held: dict[str, HeldMaintenance | None] = {}
    if is_complete:
        after = history(record, plans, rows, state.config.at_wall, now_wall)
        held, is_complete = _changes(record.history or {}, after, _MAINTENANCE_BYTES_MAX)
    wanted = announcements(record, plans, rows, now_wall) if is_complete else record.announcements
    left_bytes = _MAINTENANCE_BYTES_MAX - len(msgspec.json.encode(held))
    news, has_all_news = _changes(record.announcements, wanted, left_bytes)
    removed = sorted(name for name in state.page_records or () if name not in settings.status_pages)
    yield RecordPage(
        epoch=state.lease.epoch,
        gen=state.config.gen,
        page=page.name,
        basis=basis if is_complete and has_all_news else record.basis and "incomplete",
        feed_base=record.feed_base,
        row_ids=ids,
        announcements=news,
        forgotten=tuple(removed[REMOVED_MAX:]),
        history=held or UNSET,
    )


def _changes(
    before: Mapping[str, _T], after: Mapping[str, _T], left_bytes: int
) -> tuple[dict[str, _T | None], bool]:
    """The first differences that fit, with None for a removal, and whether these are all."""
    found: dict[str, _T | None] = {}
    for key in {**after, **before}:
        if before.get(key) != after.get(key):
            left_bytes -= len(msgspec.json.encode((key, after.get(key))))
            if left_bytes < 0:
                return found, False
            found[key] = after.get(key)
    return found, True
