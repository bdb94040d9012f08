"""The Raft engine without threads or a network: membership, elections, stepping down and returning."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import permutations
from random import Random

import pytest
from support.core.builders import HASH, WALL, Book, instant, settings
from support.raft.sim_disk import SimDisk

from watchtower.cluster.net.frames import Message
from watchtower.cluster.raft import adapter, replica
from watchtower.cluster.raft.engine import GATHER_S, Engine
from watchtower.cluster.raft.replica import Replica
from watchtower.cluster.storage import pieces
from watchtower.cluster.storage.folder import Storage
from watchtower.cluster.storage.snapshot import Content, encode
from watchtower.core import commands as c
from watchtower.core.model import Checkpoint, Instant, State
from watchtower.core.settings import LAN
from watchtower.errors import ClusterError

CONFIG = settings()
PEERS = ("a", "b", "c")


class StillClock:
    """It is always the same moment."""

    def now(self) -> Instant:
        """Both clocks."""
        return instant(100.0)


def started(disk: SimDisk) -> Engine:
    """Peer a of a, b, c on this disk."""
    storage = Storage(disk, cluster="test", peer="a", alone=False, new_id=lambda: "disk")

    def send(_peer: str, _message: Message) -> bool:
        return True

    return Engine(CONFIG, storage, Replica(), StillClock(), send)


def crashed(*commands: tuple[str, c.Command], commit_index: int) -> SimDisk:
    """The disk of a peer with a founded cluster and these commands in its log, partly committed."""
    disk, book = SimDisk(), Book()
    for by, command in commands:
        book.do(by, command)
    storage = Storage(disk, cluster="test", peer="a", alone=False, new_id=lambda: "disk")
    journal = storage.journal
    journal.set_quarantine("")
    journal.add(b"\1", 1, 0)
    for index, entry in enumerate(book.entries, start=2):
        journal.add(b"\0" + c.encode(entry).encode(), index, 1)
    journal.setCurrentTerm(1, "a")
    journal.setRaftCommitIndex(commit_index)
    journal._destroy()
    return disk


def report(seq: int = 1) -> c.Report:
    """A peer confirms the first members."""
    return c.Report(seq=seq, full=False, config_hash=HASH, at_wall=WALL, members_gen=1)


REMOVE = c.Resize(members=("a", "b"), members_gen=1, at_wall=WALL)


def test_the_members_are_those_of_the_file_until_a_cluster_is_founded() -> None:
    """Before the first entry there is nothing else to go by."""
    engine = started(SimDisk())
    engine.tick()
    assert engine.status.members == ("a", "b", "c")
    assert engine.status.quarantine == "its data folder is empty; waits for an answer from b, c"


@pytest.mark.parametrize("commit_index", [1, 5, 12])
def test_after_a_crash_a_peer_does_not_fall_behind_the_members_it_had_confirmed(commit_index: int) -> None:
    """What it knows as committed may be old: its log holds the change, and the others may have gone on."""
    disk = crashed(("a", report()), ("b", report()), ("a", REMOVE), commit_index=commit_index)
    engine = started(disk)
    assert engine.replica.state.members == ()
    engine.tick()
    assert engine.status.members == ("a", "b")


def test_a_change_that_the_ledger_refuses_changes_nothing() -> None:
    """It is in the log, but b had not confirmed the members before it."""
    disk = crashed(("a", report()), ("a", REMOVE), commit_index=1)
    engine = started(disk)
    engine.tick()
    assert engine.status.members == ("a", "b", "c")


def test_an_engine_on_a_full_disk_withdraws_and_reports_why() -> None:
    """It has no role and no leader, and proposes nothing until there is space again."""
    disk = crashed(commit_index=1)
    engine = started(disk)
    disk.full = True
    engine.connected("b")
    engine.received("b", {"type": "request_vote", "term": 9, "last_log_index": 99, "last_log_term": 8})
    fates: list[c.Answer | None] = []
    engine.propose("anything", fates.append)
    assert not engine.tick()
    assert (engine.status.role, engine.status.trouble) == ("follower", "no space left on device")
    assert fates == [None]
    disk.full = False
    engine._heal_at_s = 0.0
    assert engine.tick()
    assert engine.status.trouble == ""


def test_a_membership_change_that_another_leader_overwrote_has_no_effect() -> None:
    """It was never committed, so the applied members count again once it is truncated."""
    disk = crashed(("a", report()), ("b", report()), ("a", REMOVE), commit_index=1)
    engine = started(disk)
    tail = engine._consensus.inside.tail
    engine.connected("b")
    another = {"entries": [(b"\1", tail.index, 2)], "prevLogIdx": tail.index - 1, "prevLogTerm": 1}
    engine.received("b", {"type": "append_entries", "term": 2, "commit_index": 1, **another})
    engine.tick()
    assert engine.status.members == ("a", "b", "c")


def test_the_only_member_refuses_to_go_on_from_damage() -> None:
    """Whatever peers its file lists, none could refill it. This occurs between a rescue and a resize."""
    disk = SimDisk()
    storage = Storage(disk, cluster="test", peer="a", alone=False, new_id=lambda: "disk")
    state = Book(peers=("a",)).state
    before, last = (b"\1", 8, 3), (b"\1", 9, 3)
    storage.snapshots.write(encode(Content(cluster="test", last=last, before=before, state=state)))
    storage.journal.clear()
    storage.journal.add(*before)
    storage.journal.add(*last)
    storage.journal.set_quarantine("the journal is damaged at byte 99")
    storage.journal.flush()
    with pytest.raises(ClusterError, match="byte 99, and the cluster has no other member to copy from"):
        started(disk)


class Trio:
    """Three engines with instant links, on a clock that advances 50 ms per turn."""

    def __init__(self) -> None:
        self.clock_s = 1000.0
        adapter.use(now_s=lambda: self.clock_s, dice=Random(3))  # noqa: S311 - the same in every run
        self.flying: list[tuple[str, str, Message]] = []
        self.disks: list[SimDisk] = []
        self.engines = {me: self._engine(me) for me in PEERS}
        for me, other in permutations(PEERS, 2):
            self.engines[me].connected(other)
        self.turn(200)

    def _engine(self, me: str) -> Engine:
        disk = SimDisk()
        self.disks.append(disk)
        storage = Storage(disk, cluster="test", peer=me, alone=False, new_id=lambda: f"disk-{me}")

        def send(peer: str, message: Message) -> bool:
            self.flying.append((me, peer, message))
            return True

        return Engine(settings(me=me), storage, Replica(), self, send)

    def now(self) -> Instant:
        """Both clocks."""
        return instant(self.clock_s)

    def sleep(self, seconds: float) -> int:
        """Let time pass, and tick each engine only when that is due. Returns the number of ticks."""
        until_s = self.clock_s + seconds
        for ticks in range(10_000):
            while self.flying:
                self.deliver()
            engine = min(self.engines.values(), key=lambda engine: engine._due_s)
            self.clock_s = min(until_s, self.clock_s + engine.sleep_s)
            if self.clock_s == until_s:
                return ticks
            engine.tick()
        raise AssertionError("the engines do not sleep")

    def turn(self, times: int = 1) -> None:
        """Tick every engine, then deliver the messages."""
        for _ in range(times):
            self.clock_s += 0.05
            for engine in self.engines.values():
                engine.tick()
            self.deliver()

    def deliver(self) -> None:
        """Deliver the queued messages."""
        flying, self.flying = self.flying, []
        for me, peer, message in flying:
            self.engines[peer].received(me, message)

    @property
    def leader(self) -> str:
        """The one that leads."""
        (leader,) = [me for me, engine in self.engines.items() if engine.status.role == "leader"]
        return leader


@pytest.fixture
def trio() -> Iterator[Trio]:
    """Three engines with a leader; the clock is the real one again afterwards."""
    yield Trio()
    adapter.use()


def test_a_new_cluster_elects_a_leader_when_all_are_there(trio: Trio) -> None:
    """Three empty disks, all linked: nobody has anything to remember."""
    assert trio.leader in PEERS
    assert all(engine.status.quarantine == "" for engine in trio.engines.values())


def test_a_leader_that_hands_over_takes_no_more_proposals(trio: Trio) -> None:
    """Its successor must stay up to date, so proposals are refused meanwhile."""
    first, follower = trio.leader, next(me for me in PEERS if me != trio.leader)
    fates: list[c.Answer | None] = []
    trio.engines[follower].propose("from a follower", fates.append)
    trio.engines[follower].tick()
    reasons: list[str] = []
    trio.engines[first].transfer("", reasons.append)
    trio.engines[first].propose("from the leader", fates.append)
    assert fates == [None]
    last_index = trio.engines[first]._consensus.inside.tail.index
    trio.turn(10)
    assert reasons == [""]
    assert trio.leader != first
    assert trio.engines[trio.leader]._consensus.inside.tail.index == last_index + 1, "its own no-op"
    assert fates == [None, None]
    trio.engines[first].propose("afterwards", fates.append)
    trio.turn(10)
    assert fates[2:] == [c.Answer(ok=False, reason="not an entry")]


def test_a_transfer_waits_for_entries_in_flight(trio: Trio) -> None:
    """In a busy cluster, the successor is hardly ever up to date at the moment of the request."""
    leader, successor = trio.engines[trio.leader], next(me for me in PEERS if me != trio.leader)
    fates: list[c.Answer | None] = []
    reasons: list[str] = []
    leader.propose("in flight", fates.append)
    leader.transfer(successor, reasons.append)
    trio.sleep(0.1)
    assert (reasons, trio.leader) == ([""], successor)
    assert fates == [c.Answer(ok=False, reason="not an entry")]


def test_a_transfer_to_a_silent_peer_is_given_up(trio: Trio) -> None:
    """The leader says why, stays, and takes proposals again."""
    leader, silent = trio.engines[trio.leader], next(me for me in PEERS if me != trio.leader)
    fates: list[c.Answer | None] = []
    reasons: list[str] = []
    trio.engines[silent].received = lambda *_: None
    leader.propose("in flight", fates.append)
    leader.transfer(silent, reasons.append)
    leader.transfer(silent, reasons.append)
    trio.sleep(1.3)
    leader.disconnected(silent)
    leader.propose("afterwards", fates.append)
    trio.sleep(0.1)
    leader.transfer(silent, reasons.append)
    assert reasons == [
        "another transfer is in progress",
        f"{silent} did not catch up within 1 s",
        f"{silent} is not connected",
    ]
    assert fates == [c.Answer(ok=False, reason="not an entry")] * 2


def test_idle_engines_tick_only_for_heartbeats(trio: Trio) -> None:
    """The leader ticks once for each and stays. A follower ticks once a second at most."""
    term = trio.engines["a"].status.term
    assert trio.sleep(60) <= 60 / LAN.heartbeat_s + 2 * 60
    assert {engine.status.term for engine in trio.engines.values()} == {term}


def test_sleeping_engines_notice_a_cut_in_time_and_do_not_spin(trio: Trio) -> None:
    """Only their deadlines wake them then."""
    leader = trio.engines[trio.leader]
    trio.deliver = trio.flying.clear
    trio.sleep(LAN.fallback_s + 0.01)
    assert leader.status.role == "follower"
    trio.sleep(LAN.raft_max_s - LAN.fallback_s)
    assert {engine.status.leader for engine in trio.engines.values()} == {""}
    assert trio.sleep(60) < 3 * 60 * 4


@pytest.mark.parametrize(("after_tick_s", "syncs"), [(-0.01, 1), (0.5, 3)])
def test_entries_at_the_idle_tick_share_a_sync(trio: Trio, after_tick_s: float, syncs: int) -> None:
    """At other times none waits for another."""
    trio.sleep(2 + after_tick_s - trio.now().wall % 1)
    before, fates = [disk.syncs for disk in trio.disks], []
    for engine in trio.engines.values():
        engine.propose("anything", fates.append)
        trio.sleep(0.01)
    trio.sleep(GATHER_S)
    assert fates == [c.Answer(ok=False, reason="not an entry")] * 3
    assert [disk.syncs - syncs for disk in trio.disks] == before


def test_heartbeats_are_fewer_only_while_the_log_is_idle(trio: Trio) -> None:
    """A late commit, as on slow disks, or a second one soon after, brings the usual period back."""
    leader = trio.engines[trio.leader]
    for after_tick_s, factor in ((0.0, 1.5), (0.7, 1), (0.0, 1), (0.0, 1.5)):
        trio.sleep((after_tick_s - trio.now().wall) % 1)
        leader.propose("anything", lambda _: None)
        trio.sleep(0.04)
        assert leader.sleep_s == pytest.approx(factor * LAN.heartbeat_s, abs=0.05)


def test_a_backlog_that_takes_seconds_to_apply_causes_no_election(trio: Trio) -> None:
    """Heartbeats are sent and answered in between."""

    def slowly(state: State, _entry: c.Entry) -> tuple[State, c.Answer]:
        trio.clock_s += 0.03
        return state, c.Answer(ok=True)

    leader, fates = trio.engines[trio.leader], []
    term = leader.status.term
    for engine in trio.engines.values():
        engine.replica.apply = slowly
    for _ in range(100):
        leader.propose(c.encode(Book().entries[0]), fates.append)
    trio.sleep(20)
    assert (leader.status.role, leader.status.term, fates) == ("leader", term, [c.Answer(ok=True)] * 100)


@pytest.mark.parametrize(("pause_s", "stays"), [(1.1, True), (1.9, True), (5.0, False)])
def test_a_short_pause_of_all_peers_causes_no_election(trio: Trio, pause_s: float, stays: bool) -> None:
    term = trio.engines["a"].status.term
    trio.clock_s += pause_s
    for engine in trio.engines.values():
        engine.note_pause(pause_s)
    trio.sleep(10)
    assert (trio.engines[trio.leader].status.term == term) is stays


def test_peers_that_always_wake_late_still_notice_a_cut(trio: Trio) -> None:
    """The leader steps down, and the followers ask for an election."""
    leader = trio.leader
    for _ in range(12):
        trio.clock_s += 0.5
        for engine in trio.engines.values():
            engine.note_pause(0.5)
            engine.tick()
    assert trio.engines[leader].status.role == "follower"
    assert {me for me, _, message in trio.flying if message["type"] == "pre_vote"} >= set(PEERS) - {leader}


def test_a_large_state_is_hashed_and_saved_over_several_ticks(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The engine does not sleep between them."""
    monkeypatch.setattr(pieces, "PIECE_BYTES", 50)
    monkeypatch.setattr(replica, "CHECK_EVERY", 1)
    engine = trio.engines[trio.leader]
    engine.propose(c.encode(Book().entries[0]), lambda _: None)
    while not engine.replica.state.entries:
        trio.turn()
    assert engine.replica.is_hashing
    trio.sleep(0.001)
    assert engine.replica.checkpoint == Checkpoint(entries=1, hash=replica.hash_of(engine.replica.state))
    engine.compact()
    engine.tick()
    assert not engine.status.state_bytes
    trio.sleep(0.001)
    assert engine.status.state_bytes
