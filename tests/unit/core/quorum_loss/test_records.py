"""Every channel that may have an alert gets its recovery, whichever peers have tried to send it."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, down, instant, view
from support.core.lone_peer import ALONE, WELL, Peer, config

from watchtower.core.alerting.context import Context
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.quorum_loss.unconfirmed import merged
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, OwnVotes, PeerState, UnconfirmedAlert


def test_a_possible_delivery_gets_the_recovery_too() -> None:
    """The answer of chat was lost, so mail was used: both get the recovery, chat the confirmed alert."""
    peer = Peer(config(channels={"chat": "mail", "mail": ""}))
    peer.live(20)
    peer.broken = peer.lossy = {"chat"}
    assert peer.live(5, ALONE, "web") == [("mail", Content.DOWN, "web")]
    peer.live(3, WELL, "web")
    assert peer.loss.notified.keys() == {("web", "mail")}
    peer.broken = set()
    assert sorted(peer.live(5, ALONE, up=("web",))) == [
        ("chat", Content.RESOLVED, "web"),
        ("mail", Content.RESOLVED, "web"),
    ]


def test_one_alert_that_two_peers_have_delivered_is_ended_on_both_channels() -> None:
    """The other peer has repeated it while it could not reach this one, and its fallback took it."""
    peer = Peer(config(channels={"chat": "mail", "mail": ""}))
    peer.live(30, ALONE, "web")
    theirs = tuple(replace(one, taken_by="mail") for one in peer.loss.alerts if one.subjects == ("web",))
    peer.answers = {"b": PeerState(has_quorum=False, can_notify=False, alerts=theirs)}
    peer.live(10, ALONE, "web")
    assert peer.live(30, ALONE, up=("web",)) == [(name, Content.RESOLVED, "web") for name in ("chat", "mail")]


@pytest.mark.parametrize("is_answered", [True, False])
@pytest.mark.parametrize("is_known", [True, False])
def test_an_alert_that_is_repeated_after_its_end_is_ended_again(is_answered: bool, is_known: bool) -> None:
    """Another peer has delivered and ended it, with or without knowing of this one's attempts."""
    peer = Peer(config())
    peer.live(30, ALONE)
    peer.broken = peer.lossy = set() if is_answered else {"chat"}
    peer.live(9, ALONE, "web")
    (mine,) = (one for one in peer.loss.alerts if one.subjects == ("web",))
    attempts = {"b": 1} | (mine.attempts if is_known else {})
    theirs = replace(mine, subjects=(), taken_by="chat", maybe_delivered=(), attempts=attempts)
    peer.loss.on_answers({"b": PeerState(has_quorum=False, alerts=(theirs,))}, instant(peer.now))
    peer.broken = peer.lossy = set()
    assert (("chat", Content.RESOLVED, "web") in peer.live(60, ALONE, up=("web",))) is not is_known


def test_an_alert_in_flight_is_ended_although_its_first_sender_has_ended_it() -> None:
    """That peer has delivered it after all, and knows nothing of this one's slow attempt."""
    peer = Peer(config())
    peer.live(30, ALONE)
    theirs = UnconfirmedAlert(
        id="x", by="b", channel="chat", subjects=("web",), at_wall=WALL, maybe_delivered=("chat",)
    )
    theirs = replace(theirs, attempts={"b": 1})
    peer.loss.on_answers({"b": PeerState(has_quorum=False, alerts=(theirs,))}, instant(peer.now))
    in_flight = []
    peer.loss.sending.record_outcome = lambda message, *_: in_flight.append(message)
    peer.live(9, ALONE, "web")
    ended = replace(theirs, subjects=(), taken_by="chat", maybe_delivered=())
    peer.answers = {"b": PeerState(has_quorum=False, alerts=(ended,))}
    peer.live(20, ALONE, "web")
    del peer.loss.sending.record_outcome
    (message,) = in_flight
    assert message.id == "x"
    peer.loss.sending.record_outcome(message, "chat", instant(peer.now))
    assert ("chat", Content.RESOLVED, "web") in peer.live(60, ALONE, up=("web",))


def test_a_later_attempt_elsewhere_does_not_hide_where_an_alert_may_have_arrived() -> None:
    """The other peer learned of it before its fallback was tried."""
    mine = UnconfirmedAlert(
        id="x", by="a", channel="chat", subjects=("web",), at_wall=WALL, attempts={"a": 1}
    )
    theirs = replace(mine, maybe_delivered=("chat",), attempts={"a": 1, "b": 1})
    both = merged(replace(mine, maybe_delivered=("pager",)), theirs)
    assert (set(both.maybe_delivered), both.attempts) == ({"chat", "pager"}, theirs.attempts)


def test_a_recovery_that_another_peer_has_begun_may_have_arrived() -> None:
    """It is searched for, or marked, before this peer sends it."""
    peer = Peer(config())
    peer.live(40, ALONE, "web")
    sending = replace(peer.loss.alerts[-1], ending=("web",), maybe_delivered=("chat",))
    peer.loss.on_answers({"b": PeerState(has_quorum=False, alerts=(sending,))}, instant(peer.now))
    assert peer.live(3, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]
    assert peer.sent[-1][1].is_retry("chat")


def test_an_unanswered_alert_gets_each_recovery_once_the_majority_is_back() -> None:
    """It is not repeated then, and one of its services is still down."""
    peer = Peer(config())
    peer.live(30)
    peer.broken = peer.lossy = {"chat"}
    peer.live(3, ALONE, "web", "db")
    peer.broken = set()
    assert peer.live(60, WELL, "db") == [("chat", Content.RESOLVED, CLUSTER_SUBJECT, "web")]


def test_a_fallback_that_was_being_tried_at_a_stop_gets_the_recovery() -> None:
    """It may have accepted the alert."""
    peer = Peer(config(channels={"chat": "mail", "mail": ""}))
    peer.live(30)
    context = Context(peer.state, peer.settings, view(), instant(peer.now + 1))
    (message,) = peer.loss.step(context, ALONE, OwnVotes(down={"web": down(WALL)}))
    peer.loss.sending.record_attempt(message, "mail")
    peer.loss = QuorumLossSender("a", peer._new_id, peer.loss.alerts, WALL + peer.now)
    assert ("mail", Content.RESOLVED, "web") in peer.live(30, WELL)
