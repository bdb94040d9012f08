"""The supervisor of background tasks: each is started here, with a rule for what its failure means.

    essential    the alert path needs it: its end stops the process, and the service manager restarts that
    restarted    it runs beside the alert path: a failure is logged, and it starts again after a pause
    once         one piece of work: a failure is logged

A task that its starter awaits needs no supervisor, because its failure reaches the starter.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager
from functools import partial
from typing import Any, Final, TypeVar

from msgspec import Struct

log = logging.getLogger(__name__)

RESTART_AFTER_S: Final = 1.0
LOGGED_EVERY_S: Final = 60.0
"""A failure that repeats is logged this often."""

_T = TypeVar("_T")
Work = Coroutine[Any, Any, _T]


class _Contained(Struct):
    """A generator would be plainer, but each probe result passes through several of these."""

    name: str
    log_failure: Callable[[str, Exception], None]

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        if not isinstance(error, Exception):
            return False
        self.log_failure(self.name, error)
        return True


class TaskSupervisor:
    """The background tasks of one component. `on_fatal` gets the reason why the process must stop.

    A task's name follows "internal error in" in the log. It is a fixed text, such as `the watchdog`.
    """

    def __init__(self, on_fatal: Callable[[str], None] = log.critical) -> None:
        self._on_fatal = on_fatal
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._logged: dict[tuple[str, type[BaseException]], float] = {}

    def __len__(self) -> int:
        return len(self._tasks)

    def essential(self, name: str, work: Work[object]) -> None:
        """Run a loop that must not end until it is cancelled."""
        self._start(name, work, is_essential=True)

    def restarted(
        self, name: str, work: Callable[[], Work[None]], pause_s: float = RESTART_AFTER_S
    ) -> asyncio.Task[None]:
        """Run `work` until it returns or is cancelled, and restart it after each failure."""
        return self.once(name, self._until_done(name, work, pause_s))

    def once(self, name: str, work: Work[_T]) -> asyncio.Task[_T]:
        """Run `work`, and log its failure."""
        return self._start(name, work, is_essential=False)

    def contained(self, name: str) -> AbstractContextManager[None]:
        """Log a failure of the block and continue. The alert path calls everything optional this way."""
        return _Contained(name, self._log)

    async def stop(self) -> None:
        """Cancel all tasks and wait for them."""
        for task in self._tasks:
            task.cancel()
        await self.wait()

    async def wait(self) -> None:
        """Wait for the tasks that run now."""
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _start(self, name: str, work: Work[_T], *, is_essential: bool) -> asyncio.Task[_T]:
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks[task] = None
        task.add_done_callback(partial(self._on_end, is_essential=is_essential))
        return task

    async def _until_done(self, name: str, work: Callable[[], Work[None]], pause_s: float) -> None:
        task = asyncio.current_task()
        while True:
            try:
                return await work()
            except (Exception, asyncio.CancelledError) as error:  # the root of the task
                if task is not None and task.cancelling() and isinstance(error, asyncio.CancelledError):
                    raise
                self._log(name, error)
            await asyncio.sleep(pause_s)  # noqa: TID251 - a task that fails at once must not keep the loop busy

    def _on_end(self, task: asyncio.Task[Any], *, is_essential: bool) -> None:
        del self._tasks[task]
        if task.cancelled() and task.cancelling():
            return
        # A task also ends as cancelled when it awaits something that was, and that is a failure.
        error = asyncio.CancelledError() if task.cancelled() else task.exception()
        if error is None:
            if is_essential:
                self._on_fatal(f"{task.get_name()} has ended")
            return
        self._log(task.get_name(), error)
        if is_essential:
            # Only the type: the text of an exception may hold a secret.
            self._on_fatal(f"{task.get_name()} failed ({type(error).__name__})")

    def _log(self, name: str, error: BaseException) -> None:
        key, now_s = (name, type(error)), asyncio.get_running_loop().time()
        if now_s - self._logged.get(key, float("-inf")) >= LOGGED_EVERY_S:
            self._logged[key] = now_s
            log.error("internal error in %s", name, exc_info=error)
