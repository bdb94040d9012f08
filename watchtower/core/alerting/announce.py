"""Notifications about open incidents: first alerts, escalation and reminders.

The invariant: an open incident is either muted, with the reason in the ledger and its unsent alerts
withdrawn, or each of its first recipients has a notification that is not milder than the incident. That holds
while the votes support it. `announcements` compares this with the ledger and proposes what is missing, so an
expired silence, a lost command and a new alerter need no special handling. `mute_reason` lists all that mutes
an incident. While it awaits its end (problems.py), nothing new is sent.

Escalation steps and reminders are timed from the first alert at the current severity, or as active_hours.py
says, and stop at an acknowledgement. Only the latest one due is sent.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import active_hours, flapping, groups, holds, muting, pagers, restored, routing
from watchtower.core.alerting.context import (
    Context,
    agreed_finding,
    is_full,
    notice_of,
    notifications_of,
    of_problem,
    open_incidents,
)
from watchtower.core.alerting.routing import Recipient
from watchtower.core.commands import Command, Draft, Enqueue, Mute
from watchtower.core.ledger import incidents, outbox, timeline
from watchtower.core.ledger.groups import row_of
from watchtower.core.ledger.incidents import Move
from watchtower.core.model import (
    CLOCKS_DIFFER_S,
    Flapping,
    Incident,
    Instant,
    Level,
    Muted,
    MuteReason,
    NoticeKind,
    Notification,
    Opinion,
    Vote,
    finding_of,
)
from watchtower.core.records.certificates import is_certificate
from watchtower.core.rules import placement
from watchtower.core.settings import CHANNEL_PREFIX, CLUSTER_SUBJECT, Service
from watchtower.core.verdicts import other_configs, quorum, unknown
from watchtower.core.verdicts.placement import has_changed_during

FIRST_REMINDER_S: Final = 1_800.0
SECOND_REMINDER_S: Final = 7_200.0
REMINDER_GAP_S: Final = 600.0
"""A reminder is skipped if it is due this soon after another notification on its channel."""
ON_ITS_WAY_S: Final = 60.0
"""After a handover, what has not reached the previous person within this time goes to the new one too."""
SEEN_LATE_S: Final = 1.0
"""An incident may be announced this long before the View records it."""
UNKNOWN_WAIT_S: Final = 120.0
"""An incident whose subject is unknown for longer is notified with its last known status."""
_FAILING: Final = (Opinion.DOWN, Opinion.DEGRADED)
_TRANSITIONS: Final = (
    NoticeKind.FIRING,
    NoticeKind.WORSENED,
    NoticeKind.CHANGED,
    NoticeKind.FLAPPING,
    NoticeKind.SETTLED,
)


def announcements(context: Context) -> Iterator[Command]:
    """Mute or unmute each open incident, and withdraw or queue its notifications accordingly."""
    of_unmuted: dict[str, list[Command]] = {}
    of_muted: dict[str, list[Command]] = {}
    for incident in open_incidents(context):
        why = mute_reason(context, incident)
        commands = list(_of_incident(context, incident, why, notifications_of(context, incident)))
        if not commands:
            continue
        if why is None:
            of_unmuted[incident.service] = commands
        else:
            of_muted[incident.service] = commands
    # Notifications go first; there may be thousands of muted incidents to record.
    for commands in (*routing.in_order(context, of_unmuted), *of_muted.values()):
        yield from commands


def mute_reason(context: Context, incident: Incident) -> Muted | None:
    """The first reason to mute `incident`, if any. It need not be in the ledger yet."""
    if incident.awaits_end:  # its alerts were routed and grouped by the status that it had then
        return muting.silences(context).matching(incident)
    return (
        muting.silences(context).matching(incident)  # a silence or maintenance matches it
        or muting.inhibited(context, incident)  # the source of an inhibition fires
        or muting.suppressed(context, incident)  # something that it needs has failed
        or holds.held(context, incident)  # probes may still show that something that it needs has failed
        or flapping.flapping_mute(context, incident)  # it was announced as flapping
        or _unrouted(context, incident)  # no route leads to a channel
    )


def _unrouted(context: Context, incident: Incident) -> Muted | None:
    audience = routing.of(context, incident)
    if audience.calls:
        return None
    return Muted(why=MuteReason.UNROUTED, text=audience.reason)


def _of_incident(
    context: Context, incident: Incident, why: Muted | None, items: list[Notification]
) -> Iterator[Command]:
    """The commands for one open incident, given the reason to mute it and all its notifications."""
    if why != incident.muted:
        yield Mute(
            epoch=context.state.lease.epoch,
            incident=incident.number,
            muted=why,
            at_wall=context.now.wall,
            policy_rev=context.state.policy_rev,
        )
    if why is not None:
        yield from _drop_muted(context, why, items)
        return
    if not is_supported(context, incident):
        return
    yield from _drop_after_handover(context, incident, items)
    news: list[Enqueue] = []
    for channel, kind in _missing_notifications(context, incident, items):
        # The channel's latest notification makes the id unique, however many were pruned.
        before = max((item.order for item in items if item.channel == channel), default=0)
        number = f"{number_of(incident)}.{before}" if before else number_of(incident)
        note = muting.grouping_note(context, incident)
        news += enqueued(context, incident, kind, number, channel, items=items, note=note)
    yield from news
    yield from _drop_acknowledged(context, incident, items)
    if not news:  # follow-ups are timed from the alerts in the ledger
        yield from follow_ups(context, incident, items)


def number_of(incident: Incident) -> str:
    """The number in the ids of an incident's alerts. It differs after each start and end of an outage."""
    course = incident.course
    if not course or not (course.ended or (course.outage and course.warning)):
        return str(incident.number)
    return f"{incident.number}-{course.ended_count}-{incident.outage_number}"


def first_kind(incident: Incident) -> NoticeKind:
    """The kind of a channel's first alert."""
    return NoticeKind.FLAPPING if _is_muted_by_count(incident) else NoticeKind.FIRING


def _is_muted_by_count(incident: Incident) -> bool:
    return incident.is_flapping and not incident.course


def _drop_muted(context: Context, why: Muted, items: list[Notification]) -> Iterator[Command]:
    """Withdraw what has not been sent. What may have been delivered stays, and gets its recovery."""
    for item in items:
        if not muting.is_exempt(item.kind, why) and outbox.can_withdraw(context.state, item):
            yield context.drop(item, why.text)


def _drop_after_handover(
    context: Context, incident: Incident, items: list[Notification]
) -> Iterator[Command]:
    for item in items:
        waits_for_group = item.is_held and outbox.is_waiting_unsent(item)
        if waits_for_group and item.channel not in routing.in_charge(context, incident, item):
            yield context.drop(item, "somebody else came on call while it waited for its group")


def _drop_acknowledged(context: Context, incident: Incident, items: list[Notification]) -> Iterator[Command]:
    if incident.ack is None:
        return
    for item in items:
        if muting.stops_when_acknowledged(item, context.settings) and outbox.can_withdraw(
            context.state, item
        ):
            yield context.drop(item, f"acknowledged by {incident.ack.by}")


def is_supported(context: Context, incident: Incident) -> bool:
    """True if the current votes support the incident.

    They do not if it is about to close, or if there are no votes yet after a restart or a lost majority.
    """
    held = context.view.held_verdicts.get(incident.service)
    if held is None or incident.awaits_end:
        return False
    if held.level is Level.UNKNOWN:
        return context.now.boot - held.since_boot > UNKNOWN_WAIT_S
    if held.verdict.level is None and quorum.is_resuming(context.view, context.now):
        return False
    if incident.outage_number and held.level is Level.DEGRADED:
        return False
    return _is_muted_by_count(incident) or held.level is not Level.UP


# Channels that are not up to date


class _Announced(Struct, frozen=True, kw_only=True):
    """What the channels know of one incident, or will know once their queues are sent."""

    latest: dict[str, Notification]
    """By channel, the latest notification that still holds. One to an earlier person on call counts too."""
    withdrawn: set[str]
    """The channels whose alert was withdrawn, retracted, or made outdated by a restore."""
    has_removed_channel: bool
    """True if an alert went to a channel that has since left the configuration."""
    is_current_somewhere: bool
    """True if some channel knows the incident as it is now."""


def _missing_notifications(
    context: Context, incident: Incident, items: list[Notification]
) -> Iterator[tuple[str, NoticeKind]]:
    """The channels that are not up to date, each with the kind of notification it needs.

    A transition normally brings its own notifications; these replace what was withdrawn, muted or shed.
    """
    announced = _announced(context, incident, items)
    for channel in channels_to_update(context, incident, items):
        if channel in announced.latest:
            kind = _next_kind(context, incident, announced.latest[channel])
        else:
            kind = _first_kind(context, incident, channel, announced, items)
        if kind is not None:
            yield channel, kind


def _announced(context: Context, incident: Incident, items: list[Notification]) -> _Announced:
    state = context.state
    outdated = restored.to_repeat(context, incident, items)
    on_removed_channel = {item.id for item in items if _is_on_removed_channel(context, item)}
    latest: dict[str, Notification] = {}
    withdrawn: set[str] = set()
    for item in sorted(items, key=lambda item: item.order):
        is_withdrawn_alert = item.kind in _TRANSITIONS and outbox.is_withdrawn(state, item)
        if is_withdrawn_alert or item.is_retracted or item.id in outdated:
            withdrawn.update(routing.in_charge(context, incident, item))
        is_void = item.id in outdated or item.id in on_removed_channel
        if outbox.is_standing_alert(state, item) and not is_void:
            for channel in (item.channel, *routing.in_charge(context, incident, item)):
                latest[channel] = item
    return _Announced(
        latest=latest,
        withdrawn=withdrawn,
        has_removed_channel=bool(on_removed_channel),
        is_current_somewhere=any(not _is_behind(context, incident, item) for item in latest.values()),
    )


def _first_kind(
    context: Context, incident: Incident, channel: str, announced: _Announced, items: list[Notification]
) -> NoticeKind | None:
    """What a channel needs that knows nothing of the incident. None leaves it to its escalation step."""
    if not announced.latest or channel in announced.withdrawn or announced.has_removed_channel:
        return first_kind(incident)
    if is_certificate(incident.service):  # its audience grows with its services
        return NoticeKind.FIRING
    if not announced.is_current_somewhere:
        return NoticeKind.WORSENED
    missed = _sent_without(context, incident, channel, announced.latest.values())
    if missed is not None:
        return missed.kind
    if _has_come_on_duty(context, incident, channel, items):
        return NoticeKind.FIRING
    return None


def _next_kind(context: Context, incident: Incident, latest: Notification) -> NoticeKind | None:
    """What a channel needs after its `latest` notification; None if that is still true."""
    if latest.notice.instead_of:  # a fallback gets copies of what the failing channel gets
        return None
    if _is_behind(context, incident, latest):
        return _update_kind(context, incident, latest)
    problem, then = incident.problem, latest.notice.problem
    if (
        problem
        and problem.flapping is Flapping.RELAPSED
        and not (then and then.flapping is Flapping.RELAPSED)
    ):
        return NoticeKind.FLAPPING
    if (problem and incidents.has_news(problem, latest.notice)) or _has_changed(context, incident, latest):
        return NoticeKind.CHANGED
    return None


def _sent_without(
    context: Context, incident: Incident, channel: str, announced: Iterable[Notification]
) -> Notification | None:
    """An alert that other channels got and this one did not: its command was lost, or the route changed."""
    alerts = (item for item in announced if item.kind in _TRANSITIONS and not item.notice.instead_of)
    other = max(alerts, key=lambda item: item.order, default=None)
    # The audience of an incident about a channel changes without a trace.
    if other is None or incident.ack is not None or incident.service.startswith(CHANNEL_PREFIX):
        return None
    then = routing.at_time_of(context, incident, other.notice, other.created_wall)
    return other if channel in then.at_once else None


def _has_come_on_duty(context: Context, incident: Incident, channel: str, items: list[Notification]) -> bool:
    """True if active hours have made the channel a first recipient of an unacknowledged incident."""
    first = first_alert(context, incident, items)
    if first is None or incident.ack is not None:
        return False
    late = active_hours.since_walls(context, incident, elapsed_since_s(context, first))
    return any(call.channel == channel and not call.after_s for call in late)


def _is_on_removed_channel(context: Context, item: Notification) -> bool:
    """True for a finished alert on a channel that was removed: its replacement must be notified."""
    if item.channel in context.settings.alert_channels or not outbox.is_standing_alert(context.state, item):
        return False
    return outbox.message_of(context.state, item).stage.finished


def _is_behind(context: Context, incident: Incident, item: Notification) -> bool:
    """True if the incident has worsened or stopped flapping since `item`."""
    if _is_muted_by_count(incident):
        return False
    is_worse = incidents.move(item.notice.level, incident.level) is Move.WORSENED
    if problem := incident.problem:
        is_worse = is_worse or item.outage_number != problem.number
    return is_worse or _has_settled(incident, item) or _has_grown(context, incident, item)


def _has_settled(incident: Incident, item: Notification) -> bool:
    problem, then = incident.problem, item.notice.problem
    if problem is None:
        return item.kind is NoticeKind.FLAPPING
    return problem.has_settled and item.outage_number == problem.number and not (then and then.has_settled)


def _update_kind(context: Context, incident: Incident, item: Notification) -> NoticeKind:
    if _has_settled(incident, item):
        return NoticeKind.SETTLED
    current = context.view.held_verdicts[incident.service].verdict.meaning
    is_better = incident.service == CLUSTER_SUBJECT and unknown.is_healthy_again(current, item.notice.meaning)
    return NoticeKind.CHANGED if is_better else NoticeKind.WORSENED


def _has_changed(context: Context, incident: Incident, item: Notification) -> bool:
    """True if the incident's finding has changed since `item`, and the votes still agree on it."""
    finding = finding_of(incident.evidence)
    if not finding or _is_muted_by_count(incident) or finding == finding_of(item.notice.evidence):
        return False
    # Flap detection counts only changes from and to up, so an alternating finding must persist instead.
    since_wall = incidents.alternated_wall(incident)
    lasting_s = flapping.flap_window_s(incident.service, context.settings)
    if since_wall is not None and -CLOCKS_DIFFER_S < context.now.wall - since_wall < lasting_s:
        return False
    return finding == agreed_finding(context, incident.service)


def _has_grown(context: Context, incident: Incident, item: Notification) -> bool:
    """True if the cluster's incident is about further unknown services or an unhealthy peer since `item`."""
    verdict = context.view.held_verdicts[incident.service].verdict
    if incident.service != CLUSTER_SUBJECT or verdict.level is not incident.level:
        return False
    if unknown.has_become_unhealthy(verdict, item.notice.meaning, context.now.wall):
        return True
    return unknown.needs_update(verdict.meaning, item.notice.meaning, context.now.wall - item.created_wall)


def channels_to_update(context: Context, incident: Incident, items: list[Notification]) -> tuple[str, ...]:
    """The incident's current audience, and the channels notified earlier that are still on duty."""
    # Escalation will not reach the later steps again, and their last message was a false recovery.
    is_misinformed = incidents.is_acknowledged_through_retraction(incident)
    outdated = restored.outdated(context.state, incident, items)  # no copy is made for a fallback twice
    notified: list[str] = []
    for item in sorted(items, key=lambda item: item.order):
        is_informed = outbox.is_standing_alert(context.state, item) or (is_misinformed and item.is_retracted)
        gets_copies = item.notice.instead_of and item.id not in outdated
        if is_informed and not gets_copies:
            notified += routing.in_charge(context, incident, item)
    on_duty = (
        channel
        for channel in notified
        if channel in context.settings.alert_channels and not routing.is_off_duty(context, channel)
    )
    return tuple(dict.fromkeys((*routing.channels(context, incident), *on_duty)))


def enqueued(
    context: Context,
    incident: Incident,
    kind: NoticeKind,
    number: str,
    channel: str,
    *,
    items: list[Notification],
    step: int = 0,
    note: str = "",
) -> Iterator[Enqueue]:
    """Queue one notification, with `note` added to its reason, unless it is among `items` already."""
    state = context.state
    if is_full(context, channel):
        return
    id_ = outbox.notification_id(state, incident.service, kind, number, channel)
    if any(outbox.is_same_id(item.id, id_) for item in items):
        return
    notice = groups.with_group(context, incident, channel, notice_of(context, incident, step))
    if note:
        meaning = notice.meaning.extended()
        notice = replace(notice, reason=f"{notice.reason}; {note}", stored_meaning=meaning)
    notice = pagers.with_page(context, incident, channel, kind, notice)
    draft = Draft(id=id_, channel=channel, kind=kind, sender=state.lease.holder, notice=notice)
    yield context.enqueue(incident.number, draft)


# Escalation and reminders


def follow_ups(context: Context, incident: Incident, items: list[Notification]) -> Iterator[Command]:
    """The escalation steps and reminders that are due. A channel that gets a step is not also reminded."""
    first = first_alert(context, incident, items)
    if first is None:
        return
    if _no_longer_fails(context, incident):
        return
    elapsed_s = elapsed_since_s(context, first)
    due_s = step_times_s(context, incident, elapsed_s, items)
    steps = tuple(_steps(context, incident, due_s, first=first, items=items))
    # A step would open a milder page right after that of the worsening.
    yield from (step for step in steps if not pagers.is_getting_worse(context, incident, step.draft.channel))
    skipped = {step.draft.channel for step in steps}
    again = tuple(_pages_again(context, incident, items, skipped))
    yield from again
    skipped |= {page.draft.channel for page in again}
    reached = (call for call in follow_up_recipients(context, incident) if due_s[call] <= elapsed_s)
    others = tuple(call for call in reached if call.channel not in skipped)
    yield from _reminders(context, incident, others, first=first, items=items)


def _pages_again(
    context: Context, incident: Incident, items: list[Notification], skipped: set[str]
) -> Iterator[Enqueue]:
    """Remind at once where an acknowledgement that has now ended had stopped an on-call service."""
    end = timeline.possible_end_of_acknowledgement(incident)
    if end is None:
        return
    informed = {
        channel
        for item in items
        if item.notice.at_wall >= end.at_wall and outbox.is_standing_alert(context.state, item)
        for channel in routing.in_charge(context, incident, item)
    }
    channels = {
        channel
        for item in pagers.left_stale(context, incident, of_problem(incident, items))
        for channel in routing.in_charge(context, incident, item)
        if channel == item.channel or channel not in informed
    }
    for channel in sorted(channels - skipped):
        if routing.is_off_duty(context, channel) or pagers.is_getting_worse(context, incident, channel):
            continue
        number = f"{incident.number}.again.{end.at_wall}"
        number += _repeat_suffix(context, items, NoticeKind.REMINDER, channel, 0)
        yield from enqueued(context, incident, NoticeKind.REMINDER, number, channel, items=items)


def follow_up_recipients(context: Context, incident: Incident) -> list[Recipient]:
    """The recipients of the incident's follow-ups.

    After an acknowledgement these are only dead man's switches, which would fire if the messages stopped.
    """
    calls = routing.of(context, incident).calls
    if incident.ack is None:
        return list(calls)
    return [call for call in calls if context.settings.traits(call.channel).must_be_fed]


def _no_longer_fails(context: Context, incident: Incident) -> bool:
    """True if the incident is open only for lack of a proven recovery. A login page can prove none."""
    held = context.view.held_verdicts.get(incident.service)
    return (held is not None and unknown.is_behind_login(held.verdict)) or _is_only_seen_up(context, incident)


def _is_only_seen_up(context: Context, incident: Incident) -> bool:
    """True if too few peers have seen the recovery to end the incident, but none sees it fail.

    A peer that is drained or has a wrong clock keeps the incident open, so what it sees counts here too.
    """
    held = context.view.held_verdicts.get(incident.service)
    service = context.settings.services.get(incident.service)
    if held is None or service is None:
        return False
    if held.verdict.level is not None or not held.verdict.counts.get(Opinion.UP):
        return False
    votes = _votes_of_reporting_peers(context, service)
    if any(vote.opinion in _FAILING for vote in votes.values()):
        return False
    up = (peer for peer, vote in votes.items() if vote.opinion is Opinion.UP)
    return any(_has_seen_recovery(context, incident, service, peer, votes[peer]) for peer in up)


def _votes_of_reporting_peers(context: Context, service: Service) -> dict[str, Vote]:
    state = context.state
    votes = {
        peer: placement.vote(state, peer, service)
        for peer, reported_boot in context.view.reported_boot.items()
        if context.now.boot - reported_boot <= quorum.FRESH_S
    }
    with_unknown_config = other_configs.with_unknown_config(state, context.settings, context.view)
    return other_configs.checked(votes, service.name, state, context.view, with_unknown_config)


def _has_seen_recovery(context: Context, incident: Incident, service: Service, peer: str, up: Vote) -> bool:
    """False if the peer never saw the failure: it may be on the other side of a broken link."""
    if any(seen.peer == peer and seen.opinion in _FAILING for seen in incident.evidence):
        return True
    # The evidence omits a failure that a voter saw only before or after the incident opened.
    if peer in service.voters and has_changed_during(peer, up, context.state, incident):
        return True
    # A substitute counts if no usual voter has disputed the failure.
    is_disputed = any(
        seen.peer in service.voters and seen.opinion is Opinion.UP and not seen.suspect
        for seen in incident.evidence
    )
    return bool(service.ranking) and not is_disputed


def first_alert(context: Context, incident: Incident, items: list[Notification]) -> Notification | None:
    """The first alert of the incident's problem since it has settled, at its current severity or higher.

    If all alerts were retracted and only a follow-up remains, no new alert is sent, so the latest retracted
    alert counts.
    """
    severe = [
        item
        for item in of_problem(incident, items)
        if item.notice.severity.rank <= incident.severity.rank
        and not (item.is_held or _has_settled_since(incident, item))
    ]
    standing = [item for item in severe if outbox.is_standing_alert(context.state, item)]
    alerts = [item for item in standing if not item.kind.is_follow_up]
    if standing and not alerts:
        retracted = (item for item in severe if item.is_retracted and not item.kind.is_follow_up)
        return max(retracted, key=lambda item: (item.kind is NoticeKind.FIRING, item.order), default=None)
    return min(alerts, key=lambda item: (item.flush or item.order, item.order), default=None)


def _has_settled_since(incident: Incident, item: Notification) -> bool:
    return bool(incident.course) and _has_settled(incident, item)


def step_times_s(
    context: Context,
    incident: Incident,
    elapsed_s: float,
    items: list[Notification],
) -> dict[Recipient, float]:
    """`active_hours.due_s`, with the steps put off by the time without a failure since the first alert."""
    due_s = active_hours.due_s(context, incident, elapsed_s, items)
    problem = incident.problem
    first = first_alert(context, incident, items) if problem and problem.well_s else None
    if problem is None or first is None:
        return due_s
    well_s = problem.well_s - (first.notice.problem.well_s if first.notice.problem else 0.0)
    # `elapsed_s` may leave out the time before this process saw the incident.
    unseen_s = max(0.0, context.now.wall - first.created_wall - elapsed_s)
    paused_s = max(0.0, well_s - round(unseen_s))
    return {call: at_s + paused_s if call.after_s else at_s for call, at_s in due_s.items()}


def due_steps(
    incident: Incident, due_s: Mapping[Recipient, float], elapsed_s: float
) -> list[tuple[Recipient, int]]:
    """The latest step that is due for each channel `elapsed_s` after the first alert, which is step 0."""
    times = sorted({call.after_s for call in due_s})
    reached_s = elapsed_s if incident.ack is None else 0.0
    calls = sorted(due_s, key=lambda call: due_s[call] if call.after_s else 0.0)
    due = {call.channel: call for call in calls if due_s[call] <= reached_s}
    return [(call, times.index(call.after_s)) for call in due.values()]


def next_step(context: Context, incident: Incident) -> tuple[float, list[Recipient]] | None:
    """The wall time of the next escalation step if nothing changes, and who is on duty for it then."""
    if incident.muted or incident.ack is not None:
        return None
    if not is_supported(context, incident) or _no_longer_fails(context, incident):
        return None
    items = notifications_of(context, incident)
    elapsed_s = _escalation_elapsed_s(context, incident, items)
    if elapsed_s is None:
        return None
    due_s = step_times_s(context, incident, elapsed_s, items)
    unheld = [item for item in items if not item.is_held]
    for at_s in sorted({at_s for at_s in due_s.values() if at_s > max(elapsed_s, 0)}):
        then = Instant(wall=context.now.wall + at_s - elapsed_s, boot=context.now.boot + at_s - elapsed_s)
        steps = {call.after_s for call in due_s if due_s[call] == at_s}
        due_then_s = step_times_s(replace(context, now=then, memo={}), incident, at_s, unheld)
        reached = due_steps(incident, due_then_s, at_s + 0.001)  # the two times are rounded differently
        recipients = [call for call, _ in reached if call.after_s in steps]
        if recipients:
            return then.wall, recipients
    return None


def _escalation_elapsed_s(context: Context, incident: Incident, items: list[Notification]) -> float | None:
    """The time since the first alert; negative while that waits for its group, and None without one."""
    first = first_alert(context, incident, items)
    if first is not None:
        return elapsed_since_s(context, first)
    held = (item for item in items if item.is_held and outbox.is_waiting_unsent(item))
    due_walls = [groups.due_wall(context, row_of(item)) for item in held]
    return context.now.wall - min(due_walls) if due_walls else None


def _steps(
    context: Context,
    incident: Incident,
    due_s: Mapping[Recipient, float],
    *,
    first: Notification,
    items: list[Notification],
) -> Iterator[Enqueue]:
    """Queue the latest escalation step that is due for each channel."""
    for call, step in due_steps(incident, due_s, elapsed_since_s(context, first)):
        channel = call.channel
        earlier = _before_handover(context, call, first, items)
        was_sent = any(item.kind is NoticeKind.ESCALATION and item.notice.step >= step for item in earlier)
        if not step or was_sent:
            continue
        number = f"{incident.number}.{first.created_wall}.{call.after_s:g}"
        number += _repeat_suffix(context, items, NoticeKind.ESCALATION, channel, step)
        yield from enqueued(context, incident, NoticeKind.ESCALATION, number, channel, items=items, step=step)


def _reminders(
    context: Context,
    incident: Incident,
    calls: tuple[Recipient, ...],
    *,
    first: Notification,
    items: list[Notification],
) -> Iterator[Enqueue]:
    """Queue the latest reminder that is due for each channel that the incident has reached."""
    elapsed_s = elapsed_since_s(context, first)
    late = active_hours.since_walls(context, incident, elapsed_s)
    back = {call.channel for call, wall in late.items() if _is_back_on_duty(context, call, wall, items)}
    for channel, call in {call.channel: call for call in calls}.items():
        if channel in back:
            yield from _next_reminder(context, incident, channel, items)
            continue
        due_wall = groups.reminder_wall(context, incident, call, items)
        if due_wall is not None:  # its route sets the interval
            if due_wall <= context.now.wall:
                yield from _next_reminder(context, incident, channel, items)
            continue
        step = reminders_due(elapsed_s, call.repeat_s)
        mine = [item for item in items if item.channel == channel and item.order >= first.order]
        mine += _before_handover(context, call, first, items)
        if not step or _is_redundant(context, mine, step, call=call, first=first):
            continue
        # The id uses the reminder's time, because the meaning of its step changes with `repeat`.
        number = f"{incident.number}.{first.created_wall}.{reminder_at(step, call.repeat_s):g}"
        number += _repeat_suffix(context, mine, NoticeKind.REMINDER, channel, step)
        yield from enqueued(context, incident, NoticeKind.REMINDER, number, channel, items=items, step=step)


def _is_back_on_duty(context: Context, call: Recipient, since_wall: float, items: list[Notification]) -> bool:
    """True for a first recipient that has had no notification since its route became active."""
    state = context.state
    return not call.after_s and not any(
        outbox.is_unfinished(state, item)
        or max(item.created_wall, outbox.message_of(state, item).settled_wall) >= since_wall
        for item in items
        if outbox.is_standing_alert(state, item)
        if item.channel == call.channel or routing.went_to(context, call, item)
    )


def _next_reminder(
    context: Context, incident: Incident, channel: str, items: list[Notification]
) -> Iterator[Enqueue]:
    earlier = [item for item in items if item.channel == channel and item.kind is NoticeKind.REMINDER]
    step = max((item.notice.step for item in earlier), default=0) + 1
    number = f"{number_of(incident)}.{max((item.order for item in earlier), default=0)}"
    return enqueued(context, incident, NoticeKind.REMINDER, number, channel, items=items, step=step)


def _before_handover(
    context: Context, call: Recipient, first: Notification, items: list[Notification]
) -> list[Notification]:
    """The notifications that went to the previous person on call and need not be repeated.

    Failed ones do not count.
    """
    state = context.state
    return [
        item
        for item in (items if call.rotations else ())
        if item.order >= first.order
        and item.channel != call.channel
        and outbox.is_standing_alert(state, item)
        and routing.went_to(context, call, item)
        and (outbox.is_delivered(state, item) or _is_on_its_way(context, item))
    ]


def _is_on_its_way(context: Context, item: Notification) -> bool:
    is_recent = context.now.wall - item.created_wall < ON_ITS_WAY_S
    return is_recent and outbox.is_unfinished(context.state, item)


def elapsed_since_s(context: Context, first: Notification) -> float:
    """The time since the first alert, guarded against wrong wall clocks.

    It is never more than this process has seen the incident open. If the alert is dated in the future, the
    age of the current status is used instead.
    """
    elapsed_s = context.now.wall - first.created_wall
    if elapsed_s <= -CLOCKS_DIFFER_S:
        elapsed_s = context.now.boot - context.view.held_verdicts[first.service].since_boot
    opened_boot = context.view.opened_boot.get(first.incident)
    return elapsed_s if opened_boot is None else min(elapsed_s, context.now.boot - opened_boot + SEEN_LATE_S)


def _is_redundant(
    context: Context, mine: list[Notification], step: int, *, call: Recipient, first: Notification
) -> bool:
    """True if the channel has a notification queued, or got one since shortly before the reminder was due."""
    notified = [item for item in mine if outbox.is_standing_alert(context.state, item)]
    if any(outbox.is_unfinished(context.state, item) for item in notified):
        return True
    settled_walls = (outbox.message_of(context.state, item).settled_wall for item in notified)
    notified_wall = max((*(item.created_wall for item in notified), *settled_walls), default=0.0)
    notified_s = max(call.after_s, notified_wall - first.created_wall)
    return not _is_spaced(step, call.repeat_s, notified_s)


def _repeat_suffix(
    context: Context, items: list[Notification], kind: NoticeKind, channel: str, step: int
) -> str:
    """A suffix that makes the id unique after an acknowledgement or a silence withdrew the same follow-up."""
    withdrawn = [
        item.order
        for item in items
        if (item.kind, item.channel, item.notice.step) == (kind, channel, step)
        and outbox.is_withdrawn(context.state, item)
    ]
    # Their count would not be unique, because only the latest withdrawn reminder is kept.
    return f".{max(withdrawn)}" if withdrawn else ""


def reminders_due(elapsed_s: float, repeat_s: float) -> int:
    """How many reminders are due `elapsed_s` after the announcement."""
    if repeat_s <= 0 or elapsed_s < reminder_at(1, repeat_s):
        return 0
    if elapsed_s < reminder_at(2, repeat_s):
        return 1
    return 2 + int((elapsed_s - reminder_at(2, repeat_s)) // repeat_s)


def reminder_at(number: int, repeat_s: float) -> float:
    """When reminder `number` (from 1) is due: after 30 minutes, 2 hours, then every `repeat_s`.

    No gap is longer than `repeat_s`.
    """
    first_s = min(FIRST_REMINDER_S, repeat_s)
    if number == 1:
        return first_s
    return first_s + min(SECOND_REMINDER_S - FIRST_REMINDER_S, repeat_s) + (number - 2) * repeat_s


def first_reminders_s(call: Recipient, count: int) -> list[float]:
    """The times of a recipient's first `count` reminders, in seconds after the first alert."""
    found: list[float] = []
    number = 1
    while call.repeat_s > 0 and len(found) < count:
        if _is_spaced(number, call.repeat_s, call.after_s):
            found.append(reminder_at(number, call.repeat_s))
        number += 1
    return found


def _is_spaced(number: int, repeat_s: float, notified_s: float) -> bool:
    """False if the reminder would follow too closely on the notification at `notified_s`."""
    return notified_s <= reminder_at(number, repeat_s) - min(REMINDER_GAP_S, repeat_s / 2)
