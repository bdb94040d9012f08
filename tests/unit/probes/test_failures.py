"""Classification of exceptions: kind, message, and whether the error is local."""

from __future__ import annotations

import errno
import socket
import ssl

import pytest
from support.core.builders import instant

from watchtower.core.model import Instant, Opinion, ResultKind
from watchtower.probes.failures import ProtocolError, failure
from watchtower.probes.probe import ProbeRun


class StillClock:
    """A clock that always shows the same moment."""

    def now(self) -> Instant:
        """That moment."""
        return instant(100.0)


def probe_run(phase: str = "connect", address: str = "192.0.2.1:80") -> ProbeRun:
    """A probe of ten seconds that stands in `phase`."""
    made = ProbeRun(StillClock(), 110.0)
    made.enter(phase)
    made.address = address
    return made


@pytest.mark.parametrize(
    ("error", "kind", "text"),
    [
        (
            ConnectionRefusedError(errno.ECONNREFUSED, "x"),
            ResultKind.REFUSED,
            "connection refused by 192.0.2.1:80",
        ),
        (ConnectionResetError(errno.ECONNRESET, "x"), ResultKind.RESET, "connection reset while connecting"),
        (BrokenPipeError(errno.EPIPE, "x"), ResultKind.RESET, "connection reset while connecting"),
        (TimeoutError(), ResultKind.TIMEOUT, "timeout after 10.0 s while connecting"),
        (OSError(errno.ETIMEDOUT, "x"), ResultKind.TIMEOUT, "timeout after 10.0 s while connecting"),
        (OSError(errno.ENETUNREACH, "x"), ResultKind.UNREACHABLE, "network is unreachable"),
        (OSError(errno.EHOSTUNREACH, "x"), ResultKind.UNREACHABLE, "no route to host"),
        (OSError(errno.EACCES, "x"), ResultKind.UNREACHABLE, "this host does not permit the connection"),
        (OSError("something new"), ResultKind.UNREACHABLE, "something new"),
        (
            OSError("Multiple exceptions: [Errno 101] unreachable, [Errno 111] refused"),
            ResultKind.REFUSED,
            "connection refused by 192.0.2.1:80",
        ),
        (socket.gaierror(socket.EAI_NONAME, "x"), ResultKind.DNS, "name does not exist (NXDOMAIN)"),
        (socket.gaierror(socket.EAI_AGAIN, "x"), ResultKind.DNS, "no answer from DNS"),
        (socket.gaierror(socket.EAI_FAMILY, "odd"), ResultKind.DNS, "name not resolved: odd"),
        (
            ssl.SSLError(1, "[SSL] wrong version number"),
            ResultKind.TLS,
            "TLS failed: this port does not speak TLS (WRONG_VERSION_NUMBER)",
        ),
        (ssl.SSLError(1, "[SSL] tlsv9 alert odd (_ssl.c:1)"), ResultKind.TLS, "TLS failed: TLSV9_ALERT_ODD"),
        (ssl.SSLError(1, "something else"), ResultKind.TLS, "TLS failed: something else"),
        (ProtocolError("a\x00b\nc http://u:p@h/"), ResultKind.PROTOCOL, "ab c http://***@h/"),
        (UnicodeError("label too long"), ResultKind.DNS, "not a valid DNS name"),
        (EOFError(), ResultKind.RESET, "connection closed while connecting"),
    ],
)
def test_each_error_has_a_kind_and_a_line(error: Exception, kind: ResultKind, text: str) -> None:
    """These errors are attributed to the service: down."""
    found = failure(error, probe_run())
    assert (found.opinion, found.kind, found.text) == (Opinion.DOWN, kind, text)


@pytest.mark.parametrize(
    "number", [errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.EADDRNOTAVAIL]
)
def test_what_this_machine_lacks_is_its_own_fault(number: int) -> None:
    """Descriptors, buffers, memory, ports: unknown, with a text that names this peer."""
    for error in (OSError(number, "x"), OSError(f"Multiple exceptions: [Errno {number}] a, b")):
        found = failure(error, probe_run())
        assert (found.opinion, found.kind) == (Opinion.UNKNOWN, ResultKind.INCONCLUSIVE)
        assert found.text.startswith("this peer")


def test_a_timeout_of_our_own_making_is_inconclusive() -> None:
    """When this peer held the probe up, the deadline says nothing about the service."""
    held_up = probe_run("resolve")
    held_up.local_error = "all 32 resolver threads of this peer are busy"
    assert failure(TimeoutError(), held_up).opinion is Opinion.UNKNOWN
