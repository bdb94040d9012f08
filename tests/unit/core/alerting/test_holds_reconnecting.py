"""A cause explains while it fails, and for a minute after each recovery."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.day import VOTES, Day

from watchtower.core import commands as c
from watchtower.core.model import Matcher, Silence, SilenceKind

FILE = """
notify: {chat: json://chat.test}
services:
  db: {url: "http://db.test", warn: [cert.expires > 21d]}
  cache: "http://cache.test"
  api: {url: "http://api.test", needs: [db, cache]}
  web: {url: "http://web.test", needs: [api]}
"""
BY_COUNT = FILE + "alerting: {flap: {window: 10, high: 50%, low: 25%}}\n"


def begun(text: str = FILE, *, lasts_s: float = 30) -> Day:
    """The database and the API have been down together."""
    day = Day(text)
    day.be("up", 20)
    day.be("down", 1, "db")
    day.be("down", lasts_s, "api")
    return day


def messages(day: Day, name: str = "api") -> list[tuple[float, str]]:
    """The time and kind of each message about the service, and of each summary."""
    about = (one for one in day.got if one[2].service == name or one[2].kind == "missed")
    return [(at_s, message.kind) for at_s, _, message in about]


def alerted_after_s(day: Day, name: str = "api") -> float:
    """Let time pass until the service is alerted, for the first time."""
    assert not messages(day, name)
    began_s = day.now_s
    while not messages(day, name) and day.now_s < began_s + 200:
        day.until(day.now_s + 1)
    return day.now_s - began_s


def maintain(day: Day, for_s: float, *names: str) -> None:
    wall, matchers = WALL + day.now_s, (Matcher(label="service", patterns=names),)
    times = {"starts_wall": wall, "ends_wall": wall + for_s, "created_wall": wall}
    work = Silence(id="m", kind=SilenceKind.MAINTENANCE, matchers=matchers, author="ops", reason="", **times)
    day.book.must("a", c.SetSilence(silence=work))


def flap(day: Day, times: int, *names: str) -> None:
    """These services fail together, and recover together. Each time takes 40 s."""
    for status in ("down", "up") * times:
        for name in names:
            day.be(status, 20 / len(names), name)


@pytest.mark.parametrize("ends_as", ["up", "cert"])
def test_a_dependent_that_recovers_within_the_minute_causes_no_message(ends_as: str) -> None:
    day = begun()
    day.be(ends_as, 58, "db")
    day.be("up", 100, "api")
    assert not messages(day)


@pytest.mark.parametrize("ends_as", ["up", "cert"])
def test_a_dependent_that_stays_down_is_alerted_after_the_minute(ends_as: str) -> None:
    day = begun()
    day.be(ends_as, 5, "db")
    assert day.incident("api").muted.text == "waiting up to 60 s: db (#1) has recovered"
    assert 55 <= alerted_after_s(day) <= 58


def test_a_recovery_that_has_begun_at_the_end_of_the_minute_is_awaited() -> None:
    day = begun()
    day.be("up", 59, "db")
    day.votes_of["b"] = {"api": replace(day.votes["api"], suspect=True)}
    assert 5 <= alerted_after_s(day) <= 8


def test_each_link_of_a_chain_has_its_own_minute() -> None:
    day = begun()
    day.be("down", 10, "web")
    day.be("up", 50, "db")
    day.be("up", 0, "api")
    assert 60 <= alerted_after_s(day, "web") <= 63
    assert not messages(day)


def test_the_minute_follows_a_link_that_recovers_before_the_root() -> None:
    day = begun()
    day.be("down", 10, "web")
    day.be("up", 0, "api")
    assert 60 <= alerted_after_s(day, "web") <= 63


def test_the_minute_follows_the_last_of_two_causes() -> None:
    day = begun()
    day.be("down", 10, "cache")
    day.be("up", 90, "db")
    day.be("up", 0, "cache")
    assert 60 <= alerted_after_s(day) <= 63


@pytest.mark.parametrize("before", ["up", "cert"])
def test_a_failure_that_is_confirmed_after_the_recovery_gets_the_minute(before: str) -> None:
    """Probes that hang take longer than a short outage of the cause."""
    day = Day(FILE)
    day.be(before, 20, "api")
    day.be("down", 10, "db")
    failure = replace(VOTES["down"], since_wall=WALL + day.now_s - 5)
    day.be("up", 10, "db")
    day.votes["api"], count = failure, len(messages(day))
    day.until(day.now_s + 45)
    day.be(before, 100, "api")
    assert len(messages(day)) == count


@pytest.mark.parametrize(
    "db", ['{url: "http://db.test", severity: info}', '{url: "http://db.test", alert: []}']
)
def test_a_cause_that_mutes_nothing_gives_no_minute(db: str) -> None:
    day = Day(FILE.replace('{url: "http://db.test", warn: [cert.expires > 21d]}', db))
    day.be("down", 10, "db")
    failure = replace(VOTES["down"], since_wall=WALL + day.now_s - 5)
    day.be("up", 10, "db")
    day.votes["api"] = failure
    assert alerted_after_s(day) <= 3


@pytest.mark.parametrize("between", ["up", "slow"])
def test_a_new_outage_within_the_minute_does_not_wait(between: str) -> None:
    day = begun()
    day.be("up", 5, "db")
    day.be(between, 5, "api")
    day.be("down", 0, "api")
    assert alerted_after_s(day) <= 3


def test_a_service_that_failed_before_its_cause_gets_no_minute() -> None:
    day = Day(FILE)
    maintain(day, 110, "api")
    day.be("down", 100, "api")
    day.be("down", 30, "db")
    day.be("up", 0, "db")
    assert alerted_after_s(day) <= 8


@pytest.mark.parametrize("text", [FILE, BY_COUNT], ids=["default", "by count"])
def test_a_flapping_cause_explains_for_a_minute_after_each_recovery(text: str) -> None:
    day = begun(text)
    flap(day, 5, "db")
    assert day.incident("db").is_flapping
    assert 40 <= alerted_after_s(day) <= 43


@pytest.mark.parametrize("text", [FILE, BY_COUNT], ids=["default", "by count"])
def test_a_flapping_cause_that_is_up_explains_no_new_failure(text: str) -> None:
    day = Day(text)
    flap(day, 5, "db")
    day.be("down", 0, "api")
    assert day.incident("db").is_flapping
    assert alerted_after_s(day) <= 3


@pytest.mark.parametrize("is_acknowledged", [False, True])
def test_a_flapping_cause_mutes_no_longer_than_the_limit(is_acknowledged: bool) -> None:
    day = begun(FILE + "alerting: {suppress: 150s}\n", lasts_s=1)
    flap(day, 2, "db")
    if is_acknowledged:
        day.acknowledge("db")
    flap(day, 4, "db")
    assert 170 <= messages(day)[0][0] <= (210 if is_acknowledged else 175)


def test_an_acknowledged_cause_gives_the_minute_beyond_the_limit() -> None:
    day = begun(FILE + "alerting: {suppress: 1m}\n")
    day.acknowledge("db")
    day.be("down", 100, "db")
    day.be("up", 0, "db")
    assert 60 <= alerted_after_s(day) <= 63


@pytest.mark.parametrize("names", [("db",), ("db", "api")])
@pytest.mark.parametrize("lasts_s", [20, 30, 31, 40])
def test_a_cause_in_maintenance_gives_the_minute(names: tuple[str, ...], lasts_s: float) -> None:
    """The maintenance ends before, with or after the recovery."""
    day = Day(FILE)
    maintain(day, lasts_s, *names)
    day.be("down", 1, "db")
    day.be("down", 29, "api")
    day.be("up", 0, "db")
    assert 60 <= alerted_after_s(day) <= 63


@pytest.mark.parametrize(
    "text",
    [
        FILE.replace("warn:", "enabled: false, warn:"),
        FILE.replace("  db:", "  other:").replace("db, cache", "cache"),
    ],
    ids=["paused", "removed"],
)
def test_pausing_or_removing_a_cause_gives_no_minute(text: str) -> None:
    day = begun()
    day.load(text)
    assert alerted_after_s(day) <= 8


def test_an_explicit_hold_replaces_the_minute() -> None:
    day = begun(FILE + "alerting: {hold: 15s}\n")
    day.be("up", 0, "db")
    assert 15 <= alerted_after_s(day) <= 18


@pytest.mark.parametrize("between", ["up", "cert"])
def test_failures_that_a_cause_has_explained_do_not_make_a_service_flap(between: str) -> None:
    day = Day(FILE)
    for _ in range(3):
        day.be("down", 1, "db")
        day.be("down", 20, "api")
        day.be("up", 5, "db")
        day.be(between, 70, "api")
    day.be("down", 10, "api")
    assert not day.incident("api").is_flapping
    day.be("up", 3, "api")
    assert messages(day)[-1][1] == "resolved"


@pytest.mark.parametrize("before", ["up", "cert"])
def test_a_dependent_that_fails_with_the_relapse_of_its_cause_is_not_alerted(before: str) -> None:
    day = Day(FILE)
    day.be(before, 20, "api")
    flap(day, 3, "db")
    count = len(messages(day))
    day.be("down", 0, "db")
    day.be("down", 30, "api")
    assert len(messages(day)) == count
