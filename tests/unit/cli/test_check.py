"""The formatting of detection times and probe rates in `watchtower check`."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.core.alerter import Alerter

from watchtower.cli.check import KINDS_SHOWN_MAX, _print_services, rates_text, upper_bound_text


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (5.8, "5.8 s"),
        (119.9, "119.9 s"),
        (4_201.0, "70.1 min"),
        (7_200.0, "2.0 h"),
        (92_701.0, "25.8 h"),
        (31_622_400.0, "366.0 d"),
    ],
)
def test_a_bound_is_rounded_up(seconds: float, text: str) -> None:
    """25.75 h must not be shown as 25.7 h."""
    assert upper_bound_text(seconds) == text


def test_rare_kinds_are_counted_not_listed() -> None:
    rates = {f"kind{number}": 0.1 * (number + 1) for number in range(KINDS_SHOWN_MAX + 2)}
    assert rates_text(rates) == "kind5 0.6, kind4 0.5, kind3 0.4, kind2 0.3, 2 more kinds"
    assert rates_text({"http": 1.0, "exec": 0.5}) == "http 1.0, exec 0.5"
    assert rates_text({}) == "none"


@pytest.mark.parametrize(("more", "is_named"), [("", True), ("alerting: {hold: 5s}", False)])
def test_the_minute_after_a_recovery_is_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], more: str, *, is_named: bool
) -> None:
    text = 'services: {db: "tcp://db.test:1", shop: {url: "http://shop.test", needs: db}}\n'
    _print_services(Alerter(tmp_path, text + more).settings, [])
    assert ("60 s to recover after that need" in capsys.readouterr().out) is is_named
