"""From probes to the ledger's row of this peer: exceptions only, level-triggered, and never too large."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import down
from support.probes.vantage import DEGRADED, DOWN, UNKNOWN, UP, Watch, result, watching

from watchtower.core.model import EVIDENCE_TEXT_MAX, ResultKind, Vote
from watchtower.core.records.revisions import Revision
from watchtower.core.settings import ProbeSettings, Service
from watchtower.core.targets import PeerTarget
from watchtower.core.verdicts.quorum import is_at_login, judge
from watchtower.probes.evaluation import LOGIN_FACT
from watchtower.probes.track import Track

SUSPECT = Vote(opinion=UP, suspect=True)


def test_nothing_is_reported_before_joining() -> None:
    """Another boot's row is not ours: join first, report nothing."""
    watch = Watch("web")
    assert watch.vantage.report(watch.book.state, watch.now, "another boot", {}) is None


def test_the_first_report_is_a_full_row_that_knows_nothing() -> None:
    """A new session begins with a full report under our config; all votes are unknown."""
    watch = Watch("web", "db")
    first = watch.report()
    assert first is not None
    assert (first.full, first.config_hash, first.default) == (True, watch.settings.config_hash, UNKNOWN)
    assert watch.votes() == {"web": (UNKNOWN, False), "db": (UNKNOWN, False)}


def test_once_settled_all_is_up_by_default() -> None:
    """When every service was seen up the row holds no vote at all: one full report says it."""
    watch = Watch("web", "db")
    watch.settle()
    watch.all_up()
    row = watch.book.state.row("a")
    assert (row.default, row.votes) == (UP, {})


def test_what_is_pending_is_unknown_and_the_rest_votes() -> None:
    """One service that has not been seen yet does not keep the others from voting."""
    watch = Watch("web", "db", "mail")
    watch.see("web", UP)
    watch.see("db", UP)
    watch.settle()
    assert watch.votes() == {"web": (UP, False), "db": (UP, False), "mail": (UNKNOWN, False)}


@pytest.mark.parametrize(
    ("seen", "facts", "expected"),
    [(DOWN, {}, DOWN), (DEGRADED, {"status": 503.0}, DEGRADED)],
)
def test_other_votes_on_a_peer_outlast_an_inconclusive_probe(seen, facts, expected) -> None:
    """A drain says nothing about the link to the peer, and neither does a local error."""
    watch = Watch("peer/b", target=PeerTarget(peer="b", url="http://b.example"))
    watch.see("peer/b", seen, seen)
    watch.vantage.take(replace(result("peer/b", UNKNOWN), facts=facts), watch.now)
    watch.see("peer/b", UP)
    watch.checked()
    assert watch.vote("peer/b").opinion is expected


def at_login(watch: Watch) -> Vote:
    for _ in range(3):
        watch.vantage.take(replace(result("web", UNKNOWN), facts={LOGIN_FACT: "sso.test"}), watch.now)
    watch.checked()
    return watch.vote("web")


def test_single_failures_before_a_login_page_make_no_outage() -> None:
    watch = Watch("web")
    watch.all_up()
    for _ in range(5):
        watch.see("web", DOWN)
        vote = at_login(watch)
        assert (vote.opinion, vote.kind, vote.suspect) == (UNKNOWN, ResultKind.STATUS, False)


def test_an_outage_that_ends_at_a_login_page_leaves_no_failing_vote() -> None:
    watch = Watch("web")
    watch.see("web", DOWN, DOWN, DOWN)
    assert is_at_login(at_login(watch))
    watch.see("web", DOWN, kind=ResultKind.STATUS)
    assert not is_at_login(watch.vote("web"))
    watch.see("web", DOWN, DOWN, kind=ResultKind.STATUS)
    assert watch.vote("web").opinion is DOWN


def test_the_status_says_for_as_long_as_only_a_login_is_seen() -> None:
    watch = Watch("web")
    watch.all_up()

    def shown(facts: dict[str, float | str]) -> tuple[str, bool, bool]:
        watch.vantage.take(replace(result("web", UP), facts=facts), watch.now)
        for _ in range(6):
            watch.pass_s(1)
            watch.report()
        vote = watch.book.state.row(watch.settings.me).vote("web")
        verdict = judge([vote], 1, now_wall=0.0, partial_after_s=60.0)
        return verdict.reason, verdict.saw_only_login, verdict.is_plainly_up

    assert shown({LOGIN_FACT: "sso.test"}) == (
        "1 of 1 peers see it up, but only a login was seen",
        True,
        False,
    )
    assert shown({}) == ("1 of 1 peers see it up", False, True)


def test_another_membership_is_confirmed_at_once() -> None:
    """The next membership change waits for every peer's confirmation."""
    watch = Watch("web")
    watch.all_up()
    assert watch.report() is None
    watch.book.state = replace(watch.book.state, members_gen=2)
    report = watch.report()
    assert report is not None
    assert (report.members_gen, dict(report.votes)) == (2, {})
    assert watch.report() is None


def test_an_idle_peer_sends_one_empty_report_every_five_seconds() -> None:
    """The empty report is a keepalive."""
    watch = Watch("web")
    watch.all_up()
    for _ in range(47):
        watch.pass_s(0.1)
        watch.see("web", UP)
        assert watch.report() is None
    watch.pass_s(0.11)
    alive = watch.report()
    assert alive is not None
    assert (alive.full, alive.votes) == (False, {})
    assert watch.report() is None


def test_channels_that_cannot_be_reached_are_reported_at_once_and_once() -> None:
    watch = Watch("web", alone=True)
    watch.all_up()
    watch.settle()
    watch.blocked = {"chat": "open: connection refused"}
    report = watch.report()
    assert report is not None
    assert watch.book.state.row("a").paths == {"chat": "open: connection refused"}
    assert watch.report() is None
    watch.see("web", DOWN)
    watch.settle()
    assert watch.book.state.row("a").paths == {"chat": "open: connection refused"}
    watch.blocked = {}
    assert watch.report() is not None
    assert watch.book.state.row("a").paths == {}


def test_a_lost_report_is_proposed_again_at_once() -> None:
    """As long as the row does not show our truth, the same difference is derived anew."""
    watch = Watch("web", alone=True)
    watch.all_up()
    watch.see("web", DOWN)
    first = watch.vantage.report(watch.book.state, watch.now, "boot", {})
    again = watch.vantage.report(watch.book.state, watch.now, "boot", {})
    assert first is not None
    assert first == again
    assert list(first.votes) == ["web"]


def test_a_failure_goes_from_suspect_to_down_to_up() -> None:
    """A first failed probe is a suspicion, the second a down vote with evidence, two good ones end it."""
    watch = Watch("web", "db")
    watch.all_up()
    recheck = watch.see("web", DOWN, text="refused by 192.0.2.1:80")
    assert recheck is not None
    assert (recheck.service, recheck.in_s) == ("web", 1.0)
    vote = watch.vote("web")
    assert (vote.opinion, vote.suspect, vote.text) == (UP, True, "refused by 192.0.2.1:80")
    watch.checked()
    watch.see("web", DOWN, text="refused by 192.0.2.1:80")
    vote = watch.vote("web")
    assert (vote.opinion, vote.suspect, vote.kind) == (DOWN, False, ResultKind.REFUSED)
    assert (vote.text, vote.latency_ms) == ("refused by 192.0.2.1:80", 12.3)
    watch.see("web", UP, UP)
    watch.settle()
    assert watch.book.state.row("a").votes == {}


def test_latency_and_wording_alone_are_not_reported() -> None:
    """Another text of the same kind changes nothing in the log; another kind does."""
    watch = Watch("web", alone=True)
    watch.all_up()
    watch.see("web", DOWN, DOWN)
    watch.settle()
    watch.see("web", DOWN, text="refused, but later")
    assert watch.report() is None
    watch.see("web", DOWN, kind=ResultKind.TIMEOUT)
    report = watch.report()
    assert report is not None
    assert list(report.votes) == ["web"]


@pytest.mark.parametrize(
    "trouble", [down(), SUSPECT, Vote(opinion=DEGRADED)], ids=["down", "suspect", "degraded"]
)
def test_an_up_vote_is_explicit_while_others_see_trouble(trouble: Vote) -> None:
    watch = Watch("web", "db")
    watch.all_up()
    watch.others_see({"web": trouble}, "b")
    vote = watch.vote("web")
    assert (vote.opinion, vote.text, vote.latency_ms) == (UP, "seen up", 12.3)
    assert list(watch.book.state.row("a").votes) == ["web"]
    watch.others_see({}, "b")
    watch.settle()
    assert watch.book.state.row("a").votes == {}


def test_the_count_of_failed_probes_is_withdrawn_when_they_are_past() -> None:
    watch = Watch("web")
    watch.all_up()
    watch.others_see({"web": down()}, "b")
    watch.see("web", DOWN, UP, DOWN, UP, UP)
    assert watch.vote("web").failed_probes == (2, 6)
    for _ in range(10):
        watch.see("web", UP)
        watch.settle()
    assert not watch.vote("web").failed_probes


def test_an_up_vote_is_explicit_during_an_incident() -> None:
    """As long as an incident is open, everyone's evidence belongs to it."""
    watch = Watch("web")
    watch.all_up()
    watch.book.fails("web", ("b", "c"))
    watch.book.opened("web")
    watch.book.recovers("web", ("b", "c"))
    assert watch.vote("web").text == "seen up"
    watch.book.closed("web")
    watch.settle()
    assert watch.book.state.row("a").votes == {}


def test_unknown_votes_of_others_trigger_no_explicit_vote() -> None:
    watch = Watch("web")
    watch.all_up()
    watch.others_see({"web": Vote(opinion=UNKNOWN)}, "b")
    watch.settle()
    assert watch.book.state.row("a").votes == {}


def test_a_reload_voids_only_what_changed() -> None:
    """New settings: at once a full report with the new hash; unchanged services keep their opinion."""
    watch = Watch("web", "db", "mail", alone=True)
    watch.all_up()
    watch.see("db", DOWN, DOWN)
    watch.settle()
    services = dict(watch.settings.services)
    services["mail"] = Service(name="mail", target=services["mail"].target, voters=("a",), timeout_s=1.0)
    services["db"] = replace(services["db"], title="Database", labels=(("team", "data"),))  # probed as before
    watch.settings = watching(*services.values(), peers=("a",), config_hash="h2")
    watch.vantage.reload(watch.settings, watch.now)
    report = watch.report()
    assert report is not None
    assert (report.full, report.config_hash) == (True, "h2")
    assert watch.votes() == {"web": (UP, False), "db": (DOWN, False), "mail": (UNKNOWN, False)}


def test_results_of_unassigned_services_are_ignored() -> None:
    watch = Watch("web")
    assert watch.see("gone", DOWN) is None
    watch.all_up()
    assert watch.book.state.row("a").votes == {}


def test_a_new_session_begins_with_a_full_row() -> None:
    """After another join the row is written anew, with what is already known."""
    watch = Watch("web", "db", alone=True)
    watch.all_up()
    watch.see("db", DOWN, DOWN)
    watch.settle()
    watch.rejoin()
    report = watch.report()
    assert report is not None
    assert report.full
    assert watch.votes() == {"web": (UP, False), "db": (DOWN, False)}


def hostile_storm(count: int) -> Watch:
    """A peer that saw `count` services up, and now sees all down with the largest evidence there is."""
    watch = Watch(*(f"service-{number:04}" + "x" * 50 for number in range(count)), alone=True)
    watch.all_up()
    for name in watch.settings.services:
        watch.see(name, DOWN, DOWN, text="\U0001f4a3" * EVIDENCE_TEXT_MAX)
    return watch


def test_a_storm_is_reported_in_parts() -> None:
    """A thousand failing services with hostile evidence need many reports; each fits, none is lost."""
    watch = hostile_storm(1000)
    reports = watch.settle()
    assert 5 <= len(reports) <= 40
    assert not any(report.full for report in reports)
    assert set(watch.votes().values()) == {(DOWN, False)}


def test_a_restart_in_a_storm_never_claims_up() -> None:
    """A full row that does not fit one entry begins with unknown: at no step is a failing service up."""
    watch = hostile_storm(300)
    watch.rejoin()
    steps = 0
    while watch.report() is not None:
        steps += 1
        assert UP not in {opinion for opinion, _ in watch.votes().values()}
    assert steps > 2
    assert set(watch.votes().values()) == {(DOWN, False)}


def test_after_the_storm_the_row_is_small_again() -> None:
    """When all is up again the row shrinks to nothing, also from a row without a default."""
    watch = hostile_storm(300)
    watch.rejoin()
    watch.settle()
    assert watch.book.state.row("a").default is UNKNOWN
    for name in watch.settings.services:
        watch.see(name, UP, UP)
    watch.settle()
    row = watch.book.state.row("a")
    assert (row.default, row.votes) == (UP, {})


def test_what_others_suspect_is_probed_once() -> None:
    """Each peer's suspicion is handed out once; a suspicion that ended and came back is a new one."""
    watch = Watch("web", "db")
    watch.all_up()
    watch.others_see({"web": SUSPECT}, "b")
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ("web",)
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ()
    watch.others_see({"web": SUSPECT}, "c")
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ("web",)
    watch.others_see({}, "b", "c")
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ()
    watch.others_see({"web": SUSPECT}, "b")
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ("web",)


def test_a_success_elsewhere_triggers_a_probe_where_it_still_fails() -> None:
    """A recovery is detected as fast as a failure."""
    watch = Watch("web")
    watch.all_up()
    watch.others_see({"web": replace(down(), suspect=True)}, "b")
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ()
    watch.see("web", DOWN, DOWN)
    watch.settle()
    watch.others_see({"web": down()}, "b")
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ()
    watch.others_see({"web": replace(down(), suspect=True)}, "b")
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ("web",)
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ()


def test_a_recovery_elsewhere_that_was_never_suspect_triggers_one_probe() -> None:
    """With `recover.successes: 1`, a vote goes straight from down to up."""
    watch = Watch("web")
    watch.all_up()
    watch.see("web", DOWN, DOWN)
    watch.settle()
    for vote, probed in ((down(), ()), (Vote(opinion=UP), ("web",)), (Vote(opinion=UP, text="OK"), ())):
        watch.others_see({"web": vote}, "b")
        assert watch.vantage.others_suspect(watch.book.state, watch.now) == probed


def test_an_overdue_probe_is_reported_as_suspect() -> None:
    watch = Watch("web")
    watch.all_up()
    watch.vantage.note_unanswered("web", 1.0)
    vote = watch.vote("web")
    assert (vote.opinion, vote.suspect, vote.text) == (UP, True, "no answer yet after 1.0 s")
    watch.vantage.note_unanswered("nobody", 1.0)
    watch.see("web", UP)
    watch.settle()
    assert watch.book.state.row("a").votes == {}


def test_removing_the_reference_targets_clears_their_failure() -> None:
    """The peer must not stay unhealthy until its next start."""
    watch = Watch("web", alone=True)
    watch.checked(holds=False)
    assert (
        "its own network may be down: it cannot reach any address of cluster.reference"
        in watch.vantage.unhealthy_reason(watch.now)
    )
    watch.vantage.reload(watch.settings, watch.now)
    assert watch.vantage.unhealthy_reason(watch.now) == ""


def test_a_service_that_comes_by_a_reload_may_be_suspected_already() -> None:
    """A newly assigned service that others suspect is probed, though no vote has changed."""
    watch = Watch("web")
    watch.all_up()
    watch.others_see({"new": SUSPECT}, "b")
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ()
    web = watch.settings.services["web"]
    watch.vantage.reload(watching(web, replace(web, name="new")), watch.now)
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ("new",)


def test_own_suspicions_and_foreign_services_ask_for_nothing() -> None:
    """Services that this peer is already rechecking, or does not probe, are left out."""
    watch = Watch("web")
    watch.all_up()
    watch.see("web", DOWN)
    watch.settle()
    watch.others_see({"web": down(), "theirs": down()}, "b")
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == ()


def test_a_storm_of_suspicions_is_budgeted() -> None:
    """At most fifty services a second are probed because others suspect them, and none that fails here."""
    names = [f"s{number:03}" for number in range(120)]
    watch = Watch(*names)
    watch.all_up()
    watch.others_see(dict.fromkeys(names[:80], SUSPECT), "b")
    assert len(watch.vantage.others_suspect(watch.book.state, watch.now)) == 50
    watch.pass_s(0.5)
    watch.others_see(dict.fromkeys(names, SUSPECT), "b")
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == tuple(names[50:75])
    watch.pass_s(0.6)
    for name in names[:110]:
        watch.see(name, DOWN)
    assert watch.vantage.others_suspect(watch.book.state, watch.now) == tuple(names[110:])


def test_a_service_without_conclusive_results_becomes_unknown() -> None:
    watch = Watch("web", "db", interval_s=10.0, timeout_s=5.0)
    watch.all_up()
    for _ in range(8):
        watch.pass_s(5.0)
        watch.see("db", UP)
        watch.see("web", UNKNOWN, text="no free file descriptor")
        watch.settle()
    vote = watch.vote("web")
    assert (vote.opinion, vote.kind) == (UNKNOWN, ResultKind.INCONCLUSIVE)
    assert "no free file descriptor" in vote.text
    assert watch.votes()["db"] == (UP, False)
    watch.see("web", UP)
    watch.settle()
    assert watch.book.state.row("a").votes == {}


def test_idle_passes_do_not_visit_every_service() -> None:
    """The cost of a pass depends on what has changed, not on what is failing."""
    watch = Watch(*(f"s{number}" for number in range(500)))
    watch.all_up()
    watch.see("s7", DOWN)
    watch.settle()
    asked: list[str] = []

    class Counted(Track):
        def vote(self, now_boot: float) -> Vote:
            asked.append(self.service.name)
            return super().vote(now_boot)

    for track in watch.vantage._tracks.values():
        track.__class__ = Counted
    watch.see("s8", DOWN)
    watch.settle()
    assert set(asked) == {"s8"}


def test_a_repeated_success_does_not_wake_the_reporter() -> None:
    watch = Watch("web", "db")
    assert watch.vantage.may_report("web"), "nothing is known yet"
    watch.all_up()
    watch.settle()
    watch.see("web", UP)
    assert not watch.vantage.may_report("web")
    watch.see("web", DOWN, DOWN)
    watch.checked()
    watch.settle()
    for _ in range(2):
        watch.see("web", UP)
        assert watch.vantage.may_report("web"), "until the way back is reported"
    watch.pass_s(320)  # until then, the failure could become one of several
    watch.see("web", UP)
    watch.settle()
    assert not watch.vantage.may_report("web")
    assert not watch.vantage.may_report("stranger")


def test_why_nothing_is_known_yet_is_reported() -> None:
    watch = Watch("db", alone=True)
    watch.vantage.reload(
        replace(watch.settings, probe=ProbeSettings(after_boot_s=watch.boot + 30)), watch.now
    )
    watch.see("db", DOWN)
    watch.settle()
    said = watch.book.state.row(watch.settings.me).vote("db").text
    assert said.startswith(f"not up yet, {watch.boot:.0f} s after this machine booted: ")


def test_a_service_still_starting_after_boot_is_not_down() -> None:
    watch = Watch("web", "db", alone=True)
    watch.vantage.reload(
        replace(watch.settings, probe=ProbeSettings(after_boot_s=watch.boot + 30)), watch.now
    )
    watch.see("web", UP)
    watch.see("web", DOWN, DOWN)
    again = watch.see("db", DOWN, DOWN, DOWN)
    assert again is not None
    assert again.in_s == pytest.approx(30)
    watch.settle()
    assert watch.votes() == {"web": (DOWN, False), "db": (UNKNOWN, False)}
    watch.pass_s(again.in_s)
    watch.see("db", DOWN, DOWN)
    watch.settle()
    assert watch.votes() == {"web": (DOWN, False), "db": (DOWN, False)}


def test_another_revision_is_reported_at_once() -> None:
    """`apply` waits for it, also if only a comment has changed. An older ledger never gets the field."""
    watch = Watch("web")
    watch.all_up()
    assert watch.report(revision=1) is None
    applied = Revision(number=1, id="r", text_hash="t", by="ann", peer="a", summary="", at_wall=0.0)
    watch.book.state = replace(watch.book.state, revisions=(applied,))
    assert watch.report(revision=1).revision == 1
    assert watch.report(revision=1) is None
    assert not watch.report(revision=0).revision
    assert watch.report(revision=0) is None


def test_a_down_vote_on_a_peer_ends_when_it_answers_that_it_is_not_ready() -> None:
    """Otherwise the vote would last through a drain, and count against the peer when the drain ends."""
    watch = Watch("peer/b", target=PeerTarget(peer="b", url="http://b.example"))
    watch.see("peer/b", DOWN, DOWN)
    watch.checked()
    assert watch.vote("peer/b").opinion is DOWN
    watch.vantage.take(replace(result("peer/b", UNKNOWN), facts={"status": 503}), watch.now)
    watch.see("peer/b", UP)
    assert watch.vote("peer/b").opinion is UP


def test_a_need_is_suspect_while_its_probe_is_outstanding() -> None:
    watch = Watch("db")
    watch.all_up()
    watch.vantage.await_probes(["db", "elsewhere"], watch.boot, watch.boot + 0.5)
    assert not watch.vote("db").suspect
    watch.pass_s(0.5)
    assert (watch.vote("db").opinion, watch.vote("db").suspect) == (UP, True)
    watch.see("db", UP)
    assert not watch.vote("db").suspect


def test_only_a_fresh_failure_confirms_that_a_dependent_still_fails() -> None:
    watch = Watch("shop", alone=True)
    watch.see("shop", DOWN, DOWN)
    watch.vantage.await_probes(["shop"], watch.boot + 3, watch.boot)
    assert watch.see("shop", DOWN).in_s == 3
    assert (watch.vote("shop").opinion, watch.vote("shop").suspect) == (DOWN, True)
    watch.pass_s(3)
    assert watch.see("shop", DOWN) is None
    assert not watch.vote("shop").suspect
