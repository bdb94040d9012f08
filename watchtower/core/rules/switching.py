"""The moments after a revision is applied, in which some peers run it and others do not yet.

The peers have checked the revision and are about to run it, so what it leaves alone is not treated as a
disagreement: the votes, the statuses and the alerter stay. After SWITCH_S, a peer that has not followed is
treated like any other peer with a different configuration.
"""

from __future__ import annotations

from typing import Final

from watchtower.core.model import Instant, State
from watchtower.core.records.revisions import RevisionStage

SWITCH_S: Final = 10.0
"""Twice the difference that is allowed between the clocks of peers."""
LEASE_KEPT_S: Final = 3.0
"""The alerter decides nothing until its configuration is in force, so it waits no longer than a takeover."""


def is_switching(state: State, peer: str, now: Instant, within_s: float = SWITCH_S) -> bool:
    """True if the latest revision or release was just applied, and so were all that the peer has missed."""
    applied = [one for one in state.revisions or () if one.stage is RevisionStage.APPLIED]
    if not applied:
        return False
    running = state.row(peer).revision or max((one.number for one in applied if one.is_release), default=0)
    oldest = next((one for one in applied if one.number > running), applied[-1])
    return abs(now.wall - oldest.decided_wall) < within_s
