"""The page that shows who is on call, with the forms for swaps."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, time, timedelta
from typing import Final

import msgspec
from aiohttp import web

from watchtower.core.formatting import local_time
from watchtower.core.rules import oncall, schedules
from watchtower.core.status import Snapshot
from watchtower.web.api.oncall import OnCallApi, SwapBody, on_call_doc
from watchtower.web.auth import Scope, author
from watchtower.web.pages.views import HTML, REDIRECT, Templates
from watchtower.web.routes import HttpError, route

CALENDAR_DAYS: Final = 14


class _Turn(msgspec.Struct, frozen=True):
    """A shift, and its place in percent of the calendar's width."""

    person: str
    until_wall: float
    left: float
    width: float


class _Calendar(msgspec.Struct, frozen=True):
    days: list[datetime]
    turns: list[_Turn]


class OnCallPage:
    """Handlers of the page and its forms."""

    def __init__(self, snapshot: Callable[[], Snapshot], templates: Templates, api: OnCallApi) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._api = api

    @route("GET", "/oncall", Scope.READ, HTML)
    async def show(self, request: web.Request, *, status: int = 200, error: str = "") -> web.Response:
        """Who is on call now and in the next two weeks, and the form for a swap."""
        snap = self._snapshot()
        return await self._templates.page(
            "oncall.html",
            request,
            status=status,
            error=error,
            path=f"{self._templates.base}/oncall",
            rotations=on_call_doc(snap.settings, snap.state.swaps, snap.now.wall).rotations,
            calendars={name: _calendar(snap, name) for name in snap.settings.rotations},
            channels=list(snap.settings.alert_channels),
            drafts={request.match_info.get("rotation"): await request.post()},
            local_time=local_time,
        )

    @route("POST", "/oncall/{rotation}/swaps", Scope.WRITE, REDIRECT)
    async def swap(self, request: web.Request) -> web.Response:
        """Add a swap."""
        fields = {key: text for key, text in (await request.post()).items() if isinstance(text, str) and text}
        # Browsers send times without seconds.
        times = {key: f"{fields[key]}:00" for key in ("starts", "until") if key in fields}
        try:
            body = msgspec.convert(fields | times, SwapBody)
            await self._api.swap(request.match_info["rotation"], body, author(request))
        except msgspec.ValidationError as error:
            return await self.show(request, status=400, error=f"Not swapped: {error}.")
        except HttpError as error:
            return await self.show(request, status=error.status, error=f"Not swapped: {error}.")
        return self._templates.redirect("/oncall")

    @route("POST", "/swaps/{id}/end", Scope.WRITE, REDIRECT)
    async def end(self, request: web.Request) -> web.Response:
        """End a swap."""
        try:
            await self._api.end_swap(request)
        except HttpError as error:
            return await self.show(request, status=error.status, error=f"Not ended: {error}.")
        return self._templates.redirect("/oncall")


def _calendar(snap: Snapshot, name: str) -> _Calendar:
    """The shifts from now on, over the days of the rotation's zone. All days are equally wide."""
    zone = schedules.zone(snap.settings.rotations[name].timezone)
    today = datetime.combine(datetime.fromtimestamp(snap.now.wall, zone), time(), zone)

    def place(at_wall: float) -> float:
        return min(100.0, 100 * (datetime.fromtimestamp(at_wall, zone) - today) / timedelta(CALENDAR_DAYS))

    turns, left = [], place(snap.now.wall)
    for shift in oncall.shifts(name, snap.settings, snap.state.swaps, snap.now.wall):
        right = max(left, place(shift.until_wall)) if shift.until_wall else 100.0
        turns.append(_Turn(shift.person, shift.until_wall, round(left, 2), round(right - left, 2)))
        if (left := right) >= 100:
            break
    return _Calendar([today + timedelta(day) for day in range(CALENDAR_DAYS)], turns)
