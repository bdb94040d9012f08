"""The limits on the services that one pass evaluates."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import instant, service, settings, view
from support.core.storms import Storm

from watchtower.core.model import Level, Matcher, Severity
from watchtower.core.schema.routes import Inhibition
from watchtower.core.verdicts import observer


def test_known_outages_take_turns_and_a_new_one_does_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(observer, "OUTAGES_MAX", 4)
    known = [f"s{number}" for number in range(10)]
    storm = Storm(settings(*map(service, (*known, "new"))))
    storm.vote(known)
    storm.run(5.0)
    passes, seen, now = observer.Observer(), view(boot=storm.boot), instant(storm.boot)
    held = passes.observe(storm.book.state, storm.settings, seen, now)
    storm.vote(known, is_down=False)
    storm.vote(["new"])
    for left in (6, 2, 0):
        held = passes.observe(storm.book.state, storm.settings, replace(seen, held_verdicts=held), now)
        assert held["new"].level is Level.DOWN
        assert sum(held[name].level is Level.DOWN for name in known) == left


def test_failures_beyond_the_limit_wait_undecided_behind_severe_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    """A status that waits may be outdated, so it must open no incident."""
    monkeypatch.setattr(observer, "CHANGING_MAX", 4)
    many = [service(f"s{number}", severity=Severity.WARNING) for number in range(10)]
    storm = Storm(settings(*many, service("shop"), service("fine")))
    passes, seen, now = observer.Observer(), view(boot=storm.boot), instant(storm.boot)
    storm.vote([*(one.name for one in many), "shop"])
    held = {}
    for decided in (3, 7, 10, 3, 7, 10):
        held = passes.observe(storm.book.state, storm.settings, replace(seen, held_verdicts=held), now)
        assert (held["shop"].verdict.level, held["fine"].verdict.level) == (Level.DOWN, Level.UP)
        assert sum(held[one.name].verdict.level is Level.DOWN for one in many) == decided
        if decided == len(many):
            storm.book.join("c", str(storm.book.state.entries))


def test_the_source_of_an_inhibition_does_not_wait_behind_its_targets(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(observer, "CHANGING_MAX", 3)
    names = [*(f"s{number}" for number in range(24)), "uplink"]
    source, target = ((Matcher(label="service", patterns=(one,)),) for one in ("uplink", "s*"))
    storm = Storm(settings(*map(service, names), inhibitions=(Inhibition(source=source, target=target),)))
    storm.vote(names)
    storm.run(10.0)
    assert list(storm.got("chat")) == ["uplink"]


def test_waiting_services_that_are_healthy_again_delay_no_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(observer, "CHANGING_MAX", 3)
    names = [f"s{number}" for number in range(12)]
    storm = Storm(settings(*map(service, names), service("shop")))
    passes, seen, now = observer.Observer(), view(boot=storm.boot), instant(storm.boot)
    storm.vote(names)
    held = passes.observe(storm.book.state, storm.settings, seen, now)
    storm.vote(names, is_down=False)
    storm.vote(["shop"])
    held = passes.observe(storm.book.state, storm.settings, replace(seen, held_verdicts=held), now)
    assert {held[name].verdict.level for name in names} == {Level.UP}
    assert held["shop"].verdict.level is Level.DOWN
