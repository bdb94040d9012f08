"""A bot's message turns green at the recovery and not before. Its thread shows an acknowledgement once."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Final

from simulation.configuration import CHANNEL_KINDS
from simulation.history import History
from simulation.replay import Replay

from watchtower.core.model import Notification, Stage

WITHIN_S: Final = 45.0
"""This allows for backoff and for other queued edits."""
APART_S: Final = 1.2
"""Slack's 50 edits a minute."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every reply and edit that is wrong or missing."""
    yield from _wrong(history, replay)
    edited = {one.first_id for one in history.amended if one.is_green}
    replied = {(one.incident, one.channel) for one in history.amended if one.is_reply}
    begun: set[tuple[int, str]] = set()
    for item in sorted(replay.state.notifications.values(), key=lambda item: item.order):
        places = {(number, item.channel) for number in _incidents(item, replay)}
        if item.stage is not Stage.DELIVERED or not item.receipt or places <= begun:
            continue
        begun |= places
        sent_at = max(one.at for one in replay.settles if one.id == item.id)
        is_due = max(_ended_at(item, replay), sent_at, history.healed_at) + WITHIN_S < history.ended_at
        # A permanent rejection is not retried, and a peer that starts with a wrong clock considers the edit
        # outdated.
        if not is_due or history.of("forbids", item.channel) or history.clock_set_at:
            continue
        if item.id not in edited:
            yield f"{item.id} in {item.channel} has stayed red"
        can_know = CHANNEL_KINDS[item.channel] == "searchable" or not history.is_hindered(history.ended_at)
        for number, channel in sorted(places - replied):
            if can_know and replay.state.incidents[number].ack:
                yield f"the acknowledgement of incident {number} is not in {channel}"


def _wrong(history: History, replay: Replay) -> Iterator[str]:
    # An unconfirmed alert has a thread of its own, beside the one that the majority may have begun.
    unconfirmed = {one.id for one in history.deliveries if not one.is_confirmed}
    replies = Counter(
        (one.delivery_id, one.first_id if one.first_id in unconfirmed else "")
        for one in history.amended
        if one.is_reply
    )
    yield from (f"reply {key} was posted {count} times" for (key, _), count in replies.items() if count > 1)
    latest: dict[str, float] = {}
    for one in sorted(history.amended, key=lambda one: one.at):
        if one.at - latest.get(one.process, -APART_S) < APART_S:
            yield f"{one.at:.2f} {one.process} amends faster than Slack allows"
        latest[one.process] = one.at
        if one.is_reply:
            continue
        if one.delivery_id != one.first_id:
            yield f"{one.at:.2f} the edit of {one.first_id} has lost its delivery id"
        item = replay.state.notifications.get(one.first_id)
        if item is not None and one.at < _ended_at(item, replay):
            yield f"{one.at:.2f} {one.first_id} turns green before its end"


def _incidents(item: Notification, replay: Replay) -> set[int]:
    # Not from the final state: the ledger prunes a reminder once the next one has been sent.
    members = [replay.items[name] for name in item.members if replay.digest_of.get(name) == item.id]
    return {one.incident for one in (item, *members) if one.kind.is_alert}


def _ended_at(item: Notification, replay: Replay) -> float:
    ends = (replay.closed.get(number) for number in _incidents(item, replay))
    return max((end.at if end else float("inf") for end in ends), default=0.0)
