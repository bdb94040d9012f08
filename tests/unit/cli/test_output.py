"""Tables, times and the Nagios line."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from watchtower.cli.output import (
    GAP,
    NAGIOS_TEXT_MAX,
    Health,
    Measure,
    column_widths,
    empty_text,
    nagios_line,
    period_text,
    service_text,
    time_text,
    worst,
)

ROWS = [
    ("service", "status", "votes", "reason", "target"),
    ("shop", "degraded", "a:up b:up c:down", "timeout after 10 s", "https://shop.example.com/healthz"),
]


@pytest.mark.parametrize(("room", "shown"), [(120, 5), (80, 5), (60, 4), (30, 3)])
def test_every_word_is_whole(room: int, shown: int) -> None:
    widths = column_widths(ROWS, room, optional=(4, 2))
    assert len(widths) == shown
    assert sum(widths.values()) + GAP * len(widths) <= room
    for at, width in widths.items():
        assert width >= max(len(word) for row in ROWS for word in row[at].split())


def test_word_longer_than_the_line_is_wrapped() -> None:
    widths = column_widths([("url",), ("x" * 100,)], 40, optional=())
    assert widths == {0: 40 - GAP}


@pytest.mark.parametrize(
    ("name", "title", "words"),
    [
        ("shop", "Web shop", "shop (Web shop)"),
        ("shop", "Shop", "shop"),
        ("shop", "", "shop"),
        ("", "Test message", "Test message"),
    ],
)
def test_a_service_has_its_name_and_its_title(name: str, title: str, words: str) -> None:
    """The name is what commands take."""
    assert service_text(name, title) == words


def test_an_empty_list_says_why_when_a_peer_knows() -> None:
    assert empty_text("incidents", {"incidents": []}) == "No incidents."
    hint = "no service is called `shp`; did you mean `shop`?"
    assert empty_text("incidents", {"incidents": [], "hint": hint}) == f"No incidents: {hint}"


@pytest.mark.parametrize(
    ("health", "code"),
    [(Health.OK, 0), (Health.WARNING, 1), (Health.CRITICAL, 2), (Health.UNKNOWN, 3)],
)
def test_states_are_the_exit_codes_of_nagios(health: Health, code: int) -> None:
    assert health.value == code


@pytest.mark.parametrize(
    ("healths", "expected"),
    [
        ((), Health.OK),
        ((Health.OK, Health.OK), Health.OK),
        ((Health.OK, Health.UNKNOWN), Health.UNKNOWN),
        ((Health.UNKNOWN, Health.WARNING), Health.WARNING),
        ((Health.UNKNOWN, Health.CRITICAL, Health.WARNING), Health.CRITICAL),
    ],
)
def test_known_problem_outranks_unknown(healths: tuple[Health, ...], expected: Health) -> None:
    assert worst(healths) is expected


@pytest.mark.parametrize(
    ("measures", "expected"),
    [
        ((), "HTTP OK - fine"),
        ((Measure(label="t", value=0.0812, unit="s", maximum=10),), "HTTP OK - fine | t=0.0812s;;;0;10"),
        ((Measure(label="a", value=3), Measure(label="b", value=0)), "HTTP OK - fine | a=3;;;0 b=0;;;0"),
        ((Measure(label="first byte", value=1.5),), "HTTP OK - fine | 'first byte'=1.5;;;0"),
        ((Measure(label="a'=b|c", value=1),), "HTTP OK - fine | abc=1;;;0"),
    ],
)  # fmt: skip
def test_the_line_has_the_form_of_the_guidelines(measures: tuple[Measure, ...], expected: str) -> None:
    assert nagios_line("HTTP", Health.OK, "fine", measures) == expected


@given(st.text(max_size=3 * NAGIOS_TEXT_MAX))
def test_untrusted_text_cannot_break_the_line(text: str) -> None:
    """It stays one line of limited length, and cannot start the performance data."""
    shown = nagios_line("HTTP", Health.CRITICAL, text, [Measure(label="time", value=1.0)])
    assert shown.isprintable()
    assert len(shown) < NAGIOS_TEXT_MAX + 100
    assert shown.count("|") == 1
    assert shown.endswith("| time=1;;;0")


@pytest.mark.parametrize(
    ("begin", "end", "words"),
    [
        ("2020-12-18T15:09:00Z", None, "2020-12-18 15:09 UTC"),
        ("2020-12-18T15:09:00+01:00", "2020-12-18T17:00:00Z", "2020-12-18 14:09 to 2020-12-18 17:00 UTC"),
        (None, None, ""),
    ],
)
def test_a_shown_time_says_its_zone(begin: str | None, end: str | None, words: str) -> None:
    assert period_text(begin, end) == words


def test_a_time_of_today_has_no_date() -> None:
    now = datetime.now(UTC)
    assert time_text(now.isoformat()) == f"{now:%H:%M} UTC"
