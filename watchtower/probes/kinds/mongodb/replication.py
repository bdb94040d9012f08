"""The redundancy of a replica set, from the status and the configuration that its primary reports."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from watchtower.core.formatting import duration, listed
from watchtower.core.probing.excerpts import shortened
from watchtower.probes.failures import ProtocolError, RefusalError
from watchtower.probes.kinds.mongodb.handshake import MEMBERS_MAX, Hello
from watchtower.probes.kinds.mongodb.wire import UNAUTHORIZED, CommandError, Date, run_command
from watchtower.probes.kinds.writes import stalled
from watchtower.probes.net.connection import Connection
from watchtower.probes.probe import ProbeRun
from watchtower.probes.redundancy import Failover, Redundancy, unreadable

BEHIND_S: Final = 30.0
"""An idle primary writes every 10 to 20 s, so its latest write alone can cause a smaller gap. By this time a
primary without a majority has also stepped down, which is then the one thing to report."""
_PRIMARY, _SECONDARY, _ARBITER = 1, 2, 7
_FAULTS: Final = {3: "is recovering", 5: "is still synchronizing", 9: "is rolling back"}
_VOTING_STATES: Final = (_PRIMARY, _SECONDARY, _ARBITER, *_FAULTS)


class _MemberStatus(Struct, frozen=True, rename="camel"):
    name: str
    state: int
    health: float = 1.0
    optime_date: Date | None = None
    last_applied_wall_time: Date | None = None


class _Status(Struct, frozen=True):
    members: Annotated[tuple[_MemberStatus, ...], Meta(max_length=MEMBERS_MAX)]


class _MemberConfig(Struct, frozen=True, rename="camel"):
    host: str
    priority: float = 1.0
    votes: int = 1
    arbiter_only: bool = False
    secondary_delay_secs: int = 0
    slave_delay: int = 0
    """The name of the delay before 5.0."""


class _Config(Struct, frozen=True):
    members: Annotated[tuple[_MemberConfig, ...], Meta(max_length=MEMBERS_MAX)]


class _ConfigReply(Struct, frozen=True):
    config: _Config


class _Member(Struct, frozen=True, kw_only=True):
    name: str
    state: int
    is_reachable: bool
    is_voter: bool
    priority: float
    is_replica: bool
    """It is meant to be a current copy: neither the primary, nor an arbiter, nor delayed."""
    applied: Date | None
    lag_s: float

    @property
    def can_vote(self) -> bool:
        return self.is_voter and self.is_reachable and self.state in _VOTING_STATES

    @property
    def is_following(self) -> bool:
        return self.is_replica and self.is_reachable and self.state == _SECONDARY


def why_blocked(hello: Hello) -> str:
    """Why writes that wait for a majority hang, or "". An arbiter keeps the primary in office meanwhile."""
    written, committed = hello.last_write.last_write_date, hello.last_write.majority_write_date
    # Until a new primary has committed anything, the date is missing or zero.
    if written is None or committed is None or committed.year <= 1970:
        return ""
    behind_s = (written - committed).total_seconds()
    return (
        f"writes with w=majority hang: the majority is {duration(behind_s)} behind"
        if behind_s > BEHIND_S
        else ""
    )


async def read_redundancy(connection: Connection, hello: Hello, run: ProbeRun) -> dict[str, Any]:
    """The facts for conditions. Raises RefusalError if the primary has lost its majority."""
    if hello.is_router:
        return unreadable("this is a mongos: probe the replica set of each shard")
    if not hello.set_name:
        note = "this is a standalone server"
        return Redundancy(replicas=0, failover="none", note=note, failover_note=note).facts()
    try:
        members, still = await _settled_members(connection, run)
    except ProtocolError as error:
        is_denied = isinstance(error, CommandError) and error.code == UNAUTHORIZED
        return unreadable("grant the role clusterMonitor" if is_denied else str(error))
    if not any(member.state == _PRIMARY for member in members):
        return unreadable("the primary has just stepped down")
    voters = sum(member.is_voter for member in members)
    votes = sum(member.can_vote for member in members)
    faults = [f"{member.name} {fault}" for member in members if (fault := _fault(member, still))]
    if 2 * votes <= voters:
        raise RefusalError(f"the primary has lost its majority: {listed(faults, 3)}")
    working = [member for member in members if member.is_following and not _fault(member, still)]
    failover, successor, obstacle = _failover(working, votes, voters)
    # As for Galera and quorum queues, so that `replicas >= 1` warns when the next failure is an outage.
    has_lost_its_margin = votes < voters and failover == "none"
    return Redundancy(
        replicas=0 if has_lost_its_margin else len(working),
        lag_s=max((member.lag_s for member in members if member.is_following), default=0.0),
        failover=failover,
        successor=successor,
        note="; ".join(filter(None, (listed(faults, 2), obstacle if working else ""))),
        failover_note=obstacle,
    ).facts()


async def _settled_members(connection: Connection, run: ProbeRun) -> tuple[list[_Member], set[str]]:
    """The members, and the names of those that are behind and do not move.

    After an idle period, a member that lacks only the latest write seems to be behind by that whole period.
    So the status is read again while one is behind.
    """
    config = (await run_command(connection, {"replSetGetConfig": 1}, _ConfigReply)).config
    readings: list[list[_Member]] = []

    async def behind() -> set[tuple[str, Date | None]]:
        readings.append(_members(await run_command(connection, {"replSetGetStatus": 1}, _Status), config))
        return {(one.name, one.applied) for one in readings[-1] if one.is_following and one.lag_s > 1}

    is_stalled = await stalled(behind, run)
    before = {member.name: member.applied for member in readings[0]}
    still = {
        member.name for member in readings[-1] if is_stalled and before.get(member.name) == member.applied
    }
    return readings[-1], still


def _members(status: _Status, config: _Config) -> list[_Member]:
    configured = {member.host: member for member in config.members}
    primary = next((member for member in status.members if member.state == _PRIMARY), None)
    written = _applied(primary) if primary else None
    members = []
    for member in status.members:
        settings = configured.get(member.name) or _MemberConfig(member.name, priority=0, votes=0)
        is_delayed = bool(settings.secondary_delay_secs or settings.slave_delay)
        applied = _applied(member)
        members.append(
            _Member(
                name=shortened(member.name),
                state=member.state,
                is_reachable=bool(member.health),
                is_voter=settings.votes > 0,
                priority=settings.priority,
                is_replica=not (member is primary or settings.arbiter_only or is_delayed),
                applied=applied,
                lag_s=max((written - applied).total_seconds(), 0.0) if written and applied else 0.0,
            )
        )
    return members


def _applied(member: _MemberStatus) -> Date | None:
    """When the primary wrote what the member has applied last. `optimeDate` is up to a heartbeat older."""
    return member.last_applied_wall_time or member.optime_date


def _fault(member: _Member, still: set[str]) -> str:
    if not member.is_reachable:
        return "is unreachable"
    if member.state not in (_PRIMARY, _SECONDARY, _ARBITER):
        return _FAULTS.get(member.state, "is not a secondary")
    if member.is_following and member.name in still and member.lag_s > BEHIND_S:
        return f"has stalled for {duration(member.lag_s)}"
    return ""


def _failover(working: Sequence[_Member], votes: int, voters: int) -> tuple[Failover, str, str]:
    """What happens if the primary fails, who takes over, and why that is not automatic."""
    if not working:
        return "none", "", "no working replica"
    if 2 * (votes - 1) <= voters:
        return "none", "", "too few voters are left to elect another primary"
    best = min(working, key=lambda member: (-member.priority, int(member.lag_s), member.name))
    if not best.priority:
        return "manual", best.name, "every working replica has priority 0"
    return "automatic", best.name, ""
