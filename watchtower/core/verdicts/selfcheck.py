"""Checks of the alerting itself: channel health, fire drills, the watchdog and readiness.

A channel is down if it rejects everything, no peer reaches it, or it has delivered nothing for too long. That
is an ordinary incident of the subject `channel/<name>`, notified on another channel that people read.

A fire drill is an incident of the subject `drill/<channel>`, notified on that channel only and confirmed by
the link in its message. After a missed drill the channel is degraded until one is confirmed, so that an
outage is still notified as a change for the worse.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Sequence
from itertools import dropwhile
from typing import Final

from watchtower.core import indexes
from watchtower.core.commands import StartDrill
from watchtower.core.ledger import outbox
from watchtower.core.ledger.peers import outsider
from watchtower.core.model import (
    DRILL_PREFIX,
    Attempt,
    Drill,
    Instant,
    Level,
    NoticeKind,
    Notification,
    Outcome,
    State,
    Verdict,
    last_accepted_wall,
)
from watchtower.core.records.chaos import BY_SCHEDULE
from watchtower.core.rules import oncall, schedules
from watchtower.core.rules.channels import read_by_people
from watchtower.core.settings import CHANNEL_PREFIX, Settings
from watchtower.core.status import ClusterStatus, Snapshot
from watchtower.core.verdicts.quorum import NO_QUORUM

JOINING: Final = "joining"
NO_SECRET: Final = "its secret is missing since a restore"  # noqa: S105 - not a secret
WITHIN_S: Final = 900.0
"""The time to confirm a manual drill, unless one is configured."""
STUCK_S: Final = 300.0
"""A channel is down when a failed notification has waited this long."""
CUT_S: Final = 30.0
"""A channel is down when no peer has reached it for this long."""
CUT_REMEMBERED_S: Final = 600.0
"""How long a failed attempt counts if nothing is sent after it."""
_UNREACHED: Final = (Outcome.NOT_SENT, Outcome.AMBIGUOUS)
FAILING_S: Final = 60.0
"""A channel counts as not working when it has failed, and delivered nothing, for this long."""
COMMIT_AGE_MAX_S: Final = 10.0
LATE_MAX_S: Final = 10.0
WAITED_MAX_S: Final = 300.0


# Channel health


def channel_error(name: str, state: State, settings: Settings) -> str:
    """Why a configured channel cannot work until its configuration is fixed, or ""."""
    if settings.channels[name].lacks_secret:
        return NO_SECRET
    row = state.channels.get(name)
    return row.trouble if row else ""


def channel_verdicts(state: State, settings: Settings, now: Instant) -> Iterator[tuple[str, Verdict]]:
    """The statuses of the channels that fail or have an open incident."""
    stuck = _stuck(state, now)
    for name in settings.channels:
        subject, trouble = f"{CHANNEL_PREFIX}{name}", _trouble(name, state, settings, stuck, now)
        if trouble is not None:
            yield subject, trouble
        elif state.service(subject).open:
            yield subject, Verdict(level=Level.UP, reason="it delivers again")


def listeners(channel: str, settings: Settings, broken: Collection[str] = ()) -> tuple[str, ...]:
    """Where a failure of `channel` is notified: on a fallback, or else another channel that people read.

    The first that is not `broken` is chosen, if there is one.
    """
    people, fallbacks, here = read_by_people(settings), list[str](), channel
    while here in settings.channels and (here := settings.channels[here].fallback) not in ("", *fallbacks):
        fallbacks.append(here)
    usable = [name for name in fallbacks if name in people or name in settings.rotations]
    others = [name for name in (*usable, *people) if name != channel]
    return tuple([name for name in others if name not in broken] or others)[:1]


def broken_channels(state: State, settings: Settings, at_wall: float) -> tuple[str, ...]:
    """The channels with a permanent error or an open incident, and the rotations in which one is on call."""
    broken = [
        name
        for name in settings.channels
        if channel_error(name, state, settings) or state.service(f"{CHANNEL_PREFIX}{name}").open
    ]
    swaps = state.swaps
    on_call = (
        one for one in settings.rotations if oncall.channel_of(one, settings, swaps, at_wall) in broken
    )
    return (*broken, *on_call)


def _trouble(
    name: str, state: State, settings: Settings, stuck: dict[str, Notification], now: Instant
) -> Verdict | None:
    if settings.channels[name].lacks_secret:
        reason = f"{NO_SECRET}; enter it"
        return Verdict(level=Level.DOWN, reason=reason, since_wall=state.founded_wall)
    row = state.channels.get(name)
    if row is not None and row.trouble:
        reason = f"it rejects all messages, check its configuration: {row.trouble}"
        return Verdict(level=Level.DOWN, reason=reason, since_wall=row.trouble_wall)
    cut = _unreachable_since(name, state, now)
    if cut is not None:
        return Verdict(level=Level.DOWN, reason=f"no peer can send to it: {cut[0]}", since_wall=cut[1])
    if name in stuck:
        item = stuck[name]
        last = item.attempts[-1].detail if item.attempts else ""
        reason = f"no message was delivered for more than five minutes{last and f': {last}'}"
        return Verdict(level=Level.DOWN, reason=reason, since_wall=outbox.waits_since_wall(item, now.wall))
    missed_wall = missed_drills(state.drill, settings, now).get(name)
    if missed_wall is not None:
        reason = "the last fire drill was not confirmed"
        return Verdict(level=Level.DEGRADED, reason=reason, since_wall=missed_wall)
    return None


def _unreachable_since(name: str, state: State, now: Instant) -> tuple[str, float] | None:
    """Why and since when every live peer fails to reach the channel, else None.

    Finished notifications count too, or a series of short incidents would hide the failure.
    """
    living = {peer: state.row(peer).paths.get(name, "") for peer in state.members if state.row(peer).boot_id}
    if living and all(living.values()):
        return next(iter(living.values())), now.wall
    since_wall = max(last_accepted_wall(state.channels, name, now.wall), now.wall - CUT_REMEMBERED_S)
    failed = [
        (item, attempt)
        for item in indexes.failed(state)
        if item.channel == name and item.kind is not NoticeKind.TEST
        for attempt in item.attempts
        if attempt.outcome in _UNREACHED and not attempt.cause.is_too_late
        if since_wall < attempt.at_wall <= now.wall
    ]
    if not (failed and {attempt.peer for _, attempt in failed}.issuperset(living)):
        return None
    failed.sort(key=lambda pair: pair[1].at_wall)
    (_, first), (_, latest) = failed[0], failed[-1]
    # An attempt is dated by its end. Its duration counts in part, as its sender may have been suspended.
    first_wall = first.at_wall - min(first.took_s or 0.0, CUT_S / 2)
    # The ledger keeps only the latest attempts, so their span can shrink while the channel still fails.
    incident = state.open_incident(f"{CHANNEL_PREFIX}{name}")
    is_down = incident is not None and incident.level is Level.DOWN
    if not (is_down or _last_shown_cut_wall(failed, living, now) - first_wall >= CUT_S):
        return None
    return latest.detail or latest.outcome.value, first_wall


def _last_shown_cut_wall(
    failed: Sequence[tuple[Notification, Attempt]], peers: Collection[str], now: Instant
) -> float:
    """Until when the failed attempts, oldest first, show that none of `peers` reaches their channel.

    Once nothing is retried, the time that passes says nothing about the channel, nor does a later failure of
    one peer. So all must have failed since the first attempt at what is being retried, or was tried last.
    """
    retried = {item.id for item, _ in failed if not item.stage.finished}
    last_item, last = failed[-1]
    current = dropwhile(lambda pair: pair[0].id not in (retried or {last_item.id}), failed)
    if not {attempt.peer for _, attempt in current}.issuperset(peers):
        return -math.inf
    return now.wall if retried else last.at_wall


def _stuck(state: State, now: Instant) -> dict[str, Notification]:
    """By channel, the oldest notification that has failed and waited for too long."""
    stuck: dict[str, Notification] = {}
    for item in state.queued():
        if item.kind is NoticeKind.TEST:
            continue
        if now.wall - outbox.waits_since_wall(item, now.wall) < STUCK_S or not outbox.has_failed_attempt(
            state, item
        ):
            continue
        accepted_wall = last_accepted_wall(state.channels, item.channel, now.wall)
        if item.is_singled_out and accepted_wall > item.created_wall:
            continue
        if item.channel not in stuck or item.order < stuck[item.channel].order:
            stuck[item.channel] = item
    return stuck


# Fire drills


def due_drill(state: State, settings: Settings, now: Instant) -> StartDrill | None:
    """The scheduled drill that is due; only one, however many were skipped."""
    wanted, drill = settings.watchdog.drill, state.drill
    if wanted is None or is_drill_in_progress(state, settings, now):
        return None
    walls = (drill.planned_wall, state.config.at_wall)
    since_wall = max((wall for wall in walls if not _is_ahead(wall, settings, now)), default=0.0)
    if now.wall < schedules.next_of(wanted.cron, wanted.timezone, since_wall):
        return None
    return StartDrill(
        channel=oncall.channel_of(wanted.channel, settings, state.swaps, now.wall),
        by=BY_SCHEDULE,
        at_wall=now.wall,
        seen_wall=drill.started_wall,
        is_planned=True,
    )


def is_drill_in_progress(state: State, settings: Settings, now: Instant) -> bool:
    """True while a drill is running or its incident is open; no other can start then."""
    return is_drill_running(state.drill, settings, now) or outbox.is_drill_open(state)


def is_drill_running(drill: Drill, settings: Settings, now: Instant) -> bool:
    """True from its start until it is confirmed or times out."""
    is_open = bool(drill.started_wall) and not drill.arrived_wall
    is_late = now.wall - drill.started_wall >= _within_s(settings)
    return is_open and not is_late and not _is_ahead(drill.started_wall, settings, now)


def missed_drills(drill: Drill, settings: Settings, now: Instant) -> dict[str, float]:
    """By channel, the start of an overdue drill, until one is confirmed on that channel."""
    return {
        channel: since_wall
        for channel, since_wall in drill.unproven.items()
        if channel in settings.alert_channels and now.wall - since_wall >= _within_s(settings)
    }


def drill_verdicts(state: State, settings: Settings, now: Instant) -> Iterator[tuple[str, Verdict]]:
    """The statuses of the running drill and on any whose incident is still open."""
    drill, known = state.drill, f"{DRILL_PREFIX}{state.drill.channel}"
    current = known if is_drill_running(drill, settings, now) else ""
    if current:
        reason = f"fire drill started by {drill.by}: acknowledge it to confirm that it arrived"
        yield known, Verdict(level=Level.DOWN, reason=reason, since_wall=drill.started_wall)
    for subject, row in state.services.items() if drill.started_wall else ():
        if row.open and subject.startswith(DRILL_PREFIX) and subject != current:
            has_arrived = subject == known and drill.arrived_wall
            reason = "it arrived, the channel works" if has_arrived else "nobody acknowledged it in time"
            yield subject, Verdict(level=Level.UP, reason=reason)


def _is_ahead(at_wall: float, settings: Settings, now: Instant) -> bool:
    """True for a time from a wrong clock: further in the future than a drill may take."""
    return at_wall - now.wall >= _within_s(settings)


def _within_s(settings: Settings) -> float:
    return settings.watchdog.drill.within_s if settings.watchdog.drill else WITHIN_S


# The watchdog


def watchdog_failure(snap: Snapshot) -> str:
    """Why the cluster's watchdog ping must not be sent, or "".

    The ping vouches for the whole delivery path: one that only proves that a timer runs is worse than none.
    """
    if not snap.is_alerter:
        other = "no peer is the alerter yet" if snap.state.lease.released else "another peer is the alerter"
        return nobody_reached(snap) or other
    return peer_watchdog_failure(snap) or _undelivered(snap) or nobody_reached(snap)


def peer_watchdog_failure(snap: Snapshot) -> str:
    """Why this peer must not send its own watchdog ping, or ""."""
    if snap.ready_reason:
        return f"it is not ready: {snap.ready_reason}"
    if snap.cluster.stall_reason:
        return f"it has no majority: {snap.cluster.stall_reason}"
    if snap.cluster.last_commit_age_s > COMMIT_AGE_MAX_S:
        return f"no entry was committed for {snap.cluster.last_commit_age_s:.0f} s"
    # Messages do not depend on the resolver, and one of them reports its fault.
    if snap.unhealthy_reason and not snap.is_only_resolver_at_fault:
        return f"it is unhealthy: {snap.unhealthy_reason}"
    if snap.loop_lag_s > LATE_MAX_S or snap.probes.lag_s > LATE_MAX_S:
        return "its probes run late"
    return ""


def _undelivered(snap: Snapshot) -> str:
    """The reason if a notification is overdue or a broken channel has no fallback, or ""."""
    state, settings = snap.state, snap.settings
    # When each queued alert began to wait, except those that a fallback has delivered.
    delivered = outbox.fallback_deliveries(state)
    waiting_since = [
        outbox.waits_since_wall(item, snap.now.wall)
        for item in state.queued()
        if not item.kind.may_wait and outbox.undelivered_parts(state, item, delivered)
    ]
    oldest_wall = min(waiting_since, default=snap.now.wall)
    if snap.now.wall - oldest_wall > WAITED_MAX_S:
        return f"a notification has waited for {(snap.now.wall - oldest_wall) / 60:.0f} min"
    for name, channel in settings.alert_channels.items():
        if channel_error(name, state, settings) and not channel.fallback:
            return f"channel {name} does not work and has no fallback"
    return ""


def nobody_reached(snap: Snapshot) -> str:
    """Why no alert could be delivered now, or "". Used by the pages, `/readyz`, the log and the watchdog."""
    state, channels = snap.state, snap.settings.alert_channels
    if not channels:
        return "no channel is configured"
    if not snap.cluster.has_quorum:
        return (
            "there is no majority, and no channel accepts messages from this peer"
            if snap.is_notice_undelivered
            else ""
        )
    dead = _dead_channels(state, snap.now.wall) | {name for name, one in channels.items() if one.lacks_secret}
    return "no channel works" if dead and dead.issuperset(read_by_people(snap.settings) or channels) else ""


def _dead_channels(state: State, now_wall: float) -> set[str]:
    """Channels with a permanent error, or without a delivery since a notification that keeps failing."""
    rows, items = state.channels, state.queued()
    return {name for name, row in rows.items() if row.trouble} | {
        item.channel
        for item in items
        if item.kind is not NoticeKind.TEST
        and now_wall - outbox.waits_since_wall(item, now_wall) > FAILING_S
        and not _is_disproved(item, last_accepted_wall(rows, item.channel, now_wall), now_wall)
        and outbox.has_failed_attempt(state, item)
    }


def _is_disproved(item: Notification, accepted_wall: float, now_wall: float) -> bool:
    """Whether a later delivery shows that the channel works. A short message can pass where alerts do not."""
    is_lost_since = any(one.outcome in _UNREACHED and one.at_wall > accepted_wall for one in item.attempts)
    return accepted_wall >= item.created_wall and not (is_lost_since and now_wall - accepted_wall > FAILING_S)


# Readiness


def unready(
    state: State,
    status: ClusterStatus,
    settings: Settings,
    *,
    session: int,
    drain_reason: str,
    gate_reason: str,
) -> str:
    """Why this peer is not ready, the most basic reason first, or "". The protocol does not depend on it.

    `session` is this process's, 0 before it has joined. `gate_reason` is `upgrade.write_refusal`.
    """
    reasons = (
        drain_reason,
        f"disk: {status.trouble}" if status.trouble else "",
        f"not voting yet: {status.quarantine}" if status.quarantine else "",
        _founding(status) if not state.cluster else "",
        outsider(state, settings.cluster, settings.me),
        "" if status.can_write else NO_QUORUM,
        gate_reason,
        "" if session else JOINING,
    )
    return next(filter(None, reasons), "")


def _founding(status: ClusterStatus) -> str:
    missing = ", ".join(sorted(peer for peer, is_up in status.links.items() if not is_up))
    return f"waiting for first contact with all peers, missing {missing}" if missing else "founding"
