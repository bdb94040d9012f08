"""The status of a service whose named peers are partly missing."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import instant, service

from watchtower.core.model import Evidence, Incident, Level, Opinion, PeerRow, ServiceRow, State, Vote
from watchtower.core.phrases import meaning_of
from watchtower.core.verdicts import quorum
from watchtower.core.verdicts.evaluate import remember
from watchtower.core.verdicts.placement import by_the_rest, is_unprobed
from watchtower.core.verdicts.unknown import needs_update

VOTES = {
    "up": Vote(opinion=Opinion.UP, since_wall=10.0),
    "recovered": Vote(opinion=Opinion.UP, since_wall=90.0),
    "restarted": Vote(opinion=Opinion.UP, since_wall=56.0),
    "down": Vote(opinion=Opinion.DOWN, since_wall=90.0),
    "slow": Vote(opinion=Opinion.DEGRADED, since_wall=90.0),
    "pending": Vote(opinion=Opinion.UNKNOWN),
}


@pytest.mark.parametrize(
    ("seen", "missing", "incident", "level", "unconfirmed"),
    [
        ("down", "b", "", Level.DOWN, True),
        ("up", "b", "", Level.UP, True),
        ("down slow", "cd", "", Level.DEGRADED, True),
        ("down up", "cd", "", None, False),
        ("down pending", "cd", "", None, False),
        ("down pending", "c", "", None, False),
        ("down down", "c", "", Level.DOWN, False),
        ("restarted", "b", "down: down down", Level.UP, True),
        ("recovered", "bc", "down: up down down", Level.UP, True),
        ("up", "bc", "down: up down down", None, False),
        ("restarted", "bc", "down: up down down", None, False),
        ("down", "b", "partial: down up", None, False),
        ("down", "b", "partial: degraded up", Level.DOWN, True),
        ("", "ab", "", None, False),
    ],
)
def test_the_rest_decide(seen, missing, incident, level, unconfirmed) -> None:
    votes = dict(zip("abcd", map(VOTES.get, seen.split()), strict=False))
    peers = (*votes, *missing)
    state = State(members=peers, peers={"a": PeerRow(joined_wall=55.0)})
    if incident:
        was, *opinions = incident.replace(":", "").split()
        evidence = (
            Evidence(peer=peer, opinion=Opinion(one)) for peer, one in zip(peers, opinions, strict=True)
        )
        opened = Incident(
            number=1,
            service="wiki",
            level=Level(was),
            reason="",
            since_wall=50.0,
            opened_wall=51.0,
            evidence=tuple(evidence),
        )
        state = replace(state, incidents={1: opened}, services={"wiki": ServiceRow(incident=1, open=True)})
    usual = quorum.judge(list(votes.values()), len(peers), now_wall=100.0, partial_after_s=120.0)
    verdict = by_the_rest(usual, votes, service("wiki", voters=peers, is_pinned=True), state, tuple(missing))
    assert (verdict.level, verdict.meaning.is_unconfirmed) == (level, unconfirmed)
    assert is_unprobed(verdict) is (not votes)


@pytest.mark.parametrize(
    ("reason", "is_news"),
    [
        ("cannot judge 8 services: nobody probes lab, x, y and 5 more without b and c", True),
        ("cannot judge 3 services: nobody probes lab, x, y without b", False),
        ("cannot judge 14 services: no peer has an eligible vote; nobody probes lab without a and b", False),
    ],
)
def test_the_loss_of_another_site_is_alerted_again(reason, is_news) -> None:
    earlier = "cannot judge 13 services: nobody probes lab, x, y and 10 more without a and b"
    assert needs_update(meaning_of(reason), meaning_of(earlier), 1.0) is is_news


def test_time_without_named_peers_does_not_count_against_one_that_returns() -> None:
    undecided = quorum.judge([], 1, now_wall=0.0, partial_after_s=120.0)
    unprobed = by_the_rest(undecided, {}, service("wiki", voters=("a",), is_pinned=True), State(), ("a",))
    held = remember(remember(None, unprobed, instant(10.0)), undecided, instant(900.0))
    assert remember(held, undecided, instant(905.0)).since_boot == 900.0
