"""Edge cases of incidents, which compare everything that a transition writes.

These cases complement test_incidents.py. Each detects a mutant (see tests/mutation).
"""

from __future__ import annotations

from msgspec.structs import replace
from support.core.builders import WALL, Book

from watchtower.core.ledger.outbox import notification_id
from watchtower.core.model import Evidence, Level, NoticeKind, Opinion, Outcome, Step


def test_a_shift_brings_its_own_evidence() -> None:
    """What the peers saw at the shift replaces what they saw at the opening; the rest stays."""
    book = Book(gate=1)
    book.opened()
    before = book.state.incidents[1]
    seen = (Evidence(peer="b", opinion=Opinion.DEGRADED, text="slow"),)
    book.must("a", book.shifting(Level.PARTIAL, reason="less", evidence=seen, at_wall=WALL + 9))
    step = Step(at_wall=WALL + 9, level=Level.PARTIAL, reason="less")
    assert book.state.incidents[1] == replace(
        before, level=Level.PARTIAL, reason="less", evidence=seen, timeline=(*before.timeline, step)
    )


def test_the_recovery_has_the_id_that_every_peer_computes() -> None:
    """Like any other id, it is derived from the cluster, service, kind, incident and channel."""
    book = Book()
    (item,) = book.opened()
    book.claim(item)
    book.settle(item, Outcome.ACCEPTED)
    notified, end = book.closed()
    assert notified.id == item.id
    assert end.id == notification_id(book.state, "web", NoticeKind.RESOLVED, "1", "chat")
