"""Commands about peers: founding, sessions, reports, membership, the config in force, and received pings.

The ledger alone defines the Raft members; the configuration file gives their addresses. Members change one at
a time, and only after all that stay have confirmed the previous change, so that old and new majorities
overlap. Functions named `*_refusal` return why a command is refused, or "".
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core import commands as c
from watchtower.core.commands import Answer, Entry
from watchtower.core.model import (
    EVIDENCE_TEXT_MAX,
    Heartbeat,
    Opinion,
    Outcome,
    PeerRow,
    Signal,
    State,
    Watch,
)
from watchtower.core.schema.chaos_masking import masked_run
from watchtower.core.settings import ClusterSettings
from watchtower.core.tables import Table
from watchtower.core.versions import (
    CHAOS_HASHES_SINCE,
    KEPT_VOTES_SINCE,
    LATE_PINGS_SINCE,
    MEANINGS_SINCE,
    MISDATED_PINGS_SINCE,
    PLACEMENT_SINCE,
)
from watchtower.core.view import STILL_S

Applied = tuple[State, Answer]
DONE: Final = Answer(ok=True)
POLICY_CHANGED: Final = "what people said has changed"
HEARTBEATS_MAX: Final = 10_000
"""Fewer than other services, because every peer evaluates every heartbeat in each pass."""
HEARTBEATS_MAX_AT_FIRST: Final = 5_000
"""The limit of command version 1."""
PATHS_MAX: Final = 100
BLIND_GAP_S: Final = 30.0
MISDATED_S: Final = 60.0
"""A ping that is less than this far in the future is harmless, because the time soon catches up."""


# Guards


def refuse(reason: str) -> Answer:
    """The answer to a refused command."""
    return Answer(ok=False, reason=reason)


def proposer_refusal(state: State, entry: Entry) -> str:
    """Refuse entries from non-members and from outdated sessions."""
    command = entry.command
    if isinstance(command, c.Found):
        return ""
    if entry.by not in state.members:
        return f"{entry.by} is not a member of the cluster"
    exempt = c.Join | c.Ping | c.SetSilence | c.EndSilence | c.Acknowledge | c.AcknowledgeDigest | c.AddNote
    sessionless = isinstance(command, exempt | c.Upgrade) or (
        isinstance(command, c.Settle) and command.outcome is Outcome.ACCEPTED
    )
    if not sessionless and (entry.session == 0 or entry.session != state.row(entry.by).session):
        return f"session {entry.session} is not the current one of {entry.by}"
    return ""


def epoch_refusal(state: State, entry: Entry, epoch: int) -> str:
    """Refuse unless the proposer holds the alerting lease in `epoch`."""
    lease = state.lease
    if epoch != lease.epoch:
        return f"epoch {epoch} is not the current {lease.epoch}"
    if (lease.holder, lease.session) != (entry.by, entry.session):
        return f"epoch {epoch} is held by {lease.holder}"
    return ""


# Sessions and reports


def join(state: State, entry: Entry, command: c.Join) -> Applied:
    """Start a new session without votes."""
    row = state.row(entry.by)
    if row.boot_id == command.boot_id:
        return state, refuse("this boot has joined already")
    fresh = PeerRow(
        session=_next_session(state, row),
        boot_id=command.boot_id,
        version=command.version,
        command_version=command.command_version,
        joined_wall=command.at_wall,
        # A confirmed membership outlives the process, because it is in the peer's log.
        members_gen=row.members_gen,
    )
    return _with_row(_after_restart(state, command.at_wall), entry.by, fresh), DONE


def _after_restart(state: State, at_wall: float) -> State:
    """Record a gap in receiving pings if no peer reported just before this join.

    A ping may then have found no peer to keep it.
    """
    last_wall = max((max(row.reported_wall, row.joined_wall) for row in state.peers.values()), default=0.0)
    # A longer gap shows in the alerter's next report, whose clock has been checked.
    if state.gate < LATE_PINGS_SINCE or not STILL_S < at_wall - last_wall <= BLIND_GAP_S:
        return state
    return replace(state, watch=replace(state.watch, since_wall=at_wall))


def _next_session(state: State, row: PeerRow) -> int:
    return max(row.session, state.session_base) + 1


def gone(state: State, command: c.Gone) -> Applied:
    """End the session of a peer that stopped reporting."""
    row = state.row(command.peer)
    if command.peer not in state.members:
        return state, refuse(f"{command.peer} is not a member of the cluster")
    if row.session != command.peer_session:
        return state, refuse(f"{command.peer} has session {row.session} by now")
    void = replace(
        row, session=_next_session(state, row), boot_id="", report_seq=0, config_hash="", unhealthy_reason="",
        default=Opinion.UNKNOWN, votes={}, checkpoint=None, paths={}, stored_trouble=UNSET, trials=UNSET,
    )  # fmt: skip
    return _with_row(state, command.peer, void), DONE


def set_replaced(state: State, command: c.Replace) -> Applied:
    """Change which peers have substitutes. That changes voters, so it voids pending transitions."""
    if state.gate < PLACEMENT_SINCE:
        return state, refuse(f"command version {PLACEMENT_SINCE} is not in force")
    if command.seen != (state.replaced or ()) or command.seen == command.peers:
        return state, refuse("other peers are replaced by now")
    return replace(state, replaced=command.peers, rev_base=state.rev_base + 1), DONE


def leaving(state: State, entry: Entry, command: c.Leaving) -> Applied:
    """Record or cancel a planned stop."""
    until_wall = command.at_wall + command.for_s if command.for_s > 0 else 0.0
    row = replace(state.row(entry.by), leaving_until_wall=until_wall)
    return _with_row(state, entry.by, row), DONE


def report(state: State, entry: Entry, command: c.Report) -> Applied:
    """Update the proposer's row, in full or by a difference."""
    row = state.row(entry.by)
    if command.seq != row.report_seq:
        return state, refuse(f"report {command.seq} is not the expected {row.report_seq}")
    if not command.full and command.config_hash != row.config_hash and not may_keep_votes(state, row):
        return state, refuse("a difference against another config")
    kept = {} if command.full else row.votes
    merged = Table(kept) if command.votes else kept
    for name, vote in command.votes.items():
        if vote is None:
            merged.pop(name, None)
        else:
            merged[name] = vote
    has_meanings = state.gate >= MEANINGS_SINCE
    reported = replace(
        row,
        report_seq=row.report_seq + 1,
        config_hash=command.config_hash,
        revision=command.revision,
        unhealthy_reason=command.unhealthy_reason[:200],
        reported_wall=command.at_wall,
        default=command.default if command.full else row.default,
        votes=merged,
        members_gen=command.members_gen,
        checkpoint=command.checkpoint,
        paths=dict(list(command.paths.items())[:PATHS_MAX]),
        stored_trouble=command.trouble if has_meanings else UNSET,
        trials=command.trials if has_meanings else UNSET,
    )
    after = _with_row(state, entry.by, reported, None if command.full else command.votes)
    return _with_watch(after, entry.by, command.at_wall), DONE


def may_keep_votes(state: State, row: PeerRow) -> bool:
    """Whether a difference may give the row another hash. The sequence number says which row it is for."""
    return state.gate >= KEPT_VOTES_SINCE and row.report_seq > 0


def _with_row(state: State, peer: str, row: PeerRow, named: Iterable[str] | None = None) -> State:
    """Replace a peer's row and raise the revision of every service whose votes that changes.

    `named` are the only services whose votes can differ, where that is known.
    """
    old = state.row(peer)
    peers = {**state.peers, peer: row}
    drain_changed = bool(row.leaving_until_wall) is not bool(old.leaving_until_wall)
    if drain_changed or old.default is not row.default or old.config_hash != row.config_hash:
        return replace(state, peers=peers, rev_base=state.rev_base + 1)
    named = {**old.votes, **row.votes} if named is None else named
    turned = [name for name in named if old.vote(name).opinion is not row.vote(name).opinion]
    if not turned:
        return replace(state, peers=peers)
    services = Table(state.services)
    for name in turned:
        service = state.service(name)
        services[name] = replace(service, rev=service.rev + 1)
    return replace(state, peers=peers, services=services)


def _with_watch(state: State, peer: str, at_wall: float) -> State:
    """Extend `State.watch`. Only the alerter's reports count, because its clock has been checked."""
    if peer != state.lease.holder:
        return state
    watch = state.watch
    has_gap = at_wall - watch.last_wall > BLIND_GAP_S
    since_wall = at_wall if has_gap else watch.since_wall
    return replace(state, watch=Watch(last_wall=max(at_wall, watch.last_wall), since_wall=since_wall))


def activate(state: State, command: c.Activate) -> Applied:
    """Change the config in force."""
    if command.gen != state.config.gen:
        return state, refuse(f"generation {command.gen} is not the current {state.config.gen}")
    config = replace(state.config, gen=command.gen + 1, hash=command.config_hash, at_wall=command.at_wall)
    return replace(state, config=config, rev_base=state.rev_base + 1), DONE


def gate(state: State, command: c.Gate) -> Applied:
    """Raise the command version to one that every member knows."""
    if not state.gate < command.version <= version_of_all(state):
        return state, refuse(f"version {command.version} is in force already, or not every member knows it")
    return _at_version(state, command.version), DONE


def upgrade(state: State, command: c.Upgrade) -> Applied:
    """Raise the command version. Who knows it is not checked: a refusal would stop the older peers too."""
    if command.version <= state.gate:
        return state, refuse(f"version {command.version} is in force already")
    return _at_version(state, command.version), DONE


def _at_version(state: State, version: int) -> State:
    if state.runs and state.gate < CHAOS_HASHES_SINCE <= version:
        state = replace(state, runs=tuple(map(masked_run, state.runs)))
    return replace(state, gate=version)


# Membership


def found(state: State, _entry: Entry, command: c.Found) -> Applied:
    """Write the cluster's name and members into an empty ledger."""
    if state.cluster:
        return state, refuse(f"already founded as {state.cluster}")
    founded = replace(
        state,
        cluster=command.cluster,
        members=command.members,
        members_gen=1,
        founded_wall=command.at_wall,
    )
    return founded, DONE


def resize(state: State, _entry: Entry, command: c.Resize) -> Applied:
    """Add or remove one member."""
    refusal = resize_refusal(state, command)
    return (state, refuse(refusal)) if refusal else (resized(state, command), DONE)


def resized(state: State, command: c.Resize) -> State:
    """Replace the members, unchecked. Of a removed peer only its session number is kept."""
    peers = {name: row for name, row in state.peers.items() if name in command.members}
    removed = max((row.session for name, row in state.peers.items() if name not in peers), default=0)
    return replace(
        state,
        members=tuple(sorted(command.members)),
        members_gen=state.members_gen + 1,
        resized_wall=command.at_wall,
        session_base=max(state.session_base, removed),
        peers=peers,
        rev_base=state.rev_base + 1,  # the voters have changed, and with them the majority
    )


def resize_refusal(state: State, command: c.Resize) -> str:
    """Refuse anything but a single change to a confirmed membership."""
    old, new = set(state.members), set(command.members)
    if command.members_gen != state.members_gen:
        return f"membership {command.members_gen} is not the current {state.members_gen}"
    if len(old ^ new) != 1 or len(new) != len(command.members) or not new:
        return "members change one at a time: add one, or remove one"
    behind = [name for name in sorted(old & new) if state.row(name).members_gen != state.members_gen]
    return f"not confirmed the current members yet: {', '.join(behind)}" if behind else ""


def version_of_all(state: State) -> int:
    """The newest command version that a live session of every member knows; 0 when one has none."""
    rows = [state.row(name) for name in state.members]
    return min((row.command_version if row.boot_id else 0 for row in rows), default=0)


def majority(state: State) -> int:
    """Smallest number of members that is more than half of them."""
    return len(state.members) // 2 + 1


def foreign_ledger(state: State, cluster: ClusterSettings) -> str:
    """Why the ledger on this disk is not that of `cluster`; "" when it is, or is still empty."""
    if state.cluster in ("", cluster.name):
        return ""
    return (
        f"the ledger belongs to cluster {state.cluster} with peers {', '.join(state.members)}, but the file "
        f"names {cluster.name} with {', '.join(cluster.peer_names)}: correct the file, or give this peer "
        "another storage path"
    )


def mismatch(state: State, cluster: ClusterSettings) -> str:
    """A warning if the file's peers differ from the ledger's members, or ""."""
    if not state.cluster or set(state.members) == set(cluster.peer_names):
        return ""
    return (
        f"the file names {', '.join(cluster.peer_names)}, the cluster has {', '.join(state.members)}: "
        "finish `watchtower cluster resize`"
    )


def outsider(state: State, cluster: ClusterSettings, me: str) -> str:
    """A warning if `me` follows the log but is not a member, or ""."""
    if not state.cluster or me in state.members:
        return ""
    return f"{me} is not a member: {mismatch(state, cluster)}"


# Pings


def ping(state: State, _entry: Entry, command: c.Ping) -> Applied:
    """Record a ping of a heartbeat service."""
    last = state.heartbeats.get(command.service, Heartbeat())
    if ping_refusal(state, command.service):
        return state, refuse("too many heartbeats")
    if _is_misdated(state, last, command):
        last = replace(last, at_wall=0.0)
    updated = _after_ping(last, command)
    is_outdated = (
        command.is_late and max(last.at_wall, last.started_wall, last.failed_wall) >= command.at_wall
    )
    if updated == last or is_outdated:
        return state, Answer(ok=True, reason="a later ping is known")
    return replace(state, heartbeats={**state.heartbeats, command.service: updated}), DONE


def _is_misdated(state: State, last: Heartbeat, command: c.Ping) -> bool:
    """True if a clock that was ahead has dated the last success, which would hide all pings until then.

    The new ping may be the wrong one instead, so the reports of a majority must confirm its time. A late ping
    proves nothing: it is expected to be old, and so are the reports just after a loss of the majority.
    """
    is_new = command.signal is Signal.SUCCESS and not command.is_late
    if state.gate < MISDATED_PINGS_SINCE or not is_new or last.at_wall <= command.at_wall + MISDATED_S:
        return False
    reported = (state.row(name).reported_wall for name in state.members)
    agreeing = sum(abs(at_wall - command.at_wall) < MISDATED_S / 2 for at_wall in reported)
    return agreeing > len(state.members) // 2


def ping_refusal(state: State, service: str) -> str:
    """Refuse a new service if the ledger has no room for its pings."""
    most = HEARTBEATS_MAX if state.gate >= 2 else HEARTBEATS_MAX_AT_FIRST
    if service in state.heartbeats or len(state.heartbeats) < most:
        return ""
    return f"the cluster accepts heartbeats of at most {most} services"


def _after_ping(last: Heartbeat, command: c.Ping) -> Heartbeat:
    """The row after one more ping. Log order is the true order, because jobs wait for each response."""
    text = command.text[:EVIDENCE_TEXT_MAX]
    match command.signal:
        case Signal.START:
            return replace(last, started_wall=last.started_wall or command.at_wall)
        case Signal.FAIL:
            failed_wall = last.failed_wall or command.at_wall
            return replace(last, started_wall=0.0, failed_wall=failed_wall, exit=command.exit, text=text)
        case Signal.LOG:
            return last if last.failed_wall else replace(last, text=text)
    is_new = command.at_wall > last.at_wall or last.started_wall or last.failed_wall
    if not is_new:
        return last
    # Clocks of peers differ, so the end of a run counts even if it seems older than the last one.
    return Heartbeat(at_wall=max(command.at_wall, last.at_wall), previous_wall=last.at_wall, text=text)
