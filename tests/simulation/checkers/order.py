"""Order: within a lane (one service on one channel) messages arrive in the order of the events."""

from __future__ import annotations

from collections.abc import Iterator

from simulation.channels import Receipt
from simulation.history import History
from simulation.replay import Item, Replay

from watchtower.core.model import NoticeKind


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every message that arrives after a newer one in its lane."""
    youngest: dict[tuple[str, str], Item] = {}
    for receipt in history.receipts:
        for item in _latest_parts(receipt, replay):
            lane = item.service or item.group, item.channel  # each group has its own summaries
            last = youngest.get(lane)
            if last is not None and item.order < last.order:
                yield (
                    f"{receipt.at:.2f} {receipt.channel} gets {item.kind.value} #{item.incident} of "
                    f"{item.service} after {last.kind.value} #{last.incident}"
                )
            else:
                youngest[lane] = item


def _latest_parts(receipt: Receipt, replay: Replay) -> list[Item]:
    """The notification, or for each service in a digest its latest one."""
    item = replay.items.get(receipt.delivery_id)
    if item is None or item.kind is not NoticeKind.DIGEST:
        return [item] if item else []
    names = (name for name, digest in replay.digest_of.items() if digest == item.id)
    members = sorted((replay.items[name] for name in names), key=lambda one: one.order)
    listed = {service for service, _ in receipt.about}
    sent = (one for one in members if one.service in listed and one.id not in replay.cancelled)
    return list({one.service: one for one in sent}.values())
