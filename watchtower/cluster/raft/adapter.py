"""The adapter to pysyncobj, which replaces its sockets, poller, pickles, fork and files.

`Consensus` is one SyncObj with our journal, our snapshots and the guard as its transport. Access to its
private attributes is in internals.py.
"""

from __future__ import annotations

import logging
import random
import zlib
from collections.abc import Callable, Generator
from functools import partial
from typing import Any, Final

import pysyncobj.syncobj as syncobj_module
from isal import isal_zlib
from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf
from pysyncobj.config import SERIALIZER_STATE
from pysyncobj.monotonic import monotonic
from pysyncobj.node import Node

from watchtower.cluster.net.frames import BATCH_BYTES_MAX, CHUNK_BYTES_MAX
from watchtower.cluster.raft.guard import GuardTransport
from watchtower.cluster.raft.internals import Internals, check_version, now_s
from watchtower.cluster.raft.replica import Replica
from watchtower.cluster.storage.disk import reason
from watchtower.cluster.storage.journal import DamageError, Journal, LogEntry
from watchtower.cluster.storage.pieces import PIECE_BYTES
from watchtower.cluster.storage.snapshot import (
    SNAPSHOT_BYTES_MAX,
    UNPACKED_BYTES_MAX,
    Content,
    SnapshotStore,
    decode,
    encode,
)
from watchtower.core.commands import Answer
from watchtower.core.settings import Timing
from watchtower.errors import ClusterError

_log = logging.getLogger(__name__)

Chunk = tuple[bytes, bool, bool]
"""Bytes, whether they are the first of a snapshot, whether they are the last."""
_AGAIN_S: Final = 10.0
"""Delay after a failed snapshot, so that a full disk does not cause a busy loop."""
_FAST: Final = 1
"""zlib's level: a state is mostly repetition, and the link to a small witness may be slow."""
_NONE_RUNNING: Final = (SERIALIZER_STATE.NOT_SERIALIZING, None)

_QUEUE_MAX: Final = 10_000
_COMPACT_ENTRIES: Final = 5_000
_COMPACT_EVERY_S: Final = 300


class Consensus:
    """One SyncObj, confined to the thread that ticks it. `send` returns False if it cannot transmit."""

    def __init__(
        self,
        *,
        me: str,
        partners: tuple[str, ...],
        replica: Replica,
        journal: Journal,
        disk_id: str,
        exchange: SnapshotExchange,
        timing: Timing,
        send: Callable[[str, dict[str, Any]], bool],
    ) -> None:
        patch_pysyncobj()
        self._replica = replica
        guard = partial(
            GuardTransport,
            send=send,
            is_halted=lambda: bool(replica.halted),
            applied=lambda: replica.state,
            journal=journal,
            disk_id=disk_id,
            stickiness_s=timing.raft_min_s,
            silence_s=timing.raft_max_s,
        )
        self._object = SyncObj(
            Member(me),
            [Member(name) for name in partners],
            _configuration(journal, exchange, timing),
            consumers=[replica],
            nodeClass=Member,
            transportClass=guard,
        )
        self.inside = Internals(self._object)
        self.inside.disable_dump_file()
        self.guard: GuardTransport = self.inside.transport
        self.guard.attach(self.inside)

    def tick(self, gather_s: float = 0.0) -> None:
        """One pass: elections, commits, applying, sending. Raises OSError if the disk is not writable.

        New entries leave in one message. They wait `gather_s` for others, unless a commit must be sent.
        """
        committed, tail = self.inside.commit_index, self.inside.tail
        # Send before the commit waits for the disk: entries share its sync, and followers write meanwhile.
        self.inside.take_proposals()
        if self.inside.tail != tail:
            self.inside.replicate(gather_s)
        self.guard.before_tick()
        try:
            self._object.doTick(0)
        except OSError:
            # Roll back: this peer's copy of the entries does not count until it is durable.
            self.inside.commit_index = max(committed, self.inside.applied_index)
            raise
        if self.inside.commit_index != committed and self.inside.role == "leader":
            self.inside.replicate()

    def propose(self, text: str, done: Callable[[Answer | None], None]) -> None:
        """Queue a command. `done` gets the answer once it is applied here, or None if that is unknown.

        `done` may never be called (a snapshot can skip the entry), so the caller needs a timeout.
        """

        def answered(answer: Answer | None, reason: int) -> None:
            done(answer if reason == FAIL_REASON.SUCCESS else None)

        self._replica.apply_entry(text, callback=answered)

    def hand_over(self, to: str = "") -> bool:
        """As leader, ask `to`, or the follower that is furthest along, to take over. False if it lags."""
        reasons: list[int] = []
        self._object.transferLeadership(self.inside.partners.get(to), lambda _, why: reasons.append(why))
        return reasons == [FAIL_REASON.SUCCESS]

    def compact(self) -> None:
        """Write a snapshot and shorten the log at the next tick."""
        self._object.forceLogCompaction()

    def set_members(self, names: tuple[str, ...], me: str) -> None:
        """Replace the members of the cluster."""
        present = self.inside.partners
        for name in sorted(set(names) - set(present) - {me}):
            self.inside.change_partner("add", name)
        for name in sorted(set(present) - set(names)):
            self.inside.change_partner("rem", name)

    def close(self) -> None:
        """Destroy the SyncObj. The caller owns the journal."""
        self._object.destroy()


def _configuration(journal: Journal, exchange: SnapshotExchange, timing: Timing) -> SyncObjConf:
    """Settings of pysyncobj. Elections may be slow: failover time is dominated by the lease."""
    # A leader that cannot reach a majority must step down before the others may elect another one.
    if timing.fallback_s > timing.raft_min_s:
        raise ClusterError("the leader's fallback must not be longer than the shortest election timeout")
    return SyncObjConf(
        autoTick=False,
        appendEntriesUseBatch=True,  # Consensus.tick sends them
        commandsWaitLeader=False,
        commandsQueueSize=_QUEUE_MAX,
        appendEntriesPeriod=timing.heartbeat_s,
        raftMinTimeout=timing.raft_min_s,
        raftMaxTimeout=timing.raft_max_s,
        leaderFallbackTimeout=timing.fallback_s,
        connectionTimeout=timing.raft_max_s,
        appendEntriesBatchSizeBytes=BATCH_BYTES_MAX,
        logCompactionMinEntries=_COMPACT_ENTRIES,
        logCompactionMinTime=_COMPACT_EVERY_S,
        logCompactionBatchSize=CHUNK_BYTES_MAX,
        dynamicMembershipChange=False,
        useFork=False,
        journalFile=journal,
        fullDumpFile="snapshot",  # only has to be something: disable_dump_file
        serializer=exchange,
        deserializer=exchange.deserialize,
    )


class _PlainCommands:
    """Replaces pysyncobj's pickle: a command is the UTF-8 argument of the only replicated method.

    `loads` never raises, because an exception while applying would stop every peer permanently.
    """

    @staticmethod
    def dumps(command: tuple[int, tuple[str]]) -> bytes:
        method, (text,) = command
        if method != 0:
            raise TypeError("there is exactly one replicated method")
        return text.encode()

    @staticmethod
    def loads(raw: bytes) -> tuple[int, tuple[str]]:
        return 0, (raw.decode("utf-8", "replace"),)


class _NoPoller:
    """pysyncobj never waits for anything: our own loop does."""

    def poll(self, _timeout: float) -> None:
        """Return at once."""


class Member(Node):  # type: ignore[misc] # pysyncobj is untyped
    """A peer as pysyncobj knows it, by name. Sets of them have the same order in every process."""

    def __hash__(self) -> int:
        return zlib.crc32(str(self.id).encode())


def patch_pysyncobj() -> None:
    """Install our replacements in pysyncobj. Idempotent. Raises ClusterError for an unsupported version."""
    check_version()
    syncobj_module.pickle = _PlainCommands
    syncobj_module.createPoller = lambda _kind: _NoPoller()
    syncobj_module.PIPE_NOTIFIER_ENABLED = False
    # The configuration holds the journal and serializer objects themselves.
    syncobj_module.createJournal = lambda journal: journal
    syncobj_module.Serializer = lambda _file, _batch, _fork, serializer, *_: serializer


def use(*, now_s: Callable[[], float] = monotonic, dice: Any = random) -> None:
    """Replace the clock and random source of every SyncObj in this process, for the simulation."""
    syncobj_module.monotonicTime = now_s
    syncobj_module.random = dice


class SnapshotExchange:
    """pysyncobj's Serializer: writes snapshots, sends them to lagging peers and receives them from leaders.

    A received snapshot that is invalid or cannot be written is refused, and the leader resends it. So is one
    whose last entry is already in the log: installing it would drop later entries that were acknowledged.

    A large snapshot is written in steps, one in each tick. `state_bytes` is the size of the last snapshot,
    `stall_s` its longest step, and `trouble` "" or why it failed.
    """

    def __init__(self, snapshots: SnapshotStore, replica: Replica, cluster: str) -> None:
        self._snapshots = snapshots
        self._replica = replica
        self._cluster = cluster
        self._outcome: tuple[int, int | None] = _NONE_RUNNING
        self._writing: tuple[int, Generator[None, None, int]] | None = None
        self._packed = b""
        """The newest snapshot, compressed, once a peer has needed it."""
        self._sent_bytes: dict[Any, int] = {}
        self._incoming: list[bytes] | None = None
        self._incoming_bytes = 0
        self._taken: Content | None = None
        self._not_before_s = 0.0
        self.state_bytes = 0
        self.stall_s = 0.0
        self.trouble = ""

    @property
    def is_writing(self) -> bool:
        """True while a snapshot needs further ticks."""
        return self._writing is not None

    def checkSerializing(self) -> tuple[int, int | None]:  # noqa: N802 - pysyncobj's name
        """Return the outcome of the last `serialize`, once. After a failure, delay the next one."""
        if self._writing is not None:
            self._continue(*self._writing)
        outcome, self._outcome = self._outcome, _NONE_RUNNING
        if outcome is _NONE_RUNNING and (self.is_writing or now_s() < self._not_before_s):
            return SERIALIZER_STATE.SERIALIZING, None
        return outcome

    def serialize(self, data: tuple[Any, LogEntry, LogEntry, Any], id: int) -> None:  # noqa: A002 - pysyncobj's name
        """Write the replica's state as the newest snapshot; `checkSerializing` returns the outcome."""
        _, last, before, _ = data
        self._writing, self.stall_s = (id, self._snapshots.write_in_steps(self._content(last, before))), 0.0
        self._continue(*self._writing)

    def _continue(self, index: int, steps: Generator[None, None, int]) -> None:
        # Whatever a step raises ends the snapshot: exhausted steps would later look like a success.
        begun_s, self._writing = now_s(), None
        try:
            next(steps)
            self._writing = index, steps
        except StopIteration as end:
            self._note_written(end.value)
            self._outcome, self._not_before_s = (SERIALIZER_STATE.SUCCESS, index), 0.0
        except OSError as error:
            self._note_failure(error)
            self._outcome, self._not_before_s = (SERIALIZER_STATE.FAILED, index), now_s() + _AGAIN_S
        self.stall_s = max(self.stall_s, now_s() - begun_s)

    def rewrite(self, last: LogEntry, before: LogEntry) -> None:
        """The file is gone: write the replica's state, which ends with these entries."""
        self._write(encode(self._content(last, before)))

    def _content(self, last: LogEntry, before: LogEntry) -> Content:
        return Content(cluster=self._cluster, last=last, before=before, state=self._replica.state)

    def _write(self, raw: bytes) -> bool:
        self._writing = None  # it is older, and uses the same file
        try:
            self._snapshots.write(raw)
        except OSError as error:
            self._note_failure(error)
            return False
        self._note_written(len(raw))
        return True

    def _note_written(self, size_bytes: int) -> None:
        self.state_bytes, self.trouble = size_bytes, ""
        # Restart transfers of the older snapshot: the log no longer continues from it.
        self._packed, self._sent_bytes = b"", {}

    def _note_failure(self, error: OSError) -> None:
        if self.trouble != reason(error):
            _log.error("A snapshot cannot be written: %s.", reason(error))
        self.trouble = reason(error)

    def deserialize(self) -> tuple[None, LogEntry, LogEntry, list[Any]]:
        """Load the newest snapshot into the replica.

        pysyncobj swallows exceptions from this method, so a failure also halts the replica: a peer with a
        partial state must not respond.
        """
        content, self._taken = self._taken, None
        try:
            content = content or self._snapshots.load()
        except (DamageError, ClusterError, OSError) as error:
            self._replica.halt(f"the snapshot {error}")
            raise
        if content is None:
            self._replica.halt("the snapshot is missing")
            raise ClusterError(self._replica.halted)
        self._replica.state = content.state
        return None, content.last, content.before, []

    def getTransmissionData(self, transmissionID: Any) -> Chunk | None:  # noqa: N802, N803 - pysyncobj's names
        """The next part of the newest snapshot for one peer; None when there is none to send."""
        self._packed = self._packed or self._pack()
        if not self._packed:
            return None
        begin = self._sent_bytes.pop(transmissionID, 0)
        end = begin + CHUNK_BYTES_MAX
        if end < len(self._packed):
            self._sent_bytes[transmissionID] = end
        return self._packed[begin:end], begin == 0, end >= len(self._packed)

    def _pack(self) -> bytes:
        try:
            raw = self._snapshots.raw()
        except OSError as error:
            _log.error("The snapshot cannot be read: %s.", reason(error))
            return b""
        if not raw:
            return b""
        # zlib would hold up the leader for a second. ISA-L writes the same format several times as fast, but
        # its bytes can differ between processors, and the simulation must repeat anywhere.
        return isal_zlib.compress(raw, _FAST) if len(raw) > PIECE_BYTES else zlib.compress(raw, _FAST)

    def cancelTransmisstion(self, id: Any) -> None:  # noqa: N802, A002 - pysyncobj's names
        """Cancel the transfer to a disconnected peer."""
        self._sent_bytes.pop(id, None)

    def setTransmissionData(self, data: Chunk | None) -> bool:  # noqa: N802 - pysyncobj's name
        """Receive one chunk of a leader's snapshot. True once it is complete, valid and durable."""
        packed = self._gather(data)
        if packed is None:
            return False
        try:
            raw = _unpacked(packed)
            content = decode(raw, self._cluster)
        except (DamageError, ClusterError) as error:
            _log.warning("A snapshot that a leader sent %s: refused.", error)
            return False
        if self._snapshots.is_in_log(content.last) or not self._write(raw):
            return False
        self._taken = content
        return True

    def _gather(self, data: Chunk | None) -> bytes | None:
        """The whole snapshot, once its last part is there."""
        if data is None:
            return None
        chunk, is_first, is_last = data
        if is_first:
            self._incoming, self._incoming_bytes = [], 0
        if self._incoming is None:
            return None
        self._incoming.append(chunk)
        self._incoming_bytes += len(chunk)
        if self._incoming_bytes > SNAPSHOT_BYTES_MAX:
            _log.warning(
                "A snapshot that a leader sent is longer than %d bytes: refused.", SNAPSHOT_BYTES_MAX
            )
            self._incoming = None
        if self._incoming is None or not is_last:
            return None
        raw, self._incoming = b"".join(self._incoming), None
        return raw


def _unpacked(packed: bytes) -> bytes:
    """Decompress a received snapshot. Raises DamageError if it is incomplete or too large."""
    unpacking = zlib.decompressobj()
    try:
        raw = unpacking.decompress(packed, UNPACKED_BYTES_MAX + 1)
    except zlib.error as error:
        raise DamageError("was damaged in transit") from error
    if len(raw) > UNPACKED_BYTES_MAX or not unpacking.eof:
        raise DamageError("is too large or incomplete")
    return raw
