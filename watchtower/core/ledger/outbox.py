"""The outbox: notifications in the ledger, from enqueueing through claim to settlement.

Lanes keep order per service and channel. A claim is a compare-and-set on the attempt. A failure counts only
from the current claim, `accepted` from any. A possible delivery is never forgotten. A digest carries its
members, which are unfinished until it is finished. See docs/internals/alerting.md for the reasons.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from operator import attrgetter
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core import commands as c
from watchtower.core import indexes, model
from watchtower.core.commands import Draft, Entry
from watchtower.core.ledger.peers import DONE, POLICY_CHANGED, Applied, refuse
from watchtower.core.ledger.transaction import Transaction, with_notifications
from watchtower.core.model import (
    AUTHOR_MAX,
    DRILL_PREFIX,
    UNFINISHED,
    Alerted,
    Arrival,
    Attempt,
    ChannelRow,
    Incident,
    Level,
    Notice,
    NoticeKind,
    Notification,
    Outcome,
    Problem,
    Severity,
    Stage,
    State,
)
from watchtower.core.rules.chaos_builtin import TEST_OUTAGE
from watchtower.core.versions import (
    ATTEMPT_DURATIONS_SINCE,
    MARKED_IDS_SINCE,
    MEANINGS_SINCE,
    RESERVED_PLACES_SINCE,
    STORMS_SINCE,
    TOGETHER_SINCE,
)

UNFINISHED_MAX: Final = 2_000
RESERVED: Final = 50
"""Each channel has this many places even in a full outbox, so that another's backlog cannot block it."""
REPEATED: Final = frozenset((NoticeKind.REMINDER, NoticeKind.WORSENED, NoticeKind.CHANGED))
_NEW: Final = (NoticeKind.FIRING, NoticeKind.WORSENED, NoticeKind.SETTLED)
_WITHDRAWN: Final = frozenset((Stage.CANCELLED, Stage.SUPERSEDED))
_NEVER_SHED: Final = (
    NoticeKind.RESOLVED,
    NoticeKind.EASED,
    NoticeKind.DIGEST,
    NoticeKind.TEST,
    NoticeKind.POST,
)
About = tuple[int, int]
"""See `Notification.about`."""
TransitionKey = tuple[About, NoticeKind, float | Level, str]
Place = tuple[About, str, str]
ATTEMPTS_KEPT: Final = 10
_STAGE_AFTER: Final = {
    Outcome.NOT_SENT: Stage.PENDING,
    Outcome.REJECTED: Stage.PENDING,
    Outcome.AMBIGUOUS: Stage.UNCERTAIN,
    Outcome.DEAD: Stage.DEAD,
    Outcome.SUPERSEDED: Stage.SUPERSEDED,
}
_EXTRA: Final = "--"
"""Only the key of an extra page contains this."""
_MARK_CHARS: Final = 8
_PLAIN_CHARS: Final = 16
DIGEST_SUBJECT: Final = "*"
"""The subject of digests; not a valid service name."""
MISSED_KEPT_S: Final = 86_400.0
"""How long an alert that ended unsent may wait for a summary to be made."""
TESTS_MAX: Final = 200
"""The limit of queued test messages."""


def enqueue(state: State, incident: int, service: str, drafts: Iterable[Draft], at_wall: float) -> State:
    """Like `add_drafts`, in a transaction of its own."""
    transaction = Transaction(state)
    add_drafts(transaction, incident, service, drafts, at_wall)
    return transaction.state


def add_drafts(
    transaction: Transaction, incident: int, service: str, drafts: Iterable[Draft], at_wall: float
) -> None:
    """Add the drafts as pending notifications, skipping known ids. A full outbox sheds and counts them.

    Recoveries (one per lane or page), digests (which make room), and tests and posts (which have their own
    limits) are never shed.
    """
    for draft in drafts:
        state = transaction.state
        if draft.id in state.notifications:
            continue
        if draft.kind not in _NEVER_SHED and is_full(transaction.queued, draft.channel, state.gate):
            transaction.state = replace(state, shed=state.shed + 1)
            continue
        transaction.state = replace(state, last_order=state.last_order + 1)
        item = Notification(
            id=draft.id,
            order=state.last_order + 1,
            incident=incident,
            service=service,
            kind=draft.kind,
            channel=draft.channel,
            lane=lane_of(service or draft.notice.group or "", draft.channel),
            sender=draft.sender,
            notice=draft.notice,
            created_wall=at_wall,
            members=draft.members,
            is_held=_waits_for_group(draft) or UNSET,
        )
        transaction.put_notification(item)


def _waits_for_group(draft: Draft) -> bool:
    """True if the draft is held for its group. Digests and fallback copies have waited already."""
    return bool(draft.notice.group) and draft.kind is not NoticeKind.DIGEST and not draft.notice.instead_of


def assign_sender(transaction: Transaction, command: c.Assign) -> str:
    """Change the sender, or say why not. The owner of a current claim may still finish."""
    item = transaction.state.notifications.get(command.id)
    if item is None or item.stage.finished:
        return "no such unfinished notification"
    transaction.put_notification(replace(item, sender=command.sender))
    return ""


def claim(state: State, entry: Entry, command: c.Claim) -> Applied:
    """Start the next attempt. After a takeover the notification may have been delivered."""
    item = state.notifications.get(command.id)
    if item is None:
        return state, refuse("no such notification")
    refusal = _claim_refusal(state, entry, command, item)
    if refusal:
        return state, refuse(refusal)
    arrival = item.arrival
    if item.stage is not Stage.PENDING and arrival is Arrival.NO:
        arrival = Arrival.MAYBE
    claimed = replace(
        item,
        stage=Stage.CLAIMED,
        attempt=item.attempt + 1,
        owner=entry.by,
        session=entry.session,
        claim_id=command.claim_id,
        hold_ms=command.hold_ms,
        arrival=arrival,
    )
    return _put(state, claimed), DONE


def _claim_refusal(state: State, entry: Entry, command: c.Claim, item: Notification) -> str:
    if item.is_held:
        return "it waits for its group"
    if item.stage.finished:
        return f"already {item.stage.value}"
    if item.attempt != command.attempt:
        return f"attempt {command.attempt} is not the current {item.attempt}"
    if item.sender != entry.by:
        return f"the wanted sender is {item.sender}"
    if command.policy_rev != state.policy_rev:
        return POLICY_CHANGED
    return "" if is_head_of_lane(state, item) else "an older notification of the lane is unfinished"


def settle(state: State, entry: Entry, command: c.Settle) -> Applied:
    """Record the outcome of an attempt. pruning.py then cancels what is obsolete.

    The invariant: `arrival` only rises, from NO over MAYBE to PROOF. So `accepted` counts from any attempt,
    unless the notification was given up or cancelled, and a failure only from the live claim. _STAGE_AFTER
    has the stage after each failure. PENDING and UNCERTAIN are attempted again (alerting/delivery.py).
    """
    item = state.notifications.get(command.id)
    if item is None or command.attempt > item.attempt:
        return state, refuse("no such attempt")
    is_current = (item.attempt, item.owner, item.session) == (command.attempt, entry.by, entry.session)
    if command.outcome is Outcome.ACCEPTED:
        settled = _after_acceptance(item, is_current=is_current)
    elif item.stage is Stage.CLAIMED and is_current:
        settled = _after_failure(item, command.outcome)
    else:
        return state, refuse("not from the live claim")
    if settled == item:
        return state, refuse("nothing changes")
    state = _put(state, _with_attempt(state, settled, entry, command))
    return _with_channel_outcome(state, item, command), DONE


def _with_channel_outcome(state: State, item: Notification, command: c.Settle) -> State:
    """Update the row of the item's channel by the outcome of an attempt."""
    name = item.channel
    outcome = command.outcome
    is_accepted = outcome is Outcome.ACCEPTED
    is_taken = outcome in (Outcome.ACCEPTED, Outcome.AMBIGUOUS)
    # DEAD without a permanent error was never sent: the channel is unknown, or it is a test.
    has_reached = is_taken or outcome is Outcome.REJECTED or command.is_permanent
    before = state.channels.get(name, ChannelRow())
    row = model.settled(
        before, command.at_wall, has_reached=has_reached, is_taken=is_taken, is_accepted=is_accepted
    )
    if is_accepted and state.gate >= STORMS_SINCE and model.is_paused(before, command.at_wall):
        # Nobody begins an attempt during a pause, so the channel accepted this one before it asked to wait.
        row = replace(row, retry_at_wall=before.retry_at_wall, retry_after_s=before.retry_after_s)
    if not is_accepted:
        trouble = (command.detail or outcome.value) if command.is_permanent else ""
        row = model.refused(row, command.at_wall, retry_after_s=command.retry_after_s, trouble=trouble)
    if is_accepted and state.gate >= TOGETHER_SINCE and (sorts := _wait_classes_in(state, item)):
        latest = Alerted(at_wall=command.at_wall, subject=item.service)
        row = replace(row, alerted={**(row.alerted or {}), **dict.fromkeys(sorts, latest)})
    return replace(state, channels={**state.channels, name: row})


def _wait_classes_in(state: State, message: Notification) -> list[str]:
    parts = (part for part in with_members(state, [message]) if may_wait_for_others(part))
    return sorted({wait_class_of(part.kind, part.notice.severity) for part in parts if part.kind.is_alert})


def _after_acceptance(item: Notification, *, is_current: bool) -> Notification:
    """Record a delivery, which counts from any attempt.

    Another current claim keeps the lane until it ends.
    """
    if item.stage is Stage.CLAIMED and not is_current:
        return replace(item, arrival=Arrival.PROOF)
    if item.stage in (Stage.PENDING, Stage.CLAIMED, Stage.UNCERTAIN, Stage.SUPERSEDED):
        return replace(item, stage=Stage.DELIVERED, arrival=Arrival.PROOF)
    return item


def _after_failure(item: Notification, outcome: Outcome) -> Notification:
    """Record a failure of the live claim. An earlier attempt may have been accepted meanwhile."""
    stage = _STAGE_AFTER[outcome]
    arrival = item.arrival
    if outcome is Outcome.AMBIGUOUS and arrival is Arrival.NO:
        arrival = Arrival.MAYBE
    if arrival is Arrival.PROOF and stage is not Stage.UNCERTAIN:
        stage = Stage.DELIVERED
    return replace(item, stage=stage, arrival=arrival)


def _with_attempt(state: State, item: Notification, entry: Entry, command: c.Settle) -> Notification:
    attempt = Attempt(
        number=command.attempt,
        peer=entry.by,
        outcome=command.outcome,
        detail=command.detail[:200],
        at_wall=command.at_wall,
        took_s=command.took_s if state.gate >= ATTEMPT_DURATIONS_SINCE else UNSET,
        stored_cause=command.cause if state.gate >= MEANINGS_SINCE else UNSET,
    )
    is_failure = command.outcome not in (Outcome.ACCEPTED, Outcome.SUPERSEDED)
    return replace(
        item,
        attempts=(*item.attempts, attempt)[-ATTEMPTS_KEPT:],
        failures=item.failures + 1 if is_failure else item.failures,
        retry_after_s=command.retry_after_s,
        settled_wall=command.at_wall,
        receipt=command.receipt[:200] or item.receipt,
    )


def _put(state: State, item: Notification) -> State:
    return with_notifications(state, (item,))


def drop_unsent(transaction: Transaction, command: c.Drop) -> str:
    """Withdraw an unsent notification, also from its unsent digest, or say why not."""
    state = transaction.state
    item = state.notifications.get(command.id)
    if item is None or not can_withdraw(state, item):
        return "no such notification that never left"
    transaction.put_notification(replace(item, stage=Stage.CANCELLED, dropped=command.reason[:200]))
    digest = state.notifications.get(item.digest)
    if digest is not None:
        left = tuple(member for member in digest.members if member != item.id)
        stage = digest.stage if left else Stage.CANCELLED
        transaction.put_notification(replace(digest, members=left, stage=stage))
    return ""


# Queries


def lane_of(service: str, channel: str) -> str:
    """The lane of a service on a channel. Items of one lane are delivered in order."""
    return f"{service} {channel}"


def may_wait_for_others(item: Notification) -> bool:
    """False for what alerting/digest_waits.py leaves alone. A route's group has waits of its own.

    Drills and the outages that experiments make up are timed, and must delay no real alert.
    """
    is_real = not item.service.startswith((DRILL_PREFIX, TEST_OUTAGE))
    return item.kind.is_of_incident and not item.notice.group and is_real


def wait_class_of(kind: NoticeKind, severity: Severity) -> str:
    """Alerts of one sort wait for each other. A message about something known delays nothing new."""
    return f"{severity.value} {'new' if kind in _NEW else kind.value}"


def transition_key(item: Notification, channel: str) -> TransitionKey:
    """Identifies one transition on one channel.

    An incident can worsen several times, but fires once: firing again after a silence is the same transition.
    """
    when = item.notice.level if item.kind is NoticeKind.FIRING else item.notice.at_wall
    return item.about, item.kind, when, channel


def lane_heads(state: State) -> dict[str, int]:
    """By lane, the `order` of its oldest unfinished notification."""
    heads: dict[str, int] = {}
    for item in unfinished(state):
        if item.order <= heads.get(item.lane, item.order):
            heads[item.lane] = item.order
    return heads


def is_head_of_lane(state: State, item: Notification) -> bool:
    """Like `is_next_in_lane`, for a single item."""
    return is_next_in_lane(state, item, lane_heads(state))


def is_next_in_lane(state: State, item: Notification, heads: Mapping[str, int]) -> bool:
    """True if nothing older in its lane is unfinished. A digest waits only for the lanes of its members."""
    if item.kind is not NoticeKind.DIGEST or state.gate < STORMS_SINCE:
        return heads.get(item.lane, item.order) >= item.order
    members = [state.notifications[name] for name in item.members if name in state.notifications]
    orders = {member.order for member in members}
    return all(heads.get(member.lane, member.order) in orders for member in members)


def message_of(state: State, item: Notification) -> Notification:
    """The message that carries `item`: its digest, or itself if it has none or that was pruned."""
    return state.notifications.get(item.digest, item) if item.stage is Stage.DIGESTED else item


def is_unfinished(state: State, item: Notification) -> bool:
    """True while the item, or its digest, is unfinished."""
    return not message_of(state, item).stage.finished


def unfinished(state: State) -> list[Notification]:
    """All unfinished notifications, including the members of unfinished digests."""
    return with_members(state, state.messages_in(*UNFINISHED))


def with_members(state: State, messages: list[Notification]) -> list[Notification]:
    """The messages, followed by the members of the digests among them."""
    members = {item.id: item for one in messages if one.members for item in members_carried_by(state, one)}
    return messages + sorted(members.values(), key=attrgetter("order"))


def members_carried_by(state: State, message: Notification) -> Iterator[Notification]:
    """The notifications that share the outcome of `message`, if that is a digest."""
    known = filter(None, map(state.notifications.get, message.members))
    return (item for item in known if item.digest == message.id and item.stage is Stage.DIGESTED)


def narrowed_to_subjects(state: State, subjects: Iterable[str]) -> State:
    """The state without the notifications about incidents of other subjects, for rules about these alone."""
    return replace(
        state, notifications={item.id: item for item in indexes.of_subjects(state, {"", *subjects})}
    )


def is_full(queued: Counter[str], channel: str, gate: int) -> bool:
    """True if further alerts for the channel are shed, given the `queue_lengths` and the command version."""
    has_room = gate >= RESERVED_PLACES_SINCE and queued[channel] < RESERVED
    return not has_room and queued.total() >= UNFINISHED_MAX


def notified_channels(state: State, items: Iterable[Notification]) -> tuple[str, ...]:
    """The channels that may have been notified of the incident that has these notifications.

    They are sorted by `order`, because a restored snapshot does not keep the order of a dictionary.
    """
    left = (item for item in items if may_be_delivered(state, item))
    return tuple(dict.fromkeys(item.channel for item in sorted(left, key=lambda item: item.order)))


def is_standing_alert(state: State, item: Notification) -> bool:
    """True for an alert, sent or not, that has not been withdrawn."""
    return not item.kind.is_end and not is_withdrawn(state, item)


def is_withdrawn(state: State, item: Notification) -> bool:
    """True if the item was cancelled unsent, superseded without a confirmed delivery, or retracted."""
    return message_of(state, item).stage in _WITHDRAWN or bool(item.is_retracted)


def may_be_delivered(state: State, item: Notification) -> bool:
    """True for an alert that was, may have been or is being delivered, and is not retracted."""
    message = message_of(state, item)
    if item.kind.is_end or message.stage is Stage.CANCELLED or item.is_retracted:
        return False
    return message.stage is not Stage.PENDING or message.arrival is not Arrival.NO


def may_have_opened_page(state: State, item: Notification) -> bool:
    """True for an alert that an on-call service may have received, even if it was retracted since."""
    message = message_of(state, item)
    is_unsent = message.stage in (Stage.PENDING, Stage.DEAD) and message.arrival is Arrival.NO
    return item.kind.is_alert and not is_unsent and message.stage is not Stage.CANCELLED


def page_openers(state: State, items: Iterable[Notification]) -> Iterator[Notification]:
    """The alerts that determine the key of each page, in order, up to the first that is not retracted."""
    opened: set[Place] = set()
    for item in sorted(items, key=lambda item: item.order):
        place = recovery_place_of(state, item)
        if item.incident and place not in opened and may_have_opened_page(state, item):
            if not item.is_retracted:
                opened.add(place)
            yield item


def can_retract(state: State, item: Notification) -> bool:
    """True unless the item is retracted already, or being sent."""
    return not item.is_retracted and message_of(state, item).stage is not Stage.CLAIMED


def is_delivered(state: State, item: Notification) -> bool:
    """True if the item's delivery is confirmed."""
    message = message_of(state, item)
    return message.stage is Stage.DELIVERED or message.arrival is Arrival.PROOF


def is_waiting_unsent(item: Notification) -> bool:
    """True if the item is unclaimed and has certainly not been delivered."""
    return item.stage is Stage.PENDING and item.arrival is Arrival.NO


def waits_since_wall(item: Notification, now_wall: float) -> float:
    """When the item was queued; if a wrong clock put that in the future, the first known attempt."""
    if item.created_wall <= now_wall:
        return item.created_wall
    return min((one.at_wall for one in item.attempts if one.at_wall <= now_wall), default=now_wall)


def has_failed_attempt(state: State, item: Notification) -> bool:
    """True if an attempt failed for the item, or for a member before that joined the digest."""
    notified = (state.notifications[name] for name in item.members if name in state.notifications)
    return item.failures > 0 or any(member.failures > 0 for member in notified)


def can_withdraw(state: State, item: Notification) -> bool:
    """True if the item, or its digest, is waiting and can still be withdrawn."""
    return is_waiting_unsent(message_of(state, item))


def is_problem_open(state: State, item: Notification) -> bool:
    """True while the item's incident is open, and the outage that it is about, if any."""
    incident = state.incidents.get(item.incident)
    return incident is not None and incident.is_open and not has_outage_ended(incident, item)


def has_outage_ended(incident: Incident, item: Notification) -> bool:
    """True if the item is about an outage that has ended before its incident."""
    outage = item.notice.outage
    return bool(outage and incident.course and outage <= incident.course.ended_count)


def ended_outage_of(incident: Incident, item: Notification) -> Problem | None:
    """The outage for which `has_outage_ended` holds. The oldest that is kept stands for those before it."""
    ended = incident.course.ended if incident.course and has_outage_ended(incident, item) else ()
    return next((outage for outage in ended if outage.number >= (item.notice.outage or 0)), None)


def list_line_of(state: State, item: Notification) -> About:
    """What a list gives one line to: the item's incident, or its outage if that has ended before."""
    incident = state.incidents.get(item.incident)
    return item.about if incident and has_outage_ended(incident, item) else (item.incident, 0)


def problem_ended_wall(state: State, item: Notification) -> float:
    """When the problem of an item whose incident is in the ledger ended; 0.0 while `is_problem_open`."""
    incident = state.incidents[item.incident]
    outage = ended_outage_of(incident, item)
    return outage.ends_wall if outage else incident.closed_wall


def fallback_deliveries(state: State) -> dict[TransitionKey, str]:
    """The transitions delivered by a fallback, or by its fallback in turn, each with that channel."""
    notified: dict[TransitionKey, str] = {}
    for item in reversed(indexes.copies(state)):
        by = item.channel if is_delivered(state, item) else notified.get(transition_key(item, item.channel))
        if by:
            notified[transition_key(item, item.notice.instead_of)] = by
    return notified


def fallbacks_that_delivered(state: State, items: Iterable[Notification]) -> list[str]:
    """The fallback channels that have delivered the items, one for each delivered item."""
    delivered = fallback_deliveries(state)
    keys = (transition_key(item, item.channel) for item in items)
    return [delivered[key] for key in keys if key in delivered]


def undelivered_parts(
    state: State, item: Notification, delivered: dict[TransitionKey, str]
) -> list[Notification]:
    """The item, or the members of a digest, except what is among the `fallback_deliveries`."""
    members = [state.notifications[key] for key in item.members if key in state.notifications]
    return [part for part in members or [item] if transition_key(part, part.channel) not in delivered]


def alerts_ended_unsent(state: State) -> list[Notification]:
    """The alerts that are not known to have arrived, and were withdrawn because their problem ended."""
    messages = state.messages_in(*_WITHDRAWN)
    withdrawn = (
        (item, state.incidents.get(item.incident), message_of(state, item).stage)
        for item in with_members(state, messages)
        if item.kind.is_alert and not (item.dropped or item.is_retracted)
    )
    return [
        item
        for item, incident, stage in withdrawn
        if incident is not None and not is_problem_open(state, item) and item.kind is not NoticeKind.REMINDER
        if stage is Stage.CANCELLED or (stage is Stage.SUPERSEDED and incident.muted is None)
    ]


def alerts_awaiting_summary(state: State) -> list[Notification]:
    """The newest UNFINISHED_MAX alerts of `alerts_ended_unsent` whose summary is still to be made or sent."""
    unsent = alerts_ended_unsent(state) if state.gate >= STORMS_SINCE else []
    if not unsent:
        return []
    summaries = [item for item in summaries_of(state) if not is_withdrawn(state, item)]
    listed = {name for item in summaries for name in item.members}
    queued = {name for item in summaries if not item.stage.finished for name in item.members}
    ended = {item.incident for item in unsent}
    alerts = (item for item in indexes.of_incidents(state, ended) if item.kind.is_alert)
    known = {item.about for item in alerts if is_delivered(state, item)}
    known |= {item.about for item in unsent if item.id in listed}
    since_wall = max(one.closed_wall for one in state.incidents.values()) - MISSED_KEPT_S
    owed = (
        item
        for item in unsent
        if item.id in queued or (item.about not in known and problem_ended_wall(state, item) > since_wall)
    )
    return sorted(owed, key=lambda item: item.order)[-UNFINISHED_MAX:]


def overlaps_standing_summary(state: State, summary: Draft) -> bool:
    """True if a summary that this one was to replace was sent meanwhile."""
    return state.gate >= STORMS_SINCE and any(
        item.channel == summary.channel
        and not is_withdrawn(state, item)
        and {*item.members} & {*summary.members}
        for item in summaries_of(state)
    )


def summaries_of(state: State) -> list[Notification]:
    """The summaries of missed alerts."""
    return [item for item in indexes.of_kinds(state, (NoticeKind.MISSED,)) if item.members]


def replaced_follow_up_ids(state: State, items: Iterable[Notification]) -> set[str]:
    """The ids of those reminders and worsenings that later ones on the same channel have replaced.

    This excludes the latest (it determines what is due next), the latest that was sent (who was notified),
    and the first of each severity (escalation and reminders are timed from it).
    """
    latest: dict[tuple[About, str, NoticeKind, bool], Notification] = {}
    begun: set[tuple[About, str, Severity]] = set()
    outdated: set[str] = set()
    repeated = (item for item in items if item.kind in REPEATED)
    for item in sorted(repeated, key=lambda item: item.order):
        if is_unfinished(state, item):
            continue
        first = (item.about, item.channel, item.notice.severity)
        if item.kind is NoticeKind.WORSENED and first not in begun and is_standing_alert(state, item):
            begun.add(first)
            continue
        key = (item.about, item.channel, item.kind, may_be_delivered(state, item))
        if key in latest:
            outdated.add(latest[key].id)
        latest[key] = item
    return outdated


# Identifiers


def notification_id(state: State, service: str, kind: NoticeKind, number: str, channel: str) -> str:
    """The deterministic id: the same on every peer, for every attempt; hex digits, the mark first.

    `number` is the incident's number, followed by the step for a notification within it.
    """
    text = f"{state.cluster}\x1f{service}\x1f{kind.value}\x1f{number}\x1f{channel}"
    return _ledger_mark(state) + hashlib.sha256(text.encode()).hexdigest()[:_PLAIN_CHARS]


def is_same_id(one: str, other: str) -> bool:
    """True if two ids are of the same notification, even if the mark has changed in between."""
    return one[-_PLAIN_CHARS:] == other[-_PLAIN_CHARS:]


def has_current_mark(state: State, item: Notification) -> bool:
    """True if the item's id proves that it was made since the latest founding, rescue or restore."""
    return state.gate >= MARKED_IDS_SINCE and item.id[:-_PLAIN_CHARS] == _ledger_mark(state)


def ledger_mark_of(state: State, incident: int) -> str:
    """The mark of the incident's first notification, which may be ""; without any, the current one."""
    items = indexes.of_incidents(state, (incident,))
    return items[0].id[:-_PLAIN_CHARS] if items else _ledger_mark(state)


def incident_key(state: State, incident: int) -> str:
    """The key that joins all messages about `incident` in mail threads and pagers."""
    mark = ledger_mark_of(state, incident)
    return f"incident-{incident}-{mark}" if mark else f"incident-{incident}"


def _ledger_mark(state: State) -> str:
    """Identifies this ledger by its founding.

    Incident numbers start at 1 in every ledger. Without the mark, a mail client, a pager or an old link would
    confuse incidents of two installations, or from before and after a loss of data.
    """
    if state.gate < MARKED_IDS_SINCE:
        return ""
    founding = f"{state.cluster}\x1f{state.founded_wall!r}"
    return hashlib.sha256(founding.encode()).hexdigest()[:_MARK_CHARS]


# Extra pages


def extra_page(first: str, channel: str, name: str) -> str:
    """The key of a page that is opened on a channel in addition to the page `first`."""
    mark = hashlib.sha256(channel.encode()).hexdigest()[:_MARK_CHARS]
    return f"{first.partition(_EXTRA)[0]}{_EXTRA}{name}-{mark}"


def is_extra_page(key: str) -> bool:
    """True for an `extra_page`."""
    return _EXTRA in key


def extra_page_of(state: State, item: Notification) -> str:
    """The key of the extra page that the item is about, or ""."""
    key = message_of(state, item).notice.page or ""
    return key if is_extra_page(key) else ""


def recovery_place_of(state: State, item: Notification) -> Place:
    """What the item is about, its channel and extra page. Alerts with the same place need one recovery."""
    return item.about, item.channel, extra_page_of(state, item)


# Digests


def digest_page(digest_id: str) -> str:
    """The key of the page that a digest opens."""
    return f"digest-{digest_id}"


def listed_members(state: State, digest: Notification) -> tuple[Notification, ...]:
    """The members that a digest lists now: all but pruned and retracted ones.

    Once the digest may have been sent, it also keeps the alerts of closed incidents: they count as sent, and
    get a recovery.
    """
    known = (state.notifications.get(name) for name in digest.members)
    return tuple(item for item in known if item and item.stage is Stage.DIGESTED and not item.is_retracted)


# Test messages and fire drills


def queue_test_messages(state: State, command: c.TryChannels) -> Applied:
    """Queue one test message for each channel and sender, in the order given."""
    count = len(command.channels) * len(command.senders)
    if not 1 <= count <= TESTS_MAX or not set(command.senders) <= set(state.members):
        return state, refuse(f"1 to {TESTS_MAX} tests, from members")
    waiting = sum(
        item.kind is NoticeKind.TEST and not item.stage.finished for item in state.notifications.values()
    )
    if waiting + count > TESTS_MAX:
        return state, refuse(f"{waiting} tests wait already, of at most {TESTS_MAX}")
    subject = f"test/{command.id[:40]}"
    notice = Notice(
        level=Level.UP,
        reason=f"asked for by {command.by[:AUTHOR_MAX]}",
        since_wall=command.at_wall,
        at_wall=command.at_wall,
        severity=Severity.INFO,
    )
    drafts = tuple(
        Draft(
            id=notification_id(state, subject, NoticeKind.TEST, sender, channel),
            channel=channel,
            kind=NoticeKind.TEST,
            sender=sender,
            notice=notice,
        )
        for channel in command.channels
        for sender in command.senders
    )
    if any(draft.id in state.notifications for draft in drafts):
        return state, refuse("asked for already")
    return enqueue(state, 0, subject, drafts, command.at_wall), DONE


def start_drill(state: State, command: c.StartDrill) -> Applied:
    """Start a drill, unless the previous one's incident is open: the new one would never be sent."""
    if command.seen_wall != state.drill.started_wall:
        return state, refuse("another drill has started meanwhile")
    if is_drill_open(state):
        return state, refuse("the previous drill has not ended yet: try again in a moment")
    by, at_wall = command.by[:AUTHOR_MAX], command.at_wall
    started = model.drilled(state.drill, command.channel, by, at_wall, is_planned=command.is_planned)
    return replace(state, drill=started), DONE


def is_drill_open(state: State) -> bool:
    """True while the incident of a drill is open."""
    return any(row.open and subject.startswith(DRILL_PREFIX) for subject, row in state.services.items())
