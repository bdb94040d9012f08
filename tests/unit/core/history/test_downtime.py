"""When the subject of an incident was down, by its course and by the timeline of an earlier release."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import astuple, replace
from support.history.courses import closed, flapping, stored, with_course

from watchtower.core.history.downtime import downtime, level_since_wall
from watchtower.core.model import Incident

NOW = 1_000
Recorded = Callable[[Incident], Incident]
both_releases = pytest.mark.parametrize("recorded", [with_course, replace], ids=["course", "timeline"])


def _downtime(incident: Incident) -> tuple[float, ...] | None:
    found = downtime(incident, NOW)
    return astuple(found) if found else None


@both_releases
@pytest.mark.parametrize(
    ("statuses", "since_until_length_count", "level_since"),
    [
        ("down 100", (100, 0, 900, 1), 100),
        ("degraded 100", None, 100),
        ("degraded 100, partial 200", None, 200),
        ("degraded 100, down 980", (980, 0, 20, 1), 980),
        ("degraded 100, down 500, degraded 520", (500, 520, 20, 1), 520),
        ("degraded 100, down 500, degraded 520, degraded 600", (500, 520, 20, 1), 520),
        ("down 100, degraded 130, down 990", (990, 0, 40, 2), 990),
    ],
)
def test_an_open_incident(
    recorded: Recorded, statuses: str, since_until_length_count: object, level_since: int
) -> None:
    incident = recorded(stored(statuses))
    assert (_downtime(incident), level_since_wall(incident)) == (since_until_length_count, level_since)


@both_releases
@pytest.mark.parametrize(
    ("statuses", "expected"),
    [
        ("degraded 100", None),
        ("degraded 100, down 880", (880, 900, 20, 1)),
        ("degraded 100, down 500, degraded 520", (500, 520, 20, 1)),
    ],
)
def test_a_closed_incident(recorded: Recorded, statuses: str, expected: object) -> None:
    incident = closed(recorded(stored(statuses)), 900)
    assert (_downtime(incident), level_since_wall(incident)) == (expected, 900)


def test_flapping_counts_neither_the_gaps_nor_the_wait() -> None:
    failing = flapping(stored("down 100, up 110, down 990"))
    assert (_downtime(failing), level_since_wall(failing)) == ((100, 0, 20, 1), 990)
    waiting = flapping(stored("down 100, up 110, down 200, up 215"))
    for incident in (waiting, closed(waiting, 815)):
        assert (_downtime(incident), level_since_wall(incident)) == ((100, 215, 25, 1), 215)


def test_an_outage_that_began_as_partial_is_down_only_from_then_on() -> None:
    course = with_course(stored("down 100")).course
    assert level_since_wall(stored("partial 100, down 700", course=course)) == 700


def test_an_outage_that_the_timeline_has_lost_still_counts() -> None:
    whole = with_course(stored("degraded 100, down 500, degraded 520, degraded 600"))
    cut = replace(whole, timeline=whole.timeline[-1:])
    assert (_downtime(cut), level_since_wall(cut)) == ((500, 520, 20, 1), 520)
