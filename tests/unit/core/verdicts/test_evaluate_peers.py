"""The status of peers: never joined, silent, gone, leaving, unhealthy, back again.

Each case is one way a peer can be; `votes` is what the other peers' probes say of it.
"""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, instant, view

from watchtower.core import commands as c
from watchtower.core.model import Level, Opinion, ResultKind, State, Verdict, Vote
from watchtower.core.verdicts import evaluate, quorum
from watchtower.core.view import View, listen

UP = Verdict(level=Level.UP, reason="2 of 2 peers see it up")
NONE = Verdict(level=None, reason="no 2 of 2 peers agree")
DOWN = Verdict(level=Level.DOWN, reason="2 of 2 peers see it down", since_wall=WALL - 20)


def judged(
    book: Book, votes: Verdict = UP, peer_view: View | None = None, boot: float = 100.0
) -> tuple[Level | None, str]:
    """The status of b and its reason."""
    verdict = evaluate.judge_peer("b", votes, book.state, peer_view or view(boot=boot), instant(boot))
    return verdict.level, verdict.reason


@pytest.mark.parametrize("votes", [UP, NONE])
def test_a_peer_that_reports_is_up(votes: Verdict) -> None:
    """A fresh report through the log is proof of life, even when the others' probes do not agree."""
    assert judged(Book(), votes) == (Level.UP, "reports and answers")


@pytest.mark.parametrize("level", [Level.DOWN, Level.DEGRADED, Level.PARTIAL])
def test_the_others_votes_count_against_it(level: Level) -> None:
    """A peer that reports but fails the others' probes gets the status that they vote for."""
    assert judged(Book(), Verdict(level=level, reason="seen so")) == (level, "seen so")


@pytest.mark.parametrize(
    ("kind", "seen", "failing_s", "level"),
    [
        pytest.param(ResultKind.TIMEOUT, {"links": {"b": True}}, 59, None, id="busy"),
        pytest.param(ResultKind.TIMEOUT, {"me": "b"}, 59, None, id="busy, and judges itself"),
        pytest.param(ResultKind.TIMEOUT, {"links": {"b": True}}, 60, Level.DOWN, id="never answers"),
        pytest.param(ResultKind.TIMEOUT, {"links": {"b": False}}, 5, Level.DOWN, id="frozen"),
        pytest.param(ResultKind.TIMEOUT, {"links": {"b": True}, "reporting": "ac"}, 5, Level.DOWN, id="hung"),
        pytest.param(ResultKind.REFUSED, {"links": {"b": True}}, 5, Level.DOWN, id="port closed"),
    ],
)
def test_a_busy_peer_is_not_down(kind, seen, failing_s, level) -> None:
    """A new revision in a storm can keep its loop from answering for several seconds."""
    book = Book()
    for voter in "ac":
        book.report(voter, {"peer/b": Vote(opinion=Opinion.DOWN, kind=kind)})
    votes = replace(DOWN, since_wall=instant(100.0).wall - failing_s)
    assert judged(book, votes, view(**seen))[0] is level
    book.report("b", unhealthy_reason="out of file descriptors")
    assert judged(book, votes, view(**seen))[0] is Level.DOWN


@pytest.mark.parametrize("level", [Level.DOWN, Level.DEGRADED])
def test_a_single_vote_does_not_outweigh_its_reports(level: Level) -> None:
    """With a single voter a broken link between two sites is no dead peer: partial, after two minutes."""
    counts = {**dict.fromkeys(Opinion, 0), Opinion(level.value): 1}
    votes = Verdict(level=level, reason="1 of 1 peers", since_wall=WALL, counts=counts)
    assert judged(Book(), votes, boot=119.0) == (Level.UP, "reports and answers")
    assert judged(Book(), votes, boot=120.0) == (Level.PARTIAL, "1 of 1 peers, but it is still reporting")
    silent = view(boot=120.0, reporting=("a", "c"))
    assert judged(Book(), votes, silent, boot=120.0)[0] is Level.DOWN


@pytest.mark.parametrize(("age_s", "level"), [(119.0, None), (120.0, Level.DOWN)])
def test_a_peer_that_never_joined(age_s: float, level: Level | None) -> None:
    """A peer has two minutes from the founding to join; then it is down since then."""
    book = Book()
    book.state = replace(book.state, peers={}, founded_wall=WALL + 100)
    verdict = evaluate.judge_peer("b", NONE, book.state, view(boot=100.0 + age_s), instant(100.0 + age_s))
    assert verdict.level is level
    assert verdict.since_wall == (WALL + 100 if level else 0.0)


def test_nothing_is_expected_of_a_peer_that_is_no_member() -> None:
    """A peer that is in the file but not in the cluster has no status, whatever the others see."""
    assert judged(Book(peers=("a", "c")), DOWN, boot=1000.0) == (None, "not a member of the cluster")


def test_silence_is_down_since_the_last_report() -> None:
    """A peer is down after more than 15 s without a report."""
    peer_view = replace(view(), reported_boot={"a": 114.0, "b": 100.0, "c": 114.0})
    assert evaluate.judge_peer("b", UP, Book().state, peer_view, instant(115.0)).level is Level.UP
    verdict = evaluate.judge_peer("b", UP, Book().state, peer_view, instant(116.0))
    assert (verdict.level, verdict.since_wall) == (Level.DOWN, WALL + 100)
    assert verdict.reason == "not reporting for 16 s (crashed, unreachable or hung)"


def test_the_status_of_the_votes_is_preferred() -> None:
    """When the others see it down too, their status is used: it has a reason and an earlier start."""
    verdict = evaluate.judge_peer(
        "b", DOWN, Book().state, view(boot=116.0, reporting=("a", "c")), instant(116.0)
    )
    assert verdict is DOWN


def test_a_gone_peer_is_down() -> None:
    """A peer whose session was ended is down until it joins again, and then at once unknown, then up."""
    book = Book()
    book.must("a", c.Gone(epoch=1, peer="b", peer_session=1))
    assert judged(book) == (Level.DOWN, "not reporting (crashed, unreachable or hung)")
    book.join("b")
    assert judged(book) == (Level.UP, "reports and answers")


def test_a_planned_stop_is_excused_for_its_time() -> None:
    """It has no status for the time that it announced, whatever the probes say. Then it is down."""
    book = Book()
    book.must("b", c.Leaving(for_s=60, at_wall=WALL + 100))
    assert judged(book, DOWN) == (None, "drained until 13:49:20 UTC")
    assert evaluate.judge_peer("b", UP, book.state, view(boot=159.0), instant(159.0)).level is None
    assert evaluate.judge_peer("b", DOWN, book.state, view(boot=161.0), instant(161.0)) is DOWN


def test_bad_health_or_a_wrong_clock_is_degraded() -> None:
    book = Book()
    book.report("b", unhealthy_reason="no reference answers")
    assert judged(book) == (Level.DEGRADED, "unhealthy: no reference answers")
    fast = view(clock_samples_s={"b": (9.0,), "c": (0.0,)})
    assert judged(Book(), peer_view=fast) == (Level.DEGRADED, "its clock is +9.0 s off")


def test_down_is_worse_than_unhealthy() -> None:
    """What the others see down stays down. Its own report may be all that names the cause."""
    book = Book()
    book.report("b", unhealthy_reason="no reference answers")
    assert judged(book, DOWN) == (
        Level.DOWN,
        "2 of 2 peers see it down; it last reported: no reference answers",
    )


def test_no_report_yet() -> None:
    """A process that has just started has no status of peers that have not reported yet."""
    fresh = View(me="a", started_boot=0.0)
    assert judged(Book(), peer_view=fresh, boot=10.0) == (None, "no report yet")
    assert judged(Book(), peer_view=replace(fresh, reported_boot={"a": 16.0}), boot=16.0)[0] is Level.DOWN


def test_before_the_founding_nothing_is_down() -> None:
    """In an empty ledger a peer is judged never joined only long after 1970, so founding comes first."""
    verdict = evaluate.judge_peer("b", NONE, State(founded_wall=WALL), view(), instant(1.0))
    assert verdict.level is None


@pytest.mark.parametrize(
    ("joined_s", "votes_age_s", "joined_before_s", "level"),
    [
        pytest.param(9.0, 20.0, 900.0, None, id="just back"),
        pytest.param(10.0, 20.0, 900.0, Level.DOWN, id="back for long"),
        pytest.param(9.0, 600.0, 900.0, None, id="back from a reboot"),
        pytest.param(9.0, 59.0, 20.0, None, id="restarted twice"),
        pytest.param(9.0, 60.0, 20.0, Level.DOWN, id="comes and goes"),
        pytest.param(9.0, 600.0, None, None, id="just added"),
        pytest.param(10.0, 600.0, None, Level.DOWN, id="added, not there"),
    ],
)
def test_votes_cast_while_it_was_away_do_not_count_at_once(
    joined_s: float, votes_age_s: float, joined_before_s: float | None, level: Level | None
) -> None:
    """A planned restart, or a first start, pages nobody; a peer that comes and goes does."""
    book = Book()
    peer_view = listen(view(boot=1_000.0), book.state, instant(0.0))
    for ago_s in filter(None, (joined_before_s, joined_s)):
        if ago_s == joined_s:
            book.must("a", c.Gone(epoch=1, peer="b", peer_session=book.state.row("b").session))
            peer_view = listen(peer_view, book.state, instant(999.0 - ago_s))
        book.join("b", f"boot {ago_s}")
        peer_view = listen(peer_view, book.state, instant(1_000.0 - ago_s))
    votes = replace(DOWN, since_wall=instant(1_000.0).wall - votes_age_s)
    assert judged(book, votes, peer_view, boot=1_000.0)[0] is level


@pytest.mark.parametrize(("resumed_s", "level"), [(14.0, None), (15.0, Level.DOWN)])
def test_nothing_is_held_against_a_peer_just_after_a_time_without_a_majority(
    resumed_s: float, level: Level | None
) -> None:
    """Neither the others' failed probes nor its missing reports count."""
    back = {"resumed_boot": 100.0 - resumed_s}
    assert judged(Book(), DOWN, view(boot=100.0, **back))[0] is level
    assert judged(Book(), NONE, view(boot=100.0, reporting=("a", "c"), **back))[0] is level
    assert judged(Book(), peer_view=view(boot=100.0, **back))[0] is Level.UP


@pytest.mark.parametrize(("back_s", "level"), [(9.0, None), (10.0, Level.DOWN)])
def test_votes_against_a_peer_that_reports_wait_after_any_loss(back_s: float, level: Level | None) -> None:
    """Reports may have got through during it, so that they never seemed to pause."""
    assert judged(Book(), DOWN, view(boot=100.0, alone_boot=100.0 - back_s))[0] is level


@pytest.mark.parametrize("reported_boot", [dict.fromkeys("abc", 80.0), {}], ids=["long ago", "never"])
def test_nothing_is_held_against_a_peer_before_the_first_report(reported_boot: dict[str, float]) -> None:
    """The first alerter after a loss of majority has seen no reports, not even its own."""
    silent = replace(view(), reported_boot=reported_boot)
    assert judged(Book(), peer_view=silent) == (None, "no peer has reported lately")
    assert judged(Book(), peer_view=replace(silent, alone_boot=99.0)) == (None, quorum.RESUMING)


def test_an_added_member_has_two_minutes_to_join() -> None:
    """The time counts from when it became a member, not from when the cluster was founded."""
    book = Book()
    rows = {peer: row for peer, row in book.state.peers.items() if peer != "b"}
    book.state = replace(book.state, peers=rows, founded_wall=WALL - 9999, resized_wall=WALL + 100)
    assert judged(book, DOWN, boot=219.0) == (None, "has not joined yet")
    assert judged(book, NONE, boot=220.0) == (Level.DOWN, "has never joined the cluster")


def test_two_peers_of_one_name_are_named() -> None:
    """The others see them alternately, so the reason gives the location of the second one."""
    peer_view = view(namesakes={"b": "10.0.0.9"})
    expected = "two peers run under the name b; the other is at 10.0.0.9"
    assert judged(Book(), peer_view=peer_view) == (Level.DEGRADED, expected)


def test_without_a_majority_no_peer_is_called_down() -> None:
    """No report can be written then, not even by this peer itself: silence says nothing of anybody."""
    peer_view = view(boot=100.0, has_quorum=False)
    for peer in ("a", "b"):
        verdict = evaluate.judge_peer(peer, NONE, Book().state, peer_view, instant(156.0))
        assert (verdict.level, verdict.reason) == (None, "no majority")
