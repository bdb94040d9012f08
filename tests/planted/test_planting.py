"""The planted faults still fit the code. Quick enough to run after every rename."""

from __future__ import annotations

import ast
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
from planted.faults import FAULTS
from planted.planting import Fault, PlanFile, StalePatchError
from simulation import plans
from simulation.shrink import SEEDS
from support.repo.source import python_files, tree_of


@pytest.mark.parametrize("name", FAULTS)
def test_patched_names_exist(name: str) -> None:
    """Planting fails if one is gone."""
    with FAULTS[name].planted():
        pass


def test_private_attributes_that_patches_use_exist() -> None:
    """Assigning to one that was renamed would raise nothing, and plant nothing."""
    nodes = [node for path in python_files("watchtower") for node in ast.walk(tree_of(path))]
    known = {getattr(node, field, None) for node in nodes for field in ("attr", "name", "id")}
    used = {getattr(node, "attr", "") for node in ast.walk(tree_of(Path(__file__).with_name("faults.py")))}
    assert [name for name in used - known if name.startswith("_")] == []


def test_every_plan_with_a_fault_is_among_its_finders() -> None:
    """Nothing else runs these plans."""
    for path in SEEDS.glob("*.txt"):
        for name in plans.load(path).without:
            assert PlanFile(path.stem) in FAULTS[name].found_by


@pytest.mark.parametrize("owner", [SimpleNamespace(), {}], ids=["attribute", "item"])
def test_a_name_that_is_gone_is_refused(owner: object) -> None:
    """A patch replaces; it never adds."""
    with (
        pytest.raises(StalePatchError, match="gone"),
        Fault("x", (), lambda patch: patch(owner, "old", 1)).planted(),
    ):
        pass


def test_a_crash_of_a_patch_is_raised_even_if_it_was_caught() -> None:
    """A checker would report what follows from the crash, and the fault would count as found."""
    owner = SimpleNamespace(call=abs)
    fault = Fault("x", (), lambda patch: patch(owner, "call", lambda: 0))
    with pytest.raises(StalePatchError, match="crashes"), fault.planted(), suppress(TypeError):
        owner.call(1)
    assert owner.call is abs
