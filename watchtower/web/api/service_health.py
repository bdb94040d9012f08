"""One URL whose HTTP status says whether some services work, for scripts and load balancers."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Final, Literal

from aiohttp import web
from msgspec import UNSET, Struct, UnsetType

from watchtower.core.alerting.service_health import ServiceHealth
from watchtower.core.formatting import listed, plural, shown_key, suggestion
from watchtower.core.model import Level, MuteReason
from watchtower.core.rules.filters import Filter, Filters
from watchtower.core.schema.label_matchers import NoMatcher
from watchtower.core.settings import PEER_PREFIX
from watchtower.core.status import Snapshot
from watchtower.web.api.status import REBUILD_S
from watchtower.web.auth import Access, Scope
from watchtower.web.filtering import MATCH
from watchtower.web.routes import BadQuery, HttpError, NotFound, Param, error_response, json_response, route

HEALTH_PATH: Final = "/api/v1/health"
PROBLEMS_MAX: Final = 10
REUSE_FROM: Final = 500
"""A response that covers at least this many services is reused for REBUILD_S."""
_WITHOUT_DETAIL: Final = "check the filter; with a token of scope read, this says what is wrong with it"
_WORST_FIRST: Final = (Level.DOWN, Level.UNKNOWN, Level.PARTIAL, Level.DEGRADED, Level.UP)
_QUERY: Final = (
    Param("service", "Any of these services.", list[str], ["shop"]),
    Param("group", "Any of these groups.", list[str]),
    MATCH,
    Param("unknown", "The HTTP status if the answer is not known; by default 503.", Literal["200", "503"]),
)


class ProblemDoc(Struct, frozen=True, kw_only=True):
    """A service that is not up. `muted` says why its incident alerts nobody."""

    service: str
    status: Level
    reason: str
    incident: int | None
    muted: MuteReason | None


class HealthDoc(Struct, frozen=True, kw_only=True):
    """The worst `status` of the selected services.

    `counts` has the number of services for each status and for `paused`. `problems` lists the worst ten.
    A caller who may not read gets only `status`.
    """

    status: Level
    reason: str | UnsetType
    counts: dict[str, int] | UnsetType = {}
    problems: list[ProblemDoc] | UnsetType = []


class HealthApi:
    """Answers from the snapshot, without building the status document."""

    def __init__(self, snapshot: Callable[[], Snapshot], access: Access) -> None:
        self._snapshot = snapshot
        self._access = access
        self._recent: dict[Filter, HealthDoc] = {}
        self._recent_boot = float("-inf")

    # It has priority because "too busy" is a 503 too.
    @route(
        "GET", HEALTH_PATH, Scope.READ, HealthDoc, query=_QUERY, also=(503,), errors=(404,), is_priority=True
    )
    async def health(self, request: web.Request) -> web.Response:
        """[200 or 503](status-url.md) for a service, a group or any filter.

        404 if the filter names something that no service has, or matches nothing. Without a token it gives
        only the code and `status`.
        """
        matchers, may_read = _matchers(request), self._access.allows(request, Scope.READ)
        try:
            doc = self._doc(matchers)
        except HttpError as error:
            if may_read:
                raise
            # The detail suggests the names and labels that exist.
            raise HttpError(error.status, error.error, _WITHOUT_DETAIL) from None
        return _response(request, doc, may_read=may_read)

    def _doc(self, matchers: list[str]) -> HealthDoc:
        snap = self._snapshot()
        try:
            wanted = snap.settings.cached(Filters).read(tuple(matchers))
        except NoMatcher as error:
            raise BadQuery(str(error)) from None
        if wanted.is_too_large:
            raise BadQuery(wanted.hint)
        if len(wanted.names) < REUSE_FROM:
            return _health_doc(snap, wanted)
        if snap.now.boot - self._recent_boot >= REBUILD_S:
            self._recent, self._recent_boot = {}, snap.now.boot
        return self._recent.get(wanted) or self._recent.setdefault(wanted, _health_doc(snap, wanted))


def unknown_health(request: web.Request, reason: str, access: Access) -> web.Response:
    """The response of a peer that does not yet know the access rules or the services."""
    try:
        _matchers(request)
    except BadQuery as error:
        return error_response(error.status, error.error, error.detail)
    # A token cannot be verified yet, and the reason names no service.
    may_read = "Authorization" in request.headers or access.allows(request, Scope.READ)
    return _response(request, HealthDoc(status=Level.UNKNOWN, reason=reason), may_read=may_read)


def _response(request: web.Request, doc: HealthDoc, *, may_read: bool) -> web.Response:
    if not may_read:
        doc = HealthDoc(status=doc.status, reason=UNSET, counts=UNSET, problems=UNSET)
    statuses = {Level.DOWN: 503, Level.UNKNOWN: 200 if request.query.get("unknown") == "200" else 503}
    return json_response(doc, status=statuses.get(doc.status, 200))


def _matchers(request: web.Request) -> list[str]:
    """The matchers in the query. Raises BadQuery, since ignoring a typo would give a misleading answer."""
    query, known = request.query, [one.name for one in _QUERY]
    for key in query:
        if key not in known:
            raise BadQuery(f"`{shown_key(key)}` is not a valid parameter; {suggestion(key, known)}")
    if query.getall("unknown", []) not in ([], ["200"], ["503"]):
        raise BadQuery("unknown must be either 200 or 503")
    short = [f"{key}=" + "\n".join(query.getall(key)) for key in ("service", "group") if key in query]
    return [*short, *query.getall("match", [])]


def _health_doc(snap: Snapshot, wanted: Filter) -> HealthDoc:
    health, has_peers = ServiceHealth(snap), wanted.names_peers
    found: dict[Level, list[str]] = {level: [] for level in _WORST_FIRST}
    paused = []
    for name in wanted.names:
        if name not in snap.settings.services:
            paused.append(name)
        elif has_peers or not name.startswith(PEER_PREFIX):
            found[health.of(name)[0]].append(name)
    if paused and not any(found.values()) and not wanted.hint:
        reason = f"paused: {listed(paused, 3)}"
        return HealthDoc(status=Level.UNKNOWN, reason=reason, counts={"paused": len(paused)})
    # A service whose status is unknown could have any status, so it matches every filter.
    found = {key: names for key, names in found.items() if names and key in (*wanted.levels, Level.UNKNOWN)}
    if not found or (wanted.hint and Level.DOWN not in found):
        raise NotFound(wanted.hint or "no service matches this filter")
    status, worst = next(iter(found.items()))
    failing = (name for level, names in found.items() if level is not Level.UP for name in names)
    counts = {level.value: len(names) for level, names in found.items()}
    return HealthDoc(
        status=status,
        reason="; ".join(filter(None, (_reason(health, worst), wanted.hint))),
        counts=counts | ({"paused": len(paused)} if paused else {}),
        problems=[_problem(health, name) for name in islice(failing, PROBLEMS_MAX)],
    )


def _reason(health: ServiceHealth, worst: list[str]) -> str:
    status, reason = health.of(worst[0])
    if health.why_unknown and status is Level.UNKNOWN:
        return reason
    if len(worst) == 1:
        return f"{worst[0]} is {status}: {reason}"
    return f"{plural(len(worst), 'service')} are {status}: {listed(worst, 3)}"


def _problem(health: ServiceHealth, name: str) -> ProblemDoc:
    status, reason = health.of(name)
    incident = health.snap.state.open_incident(name)
    return ProblemDoc(
        service=name,
        status=status,
        reason=reason,
        incident=incident.number if incident else None,
        muted=incident.muted.why if incident and incident.muted else None,
    )
