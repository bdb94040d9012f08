"""Daily, weekly and monthly schedules, as a form offers them, and their cron expressions."""

from __future__ import annotations

import re
from typing import Final, Literal

from msgspec import Struct

from watchtower.core.formatting import joined
from watchtower.core.rules.schedules import DAYS, EVERY_DAY

DAY_NAMES: Final = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
LAST_DAY: Final = "L"
MONTH_DAYS: Final = (*map(str, range(1, 32)), LAST_DAY)
_CRON: Final = re.compile(r"(\d\d?) (\d\d?) (\*|\d\d?|l) \* (\S+)", re.ASCII)
_NUMBERS: Final = {name: at + 1 for at, name in enumerate(DAYS)} | {str(at): at for at in range(8)}
"""The days of the week as cron counts them. Sunday is 0 or 7."""


class Recurrence(Struct, frozen=True, kw_only=True):
    """A clock time on certain days. `days` are those of a week, from 0 for Monday."""

    repeats: Literal["daily", "weekly", "monthly"]
    hour: int
    minute: int
    days: tuple[int, ...] = ()
    month_day: str = ""

    @property
    def cron(self) -> str:
        """The schedule for the configuration."""
        days = ",".join(DAYS[day] for day in self.days)
        return f"{self.minute} {self.hour} {self.month_day or '*'} * {days or '*'}"

    @property
    def clock(self) -> str:
        """The time, like `02:00`."""
        return f"{self.hour:02}:{self.minute:02}"

    @property
    def text(self) -> str:
        """The schedule in words, like `every Monday and Friday at 02:00`."""
        if self.month_day:
            day = "the last day" if self.month_day == LAST_DAY else f"day {self.month_day}"
            return f"on {day} of every month at {self.clock}"
        return f"every {joined(DAY_NAMES[day] for day in self.days) or 'day'} at {self.clock}"


def recurrence_of(cron: str) -> Recurrence | None:
    """The schedule of a valid cron expression; None if it is of another sort."""
    found = _CRON.fullmatch(" ".join(cron.lower().split()))
    if found is None:
        return None
    minute, hour, month_day, week = int(found[1]), int(found[2]), found[3].upper().lstrip("0"), found[4]
    if month_day != "*":
        monthly = Recurrence(repeats="monthly", hour=hour, minute=minute, month_day=month_day)
        return monthly if week == "*" else None
    days = EVERY_DAY if week == "*" else _days(week)
    if days == EVERY_DAY:
        return Recurrence(repeats="daily", hour=hour, minute=minute)
    return Recurrence(repeats="weekly", hour=hour, minute=minute, days=days) if days else None


def _days(field: str) -> tuple[int, ...]:
    """The days of a list like `mon-wed,6`; none if it has steps or the like."""
    days: set[int] = set()
    for part in field.split(","):
        first, _, last = part.partition("-")
        if first not in _NUMBERS or (last or first) not in _NUMBERS:
            return ()
        start = 0 if first == "sun" else _NUMBERS[first]
        end = start if last in ("", first) else _NUMBERS[last]
        days.update((number - 1) % 7 for number in range(start, end + 1))
    return tuple(sorted(days))
