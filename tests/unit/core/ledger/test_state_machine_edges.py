"""Edge cases of the ledger: everything that a command writes, and refusals that random tests miss.

These cases complement test_state_machine.py. Each detects a mutant (see tests/mutation).
"""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, down

from watchtower.core import commands as c
from watchtower.core.commands import Answer, Command
from watchtower.core.ledger.peers import BLIND_GAP_S
from watchtower.core.model import Checkpoint, ConfigInForce, Heartbeat, Level, Opinion, PeerRow


def reported() -> Book:
    """A cluster in which b has sent a report with every field set."""
    book = Book()
    mark = Checkpoint(entries=512, hash="f00d")
    book.report(
        "b", {"web": down()}, default=Opinion.UP, unhealthy_reason="dns", members_gen=1, checkpoint=mark
    )
    return book


def test_a_join_begins_a_row() -> None:
    """A join keeps the membership that the earlier session confirmed, and records who joined and when."""
    book = reported()
    book.must("b", c.Join(boot_id="new", version="2", command_version=7, at_wall=WALL + 9))
    row = PeerRow(
        session=2, boot_id="new", version="2", command_version=7, joined_wall=WALL + 9, members_gen=1
    )
    assert book.state.row("b") == row


def test_gone_keeps_the_peer_but_drops_its_votes() -> None:
    """A peer declared gone has another session and no vote left; what it confirmed and its times stay."""
    book = reported()
    book.must("a", c.Gone(epoch=1, peer="b", peer_session=1))
    row = PeerRow(
        session=2,
        version="1",
        command_version=book.state.gate,
        joined_wall=WALL,
        reported_wall=WALL,
        members_gen=1,
    )
    assert book.state.row("b") == row


def test_a_change_of_everything_raises_the_revisions_by_one() -> None:
    """One step for every service, whether a peer turns all its votes or the config in force changes."""
    book = Book()
    before = book.state.rev_base
    book.report("b", default=Opinion.DOWN)
    assert book.state.rev_base == before + 1
    book.must("a", c.Activate(epoch=1, gen=1, config_hash="h2", at_wall=WALL + 5))
    assert book.state.rev_base == before + 2
    assert book.state.config == ConfigInForce(gen=2, hash="h2", at_wall=WALL + 5)


def test_the_watch_tolerates_a_gap_of_exactly_the_limit() -> None:
    """Thirty seconds between two reports of the alerter are one watch still."""
    book = Book()
    book.report("a", at_wall=WALL)
    book.report("a", at_wall=WALL + BLIND_GAP_S)
    assert book.state.watch.since_wall == WALL
    book.report("a", at_wall=WALL + 2 * BLIND_GAP_S + 0.5)
    assert book.state.watch.since_wall == WALL + 2 * BLIND_GAP_S + 0.5


def test_the_first_ping_has_none_before_it() -> None:
    """The time of the previous ping is stored as 0."""
    book = Book()
    book.must("a", c.Ping(service="backup", at_wall=WALL))
    assert book.state.heartbeats == {"backup": Heartbeat(at_wall=WALL, previous_wall=0.0)}


@pytest.mark.parametrize("late_s", [0, 1])
def test_a_ping_that_changes_nothing_is_accepted(late_s: int) -> None:
    book = Book()
    book.must("a", c.Ping(service="backup", at_wall=WALL))
    answer = book.do("b", c.Ping(service="backup", at_wall=WALL - late_s))
    assert answer == Answer(ok=True, reason="a later ping is known")


def test_a_new_epoch_counts_its_own_renewals() -> None:
    """The count restarts at zero when another peer takes the lease."""
    book = Book()
    book.must("a", c.Renew(epoch=1, length_ms=3000, id="second"))
    book.lease("b")
    assert (book.state.lease.epoch, book.state.lease.renewals) == (2, 0)


@pytest.mark.parametrize("kind", ["shift", "close"])
def test_a_row_without_its_incident_is_refused(kind: str) -> None:
    """No log leads to an open row whose incident is not there; if one does, apply refuses and goes on."""
    book = Book()
    book.opened()
    command: Command = book.closing() if kind == "close" else book.shifting(Level.PARTIAL)
    book.state = replace(book.state, incidents={})
    assert book.do("a", command) == Answer(ok=False, reason="no open incident")


@pytest.mark.parametrize(
    ("by", "epoch", "reason"),
    [("b", 1, "epoch 1 is held by a"), ("a", 0, "epoch 0 is not the current 1")],
)
def test_only_the_alerter_enqueues(by: str, epoch: int, reason: str) -> None:
    """A further notification of an open incident is the alerter's to enqueue, and only in its epoch."""
    book = Book()
    book.opened()
    draft = book.draft("mail", "web", "1")
    answer = book.do(by, c.Enqueue(epoch=epoch, incident=1, draft=draft, at_wall=WALL))
    assert answer == Answer(ok=False, reason=reason)
