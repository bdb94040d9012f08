"""What an exception says about an attempt. Its own text contains URLs, and therefore secrets."""

from __future__ import annotations

import errno
import re
import smtplib
import traceback
from typing import Final

import requests
import urllib3.exceptions

from watchtower.core.meanings import AttemptCause
from watchtower.errors import DeliveryError
from watchtower.outbound.failures import NO_ANSWER, causes, is_timeout, network_phrase, proxy_phrase

_TUNNEL_STATUS: Final = re.compile(r"Tunnel connection failed: ([0-9]{3})")
"""http.client reports the proxy's answer to CONNECT only in this text."""
_PHRASES: Final[dict[type[BaseException], str]] = {
    urllib3.exceptions.NewConnectionError: "no connection",
    urllib3.exceptions.ConnectTimeoutError: "no connection in time",
    urllib3.exceptions.ReadTimeoutError: NO_ANSWER,
    urllib3.exceptions.ProtocolError: "the connection broke off",
    TimeoutError: NO_ANSWER,
    smtplib.SMTPServerDisconnected: "the server hung up",
}
"""Phrases for errors that outbound/failures.py does not describe, or describes only as a timeout."""


class Fenced(OSError):  # noqa: N818 - it is a decision, not a fault
    """The claim has expired or was taken over. Nothing was sent."""


class ProxyFailedError(requests.ConnectionError):
    """The request did not get past the proxy. The text names the proxy, and holds no secret."""


def phrase(error: BaseException) -> str:
    """The cause of `error` as a fixed phrase."""
    if isinstance(error, ProxyFailedError):
        return str(error)
    if any(isinstance(cause, Fenced) for cause in causes(error)):
        return "the claim expired"
    kind = _kind(error)
    return _PHRASES[kind] if kind else network_phrase(error) or "an unexpected error"


def is_unanswered(error: BaseException) -> bool:
    """True if time ran out while waiting for an answer, and not for a connection."""
    return _kind(error) in (urllib3.exceptions.ReadTimeoutError, TimeoutError)


def _kind(error: BaseException) -> type[BaseException] | None:
    """The first key of _PHRASES that has led to `error`, unless outbound/failures.py knows more."""
    if network_phrase(error) and not is_timeout(error):
        return None
    chain = list(causes(error))
    return next((kind for kind in _PHRASES if any(isinstance(cause, kind) for cause in chain)), None)


def phrase_through_proxy(proxy: str, error: BaseException) -> str:
    """The reason why the connection through `proxy` failed."""
    if isinstance(error, requests.exceptions.InvalidSchema):
        return f"{proxy} needs SOCKS, which is not installed: pip install PySocks"
    if isinstance(error, requests.exceptions.InvalidURL | urllib3.exceptions.LocationValueError):
        return f"the URL of {proxy} is not valid"
    for cause in causes(error):
        if answer := _TUNNEL_STATUS.match(str(cause)):
            return f"{proxy} answers HTTP {answer[1]}"
    return proxy_phrase(proxy, error) or f"{phrase(error)}, through {proxy}"


def own_fault(error: BaseException) -> str:
    """Like `phrase`, but reports anything other than a network error as an internal error."""
    if is_internal(error):
        return f"watchtower itself failed ({type(error).__name__})"
    return str(error) if isinstance(error, DeliveryError) else phrase(error)


def cause_of(error: BaseException) -> AttemptCause:
    """What `own_fault` says, as a value."""
    if is_internal(error):
        return AttemptCause(is_own_fault=True)
    return AttemptCause(is_unanswered=isinstance(error, OSError) and is_unanswered(error))


def is_internal(error: BaseException) -> bool:
    """True if neither the network nor the channel's configuration has caused `error`."""
    if isinstance(error, OSError):
        # The C library reports a time outside the range of the calendar as EOVERFLOW.
        return error.errno == errno.EOVERFLOW
    return not isinstance(error, DeliveryError)


def is_raised_in(error: BaseException, functions: frozenset[str]) -> bool:
    """True when the exception came out of one of these functions."""
    frames = (frame for cause in causes(error) for frame, _ in traceback.walk_tb(cause.__traceback__))
    return any(frame.f_code.co_name in functions for frame in frames)
