"""The summary of outages that ended before their alert was sent: complete, once, and never on a pager."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.core.alerter import Alerter
from support.core.builders import WALL, Book, instant, service, settings, view

from watchtower.core.alerting.context import Context
from watchtower.core.alerting.missed import MISSED_MAX, missed_summaries
from watchtower.core.model import NoticeKind, Notification, Outcome, Stage
from watchtower.core.phrases import DID_NOT_WORK, WAS_BUSY
from watchtower.core.settings import Settings

SETTINGS = settings(service("web"))


def noted(book: Book, number: int = 0, config: Settings = SETTINGS) -> list[Notification]:
    """The summaries after `decide` has run, in the minute after outage `number`."""
    now = replace(instant(100.0), wall=WALL + 60.0 * number + 61.0)
    for command in missed_summaries(Context(book.state, config, view(), now)):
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


@pytest.mark.slow
def test_hundreds_of_outages_of_a_dead_channel_are_one_note() -> None:
    """There are more than the ledger keeps, so the oldest are only counted."""
    book = Book()
    for number in range(350):
        outage(book, Outcome.NOT_SENT, number)
        (note,) = noted(book, number)
    assert note.notice.step == 350
    assert len(note.members) <= MISSED_MAX
    assert noted(book, 350) == [note], "nothing more to do"


@pytest.mark.parametrize(("outcome", "reason"), [(None, WAS_BUSY), (Outcome.NOT_SENT, DID_NOT_WORK)])
def test_the_summary_says_why(outcome: Outcome | None, reason: str) -> None:
    """A channel that was only slowed down has worked."""
    book = Book()
    outage(book, outcome)
    assert [note.notice.reason for note in noted(book)] == [reason]


@pytest.mark.slow
def test_a_storm_of_short_outages_is_not_pruned_before_its_summaries() -> None:
    """All end before the alerter's next pass. Each is in one summary, also after those are sent."""
    book = Book()
    for _ in range(MISSED_MAX + 20):
        outage(book, None)
    noted(book)
    notes = noted(book)
    assert (
        len(
            {book.state.notifications[name].incident for one in notes for name in one.members}
            & {*book.state.incidents}
        )
        == MISSED_MAX + 20
    )
    for note in notes:
        book.claim(note)
        book.settle(note, Outcome.ACCEPTED)
    assert noted(book) == []
    assert len(book.state.notifications) < MISSED_MAX


@pytest.mark.parametrize(
    ("schemas", "channels"),
    [
        ({"chat": "goalert", "phone": "twilio", "mail": "mailto"}, ["mail"]),
        ({"chat": "twilio", "mail": "mailto"}, ["mail"]),
        ({"chat": "twilio"}, ["chat"]),
        ({"chat": "goalert"}, []),
    ],
    ids=str,
)
def test_what_a_pager_or_phone_has_missed_goes_where_people_read(
    schemas: dict[str, str], channels: list[str]
) -> None:
    """The outage is routed to the first channel alone."""
    config = settings(service("web"), channels=dict.fromkeys(schemas, ""))
    config = replace(
        config, channels={name: replace(one, schema=schemas[name]) for name, one in config.channels.items()}
    )
    book = Book()
    outage(book, None)
    assert [note.channel for note in noted(book, 0, config)] == channels


@pytest.mark.parametrize(
    ("minutes", "notes_"), [(0, 1), (2, 1), (1_500, 0)], ids=["at once", "later", "next day"]
)
def test_an_attempt_that_fails_after_the_outage_counts_as_missed(minutes: int, notes_: int) -> None:
    """The next message may have arrived before there is a note: the channel missed this all the same."""
    book = Book()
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


@pytest.mark.parametrize(("recovery", "count"), [(Outcome.ACCEPTED, 0), (Outcome.DEAD, 1)])
def test_a_brief_outage_is_summarized_where_the_recovery_before_was_given_up(
    tmp_path: Path, recovery: Outcome, count: int
) -> None:
    """Otherwise the last message on that channel would say that it still fires."""
    it = Alerter(
        tmp_path,
        "notify: {chat: 'json://c.test', hook: 'json://h.test'}\nroutes: [{notify: [chat, hook]}]"
        "\nalerting: {flap: {high: 100%}}",
    )
    it.post("A")
    it.until(10).post("A", lasts_s=0)
    it.broken = {"chat"}
    (end,) = it.until(12).book.state.queued()
    it.book.claim(end, end.sender)
    it.book.settle(end, recovery, end.sender, at_wall=WALL + 12)
    it.post("A")
    it.until(14).post("A", lasts_s=0)
    it.until(16).broken = set()
    assert [one.state for one in it.until(30).messages("chat")] == ["FIRING", *["MISSED"] * count]
