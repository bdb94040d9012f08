"""Which peers have a majority, since when, and whose turn it is to send without one.

Among the peers that reach each other over HTTP, the sender is the first by name that is able to send.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Final

from watchtower.core.alerting.context import Context
from watchtower.core.model import Instant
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
LOST_S: Final = 3.0
"""For this long after a loss of the majority, other peers may still claim to have one."""
AWAY_S: Final = 8.0
"""A peer that did not run for longer cannot know what the others have reported meanwhile."""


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
        # These track when this peer lost and regained the majority, and since when it can notify.
        self._stepped_boot = self._lost_boot = -math.inf
        self.back_boot = self._able_boot = math.inf
        self._healed_boot = math.inf
        """Its first return to health since a loss began. Later ones would let flapping block alerts."""
        self.without_s = 0.0
        self._following_boot, self._applied_boot = math.inf, -math.inf
        """Since when entries of the log keep arriving, and when the latest did."""
        self.is_refused = self._is_reserve = self._is_due = False
        self._refused_boot = -math.inf
        self._entries = 0
        self.is_removed = self._is_excluded = False
        self._unstable_boot: dict[str, float] = {}
        """By peer, the latest time at which it is known to have been without a majority."""

    @property
    def has_quorum(self) -> bool:
        """True if this peer had a majority in the latest step."""
        return self.back_boot < math.inf

    @property
    def is_behind(self) -> bool:
        """True after an absence, while this peer's ledger may be outdated."""
        return self.maybe_outdated is not None

    @property
    def is_notice_undelivered(self) -> bool:
        """True while no channel accepts the notice of the loss, and no other peer is known to notify."""
        if not self.is_refused or self._refused_boot < self._lost_boot:
            return False
        answers = (reply.answer for reply in self.others.present(self._stepped_boot).values())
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
        is_following = not self.has_quorum and self.others.answered_boot >= self._following_boot
        return is_following or not self.must_ask

    @property
    def has_asked_since_loss(self) -> bool:
        """True without a majority, once the other peers have been asked whether they have one."""
        answered_boot = self.others.answered_boot
        return not self.has_quorum and answered_boot > -math.inf and answered_boot >= self._lost_boot + LOST_S

    def note_refusal(self, boot: float) -> None:
        """Record that no channel accepts this peer's messages."""
        self.is_refused, self._refused_boot = True, boot

    def answer(self) -> PeerState:
        """This peer's answer to the others, without its alerts."""
        can_notify = self._able_boot < math.inf
        return PeerState(
            has_quorum=self.has_quorum,
            can_notify=can_notify,
            is_reserve=self._is_reserve,
        )

    def asks(self, now: Instant) -> bool:
        """Begin a round of polling if one is due, and return whether it began."""
        # When the majority returns, new alerts wait for the first answers, so that round starts at once.
        is_awaited = self.must_ask and self.others.asked_boot < self.back_boot <= now.boot
        if not (is_awaited or now.boot - self.others.asked_boot >= ASK_EVERY_S):
            return False
        self.others.asked_boot = now.boot
        return True

    def complete_round(self, answers: Mapping[str, PeerState], boot: float) -> None:
        """Record the answers of the peers that gave one."""
        self.others.complete_round(answers, boot)
        self._is_excluded = is_excluded(self._me, answers.values(), was_excluded=self._is_excluded)
        self._unstable_boot |= {peer: boot for peer, answer in answers.items() if not answer.has_quorum}
        if self.others.answered_boot >= self.back_boot:
            self.must_ask, self._unanswered = False, self._unanswered - answers.keys()

    def elsewhere(self, context: Context) -> tuple[str, ...]:
        """The peers that say that they have a majority. If they do not answer, the log may show one.

        If most peers report a stall although the log advances, the remaining peers are wrong: they may run an
        older release, or never make the writes that fail.
        """
        boot = context.now.boot
        without = 1 + sum(not reply.answer.has_quorum for reply in self.others.present(boot).values())
        if self.others.answered_boot >= self._following_boot and without >= context.settings.majority:
            return ()
        answered = self.others.with_quorum(boot, self._lost_boot + LOST_S)
        is_unreachable = self.alerter and self.alerter not in self.others.present(boot)
        return answered or ((self.alerter,) if is_unreachable else ())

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
        """True on the first peer by name that can notify and knows `alert` (None: for new alerts).

        A removed peer only closes what it has opened. A record with a `key` is about a page of the ledger.
        """
        if self.is_removed:
            is_mine = alert is not None and self._me in (alert.by, *alert.attempts)
            return alert is not None and is_mine and not (alert.key or alert.replaces)
        present = self.others.present(boot)
        sender = present.get(alert.by) if alert else None
        is_sender_alone = sender and self.has_quorum and not sender.answer.has_quorum
        is_spreading = alert and self._may_be_spreading(alert, boot)
        if is_spreading or is_sender_alone or self.others.answered_boot == -math.inf:
            return False
        rivals = {
            peer: reply.answer
            for peer, reply in present.items()
            if reply.answer.has_quorum is self.has_quorum and (alert is None or alert.id in reply.knows)
            if not of_posted or reply.answer.kept is not None
        }
        if able := [peer for peer, answer in rivals.items() if answer.can_notify]:
            return boot - self._able_boot >= HANDOVER_S and self._me < min(able)
        if self._leaves_to_first(rivals):
            return False
        reserve = [peer for peer, answer in rivals.items() if answer.is_reserve]
        is_able = self._able_boot < math.inf
        # A reserve may still be sending, or may have become healthy at the same time.
        is_taking_over = 0 <= boot - self._healed_boot < HANDOVER_S
        if not reserve or (is_able and not is_taking_over):
            return True
        return (is_able or self._is_reserve) and self._me < min(reserve)

    def _may_be_spreading(self, alert: UnconfirmedAlert, boot: float) -> bool:
        """True for one round if an earlier peer may be learning the alert from its sender just now."""
        present = self.others.present(boot)
        is_new = alert.by in present and alert.id in present[alert.by].new
        return self.has_quorum and is_new and min(present) < self._me

    def may_share_turn(self, boot: float) -> bool:
        """True without a majority if an earlier peer can notify.

        This peer then ends only the alerts that the other did not know, but may have learned since.
        """
        earlier = (reply.answer for peer, reply in self.others.present(boot).items() if peer < self._me)
        return not self.has_quorum and any(answer.can_notify and not answer.has_quorum for answer in earlier)

    def _leaves_to_first(self, rivals: Iterable[str]) -> bool:
        """Early in a loss no peer says yet that it can notify, so each would send the same recovery."""
        return not self._is_due and any(peer < self._me for peer in rivals)

    def is_sender(self, boot: float, after_s: float, *, of_posted: bool) -> bool:
        """True if there has been no majority for `after_s`, and it is this peer's turn to send."""
        is_due = self.has_asked_since_loss and self.without_s >= after_s
        return is_due and self.is_my_turn(boot, of_posted=of_posted)

    def awaits_sender(self, cluster: ClusterSettings) -> bool:
        """True from the loss of the majority until the peers have had the time to agree on a sender."""
        return not self.has_quorum and self.without_s < cluster.without_quorum.after_s + HANDOVER_S

    def is_first(self, boot: float, cluster: ClusterSettings) -> bool:
        """True if this is the first by name of the reachable peers that buffer alerts.

        Witnesses come last.
        """
        rivals = (peer for peer, reply in self.others.present(boot).items() if reply.answer.kept is not None)
        return self._me == min((self._me, *rivals), key=lambda peer: (peer in cluster.witness_names, peer))

    def _follow_log(self, context: Context) -> None:
        boot = context.now.boot
        if boot - self._applied_boot > min(STILL_S, context.settings.cluster.without_quorum.after_s / 2):
            self._following_boot = math.inf
        if context.state.entries != self._entries:
            self._entries = context.state.entries
            self._following_boot, self._applied_boot = min(self._following_boot, boot), boot

    def observe(self, context: Context, status: ClusterStatus, own: OwnVotes, ids: Iterable[str]) -> None:
        """Update the time without a majority, and whether this peer can notify.

        `ids` are the ids of its alerts.
        """
        boot, cluster = context.now.boot, context.settings.cluster
        self._follow_log(context)
        passed_s, self._stepped_boot = boot - self._stepped_boot, boot
        is_paused = passed_s > PAUSED_S
        # Only the wall clock spans a restart. If it was set back, the length of the absence is unknown.
        away_s = context.now.wall - self.stepped_wall if passed_s == math.inf else passed_s
        self.stepped_wall = context.now.wall
        if not 0 <= away_s <= AWAY_S:
            self.must_ask, self.maybe_outdated = True, tuple(ids)
        if status.has_quorum:
            self.others.slow_s.clear()
            self.back_boot = boot if is_paused else min(self.back_boot, boot)
            self.without_s = 0.0 if self.is_back(boot) else self.without_s
            if boot - self.back_boot >= LOST_S:
                self.maybe_outdated = None
        else:
            self._lost_boot = boot if self.has_quorum else self._lost_boot
            self._healed_boot = math.inf if self.is_back(boot) else self._healed_boot
            self.back_boot = math.inf
            self.without_s += 0.0 if is_paused else passed_s
            if status.stall and status.can_write:  # a stall is noticed later than a lost link
                self.without_s = max(self.without_s, status.stall.for_s)
            # Another peer may have lost the majority earlier and sent alerts already.
            self.must_ask |= self.without_s >= cluster.without_quorum.after_s / 2
        # An election does not count, or frequent ones would keep the notice open.
        if is_paused or (not status.has_quorum and self.without_s >= BACK_S / 2):
            self._unstable_boot[self._me] = boot
        self.alerter = "" if status.has_quorum else status.alerter
        self.must_ask &= len(cluster.peers) > 1
        if self.must_ask:
            self._unanswered = frozenset(cluster.peer_names) - {self._me}
        elif boot - self.back_boot > ASK_FOR_S:
            self._unanswered = frozenset()
        self._is_due = self.has_quorum or self.without_s >= cluster.without_quorum.after_s - HANDOVER_S
        self._is_excluded &= not status.has_quorum
        self.is_removed = not status.has_quorum and (status.is_removed or self._is_excluded)
        has_ledger = status.had_quorum and not (status.quarantine or self.is_removed)
        is_fit = self._is_due and has_ledger and not self.is_refused and self._me not in cluster.witness_names
        self._able_boot = min(self._able_boot, boot) if is_fit and not own.unhealthy_reason else math.inf
        if self._is_reserve and not own.unhealthy_reason:
            self._healed_boot = min(self._healed_boot, boot)
        self._is_reserve = is_fit and bool(own.unhealthy_reason and (own.down or own.up))

    def stable_s(self, boot: float, sender: str) -> float:
        """For how long this peer and the sender of a notice have had a majority, as far as it knows."""
        return boot - max(self._unstable_boot.get(peer, 0.0) for peer in (self._me, sender))

    def is_back(self, boot: float) -> bool:
        """True once the majority has returned and is stable."""
        return boot - self.back_boot >= BACK_S
