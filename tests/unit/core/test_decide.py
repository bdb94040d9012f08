"""Decide, stage by stage: what the alerter proposes for a given ledger and view, and what it leaves alone.

Passes run on ledgers that the log could have produced; `Book.decided` observes and decides. What happens over
time, with several peers and channels, is covered by tests/scenarios.
"""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, down, instant, peer_services, service, settings, view

from watchtower.core import commands as c
from watchtower.core import decide as decide_module
from watchtower.core.alerting.context import Context
from watchtower.core.alerting.incidents import orphans
from watchtower.core.decide import decide
from watchtower.core.model import EVIDENCE_TEXT_MAX, Heartbeat, Level, NoticeKind, Opinion, Verdict, Vote
from watchtower.core.settings import Alerting, Settings
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.verdicts import evaluate
from watchtower.core.view import HeldVerdict, View

CONFIG = settings(service("web"), service("api"), *peer_services())
BOOT = 100.0


def kinds(
    book: Book, config: Settings = CONFIG, boot: float = BOOT, peer_view: View | None = None
) -> list[str]:
    """The kinds of commands of one pass."""
    return [type(command).__name__ for command in book.decided(config, boot, peer_view)[0]]


def only(book: Book, config: Settings = CONFIG, boot: float = BOOT, peer_view: View | None = None) -> Any:
    """The one command of a pass."""
    (command,) = book.decided(config, boot, peer_view)[0]
    return command


def do_all(book: Book, config: Settings = CONFIG, boot: float = BOOT) -> None:
    """One pass with everything it proposes."""
    for command in book.decided(config, boot)[0]:
        book.must(config.me, command)


# ---- who may decide


def test_nothing_to_do() -> None:
    assert kinds(Book()) == []


def test_only_the_holder_decides() -> None:
    """A peer that does not hold the lease, or held it in an earlier session, proposes nothing."""
    book = Book()
    book.fails()
    assert kinds(book) == ["Open"]
    assert kinds(book, settings(service("web"), *peer_services(), me="b"), peer_view=None) == []
    book.join("a")
    book.report("a")
    book.fails()
    assert kinds(book) == []
    book.lease("a")
    assert kinds(book) == ["Open"]


# ---- activation


def test_the_config_of_a_majority_comes_into_force() -> None:
    """When most live peers report another config, it is activated, and nothing else in that pass."""
    book = Book()
    book.fails("api")
    book.report("b", config_hash="h2")
    assert kinds(book) == []
    book.report("c", config_hash="h2")
    command = only(book)
    assert (command.config_hash, command.gen, command.epoch) == ("h2", 1, 1)
    book.must("a", command)
    assert kinds(book) == [], "a's own config is not in force any more"


def test_the_config_of_the_dead_does_not_count() -> None:
    """A session that was ended has no config; a row without a report has none either."""
    book = Book()
    for peer in ("b", "c"):
        book.report(peer, config_hash="h2")
    book.must("a", c.Gone(epoch=1, peer="c", peer_session=1))
    assert "Activate" not in kinds(book)
    book.join("c")
    assert "Activate" not in kinds(book)


# ---- departures


def test_the_ledger_determines_the_members() -> None:
    """A peer that is only in the file counts for no majority; one that is only in the ledger is missed."""
    book = Book()
    more = settings(service("web"), *peer_services(), peers=("a", "b", "c", "d", "e"), config_hash="h2")
    for peer in ("a", "b"):
        book.report(peer, config_hash="h2")
    assert kinds(book, more) == ["Activate"]
    fewer = settings(service("web"), peers=("a", "b"))
    gone = only(Book(), fewer, peer_view=view(boot=BOOT, reporting=("a", "b")))
    assert gone == c.Gone(epoch=1, peer="c", peer_session=1)


def test_a_silent_peer_is_declared_gone() -> None:
    """A peer that has not reported for more than 15 s loses its session, once."""
    book = Book()
    peer_view = replace(view(boot=BOOT), reported_boot={"a": BOOT, "b": BOOT - 15.1, "c": BOOT - 15.0})
    gone = [x for x in book.decided(CONFIG, BOOT, peer_view)[0] if isinstance(x, c.Gone)]
    assert [(x.peer, x.peer_session) for x in gone] == [("b", 1)]
    book.must("a", gone[0])
    assert "Gone" not in kinds(book, peer_view=peer_view)


def test_a_process_that_has_just_started_declares_nobody_gone() -> None:
    """Silence is counted from when this process began to listen, and never one's own."""
    fresh = View(me="a", started_boot=BOOT - 15.0)
    assert "Gone" not in kinds(Book(), peer_view=fresh)
    deaf = View(me="a", started_boot=BOOT - 16.0)
    assert kinds(Book(), peer_view=deaf).count("Gone") == 2


# ---- transitions


@pytest.mark.parametrize(("stood_s", "expected"), [(0.25, []), (0.49, []), (0.5, ["Open"])])
def test_an_incident_opens_only_on_a_stable_status(stood_s: float, expected: list[str]) -> None:
    """A status that is not half a second old may be a report that its peer has already taken back."""
    book = Book()
    _, before = book.decided(CONFIG, BOOT)
    book.fails()
    _, first = book.decided(CONFIG, BOOT, before)
    assert kinds(book, boot=BOOT + stood_s, peer_view=first) == expected


def test_the_contents_of_an_open_command() -> None:
    """The command has the status, reason, beginning, evidence, and one draft for each channel."""
    config = settings(
        service("web", alert=("mail", "chat")), *peer_services(), channels={"chat": "", "mail": ""}
    )
    book = Book()
    book.fails(since_wall=WALL + 40)
    command = only(book, config)
    assert (command.service, command.level, command.since_wall) == ("web", Level.DOWN, WALL + 40)
    assert command.reason == "2 of 3 peers see it down"
    assert [(e.peer, e.opinion) for e in command.evidence] == [
        ("a", Opinion.DOWN), ("b", Opinion.DOWN), ("c", Opinion.UP),
    ]  # fmt: skip
    drafts = [(d.channel, d.kind, d.sender, d.notice.level) for d in command.drafts]
    assert drafts == [(name, NoticeKind.FIRING, "a", Level.DOWN) for name in ("mail", "chat")]
    assert len({draft.id for draft in command.drafts}) == 2
    book.must("a", command)
    assert kinds(book, config) == []


def test_two_services_open_in_one_pass() -> None:
    book = Book()
    for name in ("web", "api"):
        book.fails(name)
    do_all(book)
    assert [incident.service for incident in book.state.incidents.values()] == ["web", "api"]
    assert len(book.state.notifications) == 2


def test_a_worsening_is_notified() -> None:
    book = Book()
    for peer in ("a", "b"):
        book.report(peer, {"web": Vote(opinion=Opinion.DEGRADED, since_wall=WALL)})
    do_all(book)
    book.fails()
    command = only(book)
    assert (command.level, [d.kind for d in command.drafts]) == (Level.DOWN, [NoticeKind.WORSENED])


def test_up_closes() -> None:
    """A stable up status closes the incident; no status, or unknown, leaves it open."""
    book = Book()
    book.fails()
    do_all(book)
    for peer in ("a", "b"):
        book.report(peer, {"web": Vote(opinion=Opinion.UNKNOWN)})
    assert kinds(book) == []
    book.recovers()
    command = only(book)
    assert (type(command), command.reason, command.notice.level) == (
        c.Close, "3 of 3 peers see it up", Level.UP,
    )  # fmt: skip
    book.must("a", command)
    assert only(book).draft.kind is NoticeKind.MISSED, "its alert had not left"


def test_resolved_false_sends_no_recovery() -> None:
    """With `alerting: {resolved: false}` the close carries no notice."""
    config = settings(service("web"), *peer_services(), alerting=Alerting(resolved=False))
    book = Book()
    book.fails()
    do_all(book, config)
    book.recovers()
    assert only(book, config).notice is None


def test_unknown_opens_nothing() -> None:
    book = Book()
    for peer in ("a", "b", "c"):
        book.report(peer, {"web": Vote(opinion=Opinion.UNKNOWN)})
    assert kinds(book, boot=BOOT) == []


def test_a_held_status_opens_nothing() -> None:
    """A status that is only remembered, without a rule that holds now, moves no incident."""
    book = Book()
    book.report("a", {"web": down(WALL + BOOT)})
    book.report("b", {"web": down(WALL + BOOT)})
    _, peer_view = book.decided(CONFIG, BOOT, view(boot=BOOT))
    book.report("b", {"web": Vote(opinion=Opinion.UNKNOWN)})
    assert kinds(book, boot=BOOT + 5, peer_view=peer_view) == []


@pytest.mark.parametrize(("stood_s", "expected"), [(4.75, []), (5.0, ["Open"])])
def test_a_degraded_peer_opens_an_incident_only_after_a_delay(stood_s: float, expected: list[str]) -> None:
    """Peers are often unhealthy for a moment: a degraded peer becomes an incident after five seconds."""
    book = Book()
    _, before = book.decided(CONFIG, BOOT)
    book.report("b", unhealthy_reason="no reference answers")
    _, first = book.decided(CONFIG, BOOT, before)
    assert kinds(book, boot=BOOT + stood_s, peer_view=first) == expected


def test_a_peer_that_dies_is_an_incident() -> None:
    """First its session is ended; the incident follows from the votes that are left."""
    book = Book()
    peer_view = replace(view(boot=BOOT), reported_boot={"a": BOOT, "b": BOOT, "c": BOOT - 20})
    commands, peer_view = book.decided(CONFIG, BOOT, peer_view)
    assert [type(x) for x in commands] == [c.Gone]
    book.must("a", commands[0])
    command = only(book, boot=BOOT + 0.5, peer_view=peer_view)
    assert (command.service, command.level) == ("peer/c", Level.DOWN)


# ---- orphans and forgetting


def test_a_service_that_left_the_config_ends() -> None:
    """An open incident of a service that is no longer configured is closed, then its rows are forgotten."""
    book = Book()
    for name in ("old", "web"):
        book.fails(name)
        book.must("a", book.opening(name, channels=("chat",) * (name == "web")))
    book.must("a", c.Ping(service="older", at_wall=WALL))
    do_all(book)
    assert book.state.incidents[1].timeline[-1].reason == "no longer configured"
    assert only(book).services == ("old",)
    do_all(book)
    assert set(book.state.services) == {"web"}
    assert (book.state.heartbeats, kinds(book)) == ({}, [])


def test_one_forget_fits_into_an_entry() -> None:
    """However many services left, with the longest names, one command fits; the rest follows."""
    book = Book()
    for number in range(decide_module.FORGOTTEN_MAX + 1):
        book.must("a", c.Ping(service=f"{number:063}", at_wall=WALL))
    command = only(book)
    assert len(command.services) == decide_module.FORGOTTEN_MAX
    c.encode(book.entry("a", command))
    book.must("a", command)
    assert len(only(book).services) == 1


# ---- limits


def test_one_pass_has_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """A storm is decided in passes of bounded size; what is left over comes next."""
    monkeypatch.setattr(decide_module, "COMMANDS_MAX", 3)
    names = [f"s{number}" for number in range(5)]
    config = settings(*(service(name) for name in names), *peer_services())
    book = Book()
    for peer in ("a", "b"):
        book.report(peer, {name: down() for name in names})
    assert len(book.decided(config, BOOT)[0]) == 3
    do_all(book, config)
    assert kinds(book, config) == ["Open", "Open"]


def test_a_pass_changes_nothing_by_itself() -> None:
    """Deciding twice on the same facts gives the same commands."""
    book = Book()
    book.fails()
    peer_view = view(
        boot=BOOT, held_verdicts=evaluate.observe(book.state, CONFIG, view(boot=90.0), instant(90.0))
    )
    twice = [decide(book.state, CONFIG, peer_view, instant(BOOT)) for _ in range(2)]
    assert twice[0] == twice[1] != ()


def test_a_missing_vote_eases_nothing() -> None:
    """While a missing voter could still make it as bad, an incident does not ease: its return would page."""
    book = Book()
    book.fails(since_wall=WALL - 300)
    do_all(book)
    book.report("b", {"web": Vote(opinion=Opinion.UNKNOWN)})
    _, peer_view = book.decided(CONFIG, BOOT)
    assert peer_view.held_verdicts["web"].level is Level.PARTIAL
    assert kinds(book) == []
    book.report("b", {"web": Vote(opinion=Opinion.DEGRADED)})
    command = only(book)
    assert (type(command), command.level) == (c.Shift, Level.DEGRADED)


def test_the_cluster_eases_without_votes() -> None:
    """The cluster has no voters: fewer unhealthy peers ease its incident without further delay."""
    book = Book()
    book.must("a", book.opening("cluster"))
    for peer in ("a", "b"):
        book.report(peer, {"web": Vote(opinion=Opinion.UNKNOWN)})
    peer_view = view(boot=500.0, held_verdicts=evaluate.observe(book.state, CONFIG, view(), instant(100.0)))
    _, peer_view = book.decided(CONFIG, 500.0, peer_view)
    assert peer_view.held_verdicts["cluster"].level is Level.DEGRADED
    assert kinds(
        book, boot=506.0, peer_view=replace(peer_view, reported_boot=view(boot=506.0).reported_boot)
    ) == ["Shift"]


# ---- what fits into one entry


def test_many_channels_and_long_evidence_fit_into_one_entry() -> None:
    """This holds for five peers with the longest evidence and twenty channels."""
    peers = ("a", "b", "c", "d", "e")
    channels = tuple(f"channel-{number:02}" for number in range(20))
    config = settings(
        service("web", voters=peers, alert=channels),
        *peer_services(peers),
        peers=peers,
        channels=dict.fromkeys(channels, ""),
    )
    book = Book(peers=peers)
    text = "停" * EVIDENCE_TEXT_MAX
    for peer in peers:
        book.report(peer, {"web": down(text=text)})
    early = evaluate.observe(book.state, config, view(boot=BOOT - 10, reporting=peers), instant(BOOT - 10))
    opening = only(book, config, peer_view=view(reporting=peers, held_verdicts=early))
    entry = c.decode(c.encode(book.entry("a", opening)))
    assert isinstance(entry.command, c.Open)
    book.must("a", entry.command)
    items = book.items(1)
    assert len(items) == 20
    assert all(len(item.notice.evidence) == 5 for item in items)
    assert all(seen.text == text for item in items for seen in item.notice.evidence)


def test_a_service_of_another_kind_begins_again() -> None:
    """An incident from when it was another kind of probe is closed when the file changes."""
    book = Book()
    book.fails("web")
    book.must("a", book.opening("web"))
    state = replace(book.state, config=replace(book.state.config, at_wall=WALL + 60))
    for before, reason in (("http", "no longer configured as http, now tcp"), ("tcp", "")):
        scene = Context(state, settings(service("web")), view(kinds_before={"web": before}), instant(100.0))
        scene.view.held_verdicts["web"] = HeldVerdict(
            verdict=Verdict(level=Level.DOWN, reason=""), level=Level.DOWN, since_boot=0.0, held_boot=0.0
        )
        assert [one.reason for one in orphans(scene)] == ([reason] if reason else [])


def test_a_first_run_that_takes_too_long_is_one_incident() -> None:
    """No run has ended yet, so the status depends on that run alone."""
    book = Book()
    target = HeartbeatTarget(period_s=3600, grace_s=60)
    book.state = replace(book.state, heartbeats={"job/x": Heartbeat(started_wall=WALL - 600)})
    for boot in (100.0, 101.0, 102.0, 103.0, 104.0):
        commands, _ = book.decided(settings(service("job", target)), boot)
        for command in commands:
            book.do("a", command)
    assert [one.is_open for one in book.state.incidents.values()] == [True]
