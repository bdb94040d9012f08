"""`newer` and `older`: reads a timestamp, and compares its age with a duration."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from email.utils import parsedate_to_datetime
from typing import Final
from zoneinfo import ZoneInfo

from watchtower.core.formatting import span
from watchtower.core.probing.clauses import Clause, Outcome
from watchtower.core.probing.excerpts import SHOWN_MAX
from watchtower.core.probing.scalars import as_number

AHEAD_MAX_S: Final = 60.0
"""How far the clock of a service may be ahead of the peer's."""
_EAST_MAX_S: Final = 14 * 3_600
_WEST_MIN_S: Final = 3_600
_WEST_MAX_S: Final = 12 * 3_600
"""The offsets of the time zones in use."""
_ADD_ZONE: Final = "if read as UTC: it has no time zone, so add one like `in {}`"
_SECONDS_BEFORE: Final = 1e11
"""Larger Unix times are in milliseconds, still larger ones in micro- or nanoseconds."""
_OFFSET: Final = re.compile(r"(?<=\d) ?([+-]\d\d:?\d\d)(?: [+-]?\w+)?(?: M=\S+)?$", re.ASCII)
"""The end of a time as Go prints it: ` +0100 CET m=+0.5`."""
_UTC: Final = re.compile(r"(?<=\d) (?:UTC|GMT|Z)$")

_MAIL_OFFSET: Final = re.compile(r"(?<=:\d\d) (?:GMT|UTC)?([+-]\d\d):?(\d\d)(?: \(.*\))?$", re.ASCII)
"""The email parser silently drops an offset like `+01:00`, or JavaScript's `GMT+0100 (CET)`."""


def age_outcome(clause: Clause, actual: object, facts: Mapping[str, object]) -> Outcome:
    """Apply `newer` or `older`, with its `not`."""
    at, now_wall, limit_s = _read_time(actual), facts.get("now"), clause.value
    if at is None or not isinstance(now_wall, float) or not isinstance(limit_s, (int, float)):
        return _not_a_time(actual)
    # `now` is when the probe began, and the service may have written the time at its end.
    allowance_s = AHEAD_MAX_S + (as_number(facts.get("time")) or 0)
    is_local = isinstance(at, datetime) and at.tzinfo is None
    is_assumed = is_local and not clause.timezone
    age_s = now_wall - _wall(at, clause.timezone, now_wall + allowance_s)
    found = _age_text(age_s, limit_s)

    # A limit of 0 asks whether a date has passed, so a time in the future is an ordinary answer.
    if age_s < -allowance_s and limit_s:
        if is_assumed and (clause.op == "newer" or -age_s <= _EAST_MAX_S + allowance_s):
            return Outcome(None, why=f"{found} {_ADD_ZONE.format('Europe/Berlin')}")
        if clause.op == "newer":
            read_in = f" if read in {clause.timezone}" if is_local else ""
            return Outcome(None, why=f"{found}{read_in}: a clock or a time zone is wrong")

    is_so = age_s < limit_s if clause.op == "newer" else age_s > limit_s
    if is_assumed and max(limit_s, _WEST_MIN_S - allowance_s) < age_s < limit_s + _WEST_MAX_S:
        found += f" {_ADD_ZONE.format('America/New_York')}"
    return Outcome(is_so != clause.negated, why=found)


def parse_time(value: object) -> float | None:
    """The Unix time of a timestamp, which is in UTC unless it has a zone."""
    at = _read_time(value)
    return None if at is None else _wall(at, "", math.inf)


def _not_a_time(actual: object) -> Outcome:
    if isinstance(actual, str) and as_number(actual) is None and any(map(str.isdigit, actual[:SHOWN_MAX])):
        return Outcome(None, actual, remark=", which cannot be read as a time")
    return Outcome(False, actual, remark=", which is not a time")


def _age_text(age_s: float, limit_s: float) -> str:
    age = span(abs(age_s))
    if age == span(limit_s):
        age = f"{abs(age_s):.1f} s"  # avoids "10 min old (limit 10 min)"
    return f"is {age} old" if age_s >= 0 else f"is {age} ahead"


def _wall(at: datetime | float, zone_name: str, latest_wall: float) -> float:
    """The Unix time. A local time has two readings when clocks change: the later counts once it has come."""
    if not isinstance(at, datetime):
        return at
    if at.tzinfo is not None:
        return at.timestamp()
    zone = _zone(zone_name)
    earlier, later = sorted(at.replace(tzinfo=zone, fold=fold).timestamp() for fold in (0, 1))
    return later if later <= latest_wall else earlier


def _zone(name: str) -> tzinfo:
    """The zone of a Clause."""
    if name.startswith(("+", "-")):
        hours, minutes = name.split(":")
        return timezone(timedelta(hours=int(hours), minutes=int(name[0] + minutes)))
    return ZoneInfo(name) if name else UTC


def _read_time(value: object) -> datetime | float | None:
    """A Unix time in seconds, or an ISO 8601-like time or HTTP date, which may lack a zone."""
    number = as_number(value)
    if number is not None:
        units = (1, 1e3, 1e6, 1e9)  # larger values are infinite or not valid dates
        return next((number / unit for unit in units if abs(number) < _SECONDS_BEFORE * unit), None)
    if not isinstance(value, str) or len(value) > SHOWN_MAX:
        return None
    text = value.strip()
    iso = _UTC.sub("Z", _OFFSET.sub(r"\1", text.upper().replace("/", "-")))
    # The email parser takes -0000 for a missing zone, although the time is in UTC (RFC 5322, 3.3).
    mail = _MAIL_OFFSET.sub(r" \1\2", text).replace(" -0000", " +0000")
    for read, written in ((datetime.fromisoformat, iso), (parsedate_to_datetime, mail)):
        try:
            return read(written)
        except (ValueError, TypeError, OverflowError):
            continue
    return None
