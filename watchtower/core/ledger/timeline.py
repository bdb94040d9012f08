"""Reads past acknowledgements and silences from an incident's timeline, which is their main record."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from watchtower.core.ledger.incidents import TIMELINE_KEPT, Move, move
from watchtower.core.meanings import StepKind
from watchtower.core.model import Incident, MuteReason, Notice, Step

_PLANNED: Final = (MuteReason.SILENCED, MuteReason.MAINTENANCE)


def acknowledged_walls(incident: Incident) -> list[float]:
    """The times of its acknowledgements, including those that have ended."""
    steps = (incident.timeline[place] for place in _actions(incident))
    walls = [step.at_wall for step in steps if step.kind is StepKind.ACKNOWLEDGED]
    return walls or ([incident.ack.at_wall] if incident.ack else [])


def _actions(incident: Incident) -> list[int]:
    """The places of its acknowledgements and withdrawals. An alert's own text may begin like these."""
    return [
        place
        for place, (before, step) in enumerate(pairwise(incident.timeline), 1)
        if step.kind in (StepKind.ACKNOWLEDGED, StepKind.WITHDRAWN)
        and step.level is before.level
        and not step.finding
    ]


def end_of_acknowledgement(incident: Incident) -> Step | None:
    """The withdrawal or the change that has ended its latest acknowledgement, if that has ended."""
    if incident.course:
        return incident.ack_end or None
    if incident.ack is not None or not (places := _actions(incident)):
        return None
    steps = incident.timeline[places[-1] :]
    if steps[0].kind is StepKind.WITHDRAWN:
        return steps[0]
    # The timeline does not mark the change from a finding to none.
    return _first_change(steps) or next(iter(steps[1:]), None)


def possible_end_of_acknowledgement(incident: Incident) -> Step | None:
    """The same, but a full timeline is assumed to have lost the line of an acknowledgement.

    If it has not, that costs a needless page each time that the timeline has been wholly replaced.
    """
    end = end_of_acknowledgement(incident)
    if (
        end is None
        and incident.ack is None
        and not incident.course
        and len(incident.timeline) >= TIMELINE_KEPT
    ):
        return _first_change(incident.timeline)
    return end


def _first_change(steps: Sequence[Step]) -> Step | None:
    """The first step of a kind that ends an acknowledgement."""
    for before, step in pairwise(steps):
        is_other_finding = bool(step.finding) and step.level is before.level
        is_worse = move(before.level, step.level) is Move.WORSENED
        if is_other_finding or is_worse or step.kind is StepKind.SEEN_UP_ALONE:
            return step
    return None


def withdrawn_by(step: Step) -> str:
    """Who has withdrawn the acknowledgement in this step, or ""."""
    return step.meaning.detail if step.kind is StepKind.WITHDRAWN else ""


def predates_end_of_acknowledgement(incident: Incident, notice: Notice) -> bool:
    """True if the incident's acknowledgement may have ended since the notice was written."""
    end = possible_end_of_acknowledgement(incident)
    if end is None:
        return False
    # Any peer may date a withdrawal, and its clock may be behind.
    earlier = incident.timeline[: incident.timeline.index(end)] if end in incident.timeline else ()
    return notice.at_wall < end.at_wall or any(notice.at_wall == step.at_wall for step in earlier)


def silenced_until_wall(incident: Incident) -> float:
    """When the latest silence or maintenance ceased to mute it; 0.0 if none has."""
    mutings = (step for step in incident.timeline if step.kind in (StepKind.MUTED, StepKind.UNMUTED))
    ends = [step.at_wall for before, step in pairwise(mutings) if before.meaning.mute_reason in _PLANNED]
    return ends[-1] if ends else 0.0


def was_silenced_since(incident: Incident, since_wall: float) -> bool:
    """True if a silence or maintenance has begun to mute it after that time."""
    return any(
        step.at_wall > since_wall and step.meaning.mute_reason in _PLANNED for step in incident.timeline
    )
