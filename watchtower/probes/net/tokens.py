"""Bearer tokens that change while a peer runs: from an OAuth2 endpoint, or from a file."""

from __future__ import annotations

import asyncio
import base64
import codecs
import math
from collections import defaultdict
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, urlencode

import msgspec
from msgspec import Struct

from watchtower.core.formatting import clean
from watchtower.core.model import EVIDENCE_TEXT_MAX
from watchtower.core.secret import Secret
from watchtower.core.status import Clock
from watchtower.outbound.threads import Jobs
from watchtower.probes.failures import FAILURES, LocalError, failure
from watchtower.probes.kinds.http import HttpTarget, OAuth2
from watchtower.probes.probe import ProbeRun, auxiliary_run

_MASKED_MAX: Final = 8
"""How many tokens of one source are masked. A cached or logged response can hold an earlier one."""
_TOKEN_WAIT_SHARE: Final = 0.9
_TOKEN_REQUEST_SHARE: Final = 0.7
"""Shares of a probe's remaining time: for obtaining a token, and for the token request itself."""
_TOKEN_RENEW_S: Final = 20.0
"""A token is renewed this long before it expires, but not before half its lifetime."""
_TOKEN_RETRY_S: Final = 2.0
"""How long a failed token request is cached."""
_TOKEN_LIFETIME_S: Final = 300.0
"""The lifetime of a token without `expires_in`."""
_TOKEN_LIFETIME_MAX_S: Final = 86_400.0
_URL_MIN: Final = 40
TOKEN_BYTES_MAX: Final = 16_384

Ask = Callable[[HttpTarget, ProbeRun], Awaitable[tuple[int, bytes]]]
"""Performs a request and returns status and body. Raises one of FAILURES."""


class _TokenResponse(Struct, frozen=True):
    """A token response (RFC 6749, 5.1)."""

    access_token: str
    expires_in: float | str | None = None


class _CachedToken(Struct, frozen=True):
    """A token, or why there is none."""

    until_boot: float
    token: Secret | None = None
    reason: str = ""


class Tokens:
    """Caches tokens by credentials or file. Neither tokens nor client secrets appear in any message."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._cache: dict[OAuth2, _CachedToken] = {}
        self._locks: dict[OAuth2, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._recent: dict[OAuth2 | str, tuple[Secret, ...]] = {}
        """The tokens of each source, the newest first."""
        self._file_reads = Jobs("files", self._read_file)
        self.file_problems: dict[str, str] = {}
        """By path, why the file has no token at present."""

    async def from_file(self, path: str, run: ProbeRun) -> Secret:
        """The token in the file, or else the last one that it held. Raises LocalError if it never had one."""
        if not (await run.wait_for_file(self._file_reads, path)).done():
            self.file_problems[path] = "the token file does not respond"
        if path not in self._recent:
            raise LocalError(self.file_problems.get(path, "the token file cannot be read"))
        tokens = self._recent[path]
        run.mask(one.reveal() for one in tokens)
        return tokens[0]

    def _read_file(self, path: str) -> None:
        try:
            self._remember(path, read_token_file(path))
            self.file_problems.pop(path, None)
        except ValueError as error:
            self.file_problems[path] = str(error)

    def _remember(self, source: OAuth2 | str, token: Secret) -> None:
        self._recent[source] = tuple(dict.fromkeys((token, *self._recent.get(source, ()))))[:_MASKED_MAX]

    async def token(self, oauth2: OAuth2, run: ProbeRun, ask: Ask) -> Secret:
        """Return a valid token. Raises LocalError: without one the probe is inconclusive."""
        began_boot = self._clock.now().boot
        try:
            async with asyncio.timeout(run.left_s() * _TOKEN_WAIT_SHARE), self._locks[oauth2]:
                cached = self._cache.get(oauth2)
                if cached is None or cached.until_boot <= self._clock.now().boot:
                    cached = self._cache[oauth2] = await self._fetch(oauth2, run, ask)
        except TimeoutError:
            raise LocalError(_no_token(oauth2, "no answer in time")) from None
        finally:
            run.overhead_s += self._clock.now().boot - began_boot
        if cached.token is None:
            raise LocalError(_no_token(oauth2, cached.reason))
        self._remember(oauth2, cached.token)
        run.mask(one.reveal() for one in self._recent[oauth2])
        return cached.token

    def forget(self, oauth2: OAuth2) -> None:
        """Drop a token that the service has rejected."""
        self._cache.pop(oauth2, None)

    async def _fetch(self, oauth2: OAuth2, run: ProbeRun, ask: Ask) -> _CachedToken:
        now_boot = self._clock.now().boot
        budget_s = run.left_s() * _TOKEN_REQUEST_SHARE
        with auxiliary_run(self._clock, budget_s) as token_run:
            try:
                async with asyncio.timeout(budget_s):
                    status, body = await ask(_token_target(oauth2), token_run)
            except FAILURES as error:
                reason = failure(error, token_run).text
                return _CachedToken(self._clock.now().boot + _TOKEN_RETRY_S, reason=reason)
        try:
            token, lifetime_s = _parse_token(status, body)
        except ValueError as error:
            return _CachedToken(self._clock.now().boot + _TOKEN_RETRY_S, reason=str(error))
        return _CachedToken(now_boot + max(lifetime_s - _TOKEN_RENEW_S, lifetime_s / 2), token)


def _parse_token(status: int, body: bytes) -> tuple[Secret, float]:
    """Return the token and its lifetime. Raises ValueError."""
    if not 200 <= status < 300:  # RFC 6749 says 200, but some providers answer 201
        raise ValueError(f"HTTP {status}{_oauth_error(body)}")
    try:
        granted = msgspec.json.decode(body, type=_TokenResponse, strict=False)
    except (ValueError, RecursionError):
        raise ValueError("the response contains no token") from None
    token = granted.access_token
    if not _is_valid(token):
        raise ValueError("the response contains an invalid token")
    return Secret(token), _lifetime_s(granted.expires_in)


def _token_target(oauth2: OAuth2) -> HttpTarget:
    """The request for a token (RFC 6749, 4.4.2). The secret is sent in one way only (2.3.1)."""
    form = {
        "grant_type": "client_credentials",
        "scope": oauth2.scope,
        "audience": oauth2.audience,
        "resource": oauth2.resource,
    }
    headers = {"Accept": "application/json", "Content-Type": "application/x-www-form-urlencoded"}
    if oauth2.client_secret is None:  # the certificate authenticates the client (RFC 8705, 2)
        form |= {"client_id": oauth2.client_id}
    elif oauth2.auth_method == "client_secret_post":
        form |= {"client_id": oauth2.client_id, "client_secret": oauth2.client_secret.reveal()}
    else:
        pair = f"{quote(oauth2.client_id, safe='')}:{quote(oauth2.client_secret.reveal(), safe='')}"
        headers["Authorization"] = f"Basic {base64.b64encode(pair.encode()).decode()}"
    return HttpTarget(
        url=oauth2.token_url,
        method="POST",
        body=urlencode({name: value for name, value in form.items() if value}),
        headers=tuple((name, Secret(value)) for name, value in headers.items()),
        follow_redirects=0,
        ca=oauth2.ca,
        cert=oauth2.cert,
        key=oauth2.key,
    )


def _no_token(oauth2: OAuth2, reason: str) -> str:
    # A long URL must leave room for the reason, which may name the key to set.
    url = clean(
        oauth2.token_url.partition("?")[0],
        max(EVIDENCE_TEXT_MAX - len(f"no token from : {reason}"), _URL_MIN),
    )
    return f"no token from {url}: {reason}"


def _oauth_error(body: bytes) -> str:
    """The error code of a refusal (RFC 6749, 5.2), if it is a single word."""
    try:
        value: Any = msgspec.json.decode(body)
    except (ValueError, RecursionError):
        return ""
    code = value.get("error") if isinstance(value, dict) else None
    return (
        f" ({code})" if isinstance(code, str) and len(code) <= 40 and code.replace("_", "").isalnum() else ""
    )


def _lifetime_s(expires_in: float | str | None) -> float:
    try:
        value = float(expires_in or _TOKEN_LIFETIME_S)
    except ValueError:
        value = _TOKEN_LIFETIME_S
    return _TOKEN_LIFETIME_S if math.isnan(value) else min(max(value, 1.0), _TOKEN_LIFETIME_MAX_S)


def _is_valid(token: str) -> bool:
    return token.isascii() and token.isprintable() and 0 < len(token) <= TOKEN_BYTES_MAX


def read_token_file(path: str) -> Secret:
    """The token in a file. Raises ValueError with the reason."""
    try:
        with Path(path).open("rb") as file:
            raw = file.read(2 * TOKEN_BYTES_MAX)
    except OSError as error:
        raise ValueError(f"the token file cannot be read ({error.strerror})") from None
    token = raw.removeprefix(codecs.BOM_UTF8).strip().decode("latin-1")
    if not token:
        raise ValueError("the token file is empty")
    if not _is_valid(token):
        raise ValueError("the token file is not one line of ASCII, up to 16 KiB")
    return Secret(token)
