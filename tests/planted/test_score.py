"""The scoring works. `python -m tests.planted` scores all faults."""

from __future__ import annotations

import pytest
from planted.faults import FAULTS
from planted.planting import Fault, PlanFile, Scenario, Seed, UnitTest, Walk
from planted.score import find


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Walk, Seed, PlanFile, Scenario, UnitTest])
def test_each_kind_of_finder_finds_a_fault(kind: type) -> None:
    """It fails with the fault and passes without."""
    fault, finder = next(
        (fault, one) for fault in FAULTS.values() for one in fault.found_by if type(one) is kind
    )
    assert find(fault, finder), f"{finder} misses it: {fault.apply.__doc__}"


@pytest.mark.slow
def test_a_scenario_finds_nothing_without_a_fault() -> None:
    """The comparison with the golden trace raises no false alarm."""
    assert not find(
        Fault("none", (), lambda _patch: None), Scenario("escalation/escalation_outlives_the_alerter")
    )
