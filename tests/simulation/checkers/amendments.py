"""A bot's message turns green at the recovery and not before. Its thread shows an acknowledgement once."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Final

from simulation.clocks import WALL_S
from simulation.configuration import CHANNEL_KINDS
from simulation.exemptions import Exemption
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
    acknowledged_at = {
        number: incident.ack.at_wall - WALL_S
        for number, incident in replay.state.incidents.items()
        if incident.ack
    }
    begun: set[tuple[int, str]] = set()
    for item in sorted(replay.state.notifications.values(), key=lambda item: item.order):
        places = {(number, item.channel) for number in _incidents(item, replay)}
        if item.stage is not Stage.DELIVERED or not item.receipt or places <= begun:
            continue
        begun |= places
        sent_at = max(one.at for one in replay.settles if one.id == item.id)
        ended_at = max(_ended_at(item, replay), sent_at)
        if max(ended_at, history.healed_at) + WITHIN_S >= history.ended_at:
            continue
        if item.id not in edited and not _is_given_up(history, item.channel, ended_at):
            yield f"{item.id} in {item.channel} has stayed red"
        for number, channel in sorted(places - replied):
            if number in acknowledged_at and not _may_lack_reply(
                history, channel, max(acknowledged_at[number], sent_at)
            ):
                yield f"the acknowledgement of incident {number} is not in {channel}"


def _is_given_up(history: History, channel: str, due_at: float) -> bool:
    """A permanent rejection is not retried, and a peer with a wrong clock considers an amendment outdated."""
    waiting = due_at, max(due_at, history.healed_at)
    meets = history.exemptions.grant_during
    return meets(Exemption.REJECTED_EDIT, waiting, history.spans("forbids", channel)) or meets(
        Exemption.WRONG_CLOCK, waiting, history.wrong_clocks()
    )


def _may_lack_reply(history: History, channel: str, due_at: float) -> bool:
    faults = history.hindrances(channel) if CHANNEL_KINDS[channel] != "searchable" else []
    is_uncertain = history.exemptions.grant_during(
        Exemption.UNCERTAIN_REPLY, (due_at, due_at + WITHIN_S), faults
    )
    return is_uncertain or _is_given_up(history, channel, due_at)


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
