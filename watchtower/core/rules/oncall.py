"""Who is on call: a function of the configuration, the swaps and the time, so a handover needs no command."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date, datetime, time, timedelta

from msgspec import Struct

from watchtower.core.model import Notification
from watchtower.core.records.oncall import Rotation, Swap, Swaps
from watchtower.core.rules import schedules
from watchtower.core.settings import Settings


class Turn(Struct, frozen=True):
    """`person` is on call until `until_wall`; 0 if nobody else follows."""

    person: str
    until_wall: float


def channel_of(name: str, settings: Settings, swaps: Swaps, at_wall: float) -> str:
    """Who is on call in the rotation `name`. Any other name is returned as it is."""
    rotation = settings.rotations.get(name)
    if rotation is None:
        return name
    for swap in reversed(swaps_of(name, settings, swaps)):
        if swap.starts_wall <= at_wall < swap.ends_wall:
            return swap.person
    return rotation.people[_turn(rotation, at_wall) % len(rotation.people)]


def fallback_of(channel: str, settings: Settings, swaps: Swaps, at_wall: float) -> str:
    """The channel that is the fallback of `channel` now, or ""."""
    named = settings.channels[channel].fallback if channel in settings.channels else ""
    person = channel_of(named, settings, swaps, at_wall)
    # A swap can put a channel on call in its own fallback. The configuration cannot.
    return channel_of(named, settings, (), at_wall) if person == channel else person


def people_of(name: str, settings: Settings) -> tuple[str, ...]:
    """Every channel that a name of a channel or rotation may stand for, without swaps."""
    return settings.rotations[name].people if name in settings.rotations else (name,)


def went_to(name: str, item: Notification, settings: Settings, swaps: Swaps) -> bool:
    """True if `item` is addressed to the person who was then on call in the rotation `name`."""
    return name in settings.rotations and channel_of(name, settings, swaps, item.created_wall) == item.channel


def swaps_of(name: str, settings: Settings, swaps: Swaps) -> list[Swap]:
    """The swaps of a rotation, except those whose channel can no longer get alerts."""
    channels = settings.alert_channels if swaps else {}
    return [swap for swap in swaps or () if swap.rotation == name and swap.person in channels]


def shifts(name: str, settings: Settings, swaps: Swaps, at_wall: float) -> Iterator[Turn]:
    """The shift at `at_wall` and those after it. Consecutive turns of one person are one shift."""
    rotation = settings.rotations[name]
    edges = [wall for swap in swaps_of(name, settings, swaps) for wall in (swap.starts_wall, swap.ends_wall)]
    person = channel_of(name, settings, swaps, at_wall)
    while True:
        later = [wall for wall in edges if wall > at_wall]
        if len(set(rotation.people)) > 1:
            later.append(_handover_wall(rotation, _turn(rotation, at_wall) + 1))
        if not later:
            yield Turn(person, 0.0)
            return
        at_wall = min(later)
        following = channel_of(name, settings, swaps, at_wall)
        if following != person:
            yield Turn(person, at_wall)
            person = following


def _turn(rotation: Rotation, at_wall: float) -> int:
    """The number of the turn at `at_wall`. It counts days of the calendar, which are not all 24 h long."""
    today = datetime.fromtimestamp(at_wall, schedules.zone(rotation.timezone)).date()
    first, length = _first_turn(rotation)
    turn = (today - first) // length
    return turn if _handover_wall(rotation, turn) <= at_wall else turn - 1


def _first_turn(rotation: Rotation) -> tuple[date, timedelta]:
    """The day on which turn 0 begins, and the length of a turn."""
    if rotation.weekday is None:
        return rotation.start, timedelta(days=1)
    since = timedelta(days=(rotation.start.weekday() - rotation.weekday) % 7)
    return rotation.start - since, timedelta(weeks=1)


def _handover_wall(rotation: Rotation, turn: int) -> float:
    """When a turn begins. A time that the clock skips or repeats is treated as in every other schedule."""
    first, length = _first_turn(rotation)
    midnight = datetime.combine(first + turn * length, time(), schedules.zone(rotation.timezone))
    hour, minute = divmod(rotation.minute, 60)
    # Where the clock skips the last hour of a day, that day's handover is at this midnight.
    after_wall = midnight.timestamp() - (1 if hour < 12 else 0)
    return schedules.next_of(f"{minute} {hour} * * *", rotation.timezone, after_wall)
