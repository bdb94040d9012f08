"""A new file reaches three peers one by one. Their real votes are judged by each of them after every step."""

from __future__ import annotations

from itertools import permutations

import pytest
from msgspec.structs import replace
from support.core.builders import PEERS, WALL, Book, down, instant, service, settings, view
from support.core.checked_passes import CheckedObserver
from support.probes.vantage import UNKNOWN, UP, result

from watchtower.core import commands as c
from watchtower.core.model import COMMAND_VERSION, Evidence, Level, Vote
from watchtower.core.settings import Service
from watchtower.core.verdicts import evaluate, other_configs
from watchtower.probes.kinds.tcp import TcpTarget
from watchtower.probes.votes import Vantage

NOW = instant(1000.0)
ELSEWHERE = TcpTarget(host="192.0.2.2", port=80)


def pinned(name: str, peer: str) -> Service:
    return service(name, voters=(peer,), is_pinned=True)


SAME = (service("web"), service("db"), service("shop"), pinned("wiki", "a"))
OLD = (*SAME, service("changed"), pinned("moved", "a"))
NEW = (*SAME, service("changed", ELSEWHERE), pinned("moved", "b"), service("added"))
UNPROBED = {"changed", "moved", "added"}


class Rollout:
    """All probes succeed, except that those which only the new file asks for never end."""

    def __init__(self) -> None:
        self.book = Book()
        self.settings, self.views, self.vantages, self.observers = {}, {}, {}, {}
        for peer in PEERS:
            join = c.Join(boot_id=peer, version="1", command_version=COMMAND_VERSION, at_wall=WALL)
            self.book.must(peer, join)
            self.start(peer, OLD, "h1")
        self.book.lease("a")
        self.settle()

    def start(self, peer: str, services: tuple[Service, ...] = NEW, config_hash: str = "h2") -> None:
        self.settings[peer] = settings(*services, me=peer, config_hash=config_hash)
        self.views[peer], self.observers[peer] = view(peer, NOW.boot), CheckedObserver()
        self.vantages[peer] = Vantage(self.settings[peer], NOW)
        for one in services:
            if one in OLD:
                self.vantages[peer].take(result(one.name, UP), NOW)
        self.report(peer)

    def reload(self, peer: str, services: tuple[Service, ...] = NEW, config_hash: str = "h2") -> None:
        before, after = self.settings[peer], settings(*services, me=peer, config_hash=config_hash)
        self.views[peer] = other_configs.after_reload(self.views[peer], self.book.state, before, after, NOW)
        self.settings[peer] = after
        self.vantages[peer].reload(after, NOW)

    def report(self, peer: str) -> None:
        if report := self.vantages[peer].report(self.book.state, NOW, peer, {}):
            self.book.must(peer, report)

    def activate(self) -> None:
        self.book.must("a", c.Activate(epoch=2, gen=1, config_hash="h2", at_wall=WALL))

    def settle(self) -> None:
        for peer in PEERS:
            self.report(peer)
        for peer in PEERS:
            self.up(peer)

    def up(self, peer: str, after_s: float = 0.0) -> set[str]:
        """The services that the peer's health URL calls up."""
        now = instant(NOW.boot + after_s)
        seen = replace(self.views[peer], reported_boot=dict.fromkeys(PEERS, now.boot))
        held = self.observers[peer].observe(self.book.state, self.settings[peer], seen, now)
        self.views[peer] = replace(self.views[peer], held_verdicts=held)
        return {name for name, one in held.items() if one.verdict.level is Level.UP}

    def check(self) -> None:
        for peer in PEERS:
            assert self.up(peer) >= {one.name for one in SAME}, peer
            if self.settings[peer].config_hash != "h1":
                assert {self.views[peer].held_verdicts[name].level for name in UNPROBED} == {Level.UNKNOWN}


@pytest.mark.parametrize("order", list(permutations(PEERS)), ids="".join)
@pytest.mark.parametrize("how", ["reload", "start"])
def test_only_what_has_changed_is_unknown_until_it_is_probed(order: tuple[str, ...], how: str) -> None:
    made = Rollout()
    for peer in order:
        getattr(made, how)(peer)
        if how == "start":
            made.settle()
        made.check()
        made.report(peer)
        made.check()
        if peer == order[1]:
            made.activate()
        for other in PEERS:
            made.report(other)
            made.check()
    for peer in PEERS:
        for name in UNPROBED:
            made.vantages[peer].take(result(name, UP), NOW)
    made.settle()
    assert all(made.up(peer) >= UNPROBED and not made.book.state.row(peer).votes for peer in PEERS)


def test_differences_add_up_over_several_reloads() -> None:
    made = Rollout()
    made.reload("c")
    made.reload("c", NEW, "h3")
    made.check()


def test_a_resumed_service_waits_for_a_probe() -> None:
    made = Rollout()
    for peer in PEERS:
        made.reload(peer, SAME)
    made.activate()
    made.settle()
    made.reload("a", OLD, "h1")
    assert "changed" not in made.up("a")


def test_the_old_default_counts_until_its_peer_notices_the_new_configuration() -> None:
    made = Rollout()
    made.reload("a")
    made.activate()
    assert made.up("a") - {"cluster"} == {one.name for one in SAME}


def with_other_variable(peers: str) -> Rollout:
    """These peers reload a file whose hash is the same, but a variable names another target."""
    made = Rollout()
    for peer in peers:
        made.reload(peer, (*SAME, service("changed", ELSEWHERE), OLD[-1]), "h1")
        assert made.up(peer) & {"web", "changed"} == {"web"}
    made.settle()
    return made


def test_a_target_from_a_variable_is_unknown_until_it_is_probed() -> None:
    for peers in ("a", "abc"):
        made = with_other_variable(peers)
        made.up("a", 5.0)
        assert made.views["a"].held_verdicts["changed"].level is Level.UNKNOWN
        for peer in peers:
            made.vantages[peer].take(result("changed", UP), NOW)
            made.report(peer)
        assert "changed" in made.up("a", 6.0)


def test_the_majority_decides_after_a_minute_if_only_one_host_has_another_variable() -> None:
    made = with_other_variable("a")
    assert ["changed" in made.up("a", after_s) for after_s in (59.0, 60.0)] == [False, True]


def test_a_drained_last_voter_counts_only_for_what_it_has_probed() -> None:
    made = Rollout()
    made.book.must("b", c.Leaving(for_s=600.0, at_wall=NOW.wall))
    for peer in "acb":
        made.reload(peer)
        if peer == "c":
            made.activate()
        made.check()
        made.settle()
        made.check()
    made.vantages["b"].take(result("moved", UP), NOW)
    made.settle()
    assert all("moved" in made.up(peer) for peer in PEERS)


def test_other_timers_void_no_status() -> None:
    made = Rollout()
    made.reload("a", (service("web", interval_s=5.0),))
    assert "web" in made.up("a")


def test_the_last_peer_with_the_old_file_knows_which_named_peer_still_probes() -> None:
    made = Rollout()
    made.reload("a")
    made.reload("c")
    made.activate()
    made.settle()
    assert made.up("b") & {"web", "wiki", "moved"} == {"web", "wiki"}


@pytest.mark.parametrize("how", ["reload", "start"])
def test_listed_votes_on_the_old_target_do_not_make_the_new_one_up(how: str) -> None:
    made = Rollout()
    getattr(made, how)("c")
    made.book.report("c", {"changed": down(NOW.wall)}, config_hash="h2", default=UNKNOWN)
    for peer in "ab":
        made.book.report(peer, {"changed": Vote(opinion=UP)})
    assert "changed" not in made.up("c")


def test_a_peer_with_the_old_file_can_end_the_incident_that_it_has_opened() -> None:
    made = Rollout()
    made.reload("a", (replace(pinned("changed", "c"), target=ELSEWHERE),))
    made.activate()
    made.settle()
    assert "changed" not in made.up("a")
    made.book.must("a", made.book.opening("changed", evidence=(Evidence(peer="c", opinion=down().opinion),)))
    assert "changed" in made.up("a")


@pytest.mark.parametrize(("seen_by", "is_up"), [("ab", False), ("ac", True)])
def test_an_old_default_ends_only_an_incident_that_its_peer_has_seen(seen_by: str, is_up: bool) -> None:
    """Peer b has left, so a recovery needs c, which may have stopped reporting before the outage."""
    made = Rollout()
    made.reload("a")
    made.report("a")
    made.activate()
    made.book.must("b", c.Leaving(for_s=60.0, at_wall=WALL))
    assert "web" in made.up("a")
    evidence = tuple(Evidence(peer=peer, opinion=down().opinion) for peer in seen_by)
    made.book.must("a", made.book.opening("web", evidence=evidence))
    assert ("web" in made.up("a")) is is_up


def test_an_unprobed_vote_is_shown_as_unknown() -> None:
    made = Rollout()
    made.reload("a")
    seen = evaluate.evidence(NEW[-1], made.book.state, made.views["a"], NOW)
    assert {(one.opinion, one.text) for one in seen} == {(UNKNOWN, "not probed with this configuration")}
