"""Who sends which amendment, and when (docs/internals/alerting.md).

Every peer keeps the queue in memory, and one peer sends for each channel. Sent amendments are not recorded,
so a peer that takes over reads the thread first. This module reads no clock and does no I/O.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import queue
from watchtower.core.alerting.delivery import channel_state, next_attempt
from watchtower.core.model import (
    ChannelRow,
    Incident,
    Instant,
    Level,
    NoticeKind,
    Notification,
    Opinion,
    Outcome,
    Stage,
    State,
    Step,
    is_paused,
)
from watchtower.core.quorum_loss.flapping import STABLE_S
from watchtower.core.rules import placement
from watchtower.core.settings import CLUSTER_SUBJECT, Settings
from watchtower.core.status import Content, Notified, Outgoing
from watchtower.notify import amendments
from watchtower.notify.amendments import Amendment, First
from watchtower.notify.claims import BUDGET_S
from watchtower.notify.message import Opened
from watchtower.notify.recorder import Ending
from watchtower.notify.render import first_delivered
from watchtower.notify.slack.channel import is_receipt
from watchtower.notify.wording import UNKNOWN_ENDING

EVERY_S: Final = 1.5
"""The interval applies across channels, which may share a token.

Slack allows 50 edits a minute and one post a second.
"""
BACKOFF_S: Final = (2.0, 5.0, 10.0, 30.0)
KEPT_S: Final = 86_400.0
INHERITED_S: Final = 900.0
"""At a start or takeover, an amendment that has been due for longer than this counts as sent."""
QUEUED_MAX: Final = 500
IN_TOUCH_S: Final = 10.0
"""A peer that has seen no renewal of the lease for this long may have an outdated ledger."""


class Job(Struct):
    """A queued amendment. `may_exist` means that another peer or an earlier attempt may have sent it.

    `is_local` means that it amends a message sent without a majority, which only this process can find.
    """

    amendment: Amendment
    since_boot: float
    may_exist: bool = False
    is_local: bool = False
    failures: int = 0
    not_before_boot: float = 0.0


class _Unconfirmed(Struct):
    """An alert that this process posted without a majority. `back_boot` is the next lease renewal."""

    outgoing: Outgoing
    channel: str
    opened: Opened
    failing: set[str]
    back_boot: float = math.inf


class AmendmentQueue:
    """The amendments that this process has seen to be due, and has not sent."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._state: State | None = None
        self._renewed_boot = -math.inf
        self._firsts: list[First] = []
        self._attempted: dict[str, Notification] = {}
        """The messages that were ever claimed. In a storm they are a small part of the outbox."""
        self._unconfirmed: list[_Unconfirmed] = []
        self._seen: set[str] = set()
        self._jobs: dict[str, Job] = {}
        self._mine: frozenset[str] = frozenset()
        self._free_boot = 0.0

    def observe(
        self, state: State, session: int, settings: Settings, now: Instant, notified: Notified | None
    ) -> None:
        """Queue the amendments that are new in `state`.

        `notified` holds the open alerts that were sent without a majority.
        """
        before = self._state
        slack = [name for name, channel in settings.channels.items() if channel.schema == "slack"]
        if not (session and slack):  # without a session, the log may still be replaying
            self._mine = frozenset()
            return
        if state is before:
            return
        self._state = state
        if before is None or before.lease != state.lease:
            self._end_confirmed(state, settings, now, notified)
            self._renewed_boot = now.boot
        was_mine = self._mine if before and before.lease.epoch == state.lease.epoch else frozenset()
        if not (
            before and before.notifications is state.notifications and before.incidents is state.incidents
        ):
            self._derive(state, now, is_start=before is None)
        sent = replace(state, notifications=self._attempted)
        self._mine = frozenset(name for name in slack if sender(sent, name) == (self._me, session))
        kept = self._mine & was_mine
        for key, job in tuple(self._jobs.items()):
            is_own = job.is_local or job.amendment.channel in kept
            if now.boot - job.since_boot > (KEPT_S if is_own or job.failures else INHERITED_S):
                del self._jobs[key]
            elif not is_own:
                _mark_possibly_sent(job, now)

    def _derive(self, state: State, now: Instant, *, is_start: bool) -> None:
        self._attempted = {one.id: one for one in state.notifications.values() if one.attempt}
        self._firsts = amendments.firsts(state, self._firsts, now.wall)
        shared = {amendment.id: amendment for amendment in amendments.due(state, self._firsts)}
        due = {amendment.id: amendment for amendment in self._local_replies(state)} | shared
        for key, amendment in due.items():
            if key not in self._seen:
                age_s = max(0.0, now.wall - amendment.at_wall) if is_start else 0.0
                self._add(Job(amendment, now.boot - age_s, is_local=key not in shared))
        self._seen = set(due)
        # An acknowledgement that was withdrawn meanwhile would mislead.
        self._jobs = {key: job for key, job in self._jobs.items() if key in due or not job.amendment.is_reply}

    def _add(self, job: Job) -> None:
        self._jobs[job.amendment.id] = job
        if len(self._jobs) > QUEUED_MAX:
            del self._jobs[next(iter(self._jobs))]

    def take(self, settings: Settings, now: Instant, blocked: Collection[str]) -> Job | None:
        """The job to send now. Replies and newer jobs go first, and the next job waits for `ended`."""
        if now.boot < self._free_boot:
            return None
        ready = [
            job for job in self._jobs.values() if job.not_before_boot <= now.boot and self.is_mine(job, now)
        ]
        if not ready:
            return None
        free = (settings.alert_channels.keys() - blocked) & {job.amendment.channel for job in ready}
        # Without a majority nothing leaves the outbox, so there is no need to wait for it.
        if self._state is not None and self._is_in_touch(now):
            busy = _busy_channels(self._state, settings, now.wall)
            while free and (name := next(busy, "")):  # the later ones need a search of the outbox
                free.discard(name)
        job = min(
            (job for job in ready if job.amendment.channel in free),
            key=lambda job: (job.failures, not job.amendment.is_reply, -job.since_boot),
            default=None,
        )
        if job is not None:
            self._free_boot = math.inf
        return job

    def is_mine(self, job: Job, now: Instant) -> bool:
        """True if this process is the one to send `job`. It may be called from any thread."""
        return job.is_local or (job.amendment.channel in self._mine and self._is_in_touch(now))

    def _is_in_touch(self, now: Instant) -> bool:
        return now.boot - self._renewed_boot < IN_TOUCH_S

    def ended(self, job: Job, ending: Ending, now: Instant) -> None:
        """Record the end of an attempt."""
        self._free_boot = now.boot + max(EVERY_S, ending.retry_after_s)
        if ending.outcome is Outcome.ACCEPTED or ending.is_permanent:
            self._jobs.pop(job.amendment.id, None)
            return
        backoff_s = BACKOFF_S[min(job.failures, len(BACKOFF_S) - 1)]
        job.failures, job.not_before_boot = job.failures + 1, max(job.not_before_boot, now.boot + backoff_s)
        if ending.outcome is Outcome.AMBIGUOUS:
            _mark_possibly_sent(job, now)

    # Messages without a majority

    def first_message(self, channel: str, outgoing: Outgoing) -> Opened | None:
        """The bot's alert to which an escalation or recovery replies, if both are about only one subject."""
        is_later = outgoing.is_escalation or outgoing.content is Content.RESOLVED
        if not (is_later and len(outgoing.subjects) == len(outgoing.incidents) == 1):
            return None
        number = outgoing.incidents[0].number
        if number and (confirmed := first_delivered(number, channel, outgoing.state)):
            return confirmed
        own = (one for one in self._unconfirmed if one.channel == channel)
        return next((one.opened for one in own if one.outgoing.subjects == outgoing.subjects), None)

    def notified(self, channel: str, outgoing: Outgoing, receipt: str, now: Instant) -> None:
        """Note that `channel` has accepted a message outside the ledger."""
        if outgoing.content is Content.RESOLVED:
            for alert in tuple(self._unconfirmed):
                self._end(
                    alert, {*outgoing.subjects} - {*outgoing.goes_on}, now, is_confirmed=outgoing.is_confirmed
                )
        elif outgoing.recorded and is_receipt(receipt) and not self.first_message(channel, outgoing):
            opened = Opened(delivery_id=outgoing.id, receipt=receipt)
            kept = replace(outgoing, state=State(), rest=())  # both are large, and outdated by the edit
            self._unconfirmed.append(_Unconfirmed(kept, channel, opened, set(outgoing.subjects)))
            del self._unconfirmed[:-QUEUED_MAX]

    def _end_confirmed(
        self, state: State, settings: Settings, now: Instant, notified: Notified | None
    ) -> None:
        """Resolve the alerts that the ledger shows as up, once it has had time to learn this peer's votes."""
        was_lost = now.boot - self._renewed_boot > IN_TOUCH_S
        for alert in tuple(self._unconfirmed):
            alert.back_boot = now.boot if was_lost else min(alert.back_boot, now.boot)
            wait_s = STABLE_S if alert.outgoing.is_unstable else IN_TOUCH_S
            if notified is None or now.boot - alert.back_boot < wait_s:
                continue
            up = {
                name
                for name in alert.failing
                if (name, alert.channel) not in notified and not state.service(name).open
                if self._is_seen_up(state, settings, name)
            }
            self._end(alert, up | {CLUSTER_SUBJECT}, now, is_confirmed=True)

    def _is_seen_up(self, state: State, settings: Settings, name: str) -> bool:
        """True if this peer votes up, or else all voters with an opinion do, if it is not one of them."""
        service = settings.services.get(name)
        if service is None or not service.is_placed or self._me in service.voters:
            votes = {self._me: state.row(self._me).vote(name)}
        else:
            votes = {peer: placement.vote(state, peer, service) for peer in placement.voters(state, service)}
        opinions = {
            vote.opinion
            for peer, vote in votes.items()
            if name in state.row(peer).votes
            or state.row(peer).config_hash == settings.reported_hash(state.gate)
        }
        return opinions - {Opinion.UNKNOWN} == {Opinion.UP}

    def _end(self, alert: _Unconfirmed, subjects: set[str], now: Instant, *, is_confirmed: bool) -> None:
        if ended := alert.failing & subjects:
            incidents = (
                _closed(one, now) if one.service in ended else one for one in alert.outgoing.incidents
            )
            alert.outgoing = replace(alert.outgoing, incidents=tuple(incidents))
        alert.failing -= subjects
        if alert.failing:
            return
        self._unconfirmed.remove(alert)
        end = replace(alert.outgoing, content=Content.RESOLVED, is_confirmed=is_confirmed)
        edit = Amendment(
            id=alert.opened.receipt, channel=alert.channel, opened=alert.opened, at_wall=now.wall, content=end
        )
        self._add(Job(edit, now.boot, is_local=True))

    def _local_replies(self, state: State) -> Iterator[Amendment]:
        """Replies to unconfirmed alerts. The ledger does not repeat these, so they start the thread."""
        for alert in reversed(self._unconfirmed):
            for name in sorted(alert.failing):
                if (incident := state.open_incident(name)) and incident.ack:
                    yield amendments.reply(incident, incident.ack, alert.channel, alert.opened)


def _closed(incident: Incident, now: Instant) -> Incident:
    end = Step(at_wall=now.wall, level=Level.UP, reason=UNKNOWN_ENDING if incident.alert else "")
    return replace(incident, closed_wall=now.wall, timeline=(end,))


def _mark_possibly_sent(job: Job, now: Instant) -> None:
    """Mark the job, and delay it if it is a reply: one still in flight would not be found in the thread."""
    job.may_exist = True
    if job.amendment.is_reply:
        job.not_before_boot = max(job.not_before_boot, now.boot + BUDGET_S)


def sender(state: State, channel: str) -> tuple[str, int]:
    """The peer and session of the alerter, or of the peer that delivered the latest message instead."""
    lease = state.lease
    delivered = (
        item
        for item in state.notifications.values()
        if item.attempt
        and item.channel == channel
        and item.stage is Stage.DELIVERED
        and item.kind is not NoticeKind.TEST
    )
    latest = max(delivered, key=lambda item: item.order, default=None)
    if latest is not None and state.row(latest.owner).session == latest.session:
        has_tried = any(attempt.peer == lease.holder for attempt in latest.attempts)
        if latest.owner != lease.holder and (has_tried or channel in state.row(lease.holder).paths):
            return latest.owner, latest.session
    return ("", 0) if lease.released else (lease.holder, lease.session)


def _busy_channels(state: State, settings: Settings, now_wall: float) -> Iterator[str]:
    """The channels that have asked to wait, have just been sent a notification, or are about to get one."""
    for name, row in state.channels.items():
        if is_paused(row, now_wall) or any(0 <= now_wall - wall < EVERY_S for wall in row.recent):
            yield name
    for item in queue.sendable(state, settings):
        name, row = item.channel, state.channels.get(item.channel, ChannelRow())
        channel = channel_state(
            settings.channels.get(name), name, row, turns=(item.sender,), closed={}, now_wall=now_wall
        )
        if item.stage is Stage.CLAIMED or next_attempt(item, channel, now_wall).at_wall < now_wall + EVERY_S:
            yield name
