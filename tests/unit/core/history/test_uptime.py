"""Percentages, the colour of a bar, objectives and their budgets."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.web.world import NOW, http_service

from watchtower.config.loader import load
from watchtower.core.history.spans import DAY_S
from watchtower.core.history.uptime import Period, Status, Uptime, sample_spans
from watchtower.core.settings import Slo
from watchtower.errors import ConfigError


@pytest.mark.parametrize(
    ("days", "seconds", "percent", "status"),
    [
        (1, {}, "-", "no_data"),
        (1, {"up_s": 110, "down_s": 190}, "-", "down"),
        (1, {"up_s": 3_600, "unknown_s": 5}, "100 %", "up"),
        (90, {"up_s": DAY_S - 1}, "-", "up"),
        (90, {"up_s": 90 * DAY_S - 1, "down_s": 1}, "99.99 %", "down"),
        (1, {"down_s": DAY_S}, "0.00 %", "down"),
        (1, {"degraded_s": 3_000, "partial_s": 3_000}, "100 %", "degraded"),
        (1, {"up_s": 2_900, "down_s": 7_100, "maintenance_s": 9_000, "unknown_s": 9_000}, "29.00 %", "down"),
        (1, {"maintenance_s": DAY_S}, "-", "maintenance"),
        (1, {"unknown_s": DAY_S}, "-", "unknown"),
    ],
)
def test_percent_and_status(days: int, seconds: dict[str, int], percent: str, status: str) -> None:
    period = Period(0, days * DAY_S, **seconds)
    assert (period.percent, period.status) == (percent, status)


@pytest.mark.parametrize(
    ("down_s", "left_s", "left_ratio"), [(0, 2_592, 1), (2_592, 0, 0), (3_888, -1_296, -0.5)]
)
def test_the_budget_is_spent_by_downtime_in_its_window(down_s: int, left_s: int, left_ratio: float) -> None:
    """An older outage is forgotten."""
    outages = [(Status.DOWN, NOW - 32 * DAY_S, NOW - 31 * DAY_S), (Status.DOWN, NOW - down_s, NOW)]
    uptime, slo = Uptime(sample_spans({"shop": outages}, NOW - 40 * DAY_S, NOW), NOW), Slo(0.999, 30 * DAY_S)
    budget = uptime.budget(http_service("shop", slo=slo))
    assert (budget.left_s, budget.left_ratio) == (left_s, left_ratio)
    assert uptime.budget(http_service("shop")) is uptime.budget(http_service("new", slo=slo)) is None


def read(folder: Path, text: str) -> Slo | None:
    """The objective of a service in a file."""
    file = folder / "watchtower.yaml"
    file.write_text(f"services:\n  shop:\n    url: https://shop.example.com\n    slo: {text}\n")
    return load(file, peer=None, environ={}).services["shop"].slo


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("99.9%", "99.9% over 30d"),
        ("95 % over 12h", "95% over 12h"),
        ("99.9999% over 90d", "99.9999% over 90d"),
    ],
)
def test_objectives_are_read(tmp_path: Path, text: str, shown: str) -> None:
    """The window may be left out."""
    assert read(tmp_path, text).text == shown


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("0.999", "like `99.9% over 30d`"),
        ("99,9%", "like `99.9% over 30d`"),
        ("100%", "no error budget"),
        ("99% over 365d", "from 1h to 90d"),
        ("99% over 1m", "from 1h to 90d"),
        ("99% over a month", "duration"),
    ],
)
def test_wrong_objectives_are_refused(tmp_path: Path, text: str, hint: str) -> None:
    with pytest.raises(ConfigError, match=hint):
        read(tmp_path, text)
