"""Finds the alerts that wait in a lane behind a milder message which has failed.

A lane keeps its order, or a channel would end up showing the milder message. So the worse alert cannot pass.
Instead, delivery.py retries the milder message at once, or gives it up.
"""

from __future__ import annotations

from typing import Final

from watchtower.core import indexes
from watchtower.core.ledger import outbox
from watchtower.core.ledger.incidents import Move, move
from watchtower.core.model import NoticeKind, Notification, Stage, State

_NEW: Final = (NoticeKind.FIRING, NoticeKind.WORSENED, NoticeKind.SETTLED)
_NOTES: Final = (NoticeKind.REMINDER, NoticeKind.FLAPPING)


def queued_walls(state: State) -> dict[str, float]:
    """By the id of each failed message that has worse alerts `behind` it, when the latest was queued."""
    failed = (item for item in indexes.failed(state) if not item.stage.finished)
    return {
        item.id: max(alert.created_wall for alert in alerts)
        for item in failed
        if (alerts := behind(state, item))
    }


def behind(state: State, message: Notification) -> list[Notification]:
    """Those `in_same_lanes`, and the new alerts of other subjects that wait in a digest with a later item.

    Example: a digest of warnings about a and b has failed. The next one has a reminder of a and the outage of
    c, and waits for the lane of a.
    """
    parts = _parts_by_lane(state, message)
    later = (item for item in _later(state, parts) if item.stage is Stage.DIGESTED)
    digests = {item.digest: outbox.message_of(state, item) for item in later}
    members = (member for digest in digests.values() for member in outbox.listed_members(state, digest))
    others = (member for member in members if member.lane not in parts and member.kind in _NEW)
    return in_same_lanes(state, message) + [member for member in others if _is_waiting_alert(state, member)]


def in_same_lanes(state: State, message: Notification) -> list[Notification]:
    """The alerts that wait for the message, and are worse than all that it says about their subject."""
    parts = _parts_by_lane(state, message)
    alerts = (item for item in _later(state, parts) if _is_waiting_alert(state, item))
    return [alert for alert in alerts if all(_is_worse(state, alert, part) for part in parts[alert.lane])]


def _parts_by_lane(state: State, message: Notification) -> dict[str, list[Notification]]:
    found: dict[str, list[Notification]] = {}
    for part in outbox.listed_members(state, message) if message.kind is NoticeKind.DIGEST else (message,):
        if part.kind.is_of_incident:
            found.setdefault(part.lane, []).append(part)
    return found


def _later(state: State, parts: dict[str, list[Notification]]) -> list[Notification]:
    """The unfinished notifications that follow these in their lanes."""
    return [
        item
        for item in indexes.of_subjects(state, {some[0].service for some in parts.values()})
        if item.lane in parts and outbox.is_unfinished(state, item)
        if all(part.order < item.order for part in parts[item.lane])
    ]


def _is_waiting_alert(state: State, item: Notification) -> bool:
    is_due = item.kind.is_alert and not (item.is_held or item.is_retracted)
    return is_due and outbox.is_problem_open(state, item)


def _is_worse(state: State, alert: Notification, older: Notification) -> bool:
    if older.kind.is_end or not outbox.is_problem_open(state, older):
        return True
    if alert.notice.severity is not older.notice.severity:
        return alert.notice.severity.rank < older.notice.severity.rank
    if alert.notice.level is not older.notice.level:
        return move(older.notice.level, alert.notice.level) is Move.WORSENED
    return alert.kind in _NEW or (older.kind in _NOTES and alert.kind not in _NOTES)
