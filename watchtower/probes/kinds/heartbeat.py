"""Heartbeats: a job pings watchtower, by a period or a cron schedule.

There is no probe. The target is in core/targets.py, because core/verdicts/heartbeats.py evaluates it.
"""

from __future__ import annotations

import re
from typing import Final

from watchtower.core.keys import InvalidValue, Key, Value
from watchtower.core.rules import schedules
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.values import duration
from watchtower.probes.kind import ProbeKind

_PLAIN_TIME: Final = re.compile(
    r"(?:(?P<day>day|daily|(?:mon|tues|wednes|thurs|fri|satur|sun)day|mon|tue|wed|thu|fri|sat|sun)\s+)?"
    r"(?P<hour>[01]?\d|2[0-3]):(?P<minute>[0-5]\d)"
)
_SHORTHANDS: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_RANGES: Final = {
    "minute": "0 to 59, *, */5, 0,30 or 10-20",
    "hour": "0 to 23, *, */2, 8,20 or 8-18",
    "day": "1 to 31, *, L for the last, 1,15 or 1-7",
    "month": "1 to 12, *, JAN to DEC",
    "weekday": "0 to 7 (0 and 7 are Sunday), *, SUN to SAT, MON-FRI or 5L for the last Friday",
}


def read_rhythm(text: str) -> HeartbeatTarget:
    """A heartbeat with a period, a time of day, or a cron schedule."""
    if _PLAIN_TIME.fullmatch(text.strip().lower()):
        return HeartbeatTarget(cron=read_times(text))
    if len(text.split()) == 1 and not text.startswith("@"):
        return HeartbeatTarget(period_s=duration(10, 366 * 86_400).convert(text))
    cron = _SHORTHANDS.get(text.strip().lower(), text)
    try:
        schedules.check(cron, "UTC")
    except schedules.ScheduleError as error:
        raise _wrong_schedule(text, str(error)) from None
    return HeartbeatTarget(cron=" ".join(cron.split()))


def read_times(text: str) -> str:
    """The cron expression for `monday 10:00`, `day 10:00` or cron."""
    plain = _PLAIN_TIME.fullmatch(text.strip().lower())
    if plain is None:
        if len(text.split()) == 1 and not text.startswith("@") and not text[:1].isdigit():
            raise InvalidValue("no time of day is given", "write it like monday 10:00, or 0 10 * * mon")
        if cron := read_rhythm(text).cron:
            return cron
        raise InvalidValue(
            f"`{text[:20]}` says how often, not when", "write it like monday 10:00, or 0 10 * * mon"
        )
    weekday = "*" if plain["day"] in (None, "day", "daily") else plain["day"][:3]
    return f"{int(plain['minute'])} {int(plain['hour'])} * * {weekday}"


def _wrong_schedule(text: str, name: str) -> InvalidValue:
    """An error that points at the invalid field of a cron expression."""
    fields = [(match.start(), match.end()) for match in re.finditer(r"\S+", text)]
    if len(fields) != len(schedules.FIELDS):
        what = f"a schedule has five fields, not {len(fields)}"
        quotes = (
            "; inside { } it needs quotes if it contains commas" if "," in text or len(fields) < 3 else ""
        )
        return InvalidValue(
            what, f"{' '.join(schedules.FIELDS)}, as in 15 3 * * * for 3:15 every day{quotes}"
        )
    start, end = fields[schedules.FIELDS.index(name)]
    if text[start:end].isdigit() and name == "day":
        return InvalidValue(
            "no month of this schedule has this day", "it would never be due", start=start, width=end - start
        )
    return InvalidValue(f"not a valid {name} of a schedule", _RANGES[name], start=start, width=end - start)


KIND: Final = ProbeKind(
    target=HeartbeatTarget,
    probe=None,
    selector=Key(
        Value(read_rhythm, "duration, 10s to 366d, or cron"),
        "the service must call `/ping/...` at least this often, or once for each time of a "
        "[schedule](probes.md#heartbeats)",
    ),
    syntax=("heartbeat: 1d",),
    succeeds="a ping in time",
)
