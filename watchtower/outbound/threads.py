"""Threads for blocking work that may hang. Some start in advance, in case the host runs out of threads."""

from __future__ import annotations

import contextvars
import threading
import time
from collections import deque
from collections.abc import Callable, Hashable
from concurrent.futures import Executor, Future
from typing import Any, Final, Generic, NamedTuple, TypeVar

FRESH_S: Final = 1.0
"""How long to wait for a fresh result when an earlier one is available."""

_T = TypeVar("_T")


class NoThreadError(OSError):
    """No thread exists, and none can be started."""


class Threads:
    """Daemon threads: unlike those of an executor, one that hangs does not delay the end of the process.

    Work waits for other work only if no thread can be started. Callers limit how much they submit.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._changed = threading.Condition()
        self._queue: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        self._count = self._idle = self._kept = 0

    def keep(self, count: int) -> None:
        """Keep `count` threads running from now on, even while they are idle."""
        with self._changed:
            self._kept = count
            self._changed.notify_all()
            while self._count < count and self._start():
                pass

    def submit(self, work: Callable[[], _T]) -> Future[_T]:
        """Run `work`. The future cannot be cancelled, and may fail with NoThreadError."""
        future: Future[_T] = Future()
        future.set_running_or_notify_cancel()
        with self._changed:
            if self._idle <= len(self._queue) and not self._start() and not self._count:
                future.set_exception(NoThreadError())
            else:
                self._queue.append((future, work))
                self._changed.notify()
        return future

    def _start(self) -> bool:
        try:
            threading.Thread(target=self._serve, name=self._name, daemon=True).start()
        except (RuntimeError, MemoryError):
            return False
        self._count += 1
        self._idle += 1
        return True

    def _serve(self) -> None:
        while self._serve_one():
            pass

    def _serve_one(self) -> bool:
        with self._changed:
            while not self._queue and self._count <= self._kept:
                self._changed.wait()
            self._idle -= 1
            if not self._queue:
                self._count -= 1
                return False
            future, work = self._queue.popleft()
        try:
            future.set_result(contextvars.Context().run(work))
        except Exception as error:  # noqa: BLE001 - passed on to the caller
            future.set_exception(error)
        with self._changed:
            self._idle += 1
        return True


class KeptThread(Executor):
    """Threads for `run_in_executor`. The first that can be started is kept."""

    def __init__(self, name: str) -> None:
        self._threads = Threads(name)

    def submit(self, work: Callable[..., _T], /, *args: object, **kwargs: object) -> Future[_T]:
        """As in Threads."""
        self._threads.keep(1)
        return self._threads.submit(lambda: work(*args, **kwargs))


class Job(NamedTuple):
    """Work that has started. After `fresh_until_s` (monotonic), an earlier result may be used instead."""

    future: Future[None]
    fresh_until_s: float

    @property
    def fresh_for_s(self) -> float:
        """How much longer to wait for the result."""
        return 0.0 if self.future.done() else max(0.0, self.fresh_until_s - time.monotonic())


_Key = TypeVar("_Key", bound=Hashable)


class Jobs(Generic[_Key]):
    """Runs `work` at most once at a time for each key, so that work which hangs does not pile up."""

    def __init__(self, name: str, work: Callable[[_Key], None]) -> None:
        self.threads = Threads(name)
        self._work = work
        self._lock = threading.Lock()
        self._running: dict[_Key, Job] = {}

    def join(self, key: _Key) -> Job:
        """The running job for `key`, or a new one if there is none."""
        with self._lock:
            self._running = {known: job for known, job in self._running.items() if not job.future.done()}
            if key not in self._running:
                future = self.threads.submit(lambda: self._work(key))
                self._running[key] = Job(future, time.monotonic() + FRESH_S)
            return self._running[key]
