"""What a pager gets: which key each message has, and which recovery closes a page."""

from __future__ import annotations

from itertools import pairwise, permutations

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from support.core.builders import WALL, Book, instant, notice, service, settings, view

from watchtower.core import commands as c
from watchtower.core.alerting import announce, assignment, delivery, digests, queue
from watchtower.core.alerting.context import Context
from watchtower.core.ledger import outbox
from watchtower.core.model import Acknowledgement, Level, NoticeKind, Notification, Outcome, Stage
from watchtower.core.versions import PAGE_OPENERS_SINCE, RETRACTIONS_SINCE, STORMS_SINCE
from watchtower.notify.messages.render import render

NAMES = ("s1", "s2", "s3", "s4")
_PLAIN = settings(*map(service, (*NAMES, "first", "n1", "n2", "n3", "n4")))
PAGER = replace(_PLAIN, channels={"chat": replace(_PLAIN.channels["chat"], schema="goalert")})


def deliver(book: Book, item: Notification) -> str:
    """Send it, and return its key."""
    assert book.claim(item, policy_rev=book.state.policy_rev).ok
    key = render(book.item(item), book.state, PAGER).thread
    assert book.settle(item, Outcome.ACCEPTED).ok
    return key


def group(book: Book) -> list[Notification]:
    """Let the alerter group what waits while another message is sent; the digests that wait then."""
    (busy,) = book.opened("first")
    book.must("a", c.Claim(id=busy.id, attempt=0, hold_ms=1, claim_id="x", policy_rev=book.state.policy_rev))
    while commands := list(digests.digests(Context(book.state, PAGER, view(), instant(100.0)))):
        book.must("a", *commands)
    book.settle(busy, Outcome.ACCEPTED)
    deliver(book, book.closed("first")[-1])
    return [one for one in queue.sendable(book.state, settings()) if one.kind is NoticeKind.DIGEST]


def paged() -> tuple[Book, str]:
    """Four incidents that one digest has paged, and its key."""
    book = Book()
    for name in NAMES:
        book.opened(name)
    (digest,) = group(book)
    return book, deliver(book, digest)


def remind(book: Book, name: str, number: str = "again") -> Notification:
    """Queue a reminder."""
    draft = book.draft("chat", name, number, NoticeKind.REMINDER, notice=notice(Level.DOWN))
    incident, policy_rev = book.state.service(name).incident, book.state.policy_rev
    book.must("a", c.Enqueue(epoch=1, incident=incident, draft=draft, at_wall=WALL, policy_rev=policy_rev))
    return book.state.notifications[draft.id]


@pytest.mark.parametrize("order", list(permutations(NAMES))[::5], ids="-".join)
def test_only_the_last_recovery_closes_the_page_of_a_digest(order: tuple[str, ...]) -> None:
    book, key = paged()
    ends = [[one for one in book.closed(name) if one.kind is NoticeKind.RESOLVED] for name in order]
    assert [len(some) for some in ends] == [0, 0, 0, 1]
    assert deliver(book, ends[-1][0]) == key


def test_reminders_join_the_open_page_and_new_alerts_open_their_own() -> None:
    book, key = paged()
    assert deliver(book, remind(book, "s2", "alone")) == key
    for name in NAMES:
        remind(book, name)
    for name in ("n1", "n2", "n3", "n4"):
        book.opened(name)
    new, reminders = group(book)
    assert deliver(book, reminders) == key
    assert deliver(book, new) not in (key, "")
    assert {book.state.notifications[name].service for name in new.members} == {"n1", "n2", "n3", "n4"}


def test_recoveries_are_single_requests_behind_new_alerts() -> None:
    """So what was closed stays closed. One with a new alert of its service behind it does not wait."""
    book = Book()
    for name in NAMES:
        deliver(book, book.opened(name)[0])
    for name in NAMES:
        book.closed(name)
    book.opened("s3")
    book.opened("n1")
    assert group(book) == []
    assert [one.service for one in queue.sendable(book.state, settings())] == ["s3", "n1", "s1", "s2", "s4"]


@pytest.mark.parametrize(("gate", "is_free"), [(STORMS_SINCE - 1, False), (STORMS_SINCE, True)])
def test_a_digest_does_not_wait_for_that_of_other_services(gate: int, *, is_free: bool) -> None:
    """The sender of the older one may have died, and its claim lasts."""
    book = Book()
    book.state = replace(book.state, gate=gate)
    for name in NAMES:
        book.opened(name)
    (older,) = group(book)
    book.claim(older)
    for name in ("n1", "n2", "n3", "n4"):
        book.opened(name)
    book.must("a", *digests.digests(Context(book.state, PAGER, view(), instant(100.0))))
    newer = max(book.state.notifications.values(), key=lambda one: one.order)
    assert (newer.kind, book.claim(newer).ok) == (NoticeKind.DIGEST, is_free)


def test_a_page_is_not_closed_while_another_peer_may_open_it_again() -> None:
    """Its reminder could arrive after the recovery."""
    book, _ = paged()
    reminder = remind(book, "s1")
    book.assign(reminder, "b")
    book.claim(reminder, "b")
    end = [book.closed(name) for name in NAMES][-1][-1]
    assert end not in queue.sendable(book.state, settings())
    book.settle(reminder, Outcome.ACCEPTED, "b")
    assert end in queue.sendable(book.state, settings())


def test_a_retracted_alert_gets_no_recovery_and_its_key_is_not_used_again() -> None:
    """The peer that has reported its end closes that page, whenever the pager answers."""
    book = Book()
    book.state = replace(book.state, gate=RETRACTIONS_SINCE)
    (alert,) = book.opened("s1")
    key = deliver(book, alert)
    book.must("b", c.Retract(ids=(alert.id,), at_wall=WALL))
    assert book.item(alert).stage is Stage.DELIVERED
    book.fails("s1")
    commands, _ = book.decided(PAGER, 100.0)
    (again,) = (one.draft for one in commands if isinstance(one, c.Enqueue))
    assert (again.kind, bool(again.notice.page), again.notice.page != key) == (NoticeKind.FIRING, True, True)
    book.must("a", replace(book.closing("s1"), policy_rev=book.state.policy_rev))
    assert book.items(1) == [book.item(alert)]


def test_a_follow_up_that_outlives_a_retraction_keeps_its_key() -> None:
    """The majority has sent it while the retracting peer was cut off, and may have opened the page again."""
    book, key = paged()
    alerts = [one.id for one in book.state.notifications.values() if one.stage is Stage.DIGESTED]
    deliver(book, remind(book, "s1"))
    book.must("b", c.Retract(ids=tuple(alerts), at_wall=WALL))
    book.must("a", replace(book.closing("s1"), policy_rev=book.state.policy_rev))
    assert deliver(book, book.items(1)[-1]) == key


def follow_up(book: Book, kind: NoticeKind, number: str) -> Notification:
    """Let the alerter queue one for the first incident."""
    context, incident = Context(book.state, PAGER, view(), instant(100.0)), book.state.incidents[1]
    id_ = outbox.notification_id(book.state, incident.service, kind, number, "chat")
    (command,) = announce.enqueued(context, incident, kind, id_, "chat")
    book.must("a", command)
    return book.state.notifications[command.draft.id]


@pytest.mark.parametrize("first", ["sent before", "waits during", "queued after"])
def test_a_page_that_a_reminder_has_opened_again_is_closed_after_that_reminder_is_pruned(first) -> None:
    """Older ledgers prune it. It is sent before the retraction, waits during it, or is queued after it."""
    book = Book()
    book.state = replace(book.state, gate=RETRACTIONS_SINCE)
    (alert,) = book.opened("s1")
    deliver(book, alert)
    waiting = [] if first == "queued after" else [follow_up(book, NoticeKind.REMINDER, "1")]
    keys = [deliver(book, waiting.pop())] if first == "sent before" else []
    book.must("b", c.Retract(ids=(alert.id,), at_wall=WALL))
    waiting += [follow_up(book, NoticeKind.REMINDER, "1")] if first == "queued after" else []
    opener = book.items(1)[1]
    keys += [deliver(book, one) for one in (*waiting, follow_up(book, NoticeKind.REMINDER, "2"))]
    keys.append(deliver(book, follow_up(book, NoticeKind.REMINDER, "3")))
    assert set(keys) == closing_keys(book)
    assert opener.id not in book.state.notifications


def reopened() -> tuple[Book, Notification]:
    """An incident whose alert was retracted, and the reminder that is going to open its page again."""
    book = Book()
    book.state = replace(book.state, gate=PAGE_OPENERS_SINCE)
    (alert,) = book.opened("s1")
    deliver(book, alert)
    book.must("b", c.Retract(ids=(alert.id,), at_wall=WALL))
    return book, follow_up(book, NoticeKind.REMINDER, "1")


def closing_keys(book: Book) -> set[str]:
    """Close the incident, and send its recoveries."""
    book.must("a", replace(book.closing("s1"), policy_rev=book.state.policy_rev))
    return {deliver(book, item) for item in book.items(1) if item.kind is NoticeKind.RESOLVED}


def test_a_page_keeps_its_key_through_a_reminder_that_names_none() -> None:
    """The copy for a fallback names no key. A worsening names none either."""
    book, first = reopened()
    key = deliver(book, first)
    deliver(book, remind(book, "s1"))
    assert closing_keys(book) == {key}


def test_a_page_keeps_its_key_through_a_reminder_that_is_given_up() -> None:
    """That one has opened nothing."""
    book, first = reopened()
    key = deliver(book, first)
    refused = follow_up(book, NoticeKind.REMINDER, "2")
    assert book.claim(refused, policy_rev=book.state.policy_rev).ok
    assert book.settle(refused, Outcome.DEAD).ok
    assert closing_keys(book) == {key}


def given_up() -> tuple[Book, Notification]:
    """Like `reopened`, with a reminder that may have arrived and is not tried again."""
    book, first = reopened()
    for outcome in (Outcome.AMBIGUOUS, Outcome.DEAD):
        assert book.claim(book.item(first), policy_rev=book.state.policy_rev).ok
        assert book.settle(book.item(first), outcome).ok
    book.fails("s1")
    return book, first


def copies_due(book: Book) -> int:
    """How many notifications would go to a fallback now."""
    chat = replace(PAGER.channels["chat"], fallback="mail")
    config = replace(PAGER, channels={"chat": chat, "mail": replace(_PLAIN.channels["chat"], name="mail")})
    context = Context(book.state, config, book.decided(config, 100.0)[1], instant(100.0))
    return len(list(assignment.fallbacks(context)))


def test_a_reminder_that_is_kept_for_its_key_is_no_longer_due() -> None:
    """A later one has been delivered."""
    book, first = given_up()
    assert (copies_due(book), len(delivery.undelivered(book.state))) == (1, 1)
    deliver(book, follow_up(book, NoticeKind.REMINDER, "2"))
    assert (book.item(first).stage, copies_due(book), delivery.undelivered(book.state)) == (Stage.DEAD, 0, [])


def test_a_reminder_of_an_acknowledged_incident_gets_no_copy() -> None:
    """The copy would be withdrawn and made again in every pass."""
    book, _ = given_up()
    acknowledged = replace(book.state.incidents[1], ack=Acknowledgement(by="ops", note="", at_wall=WALL))
    book.state = replace(book.state, incidents={1: acknowledged})
    assert copies_due(book) == 0


@pytest.mark.parametrize("fallbacks", [("mail",), ("mail", "sms")], ids=["a copy", "the copy of a copy"])
def test_the_copy_of_a_reminder_is_kept_as_long_as_the_reminder(fallbacks: tuple[str, ...]) -> None:
    """Otherwise two reminders that a channel does not take are copied in turns, without end."""
    book = Book()
    book.state = replace(book.state, gate=PAGE_OPENERS_SINCE)
    book.opened("s1", ("chat", *fallbacks))
    for alert in book.items(1):
        deliver(book, alert)

    def reminded(channel: str, number: int, instead_of: str = "") -> Notification:
        content = replace(notice(Level.DOWN), at_wall=WALL + number, instead_of=instead_of)
        draft = book.draft(channel, "s1", str(number), NoticeKind.REMINDER, notice=content)
        book.must("a", c.Enqueue(epoch=1, incident=1, draft=draft, at_wall=WALL))
        return book.state.notifications[draft.id]

    def given_up_for_a_copy(original: Notification, channel: str, number: int) -> Notification:
        assert book.claim(original).ok
        assert book.settle(original, Outcome.DEAD).ok
        return reminded(channel, number, original.channel)

    first = [reminded("chat", 1)]
    for channel in fallbacks:
        first.append(given_up_for_a_copy(first[-1], channel, 1))
    deliver(book, first[-1])
    second = reminded("chat", 2)
    for instead_of, channel in pairwise(("chat", *fallbacks)):
        deliver(book, reminded(channel, 2, instead_of))
    assert book.state.notifications.keys() >= {one.id for one in first}
    deliver(book, second)
    assert book.state.notifications.keys().isdisjoint(one.id for one in first)


def test_a_page_keeps_its_key_if_only_a_follow_up_outlasts_a_second_retraction() -> None:
    """It was sent under the key of the alert that is retracted now."""
    book, first = reopened()
    key = deliver(book, first)
    deliver(book, follow_up(book, NoticeKind.REMINDER, "2"))
    book.must("b", c.Retract(ids=(first.id,), at_wall=WALL))
    assert closing_keys(book) == {key}


@pytest.mark.parametrize("has_fallback", [True, False], ids=["falls back", "is removed"])
def test_the_recovery_of_another_channel_does_not_close_a_shared_page(*, has_fallback: bool) -> None:
    """It would go under that page's key."""
    book, _ = paged()
    draft = book.draft("mail", "s1", "1")
    book.must("a", c.Enqueue(epoch=1, incident=1, draft=draft, at_wall=WALL))
    deliver(book, book.state.notifications[draft.id])
    end = book.closed("s1")[-1]
    book.claim(end)
    book.settle(end, Outcome.REJECTED, is_permanent=True)
    book.opened("s1", ("mail",))
    mail = replace(_PLAIN.channels["chat"], name="mail", fallback="chat")
    config = replace(PAGER, channels={**PAGER.channels, **({"mail": mail} if has_fallback else {})})
    context = Context(book.state, config, view(), instant(100.0))
    copies = [one.draft.kind for one in (*assignment.fallbacks(context), *assignment.successors(context))]
    assert copies == [NoticeKind.FIRING] * has_fallback


@pytest.mark.parametrize(("accepted_s", "rest_s"), [(5.0, 30.0), (40.0, 0.0)])
def test_a_late_acceptance_does_not_end_a_retry_after(accepted_s: float, rest_s: float) -> None:
    """The former alerter may settle after the channel has asked the new one to wait."""
    book = Book()
    book.state = replace(book.state, gate=STORMS_SINCE)
    (late,), (refused,) = book.opened("s1"), book.opened("s2")
    book.claim(late)
    book.claim(refused)
    book.settle(refused, Outcome.REJECTED, retry_after_s=30.0, at_wall=WALL)
    book.settle(late, Outcome.ACCEPTED, at_wall=WALL + accepted_s)
    assert book.state.channels["chat"].retry_after_s == rest_s


@pytest.mark.parametrize(
    ("gate", "ended_wall", "retracted_s", "stays"),
    [
        (6, ((1, WALL - 1),), 9, True),
        (6, ((1, WALL + 1), (2, WALL - 1)), 9, False),
        pytest.param(6, ((1, WALL - 9),), -1, False, id="its clock is behind"),
        (6, UNSET, 9, False),
        (5, ((1, WALL - 1),), 9, False),
    ],
)
def test_only_a_later_acknowledgement_outlasts_a_retraction(gate, ended_wall, retracted_s, stays) -> None:
    """Peers of command version 5 end every one, and all must compute the same state."""
    book = Book()
    book.state = replace(book.state, gate=gate)
    (alert,) = book.opened("s1")
    deliver(book, alert)
    ack = Acknowledgement(by="ops", note="", at_wall=WALL)
    book.must("a", c.Acknowledge(incident=1, ack=ack, by="ops", at_wall=WALL))
    book.must("b", c.Retract(ids=(alert.id,), at_wall=WALL + retracted_s, ended_wall=ended_wall))
    assert book.state.incidents[1].ack == (ack if stays else None)
