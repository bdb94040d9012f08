"""Planned work on a peer, done as docs/operations/restarts.md says, pages nobody."""

from __future__ import annotations

import pytest
from simulation import plans
from simulation.ideal import IdealWorld, paced


@pytest.mark.slow
@pytest.mark.parametrize("how", ["crash", "wipe"])
def test_a_drained_peer_comes_back_from_a_long_absence_unnoticed(how: str) -> None:
    """The others' down votes are older than a minute then, and outlast its start by a few seconds."""
    plan = plans.parse(f"seed 1\npeers 3\nlevel ideal\nlasts 120\n10 drain b for 110\n12 {how} b for 90\n")
    with paced():
        history = IdealWorld(plan, keeps_trace=False).run()
    assert [one.peer for one in history.processes.values() if one.born > 100] == ["b"]
    assert [one.subject for one in history.deliveries if one.at < plan.lasts] == []
