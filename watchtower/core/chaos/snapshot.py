"""What the rules of an experiment see of the cluster at one moment. A peer serves it to the runner."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from watchtower.core.dependencies.risk import risk_of
from watchtower.core.model import Incident, Level, Notification, Severity
from watchtower.core.records.chaos import Run, active_run
from watchtower.core.records.oncall import Swap
from watchtower.core.settings import CLUSTER_SUBJECT, PEER_PREFIX
from watchtower.core.status import Snapshot

_RECENT_S: Final = 60.0


class RunList(Struct, frozen=True, omit_defaults=True):
    """The runs that the ledger keeps, oldest first."""

    runs: tuple[Run, ...]
    hint: str = ""


class ClusterSnapshot(Struct, frozen=True, kw_only=True):
    """The state of the cluster at `at_wall`, by the peer's clock.

    `levels` are the statuses, with peers named like `peer/b`. `lost`: why redundancy is lost. `runs`: the
    latest one. `gate`: the command version in force. `incidents`, `notifications`, `swaps`: those that are
    open or recent, and all since the active run began.
    """

    at_wall: float
    cluster: str = ""
    has_quorum: bool = True
    levels: dict[str, Level] = {}
    critical_down: tuple[str, ...] = ()
    missing_peers: tuple[str, ...] = ()
    lost: tuple[str, ...] = ()
    last_incident: int = 0
    incidents: tuple[Incident, ...] = ()
    notifications: tuple[Notification, ...] = ()
    runs: tuple[Run, ...] = ()
    swaps: tuple[Swap, ...] = ()
    gate: int = 0

    def level(self, service: str) -> Level:
        """The status of a service; unknown if the peers do not monitor it."""
        return self.levels.get(service, Level.UNKNOWN)

    def services_at(self, level: Level) -> list[str]:
        """The services with this status."""
        return [name for name, one in self.levels.items() if one is level and is_service(name)]


def is_service(subject: str) -> bool:
    """False for the cluster's own subjects, such as peers, channels and experiments."""
    return "/" not in subject and subject != CLUSTER_SUBJECT


def snapshot_of(snap: Snapshot) -> ClusterSnapshot:
    """What this peer knows now."""
    state, risk = snap.state, risk_of(snap.state, snap.settings)
    runs = state.runs or ()
    active = active_run(runs)
    since_wall = (active.started_wall if active else snap.now.wall) - _RECENT_S
    levels = {name: held.level for name, held in snap.view.held_verdicts.items()}
    lost = [f"{name} {why}" for name, why in risk.lost.items()] + [one.reason for one in risk.threats]
    return ClusterSnapshot(
        at_wall=snap.now.wall,
        cluster=snap.settings.cluster.name,
        has_quorum=snap.view.has_quorum,
        levels=levels,
        critical_down=tuple(
            one.name
            for one in snap.settings.watched
            if one.severity is Severity.CRITICAL and levels.get(one.name) is Level.DOWN
        ),
        missing_peers=tuple(
            name
            for name in snap.settings.cluster.peer_names
            if levels.get(PEER_PREFIX + name) is Level.DOWN
            or not state.row(name).boot_id
            or state.row(name).leaving_until_wall
        ),
        lost=tuple(dict.fromkeys(lost)),
        last_incident=state.last_incident,
        incidents=tuple(
            one for one in state.incidents.values() if one.is_open or one.closed_wall >= since_wall
        ),
        notifications=tuple(one for one in state.notifications.values() if one.created_wall >= since_wall),
        runs=runs[-1:],
        gate=state.gate,
        swaps=tuple(one for one in state.swaps or () if one.ends_wall >= since_wall),
    )
