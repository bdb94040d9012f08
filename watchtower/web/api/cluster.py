"""Peers and membership, and the operations on a peer: reload, drain, backup, leader transfer, resize."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from datetime import datetime
from typing import Final

import msgspec
from aiohttp import web
from msgspec import Struct
from msgspec.structs import asdict

from watchtower.core.commands import Resize
from watchtower.core.diagnostics.uplinks import Uplinks
from watchtower.core.formatting import to_datetime
from watchtower.core.keys import InvalidValue
from watchtower.core.model import COMMAND_VERSION, State
from watchtower.core.rules import placement
from watchtower.core.settings import PEER_PREFIX
from watchtower.core.status import Snapshot
from watchtower.core.values import parse_duration
from watchtower.core.verdicts.quorum import FRESH_S, Ineligible, ineligible
from watchtower.errors import HistoryError
from watchtower.outbound.uplinks import read_uplinks
from watchtower.web.api.statuses import service_statuses
from watchtower.web.auth import Scope
from watchtower.web.filtering import Field, Listing, Query
from watchtower.web.routes import (
    PROPOSE_S,
    BadQuery,
    HttpError,
    Param,
    Resource,
    json_body,
    route,
)


class PeerDoc(Struct, frozen=True, kw_only=True):
    """A peer as this one sees it. `reason` says why it is ineligible, and `doubt` why it is unhealthy.

    `link` is null for this peer. `paths` lists the channels whose circuit breaker is not closed on that peer,
    with the reasons. `distrusts_probes`: it is unhealthy in a way that leaves its failed probes uncounted.
    """

    name: str
    is_me: bool
    zone: str
    provider: str
    eligible: bool
    reason: str
    role: str
    is_alerter: bool
    link: bool | None
    version: str
    command_version: int
    config_hash: str
    config_in_force: bool
    session: int
    doubt: str
    paths: dict[str, str]
    distrusts_probes: bool


class LeaseDoc(Struct, frozen=True, kw_only=True):
    """The alerting lease while the peer holds it."""

    epoch: int
    renewals: int
    length_ms: int


class PeerDetail(PeerDoc, frozen=True, kw_only=True):
    """A peer with its fast-changing fields. `clock_offset_s` is its wall clock minus ours.

    It votes on `services` services. While it is `replaced`, substitutes have the places that they can take.
    """

    services: int
    replaced: bool
    clock_offset_s: float | None
    joined_at: datetime | None
    reported_at: datetime | None
    lease: LeaseDoc | None


class PeerList(Struct, frozen=True, omit_defaults=True):
    """Peers, in the order of the configuration."""

    peers: list[PeerDetail]
    hint: str = ""


class CheckpointDoc(Struct, frozen=True, kw_only=True):
    """The hash of a peer's state after `entries` entries. It must be equal on all peers."""

    entries: int
    hash: str


class MemberDoc(Struct, frozen=True, kw_only=True):
    """A peer that is a member, or configured, or both.

    `http` is empty if the peer is not configured, and `linked` is null for this peer. `live` means that it
    reports through the log, and `confirmed` that it has confirmed the current members.
    """

    name: str
    http: str
    member: bool
    witness: bool
    linked: bool | None
    live: bool
    confirmed: bool
    version: str
    command_version: int
    leaving_until: datetime | None
    checkpoint: CheckpointDoc | None


class ClusterDoc(Struct, frozen=True, kw_only=True):
    """Membership, and the Raft state of this peer.

    `members` are the members in the ledger, `counted` those in Raft, and `file_peers` those in the
    configuration. `gate` is the command version in force. `quarantine` says why this peer must not vote.
    `trouble` is the current problem with its disk, and `findings` are the problems found at startup.
    `can_write` means that it has a leader and links to a majority; `quorum` means that the majority also
    makes progress.
    """

    cluster: str
    peer: str
    role: str
    leader: str | None
    quorum: bool
    can_write: bool
    term: int
    index: int
    entries: int
    members: list[str]
    members_gen: int
    counted: list[str]
    file_peers: list[str]
    mismatch: str
    gate: int
    command_version: int
    ready: bool
    ready_reason: str
    quarantine: str
    trouble: str
    findings: list[str]
    drained_until: datetime | None
    waits_for_start: list[str]
    log_bytes: int
    state_bytes: int
    snapshot_s: float
    peers: list[MemberDoc]


class TransferBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The next leader; by default the peer with the longest log."""

    to: str = ""


class Transferred(Struct, frozen=True):
    """Confirms a transfer of the leadership."""

    transferred: bool
    to: str


class Membership(Struct, frozen=True, forbid_unknown_fields=True):
    """Members and a generation: in a request the one to replace, in a response the new one."""

    members: tuple[str, ...]
    members_gen: int


class Reloaded(Struct, frozen=True):
    """Confirms a reload. `waits_for_start` lists the changed keys that need a restart."""

    reloaded: bool
    config_hash: str
    waits_for_start: tuple[str, ...]
    revision: int = 0
    revision_warning: str = ""


class DrainDoc(Struct, frozen=True):
    """Whether this peer is drained, and if so `until` when."""

    draining: bool
    until: datetime | msgspec.UnsetType | None = msgspec.UNSET


_PEERS: Final = Listing[PeerDetail](
    statuses={
        **service_statuses(lambda one: PEER_PREFIX + one.name),
        "eligible": lambda _, one: one.eligible,
        "leader": lambda _, one: one.role == "leader",
        "alerter": lambda _, one: one.is_alerter,
    },
    fields={
        "name": Field(lambda one: one.name, lambda snap: snap.settings.cluster.peer_names),
        "zone": Field(lambda one: one.zone),
    },
)


class ClusterApi(Resource):
    """Handlers for the cluster. An operation is carried out by the peer that receives the request."""

    @route("GET", "/api/v1/peers", Scope.READ, query=_PEERS.params)
    async def peers(self, request: web.Request) -> PeerList:
        """All peers with clock, reports and lease."""
        query = Query(_PEERS, self._snapshot(), request.query)
        return PeerList(query.select(peer_details(query.snap)), query.hint)

    @route("GET", "/api/v1/cluster", Scope.READ)
    async def cluster(self, _request: web.Request) -> ClusterDoc:
        """The members, and the Raft state of this peer."""
        return cluster_doc(self._snapshot())

    @route("GET", "/api/v1/cluster/uplinks", Scope.READ)
    async def uplinks(self, _request: web.Request) -> Uplinks:
        """The nameservers and proxies of this peer, which `watchtower audit` compares."""
        return await asyncio.to_thread(read_uplinks)

    @route("GET", "/api/v1/cluster/backup", Scope.ADMIN, "application/octet-stream")
    async def backup(self, _request: web.Request) -> web.Response:
        """The applied state with uptime and incidents, as a file for `watchtower cluster restore`."""
        snap = self._snapshot()
        if not snap.state.cluster:  # such a file would replace last night's, and restore nothing
            raise HttpError(503, "no data", "this peer has no cluster data yet: try another peer")
        name = f"watchtower-{snap.settings.cluster.name}-{snap.state.entries}.backup"
        try:
            body = await self._control.backup()
        except HistoryError as error:
            raise HttpError(503, "history does not answer", str(error)) from error
        return web.Response(
            body=body,
            content_type="application/octet-stream",
            headers={
                "Cache-Control": "no-store",
                "Content-Disposition": f'attachment; filename="{name}"',
            },
        )

    @route("POST", "/api/v1/cluster/transfer", Scope.ADMIN, body=TransferBody, errors=(409,))
    async def transfer(self, request: web.Request) -> Transferred:
        """Transfer the Raft leadership. The request must be sent to the leader.

        Send `{"to": "b"}`, or no body to choose the peer with the longest log.
        """
        body, cluster = await json_body(request, TransferBody), self._snapshot().cluster
        if cluster.role != "leader":
            hint = f"send the request to {cluster.leader}" if cluster.leader else "there is no leader now"
            raise HttpError(409, "not transferred", f"this peer is not the leader: {hint}")
        if refusal := await self._control.transfer(body.to):
            raise HttpError(409, "not transferred", refusal)
        return Transferred(transferred=True, to=body.to)

    @route("POST", "/api/v1/cluster/resize", Scope.ADMIN, body=Membership, errors=(409,))
    async def resize(self, request: web.Request) -> Membership:
        """Add or remove one peer: `{"members": ["a", "b", "c", "d"], "members_gen": 1}`."""
        body, snap = await json_body(request, Membership), self._snapshot()
        if risk := _resize_risk(snap, body.members):
            raise HttpError(409, "not resized", risk)
        members = tuple(sorted(body.members))
        command = Resize(members=members, members_gen=body.members_gen, at_wall=snap.now.wall)
        answer = await self._control.submit(command, timeout_s=PROPOSE_S)
        if answer is None:
            hint = "check /api/v1/cluster before you try again"
            raise HttpError(503, "not known", f"not confirmed in time, but it may have succeeded: {hint}")
        if not answer.ok:
            raise HttpError(409, "not resized", answer.reason)
        return Membership(members, body.members_gen + 1)

    @route("POST", "/-/reload", Scope.WRITE, errors=(422,))
    async def reload(self, _request: web.Request) -> Reloaded:
        """Reload the configuration. 422 lists its errors, or the edits that a revision overrides."""
        if refusal := await self._control.reload():
            raise HttpError(422, "config refused", refusal)
        snap = self._snapshot()
        config_hash = snap.settings.config_hash
        return Reloaded(
            reloaded=True,
            config_hash=config_hash,
            waits_for_start=snap.waits_for_start,
            revision=snap.revision.number,
            revision_warning=snap.revision.warning,
        )

    @route(
        "POST",
        "/-/drain",
        Scope.ADMIN,
        query=(Param("for", "How long to drain the peer.", example="10m", is_required=True),),
        errors=(409,),
    )
    async def drain(self, request: web.Request) -> DrainDoc:
        """Drain this peer `?for=10m`, at most a day: it sends no alerts, and votes only if no other can."""
        try:
            for_s = parse_duration(request.query.get("for", ""))
        except InvalidValue as error:
            raise BadQuery(f"for: {error.what}; {error.fix}, as in /-/drain?for=10m") from None
        if refusal := await self._control.drain(for_s):
            raise HttpError(409, "not drained", refusal)
        return DrainDoc(draining=True, until=to_datetime(self._snapshot().drained_until_wall))

    @route("POST", "/-/undrain", Scope.ADMIN, errors=(409,))
    async def undrain(self, _request: web.Request) -> DrainDoc:
        """End the drain now."""
        if refusal := await self._control.undrain():
            raise HttpError(409, "not back yet", refusal)
        return DrainDoc(draining=False)


# Peers


def ineligibility(snap: Snapshot) -> dict[str, str]:
    """For each peer, why its votes do not count now; "" if they do."""
    # A last report stays fresh for some seconds, in which dead peers would look like a majority.
    cluster = snap.cluster
    gone = (
        {}
        if cluster.is_linked
        else {peer: Ineligible.SILENT for peer, is_up in cluster.links.items() if not is_up}
    )
    return {
        peer: str(ineligible(snap.state, peer, snap.view, snap.now) or gone.get(peer) or "")
        for peer in snap.settings.cluster.peer_names
    }


def alerter_of(state: State) -> str | None:
    """The holder of the alerting lease, if any."""
    return None if state.lease.released else state.lease.holder or None


def peer_docs(snap: Snapshot) -> list[PeerDoc]:
    """All configured peers, in the order of the file."""
    reasons = ineligibility(snap)
    return [_peer_doc(snap, name, reasons[name]) for name in snap.settings.cluster.peer_names]


def peer_details(snap: Snapshot) -> list[PeerDetail]:
    """All configured peers with clocks, reports and lease."""
    return [_peer_detail(snap, doc) for doc in peer_docs(snap)]


def _role(snap: Snapshot, name: str) -> str:
    """`leader`, `follower`, or `unknown` for a peer this one is not linked to."""
    if name == snap.settings.me:
        return snap.cluster.role
    if name == snap.cluster.leader:
        return "leader"
    return "follower" if snap.cluster.links.get(name) else "unknown"


def _peer_doc(snap: Snapshot, name: str, reason: str) -> PeerDoc:
    peer = snap.settings.cluster.peer(name)
    row = snap.state.row(name)
    is_me = name == snap.settings.me
    return PeerDoc(
        name=name,
        is_me=is_me,
        zone=peer.zone,
        provider=peer.provider,
        eligible=not reason,
        reason=reason,
        role=_role(snap, name),
        is_alerter=alerter_of(snap.state) == name,
        link=None if is_me else snap.cluster.links.get(name, False),
        version=row.version,
        command_version=row.command_version,
        config_hash=row.config_hash,
        config_in_force=bool(row.config_hash) and row.config_hash == snap.state.config.hash,
        session=row.session,
        doubt=row.unhealthy_reason,
        paths=row.paths,
        distrusts_probes=row.distrusts_probes,
    )


def _peer_detail(snap: Snapshot, doc: PeerDoc) -> PeerDetail:
    row, lease = snap.state.row(doc.name), snap.state.lease
    offset = 0.0 if doc.is_me else snap.view.clock_offset_s.get(doc.name)
    return PeerDetail(
        **asdict(doc),
        services=placement.services_by_peer(snap.state, snap.settings)[doc.name],
        replaced=doc.name in (snap.state.replaced or ()),
        clock_offset_s=offset,
        joined_at=to_datetime(row.joined_wall),
        reported_at=to_datetime(row.reported_wall),
        lease=LeaseDoc(epoch=lease.epoch, renewals=lease.renewals, length_ms=lease.length_ms)
        if doc.is_alerter
        else None,
    )


# Membership


def cluster_doc(snap: Snapshot) -> ClusterDoc:
    """Membership, and the Raft state of this peer."""
    cluster, state = snap.cluster, snap.state
    names = dict.fromkeys((*snap.settings.cluster.peer_names, *state.members))
    return ClusterDoc(
        cluster=snap.settings.cluster.name,
        peer=snap.settings.me,
        role=cluster.role,
        leader=cluster.leader or None,
        quorum=cluster.has_quorum,
        can_write=cluster.can_write,
        term=cluster.term,
        index=cluster.applied_index,
        entries=state.entries,
        members=list(state.members),
        members_gen=state.members_gen,
        counted=list(cluster.members),
        file_peers=list(snap.settings.cluster.peer_names),
        mismatch=snap.mismatch,
        gate=state.gate,
        command_version=COMMAND_VERSION,
        ready=not snap.ready_reason,
        ready_reason=snap.ready_reason,
        quarantine=cluster.quarantine,
        trouble=cluster.trouble,
        findings=list(cluster.findings),
        drained_until=to_datetime(snap.drained_until_wall),
        waits_for_start=list(snap.waits_for_start),
        log_bytes=cluster.log_bytes,
        state_bytes=cluster.state_bytes,
        snapshot_s=round(cluster.snapshot_s, 4),
        peers=[_member_doc(snap, name) for name in names],
    )


def _member_doc(snap: Snapshot, name: str) -> MemberDoc:
    row = snap.state.row(name)
    peer = snap.settings.cluster.peer(name) if name in snap.settings.cluster.peer_names else None
    checkpoint = row.checkpoint
    return MemberDoc(
        name=name,
        http=peer.http_url.rstrip("/") + snap.settings.http.base_path.rstrip("/") if peer else "",
        member=name in snap.state.members,
        witness=peer.witness if peer else False,
        linked=None if name == snap.settings.me else snap.cluster.links.get(name, False),
        live=_is_live(snap, name),
        confirmed=name in snap.state.members and row.members_gen == snap.state.members_gen,
        version=row.version,
        command_version=row.command_version,
        leaving_until=to_datetime(row.leaving_until_wall),
        checkpoint=CheckpointDoc(entries=checkpoint.entries, hash=checkpoint.hash) if checkpoint else None,
    )


def _is_live(snap: Snapshot, name: str) -> bool:
    """True if the peer has a session and has recently reported through the log."""
    reported_boot = snap.view.reported_boot.get(name, 0.0)
    return (
        bool(snap.state.row(name).boot_id) and reported_boot > 0 and snap.now.boot - reported_boot <= FRESH_S
    )


def _resize_risk(snap: Snapshot, wanted: Collection[str]) -> str:
    """Why it is unsafe to make `wanted` the members now; "" if it is safe.

    The ledger would accept a change that leaves no live majority, and nobody could then undo it.
    """
    if not wanted:
        return "no member would be left"
    now = set(snap.state.members)
    added, removed = sorted(set(wanted) - now), sorted(now - set(wanted))
    unknown = [name for name in added if name not in snap.settings.cluster.peer_names]
    if unknown:
        return f"the file of peer {snap.settings.me} does not list {', '.join(unknown)}: reload it first"
    alive = [name for name in wanted if name in added or name == snap.settings.me or _is_live(snap, name)]
    needed = len(wanted) // 2 + 1
    if len(alive) >= needed:
        return ""
    dead = ", ".join(sorted(set(wanted) - set(alive)))
    change = f"without {', '.join(removed)}" if removed else f"with {', '.join(added)}"
    return (
        f"{change} only {len(alive)} of {len(wanted)} members would be up, and {needed} are needed: "
        f"start {dead} or remove it first"
    )
