"""What the entry point passes between its parts, shows, saves and shares."""

from __future__ import annotations

from itertools import count
from unittest.mock import patch

import pytest
from msgspec.structs import replace
from support.core.builders import down, view
from support.core.lone_peer import ALONE, WELL
from support.core.loss_steps import DISK, at, posted, routed
from support.core.records import item, ledger, record

from watchtower.core.alerting import routing
from watchtower.core.alerting.context import Context
from watchtower.core.model import Level, State
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, Outgoing, OwnVotes, PeerState, PinnedVotes, Unsent

USUAL = routed("notify: chat")
PINNED = replace(
    USUAL,
    services={
        "web": replace(USUAL.services["web"], voters=("c",), is_pinned=True),
        "db": replace(USUAL.services["db"], voters=("b",), is_pinned=True),
    },
)
MAJORITY = dict.fromkeys("ac", PeerState(has_quorum=True))


class Peer:
    """Peer b, which starts at 70 and takes a step every five seconds. All messages are accepted."""

    def __init__(self, *alerts, settings=USUAL, state=None, answers=None, **saved) -> None:
        self.loss = QuorumLossSender("b", map(str, count()).__next__, alerts, 70, **saved)
        self.settings, self.state, self.answers = settings, state or ledger(), answers or {}
        self.wall = 65

    def until(self, wall, status=ALONE, fails=(), up=()) -> list[Outgoing]:
        own, sent = OwnVotes(down=dict.fromkeys(fails, down(90)), up=frozenset(up)), []
        while self.wall < wall:
            self.wall += 5
            now = at(self.wall)
            for message in self.loss.step(
                Context(self.state, self.settings, view("b", now.boot), now), status, own
            ):
                self.loss.sending.record_outcome(message, message.channels[0], now)
                sent.append(message)
            if self.loss.start_poll_if_due(now):
                self.loss.on_answers(self.answers, now)
        assert not self.loss.illegal_move
        return sent

    def post(self, **fields) -> Peer:
        assert self.loss.posted.receive(
            {DISK: posted(received_wall=self.wall, **fields)}, self.state, self.wall
        )
        return self


def test_a_peer_answers_before_its_first_step() -> None:
    outage = Unsent("web", "chat", 50, 60, has_ended=True)
    loss = Peer(record(), unsent=[outage], maybe_outdated=("m",)).loss
    assert loss.answer() == PeerState(has_quorum=False, alerts=(record(),), kept={})
    assert (loss.statuses(), loss.unsent, loss.maybe_outdated) == ({}, (outage,), ("m",))
    assert loss.covers_all is False
    assert QuorumLossSender("b", str, [record()]).stepped_wall == 0


@pytest.mark.parametrize(
    ("alerts", "status", "wall"),
    [([record()], ALONE, 75), ([record()], WELL, 0), ([record(subjects=())], ALONE, 0)],
)
def test_the_time_of_a_step_is_saved_only_for_open_alerts_without_a_majority(alerts, status, wall) -> None:
    peer = Peer(*alerts)
    peer.until(75, status)
    assert peer.loss.stepped_wall == wall


def test_probing_and_shared_votes_last_until_the_majority_is_stable() -> None:
    peer = Peer(settings=PINNED)
    for wall, status, covers_all in ((70, ALONE, False), (80, ALONE, True), (90, WELL, True)):
        peer.until(wall, status, up=["db"])
        assert (peer.loss.covers_all, peer.loss.answer().votes) == (covers_all, PinnedVotes(up=("db",)))
    peer.until(95, WELL, up=["db"])
    assert (peer.loss.covers_all, peer.loss.answer().votes) == (False, PinnedVotes())


@pytest.mark.parametrize(("members", "asks"), [((), False), (("c",), True)])
def test_an_idle_peer_polls_only_while_the_ledger_has_lost_the_peers_of_a_service(members, asks) -> None:
    peer = Peer(settings=PINNED, state=replace(ledger(), members=members), answers=MAJORITY)
    peer.until(80, WELL)
    assert (peer.loss.is_idle, peer.loss.start_poll_if_due(at(85)), peer.loss.answer().members) == (
        True,
        asks,
        members,
    )


def test_an_alert_is_forgotten_when_its_sender_has_answered_twice_without_it() -> None:
    peer = Peer(record(taken_by="", maybe_delivered=("chat",)), answers=MAJORITY)
    peer.until(75, fails=["web"])
    assert peer.loss.alerts == ()


def test_a_buffered_alert_is_shared_and_written_with_a_majority_before_any_retraction() -> None:
    peer = Peer(record(subjects=(), replaces=("n",), may_cross=False), state=ledger(item()), answers=MAJORITY)
    kept = Peer().post().loss.answer().kept
    peer.loss.on_slow_answer("a", PeerState(has_quorum=False, kept=kept), 6, at(70))
    peer.until(70)
    assert peer.loss.unwritten(peer.state, at(70)) == {}
    peer.until(90, WELL)
    assert (list(peer.loss.unwritten(peer.state, at(90))), peer.loss.retraction(at(90))) == ([DISK], None)
    peer.state = replace(peer.state, alerts=kept)
    peer.until(95, WELL)
    assert (peer.loss.posted.kept, peer.loss.retraction(at(95)).ids) == ({}, ("n",))


@pytest.mark.parametrize("entries", [0, 1])
def test_alerts_are_grouped_also_with_an_empty_or_old_ledger(entries) -> None:
    peer = Peer(settings=routed("notify: hook, group_by: []"), state=State(entries=entries)).post()
    (alert,) = (message for message in peer.until(110) if message.channels == ("hook",))
    assert alert.group


def test_an_alert_that_expires_before_any_peer_may_send_is_kept_for_its_summary() -> None:
    peer = Peer(answers={"c": PeerState(has_quorum=False)}).post(starts_wall=65, ends_wall=75)
    assert peer.until(90) == []
    assert [outage.service for outage in peer.loss.unsent] == [DISK]
    peer.answers = MAJORITY
    (summary,) = peer.until(120, WELL)
    assert (summary.content, list(summary.posted)) == (Content.MISSED, [DISK])


def test_the_all_clear_of_a_flapping_majority_waits_until_its_sender_is_stable() -> None:
    ended = record(id="old", subjects=(), is_notice=True, at_wall=50)
    notice = record(subjects=(CLUSTER_SUBJECT,), is_notice=True, at_wall=60)
    peer = Peer(ended, notice, answers={"a": PeerState(has_quorum=False)})
    peer.until(100, WELL)
    peer.answers = MAJORITY
    assert peer.until(395, WELL) == []
    assert [message.subjects for message in peer.until(400, WELL)] == [(CLUSTER_SUBJECT,)]


def test_an_outage_is_recorded_and_shown_in_the_name_of_this_peer() -> None:
    peer = Peer()
    peer.until(110, fails=["web"])
    assert {alert.by for alert in peer.loss.alerts} == {peer.loss.statuses()["web"].seen_by} == {"b"}


def test_what_was_seen_of_an_outage_is_kept_for_its_recovery_until_the_peer_is_idle() -> None:
    peer = Peer(answers={})
    peer.until(110, fails=["web"])
    peer.answers = MAJORITY
    (own,) = peer.until(140, WELL)
    peer.loss.on_answers({"a": PeerState(has_quorum=True, alerts=(record(by="c"),))}, at(140))
    (learned,) = peer.until(150, WELL)
    assert [end.incidents[0].since_wall for end in (own, learned)] == [90, 0]


def test_a_prometheus_alert_is_kept_for_its_recovery_when_the_ledger_drops_it() -> None:
    peer = Peer(record(subjects=(DISK,)), state=replace(ledger(), alerts={DISK: posted(received_wall=60)}))
    peer.until(70, WELL)
    assert list(peer.loss.posted.kept) == [DISK]


@pytest.mark.parametrize(("status", "received_wall"), [(ALONE, 66), (WELL, 65)])
def test_a_buffered_alert_expires_for_good_only_without_a_majority(status, received_wall) -> None:
    peer = Peer().post(starts_wall=65, ends_wall=66)
    peer.until(75, status)
    assert peer.loss.posted.kept[DISK].received_wall == received_wall


def test_buffered_alerts_are_not_written_during_a_short_loss() -> None:
    peer = Peer().post()
    peer.until(70, WELL)
    peer.until(75)
    assert peer.loss.unwritten(peer.state, at(75)) == {}


def test_nothing_is_learned_from_a_slow_answer_that_a_newer_one_has_overtaken() -> None:
    peer = Peer(answers=MAJORITY)
    peer.until(70)
    peer.loss.on_slow_answer("a", PeerState(has_quorum=False, alerts=(record(),)), 6, at(71))
    assert peer.loss.alerts == ()


@pytest.mark.parametrize(("busy_s", "is_absent"), [(0, True), (20, False)])
def test_a_long_step_neither_repeats_alerts_nor_prolongs_posted_ones(busy_s, is_absent) -> None:
    peer = Peer()
    peer.until(200)
    alert = replace(posted(), received_wall=100, ends_wall=150)
    peer.loss.posted.learn({DISK: alert}, peer.state, 200)
    peer.loss.note_busy(busy_s)
    peer.wall += 20
    peer.until(225)
    level = peer.loss.posted.verdicts(peer.state, at(225))[DISK].level
    assert (peer.loss.maybe_outdated is not None, level is not Level.UP) == (is_absent, is_absent)


def test_a_lasting_outage_is_routed_once_in_a_step() -> None:
    peer = Peer(settings=replace(USUAL, channels={"chat": USUAL.channels["chat"]}))
    peer.until(200, fails=["web"])
    with patch.object(routing, "by_subject", wraps=routing.by_subject) as lookup:
        peer.until(205, fails=["web"])
    assert lookup.call_count == 1


def test_a_peer_remembers_when_it_learned_of_the_latest_alert_of_another() -> None:
    """Only a probe that ends after that time may resolve the alert. Its own alerts need no such time."""
    first, second = record(id="z", by="a", subjects=("web", "db")), record(id="y", by="c", at_wall=90)
    loss = Peer(record(id="own", by="b", subjects=("wiki",))).loss
    loss.on_answers({"a": PeerState(has_quorum=False, alerts=(first,))}, at(100))
    loss.on_answers({"a": PeerState(has_quorum=False, alerts=(first, second))}, at(105))
    assert loss.alerted_boot() == {"db": at(100).boot, "web": at(105).boot}
