"""Digests in the ledger: queued notifications are combined into one message, which can be split again.

Both keep the order of every lane.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from watchtower.core import commands as c
from watchtower.core import indexes
from watchtower.core.ledger.outbox import DIGEST_SUBJECT, enqueue, is_waiting_unsent, listed_members
from watchtower.core.ledger.peers import DONE, Applied, refuse
from watchtower.core.meanings import SummaryCause
from watchtower.core.model import NoticeKind, Notification, Stage, State
from watchtower.core.versions import DIGEST_SPLITS_SINCE, PARTIAL_DIGESTS_SINCE, TOGETHER_SINCE

MEMBERS_MAX: Final = 1_000


def coalesce(state: State, command: c.Coalesce) -> Applied:
    """Move waiting notifications into a new or still unsent digest, keeping the order of their lanes."""
    draft, known = command.draft, state.notifications.get(command.draft.id)
    members = [state.notifications[name] for name in command.members if name in state.notifications]
    if state.gate >= PARTIAL_DIGESTS_SINCE:
        # Skip lanes that have begun: a fast channel always claims its next message before this is applied.
        begun = {item.lane for item in members if not is_waiting_unsent(item)}
        members = [item for item in members if item.lane not in begun]
    refusal = _refusal(state, command, known, members)
    if refusal:
        return state, refuse(refusal)
    if known is None:
        state = enqueue(state, 0, DIGEST_SUBJECT, (draft,), command.at_wall)
    rows = indexes.writable(state.notifications)
    digest = rows[draft.id]
    names = dict.fromkeys((*digest.members, *(item.id for item in members)))
    # A digest has waited as long as its oldest member.
    created_wall = min(rows[name].created_wall for name in names if name in rows)
    rows[digest.id] = replace(digest, members=tuple(names), notice=draft.notice, created_wall=created_wall)
    for item in members:
        rows[item.id] = replace(item, stage=Stage.DIGESTED, digest=digest.id)
    return replace(state, notifications=rows), DONE


def _refusal(
    state: State, command: c.Coalesce, known: Notification | None, members: list[Notification]
) -> str:
    draft, before = command.draft, len(known.members) if known else 0
    is_other = known is not None and (known.kind, known.channel) != (NoticeKind.DIGEST, draft.channel)
    if draft.kind is not NoticeKind.DIGEST or draft.members or is_other:
        return "only a digest tells others"
    is_unknown = any(name not in state.notifications for name in command.members)
    is_single = before + len(members) == 1 < len(command.members)
    if not members or is_unknown or is_single or before + len(members) > MEMBERS_MAX:
        return "nothing to tell, something unknown, or too much for one digest"
    if known is not None and (
        not is_waiting_unsent(known) or is_part(known) or _overtakes(state, known, members)
    ):
        return "the digest may have left, is a part, or is not the latest of its channel"
    if any(not _may_join(item, draft.channel) for item in members):
        return "not all of them wait for this channel"
    if not _in_order(state, members):
        return "something older in a lane is unfinished"
    return ""


def _overtakes(state: State, digest: Notification, members: list[Notification]) -> bool:
    """True if the new members of `digest` might pass what a younger digest has of their lanes."""
    digests = (item for item in indexes.of_incidents(state, (0,)) if item.lane == digest.lane)
    younger = [item for item in digests if item.order > digest.order]
    if state.gate < TOGETHER_SINCE:
        return bool(younger)
    joining = {item.lane for item in members}
    return any(joining & lanes(state, item) for item in younger if not item.stage.finished)


def _may_join(item: Notification, channel: str) -> bool:
    is_single = item.kind.is_of_incident and item.channel == channel
    return is_single and is_waiting_unsent(item)


def _in_order(state: State, members: list[Notification]) -> bool:
    """True if everything older in the members' lanes is finished, a member, or in an older digest."""
    youngest: dict[str, int] = {}
    for item in members:
        youngest[item.lane] = max(youngest.get(item.lane, 0), item.order)
    names = {item.id for item in members}
    return not any(
        other.id not in names and other.order < youngest.get(other.lane, 0) for other in state.queued()
    )


def lanes(state: State, digest: Notification) -> set[str]:
    """The lanes of the digest's members."""
    return {member.lane for member in listed_members(state, digest)}


def can_split(state: State, item: Notification) -> bool:
    """True for a digest about several services, which can be split between two attempts."""
    return (
        state.gate >= DIGEST_SPLITS_SINCE and item.kind is NoticeKind.DIGEST and len(lanes(state, item)) > 1
    )


def is_part(digest: Notification) -> bool:
    """True if the digest comes from a split. Nothing may join it, as that could overtake a newer digest."""
    return digest.notice.meaning.summary_cause is SummaryCause.SPLIT


def split(state: State, command: c.Split) -> Applied:
    """Withdraw a digest, and hand each lane of its members to one of the new ones."""
    digest, parts = state.notifications.get(command.id), command.parts
    if digest is None or digest.stage is not Stage.PENDING or not can_split(state, digest):
        return state, refuse("no such digest that can be split")
    members = listed_members(state, digest)
    if sorted(name for part in parts for name in part.members) != sorted(one.id for one in members):
        return state, refuse("its members have changed")
    part_of = {name: part.id for part in parts for name in part.members}
    is_divided = len({(one.lane, part_of[one.id]) for one in members}) > len(lanes(state, digest))
    are_new = len(set(part_of.values()) - state.notifications.keys()) == len(parts)
    kinds = {(part.kind, part.channel, part.notice.meaning.summary_cause) for part in parts}
    if is_divided or not are_new or kinds != {(NoticeKind.DIGEST, digest.channel, SummaryCause.SPLIT)}:
        return state, refuse("the parts must be new digests of its channel, with whole lanes")
    state = enqueue(state, 0, DIGEST_SUBJECT, parts, digest.created_wall)
    rows = indexes.writable(state.notifications)
    rows.update({one.id: replace(one, digest=part_of[one.id]) for one in members})
    # A possible delivery is never forgotten.
    rows.update({part.id: replace(rows[part.id], arrival=digest.arrival) for part in parts})
    stage = Stage.CANCELLED if is_waiting_unsent(digest) else Stage.SUPERSEDED
    rows[digest.id] = replace(digest, stage=stage, members=(), dropped="it is sent in parts")
    return replace(state, notifications=rows), DONE
