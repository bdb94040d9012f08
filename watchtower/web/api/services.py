"""Services: status and votes, this peer's history of probe results, and the dependency map."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from functools import partial
from itertools import repeat
from operator import attrgetter
from typing import Final

import msgspec
from aiohttp import web
from msgspec import Struct
from msgspec.structs import asdict, replace

from watchtower.core.alerting import muting, routing
from watchtower.core.dependencies import causes, risk
from watchtower.core.dependencies.causes import Causes
from watchtower.core.formatting import to_datetime
from watchtower.core.history.downtime import level_since_wall
from watchtower.core.model import (
    Heartbeat,
    Level,
    Muted,
    Opinion,
    Reading,
    Result,
    ResultKind,
    Severity,
    Verdict,
)
from watchtower.core.probing import health
from watchtower.core.rules import matching, placement
from watchtower.core.rules.schedules import first_due
from watchtower.core.schema.graph import Graph
from watchtower.core.settings import Service
from watchtower.core.status import Figures, HistoryReader, ResultChange, Sample, Snapshot
from watchtower.core.targets import HeartbeatTarget, Target
from watchtower.core.verdicts.evaluate import vote_of
from watchtower.core.verdicts.other_configs import with_unknown_config
from watchtower.core.verdicts.placement import drained_peers, ineligible_for, missing_peers
from watchtower.core.verdicts.quorum import NO_QUORUM, Ineligible, is_unresponsive
from watchtower.core.verdicts.route53 import reading_of
from watchtower.core.view import HeldVerdict
from watchtower.errors import HistoryError
from watchtower.web.api.cluster import ineligibility
from watchtower.web.api.incidents import MutedDoc, muted_doc
from watchtower.web.api.names import find_service
from watchtower.web.api.unconfirmed import UnconfirmedDoc, unconfirmed_doc
from watchtower.web.auth import Scope
from watchtower.web.caching import DocumentList
from watchtower.web.filtering import Listing, Query, one_of
from watchtower.web.routes import (
    CURSOR,
    JSON,
    LIMIT,
    NAME,
    BadQuery,
    Control,
    HttpError,
    NotFound,
    Param,
    Positive,
    Resource,
    large_response,
    limit_of,
    page_size,
    parse_number,
    route,
)

WINDOWS: Final = ("24h", "7d", "30d", "90d")
WINDOWS_MAX: Final = 8
SAMPLES_MAX: Final = 1_000
ROOTS_MAX: Final = 200
NO_VERDICT: Final = HeldVerdict(
    verdict=Verdict(level=None, reason="no status yet"), level=Level.UNKNOWN, since_boot=0.0, held_boot=0.0
)
_SHOWN_OF_VERDICT: Final = attrgetter("level", "since_boot", "verdict")
_UNITS_S: Final = {"h": 3_600, "d": 86_400}
_DAYS_MAX: Final = 731
_PATH: Final = "/api/v1/services/" + NAME
SEARCHED_MAX: Final = 10_000
"""The most results or transitions that a filter examines for one response."""
_RESULTS: Final = Listing[Sample](
    statuses={
        **one_of(Opinion, lambda _, one: one.opinion),
        "failing": lambda _, one: one.opinion in (Opinion.DOWN, Opinion.DEGRADED),
    },
    period=lambda one: (one.at_wall, one.at_wall),
    own=(CURSOR, Param("limit", f"By default 100; at most {SAMPLES_MAX} are returned.", Positive)),
)
_TRANSITIONS: Final = Listing[ResultChange](
    statuses=one_of(Opinion, lambda _, one: one.after),
    period=lambda one: (one.at_wall, one.at_wall),
    own=(LIMIT,),
)
_UNKNOWN: Final = "this peer's configuration has no service with that name"


class VoteDoc(Struct, frozen=True, kw_only=True, gc=False):
    """One peer's vote. It is not `counted` while the peer is ineligible."""

    peer: str
    opinion: Opinion
    counted: bool
    kind: ResultKind
    text: str
    latency_ms: float | None
    since: datetime | None
    suspect: bool


class ServiceDoc(Struct, frozen=True, kw_only=True):
    """A service as the majority sees it. While it is `undecided`, `verdict` is the last known status.

    `since` is the start of its open incident, if it has one, and `status_since` that of its present status.
    `muted_if_down` is the maintenance or silence that would mute an outage now. `is_plainly_up`: the
    reason says no more than that it is up. `saw_only_login`: most probes have ended at another host's login.
    """

    name: str
    title: str
    group: str
    kind: str
    instance: str
    labels: dict[str, str]
    verdict: Level
    reason: str
    undecided: bool
    since: datetime | None
    votes: list[VoteDoc]
    incident: int | None
    status_since: datetime | None
    muted_if_down: MutedDoc | None
    is_plainly_up: bool
    saw_only_login: bool


class HealthComponentDoc(Struct, frozen=True):
    """A component in the service's health document."""

    name: str
    state: Opinion


class ResultDoc(Struct, frozen=True, kw_only=True):
    """This peer's own latest probe of a service.

    `components` are those of its health document, the worst first. `warning` is set if the result is up
    although that document reports a failure.
    """

    opinion: Opinion
    kind: ResultKind
    text: str
    at: datetime | None
    duration_ms: float
    phases_ms: dict[str, float]
    facts: dict[str, float | str]
    components: list[HealthComponentDoc]
    warning: str


class SideDoc(Struct, frozen=True):
    """A record in Route 53. `healthy` is the result of its health check, or null if that is unknown."""

    name: str
    values: tuple[str, ...]
    healthy: bool | None


class ReadingDoc(Struct, frozen=True, kw_only=True):
    """What `peer` last read from AWS. After an `error`, the sides are those read before."""

    peer: str
    sides: list[SideDoc]
    sides_at: datetime | None
    health_at: datetime | None
    error: str


class ServiceDetail(ServiceDoc, frozen=True, kw_only=True):
    """A service with its settings and this peer's latest probe result.

    `alert` lists the channels that would be notified if it went down now, and `told_by` is the rule that
    selects them. For a heartbeat, `last_beat_at` is the last ping and `last_words` is the job's last message.
    `at_risk_from` lists the parts and shared causes without redundancy whose failure would take it down now.
    """

    interval_s: float
    timeout_s: float
    expect: list[str]
    warn: list[str]
    severity: Severity
    alert: list[str]
    told_by: str
    runbook: str
    dashboard: str
    last_beat_at: datetime | None
    next_beat_due_at: datetime | None
    running_since: datetime | None
    last_words: str
    result: ResultDoc | None
    route53: ReadingDoc | None
    at_risk_from: tuple[str, ...]
    unconfirmed: UnconfirmedDoc | None = None


class ProbeStarted(Struct, frozen=True):
    """The service, and the peer that probes it."""

    service: str
    peer: str


class SampleDoc(Struct, frozen=True):
    """A stored probe result."""

    at: datetime | None
    opinion: str
    kind: str
    latency_ms: float


class TransitionDoc(Struct, frozen=True):
    """A probe result that differs from the one before."""

    at: datetime | None
    before: str | None
    after: str
    kind: str
    text: str


class UptimeDoc(Struct, frozen=True, kw_only=True):
    """Uptime and latencies in one window."""

    window: str
    from_at: datetime | None
    to_at: datetime | None
    uptime: float | None
    up_s: float
    down_s: float
    unwatched_s: float
    samples: int
    failed: int
    unknown: int
    mean_ms: float | None
    p50_ms: float | None
    p95_ms: float | None
    p99_ms: float | None
    max_ms: float | None


class _History(Struct, frozen=True):
    service: str
    peer: str
    trouble: str


class SampleList(_History, frozen=True, omit_defaults=True):
    """A page of one peer's probe results."""

    results: list[SampleDoc]
    next: str | None
    hint: str = ""


class TransitionList(_History, frozen=True, omit_defaults=True):
    """The transitions that one peer recorded."""

    transitions: list[TransitionDoc]
    hint: str = ""


class UptimeList(_History, frozen=True):
    """The uptime that one peer measured."""

    windows: list[UptimeDoc]


class NodeDoc(Struct, frozen=True, kw_only=True):
    """A service. `unmet` has the indices of its unmet needs, and `roots` the causes of its failure."""

    service: str
    title: str
    group: str
    level: Level
    incident: int | None
    unmet: tuple[int, ...]
    roots: tuple[str, ...]


class EdgeDoc(Struct, frozen=True, kw_only=True):
    """`source` needs `target` in its need number `index`, which requires `at_least` out of `of` services."""

    source: str
    target: str
    index: int
    at_least: int
    of: int
    degraded: str


class RootDoc(Struct, frozen=True, kw_only=True):
    """A root cause. `affected` services depend on it, and `failing` of them are failing now."""

    service: str
    level: Level
    incident: int | None
    affected: int
    failing: int


class MapDoc(Struct, frozen=True, kw_only=True):
    """The graph of dependencies. The root with the most failing dependents comes first."""

    peer: str
    nodes: list[NodeDoc]
    edges: list[EdgeDoc]
    roots: list[RootDoc]


class ServicesApi(Resource):
    """Handlers for single services and the map. The list of services is served from the status cache."""

    def __init__(self, snapshot: Callable[[], Snapshot], control: Control, history: HistoryReader) -> None:
        super().__init__(snapshot, control)
        self._history = history

    @route("GET", _PATH, Scope.READ)
    async def service(self, request: web.Request) -> ServiceDetail:
        """One service."""
        detail = service_detail(self._snapshot(), self._name(request))
        if detail is None:
            raise NotFound(_UNKNOWN)
        return detail

    @route("POST", _PATH + "/probe", Scope.WRITE, status=202, errors=(409,))
    async def probe(self, request: web.Request) -> ProbeStarted:
        """Probe the service now from this peer; 409 if this peer does not probe it.

        Such probes may exceed `probe.concurrency` by a quarter.
        """
        snap, name = self._snapshot(), self._name(request)
        settings = snap.settings
        if (service := settings.services.get(name)) is None:
            raise NotFound(_UNKNOWN)
        voters = placement.voters(snap.state, service)
        if isinstance(service.target, HeartbeatTarget) or settings.me not in (*service.voters, *voters):
            others = " or ".join(voters) if service.is_placed else "another peer"
            raise HttpError(409, "not looked at", f"peer {settings.me} does not probe {name}: try {others}")
        self._control.probe_now((name,))
        return ProbeStarted(name, settings.me)

    @route("GET", _PATH + "/results", Scope.READ, query=_RESULTS.params)
    async def results(self, request: web.Request) -> SampleList:
        """This peer's probe results, newest first."""
        with self._reading_history(request) as about:
            limit = limit_of(request.query.get("limit", "100"), SAMPLES_MAX)
            before = parse_number(cursor, "cursor") if (cursor := request.query.get("cursor")) else None
            query = Query(_RESULTS, self._snapshot(), request.query)
            read = partial(self._history.results, about.service, before=before)
            page = await read(limit=SEARCHED_MAX if query.is_set else limit)
            places = [at for at, one in enumerate(page.samples) if query.accepts(one)]
            if len(places) > limit:  # only the store knows the cursor of a result
                page = await read(limit=places[limit - 1] + 1)
            elif page.samples and page.samples[-1].at_wall < query.since_wall:
                page = replace(page, following=None)
            elif len(places) < limit and page.following is not None and query.is_set:
                query.add_hint("older results were not searched yet: continue with the next page")
        docs = [
            SampleDoc(to_datetime(one.at_wall), one.opinion, one.kind, round(one.latency_ms, 3))
            for one in query.select(page.samples)
        ]
        following = None if page.following is None else str(page.following)
        return SampleList(**asdict(about), results=docs, next=following, hint=query.hint)

    @route("GET", _PATH + "/transitions", Scope.READ, query=_TRANSITIONS.params)
    async def transitions(self, request: web.Request) -> TransitionList:
        """The probe results that differ from the one before, newest first."""
        with self._reading_history(request) as about:
            limit = page_size(request.query.get("limit", ""))
            query = Query(_TRANSITIONS, self._snapshot(), request.query)
            searched = await self._history.transitions(
                about.service, limit=SEARCHED_MAX if query.is_set else limit
            )
        found = query.select(searched)[:limit]
        if len(searched) == SEARCHED_MAX and len(found) < limit and searched[-1].at_wall >= query.since_wall:
            query.add_hint(f"only the latest {SEARCHED_MAX:,} transitions were searched")
        docs = [
            TransitionDoc(to_datetime(one.at_wall), one.before or None, one.after, one.kind, one.text)
            for one in found
        ]
        return TransitionList(**asdict(about), transitions=docs, hint=query.hint)

    @route(
        "GET",
        _PATH + "/uptime",
        Scope.READ,
        query=(Param("window", "Hours or days, from 1h to 731d, separated by commas.", example="24h,30d"),),
    )
    async def uptime(self, request: web.Request) -> UptimeList:
        """Uptime and latencies by window, by default `?window=24h,7d,30d,90d`."""
        with self._reading_history(request) as about:
            windows = [text for text, _ in parse_windows(request)]
            docs = await _uptime_docs(self._history, about.service, windows)
        return UptimeList(**asdict(about), windows=docs)

    @route("GET", "/api/v1/map", Scope.READ, MapDoc)
    async def map(self, _request: web.Request) -> web.Response:
        """The graph of dependencies, with failing services and their causes."""
        return large_response(msgspec.json.encode(map_doc(self._snapshot())), JSON)

    def _name(self, request: web.Request) -> str:
        """The name of the service in the path. Raises NotFound if that is paused."""
        settings, text = self._snapshot().settings, request.match_info["name"]
        service = find_service(settings, text)
        if service and service.name not in settings.services:
            raise NotFound(f"{service.name} is paused")
        return service.name if service else text

    @contextmanager
    def _reading_history(self, request: web.Request) -> Iterator[_History]:
        """Raises 404 for an unknown service or a peer without history, and 503 if the read fails."""
        snap, name = self._snapshot(), self._name(request)
        if name not in snap.settings.services:
            raise NotFound(_UNKNOWN)
        if snap.history.off:
            raise HttpError(404, "no history", snap.history.off)
        try:
            yield _History(name, snap.settings.me, snap.history.trouble)
        except HistoryError as error:
            raise HttpError(503, "history does not answer", str(error)) from error


def service_docs(snap: Snapshot, known: DocumentList[str, ServiceDoc]) -> list[ServiceDoc]:
    """All services, in the order of the configuration."""
    state, services, reasons = snap.state, snap.settings.services, ineligibility(snap)
    # Everything that `_service_doc` reads must be in `context` or in `inputs`.
    defaults = [
        (peer, row.default, row.config_hash, row.unhealthy_reason, is_unresponsive(peer, snap.view))
        for peer, row in state.peers.items()
    ]
    drained = drained_peers(state, snap.view, snap.now)
    missing = missing_peers(state, snap.view, snap.now) if drained else ()
    peers = (reasons, drained, missing, defaults, state.members, state.replaced, snap.settings.config_hash)
    majority = (snap.cluster.is_quorum_lost, snap.cluster.founding)
    active = muting.active_now(state, snap.settings, snap.now.wall)
    silences = (state.silences, snap.settings.maintenance, snap.settings.alerting.timezone, active)
    context = (services, peers, majority, silences, round(snap.now.wall - snap.now.boot))
    muted = muting.Silences(state, snap.settings, snap.now.wall).of_facts
    rows = list(map(state.services.get, services))
    inputs = zip(
        map(_SHOWN_OF_VERDICT, map(snap.view.held_verdicts.get, services, repeat(NO_VERDICT))),
        rows,
        [
            row and (state.incidents.get(row.incident) or snap.archive.closed_wall(row.incident))
            for row in rows
        ],
        *(map(row.votes.get, services) for row in state.peers.values()),
        strict=True,
    )
    return known.update(
        context,
        zip(services, inputs, strict=True),
        lambda name, old: _service_doc(snap, services[name], reasons, muted, old),
    )


def service_detail(snap: Snapshot, name: str) -> ServiceDetail | None:
    """The details of a service; None if it is not configured."""
    service = snap.settings.services.get(name)
    if service is None:
        return None
    muted = muting.Silences(snap.state, snap.settings, snap.now.wall).of_facts
    doc = _service_doc(snap, service, ineligibility(snap), muted)
    heartbeat = snap.state.heartbeats.get(name)
    result = snap.results.get(name)
    audience = routing.of_service(service, snap.settings, snap.now.wall, snap.state.swaps)
    return ServiceDetail(
        **asdict(doc),
        interval_s=service.interval_s,
        timeout_s=service.timeout_s,
        expect=[condition.text for condition in service.expect],
        warn=[condition.text for condition in service.warn],
        severity=service.severity,
        alert=list(audience.at_once),
        told_by=audience.reason,
        runbook=service.runbook,
        dashboard=service.dashboard,
        last_beat_at=to_datetime(heartbeat.at_wall) if heartbeat else None,
        next_beat_due_at=to_datetime(_next_due_wall(service.target, heartbeat)),
        running_since=to_datetime(heartbeat.started_wall) if heartbeat else None,
        last_words=heartbeat.text if heartbeat else "",
        result=result_doc(result) if result else None,
        route53=_reading_doc(reading) if (reading := reading_of(snap.state, service)) else None,
        at_risk_from=risk.single_points_of(snap.state, snap.settings, name),
        unconfirmed=unconfirmed_doc(snap, name) if name in snap.unconfirmed else None,
    )


def _reading_doc(reading: Reading) -> ReadingDoc:
    return ReadingDoc(
        peer=reading.peer,
        sides=[SideDoc(side.name, side.values, side.is_healthy) for side in reading.layout.sides],
        sides_at=to_datetime(reading.layout_wall),
        health_at=to_datetime(reading.health_wall),
        error=reading.error,
    )


def _next_due_wall(target: Target, heartbeat: Heartbeat | None) -> float:
    """When the next ping is due; 0.0 before the first ping, and for other kinds."""
    if heartbeat is None or not heartbeat.period_start_wall or not isinstance(target, HeartbeatTarget):
        return 0.0
    due = first_due(target, heartbeat.period_start_wall)
    return due if math.isfinite(due) else 0.0


def _service_doc(
    snap: Snapshot,
    service: Service,
    reasons: dict[str, str],
    muted: Callable[[matching.Facts], Muted | None],
    old: ServiceDoc | None = None,
) -> ServiceDoc:
    held = snap.view.held_verdicts.get(service.name, NO_VERDICT)
    row = snap.state.service(service.name)
    # A heartbeat is not probed, so it has no votes.
    voters = () if isinstance(service.target, HeartbeatTarget) else service.voters
    voters = placement.voters(snap.state, service) if service.ranking else voters
    # The last votes count for some seconds more, but their peers may be dead.
    is_lost = snap.cluster.is_quorum_lost
    unknown = with_unknown_config(snap.state, snap.settings, snap.view)
    is_judged = not (is_lost or snap.cluster.founding)
    return ServiceDoc(
        name=service.name,
        title=service.shown_as,
        group=service.group,
        kind=service.kind,
        instance=old.instance if old else service.target.instance(),  # parsing a URL is slow
        labels=dict(service.labels),
        verdict=held.level,
        reason=snap.cluster.founding or (NO_QUORUM if is_lost else held.verdict.reason),
        undecided=is_lost or held.verdict.level is None,
        since=to_datetime(_since_wall(snap, service.name, held)),
        votes=[_vote_doc(snap, peer, service, reasons.get(peer, "config"), unknown) for peer in voters],
        incident=row.incident if row.open else None,
        status_since=to_datetime(_status_since_wall(snap, service.name, held)),
        muted_if_down=muted_doc(
            muted(matching.facts(service.name, Level.DOWN, service.severity, snap.settings))
        ),
        is_plainly_up=is_judged and held.verdict.is_plainly_up,
        saw_only_login=is_judged and held.verdict.saw_only_login,
    )


def _status_since_wall(snap: Snapshot, service: str, held: HeldVerdict) -> float:
    """Like `_since_wall`, but an incident counts only since it has had the present status."""
    incident = snap.state.incidents.get(snap.state.service(service).incident)
    if incident is None or not (incident.is_open or held.level is Level.UP):
        return _since_wall(snap, service, held)
    if incident.is_open and incident.level is not held.level:  # the incident follows in a moment
        return round(snap.now.wall - (snap.now.boot - held.since_boot))
    return level_since_wall(incident)


def _since_wall(snap: Snapshot, service: str, held: HeldVerdict) -> float:
    """When its open incident began, or else its status; 0.0 if it was always up, or has no status yet."""
    number = snap.state.service(service).incident
    incident = snap.state.incidents.get(number)
    if incident is not None and incident.is_open:
        return incident.since_wall
    if held.level is Level.UP:
        return incident.closed_wall if incident else snap.archive.closed_wall(number)
    if held is NO_VERDICT:
        return 0.0
    seen_here_s = snap.now.boot - held.since_boot
    return round(held.verdict.since_wall or snap.now.wall - seen_here_s)


def _vote_doc(snap: Snapshot, peer: str, service: Service, reason: str, unknown: tuple[str, ...]) -> VoteDoc:
    if reason == Ineligible.LEAVING:
        reason = ineligible_for(service, snap.state, peer, snap.view, snap.now) or ""
    vote, reason = vote_of(snap.state, peer, service, reason, snap.view, unknown_config=unknown)
    return VoteDoc(
        peer=peer,
        opinion=vote.opinion,
        counted=not reason,
        kind=vote.kind,
        text=vote.text,
        latency_ms=vote.latency_ms or None,
        since=to_datetime(vote.since_wall),
        suspect=vote.suspect,
    )


def result_doc(result: Result) -> ResultDoc:
    """A probe result as the API and the pages show it."""
    return ResultDoc(
        opinion=result.opinion,
        kind=result.kind,
        text=result.text,
        at=to_datetime(result.at_wall),
        duration_ms=round(result.duration_ms, 3),
        phases_ms=result.phases_ms,
        facts=health.shown_facts(result),
        components=[HealthComponentDoc(one.name, one.state) for one in health.components_of(result.facts)],
        warning=health.ignored_health_warning(result),
    )


# Uptime


async def _uptime_docs(history: HistoryReader, service: str, windows: Sequence[str]) -> list[UptimeDoc]:
    found = await history.uptime(service, tuple(parse_window(window) for window in windows))
    return [_uptime_doc(window, one) for window, one in zip(windows, found, strict=True)]


def parse_windows(request: web.Request, days_max: int = _DAYS_MAX) -> list[tuple[str, float]]:
    """Text and seconds of each window in the query, or of the default ones. Raises BadQuery."""
    windows = text.split(",") if (text := request.query.get("window")) else WINDOWS
    if len(windows) > WINDOWS_MAX:
        raise BadQuery(f"at most {WINDOWS_MAX} windows at once")
    return [(window, parse_window(window, days_max)) for window in windows]


def parse_window(text: str, days_max: int = _DAYS_MAX) -> float:
    """Convert a window like `24h` or `7d` to seconds. Raises BadQuery."""
    match = re.fullmatch(r"([1-9]\d{0,4})([hd])", text, re.ASCII)
    seconds = int(match[1]) * _UNITS_S[match[2]] if match else 0
    if not 0 < seconds <= days_max * _UNITS_S["d"]:
        raise BadQuery(
            f"window must list durations like 24h or 7d, from 1h to {days_max}d, as in ?window=24h,30d"
        )
    return seconds


def _uptime_doc(window: str, found: Figures) -> UptimeDoc:
    uptime = found.uptime
    return UptimeDoc(
        window=window,
        from_at=to_datetime(found.from_wall),
        to_at=to_datetime(found.to_wall),
        uptime=None if uptime is None else round(uptime, 8),
        up_s=round(found.up_s, 3),
        down_s=round(found.down_s, 3),
        unwatched_s=round(found.unwatched_s, 3),
        samples=found.samples,
        failed=found.failed,
        unknown=found.unknown,
        mean_ms=rounded_ms(found.mean_ms),
        p50_ms=rounded_ms(found.p50_ms),
        p95_ms=rounded_ms(found.p95_ms),
        p99_ms=rounded_ms(found.p99_ms),
        max_ms=rounded_ms(found.max_ms),
    )


def rounded_ms(latency_ms: float | None) -> float | None:
    """Round a latency to the microsecond."""
    return None if latency_ms is None else round(latency_ms, 3)


# The map of dependencies


def map_doc(snap: Snapshot) -> MapDoc:
    """The graph of `needs:` with current statuses, without services that have no edge."""
    graph = snap.settings.graph
    failing = causes.failing(snap.state.incidents.values(), snap.view.held_verdicts)
    root_causes = Causes(graph, failing)
    names = [name for name in snap.settings.services if name in graph.needs or name in graph.dependents]
    nodes = [_node(name, snap, graph, root_causes, failing.get(name)) for name in names]
    causing = [
        node
        for node in nodes
        if node.service in failing and node.service in graph.dependents and not node.roots
    ]
    roots = [_root(node, snap) for node in causing[:ROOTS_MAX]]
    roots.sort(key=lambda root: (-root.failing, -root.affected, root.service))
    return MapDoc(peer=snap.settings.me, nodes=nodes, edges=_edges(graph, names), roots=roots)


def _node(name: str, snap: Snapshot, graph: Graph, root_causes: Causes, failing: Level | None) -> NodeDoc:
    service, held = snap.settings.services[name], snap.view.held_verdicts.get(name)
    incident = snap.state.open_incident(name)
    # For a healthy service, even a degraded dependency counts as unmet.
    unmet = root_causes.unmet(name, failing or Level.DEGRADED)
    return NodeDoc(
        service=name,
        title=service.shown_as,
        group=service.group,
        level=held.level if held else Level.UNKNOWN,
        incident=incident.number if incident else None,
        unmet=tuple(index for index, need in enumerate(graph.needs.get(name, ())) if need in unmet),
        roots=root_causes.roots(name, failing) if failing else (),
    )


def _edges(graph: Graph, names: list[str]) -> list[EdgeDoc]:
    return [
        EdgeDoc(
            source=name,
            target=needed,
            index=index,
            at_least=need.at_least,
            of=len(need.names),
            degraded=need.degraded,
        )
        for name in names
        for index, need in enumerate(graph.needs.get(name, ()))
        for needed in need.names
    ]


def _root(node: NodeDoc, snap: Snapshot) -> RootDoc:
    impact = causes.impact(snap.state, snap.settings, node.service)
    return RootDoc(
        service=node.service,
        level=node.level,
        incident=node.incident,
        affected=impact.count,
        failing=impact.failing,
    )
