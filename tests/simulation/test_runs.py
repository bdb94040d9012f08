"""Runs of experiments whose runners die, while the cluster has faults of its own."""

from __future__ import annotations

import pytest
from simulation.outcome import violations
from simulation.plans import parse
from simulation.replay import Replay
from simulation.world import World

from watchtower.core.records.chaos import Restored, RunOutcome

PLAN = """\
seed 1
peers 3
8.00 experiment api for 20.00
8.50 fail api refuses for 19.00
9.00 experiment web for 20.00
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault", ["12.00 crash alerter for 10.00", "22.00 pause alerter for 12.00", "26.00 power-cut for 2.00"]
)
def test_the_run_is_recorded_as_interrupted_and_restored(fault: str) -> None:
    """The second runner is refused."""
    history = World(parse(PLAN + fault)).run()
    replay = Replay(history)
    assert violations(history, replay) == []
    found = [(run.experiment, run.outcome, run.restored) for run in replay.state.runs or ()]
    assert found == [("api-down", RunOutcome.INTERRUPTED, Restored.YES)]


@pytest.mark.slow
def test_a_fault_that_no_probe_saw_is_unchecked_and_blocks_no_later_run() -> None:
    plan = "seed 1\npeers 3\n8.00 experiment api for 10.00\n12.00 crash alerter for 5.00\n"
    history = World(parse(plan + "50.00 experiment web for 10.00")).run()
    replay = Replay(history)
    assert violations(history, replay) == []
    assert [run.restored for run in replay.state.runs or ()] == [Restored.UNCHECKED] * 2
