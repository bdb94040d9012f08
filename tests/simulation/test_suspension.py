"""What a peer reports when it resumes after a suspension."""

from __future__ import annotations

import pytest
from simulation.ideal import IdealWorld, paced
from simulation.plans import parse

from watchtower.core.commands import Report
from watchtower.core.model import Opinion


@pytest.mark.slow
@pytest.mark.parametrize("paused_at", [15.1, 15.6, 16.1, 16.6])
def test_the_first_report_after_a_suspension_takes_back_old_votes(paused_at: float) -> None:
    """This holds whichever timer is due first. The outage lasts, so that no new success replaces the vote."""
    plan = parse(f"seed 1\npeers 3\nlevel ideal\n10 fail web refuses for 30\n{paused_at} pause b for 12\n")
    with paced():
        history = IdealWorld(plan, keeps_trace=False).run()
    later = (one.entry for one in history.log.values() if one.at > paused_at + 12)
    first = next(one.command for one in later if one.by == "b" and isinstance(one.command, Report))
    assert first.votes["web"].opinion is Opinion.UNKNOWN
