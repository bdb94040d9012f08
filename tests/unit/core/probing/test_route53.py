"""The status table of a failover, as sequences of probes."""

from __future__ import annotations

import pytest

from watchtower.core.model import Opinion
from watchtower.core.probing.route53 import FailoverJudgement, Finding, Seen, SideResult, advice, judge
from watchtower.core.probing.sides import CheckView, Flaw

OPINIONS = {"+": Opinion.UP, "-": Opinion.DOWN, "~": Opinion.DEGRADED, "?": Opinion.UNKNOWN}


def last_of(script: str, *, is_pair: bool = True) -> FailoverJudgement:
    """Each probe is `second served sides`: `10 p -+` has the dead primary in the answers at second 10."""
    memory = None
    for line in script.split(", "):
        second, served, marks = line.split()
        sides = tuple(
            SideResult(name=name, address="x", opinion=OPINIONS[mark], is_served=name[0] in served)
            for name, mark in zip(("primary", "secondary"), marks, strict=True)
        )
        seen = Seen(sides=sides, is_pair=is_pair, provider="Route 53", within_s=150, now_boot=float(second))
        found, memory = judge(seen, memory)
    return found


@pytest.mark.parametrize(
    ("script", "opinion", "text"),
    [
        ("0 p ++", "up", "primary answers"),
        ("0 p +-", "degraded", "the standby x does not"),
        ("0 p +?", "unknown", "secondary was not probed"),
        ("0 p ~+", "degraded", "primary is degraded"),
        ("0 p -+", "down", "has not noticed"),
        ("0 p -+, 1 p -+", "down", "has not noticed"),
        ("0 p ++, 10 p -+, 160 p -+", "degraded", "waiting for the failover"),
        ("0 p ++, 10 p -+, 90 p ?+, 161 p -+", "down", "has not noticed"),
        ("0 p ++, 10 p -+, 20 ps -+, 24 s -+, 900 s -+", "degraded", "failed over to secondary after 14 s;"),
        ("0 p ++, 10 p -+, 200 p -+, 210 s -+", "degraded", "after 3 min 20 s;"),
        ("0 s -+", "degraded", "failed over to secondary;"),
        ("0 s -+, 150 s ++", "degraded", "waiting for the failback"),
        ("0 s -+, 151 s ++", "degraded", "a fault that we cannot see"),
        ("0 s -+, 10 ps ++", "degraded", "waiting for the failback"),
        ("0 s -+, 10 p ++", "up", "failed back"),
        ("0 s -+, 10 p +-", "degraded", "failed back: primary answers; the standby x does not"),
        ("0 s +-", "down", "a secondary that is down"),
        ("0 p ++, 1 p --", "down", "DNS answers with the primary when both fail"),
        ("0 p ++, 10 ps ++, 70 ps ++", "up", "sides work"),
        ("0 p ++, 10 ps ++, 71 ps ++", "degraded", "the nameservers disagree"),
    ],
)
def test_a_pair(script: str, opinion: str, text: str) -> None:
    """The last probe is judged with what the earlier ones saw."""
    found = last_of(script)
    assert found.opinion == opinion
    assert text in found.text
    assert found.has_failed_back is found.text.startswith("failed back: ")


def test_a_dead_active_side_must_stay_out_of_the_answers() -> None:
    """Weighted answers are random, so one probe without the dead side does not end the outage."""
    script = "0 ps ++, 10 ps +-, 200 s +-, 210 p +-"
    assert last_of(script, is_pair=False).opinion is Opinion.DOWN
    assert last_of(f"{script}, 351 p +-", is_pair=False).opinion is Opinion.DEGRADED


def test_another_active_side_down_is_another_finding() -> None:
    assert last_of("0 p +-", is_pair=False).finding != last_of("0 s -+", is_pair=False).finding


def test_every_problem_has_advice() -> None:
    assert [finding for finding in Finding if not advice(finding)] == [Finding.OK, Finding.UNKNOWN]


@pytest.mark.parametrize(
    ("flaw", "finding"), [(Flaw.SLOW, Finding.NEEDLESS_FAILOVER), (Flaw.INVERTED, Finding.UNSEEN_FAULT)]
)
def test_a_failover_away_from_a_primary_that_works(flaw: Flaw, finding: Finding) -> None:
    """It is needless, unless somebody has inverted the check to cause it."""
    sides = (
        SideResult(name="primary", address="x", opinion=Opinion.UP, failed_check=CheckView(flaw, "fails")),
        SideResult(name="secondary", address="y", opinion=Opinion.UP, is_served=True),
    )
    seen = Seen(sides=sides, is_pair=True, provider="Route 53", within_s=150, now_boot=0)
    assert judge(seen, None)[0].finding == finding


def test_a_drill_ends_with_the_failback_although_the_check_was_last_read_as_inverted() -> None:
    inverted = CheckView(Flaw.INVERTED, "is inverted")
    memory, findings = None, []
    for now_boot, serving in ((0, "secondary"), (30, "primary"), (390, "primary"), (600, "primary")):
        sides = tuple(
            SideResult(
                name=name, address=name, opinion=Opinion.UP, is_served=name == serving, failed_check=check
            )
            for name, check in (("primary", inverted), ("secondary", None))
        )
        seen = Seen(sides=sides, is_pair=True, provider="Route 53", within_s=20, now_boot=now_boot)
        found, memory = judge(seen, memory)
        findings.append(found.finding)
    assert findings == ["unseen_fault", "ok", "ok", "check_differs"]
