"""Assigns notifications to senders, and copies them to another channel when their own fails or is removed.

These stages turn the rules of delivery.py into commands.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core.alerting import announce, queue, routing
from watchtower.core.alerting.context import (
    Context,
    is_full,
    narrowed,
    notifications_of,
    number_of,
    of_problem,
    per_pass,
    queued,
)
from watchtower.core.alerting.delivery import (
    ChannelState,
    NextAttempt,
    can_fall_back,
    channel_states,
    is_unanswered,
    next_attempt,
)
from watchtower.core.alerting.pagers import with_page
from watchtower.core.alerting.still_failing import is_supported
from watchtower.core.commands import Assign, Command, Draft
from watchtower.core.formatting import duration
from watchtower.core.ledger import outbox, pagers
from watchtower.core.ledger.transaction import Transaction
from watchtower.core.model import Incident, Level, Notice, NoticeKind, Notification, Stage, State
from watchtower.core.rules.priority import by_priority
from watchtower.core.settings import CHANNEL_PREFIX
from watchtower.core.verdicts import quorum

SUCCEEDS_WITHIN_S: Final = 900.0
"""Older recoveries of a removed channel are not redirected."""
TEST_WAIT_MAX_S: Final = 120.0


def senders(context: Context) -> Iterator[Command]:
    """Assign a live sender to every unfinished notification.

    The alerter takes over unclaimed ones at once: its predecessor may be dead though its report is still
    fresh.
    """
    state, peers = context.state, sender_order(context)
    # The item stays on its own channel; a fallback gets a separate copy.
    alone = {name: replace(channel, fallback="") for name, channel in channels(context).items()}
    for item in by_priority(queued(context), queue.priority_of):
        if _is_being_sent(item, peers, state):
            continue
        if item.kind is NoticeKind.TEST and item.stage is Stage.PENDING:
            continue
        channel = _without_restarted_owner(context, item, alone[item.channel])
        wanted = next_attempt(item, channel, context.now.wall).peer
        # What may have been delivered stays with its sender, unless that keeps failing or gets no answer.
        is_sender_fit = item.failures < 2 and not any(map(is_unanswered, item.attempts))
        if item.stage is not Stage.PENDING and is_sender_fit and item.sender in channel.turns:
            wanted = item.sender
        if wanted != item.sender:
            yield Assign(epoch=state.lease.epoch, id=item.id, sender=wanted)


def _without_restarted_owner(context: Context, item: Notification, channel: ChannelState) -> ChannelState:
    """Leave out the owner of a claim if it has restarted and another peer can send.

    A process waits for a claim to expire from when it first sees it, so the owner would be the last to send.
    """
    if item.stage is Stage.PENDING or item.session == context.state.row(item.owner).session:
        return channel
    unfit = {item.owner, *channel.closed, *context.settings.cluster.witness_names}
    others = tuple(peer for peer in channel.turns if peer not in unfit)
    return replace(channel, turns=others) if others else channel


def _is_being_sent(item: Notification, peers: tuple[str, ...], state: State) -> bool:
    """True while the assigned sender is alive and holds the claim in its current session."""
    is_live = item.owner in peers and item.session == state.row(item.owner).session
    return item.stage is Stage.CLAIMED and is_live and item.owner == item.sender


def sender_order(context: Context) -> tuple[str, ...]:
    """The peers that may send, in order: the alerter, then all that are eligible, witnesses last."""
    state, view = context.state, context.view
    witnesses = context.settings.cluster.witness_names
    alive = [
        name
        for name in sorted(state.members, key=lambda name: (name in witnesses, name))
        if name != view.me and quorum.ineligible(state, name, view, context.now) is None
    ]
    return view.me, *alive


@per_pass
def channels(context: Context) -> dict[str, ChannelState]:
    """The delivery state of every channel."""
    return channel_states(narrowed(context), context.settings, sender_order(context), context.now.wall)


def unsendable_tests(context: Context) -> Iterator[Command]:
    """Withdraw test messages that their peer cannot send. Each tests one peer, so none is reassigned."""
    for item in queued(context):
        if item.kind is not NoticeKind.TEST or not outbox.is_waiting_unsent(item):
            continue
        if why := quorum.ineligible(context.state, item.sender, context.view, context.now):
            text = quorum.ineligible_text(why, context.state, item.sender, context.view, context.now)
            yield context.drop(item, f"peer {item.sender} cannot send: {text}")
        elif context.now.wall - item.created_wall > TEST_WAIT_MAX_S:
            yield context.drop(item, f"peer {item.sender} did not send it within {duration(TEST_WAIT_MAX_S)}")


# Fallbacks


def fallbacks(context: Context) -> Iterator[Command]:
    """Copy to a channel's fallback what the channel rejects permanently or delays for too long."""
    if not any(channel.fallback for channel in context.settings.channels.values()):
        return
    state, copies = narrowed(context), dict[str, list[Command]]()
    drafted: set[outbox.TransitionKey] = set()
    latest = _latest_copies(state)
    for item, found in _due_for_fallback(context):
        key = outbox.transition_key(item, found.channel)
        if key in drafted or is_full(context, found.channel):
            continue
        drafted.add(key)
        paged = replace(item, notice=_for_fallback(context, item, found.channel))
        copy = _copy(state, paged, found, latest.get((item.channel, key), 0))
        copies.setdefault(item.service, []).append(context.enqueue(item.incident, copy))
    for commands in routing.in_order(context, copies):
        yield from commands


def _for_fallback(context: Context, item: Notification, channel: str) -> Notice:
    """The item's notice with its page on the fallback, which may be a team of the same account."""
    notice = replace(item.notice, page=UNSET, instead_of=item.channel)
    if not item.kind.is_alert:
        return notice
    return with_page(context, context.state.incidents[item.incident], channel, item.kind, notice)


def may_be_copied(context: Context, item: Notification) -> bool:
    """True while `fallbacks` or `successors` may still copy the item, as time passes or messages change."""
    if item.channel not in context.settings.alert_channels and _is_owed_recovery(context, item):
        return True
    channel = channels(context)[item.channel]
    return bool(channel.fallback) and item.id not in channel.elsewhere and _may_fall_back(context.state, item)


def _is_owed_recovery(context: Context, item: Notification) -> bool:
    """True if the item is a recent recovery that is not known to have arrived."""
    state = context.state
    if not item.kind.is_end or item.incident not in state.incidents:
        return False
    is_recent = context.now.wall - outbox.problem_ended_wall(state, item) < SUCCEEDS_WITHIN_S
    return is_recent and not outbox.is_delivered(state, item)


def successors(context: Context) -> Iterator[Command]:
    """Send the undelivered recoveries of a removed channel to the incident's current audience."""
    state, settings = context.state, context.settings
    items, configured = narrowed(context).notifications.values(), settings.alert_channels
    recoveries = [
        item for item in items if item.channel not in configured and _is_owed_recovery(context, item)
    ]
    if not recoveries:
        return
    known = {(outbox.transition_key(item, item.channel), outbox.extra_page_of(state, item)) for item in items}
    closed = Transaction(state)
    # The recovery of a chat that is renamed too may be copied first, and then has to close the pager's page.
    shared = {item.about: own for item in recoveries if (own := _shared_page(closed, item))}
    for item in recoveries:
        incident, reason = state.incidents[item.incident], f"{item.channel} is no longer configured"
        for name, extra in (
            _successors_of(context, item)
            if outbox.problem_ended_wall(state, item) <= context.now.wall
            else ()
        ):
            key = outbox.transition_key(item, name), extra
            if (
                key in known
                or is_full(context, name)
                or (not extra and pagers.stays_open(closed, item.about, name))
            ):
                continue
            if not routing.wants_recovery(
                context, incident, name, replace(item.notice, level=_ended_level(incident, item))
            ):
                continue
            known.add(key)
            found = NextAttempt(peer=context.view.me, channel=name, at_wall=context.now.wall, reason=reason)
            # If that is the same pager under a new name, it has the page of the old one.
            page = extra or _shared_page(closed, item) or shared.get(item.about) or UNSET
            paged = replace(item, notice=replace(item.notice, page=page))
            yield context.enqueue(item.incident, _copy(state, paged, found, 0))


def _shared_page(closed: Transaction, recovery: Notification) -> str:
    """The key of the digest's page that its alert has opened on the recovery's channel, or ""."""
    mine = (item for item in closed.notifications_about(recovery.about) if item.channel == recovery.channel)
    return next(filter(None, (pagers.shared_key(closed.state, item) for item in mine)), "")


def _ended_level(incident: Incident, recovery: Notification) -> Level:
    return recovery.notice.problem.level if recovery.notice.problem else incident.level


def _successors_of(context: Context, recovery: Notification) -> list[tuple[str, str]]:
    """The channels that get a recovery, each with the extra page to close. Any pager may have that."""
    incident = context.state.incidents[recovery.incident]
    if recovery.notice.problem:
        incident = replace(
            incident, level=_ended_level(incident, recovery), severity=recovery.notice.severity
        )
    audience = routing.of(context, incident)
    found = dict.fromkeys(audience.at_once, "")
    if extra := outbox.extra_page_of(context.state, recovery):
        channels = (call.channel for call in audience.calls)
        found |= {name: extra for name in channels if context.settings.traits(name).has_pages}
    return list(found.items())


def stranded_channel_alerts(context: Context) -> Iterator[Command]:
    """Notify a working channel of a broken one, if that alert is stuck on another broken one."""
    state, broken = context.state, routing.broken_channels(context)
    # Alerts that are stuck on a channel with a fallback are copied to the fallback anyway.
    last = [
        name for name, channel in context.settings.channels.items() if name in broken and not channel.fallback
    ]
    for name in broken if last else ():
        incident = state.open_incident(f"{CHANNEL_PREFIX}{name}")
        if incident is None or incident.awaits_end or announce.mute_reason(context, incident) is not None:
            continue
        items = of_problem(incident, notifications_of(context, incident))
        is_stuck = any(item.channel in last and outbox.is_standing_alert(state, item) for item in items)
        if not is_stuck or any(outbox.is_delivered(state, item) for item in items):
            continue
        for channel in routing.channels(context, incident):
            if channel not in broken and all(item.channel != channel for item in items):
                kind = NoticeKind.FIRING
                id_ = outbox.notification_id(state, incident.service, kind, number_of(incident), channel)
                yield from announce.enqueued(context, incident, kind, id_, channel)


def _due_for_fallback(context: Context) -> list[tuple[Notification, NextAttempt]]:
    """The items to copy to a fallback now, oldest first.

    Older items of the same lane are copied too, to keep the order.
    """
    state = narrowed(context)
    by_name = channels(context)
    due: list[tuple[Notification, NextAttempt]] = []
    lanes: dict[str, NextAttempt] = {}
    retracted = {item.incident for item in state.notifications.values() if item.is_retracted}
    # An item that is kept only for the key of its page is no longer due.
    replaced = outbox.replaced_follow_up_ids(state, state.notifications.values())
    current = (item for item in state.notifications.values() if item.id not in replaced)
    for item in sorted(current, key=lambda item: -item.order):
        channel = by_name[item.channel]
        if not channel.fallback or not _may_fall_back(state, item) or not can_fall_back(item, channel):
            continue
        if item.incident in retracted and not _still_fails(context, item):
            continue
        found = next_attempt(item, channel, context.now.wall)
        if found.channel != item.channel:
            lanes[item.lane] = found
        if item.lane in lanes and item.id not in channel.elsewhere:
            due.append((item, lanes[item.lane]))
    return due[::-1]


def _still_fails(context: Context, item: Notification) -> bool:
    """True if new votes contradict the recovery that a peer has reported without a majority."""
    return not item.is_retracted and is_supported(context, context.state.incidents[item.incident])


def _may_fall_back(state: State, item: Notification) -> bool:
    """True if the item is unfinished or dead, and still wanted: not muted, acknowledged or ended."""
    incident = state.incidents.get(item.incident)
    # The recovery that a program gets while its problem is open would mislead people.
    if incident is None or item.is_held or item.kind.is_end is outbox.is_problem_open(state, item):
        return False
    if incident.muted is not None and not item.kind.is_end:
        return False
    if incident.ack is not None and item.kind.is_follow_up:
        return False
    return outbox.message_of(state, item).stage is Stage.DEAD or outbox.is_unfinished(state, item)


def _latest_copies(state: State) -> dict[tuple[str, outbox.TransitionKey], int]:
    """The `order` of the latest fallback copy, by original channel and transition."""
    latest: dict[tuple[str, outbox.TransitionKey], int] = {}
    for item in state.notifications.values():
        if item.notice.instead_of:
            key = item.notice.instead_of, outbox.transition_key(item, item.channel)
            latest[key] = max(item.order, latest.get(key, 0))
    return latest


def _copy(state: State, item: Notification, found: NextAttempt, latest: int) -> Draft:
    """The copy for the fallback. `latest`, the order of a withdrawn copy or 0, makes its id unique."""
    number = f"{item.id}.{latest}" if latest else item.id
    return Draft(
        id=outbox.notification_id(state, item.service, item.kind, number, found.channel),
        channel=found.channel,
        kind=item.kind,
        sender=found.peer,
        notice=replace(item.notice, instead_of=item.channel, instead_because=found.reason),
    )
