"""The note of what a channel missed: complete, once, and only where the channel was dead."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, instant, service, settings, view

from watchtower.core.alerting.context import Context
from watchtower.core.alerting.missed import MISSED_MAX, NOTED_SINCE, missed_summaries
from watchtower.core.model import NoticeKind, Notification, Outcome, Stage

SETTINGS = settings(service("web"))


def noted(book: Book, number: int = 0) -> list[Notification]:
    """The notes that stand after decide has had its say, in the minute after outage `number`."""
    now = replace(instant(100.0), wall=WALL + 60.0 * number + 61.0)
    for command in missed_summaries(Context(book.state, SETTINGS, view(), now)):
        book.must("a", command)
    return [
        item
        for item in book.state.notifications.values()
        if item.kind is NoticeKind.MISSED and item.stage is Stage.PENDING
    ]


def outage(book: Book, outcome: Outcome | None, number: int = 0) -> None:
    """A one-minute outage whose first delivery attempt ends with `outcome`; None: no attempt."""
    book.fails()
    began_wall = WALL + 60.0 * number
    book.must("a", book.opening(at_wall=began_wall))
    (item,) = book.items(book.state.last_incident)
    if outcome is not None:
        book.claim(item)
        book.settle(item, outcome, at_wall=began_wall + 1)
    book.recovers()
    book.must("a", book.closing(at_wall=began_wall + 59))


def test_hundreds_of_outages_of_a_dead_channel_are_one_note() -> None:
    """More than the ledger keeps of what is finished: the oldest are counted, and nothing fails."""
    book = Book()
    book.state = replace(book.state, gate=NOTED_SINCE)
    for number in range(350):
        outage(book, Outcome.NOT_SENT, number)
        (note,) = noted(book, number)
    assert note.notice.step == 350
    assert len(note.members) <= MISSED_MAX
    assert noted(book, 350) == [note], "nothing more to do"


def test_a_channel_that_works_has_missed_nothing() -> None:
    """It was slowed down, and the outage had ended before its turn came."""
    book = Book()
    book.state = replace(book.state, gate=NOTED_SINCE)
    outage(book, None)
    assert noted(book) == []


def test_an_older_release_would_not_know_what_a_note_is() -> None:
    """So there is none before every peer runs a release that does."""
    book = Book()
    outage(book, Outcome.NOT_SENT)
    assert noted(book) == []


@pytest.mark.parametrize(("minutes", "notes_"), [(0, 1), (2, 0)], ids=["a moment later", "long ago"])
def test_an_attempt_that_fails_after_the_outage_counts_as_missed(minutes: int, notes_: int) -> None:
    """The next message may have arrived before there is a note: the channel missed this all the same."""
    book = Book()
    book.state = replace(book.state, gate=NOTED_SINCE)
    book.fails()
    book.must("a", book.opening())
    (missed,) = book.items(1)
    book.claim(missed)
    book.recovers()
    book.must("a", book.closing(at_wall=WALL + 58))
    book.settle(missed, Outcome.NOT_SENT, at_wall=WALL + 59)
    book.fails()
    book.must("a", book.opening(at_wall=WALL + 59))
    (heard,) = book.items(2)
    book.claim(heard)
    book.settle(heard, Outcome.ACCEPTED, at_wall=WALL + 60)
    assert [note.members for note in noted(book, minutes)] == [(missed.id,)] * notes_
