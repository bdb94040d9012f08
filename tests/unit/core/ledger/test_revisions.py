"""Revisions in the ledger: commands that come late, twice or on a stale base, and the history's limits."""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import replace
from support.core.builders import PEERS, WALL, Book

from watchtower.core import commands as c
from watchtower.core.ledger.revisions import REFUSED_KEPT, running_on
from watchtower.core.model import Outcome
from watchtower.core.records.revisions import (
    APPLIED_KEPT,
    SHARES_MAX,
    Handovers,
    PeerAnswer,
    Share,
    base_of,
    in_force,
)
from watchtower.core.versions import (
    LAST_FILE_SINCE,
    REVISION_DETAILS_SINCE,
    REVISIONS_SINCE,
    SHARED_REVISIONS_SINCE,
)

PROPOSAL = c.ProposeRevision(id="1", base=0, text_hash="t", by="jane", summary="+ shop", at_wall=WALL)
ACCEPT = c.AcceptRevision(epoch=2, number=1, away=(), channels=(), at_wall=WALL)
REFUSE = c.RefuseRevision(epoch=2, number=1, reason="no", at_wall=WALL)
ENACT = c.EnactRevision(epoch=2, number=1, at_wall=WALL)


@pytest.fixture
def book() -> Book:
    """A cluster in which revision 1 is proposed."""
    book = Book(gate=1)
    for peer in PEERS:
        book.must(peer, c.Join(boot_id="new", version="2", command_version=REVISIONS_SINCE, at_wall=WALL))
    book.lease("a")
    book.must("a", c.Gate(epoch=2, version=REVISIONS_SINCE))
    book.must("b", PROPOSAL)
    return book


def answer(book: Book, peers: str = "abc", number: int = 1, lacks: str = "") -> None:
    """These peers have checked the revision."""
    for peer in peers:
        book.must(peer, c.AnswerRevision(number=number, answer=PeerAnswer(lacks=lacks)))


def test_the_state_keeps_its_bytes_before_the_gate() -> None:
    """Older peers compare its hash."""
    book = Book(gate=1)
    assert "finish the upgrade" in book.do("a", PROPOSAL).reason
    assert b"revisions" not in msgspec.json.encode(book.state)


def test_one_revision_for_each_base(book: Book) -> None:
    """The second would undo the first unseen."""
    rival = replace(PROPOSAL, id="2")
    assert "revision 1 by jane is being applied" in book.do("c", rival).reason
    answer(book)
    book.must("a", ACCEPT)
    assert "changed in the meantime (revision 1)" in book.do("c", rival).reason
    assert not book.do("a", REFUSE).ok


def test_late_commands_do_not_touch_the_next_revision(book: Book) -> None:
    book.must("a", REFUSE)
    assert not book.do("b", PROPOSAL).ok
    book.must("b", replace(PROPOSAL, id="2"))
    assert not book.do("a", c.AnswerRevision(number=1, answer=PeerAnswer())).ok
    answer(book, number=2)
    assert not any(book.do("a", one).ok for one in (ACCEPT, REFUSE, ENACT, replace(ENACT, number=2)))


def test_acceptance_needs_the_alerter_a_majority_and_no_objection(book: Book) -> None:
    """An objection may overtake the alerter's decision."""
    answer(book, "a")
    assert not book.do("a", replace(ACCEPT, away=("b", "c"))).ok
    answer(book, "b")
    assert not book.do("a", ACCEPT).ok
    assert not book.do("b", replace(ACCEPT, away=("c",))).ok
    answer(book, "c", lacks="TOKEN is not set")
    assert not book.do("a", replace(ACCEPT, away=("c",))).ok
    assert not book.do("a", ACCEPT).ok


def test_it_records_who_missed_the_notice_and_shows_who_runs_it(book: Book) -> None:
    """A peer counts once it reports the number, also if it was away. The same hash is not enough."""
    answer(book, "ab")
    book.must("a", replace(ACCEPT, away=("c",), channels=("chat", "mail")))
    assert in_force(book.state.revisions) is None
    book.claim(book.items(0)[0])
    book.settle(book.items(0)[0], Outcome.ACCEPTED)
    book.must("a", ENACT)
    for peer, number in zip(PEERS, (1, msgspec.UNSET, 1), strict=True):
        book.report(peer, config_hash="h2", revision=number)
    revision = in_force(book.state.revisions)
    assert revision is not None
    assert (revision.unnotified, running_on(book.state, revision)) == (("mail",), ("a", "c"))
    assert running_on(book.state, replace(revision, number=2, text_hash="")) == ("b",)


def test_a_release_is_a_base_but_not_in_force(book: Book) -> None:
    """A second one has nothing to release."""
    answer(book)
    book.must("a", ACCEPT)
    book.must("a", replace(PROPOSAL, id="2", base=1, text_hash=""))
    answer(book, number=2)
    book.must("a", replace(ACCEPT, number=2))
    assert (in_force(book.state.revisions), base_of(book.state.revisions)) == (None, 2)
    assert "no revision is in force" in book.do("a", replace(PROPOSAL, id="3", base=2, text_hash="")).reason


def test_refusals_do_not_displace_applied_revisions(book: Book) -> None:
    """Sixty are applied, then sixty refused."""
    for number in range(1, 121):
        answer(book, number=number)
        book.must("a", replace(ACCEPT, number=number) if number <= 60 else replace(REFUSE, number=number))
        book.must("a", replace(PROPOSAL, id=str(number + 1), base=min(number, 60)))
    kept = [one.number for one in book.state.revisions or ()]
    assert kept == [*range(61 - APPLIED_KEPT, 61), *range(121 - REFUSED_KEPT, 122)]


@pytest.mark.parametrize(("version", "older"), [(LAST_FILE_SINCE - 1, []), (LAST_FILE_SINCE, [2])])
def test_edits_do_not_displace_the_last_file(version: int, older: list[int]) -> None:
    book = Book(gate=1)
    for peer in PEERS:
        book.must(peer, c.Join(boot_id="new", version="2", command_version=version, at_wall=WALL))
    book.lease("a")
    book.must("a", c.Gate(epoch=2, version=version))
    for number in range(1, 61):
        book.must("a", replace(PROPOSAL, id="file-" * (number <= 2) + str(number), base=number - 1))
        answer(book, number=number)
        book.must("a", replace(ACCEPT, number=number))
    assert [one.number for one in book.state.revisions or ()] == [*older, *range(61 - APPLIED_KEPT, 61)]


@pytest.mark.parametrize("version", [REVISION_DETAILS_SINCE - 1, REVISION_DETAILS_SINCE])
def test_a_new_channel_is_notified_once_after_the_switch(version: int) -> None:
    """Before its command version, the state has no trace of that."""
    book, is_known = Book(gate=1), version == REVISION_DETAILS_SINCE
    for peer in PEERS:
        book.must(peer, c.Join(boot_id="new", version="2", command_version=version, at_wall=WALL))
    book.lease("a")
    book.must("a", c.Gate(epoch=2, version=version))
    book.must("b", replace(PROPOSAL, local_hash="l", handovers=Handovers("cy is on call", ("cy",))))
    assert [key in msgspec.json.encode(book.state) for key in (b"local_hash", b"handovers")] == [is_known] * 2
    tell = c.NotifyNewcomers(epoch=2, number=1, channels=("cy",), at_wall=WALL)
    assert not book.do("a", tell).ok
    answer(book)
    book.must("a", ACCEPT)
    assert [book.do("a", tell).ok for _ in range(2)] == [is_known, False]
    assert [one.channel for one in book.state.notifications.values()] == ["cy"] * is_known


@pytest.mark.parametrize(
    ("version", "kept"), [(SHARED_REVISIONS_SINCE - 1, 0), (SHARED_REVISIONS_SINCE, SHARES_MAX)]
)
def test_shares_are_recorded_from_their_command_version_on(version: int, kept: int) -> None:
    book = Book(gate=1)
    for peer in PEERS:
        book.must(peer, c.Join(boot_id="new", version="2", command_version=version, at_wall=WALL))
    book.lease("a")
    book.must("a", c.Gate(epoch=2, version=version))
    book.must("b", replace(PROPOSAL, shares=(Share("bob", "shop", "+ shop"),) * (SHARES_MAX + 1)))
    state = msgspec.json.encode(book.state)
    assert (b"shares" in state, state.count(b"bob")) == (bool(kept), kept)
