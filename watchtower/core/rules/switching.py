"""The moments after a revision is applied, in which some peers run it and others do not yet.

Every peer has checked the revision and is about to run it, so what it leaves alone is not treated as a
disagreement: the votes, the statuses and the alerter stay. After SWITCH_S, a peer that has not followed is
treated like any other peer with a different configuration.
"""

from __future__ import annotations

from typing import Final

from watchtower.core.model import Instant, State
from watchtower.core.records.revisions import base_of, by_number
from watchtower.core.versions import KEPT_VOTES_SINCE

SWITCH_S: Final = 10.0
"""Twice the difference that is allowed between the clocks of peers."""
LEASE_KEPT_S: Final = 3.0
"""The alerter decides nothing until its configuration is in force, so it waits no longer than a takeover."""


def is_switching(state: State, now: Instant, within_s: float = SWITCH_S) -> bool:
    """True just after a revision or a release was applied."""
    latest = by_number(state.revisions, base_of(state.revisions))
    return (
        latest is not None
        and state.gate >= KEPT_VOTES_SINCE
        and abs(now.wall - latest.decided_wall) < within_s
    )
