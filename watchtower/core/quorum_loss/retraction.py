"""Retraction of the ledger's alerts whose recovery a peer has sent without a majority.

The peer lists them in `UnconfirmedAlert.replaces` from the recovery until the ledger has retracted them.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from typing import Final

from msgspec.structs import replace

from watchtower.core import indexes
from watchtower.core.commands import Retract
from watchtower.core.ledger import outbox
from watchtower.core.ledger.pagers import is_shared, written_key
from watchtower.core.model import (
    Arrival,
    Attempt,
    Instant,
    Notification,
    Outcome,
    Stage,
    State,
)
from watchtower.core.status import RecordKind, UnconfirmedAlert

RETRACTED_MAX: Final = 500
"""The limit of ids in one command, so that it fits into an entry."""
CROSSES_S: Final = 5.0
"""A message that was settled this shortly before a recovery may have arrived after it."""
KEEPS_ACKS_WALL: Final = 0.0
"""The time of recovery of an alert that had none. Acknowledgements after that time stay, and so all do."""


def replaced(alerts: Iterable[UnconfirmedAlert]) -> set[str]:
    """The ids of the ledger's alerts whose recovery these records have taken over."""
    return {id_ for alert in alerts for id_ in alert.replaces}


def command(
    state: State, alerts: Iterable[UnconfirmedAlert], now: Instant, stranded: AbstractSet[str] = frozenset()
) -> Retract | None:
    """The next retraction, if any is pending."""
    by_id = pending(state, alerts, stranded)
    ids = tuple(by_id)[:RETRACTED_MAX]
    # Sort by the time of recovery, so that the latest time wins for each incident.
    items = filter(None, map(state.notifications.get, sorted(ids, key=by_id.__getitem__)))
    ended_wall = {item.incident: by_id[item.id] for item in items}
    return Retract(ids=ids, at_wall=now.wall, ended_wall=tuple(ended_wall.items())) if ids else None


def pending(
    state: State, alerts: Iterable[UnconfirmedAlert], stranded: AbstractSet[str] = frozenset()
) -> dict[str, float]:
    """The ids to retract now, each with the time of its recovery, or KEEPS_ACKS_WALL.

    Alerts in flight, and those of `stranded` services, are left for later.
    """
    return {
        id_: KEEPS_ACKS_WALL if alert.kind is RecordKind.CLOSED_PAGE else alert.at_wall
        for alert in alerts
        for id_ in alert.replaces
        if (item := state.notifications.get(id_)) is None
        or (item.service not in stranded and outbox.can_retract(state, item))
        if item is None or not _is_on_other_page(state, item, alert)
    }


def _is_on_other_page(state: State, item: Notification, alert: UnconfirmedAlert) -> bool:
    """True if a digest has taken the ledger's alert to another page than the one that the record closes.

    That happens if the message in flight is refused, and then split or combined with others. Only the ledger
    can close the new page, and it would not after a retraction.
    """
    return item.stage is Stage.DIGESTED and written_key(state, item) not in ("", alert.key)


def without_settled_ids(state: State, alert: UnconfirmedAlert) -> UnconfirmedAlert:
    """The alert without the ids that were retracted, pruned, or sent later or to another page."""
    known = filter(None, map(state.notifications.get, alert.replaces))
    items = (item for item in known if not _is_on_other_page(state, item, alert))
    ended_wall = alert.at_wall if alert.may_cross and not alert.subjects else math.inf
    left = (item.id for item in items if not (item.is_retracted or _has_left_since(state, item, ended_wall)))
    return replace(alert, replaces=tuple(left))


def second_recovery(state: State, alert: UnconfirmedAlert) -> UnconfirmedAlert | None:
    """A second recovery for the alerts that are or will be retracted, if the ledger may have sent any.

    Two clocks cannot prove that the first recovery arrived last, and after the retraction the ledger sends
    none. A first recovery that still seems due may have arrived already, from another peer or without a
    response. The second one has an id that no receiver has seen. The id is equal only on peers that name the
    same services, because merging two records keeps only the services that are in both.
    """
    left = set(without_settled_ids(state, alert).replaces)
    known = filter(None, map(state.notifications.get, alert.replaces))
    items = [item for item in known if item.is_retracted or item.id in left]
    arrivals = (outbox.message_of(state, item).arrival for item in items)
    if not alert.may_cross or all(arrival is Arrival.NO for arrival in arrivals):
        return None
    # Name all subjects, so that one message is enough when the other alerts are delivered later.
    subjects = tuple(dict.fromkeys(item.service for item in items))
    named = hashlib.sha256("\x1f".join(sorted(subjects)).encode()).hexdigest()[:8]
    id_ = f"{alert.id}{RecordKind.SECOND_RECOVERY}{named}"
    # It is no retry. A program that drops repeats would keep the alert that it corrects.
    return replace(
        alert, id=id_, key=alert.thread, maybe_delivered=(), subjects=subjects, ending=subjects, replaces=()
    )


def waiting(alerts: Iterable[UnconfirmedAlert]) -> set[str]:
    """The ids of the second recoveries of shared pages whose alerts are yet to be retracted.

    Until then it is unknown whether the ledger will close such a page, or still needs it.
    """
    known = tuple(alerts)
    pages = {(alert.taken_by, alert.key) for alert in known if alert.replaces and is_shared(alert.key)}
    repeats = (alert for alert in known if alert.kind is RecordKind.SECOND_RECOVERY)
    return {alert.id for alert in repeats if (alert.taken_by, alert.key) in pages}


def is_listed_again(state: State, alert: UnconfirmedAlert) -> bool:
    """True if a message about their group may have followed the recovery, and listed the alerts as firing."""
    keys = {state.notifications[id_].notice.group for id_ in alert.replaces if id_ in state.notifications}
    of_groups = (item for key in keys if key for item in indexes.of_group(state, key, alert.taken_by))
    return any(_may_follow(item, alert) for item in of_groups)


def is_opened_again(state: State, alert: UnconfirmedAlert) -> bool:
    """True if a message may have opened their shared page after the recovery.

    If its incident ends before the retraction, it leaves the page to these alerts, which will not close it.
    """
    on_page = indexes.with_page(state, alert.key) if is_shared(alert.key) else ()
    return any(_may_follow(item, alert) for item in on_page)


def _may_follow(item: Notification, alert: UnconfirmedAlert) -> bool:
    """True if the ledger's message may have reached the channel after the recovery."""
    is_recent = item.stage is Stage.CLAIMED or item.settled_wall > alert.at_wall - CROSSES_S
    return item.channel == alert.taken_by and item.attempt > 0 and is_recent


def being_sent(state: State) -> set[tuple[str, str]]:
    """The service and channel of the ledger's alerts that are claimed."""
    return {
        (item.service, item.channel)
        for item in state.notifications.values()
        if item.kind.is_alert and outbox.message_of(state, item).stage is Stage.CLAIMED
    }


def retracted(state: State, ids: Iterable[str]) -> set[tuple[str, str]]:
    """The service and channel of the alerts in `ids` that the ledger has retracted."""
    items = filter(None, map(state.notifications.get, ids))
    return {(item.service, item.channel) for item in items if item.is_retracted}


def crossed(
    state: State,
    recovered_wall: Mapping[tuple[str, str], float],
    known: AbstractSet[str],
    after_retraction: AbstractSet[tuple[str, str]] = frozenset(),
) -> dict[tuple[str, float], list[str]]:
    """The alerts of open incidents that a recovery may have followed, by its channel and time.

    `recovered_wall` is by service and channel; the ids in `known` are left out. An alert `after_retraction`
    follows the recovery, even if a clock that was ahead says otherwise. The exception is one that a peer
    before 0.12.0 has settled without a request, for an older unconfirmed alert.
    """
    found: dict[tuple[str, float], list[str]] = {}
    for item in state.notifications.values():
        at_wall = recovered_wall.get((item.service, item.channel))
        if at_wall is None or item.is_retracted or item.id in known:
            continue
        is_new = (item.service, item.channel) in after_retraction
        if is_new and not _deliveries(state, item):
            continue
        is_sent = outbox.is_problem_open(state, item) and outbox.may_be_delivered(state, item)
        since_wall = min(at_wall, item.created_wall) if is_new else at_wall
        if is_sent and not _has_left_since(state, item, since_wall):
            found.setdefault((item.channel, at_wall), []).append(item.id)
    return found


def closed_pages(alerts: Iterable[UnconfirmedAlert], now_wall: float) -> dict[tuple[str, str], float]:
    """When each shared page was closed without a majority, by channel and key. That may be yet to happen."""
    shared = (alert for alert in alerts if alert.replaces and is_shared(alert.key))
    return {(alert.taken_by, alert.key): now_wall if alert.subjects else alert.at_wall for alert in shared}


def is_closed_with_page(state: State, items: list[Notification], closed_wall: float) -> bool:
    """True if these alerts of one incident were all on their page when it was closed, and it still fails."""
    has_reopened = any(_has_left_since(state, item, closed_wall) for item in items)
    return outbox.is_problem_open(state, items[0]) and not has_reopened


def of_closed_page(draft: UnconfirmedAlert, page: str, ids: Iterable[str]) -> UnconfirmedAlert:
    """The record that retracts these alerts because their page was closed, and not because they recovered."""
    alert = replace(draft, id=f"{draft.id}{RecordKind.CLOSED_PAGE}", taken_by=draft.channel, key=page)
    return replace(alert, replaces=tuple(ids), may_cross=True)


def _has_left_since(state: State, item: Notification, since_wall: float) -> bool:
    return any(attempt.at_wall - (attempt.took_s or 0.0) > since_wall for attempt in _deliveries(state, item))


def _deliveries(state: State, item: Notification) -> list[Attempt]:
    attempts = outbox.message_of(state, item).attempts
    return [attempt for attempt in attempts if attempt.outcome in (Outcome.ACCEPTED, Outcome.AMBIGUOUS)]
