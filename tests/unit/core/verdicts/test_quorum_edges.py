"""Edge cases of the majority rules: missing counts, and a status without failing votes.

These cases complement test_quorum.py. Each detects a mutant (see tests/mutation).
"""

from __future__ import annotations

import pytest
from support.core.builders import WALL

from watchtower.core.model import Level, Opinion, Vote
from watchtower.core.verdicts import quorum


@pytest.mark.parametrize("level", [Level.DOWN, Level.DEGRADED])
def test_what_is_not_counted_is_missing(level: Level) -> None:
    """An opinion that is not listed has zero votes, so all votes are missing and could be failures."""
    assert quorum.could_be(level, {}, 1)


@pytest.mark.parametrize(("suspect", "level"), [(False, Level.UP), (True, None)])
def test_a_single_vote_ends_an_incident_only_if_its_probe_succeeded(
    *, suspect: bool, level: Level | None
) -> None:
    """One peer has opened it, and no longer votes."""
    votes = [Vote(opinion=Opinion.UP, suspect=suspect)]
    assert quorum.judge(votes, 3, now_wall=WALL, partial_after_s=120.0, opened_by=1).level is level


@pytest.mark.parametrize(
    ("third", "suspect", "is_partial", "level"),
    [
        (Opinion.UNKNOWN, True, True, None),
        (Opinion.UNKNOWN, False, True, Level.UP),
        (Opinion.UNKNOWN, True, False, Level.UP),
        (Opinion.UP, True, True, Level.UP),
    ],
)
def test_a_partial_outage_that_loses_its_witness_lasts_while_it_may_be_spreading(
    *, third: Opinion, suspect: bool, is_partial: bool, level: Level | None
) -> None:
    votes = [Vote(opinion=Opinion.UP, suspect=suspect), Vote(opinion=Opinion.UP), Vote(opinion=third)]
    verdict = quorum.judge(votes, 3, now_wall=WALL, partial_after_s=120.0, opened_by=1, is_partial=is_partial)
    assert verdict.level is level


@pytest.mark.parametrize("n", [1, 2, 3, 4, 5, 6, 7])
@pytest.mark.parametrize("level", [Level.DOWN, Level.DEGRADED])
def test_half_is_no_majority(level: Level, n: int) -> None:
    """A failing status is impossible once at most half of the peers could still vote for it."""
    enough = n - n // 2
    assert not quorum.could_be(level, {Opinion.UP: enough}, n)
    assert quorum.could_be(level, {Opinion.UP: enough - 1}, n)


def test_without_a_failing_vote_there_is_no_start_time() -> None:
    good = [Vote(opinion=Opinion.UP, since_wall=WALL)] * 2
    assert quorum.judge(good, 3, now_wall=WALL, partial_after_s=120.0).since_wall == 0.0
