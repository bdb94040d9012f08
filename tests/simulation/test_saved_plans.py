"""Runs the plans in seeds/: those that once failed, or need an exemption."""

from __future__ import annotations

import pytest
from simulation import outcome, plans
from simulation.shrink import SEEDS

pytestmark = pytest.mark.slow

PLANS = {path.stem: plans.load(path) for path in sorted(SEEDS.glob("*.txt"))}
SAVED = {name: plan for name, plan in PLANS.items() if not plan.without}
IN_CI = (
    "cause-silenced", "leader-newer-than-our-snapshot", "open-before-the-loss", "page-of-a-digest",
    "worse-and-escalated", "missed-and-inhibited",
    "posted-without-a-majority", "recovery-overtakes-an-alert", "short-outages-alone",
    "alerted-before-the-majority-returns", "recovery-just-before-a-cut",
    "outage-ends-in-warning", "flapping-hides-outage", "overload-floods", "recovers-again-and-again",
    "reminder-lists-an-acknowledged-alert",
)  # fmt: skip
"""The other saved plans are in the release check."""


@pytest.mark.parametrize(
    "name", [*IN_CI, *(pytest.param(name, marks=pytest.mark.full) for name in SAVED if name not in IN_CI)]
)
def test_saved_plans(name: str) -> None:
    """Each passes, but not without its exemptions. tests/planted runs the rest."""
    with outcome.simulated(SAVED[name]) as (history, replay):
        assert outcome.violations(history, replay) == []
        for label in SAVED[name].needs:
            assert outcome.violations(history, replay, denied=[label]), f"it no longer needs {label}"
