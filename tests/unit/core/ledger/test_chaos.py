"""Runs of experiments in the ledger."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace
from support.core.builders import WALL, Book
from support.core.runs import RunBook, starting

from watchtower.core import commands as c
from watchtower.core.ledger.chaos import ITEMS_MAX, RECENT_KEPT, RUNS_MAX, TEXT_MAX, cleaned
from watchtower.core.records.chaos import (
    Restored,
    RunEvent,
    RunOutcome,
    RunUpdate,
    conclusive_runs,
)
from watchtower.core.versions import CHAOS_HASHES_SINCE


def _interrupt(book: Book, rev: int) -> c.InterruptRun:
    return c.InterruptRun(epoch=book.state.lease.epoch, id="1", rev=rev, at_wall=WALL)


def test_the_state_keeps_its_bytes_before_the_gate() -> None:
    """Older peers compare its hash."""
    book = Book(gate=1)
    assert "upgrade" in book.do("b", starting("1")).reason
    assert b'"runs"' not in msgspec.json.encode(book.state)


def test_the_next_run_waits_until_the_fault_is_gone() -> None:
    book = RunBook()
    for command in (
        starting("1"),
        c.UpdateRun(id="1", update=RunUpdate(rev=1), at_wall=WALL),
        c.AbortRun(id="1", by="joe"),
        _interrupt(book, 1),
        c.SetRestored(id="1", is_restored=False, detail=""),
    ):
        book.must("a", command)
        assert not book.do("a", command).ok
        assert "one experiment at a time" in book.do("c", starting("2")).reason
    book.must("c", c.SetRestored(id="1", is_restored=True, detail=""))
    assert not book.update(restored=Restored.FAILED).ok
    assert not book.do("a", c.SetRestored(id="1", is_restored=False, detail="")).ok
    book.must("c", starting("2"))


def test_only_the_alerter_interrupts_and_only_a_silent_runner() -> None:
    """A runner that wakes up afterwards reports its restore, but no result of what it did not watch."""
    book = RunBook()
    book.must("b", starting("1"))
    book.update()
    assert not book.do("a", _interrupt(book, 0)).ok
    assert not book.do("b", _interrupt(book, 1)).ok
    assert not book.do("b", c.SetRestored(id="1", is_restored=True, detail="")).ok
    book.must("a", _interrupt(book, 1))
    book.update(outcome=RunOutcome.HELD, restored=Restored.YES)
    assert (book.last.outcome, book.last.restored) == (RunOutcome.INTERRUPTED, Restored.YES)


def test_runs_are_bounded_and_the_latest_result_stays() -> None:
    """A frequent experiment does not displace the result of a rare one."""
    book = RunBook()
    book.ran(RunOutcome.FAILED, "rare")
    book.ran(RunOutcome.ABORTED, "rare")
    for _ in range(2 * RECENT_KEPT):
        book.ran(RunOutcome.HELD)
    assert len(book.state.runs or ()) == RECENT_KEPT + 2
    assert conclusive_runs(book.state.runs or ())["rare"].outcome is RunOutcome.FAILED
    for number in range(RUNS_MAX):
        book.ran(RunOutcome.HELD, f"other-{number}")
    assert len(book.state.runs or ()) == RUNS_MAX


def test_texts_are_cleaned_and_a_long_timeline_keeps_both_ends() -> None:
    """They are printed on other people's terminals."""
    events = tuple(RunEvent(at_s=at, kind="fault", text="\x1bhttp://u:secret@db") for at in range(300))
    update = cleaned(RunUpdate(rev=1, summary="x" * 999, events=events))
    assert update.events
    assert (len(update.events), update.events[0].at_s, update.events[-1].at_s) == (ITEMS_MAX, 0, 299)
    assert (update.events[0].text, len(update.summary or "")) == ("http://***@db", TEXT_MAX)


def test_no_run_starts_while_a_revision_is_being_applied() -> None:
    """The peers have checked the revision without this run."""
    book = RunBook()
    book.state = replace(book.state, gate=CHAOS_HASHES_SINCE)
    book.must("a", c.ProposeRevision(id="r", base=0, text_hash="h", by="jane", summary="", at_wall=0.0))
    assert "revision 1 by jane is being applied" in book.do("b", starting("1")).reason


def test_a_run_that_nothing_saw_clears_no_failure_and_blocks_no_run() -> None:
    book = RunBook()
    book.ran(RunOutcome.FAILED)
    for _ in range(20):
        book.ran(RunOutcome.INCONCLUSIVE)
        book.ran(RunOutcome.HELD, restored=Restored.UNCHECKED)
    assert conclusive_runs(book.state.runs or ())["redis-down"].outcome is RunOutcome.FAILED
    book.ran(RunOutcome.HELD)
    assert conclusive_runs(book.state.runs or ())["redis-down"] == book.last


def test_a_discovery_stays_until_its_experiment_passes() -> None:
    book = RunBook()
    book.ran(RunOutcome.ABORTED, followed=("login",))
    for outcome, expected in ((RunOutcome.ABORTED, [("login",)]), (RunOutcome.HELD, [])):
        for _ in range(RECENT_KEPT + 1):
            book.ran(outcome)
        assert [run.followed for run in book.state.runs or () if run.followed] == expected
