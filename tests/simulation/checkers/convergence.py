"""A minute after the last fault there is one leader, states are equal and correct, and nothing is pending."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation.checkers.revisions import is_text_lost
from simulation.configuration import FALLBACKS
from simulation.grouping import INTERVAL_S
from simulation.history import History
from simulation.plans import PODS
from simulation.replay import Replay

from watchtower.core.model import ChannelRow, Level, Severity, State
from watchtower.core.records.revisions import in_force
from watchtower.core.verdicts.evaluate import CRASH_LOOP_STARTS
from watchtower.probes.health import STEP_REMEMBERED_S

SETTLED_S: Final = 8.0
"""Entries written this close to the end may still be in flight."""
APPLIED_S: Final = 2.0
"""Every peer has applied an entry this long after the first peer did."""
CRASHES: Final = "keeps crashing"
BEHIND: Final = "does not run revision"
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
    yield from _untrue(state, history)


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
        row = state.channels.get(item.channel, ChannelRow())
        if row.trouble and item.channel in FALLBACKS:
            continue  # not tried for minutes, while its fallback is used
        if history.pause_s and item.notice.severity is not Severity.CRITICAL:
            continue  # slowed down for five minutes
        allowed_s = SETTLED_S + history.pause_s + INTERVAL_S * bool(item.is_held)
        if not item.stage.finished and newest_wall - item.created_wall > allowed_s:
            yield (
                f"{item.kind.value} #{item.incident} of {item.service} on {item.channel} is "
                f"{item.stage.value}, sender {item.sender}, {item.failures} failures"
            )


def _untrue(state: State, history: History) -> Iterator[str]:
    changed = {service: at for at, service, _ in history.truth}
    for service, condition in history.final_conditions.items():
        incident = state.open_incident(service)
        level = incident.level if incident is not None else None
        if service in ("nightly", *PODS) or history.ended_at - changed[service] < SETTLED_S * 2:
            continue
        if level not in LEVELS[condition]:
            shown = level.value if level is not None else "no incident"
            yield f"{service} is {condition}, and the ledger says {shown}"
    # A peer distrusts its clock for a while after it has accepted the right time.
    is_just_set = history.ended_at < history.clock_set_at + STEP_REMEMBERED_S + SETTLED_S
    for name in state.members:
        incident = state.open_incident(f"peer/{name}")
        if incident is None or (is_just_set and "clock" in incident.reason):
            continue
        if not outlasts_the_faults(history, incident.service, incident.reason):
            yield f"peer/{name} is well, and its incident is open"


def outlasts_the_faults(history: History, subject: str, reason: str) -> bool:
    """Whether an incident truly says that a peer keeps crashing, or lacks the text of the revision."""
    if reason.startswith(BEHIND):
        revisions = (in_force(state.revisions) for state in history.finals.values())
        return any(one is not None and is_text_lost(history, one) for one in revisions)
    starts = sum(f"peer/{process.peer}" == subject for process in history.processes.values())
    return starts >= CRASH_LOOP_STARTS and reason.startswith(CRASHES)
