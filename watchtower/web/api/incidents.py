"""Incidents: listing, details and acknowledgement.

Lists have open incidents first, then the newest. A cursor names the last item of a page, so an incident that
changes between two pages may appear twice but is never skipped.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from functools import partial
from itertools import islice
from operator import attrgetter
from typing import Annotated, Any, Final

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import asdict, replace

from watchtower.core.alerting import routing
from watchtower.core.alerting.incidents import Ending, ending_of
from watchtower.core.alerting.unnotified import Deliveries, Unnotified
from watchtower.core.commands import Acknowledge, AddNote
from watchtower.core.dependencies.causes import AffectedServices, impact
from watchtower.core.formatting import clean, to_datetime
from watchtower.core.history.archive import Summary
from watchtower.core.history.downtime import downtime, level_since_wall
from watchtower.core.ledger.incidents import NOTE_CHARS_MAX, note_refusal
from watchtower.core.meanings import StepKind
from watchtower.core.model import (
    DRILL_PREFIX,
    REASON_MAX,
    Acknowledgement,
    Incident,
    Level,
    Muted,
    MuteReason,
    Note,
    Severity,
    State,
    Step,
)
from watchtower.core.records.prometheus import Alert, is_posted
from watchtower.core.rules import urgency
from watchtower.core.schema.prometheus import alert_links, shown_annotations, shown_labels
from watchtower.core.status import Snapshot
from watchtower.web.api.names import incident_number
from watchtower.web.api.notifications import (
    EvidenceDoc,
    NotificationDoc,
    evidence_docs,
    notification_docs,
    title_of,
)
from watchtower.web.api.statuses import INCIDENT_STATUSES
from watchtower.web.auth import Scope, author
from watchtower.web.caching import DocumentList
from watchtower.web.filtering import Field, Listing, Query
from watchtower.web.routes import (
    CURSOR,
    LIMIT,
    BadBody,
    BadQuery,
    HttpError,
    LongText,
    NotFound,
    Resource,
    ShortText,
    json_body,
    page_size,
    parse_number,
    route,
)

_REPEAT_S: Final = 60.0
"""An identical note within this time is treated as a double click or a retry on another peer."""
ARCHIVED_ALERTS_MAX: Final = 2_000
"""The most archived alerts whose labels one page compares. Each has to be decoded."""
ARCHIVED_DEPENDENTS_MAX: Final = 200
"""The most archived dependents in an incident's details. `folded` still lists all their numbers."""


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
    """An acknowledgement. `predates_relapse`: the present failure began later, and rings if it lasts."""

    by: str
    note: str
    at: datetime | None
    predates_relapse: bool = False


class DowntimeDoc(Struct, frozen=True, kw_only=True):
    """The outages of an incident. `since` and `until` are the start and end of the latest.

    `down_s` is for how long the service was down in all `count` of them. While it is down, `until` and
    `down_s` are null.
    """

    since: datetime | None
    until: datetime | None
    down_s: float | None
    count: int


class IncidentDoc(Struct, frozen=True, kw_only=True):
    """An incident. `since` is the first failure, and `opened_at` is when the majority agreed.

    Once it is resolved, `level`, `reason`, `severity` and `evidence` describe its worst status. `levels`
    lists every status that it has had. `withheld` says why it is muted. `folded` lists the incidents that are
    grouped under it. `ending` is null while it is open; only `resolved` is a recovery.

    `status_since` is when it got its present status or, once it has ended, when it stopped failing. `outage`
    is null if the service was never down. `end_due_at` is set while an outage or a warning has stopped: its
    end is announced then, unless it fails again.

    `unnotified` says why nobody was notified. It is null if somebody was, or may have been. The status leaves
    it out.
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
    status_since: datetime | None
    outage: DowntimeDoc | None
    end_due_at: datetime | None
    unnotified: Unnotified | UnsetType | None = UNSET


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


def is_incident_selected(query: Query[Any], one: Summary) -> bool:
    """Whether an incident is about a service or an alert that the query selects."""
    return query.selects(one.service, one.severity, partial(_alert_of, query, one))


def _alert_of(query: Query[Any], one: Summary) -> Alert | None:
    if incident := query.snap.state.incidents.get(one.number):
        return incident.alert or None
    decoded = query.once(_archived_alerts)
    if is_posted(one.service) and (record := query.snap.archive.get(one.number)):
        decoded.add(one.number)
        return record.incident.alert or None
    return None


def _archived_alerts(_query: Query[Any]) -> set[int]:
    """The numbers of the archived alerts that a query has decoded."""
    return set()


INCIDENTS: Final = Listing[Summary](
    statuses=INCIDENT_STATUSES,
    is_about=is_incident_selected,
    period=lambda one: (one.since_wall, one.closed_wall or math.inf),
    fields={"severity": Field(lambda one: one.severity, lambda _: Severity)},
    own=(CURSOR, LIMIT),
    strict=("state", "severity", "since", "until"),
)


class IncidentsApi(Resource):
    """Handlers for incidents. Forms and action links also use `acknowledge`."""

    @route("GET", "/api/v1/incidents", Scope.READ, query=INCIDENTS.params)
    async def incidents(self, request: web.Request) -> IncidentList:
        """Incidents: open ones first, then the newest."""
        return incident_list(self._snapshot(), request.query)

    @route("GET", "/api/v1/incidents/{number}", Scope.READ)
    async def incident(self, request: web.Request) -> IncidentDetail:
        """One incident with its timeline, notifications, cause and impact."""
        detail = incident_detail(self._snapshot(), self._number(request))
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
        incident = await self.acknowledge(self._number(request), by, body.note, withdraw=withdraw)
        return incident_docs(self._snapshot(), [incident])[0]

    @route("POST", "/api/v1/incidents/{number}/notes", Scope.WRITE, status=201, body=NoteBody, errors=(409,))
    async def note(self, request: web.Request) -> NoteDoc:
        """Add a note to an open or resolved incident: `{"text": "rolled back", "by": "Jane"}`."""
        body = await json_body(request, NoteBody)
        return _note_doc(await self.add_note(self._number(request), author(request, body.by), body.text))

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
        if not withdraw and ack.repeats(incident.current_ack):
            return incident
        new_ack = None if withdraw else ack
        command = Acknowledge(incident=number, ack=new_ack, by=by, at_wall=at_wall, by_link=by_link)
        await self._propose(command, "not withdrawn" if withdraw else "not acknowledged")
        return self._snapshot().state.incidents.get(number, incident)

    def _number(self, request: web.Request) -> int:
        return incident_number(self._snapshot(), request.match_info["number"])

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
    snap: Snapshot, params: Mapping[str, str], ranks: Mapping[int, int] | None = None
) -> IncidentList:
    """The page that the parameters of INCIDENTS ask for. Raises BadQuery."""
    page, following, hint = incident_page(snap, params, ranks)
    return IncidentList(incident_docs(snap, page), following, hint)


def incident_page(
    snap: Snapshot, params: Mapping[str, str], ranks: Mapping[int, int] | None = None
) -> tuple[list[Incident], str | None, str]:
    """The incidents of `incident_list`, the cursor of the next page, and the hint.

    With `ranks`, by number, open incidents are in that order, and their cursor counts those already shown.
    """
    query, limit = Query(INCIDENTS, snap, params), page_size(params.get("limit", ""))
    cursor = params.get("cursor", "")
    skipped = urgency.shown_before(cursor) if ranks is not None else 0
    is_past_open, below = _incident_cursor("" if skipped else cursor)
    opened = [] if is_past_open else [one for one in open_incidents(snap.state) if one.number < below]
    if ranks is not None:
        opened.sort(key=lambda one: ranks.get(one.number, -1))
    found = query.select(map(Summary.of, opened))[skipped:]
    last = None
    if len(found) <= limit and not query.requires("open"):
        resolved, last = _search_resolved(query, below if is_past_open else math.inf, limit + 1 - len(found))
        found += resolved
    if len(found) > limit:
        last = found[limit - 1]
    following = f"{'c' if last.closed_wall else 'o'}{last.number}" if last else None
    if last and not last.closed_wall and ranks is not None:
        following = urgency.cursor_after(skipped + limit)
    return _incidents(snap, (one.number for one in found[:limit])), following, query.hint


def _search_resolved(query: Query[Summary], below: float, count: int) -> tuple[list[Summary], Summary | None]:
    """The newest `count` that match, and the last one examined if the search had to stop before that."""
    ledger = query.snap.state.incidents
    resolved = [one for one in query.snap.archive.summaries() if one.number not in ledger]
    resolved += [Summary.of(one) for one in ledger.values() if not one.is_open]
    resolved.sort(key=attrgetter("number"), reverse=True)
    decoded, stopped_at = query.once(_archived_alerts), None

    def examined() -> Iterator[Summary]:
        nonlocal stopped_at
        for one in resolved:
            if one.number < below:
                yield one
            if len(decoded) >= ARCHIVED_ALERTS_MAX:
                query.add_hint("older incidents were not searched yet: continue with the next page")
                stopped_at = one
                return

    found = list(islice(query.with_status(query.covered(examined()), INCIDENT_STATUSES), count))
    return found, stopped_at


def _incidents(snap: Snapshot, numbers: Iterable[int]) -> list[Incident]:
    return [one for number in numbers if (one := snap.archive.incident(snap.state, number))]


def incident_docs(snap: Snapshot, incidents: Iterable[Incident]) -> list[IncidentDoc]:
    """Incidents as they are shown in lists."""
    grouped, shown = _grouped(snap.state), [*incidents]
    deliveries = Deliveries(snap.state, snap.archive, shown)
    return [
        replace(
            _incident_doc(snap, one, grouped.get(one.number, [])),
            # Without a majority, a peer sends alerts that the ledger does not have yet.
            unnotified=None
            if one.is_open and one.service in snap.unconfirmed
            else deliveries.unnotified(one),
        )
        for one in shown
    ]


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
        alert=alert_doc(alert) if alert else None,
        root=incident_docs(snap, [root])[0] if root else None,
        impact=_impact_doc(snap, incident),
        dependents=incident_docs(snap, _incidents(snap, dependents)),
        timeline=[
            StepDoc(at=to_datetime(step.at_wall), level=step.level, reason=_timeline_text(step))
            for step in incident.timeline
        ],
        notes=[_note_doc(note) for note in incident.notes or ()],
        told_by=_rule(snap, incident) if incident.is_open else "",
        notifications=notification_docs(snap, sorted(items.values(), key=lambda item: item.order)),
    )


def alert_doc(alert: Alert) -> AlertDoc:
    """What is shown of an alert from Prometheus."""
    return AlertDoc(shown_labels(alert), shown_annotations(alert), alert_links(alert))


def _note_doc(note: Note) -> NoteDoc:
    return NoteDoc(at=to_datetime(note.at_wall), by=note.by, text=note.text)


def _timeline_text(step: Step) -> str:
    """Reword a timeline entry. The ledger keeps the first release's text, so that all peers agree."""
    match step.kind:
        case StepKind.MUTED:
            return f"muted: {step.meaning.detail}"
        case StepKind.UNMUTED:
            return "no longer muted"
        case StepKind.SEEN_UP_ALONE:
            return "one peer reported it as recovered while there was no majority"
        case _:
            return step.reason


def _rule(snap: Snapshot, incident: Incident) -> str:
    found = routing.audience(
        incident.service,
        incident.level,
        incident.severity,
        settings=snap.settings,
        alert=incident.alert or None,
        at_wall=snap.now.wall,
        certificate=(snap.state.certificates or {}).get(incident.service),
    )
    return found.reason


def _ack_doc(incident: Incident) -> AckDoc | None:
    ack, is_outdated = incident.ack, incident.current_ack is None
    if ack is None:
        return None
    return AckDoc(by=ack.by, note=ack.note, at=to_datetime(ack.at_wall), predates_relapse=is_outdated)


def _incident_doc(snap: Snapshot, incident: Incident, grouped: list[int]) -> IncidentDoc:
    problem = incident.problem
    # An alert from Prometheus and a drill have a status, but nothing is known to be down.
    is_probed = not (is_posted(incident.service) or incident.service.startswith(DRILL_PREFIX))
    since_wall = level_since_wall(incident) if is_probed else incident.closed_wall or incident.since_wall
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
        withheld=muted_doc(incident.muted),
        ack=_ack_doc(incident),
        flapping=incident.is_flapping,
        folded=grouped,
        evidence=evidence_docs(incident.evidence),
        ending=ending_of(incident),
        status_since=to_datetime(since_wall),
        outage=_downtime_doc(incident, snap.now.wall) if is_probed else None,
        end_due_at=to_datetime(problem.ends_wall)
        if problem and incident.is_open and incident.awaits_end
        else None,
    )


def muted_doc(why: Muted | None) -> MutedDoc | None:
    """A reason for muting as the API shows it."""
    if why is None:
        return None
    return MutedDoc(why=why.why, text=why.text, until=to_datetime(why.until_wall), root=why.root or None)


def _downtime_doc(incident: Incident, now_wall: float) -> DowntimeDoc | None:
    found = downtime(incident, now_wall)
    if found is None:
        return None
    return DowntimeDoc(
        since=to_datetime(found.since_wall),
        until=to_datetime(found.until_wall),
        # A length that grows would change the cached document and its ETag all the time.
        down_s=round(found.down_s, 3) if found.until_wall else None,
        count=found.count,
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
