"""The limit on the known outages that one pass evaluates."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import instant, service, settings, view
from support.core.storms import Storm

from watchtower.core.model import Level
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
