"""What one peer sends without a majority, to which channel, and how the ledger takes over again."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import convert
from msgspec.structs import replace
from support.core.builders import WALL, Book, down, instant, service, view
from support.core.lone_peer import ALONE, DB, LOSS, WEB, WELL, Peer, announced, config, restart
from support.walks.quorum_loss import Partitions

from watchtower.core.alerting.context import Context
from watchtower.core.commands import Enqueue, Retract
from watchtower.core.ledger.outbox import incident_key
from watchtower.core.model import (
    Arrival,
    Matcher,
    NoticeKind,
    Notification,
    Outcome,
    Severity,
    Stage,
    State,
)
from watchtower.core.quorum_loss.progress import BACK_S
from watchtower.core.quorum_loss.retraction import second_recovery
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.quorum_loss.unconfirmed import merged
from watchtower.core.schema.parts import Need
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.settings import CLUSTER_SUBJECT, EscalationStep, Window
from watchtower.core.status import (
    ClusterStatus,
    Content,
    Obstacles,
    OwnVotes,
    PeerState,
    Recovery,
    Stall,
    UnconfirmedAlert,
)
from watchtower.core.versions import ATTEMPT_DURATIONS_SINCE, RETRACTIONS_SINCE


def test_the_loss_an_outage_and_both_recoveries_are_notified_once() -> None:
    peer = Peer(config())
    assert peer.live(10) == []
    assert peer.live(30) == [LOSS]
    assert peer.live(30, ALONE, "web") == [("chat", Content.DOWN, "web")]
    assert peer.live(30, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]
    assert {one.obstacles.missing for _, one in peer.sent} == {("b", "c")}  # no message links to these
    assert peer.live(int(BACK_S), WELL) == []
    assert peer.live(60, WELL) == [("chat", Content.RESOLVED, CLUSTER_SUBJECT)]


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


@pytest.mark.parametrize("has_arrived", [False, True])
def test_a_recovery_is_marked_where_it_falls_back_to_a_channel_with_its_own(has_arrived: bool) -> None:
    peer = Peer(config())
    peer.live(30, ALONE, "web")
    peer.live(5, ALONE, up=("web",))
    recovery = peer.sent[-1][1]
    peer.loss.sending.tries(recovery, "mail")
    assert not peer.loss.sending.for_channel(recovery, "mail").is_again
    of_mail = replace(recovery, channels=("mail",))
    peer.loss.sending.tries(of_mail, "mail")
    if has_arrived:
        peer.loss.sending.sent(of_mail, "mail", instant(peer.now))
    assert peer.loss.sending.for_channel(recovery, "mail").is_again


def test_a_lost_link_is_named_rather_than_the_stall_that_it_causes() -> None:
    """Without a leader no report is applied, of course."""
    peer = Peer(config())
    peer.live(20, replace(STALLED, leader="", links={"b": True, "c": False}, sync_s=0.0))
    assert peer.sent[0][1].obstacles == Obstacles(missing=("c",))


@pytest.mark.parametrize(
    ("broken_s", "taken"), [(3, ["chat"]), (30, ["mail", "chat"])], ids=["a moment", "for long"]
)
def test_the_recovery_goes_to_every_channel_that_knows_of_the_outage(broken_s: int, taken: list[str]) -> None:
    """Another channel gets it too, once, when that one fails twice."""
    peer = Peer(config(channels={"chat": "mail", "mail": ""}))
    peer.live(70, ALONE, "web")
    peer.broken = {"chat"}
    ends = peer.live(broken_s, ALONE, up=("web",))
    peer.broken = set()
    assert [*ends, *peer.live(60, ALONE, up=("web",))] == [(name, Content.RESOLVED, "web") for name in taken]


def test_when_nothing_answers_it_probes_again_once_a_channel_does() -> None:
    """Its network may have come back with the channel: what failed before that is old."""
    peer = Peer(config())
    peer.broken = {"chat"}
    assert peer.live(90, ALONE, "web", "db", is_cut_off=True) == []
    peer.broken = set()
    notified = []
    while not notified:
        notified = peer.live(1, ALONE, "web", "db", is_cut_off=True)
    assert notified == [LOSS]
    assert peer.live(9, ALONE, "web", "db", is_cut_off=True) == []
    assert peer.live(1, ALONE, "web", "db", is_cut_off=True) == [("chat", Content.DOWN, "web", "db")]


def test_hold_notifies_of_nothing_but_the_loss() -> None:
    wanted = config()
    quorum = replace(wanted.cluster.without_quorum, policy="hold")
    peer = Peer(replace(wanted, cluster=replace(wanted.cluster, without_quorum=quorum)))
    assert peer.live(90, ALONE, "web") == [LOSS]


def test_short_returns_of_the_majority_do_not_restart_the_timer() -> None:
    """The majority is repeatedly lost for eight seconds and back for four. One notice is sent."""
    peer = Peer(config())
    notified = [one for _ in range(100) for one in (*peer.live(8), *peer.live(4, WELL))]
    assert notified == [LOSS]


def test_a_cluster_that_is_being_set_up_has_lost_nothing() -> None:
    new = replace(ALONE, had_quorum=False)
    assert Peer(config()).live(500, new, "web") == []


def test_a_short_loss_is_not_notified() -> None:
    """A new leader is found in a second or two, again and again."""
    peer = Peer(config())
    assert [one for _ in range(50) for one in (*peer.live(3), *peer.live(12, WELL))] == []


# ---- choice of channel


@pytest.mark.parametrize(
    ("broken", "taken"),
    [
        ((), "chat"),
        (("chat",), "mail"),
        (("chat", "mail"), "sms"),
        (("chat", "mail", "sms"), "other"),
    ],
    ids=len,
)
def test_a_notice_tries_every_channel(broken: tuple[str, ...], taken: str) -> None:
    """The order is the channel, its fallback, the fallback's fallback, and then all others."""
    peer = Peer(config(channels={"chat": "mail", "other": "", "mail": "sms", "sms": ""}))
    peer.broken = set(broken)
    assert peer.live(20) == [(taken, Content.NO_MAJORITY, CLUSTER_SUBJECT)]
    assert peer.live(20, ALONE, "web") == [(taken, Content.DOWN, "web")]


def test_a_rejected_message_is_retried_unchanged() -> None:
    """The pauses grow and the delivery id stays. An alert that is resolved meanwhile is not sent."""
    peer = Peer(config())
    peer.broken = {"chat"}
    assert peer.live(60) == []
    assert peer.live(10, ALONE, "web") == []
    peer.broken = set()
    assert peer.live(60) == [LOSS]
    assert peer.sent[0][1].id == "m1"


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


def test_many_outages_are_few_messages() -> None:
    """The first ones are notified at once, what follows by one message a minute."""
    names = [f"s{number:02}" for number in range(60)]
    peer = Peer(config(*map(service, names)))
    peer.live(20)
    notified = [one for number in range(60) for one in peer.live(2, ALONE, *names[: number + 1])]
    assert 3 <= len(notified) <= 5
    peer.live(61, ALONE, *names)
    assert sorted(name for _, one in peer.sent[1:] for name in one.subjects) == names


# ---- what is not sent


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


def test_an_alert_that_another_peer_has_claimed_is_marked_as_a_possible_repeat() -> None:
    """On slow disks it can leave seconds before its result is written."""
    book = Book()
    claimed, _ = book.opened("web"), book.opened("db")
    book.claim(claimed[0])
    peer = Peer(config(), book.state)
    peer.live(5, WELL, "web", "db")
    peer.live(60, ALONE, "web", "db")
    assert {one.subjects: one.is_again for _, one in peer.sent[1:]} == {("web",): True, ("db",): False}


def test_an_outage_from_before_the_loss_is_followed() -> None:
    """Its end and its return are reported, and nothing is claimed until the ledger knows of that end."""
    peer, book = announced(config(), "web")
    assert peer.live(30, ALONE, "web") == [LOSS]
    assert peer.live(5, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]
    assert peer.sent[-1][1].alerts[0].thread == incident_key(book.state, 1)
    assert peer.live(5, ALONE, "web") == [("chat", Content.DOWN, "web")]
    peer.live(3, WELL, "web")
    assert peer.loss.notified is None
    book.must("a", peer.loss.retraction(instant(peer.now)))
    peer.state = book.state
    peer.live(1, WELL, "web")
    assert (peer.loss.notified.keys(), peer.loss.retraction(instant(peer.now))) == ({("web", "chat")}, None)


def test_an_alert_that_another_peer_may_have_ended_stands_for_no_new_outage() -> None:
    """The service is up for a moment, and this peer has not yet learned whether the recovery was sent."""
    peer = Peer(config())
    peer.live(30, ALONE, "web")
    peer.live(3, WELL, "web")
    assert peer.loss.notified.keys() == {("web", "chat")}
    assert [*peer.live(1, WELL), *peer.live(1, WELL, "web")] == []
    assert peer.loss.notified == {}


def test_an_alert_that_the_majority_sends_after_its_end_is_not_retracted() -> None:
    """It is the last message then, and needs the ledger's recovery."""
    book = Book()
    book.state = replace(book.state, gate=RETRACTIONS_SINCE)
    (item,) = book.opened("web")
    book.claim(item)
    peer = Peer(config(), book.state)
    peer.live(5, WELL, "web")
    peer.live(30, ALONE, "web")
    assert peer.live(5, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]
    peer.live(3, WELL)
    assert (peer.loss.retraction(instant(peer.now)), peer.loss.notified) == (None, {})
    assert not book.do("a", Retract(ids=(item.id,), at_wall=WALL)).ok
    book.settle(item, Outcome.ACCEPTED, at_wall=instant(peer.now).wall)
    peer.state = book.state
    peer.live(1, WELL)
    assert peer.loss.retraction(instant(peer.now)) is None


def test_an_alert_that_a_recovery_may_have_overtaken_is_retracted() -> None:
    """The service fails again while the recovery of an alert without a majority is in flight."""
    peer, book = announced(config())
    peer.live(30, ALONE, "web")
    while ("chat", Content.RESOLVED, CLUSTER_SUBJECT, "web") not in peer.live(1, WELL):
        assert peer.now < 200
    (item,) = book.opened("web")
    book.claim(item)
    book.settle(item, Outcome.ACCEPTED)
    peer.state = book.state
    peer.live(1, WELL, "web")
    command = peer.loss.retraction(instant(peer.now))
    assert command is not None
    assert command.ids == (item.id,)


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


@pytest.mark.parametrize("restarts", [True, False], ids=["stopped meanwhile", "not answered"])
def test_an_alert_that_an_unanswered_recovery_may_have_followed_is_retracted(restarts: bool) -> None:
    """This peer was cut off, and did not know of the majority's incident."""
    peer, book = announced(config())
    peer.live(30, ALONE, "web")
    (item,) = book.opened("web")
    book.claim(item)
    book.settle(item, Outcome.ACCEPTED)
    peer.broken = peer.lossy = {"chat"}
    if restarts:
        peer.loss.sending.sent = lambda *_: None
    peer.live(3, ALONE, up=("web",))
    if restarts:
        peer.loss = QuorumLossSender(
            "a", peer._new_id, peer.loss.alerts, WALL + peer.now, peer.loss.recoveries
        )
    peer.state = book.state
    peer.live(2, WELL, "web")
    assert peer.loss.retraction(instant(peer.now)).ids == (item.id,)


@pytest.mark.parametrize(
    ("settled_s", "took_s", "is_doubted"),
    [
        pytest.param(-20, 1, True, id="before it, if the clocks agree"),
        pytest.param(1, 2, True, id="in flight with it"),
        pytest.param(2, 1, False, id="after it"),
    ],
)
def test_an_unknown_alert_that_a_recovery_may_have_followed_is_retracted_and_ended(
    settled_s: int, took_s: int, is_doubted: bool
) -> None:
    """Either may be the channel's last message, and the outage ends before a new alert is sent."""
    book = Book()
    book.state = replace(book.state, gate=ATTEMPT_DURATIONS_SINCE)
    (item,) = book.opened("web")
    book.claim(item)
    book.settle(item, Outcome.ACCEPTED, at_wall=WALL + settled_s, took_s=took_s)
    peer = Peer(config(), book.state)
    peer.loss = QuorumLossSender("a", peer._new_id, recoveries=[Recovery("web", "chat", WALL)])
    peer.live(1, WELL, "web")
    command = peer.loss.retraction(instant(peer.now))
    assert (command is not None) is is_doubted
    if command:
        book.must("a", command)
    peer.state = book.state
    assert peer.live(60, WELL, up=("web",)) == [], "the ledger speaks of it while its incident is open"
    book.must("a", book.closing("web", policy_rev=book.state.policy_rev))
    peer.state = book.state
    assert peer.live(60, WELL, up=("web",)) == [("chat", Content.RESOLVED, "web")] * is_doubted


def crossing_on_a_pager() -> tuple[Peer, Book]:
    """A cut-off peer has closed a page while the majority was sending its alert."""
    wanted = config(channels={"chat": "", "pager": ""})
    pager = replace(wanted.channels["pager"], schema="pagerduty")
    book = Book()
    book.state = replace(book.state, gate=ATTEMPT_DURATIONS_SINCE)
    book.opened("db")
    (item,) = book.opened("web", ("pager",))
    book.claim(item)
    peer = Peer(replace(wanted, channels=wanted.channels | {"pager": pager}), book.state)
    peer.live(5, WELL, "web")
    peer.live(30, ALONE, "web")
    assert peer.live(1, ALONE, up=("web",)) == [(name, Content.RESOLVED, "web") for name in ("chat", "pager")]
    book.settle(item, Outcome.ACCEPTED, at_wall=instant(peer.now).wall + 1, took_s=2.0)
    return peer, book


def returns(peer: Peer, book: Book) -> None:
    """It has a majority again, and retracts."""
    peer.state = book.state
    peer.live(1, WELL, "web")
    book.must("a", peer.loss.retraction(instant(peer.now)))
    peer.state = book.state


def test_a_page_that_an_alert_may_have_opened_again_is_closed_again() -> None:
    """The id must be new, or the receiver would drop it. Another peer's older record changes nothing."""
    peer, book = crossing_on_a_pager()
    first, older = peer.sent[-1][1], peer.loss.alerts
    returns(peer, book)
    peer.answers = {"b": PeerState(has_quorum=True, alerts=older)}
    peer.live(60, WELL, up=("web",))
    (second,) = (one for taken, one in peer.sent if taken == "pager" and one.id != first.id)
    assert (second.content, second.alerts[0].thread) == (Content.RESOLVED, first.alerts[0].thread)


def test_a_page_that_the_majority_has_gone_on_with_is_not_closed_again() -> None:
    """Its reminder outlasts the retraction, so no new page takes the place of this one."""
    peer, book = crossing_on_a_pager()
    draft, at_wall = book.draft("pager", "web", "2.1", NoticeKind.REMINDER), instant(peer.now).wall + 20
    book.must(
        "a", Enqueue(epoch=1, incident=2, draft=draft, at_wall=at_wall, policy_rev=book.state.policy_rev)
    )
    book.claim(book.state.notifications[draft.id])
    book.settle(book.state.notifications[draft.id], Outcome.ACCEPTED, at_wall=at_wall)
    returns(peer, book)
    assert peer.live(90, WELL, "web") == [("chat", Content.RESOLVED, CLUSTER_SUBJECT)]
    assert peer.loss.is_idle


def crossing_two_alerts() -> tuple[Peer, Book, tuple[Notification, ...]]:
    """One recovery has crossed the alerts for web and db, which are still being sent."""
    book = Book()
    book.state = replace(book.state, gate=ATTEMPT_DURATIONS_SINCE)
    items = (*book.opened("web"), *book.opened("db"))
    for item in items:
        book.claim(item)
    peer = Peer(config())
    peer.loss = QuorumLossSender(
        "a", peer._new_id, recoveries=[Recovery(one, "chat", WALL) for one in ("web", "db")]
    )
    return peer, book, items


def crossed_record(items: tuple[Notification, ...], subjects: tuple[str, ...] = ()) -> UnconfirmedAlert:
    """Peer b's record of a recovery that may have crossed these alerts, with the subjects that are unsent."""
    return UnconfirmedAlert(
        id="b1",
        by="b",
        channel="chat",
        taken_by="chat",
        subjects=subjects,
        ending=subjects,
        at_wall=WALL,
        replaces=tuple(item.id for item in items),
    )


def ends_after_closing(peer: Peer, book: Book) -> set[str]:
    """The services whose recovery the peer sends when the ledger has closed their incidents."""
    for name in ("web", "db"):
        book.must("a", book.closing(name, policy_rev=book.state.policy_rev))
    peer.state = book.state
    return {name for _, _, *names in peer.live(60, WELL, up=("web", "db")) for name in names}


@pytest.mark.parametrize("has_second_end", [False, True])
def test_who_retracts_an_alert_that_followed_an_end_in_flight_ends_it_again(has_second_end: bool) -> None:
    """Only peer b knows that the alert for db came last, and it counts on the ledger's recovery."""
    peer, book, (web, db) = crossing_two_alerts()
    book.settle(web, Outcome.ACCEPTED, at_wall=WALL + 1, took_s=2.0)
    book.settle(db, Outcome.ACCEPTED, at_wall=WALL + 3, took_s=1.0)
    theirs = crossed_record((web, db))
    second = (second_recovery(book.state, theirs),) if has_second_end else ()
    assert [one.subjects for one in second] == [("web",)] * has_second_end
    peer.loss = QuorumLossSender("a", peer._new_id, [crossed_record((web, db), ("web", "db"))])
    returns(peer, book)
    peer.answers = {"b": PeerState(has_quorum=True, alerts=(theirs, *second))}
    assert ends_after_closing(peer, book) == {"web", "db"}


def test_a_second_recovery_is_marked_by_a_peer_that_sent_no_first() -> None:
    peer, book, (web, _) = crossing_two_alerts()
    book.settle(web, Outcome.ACCEPTED, at_wall=WALL + 1, took_s=2.0)
    peer.loss = QuorumLossSender("a", peer._new_id, [crossed_record((web,))])
    returns(peer, book)
    assert ends_after_closing(peer, book) == {"web"}
    assert peer.sent[-1][1].is_again


def test_an_alert_that_is_delivered_while_its_retraction_is_under_way_is_ended_again() -> None:
    """It was still waiting when the peer looked."""
    book = Book()
    book.state = replace(book.state, gate=ATTEMPT_DURATIONS_SINCE)
    book.opened("db")
    (web,) = book.opened("web")
    peer = Peer(config(), book.state)
    peer.loss = QuorumLossSender("a", peer._new_id, [crossed_record((web,))])
    peer.live(1, WELL, "web")
    command = peer.loss.retraction(instant(peer.now))
    book.claim(web)
    book.settle(web, Outcome.ACCEPTED, at_wall=WALL + 3, took_s=1.0)
    book.must("a", command)
    assert ends_after_closing(peer, book) == {"web"}


def test_an_alert_whose_sender_has_died_is_ended_again() -> None:
    """No attempt is on record, but it may have arrived after the recovery."""
    _, book, (web, _) = crossing_two_alerts()
    unsettled = replace(web, stage=Stage.SUPERSEDED, arrival=Arrival.MAYBE)
    state = replace(book.state, notifications={web.id: unsettled})
    assert second_recovery(state, crossed_record((web,))).subjects == ("web",)


def test_a_second_end_waits_for_a_slow_alert() -> None:
    """Otherwise the alert would arrive last, and its retraction cancels the ledger's own recovery."""
    peer, book, (web, db) = crossing_two_alerts()
    book.settle(web, Outcome.ACCEPTED, at_wall=WALL + 1, took_s=2.0)
    peer.state = book.state
    peer.live(1, WELL, "web", "db")
    book.must("a", peer.loss.retraction(instant(peer.now)))
    for item in (web, db):
        book.must("a", book.closing(item.service, policy_rev=book.state.policy_rev))
    peer.state = book.state
    assert peer.live(20, WELL, up=("web", "db")) == []
    book.settle(db, Outcome.ACCEPTED, at_wall=WALL + 22, took_s=23.0)
    peer.state = book.state
    assert peer.live(1, WELL, up=("web", "db")) == [("chat", Content.RESOLVED, "web", "db")]


def test_a_second_recovery_also_covers_an_alert_that_is_still_being_sent() -> None:
    """The ledger learns of the deliveries one after the other."""
    peer, book, items = crossing_two_alerts()
    for item in items:
        book.settle(item, Outcome.ACCEPTED, at_wall=WALL + 1, took_s=2.0)
        peer.state = book.state
        peer.live(1, WELL, "web", "db")
        book.must("a", peer.loss.retraction(instant(peer.now)))
    for item in items:
        book.must("a", book.closing(item.service, policy_rev=book.state.policy_rev))
    peer.state = book.state
    assert peer.live(60, WELL, up=("web", "db")) == [("chat", Content.RESOLVED, "web", "db")]


def test_a_recovery_from_an_older_release_does_not_retract_a_later_alert() -> None:
    """Its record does not say whether the alert was still to be sent."""
    peer, book = announced(config(), "web")
    old = {"id": "x", "by": "b", "channel": "chat", "taken_by": "chat", "subjects": [], "at_wall": WALL - 50}
    peer.loss = QuorumLossSender(
        "a", peer._new_id, [convert(old | {"replaces": [*book.state.notifications]}, UnconfirmedAlert)]
    )
    peer.live(1, WELL, "web")
    assert peer.loss.retraction(instant(peer.now)) is None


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
    peer.loss.sending.sent = lambda message, *_: in_flight.append(message)
    peer.live(9, ALONE, "web")
    ended = replace(theirs, subjects=(), taken_by="chat", maybe_delivered=())
    peer.answers = {"b": PeerState(has_quorum=False, alerts=(ended,))}
    peer.live(20, ALONE, "web")
    del peer.loss.sending.sent
    (message,) = in_flight
    assert message.id == "x"
    peer.loss.sending.sent(message, "chat", instant(peer.now))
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
    assert peer.sent[-1][1].may_repeat


def test_a_recovery_is_marked_if_an_earlier_peer_may_send_it_too() -> None:
    """That peer may have learned of the alert since its latest answer."""
    for other, is_marked in (("a", True), ("c", False)):
        peer = Peer(config())
        peer.loss = QuorumLossSender("b", peer._new_id)
        peer.live(40, ALONE, "web")
        peer.answers = {other: PeerState(has_quorum=False, can_notify=True)}
        peer.live(5, ALONE, "web")
        assert peer.live(3, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]
        assert peer.sent[-1][1].is_again is is_marked


def test_a_recovery_dated_by_a_clock_behind_is_corrected_with_the_clock() -> None:
    """Until then it seems to be older than the majority's alert, which it has followed."""
    peer, book = announced(config())
    peer.ahead_s = -3_600.0
    peer.live(30, ALONE, "web")
    (item,) = book.opened("web")
    book.claim(item)
    book.settle(item, Outcome.ACCEPTED)
    peer.live(3, ALONE, up=("web",))
    peer.state = book.state
    peer.live(2, WELL, "web")
    peer.ahead_s = 0.0
    peer.live(1, WELL, "web")
    assert peer.loss.retraction(instant(peer.now)).ids == (item.id,)


def test_an_alert_from_before_the_loss_is_retracted_whatever_the_clock_says() -> None:
    """It was delivered when this peer reported its end, so the ledger cannot have sent it later."""
    peer, book = announced(config(), "web")
    peer.ahead_s = -3_600.0
    peer.live(30, ALONE, "web")
    assert peer.live(5, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]
    peer.live(3, WELL, "web")
    assert peer.loss.retraction(instant(peer.now)).ids == tuple(book.state.notifications)


def test_a_recovery_dated_by_a_clock_ahead_retracts_only_once() -> None:
    """The alert that corrects it seems to be older than it."""
    peer, book = announced(config(), "web")
    peer.loss = QuorumLossSender("a", peer._new_id, recoveries=[Recovery("web", "chat", WALL + 3_600)])
    peer.live(1, WELL, "web")
    book.must("a", peer.loss.retraction(instant(peer.now)))
    peer.state = book.state
    peer.live(1, WELL, "web")
    draft = book.draft("chat", "web", "1.1")
    book.must("a", Enqueue(epoch=1, incident=1, draft=draft, at_wall=WALL, policy_rev=book.state.policy_rev))
    book.claim(book.state.notifications[draft.id])
    book.settle(book.state.notifications[draft.id], Outcome.ACCEPTED)
    peer.state = book.state
    peer.live(1, WELL, "web")
    assert peer.loss.retraction(instant(peer.now)) is None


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
    peer.loss.sending.tries(message, "mail")
    peer.loss = QuorumLossSender("a", peer._new_id, peer.loss.alerts, WALL + peer.now)
    assert ("mail", Content.RESOLVED, "web") in peer.live(30, WELL)


def test_an_id_stands_for_one_text() -> None:
    """Another peer may have learned of a refused alert while it was under way, and repeat it."""
    peer = Peer(config())
    peer.live(30)
    peer.broken = {"chat"}
    peer.live(3, ALONE, "web")
    refused = f"m{peer.ids}"
    peer.broken = set()
    assert peer.live(30, ALONE, "web", "db") == [("chat", Content.DOWN, "web", "db")]
    assert peer.sent[-1][1].id != refused


def test_a_peer_that_never_saw_the_outage_reports_no_recovery() -> None:
    """The others have found it down, and it has always looked up from here."""
    peer, _ = announced(config(), "web")
    assert peer.live(90, ALONE, up=("web",)) == [LOSS]


@pytest.mark.parametrize(("away_s", "again"), [(2, []), (60, [LOSS, ("chat", Content.DOWN, "web")])])
def test_a_peer_that_was_away_reports_again_and_says_so(away_s: int, again: list[tuple[str, ...]]) -> None:
    """The others may have had a majority meanwhile, and reported the recovery."""
    peer = Peer(config())
    peer.live(30, ALONE, "web")
    peer.loss = QuorumLossSender("a", peer._new_id, peer.loss.alerts, WALL + peer.now - away_s)
    assert peer.live(90, ALONE, "web") == again
    assert [one.is_again for _, one in peer.sent] == [False, False] + [True] * len(again)


def test_a_peer_that_was_suspended_asks_the_others_before_it_sends() -> None:
    """They may have lost the majority meanwhile, and sent alerts."""
    peer = Peer(config())
    peer.live(5, WELL)
    peer.now += 20
    peer.loss.step(Context(peer.state, peer.settings, view(), instant(peer.now)), WELL, OwnVotes())
    assert (peer.loss.notified, peer.loss.asks(instant(peer.now))) == (None, True)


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


def test_outages_that_end_behind_the_rate_limit_are_summarized() -> None:
    """Each of twenty is in an alert or a summary."""
    names = tuple(f"s{number:02}" for number in range(20))
    peer = Peer(config(*map(service, names)))
    peer.live(20)
    for name in names:
        peer.live(8, ALONE, name, up=tuple(one for one in names if one != name))
    peer.live(61, ALONE, up=names)
    said = [one for _, one in peer.sent if one.content in (Content.DOWN, Content.MISSED)]
    assert sorted(name for one in said for name in one.subjects) == list(names)
    assert len(said) <= 9


def behind_the_rate_limit() -> tuple[Peer, tuple[str, ...]]:
    """Of six outages, three were alerted and one summarized; one has ended unsent, and the last one waits."""
    names = tuple(f"s{number}" for number in range(6))
    peer = Peer(config(*map(service, names)))
    peer.live(20)
    for name in names:
        peer.live(8, ALONE, name, up=tuple(one for one in names if one != name))
    assert [(one.service, one.has_ended) for one in peer.loss.unsent] == [("s5", False), ("s4", True)]
    return peer, names


@pytest.mark.parametrize("status", [ALONE, WELL], ids=["alone", "with a majority"])
def test_outages_that_wait_for_a_message_outlast_a_restart(status: ClusterStatus) -> None:
    """One that ended while the peer did not run is listed until the time when it was last seen."""
    peer, names = behind_the_rate_limit()
    stopped_wall = instant(peer.now).wall
    restart(peer, 3_600)
    peer.live(90, status, up=names)
    said = [one for _, one in peer.sent if one.content in (Content.DOWN, Content.MISSED)]
    assert sorted(name for one in said for name in one.subjects) == list(names)
    assert said[-1].periods["s5"][1] == stopped_wall
    assert [one.is_again for one in said if "s4" in one.subjects] == [True]
    assert peer.loss.unsent == ()


def test_what_the_majority_may_have_reported_is_marked_in_the_summary() -> None:
    """The outage that waits comes and goes as an incident before the majority counts as stable."""
    peer, names = behind_the_rate_limit()
    book = Book()
    book.opened("s5")
    book.must("a", book.closing("s5"))
    peer.state = book.state
    peer.live(130, WELL, up=names)
    assert [one.is_again for _, one in peer.sent if "s5" in one.subjects] == [True]


def test_an_outage_that_ends_while_its_alert_is_sent_is_not_called_missed() -> None:
    """The channel is slow."""
    peer = Peer(config())
    peer.live(20)
    sent, held = peer.loss.sending.sent, []
    peer.loss.sending.sent = lambda *arguments: held.append(arguments)
    assert peer.live(3, ALONE, "web") == [("chat", Content.DOWN, "web")]
    peer.live(3, ALONE, up=("web",))
    peer.loss.sending.sent = sent
    sent(*held[0])
    assert peer.live(90, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]


def test_a_summary_from_before_a_restart_knows_what_fails_again() -> None:
    """It waits for the first probes, or "has ended" would be the last message on what is down."""
    peer, _ = behind_the_rate_limit()
    restart(peer)
    peer.live(20, WELL)
    peer.live(60, WELL, "s4")
    assert [set(one.seen) for _, one in peer.sent if "s4" in one.subjects] == [{"s4"}]


@pytest.mark.parametrize("others", [(), ("mail",)])
def test_a_summary_does_not_go_to_a_channel_that_has_become_a_pager(others: tuple[str, ...]) -> None:
    """Another channel gets it, once, if there is one."""
    peer, names = behind_the_rate_limit()
    wanted = config(*map(service, names), channels=dict.fromkeys(("chat", *others), ""))
    pager = replace(wanted.channels["chat"], schema="pagerduty")
    peer.settings = replace(wanted, channels=wanted.channels | {"chat": pager})
    restart(peer)
    said = [one for one in peer.live(200, WELL, up=names) if one[1] is Content.MISSED]
    assert said == [(name, Content.MISSED, "s4", "s5") for name in others]
    assert peer.loss.unsent == ()


def test_an_alert_whose_end_could_not_be_sent_does_not_stand_for_the_next_outage() -> None:
    """A peer that this one does not reach may have reported the recovery."""
    for peer in (Peer(config()), announced(config(), "web")[0]):
        peer.live(40, ALONE, "web")
        peer.broken = {"chat"}
        peer.live(3, ALONE, up=("web",))
        assert [(one.subjects, one.ending) for one in peer.loss.alerts if "web" in one.subjects] == [
            (("web",), ("web",))
        ]
        peer.broken = set()
        assert peer.live(30, ALONE, "web") == [("chat", Content.DOWN, "web")]
        assert peer.sent[-1][1].is_again


@pytest.mark.parametrize(("after_s", "expected"), [(5, set()), (-5, {("web", "chat")})])
def test_an_alert_of_another_peer_is_in_doubt_if_a_recovery_from_here_has_followed(
    after_s: int, expected: set
) -> None:
    """The two did not reach each other then. The service still fails."""
    peer = Peer(config())
    peer.loss = QuorumLossSender("a", peer._new_id, recoveries=[Recovery("web", "chat", WALL + after_s)])
    alert = UnconfirmedAlert(
        id="b1", by="b", channel="chat", taken_by="chat", subjects=("web",), at_wall=WALL
    )
    peer.state = State(gate=ATTEMPT_DURATIONS_SINCE)
    peer.answers = {"b": PeerState(has_quorum=True, alerts=(alert,))}
    peer.live(3, WELL, "web")
    assert peer.loss.notified.keys() == expected


def test_without_recoveries_a_peer_that_sees_it_up_causes_no_repeats() -> None:
    """Two peers without a majority reach each other, and only the sender sees the outage."""
    wanted = config()
    a = Peer(replace(wanted, alerting=replace(wanted.alerting, resolved=False)))
    b = Peer(replace(a.settings, me="b"))
    b.loss = QuorumLossSender("b", lambda: "of-b")
    for _ in range(200):
        a.answers, b.answers = {"b": b.loss.answer()}, {"a": a.loss.answer()}
        a.live(1, ALONE, "web")
        b.live(1, ALONE, up=("web",))
    assert [one.subjects for _, one in (*a.sent, *b.sent) if one.content is Content.DOWN] == [("web",)]


def test_without_recoveries_an_unconfirmed_page_stays_open_like_any_other() -> None:
    """With `alerting.resolved: false` people close their pages themselves."""
    wanted = config(channels={"pager": ""})
    pager = replace(wanted.channels["pager"], schema="pagerduty")
    peer = Peer(replace(wanted, channels={"pager": pager}, alerting=replace(wanted.alerting, resolved=False)))
    assert ("pager", Content.DOWN, "web") in peer.live(40, ALONE, "web")
    assert peer.live(40, ALONE, up=("web",)) == []
    assert peer.live(90, WELL) == [("pager", Content.RESOLVED, CLUSTER_SUBJECT)]
    assert peer.loss.is_idle


def with_phone(**fallbacks: str) -> Peer:
    wanted = config(channels=fallbacks)
    phone = replace(wanted.channels["phone"], schema="twilio", resolved=False)
    return Peer(replace(wanted, channels={**wanted.channels, "phone": phone}))


def test_no_recovery_calls_a_phone() -> None:
    for peer in (with_phone(phone=""), with_phone(chat="phone", phone="")):
        peer.broken = {"chat"}
        assert ("phone", Content.DOWN, "web") in peer.live(40, ALONE, "web")
        assert peer.live(40, ALONE, up=("web",)) + peer.live(90, WELL) == []
        assert peer.loss.is_idle


def test_the_fallback_of_a_phone_gets_its_recoveries() -> None:
    peer = with_phone(phone="chat", chat="")
    peer.broken = {"phone"}
    assert ("chat", Content.DOWN, "web") in peer.live(40, ALONE, "web")
    assert peer.live(40, ALONE, up=("web",)) == [("chat", Content.RESOLVED, "web")]


def test_a_recovery_does_not_fall_back_to_a_phone() -> None:
    peer = with_phone(chat="phone", phone="")
    peer.live(40, ALONE, "web")
    peer.broken = {"chat"}
    assert peer.live(90, WELL) == []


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


# ---- the majority returns


def test_the_ledger_takes_over_what_was_notified() -> None:
    """The dispatcher learns of it; once the ledger has notified the channel, nothing more is sent."""
    peer = Peer(config())
    assert peer.loss.notified is None
    peer.live(60, ALONE, "web", "db")
    assert peer.loss.notified is None
    peer.live(3, WELL, "web", "db")
    assert peer.loss.notified.keys() == {("web", "chat"), ("db", "chat")}
    book = Book()
    (item,) = book.opened("web")
    book.claim(item)
    book.settle(item, Outcome.ACCEPTED)
    peer.state = book.state
    peer.live(1, WELL, "web", "db")
    assert peer.loss.notified.keys() == {("db", "chat")}
    assert peer.live(60, WELL, "web") == [("chat", Content.RESOLVED, CLUSTER_SUBJECT, "db")]


def test_an_incident_that_a_pager_keeps_is_closed_once_the_confirmed_one_is_open() -> None:
    """PagerDuty pages by the new key, and the key of the unconfirmed alert is resolved after it."""
    wanted = config()
    pager = replace(wanted.channels["chat"], schema="pagerduty")
    peer = Peer(replace(wanted, channels={"chat": pager}))
    peer.live(60, ALONE, "web")
    peer.live(5, WELL, "web")
    assert peer.loss.notified == {}, "the confirmed alert is sent"
    book = Book()
    (item,) = book.opened("web")
    peer.state = book.state
    assert peer.live(30, WELL, "web") == [("chat", Content.RESOLVED, CLUSTER_SUBJECT)]
    book.claim(item)
    book.settle(item, Outcome.ACCEPTED)
    peer.state = book.state
    assert peer.live(30, WELL, "web") == [("chat", Content.RESOLVED, "web")]
    assert peer.sent[-1][1].goes_on == ("web",)
    assert peer.sent[-1][1].alerts[0].id == peer.sent[1][1].id


# ---- several peers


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


def test_every_severity_is_notified() -> None:
    peer = Peer(config(replace(WEB, severity=Severity.WARNING)))
    assert peer.live(60, ALONE, "web") == [LOSS, ("chat", Content.DOWN, "web")]


def test_a_channel_of_a_status_page_is_never_tried() -> None:
    usual = config(WEB)
    channels = {"list": replace(usual.channels["chat"], name="list"), **usual.channels}
    pages = {"customers": StatusPage(title="Shop", notify=("list",))}
    peer = Peer(replace(usual, channels=channels, status_pages=pages))
    peer.live(20)
    peer.live(60, ALONE, "web")
    assert {one.content for _, one in peer.sent} == {Content.NO_MAJORITY, Content.DOWN}
    assert not any("list" in one.channels for _, one in peer.sent)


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


def test_the_ledger_takes_nothing_over_before_the_other_peers_are_asked() -> None:
    """One of them may have ended the ledger's alert, so that only this peer's alert remains."""
    peer = Peer(config())
    peer.live(60, ALONE, "web")
    peer.state = announced(config(), "web")[1].state
    peer.loss.asks = lambda _now: False
    peer.live(3, WELL, "web")
    assert any("web" in alert.subjects for alert in peer.loss.alerts)
    del peer.loss.asks
    peer.live(3, WELL, "web")
    assert not any("web" in alert.subjects for alert in peer.loss.alerts)


def test_a_storm_of_warnings_does_not_use_up_the_pace_of_critical_alerts() -> None:
    """Each has three messages at once."""
    warnings, critical = [f"w{n}" for n in range(5)], [f"c{n}" for n in range(5)]
    peer = Peer(
        config(*(service(one, severity=Severity.WARNING) for one in warnings), *map(service, critical))
    )
    peer.live(20)
    sent = [peer.live(1, ALONE, *(warnings + critical)[:count]) for count in range(1, 11)]
    assert [len(messages) for messages in sent] == [1, 1, 1, 0, 0] * 2
    assert sent[5] == [("chat", Content.DOWN, "c0", "w3", "w4")]
