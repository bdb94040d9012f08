"""Checkpoints are periodic hashes of the state. Equal states have equal hashes, however they arose."""

from __future__ import annotations

import msgspec
import pytest
from support.core.builders import Book

from watchtower.cluster.raft import replica as replicas
from watchtower.cluster.raft.replica import CHECK_EVERY, Replica, hash_of
from watchtower.core.commands import Ping, encode
from watchtower.core.model import Incident, Level, State


def state(*names: str) -> State:
    """A state with an incident of each service, written in this order."""
    incidents = {
        number: Incident(
            number=number, service=name, level=Level.DOWN, reason="", since_wall=1.0, opened_wall=1.0
        )
        for number, name in ((int(name), name) for name in names)
    }
    return State(incidents=incidents)


def test_equal_states_have_equal_hashes_whatever_their_order() -> None:
    """A snapshot need not hold a mapping in the order in which it was made."""
    assert hash_of(state("2", "10", "1")) == hash_of(state("1", "2", "10"))
    assert hash_of(state("1", "2")) != hash_of(state("1", "3"))
    restored = msgspec.json.decode(msgspec.json.encode(state("2", "1")), type=State)
    assert hash_of(restored) == hash_of(state("1", "2"))


def applied(replica: Replica, entries: int) -> None:
    """Let the replica apply this many entries."""
    book = Book()
    for _ in range(entries):
        replica.apply_entry(encode(book.entry("a", Ping(service="job", at_wall=1.0))), _doApply=True)


def test_checkpoints_are_made_periodically() -> None:
    """Between two checkpoints, the older one is reported."""
    early, late = Replica(), Replica()
    applied(early, CHECK_EVERY - 1)
    applied(late, 2 * CHECK_EVERY - 1)
    assert early.checkpoint is None
    assert late.checkpoint is not None
    assert late.checkpoint.entries == CHECK_EVERY


def test_a_state_that_cannot_be_hashed_does_not_stop_the_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    """Applying goes on; the failure is counted."""

    def broken(*_: object, is_sorted: bool) -> str:
        raise TypeError("planned")

    monkeypatch.setattr(replicas, "json_pieces", broken)
    replica = Replica()
    applied(replica, CHECK_EVERY + 1)
    assert (replica.failures, replica.state.entries, replica.checkpoint) == (1, CHECK_EVERY + 1, None)
