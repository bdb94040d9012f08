"""Runs the probes of a kind from another package, and keeps its bugs from becoming a status.

They get a thread with an event loop and Tools of their own. One that blocks then holds up neither the other
kinds nor, without workers or while a form tries a service, the peer itself.
"""

from __future__ import annotations

import asyncio
import errno
import importlib
import logging
import math
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Final, TypeVar

import msgspec
from msgspec.structs import replace

from watchtower.core.formatting import clean
from watchtower.core.keys import Section
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.secret import secrets_in
from watchtower.core.targets import Target
from watchtower.outbound.threads import NoThreadError, Threads
from watchtower.probes.failures import FAILURES, LOCAL_ERRORS, LocalError, ProtocolError
from watchtower.probes.kind import Field, Probe, ProbeKind
from watchtower.probes.kinds.packages import INSTALLED, described
from watchtower.probes.net.certificates import verification_failure
from watchtower.probes.net.tls import certificate_facts
from watchtower.probes.probe import Failure, Observation, ProbeRun
from watchtower.probes.tools import Tools

log = logging.getLogger(__name__)

GRACE_S: Final = 0.5
"""How long after its deadline a probe is waited for. It needs a moment to be cancelled."""
UNFINISHED_MAX: Final = 4
"""A service is not probed while this many of its probes still run, or have left a thread running."""
KEPT_BYTES_MAX: Final = 8_192
TICK_S: Final = 0.1
BLOCKED_S: Final = 0.5
"""After its loop was blocked for this long, the times of a probe say nothing about the service."""
_NO_THREAD: Final = LOCAL_ERRORS[errno.EAGAIN]
_TYPES: Final[dict[str, type | tuple[type, ...]]] = {
    **dict.fromkeys(("status", "duration", "seconds", "number"), (int, float)),
    **dict.fromkeys(("text", "ip"), str),
    "enum": (str, bool),
    "answers": tuple,
}

_T = TypeVar("_T")
_Work = list[Future[Any]]
"""A probe and what it has given to threads."""
_WORK: Final[ContextVar[_Work]] = ContextVar("watchtower_package_work")


class PackageProbes:
    """The thread of one kind. Creating it blocks, and raises InvalidValue."""

    def __init__(self, name: str, new_tools: Callable[[], Tools]) -> None:
        self._kind = kind = INSTALLED.load(name)
        self._probe = _probe_of(kind)
        self._who = f"the probe of the package {INSTALLED.entry(name).project}"
        self._secret_fields = [key.field for key in Section(kind.target).keys.values() if key.secret]
        self._tools = new_tools()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._serving: Future[None] = Future()
        self._unfinished: dict[str, list[_Work]] = {}
        self._is_closed = False

    async def probe(self, target: Target, _tools: Tools, run: ProbeRun) -> Observation:
        """Probe in the thread. Raises FAILURES: a LocalError, unless the service is at fault."""
        run.mask(self._secrets(target))
        loop = self._started_loop()
        work = self._new_work(run.service.name if run.service else "")
        token = _WORK.set(work)
        try:
            outcome = asyncio.run_coroutine_threadsafe(
                self._in_thread(target, run, work, time.monotonic()), loop
            )
        finally:
            _WORK.reset(token)
        try:
            async with asyncio.timeout(run.left_s() + GRACE_S):
                observed = await asyncio.wrap_future(outcome)
        except TimeoutError:
            raise LocalError(f"{self._who} blocks its event loop, or ignores its timeout") from None
        finally:
            loop.call_soon_threadsafe(work[0].cancel)  # only a probe that has not begun is cancelled
        if isinstance(observed, BaseException):
            raise observed
        return observed

    async def close(self) -> None:
        """End the thread, unless it is blocked."""
        if self._loop is not None:
            self._loop.call_soon_threadsafe(self._stop)
            with suppress(TimeoutError):
                await asyncio.wait_for(asyncio.wrap_future(self._serving), 2 * GRACE_S)

    def _secrets(self, target: Target) -> Iterator[str]:
        """The package need not list its secrets in `Target.secrets`."""
        yield from (secret.reveal() for secret in secrets_in(target))
        for field in self._secret_fields:
            yield from _texts_in(getattr(target, field))

    def _new_work(self, service: str) -> _Work:
        """Raises LocalError if earlier probes of the service pile up."""
        earlier = self._unfinished.get(service, ())
        left = self._unfinished[service] = [one for one in earlier if not all(map(Future.done, one))]
        if len(left) >= UNFINISHED_MAX:
            raise LocalError(f"{self._who} hangs: {len(left)} earlier ones have not ended")
        left.append([Future()])
        return left[-1]

    def _started_loop(self) -> asyncio.AbstractEventLoop:
        if self._loop is None:
            loop = asyncio.new_event_loop()
            loop.set_default_executor(_Executor())
            loop.set_exception_handler(self._log_unhandled)
            self._serving = Threads(self._kind.name).submit(lambda: self._serve(loop))
            if self._serving.done():
                loop.close()
                raise LocalError(_NO_THREAD)
            self._loop = loop
        return self._loop

    # ---- In the thread

    def _serve(self, loop: asyncio.AbstractEventLoop) -> None:
        while not self._is_closed:
            with suppress(SystemExit, KeyboardInterrupt):  # asyncio lets these of any task end the loop
                loop.run_forever()
        loop.run_until_complete(self._clean_up())
        loop.close()

    def _stop(self) -> None:
        self._is_closed = True
        asyncio.get_running_loop().stop()

    async def _clean_up(self) -> None:
        if tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks, timeout=GRACE_S)
        with suppress(Exception):  # the package may share an object whose `close` fails
            await self._tools.close()

    def _log_unhandled(self, _loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """The default handler would log the message of the exception."""
        if error := context.get("exception"):
            log.debug("a task of %s failed: %s", self._who, described(error))

    async def _in_thread(
        self, target: Target, run: ProbeRun, work: _Work, submitted_s: float
    ) -> Observation | BaseException:
        """The error is returned, so that its TimeoutError is not taken for that of the caller."""
        if not work[0].set_running_or_notify_cancel():
            return asyncio.CancelledError()
        lag = _Lag(submitted_s)
        try:
            async with asyncio.timeout(run.left_s()) as limit:
                observed = await self._probe(target, self._tools, run)
            if limit.expired():  # the probe has swallowed its cancellation
                return self._judged(TimeoutError(), run, lag.worst_s())
            if flaw := _flaw(observed):
                return LocalError(f"{self._who} returned {flaw}")
            if run.ssl_object is not None:  # this also has its expiry watched
                _, facts, kept = certificate_facts(self._tools, run)
                observed = replace(
                    observed, facts={**facts, **observed.facts}, kept={**kept, **observed.kept}
                )
            unclear = dict(_unclear(observed, self._kind.fields, is_late=lag.worst_s() > BLOCKED_S))
            return replace(observed, facts={**observed.facts, **unclear})
        except ssl.SSLCertVerificationError as error:
            name = getattr(run.ssl_object, "server_hostname", None) or "this host"
            text = clean(verification_failure(error, name, None, run.begun.wall))
            return Observation(text=text, failure=Failure(Opinion.DOWN, ResultKind.TLS, text))
        except BaseException as error:  # noqa: BLE001 - even sys.exit() is only a bug of this probe
            return self._judged(error, run, lag.worst_s())
        finally:
            lag.stop()
            work[0].set_result(None)

    def _judged(self, error: BaseException, run: ProbeRun, lag_s: float) -> BaseException:
        """`error` if it is evidence about the service, else a LocalError."""
        if isinstance(error, NoThreadError):
            return LocalError(_NO_THREAD)
        if not isinstance(error, TimeoutError):
            return (
                error if _is_explained(error, run) else LocalError(f"{self._who} failed: {described(error)}")
            )
        if lag_s > BLOCKED_S:
            return LocalError(f"{self._who} timed out while its event loop was blocked for {lag_s:.1f} s")
        # A Connection stays in `transfer` after a read, whatever the probe does next.
        if not run.phase or (run.phase == "transfer" and not run.is_reading):
            return LocalError(f"{self._who} timed out, and was not waiting for the service")
        return error


def _probe_of(kind: ProbeKind) -> Probe:
    try:
        return kind.probe if callable(kind.probe) else importlib.import_module(str(kind.probe)).probe
    except BaseException as error:  # noqa: BLE001 - even sys.exit() must not end this process
        raise INSTALLED.entry(kind.name).import_error(error) from None


def _is_explained(error: BaseException, run: ProbeRun) -> bool:
    """Whether an error is of the service or a shortage. A missing file and a failed decoding are neither."""
    if isinstance(error, (ProtocolError, LocalError, ConnectionError, socket.gaierror, ssl.SSLError)):
        return True
    if isinstance(error, UnicodeError):
        return run.phase == "resolve"
    if isinstance(error, OSError) and error.errno in LOCAL_ERRORS:
        return True
    return isinstance(error, FAILURES) and bool(run.phase) and getattr(error, "filename", None) is None


def _texts_in(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, tuple):
        for inner in value:
            yield from _texts_in(inner)


def _flaw(observed: object) -> str:
    """What is wrong with the value that a probe has returned, or ""."""
    if not isinstance(observed, Observation):
        return f"a {type(observed).__name__}, not an Observation"
    try:
        # A Struct does not check its arguments, and what cannot be encoded would end the worker.
        encoded = msgspec.msgpack.encode(replace(observed, facts=dict.fromkeys(observed.facts.keys())))
        msgspec.msgpack.decode(encoded, type=Observation)
    except (TypeError, ValueError, AttributeError, OverflowError, msgspec.MsgspecError):
        return "an Observation with a value of the wrong type"
    if len(msgspec.msgpack.encode(observed.kept)) > KEPT_BYTES_MAX:
        return f"more than {KEPT_BYTES_MAX} bytes in `kept`"
    failures = filter(None, (observed.failure, observed.default))
    if any(not isinstance(one.opinion, Opinion) or one.opinion is Opinion.UP for one in failures):
        return "a Failure that is neither down, degraded nor unknown"
    return ""


def _unclear(observed: Observation, fields: tuple[Field, ...], *, is_late: bool) -> Iterator[tuple[str, str]]:
    """Marks the facts on which a condition must be unknown, instead of failing."""
    facts = observed.facts
    for field in fields:
        if field.read_name or field.type not in _TYPES or field.name == "reachable":
            continue
        fact = facts.get(field.name)
        if fact is None:
            why = "" if f"{field.name}.error" in facts else "the probe did not report it"
        elif not isinstance(fact, _TYPES[field.type]) or (isinstance(fact, float) and math.isnan(fact)):
            why = "the probe reported an invalid value"
        else:
            why = "its event loop was blocked" if is_late and field.name.partition(".")[0] == "time" else ""
        if why and f"{field.name}.unclear" not in facts:
            yield f"{field.name}.unclear", why


class _Lag:
    """Measures the longest time for which the running loop was blocked, from `since_s` on."""

    def __init__(self, since_s: float) -> None:
        self._due_s = since_s
        self._worst_s = 0.0
        self._tick()

    def _tick(self) -> None:
        self._worst_s = self.worst_s()
        self._due_s = time.monotonic() + TICK_S
        self._timer = asyncio.get_running_loop().call_later(TICK_S, self._tick)

    def worst_s(self) -> float:
        """Including a tick that is overdue now."""
        return max(self._worst_s, time.monotonic() - self._due_s)

    def stop(self) -> None:
        """Stop measuring."""
        self._timer.cancel()


class _Executor(ThreadPoolExecutor):
    """For `asyncio.to_thread`. In a pool, calls that hang would starve other services and prevent an exit."""

    def __init__(self) -> None:
        super().__init__()
        self._daemons = Threads("package")

    def submit(self, call: Callable[..., _T], /, *args: Any, **kwargs: Any) -> Future[_T]:
        """Run `call` in a thread that counts as work of the current probe."""

        def contained() -> _T:
            try:
                return call(*args, **kwargs)
            except SystemExit as error:
                raise RuntimeError from error

        future = self._daemons.submit(contained)
        _WORK.get([]).append(future)
        return future
