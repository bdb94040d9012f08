"""An outage has one alert and one recovery, whoever sends them. A private ledger would get these wrong."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, instant, service
from support.core.lone_peer import ALL_CLEAR, ALONE, LOSS, WEB, WELL, Peer, announced, config, with_pager

from watchtower.core.ledger.outbox import incident_key
from watchtower.core.status import Content
from watchtower.core.targets import HeartbeatTarget
from watchtower.notify.messages.quorum_loss import describe

DOWN, RECOVERED = ("chat", Content.DOWN, "web"), ("chat", Content.RESOLVED, "web")


def test_a_job_is_not_blamed_for_pings_that_cannot_be_written() -> None:
    peer = Peer(config(service("backup", HeartbeatTarget(period_s=10.0, grace_s=1.0))), Book().state)
    assert peer.live(120) == [LOSS]


def test_a_service_of_a_dead_peer_is_named_in_the_notice_and_keeps_its_alert() -> None:
    peer, _ = announced(config(replace(WEB, voters=("b",), is_pinned=True)), "web")
    assert peer.live(120) == [LOSS]
    assert peer.sent[0][1].unprobed == ("web",)


def test_one_second_returns_of_the_majority_repeat_nothing() -> None:
    peer = Peer(config())
    assert peer.live(20, ALONE, "web") == [LOSS, DOWN]
    for _ in range(5):
        assert peer.live(1, WELL, "web") + peer.live(20, ALONE, "web") == []


def test_an_inherited_outage_that_fails_again_at_the_return_is_left_to_a_new_alert() -> None:
    peer, book = announced(config(), "web")
    assert peer.live(20, ALONE, "web") + peer.live(5, ALONE, up=("web",)) == [LOSS, RECOVERED]
    peer.live(2, WELL, "web")
    book.must("a", peer.loss.retraction(instant(peer.now)))
    peer.state = book.state
    assert peer.live(30, WELL, "web") == [ALL_CLEAR]
    assert [item.is_retracted for item in book.state.notifications.values()] == [True]
    assert peer.loss.notified == {}


@pytest.mark.parametrize("wanted", [config(), with_pager(config(), "chat")], ids=["chat", "pager"])
def test_the_next_sender_ends_the_alert_of_the_first_under_its_key(wanted) -> None:
    first, second = Peer(wanted), Peer(replace(wanted, me="b"))
    first.live(20, ALONE, "web")
    second.answers = {"a": first.loss.answer()}
    second.live(20, ALONE, "web")
    second.answers = {}
    second.live(60, ALONE, "web")
    assert second.live(5, ALONE, up=("web",)) == [RECOVERED]
    ((_, recovery),) = second.sent
    assert recovery.alerts[0].thread == first.sent[-1][1].alerts[0].thread


def test_the_number_of_a_private_incident_stays_in_the_process() -> None:
    """The ledger gives the same number to its next incident, which may be of another service."""
    peer, book = announced(config())
    peer.live(20, ALONE, "web")
    message = describe(peer.sent[-1][1], peer.settings, WALL, may_repeat=False)
    book.opened("db")
    assert (message.kind, message.incident, [one.incident for one in message.members]) == ("notice", 0, [0])
    assert message.thread != incident_key(book.state, 1)
    assert "1/3 peers, unconfirmed" in message.subject
