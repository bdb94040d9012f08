"""The file in the data folder that records what a peer has sent without a majority."""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from queue import SimpleQueue
from typing import Final

from watchtower.cluster.storage.disk import WAIT_S, FolderDisk, reason
from watchtower.core.settings import Settings

log = logging.getLogger(__name__)

FILE: Final = "unconfirmed.json"
_NEW: Final = "unconfirmed.new"


class AlertFile:
    """Keeps the notifications sent without a majority across restarts, in the locked data folder.

    A failing disk must not stop notifications: it costs at most WAIT_S and a line in the log. One thread does
    all the work, and skips outdated content, so nothing piles up behind a disk that hangs.
    """

    def __init__(self, settings: Settings) -> None:
        self._path = Path(settings.storage_path) / settings.me
        self._jobs: SimpleQueue[Callable[[], None]] = SimpleQueue()
        self._latest = b""
        self._next_write: asyncio.Future[bytes | OSError] | None = None
        """The end of a write that has not begun."""
        self._lock = threading.Lock()
        self._trouble = ""
        # Start the thread now, because the host may have none left when it is needed.
        threading.Thread(target=self._work, name="alert-file", daemon=True).start()

    async def load(self) -> bytes:
        """The content of the file. It is empty if the file is missing or unreadable."""
        return await self._within(self._queue(lambda: FolderDisk(self._path).read(FILE) or b""))

    async def save(self, content: bytes) -> None:
        """Replace the content atomically."""
        with self._lock:
            self._latest = content
            done = self._next_write = self._next_write or self._queue(self._write)
        await self._within(done)

    def _write(self) -> bytes:
        with self._lock:
            content, self._next_write = self._latest, None
        FolderDisk(self._path).replace(FILE, content, through=_NEW)
        return b""

    def _work(self) -> None:
        while True:
            self._jobs.get()()

    def _queue(self, work: Callable[[], bytes]) -> asyncio.Future[bytes | OSError]:
        loop = asyncio.get_running_loop()
        done: asyncio.Future[bytes | OSError] = loop.create_future()

        def job() -> None:
            result: bytes | OSError
            try:
                result = work()
            except OSError as error:
                result = error
            with suppress(RuntimeError):  # the loop is closed, so nothing is waiting
                loop.call_soon_threadsafe(done.set_result, result)

        self._jobs.put(job)
        return done

    async def _within(self, done: asyncio.Future[bytes | OSError]) -> bytes:
        """The result of a job; b"" if it fails or takes too long."""
        await asyncio.wait({done}, timeout=WAIT_S)
        result = done.result() if done.done() else TimeoutError("it takes too long")
        trouble = reason(result) if isinstance(result, OSError) else ""
        if trouble and trouble != self._trouble:
            log.warning(
                "The notifications sent without a majority cannot be recorded on disk (%s): "
                "after a restart they may be sent again.",
                trouble,
            )
        self._trouble = trouble
        return b"" if isinstance(result, OSError) else result
