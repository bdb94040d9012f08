"""The outages of one row, from its history and its incidents.

The history also stops at maintenance, a pause and a gap in the data. None of these is a recovery.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Sequence

from msgspec import Struct

from watchtower.core.history.downtime import last_period, level_since_wall
from watchtower.core.history.uptime import BRIDGED_S, BRIEF_S, MergedOutage, Status
from watchtower.core.model import Incident, Level
from watchtower.core.statuspage.rows import Row
from watchtower.web.statuspage.document import STATUSES, PublicOutage, PublicStatus, public_time, worst


class Recorded(Struct, frozen=True):
    """The `history` of a row, and the `incidents` that are known for its services.

    An incident may have begun as an internal warning, which `internal_until_wall` gives the end of.
    """

    history: Sequence[MergedOutage]
    incidents: Sequence[Incident]
    internal_until_wall: Callable[[str], int]

    def public_wall(self, incident: Incident, level: Level, since_wall: float) -> float:
        """From when customers could notice a status that the incident has had since that time."""
        return (
            since_wall if level is Level.DOWN else max(since_wall, self.internal_until_wall(incident.service))
        )


def outages_of(
    row: Row, status: PublicStatus, recorded: Recorded, unpublished: Collection[str]
) -> Iterator[PublicOutage]:
    """The row's outages. `status` is its current status. The open incidents of `unpublished` do not count."""
    history = recorded.history
    opened = [one for one in recorded.incidents if one.is_open and one.service not in unpublished]
    present = worst(STATUSES[one.level] for one in opened)
    failing = {one.service: one for one in opened if present.is_failing and STATUSES[one.level] is present}
    is_down = present is PublicStatus.OUTAGE
    starts = (recorded.public_wall(one, one.level, level_since_wall(one)) for one in failing.values())
    since_wall = min(starts, default=math.inf)
    began_wall = since_wall = since_wall if is_down else _after_outages(since_wall, history)
    for one in history:
        # The history is some seconds behind the incident of a service that was resumed or renamed.
        is_resumed = since_wall - one.to_wall <= BRIDGED_S and not failing.keys().isdisjoint(one.unrecovered)
        is_current = (one.status is Status.DOWN) is is_down and (one.to_wall > since_wall or is_resumed)
        if is_current and status.is_failing:
            level = next(iter(failing.values())).level
            began_wall = min(began_wall, _announced_wall(one, level, recorded))
        elif one.is_ongoing and is_down and status.is_failing:
            continue  # a warning that the outage has ended, which the history will show in a moment
        elif one.unrecovered:
            yield _unrecovered(row, one, recorded)
        elif not is_current:
            yield _ended(row, one)
    if status.is_failing and failing:
        yield _not_ended(row, present, began_wall)


def _after_outages(since_wall: float, history: Sequence[MergedOutage], until_wall: float = math.inf) -> float:
    """The start of a warning, or the end of the last outage that another service of the row had during it.

    The incident and the history differ by seconds about a service's own outage. That must not change an id.
    """
    ends = (one.to_wall for one in history if one.status is Status.DOWN and not one.is_ongoing)
    return max((end for end in ends if since_wall + BRIEF_S < end <= until_wall), default=since_wall)


def _periods(outage: MergedOutage, level: Level, recorded: Recorded) -> list[tuple[float, float]]:
    """The latest time with that status of each incident that was open during the outage, unless earlier."""
    during = (one for one in recorded.incidents if one.since_wall < outage.to_wall)
    during = (one for one in during if one.is_open or one.closed_wall > outage.from_wall)
    latest = ((one, period) for one in during if (period := last_period(one, level)))
    periods = ((recorded.public_wall(one, level, start), end) for one, (start, end) in latest)
    return [(start, end or math.inf) for start, end in periods if not 0 < end <= outage.from_wall]


def _announced_wall(outage: MergedOutage, level: Level, recorded: Recorded) -> float:
    """The outage's start according to its incidents, which determines its feed id.

    Incidents begin earlier than the history does.
    """
    since_wall = min((start for start, _ in _periods(outage, level, recorded)), default=None)
    if since_wall is None:
        return outage.from_wall if Level(outage.status) is level else math.inf
    return since_wall if level is Level.DOWN else _after_outages(since_wall, recorded.history, outage.to_wall)


def _unrecovered(row: Row, outage: MergedOutage, recorded: Recorded) -> PublicOutage:
    """An outage whose end was not seen, with the status and the start that it had while it was seen."""
    level = Level(outage.status)
    if level is not Level.DOWN:
        milder = (Level.DEGRADED, Level.PARTIAL)
        ends = {one: end for one in milder for _, end in _periods(outage, one, recorded)}
        level = max(ends, key=ends.__getitem__, default=level)
    since_wall = _announced_wall(outage, level, recorded)
    if since_wall > outage.to_wall:  # it has failed again since
        since_wall = outage.from_wall
    return _not_ended(row, STATUSES[level], since_wall, 0 if outage.is_ongoing else outage.to_wall)


def _not_ended(row: Row, status: PublicStatus, from_wall: float, last_seen_wall: int = 0) -> PublicOutage:
    return PublicOutage(
        id=f"{row.id}-{int(from_wall)}",
        component=row.title,
        status=status,
        started_at=public_time(from_wall),
        ended_at=None,
        last_seen_at=public_time(last_seen_wall) if last_seen_wall else None,
    )


def _ended(row: Row, outage: MergedOutage) -> PublicOutage:
    return PublicOutage(
        # Earlier releases counted the lead as part of the outage, and feeds have published that id.
        id=f"{row.id}-{outage.from_wall - outage.lead_s}",
        component=row.title,
        status=STATUSES[outage.status],
        started_at=public_time(outage.from_wall),
        ended_at=public_time(outage.to_wall),
        recovered_at=public_time(outage.recovered_wall),
        worsened=outage.has_worsened,
    )
