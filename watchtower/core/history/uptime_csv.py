"""Uptime as a CSV file (RFC 4180). The API and the command make it from the same JSON document."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from watchtower.core.history.uptime import Period, Status

_SECONDS: Final = tuple(f"{status}_s" for status in Status)
_COLUMNS: Final = ("service", "title", "period", "from", "to", "uptime_percent", *_SECONDS)
# Where a list separator is `;`, a spreadsheet begins a cell after it, even inside these quotes.
_FORMULA: Final = re.compile(r"(^|[;\t\r\n])(?=[\s\"]*[-=+@\uff1d\uff0b\uff0d\uff20])")
_NUMBER_OR_DATE: Final = re.compile(r"\d+(?:[-.,:/]\d+){0,2}(?:e\d+)? ?%?|true|false", re.IGNORECASE)
_DECIMALS: Final = 4


def uptime_csv(services: Iterable[Mapping[str, Any]]) -> bytes:
    """A row for each service and each of its windows."""
    output = io.StringIO()
    writer = csv.writer(output)
    writer.writerow(_COLUMNS)
    for service in services:
        names = _as_text(service["service"]), _as_text(service["title"])
        for name, doc in service["windows"].items():
            seconds = [int(doc[key]) for key in _SECONDS]
            times = (_without_formulas(one or "") for one in (name, doc["from_at"], doc["to_at"]))
            writer.writerow((*names, *times, _percent(Period(0, 0, *seconds)), *seconds))
    text = output.getvalue()
    # Excel reads UTF-8 only after a byte order mark, which would disturb some scripts.
    return text.encode("ascii" if text.isascii() else "utf-8-sig")


def _percent(period: Period) -> str:
    """Rounded down, so that 100 means that it was never down; "" if no time is counted."""
    if not period.counted_s:
        return ""
    scale = 10**_DECIMALS
    whole, decimals = divmod((period.counted_s - period.down_s) * 100 * scale // period.counted_s, scale)
    return f"{whole}.{decimals:0{_DECIMALS}}"


def _as_text(text: str) -> str:
    """`text` with an apostrophe before whatever a spreadsheet would calculate or convert."""
    return f"'{text}" if _NUMBER_OR_DATE.fullmatch(text) else _without_formulas(text)


def _without_formulas(text: str) -> str:
    return _FORMULA.sub(r"\1'", text)
