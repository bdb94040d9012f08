"""The status of a job, from its pings in the ledger and the time.

A deadline that passed while a peer could receive pings stands until a ping arrives. One that a gap in the
`Watch` may explain makes the job unknown until its next due time. `Watch` knows only the latest gap, so the
open incident is the record of a deadline that was missed before it. For example, a daily job misses 03:00,
and all peers are off from 09:00 to 09:05: it stays down. Had they been off at 03:00, it would be unknown.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Final

from watchtower.core.formatting import coarse_duration
from watchtower.core.ledger.peers import BLIND_GAP_S
from watchtower.core.model import Awaited, Heartbeat, Incident, Level, Verdict, Watch, service_of
from watchtower.core.rules.schedules import first_due, first_due_since
from watchtower.core.targets import HeartbeatTarget

FUTURE_MAX_S: Final = 10.0
NEVER_PINGED: Final = Verdict(level=None, reason="no ping was ever received", awaits=Awaited.PING)
_RESUMED: Final = Verdict(level=None, reason="resumed, waiting for the next ping", awaits=Awaited.PING)
_FIRST_RUN: Final = Verdict(level=None, reason="no run has ended yet", awaits=Awaited.PING)


def judge_heartbeat(
    last: Heartbeat | None, target: HeartbeatTarget, watch: Watch, now_wall: float
) -> Verdict:
    """The status of a heartbeat service; for a missing ping, `since_wall` is when it was due.

    It follows from the pings in the ledger, without votes. If a ping was due while the cluster could not
    receive it, the status is unknown until the first due time after that gap. For a new alerter the gap ends
    with its first report.
    """
    if last is None or not last.has_pinged:
        return NEVER_PINGED
    if last.is_paused:
        return _RESUMED
    if max(last.at_wall, last.started_wall, last.failed_wall) > now_wall + FUTURE_MAX_S:
        return Verdict(level=None, reason="the time of the last ping is in the future: a clock was wrong")
    if last.failed_wall:
        what = f"the job ended with exit status {last.exit}" if last.exit else "the job reported a failure"
        reason = f"{what}: {last.text}" if last.text else what
        return Verdict(level=Level.DOWN, reason=reason, since_wall=last.failed_wall)
    return _by_deadlines(last, target, _watched_since_wall(watch, now_wall), now_wall)


def _by_deadlines(last: Heartbeat, target: HeartbeatTarget, since_wall: float, now_wall: float) -> Verdict:
    """The status of a job that has not failed, if every ping since `since_wall` could be received."""
    due = first_due_since(target, last.period_start_wall, since_wall)
    if not last.started_wall or last.started_wall > due + target.grace_s:
        return _ping_verdict(last, target, due, now_wall)
    run = _run_verdict(last, target, now_wall)
    if since_wall <= last.started_wall:
        return run
    # The final ping of the run may have been lost in the gap, so only a due time can make the job down.
    verdict = _ping_verdict(last, target, due, now_wall)
    if verdict.level is Level.UP and run.level is Level.DOWN:
        return Verdict(level=None, reason=f"{run.reason}, or it ended while no peer could receive its ping")
    return verdict


def judge_first_ping(last: Heartbeat, target: HeartbeatTarget, watch: Watch, now_wall: float) -> Verdict:
    """The status of a job that has never pinged: down once it has missed two due times."""
    if not last.added_wall:
        return NEVER_PINGED
    watched_due = first_due_since(target, last.added_wall, _watched_since_wall(watch, now_wall))
    due = max(_second_due(target, last.added_wall), watched_due)
    if now_wall <= due + target.grace_s:
        return NEVER_PINGED
    reason = f"no ping in the {coarse_duration(now_wall - last.added_wall)} since it was added"
    return Verdict(level=Level.DOWN, reason=reason, since_wall=due)


def first_ping_deadline_wall(last: Heartbeat | None, target: HeartbeatTarget) -> float:
    """When a job that has never pinged is reported; 0.0 if the ledger does not await its first ping."""
    if last is None or last.has_pinged or not last.added_wall:
        return 0.0
    return _second_due(target, last.added_wall) + target.grace_s


def is_known_missing(last: Heartbeat, incident: Incident | None) -> bool:
    """True if the job's open `incident` shows that it has missed a deadline since its last success."""
    if incident is None or incident.level is not Level.DOWN or incident.awaits_end:
        return False
    failed_wall = incident.problem.failed_wall if incident.problem else incident.since_wall
    return failed_wall > max(last.at_wall, last.resumed_wall or 0.0, last.added_wall or 0.0)


def _second_due(target: HeartbeatTarget, added_wall: float) -> float:
    due = first_due(target, added_wall)
    return first_due(target, due) if math.isfinite(due) else due


def _watched_since_wall(watch: Watch, now_wall: float) -> float:
    """The end of the latest gap, which is now while it lasts."""
    return now_wall if now_wall - watch.last_wall > BLIND_GAP_S else watch.since_wall


def unfinished_runs(heartbeats: Mapping[str, Heartbeat]) -> dict[str, list[Heartbeat]]:
    """The unfinished runs that have their own id, by service."""
    found: dict[str, list[Heartbeat]] = {}
    for name, run in heartbeats.items():
        if run.started_wall and (service := service_of(name)):
            found.setdefault(service, []).append(run)
    return found


def is_given_up(run: Heartbeat, last: Heartbeat | None, target: HeartbeatTarget) -> bool:
    """True if another run has succeeded since the deadline of this one."""
    return last is not None and last.at_wall > run.started_wall + target.grace_s


def judge_runs(
    verdict: Verdict,
    running: Iterable[Heartbeat],
    last: Heartbeat | None,
    target: HeartbeatTarget,
    now_wall: float,
) -> Verdict:
    """`verdict`, unless one of several concurrent runs takes too long."""
    if verdict.level is Level.DOWN:
        return verdict
    for run in sorted(running, key=lambda run: run.started_wall):
        if not is_given_up(run, last, target):
            found = _run_verdict(run, target, now_wall)
            if found.level is Level.DOWN:
                return found
    return verdict


def _run_verdict(last: Heartbeat, target: HeartbeatTarget, now_wall: float) -> Verdict:
    """The status of a job that has pinged its start. It must finish within the grace period."""
    ends_by = last.started_wall + target.grace_s
    since = f"started {coarse_duration(now_wall - last.started_wall)} ago"
    if now_wall > ends_by:
        reason = f"{since} and has not ended within {coarse_duration(target.grace_s)}"
        return Verdict(level=Level.DOWN, reason=reason, since_wall=ends_by)
    return Verdict(level=Level.UP, reason=f"{since}, times out after {coarse_duration(target.grace_s)}")


def _ping_verdict(last: Heartbeat, target: HeartbeatTarget, due: float, now_wall: float) -> Verdict:
    """The status of a job whose next ping is due at `due`: on time, late or missing."""
    first, silent_s = first_due(target, last.period_start_wall), now_wall - last.period_start_wall
    if (last.resumed_wall or not last.at_wall) and now_wall <= first + target.grace_s:
        return _RESUMED if last.resumed_wall else _FIRST_RUN
    if now_wall <= first:
        return Verdict(level=Level.UP, reason=f"last ping {coarse_duration(silent_s)} ago")
    if due > first and now_wall <= due + target.grace_s:
        wait = coarse_duration(due - now_wall)
        reason = f"a ping was due while no peer could receive it; the next is due in {wait}"
        return Verdict(level=None, reason=reason)
    late_s = now_wall - due
    if late_s <= target.grace_s:
        reason = f"late by {coarse_duration(late_s)}, missing after {coarse_duration(target.grace_s)}"
        return Verdict(level=Level.UP, reason=reason)
    since = " since it was resumed" if last.resumed_wall else ""
    return Verdict(level=Level.DOWN, reason=f"no ping for {coarse_duration(silent_s)}{since}", since_wall=due)
