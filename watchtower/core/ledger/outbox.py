"""The outbox: notifications in the ledger, from enqueueing through claim and settlement to pruning.

Lanes keep order per service and channel. A claim is a compare-and-set on the attempt. A failure counts only
from the current claim, `accepted` from any. A possible delivery is never forgotten. A digest stands for its
members, which are unfinished until it is finished. See docs/internals/alerting.md for the reasons.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core import commands as c
from watchtower.core import model
from watchtower.core.commands import Draft, Entry
from watchtower.core.ledger.peers import DONE, POLICY_CHANGED, Applied, refuse
from watchtower.core.model import (
    AUTHOR_MAX,
    DRILL_PREFIX,
    Arrival,
    Attempt,
    ChannelRow,
    Level,
    Notice,
    NoticeKind,
    Notification,
    Outcome,
    Severity,
    Stage,
    State,
)

UNFINISHED_MAX: Final = 2_000
FINISHED_KEPT: Final = 300
ATTEMPTS_KEPT: Final = 10
_REPEATED: Final = (NoticeKind.REMINDER, NoticeKind.WORSENED, NoticeKind.CHANGED)
_NEVER_SHED: Final = (NoticeKind.RESOLVED, NoticeKind.DIGEST, NoticeKind.TEST, NoticeKind.POST)
TransitionKey = tuple[int, NoticeKind, float | Level, str]
_STAGE_AFTER: Final = {
    Outcome.NOT_SENT: Stage.PENDING,
    Outcome.REJECTED: Stage.PENDING,
    Outcome.AMBIGUOUS: Stage.UNCERTAIN,
    Outcome.DEAD: Stage.DEAD,
    Outcome.SUPERSEDED: Stage.SUPERSEDED,
}
MARKED_SINCE: Final = 3
"""The first command version with a mark in ids. Older incidents keep unmarked ids until they end."""
_MARK_CHARS: Final = 8
_PLAIN_CHARS: Final = 16
MEMBERS_MAX: Final = 1_000
DIGEST_SUBJECT: Final = "*"
"""The subject of digests; not a valid service name."""
RETRACTS_SINCE: Final = 5
"""The first command version in which alerts can be retracted."""
DURATIONS_SINCE: Final = 6
"""The first command version in which an attempt records how long it took."""
OPENERS_SINCE: Final = 7
"""The first command version that keeps what has opened a page, and the copies of what it keeps."""
STORMS_SINCE: Final = 5
"""The first command version in which digests overtake each other, missed alerts are kept for their summary,
and a delivery does not end a Retry-After."""
MISSED_KEPT_S: Final = 86_400.0
"""How long an alert that ended unsent may wait for a summary to be made."""
TESTS_MAX: Final = 200
"""Test messages that may be queued at a time."""


def enqueue(state: State, incident: int, service: str, drafts: Iterable[Draft], at_wall: float) -> State:
    """Add the drafts as pending notifications, skipping known ids. A full outbox sheds and counts them.

    Never shed are recoveries (at most one per lane), digests (which make room), tests and posts (limited).
    """
    notifications = dict(state.notifications)
    order, shed, unfinished = state.last_order, state.shed, _unfinished(state)
    for draft in drafts:
        if draft.id in notifications:
            continue
        if unfinished >= UNFINISHED_MAX and draft.kind not in _NEVER_SHED:
            shed += 1
            continue
        order, unfinished = order + 1, unfinished + (draft.kind is not NoticeKind.TEST)
        notifications[draft.id] = Notification(
            id=draft.id,
            order=order,
            incident=incident,
            service=service,
            kind=draft.kind,
            channel=draft.channel,
            lane=lane_of(service, draft.channel),
            sender=draft.sender,
            notice=draft.notice,
            created_wall=at_wall,
            members=draft.members,
        )
    return replace(state, notifications=notifications, last_order=order, shed=shed)


def assign(state: State, command: c.Assign) -> Applied:
    """Change the sender. The owner of a current claim may still finish."""
    item = state.notifications.get(command.id)
    if item is None or item.stage.finished:
        return state, refuse("no such unfinished notification")
    return _put(state, replace(item, sender=command.sender)), DONE


def claim(state: State, entry: Entry, command: c.Claim) -> Applied:
    """Start the next attempt. After a takeover the notification may have been delivered."""
    item = state.notifications.get(command.id)
    refusal = _claim_refusal(state, entry, command, item)
    if item is None or refusal:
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


def _claim_refusal(state: State, entry: Entry, command: c.Claim, item: Notification | None) -> str:
    if item is None:
        return "no such notification"
    if item.stage.finished:
        return f"already {item.stage.value}"
    if item.attempt != command.attempt:
        return f"attempt {command.attempt} is not the current {item.attempt}"
    if item.sender != entry.by:
        return f"the wanted sender is {item.sender}"
    if command.policy_rev != state.policy_rev:
        return POLICY_CHANGED
    return "" if head_of_lane(state, item) else "an older notification of the lane is unfinished"


def settle(state: State, entry: Entry, command: c.Settle) -> Applied:
    """Record the outcome of an attempt, then cancel what is obsolete."""
    item = state.notifications.get(command.id)
    if item is None or command.attempt > item.attempt:
        return state, refuse("no such attempt")
    is_current = (item.attempt, item.owner, item.session) == (command.attempt, entry.by, entry.session)
    if command.outcome is Outcome.ACCEPTED:
        settled = _accepted(item, is_current=is_current)
    elif item.stage is Stage.CLAIMED and is_current:
        settled = _not_accepted(item, command.outcome)
    else:
        return state, refuse("not from the live claim")
    if settled == item:
        return state, refuse("nothing changes")
    state = _put(state, _recorded(state, settled, entry, command))
    return tidy(_with_channel(state, item.channel, command)), DONE


def _with_channel(state: State, name: str, command: c.Settle) -> State:
    """Update the channel's row by the outcome of an attempt."""
    is_accepted, outcome = command.outcome is Outcome.ACCEPTED, command.outcome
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
    return replace(state, channels={**state.channels, name: row})


def _accepted(item: Notification, *, is_current: bool) -> Notification:
    """A delivery counts from any attempt, but another current claim keeps the lane until it ends."""
    if item.stage is Stage.CLAIMED and not is_current:
        return replace(item, arrival=Arrival.PROOF)
    if item.stage in (Stage.PENDING, Stage.CLAIMED, Stage.UNCERTAIN, Stage.SUPERSEDED):
        return replace(item, stage=Stage.DELIVERED, arrival=Arrival.PROOF)
    return item


def _not_accepted(item: Notification, outcome: Outcome) -> Notification:
    stage, arrival = _STAGE_AFTER[outcome], item.arrival
    if outcome is Outcome.AMBIGUOUS and arrival is Arrival.NO:
        arrival = Arrival.MAYBE
    if arrival is Arrival.PROOF and stage is not Stage.UNCERTAIN:
        stage = Stage.DELIVERED
    return replace(item, stage=stage, arrival=arrival)


def _recorded(state: State, item: Notification, entry: Entry, command: c.Settle) -> Notification:
    attempt = Attempt(
        number=command.attempt,
        peer=entry.by,
        outcome=command.outcome,
        detail=command.detail[:200],
        at_wall=command.at_wall,
        took_s=command.took_s if state.gate >= DURATIONS_SINCE else UNSET,
    )
    failed = command.outcome not in (Outcome.ACCEPTED, Outcome.SUPERSEDED)
    return replace(
        item,
        attempts=(*item.attempts, attempt)[-ATTEMPTS_KEPT:],
        failures=item.failures + failed,
        retry_after_s=command.retry_after_s,
        settled_wall=command.at_wall,
        receipt=command.receipt[:200] or item.receipt,
    )


def drop(state: State, command: c.Drop) -> Applied:
    """Withdraw an unsent notification, also from its unsent digest."""
    item = state.notifications.get(command.id)
    if item is None or not never_left(state, item):
        return state, refuse("no such notification that never left")
    rows = dict(state.notifications)
    rows[item.id] = replace(item, stage=Stage.CANCELLED, dropped=command.reason[:200])
    digest = rows.get(item.digest)
    if digest is not None:
        left = tuple(member for member in digest.members if member != item.id)
        rows[digest.id] = replace(digest, members=left, stage=digest.stage if left else Stage.CANCELLED)
    return tidy(replace(state, notifications=rows)), DONE


def _put(state: State, item: Notification) -> State:
    return replace(state, notifications={**state.notifications, item.id: item})


# Queries


def lane_of(service: str, channel: str) -> str:
    """Items of one lane are delivered in order."""
    return f"{service} {channel}"


def transition_key(item: Notification, channel: str) -> TransitionKey:
    """Identifies one transition on one channel.

    An incident can worsen several times, but fires once: firing again after a silence is the same transition.
    """
    when = item.notice.level if item.kind is NoticeKind.FIRING else item.notice.at_wall
    return item.incident, item.kind, when, channel


def lane_heads(state: State) -> dict[str, int]:
    """By lane, the `order` of its oldest unfinished notification."""
    heads: dict[str, int] = {}
    for item in state.notifications.values():
        if is_unfinished(state, item) and item.order <= heads.get(item.lane, item.order):
            heads[item.lane] = item.order
    return heads


def head_of_lane(state: State, item: Notification) -> bool:
    """As `is_next`, for a single item."""
    return is_next(state, item, lane_heads(state))


def is_next(state: State, item: Notification, heads: Mapping[str, int]) -> bool:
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


def is_full(state: State) -> bool:
    """True if further alerts are shed."""
    return _unfinished(state) >= UNFINISHED_MAX


def _unfinished(state: State) -> int:
    """Test messages do not count, so that they cannot displace alerts."""
    items = state.notifications.values()
    return sum(not item.stage.finished and item.kind is not NoticeKind.TEST for item in items)


def notified_channels(state: State, incident: int) -> tuple[str, ...]:
    """The channels that may have been notified of the incident.

    Sorted by `order`, because a restored snapshot does not keep the order of a dictionary.
    """
    mine = (item for item in state.notifications.values() if item.incident == incident)
    items = (item for item in mine if has_left(state, item))
    return tuple(dict.fromkeys(item.channel for item in sorted(items, key=lambda item: item.order)))


def announces(state: State, item: Notification) -> bool:
    """True for an alert, sent or not, that has not been withdrawn."""
    return item.kind is not NoticeKind.RESOLVED and not is_withdrawn(state, item)


def is_withdrawn(state: State, item: Notification) -> bool:
    """True if it was cancelled unsent, superseded without a confirmed delivery, or retracted."""
    return message_of(state, item).stage in (Stage.CANCELLED, Stage.SUPERSEDED) or bool(item.is_retracted)


def has_left(state: State, item: Notification) -> bool:
    """True for an alert that was, may have been or is being delivered, and is not retracted."""
    message = message_of(state, item)
    if item.kind is NoticeKind.RESOLVED or message.stage is Stage.CANCELLED or item.is_retracted:
        return False
    return message.stage is not Stage.PENDING or message.arrival is not Arrival.NO


def may_have_opened(state: State, item: Notification) -> bool:
    """True for an alert that an on-call service may have got, even if it was retracted since."""
    message = message_of(state, item)
    is_unsent = message.stage in (Stage.PENDING, Stage.DEAD) and message.arrival is Arrival.NO
    return item.kind.is_alert and not is_unsent and message.stage is not Stage.CANCELLED


def openers(state: State) -> Iterator[Notification]:
    """The alerts that decide the key of a page, in order: for each, all up to the first that stands."""
    opened: set[tuple[int, str]] = set()
    for item in sorted(state.notifications.values(), key=lambda item: item.order):
        place = item.incident, item.channel
        if item.incident and place not in opened and may_have_opened(state, item):
            opened |= set() if item.is_retracted else {place}
            yield item


def can_retract(state: State, item: Notification) -> bool:
    """True unless it is retracted already, or being sent."""
    return not item.is_retracted and message_of(state, item).stage is not Stage.CLAIMED


def has_arrived(state: State, item: Notification) -> bool:
    """True if its delivery is confirmed."""
    message = message_of(state, item)
    return message.stage is Stage.DELIVERED or message.arrival is Arrival.PROOF


def is_waiting(item: Notification) -> bool:
    """True if it is unclaimed and has certainly not been delivered."""
    return item.stage is Stage.PENDING and item.arrival is Arrival.NO


def waits_since_wall(item: Notification, now_wall: float) -> float:
    """When it was queued; if a wrong clock put that in the future, the first known attempt."""
    if item.created_wall <= now_wall:
        return item.created_wall
    return min((one.at_wall for one in item.attempts if one.at_wall <= now_wall), default=now_wall)


def has_failed(state: State, item: Notification) -> bool:
    """True if an attempt failed for it, or for a member before that joined the digest."""
    notified = (state.notifications[name] for name in item.members if name in state.notifications)
    return item.failures > 0 or any(member.failures > 0 for member in notified)


def never_left(state: State, item: Notification) -> bool:
    """True if it, or its digest, is waiting and can still be withdrawn."""
    return is_waiting(message_of(state, item))


def is_open(state: State, item: Notification) -> bool:
    """True while its incident is open."""
    incident = state.incidents.get(item.incident)
    return incident is not None and incident.is_open


def fallback_deliveries(state: State) -> dict[TransitionKey, str]:
    """The transitions delivered by a fallback, or by its fallback in turn, each with that channel."""
    notified: dict[TransitionKey, str] = {}
    copies = [item for item in state.notifications.values() if item.notice.instead_of]
    for item in sorted(copies, key=lambda item: -item.order):
        by = item.channel if has_arrived(state, item) else notified.get(transition_key(item, item.channel))
        if by:
            notified[transition_key(item, item.notice.instead_of)] = by
    return notified


def sent_by_fallback(state: State, items: Iterable[Notification]) -> list[str]:
    """The fallback channel of each item that one has delivered."""
    delivered = fallback_deliveries(state)
    keys = (transition_key(item, item.channel) for item in items)
    return [delivered[key] for key in keys if key in delivered]


def undelivered_parts(
    state: State, item: Notification, delivered: dict[TransitionKey, str]
) -> list[Notification]:
    """The item, or the members of a digest, except what is among the `fallback_deliveries`."""
    members = [state.notifications[key] for key in item.members if key in state.notifications]
    return [part for part in members or [item] if transition_key(part, part.channel) not in delivered]


def ended_unsent(state: State) -> list[Notification]:
    """The alerts that are not known to have arrived, and were withdrawn because their incident ended."""
    withdrawn = (
        (item, state.incidents.get(item.incident), message_of(state, item).stage)
        for item in state.notifications.values()
        if item.stage is not Stage.DELIVERED
        and item.kind.is_alert
        and not (item.dropped or item.is_retracted)
    )
    return [
        item
        for item, incident, stage in withdrawn
        if incident is not None and not incident.is_open and item.kind is not NoticeKind.REMINDER
        if stage is Stage.CANCELLED or (stage is Stage.SUPERSEDED and incident.muted is None)
    ]


def unmentioned(state: State) -> list[Notification]:
    """Those of `ended_unsent` whose summary is still to be made or sent, the newest UNFINISHED_MAX."""
    unsent = ended_unsent(state) if state.gate >= STORMS_SINCE else []
    if not unsent:
        return []
    items = state.notifications.values()
    summaries = [item for item in items if item.kind is NoticeKind.MISSED and not is_withdrawn(state, item)]
    listed = {name for item in summaries for name in item.members}
    queued = {name for item in summaries if not item.stage.finished for name in item.members}
    known = {item.incident for item in items if item.kind.is_alert and has_arrived(state, item)}
    known |= {item.incident for item in unsent if item.id in listed}
    since_wall = max(one.closed_wall for one in state.incidents.values()) - MISSED_KEPT_S
    owed = (
        item
        for item in unsent
        if item.id in queued
        or (item.incident not in known and state.incidents[item.incident].closed_wall > since_wall)
    )
    return sorted(owed, key=lambda item: item.order)[-UNFINISHED_MAX:]


def is_summarized(state: State, summary: Draft) -> bool:
    """True if a summary that this one was to replace has left meanwhile."""
    others = (item for item in state.notifications.values() if item.kind is NoticeKind.MISSED)
    return state.gate >= STORMS_SINCE and any(
        item.channel == summary.channel
        and not is_withdrawn(state, item)
        and {*item.members} & {*summary.members}
        for item in others
    )


# Cancelling and pruning


def tidy(state: State) -> State:
    """Cancel obsolete unsent notifications, also within unsent digests, and digests that become empty."""
    notified = {
        (item.incident, item.channel) for item in state.notifications.values() if has_left(state, item)
    }
    rows = state.notifications
    cancelled = {
        key
        for key, item in rows.items()
        if item.kind.is_of_incident and never_left(state, item) and _is_obsolete(state, item, notified)
    }
    if not cancelled:
        return _pruned(state)
    digests = dict.fromkeys(
        item.digest for key, item in rows.items() if key in cancelled and item.stage is Stage.DIGESTED
    )
    notifications = {
        key: replace(item, stage=Stage.CANCELLED) if key in cancelled else item for key, item in rows.items()
    }
    for key in digests:
        left = tuple(member for member in rows[key].members if member not in cancelled)
        stage = rows[key].stage if left else Stage.CANCELLED
        notifications[key] = replace(rows[key], members=left, stage=stage)
    return _pruned(replace(state, notifications=notifications))


def _is_obsolete(state: State, item: Notification, notified: set[tuple[int, str]]) -> bool:
    """True for an alert that is retracted or of a closed incident, and a recovery whose alert never left."""
    if item.kind is NoticeKind.RESOLVED:
        # A recovery on a fallback belongs to the alert on the original channel.
        return item.attempt == 0 and (item.incident, item.notice.instead_of or item.channel) not in notified
    return not is_open(state, item) or bool(item.is_retracted)


def _pruned(state: State) -> State:
    """Keep the newest FINISHED_KEPT finished notifications, and those of open incidents.

    Those of one incident are dropped together, because all are needed to know who was notified.
    """
    outdated = _outdated(state)
    if outdated:
        kept = {key: item for key, item in state.notifications.items() if key not in outdated}
        state = replace(state, notifications=kept)
    finished = [item for item in state.notifications.values() if item.stage.finished]
    if len(finished) <= FINISHED_KEPT:
        return state
    busy = {item.incident for item in state.notifications.values() if is_unfinished(state, item)} - {0}
    finished.sort(key=lambda item: item.order)
    old = len(finished) - FINISHED_KEPT
    busy |= {item.incident for item in (*finished[old:], *unmentioned(state))} - {0}
    # The latest limit notice of each channel prevents a second one in the same hour.
    ceilings = {item.channel: item.id for item in finished if item.kind is NoticeKind.CEILING}
    drop = {
        item.id for item in finished[:old] if item.incident not in busy and not is_open(state, item)
    } - set(ceilings.values())
    # A digest is kept as long as any of its members.
    drop -= {item.digest for item in state.notifications.values() if item.id not in drop}
    if state.gate >= STORMS_SINCE:  # and so is a summary, or they would be summarized again
        summaries = (item for item in finished if item.kind is NoticeKind.MISSED and not item.dropped)
        left = state.notifications.keys() - drop
        drop -= {item.id for item in summaries if not left.isdisjoint(item.members)}
    kept = {key: item for key, item in state.notifications.items() if key not in drop}
    return replace(state, notifications=kept)


def _outdated(state: State) -> set[str]:
    """What is `replaced`, except for two kinds.

    The key of a page is read from what has opened it. A fallback copy stays as long as its original, which
    would otherwise be copied again.
    """
    items = [one for one in state.notifications.values() if one.kind in _REPEATED]
    outdated = replaced(
        state, (one for one in items if message_of(state, one).notice.page != digest_page(one.digest))
    )
    if not outdated or state.gate < OPENERS_SINCE:
        return outdated
    outdated -= {one.id for one in openers(state)}
    kept: set[TransitionKey] = set()
    for one in sorted(items, key=lambda one: one.order):  # a copy comes after its original, and may have one
        if transition_key(one, one.notice.instead_of) in kept and not is_withdrawn(state, one):
            outdated.discard(one.id)
        if one.id not in outdated:
            kept.add(transition_key(one, one.channel))
    return outdated


def replaced(state: State, items: Iterable[Notification]) -> set[str]:
    """The ids of those reminders and worsenings that later ones on the same channel have replaced.

    Not among them are the latest (it determines what is due next), the latest that was sent (who was
    notified), and the first of each severity (escalation and reminders are timed from it).
    """
    latest: dict[tuple[int, str, NoticeKind, bool], Notification] = {}
    begun: set[tuple[int, str, Severity]] = set()
    outdated: set[str] = set()
    repeated = (item for item in items if item.kind in _REPEATED)
    for item in sorted(repeated, key=lambda item: item.order):
        if is_unfinished(state, item):
            continue
        first = (item.incident, item.channel, item.notice.severity)
        if item.kind is NoticeKind.WORSENED and first not in begun and announces(state, item):
            begun.add(first)
            continue
        key = (item.incident, item.channel, item.kind, has_left(state, item))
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
    return _mark(state) + hashlib.sha256(text.encode()).hexdigest()[:_PLAIN_CHARS]


def is_same(one: str, other: str) -> bool:
    """True if two ids are of the same notification, even if the mark has changed in between."""
    return one[-_PLAIN_CHARS:] == other[-_PLAIN_CHARS:]


def mark_of(state: State, incident: int) -> str:
    """The mark of the incident's first notification, which may be ""; without any, the current one."""
    items = [item for item in state.notifications.values() if item.incident == incident]
    if not items:
        return _mark(state)
    return min(items, key=lambda item: item.order).id[:-_PLAIN_CHARS]


def incident_key(state: State, incident: int) -> str:
    """The key that joins all messages about `incident` in mail threads and pagers."""
    return _key(incident, mark_of(state, incident))


def key_by_first(first: Notification) -> str:
    """The `incident_key`, from the incident's first notification."""
    return _key(first.incident, first.id[:-_PLAIN_CHARS])


def _key(incident: int, mark: str) -> str:
    return f"incident-{incident}-{mark}" if mark else f"incident-{incident}"


def _mark(state: State) -> str:
    """Identifies this ledger by its founding.

    Incident numbers start at 1 in every ledger. Without the mark, a mail client, a pager or an old link would
    confuse incidents of two installations, or from before and after a loss of data.
    """
    if state.gate < MARKED_SINCE:
        return ""
    founding = f"{state.cluster}\x1f{state.founded_wall!r}"
    return hashlib.sha256(founding.encode()).hexdigest()[:_MARK_CHARS]


# Digests


def digest_page(digest_id: str) -> str:
    """The key of the page that a digest opens."""
    return f"digest-{digest_id}"


def coalesce(state: State, command: c.Coalesce) -> Applied:
    """Move waiting notifications into a new or still unsent digest, keeping the order of their lanes."""
    draft, known = command.draft, state.notifications.get(command.draft.id)
    members = [state.notifications[name] for name in command.members if name in state.notifications]
    refusal = _refusal(state, command, known, members)
    if refusal:
        return state, refuse(refusal)
    if known is None:
        state = enqueue(state, 0, DIGEST_SUBJECT, (draft,), command.at_wall)
    rows = dict(state.notifications)
    digest = rows[draft.id]
    names = dict.fromkeys((*digest.members, *(item.id for item in members)))
    # A digest has waited as long as its oldest member.
    created_wall = min(rows[name].created_wall for name in names if name in rows)
    rows[digest.id] = replace(digest, members=tuple(names), notice=draft.notice, created_wall=created_wall)
    for item in members:
        rows[item.id] = replace(item, stage=Stage.DIGESTED, digest=digest.id)
    return replace(state, notifications=rows), DONE


def _refusal(
    state: State, command: c.Coalesce, known: Notification | None, members: list[Notification]
) -> str:
    draft, before = command.draft, len(known.members) if known else 0
    is_other = known is not None and (known.kind, known.channel) != (NoticeKind.DIGEST, draft.channel)
    if draft.kind is not NoticeKind.DIGEST or draft.members or is_other:
        return "only a digest tells others"
    if not members or len(members) != len(command.members) or before + len(members) > MEMBERS_MAX:
        return "nothing to tell, something unknown, or too much for one digest"
    if known is not None and not (is_waiting(known) and _is_youngest(state, known)):
        return "the digest may have left, or is not the latest of its channel"
    if any(not _may_join(item, draft.channel) for item in members):
        return "not all of them wait for this channel"
    if not _in_order(state, members):
        return "something older in a lane is unfinished"
    return ""


def _is_youngest(state: State, digest: Notification) -> bool:
    digests = (item for item in state.notifications.values() if item.lane == digest.lane)
    return all(item.order <= digest.order for item in digests)


def _may_join(item: Notification, channel: str) -> bool:
    is_single = item.kind.is_of_incident and item.channel == channel
    return is_single and is_waiting(item)


def _in_order(state: State, members: list[Notification]) -> bool:
    """True if everything older in the members' lanes is finished, a member, or in an older digest."""
    youngest: dict[str, int] = {}
    for item in members:
        youngest[item.lane] = max(youngest.get(item.lane, 0), item.order)
    names = {item.id for item in members}
    return not any(
        not other.stage.finished and other.id not in names and other.order < youngest.get(other.lane, 0)
        for other in state.notifications.values()
    )


def worth_sending(state: State, digest: Notification) -> tuple[Notification, ...]:
    """The members that a digest lists now: all but pruned and retracted ones.

    Once it has left, also alerts of closed incidents stay: they count as sent, and get a recovery.
    """
    known = (state.notifications.get(name) for name in digest.members)
    return tuple(item for item in known if item and item.stage is Stage.DIGESTED and not item.is_retracted)


# Test messages and fire drills


def try_channels(state: State, command: c.TryChannels) -> Applied:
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
    if is_drilling(state):
        return state, refuse("the previous drill has not ended yet: try again in a moment")
    by, at_wall = command.by[:AUTHOR_MAX], command.at_wall
    started = model.drilled(state.drill, command.channel, by, at_wall, is_planned=command.is_planned)
    return replace(state, drill=started), DONE


def is_drilling(state: State) -> bool:
    """True while the incident of a drill is open."""
    return any(row.open and subject.startswith(DRILL_PREFIX) for subject, row in state.services.items())
