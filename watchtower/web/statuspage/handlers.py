"""Serves status pages and badges.

Visitors come all at once when something is down, which is when a peer has to alert. So each file is rendered
and compressed at most once a second, in a thread, however many ask for it.
"""

from __future__ import annotations

import asyncio
import gzip
import hashlib
from collections.abc import Callable
from typing import Final

from aiohttp import web
from msgspec import Struct

from watchtower.core.formatting import clean, duration_text
from watchtower.core.history.uptime import WINDOW_MAX_S
from watchtower.core.keys import InvalidValue
from watchtower.core.settings import Settings
from watchtower.core.status import Snapshot
from watchtower.core.values import duration
from watchtower.web.auth import Scope
from watchtower.web.routes import JSON, BadQuery, NotFound, Param, route
from watchtower.web.statuspage import badges, render
from watchtower.web.statuspage.badges import Badge
from watchtower.web.statuspage.document import PublicPage
from watchtower.web.statuspage.publish import Publisher, service_status

SVG: Final = "image/svg+xml"
ROWS_PER_S: Final = 200
"""A longer page is kept for more than a second, which bounds the share of the CPU that it takes."""
RECORD_WAIT_S: Final = 2.0
_TYPES: Final = {
    "": "text/html; charset=utf-8",
    "html": "text/html; charset=utf-8",
    "atom": "application/atom+xml; charset=utf-8",
    "json": JSON,
    "svg": SVG,
    "png": "image/png",
    "jpg": "image/jpeg",
    "webp": "image/webp",
}
_EMBEDDABLE: Final = {"Cache-Control": "no-cache", "Cross-Origin-Resource-Policy": "cross-origin"}
_IMAGE_POLICY: Final = "default-src 'none'; style-src 'unsafe-inline'; img-src data:"
"""An SVG logo may have styles, but runs no script if it is opened by itself."""
_WINDOW: Final = duration(3_600, WINDOW_MAX_S)
_BADGE_QUERY: Final = (
    Param("window", "From 1h to 90d. By default 30d for uptime, 24h for latency.", example="7d"),
    Param("label", "Text on the left side."),
)


def is_public(path: str) -> bool:
    """True below `/status` and `/badge`, where no response may name a peer, not even an error."""
    return path.lstrip("/").partition("/")[0] in ("status", "badge")


class _File(Struct, frozen=True):
    plain: bytes
    compressed: bytes
    etag: str


class _Site(Struct, kw_only=True):
    """A page at one moment, with the files that were asked for. The file "" is `/status/<page>` itself."""

    publisher: Publisher
    doc: PublicPage
    names: frozenset[str]
    logo: bytes
    frame_ancestors: str
    posts: object
    record: object
    until_boot: float
    files: dict[str, asyncio.Future[_File]] = {}

    def build(self, name: str) -> _File:
        if not name:
            body = render.html(self.doc, f"{self.doc.name}/")
        else:
            body = self.logo if name == self.doc.logo else render.file(self.doc, name)
        return _File(body, gzip.compress(body, 6, mtime=0), hashlib.sha256(body).hexdigest()[:16])


class StatusPages:
    """Handlers below `/status/`. They need neither a token nor a majority."""

    def __init__(self, snapshot: Callable[[], Snapshot]) -> None:
        self._snapshot = snapshot
        self._settings: Settings | None = None
        self._sites: dict[str, _Site] = {}
        self._waits_until: dict[str, float] = {}

    @route("GET", "/status/{page}", None, "text/html")
    @route("GET", "/status/{page}/", None, "text/html")
    async def page(self, request: web.Request) -> web.Response:
        """A [public status page](status-pages.md)."""
        return await self._serve(request, render.INDEX if request.path.endswith("/") else "")

    @route("GET", "/status/{page}/status.json", None, PublicPage, also=(304,))
    async def public_document(self, request: web.Request) -> web.Response:
        """All that a status page shows."""
        return await self._serve(request, render.DOCUMENT)

    @route("GET", "/status/{page}/feed.atom", None, "application/atom+xml", also=(304,))
    async def public_feed(self, request: web.Request) -> web.Response:
        """The posts, outages and maintenance of a status page."""
        return await self._serve(request, render.FEED)

    @route("GET", "/status/{page}/{file:.+}", None, "file")
    async def file(self, request: web.Request) -> web.Response:
        """The logo and the [badges](status-pages.md#badges) of a status page."""
        return await self._serve(request, request.match_info["file"])

    async def _serve(self, request: web.Request, name: str) -> web.Response:
        await self._await_record(request.match_info["page"])
        site = self._site(request.match_info["page"])
        if name not in site.names:
            raise NotFound("this status page has no such file")
        if name not in site.files:
            site.files[name] = asyncio.get_running_loop().run_in_executor(None, site.build, name)
        file = await asyncio.shield(site.files[name])
        policy = _IMAGE_POLICY if name == "logo.svg" else render.policy(site.doc.accent)
        headers = {
            **_EMBEDDABLE,
            "Access-Control-Allow-Origin": "*",
            "Content-Security-Policy": f"{policy}; frame-ancestors {site.frame_ancestors}",
            "ETag": f'W/"{file.etag}"',
            "Vary": "Accept-Encoding",
        }
        if any(tag.value == file.etag for tag in request.if_none_match or ()):
            return web.Response(status=304, headers=headers)
        headers["Content-Type"] = _TYPES[name.rpartition(".")[2]]
        if "gzip" in request.headers.get("Accept-Encoding", ""):
            return web.Response(body=file.compressed, headers={**headers, "Content-Encoding": "gzip"})
        return web.Response(body=file.plain, headers=headers)

    async def _await_record(self, name: str) -> None:
        """A new page waits a moment for its record: an id that is handed out earlier could still change."""
        loop = asyncio.get_running_loop()
        while _is_being_recorded(self._snapshot(), name):
            if loop.time() >= self._waits_until.setdefault(name, loop.time() + RECORD_WAIT_S):
                return
            await asyncio.sleep(RECORD_WAIT_S / 40)  # noqa: TID251 - once in the life of a page

    def _site(self, name: str) -> _Site:
        snap = self._snapshot()
        if snap.settings is not self._settings:
            self._settings, self._sites = snap.settings, {}
        page, site = snap.settings.status_pages.get(name), self._sites.get(name)
        if page is None or name in snap.settings.http.hidden_pages:
            # No name is suggested, because the other pages may be meant for other customers.
            raise NotFound("there is no such status page")
        posts, record = snap.state.posts, (snap.state.page_records or {}).get(name)
        if (
            site is None
            or snap.now.boot >= site.until_boot
            or posts is not site.posts
            or record is not site.record
        ):
            publisher = site.publisher if site else Publisher(page)
            doc = publisher.document(snap)
            site = self._sites[name] = _Site(
                publisher=publisher,
                doc=doc,
                names=site.names
                if site and record is site.record
                else frozenset(("", doc.logo, *render.file_names(doc))),
                logo=page.logo.content if page.logo else b"",
                frame_ancestors=" ".join(page.embed_origins) or "'none'",
                posts=posts,
                record=record,
                until_boot=snap.now.boot + max(1.0, len(doc.components) / ROWS_PER_S),
            )
        return site


def _is_being_recorded(snap: Snapshot, name: str) -> bool:
    state = snap.state
    if name in (state.page_records or ()) or name not in snap.settings.status_pages:
        return False
    return snap.cluster.has_quorum and bool(state.lease.holder)


class ServiceBadges:
    """Badges of any service, for callers who may read. They do not contain its name."""

    def __init__(self, snapshot: Callable[[], Snapshot]) -> None:
        self._snapshot = snapshot

    @route("GET", "/badge/{name}/{kind}.svg", Scope.READ, SVG, query=_BADGE_QUERY)
    async def badge_image(self, request: web.Request) -> web.Response:
        """A badge of a service: `status`, `uptime` or median `latency`, with `?window=7d` and `?label=`."""
        return web.Response(body=badges.svg(await self.badge(request)), content_type=SVG, headers=_EMBEDDABLE)

    @route("GET", "/badge/{name}/{kind}.json", Scope.READ, query=_BADGE_QUERY)
    async def badge(self, request: web.Request) -> Badge:
        """A badge of a service in the endpoint format of shields.io."""
        snap, kind = self._snapshot(), request.match_info["kind"]
        service = snap.settings.service_called(request.match_info["name"])
        if service is None:
            raise NotFound("there is no such service")
        if kind not in ("status", "uptime", "latency"):
            raise NotFound("the badges are status, uptime and latency")
        label = clean(request.query.get("label", ""), 60)
        if kind == "status":
            return badges.of_status(label or kind, service_status(snap, service.name))
        try:
            window_s = _WINDOW.convert(request.query.get("window", "30d" if kind == "uptime" else "24h"))
        except InvalidValue as error:
            raise BadQuery(f"window: {error.what}; {error.fix}") from None
        label = label or f"{kind} {duration_text(window_s)}"
        if kind == "latency":
            return badges.of_latency(
                label, (await snap.latency.by_peer(service.name, window_s)).merged.p50_ms
            )
        period = snap.uptime.window(service.name, window_s)
        return badges.of_uptime(label, period.ratio, period.percent)
