"""A pass is skipped only when idle, and only while nothing that it reads has changed."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import Book, down, instant, settings, view

from watchtower.core import decide
from watchtower.core.commands import Renew
from watchtower.core.model import Level, Outcome, State, Verdict
from watchtower.core.verdicts import evaluate
from watchtower.core.view import HeldVerdict

NOW = instant(100.0)


def held_verdict(level: Level, verdict: Level | None) -> HeldVerdict:
    """A subject at `level`, where the rules say `verdict` now."""
    return HeldVerdict(verdict=Verdict(level=verdict, reason=""), level=level, since_boot=1.0, held_boot=1.0)


@pytest.mark.parametrize(
    ("level", "verdict", "is_idle"),
    [
        (Level.UP, Level.UP, True),
        (Level.UP, None, True),
        (Level.UNKNOWN, None, True),
        (Level.DOWN, Level.DOWN, False),
        (Level.PARTIAL, None, False),
        (Level.UNKNOWN, Level.UNKNOWN, False),
    ],
)
def test_not_idle_with_a_subject_that_is_neither_up_nor_unknown(
    level: Level, verdict: Level | None, is_idle: bool
) -> None:
    """Its status must last for a while, so the passing of time alone can change the result."""
    calm_one = held_verdict(Level.UP, Level.UP)
    assert (
        decide.is_idle(State(), {"a": calm_one, "b": held_verdict(level, verdict), "c": calm_one}) is is_idle
    )


def test_not_idle_until_an_incident_is_closed_and_notified() -> None:
    """The incident is open, then closed with a queued recovery, then delivered."""
    book = Book()
    book.lease("a")
    up = {"web": held_verdict(Level.UP, Level.UP)}
    assert decide.is_idle(book.state, up)
    book.fails()
    (item,) = book.opened()
    assert not decide.is_idle(book.state, up)
    book.claim(item)
    book.settle(item, Outcome.ACCEPTED)
    book.recovers()
    *_, item = book.closed()
    assert not decide.is_idle(book.state, up)
    book.claim(item)
    book.settle(item, Outcome.ACCEPTED)
    assert decide.is_idle(book.state, up)


def test_every_change_but_a_lease_renewal_needs_a_pass() -> None:
    """The alerter renews its lease more than once a second."""
    book = Book()
    book.lease("a")
    before = book.state
    lease = before.lease
    book.must("a", Renew(epoch=lease.epoch, id="again", length_ms=lease.length_ms))
    assert book.state.lease.renewals == lease.renewals + 1
    assert decide.is_as_before(before, book.state)
    for changed in (
        replace(before, lease=replace(lease, holder="b")),
        replace(before, lease=replace(lease, released=True)),
        replace(before, gate=before.gate + 1),
    ):
        assert not decide.is_as_before(before, changed)
    book.report("b", {"web": down()})
    assert not decide.is_as_before(before, book.state)


def test_an_idle_pass_repeats_the_last_one() -> None:
    """Statuses do not change between two idle passes, whoever renews the lease meanwhile."""
    book = Book()
    book.lease("a")
    first = evaluate.observe(book.state, settings(), view(), NOW)
    later = evaluate.observe(book.state, settings(), view(held_verdicts=first), instant(100.9))
    assert {name: one.level for name, one in first.items()} == {
        name: one.level for name, one in later.items()
    }
