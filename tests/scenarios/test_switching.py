"""Three peers switch to a revision one after the other. What it leaves alone costs nothing."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from unittest.mock import patch

import pytest
from msgspec.structs import replace
from support.core.builders import PEERS, Book, instant, service
from support.core.checked_passes import AgendaWithoutRevisits, agenda_pass
from support.probes.vantage import DOWN, UNKNOWN, UP, Watch, result, watching

from watchtower.core import commands as c
from watchtower.core import decide
from watchtower.core.model import Level, Opinion, ResultKind
from watchtower.core.records.revisions import base_of
from watchtower.core.rules.switching import LEASE_KEPT_S, SWITCH_S
from watchtower.core.settings import Service, Settings
from watchtower.core.verdicts import evaluate, other_configs
from watchtower.core.verdicts.observer import Observer
from watchtower.core.view import View, listen
from watchtower.probes import votes
from watchtower.probes.kinds.tcp import TcpTarget
from watchtower.probes.unreported import VOTES_MAX
from watchtower.probes.votes import Vantage

HEALTHY, FAILING = [f"up{n}" for n in range(20)], [f"down{n}" for n in range(20)]


def at_port(name: str, port: int) -> Service:
    """A service whose target depends on `port`."""
    return service(name, TcpTarget(host="192.0.2.1", port=port))


class Peers:
    """The votes of all peers and the passes of the alerter `a`, with the services that each has touched."""

    def __init__(self, *, is_pinned: bool = False) -> None:
        self.boot, self.book = 100.0, Book()
        self.settings = self.new = watching(*(service(one, is_pinned=is_pinned) for one in HEALTHY + FAILING))
        self.vantages = {me: Vantage(replace(self.settings, me=me), instant(self.boot)) for me in PEERS}
        self.running = dict.fromkeys(PEERS, 0)
        self.view, self.observer = View(me="a", started_boot=self.boot), Observer()
        self.agenda = AgendaWithoutRevisits()
        self.reported, self.judged, self.decided = set[str](), set[str](), set[str]()
        self.see(HEALTHY, UP)
        self.see(FAILING, DOWN)
        self.run(65.0)
        assert all(self.book.state.service(name).open for name in FAILING)

    def see(self, names: Iterable[str], opinion: Opinion) -> None:
        """Every peer confirms this opinion."""
        kind = ResultKind.OK if opinion is UP else ResultKind.CONDITION
        for name in 3 * list(names):
            for vantage in self.vantages.values():
                vantage.take(result(name, opinion, kind=kind, at_boot=self.boot), instant(self.boot))

    def revise(self, *changed: Service, removed: str = "") -> None:
        """Apply a revision, which no peer runs yet."""
        kept = {name: one for name, one in self.settings.services.items() if name != removed}
        self.new = replace(
            self.settings,
            services=kept | {one.name: one for one in changed},
            config_hash=f"r{base_of(self.book.state.revisions) + 1}",
        )
        self.book.revise(instant(self.boot).wall)
        for names in (self.reported, self.judged, self.decided):
            names.clear()

    def switch(self, peers: Iterable[str]) -> None:
        """These peers run the revision, half a second apart."""
        for me in peers:
            now, self.running[me] = instant(self.boot), base_of(self.book.state.revisions)
            self.vantages[me].reload(replace(self.new, me=me), now)
            if me == "a":
                self.view = other_configs.after_reload(
                    self.view, self.book.state, self.settings, self.new, now
                )
                self.settings = self.new
            self.run(0.5)

    def run(self, for_s: float) -> None:
        """All report and the alerter decides, four times a second."""
        for _ in range(round(4 * for_s)):
            self.boot += 0.25
            for me, vantage in self.vantages.items():
                state, now = self.book.state, instant(self.boot)
                if report := vantage.report(state, now, state.row(me).boot_id, {}, self.running[me]):
                    self.reported.update(report.votes)
                    self.book.must(me, report)
            self.book.must("a", c.Renew(epoch=self.book.state.lease.epoch, length_ms=3000, id=str(self.boot)))
            self._decide()

    def _decide(self) -> None:
        state, now = self.book.state, instant(self.boot)
        with (
            patch.object(evaluate, "is_by_votes", wraps=evaluate.is_by_votes) as judging,
            patch.object(decide, "reconcile", wraps=decide.reconcile) as deciding,
        ):
            view = listen(self.view, state, now)
            self.view = replace(view, held_verdicts=self.observer.observe(state, self.settings, view, now))
            commands = agenda_pass(self.agenda, state, self.settings, self.view, now)
        self.judged.update(call.args[0].name for call in judging.call_args_list)
        self.decided.update(*(call.args[0].subjects for call in deciding.call_args_list))
        for command in commands:
            self.book.do("a", command)

    def lease_refusal(self) -> str:
        """Why `a` would give up the lease."""
        now = instant(self.boot)
        return decide.lease_refusal(self.book.state, self.settings, self.view, now, unhealthy_reason="")


@pytest.mark.parametrize("is_pinned", [False, True])
def test_only_the_changed_services_are_reported_judged_and_decided(is_pinned: bool) -> None:
    peers = Peers(is_pinned=is_pinned)
    peers.revise(at_port("up0", 1), at_port("added", 1), removed="down0")
    peers.switch(PEERS)
    assert [peers.view.held_verdicts[one].level for one in ("up0", "added")] == 2 * [Level.UNKNOWN]
    peers.see(("up0", "added"), UP)
    peers.run(SWITCH_S + 1)
    assert peers.book.state.config.hash == "r1"
    assert not peers.book.state.service("down0").open
    assert peers.reported == peers.decided == {"up0", "added", "down0"}
    assert peers.judged == {"up0", "added"}
    assert {peers.view.held_verdicts[one].verdict.reason for one in HEALTHY} == {"3 of 3 peers see it up"}


def test_the_votes_on_a_changed_service_do_not_count_for_its_new_target() -> None:
    peers = Peers()
    peers.revise(at_port("up0", 1), at_port("down0", 1))
    for me in PEERS:
        peers.switch(me)
        row = peers.book.state.row(me)
        assert [row.vote(one).opinion for one in ("up0", "down0", "up1", "down1")] == [
            UNKNOWN,
            UNKNOWN,
            UP,
            DOWN,
        ]
        assert peers.view.held_verdicts["up0"].verdict.level is None


def test_the_alerter_keeps_the_lease_while_the_others_follow_and_no_longer() -> None:
    peers = Peers()
    peers.revise(at_port("added", 1))
    peers.switch("a")
    assert peers.lease_refusal() == ""
    peers.run(LEASE_KEPT_S)
    assert peers.lease_refusal() == "its config is not in force"


def test_a_peer_that_does_not_follow_lists_its_votes_like_any_with_another_file() -> None:
    peers = Peers()
    peers.revise(at_port("added", 1))
    peers.switch("ab")
    seen = evaluate.evidence(
        peers.settings.services["up1"], peers.book.state, peers.view, instant(peers.boot)
    )
    assert [one.opinion for one in seen] == [UP, UP, UP]
    peers.run(SWITCH_S)
    row = peers.book.state.row("c")
    assert (row.default, set(row.votes)) == (UNKNOWN, {*HEALTHY, *FAILING})
    assert peers.view.held_verdicts["up1"].verdict.reason == "2 of 3 peers see it up"
    peers.revise(at_port("added", 2))
    peers.switch("ab")
    assert peers.reported == {"added"}
    assert peers.view.held_verdicts["up1"].verdict.reason == "2 of 3 peers see it up"


def test_the_row_is_replaced_after_a_large_change() -> None:
    peers, names = Peers(), [f"added{n}" for n in range(VOTES_MAX + 1)]
    peers.revise(*(at_port(name, 1) for name in names))
    peers.switch(PEERS)
    assert peers.reported >= set(FAILING)
    assert {peers.book.state.row(me).vote(name).opinion for me in PEERS for name in names} == {UNKNOWN}


@pytest.mark.parametrize("comparisons", [votes.COMPARISONS_MAX, 3])
@pytest.mark.parametrize("seed", range(10))
def test_no_vote_is_about_another_target_however_reports_and_reloads_overlap(
    seed: int, comparisons: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Port 0 is always up and port 1 always down. Reports are lost or late, and old hashes return."""
    monkeypatch.setattr(votes, "COMPARISONS_MAX", comparisons)
    random, watch = Random(seed), Watch(alone=True)  # noqa: S311 - repeated by its seed
    book, vantage = watch.book, watch.vantage
    book.revise(watch.now.wall)
    ports = [{name: random.randrange(2) for name in random.sample("uvwxyz", 5)} for _ in range(3)]
    configs: list[Settings] = [
        replace(watching(*(at_port(*one) for one in some.items())), config_hash=str(number))
        for number, some in enumerate(ports)
    ]
    number, on_the_way = 0, list[c.Report]()
    vantage.reload(configs[number], watch.now)

    def probe(name: str) -> None:
        is_down = ports[number][name]
        watch.see(name, *3 * [DOWN if is_down else UP], kind=ResultKind.CONDITION if is_down else None)

    for _ in range(300):
        if random.random() < 0.15:
            vantage.reload(configs[number := random.randrange(3)], watch.now)
        probe(random.choice(list(ports[number])))
        on_the_way += filter(None, [vantage.report(book.state, watch.now, watch.boot_id, {})])
        if on_the_way and random.random() < 0.4 and book.do("a", random.choice(on_the_way[-6:])).ok:
            row = book.state.row("a")
            for name, port in ports[int(row.config_hash)].items():
                assert row.vote(name).opinion in (UNKNOWN, (UP, DOWN)[port])
    for name in ports[number]:
        probe(name)
    assert all(watch.vote(name).opinion is (UP, DOWN)[port] for name, port in ports[number].items())
    assert book.state.row("a").votes.keys() <= ports[number].keys()
