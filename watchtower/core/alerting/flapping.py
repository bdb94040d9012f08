"""A subject that keeps failing is one problem, and a relapse that lasts rings. This file has the numbers.

The invariant: people hear of its end only after a wait without a failure, and no failure within that wait
goes on for long without a ring. Only problems that somebody was alerted of count.

Example, with a probe every 30 s: a shop is down at 10:00, 10:10 and 10:20, for a minute each. Each time is
alerted, but the third end is due only at 10:26. The shop dies at 10:24. That gets a quiet note, and rings at
10:26. If it recovers and dies again, that rings after four minutes.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from watchtower.core.ledger import timeline
from watchtower.core.model import Incident, Notice, Problem, ProblemEnd, zero_if_future
from watchtower.core.settings import Service, Settings
from watchtower.core.targets import HeartbeatTarget, PeerTarget

INTERVAL_MAX_S: Final = 60.0
UNPROBED_INTERVAL_S: Final = 30.0
"""The interval of all that is not a probed service."""
MEMORY_INTERVALS: Final = 60
WAIT_INTERVALS: Final = 10
FIRST_WAIT_MAX_S: Final = 300.0
WAIT_MAX_S: Final = 1_800.0
LASTING_INTERVALS: Final = 4
LASTING_MIN_S: Final = 60.0
LASTING_MAX_S: Final = 900.0


def probed(subject: str, settings: Settings) -> Service | None:
    """The subject's service, unless that is a job or a peer."""
    service = settings.services.get(subject)
    return None if service is None or isinstance(service.target, HeartbeatTarget | PeerTarget) else service


def interval_s(subject: str, settings: Settings) -> float:
    """The interval by which the waits of a subject are measured."""
    service = probed(subject, settings)
    return min(service.interval_s, INTERVAL_MAX_S) if service else UNPROBED_INTERVAL_S


def memory_s(subject: str, settings: Settings) -> float:
    """For how long a problem that has ended counts."""
    return MEMORY_INTERVALS * interval_s(subject, settings)


def first_wait_s(its_interval_s: float) -> float:
    """The wait before any doubling. A failed probe that is not confirmed prolongs a wait by this."""
    return min(WAIT_INTERVALS * its_interval_s, FIRST_WAIT_MAX_S)


def wait_s(subject: str, since_wall: float, earlier: Sequence[ProblemEnd], settings: Settings) -> float:
    """The wait of a problem that begins at `since_wall`, after the `earlier` of its kind; 0 if isolated."""
    if not earlier:
        return 0.0
    last, within_s = earlier[-1], memory_s(subject, settings)
    if last.wait_s and since_wall - last.at_wall <= within_s:
        return min(2 * last.wait_s, WAIT_MAX_S)
    is_third = len(earlier) > 1 and since_wall - earlier[-2].since_wall <= within_s
    its_interval_s = interval_s(subject, settings)
    return first_wait_s(its_interval_s) if is_third or since_wall - last.at_wall <= its_interval_s else 0.0


def gets_each_failure(channel: str, notice: Notice, settings: Settings) -> bool:
    """True for a program that is told of each outage and each recovery, while people wait."""
    return settings.traits(channel).follows_each_failure and not notice.group


def rings_wall(incident: Incident, problem: Problem, settings: Settings, now_wall: float) -> float:
    """When the problem's present failure rings if it lasts outside a silence; infinite if it does not.

    It does not ask whether there was an earlier acknowledgement: one given at the pager never reaches us.
    """
    is_acknowledged = incident.ack is not None and incident.ack.at_wall > problem.failed_wall
    if not problem.is_relapse or problem.has_rung or is_acknowledged or incident.muted:
        return math.inf
    first_s = max(LASTING_MIN_S, LASTING_INTERVALS * interval_s(incident.service, settings))
    doubled_s = math.ldexp(first_s, min(problem.rings, 4))  # four doublings always reach the limit
    silenced_wall = zero_if_future(timeline.silenced_until_wall(incident), now_wall)
    return max(problem.failed_wall, silenced_wall) + min(doubled_s, LASTING_MAX_S)
