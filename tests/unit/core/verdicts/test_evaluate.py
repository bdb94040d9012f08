"""Statuses from eligible votes, and the status of the cluster itself.

The majority rules have their own table. These tests cover who is counted and what is remembered.
"""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, down, instant, peer_services, service, settings, view

from watchtower.core import commands as c
from watchtower.core.ledger import peers
from watchtower.core.model import Evidence, Level, Opinion, Vote
from watchtower.core.phrases import FOREIGN_DATA, SLOW_DISK
from watchtower.core.settings import Confirm, Settings
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.verdicts import evaluate
from watchtower.core.verdicts.observer import Observer
from watchtower.core.view import HeldVerdict, View

CONFIG = settings(service("web"), service("api"), *peer_services())


def look(
    book: Book, boot: float = 100.0, old: dict[str, HeldVerdict] | None = None, config: Settings = CONFIG
) -> dict[str, HeldVerdict]:
    """The held statuses at `boot`, when every peer has just reported."""
    return evaluate.observe(book.state, config, view(boot=boot, held_verdicts=old or {}), instant(boot))


def level(book: Book, name: str = "web", peer_view: View | None = None) -> Level | None:
    """What the status itself says of a service, without memory."""
    return evaluate.observe(book.state, CONFIG, peer_view or view(), instant(100.0))[name].verdict.level


def test_every_subject_has_a_status() -> None:
    assert list(look(Book())) == ["web", "api", "peer/a", "peer/b", "peer/c", "cluster"]


def test_exceptions_are_counted() -> None:
    """Two of three peers that name a service down make it down; the others stay up."""
    book = Book()
    book.fails()
    assert (level(book), level(book, "api")) == (Level.DOWN, Level.UP)


def test_a_peer_that_is_not_eligible_does_not_count() -> None:
    book = Book()
    book.fails()
    assert level(book, peer_view=view(reporting=("a", "c"))) is None


def test_only_explicit_votes_of_a_peer_with_another_file_count() -> None:
    """They count if the others do not suffice. The peer may not probe the services that it omits."""
    book = Book()
    book.fails()
    book.report("b", {"web": down()}, config_hash="h2")
    assert level(book) is Level.DOWN
    book.report("b", default=Opinion.UP, config_hash="h2")
    assert level(book) is None


def test_an_old_file_of_one_peer_is_no_dissent() -> None:
    """Where the peers that run the file in force agree, what another file finds down is not partial."""
    book = Book()
    book.report("c", {"web": down(WALL - 999)}, config_hash="old")
    assert level(book) is Level.UP


def test_a_minority_opens_an_incident_and_may_end_it() -> None:
    """Two of three peers have no vote: what the third sees for minutes is an incident, ended by its vote."""
    book = Book()
    for peer in ("b", "c"):
        book.report(peer, default=Opinion.UNKNOWN)
    book.report("a", {"web": down(WALL - 120)})
    assert level(book) is Level.PARTIAL
    book.must("a", book.opening("web", evidence=(Evidence(peer="a", opinion=Opinion.DOWN),)))
    book.report("a")
    assert level(book) is Level.UP
    assert level(book, "api") is None


def test_only_voters_are_counted() -> None:
    """A service with fewer voters is judged by those alone, and by their number."""
    config = settings(service("web", voters=("c",)), *peer_services())
    book = Book()
    book.fails("web", ("a", "b"))
    assert look(book, config=config)["web"].level is Level.UP
    book.fails("web", ("c",))
    assert look(book, config=config)["web"].level is Level.DOWN


def test_a_default_of_unknown_is_no_status() -> None:
    """Peers that have just started vote unknown on everything they do not name."""
    book = Book()
    for peer in ("a", "b"):
        book.report(peer, default=Opinion.UNKNOWN)
    assert (level(book), level(book, "api")) == (None, None)


def test_partial_after_is_set_per_service() -> None:
    config = settings(service("web"), service("hot", confirm=Confirm(partial_after_s=5.0)), *peer_services())
    book = Book()
    book.report("a", {name: down(WALL + 90) for name in ("web", "hot")})
    held_verdicts = look(book, config=config)
    assert (held_verdicts["web"].level, held_verdicts["hot"].level) == (Level.UP, Level.PARTIAL)


def test_the_first_pass_records_its_time() -> None:
    """The start time of a status changes only when the status does."""
    book = Book()
    first = look(book)
    again = look(book, 130.0, first)
    assert (again["web"].since_boot, again["web"].held_boot) == (100.0, 130.0)
    book.fails()
    assert look(book, 140.0, again)["web"].since_boot == 140.0


def test_a_status_is_held_for_two_minutes() -> None:
    """When no rule holds, the last status stays in force for two minutes, then it is unknown."""
    book = Book()
    book.fails()
    held_verdicts = look(book)
    for peer in ("a", "b", "c"):
        book.report(peer, {"web": Vote(opinion=Opinion.UNKNOWN)}, full=False)
    for boot, expected in ((219.9, Level.DOWN), (220.0, Level.UNKNOWN), (500.0, Level.UNKNOWN)):
        held_verdicts = look(book, boot, held_verdicts)
        assert (held_verdicts["web"].level, held_verdicts["web"].verdict.level) == (expected, None)
    assert held_verdicts["web"].since_boot == 220.0


def test_holding_begins_again_with_every_rule_that_holds() -> None:
    """The two minutes are counted from when a rule last held, not from when the status began."""
    book = Book()
    held_verdicts = look(book, 150.0, look(book))
    book.report("a", {"web": down(WALL + 150)}, full=False)
    book.report("b", {"web": Vote(opinion=Opinion.UNKNOWN)}, full=False)
    assert look(book, 269.0, held_verdicts)["web"].level is Level.UP
    assert look(book, 270.0, held_verdicts)["web"].level is Level.PARTIAL
    book.report("a", {"web": Vote(opinion=Opinion.UNKNOWN)}, full=False)
    assert look(book, 270.0, held_verdicts)["web"].level is Level.UNKNOWN


def test_a_service_that_never_had_a_status_is_unknown() -> None:
    book = Book()
    book.fails("web", ("a",))
    book.report("b", {"web": Vote(opinion=Opinion.UNKNOWN)}, full=False)
    assert look(book, 10.0)["web"].level is Level.UNKNOWN


def test_heartbeats_and_peers_are_judged_by_their_own_rules() -> None:
    """A heartbeat needs no votes, a peer's own vote on itself never counts."""
    config = settings(service("job", HeartbeatTarget(period_s=60, grace_s=10)), *peer_services())
    book = Book()
    book.must("a", c.Ping(service="job", at_wall=WALL + 90))
    book.report("b", {"peer/b": Vote(opinion=Opinion.DOWN)}, full=False)
    held_verdicts = look(book, config=config)
    assert (held_verdicts["job"].level, held_verdicts["peer/b"].level) == (Level.UP, Level.UP)


# ---- the cluster


def test_a_cluster_that_can_determine_statuses_is_up() -> None:
    """While every service has a status and at most a minority is unhealthy, the cluster is up."""
    book = Book()
    book.report("a", unhealthy_reason="no reference answers")
    assert look(book)["cluster"].level is Level.UP


@pytest.mark.parametrize("prefix", [FOREIGN_DATA, SLOW_DISK])
def test_foreign_data_or_slow_disks_on_all_peers_leave_the_cluster_up(prefix: str) -> None:
    """Their probes are sound. Each peer has an incident of its own."""
    book = Book()
    for peer in "abc":
        book.report(peer, unhealthy_reason=f"{prefix}/data/x")
    assert look(book)["cluster"].level is Level.UP


def test_an_unhealthy_majority_is_down() -> None:
    book = Book()
    book.report("b", unhealthy_reason="no reference answers")
    book.report("c", unhealthy_reason="loop lag")
    held_verdict = look(book)["cluster"]
    assert held_verdict.level is Level.DOWN
    assert held_verdict.verdict.reason == "2 of 3 peers are unhealthy: no reference answers"
    back = evaluate.observe(book.state, CONFIG, view(resumed_boot=90.0), instant(100.0))["cluster"]
    assert back.verdict.level is None, "just after a time without a majority that is no news"


def test_an_unhealthy_single_peer_is_an_incident_of_the_cluster() -> None:
    """No other peer could have one about it. After five minutes without statuses the cluster is down."""
    book = Book(peers=("a",))
    book.report("a", unhealthy_reason="its probe worker ended with exit code 7", default=Opinion.UNKNOWN)
    config = settings(service("web", voters=("a",)), peers=("a",))
    found = evaluate.observe(book.state, config, view(reporting=("a",)), instant(100.0))
    first = found["cluster"].verdict
    expected = "peer a is unhealthy: its probe worker ended with exit code 7"
    assert (first.level, first.reason) == (Level.DEGRADED, expected)
    later = view(boot=400.1, reporting=("a",), held_verdicts=found)
    second = evaluate.observe(book.state, config, later, instant(400.1))["cluster"].verdict
    expected = "cannot judge 1 service: web (its probe worker ended with exit code 7)"
    assert (second.level, second.reason) == (Level.DOWN, expected)


def test_five_minutes_of_unknown_are_one_incident_of_the_cluster() -> None:
    """More than five minutes of unknown statuses degrade the cluster, once for all of them."""
    book = Book()
    for peer in ("a", "b"):
        book.report(peer, {"web": Vote(opinion=Opinion.UNKNOWN)})
    held_verdicts = look(book)
    assert look(book, 400.0, held_verdicts)["cluster"].level is Level.UP
    cluster = look(book, 400.1, held_verdicts)["cluster"]
    assert (cluster.level, cluster.verdict.since_wall) == (Level.DEGRADED, WALL + 100.1)
    expected = "cannot judge 1 service: web (the 3 peers do not agree: 1 up, 2 unknown)"
    assert cluster.verdict.reason == expected


def test_a_cluster_with_mostly_unknown_statuses_is_down() -> None:
    """Outages would be missed, which is as serious as an outage."""
    book = Book()
    for peer in ("a", "b"):
        book.report(peer, default=Opinion.UNKNOWN)
    cluster = look(book, 400.1, look(book))["cluster"]
    assert (cluster.level, cluster.verdict.meaning.unknown_services.count) == (Level.DOWN, 2)


def test_a_peer_with_another_file_for_two_minutes_is_degraded() -> None:
    """A new file reaches the hosts one by one; what lasts is an incident that names the sections."""
    book = Book()
    book.report("b", config_hash="old")
    hashes = {"a": {"notify": "1", "services": "2"}, "b": {"notify": "1", "services": "3", "routes": "4"}}
    peer_view = view(boot=300.0, differs_boot={"b": 180.0}, section_hashes=hashes)
    found = evaluate.observe(book.state, CONFIG, peer_view, instant(300.0))["peer/b"]
    expected = "runs a different configuration file from the one in force: routes, services differ"
    assert (found.level, found.verdict.reason) == (Level.DEGRADED, expected)
    early = evaluate.observe(book.state, CONFIG, peer_view, instant(299.9))["peer/b"]
    assert early.level is Level.UP


def test_some_unknowns_are_expected() -> None:
    """A new heartbeat and a peer in a planned stop are unknown for good reasons: the cluster is up."""
    config = settings(service("job", HeartbeatTarget(period_s=60, grace_s=10)), *peer_services())
    book = Book()
    book.must("b", c.Leaving(for_s=9999, at_wall=WALL))
    held_verdicts = look(book, config=config)
    assert held_verdicts["peer/b"].level is held_verdicts["job"].level is Level.UNKNOWN
    assert look(book, 900.0, held_verdicts, config)["cluster"].level is Level.UP


# ---- evidence


def test_a_heartbeat_whose_pings_are_refused_is_not_taken_for_new(monkeypatch: pytest.MonkeyPatch) -> None:
    """A missing ping would never be noticed, so the cluster reports that its status is unknown."""
    monkeypatch.setattr(peers, "HEARTBEATS_MAX", 1)
    book, target = Book(), HeartbeatTarget(period_s=60.0, grace_s=10.0)
    config = settings(service("one", target), service("two", target))
    for expected in (Level.UP, Level.DEGRADED):
        held_verdicts = look(book, 100.0, config=config)
        assert look(book, 401.0, held_verdicts, config)["cluster"].level is expected
        book.do("a", c.Ping(service="one", at_wall=WALL + 400.0))
    reason = "the cluster accepts heartbeats of at most 1 services"
    assert look(book, 401.0, held_verdicts, config)["two"].verdict.reason == reason


def test_evidence_says_what_each_voter_sees() -> None:
    """It has each voter's opinion and text, or the reason why a peer has no vote."""
    book = Book()
    book.fails("web", ("a",))
    seen = evaluate.evidence(service("web"), book.state, view(reporting=("a", "b")), instant(100.0))
    assert [(e.peer, e.opinion, e.text) for e in seen] == [
        ("a", Opinion.DOWN, "refused"),
        ("b", Opinion.UP, ""),
        ("c", Opinion.UNKNOWN, "not counted: not reporting for 100 s"),
    ]


def test_a_crashed_peer_is_not_said_to_have_never_joined() -> None:
    """The session of b was ended, and c has had none."""
    book = Book()
    book.report("b", at_wall=WALL + 88)
    book.must("a", c.Gone(epoch=1, peer="b", peer_session=1))
    state = replace(book.state, peers={name: book.state.row(name) for name in "ab"})
    seen = evaluate.evidence(service("web"), state, view(), instant(100.0))
    assert [one.text for one in seen[1:]] == [
        "not counted: not reporting for 12 s",
        "not counted: has not joined the cluster",
    ]


def test_only_members_have_a_vote() -> None:
    """While the file names five peers and the cluster has three, two of three are a majority."""
    five = ("a", "b", "c", "d", "e")
    web = service("web", voters=five)
    config = settings(web, peers=five)
    book = Book()
    book.fails("web", ("a", "b"))
    held_verdict = evaluate.observe(book.state, config, view(), instant(100.0))["web"]
    assert (held_verdict.level, held_verdict.verdict.reason) == (Level.DOWN, "2 of 3 peers see it down")
    assert [seen.peer for seen in evaluate.evidence(web, book.state, view(), instant(100.0))] == list("abc")


def test_idle_services_share_their_statuses() -> None:
    """A thousand services in which nothing happens cost a handful of statuses a pass, whatever their past.

    What is equal becomes one object; a service of which something is reported keeps one of its own.
    """
    names = [f"s{number:03}" for number in range(1000)]
    config = settings(*map(service, names), *peer_services())
    book = Book()
    book.fails("s000")
    first = look(book, config=config)
    apart = {name: replace(one, since_boot=90.0 + len(name)) for name, one in first.items()}
    assert len({id(one) for one in apart.values()}) == len(apart)
    later = Observer().observe(book.state, config, view(boot=101.0, held_verdicts=apart), instant(101.0))
    assert len({id(later[name]) for name in names}) == 2
    assert later["s999"] == replace(apart["s999"], held_boot=101.0)
    assert (later["s000"].level, later["s999"].level) == (Level.DOWN, Level.UP)


def test_an_idle_service_keeps_its_own_history() -> None:
    """Services with different voters or histories do not share a status object."""
    config = settings(service("web"), service("api"), service("one", voters=("c",)), *peer_services())
    before = look(Book(), config=config)
    before["web"] = replace(before["web"], level=Level.DOWN, since_boot=50.0)
    before["api"] = replace(before["api"], since_boot=60.0)
    after = look(Book(), boot=101.0, old=before, config=config)
    assert [after[name].since_boot for name in ("web", "api", "one")] == [101.0, 60.0, 100.0]
    assert after["one"].verdict.counts != after["web"].verdict.counts
