"""Health checks for orchestrators and load balancers, as in draft-inadarei-api-health-check-06.

Liveness ignores the cluster. Otherwise an orchestrator would restart every peer when the majority is lost.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final, Literal

from aiohttp import web

from watchtower.core.status import PADDING_BYTES, Snapshot
from watchtower.core.verdicts.quorum import NO_QUORUM
from watchtower.core.verdicts.selfcheck import nobody_reached
from watchtower.core.view import is_clock_off
from watchtower.web.routes import BadQuery, Param, json_response, route

HEALTH_JSON: Final = "application/health+json"
TICK_GAP_MAX_S: Final = 30.0
LOOP_LAG_WARN_S: Final = 0.5
_LAST_RESORT: Final = Param("last_resort", "Follow `/writable`, but pass on one peer if none has a majority.")
_VOTED: Final = Param("voted", "Also fail until this peer has probed its services and reported its votes.")
_FAIL: Final = Param("fail", "The HTTP status of a failed check; by default 503.", Literal["404", "503"])


class Health:
    """Handlers of the health checks."""

    def __init__(
        self, snapshot: Callable[[], Snapshot], is_last_resort: Callable[[], Awaitable[bool]] | None
    ) -> None:
        self._snapshot = snapshot
        self._is_last_resort = is_last_resort

    @route("GET", "/livez", None, HEALTH_JSON, is_priority=True, also=(503,))
    async def livez(self, _request: web.Request) -> web.Response:
        """200 while the process works, even without a majority; 503 if its Raft thread is stuck for 30 s."""
        snap = self._snapshot()
        stuck = snap.cluster.tick_gap_s > TICK_GAP_MAX_S
        raft = _check("fail" if stuck else "pass", "s", snap.cluster.tick_gap_s)
        slow = snap.loop_lag_s > LOOP_LAG_WARN_S
        loop = _check("warn" if slow else "pass", "s", snap.loop_lag_s)
        reason = "the Raft thread is stuck" if stuck else "the app loop is slow" if slow else ""
        return _health(
            snap,
            "fail" if stuck else "warn" if slow else "pass",
            reason,
            {"raft:tick_gap": [raft], "app:loop_lag": [loop]},
        )

    @route("GET", "/readyz", None, HEALTH_JSON, query=(_LAST_RESORT, _VOTED), is_priority=True, also=(503,))
    async def readyz(self, request: web.Request) -> web.Response:
        """200 when this peer takes part in the cluster; otherwise 503 with the reason in `output`."""
        snap = self._snapshot()
        if _VOTED.name in request.query and not (snap.ready_reason or snap.has_voted):
            return _health(snap, "fail", "it has not yet voted on all its services", {})
        if _LAST_RESORT.name in request.query:
            return await self._writable_or_last_resort(snap)
        cluster = snap.cluster
        quorum = _check("pass" if cluster.has_quorum else "warn", "", cluster.leader)
        undeliverable = nobody_reached(snap)
        folders = snap.foreign_data or snap.settings.storage_warning
        warning = (
            snap.unhealthy_reason
            or (f"no alert can be delivered: {undeliverable}" if undeliverable else "")
            or cluster.disk_warning
            or (f"no majority: {cluster.stall_reason}" if cluster.stall_reason else "")
            or folders
        )
        status = "fail" if snap.ready_reason else "warn" if warning else "pass"
        cause = {"cause": snap.unhealthy_cause} if snap.unhealthy_cause else {}
        checks: dict[str, object] = {
            "cluster:quorum": [quorum],
            "cluster:members": [_check_reason("warn", snap.mismatch)],
            "raft:quarantine": [_check_reason("fail", snap.cluster.quarantine)],
            "disk:trouble": [_check_reason("fail", snap.cluster.trouble)],
            "disk:sync_time": [_check("warn" if cluster.disk_warning else "pass", "s", cluster.sync_s)],
            "disk:folders": [_check_reason("warn", folders)],
            "vantage:doubt": [_check_reason("warn", snap.unhealthy_reason) | cause],
            "alerting:reach": [_check_reason("warn", undeliverable)],
        }
        # A duplicate peer name must become an incident even if the alerter does not see it itself.
        namesakes = {"namesakes": snap.cluster.namesakes} if snap.cluster.namesakes else {}
        # This lets other peers name the sections in which two configurations differ.
        config = snap.settings.section_hashes
        return _health(
            snap, status, snap.ready_reason or warning, checks, config=config, **namesakes, **_joining(snap)
        )

    async def _writable_or_last_resort(self, snap: Snapshot) -> web.Response:
        reason, cluster = _unwritable(snap), snap.cluster
        # A peer that is stopping, or has never joined, has no pages to offer.
        has_pages = snap.ready_reason in ("", NO_QUORUM, f"disk: {cluster.trouble}")
        is_candidate = reason and has_pages and not cluster.has_quorum
        if is_candidate and self._is_last_resort and await self._is_last_resort():
            return _health(snap, "warn", f"{reason}; no other peer serves the pages", {})
        return _health(snap, "fail" if reason else "pass", reason, {})

    @route("GET", "/-/healthy", None, "text/plain", is_priority=True, also=(503,))
    @route("GET", "/-/ready", None, "text/plain", is_priority=True, also=(503,))
    async def as_alertmanager(self, request: web.Request) -> web.Response:
        """Alertmanager's checks. Both follow `/livez`: a peer without a majority must still get alerts."""
        answer = await self.livez(request)
        return web.Response(status=answer.status, text=answer.reason, headers={"Cache-Control": "no-store"})

    @route("GET", "/leader", None, HEALTH_JSON, is_priority=True, also=(503,))
    async def leader(self, _request: web.Request) -> web.Response:
        """200 only on the Raft leader, while it has a majority."""
        cluster = self._snapshot().cluster
        return _role_response(cluster.role == "leader" and cluster.can_write, "the leader", cluster.leader)

    @route("GET", "/alerter", None, HEALTH_JSON, is_priority=True, also=(503,))
    async def alerter(self, _request: web.Request) -> web.Response:
        """200 only on the holder of the alerting lease."""
        snap = self._snapshot()
        lease = snap.state.lease
        return _role_response(snap.is_alerter, "the alerter", "" if lease.released else lease.holder)

    @route("GET", "/quorum", None, HEALTH_JSON, is_priority=True, also=(503,))
    async def quorum(self, request: web.Request) -> web.Response:
        """200 only on a peer whose majority has a leader and makes progress.

        `can_speak` says whether this peer could send notifications without a majority. `sync_s` is the sync
        time of its disk.
        """
        snap = self._snapshot()
        # Peers without a majority ask each other which alerts were already sent.
        more: dict[str, object] = {"alerts": snap.alerts} if "alerts" in request.query else {}
        more |= {"posted": snap.posted} if "posted" in request.query else {}
        more |= {"votes": snap.votes} if snap.votes and "alerts" in request.query else {}
        more |= {"members": snap.members} if snap.members and "alerts" in request.query else {}
        # They also test whether large packets get through.
        more |= {"padding": " " * PADDING_BYTES} if "padding" in request.query else {}
        more |= {"disk_error": snap.cluster.trouble} if snap.cluster.trouble else {}
        more |= {"reserve": True} if snap.is_reserve else {}
        # A peer on the wrong volume has no ledger, so another one must name the folder.
        more |= {"foreign_data": snap.foreign_data} if snap.foreign_data else {}
        cluster = snap.cluster
        what = f"in a majority: {cluster.stall_reason}" if cluster.stall_reason else "in a majority"
        sync_s = round(cluster.sync_s, 3)
        return _role_response(cluster.has_quorum, what, "", can_speak=snap.can_notify, sync_s=sync_s, **more)

    @route("GET", "/writable", None, HEALTH_JSON, query=(_FAIL,), is_priority=True, also=(404, 503))
    async def writable(self, request: web.Request) -> web.Response:
        """200 only on a peer that can take pings and changes: ready, in a majority, and with a right clock.

        [Proxies](../operations/nginx.md) choose a peer by it. With `?fail=404` it fails with 404, not 503.
        """
        # After a 503, nginx would avoid each peer for 10 s that it has asked during an election.
        failed = request.query.get("fail", "503")
        if failed not in ("404", "503"):
            raise BadQuery("fail must be either 404 or 503")
        reason = _unwritable(self._snapshot())
        doc = {"status": "fail" if reason else "pass", "output": reason}
        return json_response(doc, status=int(failed) if reason else 200, content_type=HEALTH_JSON)


def _unwritable(snap: Snapshot) -> str:
    """Why pings and changes should go to another peer, or ""."""
    clock = "the clock of this peer is off" if is_clock_off(snap.view.me, snap.view) else ""
    return snap.ready_reason or snap.cluster.stall_reason or clock


def _joining(snap: Snapshot) -> dict[str, object]:
    """The details that `cluster resize` needs from a new peer, which does not accept tokens yet."""
    if not snap.cluster.quarantine:
        return {}
    doc = {
        "peer": snap.settings.me,
        "cluster": snap.settings.cluster.name,
        "file_peers": snap.settings.cluster.peer_names,
        "counted": snap.cluster.members,
        "quarantine": snap.cluster.quarantine,
        "peers": [{"name": name, "linked": is_up} for name, is_up in snap.cluster.links.items()],
    }
    return {"joining": doc}


def _check(status: str, unit: str, value: float | str) -> dict[str, object]:
    shown = round(value, 3) if isinstance(value, float) else value
    return {"status": status, "observedValue": shown, **({"observedUnit": unit} if unit else {})}


def _check_reason(status: str, reason: str) -> dict[str, object]:
    """A check that has `status` if there is a reason, and passes otherwise."""
    return {"status": status, "output": reason} if reason else {"status": "pass"}


def _health(
    snap: Snapshot, status: str, reason: str, checks: dict[str, object], **more: object
) -> web.Response:
    doc = {
        "status": status,
        "version": snap.version,
        "serviceId": snap.settings.me,
        "description": f"watchtower peer {snap.settings.me}",
        "output": reason,
        "checks": checks,
        **more,
    }
    return json_response(doc, status=503 if status == "fail" else 200, content_type=HEALTH_JSON)


def _role_response(holds: bool, what: str, holder: str, **more: object) -> web.Response:  # noqa: FBT001 - a value, not a mode
    output = "" if holds else f"this peer is not {what}"
    doc: dict[str, object] = {"status": "pass" if holds else "fail", "output": output, **more}
    if holder:
        doc["holder"] = holder
    return json_response(doc, status=200 if holds else 503, content_type=HEALTH_JSON)
