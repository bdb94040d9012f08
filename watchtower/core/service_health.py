"""Whether a service works, for programs that act on the answer.

The pages go on showing the last verdict while votes are missing. A program cannot weigh that, so here only a
current verdict counts. A confirmed outage is the exception: it stands while votes are merely missing, or
trouble of the monitoring would send traffic back to a dead server.
"""

from __future__ import annotations

from watchtower.core.model import Level, Opinion
from watchtower.core.status import Snapshot
from watchtower.core.verdicts.evaluate import probed_within_s
from watchtower.core.verdicts.quorum import is_current


def why_unknown(snap: Snapshot) -> str:
    """Why this peer cannot know the status of any service, or "". An election is no reason."""
    if snap.cluster.is_quorum_lost:
        return f"peer {snap.settings.me} has no quorum"
    if not is_current(snap.view, snap.now):
        return f"peer {snap.settings.me} has no recent report of any peer"
    return ""


def health_of(snap: Snapshot, name: str, unknown: str) -> tuple[Level, str]:
    """The status of a service and its reason. `unknown` is the result of `why_unknown`."""
    incident = snap.state.open_incident(name)
    outage = incident if incident and incident.level is Level.DOWN else None
    if unknown:
        if outage and _fails_here(snap, name):
            return Level.DOWN, f"confirmed earlier; {unknown}, and still sees it down"
        return Level.UNKNOWN, unknown
    held = snap.view.held_verdicts.get(name)
    level, reason = (held.verdict.level, held.verdict.reason) if held else (None, "no verdict yet")
    if outage and level is not Level.DOWN:
        return Level.DOWN, f"confirmed earlier; {reason}"
    if held and level is Level.PARTIAL and not held.verdict.counts.get(Opinion.UP):
        return Level.UNKNOWN, reason
    return level or Level.UNKNOWN, reason


def _fails_here(snap: Snapshot, name: str) -> bool:
    result = snap.results.get(name)
    if result is None or result.opinion is not Opinion.DOWN:
        return False
    return snap.now.wall - result.at_wall <= 2 * probed_within_s(snap.settings.services[name])
