"""The HTTP server: it accepts connections, limits the load, and dispatches requests to their handlers.

Health checks and heartbeat pings bypass the request limit, so that overload is not mistaken for a dead peer
or a dead job.
"""

from __future__ import annotations

import asyncio
import logging
import re
import resource
import socket
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property, partial
from itertools import count
from typing import Any, Final, cast

import msgspec
from aiohttp import web
from msgspec import Struct

from watchtower import healthcheck
from watchtower.clock import until_tick
from watchtower.core.model import State
from watchtower.core.rules.access import PEER_HEADER
from watchtower.core.settings import Settings
from watchtower.core.status import ClusterStatus, HistoryReader, Snapshot
from watchtower.core.view import HeldVerdict
from watchtower.errors import ClusterError
from watchtower.outbound.names import NAMES
from watchtower.outbound.sockets import is_own_address
from watchtower.supervision import TaskSupervisor
from watchtower.web import cors
from watchtower.web.actions import Actions
from watchtower.web.api.certificates import CertificatesApi
from watchtower.web.api.chaos import ChaosApi
from watchtower.web.api.chaos_builtin import BuiltinApi
from watchtower.web.api.cluster import ClusterApi, ineligibility
from watchtower.web.api.doctor import DoctorApi, DoctorExchange
from watchtower.web.api.events import EventStream, Ring, cluster_changes, state_changes, verdict_changes
from watchtower.web.api.health import Health
from watchtower.web.api.heartbeat import Heartbeats
from watchtower.web.api.in_force import InForceApi
from watchtower.web.api.incidents import IncidentsApi
from watchtower.web.api.maintenance import MaintenanceApi
from watchtower.web.api.notifications import NotificationsApi
from watchtower.web.api.oncall import OnCallApi
from watchtower.web.api.openapi import SchemaApi
from watchtower.web.api.prometheus.alerts import AlertmanagerApi
from watchtower.web.api.prometheus.listings import AlertmanagerListings
from watchtower.web.api.prometheus.silences import AlertmanagerSilences
from watchtower.web.api.revisions import ConfigApi
from watchtower.web.api.revisions_queue import EditQueue
from watchtower.web.api.revisions_service import ServiceConfigApi
from watchtower.web.api.risk import RiskApi
from watchtower.web.api.route53 import Route53Checks
from watchtower.web.api.service_health import HEALTH_PATH, HealthApi, unknown_health
from watchtower.web.api.services import ServicesApi
from watchtower.web.api.silences import SilencesApi
from watchtower.web.api.status import StatusApi, StatusCache
from watchtower.web.api.statuspage import PostsApi
from watchtower.web.api.uptime import HistoryExchange, UptimeApi
from watchtower.web.auth import CALLER, PERSON, Access, Denied, Scope
from watchtower.web.filtering import ignored
from watchtower.web.metrics.scrape import Metrics
from watchtower.web.pages.action_links import ActionLinks
from watchtower.web.pages.certificates import CertificatesPage
from watchtower.web.pages.channels import ChannelsPage
from watchtower.web.pages.chaos import ExperimentsPage
from watchtower.web.pages.cluster import ClusterPage
from watchtower.web.pages.map import MapPage
from watchtower.web.pages.oncall import OnCallPage
from watchtower.web.pages.revisions import ConfigPages
from watchtower.web.pages.service import ServicePage
from watchtower.web.pages.service_actions import ServiceActions
from watchtower.web.pages.silences import SilencesPage
from watchtower.web.pages.statuspage import PostForms
from watchtower.web.pages.timezone import TimezonePage
from watchtower.web.pages.uptime import UptimePage
from watchtower.web.pages.views import HTML, Login, Pages, Templates
from watchtower.web.routes import (
    BODY_BYTES_MAX,
    BODY_S,
    Control,
    Counters,
    ErrorDoc,
    HttpError,
    Route,
    await_gate,
    error_response,
    is_text_error,
    json_response,
    receive_body,
    routes_of,
)
from watchtower.web.statuspage.handlers import ServiceBadges, StatusPages, is_public

log = logging.getLogger(__name__)

POLL_S: Final = 1.0
SHUTDOWN_S: Final = 2.0
REQUESTS_MAX: Final = 500
"""Concurrent requests. Event streams and heartbeat pings have smaller limits of their own."""
CONNECTIONS_MAX: Final = 2_000
"""Bounds memory, however many files the process may open."""
IDLE_S: Final = 75.0
"""This exceeds the 60 s for which proxies keep an idle connection, so the proxy closes it first."""
SEND_TIMEOUT_S: Final = 60.0
"""How long a client may accept no data."""
HEADER_BYTES_MAX: Final = 8_190
PROXY_HEADER_BYTES_MAX: Final = 32_768
"""A user may be in hundreds of groups, which the proxy's cookie holds too."""
_LOGGED_EVERY_S: Final = 60.0
_LOGINS_EVERY_POLLS: Final = 30
_ALL_IPV4: Final = "0.0.0.0"  # noqa: S104 - only where the file says [::]
_FIELDS_MAX: Final = 5_000
"""The form of a status page has two fields for each of its 2,000 rows."""
_BACKLOG: Final = 128
_PAUSE_S: Final = 0.2

SECURITY_HEADERS: Final = {
    "Content-Security-Policy": (
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; "
        "form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    # Not "no-referrer": a browser would then send our own forms with the Origin "null".
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Server": "watchtower",
}
_ADJUSTABLE: Final = ("Content-Security-Policy", "Cross-Origin-Resource-Policy")
"""Status pages have their own policy, and other sites embed badges."""
_HINTS: Final = {
    408: f"the body did not arrive within {BODY_S:.0f} s",
    404: "no such path; docs/reference/http.md lists them",
    405: "this path does not support the method; see the Allow header",
}
_PLAIN_PATH: Final = re.compile(r"(?:/[\w.%~-]+)+", re.ASCII)
"""A browser takes `//host` and `/\\host` for another site."""
_REDIRECTED: Final = "redirected"
_API_PATHS: Final = ("/api/", "/-/", "/metrics")
_HINT: Final = web.RequestKey("hint", str)
"""Names the parameters that the route does not read."""
_BYTES_MAX: Final = web.RequestKey("bytes_max", int)


class WebServer:
    """Everything a peer serves over HTTP. Runs on the loop that calls `start`."""

    def __init__(
        self, settings: Settings, snapshot: Callable[[], Snapshot], control: Control, history: HistoryReader
    ) -> None:
        self._address = (settings.http.listen_host, settings.http.listen_port)
        self._base_path = settings.http.base_path.rstrip("/")
        self._snapshot = snapshot
        self._access = Access(settings, lambda: snapshot().now.wall, control.knowledge, control.host_token)
        self._counters = Counters()
        self._listener = Listener(*self._address, self._counters, self._access.is_proxy)
        # A quarter of the connections is reserved for priority routes.
        self._requests_max = min(REQUESTS_MAX, self._listener.connections_max * 3 // 4)
        self._requests = 0
        self._ring = Ring()
        self._state: State | None = None
        self._verdicts: Mapping[str, HeldVerdict] = {}
        self._runner: web.AppRunner | None = None
        self._tasks = TaskSupervisor()
        self._stopping = asyncio.Event()

        status, stream = StatusCache(snapshot), EventStream(self._ring)
        self._status, self._stream = status, stream
        incidents, silences = IncidentsApi(snapshot, control), SilencesApi(snapshot, control)
        templates = Templates(status, self._access, self._base_path)
        self._health = Health(snapshot, control.is_last_resort)
        self._exchange = HistoryExchange(snapshot, control)
        self._doctor = DoctorExchange(snapshot, control)
        self._metrics = Metrics(snapshot, stream, self._counters)
        self._login = Login(templates, self._access)
        maintenance = MaintenanceApi(snapshot, control, silences)
        posts = PostsApi(snapshot, control)
        oncall = OnCallApi(snapshot, control)
        config = ConfigApi(snapshot, control)
        edits = EditQueue(snapshot, control, config, self._access)
        notifications = NotificationsApi(snapshot, control)
        self._heartbeats = Heartbeats(snapshot, control.submit, self._access)
        self._resources = (
            self._health,
            Route53Checks(snapshot),
            self._heartbeats,
            StatusApi(status),
            HealthApi(snapshot, self._access),
            ServicesApi(snapshot, control, history),
            BuiltinApi(snapshot, control),
            RiskApi(snapshot, control),
            CertificatesApi(snapshot, control),
            ChaosApi(snapshot, control),
            UptimeApi(snapshot, control),
            self._exchange,
            incidents,
            notifications,
            silences,
            maintenance,
            AlertmanagerApi(snapshot, control),
            AlertmanagerListings(snapshot, control),
            AlertmanagerSilences(snapshot, control),
            posts,
            oncall,
            config,
            ServiceConfigApi(snapshot, control, config, edits),
            InForceApi(snapshot, control),
            ClusterApi(snapshot, control),
            DoctorApi(snapshot, control),
            self._doctor,
            SchemaApi(snapshot, self.routes, self._base_path),
            stream,
            self._metrics,
            Pages(snapshot, templates, incidents),
            SilencesPage(
                snapshot,
                templates,
                silences=silences,
                maintenance=maintenance,
                config=config,
                queue=edits,
            ),
            ServicePage(snapshot, templates),
            UptimePage(snapshot, templates),
            CertificatesPage(templates),
            ChannelsPage(snapshot, templates, notifications),
            ClusterPage(templates),
            MapPage(snapshot, templates, control.infer),
            ExperimentsPage(snapshot, templates),
            ConfigPages(snapshot, templates, config),
            ServiceActions(snapshot, templates, config, edits),
            TimezonePage(snapshot, templates, config),
            self._login,
            ActionLinks(snapshot, templates, self._access, Actions(snapshot, control)),
            OnCallPage(snapshot, templates, oncall),
            PostForms(snapshot, templates, posts),
            StatusPages(snapshot),
            ServiceBadges(snapshot),
        )

    @property
    def port(self) -> int:
        """The port in use, which the system chose when 0 was configured; 0 while not started."""
        return self._listener.port

    def routes(self) -> list[Route]:
        """All routes, relative to the base path."""
        return [route for handlers in self._resources for route in routes_of(handlers)]

    async def start(self) -> None:
        """Start listening. Raises ClusterError if the address cannot be bound."""
        runner = web.AppRunner(self._application(), shutdown_timeout=SHUTDOWN_S)
        await runner.setup()
        try:
            await self._listener.start(cast(web.Server, runner.server))
        except OSError as error:
            await runner.cleanup()
            host, port = self._address
            raise ClusterError(
                f"cannot listen for HTTP on {host}:{port}: {error.strerror or error}; "
                "set http.listen to a free address, or stop the process that is using it"
            ) from error
        self._runner = runner
        snap = self._snapshot()
        self._metrics.latencies.started_wall = snap.now.wall
        if self._state is None:
            self._ring.start(snap.cluster.applied_index)
            self._state = snap.state
        self._verdicts = self._verdicts or snap.view.held_verdicts
        self._tasks.restarted("the event stream", self._watch_cluster)
        log.info("HTTP listens on %s:%d", self._address[0], self.port)

    async def stop(self) -> None:
        """End the event streams, finish the requests in progress, and close the port."""
        self._stopping.set()
        self._ring.close()
        await self._tasks.stop()
        if self._runner is not None:
            await self._listener.stop()
            await self._runner.cleanup()

    def on_state(self, state: State, index: int) -> None:
        """Publish how a newly applied state differs from the previous one."""
        self._heartbeats.refused.on_state()
        before, self._state = self._state, state
        if before is None:
            self._ring.start(index)
            return
        self._metrics.latencies.observe(before, state)
        self._ring.publish(index, state_changes(before, state))

    def on_verdicts(self, held_verdicts: Mapping[str, HeldVerdict]) -> None:
        """Publish the statuses that changed."""
        before, self._verdicts = self._verdicts, held_verdicts
        self._ring.publish(self._ring.index, verdict_changes(before, held_verdicts))

    def reload(self, settings: Settings) -> None:
        """Apply new access rules. A new address or base path needs a restart."""
        self._access.reload(settings)
        self._end_denied_streams()

    def _end_denied_streams(self) -> None:
        def is_allowed(request: web.Request) -> bool:
            is_revoked = request.get(cors.SHARED_WITH) and not self._access.listed_origin(request)
            return not is_revoked and self._access.allows(request, Scope.READ)

        self._stream.end_denied(is_allowed)

    def _application(self) -> web.Application:
        app = web.Application(
            middlewares=[self._handle_errors, self._answer_preflight], client_max_size=BODY_BYTES_MAX
        )
        app.on_response_prepare.append(self._add_headers)
        paths = [(self._base_path + route.path, route) for route in self.routes()]
        if self._base_path:
            # Orchestrators and other peers connect directly, not through the proxy that adds the path.
            direct = (self._health, self._exchange, self._doctor)
            paths += [(route.path, route) for handlers in direct for route in routes_of(handlers)]
        app.add_routes(web.route(route.method, path, partial(self._dispatch, route)) for path, route in paths)
        return app

    async def _dispatch(self, route: Route, request: web.Request) -> web.StreamResponse:
        # A proxy takes `/services/..%2Fping%2F` for `/ping/`, and passes it on unchanged without its login.
        if ".." in request.path.split("/"):
            raise web.HTTPNotFound
        request[_BYTES_MAX] = route.bytes_max
        if self._access.cors_origins and cors.is_shared(route):
            request[cors.SHARED_WITH] = self._access.listed_origin(request)
        await self._admit(route, request)
        if request.query and route.path.startswith(_API_PATHS) and not _gives_hints(route):
            request[_HINT] = ignored(request.query, route.query)
        if route.is_priority:
            return await self._call(route, request)
        if route.bytes_max != BODY_BYTES_MAX:
            request = request.clone(client_max_size=route.bytes_max, client_max_fields=_FIELDS_MAX)
        # A request counts only once it is complete, so that slow senders cannot use up the limit.
        await receive_body(request)
        if is_write := route.method != "GET" and not route.path.startswith(("/peer/", "/-/")):
            await await_gate(self._snapshot)
        if is_write or request.body_exists:  # the token may have been revoked meanwhile
            await self._admit(route, request)
        if self._requests >= self._requests_max:
            self._counters.refused_total += 1
            return error_response(
                503, "too busy", "too many requests at once; try again", {"Retry-After": "1"}
            )
        self._requests += 1
        try:
            return await self._call(route, request)
        finally:
            self._requests -= 1

    async def _admit(self, route: Route, request: web.Request) -> None:
        if route.scope:
            await self._access.prepare(request)
        elif self._is_public(request):
            await self._access.settle(needs_ledger=False)
        request[PERSON] = self._access.person(request)
        is_open = route.path == HEALTH_PATH and self._access.allows_status_code(request)
        request[CALLER] = self._access.admit(request, route.scope) if route.scope and not is_open else ""

    async def _call(self, route: Route, request: web.Request) -> web.StreamResponse:
        with self._listener.busy(request):
            if route.answer == HTML and not self._is_public(request):  # its handler needs the indexes at once
                await self._status.prepare(for_page=True)
            answer = await route.handler(request)
        response = json_response(answer, status=route.status) if isinstance(answer, Struct) else answer
        if request.get(_HINT) and isinstance(response, web.Response) and _fields_of(route):
            _add_hint(response, request[_HINT])
        return response

    @web.middleware
    async def _handle_errors(
        self, request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        """Turn every exception into a response. aiohttp's texts are replaced: they may quote the request."""
        self._counters.requests_total += 1
        try:
            return await handler(request)
        except Denied as denied:
            return await self._refusal(request, denied)
        except HttpError as error:
            return self._error(request, error)
        except web.HTTPException as error:
            if error.status < 400:
                raise
            allow = {"Allow": error.headers["Allow"]} if "Allow" in error.headers else {}
            detail = _HINTS.get(error.status, "the request cannot be answered")
            if error.status == 404 and self._is_public(request):
                detail = "no such path; the address of a status page ends in /status/NAME"
            if error.status == 404 and not f"{request.path}/".startswith(f"{self._base_path}/"):
                detail = self._prefix_hint(request)
            if error.status == 413:
                detail = f"the body is over the limit of {request[_BYTES_MAX]} bytes for this path"
            if error.status == 404 and (meant := self._meant_path(request)):
                return web.Response(status=307, headers={"Location": meant})
            return error_response(error.status, error.reason.lower(), detail, allow)
        except Exception:  # the task root of a request: the client always gets a response
            self._counters.failed_total += 1
            log.exception("A request to %s could not be answered.", request.match_info.route.resource)
            return self._error(
                request, HttpError(500, "internal error", "internal error; see the log of this peer")
            )

    @cached_property
    def _page_prefixes(self) -> tuple[str, ...]:
        """Only pages redirect. `curl --fail` takes that for success, also for `/ping/KEY/job/$UNSET`."""
        first = {one.path.split("/")[1] for one in self.routes() if one.answer == HTML and one.scope}
        return tuple(f"{self._base_path}/{word}/" for word in first if word)

    def _meant_path(self, request: web.Request) -> str:
        """Where a browser is sent that has added a slash or left out a part of the path; "" if nowhere."""
        url, base = request.rel_url, self._base_path
        if request.method not in ("GET", "HEAD") or request.match_info.http_exception is None:
            return ""
        path = url.raw_path.rstrip("/")
        if base and not path:
            # A proxy that removes the prefix sends the browser here again. The mark ends that loop.
            marked = f"{base}/?{url.raw_query_string}&{_REDIRECTED}".replace("?&", "?", 1)
            return "" if _REDIRECTED in url.query else marked
        if path in ("", base):
            path = f"{base}/"
        elif url.raw_path == f"{base}/status" and self._access.allows(request, Scope.READ):
            pages = list(self._snapshot().settings.status_pages)  # customers must not learn of the others
            path = f"{base}/status/{pages[0]}" if len(pages) == 1 else f"{base}/status-pages"
        elif not _PLAIN_PATH.fullmatch(path) or not f"{path}/".startswith(self._page_prefixes):
            return ""
        return "" if path == url.raw_path else f"{path}?{url.raw_query_string}".removesuffix("?")

    def _prefix_hint(self, request: web.Request) -> str:
        prefix = "http.base_path" if self._is_public(request) else f"{self._base_path} (http.base_path)"
        return (
            f"no such path; every path begins with {prefix}. A proxy must keep that prefix: "
            "use no slash after the address in nginx's proxy_pass, and no StripPrefix in Traefik"
        )

    def _error(self, request: web.Request, error: HttpError) -> web.Response:
        if is_text_error(request.method, request.path.removeprefix(self._base_path), error.status):
            return json_response(error.detail, status=error.status)
        return error_response(error.status, error.error, error.detail)

    @web.middleware
    async def _answer_preflight(
        self, request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        if self._access.cors_origins and cors.is_preflight(request):
            return cors.preflight(request, self._access.listed_origin(request))
        return await handler(request)

    async def _refusal(self, request: web.Request, denied: Denied) -> web.Response:
        if denied.is_undecided and request.path == self._base_path + HEALTH_PATH:
            return unknown_health(request, denied.detail, self._access)
        headers = {"WWW-Authenticate": 'Bearer realm="watchtower"'} if denied.status == 401 else {}
        code = {401: "token needed", 403: "not allowed", 503: "not ready"}[denied.status]
        form = None if self._is_public(request) else await self._login.denied(request, denied)
        if form:
            return form
        response = json_response(ErrorDoc(code, denied.detail, denied.is_undecided), status=denied.status)
        response.headers.update(headers)
        return response

    def _is_public(self, request: web.Request) -> bool:
        return is_public(request.path.removeprefix(self._base_path))

    async def _add_headers(self, request: web.Request, response: web.StreamResponse) -> None:
        own = {name: response.headers[name] for name in _ADJUSTABLE if name in response.headers}
        response.headers.update(SECURITY_HEADERS | own)
        if "frame-ancestors http" in response.headers["Content-Security-Policy"]:
            del response.headers["X-Frame-Options"]  # it cannot name the sites that may embed a status page
        cors.add_headers(request, response)
        if self._is_public(request):
            return
        if response.status == 404:  # the client's configuration may have a different base path
            response.headers["X-Watchtower-Base-Path"] = self._base_path or "/"
        if hint := request.get(_HINT):
            response.headers["X-Watchtower-Hint"] = hint.encode("ascii", "replace").decode()
        snap = self._snapshot()
        response.headers[PEER_HEADER] = snap.settings.me
        response.headers["X-Watchtower-Leader"] = snap.cluster.leader
        response.headers["X-Watchtower-Index"] = str(snap.cluster.applied_index)
        response.headers["X-Watchtower-Lag-Ms"] = str(int(snap.cluster.last_commit_age_s * 1000))

    async def _watch_cluster(self) -> None:
        """Poll for changes that have no log entry, such as a lost majority, and publish them."""
        snap = self._snapshot()
        cluster, reasons = snap.cluster, ineligibility(snap)
        polls = count()
        while not self._stopping.is_set():
            try:
                if next(polls) % _LOGINS_EVERY_POLLS == 0:
                    self._end_denied_streams()
                cluster, reasons = self._publish_cluster(cluster, reasons)
            except Exception:  # the root of a task that must outlive a failed poll
                self._counters.failed_total += 1
                log.exception("internal error in the event stream")
            try:
                async with asyncio.timeout(until_tick(asyncio.get_running_loop().time(), POLL_S)):
                    await self._stopping.wait()
            except TimeoutError:
                continue

    def _publish_cluster(
        self, cluster: ClusterStatus, reasons: dict[str, str]
    ) -> tuple[ClusterStatus, dict[str, str]]:
        snap = self._snapshot()
        now = ineligibility(snap)
        changes = cluster_changes(cluster, snap.cluster, reasons, now)
        if changes:
            self._ring.publish(snap.cluster.applied_index, changes)
        return snap.cluster, now


def _fields_of(route: Route) -> tuple[str, ...]:
    return getattr(route.answer, "__struct_fields__", ())


def _gives_hints(route: Route) -> bool:
    """True for the lists, which know more parameters than they declare, and for a route that refuses."""
    return "hint" in _fields_of(route) or route.path == HEALTH_PATH


def _add_hint(response: web.Response, hint: str) -> None:
    """Add a field to an encoded JSON object."""
    if isinstance(response.body, bytes) and response.body.startswith(b'{"'):
        response.body = b'%b,"hint":%b}' % (response.body[:-1], msgspec.json.encode(hint))


class Listener:
    """Accepts connections, using at most half of the process's file descriptors.

    A connection is busy while a handler runs, and idle while it waits for its client. At the limit the one
    that has been idle longest is closed, so that clients that send nothing cannot lock others out.
    """

    def __init__(self, host: str, port: int, counters: Counters, is_proxy: Callable[[str], bool]) -> None:
        self._is_proxy = is_proxy
        self._host = host
        self._port = port
        self._counters = counters
        files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self.connections_max = min(CONNECTIONS_MAX, files // 2)
        self._sockets: list[socket.socket] = []
        self._published = ExitStack()
        self._admissions = TaskSupervisor()
        self._arriving = 0
        self._idle: dict[web.RequestHandler, None] = {}
        """The idle connections, with the longest idle first."""
        self._busy: set[web.RequestHandler] = set()
        self._logged: dict[str, float] = {}

    @property
    def port(self) -> int:
        """The port in use, which the system chose when 0 was configured; 0 while not started."""
        return int(self._sockets[0].getsockname()[1]) if self._sockets else 0

    @property
    def connections(self) -> int:
        """The number of open connections."""
        return self._arriving + len(self._idle) + len(self._busy)

    async def start(self, server: web.Server) -> None:
        """Bind, and pass requests to `server`. Raises OSError."""
        self._server = server
        self._loop = asyncio.get_running_loop()
        # A peer that listens on its own name must start while the resolver is down.
        own = await NAMES.resolve_async(self._host, is_verified=False)
        is_everywhere = self._host == "::"
        # One manifest must work on nodes with only IPv6, and on kernels without it.
        hosts = [_ALL_IPV4] if is_everywhere and not is_own_address("::") else own.addresses
        found = [socket.getaddrinfo(one, self._port, flags=socket.AI_NUMERICHOST)[0] for one in hosts]
        try:
            for family, address in dict.fromkeys((family, address) for family, *_, address in found):
                self._sockets.append(_listening(family, address))
        except OSError:
            self._close()
            raise
        if is_everywhere and _ALL_IPV4 not in hosts:
            self._add_ipv4()
        for listening in self._sockets:
            self._listen(listening)
        # With `::`, the last socket is that of IPv4. A container's loopback often has no IPv6 address.
        healthcheck.publish(self._sockets[-1].getsockname()[0], self.port, self._published)

    def _add_ipv4(self) -> None:
        """Listen on a separate IPv4 socket, so that clients keep their IPv4 addresses."""
        try:
            self._sockets.append(_listening(socket.AF_INET, (_ALL_IPV4, self.port)))
        except OSError as error:  # earlier releases left that port to other programs
            log.warning("HTTP is served over IPv6 only: IPv4 port %d: %s", self.port, error.strerror)

    async def stop(self) -> None:
        """Stop accepting. The server closes the open connections."""
        self._close()
        await self._admissions.wait()

    @contextmanager
    def busy(self, request: web.Request) -> Iterator[None]:
        """Protect the connection of `request` from being closed as idle."""
        connection = request.protocol
        # The client may disconnect before or during the block.
        if connection in self._idle:
            del self._idle[connection]
            self._busy.add(connection)
        try:
            yield
        finally:
            if connection in self._busy:
                self._busy.remove(connection)
                self._idle[connection] = None

    def opened(self, connection: web.RequestHandler) -> None:
        """Register a new connection as idle."""
        self._arriving -= 1
        self._idle[connection] = None

    def closed(self, connection: web.RequestHandler) -> None:
        """Forget a connection."""
        self._idle.pop(connection, None)
        self._busy.discard(connection)

    def _listen(self, listening: socket.socket) -> None:
        if listening in self._sockets:
            self._loop.add_reader(listening, self._accept, listening)

    def _close(self) -> None:
        self._published.close()
        sockets, self._sockets = self._sockets, []
        for listening in sockets:
            self._loop.remove_reader(listening)
            listening.close()

    def _accept(self, listening: socket.socket) -> None:
        """Accept pending connections. asyncio's own server would log every failed accept."""
        for _ in range(_BACKLOG):
            try:
                client, _address = listening.accept()
            except (BlockingIOError, InterruptedError, ConnectionAbortedError):
                return
            except OSError as error:  # too many open files: wait until some are closed
                self._log_throttled("Cannot accept HTTP connections: %s.", error.strerror)
                self._loop.remove_reader(listening)
                self._loop.call_later(_PAUSE_S, self._listen, listening)
                return
            if not self._make_room():
                client.close()
                continue
            client.setblocking(False)
            self._arriving += 1
            self._admissions.once("accepting an HTTP connection", self._admit(client))

    def _make_room(self) -> bool:
        """At the limit, close an idle connection. False if none is idle."""
        if self.connections < self.connections_max:
            return True
        self._counters.crowded_out_total += 1
        self._log_throttled(
            "%d HTTP connections are open, which is the limit: closing idle ones.", self.connections
        )
        if not self._idle:
            return False
        longest = next(iter(self._idle))
        del self._idle[longest]
        if longest.transport is not None:
            longest.transport.abort()
        return True

    async def _admit(self, client: socket.socket) -> None:
        try:
            size = PROXY_HEADER_BYTES_MAX if self._is_proxy(client.getpeername()[0]) else HEADER_BYTES_MAX
            await self._loop.connect_accepted_socket(lambda: _Connection(self, self._server, size), client)
        except OSError:  # the client has already disconnected
            self._arriving -= 1
            client.close()

    def _log_throttled(self, text: str, detail: object) -> None:
        """Log a warning, each kind at most once a minute."""
        now = self._loop.time()
        if now - self._logged.get(text, -_LOGGED_EVERY_S) >= _LOGGED_EVERY_S:
            self._logged[text] = now
            log.warning(text, detail)


class _Connection(web.RequestHandler):
    """aiohttp's protocol, reporting to the listener and sending its own errors as JSON."""

    __slots__ = ("_listener",)

    def __init__(self, listener: Listener, server: web.Server, header_bytes: int) -> None:
        loop = asyncio.get_running_loop()
        super().__init__(
            server,
            loop=loop,
            access_log=None,  # type: ignore[arg-type] # None disables the log
            keepalive_timeout=IDLE_S,
            max_field_size=header_bytes,
        )
        self._listener = listener

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._listener.opened(self)
        super().connection_made(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        self._listener.closed(self)
        super().connection_lost(exc)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer a malformed request without logging it."""
        if status != 400:
            return super().handle_error(request, status, exc, message)
        detail = f"this is not an HTTP request, or one of its lines exceeds {HEADER_BYTES_MAX} bytes"
        answer = error_response(400, "bad request", detail, SECURITY_HEADERS)
        answer.force_close()
        return answer

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Answer an unknown `Expect`, which aiohttp refuses before any middleware runs."""
        if isinstance(resp, web.HTTPExpectationFailed):
            resp = error_response(417, "expectation failed", "only Expect: 100-continue is supported")
        return await super().finish_response(request, resp, start_time)


def _listening(family: int, address: Any) -> socket.socket:
    listening = socket.create_server(address, family=family, backlog=_BACKLOG)
    listening.setblocking(False)
    # Accepted sockets inherit it. Only Linux has it, and not every sandbox that emulates Linux.
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        with suppress(OSError):
            listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(SEND_TIMEOUT_S * 1000))
    return listening
