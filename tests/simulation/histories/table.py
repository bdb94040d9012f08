"""Reads a history: a table of the seconds at which real services changed their status."""

from __future__ import annotations

import codecs
import re
from pathlib import Path
from typing import Final

from msgspec import Struct

COLUMNS: Final = ("second", "service", "status")
STATUSES: Final = ("up", "degraded", "down")
SECOND_DIGITS_MAX: Final = 10
"""Enough for a Unix time. Much later dates cannot be written in a message."""


class TableError(Exception):
    """The file is not a history. The text says where and why."""


class Change(Struct, frozen=True, kw_only=True):
    """From `second` on, the service has another status than before."""

    second: int
    service: str
    status: str


def load(path: Path) -> list[Change]:
    """The changes in a file. Raises TableError."""
    try:
        return parse(_decoded(path.read_bytes()))
    except OSError as error:
        raise TableError(f"{path}: {error.strerror}") from None
    except TableError as error:
        raise TableError(f"{path}, {error}") from None


def _decoded(content: bytes) -> str:
    # Spreadsheets save tab-separated text as UTF-16.
    encoding = "utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig"
    try:
        return content.decode(encoding)
    except UnicodeDecodeError as error:
        number = error.object.count(b"\n", 0, error.start) + 1
        raise TableError(f"line {number}: the text is not {error.encoding.upper()}") from None


def parse(text: str) -> list[Change]:
    """The changes in a table, without the rows that repeat a status. Raises TableError."""
    lines = enumerate(re.split(r"\r\n|\r|\n", text), 1)
    rows = [(number, line) for number, line in lines if line.strip()]
    number, heading = rows[0] if rows else (1, "")
    if _cells(heading.lower()) != COLUMNS:
        raise TableError(f"line {number}: expected the heading {', '.join(COLUMNS)}, separated by tabs")
    changes = []
    statuses: dict[str, str] = {}
    latest = 0
    for number, line in rows[1:]:
        try:
            change = _row(line, latest)
        except TableError as error:
            raise TableError(f"line {number}: {error}") from None
        latest = change.second
        if change.status != statuses.get(change.service, "up"):
            changes.append(change)
        statuses[change.service] = change.status
    return changes


def _cells(line: str) -> tuple[str, ...]:
    return tuple(cell.strip() for cell in line.rstrip().split("\t"))


def _row(line: str, latest: int) -> Change:
    cells = _cells(line)
    if len(cells) != len(COLUMNS):
        raise TableError(f"expected {len(COLUMNS)} columns separated by tabs, found {len(cells)}")
    second, service, status = cells
    if not re.fullmatch(rf"[0-9]{{1,{SECOND_DIGITS_MAX}}}", second):
        raise TableError(f"the second {second!r} is not a whole number of at most {SECOND_DIGITS_MAX} digits")
    if int(second) < latest:
        raise TableError(f"the second {second} is earlier than {latest} in the row before")
    if not service:
        raise TableError("the service has no name")
    if status.lower() not in STATUSES:
        raise TableError(f"the status {status!r} is not one of {', '.join(STATUSES)}")
    return Change(second=int(second), service=service, status=status.lower())
