"""Which messages on a channel for people wait, so that what fails together is told in one digest.

The invariant: nothing waits for longer than `wait_s` after it was queued, nor ahead of a message of its lane
that does not wait.

    the message                   waits
    an alert, step or reminder    until `wait_s` after the channel's last one of that sort, unless it is more
                                  severe, or that one was about the same subject alone
    a step, reminder or recovery  for `wait_s`, if its alert was in a digest whose other members may follow
    a summary of missed outages   as long as their alerts would have

The waits follow from the ledger alone, so they survive a failover. digests.py combines what waits.
"""

from __future__ import annotations

import math
from typing import Final

from watchtower.core import indexes
from watchtower.core.alerting.delivery import FALLBACK_AFTER_S, TOGETHER_MAX_S
from watchtower.core.alerting.flapping import interval_s
from watchtower.core.ledger import outbox
from watchtower.core.ledger.digests import MEMBERS_MAX, is_part
from watchtower.core.model import ChannelRow, NoticeKind, Notification, Severity, State
from watchtower.core.settings import Settings

SKEW_S: Final = 2.0
"""A time that is further in the future came from a wrong clock, and begins no wait."""


def wait_s(subject: str, settings: Settings) -> float:
    """The longest wait of a message about the subject. Probes find a joint failure within one interval."""
    return min(interval_s(subject, settings), TOGETHER_MAX_S)


def until_walls(state: State, settings: Settings, name: str, now_wall: float) -> dict[str, float]:
    """The end of the wait of each of the channel's queued messages that has one, by id."""
    channel = settings.channels.get(name)
    if channel is None or not channel.traits.is_for_people:
        return {}
    queued = [item for item in state.queued() if item.channel == name]
    waits = _Waits(state, settings, name, queued, now_wall)
    found: dict[str, float] = {}
    of_lanes: dict[str, float] = {}
    for message in reversed(queued):
        parts = _parts(state, message)
        until_wall = math.inf if _can_grow(message) else 0.0
        for part in parts:
            if until_wall > now_wall:
                until_wall = min(until_wall, of_lanes.get(part.lane, math.inf), waits.until_wall(part))
        if message.kind is not NoticeKind.MISSED:  # it is in no lane of its members
            of_lanes |= {part.lane: until_wall for part in parts}
        if until_wall > now_wall:
            found[message.id] = until_wall
    return found


def _parts(state: State, message: Notification) -> list[Notification]:
    """The members of a digest or a summary, or else the message."""
    return list(filter(None, map(state.notifications.get, message.members))) or [message]


def _can_grow(message: Notification) -> bool:
    """True if others can still join the message. One that has failed has waited for other reasons."""
    if message.attempts or not outbox.is_waiting_unsent(message):
        return False
    return len(message.members) < MEMBERS_MAX and not (message.members and is_part(message))


class _Waits:
    """The waits of single notifications on one channel, at one moment."""

    def __init__(
        self, state: State, settings: Settings, channel: str, queued: list[Notification], now_wall: float
    ) -> None:
        self._state, self._settings, self._queued = state, settings, queued
        self._latest_wall = now_wall + SKEW_S
        self._alerted = state.channels.get(channel, ChannelRow()).alerted or {}
        self._has_pages = settings.traits(channel).has_pages
        self._unfinished: set[str] | None = None
        self._is_shared: dict[str, bool] = {}

    def until_wall(self, item: Notification) -> float:
        """When the item's own wait ends; 0.0 if it has none."""
        if not outbox.may_wait_for_others(item) or item.failures or item.created_wall > self._latest_wall:
            return 0.0
        since_wall = item.created_wall
        if not self._follows_digest(item):
            since_wall = min(since_wall, self._previous_wall(item))
        until_wall = since_wall + wait_s(item.service, self._settings) if since_wall else 0.0
        if item.notice.instead_of:  # a fallback has its own deadline to keep
            return min(until_wall, item.notice.at_wall + FALLBACK_AFTER_S[item.notice.severity])
        return until_wall

    def _previous_wall(self, item: Notification) -> float:
        """When the channel last accepted an alert of this sort and severity about something else, or 0.0."""
        as_severe = (severity for severity in Severity if severity.rank <= item.notice.severity.rank)
        latest = (self._alerted.get(outbox.wait_class_of(item.kind, severity)) for severity in as_severe)
        walls = (alerted.at_wall for alerted in latest if alerted and alerted.subject != item.service)
        return max((wall for wall in walls if wall <= self._latest_wall), default=0.0)

    def _follows_digest(self, item: Notification) -> bool:
        """True for a step, reminder or recovery of which other members of a digest may get theirs too."""
        if not (item.kind.is_follow_up or (item.kind.is_end and not self._has_pages)):
            return False
        # The recovery of an incident with a warning is about that, and ends its outage too.
        ends_all = item.kind is NoticeKind.RESOLVED
        # The first step on a channel follows the alerts on others.
        return any(
            self._has_several_left(alert.digest)
            for alert in indexes.of_incidents(self._state, (item.incident,))
            if alert.digest
            and alert.kind.is_alert
            and (ends_all or alert.about == item.about)
            and alert.digest != item.digest
            if alert.channel == item.channel or item.kind is NoticeKind.ESCALATION
        )

    def _has_several_left(self, digest_id: str) -> bool:
        """True if more than one subject of the digest still fails, or has a message queued here."""
        if digest_id not in self._is_shared:
            state, digest = self._state, self._state.notifications.get(digest_id)
            if self._unfinished is None:
                self._unfinished = {item.service for item in outbox.with_members(state, self._queued)}
            left = {
                member.service
                for member in (outbox.members_carried_by(state, digest) if digest else ())
                if member.service in self._unfinished or outbox.is_problem_open(state, member)
            }
            self._is_shared[digest_id] = len(left) > 1
        return self._is_shared[digest_id]
