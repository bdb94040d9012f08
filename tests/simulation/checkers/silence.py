"""By the end, every open incident has been alerted, and every alerted recovery has been sent.

What users receive without a majority counts for the incident that the ledger opens later, and also needs a
recovery.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation.configuration import CHANNEL_KINDS, FALLBACKS, SCHEMAS
from simulation.history import History
from simulation.replay import Item, Replay

from watchtower.core.alerting.missed import READ_LATER
from watchtower.core.model import NoticeKind, Outcome, Stage

NOTICE: Final = "notice"
ENDING_S: Final = 30.0
NOTIFY_S: Final = 5.0
"""The notification of an incident younger than this may still be under way at the end."""
NEWS_S: Final = 10.0
"""Shorter outages need not be reported to a channel that was unreachable."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every incident whose alert or resolution is missing."""
    if history.shape.features:
        return  # muting and shared pages are checked at the receivers
    arrived = {(receipt.channel, receipt.delivery_id) for receipt in history.receipts}
    received = arrived | set(_within_digests(history, replay))
    known = received | set(_known_before(history, replay))
    notified = [item for item in replay.items.values() if (item.channel, item.id) in received]
    dead = {one.id for one in replay.settles if one.outcome is Outcome.DEAD}
    latest = history.ended_at - NOTIFY_S - history.pause_s
    for number, opened in replay.opened.items():
        closed = replay.closed.get(number)
        items = [item for item in replay.items.values() if item.incident == number]
        if closed is None and opened.at < latest:
            yield from _not_notified(number, opened.service, items, known)
        elif closed is not None and closed.at < latest:
            ends = [item for item in items if item.kind is NoticeKind.RESOLVED]
            refused = {item.channel for item in ends if item.id in dead or _is_left_alone(replay, item)}
            # pages.py checks the pagers, and the recoveries that a peer has sent without a majority.
            mine = [item for item in notified if item.incident == number and item.id not in replay.retracted]
            yield from _unended(number, closed.service, mine, refused)
    yield from _unended_notices(history)
    yield from _unmentioned(history, replay, latest)


def _is_left_alone(replay: Replay, item: Item) -> bool:
    """Whether it waits for a channel that refused permanently, which is retried only after minutes."""
    row, channel = replay.state.notifications.get(item.id), replay.state.channels.get(item.channel)
    if row and row.stage is Stage.DIGESTED:
        row = replay.state.notifications.get(row.digest)
    return bool(row and not row.stage.finished and channel and channel.trouble)


def _known_before(history: History, replay: Replay) -> Iterator[tuple[str, str]]:
    """Firings that were settled without being sent, because their channel knew of the outage."""
    known = {
        (receipt.channel, subject)
        for receipt in history.receipts
        for subject, kind in receipt.about
        if receipt.kind == NOTICE and kind == NoticeKind.FIRING
    }
    for item in replay.items.values():
        if item.kind is NoticeKind.FIRING and (item.channel, item.service) in known:
            yield item.channel, item.id


def _unended_notices(history: History) -> Iterator[str]:
    """Services that are up, while the last message on a channel says that one peer sees them down."""
    latest = {
        (receipt.channel, subject): (receipt.kind, kind)
        for receipt in history.receipts
        for subject, kind in receipt.about
    }
    changed = {service: at for at, service, _ in history.truth}
    for (channel, service), last in latest.items():
        is_well = history.final_conditions.get(service) == "well"
        if history.is_forgotten(service, history.ended_at):
            continue
        if is_well and changed[service] < history.ended_at - ENDING_S and last == (NOTICE, NoticeKind.FIRING):
            yield f"{channel} got an unconfirmed alert for {service}, and no recovery"


def _within_digests(history: History, replay: Replay) -> Iterator[tuple[str, str]]:
    """The notifications that arrived in a digest. A digest does not alert incidents that are already over."""
    receipts = {receipt.delivery_id: receipt for receipt in history.receipts}
    for member, digest_id in replay.digest_of.items():
        item, receipt = replay.items.get(member), receipts.get(digest_id)
        if item is None or receipt is None:
            continue
        closed = replay.closed.get(item.incident)
        if item.kind is NoticeKind.RESOLVED or closed is None or closed.at > receipt.at:
            yield receipt.channel, member


def _not_notified(
    number: int, service: str, items: list[Item], received: set[tuple[str, str]]
) -> Iterator[str]:
    wanted = {item.channel for item in items if item.kind is NoticeKind.FIRING and not item.instead_of}
    for channel in sorted(wanted):
        candidates = [item for item in items if channel in (item.channel, item.instead_of)]
        if not any((item.channel, item.id) in received for item in candidates):
            yield f"incident #{number} of {service} is open, and {channel} was not notified"


def _unended(number: int, service: str, notified: list[Item], refused: set[str]) -> Iterator[str]:
    announced = {item.channel for item in notified if item.kind is not NoticeKind.RESOLVED}
    resolved = [item for item in notified if item.kind is NoticeKind.RESOLVED]
    ended = {name for item in resolved for name in (item.channel, item.instead_of)}
    # A channel with a fallback that has refused permanently is tried again after minutes.
    ended |= {name for name in refused if name in FALLBACKS}
    ended |= {name for name, way in CHANNEL_KINDS.items() if way == "merging"}
    for channel in sorted(announced - ended):
        yield f"incident #{number} of {service} has ended: {channel} got the alert, and no recovery"


def _unmentioned(history: History, replay: Replay, latest: float) -> Iterator[str]:
    """Incidents that came and went while a channel was unreachable, and are in no later summary."""
    if history.shape.older or any(spell.what == "clock" for spell in history.spells):
        return
    gone = {let.delivery_id for let in history.lets}
    rows = replay.state.notifications.values()
    # convergence.py checks whether such a summary may still be pending.
    noted = {row.channel for row in rows if row.kind is NoticeKind.MISSED and not row.stage.finished}
    for item in replay.items.values():
        closed, row = replay.closed.get(item.incident), replay.state.notifications.get(item.id)
        if item.kind is not NoticeKind.FIRING or closed is None or row is None or item.id in gone:
            continue
        opened_at, channel = replay.opened[item.incident].at, item.channel
        is_news = opened_at + NEWS_S < closed.at < latest and SCHEMAS[channel] in READ_LATER
        if not is_news or row.stage is not Stage.CANCELLED or row.dropped or not row.failures:
            continue
        received = [one for one in history.receipts if one.channel == channel and one.at > opened_at]
        took_any = any(one.at < closed.at + NOTIFY_S and one.kind != NoticeKind.MISSED for one in received)
        if (
            not took_any
            and channel not in noted
            and not any(one.kind == NoticeKind.MISSED for one in received)
        ):
            yield f"incident #{item.incident} of {item.service} has ended, and {channel} was not notified"
