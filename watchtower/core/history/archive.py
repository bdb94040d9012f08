"""Resolved incidents, kept beside the ledger for as long as uptime (docs/internals/storage.md).

Merging two copies gives the same result in any order and however often, as with core/history/spans.py. What
one peer drops at a limit, the others drop too: which incidents fit depends on the order in which they came.
"""

from __future__ import annotations

import heapq
import math
from bisect import bisect_right
from collections import Counter, OrderedDict
from collections.abc import Collection, Iterable, Iterator
from operator import attrgetter, itemgetter
from typing import Final, NamedTuple, Self

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.core import indexes
from watchtower.core.changes import changed, written
from watchtower.core.commands import AddNote, ForArchive
from watchtower.core.history.spans import DAY_S, PAGE_SPANS, Cursor
from watchtower.core.model import NOTES_MAX, Incident, Level, MuteReason, Notification, Severity, Stage, State
from watchtower.core.records.prometheus import ALERT_PREFIX, is_posted

INCIDENTS_MAX: Final = 30_000
NOISE_MAX: Final = 20_000
"""Noise has its own limit, so it displaces nothing but noise."""
UNIT_BYTES: Final = 2_048
"""An incident counts once for every started unit of this size, so the limits also bound the memory."""
DAILY_MAX: Final = 50
"""Only this many of the longest incidents count for one service or alert name in a day. The rest is noise."""
TOMBSTONES_MAX: Final = 50_000
"""The latest tombstones are kept. They are not saved, because peers exchange everything after a restart."""
NOTIFICATIONS_AT_EACH_END: Final = 10
PAGE_BYTES: Final = 384 * 1_024
_NUMBER_MAX: Final = 10**15
_WALL_MAX: Final = 2**37


class Record(Struct, frozen=True, omit_defaults=True, tag="record"):
    """A resolved incident with its finished notifications."""

    incident: Incident
    notifications: tuple[Notification, ...] = ()


class Tombstone(Struct, frozen=True, order=True, gc=False, tag="tombstone"):
    """Marks an incident as dropped at a limit. It does not affect a copy with a later end or more notes."""

    number: int
    closed_wall: float
    notes: int


Change = Record | Tombstone


class Summary(Struct, frozen=True, kw_only=True, gc=False):
    """The fields by which an incident is searched."""

    number: int
    service: str
    severity: Severity
    level: Level
    since_wall: float
    closed_wall: float
    why_muted: MuteReason | None
    is_acknowledged: bool
    is_flapping: bool

    @classmethod
    def of(cls, incident: Incident, **more: object) -> Self:
        """The summary of an incident. `more` has the fields of a subclass."""
        return cls(
            number=incident.number,
            service=incident.service,
            severity=incident.severity,
            level=incident.level,
            since_wall=incident.since_wall,
            closed_wall=incident.closed_wall,
            why_muted=incident.muted.why if incident.muted else None,
            is_acknowledged=incident.ack is not None,
            is_flapping=incident.is_flapping,
            **more,
        )


class _Row(Summary, frozen=True, kw_only=True, gc=False):
    """The summary and the encoded record. Decoded records would slow every garbage collection."""

    root: int
    notes: int
    is_minor: bool
    version: int
    encoded: bytes

    @property
    def record(self) -> Record:
        return _decoder.decode(self.encoded)

    @property
    def tombstone(self) -> Tombstone:
        return Tombstone(self.number, self.closed_wall, self.notes)

    @property
    def day(self) -> int:
        return int(self.closed_wall // DAY_S)

    @property
    def units(self) -> int:
        return math.ceil(len(self.encoded) / UNIT_BYTES)


_decoder: Final = msgspec.msgpack.Decoder(Record)


class Selection(Struct, frozen=True, kw_only=True):
    """Incidents of any of these services that were open at some time of a period."""

    services: Collection[str] = ()
    since_wall: float = -math.inf
    until_wall: float = math.inf

    def matches(self, one: Incident | _Row) -> bool:
        """True if the incident is selected. An empty criterion matches everything."""
        return (
            (not self.services or one.service in self.services)
            and one.since_wall <= self.until_wall
            and (one.closed_wall or math.inf) >= self.since_wall
        )


class _Rank(NamedTuple):
    """The order of eviction, highest first. `filled` counts the day's units up to and including this one."""

    lacks_notes: bool
    filled: int
    age: int
    number: int


class Archive:
    """Records by number. `version` counts the changes, `units` is the size."""

    def __init__(self) -> None:
        self.version = 0
        self.units = 0
        self._horizon = 0
        self._rows: dict[int, _Row] = {}
        """The rows in the order of their versions."""
        self._tombstones: OrderedDict[int, tuple[int, Tombstone]] = OrderedDict()
        """The tombstones with their versions, in that order."""
        self._by_day: dict[int, dict[int, _Row]] = {}
        self._by_root: dict[int, dict[int, _Row]] = {}
        self._ranks: dict[int, tuple[list[_Rank], list[_Rank]]] = {}
        """Caches `_ranked` for the days that have not changed since."""

    # Reading

    def numbers(self) -> list[int]:
        """The numbers of all archived incidents."""
        return list(self._rows)

    def get(self, number: int) -> Record | None:
        """The record of an incident, or None if it is not archived."""
        row = self._rows.get(number)
        return row.record if row else None

    def incident(self, state: State, number: int) -> Incident | None:
        """An open or resolved incident: from the ledger while that has it, else from here."""
        record = None if number in state.incidents else self.get(number)
        return record.incident if record else state.incidents.get(number)

    def closed_wall(self, number: int) -> float:
        """When the incident was closed, or 0.0 if it is not archived."""
        row = self._rows.get(number)
        return row.closed_wall if row else 0.0

    def select(self, selection: Selection) -> list[int]:
        """The numbers of the matching incidents."""
        return [row.number for row in self._rows.values() if selection.matches(row)]

    def grouped_under(self, root: int) -> list[int]:
        """The numbers of the incidents that were grouped under `root` when they ended."""
        return list(self._by_root.get(root, ()))

    def summaries(self) -> Iterable[Summary]:
        """The summary of each archived incident."""
        return self._rows.values()

    def page(self, cursor: Cursor) -> tuple[list[Change], Cursor]:
        """About PAGE_BYTES of the changes that the reader may be missing, and its next cursor."""
        seen = cursor.after[-1] if cursor.after else cursor.since
        changes, size_bytes = list[Change](), 0
        for version, change in self._changes_after(seen) if seen < self.version else ():
            changes.append(change)
            size_bytes += len(msgspec.json.encode(change))
            if size_bytes >= PAGE_BYTES or len(changes) >= PAGE_SPANS:
                return changes, Cursor(cursor.since, after=(0, "", version))
        return changes, Cursor(self.version)

    def _changes_after(self, version: int) -> Iterable[tuple[int, Change]]:
        rows, tombstones = list(self._rows.values()), list(self._tombstones.values())
        del rows[: bisect_right(rows, version, key=attrgetter("version"))]
        del tombstones[: bisect_right(tombstones, version, key=itemgetter(0))]
        return heapq.merge(((row.version, row.record) for row in rows), tombstones, key=itemgetter(0))

    # Writing

    def take(self, items: ForArchive) -> None:
        """Add what a log entry has passed to the archive.

        A note on an unknown incident is skipped, as it arrives later with that incident.
        """
        for item in items:
            if isinstance(item, AddNote):
                if known := self.get(item.incident):
                    self.merge([Record(replace(known.incident, notes=(item.note,)))])
                continue
            row = self._rows.get(item.number)
            # A whole storm may leave the ledger in one entry, long after it was recorded here.
            if row is None or item.notes or row.closed_wall != item.closed_wall:
                self.merge([Record(item)])

    def merge(self, changes: Iterable[Change]) -> None:
        """Merge changes from the ledger, another peer or a file. The version stays if nothing is new."""
        for change in changes:
            if isinstance(change, Tombstone):
                self._drop(change)
            else:
                self._add(change)

    def trim(self, horizon: int, limits: tuple[int, int] = (INCIDENTS_MAX, NOISE_MAX)) -> None:
        """Drop what had ended by `horizon`, and what is beyond the limits, from the fullest days."""
        if horizon > self._horizon:
            self._horizon = horizon
            for row in [row for row in self._rows.values() if row.closed_wall <= horizon]:
                self._remove(row)
        if self.units <= min(limits):
            return
        self._ranks = {day: self._ranks.get(day) or _ranked(day, rows) for day, rows in self._by_day.items()}
        for limit, days in zip(limits, zip(*self._ranks.values(), strict=True), strict=True):
            excess = sum(ranks[-1].filled for ranks in days if ranks) - limit
            highest_first = heapq.merge(*(reversed(ranks) for ranks in days), reverse=True)
            while excess > 0:
                row = self._rows[next(highest_first).number]
                excess -= row.units
                self._drop(row.tombstone)

    def _add(self, record: Record) -> None:
        number, closed_wall = record.incident.number, record.incident.closed_wall
        if not (self._horizon < closed_wall < _WALL_MAX and 0 < number < _NUMBER_MAX):
            return
        if row := self._rows.get(number):
            if (known := row.record) != record and (both := _merged(known, record)) != known:
                self._remove(row)
                self._put(both)
            return
        self._put(_merged(record))
        if number in self._tombstones:  # the sender missed the tombstone, so publish it again
            self._drop(self._tombstones[number][1])

    def _drop(self, tombstone: Tombstone) -> None:
        """Apply a tombstone.

        Only a peer that had the incident passes it on, so it cannot circulate forever.
        """
        row = self._rows.get(tombstone.number)
        if row is not None and row.tombstone <= tombstone:
            self._remove(row)
            self._tombstones[row.number] = (self.version, tombstone)
            self._tombstones.move_to_end(row.number)
            if len(self._tombstones) > TOMBSTONES_MAX:
                self._tombstones.popitem(last=False)

    def _put(self, record: Record) -> None:
        incident, muted = record.incident, record.incident.muted
        self.version += 1
        self._rows[incident.number] = row = _Row.of(
            incident,
            root=muted.root if muted else 0,
            notes=len(incident.notes or ()),
            is_minor=incident.severity is Severity.INFO or bool(muted and muted.why is MuteReason.UNROUTED),
            version=self.version,
            encoded=bytes(memoryview(msgspec.msgpack.encode(record))),  # without the encoder's spare room
        )
        self.units += row.units
        self._by_day.setdefault(row.day, {})[row.number] = row
        self._by_root.setdefault(row.root, {})[row.number] = row
        self._ranks.pop(row.day, None)

    def _remove(self, row: _Row) -> None:
        self.version += 1
        self.units -= row.units
        del self._rows[row.number]
        for index, key in ((self._by_day, row.day), (self._by_root, row.root)):
            del index[key][row.number]
            if not index[key]:
                del index[key]
        self._ranks.pop(row.day, None)


def changed_records(before: State, after: State, archive: Archive) -> Iterator[Record]:
    """The records to archive after a change of state.

    `archive` must already have taken the `for_archive` items of the entries in between.
    """
    ended = [
        number
        for number in changed(before.incidents, after.incidents)
        if (
            not after.incidents[number].is_open
            if number in after.incidents
            else before.incidents[number].is_open
        )
    ]
    found: dict[int, list[Notification]] = {number: [] for number in ended}
    for item in indexes.of_incidents(before, found):
        found[item.incident].append(item)
    for key in written(before.notifications, after.notifications):
        item = after.notifications[key]
        if item.stage.finished:
            found.setdefault(item.incident, []).append(item)
    for number, items in found.items():
        incident = archive.incident(after, number)
        if incident is not None and not incident.is_open:
            finished = (one for one in items if one.stage.finished)
            yield Record(
                incident, tuple(replace(one, notice=replace(one.notice, evidence=())) for one in finished)
            )


def _merged(*records: Record) -> Record:
    """Merge records with the same number.

    After a restore these may be two incidents, or one incident with two ends. The later one wins.
    """
    latest = max((one.incident for one in records), key=attrgetter("opened_wall", "closed_wall"))
    same = [one for one in records if one.incident.opened_wall == latest.opened_wall]
    notes = sorted(
        dict.fromkeys(note for one in same for note in one.incident.notes or ()),
        key=attrgetter("at_wall", "by", "text"),
    )
    by_id: dict[str, Notification] = {}
    for item in (item for one in same for item in one.notifications):
        known = by_id.setdefault(item.id, item)
        if known != item:
            by_id[item.id] = max(known, item, key=_progress)
    items = sorted(by_id.values(), key=attrgetter("order", "id"))
    del items[NOTIFICATIONS_AT_EACH_END:-NOTIFICATIONS_AT_EACH_END]
    return Record(replace(latest, notes=tuple(notes[:NOTES_MAX]) or UNSET), tuple(items))


def _progress(item: Notification) -> tuple[bool, bool, float, bytes]:
    """A sort key that is larger for the later copy. The bytes break ties in the same way on all peers."""
    is_delivered, is_final = item.stage is Stage.DELIVERED, item.stage is not Stage.DIGESTED
    return is_delivered, is_final, item.settled_wall, msgspec.json.encode(item)


def _ranked(day: int, rows: dict[int, _Row]) -> tuple[list[_Rank], list[_Rank]]:
    """A day's incidents and its noise: those with notes, then the longest of each source in turn."""
    counts: Counter[tuple[str, bool]] = Counter()
    turns: list[tuple[int, _Row]] = []
    for row in sorted(rows.values(), key=lambda row: (row.since_wall - row.closed_wall, row.number)):
        source = (_source(row), row.is_minor)
        counts[source] += not row.notes
        turns.append((0 if row.notes else counts[source], row))
    incidents: list[_Rank] = []
    noise: list[_Rank] = []
    for turn, row in sorted(turns, key=lambda pair: (pair[0], _is_alert(pair[1]), pair[1].severity.rank)):
        ranks = noise if turn > (0 if row.is_minor else DAILY_MAX) else incidents
        ranks.append(_Rank(not row.notes, (ranks[-1].filled if ranks else 0) + row.units, -day, row.number))
    return incidents, noise


def _is_alert(row: _Row) -> bool:
    """True for a Prometheus alert. Services rank first, because there can be any number of alert names."""
    return is_posted(row.service)


def _source(row: _Row) -> str:
    """The service, or the alert's name regardless of its other labels."""
    return row.service[: row.service.find("/", len(ALERT_PREFIX))] if _is_alert(row) else row.service
