"""The keys of `rotations:`."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import date
from typing import Final

from watchtower.core.keys import InvalidValue, Key, ListOf, MapOf, Section, Value
from watchtower.core.records.oncall import Rotation
from watchtower.core.rules.schedules import DAYS
from watchtower.core.values import CHANNEL, TIMEZONE, read_name
from watchtower.probes.kinds.heartbeat import read_times


def _read_handover(text: str) -> tuple[int | None, int]:
    """The weekday, None for every day, and the minute of the day."""
    with suppress(InvalidValue):
        if match := re.fullmatch(rf"(\d+) (\d+) \* \* (\*|{'|'.join(DAYS)})", read_times(text)):
            return None if match[3] == "*" else DAYS.index(match[3]), 60 * int(match[2]) + int(match[1])
    raise InvalidValue(
        "not a weekly or daily handover",
        "write it like monday 09:00 or day 09:00; for two weeks each, list every person twice",
    )


def _read_day(text: str) -> date:
    with suppress(ValueError):
        if re.fullmatch(r"2\d{3}-\d\d-\d\d", text):
            return date.fromisoformat(text)
    raise InvalidValue("not a valid date", "write it like 2026-12-07")


_ROTATION: Final = Section(
    Rotation,
    Key(ListOf(CHANNEL, 200, least=1), "channels in the order of their shifts", name="people"),
    Key(
        Value(_read_handover, "`monday 09:00` or `day 09:00`"),
        "time of the handover",
        name="every",
        required=True,
    ),
    Key(TIMEZONE, "time zone of the handover", name="tz", field="timezone", unset="`alerting.timezone`"),
    Key(
        Value(_read_day, "date"),
        "start date: the first of `people` is on call at the end of this day",
        name="start",
    ),
    build=lambda every, **fields: Rotation(weekday=every[0], minute=every[1], **fields),
)

ROTATIONS: Final = Key(
    MapOf(_ROTATION, 100, noun="rotation", check_name=read_name, build=dict),
    "[who is on call](../guide/on-call.md#rotations). A rotation can be used in place of a channel",
    name="rotations",
    default={},
)
