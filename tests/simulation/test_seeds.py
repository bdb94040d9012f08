"""Runs fixed seeds on Raft and on the ideal log, and every plan that once failed.

The seeds are fixed so that only a change in the code can cause a failure. README.md describes how to run new
ones.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from simulation import outcome, plans, together
from simulation.outcome import Outcome
from simulation.shrink import SEEDS

PLACES = [0, 1, 2, *(pytest.param(place, marks=pytest.mark.full) for place in range(3, 12))]
REGRESSIONS = [path for path in sorted(SEEDS.glob("*.txt")) if not plans.load(path).without]


def must_be_good(results: list[Outcome], measured: Callable[[str], None]) -> None:
    """All of them pass every checker. Their cost is recorded."""
    cpu_s = sum(one.cpu_s for one in results)
    measured(f"seeds {results[0].plan.seed} to {results[-1].plan.seed}, CPU {cpu_s:.1f} s")
    bad = [one for one in results if not one.is_good]
    shown = "\n".join(
        f"seed {one.plan.seed}, {one.plan.peers} peers, {one.level}: {violation.checker}: {violation.text}"
        for one in bad
        for violation in one.violations
    )
    assert not bad, f"{shown}\nsee tests/simulation/README.md: python -m tests.simulation --seed N --trace"


@pytest.mark.slow
@pytest.mark.parametrize("place", PLACES)
def test_three_peers_on_real_raft(place: int, measured: Callable[[str], None]) -> None:
    """Whatever happens to three peers for a minute, nothing is lost, repeated, false or left out."""
    seeds = range(place * 2, place * 2 + 2)
    must_be_good([outcome.run(plans.draw_plan(seed, 3)) for seed in seeds], measured)


@pytest.mark.slow
@pytest.mark.parametrize("place", [0, *(pytest.param(place, marks=pytest.mark.full) for place in (1, 2, 3))])
def test_five_peers_on_real_raft(place: int, measured: Callable[[str], None]) -> None:
    must_be_good([outcome.run(plans.draw_plan(place, 5))], measured)


@pytest.mark.slow
@pytest.mark.parametrize("place", PLACES)
def test_three_peers_on_an_ideal_log(place: int, measured: Callable[[str], None]) -> None:
    """The log is always consistent, but proposals may be delayed, lost or duplicated."""
    seeds = range(place * 8, place * 8 + 8)
    must_be_good([outcome.run(plans.draw_plan(seed, 3, "ideal")) for seed in seeds], measured)


@pytest.mark.slow
@pytest.mark.parametrize("place", PLACES)
def test_all_features_together(place: int, measured: Callable[[str], None]) -> None:
    """Pagers, chats and mailboxes end up with what is down, whatever people do meanwhile."""
    levels = enumerate(("raft", "ideal", "ideal"), place * 3)
    must_be_good([outcome.run(together.draw_plan(seed, 3, level)) for seed, level in levels], measured)


@pytest.mark.slow
@pytest.mark.parametrize("place", PLACES[:8])
def test_groups_among_all_features(place: int, measured: Callable[[str], None]) -> None:
    """The plans add groups, inhibitions, disabled recovery messages and a dead man's switch."""
    level = "raft" if place % 4 == 3 else "ideal"
    drawn = (together.draw_plan(together.GROUPED_FROM + number, 3, level) for number in range(40))
    must_be_good([outcome.run([one for one in drawn if one.shape.has_groups][place])], measured)


@pytest.mark.slow
@pytest.mark.parametrize("path", REGRESSIONS, ids=lambda path: path.stem)
def test_plans_that_once_failed(path: Path) -> None:
    """They pass now. Plans with a planted fault are run by tests/planted."""
    result = outcome.run(plans.load(path))
    assert result.is_good, f"{path.name}: {result.violations}"
