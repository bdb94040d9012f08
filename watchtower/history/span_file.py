"""The cluster's uptime history on this peer's disk: one SQLite table of spans, read once at the start.

It is a file of its own, so that an earlier release can still read the samples after a rollback.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Final

import msgspec

from watchtower.core.settings import Settings
from watchtower.core.spans import Row, Spans
from watchtower.errors import HistoryError
from watchtower.history.database import (
    Unusable,
    describe,
    is_damage,
    open_for_writing,
    set_aside,
    transaction,
)

FILE: Final = Path("history") / "uptime.sqlite3"
FORMAT: Final = 1
_SCHEMA: Final = """
    CREATE TABLE span (
        layer INTEGER NOT NULL, name TEXT NOT NULL, start INTEGER NOT NULL, until INTEGER NOT NULL,
        PRIMARY KEY (layer, name, start)
    ) WITHOUT ROWID;
"""


class SpanFile:
    """Blocks, so call it in a thread, one call at a time. After a HistoryError, write everything again."""

    def __init__(self, settings: Settings) -> None:
        self.path = Path(settings.storage_path) / settings.me / FILE
        self._db: sqlite3.Connection | None = None
        self._horizon = 0

    def read(self) -> Spans:
        """All spans. Raises HistoryError."""
        spans = Spans()
        with self._opened() as db:
            for key, rows in groupby(db.execute("SELECT * FROM span ORDER BY 1, 2, 3"), itemgetter(0, 1)):
                try:
                    spans.merge([msgspec.convert((*key, [row[2:] for row in rows]), Row)])
                except msgspec.ValidationError as error:
                    raise Unusable("it has a row that is not a span") from error
        return spans

    def write(self, rows: Sequence[Row], horizon: int = 0) -> None:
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

    def close(self) -> None:
        """Close the file; the next call opens it again."""
        db, self._db = self._db, None
        if db is not None:
            db.close()

    @contextmanager
    def _opened(self) -> Iterator[sqlite3.Connection]:
        try:
            if self._db is None:
                self._db = open_for_writing(self.path, _SCHEMA, FORMAT)
            self.path.stat()  # SQLite would go on writing to a file that was deleted
            yield self._db
        except (sqlite3.Error, OSError, Unusable) as error:
            self.close()
            if is_damage(error):
                set_aside(self.path, error)
            raise HistoryError(describe(self.path, error)) from error
