"""Authentication and authorization: bearer tokens with scopes, the session cookie, and the ping key.

Secrets are compared in constant time. The cookie holds a token's name, an expiry, and a signature over both
and the token's digest. So it reveals no token, needs no session store, expires when the token is removed, and
is valid at every peer. A user name from a trusted proxy is only recorded; it grants no access.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import ipaddress
import secrets
from collections.abc import Awaitable, Callable
from enum import IntEnum
from typing import Final
from urllib.parse import urlsplit

from aiohttp import web

from watchtower.core.access_rules import HOST_TOKEN_PREFIX, NO_LEDGER, HostToken, Knowledge
from watchtower.core.formatting import clean
from watchtower.core.model import AUTHOR_MAX
from watchtower.core.secret import Secret
from watchtower.core.settings import Settings, Token

COOKIE: Final = "watchtower_session"
SESSION_S: Final = 7 * 24 * 3600
CALLER: Final = web.RequestKey("caller", str)
"""The name of the request's token, "" for an anonymous request."""
PERSON: Final = web.RequestKey("person", str)
"""The user name that a trusted proxy sent, or ""."""
RULES_WITHIN_S: Final = 3.0
"""How long a request waits for rules that are on their way. Commands give a read 4 s."""
_RULES_STEP_S: Final = 0.02
_COOKIE_MAX: Final = 512
_PORTS: Final = {"http": 80, "https": 443}
FOREIGN_PAGE: Final = (
    "this was sent from a page of another address than http.public_url and those of the peers: "
    "behind a proxy set http.public_url to what browsers show"
)


class Scope(IntEnum):
    """What a caller may do; each scope includes those before it."""

    READ = 1
    WRITE = 2
    ADMIN = 3


class Denied(Exception):  # noqa: N818 - a response, not a defect
    """The request is not authenticated (401), not authorized (403), or cannot be judged yet (503)."""

    def __init__(self, status: int, detail: str) -> None:
        super().__init__(detail)
        self.status = status
        self.detail = detail


class Access:
    """The access rules of the current configuration."""

    def __init__(
        self,
        settings: Settings,
        now_wall: Callable[[], float],
        knowledge: Callable[[], Knowledge] = lambda: Knowledge.KNOWN,
        read_host_token: Callable[[], Awaitable[HostToken | None]] | None = None,
    ) -> None:
        self._knowledge = knowledge
        self._read_host_token = read_host_token
        self._host_token: HostToken | None = None
        self._now_wall = now_wall
        self._own_key = secrets.token_bytes(32)
        self.reload(settings)

    def reload(self, settings: Settings) -> None:
        """Apply new settings."""
        http = settings.http
        self._configured = http.tokens
        self._anonymous_read = http.anonymous_read
        self._ping_key = http.ping_key.reveal() if http.ping_key else ""
        self._https = http.public_url.startswith("https://")
        self._cookie_path = http.base_path.rstrip("/") or "/"
        self._user_header = http.user_header
        self._proxies = tuple(ipaddress.ip_network(text) for text in http.trusted_proxies)
        peers = (peer.http_url for peer in settings.cluster.peers)
        self._origins = {_origin(url) for url in (http.public_url, *peers)} - {None}
        # The first secret signs, every secret is accepted: a rotation logs nobody out.
        shared = [_derive(secret.reveal()) for secret in settings.cluster.secrets]
        self._keys = shared or [self._own_key]

    @property
    def has_ledger(self) -> bool:
        """False while this peer cannot know which tokens are revoked."""
        return self._knowledge() not in (Knowledge.JOINING, Knowledge.NO_LEDGER)

    @property
    def _tokens(self) -> tuple[Token, ...]:
        host, configured = self._host_token, self._configured if self.has_ledger else ()
        if host is None or host.until_wall <= self._now_wall():
            return configured
        return (*configured, Token(name="host", scope="admin", token=Secret(host.token)))

    async def prepare(self, request: web.Request, presented: str = "") -> None:
        """Wait for the rules by which a request, or the token of a login, is judged. Raises Denied."""
        presented = presented or _bearer(request) or ""
        if self._read_host_token and (self._host_token or presented.startswith(HOST_TOKEN_PREFIX)):
            found = await self._read_host_token()
            self._host_token = found if found and found.until_wall > self._now_wall() else None
            if self._host_token and _same(presented, self._host_token.token):
                return
        await self.settle(needs_ledger=bool(presented) or COOKIE in request.cookies)

    async def settle(self, *, needs_ledger: bool) -> None:
        """Wait a moment for rules that are on their way. Raises Denied while a revision is being read."""
        awaited = (Knowledge.CHANGING, Knowledge.JOINING) if needs_ledger else (Knowledge.CHANGING,)
        for _ in range(round(RULES_WITHIN_S / _RULES_STEP_S)):
            if self._knowledge() not in awaited:
                return
            await asyncio.sleep(_RULES_STEP_S)  # noqa: TID251 - rare, and over in a moment
        if self._knowledge() is Knowledge.CHANGING:
            raise Denied(503, "this peer is still reading the revision in force: try again, or ask another")

    def allows(self, request: web.Request, scope: Scope) -> bool:
        """Whether `admit` would let the request in now."""
        try:
            self.admit(request, scope)
        except Denied:
            return False
        return True

    def admit(self, request: web.Request, scope: Scope) -> str:
        """Require `scope` and return the token's name, "" for an anonymous caller. Raises Denied."""
        token = self._presented_token(request)
        granted = max(Scope[token.scope.upper()] if token else 0, self._anonymous_scope(request))
        if granted >= scope:
            return token.name if token else ""
        if scope is Scope.READ:
            raise Denied(
                401, "reading needs a token: send 'Authorization: Bearer <token>' or log in at /login"
            )
        if token is not None:
            raise Denied(403, f"this needs a token of scope {scope.name.lower()}; yours is of a lower scope")
        raise Denied(
            401,
            f"this needs a token of scope {scope.name.lower()} (http.tokens in the config): "
            "send 'Authorization: Bearer <token>'",
        )

    def caller_with(self, request: web.Request, scope: Scope) -> str:
        """As `admit`, but "" for a caller without `scope`."""
        try:
            return self.admit(request, scope)
        except Denied:
            return ""

    def person(self, request: web.Request) -> str:
        """The user name that a trusted proxy sent, or ""."""
        name = request.headers.get(self._user_header, "") if self._user_header else ""
        if not name or not request.remote:
            return ""
        address = ipaddress.ip_address(request.remote)
        return clean(name, AUTHOR_MAX) if any(address in network for network in self._proxies) else ""

    def is_same_origin(self, request: web.Request) -> bool:
        """False for a cross-site write: a second defence against CSRF, after SameSite=Strict.

        A proxy may rewrite Host, so the configured URLs are accepted as origins too.
        """
        if request.method in {"GET", "HEAD"}:
            return True
        sent = request.headers.get("Origin")
        if sent is None:
            return True
        origin = _origin(sent)
        return origin is not None and (
            origin in self._origins or urlsplit(sent).netloc == request.headers.get("Host", "")
        )

    def is_ping_key(self, presented: str) -> bool:
        """True if a ping key is configured and `presented` matches it."""
        return _same(presented, self._ping_key) and bool(self._ping_key)

    def log_in(self, presented: str) -> str | None:
        """The session cookie for a token, None for an unknown token."""
        token = self._token_of(presented)
        if token is None:
            return None
        expires = int(self._now_wall()) + SESSION_S
        return f"{token.name}.{expires}.{_sign(self._keys[0], token, expires)}"

    def set_cookie(self, request: web.Request, response: web.StreamResponse, value: str) -> None:
        """Set the session cookie; it is Secure when the client uses TLS."""
        response.set_cookie(
            COOKIE,
            value,
            max_age=SESSION_S,
            path=self._cookie_path,
            secure=request.secure or self._https,
            httponly=True,
            samesite="Strict",
        )

    def clear_cookie(self, response: web.StreamResponse) -> None:
        """Delete the session cookie."""
        response.del_cookie(COOKIE, path=self._cookie_path, httponly=True, samesite="Strict")

    def _anonymous_scope(self, request: web.Request) -> int:
        return Scope.READ if self._anonymous_read and _bearer(request) is None else 0

    def _presented_token(self, request: web.Request) -> Token | None:
        """The token of the header or the cookie. Raises Denied for an unknown bearer token."""
        presented = _bearer(request)
        if presented is None:
            cookie = request.cookies.get(COOKIE)
            return self._token_of_cookie(cookie, request) if cookie else None
        token = self._token_of(presented)
        if token is None:
            unknown = "unknown token; check http.tokens in the configuration"
            raise Denied(401, unknown if self.has_ledger else NO_LEDGER)
        return token

    def _token_of(self, presented: str) -> Token | None:
        """Compares with every token, so that timing does not reveal which one matched."""
        found = None
        for token in self._tokens:
            if _same(presented, token.token.reveal()):
                found = token
        return found if presented else None

    def _token_of_cookie(self, cookie: str, request: web.Request) -> Token | None:
        """None for a forged or expired cookie. Raises Denied for a cross-site write."""
        name, _, rest = cookie[:_COOKIE_MAX].rpartition(".")[0].rpartition(".")
        signature = cookie[:_COOKIE_MAX].rpartition(".")[2]
        if not rest.isascii() or not rest.isdigit() or len(rest) > 12:
            return None
        expires = int(rest)
        found = None
        for token in self._tokens:
            good = any(_same(signature, _sign(key, token, expires)) for key in self._keys)
            if good and token.name == name:
                found = token
        if found is None or expires <= self._now_wall():
            return None
        if not self.is_same_origin(request):
            raise Denied(403, FOREIGN_PAGE)
        return found


def author(request: web.Request, given: str = "", caller: str = "") -> str:
    """The author to record for a change: `Jane (ops-lead)`.

    The user name from a trusted proxy overrides `given`. `caller` defaults to the token's name.
    """
    caller = caller or request[CALLER]
    given = request[PERSON] or given
    name = clean(given, AUTHOR_MAX)
    if not name or name == caller:
        return clean(caller, AUTHOR_MAX)
    return clean(f"{clean(given, AUTHOR_MAX - len(caller) - 3)} ({caller})", AUTHOR_MAX)


def _same(presented: str, known: str) -> bool:
    """Constant-time comparison that also hides the length."""
    left = hashlib.sha256(presented.encode(errors="surrogateescape")).digest()
    right = hashlib.sha256(known.encode()).digest()
    return hmac.compare_digest(left, right)


def _derive(secret: str) -> bytes:
    return hmac.digest(secret.encode(), b"watchtower page session", "sha256")


def _sign(key: bytes, token: Token, expires: int) -> str:
    digest = hashlib.sha256(token.token.reveal().encode()).hexdigest()
    return hmac.new(key, f"{token.name}\n{expires}\n{digest}".encode(), "sha256").hexdigest()


def _bearer(request: web.Request) -> str | None:
    """The bearer token, if any. Other schemes, such as Basic, are meant for a proxy."""
    scheme, _, presented = request.headers.get("Authorization", "").partition(" ")
    return presented.strip() if scheme.lower() == "bearer" else None


def _origin(url: str) -> tuple[str, str, int] | None:
    """Scheme, host and port of a URL; None for an invalid one, such as `null` or `http://[`."""
    try:
        parts = urlsplit(url)
        port = parts.port or _PORTS[parts.scheme]
    except (KeyError, ValueError):
        return None
    return (parts.scheme, parts.hostname, port) if parts.hostname else None
