"""Breakers in the simulated world: they open under faults, and no notification is lost because of them."""

from __future__ import annotations

import pytest
from simulation.outcome import run
from simulation.plans import parse

PLAN = """\
seed 1
peers 3
3.00 refuse hook for 30.00
5.00 fail api refuses for 40.00
"""


@pytest.mark.slow
def test_a_channel_that_fails_is_left_alone_and_receives_everything_in_the_end() -> None:
    """The channel fails for 30 s: a breaker opens, one message is tried, and all are delivered."""
    outcome = run(parse(PLAN), keeps_trace=True)
    assert outcome.violations == []
    trace = "\n".join(outcome.trace)
    opened = trace.index("circuit breaker of channel hook open: too many failures, paused")
    tried = trace.index("circuit breaker of channel hook half-open: trying one request", opened)
    assert " tells hook: firing api " in trace[tried:]
