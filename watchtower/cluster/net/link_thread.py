"""The thread that serves the links, and the inbox in which Raft finds what they receive.

Raft waits for its disk. In a thread of their own the links answer pings meanwhile, so a slow disk does not
look like a broken network.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Final

from watchtower.cluster.net.frames import Message
from watchtower.cluster.net.links import Links, Receiver

_log = logging.getLogger(__name__)

INBOX_MAX: Final = 10_000
INBOX_BYTES_MAX: Final = 64 * 2**20
_STOP_S: Final = 3.0

Work = Callable[[], object]


class LinkThread:
    """Runs `links` in an event loop of its own. `receiver` is called there; any thread may call this."""

    def __init__(self, links: Links, receiver: Receiver) -> None:
        self.links = links
        self._receiver = receiver
        self._started: Future[None] = Future()
        self._thread = threading.Thread(target=self._run, name="links", daemon=True)

    @property
    def has_ended(self) -> bool:
        """True once it has stopped or failed."""
        return self._started.done() and not self._thread.is_alive()

    def start(self) -> None:
        """Wait until this peer listens. Raises ClusterError when it cannot."""
        self._thread.start()
        self._started.result()

    def call(self, method: Callable[..., object], *arguments: object) -> None:
        """Call a method of `links` in its loop, if that runs."""
        if self._started.done():
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(method, *arguments)

    def send(self, peer: str, message: Message) -> bool:
        """Queue `message` for `peer`; False when there is no link."""
        self.call(self.links.send, peer, message)
        return self.links.is_linked(peer)

    def stop(self) -> None:
        """Close the links, and wait for that."""
        if self._thread.is_alive():
            self.call(self._stopping.set)
            self._thread.join(_STOP_S)

    def _run(self) -> None:
        try:
            asyncio.run(self._serve())
        except Exception as error:  # noqa: BLE001 - the root of the thread: its end must be reported
            if self._started.done():
                _log.exception("The thread of the links failed.")
            else:
                self._started.set_exception(error)

    async def _serve(self) -> None:
        self._loop, self._stopping = asyncio.get_running_loop(), asyncio.Event()
        try:
            await self.links.start(self._receiver)
            self._started.set_result(None)
            await self._stopping.wait()
        finally:
            await self.links.stop()


class Inbox:
    """Work for one thread, from any other, in order."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._work: list[Work] = []
        self._bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether callers should drop the work that is not essential."""
        return len(self._work) >= INBOX_MAX or self._bytes >= INBOX_BYTES_MAX

    def put(self, work: Work, size_bytes: int = 0) -> None:
        """Add work that holds `size_bytes` of data."""
        with self._changed:
            self._work.append(work)
            self._bytes += size_bytes
            self._changed.notify()

    def take(self, timeout_s: float) -> list[Work]:
        """Return all queued work. If there is none, wait for up to `timeout_s`."""
        with self._changed:
            if not self._work:
                self._changed.wait(timeout_s)
            work, self._work, self._bytes = self._work, [], 0
        return work
