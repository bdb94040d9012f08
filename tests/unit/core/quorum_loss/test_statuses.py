"""What a peer shows beside its frozen ledger follows what its messages have said."""

from __future__ import annotations

from msgspec.structs import replace
from support.core.builders import WALL
from support.core.lone_peer import ALONE, DB, WEB, WELL, Peer, announced, config, restart, with_pager

from watchtower.core.model import Level, MuteReason
from watchtower.core.schema.parts import Need


def levels(peer: Peer) -> dict[str, str]:
    return {subject: status.level for subject, status in peer.loss.statuses().items()}


def test_an_outage_then_its_recovery_and_nothing_once_the_majority_is_back() -> None:
    peer = Peer(config())
    peer.live(20, ALONE, up=("web", "db"))
    assert levels(peer) == {}
    peer.live(5, ALONE, "web")
    web = peer.loss.statuses()["web"]
    assert (web.level, web.reason, web.since_wall, web.seen_by) == (Level.DOWN, "refused", WALL, "a")
    peer.live(30, ALONE, up=("web", "db"))
    assert levels(peer) == {"web": "up"}
    peer.live(1, WELL)
    assert levels(peer) == {}


def test_a_dependent_names_its_cause() -> None:
    peer = Peer(config(replace(WEB, needs=(Need(names=("db",)),)), DB))
    peer.live(30, ALONE, "web", "db")
    found = {name: (one.causes, one.muted) for name, one in peer.loss.statuses().items()}
    assert found == {"db": ((), None), "web": (("db",), MuteReason.SUPPRESSED)}


def test_an_election_shows_nothing() -> None:
    peer = Peer(config())
    peer.live(2, replace(WELL, leader=""), "web")
    assert levels(peer) == {}


def test_an_incident_from_before_is_shown_once_it_has_ended() -> None:
    peer, _ = announced(with_pager(config(), "chat"), "web")
    peer.live(20, ALONE, "web")
    assert levels(peer) == {}
    peer.live(30, ALONE, up=("web",))
    assert levels(peer) == {"web": "up"}


def test_an_incident_that_only_the_absent_peers_saw_has_not_ended() -> None:
    peer, _ = announced(config(), "web")
    peer.live(60, ALONE, up=("web",))
    assert levels(peer) == {}


def test_an_alert_is_shown_after_a_restart_and_until_the_ledger_has_its_incident() -> None:
    peer = Peer(config())
    peer.live(20, ALONE, "web")
    restart(peer)
    peer.live(1)
    assert levels(peer) == {"web": "down"}
    peer.live(1, WELL, "web")
    assert levels(peer) == {"web": "down"}
    peer.state = announced(config(), "web")[1].state
    peer.live(1, WELL, "web")
    assert levels(peer) == {}


def test_a_peer_that_sees_it_up_shows_the_alert_of_the_sender() -> None:
    sender, other = Peer(config()), Peer(config(me="b"))
    for _ in range(30):
        sender.live(1, ALONE, "web")
        other.answers = {"a": sender.loss.answer()}
        other.live(1, ALONE, up=("web",))
    web = other.loss.statuses()["web"]
    assert (web.level, web.seen_by) == (Level.DOWN, "a")
