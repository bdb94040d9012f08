"""The history's SQLite file: schema, writes, rollups, retention and queries.

`HistoryFile` belongs to the writer thread; queries use read-only connections that never block it. Any call
may raise sqlite3.Error, which rolls back its transaction.
"""

from __future__ import annotations

import logging
import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote

from msgspec import Struct
from msgspec.structs import astuple

from watchtower.core.status import ResultChange, Sample, SamplePage
from watchtower.history.rollups import (
    BUCKET_S,
    TICKS_MAX,
    TICKS_PER_S,
    Bucket,
    Chunk,
    Rollup,
    decode,
    encode,
    ticks,
    unpack,
)

log = logging.getLogger(__name__)

FORMAT: Final = 1
PAGE_BYTES: Final = 8192
BYTES_MAX: Final = 4 * 2**30
"""Near this size the oldest samples are deleted, regardless of retention."""
HOUR_S: Final = 3600
DAY_S: Final = 86_400
R5M_KEPT_S: Final = 7 * DAY_S
R1H_KEPT_S: Final = 90 * DAY_S
R1D_KEPT_S: Final = 731 * DAY_S
TRANSITIONS_KEPT_S: Final = 90 * DAY_S
TRANSITIONS_MAX: Final = 1_000_000
SETTLED_S: Final = 60
"""An hour or day is rolled up this long after its end. Later data is added to each table separately."""
SLICE: Final = 250
"""Services per rollup transaction, to bound how long the event loop can be delayed."""
DELETED_MAX: Final = 4_000
"""Rows deleted per table and sweep, so that a clock jump does not empty a table at once."""

_ROLLUP_COLUMNS: Final = """
    start INTEGER NOT NULL, service INTEGER NOT NULL, n INTEGER NOT NULL, ok INTEGER NOT NULL,
    unknown INTEGER NOT NULL, up_ms INTEGER NOT NULL, down_ms INTEGER NOT NULL, sum_us INTEGER NOT NULL,
    max_us INTEGER NOT NULL, histogram BLOB NOT NULL, PRIMARY KEY (start, service)
"""
_SCHEMA: Final = f"""
    CREATE TABLE service (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, opinion TEXT NOT NULL);
    CREATE TABLE chunk (
        id INTEGER PRIMARY KEY, service INTEGER NOT NULL, start INTEGER NOT NULL, data BLOB NOT NULL
    );
    CREATE INDEX chunk_by_service ON chunk (service, start);
    CREATE TABLE r5m ({_ROLLUP_COLUMNS}) WITHOUT ROWID;
    CREATE TABLE r1h ({_ROLLUP_COLUMNS}) WITHOUT ROWID;
    CREATE TABLE r1d ({_ROLLUP_COLUMNS}) WITHOUT ROWID;
    CREATE TABLE transition (
        id INTEGER PRIMARY KEY, service INTEGER NOT NULL, at INTEGER NOT NULL, before TEXT NOT NULL,
        after TEXT NOT NULL, kind TEXT NOT NULL, text TEXT NOT NULL
    );
    CREATE INDEX transition_by_service ON transition (service, at);
    CREATE TABLE progress (level TEXT PRIMARY KEY, start INTEGER NOT NULL, service INTEGER NOT NULL);
"""

COLUMNS: Final = "n, ok, unknown, up_ms, down_ms, sum_us, max_us, histogram"
"""The fields of Rollup, in order."""

FINE_WINDOW_S: Final = 2 * DAY_S
"""Windows up to this length start on a five-minute boundary, longer ones on the hour."""
NEVER: Final = 2**62
_DAMAGE: Final = (11, 26)
"""SQLITE_CORRUPT and SQLITE_NOTADB."""


class Level(NamedTuple):
    """A rollup table, its source table, and the time that a row of each covers."""

    table: str
    source: str
    source_s: int
    span_s: int


HOURS: Final = Level("r1h", "r5m", BUCKET_S, HOUR_S)
DAYS: Final = Level("r1d", "r1h", HOUR_S, DAY_S)


class Unusable(Exception):  # noqa: N818 - a fact about the file, handled where it is opened
    """The file is damaged or was written by another version of watchtower."""


class Known(NamedTuple):
    """A service's id in the file, and the opinion of its latest probe."""

    number: int
    name: str
    opinion: str


class Work(Struct):
    """What is written in one transaction."""

    known: list[Known] = []
    chunks: list[Chunk] = []
    buckets: list[Bucket] = []
    transitions: list[tuple[int, ResultChange]] = []

    def __bool__(self) -> bool:
        return bool(self.known or self.chunks or self.buckets or self.transitions)


def open_for_writing(path: Path, schema: str, version: int, bytes_max: int = BYTES_MAX) -> sqlite3.Connection:
    """Open or create a private file of format `version`. Raises sqlite3.Error, OSError or Unusable."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with ExitStack() as on_error:
        db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        on_error.callback(db.close)
        for setting in (f"page_size = {PAGE_BYTES}", "journal_mode = WAL", "synchronous = NORMAL"):
            db.execute(f"PRAGMA {setting}")
        db.execute("PRAGMA journal_size_limit = 16777216")
        db.execute("PRAGMA busy_timeout = 2000")
        db.execute(f"PRAGMA max_page_count = {bytes_max // PAGE_BYTES}")
        (found,) = db.execute("PRAGMA user_version").fetchone()
        if found == 0:
            db.executescript(f"BEGIN; {schema} PRAGMA user_version = {version}; COMMIT;")
        elif found != version:
            raise Unusable(f"its format is {found}, this version writes {version}")
        path.chmod(0o600)
        on_error.pop_all()
    return db


@contextmanager
def transaction(db: sqlite3.Connection) -> Iterator[None]:
    """Commit the block, or roll it back."""
    db.execute("BEGIN IMMEDIATE")
    try:
        yield
        db.execute("COMMIT")
    except BaseException:  # never leave the transaction open
        if db.in_transaction:
            db.execute("ROLLBACK")
        raise


def describe(path: Path, error: Exception) -> str:
    """What is wrong with the file, without an error number."""
    return f"{path}: {(error.strerror or error) if isinstance(error, OSError) else error}"


def is_damage(error: Exception) -> bool:
    """True if the file is corrupt, as opposed to a disk error or a transient failure."""
    return isinstance(error, Unusable) or getattr(error, "sqlite_errorcode", 0) & 0xFF in _DAMAGE


def set_aside(path: Path, error: Exception) -> None:
    """Rename a damaged file for inspection, replacing an earlier one."""
    damaged = f"{path.stem}.damaged{path.suffix}"
    log.error("a new history was started: %s was damaged and moved to %s (%s)", path, damaged, error)
    for suffix in ("", "-wal", "-shm"):
        try:
            path.with_name(path.name + suffix).replace(path.with_name(damaged + suffix))
        except FileNotFoundError:
            path.with_name(damaged + suffix).unlink(missing_ok=True)
        except OSError as fault:
            log.error("history cannot be set aside: %s", fault)  # noqa: TRY400 - no bug, no traceback


class HistoryFile:
    """The writer's connection. Opening raises sqlite3.Error, OSError or Unusable."""

    def __init__(self, path: Path, *, bytes_max: int = BYTES_MAX) -> None:
        self.path = path
        self._pages_max = bytes_max // PAGE_BYTES
        self._db = open_for_writing(path, _SCHEMA, FORMAT, bytes_max)
        self._progress: dict[str, tuple[int, int]] = {
            level: (start, service)
            for level, start, service in self._db.execute("SELECT level, start, service FROM progress")
        }

    def close(self) -> None:
        """Close the connection."""
        self._db.close()

    def known(self) -> list[Known]:
        """All services in the file."""
        return [Known(*row) for row in self._db.execute("SELECT id, name, opinion FROM service")]

    @property
    def file_bytes(self) -> int:
        """The size of the file without its write-ahead log."""
        return (self._one("PRAGMA page_count") or 0) * PAGE_BYTES

    # Writing

    def write(self, work: Work) -> None:
        """Write `work` in one transaction."""
        with transaction(self._db):
            self._db.executemany(
                "INSERT INTO service VALUES (?, ?, ?) "
                "ON CONFLICT (id) DO UPDATE SET opinion = excluded.opinion",
                work.known,
            )
            self._db.executemany("INSERT INTO chunk (service, start, data) VALUES (?, ?, ?)", work.chunks)
            for bucket in work.buckets:
                self._add("r5m", bucket)
                # Add a late bucket to the hour and day that are already rolled up.
                for level in (HOURS, DAYS):
                    start = bucket.start // level.span_s * level.span_s
                    if (start, bucket.service) < self._progress.get(level.table, (0, 0)):
                        self._add(level.table, bucket._replace(start=start))
            self._db.executemany(
                "INSERT INTO transition (service, at, before, after, kind, text) VALUES (?, ?, ?, ?, ?, ?)",
                [
                    (number, round(one.at_wall * 1000), one.before, one.after, one.kind, one.text)
                    for number, one in work.transitions
                ],
            )

    def _add(self, table: str, bucket: Bucket) -> None:
        """Merge a rollup into the row of its service and time."""
        values = (bucket.start, bucket.service, *_row(bucket.rollup))
        marks = ", ".join("?" * len(values))
        if self._db.execute(f"INSERT OR IGNORE INTO {table} VALUES ({marks})", values).rowcount:
            return
        key = (bucket.start, bucket.service)
        found = self._db.execute(f"SELECT {COLUMNS} FROM {table} WHERE start = ? AND service = ?", key)
        total = rollup_of(found.fetchone())
        total.merge(bucket.rollup)
        values = (*key, *_row(total))
        self._db.execute(f"REPLACE INTO {table} VALUES ({marks})", values)

    # Rolling up

    def roll(self, level: Level, now_wall: float) -> bool:
        """Roll up one slice of services for the oldest complete hour or day. False if there is none."""
        start, first = self._progress.get(level.table, (0, 0))
        if first == 0:
            oldest = self._one(f"SELECT min(start) FROM {level.source} WHERE start >= ?", start)
            if oldest is None:
                return False
            start = max(start, oldest // level.span_s * level.span_s)
        end = start + level.span_s
        sources_end = self._progress.get(level.source, (end, 0))[0]
        if end + SETTLED_S > now_wall or sources_end < end:
            return False
        with transaction(self._db):
            totals = self._slice(level, start, first)
            marks = ", ".join("?" * 10)
            rows = [(start, service, *_row(total)) for service, total in totals.items()]
            self._db.executemany(f"REPLACE INTO {level.table} VALUES ({marks})", rows)
            is_last = first + SLICE > (self._one("SELECT max(id) FROM service") or 0)
            reached = (end, 0) if is_last else (start, first + SLICE)
            self._db.execute("REPLACE INTO progress VALUES (?, ?, ?)", (level.table, *reached))
        self._progress[level.table] = reached
        return True

    def _slice(self, level: Level, start: int, first: int) -> dict[int, Rollup]:
        totals: dict[int, Rollup] = {}
        for at in range(start, start + level.span_s, level.source_s):
            rows = self._db.execute(
                f"SELECT service, {COLUMNS} FROM {level.source} "
                "WHERE start = ? AND service >= ? AND service < ?",
                (at, first, first + SLICE),
            )
            for service, *values in rows:
                totals.setdefault(service, Rollup()).merge(rollup_of(values))
        return totals

    # Retention

    def sweep(self, now_wall: float, samples_kept_s: float) -> None:
        """Delete a batch of expired rows, and the oldest samples if the file is nearly full."""
        with transaction(self._db):
            # A chunk expires with its last sample, at most TICKS_MAX after its start.
            self._sweep_head("chunk", "start", int((now_wall - samples_kept_s) * TICKS_PER_S) - TICKS_MAX)
            self._sweep_head("transition", "at", int((now_wall - TRANSITIONS_KEPT_S) * 1000))
            first, last = self._db.execute("SELECT min(id), max(id) FROM transition").fetchone()
            if first is not None and last - first >= TRANSITIONS_MAX:
                self._db.execute("DELETE FROM transition WHERE id < ?", (last - TRANSITIONS_MAX + 1,))
            for table, kept_s, rolled in (
                ("r5m", R5M_KEPT_S, "r1h"),
                ("r1h", R1H_KEPT_S, "r1d"),
                ("r1d", R1D_KEPT_S, ""),
            ):
                horizon = int(now_wall - kept_s)
                if rolled:  # what is not rolled up yet stays
                    horizon = min(horizon, self._progress.get(rolled, (0, 0))[0])
                self._db.execute(
                    f"DELETE FROM {table} WHERE (start, service) IN "
                    f"(SELECT start, service FROM {table} WHERE start < ? ORDER BY start LIMIT ?)",
                    (horizon, DELETED_MAX),
                )
            used_pages = (self._one("PRAGMA page_count") or 0) - (self._one("PRAGMA freelist_count") or 0)
            if used_pages > self._pages_max * 9 // 10:
                self._make_room()

    def _sweep_head(self, table: str, column: str, horizon: int) -> None:
        """Among the oldest rows, delete everything up to the last expired one."""
        self._db.execute(
            f"DELETE FROM {table} WHERE id <= (SELECT max(id) FROM "
            f"(SELECT id, {column} AS at FROM {table} ORDER BY id LIMIT ?) WHERE at < ?)",
            (DELETED_MAX, horizon),
        )

    def _make_room(self) -> None:
        """Delete the oldest tenth of the samples, at most DELETED_MAX rows."""
        first, last = self._db.execute("SELECT min(id), max(id) FROM chunk").fetchone()
        if first is not None:
            self._db.execute(
                "DELETE FROM chunk WHERE id <= ?", (first + min(DELETED_MAX, (last - first) // 10),)
            )

    def _one(self, sql: str, *values: int) -> int | None:
        value: int | None = self._db.execute(sql, values).fetchone()[0]
        return value


def _row(rollup: Rollup) -> tuple[int | bytes, ...]:
    """The values of `COLUMNS`."""
    *counts, histogram = astuple(rollup)
    return (*counts, encode(histogram))


def rollup_of(row: tuple[int | bytes, ...] | list[int | bytes]) -> Rollup:
    """The rollup that a row of `COLUMNS` holds."""
    *counts, histogram = row
    n, ok, unknown, up_ms, down_ms, sum_us, max_us = (int(value) for value in counts)
    return Rollup(n, ok, unknown, up_ms, down_ms, sum_us, max_us, decode(bytes(histogram)))


# Queries


def connect(path: Path) -> sqlite3.Connection:
    """Open a read-only connection with a consistent snapshot of the file."""
    db = sqlite3.connect(
        f"file:{quote(str(path))}?mode=ro", uri=True, isolation_level=None, check_same_thread=False
    )
    try:
        db.execute("PRAGMA busy_timeout = 2000")
        db.execute("BEGIN")
        db.execute("SELECT id FROM service LIMIT 1").fetchone()
    except BaseException:  # never leak the connection
        db.close()
        raise
    return db


def number_of(db: sqlite3.Connection, service: str) -> int:
    """The id under which a service is stored, or 0, which has no rows."""
    row = db.execute("SELECT id FROM service WHERE name = ?", (service,)).fetchone()
    return int(row[0]) if row else 0


def sample_page(
    db: sqlite3.Connection, service: int, opened: Chunk, *, before: int, limit: int
) -> SamplePage:
    """The newest `limit` samples before tick `before`, plus those that share the last one's tick.

    `opened` is the chunk that is not written yet.
    """
    found = [sample for sample in unpack(opened.start, opened.data) if ticks(sample.at_wall) < before]
    chunks = db.execute(
        "SELECT start, data FROM chunk WHERE service = ? AND start < ? ORDER BY start DESC", (service, before)
    )
    for start, data in chunks:
        if len(found) > limit:
            found.sort(key=_newest_first)
            if ticks(found[limit].at_wall) > start + TICKS_MAX:
                break  # this chunk and all earlier ones hold only older samples
        found.extend(sample for sample in unpack(start, data) if ticks(sample.at_wall) < before)
    found.sort(key=_newest_first)
    page = found[:limit]
    rest = found[limit:]
    while rest and rest[0].at_wall == page[-1].at_wall:
        page.append(rest.pop(0))
    return SamplePage(tuple(page), ticks(page[-1].at_wall) if rest else None)


def transitions(db: sqlite3.Connection, service: int, *, limit: int) -> tuple[ResultChange, ...]:
    """The latest transitions, newest first."""
    rows = db.execute(
        "SELECT at, before, after, kind, text FROM transition WHERE service = ? ORDER BY id DESC LIMIT ?",
        (service, limit),
    )
    return tuple(ResultChange(at / 1000, *texts) for at, *texts in rows)


def window_start(now_wall: float, window_s: float) -> int:
    """The start of a window that ends now, rounded up to a row boundary (by at most an hour)."""
    edge_s = BUCKET_S if window_s <= FINE_WINDOW_S else HOUR_S
    return -(-int(now_wall - window_s) // edge_s) * edge_s


def total(db: sqlite3.Connection, service: int, opened: list[Bucket], start: int, end: int) -> Rollup:
    """The rollup of [start, end), from the coarsest rows that fit and the unwritten buckets `opened`."""
    whole = Rollup()
    for bucket in opened:
        if start <= bucket.start < end:
            whole.merge(bucket.rollup)
    oldest = {table: _oldest(db, table) for table in ("r5m", "r1h", "r1d")}
    at = start
    while at < end:
        for table, span_s in (("r1d", DAY_S), ("r1h", HOUR_S), ("r5m", BUCKET_S)):
            fits = at % span_s == 0 and at + span_s <= max(end, at + BUCKET_S)
            row = _stored_rollup(db, table, service, at) if fits and at >= oldest[table] else None
            if row is not None:
                whole.merge(row)
                at += span_s
                break
        else:
            # No row here. Before the oldest five-minute row, the next one can only start on the hour.
            step_s = HOUR_S if at + HOUR_S <= oldest["r5m"] else BUCKET_S
            at = (at // step_s + 1) * step_s
    return whole


def sampled(db: sqlite3.Connection, service: int, opened: Chunk, starts: range) -> list[Rollup]:
    """A rollup for each step, from single samples: for steps shorter than a bucket."""
    rollups = [Rollup() for _ in starts]
    chunks = db.execute(
        "SELECT start, data FROM chunk WHERE service = ? AND start >= ? AND start < ?",
        (service, ticks(starts.start) - TICKS_MAX, ticks(starts.stop)),
    )
    for start, data in (*chunks, (opened.start, opened.data)):
        for sample in unpack(start, data):
            if starts.start <= sample.at_wall < starts.stop:
                rollups[int(sample.at_wall - starts.start) // starts.step].add(
                    sample.opinion, sample.latency_ms
                )
    return rollups


def _stored_rollup(db: sqlite3.Connection, table: str, service: int, start: int) -> Rollup | None:
    found = db.execute(
        f"SELECT {COLUMNS} FROM {table} WHERE start = ? AND service = ?", (start, service)
    ).fetchone()
    return None if found is None else rollup_of(found)


def _oldest(db: sqlite3.Connection, table: str) -> int:
    (start,) = db.execute(f"SELECT min(start) FROM {table}").fetchone()
    return NEVER if start is None else int(start)


def _newest_first(sample: Sample) -> float:
    return -sample.at_wall
