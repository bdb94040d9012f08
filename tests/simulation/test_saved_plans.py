"""Runs the plans in seeds/: those that once failed, need an exemption, or show a known fault."""

from __future__ import annotations

import pytest
from simulation import outcome, plans
from simulation.shrink import SEEDS

pytestmark = pytest.mark.slow

SAVED = {path.stem: plan for path in sorted(SEEDS.glob("*.txt")) if not (plan := plans.load(path)).without}
IN_CI = (
    "cause-silenced", "leader-newer-than-our-snapshot", "open-before-the-loss", "page-of-a-digest",
    "worse-and-escalated", "missed-and-inhibited",
    "posted-without-a-majority", "recovery-overtakes-an-alert", "short-outages-alone",
    "last-resort-has-the-alert", "alerted-before-the-majority-returns", "restart-with-an-unconfirmed-alert",
)  # fmt: skip
"""The other saved plans are long tests."""


@pytest.mark.parametrize(
    "name", [*IN_CI, *(pytest.param(name, marks=pytest.mark.full) for name in SAVED if name not in IN_CI)]
)
def test_saved_plans(name: str) -> None:
    """Each passes, but not without an exemption that it needs. tests/planted runs the other plans."""
    with outcome.simulated(SAVED[name]) as (history, replay):
        assert outcome.violations(history, replay) == []
        for label in SAVED[name].needs:
            assert outcome.violations(history, replay, denied=[label]), f"it no longer needs {label}"
