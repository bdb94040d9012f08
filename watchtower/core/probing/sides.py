"""The two views of a side of a failover: that of a user of the name, and that of Route 53's health checkers.

The probe and the audit both judge by these rules. The limits are those of "How Amazon Route 53 determines
whether a health check is healthy" in the Route 53 Developer Guide.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import endpoint_text
from watchtower.core.model import CheckRequest, Opinion, ResultKind

WEB_PORTS: Final = {80: "http", 8000: "http", 8080: "http", 443: "https", 8443: "https"}
HTTPS_PORT: Final = 443
CONNECT_MAX_S: Final = 4.0
STEP_MAX_S: Final = 2.0
"""The checkers wait this long for the status, and as long again for a body that they search."""
SEARCHED_BYTES: Final = 5_120


class Page(Struct, frozen=True):
    """A working page at `/`. `origin` is set if it is not at the scheme and port of the health check."""

    origin: str = ""


class Response(Struct, frozen=True, kw_only=True):
    """The outcome of a request. `status` is 0 if none came. `is_reached`: a connection was accepted."""

    opinion: Opinion
    kind: ResultKind
    text: str
    status: int = 0
    is_reached: bool = False
    is_redirected: bool = False
    path: str = "/"
    origin: str = ""
    """Set if the request went to the HTTPS port, and not where the visit began."""
    page: Page | None = None
    conditions: tuple[str, ...] = ()
    """The names of the `warn` conditions that fail."""

    @property
    def is_down(self) -> bool:
        """Whether the request failed."""
        return self.opinion is Opinion.DOWN

    @property
    def is_client_error(self) -> bool:
        """Whether it failed only by a status of 4xx."""
        return self.kind is ResultKind.STATUS and 400 <= self.status < 500

    @property
    def is_redirect_to_login(self) -> bool:
        """Whether a redirect led to a page that only keeps this client out."""
        return self.is_redirected and self.is_client_error and self.depends_on_client

    @property
    def depends_on_client(self) -> bool:
        """Whether the status may be due to a list of allowed clients, or to a rate limit."""
        return self.is_down and self.status in (401, 403, 429)

    @property
    def is_answered(self) -> bool:
        """Whether the network leads to the address, if only to a closed port."""
        return self.is_reached or self.kind is ResultKind.REFUSED

    def accepted(self) -> Response:
        """The same response as a success."""
        return replace(self, opinion=Opinion.UP, kind=ResultKind.OK)


# ---- As a user of the name


class Visit(Struct, frozen=True, kw_only=True):
    """A user's requests for `name` at one address of a side: for `/`, and for `path` if there is one.

    Scheme, port and path come from a health check, which with `is_borrowed` is that of another side.
    `primary_page` is set for a standby whose primary serves a page.
    """

    name: str
    address: str
    scheme: str
    port: int
    path: str = ""
    is_borrowed: bool = False
    is_primary: bool = False
    primary_page: Page | None = None

    @property
    def origin(self) -> str:
        """The URL without a path. Behind a TCP check, a well-known port suggests the protocol."""
        scheme = WEB_PORTS.get(self.port, "tcp") if self.scheme == "tcp" else self.scheme
        return f"{scheme}://{endpoint_text(self.name, self.port)}"

    @property
    def url(self) -> str:
        """The URL of `/`. After a failover, users arrive where the primary served its page."""
        return f"{(self.primary_page and self.primary_page.origin) or self.origin}/"

    @property
    def https_origin(self) -> str:
        """Where users are likely to connect if a web server is checked on another port; else ""."""
        is_elsewhere = self.port != HTTPS_PORT and self.origin.startswith("http")
        return f"https://{self.name}:{HTTPS_PORT}".removesuffix(":443") if is_elsewhere else ""


def user_view(visit: Visit, root: Response, checked: Response | None) -> Response:
    """What a user gets, from the responses for `/` and for the path of the health check.

    A 4xx alone proves nothing: an API has no page at `/`, and a static standby has none at the health path.
    """
    checked = checked and replace(checked, path=visit.path, page=root.page)
    if root.is_client_error:
        return _without_page(visit, root, checked)
    if checked is None:
        return root
    is_guess = visit.is_borrowed and checked.kind is not ResultKind.CONDITION
    if root.is_down and (checked.is_client_error or not checked.is_down):
        return root if root.is_redirected else replace(root, text=f"{root.text} on /")
    return root if is_guess or checked.is_client_error else checked


def _without_page(visit: Visit, root: Response, checked: Response | None) -> Response:
    """A side with no page at `/` works only if the primary has none either, and the health path answers."""
    if visit.primary_page:
        return replace(root, text=f"HTTP {root.status} on /, where the primary serves a page")
    if checked is None or checked.is_redirect_to_login or (checked.is_redirected and visit.path == "/"):
        return root.accepted()
    is_path_of_standby = visit.is_primary and visit.is_borrowed
    return root.accepted() if is_path_of_standby and checked.is_client_error else checked


def with_https(visit: Visit, own: Response, https: Response) -> Response:
    """What a user gets, from the view at the health check's port and the response at `visit.https_origin`.

    That port is a guess. It counts only with a status, which takes a certificate for the name.
    """
    https = replace(https, origin=visit.https_origin)
    if https.is_down and https.status >= 500 and not own.is_down:
        return replace(https, text=f"HTTP {https.status} on port {HTTPS_PORT}")
    if https.page is None or (own.page and own.page.origin):
        return own
    page = Page(https.page.origin or https.origin)
    lacks_borrowed_port = visit.is_borrowed and not own.is_reached and visit.primary_page in (None, page)
    return replace(https if lacks_borrowed_port else own, page=page)


# ---- As Route 53's health checkers


class Flaw(StrEnum):
    """Why a health check fails. UNCERTAIN is a failure that the checkers may be exempt from."""

    SEARCH = "search"
    SLOW = "slow"
    SNI = "sni"
    STATUS = "status"
    INVERTED = "inverted"
    UNCERTAIN = "uncertain"


class CheckResponse(Struct, frozen=True, kw_only=True):
    """The response to a health check. `status_s` runs from connecting, and `body_s` from the status.

    `is_forwarded`: it redirects to the same path elsewhere, as a proxy does without asking the application.
    """

    response: Response
    status_s: float = 0.0
    body_s: float = 0.0
    body: bytes = b""
    is_forwarded: bool = False


class CheckView(Struct, frozen=True):
    """How a health check ends when it is sent from here. `text` continues "the health check ..."."""

    flaw: Flaw | None
    text: str
    status: int = 0
    is_forwarded: bool = False


def checker_view(request: CheckRequest, seen: CheckResponse) -> CheckView:
    """What Route 53 would make of a response."""
    flaw, text = _flaw(request, seen)
    if request.is_inverted and flaw is not Flaw.UNCERTAIN:
        return CheckView(None, text) if flaw else CheckView(Flaw.INVERTED, "is inverted")
    return CheckView(flaw, text, seen.response.status, seen.is_forwarded)


def _flaw(request: CheckRequest, seen: CheckResponse) -> tuple[Flaw | None, str]:
    response = seen.response
    if response.status >= 400:
        flaw = Flaw.UNCERTAIN if response.depends_on_client else Flaw.STATUS
        return flaw, f"gets HTTP {response.status}"
    if response.status and request.search.encode() not in seen.body[:SEARCHED_BYTES]:
        return Flaw.SEARCH, f"does not find its search string (HTTP {response.status})"
    if (slowest_s := max(seen.status_s, seen.body_s if request.search else 0)) > STEP_MAX_S:
        return Flaw.SLOW, f"is too slow: {slowest_s:.1f} s, and Route 53 allows {STEP_MAX_S:g} s"
    if response.opinion in (Opinion.UP, Opinion.DEGRADED):  # Route 53 reads no health document
        return None, f"gets HTTP {response.status}" if response.status else "connects"
    if response.kind is ResultKind.TLS and not request.has_sni:
        return Flaw.SNI, "sends no SNI, and its TLS handshake fails"
    return Flaw.UNCERTAIN, f"fails ({response.text})"


def failing_check(views: Sequence[CheckView], tolerated: int, *, is_healthy: bool | None) -> CheckView | None:
    """The gravest failure, if more than `tolerated` checks fail. `is_healthy` is what Route 53 reports."""
    counted = [flaw for flaw in Flaw if flaw is not Flaw.UNCERTAIN or is_healthy is False]
    failed = [view for flaw in counted for view in views if view.flaw is flaw]
    return failed[0] if len(failed) > tolerated else None
