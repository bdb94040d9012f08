"""An uplink that most peers lose is one incident of the cluster."""

from __future__ import annotations

import pytest
from support.core.day import Day

from watchtower.core.phrases import NETWORK_DOWN, SLOW_DISK
from watchtower.probes.lookups import SILENT

PEERS = ("a", "b", "c")


def started() -> Day:
    """A cluster whose peers are services too."""
    day = Day()
    day.be("up", 40)
    return day


def messages(day: Day) -> list[tuple[str, str]]:
    return [(message.service, message.kind) for message in day.messages("chat")]


@pytest.mark.parametrize("reason", [NETWORK_DOWN, SILENT])
def test_peers_that_notice_it_one_after_the_other_cause_one_alert_and_one_recovery(reason: str) -> None:
    day = started()
    for peer in PEERS:
        day.unhealthy[peer] = reason
        day.be("up", 8)
    day.be("up", 60)
    for peer in PEERS:
        del day.unhealthy[peer]
        day.be("up", 12)
    day.be("up", 30)
    assert messages(day) == [("cluster", "firing"), ("cluster", "resolved")]


def test_one_peer_without_its_uplink_is_reported() -> None:
    day = started()
    day.unhealthy["b"] = NETWORK_DOWN
    day.be("up", 11)
    assert messages(day) == [("peer/b", "firing")]


def test_a_peer_that_stays_without_its_uplink_is_reported_after_the_cluster() -> None:
    day = started()
    day.unhealthy = dict.fromkeys(PEERS, NETWORK_DOWN)
    day.be("up", 30)
    day.unhealthy = {"b": NETWORK_DOWN}
    day.be("up", 16)
    assert messages(day) == [("cluster", "firing"), ("cluster", "resolved"), ("peer/b", "firing")]


def test_another_problem_of_a_peer_is_reported_meanwhile() -> None:
    day = started()
    day.unhealthy = {"a": NETWORK_DOWN, "b": NETWORK_DOWN, "c": f"{SLOW_DISK}3 s"}
    day.be("up", 30)
    assert messages(day) == [("cluster", "firing"), ("peer/c", "firing")]
