"""Placement in the simulated world: what people are told, and when. Every run also passes all checkers."""

from __future__ import annotations

from itertools import combinations

import pytest
from simulation import configuration, outcome, placement, plans, together
from simulation.history import History
from simulation.replay import Replay

pytestmark = pytest.mark.slow


def run(faults: str, placed: int = 3, lasts: int = 90, *, is_ideal: bool = True) -> tuple[History, Replay]:
    """A minority's failing vote would be alerted only after the run."""
    level = "ideal" if is_ideal else "raft"
    plan = plans.parse(
        f"seed 1\npeers 5\nlevel {level}\nplaced {placed}\npartial 300\nlasts {lasts}\n{faults}"
    )
    with outcome.simulated(plan) as (history, replay):
        assert outcome.violations(history, replay) == []
    return history, replay


def told(history: History, subject: str) -> list[tuple[str, float]]:
    """The messages in the chat until the faults end."""
    receipts = (one for one in history.receipts if one.channel == "chat" and one.at < history.healed_at)
    return [(kind, one.at) for one in receipts for name, kind in one.about if name == subject]


def kinds(history: History, subject: str) -> list[str]:
    return [kind for kind, _ in told(history, subject)]


def peers_of_web(placed: int = 3) -> tuple[str, ...]:
    settings = configuration.settings("a", plans.names(5), "v1", plans.Shape(placed=placed))
    return settings.services["web"].voters


@pytest.mark.parametrize("lost", list(combinations(peers_of_web(), 2)), ids="".join)
def test_substitutes_confirm_an_outage_and_hand_it_back(lost) -> None:
    history, replay = run(f"20 switch-off {' '.join(lost)} for 25\n20 fail web refuses for 75", lasts=110)
    (alert, alert_at), (recovery, recovery_at) = told(history, "web")
    assert (alert, recovery) == ("firing", "resolved")
    assert alert_at < 35
    assert recovery_at > 95
    assert replay.state.replaced == ()


def test_a_substitute_that_has_not_probed_yet_ends_no_outage() -> None:
    history, _ = run(f"10 fail web hangs for 90\n30 restart {peers_of_web(1)[0]}", placed=1)
    assert kinds(history, "web") == ["firing"]


def test_a_substitute_that_is_not_affected_ends_no_outage() -> None:
    affected = peers_of_web()[:2]
    spared = "".join(f"9 spared {peer} web for 90\n" for peer in plans.names(5) if peer not in affected)
    history, _ = run(f"{spared}10 fail web refuses for 90\n25 switch-off {affected[0]} for 20")
    assert kinds(history, "web") == ["firing"]


def test_the_last_usual_peer_cannot_alert_alone() -> None:
    last, *lost = peers_of_web()
    history, _ = run(f"10 sick {last} web for 70\n20 switch-off {' '.join(lost)} for 30")
    assert not told(history, "web")


@pytest.mark.parametrize("fault", ["switch-off {} for 70", "drain {} for 70", "sick-all {} for 70 much 1"])
def test_a_sole_peer_that_cannot_probe_is_replaced(fault) -> None:
    history, _ = run(f"20 {fault.format(*peers_of_web(1))}\n45 fail web refuses for 15", placed=1)
    assert kinds(history, "web") == ["firing", "resolved"]
    assert 45 < told(history, "web")[0][1] < 55


def test_the_last_named_peer_alerts_in_the_usual_time_and_once() -> None:
    history, replay = run("20 switch-off d for 45\n45 fail api refuses for 35")
    assert kinds(history, "api") == ["firing", "resolved"]
    assert told(history, "api")[0][1] < 55
    (incident,) = (one for one in replay.state.incidents.values() if one.service == "api")
    assert [step.reason for step in incident.timeline[:2]] == [
        "1 of 2 peers see it down; unconfirmed without d",
        "2 of 2 peers see it down",
    ]


def test_the_last_named_peer_ends_a_confirmed_outage() -> None:
    history, _ = run("10 fail api refuses for 45\n25 switch-off d for 70")
    assert kinds(history, "api") == ["firing", "resolved"]


@pytest.mark.parametrize("fault", ["switch-off", "split"])
def test_losing_all_named_peers_is_an_alert(fault) -> None:
    _, replay = run(f"20 {fault} c d for 50")
    (opened,) = (one for one in replay.opened.values() if one.at < 90 and "peer/" not in one.service)
    assert (opened.service, opened.level) == ("cluster", "down")
    assert opened.reason == "cannot judge 1 service: nobody probes api without c and d"
    assert opened.at < 55
    assert 70 < replay.closed[opened.number].at < 90


def test_a_drained_peer_alerts_when_no_other_named_peer_is_left() -> None:
    """It has also lost its session meanwhile."""
    history, _ = run(
        "5 switch-off d for 90\n10 drain c for 85\n12 split c for 22\n60 fail api refuses for 15"
    )
    assert kinds(history, "api") == ["firing", "resolved"]
    assert not told(history, "peer/c")


def test_planned_stops_of_named_peers_alert_only_when_overdue() -> None:
    _, replay = run("20 drain c for 40\n20 drain d for 40\n25 switch-off c d for 60")
    (opened,) = (one for one in replay.opened.values() if one.service == "cluster")
    assert 60 <= opened.at < 70


def test_without_a_majority_the_last_peer_probes_the_services_of_others() -> None:
    last = min(set(plans.names(5)) - set(peers_of_web()))
    lost = " ".join(peer for peer in plans.names(5) if peer != last)
    history, _ = run(f"20 switch-off {lost} for 90\n50 fail web refuses for 20")
    assert kinds(history, "web") == ["firing", "resolved"]


def test_without_a_majority_one_sender_reports_what_either_peer_may_probe() -> None:
    history, _ = run("20 switch-off b c e for 90\n50 fail api refuses for 20")
    messages = [one for one in history.deliveries if one.channel == "chat" and "api" in one.subject]
    assert kinds(history, "api") == ["firing", "resolved"]
    assert {history.processes[one.process].peer for one in messages} == {"a"}
    assert all("peer d alone" in one.text for one in messages)


@pytest.mark.full
def test_without_a_majority_a_named_peer_that_is_not_affected_ends_no_outage() -> None:
    history, _ = run(
        "20 loses-large for 90 much 1\n45 sick c api for 60\n65 switch-off c for 40",
        lasts=100,
        is_ideal=False,
    )
    assert kinds(history, "api") == ["firing"]


@pytest.mark.full
@pytest.mark.parametrize("seed", range(8))
def test_random_plans(seed: int) -> None:
    drawn = plans.draw_plan(seed, placement.PEERS), together.draw_plan(seed, placement.PEERS, "ideal")
    for plan in drawn:
        assert outcome.run(placement.placed_plan(plan)).violations == []
