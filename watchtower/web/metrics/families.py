"""The metrics of incidents, notifications, peers and this process."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from watchtower.breaker import Event, Position
from watchtower.core.alerting import delivery
from watchtower.core.dependencies import risk
from watchtower.core.model import (
    COMMAND_VERSION,
    ChannelRow,
    Level,
    MuteReason,
    Reading,
    SilenceKind,
    Stage,
)
from watchtower.core.records.chaos import Restored, Run, RunOutcome, conclusive_runs
from watchtower.core.rules import placement
from watchtower.core.status import Snapshot, WorkerStats
from watchtower.core.verdicts import selfcheck
from watchtower.core.verdicts.route53 import reading_of
from watchtower.log_output import dropped_lines
from watchtower.web.api.cluster import ineligibility
from watchtower.web.api.events import EventStream
from watchtower.web.api.incidents import open_incidents
from watchtower.web.api.silences import is_active
from watchtower.web.metrics.exposition import Family, Sample, labels
from watchtower.web.routes import Counters


def _counts(label: str, values: Iterable[str], occurrences: Iterable[str]) -> Iterator[Sample]:
    """How often each of `values` occurs, including zeros."""
    counts = Counter(occurrences)
    return ((labels(**{label: value}), counts[value]) for value in values)


# Services, incidents and notifications


def _pending_ages_s(snap: Snapshot) -> list[float]:
    items, unfinished = snap.state.notifications.values(), {one for one in Stage if not one.finished}
    return [
        snap.now.wall - item.created_wall for item in items if item.stage in unfinished and not item.is_held
    ]


def _per_channel(read: Callable[[ChannelRow], float]) -> Callable[[Snapshot], Iterable[Sample]]:
    return lambda snap: (
        (labels(channel=name), read(snap.state.channels.get(name, ChannelRow())))
        for name in snap.settings.channels
    )


def _after_first_drill(read: Callable[[Snapshot], float]) -> Callable[[Snapshot], Iterable[Sample]]:
    return lambda snap: [("", read(snap))] if snap.state.drill.started_wall else []


def _per_experiment(read: Callable[[Run], float]) -> Callable[[Snapshot], Iterable[Sample]]:
    return lambda snap: (
        (labels(experiment=name), read(run)) for name, run in conclusive_runs(snap.state.runs or ()).items()
    )


def _any_run(test: Callable[[Run], bool]) -> Callable[[Snapshot], Iterable[Sample]]:
    return lambda snap: [("", any(map(test, snap.state.runs)))] if snap.state.runs else []


def _sides(snap: Snapshot, *, serving: bool) -> Iterator[Sample]:
    for name, result in snap.results.items():
        if "serving" not in result.facts:
            continue
        for side in (fact.removeprefix("side.") for fact in result.facts if fact.startswith("side.")):
            opinion = str(result.facts[f"side.{side}"]).partition(":")[0]
            if serving:
                yield labels(service=name, side=side), side in str(result.facts["serving"]).split(", ")
            elif opinion != "unknown":
                yield labels(service=name, side=side), opinion != "down"


def _readings(snap: Snapshot) -> Iterator[tuple[str, Reading]]:
    for name, service in snap.settings.services.items() if snap.state.readings else ():
        if reading := reading_of(snap.state, service):
            yield name, reading


SERVICES: Final[list[Family[Snapshot]]] = [
    Family(
        "watchtower_incidents_open",
        "Open incidents by status.",
        lambda snap: _counts(
            "level",
            (Level.DEGRADED, Level.PARTIAL, Level.DOWN),
            (one.level for one in open_incidents(snap.state)),
        ),
        labels="level",
    ),
    Family(
        "watchtower_services_one_failure_away",
        "Services that one more failure would take down, because redundancy is lost.",
        lambda snap: len(risk.exposed(risk.threats_of(snap.state, snap.settings))),
    ),
    Family(
        "watchtower_service_one_failure_away",
        "1 for each service that one more failure would take down; absent for the others.",
        lambda snap: [
            (labels(service=name), 1) for name in risk.exposed(risk.threats_of(snap.state, snap.settings))
        ],
        labels="service",
    ),
    Family(
        "watchtower_outbox_pending",
        "Number of pending notifications.",
        lambda snap: len(_pending_ages_s(snap)),
    ),
    Family(
        "watchtower_outbox_oldest_seconds",
        "Age of the oldest pending notification; 0 if there is none.",
        lambda snap: round(max([0.0, *_pending_ages_s(snap)]), 3),
    ),
    Family(
        "watchtower_notifications_shed_total",
        "Notifications dropped because the outbox was full.",
        lambda snap: snap.state.shed,
    ),
    Family(
        "watchtower_route53_side_healthy",
        "1 if Route 53 believes that this side is healthy; absent while that is not known.",
        lambda snap: [
            (labels(service=name, side=side.name), side.is_healthy)
            for name, reading in _readings(snap)
            for side in reading.layout.sides
            if side.is_healthy is not None
        ],
        labels="service, side",
    ),
    Family(
        "watchtower_route53_health_timestamp_seconds",
        "The time of the latest health data from CloudWatch, in Unix seconds; 0 if there is none.",
        lambda snap: [(labels(service=name), reading.health_wall) for name, reading in _readings(snap)],
        labels="service",
    ),
]

SIDES: Final[list[Family[Snapshot]]] = [
    Family(
        "watchtower_route53_side_up",
        "1 if this side of a name worked in this peer's latest probe.",
        lambda snap: _sides(snap, serving=False),
        labels="service, side",
    ),
    Family(
        "watchtower_route53_side_serving",
        "1 if a nameserver answered with this side in this peer's latest probe.",
        lambda snap: _sides(snap, serving=True),
        labels="service, side",
    ),
]

SENDING: Final[list[Family[Snapshot]]] = [
    Family(
        "watchtower_notifications_total",
        "Delivery attempts by this peer, by channel and outcome.",
        lambda snap: (
            (labels(channel=channel, outcome=str(outcome)), count)
            for (channel, outcome), count in sorted(snap.delivery.outcomes_total.items())
            if channel in snap.settings.channels
        ),
        labels="channel, outcome",
        note="Outcomes: accepted, not_sent, rejected, ambiguous, dead, superseded.",
    ),
    Family(
        "watchtower_amendments_total",
        "Attempts by this peer to acknowledge a page, or to edit or reply to a Slack message.",
        lambda snap: (
            (labels(channel=channel, outcome=outcome), count)
            for (channel, outcome), count in sorted(snap.delivery.amendments_total.items())
            if channel in snap.settings.channels
        ),
        labels="channel, outcome",
        note="Outcomes: accepted, not_sent, rejected, ambiguous.",
    ),
    Family(
        "watchtower_breaker_state",
        "1 for the state that the circuit breaker is in, 0 for every other.",
        lambda snap: (
            (labels(purpose=view.purpose, breaker=view.name, state=state), view.state == state)
            for view in snap.delivery.breakers
            for state in Position
        ),
        labels="purpose, breaker, state",
        note="States: closed, open, half-open. Purposes: channel, watchdog, cloud.",
    ),
    Family(
        "watchtower_breaker_events_total",
        "Circuit breaker events, by type.",
        lambda snap: (
            (labels(purpose=view.purpose, breaker=view.name, event=event), view.totals[event])
            for view in snap.delivery.breakers
            for event in Event
        ),
        labels="purpose, breaker, event",
        note="Events: fire (a call began), success, failure, timeout (also a failure), reject, "
        "fallback (sent to the fallback channel at once), open, half-open, close.",
    ),
    Family(
        "watchtower_watchdog_last_ping_timestamp_seconds",
        "When a watchdog ping last succeeded, in Unix seconds.",
        lambda snap: ((labels(ping=name), at) for name, at in sorted(snap.watchdog.last_wall.items())),
        labels="ping",
        note="The [watchdog ping](delivery.md#watchdog-and-drills) of the `cluster` or of this `peer`.",
    ),
    Family(
        "watchtower_watchdog_held",
        "1 while the watchdog ping is paused because alerts could not be delivered.",
        lambda snap: ((labels(ping=name), bool(why)) for name, why in sorted(snap.watchdog.held.items())),
        labels="ping",
        note="It is also 1 while another peer is the alerter.",
    ),
    Family(
        "watchtower_drill_last_success_timestamp_seconds",
        "When a fire drill was last confirmed to have arrived; 0 for never.",
        _after_first_drill(lambda snap: snap.state.drill.last_arrived_wall),
        note="Absent before the first drill.",
    ),
    Family(
        "watchtower_drill_missed",
        "1 while a fire drill should have arrived on some channel and has not.",
        _after_first_drill(
            lambda snap: bool(selfcheck.missed_drills(snap.state.drill, snap.settings, snap.now))
        ),
    ),
    Family(
        "watchtower_experiment_running",
        "1 while an experiment is running.",
        _any_run(lambda run: run.outcome is RunOutcome.RUNNING),
        note="Absent before the first run, as are the next three.",
    ),
    Family(
        "watchtower_experiment_restore_failed",
        "1 while the fault of an experiment could not be restored.",
        _any_run(lambda run: run.restored is Restored.FAILED),
    ),
    Family(
        "watchtower_experiment_held",
        "1 if the experiment's latest result is held, 0 if it failed.",
        _per_experiment(lambda run: run.outcome is RunOutcome.HELD),
        labels="experiment",
    ),
    Family(
        "watchtower_experiment_last_result_timestamp_seconds",
        "When the experiment last held or failed.",
        _per_experiment(lambda run: run.ended_wall),
        labels="experiment",
    ),
    Family(
        "watchtower_fenced_total",
        "Delivery attempts that were stopped before their first byte.",
        lambda snap: snap.delivery.fenced_total,
        note="Their claim had expired.",
    ),
    Family(
        "watchtower_ambiguous_total",
        "Delivery attempts whose outcome is unknown.",
        lambda snap: snap.delivery.ambiguous_total,
    ),
    Family(
        "watchtower_takeovers_total",
        "Claims taken over from another sender.",
        lambda snap: snap.delivery.takeovers_total,
    ),
    Family(
        "watchtower_reconciled_total",
        "Deliveries that were found in their channel and therefore not repeated.",
        lambda snap: snap.delivery.reconciled_total,
    ),
]

ALERTS: Final[list[Family[Snapshot]]] = [
    Family(
        "watchtower_notifications_undelivered",
        "Notifications of open incidents that their channel refused, or has failed to accept for too long.",
        lambda snap: _counts(
            "channel",
            snap.settings.channels,
            (item.channel for item in delivery.failing(snap.state, snap.now.wall)),
        ),
        labels="channel",
        note="Limit: 60 s if critical, else 5 min, unless another channel accepted it. **Alert on this.**",
    ),
    Family(
        "watchtower_channel_trouble",
        "1 while the channel rejects every message until its configuration is fixed.",
        lambda snap: (
            (labels(channel=name), bool(selfcheck.channel_error(name, snap.state, snap.settings)))
            for name in snap.settings.channels
        ),
        labels="channel",
        note="**Alert on this.**",
    ),
    Family(
        "watchtower_channel_last_accepted_timestamp_seconds",
        "When the channel last accepted a message, 0 for never.",
        _per_channel(lambda row: row.accepted_wall),
        labels="channel",
    ),
    Family(
        "watchtower_silences_active",
        "Active silences and manually started maintenance.",
        lambda snap: _counts(
            "kind",
            SilenceKind,
            (one.kind for one in snap.state.silences.values() if is_active(one, snap.now.wall)),
        ),
        labels="kind",
    ),
    Family(
        "watchtower_incidents_withheld",
        "Open incidents that are muted, by reason.",
        lambda snap: _counts(
            "why", MuteReason, (one.muted.why for one in open_incidents(snap.state) if one.muted)
        ),
        labels="why",
        note="Reasons: maintenance, silenced, inhibited, suppressed, held, flapping, unrouted.",
    ),
    Family(
        "watchtower_incidents_acknowledged",
        "Open incidents that somebody has acknowledged.",
        lambda snap: sum(one.ack is not None for one in open_incidents(snap.state)),
    ),
    Family(
        "watchtower_incidents_flapping",
        "Open incidents that are flapping.",
        lambda snap: sum(one.is_flapping for one in open_incidents(snap.state)),
    ),
]

# Peers and Raft


QUORUM: Final[Family[Snapshot]] = Family(
    "watchtower_has_quorum",
    "1 when this peer is part of a majority that has a leader and makes progress.",
    lambda snap: snap.cluster.has_quorum,
)

RAFT: Final[list[Family[Snapshot]]] = [
    Family(
        "watchtower_peer_up",
        "1 when this peer is linked to that peer (itself included).",
        lambda snap: (
            (labels(peer=peer), peer == snap.settings.me or snap.cluster.links.get(peer, False))
            for peer in snap.settings.cluster.peer_names
        ),
        labels="peer",
    ),
    Family(
        "watchtower_peer_eligible",
        "1 when that peer's votes count; else 0 with the reason.",
        lambda snap: ((labels(peer=peer, reason=why), not why) for peer, why in ineligibility(snap).items()),
        labels="peer, reason",
        note="Reasons: not joined, leaving, silent (not reporting), config, clock; empty if the value is 1.",
    ),
    Family(
        "watchtower_peer_services",
        "Services on which that peer votes, including those for which it is a substitute.",
        lambda snap: (
            (labels(peer=peer), placement.services_by_peer(snap.state, snap.settings)[peer])
            for peer in snap.settings.cluster.peer_names
        ),
        labels="peer",
    ),
    Family(
        "watchtower_peer_replaced",
        "1 while substitutes probe the services of that peer.",
        lambda snap: (
            (labels(peer=peer), peer in (snap.state.replaced or ()))
            for peer in snap.settings.cluster.peer_names
        ),
        labels="peer",
    ),
    Family(
        "watchtower_peer_clock_offset_seconds",
        "That peer's wall clock minus ours.",
        lambda snap: (
            (labels(peer=peer), round(offset_s, 3))
            for peer in snap.settings.cluster.peer_names
            if (offset_s := snap.view.clock_offset_s.get(peer)) is not None
        ),
        labels="peer",
    ),
    Family(
        "watchtower_is_leader",
        "1 if this peer is the Raft leader with a majority.",
        lambda snap: snap.cluster.role == "leader" and snap.cluster.can_write,
    ),
    Family("watchtower_is_alerter", "1 if this peer holds the alerting lease.", lambda snap: snap.is_alerter),
    Family("watchtower_raft_term", "Raft term.", lambda snap: snap.cluster.term),
    Family("watchtower_raft_commit_index", "Raft commit index.", lambda snap: snap.cluster.commit_index),
    Family(
        "watchtower_raft_applied_index",
        "Last log index applied here.",
        lambda snap: snap.cluster.applied_index,
    ),
    Family(
        "watchtower_raft_tick_gap_seconds",
        "Longest recent pause of the Raft thread, without its waits for the disk.",
        lambda snap: snap.cluster.tick_gap_s,
    ),
    Family(
        "watchtower_raft_tick_errors_total",
        "Errors in the Raft thread.",
        lambda snap: snap.cluster.tick_errors,
    ),
    Family(
        "watchtower_raft_rejected_connections_total",
        "Connections to the Raft port that were refused.",
        lambda snap: snap.cluster.rejected_connections,
    ),
    Family(
        "watchtower_raft_stale_acks_total",
        "Acknowledgements of an older term that were dropped.",
        lambda snap: snap.cluster.stale_acks,
    ),
    Family(
        "watchtower_raft_peers_connected",
        "Number of other peers that this peer is connected to.",
        lambda snap: sum(snap.cluster.links.values()),
    ),
    Family(
        "watchtower_raft_last_commit_age_seconds",
        "Age of the latest committed entry that this peer knows of.",
        lambda snap: snap.cluster.last_commit_age_s,
        note="This is the age of the peer's data.",
    ),
    Family("watchtower_raft_log_bytes", "Size of the journal.", lambda snap: snap.cluster.log_bytes),
    Family(
        "watchtower_raft_state_bytes",
        "Size of the latest snapshot; 0 if there is none.",
        lambda snap: snap.cluster.state_bytes,
    ),
    Family(
        "watchtower_raft_snapshot_seconds",
        "How long the latest snapshot blocked this peer.",
        lambda snap: snap.cluster.snapshot_s,
    ),
    Family(
        "watchtower_disk_trouble",
        "1 while the disk cannot be written and this peer does not participate in the cluster.",
        lambda snap: bool(snap.cluster.trouble),
    ),
    Family(
        "watchtower_disk_sync_seconds",
        "How long a sync of the data folder takes: the median of the last five, or the current long wait.",
        lambda snap: round(snap.cluster.sync_s, 4),
    ),
    Family(
        "watchtower_quarantined",
        "1 while this peer must not vote because it may have lost its earlier votes or log entries.",
        lambda snap: bool(snap.cluster.quarantine),
    ),
    Family(
        "watchtower_members",
        "Members of the cluster according to the ledger.",
        lambda snap: len(snap.state.members),
    ),
    Family(
        "watchtower_command_version",
        "The command version in force, and the newest one that this peer supports.",
        lambda snap: [(labels(kind="gate"), snap.state.gate), (labels(kind="own"), COMMAND_VERSION)],
        labels="kind",
        note="`gate`: the version in which entries are written; `own`: the newest that this peer supports.",
    ),
]


# This process


def _worker(name: str, meaning: str, read: Callable[[WorkerStats], float]) -> Family[Snapshot]:
    return Family(
        f"watchtower_probe_worker_{name}",
        meaning,
        lambda snap: ((labels(worker=str(one.number)), read(one)) for one in snap.probes.workers),
        labels="worker",
    )


def _config_hash(snap: Snapshot) -> Iterator[Sample]:
    own = snap.settings.config_hash
    yield labels(hash=own, in_force="true" if own == snap.state.config.hash else "false"), 1


PROCESS: Final[list[Family[Snapshot]]] = [
    Family("watchtower_probes_started_total", "Probes started.", lambda snap: snap.probes.started_total),
    Family(
        "watchtower_probes_skipped_total",
        "Probes skipped because this peer was too busy.",
        lambda snap: snap.probes.skipped_total,
    ),
    Family(
        "watchtower_probes_stale_total",
        "Probes that could not begin before the next one was due.",
        lambda snap: snap.probes.stale_total,
    ),
    Family("watchtower_probes_in_flight", "Probes in progress.", lambda snap: snap.probes.in_flight),
    Family(
        "watchtower_probes_waiting",
        "Probes that are due and waiting to start.",
        lambda snap: snap.probes.waiting,
    ),
    Family("watchtower_probe_lag_seconds", "How late probes start.", lambda snap: snap.probes.lag_s),
    _worker(
        "up", "1 while the worker is running and healthy.", lambda one: bool(one.pid) and not one.trouble
    ),
    _worker("restarts_total", "Times the worker was restarted.", lambda one: one.restarts_total),
    _worker("dropped_total", "Results the peer did not read in time.", lambda one: one.dropped_total),
    _worker("lag_seconds", "How late the worker's loop was in the last second.", lambda one: one.lag_s),
    _worker("resident_memory_bytes", "Resident memory of the worker.", lambda one: one.rss_bytes),
    _worker("open_fds", "Open file descriptors of the worker.", lambda one: one.open_files),
    Family("watchtower_loop_lag_seconds", "How late the app loop wakes up.", lambda snap: snap.loop_lag_s),
    Family(
        "watchtower_log_lines_dropped_total",
        "Log lines that were dropped because standard error could not be written.",
        lambda _snap: dropped_lines(),
    ),
    Family(
        "watchtower_self_doubt",
        "1 when this peer is unhealthy: probe failures that its own problem may explain are not counted.",
        lambda snap: bool(snap.unhealthy_reason),
    ),
    Family(
        "watchtower_config_last_reload_successful",
        "1 when the latest reload succeeded.",
        lambda snap: not snap.reload_error,
    ),
    Family(
        "watchtower_config_revision",
        "The revision that this peer runs; 0 for its local file.",
        lambda snap: snap.revision.number,
    ),
    Family(
        "watchtower_config_overridden",
        "1 when the revision overrides an edit of the local file.",
        lambda snap: bool(snap.revision.overridden),
    ),
    Family(
        "watchtower_config_hash_info",
        "The config this peer runs, and whether it is the one in force.",
        _config_hash,
        labels="hash, in_force",
    ),
    Family(
        "watchtower_build_info",
        "Version of this peer.",
        lambda snap: [(labels(version=snap.version, peer=snap.settings.me), 1)],
        labels="version, peer",
    ),
    Family(
        "watchtower_history_samples_total",
        "Probe results kept in history.",
        lambda snap: snap.history.samples_total,
    ),
    Family(
        "watchtower_history_dropped_total",
        "Probe results dropped because the history had no room or could not be written.",
        lambda snap: snap.history.dropped_total,
    ),
    Family(
        "watchtower_history_transitions_total",
        "Probe results that differ from the one before.",
        lambda snap: snap.history.transitions_total,
    ),
    Family(
        "watchtower_history_damaged_total",
        "Times that a damaged history was moved aside and recreated.",
        lambda snap: snap.history.damaged_total,
    ),
    Family(
        "watchtower_history_trouble",
        "1 while history cannot be written.",
        lambda snap: bool(snap.history.trouble),
        note="The peer continues without it.",
    ),
    Family(
        "watchtower_history_file_bytes",
        "Size of the history file.",
        lambda snap: snap.history.file_bytes,
    ),
]

REQUESTS: Final[list[Family[Counters]]] = [
    Family("watchtower_http_requests_total", "HTTP requests received.", lambda http: http.requests_total),
    Family(
        "watchtower_http_refused_total",
        "HTTP requests refused because too many were in progress.",
        lambda http: http.refused_total,
    ),
    Family(
        "watchtower_http_crowded_out_total",
        "HTTP connections closed, or not accepted, because too many were open.",
        lambda http: http.crowded_out_total,
    ),
    Family(
        "watchtower_http_failed_total",
        "HTTP requests that failed with an internal error.",
        lambda http: http.failed_total,
    ),
]

STREAMS: Final[list[Family[EventStream]]] = [
    Family("watchtower_event_listeners", "Open event streams.", lambda stream: stream.listeners),
    Family(
        "watchtower_event_listeners_dropped_total",
        "Event streams cut off because the listener was too slow.",
        lambda stream: stream.dropped_total,
    ),
]
