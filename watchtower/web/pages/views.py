"""The HTML pages with their forms, and the login.

Everything works without JavaScript. Untrusted text reaches a page only through Jinja's autoescaping.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import jinja2
from aiohttp import web
from markupsafe import Markup

from watchtower.core.alerting.context import Context
from watchtower.core.alerting.escalation import next_step
from watchtower.core.dependencies import risk
from watchtower.core.formatting import (
    delivery_text,
    duration,
    is_mail_id,
    kind_text,
    lifetime,
    listed,
    span,
    stage_called,
    stage_word,
    to_datetime,
    utc,
    vote_text,
)
from watchtower.core.ledger.incidents import NOTE_CHARS_MAX
from watchtower.core.rules import urgency
from watchtower.core.status import Snapshot
from watchtower.core.verdicts.quorum import ONLY_LOGIN
from watchtower.web.api.incidents import (
    IncidentsApi,
    incident_detail,
    incident_list,
)
from watchtower.web.api.names import incident_number
from watchtower.web.api.notifications import (
    notification_detail,
    notification_list,
)
from watchtower.web.api.status import StatusCache, StatusDoc, freshness
from watchtower.web.auth import FOREIGN_PAGE, NO_LEDGER, PERSON, Access, Denied, Scope, author
from watchtower.web.caching import in_thread_if_large
from watchtower.web.pages import trends
from watchtower.web.pages.headline import headline, tab_icon
from watchtower.web.pages.overview import overview
from watchtower.web.pages.service_list import ROWS_MAX, Filter
from watchtower.web.pages.timeline import timeline
from watchtower.web.pages.trends import WINDOWS
from watchtower.web.pages.unconfirmed import Unconfirmed
from watchtower.web.routes import (
    BadQuery,
    HttpError,
    large_response,
    route,
    whole_number,
)

HTML: Final = "text/html"
REDIRECT: Final = "redirect"
LATEST: Final = 5
FRAGMENTS_MAX: Final = 16
TOKEN_CHARS_MAX: Final = 1_024
_STATUS: Final = web.RequestKey[tuple[Snapshot, StatusDoc]]("status")
_HERE: Final = Path(__file__).parent
_STATIC: Final = {
    "style.css": "text/css",
    "posts.css": "text/css",
    "live.js": "text/javascript",
    "editor.js": "text/javascript",
    "up.svg": "image/svg+xml",
    "trouble.svg": "image/svg+xml",
    "calm.svg": "image/svg+xml",
    "blind.svg": "image/svg+xml",
}
_ORIGIN: Final = re.compile(r"^https?://[^/]*")
_OWN_PATH: Final = re.compile(
    r"/(?:(?:certificates|channels|cluster|config|experiments|incidents|map|notifications|oncall|silences"
    r"|services|status-pages|uptime)[a-zA-Z0-9/._-]{0,200})?"
    r"(?:\?[a-zA-Z0-9/._~%&=+:,;@!$'()*?-]{0,2000})?(?:#[a-zA-Z0-9._-]{1,200})?"
)


class Pages:
    """Handlers of the pages. Forms are shown only to callers with scope write."""

    def __init__(
        self,
        snapshot: Callable[[], Snapshot],
        templates: Templates,
        incidents: IncidentsApi,
    ) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._incidents = incidents
        self._rendered: tuple[object, int] = (None, 0)
        self._rendering = asyncio.Lock()
        self._fragments: dict[tuple[Filter, bool, bool], str] = {}
        self._static = {name: (_HERE / "static" / name).read_bytes() for name in _STATIC}

    @route("GET", "/", Scope.READ, HTML)
    async def overview(self, request: web.Request) -> web.Response:
        """The overview. It takes `?q=`, `?state=`, `?group=`, `?label=`, `?window=`, `?select=`, `?page=`."""
        fragment = await self._overview_fragment(request)
        is_selecting = bool(request.query.get("select"))
        return await self._templates.page(
            "overview.html", request, fragment=fragment, is_selecting=is_selecting
        )

    @route("GET", "/fragment/overview", Scope.READ, HTML)
    async def fragment(self, request: web.Request) -> web.Response:
        """The part of the overview that changes."""
        return _html(await self._overview_fragment(request))

    @route("GET", "/incidents", Scope.READ, HTML)
    async def incidents(self, request: web.Request) -> web.Response:
        """Incidents, the most urgent first, with the filters of `/api/v1/incidents`."""
        snap, status = await self._templates.status(request)
        ranks = {one.number: at for at, one in enumerate(urgency.flattened(status.problems))}
        wanted = _filled_in(request)
        try:
            found = incident_list(snap, wanted, ranks)
        except BadQuery as error:
            return await self._templates.not_found(request, f"That page cannot be shown: {error}.")
        opened = {one.number: one for one in found.incidents if one.open}
        problems = urgency.by_urgency((), opened.values(), status.causes)
        return await self._templates.page(
            "incidents.html", request, found=found, wanted=wanted, opened=opened, problems=problems
        )

    @route("GET", "/incidents/{number}", Scope.READ, HTML)
    async def incident(
        self, request: web.Request, *, status: int = 200, error: str = "", draft: str = ""
    ) -> web.Response:
        """One incident: its timeline with notifications and notes, probe results, and why it is muted."""
        snap, detail = self._snapshot(), None
        with suppress(HttpError):
            detail = incident_detail(snap, incident_number(snap, request.match_info["number"]))
        stored = snap.archive.incident(snap.state, detail.number) if detail else None
        if detail is None or stored is None:
            return await self._templates.not_found(request, "Incident not found.")
        context = Context(snap.state, snap.settings, snap.view, snap.now, {detail.service})
        return await self._templates.page(
            "incident.html",
            request,
            status=status,
            error=error,
            incident=detail,
            timeline=timeline(detail, stored.timeline),
            in_outbox=snap.state.notifications,
            draft=draft,
            note_chars_max=NOTE_CHARS_MAX,
            configured=snap.settings.services.get(detail.service),
            escalation=next_step(context, snap.state.incidents[detail.number]) if detail.open else None,
            path=f"{self._templates.base}/incidents/{detail.number}",
        )

    @route("POST", "/incidents/{number}/ack", Scope.WRITE, REDIRECT)
    async def acknowledge(self, request: web.Request) -> web.Response:
        """Set or remove the acknowledgement, and return to the incident or to the page in `next`."""
        form, number = await form_fields(request), whole_number(request.match_info["number"])
        if number is None:
            return await self._templates.not_found(request, "Incident not found.")
        by, withdraw = author(request, form.get("by", "")), form.get("withdraw") == "yes"
        try:
            await self._incidents.acknowledge(number, by, form.get("note", ""), withdraw=withdraw)
        except HttpError as error:
            return await self.incident(request, status=error.status, error=f"Not done: {error}.")
        return self._templates.redirect(own_path(form.get("next") or f"/incidents/{number}"))

    @route("POST", "/incidents/{number}/notes", Scope.WRITE, REDIRECT)
    async def add_note(self, request: web.Request) -> web.Response:
        """Add a note to the timeline."""
        form, number = await form_fields(request), whole_number(request.match_info["number"])
        if number is None:
            return await self._templates.not_found(request, "Incident not found.")
        text = form.get("text", "").replace("\r\n", "\n")
        try:
            await self._incidents.add_note(number, author(request, form.get("by", "")), text)
        except HttpError as error:
            return await self.incident(request, status=error.status, error=f"Not added: {error}.", draft=text)
        return self._templates.redirect(f"/incidents/{number}")

    @route("GET", "/notifications", Scope.READ, HTML)
    async def notifications(self, request: web.Request) -> web.Response:
        """Notifications, with the filters of `/api/v1/notifications`."""
        snap, wanted = self._snapshot(), _filled_in(request)
        try:
            found = notification_list(snap, wanted)
        except BadQuery as error:
            return await self._templates.not_found(request, f"That page cannot be shown: {error}.")
        return await self._templates.page(
            "notifications.html",
            request,
            items=found.notifications,
            following=found.next,
            hint=found.hint,
            wanted=wanted,
            stage=stage_called(wanted.get("stage", "")),
            channel=wanted.get("channel", ""),
        )

    @route("GET", "/notifications/{id}", Scope.READ, HTML)
    async def notification(self, request: web.Request) -> web.Response:
        """One notification with every attempt; a digest with every service in it."""
        detail = notification_detail(self._snapshot(), request.match_info["id"])
        if detail is None:
            return await self._templates.not_found(request, "Notification not found.")
        return await self._templates.page("notification.html", request, item=detail)

    @route("GET", "/static/{file}", None, "file")
    async def static(self, request: web.Request) -> web.Response:
        """Style, script and icons. Nothing is loaded from other servers."""
        name = request.match_info["file"]
        if name not in self._static:
            raise web.HTTPNotFound
        return large_response(
            self._static[name],
            f"{_STATIC[name]}; charset=utf-8",
            {"Cache-Control": "max-age=300", "Vary": "Accept-Encoding"},
        )

    async def _overview_fragment(self, request: web.Request) -> str:
        """The overview's HTML, rendered once per status, query, scope and second, for all clients."""
        snap, doc = await self._templates.status(request)
        wanted, second = Filter.of(request.query), int(snap.now.boot)
        may_write, is_admin = (self._templates.allows(request, one) for one in (Scope.WRITE, Scope.ADMIN))
        key = (wanted, may_write, is_admin)
        async with self._rendering:
            if self._rendered[0] is not doc or self._rendered[1] != second:
                self._rendered, self._fragments = (doc, second), {}
            text = self._fragments.get(key) or await self._render_overview(
                snap, doc, wanted, may_write=may_write, is_admin=is_admin
            )
            if len(self._fragments) < FRAGMENTS_MAX:
                self._fragments[key] = text
        return text

    async def _render_overview(
        self, snap: Snapshot, doc: StatusDoc, wanted: Filter, *, may_write: bool, is_admin: bool
    ) -> str:
        fresh = freshness(snap)
        view = await in_thread_if_large(snap.settings, overview, doc, fresh.knowledge_age_s, wanted)
        paused = await in_thread_if_large(
            snap.settings, wanted.paused, snap.settings.paused_services.values()
        )
        fitting = trends.fitting_window(snap.uptime, snap.settings.services)
        window = WINDOWS.get(wanted.window, fitting)
        return self._templates.render(
            "_overview.html",
            status=doc,
            fresh=fresh,
            now=fresh.at,
            view=view,
            unconfirmed=Unconfirmed(snap, doc),
            threats=risk.threats_of(snap.state, snap.settings),
            other_peers=_other_peers(snap),
            who=may_write,
            is_admin=is_admin,
            here=f"/?{wanted.query(wanted.page)}".removesuffix("?"),
            wanted=wanted,
            paused=paused,
            rows_max=ROWS_MAX,
            window=window,
            fitting=fitting,
            trends={name: trends.trend(snap, name, window) for name in view.names},
            has_channels=bool(snap.settings.channels),
            has_status_pages=bool(snap.settings.status_pages),
            has_sample=snap.uptime.sample_until_wall > 0,
            latest=notification_list(snap, {"limit": str(LATEST)}).notifications,
        )


class Login:
    """Handlers that set and delete the session cookie."""

    def __init__(self, templates: Templates, access: Access) -> None:
        self._templates = templates
        self._access = access

    @route("GET", "/login", None, HTML)
    async def login_form(self, request: web.Request) -> web.Response:
        """The form for a token. `?next=` is the page to return to."""
        next_path = own_path(request.query.get("next", ""))
        return await self._templates.page("login.html", request, refused=False, next_path=next_path)

    @route("POST", "/login", None, REDIRECT)
    async def log_in(self, request: web.Request) -> web.Response:
        """Exchange a token for the session cookie."""
        form = await request.post()
        presented, next_path = form.get("token", ""), own_path(form.get("next", ""))
        cookie = None
        if isinstance(presented, str) and len(presented) <= TOKEN_CHARS_MAX:
            await self._access.prepare(request, presented.strip())
            cookie = self._access.log_in(presented.strip())
        if cookie is None:
            why = (
                "Unknown token."
                if self._access.has_ledger
                else NO_LEDGER.capitalize().replace("`", '"') + "."
            )
            return await self._templates.page(
                "login.html", request, status=401, refused=why, next_path=next_path
            )
        response = self._templates.redirect(next_path)
        self._access.set_cookie(request, response, cookie)
        return response

    @route("POST", "/logout", None, REDIRECT)
    async def log_out(self, _request: web.Request) -> web.Response:
        """Delete the session cookie."""
        response = self._templates.redirect("/login")
        self._access.clear_cookie(response)
        return response

    async def denied(self, request: web.Request, denied: Denied) -> web.Response | None:
        """The login form for an unauthenticated browser; None where the error should be JSON."""
        wants_page = "text/html" in request.headers.get("Accept", "")
        is_lacking = denied.status == 403 and bool(request.get(PERSON)) and denied.detail != FOREIGN_PAGE
        needs_login = denied.status == 401 or is_lacking
        if not needs_login or not wants_page or request.path.startswith(f"{self._templates.base}/api/"):
            return None
        # A form of an expired session leads back to its page.
        referrer = _ORIGIN.sub("", request.headers.get("Referer", ""))
        here = (str(request.rel_url) if request.method == "GET" else referrer).removeprefix(
            self._templates.base
        )
        return await self._templates.page(
            "login.html",
            request,
            status=denied.status,
            refused=is_lacking and f"Not allowed: {denied.detail}.",
            next_path=own_path(here),
        )


class Templates:
    """Renders templates with the values that every page needs."""

    def __init__(self, cache: StatusCache, access: Access, base_path: str) -> None:
        self._cache = cache
        self.base = base_path
        self._access = access
        self._jinja = jinja2.Environment(
            loader=jinja2.FileSystemLoader(_HERE / "templates"),
            autoescape=True,
            undefined=jinja2.StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
            auto_reload=False,
        )
        self._jinja.globals.update(
            base=base_path,
            duration=duration,
            vote_text=vote_text,
            stage_word=stage_word,
            kind_text=kind_text,
            delivery_text=delivery_text,
            is_mail_id=is_mail_id,
            service_path=self._service_path,
            cause=urgency.symptom,
            only_login=ONLY_LOGIN,
            is_disputed=urgency.is_disputed,
            urgency_of=urgency.urgency_of,
            flapping_text=urgency.FLAPPING_TEXT,
            end_due_text=urgency.end_due_text,
            tab_icon=tab_icon,
            exposed=risk.exposed,
            listed=listed,
            lifetime=lifetime,
            span=span,
            to_datetime=to_datetime,
            period_text=trends.period_text,
            windows=WINDOWS,
        )
        self._jinja.filters.update(
            utc=lambda at: utc(at.timestamp()), local=_local, latency=trends.latency_text
        )
        self._jinja.tests["web_link"] = _is_web_link

    def render(self, template: str, **values: Any) -> str:
        """Render a template with `values` only."""
        return self._jinja.get_template(template).render(**values)

    async def status(self, request: web.Request) -> tuple[Snapshot, StatusDoc]:
        """The snapshot and status of a page. The first call fixes them, so that its parts agree."""
        if _STATUS not in request:
            await self._cache.prepare(for_page=True)
            request[_STATUS] = self._cache.refresh(), self._cache.doc
        return request[_STATUS]

    async def page(
        self, template: str, request: web.Request, *, status: int = 200, **values: Any
    ) -> web.Response:
        """A complete page. `who` is the name of the caller's token if it may write, else ""."""
        snap, doc = await self.status(request)
        fresh = freshness(snap)
        context = {
            "status": doc,
            "fresh": fresh,
            "now": fresh.at,
            "headline": await in_thread_if_large(snap.settings, headline, doc, fresh.knowledge_age_s),
            # Includes the query, so that a filter survives a refresh.
            "path": str(request.rel_url) if request.method == "GET" else request.path,
            "who": self._access.caller_with(request, Scope.WRITE),
            "is_admin": bool(self._access.caller_with(request, Scope.ADMIN)),
            "person": self._access.person(request),
            "proxy_user": self._access.proxy_user(request),
            "proxy_groups": snap.settings.http.groups,
            "has_rotations": bool(snap.settings.rotations),
            "has_channels": bool(snap.settings.channels),
            "has_status_pages": bool(snap.settings.status_pages),
            "has_experiments": bool(snap.settings.chaos or snap.state.runs),
            "section": request.path.removeprefix(self.base).split("/")[1],
            "timezone": snap.settings.alerting.timezone,
            "anonymous_read": snap.settings.http.anonymous_read,
            "has_local_read": snap.settings.http.has_local_read,
            "other_peers": _other_peers(snap),
            "unconfirmed": Unconfirmed(snap, doc),
            "error": "",
            **values,
        }
        here = own_path(context["path"].removeprefix(self.base))
        return _html(self.render(template, here=here, **context), status)

    def allows(self, request: web.Request, scope: Scope) -> bool:
        """True if the caller has `scope`."""
        return self._access.allows(request, scope)

    async def not_found(self, request: web.Request, text: str) -> web.Response:
        """A 404 page."""
        return await self.page("nothing.html", request, status=404, text=text)

    def redirect(self, path: str) -> web.Response:
        """The redirect after a successful form."""
        return web.Response(status=303, headers={"Location": self.base + path})

    def _service_path(self, name: str) -> str:
        """The page of a service; the slash of a peer's name stays a slash."""
        return f"{self.base}/services/{quote(name, safe='/')}"


async def form_fields(request: web.Request) -> dict[str, str]:
    """The text fields of a form, without uploaded files."""
    return {key: value for key, value in (await request.post()).items() if isinstance(value, str)}


def _filled_in(request: web.Request) -> Mapping[str, str]:
    """The query without the menus of a form that were left empty."""
    menus = ("service", "state", "severity", "since", "until", "stage", "channel")
    return request.rel_url.with_query(
        [(key, text) for key, text in request.query.items() if text or key not in menus]
    ).query


def own_path(wanted: object) -> str:
    """`wanted` if it is one of these pages, else the overview. Prevents an open redirect."""
    is_path = isinstance(wanted, str) and _OWN_PATH.fullmatch(wanted)
    return str(wanted) if is_path else "/"


def _html(text: str, status: int = 200) -> web.Response:
    answer = large_response(text.encode(), "text/html; charset=utf-8")
    answer.set_status(status)
    return answer


def _other_peers(snap: Snapshot) -> dict[str, str]:
    """The URLs of the other peers by name, without the base path."""
    peers = snap.settings.cluster.peers
    return {
        one.name: one.http_url.rstrip("/") for one in peers if one.http_url and one.name != snap.settings.me
    }


def _local(at: datetime, pattern: str = "%Y-%m-%d %H:%M:%S") -> Markup:
    """A time in UTC, which the script shows in the browser's zone."""
    element = Markup('<time datetime="{}" data-local="{}">{}</time>')
    return element.format(at.isoformat(timespec="seconds"), pattern, utc(at.timestamp(), pattern))


def _is_web_link(url: str) -> bool:
    """True if `url` is safe as a link, which a `javascript:` URL from the configuration is not."""
    return url.startswith(("https://", "http://"))
