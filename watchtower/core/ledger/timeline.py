"""Reads past acknowledgements and silences from an incident's timeline, which is their only record."""

from __future__ import annotations

from itertools import pairwise
from typing import Final

from watchtower.core.ledger.incidents import MUTED, SEEN_UP_ALONE, Move, move
from watchtower.core.model import Incident, Notice, Step

ACKNOWLEDGED: Final = "acknowledged by "
WITHDRAWN: Final = "acknowledgement withdrawn by "
_SILENCED: Final = (f"{MUTED}silenced", f"{MUTED}in maintenance")


def acknowledged_walls(incident: Incident) -> list[float]:
    """The times of its acknowledgements, including those that have ended."""
    return [step.at_wall for step in incident.timeline if step.reason.startswith(ACKNOWLEDGED)]


def end_of_acknowledgement(incident: Incident) -> Step | None:
    """The withdrawal or the change that has ended its latest acknowledgement, if that has ended."""
    if incident.ack is not None:
        return None
    change = None
    for step, before in pairwise(reversed(incident.timeline)):
        if step.reason.startswith(WITHDRAWN):
            return step
        if move(before.level, step.level) is Move.WORSENED or step.finding or step.reason == SEEN_UP_ALONE:
            change = step
        if before.reason.startswith(ACKNOWLEDGED):
            return change or step
    return None


def withdrawn_by(step: Step) -> str:
    """Who has withdrawn the acknowledgement in this step, or ""."""
    return step.reason.removeprefix(WITHDRAWN) if step.reason.startswith(WITHDRAWN) else ""


def predates_end_of_acknowledgement(incident: Incident, notice: Notice) -> bool:
    """True if the incident's acknowledgement has ended since the notice was written."""
    end = end_of_acknowledgement(incident)
    if end is None:
        return False
    # Any peer may date a withdrawal, and its clock may be behind.
    earlier = incident.timeline[: incident.timeline.index(end)]
    return notice.at_wall < end.at_wall or any(notice.at_wall == step.at_wall for step in earlier)


def was_silenced_since(incident: Incident, since_wall: float) -> bool:
    """True if a silence or maintenance has begun to mute it after that time."""
    return any(step.at_wall > since_wall and step.reason.startswith(_SILENCED) for step in incident.timeline)
