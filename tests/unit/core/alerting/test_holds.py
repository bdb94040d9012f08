"""When the alert of a dependent is sent, with default timers. It fails at 40 s, and opens at 40.5 s."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.core.alerter import Alerter
from support.core.builders import WALL

from watchtower.config import estimate
from watchtower.core.model import Opinion, ResultKind, Vote

FILE = """
notify: {hook: "json://hook.test"}
services:
  disk: {url: "tcp://disk.test:1", timeout: 30s, confirm: {failures: 5}}
  db: "tcp://db.test:1"
  replica: "tcp://replica.test:1"
  cache: {url: "tcp://cache.test:1", timeout: 3s}
  api: {url: "http://api.test", needs: db}
  shop: {url: "http://shop.test", needs: %s}
"""
SUSPECT = Vote(opinion=Opinion.UP, suspect=True)
DOWN = Vote(opinion=Opinion.DOWN, since_wall=WALL + 39)
DEGRADED = Vote(opinion=Opinion.DEGRADED)
AWAITED = replace(DOWN, suspect=True)


def failing(folder: Path, needs: str = "db", more: str = "", **votes: Vote) -> Alerter:
    it = Alerter(folder, FILE % needs + more).until(40)
    it.votes = {"shop": DOWN, **votes}
    return it


def alerts(it: Alerter, until_s: float) -> list[float]:
    return [
        at_s
        for at_s, _, message in it.until(until_s).got
        if re.match(r"\[(DOWN|WORSE).* shop", message.subject)
    ]


@pytest.mark.parametrize(
    ("needs", "more", "votes", "held_s"),
    [
        ("db", "", {}, 1),
        ("db", "", {"db": SUSPECT}, 24),
        ("api", "", {"db": SUSPECT}, 24),
        ("disk", "", {"disk": SUSPECT}, 60),
        ("[disk, cache]", "", {"cache": SUSPECT}, 10),
        ("[{any_of: [db, replica]}]", "", {"db": SUSPECT}, 1),
        ("[{any_of: [db, replica]}]", "", {"db": SUSPECT, "replica": DOWN}, 24),
        ("db", "", {"db": DEGRADED}, 5),
        ("db", "", {"db": Vote(opinion=Opinion.UNKNOWN, kind=ResultKind.PENDING)}, 24),
        ("db", "", {"db": Vote(opinion=Opinion.UNKNOWN, text="no token")}, 5),
        ("db", "", {"db": SUSPECT, "shop": replace(DOWN, since_wall=WALL + 19)}, 13),
        ("db", "", {"shop": AWAITED}, 24),
        ("db", "alerting: {hold: 5s}", {"db": SUSPECT}, 5),
        ("db", "alerting: {hold: 65s}", {"db": DEGRADED}, 65),
        ("db", "alerting: {hold: 65s}", {}, 1),
        ("db", "alerting: {hold: 0s}", {"db": SUSPECT}, 0),
        ("db", "alerting: {suppress: 0s}", {"db": SUSPECT}, 5),
    ],
)
def test_the_wait_for_a_cause(tmp_path: Path, needs: str, more: str, votes: dict, held_s: float) -> None:
    assert alerts(failing(tmp_path, needs, more, **votes), 45 + held_s) == [40.5 + held_s]


def test_needs_that_take_turns_do_not_restart_the_wait(tmp_path: Path) -> None:
    it = failing(tmp_path, "[db, replica]", db=SUSPECT).until(60)
    it.votes = {"shop": DOWN, "replica": SUSPECT}
    assert alerts(it, 95) == [64.5]
    assert it.incident("shop").muted is None


@pytest.mark.parametrize(
    ("votes", "more", "held_s"),
    [
        ({"shop": DOWN}, "", 59.5),
        ({"shop": AWAITED}, "", 63.5),
        ({"shop": replace(DOWN, kind=ResultKind.TIMEOUT)}, "", 59.5),
        ({"shop": DOWN, "db": SUSPECT}, "", 59.5),
        ({"shop": AWAITED}, "alerting: {hold: 5s}", 5),
    ],
)
def test_the_wait_after_a_cause(tmp_path: Path, votes: dict, more: str, held_s: float) -> None:
    """The minute counts from the recovery, which is one pass before the hold."""
    it = failing(tmp_path, more=more, db=DOWN).until(50)
    it.votes = votes
    assert alerts(it, 120) == [51 + held_s]


@pytest.mark.parametrize(
    ("first", "then", "expected"),
    [({}, SUSPECT, [60.5]), ({"db": SUSPECT}, SUSPECT, [85]), ({"db": SUSPECT}, DOWN, [])],
)
def test_a_service_that_gets_worse_waits_too(tmp_path: Path, first: dict, then: Vote, expected: list) -> None:
    it = failing(tmp_path, shop=DEGRADED).until(60)
    it.votes = {"shop": replace(DOWN, since_wall=WALL + 59), **first}
    it.until(62).votes["db"] = replace(then, since_wall=WALL + 59)
    assert alerts(it, 120) == expected


@pytest.mark.parametrize(("more", "expected_s"), [("", 49), ("alerting: {hold: 30s}", 66)])
def test_check_includes_the_wait(tmp_path: Path, more: str, expected_s: float) -> None:
    settings = Alerter(tmp_path, FILE % "db" + more).settings
    times_s = [estimate.alert_s(settings.services[name], settings) for name in ("db", "shop")]
    assert times_s == pytest.approx([36, expected_s])


def test_a_service_that_gets_a_route_by_getting_worse_waits_too(tmp_path: Path) -> None:
    routes = "routes: [{match: {severity: critical}, notify: hook}, {notify: []}]"
    it = failing(tmp_path, more=routes, shop=DEGRADED).until(60)
    it.votes = {"shop": replace(DOWN, since_wall=WALL + 59), "db": SUSPECT}
    assert alerts(it, 90) == [85]


def test_a_service_that_gets_worse_than_its_inhibition_does_not_wait(tmp_path: Path) -> None:
    rule = "inhibitions: [{source: {service: cache}, target: {level: degraded}}]"
    it = failing(tmp_path, more=rule, shop=DEGRADED, cache=DOWN).until(60)
    it.votes["shop"] = DOWN
    assert alerts(it, 65) == [61]


def test_a_single_peer_alerts_within_a_minute(tmp_path: Path) -> None:
    settings = Alerter(tmp_path, FILE % "db").settings
    assert estimate.alert_s(replace(settings.services["shop"], voters=("a",)), settings) == 60
