"""The page of one service: what causes its trouble, its uptime and latency, and what a job must ping."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import Final

from aiohttp import web
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import routing
from watchtower.core.dependencies import risk
from watchtower.core.formatting import to_datetime
from watchtower.core.records.chaos import deciding_runs
from watchtower.core.rules import heartbeat
from watchtower.core.rules.urgency import flattened
from watchtower.core.settings import Service
from watchtower.core.status import Snapshot
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.verdicts.evaluate import ping_deadline_wall
from watchtower.web.api.incidents import incident_docs, incident_page
from watchtower.web.api.services import result_doc, service_detail
from watchtower.web.auth import Scope
from watchtower.web.pages import trends
from watchtower.web.pages.trends import WINDOWS
from watchtower.web.pages.views import HTML, Templates
from watchtower.web.routes import NAME, route

OUTAGES_MAX: Final = 300


class _Job(Struct, frozen=True):
    """A heartbeat. `urls` and `command` hold the ping key, and are empty except for an admin."""

    deadline: datetime | None
    urls: list[str]
    command: str


class ServicePage:
    """The handler of the page. It is rendered for each request, and never cached."""

    def __init__(self, snapshot: Callable[[], Snapshot], templates: Templates) -> None:
        self._snapshot = snapshot
        self._templates = templates

    @route("GET", "/services/" + NAME, Scope.READ, HTML)
    async def service(self, request: web.Request) -> web.Response:
        """One service: cause, uptime, latency in `?window=`, votes, incidents, and who is notified."""
        snap = self._snapshot()
        configured = snap.settings.service_called(request.match_info["name"])
        if configured is None:
            return await self._templates.not_found(
                request, "Service not found in the configuration of this peer."
            )
        name = configured.name
        incidents, older, _ = incident_page(snap, {"service": name, "limit": "20"})
        chosen = WINDOWS.get(request.query.get("window", ""))
        bar_window = chosen or trends.fitting_window(snap.uptime, [name])
        detail = service_detail(snap, name)
        window = chosen or min(bar_window, WINDOWS["24h"], key=lambda one: one.length_s)
        latencies = await snap.latency.by_peer(name, window.length_s)
        outages = snap.uptime.outages(name, window.length_s, OUTAGES_MAX)
        page = partial(
            self._templates.page,
            request=request,
            configured=configured,
            incidents=incident_docs(snap, incidents),
            has_older=bool(older),
            uptime=snap.uptime,
            bar=trends.uptime_bar(snap.uptime, name, bar_window),
            bar_window=bar_window,
            window=window,
            latencies=latencies,
            chart=trends.latency_chart(latencies, outages, incidents),
        )
        if detail is None:
            return await page("service_paused.html")
        prober = snap.settings.me
        if detail.result is None and latencies.latest:
            prober, result = max(latencies.latest.items(), key=lambda pair: pair[1].at_wall)
            detail = replace(detail, result=result_doc(result))
        _, status = await self._templates.status(request)
        by_number = {one.number: one for one in status.incidents}
        return await page(
            "service.html",
            service=detail,
            prober=prober,
            troubled={one.subject: one.urgency.style for one in flattened(status.problems)},
            by_name={one.name: one for one in status.services},
            by_number=by_number,
            job=_job(snap, configured, is_admin=self._templates.allows(request, Scope.ADMIN)),
            run=deciding_runs(snap.state.runs or (), snap.settings.chaos).get(name),
            risk=risk.risk_of(snap.state, snap.settings) if risk.has_map(snap.settings) else None,
            threats=tuple(one for one in risk.threats_of(snap.state, snap.settings) if name in one.down),
            audience=routing.of_service(configured, snap.settings, snap.now.wall, snap.state.swaps),
        )


def _job(snap: Snapshot, service: Service, *, is_admin: bool) -> _Job | None:
    target = service.target
    if not isinstance(target, HeartbeatTarget):
        return None
    urls = heartbeat.ping_urls(snap.settings, service.name) if is_admin else []
    deadline_wall = ping_deadline_wall(service.name, target, snap.state, snap.view, snap.now)
    return _Job(to_datetime(deadline_wall), urls, heartbeat.curl_line(urls))
