"""Durations, times and choices as values of options."""

from __future__ import annotations

from datetime import UTC, datetime

import click
import pytest
from click.testing import CliRunner

from watchtower.cli.main import main
from watchtower.cli.options import Duration, parse_time
from watchtower.errors import ConfigError


@pytest.mark.parametrize(("typed", "seconds"), [("5", 5.0), ("0.5", 0.5), ("5s", 5.0), ("1m30s", 90.0)])
def test_a_timeout_has_a_unit_or_is_in_seconds(typed: str, seconds: float) -> None:
    """Scripts of the first release give plain numbers."""
    assert Duration(0.1, 300).convert(typed, None, None) == seconds


@pytest.mark.parametrize(
    ("typed", "says"),
    [("soon", "not a valid duration"), ("6m", "from 0.1 s to 300 s"), ("nan", "out of range")],
)
def test_a_wrong_timeout_is_refused_with_the_cause(typed: str, says: str) -> None:
    with pytest.raises(click.BadParameter, match=says):
        Duration(0.1, 300).convert(typed, None, None)


@pytest.mark.parametrize(
    "words",
    [("run", "--log-level", "INFO"), ("run", "--log-format", "Logfmt"), ("route", "test", "--level", "Down")],
)
def test_choices_ignore_case(words: tuple[str, ...]) -> None:
    """The missing file is the first error, so the choice was accepted."""
    done = CliRunner().invoke(main, [*words, "--config", "/nowhere.yaml"])
    assert (done.exit_code, "/nowhere.yaml" in done.output) == (1, True), done.output


NOW = datetime(2026, 12, 18, 17, 0, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "at", "zone"),
    [
        ("2026-12-18 23:00 CET", "2026-12-18 22:00", "CET"),
        ("2026-12-18 18:00 UTC", "2026-12-18 18:00", "UTC"),
        ("2026-12-18T18:00Z", "2026-12-18 18:00", "UTC"),
        ("2026-12-18T18:00:00.000Z", "2026-12-18 18:00", "UTC"),
        ("2026-12-18 18:00+01:00", "2026-12-18 17:00", "Europe/Berlin"),
        ("2026-12-18T18:00 +01:00", "2026-12-18 17:00", "Europe/Berlin"),
        ("2026-12-18 18:00 UTC+1", "2026-12-18 17:00", "Europe/Berlin"),
        ("2026-12-18 18:00 -0530", "2026-12-18 23:30", "Europe/Berlin"),
        ("2026-12-18 18:00", "2026-12-18 17:00", "Europe/Berlin"),
        ("2026-12-18", "2026-12-17 23:00", "Europe/Berlin"),
        ("18:00 Asia/Tokyo", "2026-12-19 09:00", "Asia/Tokyo"),
        ("23:00", "2026-12-18 22:00", "Europe/Berlin"),
        ("6:30", "2026-12-19 05:30", "Europe/Berlin"),
        ("tomorrow 08:00", "2026-12-19 07:00", "Europe/Berlin"),
        ("Today 20:00 utc", "2026-12-18 20:00", "UTC"),
    ],
)
def test_a_time_is_read_as_it_is_typed(text: str, at: str, zone: str) -> None:
    found, shown_in = parse_time(text, "Europe/Berlin", now=NOW)
    assert (f"{datetime.fromtimestamp(found, UTC):%Y-%m-%d %H:%M}", shown_in) == (at, zone)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("noon", "'noon' is not a valid time; write it like"),
        ("tomorow 08:00", "is not a valid time; write it like"),
        ("UTC", "'UTC' is not a valid time"),
        ("2h", "'2h' is not a valid time"),
        ("2026-12-18 25:00", "there is no such day or time"),
        ("2026-02-30 10:00", "there is no such day or time"),
        ("18:00 Berlin", "'Berlin': unknown time zone; did you mean `Europe/Berlin`?"),
    ],
)
def test_invalid_time_is_refused_with_the_cause(text: str, says: str) -> None:
    with pytest.raises(ConfigError) as caught:
        parse_time(text, "UTC", "--until", now=NOW)
    assert str(caught.value).startswith("--until: ")
    assert says in str(caught.value)
