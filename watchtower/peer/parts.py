"""What the loops of a peer share: its components, and the state that is not in the ledger."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from watchtower.cluster.lease import Lease
from watchtower.cluster.raft.node import Cluster
from watchtower.cluster.storage.quorum_loss import AlertFile
from watchtower.core.agenda import Agenda
from watchtower.core.model import Result, State
from watchtower.core.settings import (
    Settings,
)
from watchtower.core.status import Clock, HistoryStats, ProbeStats, Trouble
from watchtower.core.verdicts.observer import Observer
from watchtower.core.view import View
from watchtower.notify.delivery.dispatcher import Dispatcher
from watchtower.peer.other_peers import OtherPeers
from watchtower.probes.certificate_watch import CertificateWatch
from watchtower.probes.health import Reference
from watchtower.probes.lookups import ResolverCheck
from watchtower.probes.votes import Vantage
from watchtower.web.server import WebServer


class ProbeScheduler(Protocol):
    """Runs the probes: Scheduler in this process, or Workers."""

    @property
    def stats(self) -> ProbeStats:
        """Current counters."""

    def trouble(self) -> Trouble:
        """The reasons why results cannot be trusted now."""

    def reload(self, settings: Settings) -> None:
        """Apply new settings."""

    def probe_now(self, names: tuple[str, ...], in_s: float = 0.0) -> None:
        """Schedule an extra probe of these services."""

    async def run(self) -> None:
        """Probe until cancelled."""


class ResultStore(Protocol):
    """Stores results, or discards them if history is disabled."""

    @property
    def stats(self) -> HistoryStats:
        """Current counters."""

    def take(self, result: Result) -> None:
        """Store a result without blocking or raising."""

    def reload(self, settings: Settings) -> None:
        """Apply new services and retention."""

    async def start(self) -> None:
        """Start writing."""

    async def stop(self) -> None:
        """Flush and close."""


@dataclass(kw_only=True)
class Parts:
    """The components of a peer. `load` rereads the configuration and may raise ConfigError."""

    clock: Clock
    boot_id: str
    new_id: Callable[[], str]
    load: Callable[[], Settings]
    cluster: Cluster
    lease: Lease
    vantage: Vantage
    scheduler: ProbeScheduler
    reference: Reference
    resolver: ResolverCheck
    history: ResultStore
    dispatcher: Dispatcher
    web: WebServer
    others: OtherPeers
    alert_file: AlertFile
    revision: Callable[[], int] = lambda: 0
    """The number of the revision that runs; 0 for the local file."""
    check_uplink_if_due: Callable[[], None] = lambda: None
    observer: Observer = field(default_factory=Observer)
    agenda: Agenda = field(default_factory=Agenda)
    certificates: CertificateWatch = field(default_factory=CertificateWatch)

    def session(self, state: State, me: str) -> int:
        """The session number of this process; 0 until it has joined."""
        row = state.row(me)
        return row.session if row.boot_id == self.boot_id else 0


@dataclass(kw_only=True)
class LocalState:
    """The settings that this peer runs, its view of the cluster, and the last result of each probe."""

    settings: Settings
    view: View
    results: dict[str, Result] = field(default_factory=dict)
