"""Cancels the notifications that have become obsolete, and forgets old notifications and incidents.

This runs after settlements and after entries that close incidents. So the loops over whole tables only
test a field, and the rules are applied to what those find.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from itertools import islice
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from watchtower.core import indexes
from watchtower.core.ledger import groups, outbox
from watchtower.core.ledger.outbox import About
from watchtower.core.ledger.transaction import with_notifications
from watchtower.core.model import (
    UNFINISHED,
    Incident,
    NoticeKind,
    Notification,
    Stage,
    State,
)
from watchtower.core.tables import Table
from watchtower.core.versions import (
    EACH_FAILURE_SINCE,
    LAZY_PRUNING_SINCE,
    PAGE_OPENERS_SINCE,
    RARE_PRUNING_SINCE,
    STORMS_SINCE,
)

FINISHED_KEPT: Final = 300
CLOSED_KEPT: Final = 200
LARGE: Final = 1_000
DELIVERIES_PER_PRUNING: Final = 16
CLOSINGS_PER_PRUNING: Final = 1_000
DROPS_PER_PRUNING: Final = 4_999
"""A prime, because the orders of one channel may all be odd."""


def can_wait(state: State) -> bool:
    """True if pruning may be skipped after this delivery.

    With many channels there are many deliveries a second, so a large outbox is pruned only after some of
    them, and after the last unless the outage goes on.
    """
    if state.gate < LAZY_PRUNING_SINCE or len(state.notifications) < LARGE:
        return False
    sent = sum(row.hour_sent for row in state.channels.values())
    return sent % DELIVERIES_PER_PRUNING > 0 and (bool(state.queued()) or _is_large_outage(state))


def can_wait_after_closing(state: State, numbers: Collection[int]) -> bool:
    """True if it is enough to `cancel_obsolete` for the incidents that an entry closes."""
    return all(number % CLOSINGS_PER_PRUNING for number in numbers) and _is_large_outage(state)


def can_wait_after_dropping(state: State, items: Collection[Notification]) -> bool:
    """The same for the incidents whose notifications an entry withdraws, also while many wait for groups."""
    is_due = any(not item.incident or item.order % DROPS_PER_PRUNING == 0 for item in items)
    if is_due or state.gate < RARE_PRUNING_SINCE:
        return False
    return _is_large_outage(state) or len(state.held()) > LARGE


def _is_large_outage(state: State) -> bool:
    """True while more than LARGE incidents are open. The entries that close the last of them all prune."""
    opened = (one for one in reversed(state.incidents.values()) if not one.closed_wall)
    return state.gate >= RARE_PRUNING_SINCE and any(islice(opened, LARGE, None))


def tidy(state: State) -> State:
    """Cancel all obsolete notifications, and prune."""
    waiting = [item for item in state.messages_in(Stage.PENDING) if outbox.is_waiting_unsent(item)]
    return _pruned(_cancel_among(state, outbox.with_members(state, waiting)))


def cancel_obsolete(state: State, numbers: Collection[int]) -> State:
    """Cancel the obsolete notifications of these incidents."""
    items = indexes.of_incidents(state, numbers)
    return _cancel_among(state, [item for item in items if outbox.can_withdraw(state, item)])


def _cancel_among(state: State, unsent: list[Notification]) -> State:
    """Cancel the obsolete ones, also within digests, and digests that become empty."""
    cancelled = _obsolete(state, [item for item in unsent if item.kind.is_of_incident])
    rows, gone = state.notifications, {item.id: replace(item, stage=Stage.CANCELLED) for item in cancelled}
    digests = []
    for key in dict.fromkeys(item.digest for item in cancelled if item.stage is Stage.DIGESTED):
        left = tuple(member for member in rows[key].members if member not in gone)
        digests.append(replace(rows[key], members=left, stage=rows[key].stage if left else Stage.CANCELLED))
    return with_notifications(state, (*gone.values(), *digests))


def _obsolete(state: State, unsent: list[Notification]) -> list[Notification]:
    ended = {item.incident for item in unsent if item.kind.is_end}
    notified: dict[tuple[About, str], set[str]] = {}
    for item in indexes.of_incidents(state, ended):
        if outbox.may_be_delivered(state, item):
            notified.setdefault((item.about, item.channel), set()).add(outbox.extra_page_of(state, item))
    return [item for item in unsent if _is_obsolete(state, item, notified)]


def _is_obsolete(state: State, item: Notification, notified: dict[tuple[About, str], set[str]]) -> bool:
    """True for a retracted alert, an alert of a closed incident, and the recovery of an unsent alert."""
    if item.kind.is_end:
        # A recovery on a fallback belongs to the alert on the original channel.
        pages = notified.get((item.about, item.notice.instead_of or item.channel), ())
        is_needed = bool(pages) if item.notice.instead_of else outbox.extra_page_of(state, item) in pages
        # While the problem is open, the alert before a program's recovery is still to be sent.
        is_needed |= state.gate >= EACH_FAILURE_SINCE and outbox.is_problem_open(state, item)
        return item.attempt == 0 and not is_needed
    return not outbox.is_problem_open(state, item) or bool(item.is_retracted)


def _pruned(state: State) -> State:
    """Keep the newest FINISHED_KEPT finished notifications, and those of open incidents.

    Those of one incident are dropped together, because all are needed to know who was notified. So are those
    of an outage that has ended before its incident, which may stay open for weeks.
    """
    state = _without(state, _outdated(state))
    finished = [item for item in state.notifications.values() if item.stage not in UNFINISHED]
    if len(finished) <= FINISHED_KEPT:
        return state
    finished.sort(key=attrgetter("order"))
    old = len(finished) - FINISHED_KEPT
    kept = _awaited(state) | {item.incident for item in finished[old:]} - {0}
    kept |= {one.number for one in state.incidents.values() if not one.closed_wall}
    general = [item for item in finished if not item.incident]
    # The latest limit notice of each channel prevents a second one in the same hour.
    ceilings = {item.channel: item.id for item in general if item.kind is NoticeKind.CEILING}
    drop = {item.id for item in finished[:old] if item.incident not in kept} - set(ceilings.values())
    drop |= _of_old_outages(state, finished[:old], finished[old:])
    if state.gate >= EACH_FAILURE_SINCE:
        drop |= _of_old_relapses(state, finished[:old])
    # A digest is kept as long as any of its members.
    drop -= {item.digest for item in state.notifications.values() if item.id not in drop}
    if state.gate >= STORMS_SINCE:  # so is a summary, or its members would be summarized again
        summaries = (item for item in general if item.kind is NoticeKind.MISSED and not item.dropped)
        drop -= {item.id for item in summaries if (state.notifications.keys() & item.members) - drop}
    return groups.without_old(_without(state, drop)) if drop else state


def _of_old_outages(state: State, old: list[Notification], recent: list[Notification]) -> set[str]:
    """The ids of the `old` notifications whose outage has ended before its incident, and is done with."""
    incidents = state.incidents
    of_outages = (item for item in old if item.notice.outage and item.incident in incidents)
    eased = [item for item in of_outages if outbox.has_outage_ended(incidents[item.incident], item)]
    if not eased:
        return set()
    needed = {
        item.about for item in (*recent, *outbox.unfinished(state), *outbox.alerts_awaiting_summary(state))
    }
    return {item.id for item in eased if item.about not in needed}


def _of_old_relapses(state: State, old: list[Notification]) -> set[str]:
    """The ids of the alerts and recoveries that a program got of an open problem, but the first and last."""
    ends = (item for item in old if item.kind.is_end and outbox.is_problem_open(state, item))
    last_orders = {(item.incident, item.channel): item.order for item in ends}
    begun: set[tuple[About, str]] = set()
    found: set[str] = set()
    for item in old if last_orders else ():
        if item.order >= last_orders.get((item.incident, item.channel), 0):
            continue
        if item.kind.is_end or (item.kind is NoticeKind.FIRING and (item.about, item.channel) in begun):
            found.add(item.id)
        elif outbox.may_be_delivered(state, item):
            begun.add((item.about, item.channel))
    return found


def _without(state: State, ids: set[str]) -> State:
    if not ids:
        return state
    rows = indexes.writable(state.notifications)
    for key in ids:
        del rows[key]
    return replace(state, notifications=rows)


def _awaited(state: State) -> set[int]:
    """The incidents whose notifications or summaries are unsent."""
    return {item.incident for item in (*outbox.unfinished(state), *outbox.alerts_awaiting_summary(state))} - {
        0
    }


def _outdated(state: State) -> set[str]:
    """The ids of the `replaced` notifications that can be deleted.

    A notification that opened a page stays, because the page's key is read from it. A fallback copy stays as
    long as its original, which would otherwise be copied again.
    """
    items = indexes.of_kinds(state, outbox.REPEATED)
    counts = Counter(map(attrgetter("incident", "channel", "kind"), items))
    incidents = {key[0] for key, count in counts.items() if count > 1}
    items = [one for one in items if one.incident in incidents] if incidents else []
    outdated = outbox.replaced_follow_up_ids(
        state,
        (one for one in items if outbox.message_of(state, one).notice.page != outbox.digest_page(one.digest)),
    )
    if not outdated or state.gate < PAGE_OPENERS_SINCE:
        return outdated
    related = indexes.of_incidents(state, {state.notifications[key].incident for key in outdated})
    outdated -= {one.id for one in outbox.page_openers(state, related)}
    kept: set[outbox.TransitionKey] = set()
    for one in sorted(items, key=lambda one: one.order):  # a copy comes after its original, and may have one
        if outbox.transition_key(one, one.notice.instead_of) in kept and not outbox.is_withdrawn(state, one):
            outdated.discard(one.id)
        if one.id not in outdated:
            kept.add(outbox.transition_key(one, one.channel))
    return outdated


def without_old_incidents(state: State) -> tuple[State, tuple[Incident, ...]]:
    """Keep the newest CLOSED_KEPT closed incidents, and those that are `_awaited`. Returns the others too."""
    ended = sorted(one.number for one in state.incidents.values() if one.closed_wall)
    drop = set(ended[:-CLOSED_KEPT]) - _awaited(state) if len(ended) > CLOSED_KEPT else set()
    if not drop:
        return state, ()
    incidents = Table(state.incidents)
    dropped = tuple(incidents.pop(number) for number in sorted(drop))
    return replace(state, incidents=incidents), dropped
