"""Which of the queued notifications may be sent next, and in which order.

A lane keeps the order for one service, and each channel sends on its own. Within a channel the order is that
of rules/priority.py, in which recoveries, reminders and summaries can wait.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Final

from watchtower.core.dependencies import causes
from watchtower.core.ledger import outbox
from watchtower.core.ledger.groups import row_of
from watchtower.core.ledger.pagers import Pages
from watchtower.core.model import ChannelRow, Level, NoticeKind, Notification, Severity, Stage, State
from watchtower.core.rules.priority import SHARE, Priority, by_priority, priority
from watchtower.core.settings import Settings

_CAN_WAIT: Final = (NoticeKind.RESOLVED, NoticeKind.EASED, NoticeKind.MISSED, NoticeKind.REMINDER)
_RANKS: Final = {
    (severity, kind): priority(severity, (), can_wait=kind in _CAN_WAIT)[0]
    for severity in Severity
    for kind in NoticeKind
}


def priority_of(item: Notification) -> Priority:
    """The item's own priority, regardless of what waits behind it."""
    return _RANKS[item.notice.severity, item.kind], (item.channel,)


def most_urgent(items: list[Notification], count: int) -> list[Notification]:
    """The `count` most urgent `items`, which must be given oldest first. Each lane keeps its order."""
    ranks = _lane_ranks(items)
    return list(islice(by_priority(items, lambda item: (ranks[item.lane], ())), count))


def sendable(state: State, settings: Settings) -> list[Notification]:
    """The unfinished notifications that wait for no other, the first to send first."""
    queued = state.queued()
    if not queued:
        return []
    heads, held, ranks = (
        outbox.lane_heads(state),
        _blocked_recoveries(state, queued),
        _ranks(state, settings, queued),
    )

    def turn(item: Notification) -> tuple[int, int, int]:
        # After a permanent error, the item with the fewest failures goes first. Otherwise an item that is
        # refused for its content would block all others.
        row = state.channels.get(item.channel, ChannelRow())
        rank = -1 if _is_owed_a_turn(item, row) else ranks[item.id]
        return item.failures if row.trouble or item.is_singled_out else 0, rank, item.order

    first = [item for item in queued if outbox.is_next_in_lane(state, item, heads) and item.id not in held]
    early = {item.id for item in early_group_recoveries(first, settings)}
    return sorted((item for item in first if item.id not in early), key=turn)


def _is_owed_a_turn(item: Notification, row: ChannelRow) -> bool:
    """Every SHARE-th message of a channel is the oldest, if that has waited for all those in between."""
    return (row.hour_sent + 1) % SHARE == 0 and sum(
        wall > item.created_wall for wall in row.recent
    ) >= SHARE - 1


def _lane_ranks(items: Iterable[Notification]) -> dict[str, int]:
    ranks: dict[str, int] = {}
    for item in items:
        rank = _RANKS[item.notice.severity, item.kind]
        ranks[item.lane] = min(rank, ranks.get(item.lane, rank))
    return ranks


def _ranks(state: State, settings: Settings, queued: list[Notification]) -> dict[str, int]:
    """The rank of each message by id.

    A message is as urgent as any later message that waits for it, or that is about one of its dependents.
    """
    ranks, lanes = dict[str, int](), dict[str, int]()
    for item in sorted(queued, key=lambda item: -item.order):
        parts = _parts(state, item) or [item]
        own = _lane_ranks(parts)
        rank = ranks[item.id] = min(*own.values(), *(lanes.get(lane, one) for lane, one in own.items()))
        needed = causes.dependencies_of(settings, *(part.service for part in parts))
        for lane in (*own, *(outbox.lane_of(name, item.channel) for name in needed)):
            lanes[lane] = min(rank, lanes.get(lane, rank))
    return ranks


def _parts(state: State, item: Notification) -> list[Notification]:
    """The members of a digest, or else the item."""
    if item.kind is not NoticeKind.DIGEST:
        return [item]
    return [state.notifications[name] for name in item.members if name in state.notifications]


def _blocked_recoveries(state: State, queued: list[Notification]) -> set[str]:
    """The recoveries that would close a page while another peer may be opening it again."""
    claimed = [
        item
        for item in queued
        if item.stage is Stage.CLAIMED and not item.kind.is_end
        if item.kind.is_alert or item.notice.page
    ]
    busy = {item.channel for item in claimed}
    ends = [item for item in queued if item.kind.is_end and item.channel in busy]
    if not ends:
        return set()
    known = Pages(state)
    keys = {(item.channel, known.key(item) if item.incident else item.notice.page) for item in claimed}
    return {item.id for item in ends if (item.channel, known.key(item)) in keys}


def early_group_recoveries(queued: list[Notification], settings: Settings) -> list[Notification]:
    """The recoveries that would resolve a group in Alertmanager's JSON before another peer's alert of it.

    The two could arrive in the wrong order. Once the alert is claimed, the recovery lists it as firing.
    """
    names = {name for name, channel in settings.channels.items() if channel.traits.lists_whole_group}
    grouped = [item for item in queued if item.notice.group and item.channel in names]
    alerts = (
        item for item in grouped if item.notice.level is not Level.UP and outbox.is_waiting_unsent(item)
    )
    senders: dict[str, set[str]] = {}
    for item in alerts:
        if not item.is_singled_out:  # that may never be accepted
            senders.setdefault(row_of(item), set()).add(item.sender)
    recoveries = (item for item in grouped if item.notice.level is Level.UP)
    return [item for item in recoveries if senders.get(row_of(item), set()) - {item.sender}]
