"""A majority that comes and goes is one episode, for which the second notice of its loss stays open.

Any peer may send the all-clear, so each counts the notices among the records that the peers share.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from watchtower.core.status import UnconfirmedAlert

WITHIN_S: Final = 600.0
STABLE_S: Final = 300.0
"""After a notice within WITHIN_S of an all-clear, the next all-clear waits for this long with a majority."""


def follows_all_clear(notice: UnconfirmedAlert, alerts: Iterable[UnconfirmedAlert]) -> bool:
    """True if this is the notice of a loss that came soon after the end of another."""
    ended = (alert for alert in alerts if alert.is_notice and not alert.subjects)
    return notice.is_notice and any(0 < notice.at_wall - alert.at_wall <= WITHIN_S for alert in ended)
