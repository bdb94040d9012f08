"""The search saves what it finds, in a form that fails again."""

from __future__ import annotations

import argparse
from pathlib import Path

import pytest
import search
from planted.faults import FAULTS
from simulation import outcome, plans, shrink
from simulation.campaign import Family
from support.walks import driver, saved
from support.walks.kinds import WALKS


def test_a_failing_walk_is_saved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saved, "FILE", tmp_path / "walks.txt")
    monkeypatch.setattr(search, "WALKS", {"lease": WALKS["lease"]})
    monkeypatch.setattr(search, "WALK_S", 120.0)
    with FAULTS["lease compared by epoch only"].planted():
        assert search.try_walks(0).endswith(f"saved in {saved.FILE}")
        ((name, seed),) = saved.read()
        assert driver.search(WALKS[name], [seed]) is not None
    assert driver.search(WALKS[name], [seed]) is None


@pytest.mark.slow
def test_a_failing_plan_is_saved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """tests/simulation/test_parts.py tests the shrinking."""
    monkeypatch.setattr(shrink, "SEEDS", tmp_path)
    monkeypatch.setattr(shrink, "RUNS_MAX", 0)
    with FAULTS["first-recipient-only"].planted():
        report = search.try_plan(Family(), 0)
        (path,) = tmp_path.iterdir()
        assert f"saved in {path}" in report
        assert plans.load(path).expects in outcome.run(plans.load(path)).checkers


@pytest.mark.parametrize(("text", "seconds"), [("90s", 90), ("30m", 1_800), ("8h", 28_800)])
def test_durations(text: str, seconds: int) -> None:
    assert search.duration(text) == seconds


@pytest.mark.parametrize("text", ["30", "0s", "-1m", "1d", ""])
def test_wrong_durations_are_refused(text: str) -> None:
    with pytest.raises(argparse.ArgumentTypeError):
        search.duration(text)
