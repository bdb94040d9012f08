"""Opens, changes and closes incidents according to the statuses.

The invariant: a subject has at most one open incident, which follows every status that has held for the
debounce time. An unknown status changes nothing (ledger/incidents.py has the table). The alerts of an
opening or a worsening are in the same log entry, so neither exists without the other.
problems.py decides when an outage or a warning has ended for people, and announce.py whether it is muted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum
from itertools import islice
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core.alerting import adoption, announce, flapping, groups, holds, pagers, problems, routing
from watchtower.core.alerting.context import (
    Context,
    agreed_finding,
    notice,
    notice_of,
    notifications_of,
    number_of,
    of_problem,
    open_incidents,
    with_problem,
)
from watchtower.core.alerting.next_message import next_messages
from watchtower.core.alerting.shown import by_channel
from watchtower.core.commands import Close, Command, Draft, Open, OutageEnd, Shift
from watchtower.core.ledger import incidents, outbox
from watchtower.core.ledger.incidents import Move
from watchtower.core.meanings import CLOSE_REASONS, CloseCause, Meaning, PeerTrouble
from watchtower.core.model import (
    DRILL_PREFIX,
    Course,
    Incident,
    Instant,
    Level,
    Notice,
    NoticeKind,
    Notification,
    Problem,
    Verdict,
    finding_of,
    trouble_text,
)
from watchtower.core.records.certificates import is_certificate
from watchtower.core.rules import placement
from watchtower.core.rules.chaos_builtin import is_catching_up
from watchtower.core.settings import CLUSTER_SUBJECT, PEER_PREFIX
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.verdicts import evaluate, quorum, unknown
from watchtower.core.view import DEBOUNCE_S, HeldVerdict

DEGRADED_DEBOUNCE_S: Final = 5.0
"""Replaces DEBOUNCE_S for a degraded peer or cluster, because peers are often unhealthy for a moment."""
UPLINK_LOST_S: Final = 10.0
UPLINK_BACK_S: Final = 15.0
"""Peers that share an uplink report its loss, and its return, within these times of each other."""
CLUSTER_DRAFTS_MAX: Final = 10
"""Each draft repeats the reason, which for the cluster may be a long list. announce.py notifies the rest."""
_LEFT_TO_LATER_PASS: Final = (NoticeKind.FIRING, NoticeKind.CHANGED, NoticeKind.RESOLVED, NoticeKind.EASED)
"""A first alert may have to wait for a cause, and a finding counts once the ledger shows that it persists.
A program's recovery is sent even if the incident is muted."""


class Ending(StrEnum):
    """How an incident has ended. Only RESOLVED is a recovery."""

    RESOLVED = "resolved"
    EXPIRED = "expired"
    CLOSED = "closed"

    @classmethod
    def of(cls, cause: CloseCause) -> Ending:
        """The ending of an incident that was closed for that cause."""
        match cause:
            case CloseCause.RECOVERED | CloseCause.UNKNOWN:
                return cls.RESOLVED
            case CloseCause.EXPIRED | CloseCause.EXPIRED_AFTER_FLAPPING:
                return cls.EXPIRED
            case CloseCause.PAUSED | CloseCause.REMOVED | CloseCause.REPLACED | CloseCause.BEHIND_LOGIN:
                return cls.CLOSED


def ending_of(incident: Incident) -> Ending | None:
    """How the incident has ended; None while it is open."""
    if incident.is_open:
        return None
    if incident.service.startswith(DRILL_PREFIX) and not incident.ack:
        return Ending.EXPIRED
    return Ending.of(incident.close_cause)


def transitions(context: Context) -> Iterator[Command]:
    """The transitions that the statuses call for, at most one for each subject, the most urgent first."""
    by_subject: dict[str, Command] = {}
    for subject in _subjects(context):
        command = _transition(context, subject, context.view.held_verdicts[subject])
        if command is not None:
            by_subject[subject] = command
    ordered = list(routing.in_order(context, by_subject))
    for command in ordered:
        if isinstance(command, Close) or (isinstance(command, Shift) and command.end):
            yield from _drop_brief_alerts(context, command)
    yield from ordered


def _subjects(context: Context) -> Iterable[str]:
    """The subjects of this pass that have a status, in the order of the file."""
    verdicts = context.view.held_verdicts
    if context.subjects is None:
        return verdicts
    return filter(context.subjects.__contains__, verdicts) if context.subjects else ()


def _drop_brief_alerts(context: Context, end: Close | Shift) -> Iterator[Command]:
    """Withdraw the alerts of a problem shorter than `group_wait`, so that they do not count as missed."""
    incident = context.state.incidents[end.incident]
    items = notifications_of(context, incident)
    for item in items if isinstance(end, Close) else of_problem(incident, items):
        if groups.is_within_wait(context, item):
            yield context.drop(item, "it ended within `group_wait`")


def _transition(context: Context, subject: str, held: HeldVerdict) -> Command | None:
    """The command that brings the subject's incident in line with its status, if one is needed."""
    if _is_after_effect(context, subject, held):
        return None
    incident = context.state.open_incident(subject)
    if incident is None:
        must_open = incidents.move(None, held.level) is not None and _is_stable(subject, held, context.now)
        is_deferred = must_open and may_share_lost_uplink(context, subject, held)
        return _open(context, subject, held) if must_open and not is_deferred else None
    if adoption.is_due(incident):
        return _adoption(context, incident)
    return _of_open(context, incident, held) if _is_stable(subject, held, context.now) else None


def _of_open(context: Context, incident: Incident, held: HeldVerdict) -> Command | None:
    """The transition of an open incident, given a status that has held."""
    status = problems.status_of(context, incident, held)
    is_milder = incidents.move(incident.level, status.level) is Move.EASED
    is_new_outage = status.is_outage and not problems.is_down(incident)
    if is_milder and not is_new_outage and _lacks_votes(context, incident, held):
        if not (incident.awaits_end or _is_ring_due(context, incident)):
            return None
        is_outage = problems.is_down(incident)
        status = replace(status, level=incident.level, severity=incident.severity, is_outage=is_outage)
    course = problems.following(context, incident, status)
    problem = course.outage or course.warning
    # Only the summary at its end mentions an outage that has waited for a cause in vain.
    if (
        problem
        and problem.well_wall
        and (problems.has_ended(problem, status, context.now.wall) or holds.is_prolonged(context, incident))
    ):
        return _end(context, incident, held, status, problem)
    is_same = (status.level, course) == (incident.level, incident.course)
    # Other services may use a certificate now, or it has expired.
    has_other_reason = is_certificate(incident.service) and held.verdict.reason != incident.reason
    has_news = has_other_reason or _has_other_finding(context, incident, held)
    if is_same and not (has_news or _is_confirmed_now(incident, held)):
        return None
    return _shift_course(context, incident, status, course)


def _is_ring_due(context: Context, incident: Incident) -> bool:
    problem, now_wall = incident.problem, context.now.wall
    return (
        problem is not None and flapping.rings_wall(incident, problem, context.settings, now_wall) <= now_wall
    )


def _adoption(context: Context, incident: Incident) -> Shift:
    """Give an incident of an earlier release its course, and change nothing else."""
    course = adoption.course_of(context, incident)
    content = replace(
        notice_of(context, incident),
        reason=incident.reason,
        stored_meaning=incident.stored_meaning,
        evidence=incident.evidence,
    )
    problem = course.outage or course.warning
    return replace(
        _shift_to(context, incident, content),
        is_flapping=problem is not None and problem.is_flapping,
        course=course,
        ack_end=adoption.acknowledgement_end(incident) or UNSET,
    )


def _end(
    context: Context, incident: Incident, held: HeldVerdict, status: problems.Status, problem: Problem
) -> Close | Shift:
    """End the incident's `problem`, and with it the incident unless a warning remains."""
    unsent = _held_alerts(context, incident)
    if status.level is Level.UP:
        verdict = _after_flapping(held.verdict) if incident.is_flapping else held.verdict
        warning = incident.course.warning if incident.course and problem.number else None
        counted = problems.counted_ends(context, incident, problem, warning)
        close = _close(context, incident, verdict, problem)
        return replace(close, unsent=unsent or UNSET, counted=counted or UNSET)
    course = problems.after_outage(context, incident, problem, status)
    shift, _ = _shift_and_notice(context, incident, status, course)
    content = Notice(
        level=shift.level,
        reason=shift.reason,
        stored_meaning=shift.meaning,
        since_wall=incident.since_wall,
        at_wall=shift.at_wall,
        severity=problem.severity,
    )
    everything = notifications_of(context, incident)
    items = of_problem(incident, everything)
    # A program's recovery that has also ended the warning is filed under that.
    told = items + [
        item for item in everything if item.kind is NoticeKind.RESOLVED and not item.outage_number
    ]
    end = OutageEnd(
        notice=with_problem(content, problem) if context.settings.alerting.resolved else None,
        unsent=unsent,
        declined=_channels_without_recovery(context, incident, told, NoticeKind.RESOLVED, NoticeKind.EASED),
        counted=problems.counted_ends(context, incident, problem) or UNSET,
    )
    shift = replace(shift, end=end)
    return replace(
        shift, drafts=_warning_drafts(context, incidents.shifted(incident, shift, context.state.gate), items)
    )


def _warning_drafts(context: Context, incident: Incident, of_outage: list[Notification]) -> tuple[Draft, ...]:
    """The alerts of the warning that remains after an outage, for those who have not had one.

    A receiver of Alertmanager's JSON gets it too, or it would take the end of the outage for all is well.
    """
    if announce.mute_reason(context, incident) is not None:
        return ()
    configured = context.settings.alert_channels
    notified = (name for name in outbox.notified_channels(context.state, of_outage) if name in configured)
    owed = (
        *routing.channels(context, incident),
        *(name for name in notified if configured[name].traits.lists_whole_group),
    )
    messages = next_messages(context, incident, notifications_of(context, incident), owed=owed)
    first = {
        one.channel: one.kind for one in messages if one.channel in owed and one.kind is NoticeKind.FIRING
    }
    return _drafts(context, incident, first, number_of(incident), notice_of(context, incident))


def _shift_and_notice(
    context: Context, incident: Incident, status: problems.Status, course: Course
) -> tuple[Shift, Notice]:
    """The command, without alerts, that moves the incident to that status and course, and its notice."""
    moved = replace(incident, level=status.level, severity=status.severity, course=course)
    content, problem = notice_of(context, moved), moved.problem
    if status.level is incident.level and (status.verdict.fails_some_requests or status.level is Level.UP):
        content = replace(content, reason=incident.reason)  # each new count would be a line in the timeline
    is_flapping = problem is not None and problem.is_flapping
    return replace(_shift_to(context, incident, content), is_flapping=is_flapping, course=course), content


def _shift_course(context: Context, incident: Incident, status: problems.Status, course: Course) -> Shift:
    """Move the incident to that status and course, with the alerts that this calls for."""
    shift, content = _shift_and_notice(context, incident, status, course)
    # The timeline stays without the new line, which is how the reasons to mute recognize a worsening.
    shifted = replace(incidents.shifted(incident, shift, context.state.gate), timeline=incident.timeline)
    before = incident.course.warning if incident.course else None
    if course.outage and course.warning and (before is None or before.additions < course.warning.additions):
        return replace(shift, drafts=_drafts_behind_outage(context, shifted, course))
    return replace(shift, drafts=_shift_drafts(context, incident, shifted, content))


def _drafts_behind_outage(context: Context, incident: Incident, course: Course) -> tuple[Draft, ...]:
    """The news of a warning while an outage awaits its end. What is muted now is sent after that end."""
    warned = replace(incident, course=replace(course, outage=None))
    if announce.mute_reason(context, warned) is not None:
        return ()
    items = [item for item in notifications_of(context, incident) if not item.notice.outage]
    messages = next_messages(context, warned, items, owed=routing.channels(context, warned))
    number = f"{number_of(incident)}.{context.now.wall}"
    return _drafts(
        context, warned, {one.channel: one.kind for one in messages}, number, notice_of(context, warned)
    )


def _is_after_effect(context: Context, subject: str, held: HeldVerdict) -> bool:
    """True if a peer is degraded because an experiment has frozen it, which was alerted already."""
    is_mild = held.level is Level.DEGRADED and subject.startswith(PEER_PREFIX)
    return is_mild and is_catching_up(subject, context.state, context.settings, context.now.wall)


def may_share_lost_uplink(context: Context, subject: str, held: HeldVerdict) -> bool:
    """True if a peer is degraded by a lost uplink that the cluster's incident reports, or is about to."""
    state, now_boot = context.state, context.now.boot
    if held.level is not Level.DEGRADED or not subject.startswith(PEER_PREFIX):
        return False
    row = state.row(subject.removeprefix(PEER_PREFIX))
    if row.trouble is not PeerTrouble.UPLINK:
        return False
    if held.verdict.reason != trouble_text(row.unhealthy_reason, distrusts_probes=row.distrusts_probes):
        return False
    if evaluate.are_most_unhealthy(state, context.settings) or now_boot - held.since_boot < UPLINK_LOST_S:
        return True
    # It may be the last to recover. The status of the cluster has changed when the others did.
    cluster = context.view.held_verdicts.get(CLUSTER_SUBJECT)
    return cluster is not None and now_boot - cluster.since_boot < UPLINK_BACK_S


def _has_other_finding(context: Context, incident: Incident, held: HeldVerdict) -> bool:
    """True if the status is the same, but the finding has changed."""
    finding = agreed_finding(context, incident.service)
    return bool(finding) and held.verdict.level is incident.level and finding != finding_of(incident.evidence)


def _is_confirmed_now(incident: Incident, held: HeldVerdict) -> bool:
    """True if a named peer has returned, and agrees with the unconfirmed status. That needs no message."""
    if not incident.meaning.is_unconfirmed:
        return False
    is_same = held.verdict.level is incident.level and bool(held.verdict.counts)
    return is_same and not held.verdict.meaning.is_unconfirmed


def _after_flapping(verdict: Verdict) -> Verdict:
    """The status with which a flapping incident is closed."""
    meaning = verdict.meaning.extended()
    if meaning.close_cause is CloseCause.EXPIRED:
        meaning = replace(meaning, close_cause=CloseCause.EXPIRED_AFTER_FLAPPING)
    return replace(verdict, reason=f"no longer flapping: {verdict.reason}", meaning=meaning)


def _is_stable(subject: str, held: HeldVerdict, now: Instant) -> bool:
    """True when a rule supports the status right now, and has for long enough."""
    return held.verdict.level is held.level and now.boot - held.since_boot >= debounce_s(subject, held)


def debounce_s(subject: str, held: HeldVerdict) -> float:
    """How long the status must last before it changes an incident."""
    is_ours = subject == CLUSTER_SUBJECT or subject.startswith(PEER_PREFIX)
    is_mild = held.level in (Level.DEGRADED, Level.PARTIAL)
    return DEGRADED_DEBOUNCE_S if is_ours and is_mild else DEBOUNCE_S


def _lacks_votes(context: Context, incident: Incident, held: HeldVerdict) -> bool:
    """True if the service may only seem better because a voter is missing, whose return would alert again."""
    service = context.settings.services.get(incident.service)
    if service is None:
        return False
    return quorum.could_be(incident.level, held.verdict.counts, len(placement.voters(context.state, service)))


def _open(context: Context, subject: str, held: HeldVerdict) -> Open:
    """Open an incident, with a notification for each routed channel unless it is muted."""
    state = context.state
    verdict = held.verdict
    since_wall = verdict.since_wall
    if since_wall and subject in context.settings.services:
        # A vote may be left over from the previous incident, which covers the time until its recovery.
        since_wall = max(since_wall, evaluate.recovered_wall(state, subject, context.now))
    content = notice(context, subject, held.level, verdict, since_wall)
    incident = Incident(
        number=state.last_incident + 1,
        service=subject,
        level=held.level,
        reason=verdict.reason,
        stored_meaning=content.stored_meaning,
        since_wall=content.since_wall,
        opened_wall=context.now.wall,
        severity=content.severity,
        alert=(state.alerts or {}).get(subject, UNSET),
    )
    incident = replace(incident, course=problems.first(context, incident))
    incident = replace(incident, is_flapping=bool(incident.problem and incident.problem.is_flapping))
    content = with_problem(content, incident.problem)
    why = announce.mute_reason(context, incident)
    drafts: tuple[Draft, ...] = ()
    if why is None:
        messages = {one.channel: one.kind for one in next_messages(context, incident, [])}
        drafts = _drafts(context, incident, messages, str(incident.number), content)
    return Open(
        epoch=state.lease.epoch,
        gen=state.config.gen,
        service=subject,
        rev=state.rev(subject),
        incident=state.service(subject).incident,
        level=held.level,
        reason=verdict.reason,
        meaning=content.stored_meaning,
        at_wall=context.now.wall,
        since_wall=content.since_wall,
        evidence=content.evidence,
        policy_rev=state.policy_rev,
        severity=content.severity,
        muted=why,
        is_flapping=incident.is_flapping,
        drafts=drafts,
        course=incident.course,
    )


def _shift_to(context: Context, incident: Incident, content: Notice) -> Shift:
    state = context.state
    return Shift(
        epoch=state.lease.epoch,
        gen=state.config.gen,
        service=incident.service,
        rev=state.rev(incident.service),
        incident=incident.number,
        level=content.level,
        reason=content.reason,
        meaning=content.stored_meaning,
        at_wall=context.now.wall,
        evidence=content.evidence,
        policy_rev=state.policy_rev,
        severity=incident.severity if content.level is Level.UP else content.severity,
        is_flapping=incident.is_flapping,
    )


def _shift_drafts(context: Context, before: Incident, after: Incident, content: Notice) -> tuple[Draft, ...]:
    """The messages that a change of the incident calls for. announce.py sends those that were due anyway."""
    items = notifications_of(context, after)
    if not items or announce.mute_reason(context, after) is not None:
        return ()
    messages = [one for one in next_messages(context, after, items) if one.kind not in _LEFT_TO_LATER_PASS]
    due_anyway = next_messages(context, before, items) if messages else ()
    kinds = {one.channel: one.kind for one in messages if one not in due_anyway}
    # The time makes the id unique: an incident may worsen, ease and worsen again.
    return _drafts(context, after, kinds, f"{after.number}.{after.timeline[-1].at_wall}", content)


def _drafts(
    context: Context, incident: Incident, kinds: Mapping[str, NoticeKind], number: str, content: Notice
) -> tuple[Draft, ...]:
    """One draft per channel. The command carries evidence and meaning only once, so that many fit."""
    state = context.state
    content = replace(content, evidence=(), stored_meaning=UNSET)
    most = CLUSTER_DRAFTS_MAX if incident.service == CLUSTER_SUBJECT else None
    return tuple(
        Draft(
            id=outbox.notification_id(state, incident.service, kind, number, channel),
            channel=channel,
            kind=kind,
            sender=state.lease.holder,
            notice=pagers.with_page(
                context, incident, channel, kind, groups.with_group(context, incident, channel, content)
            ),
        )
        for channel, kind in islice(kinds.items(), most)
    )


def _close(context: Context, incident: Incident, verdict: Verdict, problem: Problem | None = None) -> Close:
    """Close the incident. `problem` is its own, as of this pass."""
    state = context.state
    content = notice(context, incident.service, Level.UP, verdict, incident.since_wall)
    content = replace(content, severity=incidents.worst_of(incident).severity)
    problem = problem or incident.problem
    if (
        problem
        and incident.course
        and (incident.course.ended or _is_part_of(problem, incident, context.now.wall))
    ):
        content = replace(content, severity=problem.severity, problem=problem)
    items = notifications_of(context, incident)
    declined = _channels_without_recovery(context, incident, items, NoticeKind.RESOLVED)
    return Close(
        epoch=state.lease.epoch,
        gen=state.config.gen,
        service=incident.service,
        rev=state.rev(incident.service),
        incident=incident.number,
        reason=verdict.reason,
        meaning=content.stored_meaning,
        at_wall=context.now.wall,
        policy_rev=state.policy_rev,
        notice=content if context.settings.alerting.resolved else None,
        declined=declined or UNSET,
    )


def _is_part_of(problem: Problem, incident: Incident, now_wall: float) -> bool:
    """True if the problem has failed for less time than the incident, which closes now, has lasted."""
    return (
        problem.since_wall != incident.since_wall or problem.failures > 1 or 0 < problem.well_wall < now_wall
    )


def _held_alerts(context: Context, incident: Incident) -> tuple[Draft, ...]:
    """The alerts that would have been sent, had the incident not waited for a cause in vain."""
    if not holds.is_prolonged(context, incident):
        return ()
    routes = {
        channel: groups.route_of(groups.of(context, incident, channel), context.settings)
        for channel in routing.channels(context, incident)
    }
    due = tuple(
        channel
        for channel, route in routes.items()
        if not groups.is_in_group_wait(route, incident.opened_wall, context.now.wall)
    )
    content = notice_of(context, incident)
    number = number_of(incident)
    drafts = _drafts(context, incident, dict.fromkeys(due, NoticeKind.FIRING), number, content)
    # The command that carries them has the meaning of the end.
    return tuple(
        replace(draft, notice=replace(draft.notice, stored_meaning=content.stored_meaning))
        for draft in drafts
    )


def _channels_without_recovery(
    context: Context, incident: Incident, items: list[Notification], *had: NoticeKind
) -> tuple[str, ...]:
    """The channels that want no recovery for any of these alerts, or have `had` one of these kinds since."""
    alerts = [item for item in items if item.kind.is_alert]
    wanting = {
        one.channel for one in alerts if routing.wants_recovery(context, incident, one.channel, one.notice)
    }
    everywhere = by_channel(context.state, items) if len(alerts) < len(items) else {}
    ended = {name for name, shown in everywhere.items() if shown.last_end and shown.last_end.kind in had}
    return tuple(sorted({item.channel for item in alerts} - (wanting - ended)))


def orphans(context: Context) -> Iterator[Command]:
    """Close incidents of services that are removed, paused, of another kind now, or behind a login."""
    for incident in open_incidents(context):
        why = orphan_reason(context, incident)
        if why:
            yield _close(context, incident, why)


def orphan_reason(context: Context, incident: Incident) -> Verdict | None:
    """Why the configuration ends this open incident, if it does."""
    held = context.view.held_verdicts.get(incident.service)
    if held is None and incident.service in context.settings.paused:
        return _closing(CLOSE_REASONS[CloseCause.PAUSED], CloseCause.PAUSED)
    if held is None:
        return _closing(CLOSE_REASONS[CloseCause.REMOVED], CloseCause.REMOVED)
    if unknown.stays_behind_login(held):
        return _closing(CLOSE_REASONS[CloseCause.BEHIND_LOGIN], CloseCause.BEHIND_LOGIN)
    reason = _kind_change(context, incident)
    return _closing(reason, CloseCause.REPLACED) if reason else None


def _closing(reason: str, cause: CloseCause) -> Verdict:
    return Verdict(level=None, reason=reason, meaning=Meaning(close_cause=cause))


def _kind_change(context: Context, incident: Incident) -> str:
    """The reason to close an incident that predates a change of the service's kind, or ""."""
    state = context.state
    service = context.settings.services.get(incident.service)
    if service is None:
        return ""
    is_older = incident.opened_wall < state.config.at_wall
    before = context.view.kinds_before.get(incident.service, service.kind)
    if is_older and before != service.kind:
        return f"no longer configured as {before}, now {service.kind}"
    row = state.heartbeats.get(incident.service)
    has_pings = row is not None and row.has_pinged
    if isinstance(service.target, HeartbeatTarget):
        # A first run may take too long, and the first ping may be missing.
        if has_pings or context.view.held_verdicts[incident.service].verdict.level is not None:
            return ""
        if row and row.added_wall and row.added_wall < incident.since_wall:
            return "no longer configured with the schedule that it has missed"
        return "no longer configured as a probe, now heartbeat"
    return "no longer configured as heartbeat" if row is not None and is_older else ""
