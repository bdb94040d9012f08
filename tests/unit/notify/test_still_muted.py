"""What the end of a problem says about a silence that goes on."""

from __future__ import annotations

import pytest
from support.core.day import Day

from watchtower.core.model import Matcher


@pytest.mark.parametrize("steps", [(("up", 10),), (("down", 20), ("cert", 45))], ids=["recovered", "eased"])
def test_a_silence_for_warnings_is_not_said_to_mute_outages(steps: tuple[tuple[str, int], ...]) -> None:
    day = Day()
    day.be("cert", 5)
    day.silence(3600, Matcher(label="severity", patterns=("warning",)))
    for status, for_s in steps:
        day.be(status, for_s)
    assert "Another warning would not be reported: it is silenced by ops" in day.last().summary
    assert "pager rings" in day.be("down", 10)


@pytest.mark.parametrize(
    ("severity", "remark"),
    [("*", "Another failure would not"), ("critical", "Another outage would not"), ("warning", "")],
)
def test_the_recovery_from_an_outage_says_what_a_silence_mutes(severity: str, remark: str) -> None:
    day = Day()
    day.be("down", 5)
    day.silence(3600, Matcher(label="severity", patterns=(severity,)))
    day.be("up", 10)
    assert day.last().outline.text.partition(" be reported")[0] == remark
