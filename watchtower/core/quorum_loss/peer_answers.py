"""What the other peers have answered over HTTP, which still works when the log does not."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Final

from msgspec import Struct

from watchtower.core.quorum_loss.unconfirmed import copy_for
from watchtower.core.status import PeerState, UnconfirmedAlert

PRESENT_S: Final = 12.0
"""How long another peer's answer is valid: two rounds and a timeout."""


class Reply(Struct, frozen=True, kw_only=True):
    """Another peer's answer and its time. `knows` has the ids of its unresolved alerts and expected copies.

    Only the recoveries of these alerts are left to that peer. It stops polling once all its alerts are
    resolved, so it would miss a later repeat.
    """

    boot: float
    answer: PeerState
    knows: frozenset[str]


class PeerAnswers:
    """The latest answer of each peer. All peers are polled together, in rounds."""

    def __init__(self) -> None:
        self.asked_boot = -math.inf
        """The start of the latest round."""
        self.answered_boot = -math.inf
        """The start of the latest completed round."""
        self.slow_s: dict[str, float] = {}
        """How long the latest answer took, for the peers that answer only after their round."""
        self._replies: dict[str, Reply] = {}
        self._busy_s: dict[str, float] = {}
        """For how long this peer has been too busy to ask since each answer."""
        self._absent: frozenset[str] = frozenset()

    @property
    def has_completed_round(self) -> bool:
        """True once the peers have been asked, even if none has answered."""
        return math.isfinite(self.answered_boot)

    def complete_round(self, answers: Mapping[str, PeerState], boot: float) -> None:
        """Record the answers of the peers that gave one."""
        for peer, answer in answers.items():
            self._record(peer, answer, boot)
            self.slow_s.pop(peer, None)
        self.answered_boot = self.asked_boot

    def note_slow(self, peer: str, answer: PeerState | None, took_s: float, boot: float) -> bool:
        """Record the result of a slow request. Return False if it has no answer, or an outdated one."""
        self.slow_s.pop(peer, None)
        if answer is None or (peer in self._replies and self._replies[peer].boot > boot - took_s):
            return False
        self._record(peer, answer, boot)
        self.slow_s[peer] = took_s
        return True

    def note_busy(self, for_s: float) -> None:
        """Record that work has put off the next round."""
        for peer in self._busy_s:
            self._busy_s[peer] += for_s

    def _record(self, peer: str, answer: PeerState, boot: float) -> None:
        ids = frozenset(alert.id for alert in answer.alerts if alert.subjects)
        if answer.has_quorum:  # it is about to replace each uncertain alert with copies, or to learn them
            uncertain = (alert for alert in answer.alerts if alert.subjects and not alert.taken_by)
            ids |= {copy_for(alert, channel).id for alert in uncertain for channel in alert.maybe_delivered}
        self._replies[peer] = Reply(boot=boot, answer=answer, knows=ids)
        self._busy_s[peer] = 0.0

    def collect_dropped(self, alerts: Iterable[UnconfirmedAlert], answered: Iterable[str]) -> frozenset[str]:
        """The ids of the alerts that their senders have dropped as undelivered. Call this once a round.

        This takes two answers without it: the first may predate an alert that was learned from a third peer.
        """
        known = {peer: self._replies[peer].knows for peer in answered}
        undelivered = (alert for alert in alerts if not alert.taken_by and alert.by in known)
        before, self._absent = (
            self._absent,
            frozenset(alert.id for alert in undelivered if alert.id not in known[alert.by]),
        )
        return before & self._absent

    def present(self, boot: float) -> dict[str, Reply]:
        """The answers that are still valid. A slow answer is valid until the next slow request ends."""
        replies = self._replies.items()
        return {
            peer: reply
            for peer, reply in replies
            if peer in self.slow_s or boot - reply.boot <= self._valid_s(peer)
        }

    def _valid_s(self, peer: str) -> float:
        """Busy time counts only against a peer that has missed a round since. The others were not asked."""
        return PRESENT_S + self._busy_s[peer] if self.is_current(peer) else PRESENT_S

    def with_quorum(self, boot: float, since_boot: float) -> tuple[str, ...]:
        """The peers that have answered since `since_boot` that they have a majority."""
        replies = self.present(boot).items()
        return tuple(
            sorted(peer for peer, reply in replies if reply.answer.has_quorum and reply.boot >= since_boot)
        )

    def is_current(self, peer: str) -> bool:
        """True if the peer answered in the latest completed round, or answered its latest request late."""
        return peer in self.slow_s or self._replies[peer].boot >= self.answered_boot
