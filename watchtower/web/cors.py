"""CORS: the pages of `http.cors_origins` may read the API, with a bearer token but never with cookies."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from watchtower.web.api.health import HEALTH_JSON
from watchtower.web.auth import Scope
from watchtower.web.routes import HttpError, Route

SHARED_WITH: Final = web.RequestKey("shared_with", str)
"""The origin that may read the answer, or "". It is absent where no origin ever may."""
_ALLOWED: Final = "Authorization, Cache-Control, Content-Type, If-None-Match, Last-Event-ID"
_PREFLIGHT: Final = {
    "Access-Control-Allow-Methods": "GET, HEAD",
    "Access-Control-Allow-Headers": _ALLOWED,
    "Access-Control-Max-Age": "600",
}
_EXPOSED: Final = "ETag, X-Watchtower-Peer, X-Watchtower-Leader, X-Watchtower-Index, X-Watchtower-Lag-Ms"


def is_shared(route: Route) -> bool:
    """False for pages, backups, the text of the configuration, and pings, which change something by GET."""
    if route.method != "GET" or route.scope not in (None, Scope.READ):
        return False
    return route.path.startswith("/api/") or route.path.endswith(".json") or route.answer == HEALTH_JSON


def is_preflight(request: web.Request) -> bool:
    """Whether this is a CORS preflight request."""
    return request.method == "OPTIONS" and "Access-Control-Request-Method" in request.headers


def preflight(request: web.Request, origin: str) -> web.Response:
    """The response to a preflight request. `origin` is "" unless it is listed. Raises HttpError."""
    if not origin or request.headers["Access-Control-Request-Method"] not in ("GET", "HEAD"):
        raise HttpError(403, "not allowed", "other sites may only GET, and must be in http.cors_origins")
    request[SHARED_WITH] = origin
    return web.Response(status=204, headers=_PREFLIGHT)


def add_headers(request: web.Request, response: web.StreamResponse) -> None:
    """Add the CORS headers. Errors need them too, or a 503 would look like a network failure."""
    if SHARED_WITH not in request or "Access-Control-Allow-Origin" in response.headers:
        return
    response.headers["Vary"] = ", ".join((*response.headers.getall("Vary", ()), "Origin"))
    if origin := request[SHARED_WITH]:
        response.headers["Access-Control-Allow-Origin"] = origin
        response.headers["Access-Control-Expose-Headers"] = _EXPOSED
