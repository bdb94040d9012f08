"""Uptime by the cluster's statuses, latency across all peers, and the route by which peers share them."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import lru_cache
from typing import Final

import msgspec
from aiohttp import web
from msgspec import Struct
from msgspec.structs import asdict

from watchtower.core import values
from watchtower.core.formatting import to_datetime
from watchtower.core.history.months import Month, read_month
from watchtower.core.history.uptime import DAYS_MAX, Budget, Period, Status, Uptime
from watchtower.core.history.uptime_csv import uptime_csv
from watchtower.core.keys import InvalidValue
from watchtower.core.settings import Service
from watchtower.core.status import EXCHANGE_PATH, Figures, Snapshot
from watchtower.errors import HistoryError
from watchtower.web.api.names import service_named
from watchtower.web.api.services import WINDOWS_MAX, parse_window, parse_windows, rounded_ms
from watchtower.web.api.statuses import service_statuses
from watchtower.web.auth import Scope
from watchtower.web.filtering import Listing, Query, Test
from watchtower.web.routes import (
    JSON,
    NAME,
    BadQuery,
    HttpError,
    Param,
    Resource,
    large_response,
    page_size,
    route,
)

_SERVICES_PER_TURN: Final = 200
_SEALED: Final = "application/octet-stream"
_WINDOWS: Final = Param("window", "Up to eight durations from 1h to 90d.", example="24h,30d")
_MONTHS: Final = Param(
    "month", "Up to eight calendar months, like `2026-12`, `december`, `last` or `this`.", example="last"
)
_AT: Final = Param("at", "The end of the windows, to query the past or to compare peers.", datetime)
_PAGING: Final = (
    Param("limit", "The number of services per page, sorted by name: at most 200, by default all.", int),
    Param("cursor", "`next` of the previous page. Pass its `as_of` as `at` for figures of the same moment."),
)


def _unless_paused(test: Test[Service]) -> Test[Service]:
    return lambda query, one: one.name in query.snap.settings.services and test(query, one)


_STATUSES: Final[dict[str, Test[Service]]] = service_statuses(lambda one: one.name)
_SERVICES: Final = Listing[Service](
    statuses={word: _unless_paused(test) for word, test in _STATUSES.items()},
    is_about=lambda query, one: one.name in query.services,
    has_only_services=True,
    own=(_WINDOWS, _MONTHS, _AT, *_PAGING),
)
_WITH_PAUSED: Final = replace(_SERVICES, has_only_services=False)


class PeriodDoc(Struct, frozen=True, kw_only=True):
    """Seconds by status, which add up to the period. `uptime` is null while too little of it is known.

    `percent_so_far` has a figure as soon as any time is counted.
    """

    from_at: datetime | None
    to_at: datetime | None
    status: Status
    uptime: float | None
    percent: str
    up_s: int
    partial_s: int
    degraded_s: int
    down_s: int
    maintenance_s: int
    unknown_s: int
    no_data_s: int
    percent_so_far: str


class BudgetDoc(Struct, frozen=True, kw_only=True):
    """An objective and its error budget. What is left is negative once the objective is missed."""

    objective: str
    target: float
    window_s: float
    uptime: float | None
    allowed_s: float
    left_s: float
    left_ratio: float


class OutageDoc(Struct, frozen=True):
    """A continuous period with one failing status."""

    from_at: datetime | None
    to_at: datetime | None
    status: Status
    duration_s: int
    ongoing: bool


class ServiceUptime(Struct, frozen=True, kw_only=True):
    """The uptime of a service by window or month. `slo` is null without an objective, or without data."""

    service: str
    title: str
    windows: dict[str, PeriodDoc]
    slo: BudgetDoc | None


class ClusterUptime(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The uptime of all services up to `as_of`. The history before `sample_until` was made up for a demo."""

    as_of: datetime | None
    sample_until: datetime | None
    services: list[ServiceUptime]
    next: str | None
    timezone: str
    hint: str = ""


class UptimeDetail(ServiceUptime, frozen=True, kw_only=True):
    """A service's uptime with its days in `timezone`, oldest first, and its outages, newest first."""

    as_of: datetime | None
    sample_until: datetime | None
    timezone: str
    days: list[PeriodDoc]
    outages: list[OutageDoc]


class PercentilesDoc(Struct, frozen=True, kw_only=True):
    """The latency of `samples` successful probes. Percentiles are within 5 %."""

    samples: int
    mean_ms: float | None
    p50_ms: float | None
    p95_ms: float | None
    p99_ms: float | None
    max_ms: float | None


class PeerLatency(PercentilesDoc, frozen=True, kw_only=True):
    """What one peer measured, with the median of each step."""

    peer: str
    medians_ms: list[float | None]


class LatencyDoc(Struct, frozen=True, kw_only=True):
    """The latency of a service. `merged` combines all `peers`; those in `missing` did not respond."""

    service: str
    from_at: datetime | None
    step_s: int
    merged: PercentilesDoc
    peers: list[PeerLatency]
    missing: tuple[str, ...]


class UptimeApi(Resource):
    """Handlers for the history of the whole cluster."""

    @route("GET", "/api/v1/uptime", Scope.READ, ClusterUptime, query=_SERVICES.params, errors=(404,))
    async def all(self, request: web.Request) -> web.Response:
        """The uptime and error budget of all services, by the cluster's statuses.

        All peers return the same.
        """
        return large_response(msgspec.json.encode(await self._report(request)), JSON)

    @route("GET", "/api/v1/uptime.csv", Scope.READ, "text/csv", query=_SERVICES.params, errors=(404,))
    async def as_csv(self, request: web.Request) -> web.Response:
        """The same as a file for spreadsheets."""
        doc = await self._report(request)
        body = await asyncio.to_thread(lambda: uptime_csv(msgspec.to_builtins(doc.services)))
        name = "-".join(("uptime", *(doc.services[0].windows if doc.services else ())))
        headers = {"Cache-Control": "no-store", "Content-Disposition": f'attachment; filename="{name}.csv"'}
        return large_response(body, "text/csv; charset=utf-8", headers)

    async def _report(self, request: web.Request) -> ClusterUptime:
        snap = with_history(self._snapshot())
        uptime = _until(snap, request)
        windows, months = _periods(snap, uptime, request)
        return await cluster_uptime(snap, uptime, request.query, windows, months)

    @route(
        "GET",
        "/api/v1/uptime/" + NAME,
        Scope.READ,
        query=(
            _WINDOWS,
            _MONTHS,
            _AT,
            Param("limit", "The number of outages: by default 50, at most 200.", int),
        ),
    )
    async def one(self, request: web.Request) -> UptimeDetail:
        """The uptime and error budget of one service, with its last 90 days and its outages."""
        snap = with_history(self._snapshot())
        uptime, service = _until(snap, request), _service(snap, request)
        windows, months = _periods(snap, uptime, request)
        limit = page_size(request.query.get("limit", ""))
        if windows:
            outages = uptime.outages(service.name, limit=limit)
        else:
            outages = uptime.outages_in(service.name, min(months), max(months), limit)
        return UptimeDetail(
            **asdict(_service_uptime(uptime, service, windows, months)),
            as_of=to_datetime(uptime.as_of_wall),
            sample_until=to_datetime(uptime.sample_until_wall),
            timezone=uptime.timezone,
            days=[_period_doc(day) for day in uptime.days(service.name)],
            outages=[
                OutageDoc(
                    to_datetime(one.from_wall),
                    to_datetime(one.to_wall),
                    one.status,
                    one.to_wall - one.from_wall,
                    one.is_ongoing,
                )
                for one in outages
            ],
        )

    @route(
        "GET",
        "/api/v1/latency/" + NAME,
        Scope.READ,
        query=(Param("window", "A duration from 1h to 90d.", example="24h"),),
    )
    async def latency(self, request: web.Request) -> LatencyDoc:
        """Latency percentiles over all peers, and by peer over time; by default `?window=24h`."""
        snap = with_history(self._snapshot())
        name = _service(snap, request).name
        found = await snap.latency.by_peer(name, parse_window(request.query.get("window") or "24h", DAYS_MAX))
        peers = [
            PeerLatency(
                **asdict(_percentiles(found.totals[peer])),
                peer=peer,
                medians_ms=list(map(rounded_ms, medians)),
            )
            for peer, medians in found.peers.items()
        ]
        return LatencyDoc(
            service=name,
            from_at=to_datetime(found.from_wall),
            step_s=found.step_s,
            merged=_percentiles(found.merged),
            peers=peers,
            missing=found.missing,
        )


class HistoryExchange(Resource):
    """The handler that other peers call."""

    @route("POST", EXCHANGE_PATH, None, _SEALED, body=_SEALED, errors=(403, 404))
    async def exchange(self, request: web.Request) -> web.Response:
        """For peers only: uptime and probe results. Both bodies are encrypted with the cluster secret."""
        answer = self._control.share_history
        try:
            reply = await answer(await request.read()) if answer and request.content_type == _SEALED else b""
        except HistoryError as error:
            with_history(self._snapshot())
            raise HttpError(503, "history does not answer", "see the log of this peer") from error
        if not reply:
            with_history(self._snapshot())
            raise HttpError(403, "not allowed", "only the peers of this cluster may use this endpoint")
        return web.Response(body=reply, content_type=_SEALED, headers={"Cache-Control": "no-store"})


async def cluster_uptime(
    snap: Snapshot,
    uptime: Uptime,
    filters: Mapping[str, str],
    windows: Mapping[str, float],
    months: Sequence[Month],
) -> ClusterUptime:
    """The services that the filters select. A report on a month includes paused ones. Raises BadQuery."""
    query = Query(_WITH_PAUSED if months else _SERVICES, snap, filters)
    paused = snap.settings.paused_services.values() if months else ()
    services, cursor = _page(query.select((*snap.settings.watched, *paused)), filters)
    docs: list[ServiceUptime] = []
    for service in services:
        docs.append(_service_uptime(uptime, service, windows, months))
        if len(docs) % _SERVICES_PER_TURN == 0:
            await asyncio.sleep(0)  # noqa: TID251 - lets votes and the lease through
    return ClusterUptime(
        as_of=to_datetime(uptime.as_of_wall),
        sample_until=to_datetime(uptime.sample_until_wall),
        services=docs,
        next=cursor,
        timezone=uptime.timezone,
        hint=query.hint,
    )


def parse_month(text: str, uptime: Uptime, current: Month) -> Month:
    """The month in `text`, if its history is still kept. Raises BadQuery."""
    try:
        month = read_month(text, current)
    except InvalidValue as error:
        raise BadQuery(f"month: {error.what}; {error.fix}") from None
    if not uptime.is_kept(month):
        oldest = uptime.months(current)[-1]
        raise BadQuery(f"month: {month.text} is no longer kept in full; the oldest month is {oldest}")
    return month


def _periods(snap: Snapshot, uptime: Uptime, request: web.Request) -> tuple[dict[str, float], list[Month]]:
    """The windows and the months in the query. A month replaces the default windows. Raises BadQuery."""
    texts = text.split(",") if (text := request.query.get("month")) else []
    if len(texts) > WINDOWS_MAX:
        raise BadQuery(f"at most {WINDOWS_MAX} months at once")
    # The history lags, and `last` must not be off by a month just after midnight.
    now_wall = snap.now.wall if uptime is snap.uptime else uptime.as_of_wall
    months = [parse_month(one, uptime, Month.at(now_wall, uptime.timezone)) for one in texts]
    has_windows = request.query.get("window") or not months
    return dict(parse_windows(request, DAYS_MAX)) if has_windows else {}, months


def with_history(snap: Snapshot) -> Snapshot:
    """Raises HttpError if this peer keeps no history."""
    if snap.history.off:
        raise HttpError(404, "no history", snap.history.off)
    return snap


def _page(services: list[Service], query: Mapping[str, str]) -> tuple[list[Service], str | None]:
    """A page of services and the next cursor, which is a name and so survives reloads. Raises BadQuery."""
    limit, cursor = query.get("limit", ""), query.get("cursor", "")
    if not limit and not cursor:
        return services, None
    if cursor and not values.NAME.fullmatch(cursor):
        raise BadQuery("cursor must be the 'next' value of an earlier page")
    size = page_size(limit)
    rest = sorted((one for one in services if one.name > cursor), key=lambda one: one.name)
    return rest[:size], rest[size - 1].name if len(rest) > size else None


def _service(snap: Snapshot, request: web.Request) -> Service:
    return service_named(snap.settings, request.match_info["name"])


def _until(snap: Snapshot, request: web.Request) -> Uptime:
    """The history up to `at`, or as far as it goes. Raises BadQuery."""
    if not (text := request.query.get("at")):
        return snap.uptime
    try:
        at = datetime.fromisoformat(text)
    except ValueError:
        at = None
    if at is None or at.tzinfo is None or at.timestamp() <= 0:
        raise BadQuery("at must be a time with its zone, like 2026-01-31T00:00:00Z; write + as %2B")
    return snap.uptime.until(at.timestamp())


def _service_uptime(
    uptime: Uptime, service: Service, windows: Mapping[str, float], months: Sequence[Month]
) -> ServiceUptime:
    budget = uptime.budget(service)
    periods = {text: uptime.window(service.name, length_s) for text, length_s in windows.items()}
    periods |= {str(month): uptime.month(service.name, month) for month in months}
    return ServiceUptime(
        service=service.name,
        title=service.shown_as,
        windows={text: _period_doc(period) for text, period in periods.items()},
        slo=_budget_doc(budget) if budget else None,
    )


@lru_cache(maxsize=64)  # untroubled services have equal periods
def _period_doc(period: Period) -> PeriodDoc:
    seconds = asdict(period)
    return PeriodDoc(
        from_at=to_datetime(seconds.pop("from_wall")),
        to_at=to_datetime(seconds.pop("to_wall")),
        status=period.status,
        uptime=None if period.ratio is None else round(period.ratio, 8),
        percent=period.percent,
        percent_so_far=period.percent_so_far,
        **seconds,
    )


def _budget_doc(budget: Budget) -> BudgetDoc:
    return BudgetDoc(
        objective=budget.slo.text,
        target=budget.slo.target,
        window_s=budget.slo.window_s,
        uptime=_period_doc(budget.period).uptime,
        allowed_s=budget.allowed_s,
        left_s=budget.left_s,
        left_ratio=round(budget.left_ratio, 6),
    )


def _percentiles(found: Figures) -> PercentilesDoc:
    return PercentilesDoc(
        samples=found.samples - found.failed,
        mean_ms=rounded_ms(found.mean_ms),
        p50_ms=rounded_ms(found.p50_ms),
        p95_ms=rounded_ms(found.p95_ms),
        p99_ms=rounded_ms(found.p99_ms),
        max_ms=rounded_ms(found.max_ms),
    )
