"""Every planted fault is found. `python -m tests.planted` prints what finds each."""

from __future__ import annotations

import pytest
from planted.faults import FAULTS
from planted.planting import Fault, PlanFile, Seed, Walk
from planted.score import find, score


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Walk, Seed, PlanFile])
def test_each_kind_of_finder_finds_a_fault(kind: type) -> None:
    """It fails with the fault and passes without."""
    fault, finder = next(
        (fault, one) for fault in FAULTS.values() for one in fault.found_by if type(one) is kind
    )
    assert find(fault, finder), f"{finder} misses it: {fault.apply.__doc__}"


@pytest.mark.slow
def test_nothing_is_found_without_a_fault() -> None:
    assert not find(Fault("none", (), lambda _patch: None), Walk("lease", 0))


@pytest.mark.full
@pytest.mark.parametrize("name", FAULTS)
def test_the_fault_is_found(name: str) -> None:
    result, detail = score(name)
    assert result == "found", f"{detail}: {FAULTS[name].apply.__doc__}"
