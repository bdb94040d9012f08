"""A slow resolver in the simulated world."""

from __future__ import annotations

import pytest
from simulation.outcome import run
from simulation.plans import parse

PLAN = """\
seed 1
peers 3
6.00 slow-lookups for 50.00 much 5
20.00 fail api refuses for 20.00
"""


@pytest.mark.slow
def test_slow_lookups_hide_no_outage_and_make_none() -> None:
    """The service that needs no lookup is alerted while they last, and those that need one are not."""
    outcome = run(parse(PLAN), keeps_trace=True)
    assert outcome.violations == []
    trace = "\n".join(outcome.trace)
    assert "its resolver is slow" in trace
    assert " tells hook: firing api " in trace
