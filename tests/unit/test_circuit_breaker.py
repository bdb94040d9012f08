"""The breaker as an application uses it, with real threads and tasks."""

from __future__ import annotations

import asyncio
import functools
import inspect
import re
import subprocess
import sys
import threading
import typing
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace

import pytest
from support.repo.source import ROOT

from watchtower.breaker import CircuitBreaker, CircuitOpenError


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    made = SimpleNamespace(now=0.0, monotonic=lambda: made.now)
    monkeypatch.setattr("watchtower.breaker.time", made)
    return made


def in_a_loop(test):
    return functools.wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


def refuse(*_: object) -> str:
    raise ConnectionRefusedError


def trip(breaker: CircuitBreaker) -> CircuitBreaker:
    assert [breaker.call(refuse, "key", fallback=str.upper) for _ in range(5)] == ["KEY"] * 5
    assert breaker.state == "open"
    return breaker


def test_it_opens_tries_once_and_closes(clock: SimpleNamespace) -> None:
    breaker = trip(CircuitBreaker("db"))
    with pytest.raises(CircuitOpenError, match="db is open"):
        breaker.call(pytest.fail)
    clock.now += 30
    assert breaker.state == "half-open"
    with pytest.raises(ConnectionRefusedError):
        breaker.call(refuse)
    assert breaker.state == "open"
    clock.now += 30
    assert breaker.call(lambda: breaker.call(pytest.fail, fallback=lambda: "rejected")) == "rejected"
    assert breaker.state == "closed"


def test_other_exceptions_are_answers() -> None:
    breaker = CircuitBreaker("db", errors=OSError, volume=1)
    with pytest.raises(KeyError):
        breaker.call({}.pop, "key", fallback=pytest.fail)
    assert breaker.state == "closed"


def test_threads_run_side_by_side() -> None:
    breaker, meeting = CircuitBreaker("db"), threading.Barrier(20, timeout=30)
    with ThreadPoolExecutor(20) as threads:
        assert sorted(threads.map(breaker.call, [meeting.wait] * 20)) == list(range(20))


def test_a_blocked_thread_opens_it_and_keeps_its_result(clock: SimpleNamespace) -> None:
    breaker = CircuitBreaker("db", volume=1)

    def slow() -> str:
        clock.now += 11
        return breaker.state

    assert breaker.call(slow) == breaker.state == "open"


@in_a_loop
async def test_methods_keep_their_signature_and_arguments() -> None:
    breaker = CircuitBreaker("db")

    class Store:
        async def spare(self, fallback: int) -> int:
            return fallback

        @breaker.protect(fallback=spare)
        async def get(self, fallback: int) -> str:
            return refuse()

    assert inspect.iscoroutinefunction(Store.get)
    assert list(inspect.signature(Store.get).parameters) == ["self", "fallback"]
    assert [await Store().get(fallback=number) for number in range(9)] == list(range(9))
    assert breaker.state == "open"


@in_a_loop
async def test_a_timeout_cancels_the_call() -> None:
    breaker, answer = CircuitBreaker("db", errors=KeyError, timeout_s=0.01, volume=1), asyncio.Future()
    with pytest.raises(TimeoutError):
        await breaker.call_async(lambda: answer)
    assert answer.cancelled()
    assert breaker.state == "open"


async def begun(breaker: CircuitBreaker, end: asyncio.Event) -> asyncio.Task[object]:
    started = asyncio.Event()
    task = asyncio.create_task(breaker.call_async(lambda: started.set() or end.wait(), fallback=pytest.fail))
    await started.wait()
    return task


@in_a_loop
async def test_a_cancelled_trial_makes_way_for_another(clock: SimpleNamespace) -> None:
    breaker = trip(CircuitBreaker("db"))
    clock.now += 30
    trial = await begun(breaker, asyncio.Event())
    trial.cancel()
    await asyncio.wait([trial])
    assert trial.cancelled()
    assert breaker.state == "half-open"
    assert breaker.call(int) == 0
    assert breaker.state == "closed"


@pytest.mark.parametrize("later_s", [2, 10.5])
@in_a_loop
async def test_a_call_from_before_the_opening_is_no_trial(clock: SimpleNamespace, later_s: float) -> None:
    breaker, end = CircuitBreaker("db", reset_s=1), asyncio.Event()
    old = await begun(breaker, end)
    trip(breaker)
    clock.now += later_s
    end.set()
    await old
    assert breaker.state == "half-open"


@in_a_loop
async def test_no_fallback_hides_a_wrong_use() -> None:
    breaker = CircuitBreaker("db")
    for function in (asyncio.Event().wait, lambda: (yield), "a result"):
        with pytest.raises(TypeError):
            breaker.call(function, fallback=int)
    with pytest.raises(TypeError, match="use call"):
        await breaker.call_async(int, fallback=int)


@pytest.mark.parametrize(
    ("key", "value"), [("buckets", 0), ("error_threshold", 0.5), ("error_threshold", 100)]
)
def test_senseless_settings_are_refused(key: str, value: float) -> None:
    with pytest.raises(ValueError, match=key):
        CircuitBreaker("db", **{key: value})


def throw(error: BaseException) -> None:
    raise error


@pytest.mark.parametrize(("call_s", "pause_s"), [(15, 0), (600, 0), (0, 3600)])
def test_failures_in_a_row_open_it_however_slow(clock: SimpleNamespace, call_s: int, pause_s: int) -> None:
    """A success begins the count again, and so does a trial that closes the breaker."""
    breaker = CircuitBreaker("db")

    def hang() -> None:
        clock.now += call_s
        refuse()

    def fail(times: int) -> str:
        for _ in range(times):
            clock.now += pause_s
            breaker.call(hang, fallback=list)
        return breaker.state

    for _ in range(2):
        assert fail(4) == "closed"
        clock.now += 60
        breaker.call(int)
        clock.now += 60
        assert fail(4) == "closed"
        assert fail(1) != "closed"
        clock.now += 30
        breaker.call(int)


@in_a_loop
async def test_a_few_slow_calls_among_many_are_not_in_a_row(clock: SimpleNamespace) -> None:
    breaker, end = CircuitBreaker("db"), asyncio.Event()
    slow = []
    for _ in range(5):
        slow.append(await begun(breaker, end))
        assert [breaker.call(int) for _ in range(9)] == [0] * 9
    clock.now += 11
    assert breaker.state == "closed"
    end.set()
    await asyncio.gather(*slow)


@pytest.mark.parametrize(
    "errors",
    [
        [EOFError, OSError],
        {OSError},
        (EOFError, (OSError,)),
        EOFError | OSError,
        typing.Union[EOFError, OSError],  # noqa: UP007 - it is another type than the one above
        lambda error: isinstance(error, OSError),
        [EOFError, lambda error: isinstance(error, OSError)],
    ],
)
def test_each_form_of_errors(errors) -> None:
    breaker = CircuitBreaker("db", errors=errors)
    with pytest.raises(KeyError):
        breaker.call(throw, KeyError(), fallback=pytest.fail)
    assert breaker.call(throw, ExceptionGroup("", [OSError(), TimeoutError()]), fallback=bool)
    trip(breaker)


@pytest.mark.parametrize(
    "errors",
    [None, "OSError", OSError(), int, [OSError, 5], list[OSError], asyncio.wait, lambda _: (yield), divmod],
)
def test_errors_that_would_fail_in_an_outage_are_refused(errors) -> None:
    with pytest.raises(TypeError, match="errors must be"):
        CircuitBreaker("db", errors=errors)


@pytest.mark.parametrize("decorator", [contextmanager, asynccontextmanager])
def test_a_context_manager_is_refused_because_calling_it_never_fails(decorator) -> None:
    with pytest.raises(TypeError, match="protect the function that enters it"):
        CircuitBreaker("db").protect()(decorator(lambda: (yield)))


@pytest.mark.parametrize("fallback", [[], "cached", asyncio.wait])
def test_a_fallback_that_would_fail_in_an_outage_is_refused(fallback) -> None:
    breaker = CircuitBreaker("db")
    with pytest.raises(TypeError, match="fallback"):
        breaker.protect(fallback=fallback)(lambda key: key)
    with pytest.raises(TypeError, match="fallback"):
        breaker.call(pytest.fail, "key", fallback=fallback)


def test_a_healthy_call_works_whatever_arguments_its_fallback_takes() -> None:
    protect = CircuitBreaker("db").protect(fallback=lambda key: key)
    assert protect(lambda key, limit=1: (key, limit))("a", limit=2) == ("a", 2)


def test_a_predicate_that_raises_leaves_the_fallback_working(caplog) -> None:
    trip(CircuitBreaker("db", errors=lambda error: error.response.status >= 500))
    assert caplog.text.count("raised AttributeError for ConnectionRefusedError") == 5


@pytest.mark.parametrize(
    ("members", "falls_back", "state"),
    [
        ([OSError(), ExceptionGroup("", [OSError(), CircuitOpenError()])], True, "open"),
        ([KeyError(), ExceptionGroup("", [OSError()])], False, "open"),
        ([KeyError()], False, "closed"),
        ([OSError(), asyncio.CancelledError()], False, "half-open"),
        ([OSError(), KeyboardInterrupt()], False, "half-open"),
    ],
)
def test_a_group_as_the_trial(clock: SimpleNamespace, members: list, falls_back: bool, state: str) -> None:
    """A fallback hides neither a bug nor a cancellation."""
    breaker, group = trip(CircuitBreaker("db", errors=OSError)), BaseExceptionGroup("", members)
    clock.now += 30
    if falls_back:
        assert breaker.call(throw, group, fallback=bool)
    else:
        with pytest.raises(BaseExceptionGroup) as raised:
            breaker.call(throw, group, fallback=pytest.fail)
        assert raised.value is group
    assert breaker.state == state


@in_a_loop
async def test_failures_in_a_task_group() -> None:
    breaker = CircuitBreaker("db", errors=OSError)

    @breaker.protect(fallback=list)
    async def search() -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(2):
                group.create_task(asyncio.to_thread(refuse))

    assert [await search() for _ in range(5)] == [[]] * 5
    assert breaker.state == "open"


@pytest.mark.slow
def test_the_example_of_the_manual() -> None:
    code = re.findall(r"```python\n(.*?)```", (ROOT / "docs/reference/breaker.md").read_text(), re.DOTALL)[0]
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == code.rpartition("# ")[2]
