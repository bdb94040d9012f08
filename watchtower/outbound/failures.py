"""Why a connection failed, as a fixed phrase. The texts of exceptions contain URLs, and therefore secrets."""

from __future__ import annotations

import errno
import socket
import ssl
from collections.abc import Iterator
from email.utils import parsedate_to_datetime
from typing import Final

from watchtower.core.diagnostics.doctor import Why
from watchtower.outbound.names import ResolverError
from watchtower.outbound.sockets import OUT_OF_DESCRIPTORS
from watchtower.outbound.threads import NoThreadError


class CaFileError(OSError):
    """The CA file could never be read. The message, if there is one, gives the cause."""


NO_ANSWER: Final = "no answer in time"
_BY_NUMBER: Final = {
    **dict.fromkeys(OUT_OF_DESCRIPTORS, "this peer has run out of file descriptors"),
    **dict.fromkeys((errno.ENOMEM, errno.ENOBUFS), "this peer has run out of memory"),
    **dict.fromkeys((errno.ENETUNREACH, errno.ENETDOWN), "the network is unreachable"),
    **dict.fromkeys((errno.EHOSTUNREACH, errno.EHOSTDOWN), "no route to the host"),
    **dict.fromkeys((errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT), "this host has no address to connect from"),
    **dict.fromkeys((errno.EACCES, errno.EPERM), "this host does not permit the connection"),
    errno.ETIMEDOUT: "no connection in time",
}
_BY_KIND: Final[tuple[tuple[type[BaseException], Why, str], ...]] = (
    (CaFileError, Why.OTHER, "the CA file cannot be read"),
    (NoThreadError, Why.OTHER, "this peer cannot start a thread"),
    (ssl.SSLCertVerificationError, Why.CERTIFICATE, "the certificate is not trusted"),
    (ssl.SSLError, Why.TLS, "the TLS handshake failed"),
    (socket.gaierror, Why.NO_NAME, "the name does not resolve"),
    (ConnectionRefusedError, Why.REFUSED, "connection refused"),
    (ConnectionResetError, Why.OTHER, "the connection was reset"),
    (ConnectionError, Why.OTHER, "the connection was closed"),
)


def network_phrase(error: BaseException) -> str:
    """The cause of `error`, or "" if it is not a failure of the network or of this host."""
    return NO_ANSWER if is_timeout(error) else _specific_phrase(error)


def is_timeout(error: BaseException) -> bool:
    """True if time ran out, and nothing more specific is known."""
    has_timed_out = any(isinstance(cause, TimeoutError) for cause in causes(error))
    return has_timed_out and not _specific_phrase(error)


def why_failed(error: BaseException) -> Why:
    """The kind of failure that `network_phrase` describes."""
    chain = list(causes(error))
    if any(isinstance(cause, ResolverError) for cause in chain):
        return Why.RESOLVER
    kinds = (why for kind, why, _ in _BY_KIND if any(isinstance(cause, kind) for cause in chain))
    return next(kinds, Why.OTHER)


def _specific_phrase(error: BaseException) -> str:
    chain = list(causes(error))
    if resolver := next((cause for cause in chain if isinstance(cause, ResolverError)), None):
        return str(resolver.strerror)
    for kind, _, text in _BY_KIND:
        if any(isinstance(cause, kind) for cause in chain):
            return text
    for cause in chain:
        if isinstance(cause, OSError) and cause.errno in _BY_NUMBER:
            return _BY_NUMBER[cause.errno]
    return ""


def proxy_phrase(proxy: str, error: BaseException) -> str:
    """Why the proxy of that name could not be connected to; "" if `error` does not say."""
    for cause in causes(error):
        if isinstance(cause, ConnectionRefusedError):
            return f"{proxy} refuses the connection"
        if isinstance(cause, ResolverError):
            return f"{cause.strerror} for the name of {proxy}"
        if isinstance(cause, socket.gaierror):
            return f"the name of {proxy} does not resolve"
    return ""


def at_last_known(why: str, trouble: str) -> str:
    """Append the resolver's `trouble`, if any, to `why`, because the address may be outdated."""
    return f"{why}, at the last known address: {trouble}" if trouble else why


def causes(error: BaseException) -> Iterator[BaseException]:
    """`error` and the exceptions that led to it."""
    seen: set[int] = set()
    queue = [error]
    while queue and len(seen) < 20:
        cause = queue.pop(0)
        if id(cause) in seen:
            continue
        seen.add(id(cause))
        yield cause
        inner = (cause.__cause__, cause.__context__, getattr(cause, "reason", None), *cause.args)
        queue += [item for item in inner if isinstance(item, BaseException)]


def retry_after_s(value: str, now_wall: float, max_s: float) -> float:
    """Seconds that a Retry-After header asks for (RFC 9110 section 10.2.3), at most `max_s`; 0 if none."""
    if not value:
        return 0.0
    try:
        is_number = value.strip().isdigit()
        seconds = float(value) if is_number else parsedate_to_datetime(value).timestamp() - now_wall
    except (TypeError, ValueError, OverflowError):
        return 0.0
    return min(max(seconds, 1.0), max_s)
