"""One peer's Raft without threads, sockets or sleeps. Both the Raft thread and the simulation tick it.

It connects replica, journal, snapshots and the guarded SyncObj, follows the ledger's membership, and stops
participating while the disk is not writable. A failed tick is counted and logged; a halted replica is never
ticked again.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Final

from watchtower.cluster.frames import Message
from watchtower.cluster.inside import Tail, now_s
from watchtower.cluster.library import Consensus, SnapshotExchange
from watchtower.cluster.replica import Replica, after
from watchtower.cluster.storage import EMPTY, WITHOUT_OTHERS, Storage
from watchtower.cluster.transport import changes_members, term_at
from watchtower.core.commands import Answer, NewerVersion
from watchtower.core.settings import Settings
from watchtower.core.status import Clock, ClusterStatus
from watchtower.errors import ClusterError

_log = logging.getLogger(__name__)

LOG_BYTES_MAX: Final = 6 * 2**20
"""A longer journal is compacted: one batch must always hold the whole log (frames.BATCH_BYTES_MAX)."""
_COMPACT_AGAIN_S: Final = 10.0
_HEAL_EVERY_S: Final = 0.5
_ERRORS_PER_LINE: Final = 100
_HAND_OVER_S: Final = 0.5
"""A leader refuses proposals for this long after a handover, so that the successor's log stays complete."""

Done = Callable[[Answer | None], None]
Send = Callable[[str, Message], bool]


class Engine:
    """Raft of peer `settings.me`. Only `status` may be read outside the thread that ticks it.

    `send(peer, message)` transmits a message. Raises ClusterError if the files belong to another cluster or
    cannot be replayed.
    """

    def __init__(
        self, settings: Settings, storage: Storage, replica: Replica, clock: Clock, send: Send
    ) -> None:
        self._me = settings.me
        self._clock = clock
        self._storage = storage
        self.replica = replica
        cluster = settings.cluster
        self._exchange = SnapshotExchange(storage.snapshots, replica, cluster.name)
        journal = storage.journal
        self._configured = tuple(name for name in cluster.peer_names if name != settings.me)
        self._consensus = Consensus(
            me=settings.me,
            partners=self._configured,
            replica=replica,
            journal=journal,
            disk_id=storage.disk_id,
            exchange=self._exchange,
            timing=cluster.timing,
            send=send,
        )
        self._links: dict[str, bool] = dict.fromkeys(self._configured, False)
        self._remembered: tuple[Tail, tuple[str, ...]] = (Tail(term=0, index=0), ())
        self._committed = 0
        self._committed_boot = clock.now().boot
        self._heal_at_s = self._compact_at_s = self._hand_over_until_s = 0.0
        self._errors = 0
        self.rejected = 0
        self.namesakes: dict[str, str] = {}
        self.status = ClusterStatus()
        self._begin()

    def _begin(self) -> None:
        """Load the stored state into the replica. A sole member starts an election at once."""
        for finding in self._storage.findings:
            _log.warning("%s", finding)
        if self._storage.snapshots.exists:
            self._consensus.inside.load_snapshot()
        self._remember_members()
        self._follow_members()
        if self.replica.halted:
            raise ClusterError(self.replica.halted)
        if not self._consensus.inside.partners:
            # A sole member has no peer to recover from, even if the configuration lists others.
            reason = self._storage.journal.quarantine
            if reason not in ("", EMPTY):
                raise ClusterError(
                    f"{reason}, and the cluster has no other member to copy from: {WITHOUT_OTHERS}"
                )
            self._consensus.guard.begin_alone()
            self._consensus.inside.call_election()

    def tick(self) -> bool:
        """Run one pass. False if it failed or was skipped."""
        if self.replica.halted or not self._is_disk_writable():
            self.status = self._current_status()
            return False
        try:
            self._consensus.tick()
            self._follow_members()
            if self._storage.journal.size_bytes > LOG_BYTES_MAX and now_s() >= self._compact_at_s:
                self._compact_at_s = now_s() + _COMPACT_AGAIN_S
                self._consensus.compact()
        except OSError as error:
            _log.error("Cannot write the Raft state to disk: %s.", error.strerror or error)
            self.status = self._current_status()
            return False
        except Exception:  # noqa: BLE001 - the root of a tick: pysyncobj goes on with the next one
            if not self.replica.halted:
                self._errors += 1
                if self._errors % _ERRORS_PER_LINE == 1:
                    _log.exception("A Raft tick failed (%d so far).", self._errors)
            return False
        self.status = self._current_status()
        return True

    def batch(self) -> AbstractContextManager[None]:
        """What is received within the block shares one sync, at its end. Do not tick there."""
        return self._consensus.guard.one_flush()

    def propose(self, text: str, done: Done) -> None:
        """Propose one entry; `done` gets None at once when this peer cannot take part just now."""
        if self.replica.halted or self._storage.journal.trouble or self._hands_over() or not self._leader():
            done(None)
            return
        self._consensus.propose(text, done)

    def connected(self, peer: str) -> None:
        """A link to `peer` is up."""
        self._links[peer] = True
        self._consensus.guard.connected(peer)

    def disconnected(self, peer: str) -> None:
        """The link to `peer` is gone."""
        self._links[peer] = False
        if peer == self._consensus.inside.leader:
            self._consensus.inside.give_up_replies()
        self._consensus.guard.disconnected(peer)

    def received(self, peer: str, message: Message) -> None:
        """`peer` sent `message`."""
        if message["type"] == "apply_command" and self._hands_over():
            self._consensus.guard.refuse(peer, message["request_id"])
            return
        try:
            self._consensus.guard.received(peer, message)
        except OSError as error:
            _log.error("Cannot write to disk what peer %s sent: %s.", peer, error.strerror or error)

    def transfer(self, to: str = "") -> str:
        """Hand leadership to `to` or the most up-to-date follower. Returns "" or why it cannot.

        Proposals are refused until the handover completes or times out (Raft dissertation, 3.10).
        """
        self.tick()
        reason = self._consensus.hand_over(to)
        if not reason:
            self._hand_over_until_s = now_s() + _HAND_OVER_S
        return reason

    def _hands_over(self) -> bool:
        return now_s() < self._hand_over_until_s and self._consensus.inside.role == "leader"

    def compact(self) -> None:
        """Write a snapshot and shorten the log."""
        self._consensus.compact()

    def rewrite(self) -> None:
        """The data folder was deleted: write all of it again from memory."""
        journal, applied = self._storage.journal, self._consensus.inside.applied_index
        place = applied - journal[0][1] if len(journal) else 0
        if place > 0:
            self._exchange.rewrite(journal[place], journal[place - 1])
        try:
            self._storage.rewrite()
        except OSError as error:
            _log.error("The data folder cannot be written: %s.", error.strerror or error)

    def close(self) -> None:
        """Flush the journal. The caller closes the folder."""
        try:
            self._storage.journal.flush()
        except OSError as error:
            _log.error("The final state of Raft was not written: %s.", error.strerror or error)
        self._consensus.close()

    def _is_disk_writable(self) -> bool:
        """True if the journal is writable, retrying periodically. Until then this peer does not take part."""
        journal = self._storage.journal
        if not journal.trouble:
            return True
        if now_s() < self._heal_at_s:
            return False
        self._heal_at_s = now_s() + _HEAL_EVERY_S
        if not journal.heal():
            return False
        _log.warning("The Raft state can be written to disk again: this peer takes part again.")
        self._consensus.inside.put_off_election()
        return True

    def _remember_members(self) -> None:
        """Read membership changes from the unapplied log, so that a restart never reverts them."""
        inside = self._consensus.inside
        index = max(inside.applied_index, inside.log[0][1])
        ahead = [command for command, at, _ in inside.log if at > index]
        if not changes_members(ahead):
            return
        state = self.replica.state
        for command in ahead:
            with suppress(NewerVersion):  # the replica stops there once it is committed
                state = after(state, command)
        self._remembered = (inside.tail, state.members)

    def _follow_members(self) -> None:
        """Use the ledger's members, or the configured peers until it has any."""
        until, remembered = self._remembered
        inside = self._consensus.inside
        # The remembered members are void once another leader has overwritten that part of the log.
        is_there = term_at(inside.log, until.index) == until.term
        members = (
            remembered if is_there and inside.applied_index < until.index else self.replica.state.members
        )
        wanted = set(members) if members else {self._me, *self._configured}
        if wanted == {self._me, *self._consensus.inside.partners}:
            return
        if self._me not in wanted:
            self._consensus.guard.retire("this peer was removed from the cluster")
            return
        self._consensus.set_members(tuple(sorted(wanted)), self._me)
        _log.info("The cluster has the members %s.", ", ".join(sorted(wanted)))

    def _current_status(self) -> ClusterStatus:
        inside, journal, guard = self._consensus.inside, self._storage.journal, self._consensus.guard
        if inside.commit_index != self._committed:
            self._committed, self._committed_boot = inside.commit_index, self._clock.now().boot
        is_out = bool(journal.trouble or self.replica.halted)
        return ClusterStatus(
            role="follower" if is_out else inside.role,
            leader="" if is_out else self._leader(),
            term=inside.term,
            commit_index=inside.commit_index,
            applied_index=inside.applied_index,
            links={name: self._links.get(name, False) for name in inside.partners},
            tick_errors=self._errors + self.replica.failures,
            rejected_connections=self.rejected,
            namesakes=self.namesakes,
            last_commit_age_s=self._clock.now().boot - self._committed_boot,
            # The first entry is written by every peer alone; a second one only a leader commits.
            had_quorum=inside.commit_index > 1 or inside.applied_index > 1,
            trouble=journal.trouble or self._exchange.trouble,
            quarantine=guard.waits_for,
            members=tuple(sorted({self._me, *inside.partners})),
            findings=self._storage.findings,
            snapshot_s=self._exchange.stall_s,
            log_bytes=journal.size_bytes,
            state_bytes=self._exchange.state_bytes,
            stale_acks=guard.stale_acks,
        )

    def _leader(self) -> str:
        """The leader that was in contact within an election timeout; "" if none."""
        inside = self._consensus.inside
        is_stale = inside.role != "leader" and self._consensus.guard.is_leader_silent
        return "" if is_stale else inside.leader
