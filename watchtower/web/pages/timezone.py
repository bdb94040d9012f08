"""The form for `alerting.timezone`."""

from __future__ import annotations

import zoneinfo
from asyncio import to_thread
from collections.abc import Callable
from functools import cache
from typing import Final

from aiohttp import web

from watchtower.core.keys import InvalidValue
from watchtower.core.records.revisions import base_of
from watchtower.core.revisions.editing import ChangeBody, Plan
from watchtower.core.status import Snapshot
from watchtower.core.values import read_timezone
from watchtower.web.api.revisions import ConfigApi
from watchtower.web.auth import Scope
from watchtower.web.pages.views import HTML, Templates, form_fields
from watchtower.web.routes import HttpError, route

_TYPED_MAX: Final = 100


class TimezonePage:
    """Handlers of the form."""

    def __init__(self, snapshot: Callable[[], Snapshot], templates: Templates, api: ConfigApi) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._api = api

    @route("GET", "/config/timezone", Scope.ADMIN, HTML)
    async def timezone_form(self, request: web.Request) -> web.Response:
        """The form for the time zone."""
        return await self._page(request, self._snapshot().settings.alerting.timezone)

    @route("POST", "/config/timezone", Scope.ADMIN, HTML)
    async def save_timezone(self, request: web.Request) -> web.Response:
        """Set the time zone. If that changes who is notified, it is shown first."""
        form, snap = await form_fields(request), self._snapshot()
        typed = (form.get("suggested") or form.get("timezone", "")).strip()[:_TYPED_MAX]
        try:
            name = await to_thread(read_timezone, typed)
        except InvalidValue as error:
            return await self._page(request, typed, status=400, problem=f"{error.what}: {error.fix}")
        if name == snap.settings.alerting.timezone:
            return self._templates.redirect("/config")
        try:
            with self._api.editor() as editor:
                change = ChangeBody(text=await editor.with_timezone(name), base=base_of(snap.state.revisions))
            plan = await self._api.plan(change)
            if plan.refusal or ((plan.on_call or plan.rerouted) and form.get("reviewed") != name):
                return await self._page(request, name, plan=plan)
            await self._api.propose(request, change)
        except HttpError as error:
            return await self._page(request, name, status=error.status, error=f"Not applied: {error}.")
        return self._templates.redirect("/config")

    async def _page(
        self,
        request: web.Request,
        typed: str,
        *,
        status: int = 200,
        error: str = "",
        problem: str = "",
        plan: Plan | None = None,
    ) -> web.Response:
        return await self._templates.page(
            "revisions_timezone.html",
            request,
            status=status,
            error=error,
            problem=problem,
            plan=plan,
            typed=typed,
            zones=await to_thread(_zones),
        )


@cache
def _zones() -> list[str]:
    """The zones that are named after a place. Finding them reads hundreds of files."""
    names = zoneinfo.available_timezones()
    return ["UTC", *sorted(name for name in names if "/" in name and not name.startswith("Etc/"))]
