"""The archive gets all that leaves the ledger, noise displaces no outage, and all copies become equal."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest
from msgspec.structs import replace
from support.core.builders import Book
from support.history.incidents import NOON, ended

from watchtower.core import commands as c
from watchtower.core.history.archive import INCIDENTS_MAX, NOISE_MAX, Archive, Record, changed_records
from watchtower.core.history.spans import DAY_S, Cursor
from watchtower.core.ledger import pruning
from watchtower.core.model import Incident, Muted, MuteReason, Note, Outcome, Severity, Stage
from watchtower.core.versions import ARCHIVE_NOTES_SINCE, BATCHES_SINCE
from watchtower.history.files import pages_of

NOTE = Note(by="jane", text="rolled back", at_wall=NOON)
NOISE: dict[str, Callable[[int], Incident]] = {
    "info": lambda n: ended(n, f"s{n}", severity=Severity.INFO),
    "unrouted": lambda n: ended(n, f"s{n}", muted=Muted(why=MuteReason.UNROUTED, text="")),
    "one service": lambda n: ended(n, "flaps"),
    "one alert name": lambda n: ended(n, f"alert/Throttled/pod{n}/{n:x}"),
}


def holding(*incidents: Incident) -> Archive:
    """An archive with these incidents."""
    archive = Archive()
    archive.take(incidents)
    return archive


def test_a_storm_that_ends_in_one_entry_is_kept() -> None:
    """Most of it is never in any state as resolved."""
    book, archive = Book(), Archive()
    book.state = replace(book.state, gate=BATCHES_SINCE)
    names = [f"s{n}" for n in range(450)]
    for name in names:
        book.opened(name, channels=())
    before = book.state
    archive.take(book.do("a", c.Batch(commands=tuple(book.closing(n) for n in names))).for_archive)
    assert (len(book.state.incidents), len(archive.numbers())) == (200, 250)
    archive.merge(changed_records(before, book.state, archive))
    assert sorted(archive.numbers()) == list(range(1, 451))


def test_notifications_stay_and_a_note_follows(monkeypatch: pytest.MonkeyPatch) -> None:
    """Earlier releases refuse a note on what they have dropped, so all do until those are gone."""
    monkeypatch.setattr(pruning, "CLOSED_KEPT", 1)
    book, archive = Book(), Archive()
    book.fails()
    for step in (book.opened, book.closed):
        before = book.state
        item = step()[-1]
        book.claim(item)
        book.settle(item, Outcome.ACCEPTED)
        archive.merge(changed_records(before, book.state, archive))
    book.opened("api")
    book.closed("api")
    book.state = replace(book.state, gate=ARCHIVE_NOTES_SINCE - 1)
    assert not book.do("b", c.AddNote(incident=1, note=NOTE)).ok
    book.state = replace(book.state, gate=ARCHIVE_NOTES_SINCE)
    assert not book.do("b", c.AddNote(incident=3, note=NOTE)).ok
    archive.take(book.do("b", c.AddNote(incident=1, note=NOTE)).for_archive * 2)
    record = archive.get(1)
    assert record is not None
    assert record.incident.notes == (NOTE,)
    assert [(one.kind, one.stage) for one in record.notifications] == [
        ("firing", Stage.DELIVERED),
        ("resolved", Stage.DELIVERED),
    ]


@pytest.mark.parametrize("kind", NOISE)
def test_noise_displaces_only_noise(kind: str) -> None:
    outages = [ended(n, f"real{n}", for_s=1) for n in range(1, 101)]
    archive = holding(*outages, *map(NOISE[kind], range(101, 2_000)))
    archive.take((ended(2_000, "flaps", for_s=3_600), replace(NOISE[kind](2_001), notes=(NOTE,))))
    archive.trim(0, (200, 100))
    assert {*range(1, 101), 2_000, 2_001} < set(archive.numbers())
    assert archive.units <= 252


def test_alerts_of_many_names_go_before_the_outage_of_a_service() -> None:
    archive = holding(*(ended(n, f"alert/Name{n}/0") for n in range(1, 300)), ended(300, for_s=1))
    archive.trim(0, (200, 100))
    assert (archive.units, archive.numbers()[-1]) == (200, 300)


@pytest.mark.slow
def test_storms_are_cut_before_quiet_days() -> None:
    """This uses the real limits, with four days on which 10,000 services failed."""
    storms = (ended(n + 3, f"s{n % 10_000}", NOON + n // 10_000 * DAY_S) for n in range(40_000))
    archive = holding(ended(1, at_wall=NOON - 80 * DAY_S), ended(2, at_wall=NOON + 9 * DAY_S), *storms)
    archive.trim(0)
    assert (archive.units, archive.numbers()[:2]) == (INCIDENTS_MAX, [1, 2])


def test_large_incidents_count_by_their_size() -> None:
    """This bounds the memory use."""
    archive = holding(*(ended(n, severity=Severity.INFO, reason="x" * 19_000) for n in range(1, 2_100)))
    archive.trim(0)
    assert len(archive.numbers()) == NOISE_MAX // 10


def test_an_incident_expires_by_its_end_and_does_not_return() -> None:
    """A peer that was away still offers it."""
    archive = holding(ended(1), ended(2, at_wall=NOON + 1, for_s=200 * DAY_S))
    archive.trim(int(NOON))
    archive.take((ended(1),))
    assert archive.numbers() == [2]


def test_a_reused_number_inherits_no_notes() -> None:
    """An incident that a restore has opened again keeps them."""
    old, other = ended(1, notes=(NOTE,)), ended(1, "api", NOON + 600)
    assert holding(old, other).get(1) == holding(other, old).get(1) == Record(other)
    longer = ended(1, closed_wall=NOON + 600)
    assert (
        holding(old, longer).get(1) == holding(longer, old).get(1) == Record(replace(longer, notes=(NOTE,)))
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(15))
def test_copies_converge_and_then_stop_changing(seed: int) -> None:
    """Three peers learn different parts in any order, far beyond the limits."""
    random, peers = Random(seed), [Archive(), Archive(), Archive()]  # noqa: S311 - a seeded test
    cursors = {(to, of): Cursor() for to in peers for of in peers if to is not of}

    def pull(to: Archive, of: Archive) -> None:
        to.trim(0, (120, 40))
        for records, cursor in pages_of(of, cursors[to, of]):
            to.merge(records)
            cursors[to, of] = cursor

    for number in range(1, 600):
        one = ended(
            number,
            random.choice(("flaps", "flaps", f"s{number % 20}")),
            NOON + random.randrange(3) * DAY_S,
            random.randrange(1, 99),
            severity=random.choice(list(Severity)),
            reason="x" * random.choice((1, 1, 3_000, 9_000)),
        )
        for peer in random.sample(peers, random.randint(1, 3)):
            peer.take((one,))
        if random.random() < 0.03:
            note = c.AddNote(incident=random.randint(1, number), note=replace(NOTE, text=str(number)))
            random.choice(peers).take((note,))
        if random.random() < 0.1:
            pull(*random.choice(list(cursors)))
    for pair in list(cursors) * 5:
        pull(*pair)
    versions = [peer.version for peer in peers]
    for pair in cursors:
        pull(*pair)
    assert versions == [peer.version for peer in peers]
    assert sorted(peers[0].numbers()) == sorted(peers[1].numbers()) == sorted(peers[2].numbers())
    assert all(peers[0].get(n) == peers[1].get(n) == peers[2].get(n) for n in peers[0].numbers())
