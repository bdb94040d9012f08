"""Calendar months, as people name them."""

from __future__ import annotations

import re
from datetime import date, datetime, time
from typing import Final

from msgspec import Struct

from watchtower.core.keys import InvalidValue
from watchtower.core.rules.schedules import zone

_NUMBERS: Final = (
    re.compile(r"(?P<year>\d{4})[-/](?P<month>\d\d?)", re.ASCII),
    re.compile(r"(?P<month>\d\d?)[./-](?P<year>\d{4})", re.ASCII),
)
_NAMED: Final = re.compile(r"(?P<name>[a-z]{3,9})(?:[ -]*(?P<year>\d{4}))?", re.ASCII)
_RELATIVE: Final = {"this": 0, "current": 0, "last": -1, "previous": -1}
_FIRST_YEAR: Final = 1971
"""From this year on, a month begins at a positive Unix time in every zone."""


class Month(Struct, frozen=True, order=True):
    """A calendar month. `number` counts from 1."""

    year: int
    number: int

    @classmethod
    def at(cls, at_wall: float, timezone: str) -> Month:
        """The month that a time falls into."""
        local = datetime.fromtimestamp(at_wall, zone(timezone))
        return cls(local.year, local.month)

    def __str__(self) -> str:
        """As in `2026-12`."""
        return f"{self.year}-{self.number:02}"

    @property
    def text(self) -> str:
        """As in `December 2026`."""
        return f"{date(self.year, self.number, 1):%B %Y}"

    def plus(self, months: int) -> Month:
        """A later month, or for a negative number an earlier one."""
        year, index = divmod(self.year * 12 + self.number - 1 + months, 12)
        return Month(year, index + 1)

    def start_wall(self, timezone: str) -> int:
        """Its first second."""
        return int(datetime.combine(date(self.year, self.number, 1), time(), zone(timezone)).timestamp())


def read_month(text: str, current: Month) -> Month:
    """The month in `2026-12`, `last` or `december`, which is the latest December. Raises InvalidValue."""
    month = _month(text.strip().lower(), current)
    if month is None or not 1 <= month.number <= 12 or month.year < _FIRST_YEAR:
        raise InvalidValue("not a month", f"write it like {current.plus(-1)}, december, last or this")
    if month > current:
        raise InvalidValue(f"{month.text} has not begun", f"the current month is {current}")
    return month


def _month(text: str, current: Month) -> Month | None:
    if (word := text.removesuffix("month").rstrip(" -")) in _RELATIVE:
        return current.plus(_RELATIVE[word])
    for pattern in _NUMBERS:
        if match := pattern.fullmatch(text):
            return Month(int(match["year"]), int(match["month"]))
    if match := _NAMED.fullmatch(text):
        for month in (current.plus(-ago) for ago in range(12)):
            if month.text.lower().startswith(match["name"]):
                return Month(int(match["year"] or month.year), month.number)
    return None
