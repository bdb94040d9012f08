"""Recoveries that are seen late, and false recoveries."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import (
    HASH,
    PEERS,
    WALL,
    Book,
    down,
    instant,
    peer_services,
    service,
    settings,
    view,
)

from watchtower.core.model import Evidence, Level, Opinion, Vote
from watchtower.core.settings import Confirm
from watchtower.core.verdicts import evaluate
from watchtower.core.view import View

WEB = service("web", interval_s=300.0, timeout_s=9.0)
CONFIG = settings(WEB, *peer_services())
WAITS_S = 120.0 + 300.0 + 9.0 + 1.0
"""`partial_after`, an interval, a timeout and a recheck."""


def level(book: Book, boot: float, peer_view: View | None = None, name: str = "web") -> Level | None:
    """What the rules say at `boot`."""
    return evaluate.observe(book.state, CONFIG, peer_view or view(boot=boot), instant(boot))[
        name
    ].verdict.level


def recovered_but_for_c() -> Book:
    """All saw web down from the beginning, and its incident is open. Now a and b see it up."""
    book = Book()
    book.fails("web", PEERS)
    book.opened()
    book.recovers("web", ("a", "b"))
    return book


@pytest.mark.parametrize("partial_after_s", [0.0, 120.0])
def test_the_majority_recovers_however_old_the_last_vote_is(partial_after_s: float) -> None:
    """It does not pass through partial."""
    config = settings(replace(WEB, confirm=Confirm(partial_after_s=partial_after_s)))
    held = evaluate.observe(recovered_but_for_c().state, config, view(boot=900.0), instant(900.0))
    assert held["web"].level is Level.UP


@pytest.mark.parametrize("is_flapping", [False, True])
def test_a_vote_that_is_left_over_counts_from_the_recovery(*, is_flapping: bool) -> None:
    book = recovered_but_for_c()
    flaps = book.shifting(Level.UP, at_wall=WALL + 900, is_flapping=True)
    book.must("a", flaps if is_flapping else book.closing(at_wall=WALL + 900))
    assert [level(book, 900.0 + s) for s in (1.0, WAITS_S - 1, WAITS_S)] == [
        Level.UP,
        Level.UP,
        Level.PARTIAL,
    ]


def test_a_vote_from_a_time_without_a_majority_counts_when_its_peer_must_have_probed_again() -> None:
    """The service may have come back together with the other peers."""
    book = Book()
    book.fails("web", ("c",))
    boots = (901.0, 900.0 + WAITS_S - 121, 900.0 + WAITS_S - 120)
    levels = [level(book, boot, replace(view(boot=boot), resumed_boot=900.0)) for boot in boots]
    assert levels == [Level.UP, Level.UP, Level.PARTIAL]


@pytest.mark.parametrize(
    ("since_boot", "expected"),
    [(679.0, Level.PARTIAL), (681.0, Level.UP), (899.0, Level.UP), (901.0, Level.PARTIAL)],
    ids=["old before the loss", "old during it", "cast during it", "cast after it"],
)
def test_a_loss_of_the_majority_delays_only_votes_that_it_can_have_outdated(
    since_boot: float, expected: Level
) -> None:
    """It was lost from 800 to 900 s. At 1,030 s every vote is old, and the next probe is not due yet."""
    book = Book()
    book.fails("web", ("c",), since_wall=WALL + since_boot)
    assert (
        level(book, 1030.0, replace(view(boot=1030.0), unsteady_boot=800.0, resumed_boot=900.0)) is expected
    )


def test_a_vote_that_is_left_over_waits_after_a_loss_of_the_majority_too() -> None:
    """It was cast long before the loss, but counts only from the recovery."""
    book = recovered_but_for_c()
    book.must("a", book.closing(at_wall=WALL + 790))
    views = {
        boot: replace(view(boot=boot), unsteady_boot=800.0, resumed_boot=1300.0) for boot in (1301.0, 1610.0)
    }
    assert [level(book, boot, one) for boot, one in views.items()] == [Level.UP, Level.PARTIAL]


def test_a_new_failure_after_the_recovery_waits_no_longer_than_any() -> None:
    """Its vote comes from a probe after the recovery."""
    book = recovered_but_for_c()
    book.must("a", book.closing(at_wall=WALL + 900))
    book.fails("web", ("c",), since_wall=WALL + 910)
    assert [level(book, boot) for boot in (1029.0, 1030.0)] == [Level.UP, Level.PARTIAL]


def test_a_recovery_dated_by_a_clock_far_ahead_hides_nothing() -> None:
    """The count falls back to the vote's own age."""
    book = recovered_but_for_c()
    book.must("a", book.closing(at_wall=WALL + 36_000))
    assert level(book, 900.0) is Level.PARTIAL


def test_without_a_majority_of_up_votes_the_newest_one_starts_the_count() -> None:
    """With b away, a sees the recovery and c does not yet."""
    book = recovered_but_for_c()
    book.report("a", {"web": Vote(opinion=Opinion.UP, since_wall=WALL + 900)})
    boots = (901.0, 900.0 + WAITS_S)
    assert [level(book, at, view(boot=at, reporting=("a", "c"))) for at in boots] == [None, Level.PARTIAL]


@pytest.mark.parametrize("has_restarted", [False, True])
@pytest.mark.parametrize(("reported_boot", "expected"), [(95.0, None), (99.0, Level.UP)])
def test_only_a_later_report_is_the_recovery_of_a_peer(
    reported_boot: float, expected: Level | None, *, has_restarted: bool
) -> None:
    """Both others saw b down at 98 s, and one of the votes is lost. A restart replays the log at 98 s."""
    book = Book()
    for peer in ("a", "c"):
        book.report(peer, {"peer/b": down(WALL + 96)})
    held = evaluate.observe(book.state, CONFIG, view(boot=98.0), instant(98.0))
    book.opened("peer/b")
    book.report("c", {"peer/b": Vote(opinion=Opinion.UNKNOWN)})
    known = view(opened_boot={1: 98.0}) if has_restarted else view(held_verdicts=held)
    seen = replace(known, reported_boot={**known.reported_boot, "b": reported_boot})
    assert level(book, 100.0, seen, "peer/b") is expected


@pytest.mark.parametrize("config_hash", [HASH, "another"])
@pytest.mark.parametrize(("reported_boot", "expected"), [(97.0, None), (99.0, Level.UP)])
def test_only_a_later_vote_ends_what_one_peer_has_opened(
    reported_boot: float, expected: Level | None, config_hash: str
) -> None:
    """The incident opened at 98 s on the vote of b, which no longer knows. Only c votes, for up."""
    book = Book()
    book.must("a", book.opening("web", evidence=(Evidence(peer="b", opinion=Opinion.DOWN),)))
    for peer in ("a", "b"):
        book.report(peer, {"web": Vote(opinion=Opinion.UNKNOWN)})
    book.report("c", {"web": Vote(opinion=Opinion.UP)}, config_hash=config_hash)
    known = view(opened_boot={1: 98.0})
    seen = replace(known, reported_boot={**known.reported_boot, "c": reported_boot})
    assert level(book, 100.0, seen) is expected
