"""Groups in the ledger: a flush queues the notifications that were held for one, and records its time.

A flush resets the creation time of a notification, so a configured wait never counts as a late delivery.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core.commands import Flush
from watchtower.core.ledger import outbox
from watchtower.core.ledger.transaction import Transaction
from watchtower.core.model import NoticeKind, Notification, Stage, State, zero_if_future


def row_of(item: Notification) -> str:
    """The key in `State.groups` of the item's group on its channel."""
    return _row(item.notice.group or "", item.channel)


def _row(group: str, channel: str) -> str:
    return f"{group} {channel}"


def flushed_wall(state: State, group: str, channel: str, now_wall: float) -> float:
    """The group's latest flush on the channel; 0.0 if there was none or its time is in the future."""
    return zero_if_future((state.groups or {}).get(_row(group, channel), 0.0), now_wall)


def flush(transaction: Transaction, command: Flush) -> str:
    """Queue the members that are still held, in the digest if there are several.

    Return the refusal, or "".
    """
    state, draft, at_wall = transaction.state, command.digest, command.at_wall
    known = filter(None, map(state.notifications.get, dict.fromkeys(command.members)))
    members = [item for item in known if item.is_held and outbox.is_waiting_unsent(item)]
    if len({row_of(item) for item in members}) != 1:
        return "they are not held for one group"
    if draft and (
        draft.id in state.notifications
        or (draft.kind, draft.channel) != (NoticeKind.DIGEST, members[0].channel)
    ):
        return "that is no new digest of their channel"
    order, digest = state.last_order + 1, draft.id if draft and len(members) > 1 else ""
    transaction.state = replace(
        state, last_order=order, groups={**(state.groups or {}), row_of(members[0]): at_wall}
    )
    if draft and digest:
        draft = replace(draft, members=tuple(item.id for item in members))
        outbox.add_drafts(transaction, 0, outbox.DIGEST_SUBJECT, (draft,), at_wall)
    for item in members:
        transaction.put_notification(
            replace(
                item,
                is_held=UNSET,
                flush=order,
                created_wall=at_wall,
                sender=state.lease.holder,
                notice=replace(item.notice, page=command.page or item.notice.page),
                stage=Stage.DIGESTED if digest else Stage.PENDING,
                digest=digest,
            )
        )
    return ""


def without_old(state: State) -> State:
    """Forget the groups whose notifications have all been pruned."""
    if not state.groups:
        return state
    used = {row_of(item) for item in state.notifications.values() if item.notice.group}
    return replace(state, groups={row: wall for row, wall in state.groups.items() if row in used})
