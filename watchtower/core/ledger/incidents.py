"""Incident transitions and their effect on the ledger.

MOVES defines when an incident opens, worsens, eases or is resolved; `unknown` does none of these. The
functions are called by `apply` after it has checked the command's preconditions.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from watchtower.core import phrases
from watchtower.core.commands import AddNote, Close, Draft, Mute, Open, OutageEnd, Shift
from watchtower.core.ledger import outbox, pagers
from watchtower.core.ledger.transaction import Transaction
from watchtower.core.meanings import Meaning, StepKind
from watchtower.core.model import (
    AUTHOR_MAX,
    NOTES_MAX,
    Acknowledgement,
    Course,
    Grouped,
    Incident,
    Level,
    Muted,
    MuteReason,
    Notice,
    NoticeKind,
    Problem,
    ProblemEnd,
    ServiceRow,
    Severity,
    State,
    Step,
    StoredFlapping,
    WarningAck,
    Worst,
    finding_of,
)
from watchtower.core.versions import (
    ARCHIVE_NOTES_SINCE,
    LATER_ACKS_SINCE,
    NOTES_SINCE,
    TOGETHER_SINCE,
    WORST_LEVEL_SINCE,
)

TIMELINE_KEPT: Final = 50
TURNS_KEPT: Final = 60
ALTERNATIONS: Final = 3
ALTERNATIONS_WITHIN_S: Final = 6 * 3_600.0
"""An incident alternates if it changes to the same finding ALTERNATIONS times within this time."""
NOTE_CHARS_MAX: Final = 1_000
ALL_NOTES_CHARS_MAX: Final = 500_000
"""The limit for all incidents in the ledger together. The state is hashed, so it must stay small."""
_MILDEST_FIRST: Final = (Level.UNKNOWN, Level.UP, Level.PARTIAL, Level.DEGRADED, Level.DOWN)


class Move(StrEnum):
    """A change of an incident's status."""

    OPENED = "opened"
    WORSENED = "worsened"
    EASED = "eased"
    RESOLVED = "resolved"


MOVES: Final[dict[tuple[Level | None, Level], Move]] = {
    (None, Level.PARTIAL): Move.OPENED,
    (None, Level.DEGRADED): Move.OPENED,
    (None, Level.DOWN): Move.OPENED,
    (Level.PARTIAL, Level.DEGRADED): Move.WORSENED,
    (Level.PARTIAL, Level.DOWN): Move.WORSENED,
    (Level.DEGRADED, Level.DOWN): Move.WORSENED,
    (Level.DEGRADED, Level.PARTIAL): Move.EASED,
    (Level.DOWN, Level.PARTIAL): Move.EASED,
    (Level.DOWN, Level.DEGRADED): Move.EASED,
    (Level.PARTIAL, Level.UP): Move.RESOLVED,
    (Level.DEGRADED, Level.UP): Move.RESOLVED,
    (Level.DOWN, Level.UP): Move.RESOLVED,
}


def move(current: Level | None, verdict: Level) -> Move | None:
    """The transition that `verdict` causes from status `current` (None: no open incident)."""
    return MOVES.get((current, verdict))


def open_incident(transaction: Transaction, command: Open) -> None:
    """Add a new incident and its notifications."""
    state = transaction.state
    number = state.last_incident + 1
    incident = Incident(
        number=number,
        service=command.service,
        level=command.level,
        reason=command.reason,
        stored_meaning=command.meaning,
        since_wall=command.since_wall,
        opened_wall=command.at_wall,
        evidence=command.evidence,
        severity=command.severity,
        muted=command.muted,
        grouped=_grouped(None, command.muted, command.at_wall),
        is_flapping=command.is_flapping,
        alert=(state.alerts or {}).get(command.service, UNSET),
        course=command.course,
    )
    incident = noted(incident, command.at_wall, command.reason, command.meaning)
    if command.muted is not None:
        incident = _noted_muting(incident, command.muted, command.at_wall, state.gate)
    row = replace(
        _with_status_change(state.service(command.service), command.at_wall), incident=number, open=True
    )
    transaction.state = replace(state, last_incident=number)
    transaction.put_incident(incident)
    transaction.put_service(command.service, row)
    outbox.add_drafts(transaction, number, command.service, _with_evidence(command), command.at_wall)


def shift_incident(transaction: Transaction, incident: Incident, command: Shift) -> None:
    """Change the status, the finding or the course of an open incident."""
    if command.course and not incident.course:
        _assign_alerts(transaction, incident.number, command.course)
        adopted = replace(
            incident, course=command.course, ack_end=command.ack_end, is_flapping=command.is_flapping
        )
        transaction.put_incident(adopted)
        return
    changed = shifted(incident, command, transaction.state.gate)
    row = before = transaction.state.service(command.service)
    if (incident.level is Level.UP) is not (command.level is Level.UP):
        row = _with_status_change(row, command.at_wall)
    if command.course and incident.course and not _is_explained(transaction, incident):
        row = _with_ended_failures(row, incident.course, command.course)
    if command.end:
        row = _with_ends(row, command.end.counted or ())
    if row is not before:
        transaction.put_service(command.service, row)
    transaction.put_incident(changed)
    if command.end and command.course:
        _end_outage(transaction, changed, command.course.ended[-1], command.end)
    outbox.add_drafts(transaction, incident.number, command.service, _with_evidence(command), command.at_wall)


def shifted(incident: Incident, command: Shift, gate: int) -> Incident:
    """The incident after the command."""
    finding = finding_of(command.evidence)
    is_other = finding != finding_of(incident.evidence)
    changed = replace(
        incident,
        level=command.level,
        reason=command.reason,
        stored_meaning=command.meaning,
        evidence=command.evidence,
        severity=command.severity,
        is_flapping=command.is_flapping,
        course=command.course,
    )
    if gate >= WORST_LEVEL_SINCE:
        changed = _with_worst(changed, worst_of(incident))
    has_line = is_other or (incident.level, incident.reason) != (changed.level, changed.reason)
    before, after = incident.course, command.course
    if not (before and after):
        changed = noted(
            changed, command.at_wall, command.reason, command.meaning, finding if is_other else ""
        )
        is_worse = move(incident.level, changed.level) is Move.WORSENED
        return unacknowledged(changed) if is_worse or _has_new_finding(incident, changed) else changed

    if gate >= TOGETHER_SINCE:
        changed = _with_added_conditions(changed, before, after, command.at_wall)
    begins_outage = bool(after.outage and not before.outage)
    is_outage_worse = _is_worse(before.outage, after.outage, incident.ack)
    warning_ack = incident.warning_ack.ack if incident.warning_ack else incident.ack
    is_warning_worse = _is_worse(before.warning, after.warning, warning_ack)
    if has_line or begins_outage or is_outage_worse or is_warning_worse:
        changed = noted(
            changed, command.at_wall, command.reason, command.meaning, finding if is_other else ""
        )
    if begins_outage:
        return _at_outage(changed)
    if command.end:
        meaning = Meaning(step=StepKind.OUTAGE_ENDED).stored(gate)
        changed = _after_outage(noted(changed, command.at_wall, phrases.OUTAGE_ENDED, meaning))
    if is_warning_worse and changed.warning_ack and warning_ack:
        changed = replace(changed, warning_ack=WarningAck(ack=None, end=changed.timeline[-1]))
    is_worse = is_outage_worse if after.outage else is_warning_worse
    return unacknowledged(changed) if is_worse or _has_new_finding(incident, changed) else changed


def _with_added_conditions(incident: Incident, before: Course, after: Course, at_wall: float) -> Incident:
    """Record the start of a condition. If none is known yet, those that appear are as old as the warning."""
    if not before.conditions or before.conditions == after.conditions:
        return incident
    starts = dict.fromkeys(after.failing_conditions - before.failing_conditions, at_wall)
    starts = (incident.added_conditions or {}) | starts
    added = {name: starts[name] for name in sorted(after.failing_conditions & starts.keys())}
    return replace(incident, added_conditions=added or UNSET)


def _is_worse(old: Problem | None, new: Problem | None, ack: Acknowledgement | None) -> bool:
    """True if a problem has become more than its acknowledgement was given for."""
    if old is None or new is None:
        return False
    has_lasted = _rings(new) > _rings(old) and (ack is None or ack.at_wall <= new.failed_wall)
    return has_lasted or (new.level, new.additions) != (old.level, old.additions)


def _rings(problem: Problem) -> int:
    """A journal of an earlier release has one ring at most, and shows it in the state of flapping."""
    return problem.rings + (problem.stored_flapping in (StoredFlapping.SETTLED, StoredFlapping.RESUMED))


def _has_new_finding(before: Incident, after: Incident) -> bool:
    """True for another finding at the same status, unless the incident keeps returning to that."""
    is_other = finding_of(before.evidence) != finding_of(after.evidence)
    return is_other and before.level is after.level and alternated_wall(after) is None


def has_news(problem: Problem, sent: Notice) -> bool:
    """True if an outage has begun, another condition has failed, or a relapse has lasted since `sent`."""
    if problem.number != (sent.outage or 0) or has_rung_since(problem, sent):
        return True
    return problem.additions > (sent.problem.additions if sent.problem else 0)


def has_rung_since(problem: Problem, sent: Notice) -> bool:
    """True if `sent` is about this problem, and a relapse has lasted since."""
    is_same = problem.number == (sent.outage or 0)
    return is_same and problem.rings > (sent.problem.rings if sent.problem else 0)


def unacknowledged(incident: Incident) -> Incident:
    """The incident once the last line of its timeline has ended its acknowledgement, if it has one."""
    is_recorded = incident.course and incident.ack
    return replace(incident, ack=None, ack_end=incident.timeline[-1] if is_recorded else incident.ack_end)


def _at_outage(incident: Incident) -> Incident:
    """An outage has its own acknowledgement, and its own time under a cause."""
    aside = WarningAck(ack=incident.ack, end=incident.ack_end or None)
    return replace(unacknowledged(incident), warning_ack=aside, grouped=None)


def _after_outage(incident: Incident) -> Incident:
    aside = incident.warning_ack or WarningAck(ack=None, end=None)
    return replace(incident, ack=aside.ack, ack_end=aside.end or UNSET, warning_ack=UNSET, grouped=None)


def _is_explained(transaction: Transaction, incident: Incident) -> bool:
    """True if a cause mutes the incident, and nobody was alerted of its problem."""
    state = transaction.state
    if state.gate < TOGETHER_SINCE or incident.muted is None or not incident.muted.root:
        return False
    items = transaction.notifications_about((incident.number, incident.outage_number))
    return not any(outbox.is_standing_alert(state, item) for item in items)


def _with_ended_failures(row: ServiceRow, before: Course, after: Course) -> ServiceRow:
    """Record the failure that ends between two courses of an incident, if one does."""
    outage = after.outage or next(reversed(after.ended), None)
    for old, new in ((before.outage, outage), (before.warning, after.warning)):
        if old and new and new.well_wall:
            row = _with_failure(row, old, new.well_wall)
    return row


def _with_failure(row: ServiceRow, problem: Problem | None, at_wall: float) -> ServiceRow:
    """Record that the problem's latest failure ends now, unless it has ended before or does not count."""
    if problem is None or problem.well_wall or problem.is_experiment:
        return row
    earlier = row.outages if problem.number else row.warnings
    failures = (*(earlier or ()), (problem.failed_wall, at_wall))[-TURNS_KEPT // 2 :]
    return replace(row, outages=failures) if problem.number else replace(row, warnings=failures)


def _with_ends(row: ServiceRow, counted: tuple[ProblemEnd, ...]) -> ServiceRow:
    if not counted:
        return row
    ends = (*(row.ends or ()), *counted)
    outages, warnings = ([end for end in ends if end.is_outage is kind][-2:] for kind in (True, False))
    return replace(row, ends=(*outages, *warnings))


def _assign_alerts(transaction: Transaction, number: int, course: Course) -> None:
    """Say in the alerts of an earlier command version which problem each is about.

    On each channel, all from the first alert of an outage on belong to that, as they have gone to its page.
    """
    outage = course.outage or next(reversed(course.ended), None)
    has_outage: set[str] = set()
    for item in transaction.notifications_of(number):
        if outage and is_outage(item.notice.level, item.notice.severity):
            has_outage.add(item.channel)
        problem = outage if item.channel in has_outage else course.warning
        if problem:
            notice = replace(item.notice, outage=problem.number or UNSET, problem=problem)
            transaction.put_notification(replace(item, notice=notice))


def is_outage(level: Level, severity: Severity) -> bool:
    """Whether an alert of an earlier command version is about an outage."""
    return level is Level.DOWN or (level is Level.PARTIAL and severity is Severity.CRITICAL)


def worst_of(incident: Incident) -> Worst:
    """The incident at its worst so far."""
    return incident.worst or Worst(
        level=incident.level,
        reason=incident.reason,
        stored_meaning=incident.stored_meaning,
        evidence=incident.evidence,
        severity=incident.severity,
    )


def _with_worst(incident: Incident, before: Worst) -> Incident:
    """Update the incident's `worst`.

    Severity is compared separately: a partial outage that no peer sees up outranks a degradation.
    """
    incident = replace(incident, worst=UNSET)
    current = worst_of(incident)
    worst = max(current, before, key=lambda one: _MILDEST_FIRST.index(one.level))
    worst = replace(worst, severity=min(current.severity, before.severity, key=tuple(Severity).index))
    return incident if worst == current else replace(incident, worst=worst)


def alternated_wall(incident: Incident) -> float | None:
    """When the incident changed to its finding, if it keeps returning to that; else None."""
    finding = finding_of(incident.evidence)
    walls = [step.at_wall for step in incident.timeline if step.finding == finding]
    if len(walls) < ALTERNATIONS or walls[-1] - walls[-ALTERNATIONS] > ALTERNATIONS_WITHIN_S:
        return None
    return walls[-1]


def muted(incident: Incident, command: Mute, gate: int) -> Incident:
    """Mute or unmute an incident and note that in its timeline."""
    incident = with_muting(incident, command.muted, command.at_wall)
    if command.muted:
        return _noted_muting(incident, command.muted, command.at_wall, gate)
    return noted(incident, command.at_wall, phrases.UNMUTED, Meaning(step=StepKind.UNMUTED).stored(gate))


def _noted_muting(incident: Incident, why: Muted, at_wall: float, gate: int) -> Incident:
    named = why.why
    if why.is_grouped:  # even if it is the cause that is silenced or in maintenance
        named = MuteReason.SUPPRESSED
    elif named is MuteReason.INHIBITED and why.until_wall:  # the wait after an inhibition has ended
        named = MuteReason.HELD
    meaning = Meaning(step=StepKind.MUTED, detail=why.text, mute_reason=named.value)
    return noted(incident, at_wall, phrases.MUTED + why.text, meaning.stored(gate))


def was_muted(incident: Incident, at_wall: float) -> bool:
    """Whether the incident was muted at that time, according to its timeline."""
    for step in reversed(incident.timeline):
        if step.at_wall <= at_wall and step.kind in (StepKind.MUTED, StepKind.UNMUTED):
            return step.kind is StepKind.MUTED
    return False


def with_muting(incident: Incident, why: Muted | None, at_wall: float) -> Incident:
    """The incident, muted for that reason from now on."""
    return replace(incident, muted=why, grouped=_grouped(incident.grouped, why, at_wall))


def _grouped(before: Grouped | None, why: Muted | None, at_wall: float) -> Grouped | None:
    """Update the record of grouping.

    Its time limit runs from the first grouping, unless a wrong clock put that in the future.
    """
    if before is not None and before.paused_wall:
        before = replace(before, paused_s=paused_s(before, at_wall), paused_wall=UNSET)
    if why is None or not (why.why is MuteReason.SUPPRESSED or why.is_paused or why.is_reconnecting):
        return before
    known = before or Grouped(since_wall=at_wall, root=why.root)
    since_wall, paused_wall = min(known.since_wall, at_wall), at_wall if why.is_paused else UNSET
    # A clock that was ahead must not have counted more than the whole time as a pause.
    counted_s = UNSET if known.paused_s is UNSET else min(known.paused_s, at_wall - since_wall)
    return Grouped(since_wall=since_wall, root=why.root, paused_s=counted_s, paused_wall=paused_wall)


def paused_s(grouped: Grouped, at_wall: float) -> float:
    """How long the time limit for grouping has been paused, up to `at_wall`."""
    return (grouped.paused_s or 0.0) + (
        max(0.0, at_wall - grouped.paused_wall) if grouped.paused_wall else 0.0
    )


def noted(
    incident: Incident, at_wall: float, reason: str, meaning: Meaning | UnsetType = UNSET, finding: str = ""
) -> Incident:
    """The incident with one line more in its timeline."""
    step = Step(
        at_wall=at_wall, level=incident.level, reason=reason, finding=finding or UNSET, stored_meaning=meaning
    )
    return replace(incident, timeline=(*incident.timeline, step)[-TIMELINE_KEPT:])


def retracted(state: State, incident: Incident, ended_wall: float, at_wall: float) -> Incident:
    """The incident after a peer without a majority has reported its recovery, at `ended_wall`.

    If it still fails, that is a new outage to whoever acknowledged it before that report. A later
    acknowledgement was given to a majority that has seen the outage continue.
    """
    ack = incident.ack
    # An acknowledgement that seems later than the command shows that the peer's clock is behind.
    stays = state.gate >= LATER_ACKS_SINCE and ack and ended_wall < ack.at_wall <= at_wall
    meaning = Meaning(step=StepKind.SEEN_UP_ALONE).stored(state.gate)
    incident = noted(incident, at_wall, phrases.SEEN_UP_ALONE, meaning)
    return incident if stays else unacknowledged(incident)


def is_acknowledged_through_retraction(incident: Incident) -> bool:
    """True if the incident's acknowledgement has survived a retraction."""
    ack = incident.ack
    return ack is not None and any(
        step.at_wall >= ack.at_wall and step.kind is StepKind.SEEN_UP_ALONE for step in incident.timeline
    )


def note_refusal(state: State, command: AddNote, archived: Incident | None = None) -> str:
    """Why the note cannot be added, or "". Only its proposer knows the `archived` incident."""
    incident, note = state.incidents.get(command.incident, archived), command.note
    is_in_ledger = command.incident in state.incidents
    if state.gate < (ARCHIVE_NOTES_SINCE if archived and not is_in_ledger else NOTES_SINCE):
        return "notes can be written once every peer runs this release"
    may_be_archived = state.gate >= ARCHIVE_NOTES_SINCE and 0 < command.incident <= state.last_incident
    if incident is None and not may_be_archived:
        return "no such incident"
    if not 0 < len(note.text) <= NOTE_CHARS_MAX or len(note.by) > AUTHOR_MAX:
        return f"a note has 1 to {NOTE_CHARS_MAX} characters"
    notes = (incident.notes or ()) if incident else ()
    if note in notes:
        return "this note is there already"
    stored = sum(len(one.text) for other in state.incidents.values() for one in other.notes or ())
    if len(notes) >= NOTES_MAX or (is_in_ledger and stored + len(note.text) > ALL_NOTES_CHARS_MAX):
        return f"the limit is {NOTES_MAX} notes on an incident, and {ALL_NOTES_CHARS_MAX} characters on all"
    return ""


def _with_status_change(row: ServiceRow, at_wall: float) -> ServiceRow:
    return replace(row, turns=(*row.turns, at_wall)[-TURNS_KEPT:])


def _with_evidence(command: Open | Shift) -> tuple[Draft, ...]:
    """The drafts with what the command carries only once."""
    return tuple(
        replace(
            draft, notice=replace(draft.notice, evidence=command.evidence, stored_meaning=command.meaning)
        )
        for draft in command.drafts
    )


def close_incident(transaction: Transaction, incident: Incident, command: Close) -> None:
    """Close an incident at its worst and queue the recoveries. pruning.py cancels what is unsent."""
    step = Step(
        at_wall=command.at_wall, level=Level.UP, reason=command.reason, stored_meaning=command.meaning
    )
    worst = worst_of(incident)
    ended = replace(
        incident,
        level=worst.level,
        reason=worst.reason,
        stored_meaning=worst.stored_meaning,
        evidence=worst.evidence,
        severity=worst.severity,
        worst=UNSET,
        closed_wall=command.at_wall,
        is_flapping=False,
        timeline=(*incident.timeline, step)[-TIMELINE_KEPT:],
    )
    row = transaction.state.service(command.service)
    if incident.level is not Level.UP:
        row = _with_status_change(row, command.at_wall)
    if (course := incident.course) and not _is_explained(transaction, incident):
        row = _with_failure(
            _with_failure(row, course.outage, command.at_wall), course.warning, command.at_wall
        )
    transaction.put_incident(ended)
    transaction.put_service(command.service, replace(_with_ends(row, command.counted or ()), open=False))
    drafts: dict[tuple[str, str], Draft] = {}
    for outage in dict.fromkeys((0, incident.outage_number)):
        if command.notice:
            notice = replace(command.notice, outage=outage or UNSET)
            _add_ends(drafts, transaction, incident, NoticeKind.RESOLVED, notice)
    wanted = (draft for draft in drafts.values() if draft.channel not in (command.declined or ()))
    outbox.add_drafts(transaction, incident.number, command.service, wanted, command.at_wall)
    outbox.add_drafts(
        transaction, incident.number, command.service, command.unsent or (), incident.opened_wall
    )


def _end_outage(transaction: Transaction, incident: Incident, outage: Problem, end: OutageEnd) -> None:
    """Like `close_incident`, for the alerts of an outage that leaves a warning."""
    drafts: dict[tuple[str, str], Draft] = {}
    if end.notice:
        _add_ends(
            drafts, transaction, incident, NoticeKind.EASED, replace(end.notice, evidence=incident.evidence)
        )
    wanted = (draft for draft in drafts.values() if draft.channel not in end.declined)
    outbox.add_drafts(transaction, incident.number, incident.service, wanted, outage.ends_wall)
    outbox.add_drafts(transaction, incident.number, incident.service, end.unsent, outage.since_wall)


def _add_ends(
    drafts: dict[tuple[str, str], Draft],
    transaction: Transaction,
    incident: Incident,
    kind: NoticeKind,
    notice: Notice,
) -> None:
    """Add a draft, by its channel and written key, wherever an alert about `notice.outage` may have arrived.

    Only `apply` can know these without a race. Each page gets one, unless it stays open for other incidents.
    A channel without pages has no keys, and so gets one for the outage and the warning together.
    """
    state, about = transaction.state, (incident.number, notice.outage or 0)
    items = transaction.notifications_about(about)
    grouped = (item for item in items if item.notice.group and outbox.may_be_delivered(state, item))
    groups = {item.channel: item.notice.group for item in sorted(grouped, key=lambda item: item.order)}
    usual = [item for item in items if not outbox.extra_page_of(state, item)]
    pages = pagers.extra_to_close(transaction, about)
    channels = outbox.notified_channels(state, usual)
    pages += [(name, "") for name in channels if not pagers.stays_open(transaction, about, name)]
    # The warning may have had a recovery for its own first page.
    suffix = f".{notice.outage}" if notice.outage and (drafts or kind is NoticeKind.EASED) else ""
    for channel, page in pages:
        key = page or pagers.opening_key(state, (item for item in usual if item.channel == channel)) or ""
        draft = Draft(
            id=outbox.notification_id(
                state, incident.service, kind, f"{incident.number}{suffix}{page}", channel
            ),
            channel=channel,
            kind=kind,
            sender=state.lease.holder,
            notice=replace(notice, group=groups.get(channel, UNSET), page=page or notice.page),
        )
        drafts.setdefault((channel, key), draft)
