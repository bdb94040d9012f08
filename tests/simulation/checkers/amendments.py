"""A bot's message turns green at the recovery and not before. Its thread shows an acknowledgement once.

Until then the message shows the state. A page is acknowledged if, and only if, its incidents are, and after a
withdrawal another page is open.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from simulation.channels import Amended
from simulation.clocks import WALL_S
from simulation.configuration import CHANNEL_KINDS
from simulation.exemptions import Exemption
from simulation.history import History
from simulation.replay import Replay, is_open

from watchtower.core.model import Incident, MuteReason, Notification, Stage

WITHIN_S: Final = 45.0
"""This allows for backoff and for other queued edits."""
APART_S: Final = 1.2
"""Slack's 50 edits a minute."""
LAG_S: Final = 15.0
"""A sender may act on a ledger that is this old."""
CALM_S: Final = 20.0
"""A state must be shown once it has lasted this long without a fault or another edit to wait for."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every reply and edit that is wrong or missing."""
    yield from _wrong(history, replay)
    yield from _pages(history, replay) if history.shape.acks else ()
    edited = {one.first_id for one in history.amended if one.is_green}
    replied = {
        (number, one.channel) for one in history.amended if one.is_reply for number in _subjects(one, replay)
    }
    acknowledged_at = {
        number: incident.ack.at_wall - WALL_S
        for number, incident in replay.state.incidents.items()
        if incident.ack and not _was_set_aside(incident.number, incident.ack.at_wall - WALL_S, replay)
    }
    for item in sorted(replay.state.notifications.values(), key=lambda item: item.order):
        places = {(number, item.channel) for number, _ in _problems(item, replay)}
        if item.stage is not Stage.DELIVERED or not item.receipt or not places:
            continue
        sent_at = max(one.at for one in replay.settles if one.id == item.id)
        yield from _outdated(history, replay, item, sent_at)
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


def _was_set_aside(number: int, at: float, replay: Replay) -> bool:
    """An outage began before the acknowledgement of a warning had its reply, which would then mislead."""
    versions = replay.during(number, at, at + LAG_S)
    return any(one.warning_ack and one.warning_ack.ack and not one.ack for one in versions)


def _subjects(reply: Amended, replay: Replay) -> set[int]:
    """The reply's incident, and those of the message above it that the same entry has acknowledged."""
    above = (
        {part.incident for part in replay.parts(reply.first_id)} if reply.first_id in replay.items else set()
    )
    together = {number for some in replay.acknowledged.values() if reply.incident in some for number in some}
    return {reply.incident} | (above & together)


def _calm_moments(
    history: History, replay: Replay, problems: set[tuple[int, int]], channel: str, since: float
) -> Iterator[tuple[float, list[Incident]]]:
    """The last moment of each calm period in which these incidents did not change, with the open ones."""
    changes = sorted({since, *(at for one, _ in problems for at, _ in replay.versions[one] if at > since)})
    faults = history.hindrances(channel)
    for begin, end in pairwise([*changes, history.ended_at]):
        needed_s = WITHIN_S if any(at < end and begin - WITHIN_S < until for at, until in faults) else CALM_S
        calm_from = max(begin, history.healed_at) if faults else begin
        incidents = [
            one
            for number, outage in problems
            for one in replay.during(number, begin, begin)
            if is_open(one, outage)
        ]
        if incidents and end - calm_from > needed_s:
            yield end, incidents


def _outdated(history: History, replay: Replay, item: Notification, sent_at: float) -> Iterator[str]:
    for at, incidents in _calm_moments(history, replay, _problems(item, replay), item.channel, sent_at):
        earlier = [one for one in history.amended if one.at < at and not one.page]
        edits = [one for one in earlier if one.first_id == item.id and not one.is_reply]
        text = " ".join(edits[-1].notes).lower() if edits else ""
        wanted = (
            any(one.ack for one in incidents),
            any(one.muted and one.muted.why is MuteReason.SILENCED for one in incidents),
        )
        is_queued = bool(earlier) and at - earlier[-1].at < 3 * APART_S
        if ("acknowledged by" in text, "silenced" in text) == wanted or is_queued:
            continue
        if not _is_given_up(history, item.channel, sent_at):
            yield f"{at:.2f} {item.id} in {item.channel} shows an outdated state: {text!r}"


def _joined(history: History, replay: Replay) -> dict[tuple[str, str], dict[tuple[int, int], float]]:
    """By channel and key, when each incident and outage came to the page."""
    joined: dict[tuple[str, str], dict[tuple[int, int], float]] = {}
    for one in history.deliveries:
        for part in replay.parts(one.id) if one.key and not one.closes and one.id in replay.items else ():
            if part.incident and part.id not in replay.retracted:
                joined.setdefault((one.channel, one.key), {}).setdefault((part.incident, part.outage), one.at)
    return joined


def _pages(history: History, replay: Replay) -> Iterator[str]:
    joined = _joined(history, replay)
    acked_at: dict[tuple[str, str], float] = {}
    for ack in (one for one in history.amended if one.page):
        acked_at.setdefault((ack.channel, ack.page), ack.at)
        for (number, outage), at in joined.get((ack.channel, ack.page), {}).items():
            versions = replay.during(number, ack.at - LAG_S, max(at, ack.at))
            if all(is_open(one, outage) and not one.ack for one in versions):
                yield f"{ack.at:.2f} page {ack.page} is acknowledged, but its incident {number} is not"
    for (channel, key), members in joined.items():
        for at, incidents in _calm_moments(history, replay, set(members), channel, max(members.values())):
            ringing = {
                number
                for page, some in joined.items()
                if acked_at.get(page, at) >= at
                for (number, _), joined_at in some.items()
                if joined_at < at
            }
            is_acked = acked_at.get((channel, key), at) < at
            # The acknowledgement of an outage is not that of the warning behind it.
            if not is_acked and all(
                one.ack and (one.number, one.outage_number) in members for one in incidents
            ):
                yield f"{at:.2f} page {key} still escalates"
            for one in incidents:
                if not (one.ack or one.muted or one.awaits_end or one.number in ringing):
                    yield f"{at:.2f} nobody is paged again for incident {one.number}"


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
    for one in sorted((one for one in history.amended if not one.page), key=lambda one: one.at):
        if one.at - latest.get(one.process, -APART_S) < APART_S:
            yield f"{one.at:.2f} {one.process} amends faster than Slack allows"
        latest[one.process] = one.at
        if one.is_reply:
            continue
        if one.delivery_id != one.first_id:
            yield f"{one.at:.2f} the edit of {one.first_id} has lost its delivery id"
        item = replay.state.notifications.get(one.first_id)
        if item is not None and one.is_green and one.at < _ended_at(item, replay):
            yield f"{one.at:.2f} {one.first_id} turns green before its end"


def _problems(item: Notification, replay: Replay) -> set[tuple[int, int]]:
    # Not from the final state: the ledger prunes a reminder once the next one has been sent.
    members = [replay.items[name] for name in item.members if replay.digest_of.get(name) == item.id]
    return {(one.incident, one.outage) for one in (replay.items[item.id], *members) if one.kind.is_alert}


def _ended_at(item: Notification, replay: Replay) -> float:
    return max((replay.ended_at(*problem) for problem in _problems(item, replay)), default=0.0)
