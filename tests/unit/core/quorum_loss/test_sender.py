"""A loss of the majority from its beginning to its end."""

from __future__ import annotations

from msgspec.structs import replace
from support.core.lone_peer import ALONE, LOSS, WELL, Peer, config
from support.walks.quorum_loss import Partitions

from watchtower.core.quorum_loss.progress import BACK_S
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content


def test_the_loss_an_outage_and_both_recoveries_are_notified_once() -> None:
    peer = Peer(config())
    assert peer.live(10) == []
    assert peer.live(30) == [LOSS]
    assert peer.live(30, ALONE, "web") == [("chat", Content.DOWN, "web")]
    assert peer.live(30, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]
    assert {one.obstacles.missing for _, one in peer.sent} == {("b", "c")}  # no message links to these
    assert peer.live(int(BACK_S), WELL) == []
    assert peer.live(60, WELL) == [("chat", Content.RESOLVED, CLUSTER_SUBJECT)]


def test_a_cluster_that_is_being_set_up_has_lost_nothing() -> None:
    new = replace(ALONE, had_quorum=False)
    assert Peer(config()).live(500, new, "web") == []


def test_the_recovery_is_sent_although_the_peer_was_restarted() -> None:
    """Its alerts are saved in its file."""
    world = Partitions(("a", "b", "c"))
    world.run(5)
    world.kill("b")
    world.kill("c")
    world.run(60)
    world.kill("a")
    world.run(5)
    world.heal()
    world.run(60)
    assert [one.content for one in world.told] == [Content.NO_MAJORITY, Content.RESOLVED]
