"""What is said again around a lost majority, and which of it has the mark of a retry."""

from __future__ import annotations

import pytest
from simulation import outcome, plans
from simulation.history import History
from simulation.receivers import Word, read
from simulation.shrink import SEEDS

pytestmark = pytest.mark.slow


def played(faults: str, lasts_s: int = 60) -> History:
    plan = plans.parse(f"seed 1\npeers 3\nlevel ideal\nlasts {lasts_s}\n" + faults.replace("; ", "\n"))
    with outcome.simulated(plan) as (history, replay):
        assert outcome.violations(history, replay) == []
    return history


def marks(history: History, channel: str, service: str, kind: str) -> list[bool]:
    """Whether each such message that was sent outside the ledger has `may_repeat`."""
    sent = (one for one in history.receipts if one.channel == channel and not one.is_confirmed)
    return [one.is_marked for one in sent if (service, kind) in one.about]


def test_the_majority_confirms_an_alert() -> None:
    history = played("8 switch-off b c for 30; 10 fail web refuses for 49")
    alerts = (one for one in history.deliveries if read(one).get("web") is Word.DOWN and one.at < 60)
    notes = [("Other peers may report the same." in one.text, "This confirms" in one.text) for one in alerts]
    assert notes == [(True, False), (False, True)]
    assert not any(one.is_marked for one in history.receipts)


def test_a_standing_warning_does_not_take_the_place_of_the_confirmation() -> None:
    """The peers that return need half a minute to find that the service hangs."""
    shape = "features ordinary; timers default; 10 trouble expires shop for 900"
    history = played(f"{shape}; 70 switch-off b c for 60; 75 trouble hangs shop for 900", lasts_s=140)
    assert sorted(one.channel for one in history.deliveries if "This confirms" in one.text) == [
        "chat",
        "pager",
        "webhook",
    ]


def test_an_old_alert_stands_for_no_new_outage() -> None:
    """Peer c comes back with its alert of an outage whose recovery the others have reported."""
    old = "6 islands for 50; 8 fail web refuses for 32; 35 switch-off c for 65"
    history = played(f"{old}; 90 switch-off a b for 10; 92 fail web refuses for 135", lasts_s=230)
    words = [read(one)["web"] for one in history.deliveries if "web" in read(one) and 40 < one.at < 150]
    assert (words[0], words[-1]) == (Word.UP, Word.DOWN)


def test_a_second_recovery_is_no_retry() -> None:
    """The alert got no answer, so it may have arrived after the first. A program must not drop the second."""
    history = played("8 lose-answer hook for 9; 9 fail api refuses for 10; 15 switch-off b c for 35")
    assert marks(history, "hook", "api", "resolved") == [False, False]


def test_a_retry_is_marked() -> None:
    history = played("8 switch-off b c for 50; 25 lose-answer hook for 17; 25 fail api refuses for 30")
    assert marks(history, "hook", "api", "firing") == [False, True]


@pytest.mark.parametrize(
    ("restarts", "count"),
    [
        pytest.param("8 crash a for 12; 50 crash a for 1", 1, id="absent before the alert"),
        pytest.param("40 crash a for 12; 57 crash a for 1", 2, id="restarts before the repeat"),
        pytest.param("40 crash a for 12; 80 crash a for 1", 2, id="restarts after the repeat"),
    ],
)
def test_a_quick_restart_neither_adds_an_alert_nor_cancels_one(restarts: str, count: int) -> None:
    history = played(f"8 switch-off b c for 100; 10 fail web refuses for 98; {restarts}", lasts_s=110)
    assert marks(history, "chat", "web", "firing") == [False] * count


def test_a_stranded_alert_is_repeated_once() -> None:
    """During a fault, the budget for noise would allow more."""
    with outcome.simulated(plans.load(SEEDS / "stranded-after-its-last-vote.txt")) as (history, _):
        alerts = [one for one in history.receipts if one.channel == "chat" and ("api", "firing") in one.about]
    assert [one.is_confirmed for one in alerts] == [True, False]
