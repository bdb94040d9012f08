"""An unhealthy peer votes unknown instead of down, but its successful probes still count."""

from __future__ import annotations

import pytest
from support.core.builders import down, instant
from support.probes.vantage import DEGRADED, DOWN, UNKNOWN, UP, Watch

from watchtower.core.commands import Gone
from watchtower.core.model import Instant, ResultKind, Vote
from watchtower.core.status import OwnVotes, Trouble
from watchtower.probes.health import Health

SUSPECT = Vote(opinion=UP, suspect=True)


def failing(*names: str) -> Watch:
    """A peer that saw all services up, then all of `names` down, with a reference probe that held."""
    watch = Watch("web", "db", "mail", "shop")
    watch.all_up()
    see_down(watch, *names)
    return watch


def see_down(watch: Watch, *names: str) -> None:
    """All of `names` time out, before and after a reference probe that holds."""
    for name in names:
        watch.see(name, DOWN, kind=ResultKind.TIMEOUT)
    watch.checked()
    for name in names:
        watch.see(name, DOWN, kind=ResultKind.TIMEOUT)
    watch.settle()


def test_a_healthy_peer_votes_down() -> None:
    assert failing("web").votes()["web"] == (DOWN, False)


def test_dead_references_turn_down_into_unknown_until_it_fails_again() -> None:
    """No reference target answers: down becomes unknown at once, and counts only when it is seen again."""
    watch = failing("web")
    watch.checked(holds=False)
    vote = watch.vote("web")
    assert (vote.opinion, vote.kind) == (UNKNOWN, ResultKind.INCONCLUSIVE)
    assert (
        vote.text
        == "unhealthy: its own network may be down: it cannot reach any address of cluster.reference (tcp://192.0.2.1:53)"
    )
    assert watch.votes()["db"] == (UP, False)
    watch.checked()
    assert watch.vote("web").opinion is UNKNOWN
    watch.checked()
    assert watch.vote("web").opinion is UNKNOWN
    assert (watch.vantage.unproven(watch.now), watch.vantage.unproven(watch.now)) == (("web",), ())
    watch.pass_s(1.0)
    watch.see("web", DOWN)
    assert watch.vote("web").opinion is DOWN


def test_an_unhealthy_peer_reports_no_suspicions() -> None:
    """It must not trigger probes on the other peers."""
    watch = failing()
    watch.checked(holds=False)
    watch.see("web", DOWN)
    watch.settle()
    assert watch.votes()["web"] == (UP, False)
    watch.checked()
    watch.checked()
    watch.settle()
    assert watch.votes()["web"] == (UP, True)


def test_a_success_counts_while_unhealthy() -> None:
    """Neither a recovery nor a warning is affected."""
    watch = failing("web", "db")
    watch.checked(holds=False)
    watch.see("web", UP, UP)
    watch.see("mail", DEGRADED, DEGRADED)
    watch.see("shop", DEGRADED, DEGRADED, kind=ResultKind.UNREACHABLE)
    watch.settle()
    votes = watch.votes()
    assert votes["web"] == (UP, False)
    assert votes["mail"] == (DEGRADED, False)
    assert votes["shop"] == (UNKNOWN, False)
    assert votes["db"] == (UNKNOWN, False)


def test_lasting_unhealthiness_is_reported() -> None:
    """The row has the reason after five seconds, until the peer recovers."""
    watch = failing("web")
    watch.checked(holds=False)
    watch.settle()
    assert watch.book.state.row("a").unhealthy_reason == ""
    watch.pass_s(2.0)
    watch.others_see({"db": SUSPECT}, "b")
    assert watch.report() is not None
    watch.pass_s(3.1)
    watch.settle()
    assert watch.book.state.row("a").unhealthy_reason.startswith(
        "its own network may be down: it cannot reach any address of cluster.reference"
    )
    watch.checked()
    watch.checked()
    watch.settle()
    assert watch.book.state.row("a").unhealthy_reason == ""


def test_down_waits_for_a_reference_probe_that_began_later() -> None:
    """A probe of the references that began before the failure proves nothing: suspect until a newer one."""
    watch = Watch("web", "db")
    watch.all_up()
    watch.checked()
    watch.pass_s(0.1)
    watch.see("web", DOWN)
    watch.pass_s(1.0)
    watch.see("web", DOWN)
    watch.settle()
    assert watch.votes()["web"] == (UP, True)
    watch.checked()
    watch.settle()
    assert watch.votes()["web"] == (DOWN, False)


def test_down_does_not_wait_for_ever() -> None:
    """After three seconds without a reference probe the vote is published as it is."""
    watch = Watch("web", "db")
    watch.all_up()
    watch.see("web", DOWN)
    watch.pass_s(2.9)
    watch.see("web", DOWN)
    watch.settle()
    assert watch.votes()["web"] == (UP, True)
    watch.pass_s(0.2)
    watch.settle()
    assert watch.votes()["web"] == (DOWN, False)


def test_a_single_peer_has_nothing_to_wait_for() -> None:
    """Alone and without reference targets a confirmed down is published at once."""
    watch = Watch("web", alone=True)
    watch.all_up()
    watch.see("web", DOWN, DOWN)
    watch.settle()
    assert watch.votes()["web"] == (DOWN, False)


@pytest.mark.parametrize(("lag_s", "is_late"), [(0.9, False), (1.1, True)])
def test_loop_lag_makes_a_peer_unhealthy_for_a_while(lag_s: float, is_late: bool) -> None:
    """More than a second of lag makes it unhealthy for ten seconds."""
    watch = failing("web")
    watch.vantage.note_loop_lag(lag_s, watch.now)
    assert (watch.vote("web").opinion is UNKNOWN) is is_late
    assert watch.vantage.unhealthy_reason(watch.now) == (
        "its own event loop was 1.1 s late" if is_late else ""
    )
    watch.pass_s(10.1)
    assert watch.vote("web").opinion is DOWN


def test_one_lag_spike_is_not_reported() -> None:
    """Being remembered for ten seconds does not count as lasting; continued lag does."""
    health = Health(instant(100.0))
    reported = {}
    lags = {100.0: 3.0, 104.0: 0.0, 109.0: 0.0, 110.5: 0.0, 111.0: 3.0, 114.0: 2.0, 117.0: 2.0}
    for boot, lag_s in lags.items():
        health.note_loop_lag(lag_s, instant(boot))
        reported[boot] = health.lasting_trouble(instant(boot))
    assert [boot for boot, reason in reported.items() if reason] == [117.0]


@pytest.mark.parametrize(
    ("ended_boot", "dissent", "reported"),
    [(100.0, "", ""), (104.0, "", ""), (106.0, "", "late"), (None, "", "late"), (100.0, "alone", "alone")],
)
def test_a_short_lag_of_a_worker_is_not_reported(
    ended_boot: float | None, dissent: str, reported: str
) -> None:
    """Recurring lag is reported, and a short lag does not hide a lasting problem."""
    health = Health(instant(100.0))
    health.trouble, health.dissent = Trouble(reason="late", is_late=True, ended_boot=100.0), dissent
    assert not health.lasting_trouble(instant(100.0))
    health.trouble = Trouble(reason="late", is_late=True, ended_boot=ended_boot)
    _, lasting = health.lasting_trouble(instant(111.0)) or (None, "")
    assert (health.reason(instant(111.0)), lasting) == ("late", reported)


@pytest.mark.parametrize(("step_s", "is_stepped"), [(4.0, False), (6.0, True), (-6.0, True)])
def test_a_clock_step_makes_a_peer_unhealthy_for_a_while(step_s: float, is_stepped: bool) -> None:
    """A step is more than five seconds of wall time against the boot clock."""
    health = Health(instant(100.0))
    stepped = Instant(wall=instant(101.0).wall + step_s, boot=101.0)
    health.note_loop_lag(0.0, stepped)
    assert bool(health.reason(stepped)) is is_stepped
    later = Instant(wall=stepped.wall + 31.0, boot=132.0)
    health.note_loop_lag(0.0, later)
    assert health.reason(later) == ""


def test_lone_dissent_makes_a_peer_unhealthy() -> None:
    """Seeing half of all services down that both others see up says more about us than about them."""
    watch = failing("web", "db", "mail")
    assert watch.vantage.unhealthy_reason(watch.now) == "it alone sees 3 of 4 services down"
    assert {watch.votes()[name][0] for name in ("web", "db", "mail")} == {UNKNOWN}
    watch.others_see({"web": down(), "db": down(), "mail": down()}, "b")
    watch.settle()
    assert {watch.votes()[name][0] for name in ("web", "db", "mail")} == {DOWN}


def test_two_of_four_is_no_dissent() -> None:
    """Fewer than three services are not a pattern, so a small outage that only we see is reported."""
    watch = failing("web", "db")
    assert watch.vantage.unhealthy_reason(watch.now) == ""
    assert watch.votes()["web"] == (DOWN, False)


def test_peers_that_suspect_a_failure_do_not_contradict() -> None:
    """Otherwise a real outage would be delayed."""
    watch = Watch("web", "db", "mail", "shop")
    watch.all_up()
    watch.others_see(dict.fromkeys(("web", "db", "mail"), SUSPECT), "b", "c")
    see_down(watch, "web", "db", "mail")
    assert {watch.votes()[name][0] for name in ("web", "db", "mail")} == {DOWN}


def test_others_that_cannot_vote_do_not_contradict() -> None:
    """Peers that run another config or are gone say nothing about what we see."""
    watch = Watch("web", "db", "mail", "shop")
    watch.all_up()
    watch.book.report("b", {}, config_hash="other")
    watch.book.must("a", _gone(watch, "c"))
    see_down(watch, "web", "db", "mail")
    assert watch.vantage.unhealthy_reason(watch.now) == ""
    assert watch.votes()["web"] == (DOWN, False)


def test_a_peer_that_does_not_probe_does_not_contradict() -> None:
    """Two sites and a witness, one site lost: the peer that is left is the only one that sees anything."""
    watch = Watch("web", "db", "mail", "shop", voters=("a", "b"))
    watch.all_up()
    watch.book.must("a", _gone(watch, "b"))
    see_down(watch, "web", "db", "mail")
    assert watch.vantage.unhealthy_reason(watch.now) == ""
    assert watch.votes()["web"] == (DOWN, False)


def test_a_peer_that_is_gone_is_not_among_the_others() -> None:
    """Of two others one is gone: the one that is left and sees everything up is their majority."""
    watch = Watch("web", "db", "mail", "shop")
    watch.all_up()
    watch.book.must("a", _gone(watch, "c"))
    see_down(watch, "web", "db", "mail")
    assert watch.vantage.unhealthy_reason(watch.now) == "it alone sees 3 of 4 services down"


def test_an_improvement_needs_no_reference_check() -> None:
    """From down to degraded is good news: it needs no probe of the references."""
    watch = failing("shop")
    watch.pass_s(10.0)
    watch.see("shop", DEGRADED, DEGRADED, kind=ResultKind.UNREACHABLE)
    watch.settle()
    assert watch.votes()["shop"] == (DEGRADED, False)


def _gone(watch: Watch, peer: str) -> Gone:
    lease = watch.book.state.lease
    return Gone(epoch=lease.epoch, peer=peer, peer_session=watch.book.state.row(peer).session)


def test_a_worker_problem_makes_a_peer_unhealthy_but_successes_count() -> None:
    """A shortage in a worker suspends failing votes, and is reported if it lasts."""
    watch = failing("web")
    watch.vantage.note_trouble(Trouble(reason="no descriptor"))
    watch.see("db", UP)
    watch.settle()
    assert watch.votes()["web"] == (UNKNOWN, False)
    assert watch.votes()["db"] == (UP, False)
    assert "no descriptor" in watch.vote("web").text
    watch.pass_s(5.1)
    watch.settle()
    assert watch.book.state.row("a").unhealthy_reason == "no descriptor"
    watch.vantage.note_trouble(Trouble())
    watch.settle()
    assert watch.book.state.row("a").unhealthy_reason == ""
    assert watch.votes()["web"] == (DOWN, False)


def test_a_peer_without_results_votes_unknown() -> None:
    """Without any results the good ones are old as well: one small report makes every vote unknown."""
    watch = failing("web")
    watch.vantage.note_trouble(Trouble(reason="worker gone", is_stalled=True))
    (report,) = watch.settle()
    assert (report.default, dict(report.votes)) == (UNKNOWN, {})
    assert set(watch.votes().values()) == {(UNKNOWN, False)}
    watch.pass_s(5.1)
    watch.settle()
    assert watch.vote("web").text == "unhealthy: worker gone"
    watch.vantage.note_trouble(Trouble(reason="worker gone"))
    watch.settle()
    assert watch.votes()["db"] == (UP, False)
    assert watch.votes()["web"] == (UNKNOWN, False)


@pytest.mark.parametrize("lag_s", [2.0, 20.0])
def test_a_late_loop_voids_nothing_that_a_worker_has_measured(lag_s: float) -> None:
    """The lag does not make the peer unhealthy either, however long it lasts."""
    watch = failing("web")
    for _ in range(4):
        watch.pass_s(lag_s)
        watch.vantage.note_loop_lag(lag_s, watch.now)
        watch.vantage.note_trouble(Trouble(read_boot=watch.boot))
        assert (watch.vote("web").opinion, watch.vantage.unhealthy_reason(watch.now)) == (DOWN, "")


def test_nothing_is_reported_before_the_waiting_results_are_read() -> None:
    """The votes are old. If the results do not come, the peer says so."""
    watch = failing("web")
    watch.vantage.note_trouble(Trouble(read_boot=watch.boot))
    watch.pass_s(40.0)
    assert (watch.report(), watch.vantage.unhealthy_reason(watch.now)) == (None, "")
    assert watch.vantage.own_votes(("db",), watch.now) == OwnVotes()
    watch.pass_s(3.0)
    assert watch.vote("web").text == "unhealthy: its probe results come more than 30 s late"
    watch.vantage.note_trouble(Trouble(read_boot=watch.boot - 10))
    assert watch.vote("web").opinion is DOWN, "a busy peer is late, not blind"


def test_a_late_loop_has_longer_for_its_reference_check() -> None:
    """The failure may still be that of this peer's network."""
    watch = Watch("web", "db")
    watch.all_up()
    watch.see("web", DOWN, DOWN)
    for expected in (UP, UP, DOWN):
        watch.pass_s(4.0)
        watch.vantage.note_loop_lag(4.0, watch.now)
        watch.vantage.note_trouble(Trouble(read_boot=watch.boot))
        assert watch.vote("web").opinion is expected
