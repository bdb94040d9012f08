"""A peer without a majority repeats a message only if it is in doubt, and then says so."""

from __future__ import annotations

import pytest
from simulation import outcome, plans
from simulation.shrink import SEEDS

pytestmark = pytest.mark.slow


def marks(faults: str, channel: str, service: str, kind: str = "resolved", lasts_s: int = 60) -> list[bool]:
    """Whether each such message that was sent outside the ledger is marked as a possible repeat."""
    plan = plans.parse(f"seed 1\npeers 3\nlevel ideal\nlasts {lasts_s}\n" + faults.replace("; ", "\n"))
    with outcome.simulated(plan) as (history, replay):
        assert outcome.violations(history, replay) == []
    sent = (one for one in history.receipts if one.channel == channel and not one.is_confirmed)
    return [one.is_marked for one in sent if (service, kind) in one.about]


def test_after_a_recovery_that_the_ledger_could_not_record() -> None:
    faults = "8 fail web refuses for 7; 15 hang chat for 12; 25 switch-off b c for 34"
    assert marks(faults, "chat", "web") == [True]


def test_a_second_recovery_on_a_channel_that_can_be_searched() -> None:
    """The alert got no answer, so it may have arrived after the first recovery."""
    faults = "8 lose-answer hook for 9; 9 fail api refuses for 10; 15 switch-off b c for 35"
    assert marks(faults, "hook", "api") == [False, True]


@pytest.mark.parametrize(
    ("restarts", "expected"),
    [
        pytest.param("8 crash a for 12; 50 crash a for 1", [False], id="absent before the alert"),
        pytest.param("40 crash a for 12; 57 crash a for 1", [False, True], id="restarts before the repeat"),
        pytest.param("40 crash a for 12; 80 crash a for 1", [False, True], id="restarts after the repeat"),
    ],
)
def test_a_quick_restart_neither_adds_a_repeat_nor_cancels_one(restarts: str, expected: list[bool]) -> None:
    faults = f"8 switch-off b c for 100; 10 fail web refuses for 98; {restarts}"
    assert marks(faults, "chat", "web", "firing", lasts_s=110) == expected


def test_a_stranded_alert_is_repeated_once() -> None:
    """During a fault, the checkers accept any number of marked repeats."""
    with outcome.simulated(plans.load(SEEDS / "stranded-after-its-last-vote.txt")) as (history, _):
        alerts = [one for one in history.receipts if one.channel == "chat" and ("api", "firing") in one.about]
    assert [(one.is_confirmed, one.is_marked) for one in alerts] == [(True, False), (False, True)]
