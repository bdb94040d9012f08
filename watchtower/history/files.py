"""The shared history on this peer's disk: one SQLite file of spans and one of incidents, read at the start.

Each is a file of its own, so that an earlier release can still read what it knows after a rollback.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sqlite3
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any, Final, Generic, Protocol, TypeVar

import msgspec

from watchtower.core.history.archive import Archive, Change, Record
from watchtower.core.history.spans import Cursor, SpanRow, Spans
from watchtower.core.settings import Settings
from watchtower.errors import HistoryError
from watchtower.history.database import (
    Unusable,
    describe,
    is_damage,
    open_for_writing,
    set_aside,
    transaction,
)

log = logging.getLogger(__name__)

FORMAT: Final = 1
_INCIDENTS: Final = "CREATE TABLE incident (number INTEGER PRIMARY KEY, record BLOB NOT NULL);"
_SPANS: Final = """
    CREATE TABLE span (
        layer INTEGER NOT NULL, name TEXT NOT NULL, start INTEGER NOT NULL, until INTEGER NOT NULL,
        PRIMARY KEY (layer, name, start)
    ) WITHOUT ROWID;
"""

_Row = TypeVar("_Row")


class Table(Protocol[_Row]):
    """Spans or Archive."""

    version: int

    def page(self, cursor: Cursor) -> tuple[list[_Row], Cursor]:
        """Some rows that the reader may lack, and its next cursor."""


_Table = TypeVar("_Table", bound=Table[Any])


def pages_of(table: Table[_Row], cursor: Cursor) -> Iterator[tuple[list[_Row], Cursor]]:
    """All pages after `cursor`; none if nothing has changed."""
    has_more = cursor.since != table.version
    while has_more:
        rows, cursor = table.page(cursor)
        yield rows, cursor
        has_more = cursor.after is not None


class TableFile(ABC, Generic[_Table, _Row]):
    """Takes one call at a time. `load` and `save` use a thread and set `trouble`; all others block."""

    def __init__(self, settings: Settings, name: str, schema: str, content: str) -> None:
        self.path = Path(settings.storage_path) / settings.me / "history" / f"{name}.sqlite3"
        self.trouble = ""
        self._schema = schema
        self._content = content
        self._db: sqlite3.Connection | None = None
        self._saved = Cursor()

    @abstractmethod
    def read(self) -> _Table:
        """Read the whole table. Raises HistoryError."""

    @abstractmethod
    def _writing(self, rows: list[_Row], table: _Table) -> Callable[[], None]:
        """A call that adds `rows` and drops what `table` has dropped. It does not touch `table` any more."""

    def write_all(self, table: _Table, since: int = 0) -> None:
        """Write what has changed after a version. Raises HistoryError."""
        for rows, _ in pages_of(table, Cursor(since)):
            self._writing(rows, table)()

    async def load(self) -> _Table | None:
        """Read the table in a thread. Returns None if the file cannot be read."""
        try:
            table = await asyncio.to_thread(self.read)
        except HistoryError as error:
            self._on_trouble(error)
            return None
        self._saved = Cursor(table.version)
        return table

    def lacks(self, table: _Table) -> bool:
        """True if `table` has changed since it was saved."""
        return self._saved.since != table.version

    async def save(self, table: _Table) -> None:
        """Write what has changed; after a failure, everything."""
        try:
            if self.trouble:  # also if there is nothing to write, or the trouble would never end
                await asyncio.to_thread(self._writing([], table))
            for rows, cursor in pages_of(table, self._saved):
                await asyncio.to_thread(self._writing(rows, table))
                self._saved = cursor
        except HistoryError as error:
            self._on_trouble(error)
            return
        if self.trouble:
            log.warning("%s is saved again", self._content)
            self.trouble = ""

    async def check(self) -> None:
        """Notice that the file was deleted, although nothing has changed."""
        if self._db is not None and not await asyncio.to_thread(os.path.exists, self.path):
            await asyncio.to_thread(self.close)
            self._saved = Cursor()

    def _on_trouble(self, error: HistoryError) -> None:
        if not self.trouble:
            log.error("%s is kept in memory until it can be saved: %s", self._content, error)
        self.trouble, self._saved = str(error), Cursor()

    def close(self) -> None:
        """Close the file; the next call opens it again."""
        db, self._db = self._db, None
        if db is not None:
            db.close()

    @contextmanager
    def _opened(self) -> Iterator[sqlite3.Connection]:
        try:
            if self._db is None:
                self._db = open_for_writing(self.path, self._schema, FORMAT)
            self.path.stat()  # SQLite would go on writing to a file that was deleted
            yield self._db
        except (sqlite3.Error, OSError, Unusable) as error:
            self.close()
            if is_damage(error):
                set_aside(self.path, error)
            raise HistoryError(describe(self.path, error)) from error


class SpanFile(TableFile[Spans, SpanRow]):
    """The uptime."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings, "uptime", _SPANS, "the uptime history")
        self._horizon = 0

    def read(self) -> Spans:
        """All spans. Raises HistoryError."""
        spans = Spans()
        with self._opened() as db:
            for key, rows in groupby(db.execute("SELECT * FROM span ORDER BY 1, 2, 3"), itemgetter(0, 1)):
                try:
                    spans.merge([msgspec.convert((*key, [row[2:] for row in rows]), SpanRow)])
                except msgspec.ValidationError as error:
                    raise Unusable("it has a row that is not a span") from error
        return spans

    def write(self, rows: Sequence[SpanRow], horizon: int = 0) -> None:
        """Add spans in place of those they cover, and drop all before `horizon`. Raises HistoryError."""
        values = [(int(row.layer), row.name, *span) for row in rows for span in row.spans]
        with self._opened() as db, transaction(db):
            db.executemany(
                "DELETE FROM span WHERE layer = ? AND name = ? AND start > ? AND start < ? AND until <= ?",
                [(*one, one[-1]) for one in values],
            )
            db.executemany(
                "INSERT INTO span VALUES (?, ?, ?, ?) "
                "ON CONFLICT (layer, name, start) DO UPDATE SET until = max(until, excluded.until)",
                values,
            )
            if horizon > self._horizon:
                db.execute("DELETE FROM span WHERE until <= ?", (horizon,))
                db.execute(
                    "INSERT INTO span SELECT layer, name, ?, until FROM span WHERE start < ? "
                    "ON CONFLICT (layer, name, start) DO UPDATE SET until = max(until, excluded.until)",
                    (horizon, horizon),
                )
                db.execute("DELETE FROM span WHERE start < ?", (horizon,))
        self._horizon = horizon

    def _writing(self, rows: list[SpanRow], table: Spans) -> Callable[[], None]:
        return partial(self.write, rows, table.horizon)


class ArchiveFile(TableFile[Archive, Change]):
    """The resolved incidents."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings, "incidents", _INCIDENTS, "the incident history")
        self._numbers: set[int] = set()
        """The numbers that were read or written. If reading failed, other rows must not be deleted."""

    def read(self) -> Archive:
        """All incidents. Raises HistoryError."""
        archive = Archive()
        with self._opened() as db:
            try:
                rows = db.execute("SELECT record FROM incident")
                archive.merge(msgspec.json.decode(record, type=Record) for (record,) in rows)
            except (ValueError, TypeError, RecursionError) as error:
                raise Unusable("it has a row that is not an incident") from error
        self._numbers = set(archive.numbers())
        return archive

    def _writing(self, rows: list[Change], table: Archive) -> Callable[[], None]:
        return partial(self._write, [one for one in rows if isinstance(one, Record)], table.numbers())

    def _write(self, records: Sequence[Record], kept: Iterable[int]) -> None:
        values = {one.incident.number: msgspec.json.encode(one) for one in records}
        dropped = self._numbers.difference(kept)
        with self._opened() as db, transaction(db):
            db.executemany("DELETE FROM incident WHERE number = ?", zip(dropped))
            db.executemany("INSERT OR REPLACE INTO incident VALUES (?, ?)", values.items())
        self._numbers -= dropped
        self._numbers.update(values)
