"""Calendar months: their names, their edges, and their figures."""

from __future__ import annotations

import csv
import io
from datetime import datetime

import pytest

from watchtower.core.history.months import Month, read_month
from watchtower.core.history.spans import DAY_S
from watchtower.core.history.uptime import Status, Uptime, sample_spans
from watchtower.core.history.uptime_csv import uptime_csv
from watchtower.core.keys import InvalidValue

JANUARY = Month(2027, 1)


def _wall(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp())


@pytest.mark.parametrize(
    ("wanted", "texts"),
    [
        ("2026-12", ("2026-12", " 2026/12", "12/2026", "12.2026", "last", "Last month", "last-month")),
        ("2026-12", ("December", "dec", "DECEMBER 2026", "dec-2026")),
        ("2027-01", ("this", "this month", "current", "2027-1", "january")),
        ("2026-02", ("february",)),
        ("2026-09", ("sept",)),
    ],
)
def test_a_month_is_read_as_people_write_it(wanted: str, texts: tuple[str, ...]) -> None:
    assert {str(read_month(text, JANUARY)) for text in texts} == {wanted}


@pytest.mark.parametrize(
    "text", ["", "12", "2026-13", "2026-00", "0000-01", "ju", "2026-12-01", "month", "30d"]
)
def test_other_texts_are_no_month(text: str) -> None:
    with pytest.raises(InvalidValue, match="not a month"):
        read_month(text, JANUARY)


@pytest.mark.parametrize("text", ["2027-02", "december 2027", "9999-12"])
def test_a_future_month_is_refused(text: str) -> None:
    with pytest.raises(InvalidValue, match="has not begun"):
        read_month(text, JANUARY)


@pytest.mark.parametrize(
    ("timezone", "october_down_s", "october_h"),
    [("UTC", 7_200, 744), ("Europe/Berlin", 3_600, 745), ("Pacific/Auckland", 0, 744)],
)
def test_an_outage_is_split_at_local_midnight(timezone: str, october_down_s: int, october_h: int) -> None:
    outage = (Status.DOWN, _wall("2026-10-31T22:00Z"), _wall("2026-11-01T01:00Z"))
    now_wall = _wall("2026-11-10T00:00Z")
    uptime = Uptime(
        sample_spans({"shop": [outage]}, _wall("2026-09-15T00:00Z"), now_wall), now_wall, timezone
    )
    october, november = (uptime.month("shop", Month(2026, number)) for number in (10, 11))
    assert (october.down_s, november.down_s) == (october_down_s, 10_800 - october_down_s)
    assert (october.counted_s, november.to_wall) == (october_h * 3_600, now_wall)
    listed = uptime.outages_in("shop", Month(2026, 10), Month(2026, 10), 10)
    assert [(one.to_wall - one.from_wall, one.is_ongoing) for one in listed] == [
        (october_down_s, False)
    ] * bool(october_down_s)


def test_only_months_with_their_whole_history_are_offered() -> None:
    now_wall = _wall("2027-01-05T00:00Z")
    spans = sample_spans({"shop": []}, now_wall - 100 * DAY_S, now_wall)
    assert str(Uptime(spans, now_wall).months(JANUARY)[-1]) == "2026-09"
    spans.trim()
    assert list(map(str, Uptime(spans, now_wall).months(JANUARY))) == ["2027-01", "2026-12", "2026-11"]


def test_a_month_that_the_history_has_not_reached_is_empty() -> None:
    as_of_wall = _wall("2026-12-31T23:59:50Z")
    uptime = Uptime(sample_spans({"shop": []}, as_of_wall - DAY_S, as_of_wall), as_of_wall)
    period = uptime.month("shop", JANUARY)
    assert (period.to_wall - period.from_wall, period.no_data_s, period.percent) == (0, 0, "-")


def _file(title: str, **seconds: int) -> bytes:
    period = {f"{status}_s": 0 for status in Status} | seconds | {"from_at": "A", "to_at": None}
    return uptime_csv([{"service": "shop", "title": title, "windows": {"2026-12": period}}])


def _row(file: bytes) -> dict[str, str]:
    (row,) = csv.DictReader(io.StringIO(file.decode("utf-8-sig"), newline=""))
    return row


@pytest.mark.parametrize("title", ['Shop, "EU"', "Büro 東京", "1Password", "10.0.0.1", "a-b = c", "a; b"])
def test_a_title_is_read_back_from_the_file(title: str) -> None:
    assert _row(_file(title))["title"] == title
    assert _file(title).startswith(b"service,") is title.isascii()


@pytest.mark.parametrize(
    "title", ["=1+1", "+49 30", "-x", "@SUM(A1)", " =1", "\uff1d1", "007", "1e5", "12-1", "TRUE"]
)
def test_a_spreadsheet_converts_no_title(title: str) -> None:
    assert _row(_file(title))["title"] == f"'{title}"


def test_no_formula_begins_after_a_semicolon() -> None:
    cells = _file('a;=1+1;"=2').decode().splitlines()[1].split(";")
    assert [cell[0] for cell in cells[1:]] == ["'", "'"]


@pytest.mark.parametrize(
    ("seconds", "percent"),
    [({"up_s": 9_999_999, "down_s": 1}, "99.9999"), ({"degraded_s": 5}, "100.0000"), ({"no_data_s": 5}, "")],
)
def test_the_percentage_is_a_number_that_is_rounded_down(seconds: dict[str, int], percent: str) -> None:
    assert _row(_file("", **seconds))["uptime_percent"] == percent
