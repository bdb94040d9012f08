"""The page of silences and maintenance, and its forms.

One-time maintenance is in the ledger and needs the scope write. Recurring maintenance is an entry of the
configuration, so it takes a revision and the scope admin.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, Final
from urllib.parse import urlencode

from aiohttp import web

from watchtower.core.formatting import to_datetime
from watchtower.core.model import MATCHERS_MAX, PUBLIC_TEXT_MAX, Silence, SilenceKind
from watchtower.core.records.revisions import base_of, in_force
from watchtower.core.revisions.editing import ChangeBody, Editor, ServiceDraft
from watchtower.core.rules import recurrence, schedules
from watchtower.core.settings import Window
from watchtower.core.status import Snapshot
from watchtower.core.statuspage.maintenance import stands_for
from watchtower.web.api.maintenance import (
    MaintenanceApi,
    MaintenanceChange,
    changed,
    extension_of,
    occurrence,
    window_called,
)
from watchtower.web.api.revisions import ConfigApi, RevisionDoc
from watchtower.web.api.revisions_queue import Edit, EditQueue
from watchtower.web.api.silences import (
    SilencesApi,
    as_one,
    for_services,
    form_time,
    parse_seconds,
    parse_silence,
    preview_doc,
    silence_doc,
    silence_docs,
    silence_from_form,
    together,
    window_doc,
    window_docs,
    window_key,
)
from watchtower.web.auth import Scope, author
from watchtower.web.pages.maintenance_form import (
    KEPT,
    Form,
    edited_silences,
    fields_of,
    keys_of,
    version_of,
    windows_from,
)
from watchtower.web.pages.service_picker import picker
from watchtower.web.pages.views import HTML, REDIRECT, Templates, form_fields
from watchtower.web.routes import BadBody, HttpError, route

_GONE: Final = "this maintenance has ended, or somebody has changed or removed it. Check it in the list"
_CHANGED: Final = "somebody has changed this maintenance meanwhile. The form now shows their version"


class _WindowEdit(Edit):
    """Puts `windows` in place of `old`. With no `old` it adds them, and with no `windows` it removes."""

    def __init__(
        self,
        snapshot: Callable[[], Snapshot],
        old: Window | None,
        windows: Sequence[Window],
        done: web.Response,
    ) -> None:
        self._snapshot = snapshot
        self._old = old
        self._windows = windows
        self._done = done

    async def draft(self, editor: Editor, _after: ServiceDraft | None) -> ServiceDraft | None:
        """The entry is found by its content, because its position may have changed."""
        snap, old = self._snapshot(), self._old
        present, revision = snap.settings.maintenance, in_force(snap.state.revisions)
        if snap.revision.number != (revision.number if revision else 0):
            raise HttpError(409, "refused", "this peer does not run the latest revision yet: try again")
        if old is not None and old not in present:
            raise HttpError(409, "refused", _GONE)
        # A form that is sent twice adds nothing.
        entries = [keys_of(one, old) for one in self._windows if old or one not in present]
        if entries == ([{}] if old else []):
            return None
        return await editor.with_windows(present.index(old) if old else None, entries)

    def response(
        self, _draft: ServiceDraft | None, _warnings: tuple[str, ...], _revision: RevisionDoc | None
    ) -> web.Response:
        return self._done


class SilencesPage:
    """Handlers of the page. A form that is refused comes back as it was filled in."""

    def __init__(
        self,
        snapshot: Callable[[], Snapshot],
        templates: Templates,
        *,
        silences: SilencesApi,
        maintenance: MaintenanceApi,
        config: ConfigApi,
        queue: EditQueue,
    ) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._silences = silences
        self._maintenance = maintenance
        self._config = config
        self._queue = queue

    @route("GET", "/silences", Scope.READ, HTML)
    async def silences(self, request: web.Request) -> web.Response:
        """Silences and maintenance. `?services=`, `?matchers=` and `?kind=` fill in the form, or `?edit=`."""
        snap, query = self._snapshot(), request.query
        if query.get("edit"):
            if known := _editable(snap, query["edit"]):
                return await self._page(request, fields_of(known, snap.settings))
            return await self._page(request, {}, status=404, error=f"Not found: {_GONE}.")
        form = {key: query.get(key, "")[:500] for key in ("matchers", "kind")}
        services = filter(None, map(snap.settings.service_called, query.getall("services", ())))
        if names := " ".join(one.name for one in services):
            form["services"] = names
        return await self._page(request, form)

    @route("POST", "/silences", Scope.WRITE, HTML)
    async def set_silence(self, request: web.Request) -> web.Response:
        """Show what a new or edited silence or maintenance would match, and save it after a confirmation."""
        form, snap, sent = await form_fields(request), self._snapshot(), await request.post()
        form |= {key: " ".join(map(str, sent.getall(key, ()))) for key in ("services", "days")}
        known = _editable(snap, form.get("edit", ""))
        if form.get("edit") and known is None:
            return await self._page(request, {}, status=409, error=f"Not saved: {_GONE}.")
        if isinstance(known, Silence) and form.get("seen") != version_of(known):
            current = fields_of(known, snap.settings)
            return await self._page(request, current, status=409, error=f"Not saved: {_CHANGED}.")
        is_search = "pick" in form or ("was-find" in form and form["was-find"] != form.get("find"))
        if "back" in form or is_search:
            return await self._page(request, form)
        try:
            if isinstance(known, Window) or (form.get("repeats") and _kind(form) is SilenceKind.MAINTENANCE):
                return await self._recurring(request, form, known)
            return await self._once(request, form, known)
        except HttpError as error:
            said = f"{'Not saved' if known else 'Not set'}: {error}."
            return await self._page(request, form, status=error.status, error=said)

    @route("POST", "/silences/{id}/extend", Scope.WRITE, REDIRECT)
    async def extend_maintenance(self, request: web.Request) -> web.Response:
        """Extend maintenance by `extend`, counted from the end that the page has `shown`."""
        form, by = await form_fields(request), author(request)
        try:
            known = self._maintenance.find(request.match_info["id"], by)
            shown_wall = (
                form_time(form["shown"], "shown").timestamp() if form.get("shown") else known.ends_wall
            )
            until = to_datetime(shown_wall + parse_seconds(form.get("extend", ""), "extend"))
            if until is None:
                raise BadBody("its end would be too far away")
            # A double click, or two people at once, extend it once.
            if until.timestamp() > known.ends_wall + 1:
                change = MaintenanceChange(until=until)
                await self._silences.save(changed(known, change, known.matchers, by, self._snapshot()))
        except HttpError as error:
            return await self._page(request, {}, status=error.status, error=f"Not extended: {error}.")
        return self._templates.redirect("/silences")

    @route("POST", "/silences/{id}/end", Scope.WRITE, REDIRECT)
    async def end_silence(self, request: web.Request) -> web.Response:
        """End a silence or maintenance."""
        kind = _kind(await form_fields(request))
        try:
            await self._silences.end(request.match_info["id"], kind, author(request))
        except HttpError as error:
            return await self._page(request, {}, status=error.status, error=f"Not ended: {error}.")
        return self._templates.redirect("/silences")

    async def _once(self, request: web.Request, form: Form, known: Silence | None) -> web.Response:
        snap = self._snapshot()
        if not (form["services"] or form.get("matchers")):
            raise BadBody(f"tick a service, or write 1 to {MATCHERS_MAX} matchers like team=shop")
        if known:
            silences = edited_silences(form, known, author(request, form.get("author", "")), snap)
        else:
            bodies = for_services(silence_from_form({**form, "services": ""}), form["services"].split())
            by = author(request, bodies[0].author)
            silences = [parse_silence(body, _kind(form), by, snap) for body in bodies]
        if form.get("confirmed") == "yes":
            # The edited one is last, because some of its services may move to the others.
            for silence in reversed(silences) if known else silences:
                await self._silences.save(silence)
            return self._templates.redirect("/silences")
        silence = as_one(silences)
        hits = await preview_doc(snap, silence.matchers)
        return await self._page(request, form, hits=hits, draft=silence_doc(snap, silence))

    async def _recurring(
        self, request: web.Request, form: Form, known: Silence | Window | None
    ) -> web.Response:
        if not self._templates.allows(request, Scope.ADMIN):
            detail = "recurring maintenance is part of the configuration, and needs a token of scope admin"
            raise HttpError(403, "forbidden", detail)
        snap, old = self._snapshot(), known if isinstance(known, Window) else None
        windows = [] if old and form.get("remove") else windows_from(form, known, snap)
        edit = _WindowEdit(self._snapshot, old, windows, self._templates.redirect("/silences"))
        await self._check(edit)
        goes_on = old is not None and _is_cut_off(old, windows, snap.now.wall)
        if form.get("confirmed") != "yes":
            shown = windows or [old] if old else windows
            return await self._page(
                request,
                form,
                hits=await preview_doc(snap, together([one.match for one in shown])),
                window=window_doc(shown[0], snap.now.wall),
                goes_on_until=old and _one_time_end(old, windows, snap),
            )
        by = author(request, form.get("author", ""))
        if old and goes_on:
            running = occurrence(old, by, snap)
            if running.id not in snap.state.silences or snap.state.silences[running.id] != running:
                await self._silences.save(running)
        done = await self._queue.submit(request, edit, form.get("author", ""), dry_run=False)
        if isinstance(known, Silence) and _is_superseded(known, windows[0], self._snapshot()):
            with suppress(HttpError):  # the revision is in force, and the list shows what is left
                await self._silences.end(known.id, known.kind, by)
        return done

    async def _check(self, edit: _WindowEdit) -> None:
        """Raises HttpError unless every peer could run the edit."""
        base = base_of(self._snapshot().state.revisions)
        with self._config.editor() as editor:
            draft = await edit.draft(editor, None)
        plan = await self._config.plan(ChangeBody(text=draft.text, base=base)) if draft else None
        if plan and plan.problems:
            problem = plan.problems[0]
            field = "length: " if problem.path.endswith(".for") else ""
            raise BadBody(field + problem.what + (problem.fix and f"; {problem.fix}"))
        if plan and plan.refusal:
            raise HttpError(409, "refused", plan.refusal)

    async def _page(self, request: web.Request, form: Form, **values: Any) -> web.Response:
        snap = self._snapshot()
        known = _editable(snap, form.get("edit", ""))
        if request.method == "POST":
            query = f"?{urlencode({'edit': form['edit']})}" if known else ""
            values["path"] = f"{self._templates.base}/silences{query}"
        values = {"hits": None, "window": None} | values
        edited: object = None
        if known:
            edited = (
                window_doc(known, snap.now.wall) if isinstance(known, Window) else silence_doc(snap, known)
            )
        return await self._templates.page(
            "silences.html",
            request,
            form=form,
            edited=edited,
            picker=picker(snap.settings, form.get("services", "").split(), form.get("find", "")),
            silences=silence_docs(snap, SilenceKind.SILENCE),
            maintenance=silence_docs(snap, SilenceKind.MAINTENANCE),
            windows=window_docs(snap),
            extended={window_key(one) for one in snap.settings.maintenance if _is_extended(one, snap)},
            timezone=snap.settings.alerting.timezone,
            week=dict(zip(schedules.DAYS, recurrence.DAY_NAMES, strict=True)),
            month_days=recurrence.MONTH_DAYS,
            recurrence_of=recurrence.recurrence_of,
            kept=KEPT,
            public_text_max=PUBLIC_TEXT_MAX,
            **values,
        )


def _kind(form: Form) -> SilenceKind:
    return SilenceKind.MAINTENANCE if form.get("kind") == "maintenance" else SilenceKind.SILENCE


def _editable(snap: Snapshot, name: str) -> Silence | Window | None:
    """The maintenance with this id, unless it has ended, or the window with this key."""
    known = snap.state.silences.get(name)
    if known is not None and known.kind is SilenceKind.MAINTENANCE and known.ends_wall > snap.now.wall:
        return known
    return window_called(snap, name) if name else None


def _is_cut_off(old: Window, windows: Sequence[Window], now_wall: float) -> bool:
    """True if a new schedule would end the work in progress, which nobody means by moving the next."""
    if not (windows and schedules.open_until(old, now_wall)):
        return False
    is_moved = (windows[0].cron, windows[0].timezone) != (old.cron, old.timezone)
    return is_moved and schedules.open_until(windows[0], now_wall) < schedules.open_until(old, now_wall)


def _is_extended(window: Window, snap: Snapshot) -> bool:
    extension = extension_of(window, snap)
    return extension is not None and extension.ends_wall > schedules.open_until(window, snap.now.wall)


def _one_time_end(old: Window, windows: Sequence[Window], snap: Snapshot) -> datetime | None:
    """Until when the occurrence in progress outlasts this edit, as one-time maintenance."""
    now_wall = snap.now.wall
    if not (_is_cut_off(old, windows, now_wall) or extension_of(old, snap)):
        return None
    ends_wall = occurrence(old, "", snap).ends_wall
    is_covered = any(schedules.open_until(one, now_wall) >= ends_wall for one in windows)
    return None if is_covered else to_datetime(ends_wall)


def _is_superseded(known: Silence, window: Window, snap: Snapshot) -> bool:
    """True if planned maintenance can be cancelled now that it recurs.

    If it is a later occurrence than the next, status pages would announce that it does not take place.
    """
    if known.starts_wall <= snap.now.wall:
        return False
    then = schedules.open_or_next(window, known.starts_wall)
    is_next = then == schedules.open_or_next(window, snap.now.wall)
    return is_next or not stands_for(known, window, *then, snap.settings)
