"""The guard: pysyncobj's transport, which works around its known bugs (line numbers are of 0.3.17).

Acknowledgements carry their term, and stale ones are dropped (1070-1083). The commit index that comes with a
snapshot is capped at our own (1022-1033). Matching entries are kept (991-1006 would truncate and append them
again, even applied ones). A leader of an older term is sent the newer one. A refusal asks for all after the
commit index (985-990 would go back one entry at a time, and begin again with every heartbeat).

It also adds `PreVote` before elections, `Quarantine` for a peer that has lost data, and a journal flush
before every vote and acknowledgement.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

from msgspec import Struct, convert, structs
from pysyncobj import FAIL_REASON
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from watchtower.cluster.net.frames import LogEntry, Message
from watchtower.cluster.raft.internals import Internals, Tail, now_s
from watchtower.cluster.storage.journal import Journal
from watchtower.core.model import State

_log = logging.getLogger(__name__)

_RESIZE: Final = b'"type":"resize"'
"""These bytes occur only in commands that change the members (core/commands.py)."""

_PROMISES: Final = ("next_node_idx", "request_vote", "response_vote")
"""Messages that other peers rely on. The journal is flushed before they are sent."""
_VOTES: Final = ("request_vote", "response_vote", "pre_vote", "pre_vote_answer")
_NOBODY: Final = "-"
"""The vote of a quarantined peer in the term in which it returns, so that it cannot cast a real one."""
NEVER: Final = float("-inf")

Send = Callable[[str, Message], bool]


class GuardTransport(Transport):  # type: ignore[misc] # pysyncobj is untyped
    """Filters the messages between pysyncobj and the links.

    `is_halted` stops all traffic, `applied` returns the state, `stale_acks` counts dropped acknowledgements.
    """

    def __init__(
        self,
        syncobj: Any,
        me: Node,
        others: set[Node],
        *,
        send: Send,
        is_halted: Callable[[], bool],
        applied: Callable[[], State],
        journal: Journal,
        disk_id: str,
        stickiness_s: float,
        silence_s: float,
    ) -> None:
        super().__init__(syncobj, me, others)
        self._me = str(me.id)
        self._make_node = type(me)
        self._nodes = {str(node.id): node for node in others}
        self._send = send
        self._is_halted = is_halted
        self._applied = applied
        self._journal = journal
        self._disk_id = disk_id
        self._linked: set[str] = set()
        self._greeting = Greeting(send)
        self._paused: set[str] = set()
        self._promises: list[tuple[str, Message]] = []
        self._prevote = PreVote(self._me, stickiness_s)
        self._ballot = Ballot()
        self._calls_election = False
        self._stickiness_s = stickiness_s
        self._silence_s = silence_s
        self.quarantine = Quarantine(self._me, self._nodes, journal.quarantine, disk_id)
        self.stale_acks = 0

    def attach(self, inside: Internals) -> None:
        """Attach the SyncObj that created this transport."""
        self._inside = inside

    @property
    def leader_silent_at_s(self) -> float:
        """When a whole election timeout will have passed without leader contact."""
        return self._prevote.contact_s + self._silence_s

    @property
    def is_leader_silent(self) -> bool:
        """True if there was no leader contact for a whole election timeout."""
        return now_s() > self.leader_silent_at_s

    @property
    def waits_for(self) -> str:
        """Why this peer does not vote, and what it waits for; "" when it votes."""
        reason = self.quarantine.reason
        return f"{reason}; waits for {self.quarantine.missing}" if reason else ""

    def begin_alone(self) -> None:
        """Lift the quarantine of a sole member: no other peer can know more."""
        if self.quarantine.reason:
            self._lift("it is the only member")

    def retire(self, why: str) -> None:
        """Stop voting. If this peer is added again, it must catch up first."""
        if not self.quarantine.reason:
            self.quarantine.reason = why
            self._journal.set_quarantine(why)

    def refuse(self, peer: str, request_id: int) -> None:
        """Reject a proposal of `peer`."""
        answer = {"request_id": request_id, "error": FAIL_REASON.NOT_LEADER}
        self._send(peer, {"type": "apply_command_response", **answer})

    @contextmanager
    def one_flush(self) -> Iterator[None]:
        """Hold back the promises of the block, and flush once for all of them.

        With a flush for each message, a peer with a slow disk would fall further and further behind.
        """
        journal, committed = self._journal, self._journal.getRaftCommitIndex()
        journal.defers_flush = True
        try:
            yield
        finally:
            journal.defers_flush = False
            promises, self._promises = self._promises, []
        if (promises or journal.getRaftCommitIndex() > committed) and self._is_on_disk():
            for peer, message in promises:
                self._send(peer, message)

    # Called by pysyncobj

    def send(self, node: Node, message: Message) -> bool:
        """Send one message of pysyncobj's; False when it did not leave."""
        if not self._may_send() or (self.quarantine.reason and message["type"] in _VOTES):
            return False
        if message["type"] == "next_node_idx":
            message = {**message, "term": self._inside.term}
            if message["reset"]:
                agreed = max(self._inside.commit_index, self._inside.applied_index)
                message["next_node_idx"] = min(message["next_node_idx"], agreed + 1)
        elif message["type"] == "response_vote":
            message = {**message, "disks": self.quarantine.disks}
        if message.get("serialized", ...) is None:
            # No snapshot to send just now: pysyncobj would ask for it until its heartbeat period is over.
            self._paused.add(str(node.id))
            self._onNodeDisconnected(node)
            return False
        if message["type"] in _PROMISES and self._journal.defers_flush:
            self._promises.append((str(node.id), message))
            return True
        if message["type"] in _PROMISES and not self._is_on_disk():
            return False
        return self._send(str(node.id), message)

    def addNode(self, node: Node) -> None:  # noqa: N802 - pysyncobj calls it so
        """Add a member."""
        name = str(node.id)
        self._nodes[name] = node
        if name in self._linked:
            self._onNodeConnected(node)

    def dropNode(self, node: Node) -> None:  # noqa: N802 - pysyncobj calls it so
        """Remove a member. Its link may stay up until its configuration changes."""
        self._nodes.pop(str(node.id), None)

    def destroy(self) -> None:
        """Do nothing: the caller owns the links."""

    # Link events

    def connected(self, peer: str) -> None:
        """A link to `peer` is up."""
        if not self._linked:
            # After isolation, wait for the leader instead of deposing it with an election.
            self._inside.put_off_election()
        self._linked.add(peer)
        self._greeting.owe(peer)
        self._greet()
        if peer in self._nodes:
            self._onNodeConnected(self._nodes[peer])

    def disconnected(self, peer: str) -> None:
        """The link to `peer` is gone."""
        self._linked.discard(peer)
        self._greeting.forget(peer)
        if peer in self._nodes:
            self._onNodeDisconnected(self._nodes[peer])
            self._inside.forget_transfers(self._nodes[peer])

    def received(self, peer: str, message: Message) -> None:
        """`peer` sent `message`, already checked by frames.decode."""
        kind = message["type"]
        if self._is_halted():
            return
        if kind == "hello":
            # Handle it even while the disk is not writable, because it is sent only once per link.
            self._on_hello(peer, message)
        elif not self._may_send():
            return
        elif peer not in self._nodes:
            self._on_non_member(peer, message)
        elif kind == "pre_vote":
            self._on_pre_vote(peer, message)
        elif kind == "pre_vote_answer":
            self._on_pre_vote_answer(peer, message)
        elif kind == "append_entries":
            self._on_append(self._nodes[peer], message)
        elif kind == "next_node_idx" and not self._is_answer(message):
            self.stale_acks += 1
        elif not (self.quarantine.reason and kind in (*_VOTES, "timeout_now")):
            self._deliver(peer, message)

    def _deliver(self, peer: str, message: Message) -> None:
        """Pass a message to pysyncobj; a vote only while all counted votes are valid."""
        if message["type"] == "response_vote" and message["term"] == self._inside.term:
            known = message.get("disks", {})
            if not self._ballot.take(message["term"], peer, self.quarantine.disks.get(peer, ""), known):
                self._give_up_candidacy()
                return
        self._onMessageReceived(self._nodes[peer], message)

    def _give_up_candidacy(self) -> None:
        if self._inside.role == "candidate":
            _log.warning("A peer that voted for this one has lost its disk since: the election is void.")
            self._inside.adopt_term(self._inside.term, self._me)

    def _is_answer(self, message: Message) -> bool:
        """True for a response to something we sent in the current term."""
        is_ours = bool(1 <= message["next_node_idx"] <= self._inside.tail.index + 1)
        return is_ours and bool(message["term"] == self._inside.term)

    # Elections

    def before_tick(self) -> None:
        """Hold back an election until a pre-vote succeeds, and send pending hellos."""
        self._may_begin()
        # Reconnect the peers that were paused for lack of a snapshot.
        paused, self._paused = self._paused, set()
        for name in sorted(paused & self._linked & self._nodes.keys()):
            self._onNodeConnected(self._nodes[name])
        self._greet()
        inside = self._inside
        if inside.role == "leader" or not self._nodes or inside.is_taking_over or not inside.is_election_due:
            return
        if self._calls_election:
            self._calls_election = False
            return
        inside.put_off_election()
        if self.quarantine.reason or not self._linked.intersection(self._nodes):
            return
        tail = self._inside.tail
        question = {"round": self._prevote.ask(), "term": self._inside.term + 1}
        ours = {"last_log_index": tail.index, "last_log_term": tail.term}
        for peer in sorted(self._nodes):
            self._send(peer, {"type": "pre_vote", **question, **ours})

    def _on_pre_vote(self, peer: str, message: Message) -> None:
        if self.quarantine.reason:
            return
        inside = self._inside
        majority = (len(self._nodes) + 1) // 2 + 1
        leads = inside.role == "leader" and 1 + inside.answered_within(self._stickiness_s) >= majority
        asked = Tail(term=message["last_log_term"], index=message["last_log_index"])
        refusal = self._prevote.refusal(asked, inside.tail, now_s(), leads=leads)
        granted = not refusal and message["term"] > inside.term
        answer = {"round": message["round"], "term": inside.term, "granted": granted}
        self._send(peer, {"type": "pre_vote_answer", **answer})

    def _on_pre_vote_answer(self, peer: str, message: Message) -> None:
        if message["term"] > self._inside.term:
            # Our term is stale. The next round uses the newer one.
            self._inside.adopt_term(message["term"], None)
            return
        may_lead = message["granted"] and self._inside.role != "leader"
        if may_lead and self._prevote.answered(message["round"], peer, (*self._nodes, self._me)):
            self._calls_election = True
            self._inside.call_election()

    # Replication

    def _on_append(self, node: Node, message: Message) -> None:
        if message["term"] < self._inside.term:
            self._send_newer_term(str(node.id))
            return
        if self.quarantine.reason and not self._accepts_leader(message):
            return
        self._prevote.leader_contact(now_s())
        self._calls_election = False
        self._append(node, message)
        if self.quarantine.reason and self._is_refilled(message):
            self._lift("it holds everything that is committed")

    def _on_non_member(self, peer: str, message: Message) -> None:
        """Follow a leader that became a member in a change that we missed (Raft dissertation, 4.1).

        It must have applied newer members than ours that include both of us. Snapshots are accepted too.
        """
        if message["type"] == "append_entries" and self.quarantine.names_us(
            peer, self._applied().members_gen
        ):
            self._on_append(self._make_node(peer), message)

    def _append(self, node: Node, message: Message) -> None:
        """A leader's entries, heartbeat or part of a snapshot."""
        committed = self._inside.commit_index
        if "prevLogIdx" not in message:
            # A snapshot is under way: our tail is not verified, so its commit index is not ours.
            self._onMessageReceived(
                node, {**message, "commit_index": min(message["commit_index"], committed)}
            )
            return
        log = self._inside.log
        fresh = without_known(log, message)
        verified = fresh["prevLogIdx"]
        matches = verified is not None and term_at(log, verified) == fresh["prevLogTerm"]
        if fresh["entries"] or not matches:
            self._onMessageReceived(node, fresh)
            return
        # We hold all of it and more: only the heartbeat counts, up to what was verified.
        self._onMessageReceived(node, heartbeat(fresh, verified, committed))
        self.send(node, acknowledgement(verified))

    def _send_newer_term(self, peer: str) -> None:
        """A vote request that cannot win: its only effect is that the old leader steps down."""
        hopeless = {"term": self._inside.term, "last_log_index": 0, "last_log_term": -1}
        self._send(peer, {"type": "request_vote", **hopeless})

    # Quarantine

    def _greet(self) -> None:
        if self._may_send():
            self._greeting.announce(self._hello(), self._linked)

    def _hello(self) -> Hello:
        state = self._applied()
        log, applied = self._inside.log, self._inside.applied_index
        unapplied = log[max(0, applied + 1 - log[0][1]) :]
        return Hello(
            disk=self._disk_id,
            term=self._inside.term,
            is_blank=self._inside.tail.index <= 1,
            votes=not self.quarantine.reason,
            members=state.members,
            members_gen=state.members_gen,
            is_resizing=changes_members(command for command, _, _ in unapplied),
            disks=self.quarantine.disks,
        )

    def _on_hello(self, peer: str, message: Message) -> None:
        hello = convert({key: value for key, value in message.items() if key != "type"}, Hello)
        if self.quarantine.hello(peer, hello):
            _log.warning(
                "Peer %s has a different disk now, because the old one was lost or two peers run under "
                "this name: its earlier votes are void.",
                peer,
            )
            if self._inside.role == "leader":
                self._inside.distrust(peer)
            else:
                # It may have voted for us and forgotten.
                self._give_up_candidacy()

    def _may_begin(self) -> None:
        """Lift the quarantine if all peers are blank."""
        if not self.quarantine.reason or self._inside.tail.index > 1 or not self._nodes:
            return
        if self.quarantine.all_begin(self._linked):
            self._lift("this is a new cluster, and all its peers are connected")

    def _accepts_leader(self, message: Message) -> bool:
        """True if the leader's term is not older than any promise we may have forgotten."""
        floor = self.quarantine.floor
        if floor is None or message["term"] < floor:
            return False
        if self._inside.term < message["term"] or not self._journal.getVotedForNodeId():
            # We may already have voted in this term, so we must not vote in it again.
            self._inside.adopt_term(message["term"], _NOBODY)
        return True

    def _is_refilled(self, message: Message) -> bool:
        """True when we hold what the leader has committed, and it has committed something of its own term."""
        index = message["commit_index"]
        return (
            "prevLogIdx" in message
            and index <= self._inside.commit_index
            and term_at(self._inside.log, index) == message["term"]
        )

    def _lift(self, why: str) -> None:
        self._journal.set_quarantine("")
        if self._is_on_disk():
            _log.info("This peer takes part in Raft elections: %s.", why)
            self.quarantine.lift()
        else:
            self._journal.set_quarantine(self.quarantine.reason)

    def _may_send(self) -> bool:
        return not self._is_halted() and not self._journal.trouble

    def _is_on_disk(self) -> bool:
        """Flush the journal. False on failure; the journal keeps the reason."""
        try:
            self._journal.flush()
        except OSError as error:
            _log.error("The journal cannot be written: %s.", error.strerror or error)
            return False
        return True


class Ballot:
    """The votes of one candidacy, with the disk id of each voter."""

    def __init__(self) -> None:
        self._term = 0
        self._disks: dict[str, str] = {}
        self._newest: dict[str, str] = {}

    def take(self, term: int, peer: str, disk: str, known: Mapping[str, str]) -> bool:
        """Count a vote of `peer` from its `disk`; `known` are the disk ids that the voter knows.

        False if a counted vote came from a disk that has since been replaced: that peer may have voted again.
        Later disks have greater ids.
        """
        if term != self._term:
            self._term, self._disks, self._newest = term, {}, {}
        self._disks[peer] = disk
        for name, other in (*known.items(), (peer, disk)):
            self._newest[name] = max(other, self._newest.get(name, ""))
        return all(self._newest[name] <= given for name, given in self._disks.items())


class PreVote:
    """Asks before an election whether it could be won (Raft dissertation, section 9.6).

    Otherwise a single peer that misses heartbeats would depose every leader. A pre-vote is granted if the
    candidate's log is up to date and there was no leader contact for `stickiness_s`, the shortest election
    timeout. `contact_s` is the time of the last contact.
    """

    def __init__(self, me: str, stickiness_s: float) -> None:
        self._me = me
        self._stickiness_s = stickiness_s
        self.contact_s = NEVER
        self._round = 0
        self._granted: set[str] = set()

    def leader_contact(self, now_s: float) -> None:
        """Record contact with the current leader, which cancels the open round."""
        self.contact_s = now_s
        self._granted = set()

    def ask(self) -> int:
        """Start a round and return its number. Answers to earlier rounds are ignored."""
        self._round += 1
        self._granted = {self._me}
        return self._round

    def answered(self, round_number: int, peer: str, members: Collection[str]) -> bool:
        """Count a grant from `peer`. True if it completes a majority of `members`."""
        if round_number != self._round or not self._granted or peer not in members:
            return False
        self._granted.add(peer)
        if len(self._granted) * 2 <= len(members):
            return False
        self._granted = set()
        return True

    def refusal(self, asked: Tail, own: Tail, now_s: float, *, leads: bool) -> str:
        """Why the pre-vote is refused, or "". `leads`: this peer is a leader in contact with a majority."""
        if leads:
            return "we lead, and a majority answers"
        if now_s - self.contact_s < self._stickiness_s:
            return "a leader was heard just now"
        if asked < own:
            return "our log is more complete"
        return ""


class Hello(Struct, frozen=True, kw_only=True):
    """A peer's state, sent on every link. `votes`: it is not in quarantine. `is_blank`: its log is empty.

    `members` and `members_gen` are the applied membership, empty before the cluster is founded.
    `is_resizing`: its log holds an unapplied change of members. `disks`: the disk ids it knows of other
    peers.
    """

    disk: str
    term: int
    is_blank: bool
    votes: bool
    members: tuple[str, ...] = ()
    members_gen: int = 0
    is_resizing: bool = False
    disks: dict[str, str] = {}


class Quarantine:
    """Keeps a peer that may have forgotten votes or acknowledgements from voting until it has caught up.

    The peer first collects the terms of enough others to intersect every majority that it was part of, and
    each must know its new disk id. It follows only leaders of at least that term, and votes again once it
    holds everything such a leader has committed. This is the recovery of Viewstamped Replication Revisited
    (Liskov and Cowling, 2012, 4.3), corrected with disk ids (Michael et al., Recovering Shared Objects
    Without Stable Storage, DISC 2017).

    `reason` is "" if the peer may vote. The `configured` peers count as members until a hello names them.
    """

    def __init__(self, me: str, configured: Collection[str], reason: str, disk: str) -> None:
        self._me = me
        self._disk = disk
        self._configured = frozenset(configured)
        self.reason = reason
        self._hellos: dict[str, Hello] = {}

    def hello(self, peer: str, hello: Hello) -> bool:
        """Record a hello. True if `peer` has a new disk, which voids its earlier promises."""
        known = self._hellos.get(peer)
        self._hellos[peer] = hello
        return known is not None and known.disk != hello.disk

    @property
    def disks(self) -> dict[str, str]:
        """The disk id that each peer has reported for itself."""
        return {peer: self._hellos[peer].disk for peer in sorted(self._hellos)}

    def names_us(self, peer: str, members_gen: int) -> bool:
        """True when `peer` knows newer members than those of `members_gen`, and both of us are among them."""
        hello = self._hellos.get(peer)
        return hello is not None and hello.members_gen > members_gen and {peer, self._me} <= {*hello.members}

    @property
    def floor(self) -> int | None:
        """The lowest term in which a leader is accepted; None until enough peers have sent a hello.

        A peer counts only if it knows our new disk id: its later votes carry that id and void our earlier
        promises. Every membership change that we took part in is in the log of one of them, so a peer with an
        unapplied change does not count yet.
        """
        voices = {peer: hello for peer, hello in self._hellos.items() if self._counts(hello)}
        members = self._members(voices.values())
        terms = [hello.term for peer, hello in voices.items() if peer in members]
        if self._me not in members or not terms:
            return None
        majority = len(members) // 2 + 1
        return max(terms) if len(terms) >= len(members) - majority + 1 else None

    def all_begin(self, linked: Collection[str]) -> bool:
        """True if every configured peer is linked and blank: a new cluster."""
        return all(
            peer in linked and peer in self._hellos and self._hellos[peer].is_blank
            for peer in self._configured
        )

    @property
    def are_others_blank(self) -> bool:
        """True if no peer has reported any data."""
        return all(hello.is_blank for hello in self._hellos.values())

    def lift(self) -> None:
        """End the quarantine."""
        self.reason = ""

    @property
    def missing(self) -> str:
        """What this peer waits for, for display."""
        if self.floor is not None:
            return "a leader to send the missing entries"
        members = self._members(self._hellos.values())
        if self._me not in members:
            return "admission to the cluster: `watchtower cluster resize`"
        silent = sorted(members - self._hellos.keys() - {self._me})
        return f"an answer from {', '.join(silent)}" if silent else "more peers that have voted before"

    def _counts(self, hello: Hello) -> bool:
        return hello.votes and not hello.is_resizing and hello.disks.get(self._me) == self._disk

    def _members(self, hellos: Iterable[Hello]) -> frozenset[str]:
        """The newest members in any hello, or else the configured peers."""
        named = max(
            (hello for hello in hellos if hello.members), key=lambda hello: hello.members_gen, default=None
        )
        return frozenset(named.members) if named is not None else self._configured | {self._me}


class Greeting:
    """Sends the hello once per link and again when it changes, and retries those that could not be sent."""

    def __init__(self, send: Callable[[str, Message], bool]) -> None:
        self._send = send
        self._sent: Hello | None = None
        self._owed: set[str] = set()

    def owe(self, peer: str) -> None:
        """Schedule a hello for a new link."""
        self._owed.add(peer)

    def forget(self, peer: str) -> None:
        """The link to `peer` is gone."""
        self._owed.discard(peer)

    def announce(self, hello: Hello, linked: Collection[str]) -> None:
        """Send `hello` to the peers that lack it. A new term alone is not a change."""
        if self._sent is not None and structs.replace(hello, term=self._sent.term) != self._sent:
            self._owed = set(linked)
        if self._owed:
            self._sent = hello
            message = {"type": "hello", **structs.asdict(hello)}
            self._owed = {peer for peer in sorted(self._owed) if not self._send(peer, message)}


# Log matching: entries with equal index and term are equal, and so are all entries before them.


def without_known(log: Sequence[LogEntry], message: Message) -> Message:
    """`message` without the leading entries that `log` already has.

    It is unchanged if its previous entry does not match; pysyncobj handles that case.
    """
    previous, entries = message["prevLogIdx"], message["entries"]
    if previous is None or term_at(log, previous) != message["prevLogTerm"]:
        return message
    known = 0
    while known < len(entries) and term_at(log, entries[known][1]) == entries[known][2]:
        known += 1
    if known == 0:
        return message
    _, index, term = entries[known - 1]
    return {**message, "prevLogIdx": index, "prevLogTerm": term, "entries": entries[known:]}


def heartbeat(message: Message, verified: int, committed: int) -> Message:
    """Reduce a `message` whose entries are all known, up to `verified`, to a heartbeat.

    It commits no more than is verified or already committed here.
    """
    leader_commit = message["commit_index"]
    commit_index = max(min(leader_commit, verified), min(leader_commit, committed))
    return {"type": message["type"], "term": message["term"], "commit_index": commit_index}


def acknowledgement(verified: int) -> Message:
    """To a leader: we hold everything up to `verified`."""
    return {"type": "next_node_idx", "next_node_idx": verified + 1, "reset": False, "success": True}


def changes_members(commands: Iterable[bytes]) -> bool:
    """True when one of the commands may change who the members are."""
    return any(_RESIZE in command for command in commands)


def term_at(log: Sequence[LogEntry], index: int) -> int | None:
    """Term of the entry at `index`; None when `log` does not have it."""
    place = index - log[0][1]
    return log[place][2] if 0 <= place < len(log) else None
