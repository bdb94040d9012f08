"""Schedules in time zones: due times of pings, active hours of routes, maintenance windows.

Cron follows Debian's: a time that daylight saving skips is due right after the gap, a repeated time is due
once. The time zone database is treated as constant; config/ has validated every zone.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from itertools import islice, pairwise
from typing import Final
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from watchtower.core.schema.hours import Hours
from watchtower.core.settings import Window
from watchtower.core.targets import HeartbeatTarget

EARLY_S: Final = 10.0
"""How early a ping may arrive and still count for its due time, to allow for clock skew."""
FIELDS: Final = ("minute", "hour", "day", "month", "weekday")
_SAMPLE: Final = datetime(2026, 1, 1, tzinfo=UTC).timestamp()
_SAMPLES: Final = 400
DAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
EVERY_DAY: Final = tuple(range(7))
_MINUTE_S: Final = 60
DAY_S: Final = 86_400
_HORIZON_S: Final = 8 * DAY_S
_QUARTER_MINUTES: Final = 15
_RANGE_MIN: Final = 3
"""This many consecutive days are shown as a range."""
JUMP_MAX_S: Final = 10_800.0
"""No zone moves its clock by more in one night."""


class ScheduleError(ValueError):
    """A cron expression is invalid or never due; the message names the wrong one of FIELDS."""


def first_due(target: HeartbeatTarget, ping_wall: float) -> float:
    """When the ping after the one at `ping_wall` is due."""
    if not target.cron:
        return ping_wall + target.period_s
    return _next(target.cron, target.timezone, math.floor(ping_wall + EARLY_S))


def first_due_since(target: HeartbeatTarget, ping_wall: float, since_wall: float) -> float:
    """Like `first_due`, but the first due time at or after `since_wall`."""
    if not target.cron:
        missed = math.ceil((since_wall - ping_wall) / target.period_s)
        return ping_wall + target.period_s * max(1, missed)
    from_then_on = _next(target.cron, target.timezone, math.ceil(since_wall) - 1)
    return max(first_due(target, ping_wall), from_then_on)


def due_between(cron: str, timezone: str, after_wall: float, until_wall: float) -> Iterator[float]:
    """The due times after `after_wall`, up to and including `until_wall`, in order."""
    due = _next(cron, timezone, math.floor(after_wall))
    while due <= until_wall:
        yield due
        due = _next(cron, timezone, math.floor(due))


def next_of(cron: str, timezone: str, after_wall: float) -> float:
    """The first time of a cron expression after `after_wall`; infinite when there is none."""
    return _next(cron, timezone, math.floor(after_wall))


def longest_wait_s(target: HeartbeatTarget) -> float:
    """The longest expected time between two pings."""
    return longest_pause_s(target.cron, target.timezone) if target.cron else target.period_s


def longest_pause_s(cron: str, timezone: str) -> float:
    """The longest gap in a sample of consecutive due times."""
    row = islice(_due_times(cron, timezone, _SAMPLE), _SAMPLES)
    return max(later - earlier for earlier, later in pairwise(row))


def differs_from_utc(cron: str, timezone: str) -> bool:
    """Whether `cron` has other times in this zone. `*/5 * * * *` has the same everywhere."""
    is_hourly = cron.split()[1:] == ["*"] * 4
    for wall in (_SAMPLE, _SAMPLE + 182 * DAY_S):  # both sides of daylight saving
        local, utc = (list(due_between(cron, one, wall, wall + 3_600)) for one in (timezone, "UTC"))
        if local != utc or (not is_hourly and datetime.fromtimestamp(wall, zone(timezone)).utcoffset()):
            return True
    return False


def check(cron: str, timezone: str) -> None:
    """Raise ScheduleError unless `cron` has five fields and is ever due; KeyError for an unknown zone."""
    fields = cron.split()
    if len(fields) != len(FIELDS):
        raise ScheduleError
    for at, name in enumerate(FIELDS):
        alone = " ".join(field if other == at else "*" for other, field in enumerate(fields))
        if not _is_ever_due(alone, timezone):
            raise ScheduleError(name)
    if not _is_ever_due(cron, timezone):
        raise ScheduleError("day")


def _is_ever_due(cron: str, timezone: str) -> bool:
    try:
        return next(_due_times(cron, timezone, _SAMPLE), None) is not None
    except CronSimError:
        return False


@lru_cache(maxsize=8192)
def _next(cron: str, timezone: str, after_wall: int) -> float:
    return next(_due_times(cron, timezone, after_wall), math.inf)


def _due_times(cron: str, timezone: str, after_wall: float) -> Iterator[float]:
    """The due times after `after_wall`, in order."""
    for due in CronSim(cron, datetime.fromtimestamp(after_wall, zone(timezone))):
        # In the hour that is repeated in autumn, cronsim returns the first of the two times.
        if due.timestamp() > after_wall:
            yield due.timestamp()


@lru_cache(maxsize=1024)
def zone(name: str) -> ZoneInfo:
    """The time zone of a validated name."""
    return ZoneInfo(name)


# Active hours


def is_active(hours: Iterable[Hours], at_wall: float) -> bool:
    """True if the local time is within any of `hours`. A range over midnight belongs to its first day.

    An hour that daylight saving repeats counts both times.
    """
    return any(_holds(one, at_wall) for one in hours)


def _holds(hours: Hours, at_wall: float) -> bool:
    local = datetime.fromtimestamp(at_wall, ZoneInfo(hours.timezone))
    minute, day = local.hour * 60 + local.minute, local.weekday()
    if hours.from_minute < hours.until_minute:
        return day in hours.days and hours.from_minute <= minute < hours.until_minute
    is_evening = day in hours.days and minute >= hours.from_minute
    return is_evening or ((day - 1) % 7 in hours.days and minute < hours.until_minute)


def next_change(hours: Iterable[Hours], at_wall: float) -> float | None:
    """The first full minute at which `is_active` changes; None if not within eight days."""
    hours = tuple(hours)
    is_now, start = is_active(hours, at_wall), int(at_wall // _MINUTE_S) * _MINUTE_S
    minutes = range(start + _MINUTE_S, start + _HORIZON_S, _MINUTE_S)
    return next((float(minute) for minute in minutes if is_active(hours, minute) is not is_now), None)


def changes(hours: Iterable[Hours], after_wall: float, until_wall: float) -> list[float]:
    """The times at which any of `hours` begins or ends, after `after_wall` and up to `until_wall`."""
    days = range(int(after_wall // DAY_S), int(until_wall // DAY_S) + 1)
    walls = {wall for one in hours for day in days for wall in _changes_on(one, day)}
    return sorted(wall for wall in walls if after_wall < wall <= until_wall)


@lru_cache(maxsize=8192)
def _changes_on(hours: Hours, day: int) -> tuple[float, ...]:
    # Zones differ from UTC, and change their clocks, at whole quarters of an hour.
    minutes = {minute % _QUARTER_MINUTES for minute in (0, hours.from_minute, hours.until_minute)}
    quarters = range(day * DAY_S, (day + 1) * DAY_S, _QUARTER_MINUTES * _MINUTE_S)
    walls = (quarter + minute * _MINUTE_S for quarter in quarters for minute in minutes)
    return tuple(float(wall) for wall in walls if _holds(hours, wall) is not _holds(hours, wall - 1))


def shown(hours: Hours) -> str:
    """The hours as text: `mon-fri 08:00-18:00 Europe/Berlin`."""
    parts = [] if hours.days == EVERY_DAY else [_days(hours.days)]
    if (hours.from_minute, hours.until_minute) != (0, 0):
        parts.append(f"{_clock(hours.from_minute)}-{_clock(hours.until_minute or 24 * 60)}")
    return " ".join([*(parts or ["mon-sun"]), hours.timezone])


def _days(days: tuple[int, ...]) -> str:
    is_row = days == tuple(range(days[0], days[-1] + 1))
    if is_row and len(days) >= _RANGE_MIN:
        return f"{DAYS[days[0]]}-{DAYS[days[-1]]}"
    return ",".join(DAYS[day] for day in days)


def _clock(minute: int) -> str:
    return f"{minute // 60:02}:{minute % 60:02}"


# Maintenance windows


def open_until(window: Window, now_wall: float) -> float:
    """When the window that is open now ends (Unix seconds); 0.0 when none is."""
    if not window.cron:
        return window.end_wall if window.start_wall <= now_wall < window.end_wall else 0.0
    # Cron starts at whole minutes, so within one minute the answer changes by nothing but `now`.
    minute = math.floor(now_wall / _MINUTE_S) * _MINUTE_S
    spans = _spans(window.cron, window.timezone, window.for_s, minute)
    return max((end_wall for start_wall, end_wall in spans if start_wall <= now_wall < end_wall), default=0.0)


def open_or_next(window: Window, now_wall: float) -> tuple[float, float]:
    """The start and end of the current or next window. A one-time window is returned even if it has ended."""
    if not window.cron:
        return window.start_wall, window.end_wall
    minute = math.floor(now_wall / _MINUTE_S) * _MINUTE_S
    spans = _spans(window.cron, window.timezone, window.for_s, minute)
    if spans and spans[-1][1] > now_wall:
        return spans[-1]
    start_wall = next_of(window.cron, window.timezone, minute)
    return start_wall, ends_wall(start_wall, window.for_s, window.timezone)


@lru_cache(maxsize=1024)
def _spans(cron: str, timezone: str, for_s: float, minute_wall: float) -> tuple[tuple[float, float], ...]:
    """Starts and ends of the windows that may be open in this minute, in order."""
    after_wall = minute_wall - for_s - JUMP_MAX_S
    starts = due_between(cron, timezone, after_wall, minute_wall)
    return tuple((start, ends_wall(start, for_s, timezone)) for start in starts)


def ends_wall(start_wall: float, for_s: float, timezone: str) -> float:
    """The end of a window: when both its length has passed and the local clock shows its end.

    The two differ when the clock changes. Taking the later one avoids alerts for work still in progress.
    """
    start = datetime.fromtimestamp(start_wall, zone(timezone))
    return max(
        start_wall + for_s, latest_wall(start.replace(tzinfo=None) + timedelta(seconds=for_s), timezone)
    )


def earliest_wall(local: datetime, timezone: str) -> float:
    """The first instant that a local time may mean; it may mean two, or none, when clocks jump."""
    return min(_readings(local, zone(timezone)))


def latest_wall(local: datetime, timezone: str) -> float:
    """The last instant that a local time may mean."""
    return max(_readings(local, zone(timezone)))


def _readings(local: datetime, zone: ZoneInfo) -> tuple[float, float]:
    # People write the first or last day for "always". No zone may shift those out of the calendar.
    local = min(max(local, datetime.min + timedelta(days=3)), datetime.max - timedelta(days=3))  # noqa: DTZ901 - local times
    first, second = (local.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1))
    return first.timestamp(), second.timestamp()
