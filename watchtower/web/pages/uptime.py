"""The page with the uptime of all services in a calendar month."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from aiohttp import web

from watchtower.core.history.months import Month
from watchtower.core.status import Snapshot
from watchtower.web.api.uptime import PeriodDoc, cluster_uptime, parse_month, with_history
from watchtower.web.auth import Scope
from watchtower.web.pages.views import HTML, Templates
from watchtower.web.routes import HttpError, route

ROWS_MAX: Final = 200


class UptimePage:
    """The handler of the page."""

    def __init__(self, snapshot: Callable[[], Snapshot], templates: Templates) -> None:
        self._snapshot = snapshot
        self._templates = templates

    @route("GET", "/uptime", Scope.READ, HTML)
    async def month(self, request: web.Request) -> web.Response:
        """Uptime in `?month=`, by default the last one, of all services or of a `?service=` or `?group=`."""
        snap, query = self._snapshot(), request.query
        filters = {key: query[key] for key in ("service", "group") if query.get(key)}
        current = Month.at(snap.now.wall, snap.uptime.timezone)
        months = snap.uptime.months(current)
        try:
            with_history(snap)
            month = parse_month(query.get("month") or str(months[:2][-1]), snap.uptime, current)
            report = await cluster_uptime(snap, snap.uptime, filters, {}, [month])
        except HttpError as error:
            return await self._templates.not_found(request, f"That page cannot be shown: {error}.")
        rows = sorted(
            ((one, one.windows[str(month)]) for one in report.services), key=lambda row: _rank(row[1])
        )
        return await self._templates.page(
            "uptime.html",
            request,
            month=month,
            months=months,
            is_current=month == current,
            filters=filters,
            report=report,
            rows=rows[:ROWS_MAX],
        )


def _rank(period: PeriodDoc) -> tuple[bool, int]:
    """The longest downtime comes first, and services without data come last."""
    return not period.percent_so_far, -period.down_s
