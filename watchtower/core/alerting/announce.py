"""Mutes the open incidents, and queues the messages that next_message.py says are missing.

The invariant: an open incident is either muted, with the reason in the ledger and its unsent alerts
withdrawn, or each of its first recipients has a notification that is not milder than the incident. That holds
while the votes support it. `announcements` compares this with the ledger and proposes what is missing, so an
expired silence, a lost command and a new alerter need no special handling. `mute_reason` lists all that mutes
an incident. While it awaits its end (problems.py), only programs get anything: their recoveries.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core.alerting import flapping, groups, holds, muting, pagers, routing, wanted
from watchtower.core.alerting.context import (
    Context,
    is_full,
    notice_of,
    notifications_of,
    number_of,
    open_incidents,
)
from watchtower.core.alerting.next_message import Message, next_messages
from watchtower.core.alerting.still_failing import is_supported
from watchtower.core.commands import Command, Draft, Enqueue, Mute
from watchtower.core.ledger import outbox
from watchtower.core.model import Incident, Muted, MuteReason, Notice, NoticeKind, Notification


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
    if incident.awaits_end:
        ends = (one for one in next_messages(context, incident, items) if one.kind.is_end or why is None)
        yield from _news(context, incident, ends, items)
    if why is not None or not is_supported(context, incident):
        return
    yield from _drop_after_handover(context, incident, items)
    messages = next_messages(context, incident, items, due=wanted.follow_ups(context, incident, items))
    news = list(_news(context, incident, (one for one in messages if not one.follow_up), items))
    yield from news
    yield from _drop_acknowledged(context, incident, items)
    for one in () if news else messages:  # follow-ups are timed from the alerts in the ledger
        if due := one.follow_up:
            yield from enqueued(context, incident, one.kind, due.id, one.channel, step=due.step)


def _news(
    context: Context, incident: Incident, messages: Iterable[Message], items: list[Notification]
) -> Iterator[Enqueue]:
    for channel, kind in ((one.channel, one.kind) for one in messages):
        # The channel's latest notification makes the id unique, however many were pruned.
        before = max((item.order for item in items if item.channel == channel), default=0)
        number = f"{number_of(incident)}.{before}" if before else number_of(incident)
        id_ = outbox.notification_id(context.state, incident.service, kind, number, channel)
        note = "" if incident.awaits_end else muting.grouping_note(context, incident)
        yield from enqueued(context, incident, kind, id_, channel, note=note)


def _drop_muted(context: Context, why: Muted, items: list[Notification]) -> Iterator[Command]:
    """Withdraw what has not been sent. What may have been delivered stays, and gets its recovery."""
    for item in items:
        if not item.kind.is_end and outbox.can_withdraw(context.state, item):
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


def _for_program(
    context: Context, incident: Incident, channel: str, kind: NoticeKind, notice: Notice
) -> Notice:
    """To a program that gets each failure of an outage, each has its own start and length."""
    outage = notice.problem if notice.outage else None
    if not (outage and flapping.gets_each_failure(channel, notice, context.settings)):
        return notice
    failure = replace(outage, since_wall=outage.failed_wall, well_s=0.0)
    notice = replace(notice, problem=failure, severity=outage.severity if kind.is_end else notice.severity)
    # Such a recovery also ends the warning, whose alerts outlive those of the outage.
    ends_warning = kind is NoticeKind.RESOLVED and incident.course and incident.course.warning
    return replace(notice, outage=UNSET) if ends_warning else notice


def enqueued(
    context: Context,
    incident: Incident,
    kind: NoticeKind,
    id_: str,
    channel: str,
    *,
    step: int = 0,
    note: str = "",
) -> Iterator[Enqueue]:
    """Queue one notification, with `note` added to its reason, unless the channel's queue is full."""
    if is_full(context, channel):
        return
    notice = groups.with_group(context, incident, channel, notice_of(context, incident, step))
    if kind.is_end or kind is NoticeKind.FIRING:
        notice = _for_program(context, incident, channel, kind, notice)
    if note:
        meaning = notice.meaning.extended()
        notice = replace(notice, reason=f"{notice.reason}; {note}", stored_meaning=meaning)
    notice = pagers.with_page(context, incident, channel, kind, notice)
    draft = Draft(id=id_, channel=channel, kind=kind, sender=context.state.lease.holder, notice=notice)
    yield context.enqueue(incident.number, draft)
