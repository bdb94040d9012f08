"""Classifies socket, TLS, DNS and HTTP exceptions as probe failures.

Local errors (no descriptors, no free resolver thread) give unknown, never down. Exceptions that are not in
FAILURES are bugs and propagate.
"""

from __future__ import annotations

import errno
import os
import re
import socket
import ssl
from typing import Final

from msgspec.structs import replace

from watchtower.core.formatting import clean, endpoint_text, listed
from watchtower.core.model import EVIDENCE_TEXT_MAX, Opinion, ResultKind
from watchtower.core.probing.reasons import REFUSED, REFUSED_BY
from watchtower.probes.attempts import Attempts, tried, untried_note
from watchtower.probes.net.certificates import peer_certificate
from watchtower.probes.probe import PHASES, Failure, ProbeRun

_TLS: Final = {
    "WRONG_VERSION_NUMBER": "this port does not speak TLS",
    "RECORD_LAYER_FAILURE": "this port does not speak TLS",
    "HTTP_REQUEST": "this port does not speak TLS",
    "UNEXPECTED_EOF_WHILE_READING": "closed in the middle of the handshake",
    "UNSUPPORTED_PROTOCOL": "the server's TLS version is too old",
    "TLSV1_ALERT_PROTOCOL_VERSION": "no TLS version in common with the server",
    "SSLV3_ALERT_HANDSHAKE_FAILURE": "handshake rejected, possibly no cipher in common",
    "TLSV1_UNRECOGNIZED_NAME": "the server rejects the host name",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "the server says that our certificate has expired",
    "TLSV1_ALERT_NO_APPLICATION_PROTOCOL": "no ALPN protocol in common with the server",
    "DH_KEY_TOO_SMALL": "the server's key exchange is too weak",
}
"""Explanations of OpenSSL's reason codes."""
_CLIENT_CERT_EXPIRED: Final = "SSLV3_ALERT_CERTIFICATE_EXPIRED"
HANDSHAKE_FAILURE: Final = "SSLV3_ALERT_HANDSHAKE_FAILURE"
REFUSALS: Final = (
    HANDSHAKE_FAILURE, "TLSV13_ALERT_CERTIFICATE_REQUIRED",
    "SSLV3_ALERT_BAD_CERTIFICATE", "SSLV3_ALERT_NO_CERTIFICATE",
    "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE", "SSLV3_ALERT_CERTIFICATE_UNKNOWN",
    "SSLV3_ALERT_CERTIFICATE_REVOKED", "TLSV1_ALERT_UNKNOWN_CA", "TLSV1_ALERT_ACCESS_DENIED",
)  # fmt: skip
"""Alerts that servers send for a missing or rejected client certificate."""
CLIENT_CERT_REQUIRED: Final = "the server requires a client certificate"
_CLIENT_CERT_REJECTED: Final = "the server does not accept our client certificate"

_UNNAMED: Final = re.compile(r"\[SSL\] (.+?)(?: \(|$)")
"""Extracts a reason that the ssl module has no name for."""

LOCAL_ERRORS: Final = {
    errno.EMFILE: "this peer has no free file descriptor",
    errno.ENFILE: "this peer's machine has no free file descriptor",
    errno.ENOBUFS: "this peer's machine has no socket buffers left",
    errno.ENOMEM: "this peer's machine has no memory left",
    errno.EAGAIN: "this peer cannot start another thread",
    errno.EADDRNOTAVAIL: "this peer has no free local port",
}
_UNREACHABLE: Final = {
    errno.ENETUNREACH: "network is unreachable",
    errno.EHOSTUNREACH: "no route to host",
    errno.ENETDOWN: "network is down",
    errno.EHOSTDOWN: "host is down",
    errno.EACCES: "this host does not permit the connection",
    errno.EPERM: "this host does not permit the connection",
}
_DNS: Final = {
    socket.EAI_NONAME: "name does not exist (NXDOMAIN)",
    getattr(socket, "EAI_NODATA", -5): "name has no address",
    socket.EAI_AGAIN: "no answer from DNS",
    socket.EAI_FAIL: "DNS server failed",
}
_ADDRESSES_SHOWN: Final = 2


class ProtocolError(Exception):
    """The response violates the protocol. The message is shown to users."""


class RefusalError(ProtocolError):
    """The service refused the request with a valid response."""


class NoTlsError(RefusalError):
    """The server does not offer TLS. The session could go on without it, after `greeting`."""

    def __init__(self, text: str = "does not offer TLS", greeting: str = "") -> None:
        super().__init__(text)
        self.greeting = greeting


class TruncatedError(ProtocolError):
    """The service closed the connection in the middle of a response."""


class LocalError(Exception):
    """This peer could not run the probe. The message is shown to users."""


def headers_too_large(status: int) -> Exception:
    """The error for headers beyond a limit. Other clients may accept them, so only an error status fails."""
    text = "the response headers are larger than the probe can read"
    is_error = status >= 400 or status == 100  # `100 Continue` without end
    return ProtocolError(f"HTTP {status}; {text}") if is_error else LocalError(text)


FAILURES: Final = (
    OSError,
    ssl.SSLError,
    ProtocolError,
    LocalError,
    UnicodeError,
    EOFError,
)
"""Everything that a target can cause a probe to raise. TimeoutError is an OSError."""


def failure(error: BaseException, run: ProbeRun) -> Failure:
    """The failure for `error`, one of FAILURES, which ended `run`.

    Invariant: a LocalError, or a shortage on this peer, makes the result unknown and never down.
    """
    if run.attempts and isinstance(error, OSError):
        reason = _not_connected(error, run)
    else:
        reason = _classify(error, run)
    text = reason.text
    if _is_at_proxy(reason, run):
        text = clean(f"through the proxy: {text}")
    if run.redirect_note:
        text = with_redirect(text, run)
    return replace(reason, text=text)


def _not_connected(error: OSError, run: ProbeRun) -> Failure:
    """The failure of all attempts to connect. An address that was not tried is never blamed."""
    sent = tried(run.attempts)
    untried = untried_note(run.resolved, run.unresolved, run.attempts, sent)
    has_one_address = len({*run.resolved, *run.attempts}) == 1
    if not sent:
        reason = _without_route(error, run)
    elif has_one_address:
        reason = _classify(error, run)
        reason = replace(reason, is_unanswered=_is_unanswered(reason))
    else:
        reason = _of_addresses(sent, error, run)
    if untried and (run.unresolved or not has_one_address):
        reason = replace(reason, text=clean(f"{reason.text}; {untried}"))
    return replace(reason, untried=untried)


def _without_route(error: OSError, run: ProbeRun) -> Failure:
    # EADDRNOTAVAIL otherwise means a shortage of ports, which would make this peer unhealthy.
    numbers = [number or error.errno for number in run.attempts.values()]
    others = [number for number in numbers if number and number != errno.EADDRNOTAVAIL]
    if errno.EADDRNOTAVAIL in numbers and not others:
        return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, f"this peer has no route to {run.ip}")
    return _classify(OSError(others[0], os.strerror(others[0])) if others else error, run)


def _of_addresses(sent: Attempts, error: OSError, run: ProbeRun) -> Failure:
    """One failure that names each address with its error. `error` stands for those without their own."""
    port = int(run.address.rpartition(":")[2])
    run.address = ""  # the texts get their addresses below
    ips_by_reason: dict[Failure, list[str]] = {}
    for ip, number in sent.items():
        reason = _classify(OSError(number, os.strerror(number)) if number else error, run)
        ips_by_reason.setdefault(reason, []).append(ip)
    reasons = sorted(ips_by_reason, key=_precedence)
    first = reasons[0]
    run.note_address(ips_by_reason[first][0], port)
    if first.opinion is Opinion.UNKNOWN:
        return first
    texts = []
    for reason in reasons:
        addresses = [endpoint_text(ip, port) if port else ip for ip in ips_by_reason[reason]]
        shown = listed(addresses, _ADDRESSES_SHOWN if len(reasons) == 1 else 1)
        is_refusal = reason.kind is ResultKind.REFUSED
        texts.append(f"{reason.text} by {shown}" if is_refusal else f"{reason.text} ({shown})")
    return replace(first, text=clean("; ".join(texts)), is_unanswered=all(map(_is_unanswered, reasons)))


def _precedence(reason: Failure) -> tuple[bool, ...]:
    """A shortage on this peer comes first, then the timeout that ended the probe, then a refusal."""
    return (
        reason.opinion is not Opinion.UNKNOWN,
        reason.kind is not ResultKind.TIMEOUT,
        reason.kind is not ResultKind.REFUSED,
    )


def _classify(error: BaseException, run: ProbeRun) -> Failure:
    """The order matters: the first three are OSErrors too."""
    match error:
        case TimeoutError():
            reason = timed_out(run)
        case socket.gaierror():
            text = _DNS.get(error.errno or 0) or f"name not resolved: {error.strerror or error}"
            reason = _down(ResultKind.DNS, text)
        case ssl.SSLError():
            reason = _down(ResultKind.TLS, _tls(error, run))
        case OSError():
            reason = _from_errno(error, run)
        case LocalError():
            reason = Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, clean(str(error)))
        case ProtocolError():
            reason = _down(_protocol_kind(error), str(error))
        case UnicodeError():
            reason = _down(ResultKind.DNS, "not a valid DNS name")
        case EOFError():
            reason = _in_phase(ResultKind.RESET, "connection closed", run)
        case _:
            reason = _down(ResultKind.PROTOCOL, f"{type(error).__name__}: {error}")
    return reason


def _protocol_kind(error: ProtocolError) -> ResultKind:
    if isinstance(error, TruncatedError):
        return ResultKind.RESET
    return ResultKind.STATUS if isinstance(error, RefusalError) else ResultKind.PROTOCOL


def _is_at_proxy(reason: Failure, run: ProbeRun) -> bool:
    """Whether the probe failed while it was looking for its proxy, or connecting through it."""
    is_connecting = run.by_proxy and run.phase in ("resolve", "connect")
    return is_connecting and reason.opinion is Opinion.DOWN and reason.kind is not ResultKind.PROTOCOL


def _is_unanswered(reason: Failure) -> bool:
    """Whether an attempt to connect was refused, rejected on the way, or timed out."""
    return reason.kind in (ResultKind.REFUSED, ResultKind.TIMEOUT) or reason.text in _UNREACHABLE.values()


def with_redirect(text: str, run: ProbeRun) -> str:
    """Clean `text` and append the redirect that was followed, if any."""
    return with_note(text, f", {run.redirect_note}" if run.redirect_note else "")


def with_note(text: str, note: str) -> str:
    """Clean `text`, and cut it so that `note` fits after it."""
    return clean(text, EVIDENCE_TEXT_MAX - len(note)) + note


def timed_out(run: ProbeRun) -> Failure:
    """A timeout that names its phase, or an inconclusive result if this peer caused it."""
    if run.local_error:
        return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, run.local_error)
    return _in_phase(ResultKind.TIMEOUT, f"timeout after {run.budget_s:.1f} s", run)


def _from_errno(error: OSError, run: ProbeRun) -> Failure:
    # The combined error of several addresses has the errnos only in its text. ECONNREFUSED has priority.
    known = (errno.ECONNREFUSED, *LOCAL_ERRORS, *_UNREACHABLE)
    number = error.errno or next((one for one in known if f"[Errno {one}]" in str(error)), 0)
    if number in LOCAL_ERRORS:
        run.local_error = LOCAL_ERRORS[number]
        return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, LOCAL_ERRORS[number])
    if isinstance(error, ConnectionRefusedError) or number == errno.ECONNREFUSED:
        return _down(ResultKind.REFUSED, f"{REFUSED_BY}{run.address}" if run.address else REFUSED)
    if isinstance(error, ConnectionError) or number in (errno.ECONNRESET, errno.EPIPE):
        return _in_phase(ResultKind.RESET, "connection reset", run)
    if number in _UNREACHABLE:
        return _down(ResultKind.UNREACHABLE, _UNREACHABLE[number])
    if number == errno.ETIMEDOUT:
        return timed_out(run)
    return _down(ResultKind.UNREACHABLE, error.strerror or str(error) or type(error).__name__)


def _in_phase(kind: ResultKind, what: str, run: ProbeRun) -> Failure:
    phase = PHASES.get(run.phase)
    return _down(kind, what + (f" while {phase}" if phase else ""))


def _down(kind: ResultKind, text: str) -> Failure:
    return Failure(Opinion.DOWN, kind, clean(text))


# ---- TLS


def reason_of(error: ssl.SSLError) -> str:
    """OpenSSL's reason code, or ""."""
    unnamed = _UNNAMED.match(error.strerror or "")
    return getattr(error, "reason", "") or (unnamed[1].upper().replace(" ", "_") if unnamed else "")


def client_refused(error: ssl.SSLError, *, got_server_cert: bool, has_client_cert: bool) -> str:
    """Describe `error` if the server rejected our client certificate or requires one; otherwise "".

    Before TLS 1.3 the same alert also means that there is no common cipher. In that case the server does not
    send its own certificate first.
    """
    reason = reason_of(error)
    if reason == _CLIENT_CERT_EXPIRED and has_client_cert:
        return f"{_TLS[reason]} ({reason})"
    if reason not in REFUSALS or (reason == HANDSHAKE_FAILURE and not got_server_cert):
        return ""
    return f"{_CLIENT_CERT_REJECTED} ({reason})" if has_client_cert else CLIENT_CERT_REQUIRED


def _tls(error: ssl.SSLError, run: ProbeRun) -> str:
    if run.ssl_object is not None:
        refused = client_refused(
            error,
            got_server_cert=peer_certificate(run.ssl_object) is not None,
            has_client_cert=getattr(run.ssl_object.context, "has_client_cert", False),
        )
        if refused:
            return f"TLS failed: {refused}"
    reason = reason_of(error)
    if not reason and isinstance(error, ssl.SSLZeroReturnError):  # how Python 3.11.2 reports it
        reason = "UNEXPECTED_EOF_WHILE_READING"
    known = _TLS.get(reason)
    return f"TLS failed: {known} ({reason})" if known else f"TLS failed: {reason or error.strerror or error}"
