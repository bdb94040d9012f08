"""The handler of `/metrics`, its cache, and the histograms of latency."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from typing import Final, Literal

from aiohttp import web
from prometheus_client import (
    CollectorRegistry,
    GCCollector,
    Histogram,
    PlatformCollector,
    ProcessCollector,
    generate_latest,
)

from watchtower.core.changes import written
from watchtower.core.model import (
    Stage,
    State,
)
from watchtower.core.settings import Settings
from watchtower.core.status import Snapshot
from watchtower.web.api.events import EventStream
from watchtower.web.auth import Scope
from watchtower.web.caching import PolledBody, is_large
from watchtower.web.metrics.exposition import CONTENT_TYPE, exposition
from watchtower.web.metrics.families import (
    ALERTS,
    PROCESS,
    QUORUM,
    RAFT,
    REQUESTS,
    SENDING,
    SERVICES,
    SIDES,
    STREAMS,
)
from watchtower.web.metrics.services import OBJECTIVES, PROBES, VERDICTS, ServiceTable
from watchtower.web.routes import BadQuery, Counters, Param, route

_DELIVERY_BUCKETS: Final = (0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 120, 300, 900, 3600)
_DETECTION_BUCKETS: Final = (0.5, 1, 2.5, 5, 10, 15, 30, 60, 120, 300, 600)
_SECTION_PAUSE_S: Final = 0.005
"""A renewal of the lease takes several turns of the loop, so a pause of one turn would not do."""
_VIEW: Final = Param("view", "Only the metrics that are the same on every peer.", Literal["cluster"])


class Metrics:
    """Collects and renders all metrics."""

    def __init__(self, snapshot: Callable[[], Snapshot], stream: EventStream, counters: Counters) -> None:
        self._snapshot = snapshot
        self._stream = stream
        self._counters = counters
        self._probes = ServiceTable(PROBES)
        self._verdicts = ServiceTable(VERDICTS)
        self._objectives = ServiceTable(OBJECTIVES)
        self._bodies: dict[str, PolledBody] = {}
        self._rendering = asyncio.Lock()
        self._registry = CollectorRegistry()
        ProcessCollector(registry=self._registry)
        PlatformCollector(registry=self._registry)
        GCCollector(registry=self._registry)
        self.latencies = Latencies(self._registry)

    @route("GET", "/metrics", Scope.READ, "text/plain", query=(_VIEW,))
    async def scrape(self, request: web.Request) -> web.Response:
        """The [metrics](metrics.md) of this peer, or with `?view=cluster` those that all peers share."""
        view = request.query.get("view", "")
        if view not in ("", "cluster"):
            raise BadQuery("view must be 'cluster'; leave it out for all metrics")
        asked_boot = self._snapshot().now.boot
        async with self._rendering:  # scrapes that overlap share one body
            await self._prepare(self._snapshot().settings, view)
            snap, body = self._snapshot(), self._bodies.get(view)
            if body is None or not body.is_reusable(asked_boot):
                body = self._bodies[view] = await self._body(snap, view)
        return body.response(request, CONTENT_TYPE)

    async def _prepare(self, settings: Settings, view: str) -> None:
        if is_large(settings):
            await self._verdicts.prepare(settings)
            await self._objectives.prepare(settings)
            if not view:
                await self._probes.prepare(settings)

    async def _body(self, snap: Snapshot, view: str) -> PolledBody:
        parts: list[bytes] = []
        for section in self._shared(snap) if view else self.sections(snap):
            parts += section
            if is_large(snap.settings):
                await asyncio.sleep(_SECTION_PAUSE_S)  # noqa: TID251 - lets votes and the lease through
        return PolledBody(parts, snap.now.boot)

    def sections(self, snap: Snapshot) -> Iterator[list[bytes]]:
        """All metrics in the text format. Each section is rendered when it is taken."""
        yield self._probes.render(snap.settings, snap.results.get)
        yield from self._shared(snap)
        yield [
            exposition(SIDES + SENDING + RAFT + PROCESS, snap).encode(),
            exposition(REQUESTS, self._counters).encode(),
            exposition(STREAMS, self._stream).encode(),
            generate_latest(self._registry),
        ]

    def _shared(self, snap: Snapshot) -> Iterator[list[bytes]]:
        settings = snap.settings
        verdicts = {} if snap.cluster.is_quorum_lost else snap.view.held_verdicts
        yield [
            *self._verdicts.render(settings, verdicts.get),
            *self._objectives.render(settings, lambda name: snap.uptime.budget(settings.services[name])),
        ]
        yield [exposition([*SERVICES, *ALERTS, QUORUM], snap).encode()]


class Latencies:
    """Histograms of detection and delivery time, for transitions since `started_wall`."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.started_wall = 0.0
        self._detection = Histogram(
            "watchtower_detection_latency_seconds",
            "Time from the first failed probe on any peer until the majority opens an incident.",
            buckets=_DETECTION_BUCKETS,
            registry=registry,
        )
        self._delivery = Histogram(
            "watchtower_notification_latency_seconds",
            "Time from a status change until the channel accepts its notification.",
            ["channel"],
            buckets=_DELIVERY_BUCKETS,
            registry=registry,
        )

    def observe(self, before: State, after: State) -> None:
        """Record what is new in `after`, except old transitions from a replayed log."""
        for number in written(before.incidents, after.incidents):
            incident = after.incidents[number]
            if (
                number not in before.incidents
                and incident.opened_wall >= self.started_wall
                and incident.since_wall > 0
            ):
                self._detection.observe(max(0.0, incident.opened_wall - incident.since_wall))
        for key in written(before.notifications, after.notifications):
            old, item = before.notifications.get(key), after.notifications[key]
            is_new = item.stage is Stage.DELIVERED and (old is None or old.stage is not Stage.DELIVERED)
            if is_new and item.settled_wall >= self.started_wall:
                self._delivery.labels(item.channel).observe(max(0.0, item.settled_wall - item.created_wall))
