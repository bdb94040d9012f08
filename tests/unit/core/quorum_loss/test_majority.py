"""For how long a peer has had a majority, or has been without one."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.lone_peer import ALONE, WELL

from watchtower.core.quorum_loss.majority import Majority, MajorityTimer
from watchtower.core.status import Stall

AWAITED, LOST, RETURNING, STABLE = Majority
STALL = Stall(reason="slow", for_s=7.0)


def after(*steps) -> MajorityTimer:
    """Each step has a status, a time, and the time that was watched since the previous one."""
    timer = MajorityTimer()
    for step in steps:
        timer.observe(*step)
    return timer


@pytest.mark.parametrize(
    ("steps", "state", "since_boot", "without_s"),
    [
        ([(ALONE, 20, None), (ALONE, 22, 2)], AWAITED, 0, 2),
        ([(ALONE, 20, 2), (WELL, 21, 1), (WELL, 30, 9)], RETURNING, 21, 2),
        ([(ALONE, 20, 2), (WELL, 21, 1), (WELL, 31, 10)], STABLE, 21, 0),
        ([(ALONE, 20, 2), (WELL, 21, 1), (ALONE, 22, 1), (ALONE, 23, 1)], LOST, 22, 4),
        ([(WELL, 20, 1), (WELL, 30, 10), (WELL, 90, None)], RETURNING, 90, 0),
        ([(WELL, 20, 1), (replace(WELL, stall=STALL), 21, 1)], LOST, 21, 7),
        ([(WELL, 20, 1), (replace(ALONE, stall=STALL), 21, 1)], LOST, 21, 1),
    ],
    ids=["new", "just back", "stable", "losses add up", "suspended", "stalled", "stalled by a lost link"],
)
def test_the_state_and_its_times(steps, state, since_boot, without_s) -> None:
    timer = after(*steps)
    assert (timer.state, timer.since_boot, timer.without_s) == (state, since_boot, without_s)
    assert timer.is_stable is (state is STABLE)


def test_only_a_majority_that_is_held_has_an_age() -> None:
    assert [after((status, 20, 1)).held_s(25) for status in (WELL, ALONE)] == [5, 0]


def test_answers_count_three_seconds_after_a_loss_and_at_once_after_a_start() -> None:
    assert [after((first, 20, 1), (ALONE, 21, 1)).known_lost_boot for first in (WELL, ALONE)] == [24, 0]
