"""Which messages are due without a majority, and on which channels."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, service
from support.core.lone_peer import ALONE, DB, LOSS, WEB, WELL, Peer, announced, config

from watchtower.core.model import Matcher, Outcome, Severity
from watchtower.core.schema.parts import Need
from watchtower.core.settings import EscalationStep, Window
from watchtower.core.status import Content, PeerState


def test_hold_notifies_of_nothing_but_the_loss() -> None:
    wanted = config()
    quorum = replace(wanted.cluster.without_quorum, policy="hold")
    peer = Peer(replace(wanted, cluster=replace(wanted.cluster, without_quorum=quorum)))
    assert peer.live(90, ALONE, "web") == [LOSS]


def test_each_service_is_notified_where_it_belongs_too() -> None:
    """Its own channels are notified, escalation steps when they are due; `alert: []` is nobody."""
    steps = (EscalationStep(after_s=0.0, notify=("team",)), EscalationStep(after_s=30.0, notify=("pager",)))
    services = (replace(WEB, alert=("oncall",)), replace(DB, alert=()))
    peer = Peer(
        config(*services, channels={"chat": "", "team": "", "pager": ""}, escalations={"oncall": steps})
    )
    peer.live(20)
    assert peer.live(10, ALONE, "web", "db") == [("chat", Content.DOWN, "web"), ("team", Content.DOWN, "web")]
    assert peer.live(30, ALONE, "web", "db") == [("pager", Content.DOWN, "web")]


def test_what_is_silenced_or_explained_is_not_notified() -> None:
    """Maintenance still applies, and dependents are muted by their cause."""
    window = Window(
        match=(Matcher(label="service", patterns=("batch",)),), start_wall=WALL, end_wall=WALL + 9_999
    )
    needy = replace(WEB, needs=(Need(names=("db",)),))
    peer = Peer(config(needy, DB, service("batch"), maintenance=(window,)))
    peer.live(20)
    assert peer.live(60, ALONE, "web", "db", "batch") == [("chat", Content.DOWN, "db")]
    assert peer.live(10, ALONE, "web", up=("db",)) == [
        ("chat", Content.RESOLVED, "db"),
        ("chat", Content.DOWN, "web"),
    ]


def test_what_the_ledger_had_notified_is_not_notified_again() -> None:
    """A notified incident stays with the ledger; one whose alert was still unsent is notified."""
    book = Book()
    known, _ = book.opened("web"), book.opened("db")
    book.claim(known[0])
    book.settle(known[0], Outcome.ACCEPTED)
    peer = Peer(config(), book.state)
    peer.live(5, WELL, "web", "db")
    assert peer.live(60, ALONE, "web", "db") == [LOSS, ("chat", Content.DOWN, "db")]


def test_an_alert_that_another_peer_has_only_claimed_is_sent() -> None:
    """That peer may have stopped before it sent anything."""
    book = Book()
    claimed, _ = book.opened("web"), book.opened("db")
    book.claim(claimed[0])
    peer = Peer(config(), book.state)
    peer.live(5, WELL, "web", "db")
    assert peer.live(60, ALONE, "web", "db") == [LOSS, ("chat", Content.DOWN, "web", "db")]


def test_each_step_of_an_escalation_is_sent_once_and_no_reminder() -> None:
    steps = tuple(EscalationStep(after_s=after_s, notify=("team",)) for after_s in (0.0, 30.0))
    wanted = config(
        replace(WEB, alert=("duty",)), channels={"chat": "", "team": ""}, escalations={"duty": steps}
    )
    peer = Peer(replace(wanted, alerting=replace(wanted.alerting, repeat_s=60.0)))
    assert peer.live(600, ALONE, "web").count(("team", Content.DOWN, "web")) == 2


@pytest.mark.parametrize(
    ("cause", "fails", "notified"),
    [
        (replace(DB, alert=()), ("web", "db"), {"web"}),
        (replace(DB, severity=Severity.WARNING), ("web", "db"), {"web", "db"}),
        (DB, ("web", "db"), {"db"}),
    ],
    ids=["no route", "milder", "explains"],
)
def test_a_cause_mutes_by_the_usual_rules(cause: Any, fails: tuple[str, ...], notified: set[str]) -> None:
    wanted = config(replace(WEB, needs=(Need(names=("db",)),)), cause)
    peer = Peer(replace(wanted, alerting=replace(wanted.alerting, suppress_s=100.0)))
    peer.live(20)
    assert {name for _, _, *names in peer.live(60, ALONE, *fails) for name in names} == notified
    assert {name for _, _, *names in peer.live(60, ALONE, *fails) for name in names} == {"web"} - notified


def test_a_cause_in_the_ledger_mutes_only_while_this_peer_sees_it_failing() -> None:
    """Here its probes of the cause are inconclusive."""
    peer, _ = announced(config(replace(WEB, needs=(Need(names=("db",)),)), DB), "db")
    assert peer.live(30, ALONE, "web", "db") == [LOSS]
    assert peer.live(10, ALONE, "web") == [("chat", Content.DOWN, "web")]


def test_the_notice_names_no_majority_that_has_stopped_answering() -> None:
    """The others died after their last answer."""
    peer = Peer(config())
    peer.answers = {"b": PeerState(has_quorum=True)}
    peer.live(6)
    peer.answers = {}
    peer.broken = {"chat"}
    peer.live(7)
    peer.broken = set()
    peer.live(30)
    assert [one.elsewhere for _, one in peer.sent] == [()]


def test_every_severity_is_notified() -> None:
    peer = Peer(config(replace(WEB, severity=Severity.WARNING)))
    assert peer.live(60, ALONE, "web") == [LOSS, ("chat", Content.DOWN, "web")]
