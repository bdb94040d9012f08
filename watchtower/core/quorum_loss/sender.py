"""Alerting without a majority: the entry point, which runs the parts in order.

Nothing can be written to the log without a majority, so one peer (turns.py) reports its own probe results,
marked as unconfirmed. The usual rules decide who is notified of what (incidents.py). Prometheus alerts
(prometheus_buffer.py) are handled like services, in separate messages. The rest has three parts:

- records.py knows what each channel has received (states.py). All peers that reach the sender over HTTP learn
  its records, so that another can continue.
- sending.py compares what is due with the records, and makes the missing messages.
- handover.py passes alerts between the records and the ledger.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from msgspec.structs import replace

from watchtower.core.alerting.context import Context
from watchtower.core.commands import Retract
from watchtower.core.model import COMMAND_VERSION, Instant, State
from watchtower.core.quorum_loss import flapping, placement, retraction, scope, states, unconfirmed
from watchtower.core.quorum_loss.context import StepContext, with_posted
from watchtower.core.quorum_loss.handover import Handover
from watchtower.core.quorum_loss.incidents import LocalIncidents
from watchtower.core.quorum_loss.missed import MissedOutages
from watchtower.core.quorum_loss.prometheus_buffer import AlertBuffer, overlaid
from watchtower.core.quorum_loss.prometheus_missed import MissedAlerts
from watchtower.core.quorum_loss.records import AlertRecords
from watchtower.core.quorum_loss.recoveries import SentRecoveries
from watchtower.core.quorum_loss.sending import Sending
from watchtower.core.quorum_loss.statuses import unconfirmed_statuses
from watchtower.core.quorum_loss.turns import SenderTurns
from watchtower.core.records.prometheus import Alert as PostedAlert
from watchtower.core.status import (
    ClusterStatus,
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
        self._turns = SenderTurns(me, stepped_wall, maybe_outdated)
        self._records = AlertRecords(me, new_id, alerts)
        self._recoveries = SentRecoveries(recoveries)
        self._unsent = MissedOutages(unsent)
        self.sending = Sending(self._records, self._turns, self._recoveries, self._unsent)
        self._handover = Handover(self._records, self._turns, self._recoveries)
        self.posted = AlertBuffer()
        self._missed_alerts = MissedAlerts()
        self._incidents = LocalIncidents()
        self._shared, self._adopted = PinnedVotes(), placement.AdoptedVotes()
        self._learned_boot: dict[str, float] = {}
        """By id, when this peer learned of each alert of another peer."""
        self._state = State()
        self._latest_step: StepContext | None = None
        self._scope = scope.Scope()
        self.covers_all = False
        """Whether this peer must probe every service that it may."""

    # One step

    def step(self, context: Context, status: ClusterStatus, own: OwnVotes) -> tuple[Outgoing, ...]:
        """Return the messages to send now. The caller must call `sending.record_outcome` for each of them."""
        self._state, self._latest_step = context.state, None
        self._recoveries.follow_clock(context.now)
        self._turns.observe(context, status, own, [alert.id for alert in self._records])
        self._follow_scope(context, status)
        own = self._follow_placement(context, status, own)
        self._handover.observe(context)
        self._tidy_posted(context.now)
        if self.is_idle:
            return ()
        step = self._latest_step = self._prepare(context, status, own)
        if step is None:
            return ()
        # A dropped alert leaves copies, which may need no recovery.
        self.sending.drop_obsolete(step)
        self._handover.release(step)
        self._records.prune()
        # An alert that has just been accepted must still be OPEN here, or its outage would be called missed.
        self._missed_alerts.follow(step, self._records.unresolved, self._unsent)
        self.sending.follow_unsent(step)
        self._handover.inherit_recovered(step)
        self._handover.mark_possible_recoveries(step)
        return self.sending.messages(step)

    def note_busy(self, for_s: float) -> None:
        """Record that work on this object has put off the next step, while the peer ran and answered."""
        self._turns.note_busy(for_s)
        self.posted.note_busy(for_s)

    def _follow_scope(self, context: Context, status: ClusterStatus) -> None:
        """A peer without a ledger keeps the scope that it had beside a majority: it knows no silences."""
        if status.has_quorum:
            self._scope = scope.Scope(stranded=scope.stranded_in(context.state, context.settings))
        elif (elsewhere := self._turns.elsewhere(context)) or status.had_quorum:
            self._scope = scope.beside(elsewhere, context.settings, self._turns.unfit(context.now.boot))

    def _follow_placement(self, context: Context, status: ClusterStatus, own: OwnVotes) -> OwnVotes:
        """Add the votes of other peers on the services that name them. A stable majority ends all that."""
        if self._turns.majority.is_stable:
            self._incidents = LocalIncidents(None if self.is_idle else self._incidents.outages)
            self._shared, self._adopted, self.covers_all = PinnedVotes(), placement.AdoptedVotes(), False
            return own
        self.covers_all |= status.had_quorum and placement.must_cover(context, self._turns)
        self._shared = placement.to_share(own, context.settings)
        return self._adopted.added_to(own, context, self._turns)

    def _prepare(self, context: Context, status: ClusterStatus, own: OwnVotes) -> StepContext | None:
        """The inputs of the step. None without a channel, or in a cluster that never had a majority."""
        ledger = self._handover.follow_retractions(context)
        context, own = self._with_posted(context, own)
        primary = unconfirmed.primary_channel(context)
        if not (primary and (status.had_quorum or self._scope.elsewhere)):
            return None
        if not status.has_quorum:
            self._incidents.advance(context, self._scope.narrowed(own))
        return StepContext(
            context=context,
            status=status,
            own=own,
            ledger=ledger,
            incidents=self._incidents,
            turns=self._turns,
            primary=primary,
            scope=self._scope,
            is_unstable=any(
                self._turns.stable_s(context.now.boot, alert.by) < flapping.STABLE_S
                for alert in self._records
                if alert.subjects and flapping.follows_all_clear(alert, self._records)
            ),
        )

    def _tidy_posted(self, now: Instant) -> None:
        self.posted.listen(now.boot)
        needed = [subject for alert in self._records for subject in alert.subjects]
        needed += [outage.service for outage in self.unsent] + self._missed_alerts.subjects
        self.posted.tidy(needed, self._state, now.wall, is_back=self._turns.majority.is_stable)

    def _with_posted(self, context: Context, own: OwnVotes) -> tuple[Context, OwnVotes]:
        state, now = context.state, context.now
        verdicts = self.posted.verdicts(state, now)
        # The gate cannot rise without a majority, but nothing of this copy is written.
        known = replace(state, alerts=overlaid(self.posted.kept, state, now.wall), gate=COMMAND_VERSION)
        if not self._turns.majority.is_held:
            self.posted.note_expired(verdicts, state, now.wall)
        return Context(known, context.settings, context.view, now), with_posted(own, verdicts)

    # What this peer shows

    @property
    def is_idle(self) -> bool:
        """True while there is a majority and nothing is left to do from its loss."""
        is_finished = all(map(states.is_finished, self.alerts)) and self.posted.is_settled
        is_waiting = self._turns.is_asking or self._unsent or self._missed_alerts.subjects
        return self._turns.majority.is_held and is_finished and not is_waiting

    @property
    def is_notice_undelivered(self) -> bool:
        """True while no channel accepts this peer's messages, and no other peer is known to notify."""
        return self._turns.is_notice_undelivered

    @property
    def is_removed(self) -> bool:
        """As in SenderTurns. It may be read from any thread."""
        return self._turns.is_removed

    @property
    def illegal_move(self) -> str:
        """As in AlertRecords."""
        return self._records.illegal_move

    def statuses(self) -> dict[str, UnconfirmedStatus]:
        """The outages and recoveries that the ledger lacks, as of the latest step."""
        step = self._latest_step
        return unconfirmed_statuses(step, self.alerts, self.recoveries) if step else {}

    # What is saved

    @property
    def alerts(self) -> tuple[UnconfirmedAlert, ...]:
        """The alerts that may have been delivered."""
        return self._records.shared

    @property
    def recoveries(self) -> tuple[Recovery, ...]:
        """The sent recoveries that are yet to be compared with the ledger."""
        return self._recoveries.saved

    @property
    def unsent(self) -> tuple[Unsent, ...]:
        """The outages that wait for their alert or for a summary."""
        return self._unsent.saved + self._missed_alerts.saved

    @property
    def maybe_outdated(self) -> tuple[str, ...] | None:
        """As in SenderTurns. It is saved, so that a quick restart neither adds nor cancels a repeat."""
        return self._turns.maybe_outdated

    @property
    def stepped_wall(self) -> float:
        """The time of the latest step while there are open alerts and no majority; otherwise 0.0."""
        has_open_alerts = any(alert.subjects for alert in self.alerts)
        return self._turns.stepped_wall if has_open_alerts and not self._turns.majority.is_held else 0.0

    # What the ledger learns

    @property
    def notified(self) -> Notified | None:
        """As in Handover."""
        return self._handover.notified(self._state, self._scope.stranded)

    def retraction(self, now: Instant) -> Retract | None:
        """The pending command, if any, that retracts the ledger's alerts which this peer has resolved."""
        # Resolved Prometheus alerts are written first, or the ledger would send those alerts again.
        if not self._turns.majority.is_held or self.posted.unwritten(self._state, now.wall):
            return None
        return retraction.command(self._state, self._records, now, self._scope.stranded)

    def unwritten(self, state: State, now: Instant) -> dict[str, PostedAlert]:
        """The buffered alerts to write now. The other peers are polled first, for newer copies."""
        is_ready = self._turns.majority.is_held and not self._turns.must_ask
        return self.posted.unwritten(state, now.wall) if is_ready else {}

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

    def start_poll_if_due(self, now: Instant) -> bool:
        """Begin a round of polling if one is due. If this returns True, `on_answers` must follow."""
        return (bool(self._scope.stranded) or not self.is_idle) and self._turns.start_poll_if_due(now)

    def on_answers(self, answers: Mapping[str, PeerState], now: Instant) -> None:
        """Complete the round that `start_poll_if_due` began, with the peers that answered."""
        self._turns.complete_round(answers, now.boot)
        for answer in answers.values():
            self._learn(answer, now)
        self._records.learn_dropped(self._turns.others.collect_dropped(self._records, answers))

    def on_slow_answer(self, peer: str, answer: PeerState | None, took_s: float, now: Instant) -> None:
        """Record the result of a slow request to a peer that did not answer within its round."""
        if self._turns.others.note_slow(peer, answer, took_s, now.boot) and answer:
            self._learn(answer, now)

    def alerted_boot(self) -> dict[str, float]:
        """By subject, when this peer learned of the latest alert that another peer has sent about it."""
        learned = [alert for alert in self._records.unresolved if alert.id in self._learned_boot]
        learned.sort(key=lambda alert: self._learned_boot[alert.id])
        return {subject: self._learned_boot[alert.id] for alert in learned for subject in alert.subjects}

    def _learn(self, answer: PeerState, now: Instant) -> None:
        self.posted.learn(answer.kept or {}, self._state, now.wall)
        self._records.learn(answer.alerts)
        others = (alert.id for alert in self._records if alert.by != self._me)
        self._learned_boot = {id_: self._learned_boot.get(id_, now.boot) for id_ in others}
