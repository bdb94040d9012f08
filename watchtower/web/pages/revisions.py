"""The pages that change the configuration: the history, the form of one entry, and the whole file."""

from __future__ import annotations

import hashlib
import logging
from asyncio import to_thread
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final
from urllib.parse import urlencode

from aiohttp import web
from msgspec.structs import replace

from watchtower.core.formatting import clean
from watchtower.core.records.revisions import RevisionStage, base_of
from watchtower.core.revisions.editing import ChangeBody, Plan
from watchtower.core.revisions.service_keys import SWITCHES, cloned
from watchtower.core.status import Snapshot
from watchtower.web.api.revisions import ESCAPED_BYTES_MAX, ConfigApi
from watchtower.web.api.revisions_service import SERVICE_BYTES_MAX
from watchtower.web.auth import Scope, author
from watchtower.web.pages.channel_form import ChannelForm, Reach, reach
from watchtower.web.pages.entry_form import EntryForm, sent_texts
from watchtower.web.pages.service_form import ServiceForm
from watchtower.web.pages.statuspage_form import StatusPageForm
from watchtower.web.pages.views import HTML, Templates, form_fields
from watchtower.web.routes import BadBody, HttpError, NotFound, parse_number, route, whole_number

log = logging.getLogger(__name__)

_SAVED_WITHIN_S: Final = 15.0
_LOGGED_MAX: Final = 500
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
        """The history of revisions, with a link to the saved `?service=` or `?status-page=`."""
        settings, query = self._snapshot().settings, request.query
        return await self._templates.page(
            "revisions.html",
            request,
            history=await self._api.list_revisions(request),
            plan=None,
            saved=settings.services.get(query.get("service", "")),
            saved_page=settings.status_pages.get(query.get("status-page", "")),
        )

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
                return await page(plan=await self._api.plan(change), change=change)
            return await self._apply(request, change)
        except HttpError as error:
            return await page(status=error.status, error=f"Not applied: {error}.")

    @route("GET", "/config/revisions/{number}", Scope.ADMIN, HTML)
    async def difference_page(self, request: web.Request) -> web.Response:
        """All that a revision changes."""
        try:
            diff = await self._api.get_difference(request)
        except HttpError as error:
            return await self._templates.not_found(request, f"The changes cannot be shown: {error}.")
        return await self._templates.page("revisions_diff.html", request, diff=diff)

    @route("GET", "/config/file", Scope.ADMIN, HTML)
    async def file_page(self, request: web.Request) -> web.Response:
        """The whole configuration in an editor."""
        base = self._base()
        try:
            with self._api.editor() as editor:
                text = await editor.text()
        except HttpError as error:
            return await self._templates.not_found(request, f"The configuration cannot be shown: {error}.")
        return await self._templates.page("revisions_file.html", request, text=text, based_on=base, plan=None)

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
            return await page(status=error.status, error=f"Not applied: {error}.")
        if base != plan.base:
            plan = replace(plan, warnings=(_STALE, *plan.warnings))
        return await page(plan=plan, reviewed=f"{plan.base}-{digest}")

    @route("GET", "/config/service", Scope.ADMIN, HTML)
    async def service_form(self, request: web.Request) -> web.Response:
        """The form for a new service of `?kind=`, for a `?clone=` of one, or for the one in `?name=`."""
        return await self._show(request, ServiceForm)

    @route("POST", "/config/service", Scope.ADMIN, HTML, bytes_max=SERVICE_BYTES_MAX)
    async def save_service(self, request: web.Request) -> web.Response:
        """Try a service from every peer, or add, change, pause, resume or remove it."""
        return await self._submit(request, ServiceForm)

    @route("GET", "/config/channel", Scope.ADMIN, HTML)
    async def channel_form(self, request: web.Request) -> web.Response:
        """The form for a new channel, or for the one in `?name=`."""
        return await self._show(request, ChannelForm)

    @route("POST", "/config/channel", Scope.ADMIN, HTML, bytes_max=SERVICE_BYTES_MAX)
    async def save_channel(self, request: web.Request) -> web.Response:
        """Send a test message to a channel, or add, change or remove it."""
        return await self._submit(request, ChannelForm)

    @route("GET", "/config/status-page", Scope.ADMIN, HTML)
    async def status_page_form(self, request: web.Request) -> web.Response:
        """The form for a new status page, or for the one in `?name=`."""
        return await self._show(request, StatusPageForm)

    @route("POST", "/config/status-page", Scope.ADMIN, HTML, bytes_max=SERVICE_BYTES_MAX)
    async def save_status_page(self, request: web.Request) -> web.Response:
        """Add, change or remove a status page."""
        return await self._submit(request, StatusPageForm)

    async def _show(self, request: web.Request, sort: type[EntryForm]) -> web.Response:
        try:
            form, exists = await self._form(request, sort, {"kind": request.query.get("kind", "")})
            _existing_name(form, exists=exists)
        except HttpError as error:
            return await self._templates.not_found(request, f"The {sort.noun} cannot be shown: {error}.")
        page = await self._page(request, form)
        return await page()

    async def _submit(self, request: web.Request, sort: type[EntryForm]) -> web.Response:
        sent, base = sent_texts((await request.post()).items()), self._base()
        form, exists = await self._form(request, sort, sent)
        if isinstance(form, ServiceForm) and "add-need" in sent:
            form.add_need(sent["add-need"])
        page, act = await self._page(request, form), sent.get("act", "try")
        if "pick" in sent:
            return await page()
        try:
            name = _existing_name(form, exists=exists) or await self._new_name(form)
            keys = None if act in ("ask-remove", "remove") else form.changes() | SWITCHES.get(act, {})
            with self._api.editor() as editor:
                if keys is None and (refusal := await form.removal_refusal(editor)):
                    return await page(plan=Plan(base=base, refusal=refusal))
                text = await form.edited(editor, name, keys)
                change = ChangeBody(text=text, base=base)
                plan = await self._api.plan(change)
                # Each peer decides for itself whether it probes, but a test message stands for all of them.
                if act == "try" and not (plan.refusal if isinstance(form, ChannelForm) else plan.error):
                    # A try can use the host's secrets as a revision can, but is not in the history.
                    what = clean("; ".join(plan.changes), _LOGGED_MAX) or "unchanged"
                    log.info("%s %s tried by %s: %s", form.noun, name, author(request), what)
                    return await page(plan=plan, results=await form.tried(editor, name, text))
            if act in _APPLYING and not plan.refusal and (plan.is_needed or isinstance(form, ServiceForm)):
                return await self._save(request, change if plan.is_needed else None, form, name, sent)
        except HttpError as error:
            key, _, what = str(error).partition(": ")
            return await page(status=error.status, error=f"Not applied: {error}.", errors={key: what})
        return await page(plan=plan, errors=_field_errors(plan, name, form))

    async def _save(
        self,
        request: web.Request,
        change: ChangeBody | None,
        form: EntryForm,
        name: str,
        sent: Mapping[str, str],
    ) -> web.Response:
        if change is None:
            return self._templates.redirect(f"/services/{name}")
        is_kept = sent["act"] != "remove"
        query = f"?{urlencode({form.noun.replace(' ', '-'): name})}" if is_kept else ""
        if isinstance(form, StatusPageForm):
            return await self._apply(request, change, query)
        page = f"/services/{name}" if is_kept else "/"
        back = f"/channels{query}" if isinstance(form, ChannelForm) else page
        is_running = await self._apply_and_wait(request, change)
        # If it takes long, the history shows why.
        return self._templates.redirect(back if is_running else f"/config{query}")

    def _base(self) -> int:
        return base_of(self._snapshot().state.revisions)

    async def _apply(self, request: web.Request, change: ChangeBody, query: str = "") -> web.Response:
        await self._api.propose(request, change)
        return self._templates.redirect(f"/config{query}")

    async def _apply_and_wait(self, request: web.Request, change: ChangeBody) -> bool:
        """Whether this peer runs the revision in time. Raises HttpError if it is refused."""
        revision = await self._api.outcome(await self._api.propose(request, change), _SAVED_WITHIN_S)
        if revision.stage is RevisionStage.REFUSED:
            raise HttpError(409, "refused", revision.refusal)
        return revision.stage is RevisionStage.APPLIED and self._api.runs(revision)

    async def _form(
        self, request: web.Request, sort: type[EntryForm], sent: Mapping[str, str]
    ) -> tuple[EntryForm, bool]:
        """The form, and whether the configuration has the entry in `?name=` or `?clone=`."""
        name = request.query.get("name", "")
        original = request.query.get("clone", "") if sort is ServiceForm and not name else ""
        with self._api.editor() as editor:
            written = await sort.read(editor, name or original) if name or original else None
            keys = cloned(written or {}) if original else written or {}
            forms = await editor.forms(sort.section, sent.get("pick") or sent.get("kind", ""))
        form = sort(forms, self._snapshot().settings, name, keys, sent, original=original)
        return form, written is not None

    async def _new_name(self, form: EntryForm) -> str:
        name = form.new_name()
        with self._api.editor() as editor:
            if await editor.entry(name, form.section) is not None:
                raise BadBody(f"name: a {form.noun} with that name already exists")
        return name

    async def _reach(self, channel: str) -> Reach:
        snap = self._snapshot()
        return await to_thread(reach, channel, snap.settings, snap.now.wall)

    async def _page(self, request: web.Request, form: EntryForm) -> Callable[..., Awaitable[web.Response]]:
        return partial(
            self._templates.page,
            form.template,
            request,
            name=form.name,
            form=form,
            sent=form.shown,
            settings=self._snapshot().settings,
            reach=await self._reach(form.name) if isinstance(form, ChannelForm) else None,
            plan=None,
            results=None,
            errors={},
        )


def _existing_name(form: EntryForm, *, exists: bool) -> str:
    """The name in `?name=`, or "" for a new entry. Raises NotFound."""
    if (form.name or form.original) and not exists:
        raise NotFound(f"the configuration has no {form.noun} with that name")
    return form.name


def _field_errors(plan: Plan, name: str, form: EntryForm) -> dict[str, str]:
    """An error in an item or in an entry of a mapping belongs to the field that has all of them."""
    errors, kind, entry = {}, form.kind, f"{form.section}.{name}"
    for one in plan.problems:
        is_url = one.path == entry and isinstance(form, ChannelForm)
        key = "url" if is_url else one.path.removeprefix(f"{entry}.").partition("[")[0]
        errors[key if key in kind.keys else key.partition(".")[0]] = one.what + (one.fix and f": {one.fix}")
    return errors
