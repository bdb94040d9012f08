"""Runs fixed seeds on Raft and on the ideal log, and every plan that once failed.

The seeds are fixed so that only a change in the code can cause a failure. README.md describes how to run new
ones.
"""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from simulation import outcome, plans, together
from simulation.exemptions import KNOWN_FAULTS
from simulation.plans import Plan
from simulation.shrink import SEEDS

pytestmark = pytest.mark.slow

SAVED = {path.stem: plan for path in sorted(SEEDS.glob("*.txt")) if not (plan := plans.load(path)).without}
IN_CI = (
    "cause-silenced", "leader-newer-than-our-snapshot", "open-before-the-loss", "page-of-a-digest",
    "posted-without-a-majority", "recovery-overtakes-an-alert", "short-outages-alone",
    "last-resort-has-the-alert", "acknowledged-in-two-threads", "restart-with-an-unconfirmed-alert",
)  # fmt: skip
"""The other saved plans are long tests."""


def first_in_ci(count: int, values: Iterable[int]) -> list:
    """The values as parameters, of which all but the first few are long tests."""
    return [
        pytest.param(value, marks=[] if place < count else pytest.mark.full)
        for place, value in enumerate(values)
    ]


def must_be_good(plan: Plan) -> None:
    violations = outcome.run(plan).violations
    assert violations == [], f"{plan.text()}see tests/simulation/README.md"


@pytest.mark.parametrize("seed", first_in_ci(2, range(24)))
def test_three_peers_on_real_raft(seed: int) -> None:
    """Whatever happens to three peers, nothing is lost, repeated, false or left out."""
    must_be_good(plans.draw_plan(seed, 3))


@pytest.mark.parametrize("seed", first_in_ci(1, range(4)))
def test_five_peers_on_real_raft(seed: int) -> None:
    must_be_good(plans.draw_plan(seed, 5))


@pytest.mark.parametrize("seed", first_in_ci(5, range(96)))
def test_three_peers_on_an_ideal_log(seed: int) -> None:
    """The log is always consistent, but proposals may be delayed, lost or duplicated."""
    must_be_good(plans.draw_plan(seed, 3, "ideal"))


@pytest.mark.parametrize("seed", first_in_ci(2, range(36)))
def test_all_features_together(seed: int) -> None:
    """Pagers, chats and mailboxes end up with what is down, whatever people do meanwhile."""
    must_be_good(together.draw_plan(seed, 3, "raft" if seed % 3 == 2 else "ideal"))


@pytest.mark.parametrize("place", first_in_ci(1, range(8)))
def test_groups_among_all_features(place: int) -> None:
    """The plans add groups, inhibitions, disabled recovery messages and a dead man's switch."""
    level = "raft" if place % 4 == 3 else "ideal"
    drawn = (together.draw_plan(together.GROUPED_FROM + number, 3, level) for number in range(40))
    must_be_good([one for one in drawn if one.shape.has_groups][place])


@pytest.mark.parametrize(
    "name", [*IN_CI, *(pytest.param(name, marks=pytest.mark.full) for name in SAVED if name not in IN_CI)]
)
def test_saved_plans(name: str) -> None:
    """Each passes, but not without an exemption that it needs. tests/planted runs the other plans."""
    with outcome.simulated(SAVED[name]) as (history, replay):
        assert outcome.violations(history, replay) == []
        for label in SAVED[name].needs:
            assert outcome.violations(history, replay, denied=[label]), f"it no longer needs {label}"


@pytest.mark.parametrize(
    "label",
    [
        pytest.param(
            known.label, marks=pytest.mark.xfail(reason=known.cause, raises=AssertionError, strict=True)
        )
        for known in KNOWN_FAULTS
    ],
)
def test_known_faults(label: str) -> None:
    """When one is mended, delete its exemption."""
    with outcome.simulated(SAVED[label]) as (history, replay):
        if others := outcome.violations(history, replay):
            pytest.fail(f"it fails for another reason: {others}")
        assert outcome.violations(history, replay, denied=[label]) == []
