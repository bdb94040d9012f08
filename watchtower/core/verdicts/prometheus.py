"""The statuses of alerts from Prometheus. They follow from the ledger and the time, without votes."""

from __future__ import annotations

import math
from typing import Final

from watchtower.core.ledger.peers import BLIND_GAP_S
from watchtower.core.meanings import CLOSE_REASONS, CloseCause, Meaning
from watchtower.core.model import Level, State, Verdict, Watch
from watchtower.core.records.prometheus import AHEAD_S, Alert
from watchtower.core.schema.prometheus import alert_level, alert_summary

RESEND_WITHIN_S: Final = 3_600.0
KEPT_WRITTEN_S: Final = 10.0
"""After a loss of the majority, the peers have this long to write the resends that they have kept."""
RESOLVED: Final = "resolved by Prometheus"
_RESOLVED: Final = Verdict(level=Level.UP, reason=RESOLVED)
_EXPIRED: Final = Verdict(
    level=Level.UP, reason=CLOSE_REASONS[CloseCause.EXPIRED], meaning=Meaning(close_cause=CloseCause.EXPIRED)
)


def alert_verdict(
    state: State, subject: str, watch: Watch, now_wall: float, with_quorum_s: float = math.inf
) -> Verdict:
    """The status of a stored alert.

    If the cluster could not receive resends for a while, an open alert gets its full lifetime again.
    """
    alert = (state.alerts or {})[subject]
    since_wall = now_wall if now_wall - watch.last_wall > BLIND_GAP_S else watch.since_wall
    waited_s = min(now_wall - since_wall, with_quorum_s if with_quorum_s < KEPT_WRITTEN_S else math.inf)
    return verdict_at(
        alert, now_wall, is_awaited=max(waited_s, 0.0) < lifetime_s(alert) and state.service(subject).open
    )


def lifetime_s(alert: Alert) -> float:
    """How long to wait for the next resend; 0 if a peer without a majority has seen the alert expire."""
    return min(round(alert.ends_wall - alert.received_wall, 2), RESEND_WITHIN_S)


def verdict_at(alert: Alert, now_wall: float, *, is_awaited: bool) -> Verdict:
    """The status of an alert at `now_wall`. It does not expire while a resend `is_awaited`."""
    # A peer whose clock is ahead takes every resend for a resolution until it learns of the skew.
    if alert.is_resolved and alert.ends_wall <= now_wall + AHEAD_S:
        return _RESOLVED
    if now_wall < alert.expires_wall or is_awaited:
        reason, began_wall = alert_summary(alert), min(alert.starts_wall, alert.received_wall)
        return Verdict(level=alert_level(alert), reason=reason, since_wall=began_wall)
    return _EXPIRED


def lasts_s(state: State, subject: str, now_wall: float) -> float:
    """How long the status holds at least, unless the alert or its incident changes."""
    alert = (state.alerts or {})[subject]
    left_s = (alert.ends_wall - AHEAD_S if alert.is_resolved else alert.expires_wall) - now_wall
    if left_s > 0:
        return left_s
    return 0.0 if state.service(subject).open and not alert.is_resolved else math.inf
