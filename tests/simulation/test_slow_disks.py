"""Disks so slow that a write takes about as long as its timeout."""

from __future__ import annotations

import pytest
from simulation.outcome import run
from simulation.plans import parse

PLAN = """\
seed {seed}
peers 3
6.00 slow-disks for 54.00 much 0.75
8.00 fail api refuses for 52.00
"""


@pytest.mark.full
def test_a_late_claim_still_delivers() -> None:
    """Whether the incident opens depends on the seed. If it does, its alert must be sent."""
    opened = 0
    for seed in (3, 5, 6):
        outcome = run(parse(PLAN.format(seed=seed)), keeps_trace=True)
        assert outcome.violations == []
        opens = [float(line.split()[0]) for line in outcome.trace if " Open of " in line]
        sends = [float(line.split()[0]) for line in outcome.trace if " tells hook: firing api " in line]
        assert not [line for line in outcome.trace if "channel/" in line]
        if opens and opens[0] < 30:
            opened += 1
            assert min(sends, default=60) - opens[0] < 15
    assert opened
