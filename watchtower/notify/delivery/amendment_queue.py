"""Who sends which amendment, and when (docs/internals/alerting.md).

Every peer keeps the queue in memory, and one peer sends for each channel. Sent amendments are not recorded,
so a peer that takes over reads the thread first, and acknowledges pages again. A message or a page has at
most one job, which is for its present state. This module reads no clock and does no I/O.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from functools import cache, partial
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core import changes
from watchtower.core.alerting import digest_waits, queue
from watchtower.core.alerting.delivery import channel_state, next_attempt
from watchtower.core.ledger.pagers import is_shared
from watchtower.core.meanings import PLAIN, CloseCause, Meaning
from watchtower.core.model import (
    ChannelRow,
    Incident,
    Instant,
    Level,
    NoticeKind,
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
from watchtower.core.status import Content, Notified, Outgoing, UnconfirmedAlert
from watchtower.notify.delivery import acknowledged_pages, amendments
from watchtower.notify.delivery.acknowledged_pages import LedgerPages
from watchtower.notify.delivery.amendments import Amendment, First
from watchtower.notify.delivery.claims import BUDGET_S
from watchtower.notify.delivery.recorder import Ending
from watchtower.notify.message import Opened
from watchtower.notify.messages import handling
from watchtower.notify.messages.facts import first_delivered
from watchtower.notify.providers.slack.channel import is_receipt

EVERY_S: Final = 1.5
"""The interval applies across Slack channels, which may share a token.

Slack allows 50 edits a minute and one post a second.
"""
PAGES_BURST: Final = 10
PAGES_EVERY_S: Final = 2.0
"""An on-call channel gets a burst of acknowledgements at once, and then one at this interval.

They share a key's rate limit with the alerts: 120 events a minute at PagerDuty, and 50 at ilert.
"""
JOINING_S: Final = 2.0
"""A shared page is acknowledged this much later, because an alert may be about to join it.

That alert would wake nobody. The alerter chooses no page that it knows to be acknowledged.
"""
BACKOFF_S: Final = (2.0, 5.0, 10.0, 30.0)
KEPT_S: Final = 86_400.0
INHERITED_S: Final = 900.0
"""At a start or takeover, a reply or last edit that has been due for longer than this counts as sent."""
QUEUED_MAX: Final = 500
"""The limit for replies and last edits. The other jobs are limited by the open incidents."""
LATE_S: Final = 90.0
RECHECK_S: Final = 30.0
"""An unanswered edit may take effect for LATE_S. Until then, its message is checked at this interval."""
LARGE: Final = 2_000
LARGE_EVERY_S: Final = 1.0
"""A ledger with more than LARGE incidents is read only this often, so that a storm leaves time for alerts."""
DERIVED_MAX: Final = 2_000
"""One reading derives the edits for about this many alerts, and the pages of this many incidents."""
_SLACK: Final = ""
"""The lane of all Slack channels. Each on-call channel has its own."""
IN_TOUCH_S: Final = 10.0
"""A peer that has seen no renewal of the lease for this long may have an outdated ledger."""


class Job(Struct):
    """A queued amendment. `may_exist` means that another peer or an earlier attempt may have sent it.

    `is_local` means that it amends a message sent without a majority, which only this process can find.
    Until `late_boot`, an earlier edit may still arrive. `is_sent`: the job only remains to check for that.
    `trouble` is why the latest attempt has failed.
    """

    amendment: Amendment
    since_boot: float
    may_exist: bool = False
    is_local: bool = False
    failures: int = 0
    not_before_boot: float = 0.0
    late_boot: float = 0.0
    is_sent: bool = False
    trouble: str = ""

    @property
    def lane(self) -> str:
        """The jobs of a lane are sent one at a time."""
        return self.amendment.channel if self.amendment.page else _SLACK

    @property
    def rank(self) -> tuple[float, ...]:
        """The lowest goes first: what somebody waits for, then replies, and of each the newest."""
        amendment = self.amendment
        return self.is_sent, self.failures, not amendment.is_awaited, not amendment.is_reply, -self.since_boot


class _Unconfirmed(Struct):
    """An alert that this process posted without a majority. `back_boot` is the next lease renewal."""

    outgoing: Outgoing
    channel: str
    opened: Opened
    failing: set[str]
    back_boot: float = math.inf
    is_edited: bool = False


class AmendmentQueue:
    """The amendments that this process has seen to be due, and has not sent."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._state: State | None = None
        self._renewed_boot = -math.inf
        self._observe_boot = -math.inf
        self._firsts: dict[str, First] = {}
        self._news: dict[str, dict[int, Incident]] = {}
        """By the id of an outdated first message, the incidents that have changed. The oldest is first."""
        self._pages = LedgerPages(())
        self._unconfirmed: list[_Unconfirmed] = []
        self._settings: Settings | None = None
        self._alerts: tuple[UnconfirmedAlert, ...] = ()
        self._due: dict[str, dict[str, Amendment]] = {}
        """The amendments that were last seen to be due, by their source and id."""
        self._jobs: dict[str, Job] = {}
        self._mine: frozenset[str] = frozenset()
        self._kept: frozenset[str] = frozenset()
        """The channels of `_mine` whose next jobs no other peer can have sent."""
        self._is_starting = True
        self._sending: set[str] = set()
        self._free_boot: defaultdict[str, float] = defaultdict(lambda: -math.inf)
        """When each lane may send again. The further that is in the past, the longer its burst may be."""

    def observe(
        self, state: State, session: int, settings: Settings, now: Instant, notified: Notified | None
    ) -> None:
        """Queue the amendments that are new in `state`.

        `notified` holds the open alerts that were sent without a majority.
        """
        before, channels = self._state, amended_channels(settings)
        if not (session and channels):  # without a session, the log may still be replaying
            self._mine = self._kept = frozenset()
            return
        is_known = state is before and settings is self._settings and not self._is_behind
        if is_known or now.boot < self._observe_boot:
            return
        self._observe_boot = now.boot + (LARGE_EVERY_S if len(state.incidents) > LARGE else 0.0)
        self._state = state
        if before is None or before.lease != state.lease:
            self._end_confirmed(state, settings, now, notified)
            self._renewed_boot = now.boot
        was_mine = self._kept if before and before.lease.epoch == state.lease.epoch else frozenset()
        self._derive(before, state, settings, now)
        self._mine = frozenset(name for name in channels if sender(state, name) == (self._me, session))
        self._review(self._mine & was_mine, now)
        # What this process has yet to derive, an earlier sender may have sent.
        self._kept = self._mine & was_mine if self._is_behind else self._mine
        self._is_starting &= self._is_behind

    @property
    def _is_behind(self) -> bool:
        return bool(self._news) or self._pages.is_behind

    def _review(self, kept: frozenset[str], now: Instant) -> None:
        """Drop old jobs, and mark those that another peer may send. No other sends for `kept` channels."""
        past = []
        for key, job in tuple(self._jobs.items()):
            is_own = job.is_local or job.amendment.channel in kept
            if not is_own:
                _mark_possibly_sent(job, now, job.since_boot)
            if job.amendment.version is not None:
                continue
            if now.boot - job.since_boot > (KEPT_S if is_own or job.failures else INHERITED_S):
                del self._jobs[key]
            else:
                past.append(key)
        for key in past[:-QUEUED_MAX]:
            del self._jobs[key]

    def _derive(self, before: State | None, state: State, settings: Settings, now: Instant) -> None:
        """Derive again what depends on the rows that have changed."""
        old = before or State()
        has_other_zone = (
            self._settings is None or settings.alerting.timezone != self._settings.alerting.timezone
        )
        self._settings = settings
        numbers = set(changes.changed(old.incidents, state.incidents))
        pagers = set(filter(settings.acknowledges, settings.channels))
        due = {
            "unconfirmed pages": [*acknowledged_pages.of_unconfirmed(state, pagers, self._alerts)],
            "local": [*self._of_unconfirmed(state, settings, now)],
        }
        if pagers != self._pages.channels:
            self._pages = LedgerPages(pagers)
        self._pages.follow(state, DERIVED_MAX)
        due["pages"] = self._pages.amendments()
        was_edited = self._edited()
        if has_other_zone or numbers or old.notifications is not state.notifications:
            self._note_news(numbers | state.incidents.keys() if has_other_zone else numbers, state)
        self._update_firsts(state, settings, now)
        if (edited := self._edited()) != was_edited:
            due["messages"] = [*map(amendments.edit, edited), *amendments.replies(edited)]
        # If the ledger has a thread too, the reply goes there.
        shared = {one.id for one in due["messages"]} if "messages" in due else self._due.get("messages", {})
        due["local"] = [one for one in due["local"] if one.id not in shared]
        self._queue(due, now)

    def _note_news(self, numbers: set[int], state: State) -> None:
        """Find the first messages that are new, or are about the incidents that have changed."""
        known = self._firsts
        self._firsts = {one.message.id: one for one in amendments.firsts(state, known.values())}
        # A new message takes over the warning that an earlier one shows.
        new = (first for key, first in self._firsts.items() if key not in known)
        of_warnings = numbers | {part.incident for first in new for part in first.parts}
        for key, first in self._firsts.items():
            if key in known:
                changed = (first.open_incidents & numbers) | (first.warned.keys() & of_warnings)
            else:
                changed = first.open_incidents.union(first.warned)
            if changed:
                stored = filter(None, map(state.incidents.get, sorted(changed)))
                self._news.setdefault(key, {}).update({one.number: one for one in stored})

    def _update_firsts(self, state: State, settings: Settings, now: Instant) -> None:
        """Update the first messages that have been outdated for longest."""
        room = DERIVED_MAX
        for key in tuple(self._news):
            if room <= 0:
                break
            self._firsts[key] = amendments.updated(
                self._firsts[key], self._news.pop(key), state, settings, now.wall
            )
            room -= len(self._firsts[key].parts)

    def _edited(self) -> list[First]:
        return [one for one in self._firsts.values() if one.is_edited]

    def _queue(self, due: dict[str, list[Amendment]], now: Instant) -> None:
        """Make the jobs agree with what is `due` from these sources."""
        seen = {key: one for source in due for key, one in self._due.get(source, {}).items()}
        for source, some in due.items():
            self._due[source] = {one.id: one for one in some}
            for one in some:
                known = seen.pop(one.id, None)
                if known is None or known.version != one.version:
                    age_s = max(0.0, now.wall - one.at_wall) if self._is_starting else 0.0
                    job = Job(one, now.boot - age_s, is_local=source == "local")
                    job.not_before_boot = now.boot + JOINING_S if is_shared(one.page) else 0.0
                    self._add(job)
                elif one.id in self._jobs and known.opened == one.opened:
                    # A reply that moves to the ledger's thread is then the job of that thread's sender.
                    self._jobs[one.id].amendment = one
                    self._jobs[one.id].is_local = source == "local"
        # An acknowledgement that has ended meanwhile would mislead. An edit outlasts its row in the ledger.
        for key, one in seen.items():
            if not one.is_edit:
                self._jobs.pop(key, None)

    def _add(self, job: Job) -> None:
        if replaced := self._jobs.pop(job.amendment.id, None):
            job.late_boot = replaced.late_boot
        self._jobs[job.amendment.id] = job

    def take(self, settings: Settings, now: Instant, blocked: Collection[str]) -> Job | None:
        """A job to send now. The next one of its lane waits for `end_attempt`.

        An amendment must not delay a notification. So it gives way to them, unless somebody waits for it.
        """
        usable = settings.alert_channels.keys() - blocked
        ready = [job for job in reversed(self._jobs.values()) if self._is_ready(job, usable, now)]
        if ready and self._news:  # a reply may belong below a message that is still outdated
            outdated = set[int]().union(*self._news.values())
            ready = [job for job in ready if not job.amendment.is_reply_about(outdated)]
        # Without a majority nothing leaves the outbox, so there is no need to wait for it.
        if ready and self._state is not None and self._is_in_touch(now):
            ready = _after_giving_way(ready, self._state, settings, now.wall)
        if not ready:
            return None
        first = min(ready, key=lambda job: job.rank)
        self._sending.add(first.lane)
        return first

    def _is_ready(self, job: Job, usable: Collection[str], now: Instant) -> bool:
        """True if this process is to send the job, and neither its backoff nor its lane holds it back."""
        if job.amendment.channel not in usable or job.lane in self._sending or not self.is_mine(job, now):
            return False
        return max(job.not_before_boot, self._free_boot[job.lane]) <= now.boot

    def is_mine(self, job: Job, now: Instant) -> bool:
        """True if `job` is still due, and this process is to send it. It may be called from any thread."""
        if self._pages.may_be_outdated(job.amendment):
            return False  # its page may have an incident that nobody has acknowledged
        is_sender = job.is_local or (job.amendment.channel in self._mine and self._is_in_touch(now))
        # An outdated edit is let through, or a message that keeps changing would never be edited.
        return is_sender and (job.amendment.is_edit or self._jobs.get(job.amendment.id) is job)

    def _is_in_touch(self, now: Instant) -> bool:
        return now.boot - self._renewed_boot < IN_TOUCH_S

    def end_attempt(self, job: Job, ending: Ending, now: Instant) -> None:
        """Record the end of an attempt."""
        amendment = job.amendment
        self._release_lane(job, ending, now)
        current = self._jobs.get(amendment.id)
        if current is not None and ending.outcome is Outcome.AMBIGUOUS:
            _mark_possibly_sent(current, now, now.boot)
        if current is not job:  # a newer state has replaced it, or it is no longer due
            return
        is_accepted = ending.outcome is Outcome.ACCEPTED
        if is_accepted and now.boot < job.late_boot:
            job.is_sent = True
            job.may_exist = True
            job.not_before_boot = now.boot + RECHECK_S
        elif is_accepted or (ending.is_permanent and not amendment.page):
            del self._jobs[amendment.id]
        else:
            _back_off(job, ending, now)

    def _release_lane(self, job: Job, ending: Ending, now: Instant) -> None:
        """Let the lane send again after its interval. Accepted pages may use the turns that it has saved."""
        is_page = bool(job.amendment.page)
        every_s = PAGES_EVERY_S if is_page else EVERY_S
        may_burst = is_page and ending.outcome is Outcome.ACCEPTED
        saved_s = (PAGES_BURST - 1) * every_s if may_burst else 0.0
        turn_boot = max(self._free_boot[job.lane], now.boot - saved_s)
        self._free_boot[job.lane] = turn_boot + max(every_s, ending.retry_after_s)
        self._sending.discard(job.lane)

    def unacknowledged(self) -> dict[str, str]:
        """By channel, why this process has failed to acknowledge a page that is still escalating."""
        failed = (job for job in self._jobs.values() if job.trouble and job.amendment.page)
        return {job.amendment.channel: job.trouble for job in failed if job.amendment.channel in self._mine}

    # Messages without a majority

    def on_unconfirmed(self, alerts: tuple[UnconfirmedAlert, ...]) -> None:
        """Set the alerts that any peer has sent without a majority. They count from the next state on."""
        self._alerts = alerts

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
            if name in state.row(peer).votes or state.row(peer).config_hash == settings.config_hash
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
        self._add(Job(_edit(alert, end, now), now.boot, is_local=True))

    def _of_unconfirmed(self, state: State, settings: Settings, now: Instant) -> Iterable[Amendment]:
        """Amendments of unconfirmed alerts. They have the replies until the ledger has a thread there too."""
        due: dict[str, Amendment] = {}
        for alert in reversed(self._unconfirmed):
            incidents = [*filter(None, map(state.open_incident, sorted(alert.failing)))]
            if not incidents:
                continue
            joint = amendments.joint_walls(incidents)
            due |= {
                one.id: one for one in amendments.replies_below(alert.opened, alert.channel, incidents, joint)
            }
            total = len(alert.outgoing.subjects)
            shown = handling.of(incidents, total, total - len(alert.failing), settings.alerting.timezone)
            alert.is_edited |= shown.is_by_hand
            if alert.is_edited and alert.outgoing.content is Content.DOWN:
                due[alert.opened.receipt] = replace(_edit(alert, alert.outgoing, now), version=shown)
        return due.values()


def _edit(alert: _Unconfirmed, content: Outgoing, now: Instant) -> Amendment:
    return Amendment(
        id=alert.opened.receipt, channel=alert.channel, opened=alert.opened, at_wall=now.wall, content=content
    )


def amended_channels(settings: Settings) -> list[str]:
    """The channels that may get amendments."""
    channels = settings.channels.items()
    return [name for name, channel in channels if channel.traits.can_be_edited or channel.acknowledge]


def _closed(incident: Incident, now: Instant) -> Incident:
    end = Step(at_wall=now.wall, level=Level.UP, reason="", stored_meaning=PLAIN)
    if incident.alert:
        end = replace(
            end, reason="it no longer fires", stored_meaning=Meaning(close_cause=CloseCause.UNKNOWN)
        )
    return replace(incident, closed_wall=now.wall, timeline=(end,))


def _mark_possibly_sent(job: Job, now: Instant, sent_boot: float) -> None:
    """Mark the job, and delay it if it is a reply: one still in flight would not be found in the thread."""
    job.may_exist = True
    if job.amendment.is_reply:
        job.not_before_boot = max(job.not_before_boot, now.boot + BUDGET_S)
    elif job.amendment.is_edit:
        job.late_boot = max(job.late_boot, sent_boot + LATE_S)


def _back_off(job: Job, ending: Ending, now: Instant) -> None:
    longest = len(BACKOFF_S) - 1
    step = longest if ending.is_permanent else min(job.failures, longest)
    job.not_before_boot = max(job.not_before_boot, now.boot + BACKOFF_S[step])
    job.failures += 1
    if not ending.is_fenced:
        job.trouble = ending.detail


def sender(state: State, channel: str) -> tuple[str, int]:
    """The peer and session of the alerter, or of the peer that delivered the latest message instead."""
    lease = state.lease
    delivered = (item for item in reversed(state.messages_in(Stage.DELIVERED)) if item.channel == channel)
    latest = next((item for item in delivered if item.attempt and item.kind is not NoticeKind.TEST), None)
    if latest is not None and state.row(latest.owner).session == latest.session:
        has_tried = any(attempt.peer == lease.holder for attempt in latest.attempts)
        if latest.owner != lease.holder and (has_tried or channel in state.row(lease.holder).paths):
            return latest.owner, latest.session
    return ("", 0) if lease.released else (lease.holder, lease.session)


def _after_giving_way(jobs: list[Job], state: State, settings: Settings, now_wall: float) -> list[Job]:
    """The jobs whose channel has not asked to wait, and is not busy unless the job is awaited."""
    paused = {name for name, row in state.channels.items() if is_paused(row, now_wall)}
    unpaused = [job for job in jobs if job.amendment.channel not in paused]
    idle = {job.amendment.channel for job in unpaused if not job.amendment.is_awaited}
    if idle:
        for name in _busy_channels(state, settings, now_wall):
            idle.discard(name)
            if not idle:
                break  # the later ones need a search of the outbox
    return [job for job in unpaused if job.amendment.is_awaited or job.amendment.channel in idle]


def _busy_channels(state: State, settings: Settings, now_wall: float) -> Iterator[str]:
    """The channels that have just been sent a notification, or are about to get one."""
    for name, row in state.channels.items():
        if any(0 <= now_wall - wall < EVERY_S for wall in row.recent):
            yield name
    waits = cache(partial(digest_waits.until_walls, state, settings, now_wall=now_wall))
    for item in queue.sendable(state, settings):
        name, row = item.channel, state.channels.get(item.channel, ChannelRow())
        channel = channel_state(
            settings.channels.get(name), name, row, turns=(item.sender,), closed={}, now_wall=now_wall
        )
        due_wall = next_attempt(item, replace(channel, waits=waits(name)), now_wall).at_wall
        if item.stage is Stage.CLAIMED or due_wall < now_wall + EVERY_S:
            yield name
