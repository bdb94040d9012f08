"""Planned work on a peer, done as docs/operations/restarts.md says, pages nobody."""

from __future__ import annotations

import pytest
from simulation import plans
from simulation.ideal import IdealWorld, paced
from simulation.world import World

from watchtower.core.commands import Join


@pytest.mark.slow
@pytest.mark.parametrize("how", ["crash", "wipe"])
def test_a_drained_peer_comes_back_from_a_long_absence_unnoticed(how: str) -> None:
    """The others' down votes are older than a minute then, and outlast its start by a few seconds."""
    plan = plans.parse(f"seed 1\npeers 3\nlevel ideal\nlasts 120\n10 drain b for 110\n12 {how} b for 90\n")
    with paced():
        history = IdealWorld(plan, keeps_trace=False).run()
    assert [one.peer for one in history.processes.values() if one.born > 100] == ["b"]
    assert [one.subject for one in history.deliveries if one.at < plan.lasts] == []


@pytest.mark.slow
def test_a_drain_ends_when_its_peer_is_removed_and_added_again() -> None:
    """`cluster resize` drains a peer for an hour before it removes it."""
    history = World(plans.parse("seed 1\npeers 3\n10 drain c for 3600\n15 resize c for 10\n")).run()
    joins = [one for one in history.log.values() if one.ok and isinstance(one.entry.command, Join)]
    assert [one.entry.by for one in joins if 25 < one.at < 40] == ["c"]


@pytest.mark.slow
def test_a_busy_sender_without_a_majority_records_its_message_before_it_stops(monkeypatch) -> None:
    """The handover takes no time here, or it would outlast the record."""
    monkeypatch.setattr("watchtower.peer.shutdown.HAND_OVER_S", 0.0)
    monkeypatch.setattr("watchtower.peer.shutdown.TRANSFER_S", 0.0)
    text = "seed 1\npeers 3\nlevel ideal\nlasts 70\nbusy 2\n6 switch-off b for 64\n6 switch-off c for 64\n"
    with paced():
        calm = IdealWorld(plans.parse(text), keeps_trace=False).run()
        recorded_at, channel, message = calm.accepted_unconfirmed[0]
        plan = plans.parse(f"{text}{recorded_at - 0.001} restart a for 1\n")
        history = IdealWorld(plan, keeps_trace=False).run()
    assert "a2" in history.processes
    assert history.accepted_unconfirmed[0] == (recorded_at, channel, message)
