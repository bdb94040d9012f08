"""Typed access to the private attributes of pysyncobj. No other module uses them.

They are checked at start, together with the pinned version, so that another release fails with a clear error.
"""

from __future__ import annotations

from typing import Any, Final, Literal

import pysyncobj.syncobj as syncobj_module
from msgspec import Struct
from pysyncobj import SyncObj
from pysyncobj.node import Node
from pysyncobj.version import VERSION

from watchtower.errors import ClusterError

PINNED: Final = "0.3.17"
Role = Literal["follower", "candidate", "leader"]
_ROLES: Final[tuple[Role, ...]] = ("follower", "candidate", "leader")
_ON_THE_OBJECT: Final = (
    "applyLogEntries",
    "connectedNodes",
    "doChangeCluster",
    "forceLogCompaction",
    "generateRaftTimeout",
    "lastResponseTime",
    "loadDumpFile",
    "needLoadDumpFile",
    "newAppendEntriesTime",
    "onLeaderChanged",
    "otherNodes",
    "raftCommitIndex",
    "raftElectionDeadline",
    "raftLeader",
    "raftLog",
    "raftMatchIndex",
    "raftState",
    "sendAppendEntries",
    "serializer",
    "setCurrentTerm",
    "setState",
    "transferInProgress",
    "transport",
)
_IN_THE_MODULE: Final = (
    "PIPE_NOTIFIER_ENABLED",
    "Serializer",
    "createJournal",
    "createPoller",
    "monotonicTime",
    "pickle",
    "random",
)


class Tail(Struct, frozen=True, order=True):
    """Term and index of a log's last entry. A greater tail is more up to date."""

    term: int
    index: int


def check_version() -> None:
    """Raise ClusterError unless the pinned pysyncobj is installed."""
    if VERSION != PINNED:
        raise ClusterError(
            f"pysyncobj {VERSION} is installed, watchtower works with {PINNED} only: "
            f"run `pip install pysyncobj=={PINNED}`"
        )
    missing = [name for name in _IN_THE_MODULE if not hasattr(syncobj_module, name)]
    if missing:
        raise ClusterError(f"this pysyncobj lacks {', '.join(missing)}: reinstall pysyncobj=={PINNED}")


def now_s() -> float:
    """The clock that pysyncobj's own timers run on."""
    return float(syncobj_module.monotonicTime())


class Internals:
    """The internals of one SyncObj. Raises ClusterError if an attribute is missing."""

    def __init__(self, syncobj: SyncObj) -> None:
        self._object = syncobj
        missing = [name for name in _ON_THE_OBJECT if not hasattr(syncobj, f"_SyncObj__{name}")]
        if missing:
            raise ClusterError(f"this pysyncobj lacks {', '.join(missing)}: reinstall pysyncobj=={PINNED}")

    def _get(self, name: str) -> Any:
        return getattr(self._object, f"_SyncObj__{name}")

    def _set(self, name: str, value: object) -> None:
        setattr(self._object, f"_SyncObj__{name}", value)

    # Log and terms

    @property
    def log(self) -> Any:
        """The journal: a sequence of (command, index, term)."""
        return self._get("raftLog")

    @property
    def tail(self) -> Tail:
        """Term and index of the last entry."""
        _, index, term = self.log[-1]
        return Tail(term=term, index=index)

    @property
    def term(self) -> int:
        """Raft's current term."""
        return int(self._object.raftCurrentTerm)

    @property
    def commit_index(self) -> int:
        """Index of the last entry known to be committed."""
        return int(self._object.raftCommitIndex)

    @commit_index.setter
    def commit_index(self, index: int) -> None:
        self._set("raftCommitIndex", index)

    @property
    def applied_index(self) -> int:
        """Index of the last entry in the replica's state."""
        return int(self._object.raftLastApplied)

    def adopt_term(self, term: int, voted_for: str | None) -> None:
        """Become a follower in `term`, with no leader yet and a vote for `voted_for`."""
        self._get("setCurrentTerm")(term, voted_for)
        self._get("setState")(0)
        self._set("raftLeader", None)

    def limit_applying(self, budget_s: float) -> None:
        """Let each tick stop applying entries after `budget_s`. pysyncobj would apply all at once."""
        apply_committed = self._get("applyLogEntries")

        def apply_some() -> None:
            committed, until_s = self.commit_index, now_s() + budget_s
            try:
                for index in range(self.applied_index + 1, committed + 1):
                    self.commit_index = index
                    apply_committed()
                    if now_s() > until_s:
                        break
            finally:
                self.commit_index = committed

        self._set("applyLogEntries", apply_some)

    def take_proposals(self) -> None:
        """Append the queued proposals as leader, or else forward them."""
        self._object._checkCommandsToApply()  # noqa: SLF001 - the purpose of this module

    def replicate(self, in_s: float = 0.0) -> None:
        """As leader, send new entries and the commit index now, or with the first tick after `in_s`."""
        if in_s:
            self._set("newAppendEntriesTime", now_s() + in_s)
        else:
            self._get("sendAppendEntries")()

    # Timers

    def deadlines_s(self) -> list[float]:
        """When a leader sends heartbeats or misses an answer, or when another peer begins an election."""
        if self.role != "leader":
            return [self._get("raftElectionDeadline")]
        fallback_s = self._object.conf.leaderFallbackTimeout
        missed_s = [at_s + fallback_s for at_s in self._get("lastResponseTime").values()]
        return [self._get("newAppendEntriesTime"), *missed_s] if self._get("otherNodes") else []

    def set_heartbeat(self, every_s: float) -> None:
        """Change the period of heartbeats, including the one that has begun."""
        conf = self._object.conf
        self._set(
            "newAppendEntriesTime", self._get("newAppendEntriesTime") + every_s - conf.appendEntriesPeriod
        )
        conf.appendEntriesPeriod = every_s

    def extend_timeout(self, peer: str, by_s: float) -> None:
        """Wait this much longer for `peer`: for its heartbeat if it leads, else for its answer."""
        answered, node = self._get("lastResponseTime"), self.partners.get(peer)
        if peer == self.leader:
            self._set("raftElectionDeadline", self._get("raftElectionDeadline") + by_s)
        elif node in answered:
            answered[node] = min(answered[node] + by_s, now_s())

    # Roles and elections

    @property
    def role(self) -> Role:
        """The role of this peer. It is only a hint, because two peers may both consider themselves leader."""
        return _ROLES[int(self._get("raftState"))]

    @property
    def leader(self) -> str:
        """The last known leader; "" if none."""
        node = self._get("raftLeader")
        return str(node.id) if node is not None else ""

    @property
    def is_election_due(self) -> bool:
        """True when pysyncobj would begin an election at its next tick."""
        return bool(self._get("raftElectionDeadline") < now_s())

    def call_election(self) -> None:
        """Begin an election at the next tick."""
        self._set("raftElectionDeadline", 0)

    def put_off_election(self) -> None:
        """Wait for a leader for one more election timeout."""
        self._set("raftElectionDeadline", now_s() + self._get("generateRaftTimeout")())

    @property
    def is_taking_over(self) -> bool:
        """True when the leader has asked this peer to take over."""
        return bool(self._get("transferInProgress"))

    def answered_within(self, seconds: float) -> int:
        """How many partners have answered this leader within the last `seconds`."""
        since = now_s() - seconds
        last = self._get("lastResponseTime")
        return sum(last.get(node, 0.0) >= since for node in self._get("otherNodes"))

    def distrust(self, peer: str) -> None:
        """Discard the acknowledgements of `peer`, which has lost its disk."""
        for node, index in self._get("raftMatchIndex").items():
            if str(node.id) == peer and index:
                self._get("raftMatchIndex")[node] = 0

    def give_up_replies(self) -> None:
        """Fail all proposals that wait for the leader's reply; their outcome is unknown."""
        self._get("onLeaderChanged")()

    # Members

    @property
    def partners(self) -> dict[str, Node]:
        """The other members by name, sorted."""
        return dict(sorted((str(node.id), node) for node in self._get("otherNodes")))

    def change_partner(self, change: Literal["add", "rem"], name: str) -> None:
        """Add or remove one member of the consensus."""
        if change == "rem":
            self._get("connectedNodes").discard(self.partners[name])
        self._get("doChangeCluster")((change, name))

    # Snapshots

    def load_snapshot(self) -> None:
        """Put the newest snapshot into the replica, as at a start."""
        self._get("loadDumpFile")(clearJournal=False)

    def disable_dump_file(self) -> None:
        """Keep pysyncobj from looking for a dump file of its own."""
        self._set("needLoadDumpFile", False)

    def forget_transfers(self, node: Node) -> None:
        """Restart any snapshot transfer to `node`."""
        self._get("serializer").cancelTransmisstion(node)

    @property
    def transport(self) -> Any:
        """The instance of the transport class."""
        return self._get("transport")
