"""Incidents: listing, details and acknowledgement.

Lists have open incidents first, then the newest. A cursor names the last item of a page, so an incident that
changes between two pages may appear twice but is never skipped.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from operator import attrgetter
from typing import Annotated, Final, Literal

from aiohttp import web
from msgspec import Meta, Struct
from msgspec.structs import asdict

from watchtower.core.alerting import routing
from watchtower.core.alerting.incidents import Ending, ending_of
from watchtower.core.commands import Acknowledge, AddNote
from watchtower.core.dependencies.causes import AffectedServices, impact
from watchtower.core.formatting import clean, to_datetime
from watchtower.core.history.archive import Selection
from watchtower.core.keys import InvalidValue
from watchtower.core.ledger.incidents import NOTE_CHARS_MAX, SEEN_UP_ALONE, note_refusal
from watchtower.core.model import (
    DRILL_PREFIX,
    REASON_MAX,
    Acknowledgement,
    Incident,
    Level,
    MuteReason,
    Note,
    Severity,
    State,
)
from watchtower.core.records.prometheus import Alert
from watchtower.core.rules import urgency
from watchtower.core.schema.prometheus import alert_links, shown_annotations, shown_labels
from watchtower.core.status import Snapshot
from watchtower.core.values import parse_duration
from watchtower.web.api.notifications import (
    EvidenceDoc,
    NotificationDoc,
    evidence_docs,
    notification_docs,
    title_of,
)
from watchtower.web.api.services import service_named
from watchtower.web.auth import Scope, author
from watchtower.web.caching import DocumentList
from watchtower.web.routes import (
    CURSOR,
    LIMIT,
    BadBody,
    BadQuery,
    HttpError,
    LongText,
    NotFound,
    Param,
    Resource,
    ShortText,
    json_body,
    page_size,
    parse_number,
    route,
)

_REPEAT_S: Final = 60.0
"""An identical note within this time is treated as a double click or a retry on another peer."""
_TIME_CHARS_MAX: Final = 64
ARCHIVED_DEPENDENTS_MAX: Final = 200
"""The most archived dependents in an incident's details. `folded` still lists all their numbers."""
FILTERS: Final = (
    Param("state", "Only incidents in this state.", Literal["open", "closed"]),
    Param("service", "Only incidents of the service with this name or title."),
    Param(
        "severity", "Only incidents with these severities, separated by commas.", example="critical,warning"
    ),
    Param(
        "since",
        "Only incidents that were open at or after this time (RFC 3339, or a duration ago).",
        example="7d",
    ),
    Param("until", "Only incidents that had begun by this time (RFC 3339, or a duration ago).", example="1h"),
)


class StepDoc(Struct, frozen=True, kw_only=True):
    """One line of an incident's timeline."""

    at: datetime | None
    level: Level
    reason: str


class NoteDoc(Struct, frozen=True, kw_only=True):
    """What a person wrote about an incident."""

    at: datetime | None
    by: str
    text: str


class MutedDoc(Struct, frozen=True, kw_only=True):
    """Why an incident is muted, and `until` when, if known. `root` is the incident that causes it."""

    why: MuteReason
    text: str
    until: datetime | None
    root: int | None


class AckDoc(Struct, frozen=True, kw_only=True):
    """An acknowledgement."""

    by: str
    note: str
    at: datetime | None


class IncidentDoc(Struct, frozen=True, kw_only=True):
    """An incident. `since` is the first failure, and `opened_at` is when the majority agreed.

    Once it is resolved, `level`, `reason`, `severity` and `evidence` describe its worst status. `levels`
    lists every status that it has had. `withheld` says why it is muted. `folded` lists the incidents that are
    grouped under it. `ending` is null while it is open; only `resolved` is a recovery.
    """

    number: int
    service: str
    title: str
    open: bool
    level: Level
    levels: list[Level]
    reason: str
    since: datetime | None
    opened_at: datetime | None
    closed_at: datetime | None
    severity: Severity
    withheld: MutedDoc | None
    ack: AckDoc | None
    flapping: bool
    folded: list[int]
    evidence: list[EvidenceDoc]
    ending: Ending | None


class AffectedDoc(Struct, frozen=True, kw_only=True):
    """A service that depends on the failed one. `degraded` says how it runs without it, if configured."""

    service: str
    title: str
    degraded: str
    failing: bool


class ImpactDoc(Struct, frozen=True, kw_only=True):
    """The `count` of affected services, how many of them are `failing`, and the first of them."""

    count: int
    failing: int
    services: list[AffectedDoc]


class AlertDoc(Struct, frozen=True):
    """The alert from Prometheus that opened an incident."""

    labels: dict[str, str]
    annotations: dict[str, str]
    links: dict[str, str]


class IncidentDetail(IncidentDoc, frozen=True, kw_only=True):
    """An incident with its cause (`root`) and the incidents grouped under it (`dependents`).

    `told_by` is the rule that currently selects its channels. It is empty once the incident is resolved.
    """

    root: IncidentDoc | None
    impact: ImpactDoc
    dependents: list[IncidentDoc]
    timeline: list[StepDoc]
    notes: list[NoteDoc]
    told_by: str
    alert: AlertDoc | None
    notifications: list[NotificationDoc]


class IncidentList(Struct, frozen=True, omit_defaults=True):
    """A page of incidents."""

    incidents: list[IncidentDoc]
    next: str | None
    hint: str = ""


class AckBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`by` adds a person's name to that of the token."""

    by: ShortText = ""
    note: LongText = ""


class NoteBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A new note. `by` adds a person's name to that of the token."""

    text: Annotated[str, Meta(min_length=1, max_length=NOTE_CHARS_MAX)]
    by: ShortText = ""


class IncidentsApi(Resource):
    """Handlers for incidents. Forms and action links also use `acknowledge`."""

    @route("GET", "/api/v1/incidents", Scope.READ, query=(*FILTERS, CURSOR, LIMIT))
    async def incidents(self, request: web.Request) -> IncidentList:
        """Incidents: open ones first, then the newest."""
        return incident_list(self._snapshot(), request.query)

    @route("GET", "/api/v1/incidents/{number}", Scope.READ)
    async def incident(self, request: web.Request) -> IncidentDetail:
        """One incident with its timeline, notifications, cause and impact."""
        detail = incident_detail(self._snapshot(), _number(request))
        if detail is None:
            raise NotFound("this peer has no incident with that number")
        return detail

    @route("POST", "/api/v1/incidents/{number}/ack", Scope.WRITE, body=AckBody, errors=(409,))
    @route("DELETE", "/api/v1/incidents/{number}/ack", Scope.WRITE, body=AckBody, errors=(409,))
    async def ack(self, request: web.Request) -> IncidentDoc:
        """Set or remove the acknowledgement: `{"by": "Jane", "note": "on it"}`, both optional.

        409 for a fire drill, which can only be acknowledged by the link in its message.
        """
        body = await json_body(request, AckBody)
        by, withdraw = author(request, body.by), request.method == "DELETE"
        incident = await self.acknowledge(_number(request), by, body.note, withdraw=withdraw)
        return incident_docs(self._snapshot(), [incident])[0]

    @route("POST", "/api/v1/incidents/{number}/notes", Scope.WRITE, status=201, body=NoteBody, errors=(409,))
    async def note(self, request: web.Request) -> NoteDoc:
        """Add a note to an open or resolved incident: `{"text": "rolled back", "by": "Jane"}`."""
        body = await json_body(request, NoteBody)
        return _note_doc(await self.add_note(_number(request), author(request, body.by), body.text))

    async def add_note(self, number: int, by: str, text: str) -> Note:
        """Add a note, and return it as stored. Raises HttpError."""
        snap = self._snapshot()
        incident = snap.archive.incident(snap.state, number)
        if incident is None:
            raise NotFound(f"incident {number} not found")
        note = Note(by=by, text=clean(text, NOTE_CHARS_MAX), at_wall=snap.now.wall)
        if not note.text or len(text) > NOTE_CHARS_MAX:
            raise BadBody(f"a note must have 1 to {NOTE_CHARS_MAX} characters")
        last = incident.notes[-1] if incident.notes else None
        if last and (last.by, last.text) == (by, note.text) and note.at_wall - last.at_wall < _REPEAT_S:
            return last
        command = AddNote(incident=number, note=note)
        # This is checked before proposing, because a peer of an older release could not read the entry.
        if refusal := note_refusal(snap.state, command, incident):
            raise HttpError(409, "not added", refusal)
        await self._propose(command, "not added")
        return note

    async def acknowledge(
        self, number: int, by: str, note: str = "", *, withdraw: bool = False, by_link: bool = False
    ) -> Incident:
        """Set or withdraw an acknowledgement, and return the updated incident. Raises HttpError."""
        incident = self._open_incident(number)
        if withdraw and incident.ack is None:
            raise HttpError(409, "not withdrawn", f"nobody has acknowledged incident {number}")
        at_wall = self._snapshot().now.wall
        ack = Acknowledgement(by=by, note=clean(note, REASON_MAX), at_wall=at_wall)
        if not withdraw and ack.repeats(incident.ack):
            return incident
        new_ack = None if withdraw else ack
        command = Acknowledge(incident=number, ack=new_ack, by=by, at_wall=at_wall, by_link=by_link)
        await self._propose(command, "not withdrawn" if withdraw else "not acknowledged")
        return self._snapshot().state.incidents.get(number, incident)

    def _open_incident(self, number: int) -> Incident:
        snap = self._snapshot()
        incident = snap.archive.incident(snap.state, number)
        if incident is not None and incident.is_open:
            return incident
        if incident is not None and incident.service.startswith(DRILL_PREFIX):
            detail = "this fire drill has ended: start another with `watchtower drill`"
            raise HttpError(409, "over", detail)
        if incident is not None:
            raise HttpError(409, "over", f"incident {number} is already resolved")
        numbers = ", ".join(str(one.number) for one in open_incidents(snap.state)[:10])
        hint = f"open incidents: {numbers}" if numbers else "no incident is open"
        raise NotFound(f"incident {number} not found; {hint}")


def open_incidents(state: State) -> list[Incident]:
    """Open incidents, newest first."""
    found = [one for one in state.incidents.values() if one.is_open]
    return sorted(found, key=attrgetter("number"), reverse=True)


def incident_list(
    snap: Snapshot, query: Mapping[str, str], ranks: Mapping[int, int] | None = None
) -> IncidentList:
    """The page that a query with FILTERS, cursor and limit asks for. Raises BadQuery."""
    services, hint = service_names(snap, query.get("service", ""))
    selection = Selection(
        services=services,
        severities=_severities(query.get("severity", "")),
        since_wall=_parse_wall(query, "since", snap.now.wall) if query.get("since") else -math.inf,
        until_wall=_parse_wall(query, "until", snap.now.wall) if query.get("until") else math.inf,
    )
    if selection.since_wall > selection.until_wall:
        return IncidentList([], None, "since is later than until")
    page, following = incident_page(
        snap,
        selection,
        wanted=query.get("state", ""),
        cursor=query.get("cursor", ""),
        limit=page_size(query.get("limit", "")),
        ranks=ranks,
    )
    return IncidentList(incident_docs(snap, page), following, hint)


def service_names(snap: Snapshot, text: str) -> tuple[tuple[str, ...], str]:
    """The present and former names of the service with this name or title, and a hint if there is none."""
    if not text:
        return (), ""
    name, hint = text, ""
    if text not in snap.settings.services:
        subjects, lowered = {one.service for one in snap.state.incidents.values()}, text.casefold()
        subjects.update(one for one in snap.archive.subjects() if one.casefold() == lowered)
        name, hint = service_named(text, snap.settings, subjects)
    return (name, *snap.settings.former_names.get(name, ())), hint


def _severities(text: str) -> list[Severity]:
    try:
        return [Severity(word.strip()) for word in dict.fromkeys(text.lower().split(",")) if word]
    except ValueError:
        raise BadQuery("severity must be critical, warning or info, or several separated by commas") from None


def _parse_wall(query: Mapping[str, str], key: str, now_wall: float) -> float:
    text = query[key] if len(query[key]) <= _TIME_CHARS_MAX else ""
    with suppress(InvalidValue):
        return now_wall - parse_duration(text)
    with suppress(ValueError):
        if (at := datetime.fromisoformat(text)).tzinfo:
            return at.timestamp()
    raise BadQuery(
        f"{key} must be a duration like 7d, or a time with its zone like 2026-01-31T00:00:00Z; write + as %2B"
    )


def incident_page(
    snap: Snapshot,
    selection: Selection,
    *,
    wanted: str = "",
    cursor: str = "",
    limit: int = 50,
    ranks: Mapping[int, int] | None = None,
) -> tuple[list[Incident], str | None]:
    """One page of incidents and the cursor of the next (None at the end).

    `wanted` is "", `open` or `closed`; `cursor` is what an earlier page gave. Raises BadQuery.
    With `ranks`, by number, open incidents are in that order, and their cursor counts those already shown.
    """
    if wanted not in {"", "open", "closed"}:
        raise BadQuery("state must be 'open' or 'closed'")
    skipped = urgency.shown_before(cursor) if ranks is not None else 0
    (is_past_open, below), ledger = _incident_cursor("" if skipped else cursor), snap.state.incidents
    matching = list(filter(selection.matches, ledger.values()))
    numbers: list[int] = []
    if wanted != "closed" and not is_past_open:
        numbers += sorted(
            (incident.number for incident in matching if incident.is_open and incident.number < below),
            reverse=True,
        )
    if ranks is not None:
        numbers = sorted(numbers, key=lambda number: ranks.get(number, -1))[skipped:]
    if wanted != "open" and len(numbers) <= limit:
        closed = [number for number in snap.archive.select(selection) if number not in ledger]
        closed += [incident.number for incident in matching if not incident.is_open]
        numbers += sorted((number for number in closed if number < below or not is_past_open), reverse=True)
    page = _incidents(snap, numbers[:limit])
    if len(numbers) <= limit:
        return page, None
    if ranks is not None and page[-1].is_open:
        return page, urgency.cursor_after(skipped + limit)
    return page, f"{'o' if page[-1].is_open else 'c'}{page[-1].number}"


def _incidents(snap: Snapshot, numbers: Iterable[int]) -> list[Incident]:
    return [one for number in numbers if (one := snap.archive.incident(snap.state, number))]


def incident_docs(snap: Snapshot, incidents: Iterable[Incident]) -> list[IncidentDoc]:
    """Incidents as they are shown in lists."""
    grouped = _grouped(snap.state)
    return [_incident_doc(snap, incident, grouped.get(incident.number, [])) for incident in incidents]


def open_incident_docs(snap: Snapshot, known: DocumentList[int, IncidentDoc]) -> list[IncidentDoc]:
    """The open incidents, newest first."""
    grouped = _grouped(snap.state)
    return known.update(
        (snap.settings,),
        [(one.number, (one, grouped.get(one.number))) for one in open_incidents(snap.state)],
        lambda number, _: _incident_doc(snap, snap.state.incidents[number], grouped.get(number, [])),
    )


def incident_detail(snap: Snapshot, number: int) -> IncidentDetail | None:
    """The details of an incident; None if it is not kept."""
    incident, ledger = snap.archive.incident(snap.state, number), snap.state.incidents
    if incident is None:
        return None
    doc = incident_docs(snap, [incident])[0]
    record = None if incident.is_open else snap.archive.get(number)
    items = {item.id: item for item in record.notifications} if record else {}
    items |= {item.id: item for item in snap.state.notifications.values() if item.incident == number}
    root = snap.archive.incident(snap.state, incident.muted.root) if incident.muted else None
    dependents = (one for at, one in enumerate(doc.folded) if at < ARCHIVED_DEPENDENTS_MAX or one in ledger)
    alert = incident.alert
    return IncidentDetail(
        **asdict(doc),
        alert=_alert_doc(alert) if alert else None,
        root=incident_docs(snap, [root])[0] if root else None,
        impact=_impact_doc(snap, incident),
        dependents=incident_docs(snap, _incidents(snap, dependents)),
        timeline=[
            StepDoc(at=to_datetime(step.at_wall), level=step.level, reason=_timeline_text(step.reason))
            for step in incident.timeline
        ],
        notes=[_note_doc(note) for note in incident.notes or ()],
        told_by=_rule(snap, incident) if incident.is_open else "",
        notifications=notification_docs(snap, sorted(items.values(), key=lambda item: item.order)),
    )


def _alert_doc(alert: Alert) -> AlertDoc:
    return AlertDoc(shown_labels(alert), shown_annotations(alert), alert_links(alert))


def _note_doc(note: Note) -> NoteDoc:
    return NoteDoc(at=to_datetime(note.at_wall), by=note.by, text=note.text)


def _number(request: web.Request) -> int:
    return parse_number(request.match_info["number"], "the number of an incident")


def _timeline_text(reason: str) -> str:
    """Reword a timeline entry. The ledger keeps the first release's text, so that all peers agree."""
    if reason == "told from now on":
        return "no longer muted"
    if reason == SEEN_UP_ALONE:
        return "one peer reported it as recovered while there was no majority"
    return f"muted: {reason.removeprefix('not told: ')}" if reason.startswith("not told: ") else reason


def _rule(snap: Snapshot, incident: Incident) -> str:
    found = routing.audience(
        incident.service,
        incident.level,
        incident.severity,
        settings=snap.settings,
        alert=incident.alert or None,
        at_wall=snap.now.wall,
    )
    return found.reason


def _incident_doc(snap: Snapshot, incident: Incident, grouped: list[int]) -> IncidentDoc:
    why, ack = incident.muted, incident.ack
    if not incident.is_open:
        grouped = sorted({*grouped, *snap.archive.grouped_under(incident.number)})
    return IncidentDoc(
        number=incident.number,
        service=incident.service,
        title=title_of(snap, incident.service),
        open=incident.is_open,
        level=incident.level,
        levels=_levels(incident),
        reason=incident.reason,
        since=to_datetime(incident.since_wall),
        opened_at=to_datetime(incident.opened_wall),
        closed_at=to_datetime(incident.closed_wall),
        severity=incident.severity,
        withheld=MutedDoc(
            why=why.why, text=why.text, until=to_datetime(why.until_wall), root=why.root or None
        )
        if why
        else None,
        ack=AckDoc(by=ack.by, note=ack.note, at=to_datetime(ack.at_wall)) if ack else None,
        flapping=incident.is_flapping,
        folded=grouped,
        evidence=evidence_docs(incident.evidence),
        ending=ending_of(incident),
    )


def _levels(incident: Incident) -> list[Level]:
    """The incident's statuses in order, without the recovery. A long timeline may have lost the worst."""
    steps = incident.timeline if incident.is_open else incident.timeline[:-1]
    return list(dict.fromkeys((*(step.level for step in steps), incident.level)))


def _impact_doc(snap: Snapshot, incident: Incident) -> ImpactDoc:
    found = impact(snap.state, snap.settings, incident.service) if incident.is_open else AffectedServices()
    return ImpactDoc(
        count=found.count,
        failing=found.failing,
        services=[
            AffectedDoc(service=row.service, title=row.title, degraded=row.degraded, failing=row.is_failing)
            for row in found.rows
        ],
    )


def _grouped(state: State) -> dict[int, list[int]]:
    """The numbers of the incidents that are grouped under each cause."""
    found: dict[int, list[int]] = {}
    for incident in state.incidents.values():
        if incident.muted is not None and incident.muted.root:
            found.setdefault(incident.muted.root, []).append(incident.number)
    return found


def _incident_cursor(cursor: str) -> tuple[bool, float]:
    """Whether the last incident of the previous page was resolved, and its number."""
    if not cursor:
        return (False, math.inf)
    if cursor[0] not in "oc":
        raise BadQuery("cursor must be the 'next' value of an earlier page")
    return (cursor[0] == "c", parse_number(cursor[1:], "cursor"))
