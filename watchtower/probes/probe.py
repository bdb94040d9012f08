"""The state of one probe: its deadline, phase timings, what it observed, and its conditions.

The probe of the running task is in `CURRENT`, because some events worth timing (name resolved, socket
created, handshake started) happen inside ssl, aiohttp and asyncio, which pass no context through.
"""

from __future__ import annotations

import json
import signal
import socket
import ssl
import threading
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from types import FrameType
from typing import Any, Final, TypeVar

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import clean, endpoint_text
from watchtower.core.model import Basis, Opinion, ResultKind
from watchtower.core.probing.conditions import Condition, Outcome, Unmet, describe, evaluate, may_take_long
from watchtower.core.probing.excerpts import SECRET_MIN
from watchtower.core.records.certificates import Validity
from watchtower.core.settings import Service
from watchtower.core.status import Clock, Trouble
from watchtower.outbound.threads import Jobs
from watchtower.probes.attempts import Attempts, RecordingSocket, ip_of

_Key = TypeVar("_Key", bound=Hashable)

PHASES: Final = {
    "resolve": "resolving the name",
    "connect": "connecting",
    "tls": "in the TLS handshake",
    "first_byte": "waiting for the answer",
    "transfer": "reading the answer",
    "login": "logging in",
    "query": "waiting for the result of the query",
    "run": "running the program",
}
"""The phases of a probe in order, each with its wording in error messages."""
DIAGNOSIS_MAX_S: Final = 3.0
_FACTS: Final = {
    "time.dns": "resolve",
    "time.connect": "connect",
    "time.tls": "tls",
    "time.first_byte": "first_byte",
    "time.transfer": "transfer",
    "time.login": "login",
    "time.query": "query",
}
"""The phase that each condition field measures."""

LIMIT_S: Final = 0.1
"""CPU time for all conditions of one probe together."""

SHORTAGE_REMEMBERED_S: Final = 10.0
HANG_REMEMBERED_S: Final = 900.0
"""A hanging read is remembered between probes, but not for ever, because its service may be removed."""
SLOW_LOOKUP_S: Final = 0.5
"""A working resolver seldom takes this long, and none gives up on a nameserver in less than a second."""


class Failure(Struct, frozen=True):
    """Why a probe failed. `unmet` lists all failed conditions, one per line, if there are several."""

    opinion: Opinion
    kind: ResultKind
    text: str
    unmet: str = ""
    basis: Basis = Basis.CONTENT
    is_unanswered: bool = False
    """An address was tried, and that was refused, rejected on the way, or timed out."""
    conditions: tuple[str, ...] = ()
    """As in Result."""
    untried: str = ""
    """Says which addresses of the host were not tried, if no connection was made."""


class Observation(Struct, frozen=True, kw_only=True):
    """What a probe function returns.

    Conditions are evaluated on `facts`. `kept` are the small facts that are stored in the Result, and `text`
    describes a success. `failure` always applies, and `default` unless a condition names the status
    (core/rules/response_status.py). With `is_server_error`, `default` is the server's own report of failure.
    `warnings` count like failed `warn` conditions.
    """

    text: str
    facts: Mapping[str, Any] = {}
    kept: Mapping[str, float | str] = {}
    failure: Failure | None = None
    default: Failure | None = None
    is_server_error: bool = False
    cause: Failure | None = None
    """The state that the service reports, and its failing components. They only add to a reason."""
    warnings: tuple[str, ...] = ()
    unmet_kind: ResultKind = ResultKind.CONDITION
    """The kind of failure for an unmet condition. It differs if the server only reports an upstream
    failure."""
    source: str = ""
    """What precedes the reason of an unmet condition: which message it is about, or a program's error."""
    has_failed_back: bool = False
    """The primary of a DNS name has just begun to serve it again."""


class ProbeRun:
    """Deadline, timings and connection details of one probe. A phase entered twice accumulates."""

    # Few probes set these. An object with 30 attributes of its own is much slower to create.
    local_error = ""
    """Set when this peer delayed the probe; a timeout is then inconclusive."""
    is_shortage_shared = True
    """False if the local error cannot affect other kinds of probes."""
    is_lookup_unanswered = False
    redirect_note = ""
    """`after a redirect to https://...` once a redirect was followed."""
    login_host = ""
    """The host whose login page the redirects have led to, unless the service accepts that."""
    alpn: tuple[str, ...] = ("http/1.1",)
    """Protocols that the next handshake offers. Strict mail servers reject clients that offer HTTP."""

    def __init__(
        self,
        clock: Clock,
        deadline_boot: float,
        expect: tuple[Condition, ...] = (),
        warn: tuple[Condition, ...] = (),
    ) -> None:
        self._clock = clock
        self.expect, self.warn = expect, warn
        self.conditions = expect + warn
        """The service's conditions, so that a probe can stop reading once they are decided."""
        self.service: Service | None = None
        """None in an auxiliary run."""
        self.secrets: tuple[str, ...] = ()
        """What to mask in the result, longest first."""
        self.begun = clock.now()
        self.budget_s = max(deadline_boot - self.begun.boot, 0.0)
        self.phase = ""
        self.overhead_s = 0.0
        """Time that counts towards the deadline but not towards the response time."""
        self.lookup_s = 0.0
        """Time spent waiting for this machine's resolver."""
        self.resolved: Sequence[str] = ()
        """All addresses of the name that is being connected to, best first."""
        self.unresolved = ""
        """`IPv4` or `IPv6` if the query for those addresses has failed, and the other has not."""
        self.attempts: Attempts = {}
        """The attempts to connect to them. It is empty once one has succeeded."""
        self.is_reached = False
        """The service has accepted a connection or answered, whatever happened afterwards."""
        self.is_reading = False
        """A Connection waits for data, or did so when the probe was cancelled."""
        self.address = ""
        self.by_proxy = False
        """The host being resolved and connected to is a proxy."""
        self.has_missed_certificate = False
        """A connection went to another address than the one whose certificate was in the cache."""
        self.certificates: dict[str, tuple[Validity, ...]] = {}
        self.is_verified = False
        """These two are as in Result."""
        self.ssl_object: ssl.SSLObject | None = None
        self._sockets: list[socket.socket] = []
        self._since_boot = self.begun.boot
        self._spent_s: dict[str, float] = {}

    def enter(self, phase: str) -> float:
        """End the current phase and start `phase` (a key of PHASES, or ""). Returns the boot time."""
        now_boot = self._clock.now().boot
        if self.phase:
            self._spent_s[self.phase] = self._spent_s.get(self.phase, 0.0) + now_boot - self._since_boot
        self.phase, self._since_boot = phase, now_boot
        return now_boot

    def add_timings(self, phase: str, began_boot: float, spent_s: Mapping[str, float]) -> None:
        """Add phases that libcurl measured since `began_boot`, and continue in `phase`."""
        for name, spent in spent_s.items():
            self._spent_s[name] = self._spent_s.get(name, 0.0) + spent
        self.phase, self._since_boot = phase, began_boot + sum(spent_s.values())

    def mask(self, secrets: Iterable[str]) -> None:
        """Mask these in the result too."""
        added = (one for one in secrets if len(one) >= SECRET_MIN)
        self.secrets = tuple(sorted(dict.fromkeys((*self.secrets, *added)), key=len, reverse=True))

    def restart_timings(self) -> None:
        """Count what has happened so far as overhead."""
        self.overhead_s += self.elapsed_s()
        self.phase, self.redirect_note, self._spent_s = "", "", {}

    def adopt(self, auxiliary: ProbeRun) -> None:
        """Take the secrets of an auxiliary run that can fail the probe, and what excuses its failure."""
        self.mask(auxiliary.secrets)
        self.lookup_s += auxiliary.lookup_s
        self.is_lookup_unanswered |= auxiliary.is_lookup_unanswered
        if auxiliary.local_error:
            self.local_error, self.is_shortage_shared = auxiliary.local_error, auxiliary.is_shortage_shared

    async def wait_for_file(self, reads: Jobs[_Key], key: _Key) -> Future[None]:
        """Run a read in a thread, and wait briefly for it as overhead. A read that hangs is not done."""
        import asyncio  # noqa: PLC0415 - every command that reads the configuration imports this module

        began_s = self.elapsed_s()
        reads.threads.keep(1)
        job = reads.join(key)
        if wait_s := min(job.fresh_for_s, self.left_s() / 2):
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await asyncio.wrap_future(job.future)
        self.overhead_s += self.elapsed_s() - began_s
        return job.future

    def note_certificate(self, server: str, chain: tuple[Validity, ...], *, is_verified: bool) -> None:
        """Record what a server has presented. `server` tells it from the others of this probe."""
        self.is_verified = is_verified and (self.is_verified or not self.certificates)
        self.certificates[server] = chain

    def new_connection(self) -> None:
        """Forget the details of the previous connection."""
        self.address, self.by_proxy, self.ssl_object, self._sockets = "", False, None, []
        self.resolved, self.unresolved, self.attempts = (), "", {}

    def note_address(self, host: str, port: int) -> None:
        """Record the address being probed."""
        self.address = format_address((host, port))

    def open_socket(self, family: int, kind: int, proto: int, address: tuple[Any, ...]) -> socket.socket:
        """A socket that is about to connect to `address`."""
        self.address = format_address(address)
        ip = ip_of(address)
        self.attempts[ip] = 0
        try:
            sock = RecordingSocket(family, kind, proto)
        except OSError as error:
            self.attempts[ip] = error.errno or 0
            raise
        sock.attempts, sock.ip = self.attempts, ip
        self._sockets.append(sock)
        return sock

    def connected(self) -> None:
        """Record the address of the socket that won the connection race."""
        for sock in self._sockets:
            try:
                self.address = format_address(sock.getpeername())
            except OSError:
                continue
        self._sockets, self.attempts = [], {}

    @property
    def ip(self) -> str:
        """The probed address without its port; "" before a connection was tried."""
        return self.address.rpartition(":")[0].strip("[]")

    def elapsed_s(self) -> float:
        """Seconds since the probe began, excluding overhead."""
        return self._clock.now().boot - self.begun.boot - self.overhead_s

    def left_s(self, now_boot: float | None = None) -> float:
        """Seconds until the deadline, from now or from `now_boot`; 0.0 when it has passed."""
        at_boot = self._clock.now().boot if now_boot is None else now_boot
        return max(self.begun.boot + self.budget_s - at_boot, 0.0)

    def diagnosis_budget_s(self) -> float:
        """How much of the remaining time may be spent on finding the cause of a failure."""
        return min(self.left_s() * 0.8, DIAGNOSIS_MAX_S)

    def phases_ms(self) -> dict[str, float]:
        """Milliseconds of every phase that has ended."""
        # Rounding to a whole number is several times as fast as rounding to three places.
        return {phase: round(spent * 1e6) / 1000 for phase, spent in self._spent_s.items()}

    def times(self) -> dict[str, float]:
        """The `time` fields of conditions, in seconds."""
        # A skipped phase took no time, e.g. `resolve` for an IP address.
        spent = {fact: self._spent_s.get(phase, 0.0) for fact, phase in _FACTS.items()}
        return {"time": self.elapsed_s(), **spent}


CURRENT: Final[ContextVar[ProbeRun | None]] = ContextVar("watchtower_probe", default=None)


@contextmanager
def auxiliary_run(clock: Clock, budget_s: float, expect: tuple[Condition, ...] = ()) -> Iterator[ProbeRun]:
    """Make a separate ProbeRun current, for a request that must not count in the probe's timings."""
    run = ProbeRun(clock, clock.now().boot + budget_s, expect)
    token = CURRENT.set(run)
    try:
        yield run
    finally:
        CURRENT.reset(token)


def socket_factory(info: tuple[int, int, int, str, tuple[Any, ...]]) -> socket.socket:
    """Create a socket for aiohappyeyeballs and register it with the current probe."""
    family, kind, proto, _, address = info
    run = CURRENT.get()
    if run is None:
        return socket.socket(family, kind, proto)
    return run.open_socket(family, kind, proto, address)


def format_address(address: tuple[Any, ...]) -> str:
    """Format a socket address as `192.0.2.1:80` or `[2001:db8::1]:80`."""
    return endpoint_text(address[0], address[1])


def json_facts(document: bytes | str) -> dict[str, Any]:
    """The `json` fact of a response, or `json.error` if it cannot be parsed."""
    try:
        return {"json": msgspec.json.decode(document)}
    except (ValueError, RecursionError) as error:
        if "NaN" not in str(document) and "Infinity" not in str(document):
            return {"json.error": clean(str(error))}
    try:  # Python and JavaScript programs emit NaN and Infinity
        return {"json": json.loads(document)}
    except (ValueError, RecursionError) as error:
        return {"json.error": clean(str(error))}


# ---- Conditions


class ConditionTimeoutError(Exception):
    """A condition exceeded LIMIT_S. The message names it."""


class _TimeoutHandler:
    """The SIGVTALRM handler. A signal that arrives after the evaluation is ignored."""

    evaluating = ""

    def __call__(self, _number: int, _frame: FrameType | None) -> None:
        if self.evaluating:
            raise ConditionTimeoutError(f"did not finish within {LIMIT_S * 1000:.0f} ms: {self.evaluating}")


_HANDLER: Final = _TimeoutHandler()


def unmet(
    conditions: Sequence[Condition], facts: Mapping[str, Any], secrets: Sequence[str] = ()
) -> list[Unmet]:
    """Return the conditions that do not hold. Raises ConditionTimeoutError, unless one certainly fails.

    `re` checks for signals while it searches, so a timer can interrupt a runaway regular expression. The
    timer counts CPU time, so a busy machine does not trigger it. Only the main thread receives signals; in
    other threads there is no limit.
    """
    failed: dict[int, list[Outcome]] = {}
    limited = []
    for index, condition in enumerate(conditions):
        if may_take_long(condition):
            limited.append(index)
        elif outcomes := evaluate(condition, facts):
            failed[index] = outcomes
    if not (failed or limited):
        return []
    try:
        if limited:
            with cpu_limit():
                for index in limited:
                    _HANDLER.evaluating = conditions[index].text
                    failed[index] = evaluate(conditions[index], facts)
    except ConditionTimeoutError:
        if not any(line and all(one.holds is False for one in line) for line in failed.values()):
            raise
    return [
        replace(describe(conditions[at], failed[at], facts, secrets), place=at)
        for at in sorted(failed)
        if failed[at]
    ]


@contextmanager
def cpu_limit(what: str = "") -> Iterator[None]:
    """Raise ConditionTimeoutError in a block that evaluates `what` for too long, if in the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    if signal.getsignal(signal.SIGVTALRM) is not _HANDLER:
        signal.signal(signal.SIGVTALRM, _HANDLER)
    _HANDLER.evaluating = what
    # The timer repeats, because Python ignores an error that is raised in a destructor.
    signal.setitimer(signal.ITIMER_VIRTUAL, LIMIT_S, LIMIT_S)
    try:
        yield
    finally:
        _HANDLER.evaluating = ""
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)


# ---- Local resources


class Resources:
    """Tracks shortages in this process: descriptors, local ports, memory, threads."""

    def __init__(self) -> None:
        self._shortage = ""
        self._shortage_boot = float("-inf")
        self._hung = ""
        self._hung_boot = float("-inf")
        self._is_read: Callable[[], bool] = lambda: True

    def note_shortage(self, what: str, now_boot: float) -> None:
        """Record a shortage; `what` is the message."""
        self._shortage, self._shortage_boot = what, now_boot

    def note_hung_file(self, which: str, now_boot: float, is_read: Callable[[], bool]) -> str:
        """Record that a file does not respond until `is_read`, and return the message."""
        self._hung, self._hung_boot = f"this peer cannot read {which}: it does not respond", now_boot
        self._is_read = is_read
        return self._hung

    def trouble(self, now_boot: float) -> Trouble:
        """The current shortage or, failing that, a hanging file."""
        if now_boot - self._shortage_boot < SHORTAGE_REMEMBERED_S:
            return Trouble(reason=self._shortage)
        remembered_s = SHORTAGE_REMEMBERED_S if self._is_read() else HANG_REMEMBERED_S
        if now_boot - self._hung_boot < remembered_s:
            return Trouble(reason=self._hung, is_hung_file=True)
        return Trouble()
