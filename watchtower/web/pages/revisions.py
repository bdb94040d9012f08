"""The pages that change the configuration: the history, the form of one service, and the whole file."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final
from urllib.parse import urlencode

from aiohttp import web
from msgspec.structs import replace

from watchtower.core.records.revisions import base_of
from watchtower.core.revisions.editing import ChangeBody, KindForm, Plan
from watchtower.core.revisions.service_keys import SWITCHES, still_needed
from watchtower.core.rules.response_status import unchecked_status_warning
from watchtower.core.status import Snapshot
from watchtower.web.api.revisions import ESCAPED_BYTES_MAX, ConfigApi
from watchtower.web.api.revisions_service import SERVICE_BYTES_MAX
from watchtower.web.auth import Scope
from watchtower.web.pages.service_form import ServiceForm, sent_texts
from watchtower.web.pages.views import HTML, Templates, form_fields
from watchtower.web.routes import BadBody, HttpError, NotFound, parse_number, route, whole_number

_APPLYING: Final = ("save", "pause", "resume", "remove")
_STALE: Final = (
    "Somebody else has changed the configuration meanwhile. Check that your changes do not undo theirs"
)


class ConfigPages:
    """Handlers of the pages. A form that is refused comes back as it was filled in."""

    def __init__(self, snapshot: Callable[[], Snapshot], templates: Templates, api: ConfigApi) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._api = api

    @route("GET", "/config", Scope.READ, HTML)
    async def history_page(self, request: web.Request) -> web.Response:
        """The history of revisions, with a link to `?service=` once that exists."""
        history = await self._api.list_revisions(request)
        saved = self._snapshot().settings.services.get(request.query.get("service", ""))
        return self._templates.page("revisions.html", request, history=history, plan=None, saved=saved)

    @route("POST", "/config", Scope.ADMIN, HTML)
    async def go_back(self, request: web.Request) -> web.Response:
        """Show what a rollback or a release would change, and apply it after a confirmation."""
        form, history = await form_fields(request), await self._api.list_revisions(request)
        page = partial(self._templates.page, "revisions.html", request, history=history, plan=None)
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
        return self._templates.page("revisions_diff.html", request, diff=diff)

    @route("GET", "/config/file", Scope.ADMIN, HTML)
    async def file_page(self, request: web.Request) -> web.Response:
        """The whole configuration in an editor."""
        base = self._base()
        try:
            with self._api.editor() as editor:
                text = await editor.text()
        except HttpError as error:
            return self._templates.not_found(request, f"The configuration cannot be shown: {error}.")
        return self._templates.page("revisions_file.html", request, text=text, based_on=base, plan=None)

    @route("POST", "/config/file", Scope.ADMIN, HTML, bytes_max=ESCAPED_BYTES_MAX)
    async def save_file(self, request: web.Request) -> web.Response:
        """Show the errors or the changes of a text, and apply it once it was reviewed."""
        form = await form_fields(request)
        text, base = form.get("text", ""), parse_number(form.get("base", ""), "base")
        page = partial(
            self._templates.page, "revisions_file.html", request, text=text, based_on=base, plan=None
        )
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
        """The form for a new service of `?kind=`, or for the one in `?name=`."""
        try:
            form, exists = await self._form(request, {"kind": request.query.get("kind", "")})
            _existing_name(request, exists=exists)
        except HttpError as error:
            return self._templates.not_found(request, f"The service cannot be shown: {error}.")
        return self._service_page(request, form, {})()

    @route("POST", "/config/service", Scope.ADMIN, HTML, bytes_max=SERVICE_BYTES_MAX)
    async def save_service(self, request: web.Request) -> web.Response:
        """Try a service from every peer, or add, change, pause, resume or remove it."""
        sent, base = sent_texts((await request.post()).items()), self._base()
        form, exists = await self._form(request, sent)
        page, act = self._service_page(request, form, sent), sent.get("act", "try")
        if "pick" in sent:
            return page()
        try:
            name = _existing_name(request, exists=exists) or await self._new_name(sent)
            keys = None if act in ("ask-remove", "remove") else form.changes() | SWITCHES.get(act, {})
            with self._api.editor() as editor:
                if keys is None and (dependents := await editor.dependents(name)):
                    return page(plan=Plan(base=base, refusal=still_needed(dependents)))
                text = (await editor.with_service(name, keys)).text
                change = ChangeBody(text=text, base=base)
                plan = await self._api.plan(change)
                if act == "try" and not plan.error:
                    if name in self._snapshot().settings.paused:  # a paused service can be tried too
                        text = (await editor.with_service(name, (keys or {}) | SWITCHES["resume"])).text
                    return page(plan=plan, results=await editor.try_service(text, name))
            if act in _APPLYING and plan.is_needed and not plan.refusal:
                # A script that posts the fields of an earlier release is redirected as it was then.
                return await self._apply(request, change, name if act == "save" and "kind" in sent else "")
        except HttpError as error:
            return page(status=error.status, error=f"Not applied: {error}.")
        return page(plan=plan, errors=_field_errors(plan, name, form.kind))

    def _base(self) -> int:
        return base_of(self._snapshot().state.revisions)

    async def _apply(self, request: web.Request, change: ChangeBody, service: str = "") -> web.Response:
        await self._api.propose(request, change)
        return self._templates.redirect("/config" + (service and f"?{urlencode({'service': service})}"))

    async def _form(self, request: web.Request, sent: Mapping[str, str]) -> tuple[ServiceForm, bool]:
        """The form, and whether the configuration has the service in `?name=`."""
        name = request.query.get("name", "")
        with self._api.editor() as editor:
            entry = await editor.service(name) if name else None
            written = entry.keys if entry else {}
            form = ServiceForm(await editor.forms(), self._snapshot().settings, name, written, sent)
        return form, entry is not None

    async def _new_name(self, form: Mapping[str, str]) -> str:
        name = form.get("name", "").strip()
        with self._api.editor() as editor:
            if await editor.service(name) is not None:
                raise BadBody("a service with that name already exists")
        return name

    def _service_page(
        self, request: web.Request, form: ServiceForm, sent: Mapping[str, str]
    ) -> Callable[..., web.Response]:
        name = request.query.get("name", "")
        # Once a field is changed, the warning comes from the plan.
        running = None if form.is_edited else self._snapshot().settings.services.get(name)
        return partial(
            self._templates.page,
            "revisions_service.html",
            request,
            name=name,
            status_warning=unchecked_status_warning(running) if running else "",
            form=form,
            sent=sent,
            has_ping_key=self._snapshot().settings.http.ping_key is not None,
            plan=None,
            results={},
            errors={},
        )


def _existing_name(request: web.Request, *, exists: bool) -> str:
    """The name in `?name=`, or "" for a new service. Raises NotFound."""
    name = request.query.get("name", "")
    if name and not exists:
        raise NotFound("the configuration has no service with that name")
    return name


def _field_errors(plan: Plan, name: str, kind: KindForm) -> dict[str, str]:
    """An error in an item or in an entry of a mapping belongs to the field that has all of them."""
    errors = {}
    for one in plan.problems:
        key = one.path.removeprefix(f"services.{name}.").partition("[")[0]
        errors[key if key in kind.keys else key.partition(".")[0]] = one.what + (one.fix and f": {one.fix}")
    return errors
