"""The report loop: it writes this peer's votes and health to the log."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from watchtower import __version__
from watchtower.clock import IDLE_TICK_S, until_tick
from watchtower.cluster.raft.node import Cluster
from watchtower.core import upgrade
from watchtower.core.commands import Command, Found, Join, Leaving, Report
from watchtower.core.ledger import peers
from watchtower.core.model import COMMAND_VERSION, Instant, State
from watchtower.core.settings import (
    Settings,
)
from watchtower.errors import ClusterError
from watchtower.notify.delivery.dispatcher import Dispatcher
from watchtower.peer.pacing import debounce, pause_after_s, report_gap_s
from watchtower.peer.parts import LocalState, Parts
from watchtower.peer.shutdown import Shutdown
from watchtower.probes.certificate_watch import CertificateWatch
from watchtower.probes.unreported import has_room
from watchtower.probes.votes import Vantage

log = logging.getLogger("watchtower.peer")

REPORT_CHECK_EVERY_S: Final = 0.25
MANY_VOTES: Final = 50
"""Only the `report_gap_s` follows a report with this many votes, because more are likely to be waiting."""
LAG_CHECK_EVERY_S: Final = 0.5


class ReportLoop:
    """Reports at regular ticks, and whenever `wake` is set. `may_sleep` allows the slower idle ticks."""

    def __init__(
        self, parts: Parts, local: LocalState, shutdown: Shutdown, may_sleep: Callable[[], bool]
    ) -> None:
        self.wake = asyncio.Event()
        self.loop_lag_s = 0.0
        self._parts = parts
        self._clock = parts.clock
        self._local = local
        self._shutdown = shutdown
        self._may_sleep = may_sleep
        self._reporter = Reporter(
            parts.cluster, parts.vantage, parts.dispatcher, parts.boot_id, parts.certificates
        )
        self._lag_due_boot = math.inf

    async def run(self) -> None:
        """Submit reports until cancelled. Changes that occur during one pause share a report.

        Invariant: one command is submitted at a time, and each is derived anew from the applied state. The
        outcome of a submission is therefore not needed: what is lost is derived again.
        """
        pause_s = 0.0
        command = None
        while True:
            await debounce(self.wake, self._until_tick_s(was_idle=command is None), pause_s)
            begun = self._clock.now()
            # After a suspension this loop may run first, and would report old votes as new.
            self._note_health(begun)
            command = self._reporter.next(
                self._local.settings,
                begun,
                is_draining=bool(self._shutdown.phase),
                drained_until_wall=self._shutdown.until_wall if self._shutdown.phase == "draining" else 0.0,
                revision=self._parts.revision(),
            )
            pause_s = self._pause_after_s(command, worked_s=self._clock.now().boot - begun.boot)
            if command is not None:
                await self._parts.cluster.submit(command)

    def _until_tick_s(self, *, was_idle: bool) -> float:
        """The time until the next round, unless `wake` is set before."""
        may_sleep = was_idle and self._may_sleep() and not self._parts.vantage.failing()
        return until_tick(self._clock.now().wall, IDLE_TICK_S if may_sleep else REPORT_CHECK_EVERY_S)

    def _pause_after_s(self, command: Command | None, *, worked_s: float) -> float:
        """The least time until the next round, even if `wake` is set."""
        votes = command.votes if isinstance(command, Report) else {}
        pause_s = 0.0 if len(votes) >= MANY_VOTES else pause_after_s(worked_s)
        if votes and has_room(votes):
            settings = self._local.settings
            return max(pause_s, report_gap_s(len(settings.services), len(settings.cluster.peers)))
        return pause_s

    async def measure_lag(self) -> None:
        """Measure the lag of the event loop until cancelled. A peer that lags reports itself unhealthy."""
        loop = asyncio.get_running_loop()
        while True:
            wait_s = until_tick(loop.time(), LAG_CHECK_EVERY_S)
            self._lag_due_boot = self._clock.now().boot + wait_s
            await asyncio.sleep(wait_s)  # noqa: TID251 - the sleep is what is measured
            now = self._clock.now()
            self.loop_lag_s = max(0.0, now.boot - self._lag_due_boot)
            self._note_health(now)
            self._parts.vantage.slow_disk = self._parts.cluster.slow_disk

    def _note_health(self, now: Instant) -> None:
        # This uses the boot clock, because the loop's clock stops while the host is suspended.
        self._parts.vantage.note_loop_lag(now.boot - self._lag_due_boot, now)
        self._parts.vantage.note_trouble(self._parts.scheduler.trouble())


class Reporter:
    """Derives from the applied state what this process must submit: Found, Join, Leaving or a report."""

    def __init__(
        self,
        cluster: Cluster,
        vantage: Vantage,
        dispatcher: Dispatcher,
        boot_id: str,
        certificates: CertificateWatch,
    ) -> None:
        self._certificates = certificates
        self._cluster = cluster
        self._vantage = vantage
        self._dispatcher = dispatcher
        self._boot_id = boot_id
        self._mismatch = ""

    def next(
        self,
        settings: Settings,
        now: Instant,
        *,
        is_draining: bool,
        drained_until_wall: float = 0.0,
        revision: int = 0,
    ) -> Command | None:
        """The next command, if any. A non-member submits nothing.

        A peer that is drained or stopping does not join. But if services may have no other peer, one that
        runs on until `drained_until_wall` does, and records its drain again before it reports.
        Raises ClusterError if the ledger belongs to another cluster.
        """
        state = self._cluster.state
        if not state.cluster:
            return self._founding(settings, now)
        if reason := peers.foreign_ledger(state, settings.cluster):
            raise ClusterError(reason)
        self._log_mismatch(peers.mismatch(state, settings.cluster))
        if settings.me not in state.members or upgrade.is_shut_out(state, settings.me):
            return None

        row = state.row(settings.me)
        votes_while_drained = drained_until_wall > now.wall and settings.cached(_may_be_last_voter)
        if row.boot_id != self._boot_id:
            return self._joining(now) if votes_while_drained or not is_draining else None
        if votes_while_drained and not row.leaving_until_wall and not row.report_seq:
            return Leaving(for_s=drained_until_wall - now.wall, at_wall=now.wall)
        if row.leaving_until_wall and not is_draining:
            return Leaving(for_s=0.0, at_wall=now.wall)  # this ends the drain
        return self._report(state, settings, now, revision)

    def _report(self, state: State, settings: Settings, now: Instant, revision: int) -> Command | None:
        """Votes come first: an alert may wait for them."""
        report = self._vantage.report(state, now, self._boot_id, self._dispatcher.blocked(), revision)
        if report is None:
            return self._certificates.report(state, settings, now)
        trials = self._dispatcher.trials(now) if report.paths else UNSET
        return replace(report, checkpoint=self._cluster.checkpoint, trials=trials)

    def _joining(self, now: Instant) -> Join:
        return Join(
            boot_id=self._boot_id, version=__version__, command_version=COMMAND_VERSION, at_wall=now.wall
        )

    def _founding(self, settings: Settings, now: Instant) -> Found | None:
        """The first log entry. A new cluster elects a leader only with all peers present, unless forced."""
        if not self._cluster.status().can_write:
            return None
        names = settings.cluster.peer_names
        return Found(cluster=settings.cluster.name, members=names, at_wall=now.wall)

    def _log_mismatch(self, mismatch: str) -> None:
        """Log once when the configured peers start or stop differing from the members."""
        if mismatch != self._mismatch:
            log.warning("%s", mismatch or "the configuration and the cluster have the same peers again")
        self._mismatch = mismatch


def _may_be_last_voter(settings: Settings) -> bool:
    """True if a service names this peer, or all other peers are witnesses."""
    is_named = any(settings.me in service.voters for service in settings.pinned)
    return is_named or set(settings.cluster.voter_names) == {settings.me}
