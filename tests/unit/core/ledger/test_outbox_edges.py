"""Edge cases of the outbox: filling up during an incident, texts at their limit, and complete answers.

These cases complement test_outbox.py. Each detects a mutant (see tests/mutation).
"""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, notice

from watchtower.core import commands as c
from watchtower.core.commands import Answer
from watchtower.core.ledger import outbox
from watchtower.core.model import Arrival, Attempt, Level, NoticeKind, Notification, Outcome, Stage


def firing(*channels: str) -> tuple[Book, list[Notification]]:
    """A cluster with an open incident on web and its notifications."""
    book = Book()
    return book, book.opened("web", channels or ("chat",))


def refused(reason: str) -> Answer:
    """The answer to a refused command."""
    return Answer(ok=False, reason=reason)


# ---- answers


def test_a_refusal_is_a_plain_no() -> None:
    book, (item,) = firing()
    assign = c.Assign(epoch=1, id="?", sender="b")
    assert book.do("a", assign) == refused("no such unfinished notification")
    assert book.claim(item, attempt=1) == refused("attempt 1 is not the current 0")
    assert book.settle(item, Outcome.DEAD, attempt=1) == refused("no such attempt")
    assert book.settle(item, Outcome.DEAD, attempt=0) == refused("not from the live claim")
    book.claim(item)
    assert book.settle(item, Outcome.ACCEPTED).ok
    assert book.settle(item, Outcome.ACCEPTED) == refused("nothing changes")


# ---- full


def test_the_room_is_counted_within_one_opening(monkeypatch: pytest.MonkeyPatch) -> None:
    """An incident with more channels than there is room for fills the outbox; every one it sheds counts."""
    monkeypatch.setattr(outbox, "RESERVED", 0)
    monkeypatch.setattr(outbox, "UNFINISHED_MAX", 2)
    book, items = firing("chat", "mail", "sms", "pager")
    assert [item.channel for item in items] == ["chat", "mail"]
    assert book.state.shed == 2


def test_order_numbers_are_consecutive() -> None:
    book, items = firing("chat", "mail")
    items += book.opened("api")
    assert [item.order for item in items] == [1, 2, 3]
    assert book.state.last_order == 3


def test_drafts_after_a_known_or_shed_one_are_still_handled(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every draft is handled: one after a known id, and a recovery after one that is shed."""
    book, _ = firing()
    known = book.draft("chat", "web", "1")
    book.must("a", book.shifting(Level.PARTIAL, drafts=(known, book.draft("mail", "web", "1.1"))))
    assert [x.channel for x in book.items(1)] == ["chat", "mail"]
    monkeypatch.setattr(outbox, "RESERVED", 0)
    monkeypatch.setattr(outbox, "UNFINISHED_MAX", 2)
    more = book.draft("sms", "web", "1.2", NoticeKind.WORSENED)
    end = book.draft("chat", "web", "1", NoticeKind.RESOLVED, notice=notice(Level.UP))
    state = outbox.enqueue(book.state, 1, "web", (more, end), WALL)
    assert set(state.notifications) - set(book.state.notifications) == {end.id}
    assert state.shed == book.state.shed + 1


# ---- recoveries without an alert


def test_a_later_recovery_is_cancelled_where_no_alert_was_sent() -> None:
    """If the alert was cancelled, so is the recovery queued on that channel."""
    book, (notified, _never) = firing("chat", "mail")
    book.claim(notified)
    book.closed()
    end = book.draft("mail", "web", "1", NoticeKind.RESOLVED, notice=notice(Level.UP))
    book.must("a", c.Enqueue(epoch=1, incident=1, draft=end, at_wall=WALL))
    assert book.state.notifications[end.id].stage is Stage.PENDING
    book.settle(notified, Outcome.ACCEPTED)
    assert book.state.notifications[end.id].stage is Stage.CANCELLED


# ---- what an attempt leaves behind


def test_an_accepted_attempt_is_recorded() -> None:
    """An accepted notification is delivered, with its receipt and its attempt; texts are cut at 200."""
    book, (item,) = firing()
    book.claim(item)
    book.settle(item, Outcome.ACCEPTED, detail="d" * 300, receipt="r" * 300, at_wall=WALL + 4)
    claimed = replace(item, attempt=1, owner="a", session=1, claim_id="a1", hold_ms=15_000)
    attempt = Attempt(number=1, peer="a", outcome=Outcome.ACCEPTED, detail="d" * 200, at_wall=WALL + 4)
    assert book.item(item) == replace(
        claimed, stage=Stage.DELIVERED, arrival=Arrival.PROOF, receipt="r" * 200, attempts=(attempt,),
        settled_wall=WALL + 4,
    )  # fmt: skip
