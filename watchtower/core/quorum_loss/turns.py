"""Which peers have a majority, and whose turn it is to send without one.

Among the peers that reach each other over HTTP, the sender is the first by name that is able to send.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import Enum, auto
from typing import Final

from watchtower.core.alerting.context import Context
from watchtower.core.model import Instant
from watchtower.core.quorum_loss.majority import LOST_S, MajorityTimer
from watchtower.core.quorum_loss.peer_answers import PeerAnswers
from watchtower.core.quorum_loss.progress import BACK_S, PAUSED_S
from watchtower.core.quorum_loss.scope import is_excluded
from watchtower.core.settings import ClusterSettings
from watchtower.core.status import (
    SLOW_SYNC_S,
    ClusterStatus,
    Obstacles,
    OwnVotes,
    PeerState,
    UnconfirmedAlert,
)
from watchtower.core.view import STILL_S

ASK_EVERY_S: Final = 5.0
ASK_FOR_S: Final = 60.0
"""After the first round, a peer that has not answered is polled for this long. Nothing waits for it."""
HANDOVER_S: Final = 15.0
"""A peer advertises for this long that it can send before it does, so that the others have stopped."""
AWAY_S: Final = 8.0
"""A peer that did not run for longer cannot know what the others have reported meanwhile."""
ELECTION_S: Final = 5.0
"""A shorter loss leaves the majority stable, or frequent elections would keep a notice open."""


class Role(Enum):
    """What a peer offers the others. It is decided anew in every step."""

    UNFIT = auto()
    """It is a witness, lacks the ledger or a way to the channels, or has lost the majority only just now."""
    RESERVE = auto()
    """It is unhealthy, and sends only if no peer is able to."""
    ABLE = auto()
    REMOVED = auto()
    """It is no longer a member, and only closes what it has opened."""


class SenderTurns:
    """Decides whether it is the turn of peer `me` to send. Call `observe` in every step.

    `stepped_wall` and `maybe_outdated` are those of its previous process.
    """

    def __init__(self, me: str, stepped_wall: float, maybe_outdated: tuple[str, ...] | None) -> None:
        self._me = me
        self.stepped_wall = stepped_wall
        self.maybe_outdated = maybe_outdated
        """The ids of the alerts, if any, from before its latest absence. A majority resets it to None."""
        self.others = PeerAnswers()
        self.must_ask = True
        self.alerter = ""
        """Another peer that the log shows alerting while this peer has no majority."""
        self._unanswered: frozenset[str] = frozenset()
        self.elsewhere_boot = 0.0
        """The latest time at which this peer, without a majority, knew of one elsewhere."""
        self.majority = MajorityTimer()
        self._stepped_boot: float | None = None
        self._busy_s = 0.0
        self._role, self._role_boot = Role.UNFIT, 0.0
        self._healed_boot: float | None = None
        """Its first return to health since a loss began. Later ones would let flapping block alerts."""
        self._following_boot: float | None = None
        """Since when entries of the log keep arriving."""
        self._entries, self._applied_boot = 0, 0.0
        self._is_refused = self._is_refused_in_this_loss = self._is_excluded = False
        self._unstable_boot: dict[str, float] = {}
        """By peer, the latest time at which it is known to have been without a majority."""

    @property
    def is_removed(self) -> bool:
        """True if this peer knows that it is no longer a member."""
        return self._role is Role.REMOVED

    @property
    def is_behind(self) -> bool:
        """True after an absence, while this peer's ledger may be outdated."""
        return self.maybe_outdated is not None

    @property
    def is_notice_undelivered(self) -> bool:
        """True while no channel accepts the notice of the loss, and no other peer is known to notify."""
        if not self._is_refused_in_this_loss:
            return False
        answers = (reply.answer for reply in self.others.present(self._stepped_boot or 0.0).values())
        return not any(answer.can_notify or answer.has_quorum for answer in answers)

    @property
    def is_asking(self) -> bool:
        """True while another peer may know of alerts that this one does not."""
        return self.must_ask or bool(self._unanswered)

    @property
    def is_informed(self) -> bool:
        """True once the other peers have been polled.

        If the log advances while this peer has no majority, the latest answers are enough, because the
        alerter may assign notifications to this peer.
        """
        return not self.must_ask or (not self.majority.is_held and self._has_asked_while_following)

    @property
    def _has_asked_while_following(self) -> bool:
        return self._following_boot is not None and self.others.answered_boot >= self._following_boot

    @property
    def has_asked_since_loss(self) -> bool:
        """True without a majority, once the other peers have been asked whether they have one."""
        return not self.majority.is_held and self.others.answered_boot >= self.majority.known_lost_boot

    def note_refusal(self, *, is_refused: bool) -> None:
        """Record that no channel accepts this peer's messages, or that one does."""
        self._is_refused = self._is_refused_in_this_loss = is_refused

    def note_busy(self, for_s: float) -> None:
        """Record that so much of the time since the latest step was no absence."""
        self.others.note_busy(for_s)
        if self._stepped_boot is not None:
            self._busy_s += for_s

    def answer(self) -> PeerState:
        """This peer's answer to the others, without its alerts."""
        return PeerState(
            has_quorum=self.majority.is_held,
            can_notify=self._role is Role.ABLE,
            is_reserve=self._role is Role.RESERVE,
        )

    def start_poll_if_due(self, now: Instant) -> bool:
        """Begin a round of polling if one is due, and return whether it began."""
        # When the majority returns, new alerts wait for the first answers, so that round starts at once.
        is_first = self.majority.is_held and self.others.asked_boot < self.majority.since_boot
        is_awaited = self.must_ask and is_first
        if not (is_awaited or now.boot - self.others.asked_boot >= ASK_EVERY_S):
            return False
        self.others.asked_boot = now.boot
        return True

    def complete_round(self, answers: Mapping[str, PeerState], boot: float) -> None:
        """Record the answers of the peers that gave one."""
        self.others.complete_round(answers, boot)
        self._is_excluded = is_excluded(self._me, answers.values(), was_excluded=self._is_excluded)
        self._unstable_boot |= {peer: boot for peer, answer in answers.items() if not answer.has_quorum}
        if self.majority.is_held and self.others.answered_boot >= self.majority.since_boot:
            self.must_ask, self._unanswered = False, self._unanswered - answers.keys()

    def elsewhere(self, context: Context) -> tuple[str, ...]:
        """The peers that say that they have a majority. If they do not answer, the log may show one.

        If most peers report a stall although the log advances, the remaining peers are wrong: they may never
        make the writes that fail.
        """
        boot = context.now.boot
        without = 1 + sum(not reply.answer.has_quorum for reply in self.others.present(boot).values())
        if self._has_asked_while_following and without >= context.settings.majority:
            return ()
        answered = self.others.with_quorum(boot, self.majority.known_lost_boot)
        is_unreachable = self.alerter and self.alerter not in self.others.present(boot)
        return answered or ((self.alerter,) if is_unreachable else ())

    def unfit(self, boot: float) -> frozenset[str]:
        """The peers that have a majority but cannot notify, usually because they are unhealthy."""
        answers = ((peer, reply.answer) for peer, reply in self.others.present(boot).items())
        return frozenset(peer for peer, answer in answers if answer.has_quorum and not answer.can_notify)

    def obstacles(self, status: ClusterStatus, own: OwnVotes, boot: float) -> Obstacles:
        """What this peer and the others know of why there is no majority."""
        answers = {peer: reply.answer for peer, reply in self.others.present(boot).items()}
        sync_s = {self._me: status.sync_s} | {peer: answers[peer].sync_s for peer in sorted(answers)}
        errors = {self._me: status.trouble} | {peer: answers[peer].disk_error for peer in sorted(answers)}
        missing = tuple(sorted(peer for peer, is_up in status.links.items() if not is_up))
        return Obstacles(
            missing=missing,
            small_packets=tuple(
                sorted(peer for peer, answer in answers.items() if answer.loses_large_packets)
            ),
            disk_errors={peer: error for peer, error in errors.items() if error},
            slow_disks={peer: seconds for peer, seconds in sync_s.items() if seconds >= SLOW_SYNC_S},
            foreign_data={
                peer: answer.foreign_data for peer, answer in answers.items() if answer.foreign_data
            },
            slow_answers=dict(sorted(self.others.slow_s.items())),
            unhealthy_reason=own.unhealthy_reason,
            stall=status.stall.reason if status.stall and (status.can_write or not missing) else "",
        )

    def is_my_turn(
        self, boot: float, alert: UnconfirmedAlert | None = None, *, of_posted: bool = False
    ) -> bool:
        """True on the first peer by name that can notify and knows `alert` (None: for new alerts)."""
        if self.is_removed:
            return alert is not None and self._has_opened(alert)
        present, has_quorum = self.others.present(boot), self.majority.is_held
        sender = present.get(alert.by) if alert else None
        is_sender_alone = sender and has_quorum and not sender.answer.has_quorum
        if is_sender_alone or not self.others.has_completed_round:
            return False
        rivals = {
            peer: reply.answer
            for peer, reply in present.items()
            if reply.answer.has_quorum is has_quorum and (alert is None or alert.id in reply.knows)
            if not of_posted or reply.answer.kept is not None
        }
        return self._comes_before(rivals, boot)

    def _has_opened(self, alert: UnconfirmedAlert) -> bool:
        is_of_ledger = alert.key or alert.replaces
        return self._me in (alert.by, *alert.attempts) and not is_of_ledger

    def _comes_before(self, rivals: Mapping[str, PeerState], boot: float) -> bool:
        is_able = self._role is Role.ABLE
        if able := [peer for peer, answer in rivals.items() if answer.can_notify]:
            return is_able and boot - self._role_boot >= HANDOVER_S and self._me < min(able)
        reserve = [peer for peer, answer in rivals.items() if answer.is_reserve]
        # A reserve may still be sending, or may have become healthy at the same time.
        is_taking_over = self._healed_boot is not None and boot - self._healed_boot < HANDOVER_S
        if not reserve or (is_able and not is_taking_over):
            return True
        return self._role is not Role.UNFIT and self._me < min(reserve)

    def is_sender(self, boot: float, after_s: float, *, of_posted: bool) -> bool:
        """True if there has been no majority for `after_s`, and it is this peer's turn to send."""
        is_due = self.has_asked_since_loss and self.majority.without_s >= after_s
        return is_due and self.is_my_turn(boot, of_posted=of_posted)

    def awaits_sender(self, cluster: ClusterSettings) -> bool:
        """True from the loss of the majority until the peers have had the time to agree on a sender."""
        return (
            not self.majority.is_held
            and self.majority.without_s < cluster.without_quorum.after_s + HANDOVER_S
        )

    def is_first(self, boot: float, cluster: ClusterSettings) -> bool:
        """True if this is the first by name of the reachable peers that buffer alerts.

        Witnesses come last.
        """
        rivals = (peer for peer, reply in self.others.present(boot).items() if reply.answer.kept is not None)
        return self._me == min((self._me, *rivals), key=lambda peer: (peer in cluster.witness_names, peer))

    def stable_s(self, boot: float, sender: str) -> float:
        """For how long this peer and the sender of a notice have had a majority, as far as it knows."""
        return boot - max(self._unstable_boot.get(peer, 0.0) for peer in (self._me, sender))

    # One step

    def observe(self, context: Context, status: ClusterStatus, own: OwnVotes, ids: Iterable[str]) -> None:
        """Update the state of the majority and the role of this peer. `ids` are those of its alerts."""
        boot, cluster = context.now.boot, context.settings.cluster
        self._follow_log(context)
        self._follow_majority(status, boot, self._follow_time(context.now, ids))
        if not status.has_quorum and self.elsewhere(context):
            self.elsewhere_boot = boot
        self._plan_polling(cluster, boot)
        self._choose_role(cluster, status, own, boot)

    def _follow_log(self, context: Context) -> None:
        boot = context.now.boot
        if boot - self._applied_boot > min(STILL_S, context.settings.cluster.without_quorum.after_s / 2):
            self._following_boot = None
        if context.state.entries != self._entries:
            self._entries, self._applied_boot = context.state.entries, boot
            if self._following_boot is None:
                self._following_boot = boot

    def _follow_time(self, now: Instant, ids: Iterable[str]) -> float | None:
        """Notice an absence. Return the time since the previous step, or None if the process did not run."""
        before_boot = self._stepped_boot
        # Only the wall clock spans a restart. If it was set back, the length of the absence is unknown.
        passed_s = now.wall - self.stepped_wall if before_boot is None else now.boot - before_boot
        self._stepped_boot, self.stepped_wall = now.boot, now.wall
        busy_s, self._busy_s = self._busy_s, 0.0
        if not 0 <= passed_s <= AWAY_S + busy_s:
            self.must_ask, self.maybe_outdated = True, tuple(ids)
        return None if before_boot is None or passed_s > PAUSED_S + busy_s else passed_s

    def _follow_majority(self, status: ClusterStatus, boot: float, watched_s: float | None) -> None:
        majority = self.majority
        if status.has_quorum:
            self.others.slow_s.clear()
            self._is_excluded = False
        elif majority.is_held:
            self._is_refused_in_this_loss = False
            if majority.held_s(boot) >= BACK_S:
                self._healed_boot = None
        majority.observe(status, boot, watched_s)
        if majority.held_s(boot) >= LOST_S:
            self.maybe_outdated = None
        if watched_s is None or (not majority.is_held and majority.without_s >= ELECTION_S):
            self._unstable_boot[self._me] = boot
        self.alerter = "" if majority.is_held else status.alerter

    def _plan_polling(self, cluster: ClusterSettings, boot: float) -> None:
        if not self.majority.is_held:
            # Another peer may have lost the majority earlier and sent alerts already.
            self.must_ask |= self.majority.without_s >= cluster.without_quorum.after_s / 2
        self.must_ask &= len(cluster.peers) > 1
        if self.must_ask:
            self._unanswered = frozenset(cluster.peer_names) - {self._me}
        elif self.majority.held_s(boot) > ASK_FOR_S:
            self._unanswered = frozenset()

    def _choose_role(
        self, cluster: ClusterSettings, status: ClusterStatus, own: OwnVotes, boot: float
    ) -> None:
        due_s = cluster.without_quorum.after_s - HANDOVER_S
        is_due = status.has_quorum or self.majority.without_s >= due_s
        has_ledger = status.had_quorum and not status.quarantine
        is_fit = is_due and has_ledger and not self._is_refused and self._me not in cluster.witness_names
        role = Role.UNFIT
        if not status.has_quorum and (status.is_removed or self._is_excluded):
            role = Role.REMOVED
        elif is_fit and not own.unhealthy_reason:
            role = Role.ABLE
        elif is_fit and (own.down or own.up):
            role = Role.RESERVE
        if self._role is Role.RESERVE and not own.unhealthy_reason and self._healed_boot is None:
            self._healed_boot = boot
        if role is not self._role:
            self._role, self._role_boot = role, boot
