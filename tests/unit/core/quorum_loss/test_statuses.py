"""What a peer shows beside its frozen ledger follows what its messages have said."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.lone_peer import ALONE, DB, WEB, WELL, Peer, announced, config, restart, with_pager
from support.core.lone_steps import DISK, WARNING, Steps
from support.core.records import incident, item, ledger, record

from watchtower.core.model import Evidence, Level, MuteReason, Opinion, Severity, State
from watchtower.core.quorum_loss.scope import Scope
from watchtower.core.quorum_loss.statuses import unconfirmed_statuses
from watchtower.core.schema.parts import Need
from watchtower.core.status import Recovery, UnconfirmedAlert, UnconfirmedStatus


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


def test_one_of_two_alternatives_explains_no_outage() -> None:
    wanted = config(replace(WEB, needs=(Need(names=("db", "spare")),)), DB, replace(DB, name="spare"))
    assert unconfirmed_statuses(Steps(wanted=wanted).at(100, "web", "db"), (), ())["web"].causes == ()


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


SEEN = UnconfirmedStatus(
    level=Level.DOWN, severity=Severity.CRITICAL, reason="refused", since_wall=WALL, seen_by="a"
)
ALERTED = replace(SEEN, reason="an alert was sent, and no recovery yet", since_wall=100)
UP_AGAIN = replace(SEEN, level=Level.UP, reason="", since_wall=0)


@pytest.mark.parametrize(
    ("alerts", "shown"),
    [
        ([record(by="b"), record(at_wall=200)], {"web": replace(ALERTED, seen_by="b")}),
        ([record(at_wall=200), record()], {"web": ALERTED}),
        ([record(taken_by="", maybe_delivered=("chat",))], {"web": ALERTED}),
        ([record(copy_of="other")], {"web": ALERTED}),
        ([record(taken_by="")], {}),
        ([record(ending=("web",))], {}),
        ([record(replaces=("n",))], {}),
        ([record(subjects=("removed",))], {}),
    ],
)
def test_which_alert_is_shown(alerts: list[UnconfirmedAlert], shown: dict[str, UnconfirmedStatus]) -> None:
    assert unconfirmed_statuses(Steps().at(100), alerts, ()) == shown


@pytest.mark.parametrize(("alerted_wall", "since_wall"), [(WALL - 9, WALL - 9), (WALL + 9, WALL)])
def test_an_escalated_outage_is_dated_by_its_first_sign(alerted_wall: float, since_wall: float) -> None:
    step = Steps(ledger(item())).at(100, "web", seen_by={"web": "c"})
    shown = unconfirmed_statuses(step, [record(at_wall=alerted_wall)], ())
    assert shown == {"web": replace(SEEN, since_wall=since_wall, seen_by="c")}


def test_a_posted_alert_is_shown_with_its_labels() -> None:
    shown = unconfirmed_statuses(Steps(State(alerts={DISK: WARNING})).at(100), [record(subjects=(DISK,))], ())
    assert shown == {DISK: replace(ALERTED, level=Level.DEGRADED, severity=Severity.WARNING, alert=WARNING)}


@pytest.mark.parametrize(
    ("witness", "seen_by", "fields", "shown"),
    [
        ("a", {}, {}, {"web": UP_AGAIN}),
        ("c", {}, {}, {}),
        ("c", {"web": "c"}, {}, {"web": replace(UP_AGAIN, seen_by="c")}),
        ("a", {}, {"level": Level.DEGRADED}, {}),
        ("a", {}, {"closed_wall": 20}, {}),
    ],
)
def test_only_a_peer_that_saw_an_outage_sees_its_end(
    witness: str, seen_by: dict[str, str], fields: dict[str, Any], shown: dict[str, UnconfirmedStatus]
) -> None:
    votes = tuple(Evidence(peer=one, opinion=Opinion.DOWN if one == witness else Opinion.UP) for one in "ac")
    state = replace(ledger(item()), incidents={1: incident(evidence=votes, **fields)})
    assert unconfirmed_statuses(Steps(state).at(100, seen_by=seen_by), (), ()) == shown


def test_a_removed_service_has_not_recovered() -> None:
    sent = [Recovery("web", "chat", WALL), Recovery("removed", "chat", WALL)]
    assert unconfirmed_statuses(Steps().at(100), (), sent) == {"web": UP_AGAIN}
    assert unconfirmed_statuses(Steps().at(100, status=replace(WELL, leader="")), (), sent) == {}


def test_a_stranded_service_has_no_cause_that_is_left_to_the_majority() -> None:
    step = Steps(wanted=config(replace(WEB, needs=(Need(names=("db",)),)), DB)).at(100, "web", "db")
    step = replace(step, scope=Scope(elsewhere=("b", "c"), stranded=frozenset({"web"})))
    assert {name: one.causes for name, one in unconfirmed_statuses(step, (), ()).items()} == {"web": ()}


def test_a_removed_peer_shows_nothing() -> None:
    step = Steps().at(100, "web", status=replace(ALONE, is_removed=True))
    assert unconfirmed_statuses(step, [record()], [Recovery("db", "chat", WALL)]) == {}
