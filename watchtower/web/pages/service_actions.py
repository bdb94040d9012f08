"""The buttons that pause, resume and remove services, on a service's page and on the overview."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from aiohttp import web

from watchtower.core.formatting import listed, shown_key
from watchtower.core.records.revisions import base_of, in_force
from watchtower.core.revisions.editing import ChangeBody, Plan
from watchtower.core.revisions.service_keys import SWITCHES, removal_refusal
from watchtower.core.settings import PEER_PREFIX, Settings
from watchtower.core.status import Snapshot
from watchtower.web.api.revisions import ConfigApi
from watchtower.web.auth import Scope
from watchtower.web.pages.revisions import saved
from watchtower.web.pages.service_list import ROWS_MAX
from watchtower.web.pages.views import HTML, Templates, form_fields, own_path
from watchtower.web.routes import BadBody, HttpError, NotFound, route

TICKED_MAX: Final = 2 * ROWS_MAX
"""The overview shows this many, with the paused ones."""


class ServiceActions:
    """The handler of the buttons. All ticked services change in one revision, or none does."""

    def __init__(self, snapshot: Callable[[], Snapshot], templates: Templates, api: ConfigApi) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._api = api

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
            change, plan = await self._planned(act, names, snap)
            needs_confirmation = act == "remove" or not in_force(snap.state.revisions)
            if not plan.refusal and not plan.changes:
                return self._templates.redirect(back)
            if plan.refusal or (needs_confirmation and form.get("confirmed") != "yes"):
                return await page(plan=plan)
            is_page_gone = act == "remove" and back.startswith("/services/")
            return self._templates.redirect(
                await saved(self._api, request, change, "/" if is_page_gone else back)
            )
        except HttpError as error:
            return await page(status=error.status, error=f"Not applied: {error}.")

    async def _planned(self, act: str, names: Sequence[str], snap: Snapshot) -> tuple[ChangeBody, Plan]:
        """Raises HttpError."""
        base = base_of(snap.state.revisions)
        with self._api.editor() as editor:
            draft = await editor.with_services(dict.fromkeys(names, SWITCHES.get(act)))
            change = ChangeBody(text=draft.text, base=base)
            plan = await self._api.plan(change)
            # The plan names keys of the file. The usual reasons have plainer words.
            for name in names if plan.refusal and act == "remove" else ():
                if refusal := removal_refusal(name, await editor.dependents(name, draft), snap.settings):
                    return change, Plan(base=base, refusal=f"{name} stays, because {refusal}")
        return change, plan


def _check(act: str, names: Sequence[str], settings: Settings) -> None:
    """Raises HttpError."""
    if act not in (*SWITCHES, "remove"):
        raise BadBody("act must be pause, resume or remove")
    if not 1 <= len(names) <= TICKED_MAX:
        raise BadBody(f"tick 1 to {TICKED_MAX} services")
    known = settings.services.keys() | settings.paused_services.keys()
    if unknown := [shown_key(name) for name in names if name not in known or name.startswith(PEER_PREFIX)]:
        raise NotFound(f"the configuration has no service {listed(unknown, 3)}")
