"""Posts in the ledger, and what the channels of a status page may get."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace
from support.core.builders import WALL, Book, service, settings, unchanged
from support.web.status_pages import post

from watchtower.core import commands as c
from watchtower.core.alerting import muting, routing
from watchtower.core.ledger.statuspage import PAGE_POSTS_MAX, POSTS_MAX, WAITING_MAX
from watchtower.core.model import NoticeKind, Outcome
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.verdicts import selfcheck
from watchtower.core.versions import POSTS_SINCE
from watchtower.notify.messages.render import render
from watchtower.notify.providers.mail.body import mail_parts

SETTINGS = settings(
    service("web"),
    channels={"list": "", "chat": ""},
    status_pages={"customers": StatusPage(name="customers", title="Shop", notify=("list",))},
)


def _book() -> Book:
    book = Book()
    book.state = replace(book.state, gate=POSTS_SINCE)
    return book


def _ids(book: Book) -> list[str]:
    return [one.id for one in book.state.posts or ()]


def _queued(book: Book) -> list[tuple[str, NoticeKind]]:
    """What waits after some passes of the alerter."""
    for _ in range(3):
        for command in book.decided(SETTINGS, 100.0)[0]:
            book.do("a", command)
    return [(one.channel, one.kind) for one in book.state.notifications.values() if not one.stage.finished]


def test_the_state_keeps_its_bytes_before_the_gate() -> None:
    """Older peers compare its hash."""
    book = Book(gate=1)
    assert "upgrade" in book.do("b", c.AddPost(post=post("1"))).reason
    assert not book.do("b", c.DeletePost(id="1")).ok
    assert b"posts" not in msgspec.json.encode(book.state)


def test_a_post_is_queued_once_and_withdrawn_when_deleted() -> None:
    """An entry may be applied twice."""
    book, command = _book(), c.AddPost(post=post("1", at_wall=WALL), channels=("list",))
    book.must("b", command)
    before = book.state
    assert not book.do("b", command).ok
    assert unchanged(before, book.state)
    assert _queued(book) == [("list", NoticeKind.POST)]
    book.must("c", c.DeletePost(id="1"))
    assert _queued(book) == []


def test_open_incidents_are_never_pruned_and_can_always_be_resolved() -> None:
    """A resolved incident makes room first, then an outdated update."""
    book = _book()
    for n in range(PAGE_POSTS_MAX + 1):
        book.must("a", c.AddPost(post=post(str(n), "resolved" if n == 7 else "identified")))
    assert _ids(book) == [str(n) for n in range(PAGE_POSTS_MAX + 1) if n != 7]
    assert "too many" in book.do("a", c.AddPost(post=post("more"))).reason
    book.must("a", c.AddPost(post=post("end", "resolved", incident="3")))
    assert (len(_ids(book)), _ids(book)[-1]) == (PAGE_POSTS_MAX, "end")


def test_all_pages_and_their_queue_are_bounded() -> None:
    """A dead channel stops notifying, not posting."""
    book = _book()
    for n in range(POSTS_MAX + 5):
        one = post(str(n), "notice", page=f"page{n % 9}")
        assert book.do("a", c.AddPost(post=one, channels=("list",))).ok is (n < WAITING_MAX)
        book.do("a", c.AddPost(post=one))
    assert _ids(book) == [str(n) for n in range(5, POSTS_MAX + 5)]


def test_no_default_chooses_a_public_channel() -> None:
    assert routing.of_service(SETTINGS.services["web"], SETTINGS, WALL).at_once == ("chat",)
    assert selfcheck.listeners("chat", SETTINGS) == ()
    assert selfcheck.listeners("list", SETTINGS) == ("chat",)


def test_a_queued_alert_moves_when_its_channel_becomes_public() -> None:
    book = _book()
    book.fails()
    (alert,) = book.opened(channels=("list",))
    assert muting.unwanted(book.state, SETTINGS, alert, WALL)
    assert _queued(book) == [("chat", NoticeKind.FIRING)]


def test_a_recovery_moves_when_its_channel_becomes_public() -> None:
    """It would otherwise follow its alert."""
    book = _book()
    book.fails()
    (alert,) = book.opened(channels=("list",))
    book.claim(alert)
    book.settle(alert, Outcome.ACCEPTED)
    book.recovers()
    assert _queued(book) == [("chat", NoticeKind.RESOLVED)]


def test_a_test_message_to_customers_names_nothing() -> None:
    """The usual one names peer, channel and user."""
    book = _book()
    book.must("a", c.TryChannels(id="1", channels=("list",), senders=("a",), by="planted", at_wall=WALL))
    (item,) = book.state.notifications.values()
    message = render(item, book.state, replace(SETTINGS, me="planted"))
    assert message.subject == "[Shop] Notice: Test message"
    assert "planted" not in repr(message)


def test_customers_get_the_mail_as_it_was_written() -> None:
    """Links and mentions are defused only in text from services. Markup stays text here too."""
    book, text = _book(), "www.shop.example is slow: follow @shop, or use sftp://files"
    written = replace(post("1", at_wall=WALL), title="Ask @shop", text=f"{text} <b>")
    book.must("b", c.AddPost(post=written, channels=("list",)))
    (item,) = book.state.notifications.values()
    parts = mail_parts(render(item, book.state, SETTINGS))
    assert parts.subject.endswith("Ask @shop")
    assert parts.text.startswith(written.text)
    assert f"{text} &lt;b&gt;" in parts.html
