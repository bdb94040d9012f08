"""The outages of one row, from its history and its incidents.

The history also stops at maintenance, a pause and a gap in the data. None of these is a recovery.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Sequence

from watchtower.core.history.uptime import BRIDGED_S, MergedOutage
from watchtower.core.model import Incident
from watchtower.core.statuspage.rows import Row
from watchtower.web.statuspage.document import STATUSES, PublicOutage, PublicStatus, public_time, worst


def outages_of(
    row: Row,
    status: PublicStatus,
    history: Sequence[MergedOutage],
    incidents: Sequence[Incident],
    in_maintenance: Collection[str],
) -> Iterator[PublicOutage]:
    """The row's outages. `status` is its current status; `incidents` are those known for its services."""
    opened = {one.service: one for one in incidents if one.is_open and one.service not in in_maintenance}
    began_wall = since_wall = min((one.since_wall for one in opened.values()), default=math.inf)
    for one in history:
        # The history is some seconds behind the incident of a service that was resumed or renamed.
        is_resumed = since_wall - one.to_wall <= BRIDGED_S and any(name in opened for name in one.unrecovered)
        is_current = one.to_wall > since_wall or is_resumed
        if is_current and status.is_failing:
            began_wall = min(began_wall, _as_announced(one, incidents)[1])
        elif one.unrecovered:
            seen_wall = 0 if one.is_ongoing else one.to_wall
            yield _outage(row, *_as_announced(one, incidents), last_seen_wall=seen_wall)
        elif not is_current:
            yield _outage(row, STATUSES[one.status], one.from_wall, ended=one)
    if status.is_failing and opened:
        yield _outage(row, status, began_wall)


def _as_announced(outage: MergedOutage, incidents: Sequence[Incident]) -> tuple[PublicStatus, float]:
    """The outage's status and start according to its incidents, which determine its feed id.

    Incidents begin earlier than the history does.
    """
    during = [
        one
        for one in incidents
        if one.since_wall < outage.to_wall and (one.is_open or one.closed_wall > outage.from_wall)
    ]
    status = worst(STATUSES[one.level] for one in [one for one in during if one.is_open] or during)
    since_wall = min((one.since_wall for one in during), default=outage.from_wall)
    return status if status.is_failing else STATUSES[outage.status], since_wall


def _outage(
    row: Row,
    status: PublicStatus,
    from_wall: float,
    *,
    last_seen_wall: int = 0,
    ended: MergedOutage | None = None,
) -> PublicOutage:
    return PublicOutage(
        id=f"{row.id}-{int(from_wall)}",
        component=row.title,
        status=status,
        started_at=public_time(from_wall),
        ended_at=public_time(ended.to_wall) if ended else None,
        recovered_at=public_time(ended.recovered_wall) if ended else None,
        last_seen_at=public_time(last_seen_wall) if last_seen_wall else None,
    )
