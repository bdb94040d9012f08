"""The buttons that pause, resume and remove services, on a service's page and on the overview."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from aiohttp import web

from watchtower.core.formatting import listed, shown_key
from watchtower.core.records.revisions import in_force
from watchtower.core.revisions.editing import ChangeBody, Editor, Plan, ServiceDraft
from watchtower.core.revisions.service_keys import SWITCHES, removal_refusal
from watchtower.core.settings import PEER_PREFIX, Settings
from watchtower.core.status import Snapshot
from watchtower.web.api.revisions import ConfigApi
from watchtower.web.api.revisions_queue import Edit, EditQueue
from watchtower.web.auth import Scope
from watchtower.web.pages.service_list import ROWS_MAX
from watchtower.web.pages.views import HTML, Templates, form_fields, own_path
from watchtower.web.routes import BadBody, HttpError, NotFound, route

TICKED_MAX: Final = 2 * ROWS_MAX
"""The overview shows this many, with the paused ones."""


@dataclass(frozen=True)
class _Action(Edit):
    """Pauses, resumes or removes the services in `names`."""

    act: str
    names: Sequence[str]
    redirect: web.Response

    async def draft(self, editor: Editor, _after: ServiceDraft | None) -> ServiceDraft | None:
        draft = await editor.with_services(dict.fromkeys(self.names, SWITCHES.get(self.act)))
        return draft if draft.changes else None

    def response(self, *_outcome: object) -> web.Response:
        return self.redirect


class ServiceActions:
    """The handler of the buttons. All ticked services change in one revision, or none does."""

    def __init__(
        self, snapshot: Callable[[], Snapshot], templates: Templates, api: ConfigApi, queue: EditQueue
    ) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._api = api
        self._queue = queue

    @route("POST", "/config/services", Scope.ADMIN, HTML)
    async def change(self, request: web.Request) -> web.Response:
        """Pause, resume or remove `services`. A removal and the first revision need a confirmation."""
        form, snap = await form_fields(request), self._snapshot()
        names = list(dict.fromkeys(map(str, (await request.post()).getall("services", ()))))
        act, back = form.get("act", ""), own_path(form.get("next"))
        page = partial(
            self._templates.page,
            "service_actions.html",
            request,
            act=act if act in SWITCHES else "remove",
            names=names[:TICKED_MAX],
            back=back,
            plan=None,
        )
        try:
            _check(act, names, snap.settings)
            is_page_gone = act == "remove" and back.startswith("/services/")
            edit = _Action(act, names, self._templates.redirect("/" if is_page_gone else back))
            needs_confirmation = act == "remove" or not in_force(snap.state.revisions)
            if needs_confirmation and form.get("confirmed") != "yes" and (plan := await self._plan(edit)):
                return await page(plan=plan)
            return await self._queue.submit(request, edit, "", dry_run=False)
        except HttpError as error:
            return await page(status=error.status, error=f"Not applied: {error}.")

    async def _plan(self, edit: _Action) -> Plan | None:
        """None if nothing would change. Raises HttpError."""
        with self._api.editor() as editor:
            if (draft := await edit.draft(editor, None)) is None:
                return None
            plan = await self._api.plan(ChangeBody(text=draft.text))
            # The plan names keys of the file. The usual reasons have plainer words.
            for name in edit.names if plan.problems and edit.act == "remove" else ():
                dependents = await editor.dependents(name, draft)
                if refusal := removal_refusal(name, dependents, self._snapshot().settings):
                    return Plan(base=plan.base, refusal=f"{name} stays, because {refusal}")
        return plan


def _check(act: str, names: Sequence[str], settings: Settings) -> None:
    """Raises HttpError."""
    if act not in (*SWITCHES, "remove"):
        raise BadBody("act must be pause, resume or remove")
    if not 1 <= len(names) <= TICKED_MAX:
        raise BadBody(f"tick 1 to {TICKED_MAX} services")
    known = settings.services.keys() | settings.paused_services.keys()
    if unknown := [shown_key(name) for name in names if name not in known or name.startswith(PEER_PREFIX)]:
        raise NotFound(f"the configuration has no service {listed(unknown, 3)}")
