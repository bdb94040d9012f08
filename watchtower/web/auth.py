"""Authentication and authorization: bearer tokens with scopes, the session cookie, and the ping key.

Secrets are compared in constant time. The cookie holds a token's name, an expiry, and a signature over both
and the token's digest. So it reveals no token, needs no session store, expires when the token is removed, and
is valid at every peer. A trusted proxy names its user, whose groups may grant a scope.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import hmac
import ipaddress
import secrets
from collections.abc import Awaitable, Callable
from enum import IntEnum
from typing import Final
from urllib.parse import urlsplit

from aiohttp import web
from msgspec import Struct

from watchtower.core.formatting import clean
from watchtower.core.model import AUTHOR_MAX
from watchtower.core.rules.access import HOST_TOKEN_PREFIX, SEND_TOKEN, HostToken, Knowledge
from watchtower.core.secret import Secret
from watchtower.core.settings import Settings, Token
from watchtower.web.local_reader import LocalReader

NO_LEDGER: Final = (
    "this peer accepts no token until it has the cluster's state, which says which ones are revoked: ask "
    "another peer, or run `watchtower cluster token` on its host"
)
ALERTMANAGER_PATH: Final = "/api/v2/"
COOKIE: Final = "watchtower_session"
SESSION_S: Final = 7 * 24 * 3600
CALLER: Final = web.RequestKey("caller", str)
"""The name of the request's token or user, "" for an anonymous request."""
PERSON: Final = web.RequestKey("person", str)
"""The user name that a trusted proxy sent, or ""."""
RULES_WITHIN_S: Final = 3.0
"""How long a request waits for access rules that are still loading. Commands allow 4 s for a read."""
_RULES_STEP_S: Final = 0.02
_COOKIE_MAX: Final = 512
_READS: Final = ("GET", "HEAD")
_PORTS: Final = {"http": 80, "https": 443}
READING_NEEDS_TOKEN: Final = (
    f"reading needs a token: {SEND_TOKEN} or log in at /login. "
    "An admin adds one of scope read under http.tokens"
)
FOREIGN_PAGE: Final = (
    "the request's origin is neither http.public_url nor the URL of a peer: "
    "behind a proxy, set http.public_url to the address that browsers show"
)


class Scope(IntEnum):
    """What a caller may do; each scope includes those before it."""

    READ = 1
    WRITE = 2
    ADMIN = 3


class Caller(Struct, frozen=True):
    """The name of a token or of a proxy's user, and what it may do."""

    name: str
    scope: Scope


class Denied(Exception):  # noqa: N818 - a response, not a defect
    """The request is not authenticated (401), not authorized (403), or cannot be decided yet (503).

    `is_undecided` means that this peer does not know the rules yet, and may admit the same request later.
    """

    def __init__(self, status: int, detail: str, *, is_undecided: bool = False) -> None:
        super().__init__(detail)
        self.status = status
        self.detail = detail
        self.is_undecided = is_undecided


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
        self._local_reader = LocalReader(settings) if http.has_local_read else None
        self._ping_key = http.ping_key.reveal() if http.ping_key else ""
        self._https = http.public_url.startswith("https://")
        self._cookie_path = http.base_path.rstrip("/") or "/"
        self._basic_path = http.base_path.rstrip("/") + ALERTMANAGER_PATH
        self._user_header = http.user_header
        self._groups = http.groups
        self.cors_origins = http.cors_origins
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
        """Wait for the rules that apply to a request, or to the token of a login. Raises Denied."""
        presented = presented or _bearer(request) or self._basic_token(request)
        if self._read_host_token and (self._host_token or presented.startswith(HOST_TOKEN_PREFIX)):
            found = await self._read_host_token()
            self._host_token = found if found and found.until_wall > self._now_wall() else None
            if self._host_token and _same(presented, self._host_token.token):
                return
        await self.settle(
            needs_ledger=bool(presented or self._sent_groups(request)) or COOKIE in request.cookies
        )

    async def settle(self, *, needs_ledger: bool) -> None:
        """Wait briefly for rules that are still loading. Raises Denied while a revision is being read."""
        awaited = (Knowledge.CHANGING, Knowledge.JOINING) if needs_ledger else (Knowledge.CHANGING,)
        for _ in range(round(RULES_WITHIN_S / _RULES_STEP_S)):
            if self._knowledge() not in awaited:
                return
            await asyncio.sleep(_RULES_STEP_S)  # noqa: TID251 - rare, and over in a moment
        if self._knowledge() is Knowledge.CHANGING:
            detail = "this peer is still reading the revision in force: try again, or try another peer"
            raise Denied(503, detail, is_undecided=True)

    def allows(self, request: web.Request, scope: Scope) -> bool:
        """Whether `admit` would allow the request now."""
        try:
            self.admit(request, scope)
        except Denied:
            return False
        return True

    def admit(self, request: web.Request, scope: Scope) -> str:
        """Require `scope` and return the caller's name, "" for an anonymous one. Raises Denied."""
        caller = self._caller(request)
        if max(caller.scope if caller else 0, self._anonymous_scope(request)) >= scope:
            return caller.name if caller else ""
        if _bearer(request) is None and self._sent_groups(request) and self.is_same_origin(request):
            if not self.has_ledger:
                raise Denied(503, NO_LEDGER, is_undecided=True)
            lacking = (
                f"this needs the scope {scope.name.lower()}, which none of your groups has (http.groups)"
            )
            raise Denied(403, lacking)
        if scope is Scope.READ:
            raise Denied(401, READING_NEEDS_TOKEN)
        if caller is not None:
            raise Denied(403, f"this needs a token of scope {scope.name.lower()}; yours has a lower scope")
        raise Denied(
            401,
            f"this needs a token of scope {scope.name.lower()} (http.tokens in the config): {SEND_TOKEN}",
        )

    def allows_status_code(self, request: web.Request) -> bool:
        """Whether the status URL answers this request although it may not read. A wrong token gets 401."""
        return self._anonymous_read is not False and _bearer(request) is None

    def caller_with(self, request: web.Request, scope: Scope) -> str:
        """Like `admit`, but return "" for a caller without `scope`."""
        try:
            return self.admit(request, scope)
        except Denied:
            return ""

    def is_proxy(self, remote: str) -> bool:
        """Whether the address of a connection is trusted. X-Forwarded-For never counts: clients send it."""
        if not self._proxies or not remote:
            return False
        address = ipaddress.ip_address(remote)
        # A socket for both families shows an IPv4 client as ::ffff:10.0.1.5.
        forms = (address, getattr(address, "ipv4_mapped", None) or address)
        return any(one in network for network in self._proxies for one in forms)

    def person(self, request: web.Request) -> str:
        """The user name that a trusted proxy sent, or ""."""
        return clean(self._from_proxy(request, self._user_header), AUTHOR_MAX)

    def proxy_user(self, request: web.Request) -> Caller | None:
        """The user of a trusted proxy, if a group gives them a scope."""
        found = self._groups.named_in(self._sent_groups(request)) if self._groups and self.has_ledger else []
        if not found:
            return None
        scope, group = max((Scope[scope.upper()], group) for group, scope in found)
        return Caller(self.person(request) or clean(group, AUTHOR_MAX // 2), scope)

    def listed_origin(self, request: web.Request) -> str:
        """The origin of the request if `http.cors_origins` has it, or ""."""
        sent = request.headers.get("Origin", "")
        return sent if sent in self.cors_origins else ""

    def is_same_origin(self, request: web.Request) -> bool:
        """False for a write that another site makes a browser send, and for a read by its scripts.

        For the login of a proxy this is the only defence against CSRF, because its cookie need not be
        SameSite. A proxy may rewrite Host, so the configured URLs are accepted as origins too.
        """
        headers = request.headers
        if request.method in _READS and "Origin" not in headers:
            return True
        sent = headers.get("Origin", headers.get("Referer"))
        origin = _origin(sent) if sent else None
        if origin in self._origins:
            return True
        if headers.get("Sec-Fetch-Site") in ("cross-site", "same-site"):
            return False
        # A request with none of these headers is from a program.
        return sent is None or (origin is not None and urlsplit(sent).netloc == headers.get("Host", ""))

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
        is_open = self._anonymous_read or (self._local_reader and self._local_reader.has_sent(request))
        return Scope.READ if is_open and _bearer(request) is None else 0

    def _from_proxy(self, request: web.Request, header: str) -> str:
        """A header from a trusted proxy. A repeated header is ignored, since one copy is the client's."""
        values = request.headers.getall(header, []) if header else []
        if len(values) != 1 or not self.is_proxy(request.remote or ""):
            return ""
        sent = values[0].encode(errors="surrogateescape")
        try:
            return sent.decode()
        except UnicodeDecodeError:
            return sent.decode("latin-1")

    def _sent_groups(self, request: web.Request) -> str:
        return self._from_proxy(request, self._groups.header) if self._groups else ""

    def _caller(self, request: web.Request) -> Caller | None:
        """The bearer token alone, or else the highest of proxy, cookie and password. Raises Denied."""
        if (presented := _bearer(request)) is not None:
            if token := self._token_of(presented):
                return _holder_of(token)
            unknown = "unknown token; check http.tokens in the configuration"
            raise Denied(401, unknown if self.has_ledger else NO_LEDGER, is_undecided=not self.has_ledger)
        basic = self._token_of(password) if (password := self._basic_token(request)) else None
        tokens = (self._token_of_cookie(request.cookies.get(COOKIE, "")), basic)
        callers = filter(None, (self.proxy_user(request), *(_holder_of(one) for one in tokens if one)))
        caller = max(callers, key=lambda one: one.scope, default=None)
        if caller is None or self.is_same_origin(request):
            return caller
        # karma's proxy adds the password, and forwards its own Origin with the browser's Sec-Fetch-Site.
        if basic and request.headers.get("Sec-Fetch-Site") == "same-origin":
            return _holder_of(basic)
        if request.method in _READS:
            return None
        raise Denied(403, FOREIGN_PAGE)

    def _basic_token(self, request: web.Request) -> str:
        """The basic authentication password under /api/v2, if it is a token and so not meant for a proxy.

        A browser resends it automatically, so its origin is checked like that of a cookie.
        """
        scheme, _, encoded = request.headers.get("Authorization", "").partition(" ")
        if scheme.lower() != "basic" or not request.path.startswith(self._basic_path):
            return ""
        try:
            password = base64.b64decode(encoded.strip(), validate=True).partition(b":")[2].decode()
        except ValueError:
            return ""
        matches = sum(_same(password, one.token.reveal()) for one in self._configured)
        return password if matches or password.startswith(HOST_TOKEN_PREFIX) else ""

    def _token_of(self, presented: str) -> Token | None:
        """Find the token. Every token is compared, so that timing does not reveal which one matched."""
        found = None
        for token in self._tokens:
            if _same(presented, token.token.reveal()):
                found = token
        return found if presented else None

    def _token_of_cookie(self, cookie: str) -> Token | None:
        """None for a forged or expired cookie."""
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
        return found if expires > self._now_wall() else None


def author(request: web.Request, given: str = "", caller: str = "") -> str:
    """The author to record for a change: `Jane (ops-lead)`.

    The user name from a trusted proxy overrides `given`. `caller` defaults to the token's name.
    """
    caller = caller or request[CALLER]
    given = request[PERSON] or given.removesuffix(f" ({caller})")  # an update sends back what was listed
    name = clean(given, AUTHOR_MAX)
    if not name or name == caller:
        return clean(caller, AUTHOR_MAX)
    return clean(f"{clean(given, AUTHOR_MAX - len(caller) - 3)} ({caller})", AUTHOR_MAX)


def _holder_of(token: Token) -> Caller:
    return Caller(token.name, Scope[token.scope.upper()])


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
    """The bearer token, if any."""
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
