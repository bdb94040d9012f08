"""The needs whose warning has begun recently. They mute no outage, and are only named in its alerts.

A warning that has stood for weeks says nothing about today's outage, so each condition counts from its own
start. This is a part of facts.py: it reads the ledger, and need_warnings.py words the result.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.dependencies.causes import dependencies_of
from watchtower.core.model import DOWN_FOR_SOME, Course, Evidence, Incident, Level, Opinion, State
from watchtower.core.probing.conditions import condition_name
from watchtower.core.rules import placement
from watchtower.core.settings import Service, Settings

RECENT_S: Final = 600.0
_MILD: Final = (Level.DEGRADED, Level.PARTIAL)


class RecentWarning(Struct, frozen=True, kw_only=True):
    """The part of a service's warning that is recent.

    `evidence` has only the votes and the conditions of that part. Without any, `reason` says what is wrong.
    """

    service: str
    began_wall: float
    evidence: tuple[Evidence, ...] = ()
    reason: str = ""
    is_flapping: bool = False


def of_needs(
    names: Collection[str], state: State, settings: Settings, at_wall: float
) -> tuple[RecentWarning, ...]:
    """The recent warnings of all that `names` need, directly or not, the nearest first."""
    found = []
    for need in dependencies_of(settings, *names):
        incident, service = state.open_incident(need), settings.services.get(need)
        if incident and service and (warning := _recent_part(incident, service, state, at_wall)):
            found.append(warning)
    return tuple(found)


def _is_recent(wall: float, at_wall: float) -> bool:
    """A warning may begin while the alert waits to be sent. A start far beyond that is a wrong clock's."""
    return abs(at_wall - wall) <= RECENT_S


def _recent_part(incident: Incident, service: Service, state: State, at_wall: float) -> RecentWarning | None:
    course = incident.course or Course()
    warning = course.warning
    whole = RecentWarning(
        service=service.name,
        began_wall=_began_wall(incident, course),
        evidence=incident.evidence,
        reason=incident.reason,
        is_flapping=bool(warning and warning.is_flapping),
    )
    if incident.level is Level.UP and warning and not course.outage:  # between two failures of the warning
        whole = replace(whole, evidence=(), reason=warning.cause)
    elif incident.level not in _MILD:
        return None
    if _is_recent(whole.began_wall, at_wall):
        return whole

    starts = _starts_of_conditions(incident, course, service, state)
    recent = {name for name, wall in starts.items() if _is_recent(wall, at_wall)}
    if not recent:
        return None
    evidence = []
    for vote in incident.evidence:
        if vote.opinion is Opinion.DOWN and DOWN_FOR_SOME in recent:
            evidence.append(vote)
        elif vote.opinion is Opinion.DEGRADED and recent != {DOWN_FOR_SOME}:
            # The text of a last vote is cut and has a note, so its parts do not match the conditions.
            text = vote.text if vote.meaning.is_last else _text_of(recent, vote.text, starts.keys(), service)
            evidence.append(replace(vote, text=text))
    return replace(whole, began_wall=max(starts[name] for name in recent), evidence=tuple(evidence))


def _began_wall(incident: Incident, course: Course) -> float:
    """The start of the latest failure of the incident's warning."""
    outage, warning = course.outage, course.warning
    if outage and not outage.well_wall:  # a partial outage, which mutes no dependent that is down
        return outage.failed_wall
    if outage and (warning is None or warning.well_wall):  # the course follows only after the outage's wait
        return outage.well_wall
    return warning.failed_wall if warning else incident.since_wall


def _starts_of_conditions(
    incident: Incident, course: Course, service: Service, state: State
) -> dict[str, float]:
    """The start of each failing condition; 0.0 if it is as old as the warning."""
    added = incident.added_conditions or {}
    starts = {name: added.get(name, 0.0) for name in course.failing_conditions}
    if course.outage is None:
        return starts
    # Until the end of the outage is announced, the course has the conditions from before it.
    peers = (vote.peer for vote in incident.evidence if vote.opinion is Opinion.DEGRADED)
    failing = {name for peer in peers for name in placement.vote(state, peer, service).conditions or ()}
    return {name: starts.get(name, course.outage.well_wall) for name in failing}


def _text_of(wanted: Collection[str], text: str, failing: Collection[str], service: Service) -> str:
    """The parts of a vote's text that are about the `wanted` conditions; all of it if that is unclear.

    The text has the probe's own warnings, and then one part for each failing line of `warn`.
    """
    parts = text.split("; ")
    names = (condition_name(place, service.warn) for place in range(len(service.warn)))
    of_lines = [name for name in names if name in failing]
    of_probe = set(failing) - {*of_lines, DOWN_FOR_SOME}
    own_count = len(parts) - len(of_lines)
    if own_count < 0 or bool(own_count) != bool(of_probe):
        return text
    kept = [] if of_probe.isdisjoint(wanted) else parts[:own_count]
    kept += [part for name, part in zip(of_lines, parts[own_count:], strict=True) if name in wanted]
    return "; ".join(kept)
