"""The handover of alerts between the ledger and the peers without a majority, in both directions.

The invariant: as long as a channel is owed the recovery of an alert, either a record here or the ledger owes
it. `release` gives a subject up only if the ledger has delivered a message about it on the same channel or
page, or if it has recovered and the channel wants no recovery.

When the majority returns after a loss that was long enough for alerts, the ledger sends nothing until the
other peers have been polled (`notified` is None). Then each subject of an unconfirmed alert goes one way:

1. It is still down. The ledger opens an incident, and alerts as if no unconfirmed alert had been sent: no
   peer can know what a channel shows last. Once that alert has arrived, the ledger has *taken over*.
   sending.py then closes the unconfirmed page, unless the ledger has continued under its key.
2. A stable majority sees it up or behind a login, or it was deleted (`StepContext.is_resolved`). sending.py
   sends the recovery, if the channel wants one.
3. The majority has no status for it, or mutes it. The record stays until one of the above applies.

The peer that has posted the alert in Slack also keeps that message up to date (amendment_queue.py).

In the other direction, a peer without a majority *inherits* an alert of the ledger when it sees the recovery,
and later retracts it (retraction.py). An alert and a recovery *cross* if they come from different peers and
may arrive in either order. scope.py says which services are *stranded*.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from watchtower.core.alerting.context import Context
from watchtower.core.ledger import outbox
from watchtower.core.model import Level, NoticeKind, Notification, State
from watchtower.core.quorum_loss import retraction
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.incidents import LedgerAlerts
from watchtower.core.quorum_loss.records import AlertRecords
from watchtower.core.quorum_loss.recoveries import SentRecoveries
from watchtower.core.quorum_loss.states import OPEN, subjects_in
from watchtower.core.quorum_loss.turns import SenderTurns
from watchtower.core.records.prometheus import is_posted
from watchtower.core.settings import CLUSTER_SUBJECT, SERVICES_MAX
from watchtower.core.status import Notified, RecordKind, UnconfirmedAlert

REEVALUATE_S: Final = 2.0
"""After a long loss, the ledger has this long to close what has ended, before older alerts are sent."""


class Handover:
    """Compares the records with the ledger. Call `observe` in every step."""

    def __init__(self, records: AlertRecords, turns: SenderTurns, recoveries: SentRecoveries) -> None:
        self._records = records
        self._turns = turns
        self._recoveries = recoveries
        self._has_outdated_alerts = False
        self._up_boot: dict[str, float] = {}
        """When the subjects of the records last became up. It is kept for records that come late."""
        self._booted_wall = 0.0
        """Turns those times into wall times, even if the clock has been corrected since."""

    def notified(self, state: State, stranded: frozenset[str]) -> Notified | None:
        """The unconfirmed alerts that have had no recovery, which the ledger's alerts say that they confirm.

        This is None until the other peers have been polled, and the ledger knows which of its alerts have
        ended.
        """
        is_early = self._has_outdated_alerts or not self._turns.is_informed
        if is_early or retraction.pending(state, self._records, stranded):
            return None
        return {
            (subject, alert.taken_by): alert.at_wall
            for alert in sorted(self._records.unresolved, key=lambda alert: alert.at_wall)
            for subject in subjects_in(alert, OPEN)
            if subject != CLUSTER_SUBJECT
        }

    def observe(self, context: Context) -> None:
        """Look for alerts of the ledger that the loss of the majority has made wrong."""
        self._booted_wall = context.now.wall - context.now.boot
        self._has_outdated_alerts = self._finds_outdated_alerts(context)
        if self._turns.majority.is_held and self._recoveries.recovered_wall:
            self._inherit_crossed(context.state)
        if self._turns.majority.is_held:
            self._inherit_closed_pages(context.state, context.now.wall)

    def _finds_outdated_alerts(self, context: Context) -> bool:
        """True for alerts that were queued just before a long loss. Their outages may have ended since."""
        majority, now = self._turns.majority, context.now
        long_s = context.settings.cluster.without_quorum.after_s / 2
        is_just_back = majority.is_held and majority.held_s(now.boot) < REEVALUATE_S
        if not is_just_back or majority.without_s < long_s:
            return False
        return any(
            item.kind is NoticeKind.FIRING
            and not item.is_held
            and now.wall - item.created_wall >= long_s
            and outbox.is_unfinished(context.state, item)
            for item in context.state.notifications.values()
        )

    # From the ledger to this peer

    def inherit_recovered(self, step: StepContext) -> None:
        """Take over the ledger's alerts whose subjects this peer has seen recover."""
        state, settings, reported_kinds = step.context.state, step.settings, step.reported_kinds
        if not reported_kinds:
            return
        pages: dict[tuple[str, str, bool], list[Notification]] = {}
        for channel, page, items in step.ledger.unended():
            if settings.traits(channel).has_pages:
                if page:
                    pages.setdefault((channel, page, False), []).extend(items)
            elif channel in settings.alert_channels and _have_ended(step, items):
                pages.setdefault((channel, "", is_posted(items[0].service)), []).extend(items)
        for (channel, page, _), items in pages.items():
            subjects = tuple(dict.fromkeys(item.service for item in items))
            if any(map(is_posted, subjects)) not in reported_kinds or not _have_ended(step, items):
                continue
            is_single = len({item.incident for item in items}) == 1
            alert = replace(
                self._records.draft(channel, subjects, step.context.now.wall),
                taken_by=channel,
                replaces=tuple(item.id for item in items),
                may_cross=any(outbox.is_unfinished(state, item) for item in items),
                key=page or (outbox.incident_key(state, items[0].incident) if is_single else ""),
            )
            self._records.inherit(alert)

    def _inherit_crossed(self, state: State) -> None:
        """Take over the ledger's alerts of open incidents that a recovery from here has followed.

        This peer did not know of them then. It keeps checking until the majority is stable, as its ledger may
        lag.
        """
        known = retraction.replaced(self._records)
        crossed = self._recoveries.crossed(state, known, is_final=self._turns.majority.is_stable)
        for (channel, at_wall), ids in crossed.items():
            alert = self._records.draft(channel, (), at_wall)
            self._records.inherit(replace(alert, taken_by=channel, replaces=tuple(ids), may_cross=True))

    def _inherit_closed_pages(self, state: State, now_wall: float) -> None:
        """Take over the alerts that had joined a shared page, unknown to the peer that has closed it."""
        closed_walls = retraction.closed_pages(self._records, now_wall)
        if not closed_walls:
            return
        joined: dict[tuple[str, str], list[str]] = {}
        for channel, page, items in LedgerAlerts(state, retraction.replaced(self._records)).unended():
            closed_wall = closed_walls.get((channel, page))
            if closed_wall is not None and retraction.is_closed_with_page(state, items, closed_wall):
                joined.setdefault((channel, page), []).extend(item.id for item in items)
        for (channel, page), ids in joined.items():
            alert = self._records.draft(channel, (), closed_walls[channel, page])
            self._records.inherit(retraction.of_closed_page(alert, page, ids))

    def follow_retractions(self, context: Context) -> LedgerAlerts:
        """Note which inherited alerts the ledger has retracted. Return the alerts that are still its own."""
        state = context.state
        for alert in (alert for alert in self._records if alert.replaces and self._turns.majority.is_held):
            self._records.note_retracted(retraction.without_settled_ids(state, alert))
            traits = context.settings.traits(alert.taken_by)
            is_listed = traits.lists_whole_group and retraction.is_listed_again(state, alert)
            may_cross = alert.may_cross or is_listed or retraction.is_opened_again(state, alert)
            if again := retraction.second_recovery(state, replace(alert, may_cross=may_cross)):
                self._records.inherit(again)
        return LedgerAlerts(state, retraction.replaced(self._records))

    # From this peer to the ledger, or to another peer

    def release(self, step: StepContext) -> None:
        """Release the subjects that the ledger has taken over, or that have recovered and need no message."""
        kept = self._records.in_flight | retraction.waiting(self._records)
        for alert in (alert for alert in self._records.unresolved if alert.id not in kept):
            unwanted = (one for one in _resolved_here(step, alert) if not step.is_owed_recovery(one, alert))
            self._records.release(alert, (*_left_to_ledger(step, alert), *unwanted))

    def mark_possible_recoveries(self, step: StepContext) -> None:
        """Mark the subjects that are up as ENDING.

        Another peer may send their recovery, and this peer may learn of it too late, or never.
        """
        for alert in self._records.unresolved:
            if step.status.has_quorum:
                agreed = [subject for subject in alert.subjects if _is_up_since(step, subject, alert)]
                self._note_up(step, agreed)
                followed = (subject for subject in alert.subjects if self._has_later_recovery(subject, alert))
                up = [*agreed, *followed]
            else:
                up = _resolved_here(step, alert)
            self._records.mark_ending(alert, up)

    def _has_later_recovery(self, subject: str, alert: UnconfirmedAlert) -> bool:
        """True if a recovery may have followed the alert on its channel.

        The alert's sender may not know that. Its record must not stand for a new outage in the next loss.
        """
        recovered_wall = self._recoveries.recovered_wall.get((subject, alert.taken_by), 0.0)
        up_wall = self._booted_wall + self._up_boot[subject] if subject in self._up_boot else 0.0
        return max(recovered_wall, up_wall) > alert.at_wall

    def _note_up(self, step: StepContext, subjects: list[str]) -> None:
        for subject in subjects:
            if held := step.context.view.held_verdicts.get(subject):
                self._up_boot.pop(subject, None)  # the latest goes to the end
                self._up_boot[subject] = held.since_boot
        while len(self._up_boot) > SERVICES_MAX:
            del self._up_boot[next(iter(self._up_boot))]


def _is_up_since(step: StepContext, subject: str, alert: UnconfirmedAlert) -> bool:
    # Just after the majority is back, the status of an ongoing outage may date from before the loss.
    is_outdated = step.is_ongoing(subject) or step.has_status_from_before(subject, alert)
    return step.is_agreed_up(subject) and not is_outdated


def _resolved_here(step: StepContext, alert: UnconfirmedAlert) -> list[str]:
    """Only the peer that would send the recovery decides: the others may see up what it sees down."""
    mine = alert.subjects if step.turns.is_my_turn(step.boot, alert) else ()
    return list(filter(step.is_resolved, mine))


def _left_to_ledger(step: StepContext, alert: UnconfirmedAlert) -> list[str]:
    services = [subject for subject in alert.subjects if subject != CLUSTER_SUBJECT]
    taken_over = [subject for subject in services if step.is_taken_over(subject, alert)]
    if not step.settings.traits(alert.taken_by).has_pages:
        return taken_over
    # An incident that has opened the page again since the first recovery will close it.
    is_second = alert.kind is RecordKind.SECOND_RECOVERY
    if is_second and step.status.has_quorum and step.ledger.is_page_in_use(alert):
        return services
    # A page is closed from here, unless the ledger has continued under its key.
    return services if any(step.ledger.has_page(subject, alert) for subject in taken_over) else []


def _have_ended(step: StepContext, items: list[Notification]) -> bool:
    state, own, me = step.context.state, step.own, step.settings.me
    failing = (state.incidents[item.incident] for item in items if _was_failing(state, item))
    return (
        all(_is_seen_to_end(step, item) and step.is_resolved(item.service) for item in items)
        and any(step.wants_recovery(item.service, item.channel) for item in items)
        and all(
            step.incidents.has_seen_failing(incident, state, own.seen_by.get(incident.service, me))
            for incident in failing
        )
    )


def _was_failing(state: State, alert: Notification) -> bool:
    """False if the majority has seen the alert's problem stop failing, which this peer then need not."""
    if not outbox.is_problem_open(state, alert):
        return False
    incident = state.incidents[alert.incident]
    # A warning may remain behind an outage that awaits its end.
    return not (incident.awaits_end and (alert.notice.outage or incident.level is Level.UP))


def _is_seen_to_end(step: StepContext, alert: Notification) -> bool:
    subject, own = alert.service, step.own
    if alert.notice.outage:
        return subject in own.up or subject in own.warned
    return subject in own.up and step.incidents.opened(subject) is None
