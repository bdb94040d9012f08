"""The rows of heartbeats through changes of the configuration. The scenarios show the messages."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, service, settings

from watchtower.core import commands as c
from watchtower.core.model import Heartbeat
from watchtower.core.settings import Settings
from watchtower.core.targets import HeartbeatTarget

JOB = service("job", HeartbeatTarget(period_s=3_600.0), formerly=("old",))
ACTIVE, PAUSED = settings(JOB), settings(paused=("job",), paused_services={"job": JOB})
NOW = WALL + 100
PINGED, ADDED, AT_REST = (
    Heartbeat(at_wall=WALL),
    Heartbeat(added_wall=WALL),
    Heartbeat(at_wall=WALL, is_paused=True),
)


def settled(rows: dict[str, Heartbeat], config: Settings) -> dict[str, Heartbeat]:
    book = Book()
    book.state = replace(book.state, heartbeats=rows)
    for _ in range(5):
        commands = [one for one in book.decided(config, 100.0)[0] if isinstance(one, c.Arm | c.Forget)]
        for command in commands:
            book.must("a", c.decode(c.encode(book.entry("a", command))).command)
    assert not commands
    return book.state.heartbeats


@pytest.mark.parametrize(
    ("rows", "config", "expected"),
    [
        ({}, ACTIVE, Heartbeat(added_wall=NOW)),
        ({"job": ADDED}, ACTIVE, ADDED),
        ({"job": Heartbeat(text="log")}, ACTIVE, Heartbeat(text="log", added_wall=NOW)),
        ({"job": Heartbeat(added_wall=NOW + 9_999)}, ACTIVE, Heartbeat(added_wall=NOW)),
        ({"job": Heartbeat(resumed_wall=NOW + 9_999)}, ACTIVE, Heartbeat(resumed_wall=NOW)),
        ({"job": ADDED}, PAUSED, None),
        ({"job": PINGED, "job/1": Heartbeat(started_wall=WALL)}, PAUSED, AT_REST),
        ({"job": AT_REST}, settings(), None),
        ({"job": AT_REST}, settings(service("job")), None),
        ({"old": ADDED}, ACTIVE, ADDED),
        ({"old": PINGED, "job": ADDED}, ACTIVE, PINGED),
        ({"old": Heartbeat(at_wall=WALL - 1), "job": PINGED}, ACTIVE, PINGED),
        ({"old": replace(PINGED, failed_wall=NOW)}, PAUSED, AT_REST),
        ({"old": AT_REST}, ACTIVE, replace(PINGED, resumed_wall=NOW)),
    ],
)
def test_the_row_follows_the_configuration(rows, config, expected) -> None:
    assert settled(rows, config) == ({"job": expected} if expected else {})


def test_many_long_names_fit_into_entries() -> None:
    jobs = [replace(JOB, name=f"{number:063}", formerly=(f"x{number:062}",)) for number in range(900)]
    paused = {one.name: one for one in jobs[600:]}
    rows = dict.fromkeys((*(one.formerly[0] for one in jobs[:300]), *paused), PINGED)
    config = settings(*jobs[:600], paused=tuple(paused), paused_services=paused)
    assert settled(rows, config).keys() == {one.name for one in jobs}
