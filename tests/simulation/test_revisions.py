"""Revisions while the cluster has faults: one is in force everywhere, or it is refused."""

from __future__ import annotations

import pytest
from simulation import outcome, plans
from simulation.replay import Replay
from simulation.world import World

from watchtower.core import commands as c
from watchtower.core.ledger.state_machine import apply
from watchtower.core.model import Opinion, State

HEAD = "seed 1\npeers 3\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("faults", "stages"),
    [
        ("8 crash c for 45; 14 revise a", "applied without c"),
        ("10 revise follower much 1; 10.03 crash alerter for 45", "applied without c"),
        # Only on a whole second does the proposal wait for other entries, so here the alerter has answered.
        ("10.5 revise follower much 1; 10.53 crash alerter for 45", "applied"),
        ("8 lack b for 10; 10 revise a; 25 revise a", "refused, applied"),
        ("10 revise a; 10 revise b", "applied"),
        ("10 revise a much 1; 15 wipe a for 2; 30 power-cut for 2; 45 release b", "applied, applied"),
    ],
)
def test_a_revision_under_faults(faults: str, stages: str) -> None:
    history = World(plans.parse(HEAD + faults.replace("; ", "\n"))).run()
    replay = Replay(history)
    assert outcome.violations(history, replay) == []
    found = (" without ".join((one.stage, *one.away)) for one in replay.state.revisions or ())
    assert ", ".join(found) == stages


@pytest.mark.slow
def test_a_service_keeps_its_votes_across_the_switch() -> None:
    """From the proposal on, every peer votes on it without reporting it, under one alerter."""
    history = World(plans.parse(f"{HEAD}lasts 25\n15 revise a\n20 release b")).run()
    state, switches, epochs = State(), 0, set()
    for _, applied in sorted(history.log.items()):
        state, answer = apply(state, applied.entry)
        if state.revisions and applied.at < history.healed_at:
            switches += answer.ok and isinstance(applied.entry.command, c.Activate)
            epochs.add(state.lease.epoch)
            assert all(
                row.default is Opinion.UP and "web" not in row.votes for row in state.peers.values()
            ), applied
    assert (switches, len(epochs)) == (2, 1)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.full) for n in (0, *range(2, 60)))])
def test_revisions_among_random_faults(seed: int) -> None:
    """One plan in three runs on the real Raft."""
    plan = plans.with_revisions(plans.short_plan(seed, 3, "ideal" if seed % 3 else "raft"))
    assert outcome.run(plan).violations == [], plan.text()
