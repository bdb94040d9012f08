"""Prometheus alerts that begin and end before any peer may send."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.lone_peer import WELL
from support.core.loss_steps import (
    BESIDE,
    DISK,
    EARLY,
    LOAD,
    POSTED_ONLY,
    SECOND,
    STRANDED,
    Scene,
    posted,
    routed,
)
from support.core.records import item, ledger, record

from watchtower.core.model import Stage, State
from watchtower.core.quorum_loss.missed import MissedOutages
from watchtower.core.quorum_loss.prometheus_missed import MissedAlerts
from watchtower.core.status import Unsent

MISSED = Unsent(DISK, "chat", 90, 100, has_ended=False)


class Peer(Scene):
    """It has lost the majority at 95, and may send at 125."""

    def __init__(self, *alerts, **position) -> None:
        super().__init__(*alerts, **EARLY | position)
        self.missed, self.unsent = MissedAlerts(), MissedOutages()

    def follow(self, wall, *fails) -> Peer:
        self.missed.follow(self.step(wall, fails), self.records, self.unsent)
        return self


@pytest.mark.parametrize("position", [{}, POSTED_ONLY])
def test_an_alert_that_has_ended_is_saved_until_the_sender_summarizes_it(position) -> None:
    peer = Peer(**position)
    assert peer.missed.saved == peer.follow(100, DISK, LOAD, "web").missed.saved == ()
    assert (peer.follow(105, LOAD).missed.saved, peer.unsent.saved) == ((MISSED,), ())
    assert (peer.follow(125, LOAD).missed.saved, peer.unsent.saved) == ((), (MISSED,))


def test_the_other_peers_forget_it_once_a_sender_is_agreed() -> None:
    peer = Peer(**SECOND).follow(100, DISK)
    assert peer.follow(139).missed.subjects == [DISK]
    assert (peer.follow(140).missed.subjects, peer.unsent.saved) == ([], ())


@pytest.mark.parametrize(
    ("position", "state", "is_summarized"),
    [
        ({}, ledger(), True),
        (SECOND, ledger(), False),
        ({}, ledger(item(service=DISK)), False),
        ({}, ledger(item(service=DISK), closed_wall=90), False),
        ({}, ledger(item(service=DISK), closed_wall=89), True),
    ],
)
def test_with_a_stable_majority_the_first_peer_summarizes_what_the_ledger_lacks(
    position, state, is_summarized
) -> None:
    peer = Peer(**position).follow(100, DISK)
    peer.status, peer.state = WELL, state
    assert peer.follow(109).unsent.saved == ()
    assert peer.follow(110).unsent.saved == (MISSED,) * is_summarized


def received(wall: float) -> State:
    return replace(ledger(), alerts={DISK: posted(received_wall=wall)})


@pytest.mark.parametrize(
    ("position", "subjects"),
    [
        ({"state": ledger(item(service=DISK))}, [LOAD]),
        ({"state": ledger(item(service=DISK, stage=Stage.CLAIMED))}, [DISK, LOAD]),
        ({"state": ledger(item(service=DISK, stage=Stage.PENDING))}, [DISK, LOAD]),
        ({"state": received(0)}, [DISK, LOAD]),
        ({"state": received(89), "outdated": ()}, [LOAD]),
        ({"settings": routed("notify: steps")}, [DISK, LOAD]),
        ({"settings": routed("notify: chat, group_by: [], group_wait: 20s")}, []),
        (BESIDE, []),
    ],
)
def test_only_a_first_alert_that_is_due_and_not_known_to_be_sent_is_missed(position, subjects) -> None:
    outages = Peer(**position).follow(100, DISK, LOAD).follow(125).unsent.saved
    assert [outage.service for outage in outages] == subjects


def test_an_alert_that_another_peer_has_sent_is_not_missed() -> None:
    assert Peer(record(subjects=(DISK,))).follow(100, DISK, LOAD).missed.subjects == [LOAD]


def test_a_majority_elsewhere_ends_the_wait_even_if_services_are_stranded() -> None:
    peer = Peer().follow(100, DISK)
    peer.scope = STRANDED["scope"]
    assert peer.follow(101).missed.subjects == []


def test_the_start_time_that_prometheus_gives_may_be_of_any_age() -> None:
    peer = Peer(state=replace(ledger(), alerts={DISK: posted(starts_wall=1)}))
    assert peer.follow(100, DISK).follow(125).unsent.saved == (replace(MISSED, since_wall=1),)
