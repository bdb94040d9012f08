"""`newer` and `older` with time zones, and with times in the future."""

from __future__ import annotations

from datetime import datetime

import pytest

from watchtower.config.conditions import parse_condition
from watchtower.core.keys import InvalidValue
from watchtower.core.probing.conditions import Repeated, judge

NOON = "2026-07-01T12:00:00Z"


def unmet(line: str, value: object, now: str = NOON, **facts: object):
    condition = parse_condition(line, "postgres" if "value" in line else "http", is_strict=True)
    field = "json" if "json" in line else condition.clauses[0].field
    return judge(condition, {field: value, "now": datetime.fromisoformat(now).timestamp(), **facts})


def result(line: str, value: object, now: str = NOON, **facts: object) -> str:
    """`+` if the condition holds, `-` if it fails, and `?` if that is unknown."""
    found = unmet(line, value, now, **facts)
    return "+" if found is None else "-" if found.is_certain else "?"


LINES = ("value newer 5m", "not value newer 5m", "value older 5m", "not value older 5m", "value newer 0s")


@pytest.mark.parametrize(
    ("value", "results"),
    [
        ("2026-07-01 12:00:59", "+--++"),
        ("2026-07-01 12:01:01", "????+"),
        ("2026-07-02 02:00:00", "????+"),
        ("2026-07-02 03:00:00", "??-++"),
        ("9999-12-31 23:59:59", "??-++"),
        ("2026-07-01T13:10:00Z", "??-++"),
        ("Wed, 01 Jul 2026 13:10:00 GMT", "??-++"),
        ("Wed, 01 Jul 2026 13:10:00 CEST", "????+"),
        (1782911400, "??-++"),
        ("1782911400000", "??-++"),
        ("2026-07-01 07:00:00", "-++--"),
    ],
)
def test_a_time_in_the_future_is_not_fresh(value: object, results: str) -> None:
    assert "".join(result(line, value) for line in LINES) == results


def test_a_time_that_was_written_during_a_slow_probe_is_fresh() -> None:
    assert result("value newer 5m", "2026-07-01T12:01:30Z", time=45.0) == "+"


def test_a_future_time_among_several_is_unknown() -> None:
    stale, fresh, future = "2026-06-01T12:00:00Z", NOON, "2026-07-01T14:00:00Z"
    assert result("json[*] newer 5m", [fresh, future]) == "?"
    assert result("json[*] newer 5m", [future, stale]) == "-"
    assert result("any json[*] newer 5m", [stale, future]) == "?"
    assert result("header.x-at newer 5m", Repeated((stale, future))) == "?"


@pytest.mark.parametrize(
    ("zone", "value"),
    [
        ("Europe/Berlin", "2026-07-01 13:58:00"),
        ("europe/berlin", "Wed, 01 Jul 2026 13:58:00 CEST"),
        ("'America/New_York'", "2026-07-01T07:58:00.123"),
        ("+05:30", "2026-07-01 17:28:00"),
        ("-0330", "2026-07-01 08:28:00"),
        ("UTC+2", "2026-07-01 13:58:00"),
        ("UTC", "2026-07-01 11:58:00"),
        ("Asia/Tokyo", "2026-07-01 11:58:00+00"),
        ("Asia/Tokyo", "Wed, 01 Jul 2026 11:58:00 -0000"),
        ("Asia/Tokyo", "Wed, 01 Jul 2026 13:58:00 +02:00"),
        ("Asia/Tokyo", "Wed Jul 01 2026 13:58:00 GMT+0200 (CEST)"),
        ("Asia/Tokyo", 1782907080),
    ],
)
def test_the_zone_applies_to_a_time_without_one(zone: str, value: object) -> None:
    assert result(f"value newer 3 MIN in {zone}", value) == result(f"value older 1m in {zone}", value) == "+"


@pytest.mark.parametrize(
    ("value", "now", "expected"),
    [
        ("2026-10-25 02:28:00", "2026-10-25T00:30:00Z", "+"),
        ("2026-10-25 02:28:00", "2026-10-25T01:00:00Z", "-"),
        ("2026-10-25 02:58:00", "2026-10-25T01:01:00Z", "+"),
        ("2026-10-25 02:28:00", "2026-10-25T01:30:00Z", "+"),
        ("2026-03-29 01:58:00", "2026-03-29T01:01:00Z", "+"),
        ("2026-03-29 02:28:00", "2026-03-29T01:30:00Z", "+"),
        ("0001-01-01 00:00:00", NOON, "-"),
        ("9999-12-31 23:59:59", NOON, "?"),
    ],
)
def test_changes_of_the_clock_and_the_ends_of_the_calendar(value: str, now: str, expected: str) -> None:
    assert result("value newer 5m in Europe/Berlin", value, now) == expected


@pytest.mark.parametrize(
    ("zone", "value", "found"),
    [
        (
            "",
            "2026-07-01 13:10",
            "70 min ahead if read as UTC: it has no time zone, so add one like `in Europe/Berlin`",
        ),
        (
            "",
            "2026-07-01 07:00",
            "5 hours old if read as UTC: it has no time zone, so add one like `in America/New_York`",
        ),
        ("", "2026-07-01 11:30", "30 min old"),
        ("", "2026-06-30 12:00", "24 hours old"),
        ("", "2026-07-01 07:00Z", "5 hours old"),
        ("", "2026-07-01 13:10Z", "70 min ahead: a clock or a time zone is wrong"),
        (" in UTC", "2026-07-01 07:00", "5 hours old"),
        (" in +01:00", "2026-07-01 14:10", "70 min ahead if read in +01:00: a clock or a time zone is wrong"),
    ],
)
def test_the_reason_names_a_missing_zone_that_could_explain_it(zone: str, value: str, found: str) -> None:
    assert unmet(f"value newer 5m{zone}", value).text == f"value is {found} (limit 5 min)"


def test_each_alternative_has_its_own_zone() -> None:
    line = "json.a newer 5m in Asia/Tokyo or json.b older 1h or json.c == 5m in UTC"
    condition = parse_condition(line, "http", is_strict=True)
    assert [one.timezone for one in condition.clauses] == ["Asia/Tokyo", "", ""]
    assert parse_condition(condition.text, "http") == condition


@pytest.mark.parametrize(
    ("rest", "marked", "fix"),
    [
        ("5m in Berlin", "Berlin", "did you mean `Europe/Berlin`?"),
        ("5m in CEST", "CEST", "write Europe/Berlin"),
        ("5m in +25:00", "+25:00", "in +05:30"),
        ("5m in ../../etc/passwd", "../../etc/passwd", "Europe/Berlin"),
        ("5m in", "5m in", "in Europe/Berlin"),
        ("5m Europe/Berlin", "5m Europe/Berlin", "in Europe/Berlin"),
        ("5m UTC", "5m UTC", "in Europe/Berlin"),
        ("5 in UTC", "5", "30s"),
    ],
)
def test_a_mistaken_zone_is_refused_with_the_fix(rest: str, marked: str, fix: str) -> None:
    line = f"json.at newer {rest}"
    with pytest.raises(InvalidValue) as raised:
        parse_condition(line, "http")
    error = raised.value
    assert line[error.start : error.start + error.width] == marked
    assert fix in error.fix
