"""Writes small databases of Uptime Kuma, and imports them."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

from click.testing import CliRunner
from ruamel.yaml import YAML

from watchtower.cli.main import main
from watchtower.config.loader import load

Rows = list[dict[str, Any]]
MONITOR = {"name": "shop", "type": "http", "url": "https://shop.test/", "interval": 60, "active": 1}


def fill(connection: sqlite3.Connection, monitors: Rows, **tables: Rows) -> None:
    """Create tables with the columns that the rows use."""
    for table, rows in {"monitor": [MONITOR | one for one in monitors], "notification": [], **tables}.items():
        columns = sorted({column for row in rows for column in row})
        connection.execute(f'create table "{table}" ({", ".join(["id", *columns])})')
        insert = f'insert into "{table}" values (?{", ?" * len(columns)})'  # noqa: S608 - the test's own names
        connection.executemany(insert, [(id_, *map(row.get, columns)) for id_, row in enumerate(rows, 1)])
    connection.commit()


def imported(folder: Path, monitors: Rows, **tables: Rows) -> tuple[Any, str]:
    """The configuration and the report. The rows are still in the write-ahead log, as while Kuma runs."""
    with closing(sqlite3.connect(folder / "kuma.db")) as connection:
        connection.execute("pragma journal_mode = wal")
        fill(connection, monitors, **tables)
        result = CliRunner().invoke(main, ["import", "kuma", str(folder)], catch_exceptions=False)
    assert result.exit_code == 0, result.stderr
    (folder / "out.yaml").write_bytes(result.stdout_bytes)
    load(folder / "out.yaml", peer=None, environ={})
    return YAML(typ="safe").load(result.stdout), result.stderr
