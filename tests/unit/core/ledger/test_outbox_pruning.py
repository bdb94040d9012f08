"""What the outbox keeps, counts and sheds. It must not drop anything that is still needed."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import PEERS, WALL, Book, for_people, instant, service, settings

from watchtower.core import commands as c
from watchtower.core.commands import TryChannels
from watchtower.core.ledger import outbox, pruning
from watchtower.core.model import HOUR_S, Level, NoticeKind, Notification, Outcome, Stage
from watchtower.core.settings import Rate
from watchtower.core.verdicts.selfcheck import channel_verdicts
from watchtower.core.versions import MARKED_IDS_SINCE, RARE_PRUNING_SINCE

BASE_S = HOUR_S - WALL % HOUR_S
"""When an hour begins."""


def notified(book: Book, items: list[Notification], outcome: Outcome = Outcome.ACCEPTED) -> None:
    """All of these that wait are sent, with that outcome."""
    for item in items:
        if book.item(item).stage is Stage.PENDING:
            book.claim(item)
            book.settle(item, outcome, is_permanent=outcome is Outcome.DEAD)


def come_and_gone(book: Book, *names: str) -> None:
    """A closed incident of each, with its alert and recovery delivered."""
    for name in names:
        notified(book, book.opened(name))
        notified(book, book.closed(name))


def digest_of(book: Book, items: list[Notification]) -> Notification:
    """One digest of these."""
    draft = book.draft("chat", "*", items[0].id, NoticeKind.DIGEST)
    members = tuple(item.id for item in items)
    book.must("a", c.Coalesce(epoch=1, draft=draft, members=members, at_wall=WALL))
    return book.state.notifications[draft.id]


def test_rejected_messages_do_not_count_towards_the_hourly_limit() -> None:
    """Possible deliveries are counted separately from requests to the channel."""
    book = Book()
    (item,) = book.opened()
    for outcome in (Outcome.REJECTED, Outcome.NOT_SENT, Outcome.AMBIGUOUS, Outcome.ACCEPTED):
        book.claim(item)
        book.settle(item, outcome)
    row = book.state.channels["chat"]
    assert (row.hour_sent, len(row.recent)) == (2, 3)


def test_an_attempt_without_a_request_is_not_counted() -> None:
    """A channel that is not configured was not sent to."""
    book = Book()
    (item,) = book.opened()
    book.claim(item)
    book.settle(item, Outcome.DEAD, detail="the channel is not configured")
    assert book.state.channels["chat"].recent == ()


def test_a_full_outbox_takes_a_digest(monkeypatch: pytest.MonkeyPatch) -> None:
    """It makes room: its members no longer count."""
    monkeypatch.setattr(outbox, "RESERVED", 0)
    monkeypatch.setattr(outbox, "UNFINISHED_MAX", 4)
    book = Book()
    items = [book.opened(f"s{number}")[0] for number in range(4)]
    assert book.opened("late") == []
    digest = digest_of(book, items)
    assert len(digest.members) == 4
    assert book.opened("later") != []


def test_test_messages_do_not_displace_alerts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox, "UNFINISHED_MAX", 2)
    book = Book()
    many = TryChannels(
        id="t", channels=tuple(f"c{number}" for number in range(66)), senders=PEERS, by="x", at_wall=WALL
    )
    book.must("a", many)
    assert book.opened() != []
    answer = book.do("a", replace(many, id="u", channels=("chat",)))
    assert answer.reason == "198 tests wait already, of at most 200"


def test_an_incident_is_kept_while_its_recovery_waits_in_a_digest(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the fallback would never get it."""
    monkeypatch.setattr(pruning, "CLOSED_KEPT", 1)
    book = Book()
    notified(book, book.opened("web"))
    (end,) = (item for item in book.closed("web") if item.kind is NoticeKind.RESOLVED)
    digest_of(book, [end])
    come_and_gone(book, "s1", "s2", "s3")
    assert 1 in book.state.incidents


def test_an_incident_is_pruned_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a fallback that is notified anyway would get the recovery twice."""
    monkeypatch.setattr(pruning, "FINISHED_KEPT", 10)
    book = Book()
    mail, chat = book.opened("web", ("mail", "chat"))
    notified(book, [mail])
    notified(book, [chat], Outcome.DEAD)
    mail_end, chat_end = (item for item in book.closed("web") if item.kind is NoticeKind.RESOLVED)
    notified(book, [mail_end])
    notified(book, [chat_end], Outcome.DEAD)
    for turn in range(10):
        come_and_gone(book, f"s{turn}")
        assert len(book.items(1)) in (0, 4)
    assert book.items(1) == []


def test_the_hourly_limit_is_announced_once_despite_pruning(monkeypatch: pytest.MonkeyPatch) -> None:
    """The hourly limit notice is kept for its hour."""
    monkeypatch.setattr(pruning, "FINISHED_KEPT", 0)
    book = Book()
    config = for_people(settings(service("web")))
    rate = Rate(hour=1)
    config = replace(config, channels={"chat": replace(config.channels["chat"], rate=rate)})
    notified(book, book.opened("first"))
    book.state = replace(
        book.state,
        channels={
            "chat": replace(book.state.channels["chat"], hour=int((WALL + BASE_S) // HOUR_S), hour_sent=1)
        },
    )
    book.opened("web")
    for turn, expected in ((10.0, 1), (20.0, 0)):
        commands, _ = book.decided(config, BASE_S + turn)
        found = [x for x in commands if isinstance(x, c.Enqueue) and x.draft.kind is NoticeKind.CEILING]
        assert len(found) == expected
        for command in found:
            book.must("a", command)
            notified(book, [book.state.notifications[command.draft.id]])
        (other,) = book.opened(f"other{turn}", ("mail",))
        notified(book, [other])
        book.state = replace(book.state, gate=MARKED_IDS_SINCE)  # the last peer was upgraded: ids change


def test_an_incident_that_worsens_forever_has_few_rows() -> None:
    """The first of each severity and the latest of each channel are kept."""
    book = Book()
    (first,) = book.opened()
    notified(book, [first])
    for turn in range(30):
        book.must("a", book.shifting(Level.PARTIAL))
        draft = book.draft("chat", "web", f"1.{turn}", NoticeKind.WORSENED)
        book.must("a", book.shifting(Level.DOWN, drafts=(draft,)))
        notified(book, book.items(1))
    rows = book.items(1)
    assert len(rows) == 3
    assert (rows[0].id, rows[1].order, rows[2].order) == (first.id, 2, 31)


def test_a_failing_channel_stays_so_when_its_alerts_become_a_digest() -> None:
    """A new digest has not failed yet, but its members have."""
    book = Book()
    items = [book.opened(name)[0] for name in ("web", "api")]
    book.claim(items[0])
    book.settle(items[0], Outcome.REJECTED)
    config = settings(service("web"), service("api"))
    assert [subject for subject, _ in channel_verdicts(book.state, config, instant(301.0))] == [
        "channel/chat"
    ]
    digest_of(book, items)
    (verdict,) = (one for _, one in channel_verdicts(book.state, config, instant(301.0)))
    assert verdict.level is Level.DOWN


@pytest.mark.parametrize(
    ("gate", "pruning_ones"),
    [(RARE_PRUNING_SINCE - 1, [*range(1, 11)]), (RARE_PRUNING_SINCE, [3, 6, 8, 9, 10])],
)
def test_in_a_large_outage_every_closing_cancels_and_only_some_prune(
    gate: int, pruning_ones: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Half of the unsent alerts are in a digest."""
    monkeypatch.setattr(pruning, "LARGE", 2)
    monkeypatch.setattr(pruning, "CLOSINGS_PER_PRUNING", 3)
    book, pruned_by, prune = Book(), [], pruning._pruned
    book.state = replace(book.state, gate=gate)
    items = [book.opened(f"s{number}")[0] for number in range(10)]
    digest = digest_of(book, items[:5])
    monkeypatch.setattr(pruning, "_pruned", lambda state: pruned_by.append(item.incident) or prune(state))
    for item in items:
        book.closed(item.service)
        assert [one.stage for one in book.items(item.incident)] == [Stage.CANCELLED]
        assert book.item(digest).members == digest.members[item.incident :]
    assert book.state.queued() == []
    assert pruned_by == pruning_ones


@pytest.mark.parametrize(("gate", "prunings"), [(RARE_PRUNING_SINCE - 1, 9), (RARE_PRUNING_SINCE, 3)])
def test_in_a_large_outage_only_some_withdrawals_prune(
    gate: int, prunings: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pruning, "LARGE", 2)
    monkeypatch.setattr(pruning, "DROPS_PER_PRUNING", 3)
    book, pruned, prune = Book(), [], pruning._pruned
    book.state = replace(book.state, gate=gate)
    monkeypatch.setattr(pruning, "_pruned", lambda state: pruned.append(state) or prune(state))
    for item in [book.opened(f"s{number}")[0] for number in range(9)]:
        book.must("a", c.Drop(epoch=1, id=item.id, reason="silenced", policy_rev=book.state.policy_rev))
    assert book.state.queued() == []
    assert len(pruned) == prunings
