"""The pages that change the configuration: the history, the form of one service, and the whole file."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from aiohttp import web
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.editing import ChangeBody, Plan, ServiceKeys
from watchtower.core.response_status import unchecked_status_warning
from watchtower.core.revisions import base_of
from watchtower.core.status import Snapshot
from watchtower.web.api.config import ESCAPED_BYTES_MAX, ConfigApi
from watchtower.web.auth import Scope
from watchtower.web.pages import HTML, Templates, form_fields
from watchtower.web.routes import BadBody, HttpError, NotFound, parse_number, route, whole_number


class _Field(Struct, frozen=True):
    key: str
    label: str
    example: str
    is_list: bool = False
    hint: str = ""


_EXPECT_HINT: Final = (
    "With HTTP, WebSocket, gRPC and DNS these replace the default status check, so name a status too."
)
_FIELDS: Final = (
    _Field("url", "URL", "https://shop.example.com/healthz"),
    _Field("title", "Title", "optional"),
    _Field("group", "Group", "optional"),
    _Field("interval", "Interval", "optional, like 30s"),
    _Field("timeout", "Timeout", "optional, like 10s"),
    _Field("expect", "Down unless", "status == 200", is_list=True, hint=_EXPECT_HINT),
    _Field("warn", "Degraded unless", "time < 500ms", is_list=True),
    _Field("alert", "Channels to notify", "by default as the routes say", is_list=True),
)
_SWITCHES: Final[dict[str, ServiceKeys]] = {"pause": {"enabled": "false"}, "resume": {"enabled": ""}}
_APPLYING: Final = ("save", "pause", "resume", "remove")
_STALE: Final = (
    "Somebody has changed the configuration meanwhile. Check that these changes do not undo theirs"
)


class ConfigPages:
    """Handlers of the pages. A form that is refused comes back as it was filled in."""

    def __init__(self, snapshot: Callable[[], Snapshot], templates: Templates, api: ConfigApi) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._api = api

    @route("GET", "/config", Scope.READ, HTML)
    async def history_page(self, request: web.Request) -> web.Response:
        """The history of revisions."""
        history = await self._api.list_revisions(request)
        return self._templates.page("config.html", request, history=history, plan=None)

    @route("POST", "/config", Scope.ADMIN, HTML)
    async def go_back(self, request: web.Request) -> web.Response:
        """Show what a rollback or a release would change, and apply it after a confirmation."""
        form, history = await form_fields(request), await self._api.list_revisions(request)
        page = partial(self._templates.page, "config.html", request, history=history, plan=None)
        change = ChangeBody(
            rollback=whole_number(form.get("rollback", "")),
            release="release" in form,
            base=whole_number(form.get("base", "")),
        )
        try:
            if change.base is None:
                return page(plan=await self._api.plan(change), change=change)
            return await self._apply(request, change)
        except HttpError as error:
            return page(status=error.status, error=f"Not applied: {error}.")

    @route("GET", "/config/revisions/{number}", Scope.ADMIN, HTML)
    async def difference_page(self, request: web.Request) -> web.Response:
        """All that a revision changes."""
        try:
            diff = await self._api.get_difference(request)
        except HttpError as error:
            return self._templates.not_found(request, f"The changes cannot be shown: {error}.")
        return self._templates.page("config_diff.html", request, diff=diff)

    @route("GET", "/config/file", Scope.ADMIN, HTML)
    async def file_page(self, request: web.Request) -> web.Response:
        """The whole configuration in an editor."""
        base = self._base()
        try:
            with self._api.editor() as editor:
                text = await editor.text()
        except HttpError as error:
            return self._templates.not_found(request, f"The configuration cannot be shown: {error}.")
        return self._templates.page("config_file.html", request, text=text, based_on=base, plan=None)

    @route("POST", "/config/file", Scope.ADMIN, HTML, bytes_max=ESCAPED_BYTES_MAX)
    async def save_file(self, request: web.Request) -> web.Response:
        """Show the errors or the changes of a text, and apply it once it was reviewed."""
        form = await form_fields(request)
        text, base = form.get("text", ""), parse_number(form.get("base", ""), "base")
        page = partial(self._templates.page, "config_file.html", request, text=text, based_on=base, plan=None)
        change, digest = ChangeBody(text=text, base=self._base()), hashlib.sha256(text.encode()).hexdigest()
        try:
            if form.get("apply") == f"{change.base}-{digest}":
                return await self._apply(request, change)
            plan = await self._api.plan(change)
        except HttpError as error:
            return page(status=error.status, error=f"Not applied: {error}.")
        if base != plan.base:
            plan = replace(plan, warnings=(_STALE, *plan.warnings))
        return page(plan=plan, reviewed=f"{plan.base}-{digest}")

    @route("GET", "/config/service", Scope.ADMIN, HTML)
    async def service_form(self, request: web.Request) -> web.Response:
        """The form for a new service, or for the one in `?name=`."""
        name = request.query.get("name", "")
        try:
            keys = await self._keys(name) if name else {}
        except HttpError as error:
            return self._templates.not_found(request, f"The service cannot be shown: {error}.")
        texts = {key: one if isinstance(one, str) else "\n".join(one) for key, one in keys.items()}
        return self._service_page(request, texts | {f"was-{key}": one for key, one in texts.items()})()

    @route("POST", "/config/service", Scope.ADMIN, HTML)
    async def save_service(self, request: web.Request) -> web.Response:
        """Try a service from every peer, or add, change, pause, resume or remove it."""
        form, base = await form_fields(request), self._base()
        page, act = self._service_page(request, form), form.get("act", "try")
        try:
            name = await self._name(request, form)
            keys = None if act in ("ask-remove", "remove") else _changed_keys(form) | _SWITCHES.get(act, {})
            with self._api.editor() as editor:
                text = await editor.with_service(name, keys)
                change = ChangeBody(text=text, base=base)
                plan = await self._api.plan(change)
                if act == "try" and not plan.error:
                    if name in self._snapshot().settings.paused:  # a paused service can be tried too
                        text = await editor.with_service(name, (keys or {}) | _SWITCHES["resume"])
                    return page(plan=plan, results=await editor.try_service(text, name))
            if act in _APPLYING and plan.is_needed and not plan.refusal:
                return await self._apply(request, change)
        except HttpError as error:
            return page(status=error.status, error=f"Not applied: {error}.")
        return page(plan=plan, errors=_field_errors(plan, name))

    def _base(self) -> int:
        return base_of(self._snapshot().state.revisions)

    async def _apply(self, request: web.Request, change: ChangeBody) -> web.Response:
        await self._api.propose(request, change)
        return self._templates.redirect("/config")

    async def _keys(self, name: str) -> ServiceKeys:
        with self._api.editor() as editor:
            keys = await editor.service(name)
        if keys is None:
            raise NotFound("the configuration has no service of that name")
        return keys

    async def _name(self, request: web.Request, form: Mapping[str, str]) -> str:
        """The service that the form is about: one that still exists, or a new one whose name is free."""
        if name := request.query.get("name", ""):
            await self._keys(name)
            return name
        name = form.get("name", "").strip()
        with self._api.editor() as editor:
            if await editor.service(name) is not None:
                raise BadBody("there is a service of that name already")
        return name

    def _service_page(self, request: web.Request, form: Mapping[str, str]) -> Callable[..., web.Response]:
        name = request.query.get("name", "")
        # Once a field is changed, the warning is the plan's.
        running = None if _changed_keys(form) else self._snapshot().settings.services.get(name)
        return partial(
            self._templates.page,
            "config_service.html",
            request,
            name=name,
            status_warning=unchecked_status_warning(running) if running else "",
            form=form,
            fields=_FIELDS,
            plan=None,
            results={},
            errors={},
        )


def _changed_keys(form: Mapping[str, str]) -> ServiceKeys:
    """Only what the user has changed, so that the rest keeps its form and what others did to it meanwhile."""
    keys: ServiceKeys = {}
    for field in _FIELDS:
        lines = _lines(form.get(field.key, ""))
        if lines != _lines(form.get(f"was-{field.key}", "")):
            keys[field.key] = lines if field.is_list else " ".join(lines)
    return keys


def _lines(text: str) -> list[str]:
    return [line.strip() for line in text.splitlines() if line.strip()]


def _field_errors(plan: Plan, name: str) -> dict[str, str]:
    return {
        one.path.removeprefix(f"services.{name}.").partition("[")[0]: one.what + (one.fix and f": {one.fix}")
        for one in plan.problems
    }
