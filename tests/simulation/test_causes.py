"""A dependent has no alert of its own, with default timers and without the exemption for faults of peers."""

from __future__ import annotations

import pytest
from simulation import outcome, plans
from simulation.receivers import Word, read

pytestmark = pytest.mark.slow

HEAD = "seed 1\npeers 3\nlevel ideal\ntimers default\noutages long\n"


def alerted(*lines: str) -> set[str]:
    with outcome.simulated(plans.parse(HEAD + "\n".join(lines))) as (history, replay):
        assert outcome.violations(history, replay) == []
        down = {name for one in history.deliveries for name, word in read(one).items() if word is Word.DOWN}
        return down & {"store", "orders"}


def test_the_last_peer_waits_for_the_cause() -> None:
    alone = ("lasts 170", "10 crash a for 155", "10 crash b for 155")
    assert alerted(*alone, "65 fail store hangs for 60", "65 fail orders refuses for 60") == {"store"}


def test_the_last_peer_waits_for_a_fresh_probe() -> None:
    alone = ("lasts 170", "10 crash a for 155", "10 crash b for 155")
    assert alerted(*alone, "65 fail store refuses for 60", "65 fail orders hangs for 60") == {"store"}
