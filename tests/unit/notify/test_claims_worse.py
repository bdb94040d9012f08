"""A worse alert never waits behind a milder message of its lane, and is never followed by it."""

from __future__ import annotations

import pytest
from support.core.builders import WALL, instant, notice, service, settings
from support.notify.claims_bench import ACCEPTED, BUSY, LOST, PRESENT, Bench

from watchtower.core.alerting import delivery
from watchtower.core.commands import Coalesce, Enqueue
from watchtower.core.ledger import outbox
from watchtower.core.meanings import AttemptCause
from watchtower.core.model import Level, NoticeKind, Notification, Outcome, Stage
from watchtower.notify.delivery.claims import HOLD_S, SEARCH_S, rival_wait_s
from watchtower.notify.delivery.recorder import Ending

FAILED = Ending(outcome=Outcome.REJECTED, detail="HTTP 500")
UNREACHED = Ending(outcome=Outcome.AMBIGUOUS, detail="HTTP 502", cause=AttemptCause(is_bad_gateway=True))
FILTERED = Ending(outcome=Outcome.REJECTED, detail="SMTP 554", is_about_content=True, is_permanent=True)
EXPIRED_S = rival_wait_s(round((HOLD_S + SEARCH_S) * 1000)) + 1
"""After this time, the claim of an attempt without an answer has expired."""


def queue(bench: Bench, kind: NoticeKind, level: Level, name: str = "web") -> Notification:
    """Queue a notification about the service's incident, which is opened if there is none."""
    book = bench.book
    if book.state.open_incident(name) is None:
        book.opened(name, channels=())
    draft = book.draft("chat", name, str(book.state.last_order), kind, notice=notice(level))
    fences = {"epoch": book.state.lease.epoch, "policy_rev": book.state.policy_rev}
    number = book.state.service(name).incident
    book.must("a", Enqueue(incident=number, draft=draft, at_wall=instant(bench.boot).wall, **fences))
    return book.state.notifications[draft.id]


def combine(bench: Bench, *members: Notification) -> None:
    """Move the notifications into a new digest."""
    book, ids = bench.book, tuple(member.id for member in members)
    draft = book.draft("chat", "*", ids[0], NoticeKind.DIGEST)
    book.must("a", Coalesce(epoch=book.state.lease.epoch, draft=draft, members=ids, at_wall=WALL))


def sent(bench: Bench, ending: Ending, for_s: float, most: int = 99) -> list[NoticeKind]:
    """The kinds of the messages that leave in this time, if each attempt ends so."""
    kinds, until_boot = [], bench.boot + for_s
    while bench.boot < until_boot and len(kinds) < most:
        for claim in bench.step(0.25).claims:
            assert bench.apply(claim).ok
            orders = bench.step()
            orders = bench.searched(orders) if orders.searches else orders
            for settle in orders.settles:
                bench.apply(settle)
            for order in orders.sends:
                bench.apply(bench.ended(order, ending))
                kinds.append(order.item.kind)
    return kinds


def failed(kind: NoticeKind, level: Level, ending: Ending, count: int) -> tuple[Bench, Notification]:
    """A notification for which so many attempts have just failed."""
    bench = Bench()
    if kind.is_end:
        queue(bench, NoticeKind.FIRING, Level.DOWN)
        sent(bench, ACCEPTED, 1)
    item = queue(bench, kind, level)
    assert sent(bench, ending, 600, count) == [kind] * count
    bench.boot += 0.1
    return bench, item


@pytest.mark.parametrize(
    ("kind", "level", "count"),
    [
        (NoticeKind.FIRING, Level.DEGRADED, 1),
        (NoticeKind.FIRING, Level.DEGRADED, 3),
        (NoticeKind.REMINDER, Level.DEGRADED, 3),
        (NoticeKind.FLAPPING, Level.DOWN, 3),
        (NoticeKind.EASED, Level.DEGRADED, 3),
    ],
)
def test_it_replaces_what_has_probably_arrived(kind: NoticeKind, level: Level, count: int) -> None:
    bench, milder = failed(kind, level, LOST, count)
    queue(bench, NoticeKind.WORSENED, Level.DOWN)
    assert sent(bench, ACCEPTED, HOLD_S - 1) == [], "the last copy may still arrive"
    assert sent(bench, ACCEPTED, EXPIRED_S - HOLD_S + 1) == [NoticeKind.WORSENED]
    assert (bench.book.item(milder).stage, sent(bench, ACCEPTED, 400)) == (Stage.SUPERSEDED, [])


def test_a_copy_that_is_found_counts_as_delivered() -> None:
    bench, warning = failed(NoticeKind.FIRING, Level.DEGRADED, LOST, 1)
    queue(bench, NoticeKind.WORSENED, Level.DOWN)
    bench.apply(*bench.step(EXPIRED_S).claims)
    bench.apply(*bench.searched(bench.step(), PRESENT).settles)
    assert bench.book.item(warning).stage is Stage.DELIVERED


def test_an_end_keeps_its_three_copies() -> None:
    bench, _ = failed(NoticeKind.EASED, Level.DEGRADED, LOST, 1)
    queue(bench, NoticeKind.WORSENED, Level.DOWN)
    assert sent(bench, ACCEPTED, EXPIRED_S) == [NoticeKind.EASED, NoticeKind.WORSENED]


@pytest.mark.parametrize(
    ("kind", "level"),
    [
        (NoticeKind.REMINDER, Level.DOWN),
        (NoticeKind.FLAPPING, Level.DOWN),
        (NoticeKind.FIRING, Level.DEGRADED),
    ],
)
def test_nothing_milder_replaces_an_outage(kind: NoticeKind, level: Level) -> None:
    bench, _ = failed(NoticeKind.FIRING, Level.DOWN, LOST, 3)
    queue(bench, kind, level)
    assert (sent(bench, ACCEPTED, 290), sent(bench, ACCEPTED, 20)) == ([], [NoticeKind.FIRING, kind])


@pytest.mark.parametrize("kind", [NoticeKind.FIRING, NoticeKind.REMINDER, NoticeKind.EASED])
def test_it_ends_the_backoff_of_what_has_not_arrived(kind: NoticeKind) -> None:
    bench, _ = failed(kind, Level.DEGRADED, FAILED, 7)
    queue(bench, NoticeKind.WORSENED, Level.DOWN)
    assert sent(bench, ACCEPTED, 1) == [kind, NoticeKind.WORSENED]


def test_a_new_incident_ends_the_backoff_of_a_recovery() -> None:
    bench = Bench()
    bench.book.opened()
    sent(bench, ACCEPTED, 1)
    bench.book.closed()
    sent(bench, UNREACHED, 600, 7)
    bench.boot += 0.1
    queue(bench, NoticeKind.FIRING, Level.DOWN)
    assert sent(bench, ACCEPTED, EXPIRED_S) == [NoticeKind.RESOLVED, NoticeKind.FIRING]


@pytest.mark.parametrize(("ahead_s", "count"), [(0, 5), (3_600, 0)])
def test_the_backoff_grows_again_whatever_the_clocks_say(ahead_s: float, count: int) -> None:
    bench, _ = failed(NoticeKind.FIRING, Level.DEGRADED, FAILED, 7)
    bench.boot += ahead_s
    queue(bench, NoticeKind.WORSENED, Level.DOWN)
    bench.boot -= ahead_s
    assert len(sent(bench, FAILED, 25)) == count


def test_retry_after_still_holds() -> None:
    bench, _ = failed(NoticeKind.FIRING, Level.DEGRADED, BUSY, 1)
    queue(bench, NoticeKind.WORSENED, Level.DOWN)
    assert sent(bench, ACCEPTED, BUSY.retry_after_s - 1) == []


def test_a_warning_that_is_refused_for_its_content_makes_way_at_once() -> None:
    bench, _ = failed(NoticeKind.FIRING, Level.DEGRADED, FILTERED, 1)
    queue(bench, NoticeKind.WORSENED, Level.DOWN)
    assert sent(bench, ACCEPTED, 1) == [NoticeKind.WORSENED]


def test_the_other_alerts_of_a_replaced_digest_are_sent_again() -> None:
    bench = Bench(wanted=settings(service("web"), service("db"), channels={"chat": ""}))
    book, bench.boot = bench.book, 1.0
    for name in ("web", "db"):
        book.fails(name)
    members = (queue(bench, NoticeKind.FIRING, Level.DEGRADED), *book.opened("db"))
    combine(bench, *members)
    assert sent(bench, LOST, 600, 1) == [NoticeKind.DIGEST]
    queue(bench, NoticeKind.WORSENED, Level.DOWN)
    assert sent(bench, LOST, 4 * EXPIRED_S, 2) == [NoticeKind.DIGEST] * 2
    assert sent(bench, ACCEPTED, EXPIRED_S) == [NoticeKind.WORSENED]
    commands, _ = book.decided(bench.settings, bench.boot)
    again = [(one.incident, one.draft.kind) for one in commands if isinstance(one, Enqueue) and one.incident]
    assert again == [(members[1].incident, NoticeKind.FIRING)]


def test_a_new_outage_does_not_wait_because_its_digest_has_a_reminder() -> None:
    bench = Bench(wanted=settings(*map(service, ("web", "db", "shop"))))
    combine(bench, *(queue(bench, NoticeKind.FIRING, Level.DEGRADED, name) for name in ("web", "db")))
    sent(bench, LOST, 600, 3)
    outage = queue(bench, NoticeKind.FIRING, Level.DOWN, "shop")
    combine(bench, outage, queue(bench, NoticeKind.REMINDER, Level.DEGRADED))
    sent(bench, ACCEPTED, EXPIRED_S)
    assert outbox.is_delivered(bench.book.state, bench.book.item(outage))


def test_every_peer_finds_the_same_reason() -> None:
    bench, warning = failed(NoticeKind.FIRING, Level.DEGRADED, LOST, 3)
    queue(bench, NoticeKind.WORSENED, Level.DOWN)
    wall = instant(bench.boot).wall
    chat = delivery.channel_states(bench.book.state, bench.settings, ("a",), wall)["chat"]
    found = delivery.next_attempt(bench.book.item(warning), chat, wall)
    assert (found.at_wall <= wall, found.reason) == (True, "a worse alert waits behind it")
