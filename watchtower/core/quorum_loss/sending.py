"""Turns what is due without a majority into messages, and follows their results.

A channel has one message in flight at a time. Retries, rate limits and fallbacks are kept here because the
ordinary ones are in the outbox, which cannot be written.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from watchtower.core.alerting.missed import summary_channel
from watchtower.core.model import Instant, Severity
from watchtower.core.quorum_loss import flapping, pending, retraction, unconfirmed
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.details import with_details
from watchtower.core.quorum_loss.groups import LocalGroups
from watchtower.core.quorum_loss.missed import MissedOutages
from watchtower.core.quorum_loss.pending import PendingMessage
from watchtower.core.quorum_loss.records import AlertRecords
from watchtower.core.quorum_loss.recoveries import SentRecoveries
from watchtower.core.quorum_loss.states import ABANDONED, IN_DOUBT, OPEN, delivery_of, subjects_in
from watchtower.core.quorum_loss.turns import SenderTurns
from watchtower.core.records.prometheus import is_posted
from watchtower.core.schema.channel_kinds import Traits
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, Outgoing, UnconfirmedAlert

PROBED_S: Final = 10.0
"""An isolated peer probes for this long after its notice was delivered: its network may just be back."""
ALERTS_EVERY_S: Final = 60.0
ALERTS_BURST: Final = 3
"""After this many messages on a channel, new outages are grouped into one a minute.

Messages with a critical outage are counted separately, so that a storm of warnings does not hold them back.
"""
RETRY_S: Final = (5.0, 10.0, 20.0, 40.0, 60.0)


class Sending:
    """Chooses the next message for each channel. Nothing that it keeps itself is saved or shared."""

    def __init__(
        self, records: AlertRecords, turns: SenderTurns, recoveries: SentRecoveries, unsent: MissedOutages
    ) -> None:
        self._records = records
        self._turns = turns
        self._recoveries = recoveries
        self._unsent = unsent
        self._groups = LocalGroups()
        self._traits: Callable[[str], Traits] = lambda _channel: Traits()
        """By the settings of the latest step. An outcome is recorded between steps."""
        self._primary_chain: tuple[str, ...] = ()
        self._noticed_boot = -math.inf
        self._limit_boot: dict[tuple[str, bool], float] = {}
        """When the rate limit is fully restored, by channel and whether it is that of critical outages."""
        self._retries: dict[str, tuple[int, float]] = {}
        """The failures in a row and the time of the next attempt, by a message's first channel."""
        self._forwarded: set[tuple[str, str]] = set()
        """The recoveries, by alert and subject, that went to another channel because their own failed."""
        self._failed_summaries: dict[str, Outgoing] = {}
        """By channel. A summary has no record, so this keeps its id and who may have it for the retry."""
        self._doubted_recoveries: dict[str, str] = {}
        """The id of the latest recovery that each channel may have. A record does not say what it named."""

    def messages(self, step: StepContext) -> tuple[Outgoing, ...]:
        """The messages to send now. Each is in flight until `record_outcome`."""
        self._traits = step.settings.traits
        self._primary_chain = unconfirmed.fallback_chain(step.context, step.primary)
        unresolved = {alert.id for alert in self._records.unresolved}
        self._forwarded = {(id_, subject) for id_, subject in self._forwarded if id_ in unresolved}
        self._groups.begin(step, self._records.unresolved)
        needed = pending.pending_messages(step, self._records, self._unsent, self._groups)
        wanted = [missing for missing in needed if not self._is_unproven(step, missing)]
        return (
            *self._new_alerts(step, (missing for missing in wanted if self._goes_first(step, missing))),
            *(pending.with_new_alerts(step, end, wanted) for end in self._due_recoveries(step)),
            *self._new_alerts(step, wanted),
            *self._summaries(step),
            *self._feeds(step),
        )

    def _goes_first(self, step: StepContext, missing: PendingMessage) -> bool:
        """True if the alert must not wait for the recoveries on its channel.

        A pager takes one request for each page that is closed. On a failing primary channel, a recovery would
        take every retry, and the alert would reach neither a last resort nor the next sender.
        """
        is_failing = missing.channel == step.primary and missing.channel in self._retries
        return self._traits(missing.channel).has_pages or (is_failing and not missing.is_forwarded)

    def _is_free(self, step: StepContext, channel: str) -> bool:
        _, retry_boot = self._retries.get(channel, (0, step.boot))
        return step.boot >= retry_boot and not self._records.is_sending(channel)

    def _begin(self, step: StepContext, message: Outgoing) -> Outgoing:
        self._records.begin(message)
        self.record_attempt(message, message.channels[0])
        return pending.without_unsent(step, with_details(step, message, self._records), self._records)

    # Attempts and their results

    def record_attempt(self, message: Outgoing, channel: str) -> None:
        """Record that `channel` may get the message, in case this process ends before `record_outcome`."""
        self._recoveries.record_attempt(message, self._needing_order(channel))
        self._records.record_attempt(message, channel)

    def record_outcome(
        self, message: Outgoing, taken_by: str, now: Instant, maybe_delivered: tuple[str, ...] = ()
    ) -> None:
        """Record which channel accepted the message ("" if none), and which may have received it too."""
        self._recoveries.record_outcome(
            message, self._needing_order(taken_by), self._needing_order(*maybe_delivered), now
        )
        # The channel that has the alert still needs a recovery that went to another.
        is_forwarded = message.content is Content.RESOLVED and taken_by not in ("", message.channels[0])
        if is_forwarded:
            self._forwarded |= {(alert.id, one) for alert in message.alerts for one in message.subjects}
        if taken_by and not is_forwarded:
            self._records.record_acceptance(message, taken_by, maybe_delivered, now.wall)
            self._note_accepted(message, now.boot)
        else:
            self._records.record_failure(message, maybe_delivered)
            self._note_failed(message, maybe_delivered, now.boot)
        for channel in sorted({taken_by, *maybe_delivered}):
            if self._traits(channel).lists_whole_group:
                self._records.record_listing(message, channel, now.wall)

    def _needing_order(self, *channels: str) -> list[str]:
        """The channels on which the order of messages matters. On a pager, each page is independent."""
        return [name for name in channels if name and not self._traits(name).has_pages]

    def _note_failed(self, message: Outgoing, maybe_delivered: tuple[str, ...], boot: float) -> None:
        first = message.channels[0]
        if message.content is Content.MISSED:
            draft = message.alerts[0]
            draft = replace(draft, maybe_delivered=tuple(sorted({*draft.maybe_delivered, *maybe_delivered})))
            self._failed_summaries[first] = replace(message, alerts=(draft,))
        elif message.content is Content.RESOLVED:
            self._doubted_recoveries |= dict.fromkeys(maybe_delivered, message.id)
        failures, _ = self._retries.get(first, (0, boot))
        self._retries[first] = failures + 1, boot + RETRY_S[min(failures, len(RETRY_S) - 1)]
        # A notice that is open already proves nothing about this peer's way to the channels now.
        has_tried_all = message.content is Content.DOWN and message.channels == self._primary_chain
        if message.content is Content.NO_MAJORITY or (has_tried_all and failures):
            self._turns.note_refusal(is_refused=True)

    def _note_accepted(self, message: Outgoing, boot: float) -> None:
        first = message.channels[0]
        self._retries.pop(first, None)
        if message.content is Content.FEED:
            self._groups.note_fed(first, (one.service for one in message.incidents + message.rest), boot)
            return
        self._turns.note_refusal(is_refused=False)
        if message.content is Content.NO_MAJORITY:
            self._noticed_boot = boot
        elif message.content is Content.MISSED:
            self._unsent.forget_summarized(first, message.periods, -math.inf if message.is_apart else boot)
        elif message.is_apart:
            self._groups.note_sent(first, boot)
        elif message.content is Content.DOWN and not message.is_forwarded:  # that was counted before
            limit = first, any(incident.severity is Severity.CRITICAL for incident in message.incidents)
            self._limit_boot[limit] = max(self._limit_boot.get(limit, boot), boot) + ALERTS_EVERY_S

    # Alerts

    def drop_obsolete(self, step: StepContext) -> None:
        """Drop the unaccepted alerts that are no longer due, unless their sender is there to do so."""
        in_flight, present = self._records.in_flight, self._turns.others.present(step.boot)
        for alert in self._records.unaccepted:
            if not (
                alert.id in in_flight or alert.by in present or any(map(step.is_ongoing, alert.subjects))
            ):
                self._records.drop(alert)

    def _is_unproven(self, step: StepContext, missing: PendingMessage) -> bool:
        """True if the message names services that an isolated peer must first probe again."""
        needs_proof = missing.content is Content.DOWN and not (missing.has_posted or missing.is_proven)
        return needs_proof and step.own.is_cut_off and step.boot - self._noticed_boot < PROBED_S

    def _is_rate_limited(self, step: StepContext, missing: PendingMessage) -> bool:
        if missing.content is not Content.DOWN or missing.is_apart:
            return False
        restored_boot = self._limit_boot.get(
            (missing.channel, step.has_critical(missing.subjects)), step.boot
        )
        return restored_boot - step.boot > (ALERTS_BURST - 1) * ALERTS_EVERY_S

    def _new_alerts(self, step: StepContext, wanted: Iterable[PendingMessage]) -> Iterator[Outgoing]:
        for missing in wanted:
            if self._is_rate_limited(step, missing) or not self._is_free(step, missing.channel):
                continue
            alert = self._draft(step, missing)
            alert = replace(alert, is_partial=alert.is_notice and bool(step.scope.elsewhere))
            is_probed_here = not missing.has_posted and step.own.seen_by.keys().isdisjoint(alert.subjects)
            message = replace(
                unconfirmed.message_about(step.context, missing.content, (alert,), alert.subjects),
                seen=step.seen(alert.subjects),
                is_cut_off=step.own.is_cut_off and is_probed_here and not missing.is_proven,
                elsewhere=step.scope.elsewhere,
                stranded=tuple(sorted(step.scope.stranded)),
                is_unstable=flapping.follows_all_clear(alert, self._records),
                is_forwarded=missing.is_forwarded and not missing.step,
                is_apart=missing.is_apart,
            )
            if missing.is_forwarded:
                message = replace(message, channels=unconfirmed.own_chain(step.context, missing.channel))
            yield self._begin(step, message)

    def _draft(self, step: StepContext, wanted: PendingMessage) -> UnconfirmedAlert:
        """The unaccepted alert, or a new one. One that is in doubt is repeated unchanged."""
        is_notice = wanted.content is Content.NO_MAJORITY
        kind = wanted.channel, wanted.has_posted, is_notice
        for alert in self._records.unaccepted:
            if (alert.channel, alert.has_posted, CLUSTER_SUBJECT in alert.subjects) != kind:
                continue
            if delivery_of(alert) is IN_DOUBT or (alert.subjects, alert.step) == (
                wanted.subjects,
                wanted.step,
            ):
                return alert
            self._records.drop(alert)  # another peer may know the old text by this id, and send it
        alert = self._records.draft(wanted.channel, wanted.subjects, step.context.now.wall)
        return replace(alert, step=wanted.step, is_notice=is_notice)

    # Recoveries

    def _due_recoveries(self, step: StepContext) -> Iterator[Outgoing]:
        for channel, alerts in self._owed(step).items():
            if not self._is_free(step, channel):
                continue
            message: Outgoing | None
            if self._turns.is_removed:
                message = _closure(step, alerts[:1] if self._traits(channel).has_pages else alerts)
            elif self._traits(channel).has_pages:
                message = next(filter(None, (_page_recovery(step, alert) for alert in alerts)), None)
            else:
                message = self._recovery(step, channel, alerts)
            if message is not None:
                yield self._begin(step, message)

    def _owed(self, step: StepContext) -> dict[str, list[UnconfirmedAlert]]:
        """The alerts whose recovery this peer would send, by the channel that gets it."""
        by_channel: dict[str, list[UnconfirmedAlert]] = {}
        unresolved = self._records.unresolved
        may_cross = step.status.has_quorum and any(alert.may_cross for alert in unresolved)
        claimed = retraction.being_sent(step.context.state) if may_cross else set()
        waiting = retraction.waiting(self._records)
        for alert in (alert for alert in unresolved if alert.id not in waiting):
            # The ledger retracts a crossed alert when it has arrived, and then sends no recovery of its own.
            is_early = alert.may_cross and any((one, alert.taken_by) in claimed for one in alert.subjects)
            if not is_early and self._turns.is_my_turn(step.boot, alert):
                channel = unconfirmed.own_chain(step.context, alert.taken_by)[0]
                by_channel.setdefault(channel, []).append(alert)
        return by_channel

    def _recovery(self, step: StepContext, channel: str, alerts: list[UnconfirmedAlert]) -> Outgoing | None:
        """One message with the recoveries that are due on one channel.

        If that channel has failed before, other channels get the recoveries that no channel has received yet.
        """
        pairs = [
            (alert, subject)
            for alert in alerts
            for subject in alert.subjects
            if step.is_resolved(subject) and not _would_cross_again(step, alert, subject)
        ]
        unsent = [(alert, subject) for alert, subject in pairs if (alert.id, subject) not in self._forwarded]
        falls_back = bool(unsent) and channel in self._retries
        pairs = unsent if falls_back else pairs
        due = self._groups.messages(step, channel, dict.fromkeys(one for _, one in pairs), may_wait=True)
        if not due:
            return None
        group = next(iter(due))
        chosen = {subject for subject in due[group] if is_posted(subject) is is_posted(due[group][0])}
        pairs = [(alert, subject) for alert, subject in pairs if subject in chosen]
        about = tuple({alert.id: alert for alert, _ in pairs}.values())
        subjects = tuple(dict.fromkeys(subject for _, subject in pairs))
        message = unconfirmed.message_about(step.context, Content.RESOLVED, about, subjects)
        others = (name for name in message.channels[1:] if falls_back and step.takes_recoveries(name))
        return replace(
            message,
            is_confirmed=step.status.has_quorum,
            channels=(channel, *others),
            is_apart=bool(group),
            may_have_news=self._may_have_news(message),
        )

    def _may_have_news(self, recovery: Outgoing) -> bool:
        """True unless the attempts that may have arrived are known to have named the same subjects."""
        # Another process may have made that attempt. It had no choice if each record has one subject.
        is_only_choice = all(len(alert.subjects) == 1 for alert in recovery.alerts)
        assumed = recovery.id if is_only_choice else ""
        doubted = filter(recovery.may_have_arrived, recovery.channels)
        return any(self._doubted_recoveries.get(name, assumed) != recovery.id for name in doubted)

    # Messages that no recovery follows

    def follow_unsent(self, step: StepContext) -> None:
        """Stop waiting for outages that were alerted, are left to the ledger, or have ended."""
        sent = [(one, alert) for alert in self._records for one in subjects_in(alert, OPEN, ABANDONED)]
        alerted = {(subject, alert.taken_by) for subject, alert in sent}
        routed = {(subject, alert.channel) for subject, alert in sent}
        anywhere = {subject for subject, _ in sent}
        in_flight = self._records.in_flight
        sending = {subject for alert in self._records if alert.id in in_flight for subject in alert.subjects}
        for service, channel in self._unsent.waiting:
            row = step.context.state.service(service)
            target = summary_channel(step.settings, channel, is_mentioned=service in anywhere)
            is_left_to_ledger = self._turns.is_removed or (step.is_back and row.open)
            if (
                not target
                or (service, target) in alerted
                or (service, channel) in routed
                or is_left_to_ledger
            ):
                self._unsent.forget(service, channel)
            elif service not in sending and step.is_resolved(service):
                self._unsent.end(service, channel, target)
            elif service in step.own.down:
                self._unsent.prolong(service, channel, step.context.now.wall)

    def _summaries(self, step: StepContext) -> Iterator[Outgoing]:
        """Yield the due summaries: one a minute per channel, or per group in Alertmanager's JSON."""
        unsent = self._unsent
        for channel in unsent.channels:
            if channel not in step.settings.alert_channels or self._traits(channel).shows_only_alerts:
                unsent.redirect(channel, summary_channel(step.settings, channel, is_mentioned=False))
        for channel, periods in unsent.summaries(step.boot, ALERTS_EVERY_S):
            subjects = list(periods)
            if self._traits(channel).tracks_groups:
                ready = pending.for_summary(step, channel, periods, self._records)
                by_group = self._groups.messages(step, channel, ready, may_wait=False)
                subjects = next(iter(by_group.values()), [])
            if not (subjects and self._is_free(step, channel)):
                continue
            message = self._unrecorded(step, Content.MISSED, channel, subjects)
            message = replace(
                message,
                channels=tuple(name for name in message.channels if not self._traits(name).shows_only_alerts),
                periods={subject: periods[subject] for subject in subjects},
                is_apart=len(subjects) < len(periods),
            )
            failed = self._failed_summaries.pop(channel, None)
            if failed and failed.alerts[0].maybe_delivered and failed.periods == message.periods:
                message = replace(message, id=failed.id, alerts=failed.alerts)
            yield self._begin(step, message)

    def _feeds(self, step: StepContext) -> Iterator[Outgoing]:
        for channel, subject in self._groups.due_switches(step):
            if self._is_free(step, channel):
                message = self._unrecorded(step, Content.FEED, channel, (subject,))
                yield self._begin(step, replace(message, channels=(channel,)))

    def _unrecorded(
        self, step: StepContext, content: Content, channel: str, subjects: Iterable[str]
    ) -> Outgoing:
        alert = self._records.draft(channel, (), step.context.now.wall)
        message = unconfirmed.message_about(step.context, content, (alert,), tuple(subjects))
        return replace(message, seen=step.seen(message.subjects))


def _would_cross_again(step: StepContext, alert: UnconfirmedAlert, subject: str) -> bool:
    """True if the subject has a new incident. If it flaps, alerts and recoveries would keep crossing."""
    return step.status.has_quorum and alert.may_cross and step.context.state.service(subject).open


def _page_recovery(step: StepContext, alert: UnconfirmedAlert) -> Outgoing | None:
    """The message that closes a page, once all its subjects are resolved or taken over."""
    goes_on = tuple(subject for subject in alert.subjects if step.is_taken_over(subject, alert))
    if not all(map(step.is_resolved, unconfirmed.without(alert, goes_on).subjects)):
        return None
    message = unconfirmed.message_about(step.context, Content.RESOLVED, (alert,), alert.subjects)
    return replace(
        message, is_confirmed=step.status.has_quorum, goes_on=goes_on, channels=message.channels[:1]
    )


def _closure(step: StepContext, alerts: list[UnconfirmedAlert]) -> Outgoing:
    """The message with which a removed peer closes its alerts. It reports no recovery."""
    subjects = tuple(dict.fromkeys(subject for alert in alerts for subject in alert.subjects))
    message = unconfirmed.message_about(step.context, Content.RESOLVED, tuple(alerts), subjects)
    return replace(message, is_removed=True, goes_on=subjects, channels=message.channels[:1])
