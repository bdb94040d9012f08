"""Times of the week, for routes and experiments. rules/schedules.py evaluates them."""

from __future__ import annotations

from msgspec import Struct


class Hours(Struct, frozen=True, kw_only=True):
    """Times of the week in a time zone: `days` (Monday is 0), from one minute of the day to another.

    `until_minute` at or before `from_minute` runs over midnight; 0 to 0 is the whole day.
    """

    days: tuple[int, ...]
    from_minute: int
    until_minute: int
    timezone: str
