"""Whole peers in the simulation: what happens beside the alert path does not hold up an alert."""

from __future__ import annotations

from itertools import pairwise

import pytest
from simulation import plans
from simulation.history import History
from simulation.stubs import NoWeb
from simulation.world import World

from watchtower.history.store import NoHistory
from watchtower.peer import peer

pytestmark = pytest.mark.slow

FAILOVER_S = 5.0
DETECTION_S = 4.0
"""Of `web`: its interval, a recheck, and the half second that a status must hold."""
CHANGES = {
    "follower before a reload": "20 crash follower for 25\n20.2 config",
    "alerter before a reload": "20 crash alerter for 25\n20.2 config",
    "alerter during a reload": "18.5 config much 1\n20 crash alerter for 25",
    "follower during a revision": "19.9 revise alerter much 1\n20 crash follower for 25",
    "alerter during a revision": "19.9 revise alerter much 1\n20 crash alerter for 25",
    "alerter among three files": "15 own-file a for 30\n17 own-file b for 30\n20 crash c for 25",
}


def run(faults: str) -> History:
    """Three peers on Raft, with these faults and an outage of `web` from second 20 on."""
    return World(plans.parse(f"seed 1\npeers 3\nlasts 45\n{faults}\n20 fail web refuses for 20")).run()


def alerted_s(history: History) -> float:
    """How long after the outage began its alert arrived."""
    return min(one.at for one in history.receipts if one.service == "web" and one.at > 20) - 20


@pytest.mark.parametrize("faults", CHANGES.values(), ids=CHANGES)
def test_a_peer_killed_during_a_change_costs_one_failover(faults: str) -> None:
    """The lease is never free for longer, and is not passed back and forth."""
    history = run(faults)
    assert all(after.since - before.until <= FAILOVER_S for before, after in pairwise(history.tenures))
    assert sum(22 < one.since < 45 for one in history.tenures) <= 2
    assert alerted_s(history) <= FAILOVER_S + DETECTION_S


def test_alerts_go_on_while_everything_beside_them_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    """The event log, the event stream and the history raise on every call, and the log says so."""

    def broken(*_arguments: object) -> None:
        raise KeyError

    monkeypatch.setattr(peer, "log_changes", broken)
    monkeypatch.setattr(NoWeb, "on_state", broken)
    monkeypatch.setattr(NoWeb, "on_verdicts", broken)
    monkeypatch.setattr(NoHistory, "take", broken)
    history = run("")
    assert alerted_s(history) <= FAILOVER_S + DETECTION_S
    for name in ("event log", "event stream", "history"):
        assert any(f"internal error in the {name}" in problem for problem in history.problems)
