"""The timeline of an incident: changes of status, notifications and notes in the order of time."""

from __future__ import annotations

import heapq
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Final

from msgspec import Struct

from watchtower.core.meanings import StepKind
from watchtower.core.model import DRILL_PREFIX, Step
from watchtower.core.records.certificates import is_certificate
from watchtower.web.api.incidents import IncidentDetail, StepDoc
from watchtower.web.api.notifications import NotificationDoc

_ACTIONS: Final = frozenset((StepKind.ACKNOWLEDGED, StepKind.WITHDRAWN, StepKind.MUTED, StepKind.UNMUTED))


class Entry(Struct, frozen=True, kw_only=True):
    """One line. `kind` is first, status, action, notification or note. `level` is set for a status."""

    at: datetime | None
    kind: str
    title: str = ""
    text: str = ""
    level: str = ""
    notification: NotificationDoc | None = None


def timeline(incident: IncidentDetail, steps: Sequence[Step]) -> list[Entry]:
    """The entries, oldest first. The incident's `steps` keep the log's order, whatever the clocks said."""
    others = [
        *(
            Entry(at=one.settled_at or one.created_at, kind="notification", notification=one)
            for one in incident.notifications
        ),
        *(Entry(at=note.at, kind="note", title=note.by, text=note.text) for note in incident.notes),
    ]
    return list(heapq.merge(_steps(incident, steps), sorted(others, key=_wall), key=_wall))


def _wall(entry: Entry) -> float:
    return entry.at.timestamp() if entry.at else 0.0


def _steps(incident: IncidentDetail, steps: Sequence[Step]) -> Iterator[Entry]:
    if incident.since and not incident.service.startswith(DRILL_PREFIX):
        has_failed = incident.evidence and not is_certificate(incident.service)
        title = "First failed probe" if has_failed else "Problem began"
        yield Entry(at=incident.since, kind="first", title=title)
    if incident.timeline and incident.timeline[0].at != incident.opened_at:
        text = "its first changes are no longer stored"
        yield Entry(at=incident.opened_at, kind="action", title="Incident opened", text=text)
    for step, shown in zip(steps, incident.timeline, strict=True):
        if step.kind is StepKind.OUTAGE_ENDED:
            yield Entry(at=shown.at, kind="action", title="Outage ended", text=f"still {step.level}")
        else:
            yield _action(shown) if step.kind in _ACTIONS else _status(incident, shown)


def _action(step: StepDoc) -> Entry:
    title, _, text = step.reason.partition(": ")
    return Entry(at=step.at, kind="action", title=title[0].upper() + title[1:], text=text)


def _status(incident: IncidentDetail, step: StepDoc) -> Entry:
    title, level = f"Now {step.level}", str(step.level)
    if step is incident.timeline[-1] and incident.ending:
        title, level = incident.ending.capitalize(), level if incident.ending == "resolved" else "closed"
    elif incident.service.startswith(DRILL_PREFIX):
        title, level = "Fire drill started", "drill"
    elif step.at == incident.opened_at:
        title = f"Incident opened: {step.level}"
    return Entry(at=step.at, kind="status", title=title, text=step.reason, level=level)
