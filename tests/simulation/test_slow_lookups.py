"""A slow resolver in the simulated world."""

from __future__ import annotations

import pytest
from simulation.outcome import simulated, violations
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
    with simulated(parse(PLAN), keeps_trace=True) as (history, replay):
        assert violations(history, replay) == []
    assert any("its resolver is slow" in delivery.text for delivery in history.deliveries)
    assert " tells hook: firing api " in "\n".join(history.trace)
