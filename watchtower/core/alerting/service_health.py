"""Whether a service works, for programs that act on the answer.

The pages keep showing the last status while votes are missing. A program cannot allow for that, so only a
current status counts here. The exception is a confirmed outage, which remains in effect while votes are
merely missing. Otherwise a failure of the monitoring would send traffic back to a dead server.
"""

from __future__ import annotations

from functools import cached_property
from typing import Final

from watchtower.core.meanings import CloseCause
from watchtower.core.model import Level, Opinion
from watchtower.core.settings import Service
from watchtower.core.status import Snapshot
from watchtower.core.verdicts.evaluate import probed_within_s
from watchtower.core.verdicts.quorum import is_current

OUTAGE_KEPT_S: Final = 600.0
"""How long a confirmed outage remains in effect without new results for the service."""


class ServiceHealth:
    """The status of services in one snapshot."""

    def __init__(self, snap: Snapshot) -> None:
        self.snap = snap

    @cached_property
    def why_unknown(self) -> str:
        """Why this peer cannot know the status of any service, or "". A leader election does not count."""
        snap = self.snap
        if snap.cluster.is_quorum_lost:
            return f"peer {snap.settings.me} has no majority"
        if not is_current(snap.view, snap.now):
            return f"peer {snap.settings.me} has no recent report from any peer"
        return ""

    def of(self, name: str) -> tuple[Level, str]:
        """The status of a service and its reason."""
        snap = self.snap
        service, incident = snap.settings.services[name], snap.state.open_incident(name)
        is_confirmed = (
            incident is not None and incident.level is Level.DOWN and not incident.meaning.is_unconfirmed
        )
        level, reason = (None, self.why_unknown) if self.why_unknown else _verdict(snap, service)
        # After a rename, the old name's incident ends before the new name has a status.
        if level is None and any(former in self._unrecovered for former in service.formerly):
            is_confirmed |= _own_opinion(snap, service) is not Opinion.UP
        if is_confirmed and self.why_unknown:
            is_confirmed = _may_still_fail(snap, service)
        if is_confirmed and level not in (Level.DOWN, Level.UP):
            return Level.DOWN, f"confirmed earlier; {reason}"
        return level or Level.UNKNOWN, reason

    @cached_property
    def _unrecovered(self) -> frozenset[str]:
        """The names that are down, or were when they recently left the configuration."""
        since_wall = self.snap.now.wall - OUTAGE_KEPT_S
        return frozenset(
            incident.service
            for incident in self.snap.state.incidents.values()
            if incident.level is Level.DOWN
            if incident.is_open
            or (incident.closed_wall > since_wall and incident.close_cause is CloseCause.REMOVED)
        )


def _verdict(snap: Snapshot, service: Service) -> tuple[Level | None, str]:
    if (held := snap.view.held_verdicts.get(service.name)) is None:
        return None, "no status yet"
    verdict = held.verdict
    if verdict.level is Level.PARTIAL and not verdict.counts.get(Opinion.UP):
        return None, verdict.reason
    if verdict.level is Level.DOWN and verdict.meaning.is_unconfirmed:
        return None, verdict.reason
    return verdict.level, verdict.reason


def _may_still_fail(snap: Snapshot, service: Service) -> bool:
    """True if this peer sees the service down.

    Without a result of its own, as after a start or for a heartbeat, it trusts a recent ledger. If only
    other peers probe the service, it trusts the ledger however old it is.
    """
    if (opinion := _own_opinion(snap, service)) is not Opinion.UNKNOWN:
        return opinion is Opinion.DOWN
    if service.is_placed and snap.settings.me not in service.voters:
        return True
    return any(snap.now.wall - row.reported_wall < OUTAGE_KEPT_S for row in snap.state.peers.values())


def _own_opinion(snap: Snapshot, service: Service) -> Opinion:
    result = snap.results.get(service.name)
    if result is None or snap.now.wall - result.at_wall > 2 * probed_within_s(service):
        return Opinion.UNKNOWN
    return result.opinion
