"""Converts Alertmanager's time intervals to the `active` hours of a route."""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import groupby
from typing import Final

from watchtower.importers.result import CannotImport
from watchtower.importers.section import Section, key_list

_DAYS: Final = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_DAY_MINUTES: Final = 1440


def active_hours(route: Section, intervals: Mapping[str, Section]) -> tuple[str, ...] | None:
    """The times of the week at which `route` notifies, or None for always."""
    active, muted = route.texts("active_time_intervals"), route.texts("mute_time_intervals")
    if not active and not muted:
        return None
    if unknown := {*active, *muted} - intervals.keys():
        raise CannotImport(f"there is no time interval `{min(unknown)}`")
    minutes = set() if active else set(range(len(_DAYS) * _DAY_MINUTES))
    zones = set()
    for names, change in ((active, minutes.update), (muted, minutes.difference_update)):
        for interval in (one for name in names for one in intervals[name].sections("time_intervals")):
            zones.add(interval.text("location") or "UTC")
            change(_minutes(interval))
    if len(zones) > 1 or "Local" in zones:
        raise CannotImport("its time intervals do not share one named time zone")
    days: dict[str, list[str]] = {}
    for number, day in enumerate(_DAYS):
        start = 0
        for is_active, run in groupby(number * _DAY_MINUTES + one in minutes for one in range(_DAY_MINUTES)):
            end = start + len(list(run))
            if is_active:
                days.setdefault(f"{_clock(start)}-{_clock(end)}", []).append(day)
            start = end
    return tuple(f"{','.join(names)} {times} {min(zones, default='UTC')}" for times, names in days.items())


def _minutes(interval: Section) -> set[int]:
    days: set[int] = set()
    for text in interval.texts("weekdays") or ["sunday:saturday"]:
        ends = [name.strip().lower()[:3] for name in text.split(":")]
        if not set(ends) <= set(_DAYS):
            raise CannotImport(f"`{text}` is not a range of weekdays")
        days.update(range(_DAYS.index(ends[0]), _DAYS.index(ends[-1]) + 1))
    spans = [
        range(_minute(times.text("start_time")), _minute(times.text("end_time")))
        for times in interval.sections("times")
    ] or [range(_DAY_MINUTES)]
    if unread := key_list(interval.unread()):
        raise CannotImport(f"routes have no equivalent of {unread}; see `maintenance`")
    return {day * _DAY_MINUTES + minute for day in days for span in spans for minute in span}


def _minute(text: str) -> int:
    if not (found := re.fullmatch(r"(\d\d?):(\d\d)", text)):
        raise CannotImport(f"`{text}` is not a time of day")
    return int(found[1]) * 60 + int(found[2])


def _clock(minute: int) -> str:
    return f"{minute // 60:02}:{minute % 60:02}"
