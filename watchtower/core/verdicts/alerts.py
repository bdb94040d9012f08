"""The verdicts on alerts from Prometheus. They follow from the ledger and the time, without votes."""

from __future__ import annotations

import math
from typing import Final

from watchtower.core.alerts import AHEAD_S
from watchtower.core.ledger.peers import BLIND_GAP_S
from watchtower.core.model import Level, State, Verdict, Watch
from watchtower.core.prometheus import alert_level, alert_summary

EXPIRED: Final = "neither sent again nor resolved in time: Prometheus may be down, or the rule is gone"
RESEND_WITHIN_S: Final = 3_600.0
_RESOLVED: Final = Verdict(level=Level.UP, reason="resolved by Prometheus")
_EXPIRED: Final = Verdict(level=Level.UP, reason=EXPIRED)


def alert_verdict(state: State, subject: str, watch: Watch, now_wall: float) -> Verdict:
    """After a time in which the cluster could not receive resends, an open alert gets its lifetime again."""
    alert = (state.alerts or {})[subject]
    since_wall = now_wall if now_wall - watch.last_wall > BLIND_GAP_S else watch.since_wall
    awaited_wall = since_wall + min(alert.ends_wall - alert.received_wall, RESEND_WITHIN_S)
    # A peer whose clock is ahead takes every resend for an end, until it learns that its clock is off.
    if alert.is_resolved and alert.ends_wall <= now_wall + AHEAD_S:
        return _RESOLVED
    if now_wall < alert.expires_wall or (now_wall < awaited_wall and state.service(subject).open):
        reason, began_wall = alert_summary(alert), min(alert.starts_wall, alert.received_wall)
        return Verdict(level=alert_level(alert), reason=reason, since_wall=began_wall)
    return _EXPIRED


def lasts_s(state: State, subject: str, now_wall: float) -> float:
    """How long the verdict holds at least, unless the alert or its incident changes."""
    alert = (state.alerts or {})[subject]
    left_s = (alert.ends_wall - AHEAD_S if alert.is_resolved else alert.expires_wall) - now_wall
    if left_s > 0:
        return left_s
    return 0.0 if state.service(subject).open and not alert.is_resolved else math.inf
