"""An exemption ends, is counted only when it is used, and is needed by a saved plan."""

from __future__ import annotations

import math

import pytest
from simulation import plans
from simulation.exemptions import BY_LABEL, Delay, Exemption, Exemptions, report
from simulation.shrink import SEEDS


@pytest.mark.parametrize(("at", "is_granted"), [(9, False), (10, True), (80, True), (81, False)])
def test_an_exemption_lasts_from_its_cause_until_its_end(at: float, is_granted: bool) -> None:
    exemptions = Exemptions()
    assert exemptions.grant(Exemption.OLD_CLAIM, at, [(10, 20)]) is is_granted
    assert list(report([exemptions.counts])) == (["  exemption old-claim: 1"] if is_granted else [])
    assert not Exemptions(denied=["old-claim"]).grant(Exemption.OLD_CLAIM, at, [(10, 20)])


def test_a_cause_without_an_end_is_refused() -> None:
    with pytest.raises(ValueError, match="a cause of old-claim never ends"):
        Exemptions().grant(Exemption.OLD_CLAIM, 15, [(10, math.inf)])


@pytest.mark.parametrize(
    ("lasts_s", "overdue_at", "used"),
    [
        (15, None, []),
        (25, None, ["flapping"]),
        (30, None, ["flapping", "old-claim"]),
        (31, 31, ["flapping", "old-claim"]),
    ],
)
def test_a_delay_moves_the_deadline_and_does_not_waive_it(lasts_s: int, overdue_at, used: list[str]) -> None:
    exemptions = Exemptions()
    delays = Delay(Exemption.FLAPPING, [(1, 10)]), Delay(Exemption.OLD_CLAIM, [(1, 100)], limit_s=5)
    assert exemptions.overdue_at(range(1, lasts_s + 1), 15, delays) == overdue_at
    assert list(exemptions.counts) == used


def test_each_exemption_is_needed_by_a_saved_plan() -> None:
    """test_saved_plans.py checks that each of these plans fails without it."""
    assert {label for path in SEEDS.glob("*.txt") for label in plans.load(path).needs} == set(BY_LABEL)
