"""Which of the queued notifications may be sent next, and in which order.

A lane keeps the order for one service. Across services, alerts go before recoveries and summaries.
"""

from __future__ import annotations

from watchtower.core.ledger import outbox, pages
from watchtower.core.model import ChannelRow, NoticeKind, Notification, Stage, State

_GOOD_NEWS = (NoticeKind.RESOLVED, NoticeKind.MISSED)


def sendable(state: State) -> list[Notification]:
    """The unfinished notifications that wait for no other, the first to send first."""
    queued = [item for item in state.notifications.values() if not item.stage.finished]
    if not queued:
        return []
    heads = outbox.lane_heads(state)
    urgent = {part.lane for item in queued for part in _parts(state, item) if part.kind not in _GOOD_NEWS}

    def turn(item: Notification) -> tuple[int, bool, int]:
        # After a permanent error the least refused goes first: one refused for its content would block all.
        is_troubled = bool(state.channels.get(item.channel, ChannelRow()).trouble)
        can_wait = all(part.lane not in urgent for part in _parts(state, item))
        return item.failures if is_troubled else 0, can_wait, item.order

    reopening = _reopening(state, queued)
    free = (item for item in queued if outbox.is_next(state, item, heads))
    return sorted((item for item in free if not _is_held(state, item, reopening)), key=turn)


def _parts(state: State, item: Notification) -> list[Notification]:
    """The members of a digest, or else the item."""
    if item.kind is not NoticeKind.DIGEST:
        return [item]
    return [state.notifications[name] for name in item.members if name in state.notifications]


def _reopening(state: State, queued: list[Notification]) -> list[Notification]:
    """The alerts that are being sent on a channel where a recovery waits."""
    closing = {item.channel for item in queued if item.kind is NoticeKind.RESOLVED}
    claimed = (item for item in queued if item.stage is Stage.CLAIMED and item.channel in closing)
    return [item for item in claimed if item.kind.is_alert or item.notice.page]


def _is_held(state: State, item: Notification, reopening: list[Notification]) -> bool:
    """True for a recovery that closes a shared page, while another peer may be opening that again."""
    others = [one for one in reopening if one.channel == item.channel and one.owner != item.sender]
    if item.kind is not NoticeKind.RESOLVED or not others:
        return False
    known = pages.Pages(state)
    return known.key(item) in {one.notice.page or known.key(one) for one in others}
