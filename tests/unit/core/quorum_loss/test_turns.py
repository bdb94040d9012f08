"""Which peer sends without a majority, and from when."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, instant, view
from support.core.lone_peer import ALONE, LOSS, WELL, Peer, config
from support.walks.quorum_loss import Partitions

from watchtower.core.alerting.context import Context
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import (
    ClusterStatus,
    Content,
    Obstacles,
    OwnVotes,
    PeerState,
    Stall,
    UnconfirmedAlert,
)

STALLED = replace(WELL, stall=Stall(reason="slow", for_s=7.0), sync_s=3.0)


def test_a_stall_counts_from_its_start_and_the_notice_has_what_all_peers_know() -> None:
    """It is noticed later than a lost link, which must not delay the alert."""
    peer = Peer(config())
    peer.answers = {
        "b": PeerState(has_quorum=False, sync_s=0.7, disk_error="no room"),
        "c": PeerState(has_quorum=False, sync_s=0.01, loses_large_packets=True),
    }
    peer.live(20, WELL)
    assert peer.live(8, STALLED, "web") == [LOSS, ("chat", Content.DOWN, "web")]
    known = Obstacles(
        small_packets=("c",), disk_errors={"b": "no room"}, slow_disks={"a": 3.0, "b": 0.7}, stall="slow"
    )
    assert peer.sent[0][1].obstacles == known


def follow(peer: Peer, seconds: int, status: ClusterStatus, *fails: str) -> Any:
    """Like `Peer.live`, while entries of the log keep arriving."""
    sent = []
    for _ in range(seconds):
        peer.state = replace(peer.state, entries=peer.state.entries + 1)
        sent += peer.live(1, status, *fails)
    return sent


def test_a_slow_peer_leaves_the_alerts_to_the_alerter_that_its_log_shows() -> None:
    """The others may be too slow to query. It claims what is assigned to it while its log advances."""
    peer = Peer(config())
    follow(peer, 20, WELL)
    assert follow(peer, 60, replace(STALLED, alerter="b"), "web") == [LOSS]
    assert (peer.sent[0][1].elsewhere, peer.loss.notified) == (("b",), {})
    assert peer.live(10, ALONE, "web") == [("chat", Content.DOWN, "web")]
    assert peer.loss.notified is None


def test_one_peer_cannot_claim_a_majority_against_a_majority_that_follows_the_log() -> None:
    """It may be of a release that asks only for a leader and links."""
    peer = Peer(config())
    follow(peer, 20, WELL)
    peer.answers = {"c": PeerState(has_quorum=True)}
    assert follow(peer, 60, STALLED, "web") == [LOSS]
    peer.answers["b"] = PeerState(has_quorum=False)
    assert follow(peer, 10, STALLED, "web") == [("chat", Content.DOWN, "web")]


def test_a_slow_answer_shows_a_majority_elsewhere_until_a_request_gets_none() -> None:
    """A peer behind a slow link does not repeat the alerts of the majority."""
    peer = Peer(config())
    peer.live(5)
    peer.loss.on_slow_answer("b", PeerState(has_quorum=True), 6.0, instant(peer.now))
    assert peer.live(60, ALONE, "web") == [LOSS]
    assert (peer.sent[0][1].elsewhere, peer.sent[0][1].obstacles.slow_answers) == (("b",), {"b": 6.0})
    peer.loss.on_slow_answer("b", None, 12.0, instant(peer.now))
    assert peer.live(5, ALONE, "web") == [("chat", Content.DOWN, "web")]


def test_peers_that_answer_slowly_agree_on_one_sender() -> None:
    """The first by name sends. If it stops answering, this peer goes on where it was."""
    first, peer = Peer(config()), Peer(config())
    peer.loss = QuorumLossSender("b", lambda: f"b{peer.now}")
    for _ in range(10):
        first.live(6, ALONE, "web")
        peer.live(6, ALONE, "web")
        peer.loss.on_slow_answer("a", first.loss.answer(), 6.0, instant(peer.now))
    assert (len(first.sent), peer.sent) == (2, [])
    peer.loss.on_slow_answer("a", None, 12.0, instant(peer.now))
    assert peer.live(30, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]


def test_a_slow_answer_does_not_replace_a_newer_one() -> None:
    """The link has become fast while it was under way."""
    peer = Peer(config())
    peer.answers = {"b": PeerState(has_quorum=False)}
    peer.live(9)
    peer.answers = {}
    peer.loss.on_slow_answer("b", PeerState(has_quorum=True), 6.0, instant(peer.now))
    assert peer.live(30, ALONE, "web") == [LOSS, ("chat", Content.DOWN, "web")]


@pytest.mark.parametrize(
    ("other", "answer", "is_sender"),
    [
        ("b", PeerState(has_quorum=False, can_notify=True), False),
        ("b", PeerState(has_quorum=False, is_reserve=True), True),
        ("0", PeerState(has_quorum=False, is_reserve=True), False),
        ("0", PeerState(has_quorum=False), True),
    ],
)
def test_unhealthy_peers_agree_on_one_sender(other: str, answer: PeerState, *, is_sender: bool) -> None:
    """An HTTP 503 counts at each of them. A healthy peer comes first, then the first by name."""
    peer = Peer(config())
    peer.answers, peer.unhealthy_reason = {other: answer}, "its resolver answers for no name"
    assert peer.live(60, ALONE, "web") == [LOSS, ("chat", Content.DOWN, "web")] * is_sender
    assert peer.loss.answer().is_reserve


def test_a_peer_that_becomes_healthy_gives_an_unhealthy_sender_time_to_stop() -> None:
    peer = Peer(config())
    peer.answers = {"0": PeerState(has_quorum=False, is_reserve=True)}
    peer.unhealthy_reason = "its resolver is slow"
    peer.live(20, ALONE, "web")
    peer.unhealthy_reason = ""
    assert peer.live(15, ALONE, "web") == []
    assert peer.live(2, ALONE, "web") == [LOSS, ("chat", Content.DOWN, "web")]


def test_a_peer_that_becomes_healthy_after_the_loss_also_waits_with_the_recoveries() -> None:
    peer = Peer(config())
    peer.live(20)
    peer.answers = {"0": PeerState(has_quorum=True, is_reserve=True, alerts=peer.loss.alerts)}
    peer.unhealthy_reason = "its resolver is slow"
    assert peer.live(20, WELL, "web") == []
    peer.unhealthy_reason = ""
    assert peer.live(15, WELL) == []
    assert peer.live(2, WELL) == [("chat", Content.RESOLVED, CLUSTER_SUBJECT)]


def test_a_peer_whose_health_flaps_waits_for_an_unhealthy_sender_only_once() -> None:
    peer = Peer(config())
    peer.answers = {"0": PeerState(has_quorum=False, is_reserve=True)}
    for peer.unhealthy_reason in ("it is overloaded", "", "it is overloaded"):
        assert peer.live(10, ALONE, "web") == []
    peer.unhealthy_reason = ""
    assert peer.live(2, ALONE, "web") == [LOSS, ("chat", Content.DOWN, "web")]


def test_the_recovery_of_an_uncertain_alert_is_left_to_the_first_peer_that_knows_the_attempt() -> None:
    """That peer is about to learn the copy, and would send the same recovery."""
    peer = Peer(config())
    uncertain = UnconfirmedAlert(
        id="a1", by="a", channel="chat", subjects=("web",), at_wall=WALL, maybe_delivered=("chat",)
    )
    peer.loss = QuorumLossSender("a", peer._new_id, [uncertain])
    peer.answers = {"0": PeerState(has_quorum=True, can_notify=True, alerts=(uncertain,))}
    assert peer.live(20, WELL) == []
    peer.answers = {}
    assert peer.live(20, WELL) == [("chat", Content.RESOLVED, "web")]


def test_a_lost_link_is_named_rather_than_the_stall_that_it_causes() -> None:
    """Without a leader no report is applied, of course."""
    peer = Peer(config())
    peer.live(20, replace(STALLED, leader="", links={"b": True, "c": False}, sync_s=0.0))
    assert peer.sent[0][1].obstacles == Obstacles(missing=("c",))


def test_short_returns_of_the_majority_do_not_restart_the_timer() -> None:
    """The majority is repeatedly lost for eight seconds and back for four. One notice is sent."""
    peer = Peer(config())
    notified = [one for _ in range(100) for one in (*peer.live(8), *peer.live(4, WELL))]
    assert notified == [LOSS]


def test_a_short_loss_is_not_notified() -> None:
    """A new leader is found in a second or two, again and again."""
    peer = Peer(config())
    assert [one for _ in range(50) for one in (*peer.live(3), *peer.live(12, WELL))] == []


def test_a_peer_knows_that_its_notice_is_undelivered() -> None:
    """That lasts until a channel accepts it or another peer is the sender. A new loss starts afresh."""
    peer = Peer(config())
    peer.broken = {"chat"}
    peer.live(5)
    assert not peer.loss.is_notice_undelivered, "nothing was sent yet"
    peer.live(20)
    assert peer.loss.is_notice_undelivered
    for answer in (PeerState(has_quorum=False, can_notify=True), PeerState(has_quorum=True)):
        peer.answers = {"b": answer}
        peer.live(10)
        assert not peer.loss.is_notice_undelivered
    peer.answers = {}
    peer.live(20)
    assert peer.loss.is_notice_undelivered
    peer.live(20, WELL)
    peer.live(3)
    assert not peer.loss.is_notice_undelivered
    peer.broken = set()
    peer.live(90)
    assert not peer.loss.is_notice_undelivered


@pytest.mark.parametrize(("away_s", "again"), [(2, []), (60, [LOSS, ("chat", Content.DOWN, "web")])])
def test_a_peer_that_was_away_reports_again(away_s: int, again: list[tuple[str, ...]]) -> None:
    """The others may have had a majority meanwhile, and reported the recovery."""
    peer = Peer(config())
    peer.live(30, ALONE, "web")
    peer.loss = QuorumLossSender("a", peer._new_id, peer.loss.alerts, WALL + peer.now - away_s)
    assert peer.live(90, ALONE, "web") == again
    assert not any(one.is_retry("chat") for _, one in peer.sent)


def test_a_peer_that_was_suspended_asks_the_others_before_it_sends() -> None:
    """They may have lost the majority meanwhile, and sent alerts."""
    peer = Peer(config())
    peer.live(5, WELL)
    peer.now += 20
    peer.loss.step(Context(peer.state, peer.settings, view(), instant(peer.now)), WELL, OwnVotes())
    assert (peer.loss.notified, peer.loss.start_poll_if_due(instant(peer.now))) == (None, True)


def test_a_peer_that_answers_late_is_still_heard() -> None:
    """Alerts do not wait for it, and after a minute nobody is asked any more."""
    other, peer = Peer(config()), Peer(config())
    other.live(30, ALONE, "web")
    peer.live(10, WELL, "web")
    assert peer.loss.notified == {}
    peer.answers = {"b": other.loss.answer()}
    peer.live(6, WELL, "web")
    assert peer.loss.notified.keys() == {("web", "chat")}
    lonely = Peer(config())
    lonely.live(70, WELL)
    assert lonely.loss.is_idle


def test_a_peer_that_cannot_notify_leaves_it_to_the_next() -> None:
    """Of two peers that are cut off together the first reaches no channel, so the other sends."""
    world = Partitions(("a", "b", "c", "d", "e"), mute={"a"})
    world.run(5)
    world.dead |= {"c", "d", "e"}
    world.run(120)
    assert [(one.by, one.content) for one in world.told] == [("b", Content.NO_MAJORITY)]


def test_a_peer_with_an_empty_disk_does_not_stop_others_from_sending() -> None:
    """It waits to be refilled and answers that it cannot notify."""
    peer = Peer(replace(config(), me="b"))
    peer.loss = QuorumLossSender("b", peer._new_id)
    peer.answers = {"a": PeerState(has_quorum=False, can_notify=False)}
    assert peer.live(60, replace(ALONE, links={"a": True, "c": False})) == [LOSS]


def test_an_end_is_not_left_to_a_peer_that_has_ended_the_alert_before() -> None:
    """That peer comes first by name, but has nothing left to send."""
    alert = UnconfirmedAlert(id="x", by="a", channel="chat", taken_by="chat", subjects=("web",), at_wall=WALL)
    peer = Peer(config())
    peer.loss = QuorumLossSender(
        "b", peer._new_id, (replace(alert, attempts={"a": 1, "b": 1}),), WALL + peer.now
    )
    ended = replace(alert, subjects=(), attempts={"a": 1})
    peer.answers = {"a": PeerState(has_quorum=True, can_notify=True, alerts=(ended,))}
    assert peer.live(60, WELL, up=("web",)) == [("chat", Content.RESOLVED, "web")]
