"""Alerting without a majority: what to send, and what has been sent.

Nothing can be written to the log without a majority, so one peer reports its own probe results, marked as
unconfirmed. The usual rules decide who is notified of what (incidents.py). `step` compares that with the
alerts sent so far and returns the missing messages: the loss of the majority, outages, recoveries and missed
outages. One peer sends (turns.py). All peers that reach it over HTTP learn its alerts, so that another can
continue.

When the majority returns, the ledger takes over what is still down (`notified` prevents duplicates) and
learns which of its own alerts were resolved from here (retraction.py). The remaining recoveries are sent from
here. An alert and a recovery "cross" if they come from different peers and may arrive in either order.

Prometheus alerts (prometheus_buffer.py) are handled like services, in separate messages.

Peers that cannot reach each other each report the same outage. An isolated peer reports what it cannot reach,
although other peers may see it up.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from watchtower.core.alerting.context import Context
from watchtower.core.alerting.missed import summary_channel
from watchtower.core.commands import Retract
from watchtower.core.ledger import outbox
from watchtower.core.model import COMMAND_VERSION, Instant, NoticeKind, Severity, State
from watchtower.core.quorum_loss import flapping, pending, placement, retraction, scope, unconfirmed
from watchtower.core.quorum_loss.context import StepContext, with_posted
from watchtower.core.quorum_loss.groups import LocalGroups
from watchtower.core.quorum_loss.incidents import LedgerAlerts, LocalIncidents
from watchtower.core.quorum_loss.missed import MissedOutages
from watchtower.core.quorum_loss.pending import PendingMessage
from watchtower.core.quorum_loss.prometheus_buffer import AlertBuffer, overlaid
from watchtower.core.quorum_loss.prometheus_missed import MissedAlerts
from watchtower.core.quorum_loss.recoveries import SentRecoveries
from watchtower.core.quorum_loss.states import ABANDONED, OPEN, subjects_in
from watchtower.core.quorum_loss.statuses import unconfirmed_statuses
from watchtower.core.quorum_loss.turns import SenderTurns
from watchtower.core.records.prometheus import Alert as PostedAlert
from watchtower.core.records.prometheus import is_posted
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import (
    ClusterStatus,
    Content,
    Notified,
    Outgoing,
    OwnVotes,
    PeerState,
    PinnedVotes,
    Recovery,
    UnconfirmedAlert,
    UnconfirmedStatus,
    Unsent,
)

PROBED_S: Final = 10.0
"""An isolated peer probes for this long after its notice was delivered: its network may just be back."""
REEVALUATE_S: Final = 2.0
"""After a long loss, the ledger has this long to close what has ended, before older alerts are sent."""
ALERTS_EVERY_S: Final = 60.0
ALERTS_BURST: Final = 3
"""After this many messages on a channel, new outages are grouped into one a minute.

Messages with a critical outage are counted separately, so that a storm of warnings does not hold them back.
"""
RETRY_S: Final = (5.0, 10.0, 20.0, 40.0, 60.0)
ENDED_KEPT: Final = 200
"""Resolved alerts are kept so that a peer that returns late does not send them again."""


class QuorumLossSender:
    """The alerts sent without a majority, and what peer `me` knows of the other peers.

    `new_id` returns a random identifier. The other arguments are what the previous process has saved.
    """

    def __init__(
        self,
        me: str,
        new_id: Callable[[], str],
        alerts: Iterable[UnconfirmedAlert] = (),
        stepped_wall: float = 0.0,
        recoveries: Iterable[Recovery] = (),
        *,
        unsent: Iterable[Unsent] = (),
        maybe_outdated: tuple[str, ...] | None = None,
    ) -> None:
        self._me = me
        self._new_id = new_id
        self._alerts = {alert.id: alert for alert in alerts}
        self._pagers: frozenset[str] = frozenset()
        self._primary_chain: tuple[str, ...] = ()
        self._groups = LocalGroups()
        self.posted = AlertBuffer()
        self._incidents = LocalIncidents()
        self._ledger = LedgerAlerts(State(), frozenset(), frozenset())
        self._state = State()
        self._turns = SenderTurns(me, stepped_wall, maybe_outdated)
        self._has_outdated_alerts = self._has_stranded = False
        self._noticed_boot = -math.inf
        # These are keyed by a message's first channel: alerts in flight, rate limits, failed attempts.
        self._sending: dict[str, tuple[str, ...]] = {}
        self._limit_boot: dict[tuple[str, bool], float] = {}
        self._retries: dict[str, tuple[int, float]] = {}
        self._forwarded: set[tuple[str, str]] = set()
        """The recoveries, by alert and subject, that went to another channel because their own failed."""
        self._recoveries = SentRecoveries(recoveries)
        self._unsent = MissedOutages(unsent)
        self._missed_alerts = MissedAlerts()
        self._shared, self._adopted = PinnedVotes(), placement.AdoptedVotes()
        self._latest_step: StepContext | None = None
        self.covers_all = False
        """Whether this peer must probe every service that it may."""

    @property
    def alerts(self) -> tuple[UnconfirmedAlert, ...]:
        """The alerts that may have been delivered; they are saved and shared with the other peers."""
        return tuple(alert for alert in self._alerts.values() if alert.taken_by or alert.maybe_delivered)

    def statuses(self) -> dict[str, UnconfirmedStatus]:
        """The outages and recoveries that the ledger lacks, as of the latest step."""
        step = self._latest_step
        return unconfirmed_statuses(step, self.alerts, self.recoveries) if step else {}

    @property
    def recoveries(self) -> tuple[Recovery, ...]:
        """The sent recoveries that are yet to be compared with the ledger. They are saved to disk."""
        return self._recoveries.saved

    @property
    def unsent(self) -> tuple[Unsent, ...]:
        """The outages that wait for their alert or for a summary. They are saved to disk."""
        return self._unsent.saved + self._missed_alerts.saved

    @property
    def maybe_outdated(self) -> tuple[str, ...] | None:
        """As in SenderTurns. It is saved, so that a quick restart neither adds nor cancels a repeat."""
        return self._turns.maybe_outdated

    @property
    def stepped_wall(self) -> float:
        """The time of the latest step while there are open alerts and no majority; otherwise 0.0."""
        has_open_alerts = any(alert.subjects for alert in self.alerts)
        return self._turns.stepped_wall if has_open_alerts and not self._has_quorum else 0.0

    @property
    def is_idle(self) -> bool:
        """True while there is a majority and nothing is left to do from its loss."""
        is_left = (
            any(alert.subjects or alert.replaces for alert in self.alerts) or self._missed_alerts.subjects
        )
        return self._has_quorum and not (
            self._turns.is_asking or is_left or self._unsent or not self.posted.is_settled
        )

    @property
    def notified(self) -> Notified | None:
        """The alerts that the ledger need not send again.

        This is None until the other peers have been polled, and the ledger knows which of its alerts have
        ended.
        """
        is_early = self._has_outdated_alerts or not self._turns.is_informed
        if is_early or retraction.pending(self._state, self._alerts.values()):
            return None
        return {
            (service, alert.taken_by): alert.at_wall
            for alert in sorted(self._alerts.values(), key=lambda alert: alert.at_wall)
            if alert.taken_by and alert.taken_by not in self._pagers and not alert.copy_of
            for service in subjects_in(alert, ABANDONED, OPEN)
            if service != CLUSTER_SUBJECT and not self._ledger.contradicts(service, alert)
        }

    def retraction(self, now: Instant) -> Retract | None:
        """The pending command, if any, that retracts the ledger's alerts which this peer has resolved."""
        # Resolved Prometheus alerts are written first, or the ledger would send those alerts again.
        if not self._has_quorum or self.posted.unwritten(self._state, now.wall):
            return None
        return retraction.command(self._state, self._alerts.values(), now)

    def unwritten(self, state: State, now: Instant) -> dict[str, PostedAlert]:
        """The buffered alerts to write now.

        The other peers are polled first, as they may have newer copies.
        """
        is_ready = self._has_quorum and not self._turns.must_ask
        return self.posted.unwritten(state, now.wall) if is_ready else {}

    @property
    def _has_quorum(self) -> bool:
        return self._turns.majority.is_held

    @property
    def is_notice_undelivered(self) -> bool:
        """True while no channel accepts the notice of the loss, and no other peer is known to notify."""
        return self._turns.is_notice_undelivered

    @property
    def _in_flight(self) -> frozenset[str]:
        return frozenset(id_ for ids in self._sending.values() for id_ in ids)

    # The other peers

    def answer(self) -> PeerState:
        """This peer's answer to the others."""
        return replace(
            self._turns.answer(),
            alerts=self.alerts,
            kept=self.posted.kept,
            votes=self._shared,
            members=self._state.members,
        )

    def asks(self, now: Instant) -> bool:
        """Begin a round of polling if one is due. If this returns True, `on_answers` must follow."""
        return (self._has_stranded or not self.is_idle) and self._turns.asks(now)

    def on_answers(self, answers: Mapping[str, PeerState], now: Instant) -> None:
        """Complete the round that `asks` began, with the peers that answered."""
        self._turns.complete_round(answers, now.boot)
        for answer in answers.values():
            self._learn(answer, now)
        for id_ in self._turns.others.dropped(self._alerts.values(), answers) - self._in_flight:
            del self._alerts[id_]

    def on_slow_answer(self, peer: str, answer: PeerState | None, took_s: float, now: Instant) -> None:
        """Record the result of a slow request to a peer that did not answer within its round."""
        if self._turns.others.note_slow(peer, answer, took_s, now.boot) and answer:
            self._learn(answer, now)

    def _learn(self, answer: PeerState, now: Instant) -> None:
        self.posted.learn(answer.kept or {}, self._state, now.wall)
        for alert in answer.alerts:
            known = self._alerts.get(alert.id)
            if known is None:
                self._alerts[alert.id] = alert
            elif alert.id not in self._in_flight:
                self._merge(known, alert)

    def _merge(self, known: UnconfirmedAlert, other: UnconfirmedAlert) -> None:
        """Merge two records of one alert. If it went to two channels, each of them needs a recovery."""
        if known.taken_by and other.taken_by not in ("", known.taken_by):
            self._alerts[known.id], second = sorted((known, other), key=lambda alert: alert.taken_by)
            other = unconfirmed.copy_for(second, second.taken_by)
            known = self._alerts.get(other.id, other)
        elif other.taken_by and not known.taken_by and unconfirmed.has_unknown_attempt(known, other):
            self._note_copies(replace(known, taken_by=other.taken_by), known.maybe_delivered)
        self._alerts[known.id] = unconfirmed.merged(known, other)

    # One step

    def step(self, context: Context, status: ClusterStatus, own: OwnVotes) -> tuple[Outgoing, ...]:
        """Return the messages to send now. The caller must call `sent` for each of them."""
        self._pagers = frozenset(
            name for name, channel in context.settings.channels.items() if channel.is_pager
        )
        self._recoveries.follow_clock(context.now)
        self._turns.observe(context, status, own, self._alerts)
        if self._turns.majority.is_stable:
            self._incidents = LocalIncidents(None if self.is_idle else self._incidents.outages)
            self.covers_all = False
            self._shared, self._adopted = PinnedVotes(), placement.AdoptedVotes()
        else:
            self.covers_all |= status.had_quorum and placement.must_cover(context, self._turns)
            self._shared = placement.to_share(own, context.settings)
            own = self._adopted.added_to(own, context, self._turns)
        self._has_stranded = scope.has_stranded(context.state, context.settings)
        self._state, self._latest_step = context.state, None
        self._note_crossed()
        self._note_outdated(context)
        self._tidy_posted(context.state, context.now)
        if self.is_idle:
            self._recoveries.announced.clear()
            return ()
        for alert in [alert for alert in self._alerts.values() if alert.replaces and self._has_quorum]:
            self._alerts[alert.id] = retraction.without_settled_ids(context.state, alert)
            channel = context.settings.channels.get(alert.taken_by)
            is_listed = (
                channel and channel.is_alertmanager and retraction.is_listed_again(context.state, alert)
            )
            if again := retraction.second_recovery(
                context.state, replace(alert, may_cross=True) if is_listed else alert
            ):
                self._alerts.setdefault(again.id, again)
        of_alertmanager = {
            name for name, channel in context.settings.channels.items() if channel.is_alertmanager
        }
        self._ledger = LedgerAlerts(
            context.state, retraction.replaced(self._alerts.values()), of_alertmanager
        )
        context, own = self._with_posted(context, own)
        primary = unconfirmed.primary_channel(context)
        mine = scope.beside(() if self._has_quorum else self._turns.elsewhere(context), context.settings)
        if not (primary and (status.had_quorum or mine.elsewhere)):
            return ()  # no channel, or a new cluster that never had a majority
        self._primary_chain = unconfirmed.fallback_chain(context, primary)
        if not self._has_quorum:
            self._incidents.advance(context, mine.narrowed(own))
        step = self._latest_step = StepContext(
            context=context,
            status=status,
            own=own,
            ledger=self._ledger,
            incidents=self._incidents,
            turns=self._turns,
            primary=primary,
            scope=mine,
            is_unstable=any(
                self._turns.stable_s(context.now.boot, alert.by) < flapping.STABLE_S
                for alert in self._alerts.values()
                if alert.subjects and flapping.follows_all_clear(alert, self._alerts.values())
            ),
        )
        self._tidy(step)
        self._missed_alerts.follow(step, self._alerts.values(), self._unsent)
        self._note_missed(step)
        self._alerts |= {alert.id: alert for alert in step.recovered_ledger_alerts(self._me, self._new_id)}
        # This must follow _note_missed, for which an alert that has just been accepted must still count.
        delivered = (alert for alert in self._alerts.values() if alert.taken_by)
        self._alerts |= {alert.id: self._with_possible_recoveries(step, alert) for alert in delivered}
        self._groups.begin(step, self._alerts.values())
        needed = pending.pending_messages(step, self._alerts.values(), self._unsent, self._groups)
        wanted = [missing for missing in needed if not self._is_unproven(step, missing)]
        # A pager takes one request for each page that is closed: new alerts do not wait for those.
        return (
            *self._new_alerts(step, (missing for missing in wanted if missing.channel in self._pagers)),
            *(pending.with_new_alerts(step, end, wanted) for end in self._due_recoveries(step)),
            *self._new_alerts(step, (missing for missing in wanted if missing.channel not in self._pagers)),
            *self._summaries(step),
            *self._feeds(step),
        )

    def _tidy_posted(self, state: State, now: Instant) -> None:
        self.posted.listen(now.boot)
        needed = [subject for alert in self._alerts.values() for subject in alert.subjects]
        needed += [outage.service for outage in self.unsent] + self._missed_alerts.subjects
        self.posted.tidy(needed, state, now.wall, is_back=self._turns.majority.is_stable)

    def _with_posted(self, context: Context, own: OwnVotes) -> tuple[Context, OwnVotes]:
        state, now = context.state, context.now
        verdicts = self.posted.verdicts(state, now)
        # A peer that has lost its ledger still groups and inhibits: none of that is written.
        gate = state.gate if state.entries else COMMAND_VERSION
        known = replace(state, alerts=overlaid(self.posted.kept, state, now.wall), gate=gate)
        if not self._has_quorum:
            self.posted.note_expired(verdicts, state, now.wall)
        return Context(known, context.settings, context.view, now), with_posted(own, verdicts)

    def for_channel(self, message: Outgoing, channel: str) -> Outgoing:
        """The message, marked as a repeat if it falls back to a channel that may have some of it."""
        if channel == message.channels[0] or channel in self._pagers:
            return message
        if message.content is Content.RESOLVED and self._recoveries.may_repeat(message, channel):
            return replace(message, is_again=True)
        if message.content is not Content.DOWN:
            return message
        step = message.alerts[0].step
        others = (alert for alert in self._alerts.values() if alert.id != message.id and alert.step >= step)
        received = (alert for alert in others if channel in (alert.taken_by, *alert.maybe_delivered))
        known = {subject for alert in received for subject in alert.subjects}
        return message if known.isdisjoint(message.subjects) else replace(message, is_again=True)

    def tries(self, message: Outgoing, channel: str) -> None:
        """Record that `channel` may get the message, in case this process ends before `sent`."""
        self._recoveries.tries(message, self._without_pagers(channel))
        for original in message.recorded:
            alert = self._alerts.get(original.id, original)
            perhaps = dict.fromkeys((*alert.maybe_delivered, channel))
            self._alerts[alert.id] = replace(alert, maybe_delivered=tuple(perhaps))

    def sent(
        self, message: Outgoing, taken_by: str, now: Instant, maybe_delivered: tuple[str, ...] = ()
    ) -> None:
        """Record which channel accepted the message ("" if none), and which may have received it too."""
        first = message.channels[0]
        self._sending.pop(first, None)
        self._recoveries.sent(
            message, self._without_pagers(taken_by), self._without_pagers(*maybe_delivered), now
        )
        if message.content is Content.RESOLVED and taken_by not in ("", first):
            # The channel that has the alert still needs its recovery.
            self._forwarded |= {
                (alert.id, subject) for alert in message.alerts for subject in message.subjects
            }
            taken_by = ""
        if taken_by:
            self._note_accepted(message, now)
        else:
            failures, _ = self._retries.get(first, (0, 0.0))
            self._retries[first] = failures + 1, now.boot + RETRY_S[min(failures, len(RETRY_S) - 1)]
            # A notice that is open already proves nothing about this peer's way to the channels now.
            has_tried_all = message.content is Content.DOWN and message.channels == self._primary_chain
            if message.content is Content.NO_MAJORITY or (has_tried_all and failures):
                self._turns.note_refusal(is_refused=True)
        for original in message.recorded:
            alert = self._alerts.get(original.id, original)
            perhaps = tuple(dict.fromkeys((*original.maybe_delivered, *maybe_delivered)))
            if not taken_by:
                alert = replace(alert, maybe_delivered=perhaps)
            elif message.content is Content.RESOLVED:
                alert = replace(unconfirmed.without(alert, message.subjects), maybe_delivered=())
                alert = alert if alert.subjects else replace(alert, at_wall=now.wall)
            else:
                # It may have arrived after the ledger's recovery, so it is dated now.
                alert = replace(alert, taken_by=taken_by, maybe_delivered=(), at_wall=now.wall)
                self._note_copies(alert, perhaps)
            self._alerts[alert.id] = alert

    def _without_pagers(self, *channels: str) -> list[str]:
        """The channels on which the order of messages matters. On a pager, each page is independent."""
        return [name for name in channels if name and name not in self._pagers]

    def _note_accepted(self, message: Outgoing, now: Instant) -> None:
        first = message.channels[0]
        if message.content is not Content.FEED:
            self._turns.note_refusal(is_refused=False)
        self._retries.pop(first, None)
        if message.content is Content.NO_MAJORITY:
            self._noticed_boot = now.boot
        elif message.content is Content.FEED:
            self._groups.note_fed(
                first, (incident.service for incident in message.incidents + message.rest), now.boot
            )
        elif message.content is Content.MISSED:
            self._unsent.summarized(first, message.periods, -math.inf if message.is_apart else now.boot)
        elif message.is_apart:
            self._groups.note_sent(first, now.boot)
            self._note_included_alerts(message, now)
        elif message.content is Content.DOWN:
            limit = first, any(incident.severity is Severity.CRITICAL for incident in message.incidents)
            self._limit_boot[limit] = max(self._limit_boot.get(limit, 0.0), now.boot) + ALERTS_EVERY_S

    def _note_included_alerts(self, end: Outgoing, now: Instant) -> None:
        for has_posted in sorted({is_posted(subject) for subject in end.news}):
            id_, channel = self._new_id(), end.channels[0]
            subjects = tuple(subject for subject in end.news if is_posted(subject) is has_posted)
            alert = UnconfirmedAlert(
                id=id_, by=self._me, channel=channel, subjects=subjects, at_wall=now.wall
            )
            self._alerts[id_] = replace(alert, taken_by=channel, may_cross=False, has_posted=has_posted)

    def _note_copies(self, alert: UnconfirmedAlert, channels: tuple[str, ...]) -> None:
        """Record a copy for each channel that may have received the alert, so that it gets the recovery."""
        for channel in channels:
            copy = unconfirmed.copy_for(alert, channel)
            if channel != alert.taken_by:
                self._alerts.setdefault(copy.id, copy)

    def _note_crossed(self) -> None:
        """Retract the ledger's alerts of open incidents that a recovery from here has followed.

        This peer did not know of them then. It keeps checking until the majority is stable, as its ledger may
        lag.
        """
        if not (self._has_quorum and self._recoveries.recovered_wall):
            return
        known = retraction.replaced(self._alerts.values())
        crossed = self._recoveries.crossed(self._state, known, is_final=self._turns.majority.is_stable)
        for (channel, at_wall), ids in crossed.items():
            id_ = self._new_id()
            self._alerts[id_] = UnconfirmedAlert(
                id=id_,
                by=self._me,
                channel=channel,
                taken_by=channel,
                subjects=(),
                at_wall=at_wall,
                replaces=tuple(ids),
                may_cross=True,
            )

    def _note_outdated(self, context: Context) -> None:
        """Check for alerts that were queued just before a long loss. Their outages may have ended since."""
        long_s, now = context.settings.cluster.without_quorum.after_s / 2, context.now
        is_just_back = (
            self._has_quorum
            and self._turns.majority.held_s(now.boot) < REEVALUATE_S
            and self._turns.majority.without_s >= long_s
        )
        self._has_outdated_alerts = is_just_back and any(
            item.kind is NoticeKind.FIRING
            and not item.is_held
            and now.wall - item.created_wall >= long_s
            and outbox.is_unfinished(context.state, item)
            for item in context.state.notifications.values()
        )

    def _tidy(self, step: StepContext) -> None:
        """Drop undelivered alerts that are resolved, and subjects that need no recovery from here."""
        in_flight, present = self._in_flight, self._turns.others.present(step.boot)
        for alert in tuple(self._alerts.values()):
            is_left_to_sender = alert.by in present or any(map(step.is_ongoing, alert.subjects))
            if not (alert.id in in_flight or alert.taken_by or is_left_to_sender):
                self._note_copies(alert, alert.maybe_delivered)
                del self._alerts[alert.id]
        for alert in tuple(self._alerts.values()):  # including new copies, which may need no recovery
            if alert.taken_by and alert.id not in in_flight:
                self._alerts[alert.id] = unconfirmed.without(alert, self._finished_subjects(step, alert))
        ended = [alert.id for alert in self._alerts.values() if not (alert.subjects or alert.replaces)]
        for old in ended[: max(0, len(ended) - ENDED_KEPT)]:
            del self._alerts[old]
        unended = {alert.id for alert in self._alerts.values() if alert.subjects}
        self._forwarded = {pair for pair in self._forwarded if pair[0] in unended}

    def _with_possible_recoveries(self, step: StepContext, alert: UnconfirmedAlert) -> UnconfirmedAlert:
        """Mark the subjects that are up as possibly resolved on the alert's channel.

        Another peer may send their recovery, and this peer may learn of it too late, or never. Just after the
        majority is back, the status of an ongoing outage may still date from before the loss.
        """
        if self._has_quorum:
            up = [
                subject
                for subject in alert.subjects
                if step.is_agreed_up(subject) and not step.is_ongoing(subject)
                if not step.has_status_from_before(subject, alert)
            ]
            ended = self._recoveries.recovered_wall  # the alert's sender may not know these
            up += [
                subject
                for subject in alert.subjects
                if ended.get((subject, alert.taken_by), 0.0) > alert.at_wall
            ]
        else:
            mine = alert.subjects if self._turns.is_my_turn(step.boot, alert) else ()
            up = [subject for subject in mine if step.is_resolved(subject)]
        return unconfirmed.with_ending(alert, up)

    def _finished_subjects(self, step: StepContext, alert: UnconfirmedAlert) -> list[str]:
        """The alert's subjects that the ledger has taken over, or that recovered and need no message."""
        services = [subject for subject in alert.subjects if subject != CLUSTER_SUBJECT]
        left_to_ledger = {subject for subject in services if self._is_taken_over(step, subject, alert)}
        if alert.taken_by in self._pagers:
            # A page is closed from here, unless the ledger has continued under its key.
            is_kept = any(step.ledger.has_page(subject, alert) for subject in left_to_ledger)
            left_to_ledger = set(services if is_kept else ())
        # Only the peer that would send the recovery decides: the others may see up what it sees down.
        mine = alert.subjects if self._turns.is_my_turn(step.boot, alert) else ()
        quiet = {
            subject
            for subject in mine
            if step.is_resolved(subject) and not step.is_owed_recovery(subject, alert)
        }
        return [subject for subject in alert.subjects if subject in left_to_ledger or subject in quiet]

    def _is_taken_over(self, step: StepContext, subject: str, alert: UnconfirmedAlert) -> bool:
        """True if the ledger has taken over the subject.

        The other peers must have been polled first, because one of them may have resolved the ledger's alert.
        """
        return self._has_quorum and not self._turns.must_ask and step.ledger.has_taken_over(subject, alert)

    def _is_free(self, step: StepContext, channel: str) -> bool:
        return channel not in self._sending and step.boot >= self._retries.get(channel, (0, 0.0))[1]

    def _begin_sending(self, step: StepContext, message: Outgoing) -> Outgoing:
        """Mark the message as in flight: until `sent`, it may have been delivered."""
        self._sending[message.channels[0]] = tuple(alert.id for alert in message.alerts)
        ends = message.subjects if message.content is Content.RESOLVED else ()
        for alert in message.recorded:
            attempt = {} if ends else {self._me: alert.attempts.get(self._me, 0) + 1}
            begun = replace(alert, attempts=alert.attempts | attempt)
            self._alerts[alert.id] = unconfirmed.with_ending(begun, ends)
        self.tries(message, message.channels[0])
        return pending.without_unsent(
            step, step.with_details(message, self._alerts.values()), self._alerts.values()
        )

    # Recoveries

    def _due_recoveries(self, step: StepContext) -> Iterator[Outgoing]:
        by_channel: dict[str, list[UnconfirmedAlert]] = {}
        may_cross = self._has_quorum and any(alert.may_cross for alert in self._alerts.values())
        sending = retraction.being_sent(self._state) if may_cross else set()
        for alert in self._alerts.values():
            # The ledger retracts a crossed alert when it has arrived, and then sends no recovery of its own.
            is_early = alert.may_cross and any(
                (subject, alert.taken_by) in sending for subject in alert.subjects
            )
            if (
                alert.taken_by
                and alert.subjects
                and not is_early
                and self._turns.is_my_turn(step.boot, alert)
            ):
                by_channel.setdefault(unconfirmed.fallback_chain(step.context, alert.taken_by)[0], []).append(
                    alert
                )
        for channel, alerts in by_channel.items():
            if not self._is_free(step, channel):
                continue
            message: Outgoing | None
            if self._turns.is_removed:
                message = self._closure(step, alerts[:1] if channel in self._pagers else alerts)
            elif channel not in self._pagers:
                message = self._recovery(step, channel, alerts)
            else:
                message = next(filter(None, (self._page_recovery(step, alert) for alert in alerts)), None)
            if message is not None:
                yield self._begin_sending(step, message)

    def _recovery(self, step: StepContext, channel: str, alerts: list[UnconfirmedAlert]) -> Outgoing | None:
        """One message with the recoveries that are due on one channel.

        If that channel has failed before, other channels get the recoveries that no channel has received yet.
        """
        pairs = [
            (alert, subject)
            for alert in alerts
            for subject in alert.subjects
            if step.is_resolved(subject) and not self._would_cross_again(alert, subject)
        ]
        unsent = [(alert, subject) for alert, subject in pairs if (alert.id, subject) not in self._forwarded]
        falls_back = bool(unsent) and channel in self._retries
        pairs = unsent if falls_back else pairs
        due = self._groups.messages(
            step, channel, dict.fromkeys(subject for _, subject in pairs), may_wait=True
        )
        if not due:
            return None
        group = next(iter(due))
        chosen = {subject for subject in due[group] if is_posted(subject) is is_posted(due[group][0])}
        pairs = [(alert, subject) for alert, subject in pairs if subject in chosen]
        about = tuple({alert.id: alert for alert, _ in pairs}.values())
        message = unconfirmed.message_about(
            step.context, Content.RESOLVED, about, tuple(dict.fromkeys(subject for _, subject in pairs))
        )
        others = (name for name in message.channels[1:] if falls_back and step.takes_recoveries(name))
        may_be_second = self._turns.may_share_turn(step.boot) or any(
            retraction.is_second_recovery(alert) or step.ledger.may_have_ended(subject, channel)
            for alert, subject in pairs
        )
        return replace(
            message,
            is_confirmed=self._has_quorum,
            channels=(channel, *others),
            is_apart=bool(group),
            is_again=may_be_second or self._recoveries.may_repeat(message, channel),
        )

    def _closure(self, step: StepContext, alerts: list[UnconfirmedAlert]) -> Outgoing:
        """The message with which a removed peer closes its alerts. It reports no recovery."""
        subjects = tuple(dict.fromkeys(subject for alert in alerts for subject in alert.subjects))
        message = unconfirmed.message_about(step.context, Content.RESOLVED, tuple(alerts), subjects)
        return replace(message, is_removed=True, goes_on=subjects, channels=message.channels[:1])

    def _would_cross_again(self, alert: UnconfirmedAlert, subject: str) -> bool:
        """True if the subject has a new incident. If it flaps, alerts and recoveries would keep crossing."""
        return self._has_quorum and alert.may_cross and bool(self._state.service(subject).open)

    def _page_recovery(self, step: StepContext, alert: UnconfirmedAlert) -> Outgoing | None:
        """The message that closes a page, once all its subjects are resolved or taken over."""
        goes_on = tuple(subject for subject in alert.subjects if self._is_taken_over(step, subject, alert))
        if not all(step.is_resolved(subject) for subject in unconfirmed.without(alert, goes_on).subjects):
            return None
        message = unconfirmed.message_about(step.context, Content.RESOLVED, (alert,), alert.subjects)
        return replace(message, is_confirmed=self._has_quorum, goes_on=goes_on, channels=message.channels[:1])

    # New alerts

    def _is_unproven(self, step: StepContext, missing: PendingMessage) -> bool:
        """True if the message names services that an isolated peer must first probe again."""
        is_of_services = missing.content is Content.DOWN and not missing.has_posted
        return is_of_services and step.own.is_cut_off and step.boot - self._noticed_boot < PROBED_S

    def _new_alerts(self, step: StepContext, wanted: Iterable[PendingMessage]) -> Iterator[Outgoing]:
        for missing in wanted:
            limit = missing.channel, step.has_critical(missing.subjects)
            ahead_s = self._limit_boot.get(limit, -math.inf) - step.boot
            is_early = ahead_s > (ALERTS_BURST - 1) * ALERTS_EVERY_S and not missing.is_apart
            if (missing.content is Content.DOWN and is_early) or not self._is_free(step, missing.channel):
                continue
            alert = self._draft(step, missing)
            message = replace(
                unconfirmed.message_about(step.context, missing.content, (alert,), alert.subjects),
                seen=step.seen(alert.subjects),
                is_cut_off=step.own.is_cut_off
                and not missing.has_posted
                and step.own.seen_by.keys().isdisjoint(alert.subjects),
                elsewhere=step.scope.elsewhere,
                stranded=tuple(sorted(step.scope.stranded)),
                is_unstable=flapping.follows_all_clear(alert, self._alerts.values()),
                is_again=missing.is_again,
                is_apart=missing.is_apart,
            )
            yield self._begin_sending(
                step,
                replace(message, channels=unconfirmed.own_chain(step.context, missing.channel))
                if missing.is_forwarded
                else message,
            )

    def _draft(self, step: StepContext, wanted: PendingMessage) -> UnconfirmedAlert:
        """The undelivered alert, or a new one. One that may have been delivered is repeated unchanged."""
        is_loss = wanted.content is Content.NO_MAJORITY
        for alert in tuple(self._alerts.values()):
            is_same = alert.channel == wanted.channel and (CLUSTER_SUBJECT in alert.subjects) is is_loss
            if is_same and alert.has_posted is wanted.has_posted and not alert.taken_by:
                if alert.maybe_delivered or (alert.subjects, alert.step) == (wanted.subjects, wanted.step):
                    return alert
                del self._alerts[alert.id]  # another peer may know the old text by this id, and send it
        return UnconfirmedAlert(
            id=self._new_id(),
            by=self._me,
            channel=wanted.channel,
            subjects=wanted.subjects,
            at_wall=step.context.now.wall,
            step=wanted.step,
            may_cross=False,
            has_posted=wanted.has_posted,
            is_notice=is_loss,
        )

    def _feeds(self, step: StepContext) -> Iterator[Outgoing]:
        for channel, subject in self._groups.due_switches(step):
            if self._is_free(step, channel):
                message = self._unrecorded(step, Content.FEED, channel, (subject,))
                yield self._begin_sending(step, replace(message, channels=(channel,)))

    def _unrecorded(
        self, step: StepContext, content: Content, channel: str, subjects: Iterable[str]
    ) -> Outgoing:
        alert = UnconfirmedAlert(
            id=self._new_id(), by=self._me, channel=channel, subjects=(), at_wall=step.context.now.wall
        )
        message = unconfirmed.message_about(step.context, content, (alert,), tuple(subjects))
        return replace(message, seen=step.seen(message.subjects))

    # Outages that ended before their message

    def _summaries(self, step: StepContext) -> Iterator[Outgoing]:
        """Yield the due summaries: one a minute per channel, or per group in Alertmanager's JSON."""
        unsent = self._unsent
        for channel in unsent.channels:
            if channel not in step.settings.alert_channels or channel in self._pagers:
                unsent.redirect(channel, summary_channel(step.settings, channel, is_mentioned=False))
        for channel, periods, may_be_reported in unsent.summaries(step.boot, ALERTS_EVERY_S):
            if self._is_free(step, channel):
                apart = self._groups.messages(step, channel, periods, may_wait=False).values()
                subjects = next(iter(apart)) if step.is_alertmanager(channel) else list(periods)
                message = self._unrecorded(step, Content.MISSED, channel, subjects)
                yield self._begin_sending(
                    step,
                    replace(
                        message,
                        channels=tuple(name for name in message.channels if name not in self._pagers),
                        periods={subject: periods[subject] for subject in subjects},
                        is_again=channel in self._retries or may_be_reported,
                        is_apart=len(subjects) < len(periods),
                    ),
                )

    def _note_missed(self, step: StepContext) -> None:
        """Stop waiting for outages that were alerted, became incidents in the ledger, or have ended."""
        alerts = [alert for alert in self._alerts.values() if alert.taken_by]
        alerted = {
            (subject, alert.taken_by) for alert in alerts for subject in subjects_in(alert, ABANDONED, OPEN)
        }
        routed = {
            (subject, alert.channel) for alert in alerts for subject in subjects_in(alert, ABANDONED, OPEN)
        }
        anywhere = {service for service, _ in alerted}
        sending = {
            subject
            for id_ in self._in_flight
            if id_ in self._alerts
            for subject in self._alerts[id_].subjects
        }
        for service, channel, since_wall in self._unsent.waiting:
            target = summary_channel(step.settings, channel, is_mentioned=service in anywhere)
            is_in_ledger = self._turns.is_removed or (
                step.is_back and step.context.state.service(service).open
            )
            if not target or (service, target) in alerted or (service, channel) in routed or is_in_ledger:
                self._unsent.forget(service, channel)
            elif service not in sending and step.is_resolved(service):
                is_reported = max(step.context.state.service(service).turns, default=0.0) >= since_wall
                self._unsent.end(service, channel, target, may_be_reported=is_reported)
            elif service in step.own.down:
                self._unsent.prolong(service, channel, step.context.now.wall)
