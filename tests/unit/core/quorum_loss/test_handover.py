"""How alerts pass from the ledger to a peer without a majority, and back."""

from __future__ import annotations

import pytest
from msgspec import convert
from msgspec.structs import replace
from support.core.builders import WALL, Book, instant
from support.core.lone_peer import ALL_CLEAR, ALONE, LOSS, WELL, Peer, announced, config

from watchtower.core.commands import Enqueue, Retract
from watchtower.core.ledger.outbox import incident_key
from watchtower.core.model import Arrival, NoticeKind, Notification, Outcome, Stage, State
from watchtower.core.quorum_loss.retraction import second_recovery
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, PeerState, Recovery, UnconfirmedAlert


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
    assert peer.live(30, ALONE, "web") == [("chat", Content.DOWN, "web")]


def test_a_record_that_comes_long_after_the_recovery_stands_for_no_new_outage() -> None:
    """Peer c had alerted too, and was then away. The channel shows this peer's recovery last."""
    peer = Peer(config())
    peer.live(30, ALONE, "web")
    (own,) = (alert for alert in peer.loss.alerts if alert.subjects == ("web",))
    peer.status_since = peer.now + 1
    assert peer.live(120, WELL) == [(*ALL_CLEAR, "web")]
    assert peer.loss.is_idle
    peer.loss.on_answers(
        {"c": PeerState(has_quorum=True, alerts=(replace(own, id="late", by="c"),))}, instant(peer.now)
    )
    assert "late" in {alert.id for alert in peer.loss.alerts}
    peer.live(1, WELL, "web")
    assert peer.loss.notified == {}


def test_an_alert_that_the_majority_sends_after_its_end_is_not_retracted() -> None:
    """It is the last message then, and needs the ledger's recovery."""
    book = Book()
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
        peer.loss.sending.record_outcome = lambda *_: None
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


def test_a_second_recovery_is_no_retry() -> None:
    """A program that drops repeats would keep the alert that it corrects."""
    peer, book, (web, _) = crossing_two_alerts()
    book.settle(web, Outcome.ACCEPTED, at_wall=WALL + 1, took_s=2.0)
    peer.loss = QuorumLossSender("a", peer._new_id, [crossed_record((web,))])
    returns(peer, book)
    assert ends_after_closing(peer, book) == {"web"}
    assert not peer.sent[-1][1].is_retry("chat")


def test_an_alert_that_is_delivered_while_its_retraction_is_under_way_is_ended_again() -> None:
    """It was still waiting when the peer looked."""
    book = Book()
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


def test_a_peer_that_never_saw_the_outage_reports_no_recovery() -> None:
    """The others have found it down, and it has always looked up from here."""
    peer, _ = announced(config(), "web")
    assert peer.live(90, ALONE, up=("web",)) == [LOSS]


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
        assert not peer.sent[-1][1].is_retry("chat")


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
    peer.state = State()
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
    assert peer.loss.notified.keys() == {("web", "chat")}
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


def test_the_ledger_takes_nothing_over_before_the_other_peers_are_asked() -> None:
    """One of them may have ended the ledger's alert, so that only this peer's alert remains."""
    peer = Peer(config())
    peer.live(60, ALONE, "web")
    peer.state = announced(config(), "web")[1].state
    peer.loss.start_poll_if_due = lambda _now: False
    peer.live(3, WELL, "web")
    assert any("web" in alert.subjects for alert in peer.loss.alerts)
    del peer.loss.start_poll_if_due
    peer.live(3, WELL, "web")
    assert not any("web" in alert.subjects for alert in peer.loss.alerts)
