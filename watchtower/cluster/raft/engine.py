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

from watchtower.clock import IDLE_TICK_S
from watchtower.cluster.net.frames import Message
from watchtower.cluster.raft.adapter import Consensus, SnapshotExchange
from watchtower.cluster.raft.guard import changes_members, term_at
from watchtower.cluster.raft.internals import Tail, now_s
from watchtower.cluster.raft.replica import Replica, state_after
from watchtower.cluster.storage.folder import EMPTY, WITHOUT_OTHERS, Storage
from watchtower.core.commands import Answer, NewerVersion
from watchtower.core.settings import Settings
from watchtower.core.status import Clock, ClusterStatus
from watchtower.errors import ClusterError

_REMOVED: Final = "this peer was removed from the cluster"
_log = logging.getLogger(__name__)

LOG_BYTES_MAX: Final = 6 * 2**20
"""A longer journal is compacted: one batch must always hold the whole log (frames.BATCH_BYTES_MAX)."""
_COMPACT_AGAIN_S: Final = 10.0
_HEAL_EVERY_S: Final = 0.5
_ERRORS_PER_LINE: Final = 100
_CATCH_UP_S: Final = 1.0
"""A leader waits this long for its successor. The lease cannot be renewed meanwhile, so this is short."""
_HAND_OVER_S: Final = 0.5
"""A leader refuses proposals for this long after a handover, so that the successor's log stays complete."""
SLEEP_S_MAX: Final = 1.25 * IDLE_TICK_S
"""This bounds the wait of work without a deadline, such as snapshots. A lease renewal usually comes first."""
_RETRY_S: Final = 0.05
_PAST_S: Final = 0.001
"""A timer of pysyncobj fires only after its deadline."""
_APPLY_S: Final = 0.1
"""A tick applies entries for this long at most, so that heartbeats are sent and answered in a storm."""
GATHER_S: Final = 0.03
"""Entries that reach the leader this close to an idle tick are replicated together."""
_PROMPT_S: Final = 0.1
_IDLE_HEARTBEATS: Final = 1.5
"""The factor on the period of heartbeats: two fit between idle ticks instead of three."""

Done = Callable[[Answer | None], None]
OnReason = Callable[[str], None]
Send = Callable[[str, Message], bool]


class Engine:
    """Raft of peer `settings.me`. Other threads may read only `status` and `commit_age_s`.

    `send(peer, message)` transmits a message. Raises ClusterError if the files belong to another cluster or
    cannot be replayed.
    """

    def __init__(
        self, settings: Settings, storage: Storage, replica: Replica, clock: Clock, send: Send
    ) -> None:
        self._me = settings.me
        self._clock = clock
        self._timing = settings.cluster.timing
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
        self._transfer: tuple[str, OnReason] | None = None
        self._errors = 0
        self._contact_s: dict[str, float] = {}
        self._due_s = 0.0
        self.rejected = 0
        self.namesakes: dict[str, str] = {}
        self.status = ClusterStatus()
        self._consensus.inside.limit_applying(_APPLY_S)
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
        began_s = now_s()
        self._due_s = began_s + _RETRY_S
        if self.replica.halted or not self._is_disk_writable():
            self.status = self._current_status()
            return False
        try:
            self._consensus.tick(self._gather_s())
            self._note_commit()
            self._follow_members()
            self.replica.continue_hash()
            if self._exchange.is_writing:
                self._compact_at_s = now_s() + _COMPACT_AGAIN_S
            elif self._storage.journal.size_bytes > LOG_BYTES_MAX and now_s() >= self._compact_at_s:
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
        self._due_s = self._next_deadline_s(began_s)
        if self._transfer:
            self._continue_transfer(*self._transfer)
        return True

    @property
    def sleep_s(self) -> float:
        """The time until the next tick is due. Whatever arrives or is proposed may shorten it."""
        return max(0.0, self._due_s - now_s())

    @property
    def commit_age_s(self) -> float:
        """The time since the commit index last grew."""
        return max(0.0, self._clock.now().boot - self._committed_boot)

    def _next_deadline_s(self, began_s: float) -> float:
        """The earliest deadline that the tick which began at `began_s` may not have seen."""
        inside, status = self._consensus.inside, self.status
        if self.replica.is_hashing or self._exchange.is_writing:
            return began_s
        # A sole member gets no acknowledgement that would make it commit.
        is_sole = status.role == "leader" and not status.links
        if status.applied_index < (inside.tail.index if is_sole else status.commit_index):
            return began_s
        deadlines_s = (*inside.deadlines_s(), self._consensus.guard.leader_silent_at_s, began_s + SLEEP_S_MAX)
        return min(at_s for at_s in deadlines_s if at_s >= began_s) + _PAST_S

    def _gather_s(self) -> float:
        """What is left of the time around an idle tick; 0.0 outside it."""
        return max(0.0, 2 * GATHER_S - (self._clock.now().wall + GATHER_S) % IDLE_TICK_S)

    def _note_commit(self) -> None:
        """Send fewer heartbeats while entries come only at idle ticks, and are committed promptly."""
        inside = self._consensus.inside
        if inside.commit_index == self._committed:
            return
        now = self._clock.now()
        is_idle = (
            now.boot - self._committed_boot > IDLE_TICK_S - _PROMPT_S and now.wall % IDLE_TICK_S < _PROMPT_S
        )
        inside.set_heartbeat(self._timing.heartbeat_s * (_IDLE_HEARTBEATS if is_idle else 1))
        self._committed, self._committed_boot = inside.commit_index, now.boot

    def note_pause(self, pause_s: float) -> None:
        """This peer has not listened for `pause_s`, so that time does not count as silence of the others.

        For example, all peers pause at an entry that is slow to apply. A pause beyond an election timeout is
        not excused.
        """
        timing = self._timing
        if not timing.heartbeat_s < pause_s < timing.raft_max_s:
            return
        for peer, contact_s in self._contact_s.items():
            # Otherwise a peer that always wakes late would wait for a dead one forever.
            if now_s() - contact_s < timing.raft_min_s + timing.raft_max_s:
                self._consensus.inside.extend_timeout(peer, pause_s)

    def batch(self) -> AbstractContextManager[None]:
        """What is received within the block shares one sync, at its end. Do not tick there."""
        return self._consensus.guard.one_flush()

    def propose(self, text: str, done: Done) -> None:
        """Propose one entry; `done` gets None at once when this peer cannot take part just now."""
        if self.replica.halted or self._storage.journal.trouble or self._hands_over() or not self._leader():
            done(None)
            return
        self._due_s = 0.0
        self._consensus.propose(text, done)

    def connected(self, peer: str) -> None:
        """A link to `peer` is up."""
        self._links[peer], self._due_s = True, 0.0
        self._consensus.guard.connected(peer)

    def disconnected(self, peer: str) -> None:
        """The link to `peer` is gone."""
        self._links[peer], self._due_s = False, 0.0
        if peer == self._consensus.inside.leader:
            self._consensus.inside.give_up_replies()
        self._consensus.guard.disconnected(peer)

    def received(self, peer: str, message: Message) -> None:
        """`peer` sent `message`."""
        if message["type"] in ("append_entries", "next_node_idx"):
            self._contact_s[peer] = now_s()
        if not self._is_routine(peer, message):
            self._due_s = 0.0
        if message["type"] == "apply_command" and self._hands_over():
            self._consensus.guard.refuse(peer, message["request_id"])
            return
        try:
            self._consensus.guard.received(peer, message)
        except OSError as error:
            _log.error("Cannot write to disk what peer %s sent: %s.", peer, error.strerror or error)

    def _is_routine(self, peer: str, message: Message) -> bool:
        """True for a heartbeat, or the answer to one, that leaves a tick nothing to do."""
        status = self.status
        if self._transfer or status.quarantine or status.applied_index != self._consensus.inside.log[-1][1]:
            return False
        is_heartbeat = "entries" in message and not message["entries"]
        is_from_leader = (peer, message.get("term")) == (status.leader, status.term)
        return message["type"] == "next_node_idx" or (is_heartbeat and is_from_leader)

    def transfer(self, to: str = "", on_reason: OnReason = lambda _: None) -> None:
        """Hand leadership to `to` or the most up-to-date follower. `on_reason` gets "" or why it cannot.

        Proposals are refused while the successor catches up and is elected (Raft dissertation, 3.10).
        """
        if self._transfer:
            on_reason("another transfer is in progress")
        elif obstacle := self._transfer_obstacle(to):
            on_reason(obstacle)
        else:
            self._transfer, self._due_s = (to, on_reason), 0.0
            self._hand_over_until_s = now_s() + _CATCH_UP_S

    def _transfer_obstacle(self, to: str) -> str:
        links = self.status.links
        if self.status.role != "leader":
            return "it is not the leader"
        if not to:
            return "" if any(links.values()) else "no other peer is connected and up to date"
        if to not in links:
            return f"{to} is not one of the other members"
        return "" if links[to] else f"{to} is not connected"

    def _continue_transfer(self, to: str, on_reason: OnReason) -> None:
        reason = self._transfer_obstacle(to)
        if not reason and not self._hands_over():
            reason = f"{to or 'the next peer'} did not catch up within {_CATCH_UP_S:g} s"
        if reason or self._consensus.hand_over(to):
            self._transfer = None
            self._hand_over_until_s = 0.0 if reason else now_s() + _HAND_OVER_S
            on_reason(reason)

    def _hands_over(self) -> bool:
        return now_s() < self._hand_over_until_s and self._consensus.inside.role == "leader"

    def compact(self) -> None:
        """Write a snapshot and shorten the log."""
        self._due_s = 0.0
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
                state = state_after(state, command)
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
            self._consensus.guard.retire(_REMOVED)
            return
        self._consensus.set_members(tuple(sorted(wanted)), self._me)
        _log.info("The cluster has the members %s.", ", ".join(sorted(wanted)))

    def _current_status(self) -> ClusterStatus:
        inside, journal, guard = self._consensus.inside, self._storage.journal, self._consensus.guard
        partners = inside.partners
        is_out = bool(journal.trouble or self.replica.halted)
        return ClusterStatus(
            role="follower" if is_out else inside.role,
            leader="" if is_out else self._leader(),
            term=inside.term,
            commit_index=inside.commit_index,
            applied_index=inside.applied_index,
            links={name: self._links.get(name, False) for name in partners},
            tick_errors=self._errors + self.replica.failures,
            rejected_connections=self.rejected,
            namesakes=self.namesakes,
            # Every peer writes the first entry alone. Only a leader can commit a second one.
            had_quorum=inside.commit_index > 1 or inside.applied_index > 1,
            trouble=journal.trouble or self._exchange.trouble,
            quarantine=guard.waits_for,
            is_new=guard.quarantine.reason == EMPTY and guard.quarantine.are_others_blank,
            is_removed=guard.quarantine.reason == _REMOVED,
            members=tuple(sorted({self._me, *partners})),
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
