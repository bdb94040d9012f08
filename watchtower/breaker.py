"""Circuit breakers: after too many failures, reject calls for a while, then allow one trial.

`Breaker` has the rules, and no clock: its caller asks for permission, makes the call and reports the outcome.
They are those of the npm package opossum, whose recorded traces the tests replay; the differences are in
docs/internals/alerting.md. Channels, the watchdog ping and cloud APIs use it. Probes do not: for them a
failure is the result. `CircuitBreaker` takes those steps for an application (docs/reference/breaker.md).
"""

from __future__ import annotations

import asyncio
import inspect
import logging
import threading
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import asynccontextmanager, contextmanager
from enum import StrEnum
from functools import wraps
from types import UnionType
from typing import Any, Final, TypeVar, Union, cast, get_args, get_origin

from msgspec import Struct
from msgspec.structs import asdict

from watchtower.core.model import Instant
from watchtower.core.settings import BreakerSettings
from watchtower.core.status import BreakerView

log = logging.getLogger(__name__)

WHY_MAX: Final = 120
_T = TypeVar("_T")
_Function = TypeVar("_Function", bound=Callable[..., Any])


class Position(StrEnum):
    """Whether calls pass: all, none, or one trial."""

    CLOSED = "closed"
    OPEN = "open"
    HALF_OPEN = "half-open"


class Event(StrEnum):
    """Events of a breaker. A timeout emits both TIMEOUT and FAILURE."""

    FIRE = "fire"
    REJECT = "reject"
    SUCCESS = "success"
    FAILURE = "failure"
    TIMEOUT = "timeout"
    FALLBACK = "fallback"
    OPEN = "open"
    HALF_OPEN = "half-open"
    CLOSE = "close"


MOVES: Final = frozenset({Event.OPEN, Event.HALF_OPEN, Event.CLOSE})
"""The events by which the position changes."""
COUNTED: Final = tuple(event for event in Event if event not in MOVES)
"""The events of calls."""

Listener = Callable[[Event, float], None]


class Purpose(StrEnum):
    """What a breaker protects."""

    CHANNEL = "channel"
    WATCHDOG = "watchdog"
    CLOUD = "cloud"


class Call(Struct):
    """An admitted call. It is done once it has completed, timed out or been cancelled.

    `successes` is the breaker's total when the call began.
    """

    ends_at: float
    timeout_s: float
    is_trial: bool
    is_done: bool = False
    successes: int = 0


class Breaker:
    """One breaker. Times are seconds of a monotonic clock.

    `listener` is called with each event and its time; it must not call the breaker.
    """

    def __init__(self, settings: BreakerSettings, now: float, listener: Listener | None = None) -> None:
        self.settings = settings
        self.position = Position.CLOSED
        self.since = now
        self.why = ""
        self.totals: Counter[Event] = Counter()
        self._listener = listener
        self._buckets: deque[Counter[Event]] = deque(Counter() for _ in range(settings.buckets))
        self._window: Counter[Event] = Counter()
        self._rotated_at = now
        self._calls: deque[Call] = deque()
        self._failures_in_a_row = 0
        self._is_trial_free = False

    def allows(self, now: float) -> bool:
        """Whether `begin` would let a call through now. Counts nothing."""
        self.advance(now)
        return self.position is Position.CLOSED or self._is_trial_free

    def begin(self, now: float, more_s: float = 0.0) -> Call | None:
        """Admit a call, or return None to reject it. `more_s` extends its timeout."""
        if not self.allows(now):
            self._emit(Event.REJECT, now)
            return None
        timeout_s = self.settings.timeout_s + more_s
        call = Call(ends_at=now + timeout_s, timeout_s=timeout_s, is_trial=self._is_trial_free)
        call.successes = self.totals[Event.SUCCESS]
        self._is_trial_free = False
        self._calls.append(call)
        self._emit(Event.FIRE, now)
        return call

    def succeed(self, call: Call, now: float) -> None:
        """Record a response, even a refusal that is not the path's fault. Ignored if the call is done."""
        if not self._end(call, now):
            return
        self._emit(Event.SUCCESS, now)
        self._failures_in_a_row = 0
        if self.position is Position.HALF_OPEN:
            self._clear_window()
            self._move(Position.CLOSED, Event.CLOSE, now)

    def fail(self, call: Call, now: float, why: str = "") -> None:
        """Record a failure; `why` is shown while the breaker is open. Ignored if the call is done."""
        if self._end(call, now):
            self._failed(call, now, why)

    def cancel(self, call: Call, now: float) -> None:
        """Cancel a call that was never made. A half-open breaker allows another trial."""
        if self._end(call, now) and call.is_trial:
            self._is_trial_free = self.position is Position.HALF_OPEN

    def reset(self, now: float) -> None:
        """Close it and forget the failures, because their cause is known to be gone."""
        self.advance(now)
        self._clear_window()
        if self.position is not Position.CLOSED:
            self._move(Position.CLOSED, Event.CLOSE, now)

    def fell_back(self, now: float) -> None:
        """Count a use of the caller's fallback."""
        self.advance(now)
        self._emit(Event.FALLBACK, now)

    @property
    def counts(self) -> dict[Event, int]:
        """The events in the window as of the latest `advance`."""
        return {event: self._window[event] for event in COUNTED}

    @property
    def trial_at(self) -> float:
        """When an open breaker lets a trial through; meaningless in another position."""
        return self.since + self.settings.reset_s

    def advance(self, now: float) -> None:
        """Process the timeouts and the transition to half-open that are due by `now`."""
        while self._calls and self._calls[0].is_done:
            self._calls.popleft()
        while True:
            trial_at = self.trial_at if self.position is Position.OPEN else None
            timeout_at = self._calls[0].ends_at if self._calls else None
            # On a tie the timeout comes first: the call began before the breaker opened.
            if timeout_at is not None and timeout_at <= now and (trial_at is None or timeout_at <= trial_at):
                self._time_out(timeout_at)
            elif trial_at is not None and trial_at <= now:
                self._move(Position.HALF_OPEN, Event.HALF_OPEN, trial_at)
            else:
                break
        self._rotate(now)

    def _time_out(self, at: float) -> None:
        self._rotate(at)
        call = self._calls.popleft()
        if not call.is_done:
            call.is_done = True
            self._emit(Event.TIMEOUT, at)
            self._failed(call, at, f"no answer in {call.timeout_s:g} s")

    def _rotate(self, now: float) -> None:
        """Begin the bucket of `now`; the oldest ones fall out of the window."""
        bucket_s = self.settings.window_s / self.settings.buckets
        passed = int((now - self._rotated_at) // bucket_s)
        self._rotated_at += passed * bucket_s
        for _ in range(min(passed, self.settings.buckets)):
            self._window.subtract(self._buckets.popleft())
            self._buckets.append(Counter())

    def _clear_window(self) -> None:
        """Clear the window on closing; otherwise a single failure would reopen the breaker."""
        self._buckets = deque(Counter() for _ in range(self.settings.buckets))
        self._window.clear()

    def _failed(self, call: Call, now: float, why: str) -> None:
        self._emit(Event.FAILURE, now)
        # Among many calls side by side, the few that time out end last, and only seem to be in a row.
        if call.successes == self.totals[Event.SUCCESS]:
            self._failures_in_a_row += 1
        if self.position is Position.HALF_OPEN or (
            self.position is Position.CLOSED and self._exceeds_threshold()
        ):
            self.why = why[:WHY_MAX]
            self._move(Position.OPEN, Event.OPEN, now)

    def _exceeds_threshold(self) -> bool:
        """Whether the failure rate is strictly above the threshold. Rejected calls do not count."""
        fires, failures = self._window[Event.FIRE], self._window[Event.FAILURE]
        return fires >= self.settings.volume and failures * 100 > self.settings.error_threshold * fires

    def _move(self, position: Position, event: Event, now: float) -> None:
        self.position, self.since = position, now
        self._is_trial_free = position is Position.HALF_OPEN
        self.why = "" if position is Position.CLOSED else self.why
        self._emit(event, now)

    def _end(self, call: Call, now: float) -> bool:
        """Mark the call as done; False if it already was, e.g. after its timeout."""
        self.advance(now)
        was_done, call.is_done = call.is_done, True
        return not was_done

    def _emit(self, event: Event, now: float) -> None:
        self.totals[event] += 1
        if event not in MOVES:
            self._buckets[-1][event] += 1
            self._window[event] += 1
        if self._listener is not None:
            self._listener(event, now)


Key = tuple[Purpose, str]


class Breakers:
    """The breakers of one process by purpose and name, created on first use. `listener` gets all events."""

    def __init__(self, settings: BreakerSettings, listener: Callable[[Purpose, str, Event], None]) -> None:
        self._settings = settings
        self._listener = listener
        self._all: dict[Key, Breaker] = {}

    def get(self, purpose: Purpose, name: str, now: float) -> Breaker:
        """Return a breaker. Keep it for the duration of a call, because `reload` may replace it."""
        breaker = self._all.get((purpose, name))
        if breaker is None:
            breaker = Breaker(self._settings, now, lambda event, _: self._listener(purpose, name, event))
            self._all[purpose, name] = breaker
        return breaker

    def reload(self, settings: BreakerSettings, names: dict[Purpose, Collection[str]]) -> None:
        """Drop the breakers that are not in `names` for their purpose, or all if the settings changed."""
        kept = {key: one for key, one in self._all.items() if key[1] in names.get(key[0], (key[1],))}
        self._all = kept if settings == self._settings else {}
        self._settings = settings

    def not_closed(self, purpose: Purpose, now: float) -> Iterator[tuple[str, Breaker]]:
        """The open and half-open breakers, sorted by name."""
        for name in sorted(name for its_purpose, name in self._all if its_purpose is purpose):
            breaker = self._all[purpose, name]
            breaker.advance(now)
            if breaker.position is not Position.CLOSED:
                yield name, breaker

    def views(self, now: Instant) -> tuple[BreakerView, ...]:
        """Snapshots of all breakers, sorted by purpose and name."""
        return tuple(_view(*key, self._all[key], now) for key in sorted(self._all))


def _view(purpose: Purpose, name: str, breaker: Breaker, now: Instant) -> BreakerView:
    breaker.advance(now.boot)
    is_open = breaker.position is Position.OPEN
    return BreakerView(
        purpose=purpose.value,
        name=name,
        state=breaker.position.value,
        since_wall=now.wall - (now.boot - breaker.since),
        trial_wall=now.wall + (breaker.trial_at - now.boot) if is_open else 0.0,
        why=breaker.why,
        window={event.value: count for event, count in breaker.counts.items()},
        totals={event.value: breaker.totals[event] for event in Event},
    )


# For applications


class CircuitOpenError(Exception):
    """The breaker has rejected a call that has no fallback."""


class _ApplicationBreaker(Breaker):
    """The rules for calls that somebody waits for."""

    def _exceeds_threshold(self) -> bool:
        """Also true after `volume` failures in a row: calls that hang may never fill the window."""
        return self._failures_in_a_row >= self.settings.volume or super()._exceeds_threshold()

    def _move(self, position: Position, event: Event, now: float) -> None:
        """Forget the calls in flight on opening, so that their late end cannot overrule the trial."""
        super()._move(position, event, now)
        if position is Position.OPEN:
            for call in self._calls:
                call.is_done = True


_Error = type[BaseException] | UnionType | Callable[[Exception], object]
_INTERRUPTIONS: Final = (asyncio.CancelledError, KeyboardInterrupt, SystemExit, GeneratorExit)


class _Errors:
    """Recognizes the exceptions that mean a failure of the dependency. Raises TypeError."""

    def __init__(self, errors: object) -> None:
        self._classes: tuple[type[BaseException], ...] = (CircuitOpenError, TimeoutError)
        self._predicates: list[Callable[[Exception], object]] = []
        self._add(errors)

    def _add(self, errors: object) -> None:
        if isinstance(errors, list | tuple | set | frozenset):
            for item in errors:
                self._add(item)
        elif get_origin(errors) in (UnionType, Union):
            self._add(get_args(errors))
        elif isinstance(errors, type) and issubclass(errors, BaseException):
            self._classes += (errors,)
        elif isinstance(errors, type) or get_origin(errors) or not callable(errors):
            raise TypeError("errors must be an exception class, a predicate, or a list of those")
        elif _is_async(errors) or _is_generator(errors) or not _takes_one_argument(errors):
            raise TypeError("a predicate in errors must be a plain function of one argument, the exception")
        else:
            self._predicates.append(errors)

    def sort(self, error: BaseException) -> tuple[list[BaseException], list[BaseException]]:
        """Return the failures and the other exceptions in `error`, which may be a group of groups."""
        failures, others, pending = [], [], [error]
        while pending:
            member = pending.pop()
            if isinstance(member, self._classes):
                failures.append(member)
            elif isinstance(member, BaseExceptionGroup):
                pending.extend(member.exceptions)
            elif isinstance(member, Exception) and self._satisfies_predicate(member):
                failures.append(member)
            else:
                others.append(member)
        return failures, others

    def _satisfies_predicate(self, error: Exception) -> bool:
        try:
            return any(predicate(error) for predicate in self._predicates)
        except Exception as mistake:  # noqa: BLE001 - a faulty predicate must not disable the fallback
            # Only the classes are logged, because a message may hold a secret.
            log.warning(
                "the predicate in errors raised %s for %s, which counts as a failure",
                type(mistake).__name__,
                type(error).__name__,
            )
            return True


class _Attempt(Struct):
    """How a call has ended. A fallback may replace only an exception that holds nothing but failures."""

    may_fall_back: bool = False


class CircuitBreaker:
    """Protects the calls to one dependency, from any number of threads and event loops.

    `errors` are the exceptions that mean a failure of the dependency, besides TimeoutError: a class, a
    predicate, or a list of those. Any other one is an answer, and reaches the caller. `settings` are fields
    of BreakerSettings.
    """

    def __init__(
        self, name: str, *, errors: _Error | Collection[_Error] = Exception, **settings: Any
    ) -> None:
        rules = BreakerSettings(**settings)
        for key, value in asdict(rules).items():
            if not value > 0:
                raise ValueError(f"{key} must be above 0")
        if not 1 <= rules.error_threshold < 100:
            raise ValueError("error_threshold is a percentage, from 1 to 99")
        self.name = name
        self._errors = _Errors(errors)
        self._breaker = _ApplicationBreaker(rules, time.monotonic())
        self._lock = threading.Lock()
        """It is held only for counting, and never during a call."""

    @property
    def state(self) -> str:
        """`closed`, `open` or `half-open`, for a health endpoint."""
        with self._lock:
            self._breaker.advance(time.monotonic())
            return self._breaker.position.value

    def call(
        self,
        function: Callable[..., _T],
        /,
        *args: Any,
        fallback: Callable[..., _T] | None = None,
        **kwargs: Any,
    ) -> _T:
        """Call `function`. If that fails or is rejected, call `fallback` with the same arguments.

        A thread cannot be interrupted. A call that exceeds the timeout counts as failed, but is waited for.
        """
        return self._call(function, fallback, args, kwargs)

    async def call_async(
        self,
        function: Callable[..., Awaitable[_T]],
        /,
        *args: Any,
        fallback: Callable[..., _T | Awaitable[_T]] | None = None,
        **kwargs: Any,
    ) -> _T:
        """Like `call`, but the call is cancelled at the timeout. The fallback may be asynchronous."""
        return await self._call_async(function, fallback, args, kwargs)

    def protect(self, *, fallback: Callable[..., Any] | None = None) -> Callable[[_Function], _Function]:
        """A decorator that makes each call of a function, or of a coroutine function, through the breaker."""
        _check_fallback(fallback, may_be_async=True)

        def decorate(function: _Function) -> _Function:
            _check_function(function)
            is_async = inspect.iscoroutinefunction(function)
            _check_fallback(fallback, may_be_async=is_async)

            def protected(*args: Any, **kwargs: Any) -> Any:
                return self._call(function, fallback, args, kwargs)

            async def protected_async(*args: Any, **kwargs: Any) -> Any:
                return await self._call_async(function, fallback, args, kwargs)

            wrapper = protected_async if is_async else protected
            return cast("_Function", wraps(function)(wrapper))

        return decorate

    def _call(
        self,
        function: Callable[..., _T],
        fallback: Callable[..., _T] | None,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
    ) -> _T:
        _check_function(function)
        _check_fallback(fallback, may_be_async=False)
        attempt = _Attempt()
        try:
            with self._counted(attempt):
                result = function(*args, **kwargs)
        except BaseException:  # raised again, unless it is one of `errors`
            if fallback is None or not attempt.may_fall_back:
                raise
            result = fallback(*args, **kwargs)
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("the breaker would not see this coroutine fail: use call_async")
        return result

    async def _call_async(
        self,
        function: Callable[..., Awaitable[_T]],
        fallback: Callable[..., _T | Awaitable[_T]] | None,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
    ) -> _T:
        _check_function(function)
        _check_fallback(fallback, may_be_async=True)
        attempt = _Attempt()
        try:
            with self._counted(attempt):
                async with asyncio.timeout(self._breaker.settings.timeout_s):
                    pending: object = function(*args, **kwargs)
                    if inspect.isawaitable(pending):
                        return cast("_T", await pending)
        except BaseException:  # raised again, unless it is one of `errors`
            if fallback is None or not attempt.may_fall_back:
                raise
            result = fallback(*args, **kwargs)
            return cast("_T", await result if inspect.isawaitable(result) else result)
        raise TypeError("this function is not asynchronous: use call")

    @contextmanager
    def _counted(self, attempt: _Attempt) -> Iterator[None]:
        """Admit a call and report how it ends. Raises CircuitOpenError."""
        breaker = self._breaker
        with self._lock:
            call = breaker.begin(time.monotonic())
        if call is None:
            attempt.may_fall_back = True
            raise CircuitOpenError(f"the circuit breaker {self.name} is open")
        report: Callable[[Call, float], None] = breaker.cancel  # as for a cancelled task, or Ctrl-C
        try:
            yield
            report = breaker.succeed
        except BaseException as error:  # it is only counted, and raised again
            failures, others = self._errors.sort(error)
            attempt.may_fall_back = not others
            is_interrupted = any(isinstance(member, _INTERRUPTIONS) for member in (*failures, *others))
            if failures and not is_interrupted:
                report = breaker.fail
            elif isinstance(error, Exception):
                report = breaker.succeed
            raise
        finally:
            with self._lock:
                report(call, time.monotonic())


_CONTEXT_MANAGERS: Final = tuple(
    cast("Any", one)(print).__code__ for one in (contextmanager, asynccontextmanager)
)
"""The code of every function that these decorators return. Calling one runs nothing of what it wraps."""


def _check_function(function: object) -> None:
    """Refuse what the fallback would hide, or what would seem to succeed before it has run."""
    if not callable(function):
        raise TypeError("pass the function and its arguments, not the result of calling it")
    if _is_generator(function):
        raise TypeError("the breaker would not see a generator fail: protect the calls inside it")
    if getattr(function, "__code__", None) in _CONTEXT_MANAGERS:
        raise TypeError(
            "the breaker would not see a context manager fail: protect the function that enters it"
        )


def _check_fallback(fallback: object, *, may_be_async: bool) -> None:
    """Refuse a fallback that would fail only when it is needed."""
    if fallback is None:
        return
    if not callable(fallback):
        raise TypeError("the fallback must be a function, such as `lambda *args, **kwargs: value`")
    if not may_be_async and _is_async(fallback):
        raise TypeError("an asynchronous fallback needs an asynchronous function, and call_async")


def _takes_one_argument(function: Callable[..., object]) -> bool:
    try:
        # A decorator may add arguments, so its own signature counts.
        inspect.signature(function, follow_wrapped=False).bind(None)
    except ValueError:  # a built-in may have no signature
        return True
    except TypeError:
        return False
    return True


def _is_async(function: object) -> bool:
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)


def _is_generator(function: object) -> bool:
    return inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)
