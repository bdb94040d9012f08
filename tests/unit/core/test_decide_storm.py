"""Hundreds of services behind one failed dependency: what a pass proposes first, and what it costs."""

from __future__ import annotations

import cProfile
import time
import timeit
from functools import partial

import pytest
from msgspec.structs import replace
from support.core.builders import PEERS, Book, down, instant, peer_services, service, settings, view

from watchtower.core.commands import Command, Enqueue, Open
from watchtower.core.decide import COMMANDS_MAX, decide
from watchtower.core.model import MuteReason
from watchtower.core.schema.parts import Need
from watchtower.core.settings import Settings
from watchtower.core.verdicts import evaluate
from watchtower.core.view import View

MANY = 500


class Storm:
    """A gateway and all services behind it have just failed. The gateway is last in the file."""

    def __init__(self, many: int, *, gateway_needs: tuple[Need, ...] = ()) -> None:
        need = (Need(names=("gateway",)),)
        sites = [service(f"site-{number:05}", needs=need) for number in range(many)]
        gateway = service("gateway", needs=gateway_needs)
        self.config: Settings = settings(*sites, gateway, service("line"), *peer_services())
        self.book = Book()
        names = [one.name for one in (*sites, gateway)]
        for peer in PEERS:
            for begin in range(0, len(names), 200):
                self.book.report(peer, {name: down() for name in names[begin : begin + 200]}, full=False)
        self.boot = 100.0
        self.view: View = self.seen(view("a", 90.0), 90.0)

    def seen(self, before: View, boot: float) -> View:
        """The statuses of a pass."""
        heard = replace(before, reported_boot=dict.fromkeys(PEERS, boot))
        held_verdicts = evaluate.observe(self.book.state, self.config, heard, instant(boot))
        return replace(heard, held_verdicts=held_verdicts)

    def decided(self) -> tuple[Command, ...]:
        """What one pass proposes; a quarter of a second goes by, and all of it is applied."""
        self.view = self.seen(self.view, self.boot)
        commands = decide(self.book.state, self.config, self.view, instant(self.boot))
        for command in commands:
            self.book.must("a", command)
        self.boot += 0.25
        return commands


def test_the_cause_comes_first_and_alone() -> None:
    """The very first command opens the gateway's incident with its alert; nothing else is ever sent."""
    storm = Storm(MANY)
    first = storm.decided()
    assert len(first) <= COMMANDS_MAX
    assert isinstance(first[0], Open)
    assert (first[0].service, len(first[0].drafts)) == ("gateway", 1)
    while storm.decided():
        pass
    assert [item.service for item in storm.book.state.notifications.values()] == ["gateway"]
    rows = storm.book.state.incidents.values()
    assert sum(one.muted is not None and one.muted.root == 1 for one in rows) == MANY


def test_a_cause_that_was_held_does_not_wait_for_the_records_of_what_it_hides(monkeypatch) -> None:
    """It has a healthy dependency of its own, so it is notified after a second, during the storm."""
    monkeypatch.setattr("watchtower.core.decide.COMMANDS_MAX", 75)
    storm = Storm(MANY, gateway_needs=(Need(names=("line",)),))
    notified: list[Command] = []
    while not notified:
        notified = [command for command in storm.decided() if isinstance(command, Enqueue)]
    rows = storm.book.state.incidents
    assert len(rows) < MANY, "not all are open yet"
    assert storm.boot - 100.0 <= 2.0
    assert rows[1].service == "gateway"
    assert all(one.muted for one in rows.values() if one.number > 1)


def cost_per_incident(many: int) -> tuple[float, float]:
    """The function calls and the least CPU time of a pass over that many grouped incidents."""
    storm = Storm(many)
    while storm.decided():
        pass
    idle = partial(decide, storm.book.state, storm.config, storm.view, instant(storm.boot))
    profile = cProfile.Profile()
    assert profile.runcall(idle) == ()
    cpu_s = min(timeit.repeat(idle, timer=time.thread_time, number=1, repeat=20))
    return sum(entry.callcount for entry in profile.getstats()) / many, cpu_s / many


@pytest.mark.slow
def test_a_pass_in_which_nothing_changes_is_cheap() -> None:
    """It runs four times a second. Calls are the same on every machine; the ratio sees work within a call."""
    _, few_s = cost_per_incident(100)
    calls, many_s = cost_per_incident(2_000)
    assert calls < 130
    assert many_s < 3 * few_s


def test_when_the_cause_is_resolved_all_are_held_and_those_that_stay_are_notified() -> None:
    """Nobody is notified while they have time to follow; then only what is still down."""
    storm = Storm(3)
    while storm.decided():
        pass
    for peer in PEERS:
        storm.book.report(peer, {"gateway": None}, full=False)
    until = storm.boot + 4.0
    while storm.boot < until:
        storm.decided()
    held = [one.muted for one in storm.book.state.incidents.values() if one.is_open]
    assert [why and why.why for why in held] == [MuteReason.HELD] * 3
    for peer in PEERS:
        storm.book.report(peer, {"site-00001": None}, full=False)
    until = storm.boot + 60.0
    while storm.boot < until:
        storm.decided()
    late = [item for item in storm.book.state.notifications.values() if item.service.startswith("site")]
    assert {item.service for item in late} == {"site-00000", "site-00002"}
    note = "; gateway (#1) is resolved, but this incident is still open"
    assert all(item.notice.reason.endswith(note) for item in late)
