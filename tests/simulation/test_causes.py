"""A dependent has no alert of its own, with default timers and without the exemption for faults of peers."""

from __future__ import annotations

import pytest
from simulation import outcome, plans
from simulation.receivers import Word, read

pytestmark = pytest.mark.slow

HEAD = "seed 1\npeers 3\nlevel ideal\ntimers default\noutages long\nlasts 170\n"
ALONE = ("10 crash a for 155", "10 crash b for 155")


def alerted(*lines: str) -> set[str]:
    with outcome.simulated(plans.parse(HEAD + "\n".join(lines))) as (history, replay):
        assert outcome.violations(history, replay) == []
        down = {name for one in history.deliveries for name, word in read(one).items() if word is Word.DOWN}
        return down & {"store", "orders"}


def test_the_last_peer_waits_for_the_cause() -> None:
    assert alerted(*ALONE, "65 fail store hangs for 60", "65 fail orders refuses for 60") == {"store"}


def test_the_last_peer_waits_for_a_fresh_probe() -> None:
    assert alerted(*ALONE, "65 fail store refuses for 60", "65 fail orders hangs for 60") == {"store"}


@pytest.mark.parametrize(("faults", "at"), [((), 66), (ALONE, 86)])
def test_an_outage_that_ends_while_it_waits_is_summarized(faults: tuple[str, ...], at: int) -> None:
    lines = (*faults, f"{at} fail store hangs for 10", f"{at} fail orders refuses for 10")
    with outcome.simulated(plans.parse(HEAD + "\n".join(lines))) as (history, replay):
        assert outcome.violations(history, replay) == []
        got = [(one.channel, "MISSED" in one.subject) for one in history.deliveries if "orders" in read(one)]
        assert got == [("chat", True)]
