"""The status of the whole cluster: its document, its cache, its filters, and alarms about alerting."""

from __future__ import annotations

import asyncio
import dataclasses
import hashlib
from collections import Counter
from collections.abc import Callable, Iterator
from copy import copy
from datetime import UTC, datetime
from functools import cached_property
from typing import Final

import msgspec
from aiohttp import web
from msgspec import Struct
from msgspec.structs import asdict, replace

from watchtower.core.alerting import delivery
from watchtower.core.alerting.delivery import Waiting
from watchtower.core.dependencies.causes import Causes
from watchtower.core.dependencies.dependency_map import map_of
from watchtower.core.dependencies.risk import has_map
from watchtower.core.formatting import duration, listed, plural, utc
from watchtower.core.history import archive
from watchtower.core.model import Incident, Level, MuteReason
from watchtower.core.records.certificates import is_certificate
from watchtower.core.records.prometheus import is_posted
from watchtower.core.rules.filters import Filters
from watchtower.core.rules.urgency import FAILING, Problem, by_urgency, symptom
from watchtower.core.schema.graph import Graph
from watchtower.core.settings import CLUSTER_SUBJECT, PEER_PREFIX, SERVICES_MAX, Settings
from watchtower.core.status import Snapshot
from watchtower.core.verdicts import selfcheck
from watchtower.core.verdicts.quorum import NO_QUORUM
from watchtower.core.verdicts.selfcheck import nobody_reached
from watchtower.web.api.cluster import PeerDoc, alerter_of, peer_docs
from watchtower.web.api.incidents import IncidentDoc, is_incident_selected, open_incident_docs, open_incidents
from watchtower.web.api.notifications import title_of
from watchtower.web.api.services import NO_VERDICT, ServiceDoc, service_docs
from watchtower.web.api.statuses import INCIDENT_STATUSES, service_statuses
from watchtower.web.api.unconfirmed import UnconfirmedDoc, unconfirmed_docs
from watchtower.web.auth import Scope
from watchtower.web.caching import DocumentList, PolledBody, is_large
from watchtower.web.filtering import Listing, Query
from watchtower.web.routes import JSON, large_response, route

REBUILD_S: Final = 0.25
STALE_S: Final = 1.0
LARGE_REBUILD_S: Final = 2.0
"""Replaces REBUILD_S for the largest configuration, and in proportion for any that `is_large`."""
PREPARE_TRIES: Final = 5
"""A request must be answered even while one revision follows another."""
SHOWN_MAX: Final = 5
_STATUS: Final = Listing[ServiceDoc](
    statuses=service_statuses(lambda one: one.name, lambda one: one.verdict),
    is_about=lambda query, one: one.name in query.services,
    strict=("match",),
)
_SERVICES: Final = dataclasses.replace(_STATUS, has_only_services=True)


class Alarm(Struct, frozen=True, kw_only=True):
    """A problem of alerting itself. `kind` is silent, undelivered, waiting, channel or drill."""

    kind: str
    text: str
    channel: str = ""
    incident: int | None = None


class Summary(Struct, frozen=True, kw_only=True):
    """Counts of services (without peers) and open incidents. `withheld` counts muted ones by reason."""

    services: int
    up: int
    degraded: int
    partial: int
    down: int
    unknown: int
    incidents_open: int
    acknowledged: int
    flapping: int
    withheld: dict[MuteReason, int]


class ConfigDoc(Struct, frozen=True, kw_only=True):
    """The hashes of the cluster's and this peer's configuration, and the error of the last reload."""

    in_force: str
    mine: str
    generation: int
    reload_error: str
    accepts_alerts: bool = False
    revision: int = 0
    revision_warnings: tuple[str, ...] = ()


class StatusDoc(Struct, frozen=True, kw_only=True, dict=True):
    """The status as one peer knows it. `doubt` says why that peer is unhealthy, if it is.

    `stall` says why it has no majority although it has a leader and links. `disk_warning` is set if its disk
    is slow. `founding` says which peers a new cluster waits for. `causes` has the root causes of each service
    that a failing dependency explains.
    """

    cluster: str
    peer: str
    version: str
    quorum: bool
    leader: str | None
    alerter: str | None
    epoch: int
    ready: bool
    ready_reason: str
    doubt: str
    cluster_verdict: Level
    cluster_reason: str
    config: ConfigDoc
    alarms: list[Alarm]
    summary: Summary
    peers: list[PeerDoc]
    services: list[ServiceDoc]
    paused: list[str]
    incidents: list[IncidentDoc]
    stall: str = ""
    disk_warning: str = ""
    founding: str = ""
    causes: dict[str, tuple[str, ...]] = {}
    unconfirmed: tuple[UnconfirmedDoc, ...] = ()

    @cached_property
    def problems(self) -> list[Problem]:
        """The problems, the most urgent first."""
        return by_urgency(self.services, self.incidents, self.causes)


class Freshness(Struct, frozen=True, kw_only=True):
    """The age of the status. It is a separate document because the ETag must not depend on it."""

    at: datetime
    index: int
    knowledge_age_s: float


class StatusAnswer(StatusDoc, frozen=True, kw_only=True, omit_defaults=True):
    """The status as one peer knows it, and its age. `doubt` says why that peer is unhealthy, if it is."""

    at: datetime
    index: int
    knowledge_age_s: float
    hint: str = ""


class ServiceList(Struct, frozen=True, omit_defaults=True):
    """A list of services.

    If `quorum` is false, the statuses are the last known ones. `hint` explains an unknown name in a filter.
    """

    services: list[ServiceDoc]
    quorum: bool
    hint: str = ""


class StatusApi:
    """Handlers that answer from the status cache."""

    def __init__(self, cache: StatusCache) -> None:
        self._cache = cache

    @route("GET", "/api/v1/status", Scope.READ, StatusAnswer, query=_STATUS.params, also=(304,))
    async def status(self, request: web.Request) -> web.Response:
        """The cluster, its peers, services and open incidents, with `at`, `index` and `knowledge_age_s`."""
        await self._cache.prepare()
        query = Query(_STATUS, self._cache.refresh(), request.query) if request.query else None
        if query and query.is_set:
            return large_response(self._answer(query), JSON)
        body = self._cache.body()
        headers = {"ETag": self._cache.etag, "Cache-Control": "no-cache"}
        if _not_modified(request, self._cache.etag):
            return web.Response(status=304, headers=headers)
        if query and query.hint:
            return large_response(self._answer(query), JSON, headers)
        return body.response(request, JSON, headers)

    def _answer(self, query: Query[ServiceDoc]) -> bytes:
        doc = _narrowed(self._cache.doc, query)
        return msgspec.json.encode(
            StatusAnswer(**asdict(freshness(query.snap)), **asdict(doc), hint=query.hint)
        )

    @route("GET", "/api/v1/services", Scope.READ, query=_SERVICES.params)
    async def services(self, request: web.Request) -> ServiceList:
        """All services, as in the status."""
        await self._cache.prepare()
        query = Query(_SERVICES, self._cache.refresh(), request.query)
        return ServiceList(query.select(self._cache.doc.services), self._cache.doc.quorum, query.hint)


class StatusCache:
    """The status document, rebuilt at most every REBUILD_S, and every STALE_S while nothing changes."""

    def __init__(self, snapshot: Callable[[], Snapshot]) -> None:
        self._snapshot = snapshot
        self._inputs: tuple[object, ...] = ()
        self._built_boot = float("-inf")
        self._encoded: bytes | None = None
        self._services = DocumentList[str, ServiceDoc]()
        self._incidents = DocumentList[int, IncidentDoc]()
        self._body: PolledBody | None = None
        self._preparing = asyncio.Lock()
        self._prepared_boot = float("-inf")
        self.etag = ""
        self.doc: StatusDoc

    async def prepare(self, *, for_page: bool = False) -> None:
        """Build a large status without blocking the loop, for the `refresh` or `body` that follows.

        `for_page` adds what else pages derive from all services.
        """
        async with self._preparing:
            for _ in range(PREPARE_TRIES):
                snap = self._snapshot()
                if not is_large(snap.settings):
                    return
                await self._build_in_thread(snap)
                if for_page:
                    await asyncio.to_thread(_fill_caches, self.doc, snap.settings)
                # After a revision in the meantime, `refresh` would build everything again, on the loop.
                if self._snapshot().settings is snap.settings:
                    return

    async def _build_in_thread(self, snap: Snapshot) -> None:
        rebuild_s = max(REBUILD_S, LARGE_REBUILD_S * len(snap.settings.services) / SERVICES_MAX)
        if not self._is_prepared(snap, rebuild_s):
            # The thread gets copies, because it may outlive this request.
            lists = copy(self._services), copy(self._incidents)
            self._use(await asyncio.to_thread(status_doc, snap, *lists), snap)
            (self._services, self._incidents), self._prepared_boot = lists, self._snapshot().now.boot

    def _is_prepared(self, snap: Snapshot, within_s: float) -> bool:
        return 0 <= snap.now.boot - self._prepared_boot < within_s and snap.settings is self._inputs[0]

    def _use(self, doc: StatusDoc, snap: Snapshot) -> None:
        self.doc, self._encoded, self._inputs, self._built_boot = doc, None, _inputs(snap), snap.now.boot

    def refresh(self) -> Snapshot:
        """Bring `doc` up to date and return the current snapshot."""
        snap = self._snapshot()
        self._update(snap)
        return snap

    def _update(self, snap: Snapshot) -> None:
        age_s = snap.now.boot - self._built_boot
        # A page that shows a revision as in force must not list the services of the previous one.
        if 0 <= age_s < REBUILD_S and snap.settings is self._inputs[0]:
            return
        if self._is_prepared(snap, 2 * LARGE_REBUILD_S):  # it must not expire within a request
            return
        # Eligibility expires with time alone, so an unchanged document goes stale too.
        if age_s >= STALE_S or not _same_objects(_inputs(snap), self._inputs):
            self._use(status_doc(snap, self._services, self._incidents), snap)

    def body(self) -> PolledBody:
        """The JSON of a StatusAnswer. Also sets `etag`."""
        snap = self._snapshot()
        if self._body is not None and self._body.is_reusable(snap.now.boot):
            return self._body
        self._update(snap)
        if self._encoded is None:
            lists = {"services": self._services.encoded(), "incidents": self._incidents.encoded()}
            self._encoded = msgspec.json.encode(asdict(self.doc) | lists)
            self.etag = f'W/"{hashlib.sha256(self._encoded).hexdigest()[:24]}"'
        # Join the two JSON objects without encoding the large one again.
        parts = (msgspec.json.encode(freshness(snap))[:-1] + b",", self._encoded[1:])
        self._body = PolledBody(parts, self._built_boot)
        return self._body


def _fill_caches(doc: StatusDoc, settings: Settings) -> None:
    _ = doc.problems
    settings.cached(Filters)
    if has_map(settings):
        map_of(settings)


def status_doc(
    snap: Snapshot,
    known_services: DocumentList[str, ServiceDoc] | None = None,
    known_incidents: DocumentList[int, IncidentDoc] | None = None,
) -> StatusDoc:
    """Build the status, reusing the known documents that are still right."""
    cluster, state = snap.cluster, snap.state
    services = service_docs(snap, known_services or DocumentList())
    incidents = open_incident_docs(snap, known_incidents or DocumentList())
    level, reason = _cluster_verdict(snap)
    return StatusDoc(
        cluster=snap.settings.cluster.name,
        peer=snap.settings.me,
        version=snap.version,
        quorum=cluster.has_quorum,
        stall=cluster.stall_reason,
        disk_warning=cluster.disk_warning,
        founding=cluster.founding,
        causes=_causes(services, open_incidents(state), snap.settings.graph),
        unconfirmed=unconfirmed_docs(snap),
        leader=cluster.leader or None,
        alerter=alerter_of(state),
        epoch=state.lease.epoch,
        ready=not snap.ready_reason,
        ready_reason=snap.ready_reason,
        doubt=snap.unhealthy_reason,
        cluster_verdict=level,
        cluster_reason=reason,
        config=ConfigDoc(
            in_force=state.config.hash,
            mine=snap.settings.config_hash,
            generation=state.config.gen,
            reload_error=snap.reload_error,
            accepts_alerts=snap.settings.prometheus is not None,
            revision=snap.revision.number,
            revision_warnings=_configuration_warnings(snap),
        ),
        alarms=alarms(snap),
        summary=_summary(services, incidents),
        peers=peer_docs(snap),
        services=services,
        paused=list(snap.settings.paused),
        incidents=incidents,
    )


def _causes(
    services: list[ServiceDoc], incidents: list[Incident], graph: Graph
) -> dict[str, tuple[str, ...]]:
    """Root causes by statuses, which change before incidents do and do not depend on muting."""
    recorded = {one.service: one.level for one in incidents}
    levels = {
        doc.name: doc.verdict if doc.verdict in FAILING else recorded[doc.name]
        for doc in services
        if doc.verdict in FAILING or recorded.get(doc.name, Level.UP) is not Level.UP
    }
    disputed = (doc for doc in services if doc.name in graph.needs and symptom(doc.votes)) if levels else ()
    levels = {doc.name: Level.UP for doc in disputed} | levels
    causes = Causes(graph, levels)
    names = sorted(levels.keys() & graph.needs.keys(), key=lambda name: (graph.depths[name], name))
    return {name: roots for name in names if (roots := causes.roots(name, levels[name]))}


def _cluster_verdict(snap: Snapshot) -> tuple[Level, str]:
    """The cluster's status and reason. A status is normally held, but a lost majority shows at once."""
    held = snap.view.held_verdicts.get(CLUSTER_SUBJECT, NO_VERDICT)
    if snap.cluster.is_quorum_lost and held.level in (Level.UP, Level.UNKNOWN):
        return Level.UNKNOWN, ": ".join(filter(None, (NO_QUORUM, snap.cluster.stall_reason)))
    return held.level, held.verdict.reason


def freshness(snap: Snapshot) -> Freshness:
    """How old the snapshot's data is."""
    return Freshness(
        at=datetime.fromtimestamp(snap.now.wall, UTC),
        index=snap.cluster.applied_index,
        knowledge_age_s=round(snap.cluster.last_commit_age_s, 1),
    )


def _summary(services: list[ServiceDoc], incidents: list[IncidentDoc]) -> Summary:
    verdicts = [doc.verdict for doc in services if not doc.name.startswith(PEER_PREFIX)]
    return Summary(
        services=len(verdicts),
        up=verdicts.count(Level.UP),
        degraded=verdicts.count(Level.DEGRADED),
        partial=verdicts.count(Level.PARTIAL),
        down=verdicts.count(Level.DOWN),
        unknown=verdicts.count(Level.UNKNOWN),
        incidents_open=len(incidents),
        acknowledged=sum(doc.ack is not None for doc in incidents),
        flapping=sum(doc.flapping for doc in incidents),
        withheld=dict(Counter(doc.withheld.why for doc in incidents if doc.withheld)),
    )


def _inputs(snap: Snapshot) -> tuple[object, ...]:
    """What the status document depends on, the settings first."""
    cluster = snap.cluster
    plain = (cluster.leader, cluster.role, cluster.has_quorum, tuple(cluster.links.items()))
    texts = (snap.is_alerter, snap.ready_reason, snap.unhealthy_reason, snap.reload_error)
    local = (cluster.stall_reason, cluster.disk_warning, snap.revision, snap.unconfirmed)
    return (snap.settings, snap.state, snap.view.held_verdicts, *plain, *texts, *local)


def _same_objects(left: tuple[object, ...], right: tuple[object, ...]) -> bool:
    """True if the inputs are equal. The first three are large and immutable, so identity is compared."""
    if len(left) != len(right):
        return False
    return all(a is b for a, b in zip(left[:3], right[:3], strict=True)) and left[3:] == right[3:]


def _not_modified(request: web.Request, etag: str) -> bool:
    """True if If-None-Match names the weak `etag` (RFC 9110, 13.1.2)."""
    presented = request.headers.get("If-None-Match", "")
    known = (part.strip().removeprefix("W/") for part in presented.split(","))
    return presented == "*" or etag.removeprefix("W/") in known


# Filters


def _narrowed(doc: StatusDoc, query: Query[ServiceDoc]) -> StatusDoc:
    """The part of the status that a filter selects.

    The summary counts every status, so a filter on the status does not narrow it. `watchtower status`
    requests `level!=up`, and would mistake an empty summary for a cluster that monitors nothing.
    """
    if not query.is_set:
        return doc
    services = list(query.covered(doc.services))
    shown = {one.name: one for one in query.with_status(services, _STATUS.statuses)}
    counted, incidents = [], []
    for one in doc.incidents:
        incident = query.snap.state.incidents.get(one.number)
        summary = incident and archive.Summary.of(incident)
        stays = _is_about_monitoring(one.service, query.snap.settings)
        if stays or (summary and is_incident_selected(query, summary)):
            counted.append(one)
            if (
                stays
                or one.service in shown
                or (summary and any(query.with_status([summary], INCIDENT_STATUSES)))
            ):
                incidents.append(one)
    return replace(
        doc,
        summary=_summary(services, counted),
        services=list(shown.values()),
        causes={name: roots for name, roots in doc.causes.items() if name in shown},
        unconfirmed=tuple(one for one in doc.unconfirmed if _is_unconfirmed_selected(query, one.service)),
        paused=[name for name in doc.paused if query.selects(name)],
        incidents=incidents,
    )


def _is_unconfirmed_selected(query: Query[ServiceDoc], subject: str) -> bool:
    """A filter on the status does not apply: it compares the last known one, which would hide the outage."""
    status = query.snap.unconfirmed.get(subject)
    return status is not None and query.selects(subject, status.severity, lambda: status.alert)


def _is_about_monitoring(subject: str, settings: Settings) -> bool:
    if is_posted(subject) or is_certificate(subject):
        return False
    return subject.startswith(PEER_PREFIX) or settings.service_called(subject) is None


# Alarms


def alarms(snap: Snapshot) -> list[Alarm]:
    """The problems of alerting, worst first. Every page shows them, so a lost alert is noticed."""
    undelivered = [*_undelivered(snap)]
    more = len(undelivered) - SHOWN_MAX
    if more > 0:
        rest = Alarm(kind="undelivered", text=f"{more} more could not be delivered; see the notifications.")
        undelivered = [*undelivered[:SHOWN_MAX], rest]
    return [*_no_channel_works(snap), *undelivered, *_late(snap), *_channels(snap), *_drill(snap)]


def _no_channel_works(snap: Snapshot) -> Iterator[Alarm]:
    reason = nobody_reached(snap)
    if reason:
        yield Alarm(kind="silent", text=f"{reason[0].upper()}{reason[1:]}: no alert can be delivered.")


def _undelivered(snap: Snapshot) -> Iterator[Alarm]:
    for item in delivery.refused(snap.state):
        last = item.attempts[-1].detail if item.attempts else ""
        what = f"The alert #{item.incident} {title_of(snap, item.service)}"
        yield Alarm(
            kind="undelivered",
            text=f"{what} was not delivered to {item.channel} ({item.kind}){': ' if last else ''}{last}.",
            channel=item.channel,
            incident=item.incident,
        )


def _late(snap: Snapshot) -> Iterator[Alarm]:
    """One alarm for each channel with a notification that has waited longer than its severity allows."""
    waiting: dict[str, list[Waiting]] = {}
    for one in delivery.waiting(snap.state):
        waiting.setdefault(one.channel, []).append(one)
    for channel, items in waiting.items():
        if snap.now.wall <= min(one.late_wall for one in items):
            continue
        age_s = snap.now.wall - min(one.since_wall for one in items)
        count = plural(len(items), "notification is waiting", "notifications are waiting")
        parts = sorted((part for one in items for part in one.parts), key=lambda part: part.order)
        names = [*dict.fromkeys(title_of(snap, part.service) for part in parts if part.service)]
        about = f": {listed(names, SHOWN_MAX)}" if names else ""
        text = f"{count} for {channel}, the oldest for {duration(age_s)}{about}."
        yield Alarm(kind="waiting", text=text, channel=channel)


def _channels(snap: Snapshot) -> Iterator[Alarm]:
    for name in snap.settings.channels:
        if error := selfcheck.channel_error(name, snap.state, snap.settings):
            stop = "" if error.endswith(("…", ".")) else "."
            yield Alarm(kind="channel", text=f"Channel {name} does not work: {error}{stop}", channel=name)


def _drill(snap: Snapshot) -> Iterator[Alarm]:
    for channel, since_wall in sorted(
        selfcheck.missed_drills(snap.state.drill, snap.settings, snap.now).items()
    ):
        at = utc(since_wall, "%Y-%m-%d %H:%M")
        text = f"The fire drill of {at} on {channel} was not confirmed."
        yield Alarm(kind="drill", text=text, channel=channel)


def _configuration_warnings(snap: Snapshot) -> tuple[str, ...]:
    errors = listed(snap.settings.errors, 3)
    warnings = (snap.revision.warning, errors and f"the configuration is running despite errors: {errors}")
    return tuple(f"{one}." for one in warnings if one)
