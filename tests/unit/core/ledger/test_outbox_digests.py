"""What digests write into the ledger: who joins, who is taken out, what becomes of their members."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import HASH, WALL, Book, settings

from watchtower.core import commands as c
from watchtower.core import phrases
from watchtower.core.alerting import muting
from watchtower.core.ledger import outbox, pruning
from watchtower.core.model import Acknowledgement, Muted, MuteReason, NoticeKind, Notification, Outcome, Stage
from watchtower.core.versions import DIGEST_ACKS_SINCE, DIGEST_SPLITS_SINCE, PARTIAL_DIGESTS_SINCE

NAMES = ("web", "api", "db", "job")


def waiting(*names: str) -> tuple[Book, list[Notification]]:
    """An open incident each, whose announcement waits."""
    book = Book()
    return book, [book.opened(name)[0] for name in names]


def gather(book: Book, items: list[Notification], number: str = "1") -> Any:
    """The answer to one digest of these."""
    draft = book.draft("chat", "*", number, NoticeKind.DIGEST)
    members = tuple(item.id for item in items)
    return book.do("a", c.Coalesce(epoch=1, draft=draft, members=members, at_wall=WALL + 9.0))


def digest_of(book: Book) -> Notification:
    """The one digest."""
    (found,) = (item for item in book.state.notifications.values() if item.kind is NoticeKind.DIGEST)
    return found


def test_a_digest_stands_for_its_members() -> None:
    """They are finished as far as sending goes, hold their lanes, and are as old as they were."""
    book, items = waiting(*NAMES)
    assert gather(book, items[1:]).ok
    digest = digest_of(book)
    assert (digest.members, digest.created_wall, digest.lane) == (
        tuple(item.id for item in items[1:]), WALL, "* chat",
    )  # fmt: skip
    assert {book.item(item).stage for item in items[1:]} == {Stage.DIGESTED}
    assert all(outbox.is_unfinished(book.state, book.item(item)) for item in items)
    assert not outbox.may_be_delivered(book.state, book.item(items[1]))
    assert book.claim(digest).ok
    assert outbox.may_be_delivered(book.state, book.item(items[1]))
    (end,) = (item for item in book.closed("api") if item.kind is NoticeKind.RESOLVED)
    assert not outbox.is_head_of_lane(book.state, end)
    assert book.settle(digest, Outcome.ACCEPTED).ok
    assert outbox.is_head_of_lane(book.state, end)


def test_one_entry_acknowledges_the_open_members_of_a_digest() -> None:
    book, items = waiting(*NAMES)
    assert gather(book, items[1:]).ok
    digest = digest_of(book)
    book.claim(digest)
    book.settle(digest, Outcome.ACCEPTED)
    book.closed("job")
    command = c.AcknowledgeDigest(id=digest.id, ack=Acknowledgement(by="jane", note="", at_wall=WALL + 20.0))
    book.state = replace(book.state, gate=DIGEST_ACKS_SINCE - 1)
    assert not book.do("b", command).ok
    book.state = replace(book.state, gate=DIGEST_ACKS_SINCE)
    assert book.do("b", command).ok
    assert {one.service for one in book.state.incidents.values() if one.ack} == {"api", "db"}
    assert book.do("b", command).reason == "nothing to change"


def test_who_may_join() -> None:
    book, items = waiting(*NAMES)
    book.state = replace(book.state, gate=PARTIAL_DIGESTS_SINCE - 1)  # later ones leave such a member out
    book.claim(items[0])
    assert not gather(book, items).ok
    assert not gather(book, []).ok
    assert not gather(book, [replace(items[1], id="nobody")]).ok
    (mail,) = book.opened("ftp", ("mail",))
    assert not gather(book, [mail]).ok
    assert gather(book, items[1:3]).ok
    assert not gather(book, items[1:2]).ok
    assert gather(book, items[3:]).ok, "one that has not left may grow"
    book.claim(digest_of(book))
    (late,) = book.opened("late")
    assert not gather(book, [late]).ok, "one that may have left may not"


def test_what_is_resolved_is_taken_out() -> None:
    """Neither its alert nor its recovery is sent; an empty digest is cancelled."""
    book, items = waiting("web", "api")
    gather(book, items)
    assert [item.stage for item in book.closed("web")] == [Stage.CANCELLED]
    assert digest_of(book).members == (items[1].id,)
    book.closed("api")
    assert digest_of(book).stage is Stage.CANCELLED


def test_what_is_withdrawn_is_taken_out() -> None:
    book, items = waiting("web", "api")
    gather(book, items)
    book.must("a", c.Drop(epoch=1, id=items[0].id, reason="silenced"))
    assert (book.item(items[0]).stage, book.item(items[0]).dropped) == (Stage.CANCELLED, "silenced")
    assert digest_of(book).members == (items[1].id,)
    book.must("a", c.Drop(epoch=1, id=items[1].id, reason="silenced"))
    assert digest_of(book).stage is Stage.CANCELLED
    book.claim(digest_of(book))
    assert not book.do("a", c.Drop(epoch=1, id=items[1].id, reason="silenced")).ok


def test_a_recovery_without_a_sent_alert_is_taken_out() -> None:
    """The digest with its alert was never sent after all."""
    book, items = waiting("web", "api")
    gather(book, items)
    first = digest_of(book)
    book.claim(first)
    (end,) = (item for item in book.closed("web") if item.kind is NoticeKind.RESOLVED)
    assert gather(book, [end], "2").ok
    assert book.item(end).stage is Stage.DIGESTED
    book.settle(first, Outcome.NOT_SENT)
    assert (book.item(end).stage, book.item(items[0]).stage) == (Stage.CANCELLED, Stage.CANCELLED)
    assert book.item(first).members == (items[1].id,)


def test_a_superseded_digest_does_not_count_as_delivered() -> None:
    """Its members are sent again if still open, and their recoveries in any case."""
    book, items = waiting("web", "api")
    gather(book, items)
    digest = digest_of(book)
    book.claim(digest)
    book.settle(digest, Outcome.AMBIGUOUS)
    book.claim(digest)
    assert book.settle(digest, Outcome.SUPERSEDED).ok
    assert not any(outbox.is_standing_alert(book.state, book.item(item)) for item in items)
    assert outbox.notified_channels(book.state, book.items(1)) == ("chat",)


@pytest.mark.parametrize("is_doubtful", [False, True])
def test_a_digest_with_something_muted_waits(*, is_doubtful: bool) -> None:
    """It waits until that member is withdrawn. A digest that may have been delivered is retried unchanged."""
    book, items = waiting("web", "api")
    gather(book, items)
    digest = digest_of(book)
    config = settings(config_hash=HASH)
    if is_doubtful:
        book.claim(digest)
        book.settle(digest, Outcome.AMBIGUOUS)
    assert muting.unwanted(book.state, config, book.item(digest), WALL) == ""
    why = Muted(why=MuteReason.SUPPRESSED, text="folded into #9", root=9)
    book.must("a", c.Mute(epoch=1, incident=1, muted=why, at_wall=WALL))
    found = muting.unwanted(book.state, config, book.item(digest), WALL)
    assert found == ("" if is_doubtful else "part of it is muted: folded into #9")
    book.must("a", c.Mute(epoch=1, incident=2, muted=why, at_wall=WALL))
    found = muting.unwanted(book.state, config, book.item(digest), WALL)
    assert found == "all its alerts are resolved or muted"


def test_a_digest_is_kept_for_as_long_as_its_members() -> None:
    """The alert of an open incident is needed when that ends."""
    book, items = waiting("web", "api")
    gather(book, items)
    book.claim(digest_of(book))
    book.settle(digest_of(book), Outcome.ACCEPTED)
    for turn in range(pruning.FINISHED_KEPT + 5):
        (item,) = book.opened(f"s{turn}")
        book.claim(item)
        book.settle(item, Outcome.ACCEPTED)
        (end,) = (one for one in book.closed(f"s{turn}") if one.kind is NoticeKind.RESOLVED)
        book.claim(end)
        book.settle(end, Outcome.ACCEPTED)
    assert outbox.notified_channels(book.state, book.items(1)) == ("chat",)
    assert outbox.listed_members(book.state, digest_of(book)) == tuple(book.item(item) for item in items)


def halving() -> tuple[Book, list[Notification], c.Split]:
    """A digest of the first three of four alerts, and the command that splits it."""
    book, items = waiting(*NAMES)
    book.state = replace(book.state, gate=DIGEST_SPLITS_SINCE)
    gather(book, items[:3])
    parts = []
    for number, some in (("1.0", items[:1]), ("1.1", items[1:3])):
        draft = book.draft("chat", "*", number, NoticeKind.DIGEST)
        notice = replace(draft.notice, reason=phrases.SPLIT)
        parts.append(replace(draft, notice=notice, members=tuple(item.id for item in some)))
    return book, items, c.Split(epoch=1, id=digest_of(book).id, parts=tuple(parts))


def test_the_parts_of_a_digest_take_its_place() -> None:
    """They are as old as it was, and take no further members."""
    book, items, command = halving()
    assert [book.do("a", command).ok for _ in range(2)] == [True, False]
    carriers = [outbox.message_of(book.state, book.item(item)) for item in items[:3]]
    assert [one.id for one in carriers] == [command.parts[place].id for place in (0, 1, 1)]
    assert {(one.stage, one.created_wall) for one in carriers} == {(Stage.PENDING, WALL)}
    assert book.state.notifications[command.id].stage is Stage.CANCELLED
    assert not gather(book, items[3:], "1.1").ok


@pytest.mark.parametrize(
    "meanwhile",
    [
        lambda book, _items: book.claim(digest_of(book)),
        lambda book, _items: book.closed("api"),
        lambda book, items: gather(book, items[3:]),
        lambda book, _items: setattr(book, "state", replace(book.state, gate=DIGEST_SPLITS_SINCE - 1)),
    ],
    ids=["claimed", "a member left", "a member joined", "an older peer"],
)
def test_a_late_split_changes_nothing(meanwhile: Any) -> None:
    """It would repeat or lose an alert."""
    book, items, command = halving()
    meanwhile(book, items)
    before = book.state.notifications
    assert (book.do("a", command).ok, book.state.notifications) == (False, before)
