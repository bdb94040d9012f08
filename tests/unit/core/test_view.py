"""What one peer knows of the others: reports, new sessions, clocks; a removed peer is forgotten."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import Book, instant

from watchtower.core import commands as c
from watchtower.core.view import View, clock_error_s, is_clock_off, listen


def heard(book: Book, peer_view: View, peer: str, fast_s: float, boot: float) -> View:
    """The view after a report of `peer`, whose clock is ahead by the given time."""
    book.report(peer, at_wall=instant(boot).wall + fast_s, members_gen=book.state.members_gen)
    return listen(peer_view, book.state, instant(boot))


def test_a_report_counts_from_when_it_is_applied_here() -> None:
    """The time is this machine's; reports from before the first pass do not count."""
    book = Book()
    peer_view = listen(View(me="a", started_boot=1.0), book.state, instant(1.0))
    assert peer_view.reported_boot == {}
    peer_view = heard(book, peer_view, "b", 0.0, 7.0)
    assert peer_view.reported_boot == {"b": 7.0}


def test_an_old_report_that_is_applied_after_a_stop_or_a_loss_does_not_count() -> None:
    """It was in the log when all stopped. Once this peer has reported, it is a clock that is behind."""
    book = Book()
    peer_view = heard(book, listen(View(me="a", started_boot=1.0), book.state, instant(1.0)), "b", -90.0, 7.0)
    assert peer_view.reported_boot == {}
    peer_view = heard(book, heard(book, peer_view, "a", 0.0, 8.0), "b", -90.0, 9.0)
    assert peer_view.reported_boot == {"a": 8.0, "b": 9.0}
    assert heard(book, peer_view, "a", -90.0, 100.0).reported_boot == peer_view.reported_boot


def clocks_off(batches: dict[float, dict[str, float]]) -> dict[float, str]:
    """Whose clocks a, started at 100, takes for wrong after each batch of reports with the given ages."""
    peers = sorted({"a", "b", "c"}.union(*batches.values()))
    book = Book(peers=tuple(peers))
    peer_view, found = listen(View(me="a", started_boot=100.0), book.state, instant(100.0)), {}
    for boot, ages in batches.items():
        for peer, age_s in ages.items():
            book.report(peer, at_wall=instant(boot).wall - age_s)
        peer_view = listen(peer_view, book.state, instant(boot))
        found[boot] = "".join(peer for peer in peers if is_clock_off(peer, peer_view))
    return found


RUNNING = {boot: {"a": 0, "b": 0, "c": 0} for boot in (101, 106, 111)}
DELAYS = {
    "all restart": {101: {"a": 6, "b": 6, "c": 6}},
    "one report from before the restart": {101: {"b": 7, "c": 0}},
    "own report from before the restart": {101: {"a": 7.9}, 101.1: {"b": 8.5, "c": 8.5}},
    "stall after the start": {101: {"a": 0}, 102: {"c": 0}, 108: {"b": 6}},
    "replay of a wiped peer": {101: {"b": 60, "c": 60}, 101.2: {"b": 7, "c": 7}, 101.4: {"b": 6, "c": 6}},
    "backlog after a pause": {**RUNNING, 166: {"b": 7.5}, 166.1: {"b": 6.5}, 166.2: {"b": 5.5}},
    "two stalls": {101: {"b": 6, "c": 0}, 102: {"b": 0}, 110: {"b": 7}, 110.1: {"b": 6}, 110.2: {"b": 6}},
    "delay and a small offset add up": {101: {"b": 4.8, "c": 4.8, "d": 4.8}, 101.5: {"e": -0.5}},
}


@pytest.mark.parametrize("case", DELAYS)
def test_delayed_reports_show_no_clock_as_wrong(case: str) -> None:
    """The peer would be degraded, lose its vote, and refuse changes."""
    assert set(clocks_off(DELAYS[case]).values()) == {""}


@pytest.mark.parametrize(("behind_s", "noticed_boot"), [(-6, 102), (6, 107), (15, 107), (16, 102)])
def test_a_wrong_clock_is_noticed_after_a_start(behind_s: float, noticed_boot: float) -> None:
    """It takes a second report only if a delay could explain the first."""
    reports = {"a": 0, "b": 0, "c": behind_s}
    found = clocks_off({101: {"a": 0}, 102: reports, 107: reports})
    assert found == {boot: "c" if boot >= noticed_boot else "" for boot in found}


def test_a_clock_that_is_set_back_is_noticed_at_its_third_report() -> None:
    """Until then an earlier sample is the best."""
    found = clocks_off({**RUNNING, **{boot: {"a": 0, "b": 0, "c": 6} for boot in (116, 121, 126)}})
    assert (found[121], found[126]) == ("", "c")


def test_a_brief_return_does_not_end_a_time_without_reports() -> None:
    """A return of half a minute does."""
    book = Book()
    peer_view, losses = listen(View(me="a", started_boot=1.0), book.state, instant(1.0)), {}
    for boot in (*range(5, 45, 5), 100, 105, *range(120, 155, 5), 200):
        peer_view = heard(book, peer_view, "a", 0.0, boot)
        losses[boot] = peer_view.unsteady_boot, peer_view.regained_boot
    assert [losses[boot] for boot in (100, 120, 200)] == [(40, 100), (40, 120), (150, 200)]


def test_a_short_loss_soon_after_a_restart_does_not_include_the_restart() -> None:
    """Otherwise it would excuse a missing ping, although no peer has forgotten one."""
    book = Book()
    book.report("a")
    peer_view = listen(View(me="a", started_boot=1.0), book.state, instant(1.0))
    for boot in (5, 10, 15, 30):
        peer_view = heard(book, peer_view, "a", 0.0, boot)
    assert (peer_view.lost_boot, peer_view.regained_boot) == (15, 30)


def test_reports_that_begin_again_are_noticed() -> None:
    """They resume after a start, or after a time when no peer could report.

    One silent peer does not count.
    """
    book = Book()
    peer_view = listen(View(me="a", started_boot=1.0), book.state, instant(1.0))
    for peer, boot, resumed_boot in (
        ("a", 2.0, 2.0),
        ("b", 7.0, 2.0),
        ("a", 14.0, 2.0),
        ("b", 22.5, 22.5),
        ("a", 23.0, 22.5),
    ):
        peer_view = heard(book, peer_view, peer, 0.0, boot)
        assert peer_view.resumed_boot == resumed_boot


def test_reports_begin_again_also_if_all_have_joined_before_the_first() -> None:
    """It is not a new cluster: the votes in them may date from the time without a majority."""
    book = Book()
    book.state = replace(book.state, session_base=5)
    peer_view = listen(View(me="a", started_boot=1.0), book.state, instant(1.0))
    for peer in "abc":
        book.join(peer)
    peer_view = listen(peer_view, book.state, instant(60.0))
    assert heard(book, peer_view, "a", 0.0, 61.0).resumed_boot == 61.0


def test_the_clock_of_a_removed_peer_no_longer_counts() -> None:
    """The median is that of the members: a peer that left does not keep another one's clock off."""
    book = Book(peers=("a", "b", "c", "d"))
    peer_view = listen(View(me="a", started_boot=0.0), book.state, instant(0.0))
    for peer, fast_s in (("a", 0.0), ("b", 0.0), ("c", 60.0), ("d", 60.0)):
        peer_view = heard(book, peer_view, peer, fast_s, 5.0)
    assert clock_error_s("c", peer_view) == 30.0
    book.must("a", c.Resize(members=("a", "b", "c"), members_gen=1))
    peer_view = listen(peer_view, book.state, instant(6.0))
    assert clock_error_s("c", peer_view) == 60.0
    assert clock_error_s("b", peer_view) == 0.0
