"""What must wake somebody does: an incident that gets more severe, an escalation step, and a second team.

Such an alert must not join a page on which its incident was before, or which another channel has opened. The
pagers are teams of one account, in which a key is unique.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulation.history import History
from simulation.receivers import Delivery, Pager
from simulation.replay import Item, Replay

from watchtower.core.model import NoticeKind


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every such alert of the ledger that has notified nobody."""
    account, on_page = Pager(), dict[tuple[Delivery, int], list[Item]]()
    for delivery in (one for one in history.deliveries if one.key):
        opener = account.joined_by(delivery) or delivery
        account.take(delivery)
        if delivery.closes or delivery.id not in replay.items:
            continue
        parts = replay.parts(delivery.id)
        is_news = any(_is_news(part, on_page.get((opener, part.incident), [])) for part in parts)
        if is_news or opener.channel != delivery.channel:
            yield (
                f"{delivery.at:.2f} {delivery.subject!r} wakes nobody on {delivery.channel}: it joins "
                f"{opener.subject!r} of {opener.channel}"
            )
        for part in parts:
            on_page.setdefault((opener, part.incident), []).append(part)


def _is_news(alert: Item, earlier: list[Item]) -> bool:
    as_severe = [one for one in earlier if one.severity.rank <= alert.severity.rank]
    if alert.kind is NoticeKind.ESCALATION:
        as_severe = [one for one in as_severe if one.kind is alert.kind and one.step >= alert.step]
    return bool(earlier) and not as_severe
