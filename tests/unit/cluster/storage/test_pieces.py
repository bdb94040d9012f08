"""A large state is encoded and written in pieces, with the same result as at once."""

from __future__ import annotations

from itertools import count
from random import Random

import msgspec
import pytest
from pysyncobj.config import SERIALIZER_STATE
from support.core.builders import service, settings
from support.core.storms import Storm
from support.raft.sim_disk import SimDisk
from support.raft.storage import Memory, history, snapshot_of, state_after, used_disk

from watchtower.cluster.raft import adapter
from watchtower.cluster.storage import pieces


@pytest.fixture(autouse=True)
def _small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pieces, "PIECE_BYTES", 100)
    monkeypatch.setattr(adapter, "PIECE_BYTES", 100)
    monkeypatch.setattr(pieces, "_ROWS", 2)


def test_the_pieces_are_the_bytes_of_earlier_releases() -> None:
    names = ["z", "é", "a10", "a1", "B", "\U0001f600", "\uff21", 'q"']
    storm = Storm(settings(*map(service, names)))
    storm.vote(names)
    storm.run(5.0)
    state = storm.book.state
    assert len(state.incidents) == len(names)
    found, are_last = zip(*pieces.json_pieces(state), strict=True)
    assert b"".join(found) == msgspec.json.encode(state)
    assert are_last.index(True) == len(found) - 1
    assert max(map(len, found)) < sum(map(len, found)) / 5
    for value in (msgspec.structs.replace(state, incidents={}), sorted(state.incidents.items())):
        ordered = b"".join(piece for piece, _ in pieces.json_pieces(value, is_sorted=True))
        assert ordered == msgspec.json.encode(value, order="deterministic")


def writing(steps: int) -> Memory:
    """A peer that has taken this many further steps of a snapshot."""
    disk, entries = used_disk()
    memory = Memory(disk)
    memory.replica.state, memory.applied = memory.replay(), entries[-1][1]
    memory.exchange.serialize((None, entries[-1], entries[-2], None), entries[-2][1])
    for _ in range(steps):
        memory.exchange.checkSerializing()
    return memory


def unfinished_steps() -> range:
    """Every number of steps after which the snapshot is not complete."""
    steps = next(steps for steps in count() if not writing(steps).exchange.is_writing)
    assert steps > 4
    return range(steps)


def test_a_snapshot_has_the_state_of_its_first_step_and_can_be_sent() -> None:
    memory = writing(0)
    state, memory.replica.state = memory.replica.state, state_after(history(2))
    while (outcome := memory.exchange.checkSerializing()[0]) == SERIALIZER_STATE.SERIALIZING:
        memory.exchange.getTransmissionData("b")
    assert outcome == SERIALIZER_STATE.SUCCESS
    other = Memory(SimDisk())
    assert other.exchange.setTransmissionData(memory.exchange.getTransmissionData("b"))
    other.exchange.deserialize()
    assert other.replica.state == state


def test_a_crash_or_a_full_disk_between_any_two_steps_loses_nothing() -> None:
    for steps in unfinished_steps():
        crashed, full = writing(steps), writing(steps)
        crashed.disk.crash(Random(steps))  # noqa: S311 - the same in every run
        full.disk.full = True
        while full.exchange.is_writing:
            outcome = full.exchange.checkSerializing()[0]
        assert outcome == SERIALIZER_STATE.FAILED
        full.disk.full = False
        for memory in (crashed, full):
            assert Memory(memory.disk).replay() == memory.replica.state


def test_the_snapshot_of_a_leader_ends_an_unfinished_one() -> None:
    for steps in unfinished_steps():
        memory, raw = writing(steps), snapshot_of(history(90))
        assert memory.install(raw)
        assert memory.exchange.checkSerializing()[0] == SERIALIZER_STATE.NOT_SERIALIZING
        assert memory.disk.content("snapshot") == raw
