"""The pages of the action links in messages, which need no login. web/actions.py has their rules."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from aiohttp import web
from msgspec import Struct, field

from watchtower.core.formatting import (
    clean,
)
from watchtower.core.model import DRILL_PREFIX, Incident, Matcher
from watchtower.core.rules import action_links
from watchtower.core.status import Snapshot
from watchtower.web.actions import Actions, summary
from watchtower.web.api.incidents import (
    incident_docs,
)
from watchtower.web.api.silences import (
    SilenceBody,
    is_active,
    silence_doc,
    silence_from_form,
)
from watchtower.web.auth import FOREIGN_PAGE, Access, author
from watchtower.web.pages.views import HTML, REDIRECT, Templates, form_fields
from watchtower.web.routes import (
    BadBody,
    HttpError,
    LongText,
    ShortText,
    error_response,
    json_body,
    json_response,
    route,
)

BY_LINK: Final = "by link"


class LinkBody(Struct, frozen=True, forbid_unknown_fields=True):
    """What a webhook receiver posts to an action link. `act` is acknowledge or silence."""

    act: str = "acknowledge"
    by: ShortText = ""
    note: LongText = ""
    for_: ShortText = field(name="for", default="")


class ActionLinks:
    """Handlers for the links of incidents and digests."""

    def __init__(
        self, snapshot: Callable[[], Snapshot], templates: Templates, access: Access, actions: Actions
    ) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._access = access
        self._actions = actions

    @route("GET", "/a/{number}/{code}", None, HTML)
    async def show(self, request: web.Request) -> web.Response:
        """The incident, with forms to acknowledge it and to silence its service.

        This changes nothing, because mail scanners follow links.
        """
        incident = self._incident(request)
        if incident is None:
            return await self._templates.page("act_gone.html", request, status=404)
        return await self._page(request, incident)

    @route("POST", "/a/{number}/{code}", None, "redirect or application/json")
    async def act(self, request: web.Request) -> web.Response:
        """Submit one of the forms, or the same as JSON.

        The JSON is `{"act": "acknowledge", "by": "Jane", "note": "on it"}` or `{"act": "silence", "for":
        "4h"}`.
        """
        incident, is_form = self._incident(request), request.content_type != "application/json"
        if incident is None:
            gone = error_response(404, "not found", "this link is invalid or has expired")
            return await self._templates.page("act_gone.html", request, status=404) if is_form else gone
        try:
            self._check_origin(request)
            return await (
                self._act_on_form(request, incident) if is_form else self._act_on_json(request, incident)
            )
        except HttpError as error:
            if not is_form:
                raise
            return await self._page(request, incident, status=error.status, error=f"Not done: {error}.")

    @route("GET", "/a/digest/{id}/{code}", None, HTML)
    async def show_digest(self, request: web.Request) -> web.Response:
        """The alerts of a digest, with a form to acknowledge them all. This changes nothing."""
        return await self._digest_page(request)

    @route("POST", "/a/digest/{id}/{code}", None, REDIRECT)
    async def acknowledge_digest(self, request: web.Request) -> web.Response:
        """Submit that form. Alerts that have worsened since the digest are left out."""
        digest, code = request.match_info["id"], request.match_info["code"]
        if self._actions.members(digest, code) is None:
            return await self._templates.page("act_gone.html", request, status=404)
        try:
            self._check_origin(request)
            form = await form_fields(request)
            by = _link_author(request, form.get("by", ""))
            await self._actions.acknowledge_all(digest, by, form.get("note", ""))
        except HttpError as error:
            return await self._digest_page(request, status=error.status, error=f"Not done: {error}.")
        return self._templates.redirect(f"/a/digest/{digest}/{code}")

    def _check_origin(self, request: web.Request) -> None:
        if not self._access.is_same_origin(request):
            raise HttpError(403, "not allowed", FOREIGN_PAGE)

    async def _act_on_form(self, request: web.Request, incident: Incident) -> web.Response:
        form = await form_fields(request)
        by = _link_author(request, form.get("by", ""))
        if form.get("act") == "silence":
            await self._actions.silence(
                incident, by, silence_from_form({**form, "matchers": "", "starts": ""})
            )
        else:
            await self._actions.acknowledge(incident, by, form.get("note", ""))
        return self._templates.redirect(f"/a/{incident.number}/{request.match_info['code']}")

    async def _act_on_json(self, request: web.Request, incident: Incident) -> web.Response:
        body = await json_body(request, LinkBody)
        by = _link_author(request, body.by)
        if body.act == "silence":
            await self._actions.silence(
                incident, by, SilenceBody(matchers=[], for_=body.for_, reason=body.note)
            )
        elif body.act == "acknowledge":
            incident = await self._actions.acknowledge(incident, by, body.note)
        else:
            raise BadBody("act must be acknowledge (the default) or silence")
        return json_response({"done": body.act, "incident": incident.number, "by": by})

    def _incident(self, request: web.Request) -> Incident | None:
        return self._actions.incident(request.match_info["number"], request.match_info["code"])

    async def _digest_page(self, request: web.Request, *, status: int = 200, error: str = "") -> web.Response:
        members = self._actions.members(request.match_info["id"], request.match_info["code"])
        if members is None:
            return await self._templates.page("act_gone.html", request, status=404)
        return await self._templates.page(
            "act_digest.html",
            request,
            status=status,
            error=error,
            incidents=incident_docs(self._snapshot(), members.unacknowledged),
            summary=list(summary(members)),
        )

    async def _page(
        self, request: web.Request, incident: Incident, *, status: int = 200, error: str = ""
    ) -> web.Response:
        snap = self._snapshot()
        silences = [
            silence_doc(snap, one)
            for one in snap.state.silences.values()
            if is_active(one, snap.now.wall)
            and one.matchers == (Matcher(label="service", patterns=(incident.service,)),)
        ]
        return await self._templates.page(
            "act.html",
            request,
            status=status,
            error=error,
            incident=incident_docs(snap, [incident])[0],
            is_drill=incident.service.startswith(DRILL_PREFIX),
            may_be_silenced=action_links.may_silence(incident.service),
            silences=silences,
        )


def _link_author(request: web.Request, given: str) -> str:
    """Who has used a link, in a form that can follow "silenced by"."""
    return author(request, clean(given) or "somebody", BY_LINK)
