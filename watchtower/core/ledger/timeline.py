"""Reads past acknowledgements and silences from an incident's timeline, which is their main record."""

from __future__ import annotations

from itertools import pairwise
from typing import Final

from watchtower.core.meanings import StepKind
from watchtower.core.model import Incident, MuteReason, Notice, Step

PLANNED: Final = (MuteReason.MAINTENANCE, MuteReason.SILENCED)
"""The reasons to mute that people have set. On a cause, they pause the time limit of its dependents."""


def acknowledged_walls(incident: Incident) -> list[float]:
    """The times of its acknowledgements, including those that have ended."""
    steps = (incident.timeline[place] for place in action_places(incident))
    walls = [step.at_wall for step in steps if step.kind is StepKind.ACKNOWLEDGED]
    return walls or ([incident.ack.at_wall] if incident.ack else [])


def action_places(incident: Incident) -> list[int]:
    """The places of its acknowledgements and withdrawals. An alert's own text may begin like these."""
    return [
        place
        for place, (before, step) in enumerate(pairwise(incident.timeline), 1)
        if step.kind in (StepKind.ACKNOWLEDGED, StepKind.WITHDRAWN)
        and step.level is before.level
        and not step.finding
    ]


def withdrawn_by(step: Step) -> str:
    """Who has withdrawn the acknowledgement in this step, or ""."""
    return step.meaning.detail if step.kind is StepKind.WITHDRAWN else ""


def predates_end_of_acknowledgement(incident: Incident, notice: Notice) -> bool:
    """True if the incident's acknowledgement may have ended since the notice was written."""
    end = incident.ack_end
    if not end:
        return False
    # Any peer may date a withdrawal, and its clock may be behind.
    earlier = incident.timeline[: incident.timeline.index(end)] if end in incident.timeline else ()
    return notice.at_wall < end.at_wall or any(notice.at_wall == step.at_wall for step in earlier)


def silenced_until_wall(incident: Incident) -> float:
    """When the latest silence or maintenance ceased to mute it; 0.0 if none has."""
    mutings = (step for step in incident.timeline if step.kind in (StepKind.MUTED, StepKind.UNMUTED))
    ends = [step.at_wall for before, step in pairwise(mutings) if before.meaning.mute_reason in PLANNED]
    return ends[-1] if ends else 0.0


def was_silenced_since(incident: Incident, since_wall: float) -> bool:
    """True if a silence or maintenance has begun to mute it after that time."""
    return any(
        step.at_wall > since_wall and step.meaning.mute_reason in PLANNED for step in incident.timeline
    )
