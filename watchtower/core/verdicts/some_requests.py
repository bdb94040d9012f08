"""What the votes say of a service whose probes succeed and fail by turns (probes/failed_probes.py).

The invariant: it takes a majority of the voters, each with SEPARATE_FAILURES, to say that some requests
fail. That then holds while a majority has seen any failure within the first wait (alerting/flapping.py).
So one peer's bad link causes nothing, and one failure in twenty hardly ever does.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import UnsetType

from watchtower.core.model import (
    SOME_REQUESTS_FAIL,
    UNANSWERED,
    Incident,
    Level,
    Opinion,
    RecentFailures,
    Vote,
)

SEPARATE_FAILURES: Final = 4
APART_S: Final = 2.0
"""The probes of two peers that are closer than this may have met the same brief failure."""
UNRELATED_S: Final = 60.0


def is_struggling(recent: RecentFailures | UnsetType | None) -> bool:
    """True if a vote with these failures is one of those that it takes."""
    return recent.count >= SEPARATE_FAILURES if recent else False


def is_reported(incident: Incident | None) -> bool:
    """True if the open incident has that already. In the wait of an outage it is no condition of its own."""
    if incident is None or not incident.course:
        return False
    is_in_wait = bool(incident.outage_number) and incident.awaits_end and incident.level is Level.PARTIAL
    return is_in_wait or SOME_REQUESTS_FAIL in incident.course.failing_conditions


def failing(votes: Sequence[Vote], voter_count: int, *, was_reported: bool) -> list[RecentFailures]:
    """The failures that still go on, if some requests fail by the votes; else none."""
    recent = _recent(votes)
    ongoing = [one for one in recent if one.is_ongoing]
    agreeing = sum(map(is_struggling, recent))
    return ongoing if 2 * max(agreeing, len(ongoing) if was_reported else 0) > voter_count else []


def failed_wall(votes: Sequence[Vote]) -> float:
    """When a probe last failed outside an outage; 0.0 if none has.

    Probes that get no answer from one peer alone may be lost on that peer's way to the service.
    """
    recent = sorted(_recent(votes), key=lambda one: -one.last_wall)
    believed = (one for place, one in enumerate(recent) if place or one.is_answered or len(votes) == 1)
    return next((one.last_wall for one in believed), 0.0)


def are_by_turns(votes: Sequence[Vote]) -> bool:
    """True if one peer's probes are, or a peer has got over a failure just before that of another began."""
    began_wall = max((vote.since_wall for vote in votes if vote.opinion is Opinion.DOWN), default=0.0)
    over = _recent([vote for vote in votes if vote.opinion is not Opinion.DOWN and not vote.suspect])
    counted = (one for one in over if one.count and one.is_ongoing and one.is_answered)
    return bool(by_turns(votes)) or any(APART_S < began_wall - one.last_wall < UNRELATED_S for one in counted)


def by_turns(votes: Sequence[Vote]) -> list[tuple[int, int]]:
    """The counts of the peers whose probes succeed and fail by turns, with the same doubt about one alone."""
    counting = [(vote, vote.failed_probes) for vote in votes if vote.failed_probes]
    return [count for vote, count in counting if len(counting) > 1 or _was_answered(vote)]


def _was_answered(vote: Vote) -> bool:
    if vote.opinion is Opinion.DOWN:
        return vote.kind not in UNANSWERED
    return vote.recent.is_answered if vote.recent else False


def _recent(votes: Sequence[Vote]) -> list[RecentFailures]:
    return [vote.recent for vote in votes if vote.recent and vote.opinion is not Opinion.UNKNOWN]
