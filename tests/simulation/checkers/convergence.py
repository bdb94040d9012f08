"""A minute after the last fault there is one leader, states are equal and correct, and nothing is pending."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation import audience, delays
from simulation.exemptions import Exemption
from simulation.grouping import INTERVAL_S
from simulation.history import History
from simulation.plans import PODS
from simulation.replay import Replay
from simulation.rules import clock

from watchtower.core.model import Incident, Level, Notification, Severity, State
from watchtower.core.verdicts.evaluate import CRASH_LOOP_STARTS

SETTLED_S: Final = 8.0
"""Entries written this close to the end may still be in flight."""
APPLIED_S: Final = 2.0
"""Every peer has applied an entry this long after the first peer did."""
CRASHES: Final = "keeps crashing"
LEVELS: Final = {"well": (None,), "refuses": (Level.DOWN,), "hangs": (Level.DOWN,), "slow": (Level.DEGRADED,)}


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every difference from the expected state of a healthy cluster."""
    yield from _apart(history)
    state = max(history.finals.values(), key=lambda one: one.entries, default=None)
    if state is None:
        return
    for name in state.members:
        if not state.row(name).boot_id:
            yield f"{name} has no session"
    if state.lease.released or not state.lease.holder:
        yield "nobody holds the lease"
    yield from _unfinished(state, history)
    yield from _untrue(state, history, replay)


def _apart(history: History) -> Iterator[str]:
    leaders = [name for name, status in history.statuses.items() if status.startswith("leader")]
    if len(leaders) != 1:
        yield f"leaders: {', '.join(leaders) or 'none'}"
    for name, status in history.statuses.items():
        if status == "not running" or "quarantine" in status:
            yield f"{name} is {status}"
    due = max(
        (one.number for one in history.log.values() if one.at < history.ended_at - APPLIED_S), default=0
    )
    for name, state in history.finals.items():
        if state.entries < due:
            yield f"{name} is at entry {state.entries}, and should have reached {due}"


def _unfinished(state: State, history: History) -> Iterator[str]:
    newest_wall = max((row.reported_wall for row in state.peers.values()), default=0.0)
    for item in state.notifications.values():
        late_s = newest_wall - item.created_wall - SETTLED_S - INTERVAL_S * bool(item.is_held)
        if not item.stage.finished and late_s > 0 and not _may_wait(history, item, late_s):
            yield (
                f"{item.kind.value} #{item.incident} of {item.service} on {item.channel} is "
                f"{item.stage.value}, sender {item.sender}, {item.failures} failures"
            )


def _may_wait(history: History, item: Notification, late_s: float) -> bool:
    grant, at = history.exemptions.grant, history.ended_at
    slowed_s = history.pause_s if item.notice.severity is Severity.CRITICAL else clock.MILD_S
    if late_s <= slowed_s and grant(Exemption.HOURLY_LIMIT, at, delays.at_limit(history, item.channel)):
        return True
    errors = delays.left_to_fallback(history, item.channel)
    # If the wait has just ended, the message may still be in flight.
    return history.exemptions.grant_during(Exemption.PERMANENT_ERROR, (at - SETTLED_S, at), errors)


def _untrue(state: State, history: History, replay: Replay) -> Iterator[str]:
    grant, at = history.exemptions.grant, history.ended_at
    changed = {service: at for at, service, _ in history.truth}
    for service, condition in history.final_conditions.items():
        incident = state.open_incident(service)
        level = incident.level if incident is not None else None
        settled_at = changed[service] + SETTLED_S * 2 + audience.slowest_s(history.shape)
        if service in ("nightly", *PODS) or at < settled_at:
            continue
        # Only the end of a service that keeps failing waits. Its status is exact.
        awaits_end = level is Level.UP and None in LEVELS[condition]
        waits = delays.waits(history, service, history.seen_failing(service)) if awaits_end else []
        if level not in LEVELS[condition] and not grant(Exemption.FLAPPING, at, waits):
            shown = level.value if level is not None else "no incident"
            yield f"{service} is {condition}, and the ledger says {shown}"
    for name in state.members:
        incident = state.open_incident(f"peer/{name}")
        if incident is not None and not _may_stay_open(history, replay, incident):
            yield f"peer/{name} is well, and its incident is open"


def _may_stay_open(history: History, replay: Replay, incident: Incident) -> bool:
    """Whether the incident of a healthy peer can outlast the run."""
    grant, at = history.exemptions.grant, history.ended_at
    if incident.is_flapping:
        opened = (one.number for one in replay.opened.values() if one.service == incident.service)
        outages = sorted(map(replay.span, opened))
        # Its probes have failed by turns, although no earlier stop was long enough for an incident.
        starts = [span for span in _starts(history, incident.service) if span < outages[0]]
        earlier = starts[-1:] if len(starts) >= clock.TURNS else []
        return grant(Exemption.FLAPPING, at, delays.waits(history, incident.service, earlier + outages))
    if "clock" in incident.reason:
        return grant(Exemption.WRONG_CLOCK, at, history.wrong_clocks())
    # An incident that is degraded already keeps its reason when a crash loop follows.
    if incident.level is Level.DEGRADED:
        return _is_in_crash_loop(history, incident.service, at)
    return keeps_crashing(history, incident.service, incident.reason, at)


def keeps_crashing(history: History, subject: str, reason: str, at: float) -> bool:
    """Whether an incident truly says that a peer keeps crashing."""
    return reason.startswith(CRASHES) and _is_in_crash_loop(history, subject, at)


def _is_in_crash_loop(history: History, subject: str, at: float) -> bool:
    looping = _starts(history, subject)[CRASH_LOOP_STARTS - 1 :]
    return history.exemptions.grant(Exemption.CRASH_LOOP, at, looping)


def _starts(history: History, subject: str) -> list[tuple[float, float]]:
    return [(life.born, life.born) for life in history.processes.values() if f"peer/{life.peer}" == subject]
