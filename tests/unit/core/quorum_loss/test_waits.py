"""How long a peer without a majority waits before it reports the end of one of the ledger's problems."""

from __future__ import annotations

from typing import Any

import pytest
from support.core.builders import WALL, down, instant, service, view
from support.core.lone_peer import config
from support.core.records import incident, problem

from watchtower.core.alerting.context import Context
from watchtower.core.model import Acknowledgement, Course, Flapping, Opinion, State, Vote
from watchtower.core.quorum_loss.waits import Wait, is_failure_news
from watchtower.core.status import OwnVotes

SETTINGS = config(service("web", interval_s=20.0))
FOUR_PROBES_S = 80
UP, UNKNOWN, DOWN = OwnVotes(up=frozenset({"web"})), OwnVotes(), OwnVotes(down={"web": down()})
WARNED = OwnVotes(warned={"web": Vote(opinion=Opinion.DEGRADED)})
FLAPPING = {"flapping": Flapping.BEGUN, "gap_s": 50}
TWO_GAPS_S = 100


def wait_of(course: Course, **fields: Any) -> Wait:
    """The wait as it begins at time 0."""
    opened = incident(course=course, **fields)
    return Wait(opened, opened.problem, Context(State(), SETTINGS, view(), instant(0)))


@pytest.mark.parametrize(
    ("course", "is_news"),
    [
        (Course(), False),
        (Course(outage=problem(1)), False),
        (Course(outage=problem(1, well_wall=9)), True),
        (Course(outage=problem(1, flapping=Flapping.RELAPSED)), True),
    ],
)
def test_a_failure_is_news_after_a_pause(course: Course, is_news: bool) -> None:
    assert is_failure_news(incident(course=course), SETTINGS) is is_news


@pytest.mark.parametrize(
    ("fields", "own", "ends_boot"),
    [
        ({}, DOWN, 30),
        ({}, UNKNOWN, 30),
        (FLAPPING, UP, 30),
        (FLAPPING, UNKNOWN, 29.5 + FOUR_PROBES_S),
        (FLAPPING, WARNED, 29.5 + TWO_GAPS_S),
        (FLAPPING, DOWN, 29.5 + TWO_GAPS_S),
    ],
)
def test_only_the_wait_of_a_flapping_warning_is_prolonged(fields, own, ends_boot) -> None:
    wait = wait_of(Course(warning=problem(well_wall=WALL - 1, ends_wall=WALL + 30, **fields)))
    running = [wait.is_running]
    for votes, boot in ((own, 29.5), (UP, ends_boot - 0.25), (UP, ends_boot)):
        wait.follow(votes, boot)
        running.append(wait.is_running)
    assert running == [True, True, True, False]


@pytest.mark.parametrize(("boot", "holds"), [(FOUR_PROBES_S - 0.5, True), (FOUR_PROBES_S, False)])
def test_an_acknowledgement_holds_until_a_failure_has_lasted(boot: float, holds: bool) -> None:
    ack = Acknowledgement(by="jane", note="", at_wall=20)
    wait = wait_of(Course(outage=problem(1, **FLAPPING)), ack=ack)
    wait.follow(DOWN, boot)
    assert (wait.is_acknowledged, wait.is_running) == (holds, holds)
