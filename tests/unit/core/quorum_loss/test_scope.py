"""A peer reports what no majority can judge. A removed one opens nothing, and closes what it has opened."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, down, instant, service
from support.core.lone_peer import ALONE, DB, LOSS, WEB, WELL, Peer, announced, config, restart, with_pager

from watchtower.core.model import Awaited, Verdict
from watchtower.core.quorum_loss.scope import Scope, beside
from watchtower.core.schema.parts import Need
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, OwnVotes, PeerState, Stall
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.messages.quorum_loss import describe

WIKI = service("wiki", voters=("a",), is_pinned=True)
DOWN, RECOVERED = ("chat", Content.DOWN, "wiki"), ("chat", Content.RESOLVED, "wiki")
MAJORITY = dict.fromkeys("bc", PeerState(has_quorum=True, can_notify=True, members=("a", "b", "c")))
WITHOUT_ME = {"b": PeerState(has_quorum=True, members=("b", "c"))}
REMOVED = replace(ALONE, is_removed=True)


def beside_a_majority(*services) -> Peer:
    peer = Peer(config(*services))
    peer.answers = MAJORITY
    return peer


@pytest.mark.parametrize(
    ("peers", "voters", "elsewhere", "is_covered"),
    [
        ("abc", "a", "bc", True),
        ("abc", "ab", "bc", False),
        ("abc", "ab", "c", False),
        ("abc", "b", "c", False),
        ("abc", "ab", "", True),
        ("abcde", "ab", "cde", True),
        ("abcde", "ab", "c", True),
        ("abcde", "ab", "bcd", False),
        ("abcde", "abc", "d", False),
    ],
)
def test_a_service_is_left_to_a_majority_that_has_one_of_its_peers(peers, voters, elsewhere, is_covered):
    wanted = config(replace(WIKI, voters=tuple(voters)), peers=tuple(peers))
    assert beside(tuple(elsewhere), wanted).covers("wiki") is is_covered


@pytest.mark.parametrize(
    "status",
    [
        pytest.param(ALONE, id="no links"),
        pytest.param(replace(WELL, leader="", trouble="No space left"), id="full disk"),
        pytest.param(replace(WELL, stall=Stall(reason="slow", for_s=1.0), alerter="b"), id="slow"),
        pytest.param(replace(ALONE, quarantine="damaged"), id="damaged log"),
        pytest.param(replace(ALONE, had_quorum=False, quarantine="empty"), id="new disk"),
    ],
)
def test_its_only_peer_reports_a_service_whatever_keeps_it_out_of_the_log(status) -> None:
    peer = beside_a_majority(WIKI, WEB)
    assert peer.live(30, status, "wiki", "web") == [LOSS] * status.had_quorum + [DOWN]
    assert peer.live(30, status, up=("wiki", "web")) == [RECOVERED]


def test_the_outages_that_were_left_to_a_majority_are_reported_when_it_is_gone() -> None:
    peer = beside_a_majority(WEB)
    assert peer.live(30, ALONE, "web") == [LOSS]
    peer.answers = {}
    assert peer.live(30, ALONE, "web") == [("chat", Content.DOWN, "web"), LOSS]


def test_the_notice_says_what_the_peer_still_reports() -> None:
    peer = beside_a_majority(WIKI, WEB, replace(DB, voters=("b",), is_pinned=True))
    peer.live(20)
    text = plain(describe(peer.sent[0][1], peer.settings, WALL, may_repeat=False))
    assert "They may not probe wiki, for which a sends unconfirmed alerts." in text


def test_a_cause_that_is_left_to_the_majority_mutes_nothing() -> None:
    peer = beside_a_majority(replace(WIKI, needs=(Need(names=("db",)),)), DB)
    assert peer.live(30, ALONE, "wiki", "db") == [LOSS, DOWN]


def test_a_stranded_cause_mutes_as_usual() -> None:
    peer = beside_a_majority(WIKI, replace(WIKI, name="blog", needs=(Need(names=("wiki",)),)))
    assert peer.live(30, ALONE, "wiki", "blog") == [LOSS, DOWN]


def test_only_a_stranded_outage_from_before_is_ended() -> None:
    peer, _ = announced(config(WIKI, WEB), "wiki", "web")
    peer.answers = MAJORITY
    assert peer.live(30, ALONE, "wiki", "web") + peer.live(9, ALONE, up=("wiki", "web")) == [LOSS, RECOVERED]


@pytest.mark.parametrize(("voters", "known"), [("a", {("wiki", "chat")}), ("ac", set())])
def test_the_majority_learns_the_alerts_of_a_stranded_service(voters: str, known: set) -> None:
    """Otherwise it would repeat them as soon as that peer is back."""
    sender, state = beside_a_majority(WIKI), Book().state
    sender.live(20, ALONE, "wiki")
    peer = Peer(config(replace(WIKI, voters=tuple(voters)), me="b"), state)
    peer.live(70, WELL)
    peer.state = replace(state, peers={**state.peers, "a": replace(state.row("a"), boot_id="")})
    peer.answers = {"a": sender.loss.answer()}
    assert peer.live(30, WELL, "wiki") == []
    assert peer.loss.notified.keys() == known


def without_a(state):
    return replace(state, peers={**state.peers, "a": replace(state.row("a"), boot_id="")})


def test_the_majority_retracts_a_stranded_alert_only_when_its_peer_is_back() -> None:
    """Its incident is still open, and would be alerted again."""
    sender, book = announced(config(WIKI), "wiki")
    sender.answers = MAJORITY
    assert sender.live(30, ALONE, "wiki") + sender.live(3, ALONE, up=("wiki",)) == [LOSS, RECOVERED]
    peer = Peer(config(WIKI, me="b"), without_a(book.state))
    peer.answers = {"a": sender.loss.answer()}
    peer.live(20, WELL, "wiki")
    assert (peer.loss.retraction(instant(peer.now)), peer.loss.notified) == (None, {})
    peer.state = book.state
    peer.live(1, WELL, "wiki")
    assert peer.loss.retraction(instant(peer.now)).ids == tuple(book.state.notifications)


def test_an_old_incident_does_not_take_over_a_stranded_alert() -> None:
    """Its peer would learn that, and alert again and again."""
    sender, empty = Peer(config(WIKI)), replace(ALONE, had_quorum=False)
    peer = Peer(config(WIKI, me="b"), without_a(announced(config(WIKI), "wiki")[1].state))
    for _ in range(10):
        peer.live(5, WELL, "wiki")
        sender.answers = {"b": peer.loss.answer()}
        sender.live(5, empty, "wiki")
        peer.answers = {"a": sender.loss.answer()}
    assert [one.content for _, one in sender.sent] == [Content.DOWN]


def test_a_peer_without_a_ledger_keeps_its_scope_when_the_majority_is_gone() -> None:
    peer, empty = beside_a_majority(WIKI, WEB), replace(ALONE, had_quorum=False)
    peer.live(20, empty)
    peer.answers = {}
    assert peer.live(30, empty, "web") + peer.live(5, empty, "web", "wiki") == [DOWN]


def test_a_service_is_not_left_to_an_unhealthy_peer() -> None:
    peer = beside_a_majority(replace(WIKI, voters=("a", "b")))
    assert peer.live(30, ALONE, "wiki") == [LOSS]
    peer.answers = MAJORITY | {"b": replace(MAJORITY["b"], can_notify=False)}
    assert peer.live(10, ALONE, "wiki") == [DOWN]


def test_the_alert_of_a_deleted_service_is_closed() -> None:
    peer = beside_a_majority(WIKI)
    peer.live(20, ALONE, "wiki")
    peer.settings = config(WEB)
    assert peer.live(3) == [RECOVERED]


def test_the_alert_of_a_service_that_is_back_behind_a_login_is_closed_without_a_recovery() -> None:
    peer = beside_a_majority(WIKI)
    peer.live(20, ALONE, "wiki")
    peer.verdicts["wiki"] = Verdict(level=None, reason="", awaits=Awaited.OPEN_PATH)
    assert peer.live(60, WELL) == [("chat", Content.RESOLVED, CLUSTER_SUBJECT, "wiki")]
    message = describe(peer.sent[-1][1], peer.settings, WALL, may_repeat=False)
    assert "No longer monitored" in repr(message.groups)
    assert "Up again" not in repr(message)
    assert "recovered" not in plain(message).partition("confirmed again")[2].lower()


def test_the_majority_ends_the_alert_of_a_dead_peer_once_another_probes_its_service() -> None:
    sender = beside_a_majority(WIKI)
    sender.live(20, ALONE, "wiki")
    peer = Peer(config(WIKI, me="b"), without_a(Book().state))
    peer.answers = {"a": sender.loss.answer()}
    peer.live(10, WELL, "wiki")
    peer.answers = {}
    peer.live(30, WELL, "wiki")
    peer.settings = config(replace(WIKI, voters=("b",)), me="b")
    assert peer.live(3, WELL) == [RECOVERED]


def test_a_notice_that_the_others_continue_does_not_stand_for_their_loss() -> None:
    peer = beside_a_majority(WEB)
    peer.live(30)
    for seconds, answers in ((5, dict.fromkeys("bc", PeerState(has_quorum=False))), (30, MAJORITY), (90, {})):
        assert len(peer.sent) == 1
        peer.answers = answers
        peer.live(seconds)
    assert [one.elsewhere for _, one in peer.sent] == [("b", "c"), ()]


# ---- a removed peer

REMOVALS = pytest.mark.parametrize(
    ("status", "answers"), [(REMOVED, {}), (ALONE, WITHOUT_ME)], ids=["log", "HTTP"]
)


@REMOVALS
def test_a_removed_peer_opens_nothing_even_when_the_others_are_gone(status, answers) -> None:
    peer = Peer(config(WIKI, WEB))
    peer.answers = answers
    peer.live(30, status, "wiki", "web")
    peer.answers = {}
    peer.live(90, status, "wiki", "web")
    assert (peer.sent, peer.loss.answer().can_notify, peer.loss.covers_all) == ([], False, False)


@REMOVALS
def test_a_removed_peer_closes_its_pages_and_reports_no_recovery(status, answers) -> None:
    peer = Peer(with_pager(config(replace(WEB, alert=("pager", "chat")), channels={"pager": "", "chat": ""})))
    peer.live(20, ALONE, "web")
    opened = {(channel, one.alerts[0].thread) for channel, one in peer.sent}
    peer.sent, peer.answers = [], answers
    restart(peer)
    peer.live(90, status, "web")
    closed = [(channel, describe(one, peer.settings, WALL, may_repeat=False)) for channel, one in peer.sent]
    assert len(opened) == 3
    assert sorted((channel, message.thread) for channel, message in closed) == sorted(opened)
    assert {(message.state, message.members) for _, message in closed} == {("CLOSED", ())}


def test_a_removed_peer_closes_what_may_have_arrived_and_drops_what_has_not() -> None:
    peer = Peer(config(replace(WEB, alert=("mail",)), channels={"chat": "", "mail": ""}))
    peer.live(20)
    peer.broken, peer.lossy = {"chat", "mail"}, {"chat"}
    peer.live(3, ALONE, "web")
    peer.broken = set()
    assert peer.live(90, REMOVED, "web") == [("chat", Content.RESOLVED, CLUSTER_SUBJECT, "web")]


def test_a_removed_peer_leaves_the_alerts_of_others_open() -> None:
    other = Peer(config(me="b"))
    other.live(20, ALONE, "db")
    peer, _ = announced(config(), "web")
    peer.broken = {"chat"}
    peer.live(20, ALONE, "web")
    peer.live(3, ALONE, up=("web",))
    peer.answers, peer.broken = {"b": other.loss.answer()}, set()
    assert peer.live(90, REMOVED, "web") == []
    assert [one.ending for one in peer.loss.alerts if one.by == "b"] == [(), ()]


@pytest.mark.parametrize(
    "answers",
    [
        pytest.param({"b": replace(WITHOUT_ME["b"], has_quorum=False)}, id="no majority says so"),
        pytest.param(MAJORITY | WITHOUT_ME, id="one peer lags"),
        pytest.param({"b": PeerState(has_quorum=True)}, id="an older release"),
    ],
)
def test_a_peer_in_doubt_of_its_removal_reports(answers) -> None:
    peer = Peer(config(WIKI))
    peer.answers = answers
    assert peer.live(30, ALONE, "wiki") == [LOSS, DOWN]


def test_a_peer_that_is_added_again_reports() -> None:
    peer = Peer(config(WIKI))
    peer.answers = WITHOUT_ME
    peer.live(20)
    peer.answers = {}
    assert peer.live(20, WELL) + peer.live(20, ALONE, "wiki") == [LOSS, DOWN]


def test_nothing_is_stranded_unless_other_peers_have_a_majority() -> None:
    assert beside((), config(WIKI)) == Scope()


def test_a_stranded_service_waits_for_no_cause_that_is_left_to_the_majority() -> None:
    own = OwnVotes(down={"wiki": down(), "db": down()}, suspects=frozenset({"wiki", "web"}))
    narrowed = beside(("b", "c"), config(WIKI, WEB, DB)).narrowed(own)
    assert narrowed == OwnVotes(down={"wiki": down()}, suspects=frozenset({"wiki"}))
