"""Reads the tables of Uptime Kuma's SQLite file, which is never changed."""

from __future__ import annotations

import json
import sqlite3
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final

from watchtower.importers.result import CannotImport, Result, check_monitor_count

ROWS_MAX: Final = 200_000
_TABLES: Final = (
    *("monitor", "notification", "monitor_notification", "tag", "monitor_tag", "proxy", "docker_host"),
    *("status_page", "status_page_cname", "group", "monitor_group", "incident"),
    *("maintenance", "monitor_maintenance", "setting"),
)


class Row(dict[str, Any]):
    """A row or a JSON object. A column that this version of Kuma does not have is None."""

    def __missing__(self, column: str) -> None:
        return None

    def text(self, column: str) -> str:
        """The value as text; "" for none."""
        return "" if self[column] is None else str(self[column])

    def required(self, column: str) -> str:
        """The text without surrounding whitespace. Raises CannotImport if there is none."""
        if not (text := self.text(column).strip()):
            raise CannotImport(f"it has no {column}")
        return text

    def decoded(self, column: str, default: Any) -> Any:
        """The JSON in a column, of the type of `default`. Raises CannotImport."""
        try:
            value = json.loads(self.text(column).strip() or "null")
        except (ValueError, RecursionError):
            raise CannotImport(f"{column} is not valid JSON") from None
        if value is not None and not isinstance(value, type(default)):
            raise CannotImport(f"{column} has an unexpected form")
        return value or default


class Database:
    """The tables that hold configuration. One that this version of Kuma does not have is empty."""

    def __init__(self, path: Path) -> None:
        self.tables = _read(path / "kuma.db" if path.is_dir() else path)
        self._indexes: dict[tuple[str, str], dict[Any, list[Row]]] = {}

    def where(self, table: str, column: str, value: Any) -> list[Row]:
        """The rows with `value` in `column`."""
        if (table, column) not in self._indexes:
            index = self._indexes[table, column] = defaultdict(list)
            for row in self.tables[table]:
                index[row[column]].append(row)
        return self._indexes[table, column].get(value, [])

    def row(self, table: str, value: Any, column: str = "id") -> Row:
        """The first matching row, or an empty one."""
        return next(iter(self.where(table, column, value)), Row())

    def setting(self, key: str, default: Any) -> Any:
        """One of Kuma's settings; `default` if it cannot be read."""
        try:
            return self.row("setting", key, "key").decoded("value", default)
        except CannotImport:
            return default

    def groups_of(self, monitor: Row) -> list[Row]:
        """The groups that a monitor is in, the outermost first."""
        groups: list[Row] = []
        while (monitor := self.row("monitor", monitor["parent"])) and monitor not in groups:
            groups.insert(0, monitor)
        return groups


@contextmanager
def converting(result: Result, kind: str, name: str) -> Iterator[list[str]]:
    """Convert one entry, and collect the settings that are lost.

    An entry that fails is listed as not converted.
    """
    lost: list[str] = []
    try:
        yield lost
    except CannotImport as error:
        result.skip(kind, name, str(error))
    except (ValueError, TypeError, OverflowError):
        # SQLite enforces no types. The error's own text may quote a password.
        result.skip(kind, name, "one of its numbers, times or addresses cannot be read")
    else:
        if lost:
            result.lose(kind, name, "; ".join(lost))


def _read(path: Path) -> dict[str, list[Row]]:
    # The newest changes may be in the write-ahead log. Without one, `immutable` creates no files beside it.
    mode = "mode=ro" if Path(f"{path.resolve()}-wal").exists() else "mode=ro&immutable=1"
    try:
        with closing(sqlite3.connect(f"{path.resolve().as_uri()}?{mode}", uri=True)) as connection:
            connection.row_factory = sqlite3.Row
            connection.text_factory = lambda data: data.decode(errors="replace")
            connection.execute("begin")
            found = {
                row[0] for row in connection.execute("select name from sqlite_master where type = 'table'")
            }
            if not {"monitor", "notification"} <= found:
                raise CannotImport(f"{path}: not an Uptime Kuma database; pass kuma.db from its data folder")
            return {table: _rows(connection, table) if table in found else [] for table in _TABLES}
    except sqlite3.Error as error:
        hint = "pass kuma.db from Uptime Kuma's data folder; JSON backups and MariaDB are not read"
        raise CannotImport(f"{path}: {error} ({hint})") from None


def _rows(connection: sqlite3.Connection, table: str) -> list[Row]:
    # The name is one of _TABLES.
    (size,) = connection.execute(f'select count(*) from "{table}"').fetchone()  # noqa: S608 - as above
    if size > ROWS_MAX:
        raise CannotImport(f"the table {table} has more than {ROWS_MAX} rows")
    if table == "monitor":
        check_monitor_count(size)
    return [Row(row) for row in connection.execute(f'select * from "{table}" order by rowid')]  # noqa: S608 - as above
