"""A peer that knows that a recovery may have arrived already says so when it sends another."""

from __future__ import annotations

import pytest
from simulation import outcome, plans

pytestmark = pytest.mark.slow


def marks(faults: str, channel: str, service: str) -> list[bool]:
    """Whether each recovery that was sent outside the ledger is marked as a possible repeat."""
    plan = plans.parse("seed 1\npeers 3\nlevel ideal\nlasts 60\n" + faults.replace("; ", "\n"))
    with outcome.simulated(plan) as (history, replay):
        assert outcome.violations(history, replay) == []
    sent = (one for one in history.receipts if one.channel == channel and not one.is_confirmed)
    return [one.is_marked for one in sent if (service, "resolved") in one.about]


def test_after_a_recovery_that_the_ledger_could_not_record() -> None:
    faults = "8 fail web refuses for 10; 17 hang chat for 9; 24 switch-off b c for 35"
    assert marks(faults, "chat", "web") == [True]


def test_a_second_recovery_on_a_channel_that_can_be_searched() -> None:
    """The alert got no answer, so it may have arrived after the first recovery."""
    faults = "8 lose-answer hook for 9; 9 fail api refuses for 10; 15 switch-off b c for 35"
    assert marks(faults, "hook", "api") == [False, True]
