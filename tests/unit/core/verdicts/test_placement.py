"""The status of a service whose named peers are partly missing."""

from __future__ import annotations

import pytest

from watchtower.core.model import Incident, Level, Opinion, Vote
from watchtower.core.verdicts import quorum
from watchtower.core.verdicts.placement import by_the_rest, is_unconfirmed, is_unprobed

VOTES = {
    "up": Vote(opinion=Opinion.UP, since_wall=10.0),
    "recovered": Vote(opinion=Opinion.UP, since_wall=90.0),
    "down": Vote(opinion=Opinion.DOWN, since_wall=90.0),
    "slow": Vote(opinion=Opinion.DEGRADED, since_wall=90.0),
    "pending": Vote(opinion=Opinion.UNKNOWN),
}


@pytest.mark.parametrize(
    ("seen", "missing", "incident", "level", "unconfirmed"),
    [
        ("down", "b", None, Level.DOWN, True),
        ("up", "b", None, Level.UP, True),
        ("down slow", "cd", None, Level.DEGRADED, True),
        ("down up", "cd", None, None, False),
        ("down pending", "cd", None, None, False),
        ("down pending", "c", None, None, False),
        ("down down", "c", None, Level.DOWN, False),
        ("recovered", "b", Level.DOWN, Level.UP, True),
        ("up", "bc", Level.DOWN, None, False),
        ("down", "b", Level.PARTIAL, None, False),
        ("", "ab", None, None, False),
    ],
)
def test_the_rest_decide(seen, missing, incident, level, unconfirmed) -> None:
    votes = [VOTES[word] for word in seen.split()]
    n = len(votes) + len(missing)
    opened = incident and Incident(
        number=1, service="wiki", level=incident, reason="", since_wall=50.0, opened_wall=51.0
    )
    usual = quorum.judge(votes, n, now_wall=100.0, partial_after_s=120.0)
    verdict = by_the_rest(usual, votes, n, tuple(missing), opened)
    assert (verdict.level, is_unconfirmed(verdict.reason)) == (level, unconfirmed)
    assert is_unprobed(verdict) is (not votes)
