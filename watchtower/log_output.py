"""Standard error of a long-running process, which never makes a writer wait.

A log driver that hangs, a terminal on hold or a file on a hung disk would otherwise stop the event loop. A
thread does the writing, and lines that find its buffer full are dropped and counted.
"""

from __future__ import annotations

import atexit
import io
import logging
import os
import select
import sys
import threading
from collections import deque
from typing import Final

from watchtower.core.formatting import plural

log = logging.getLogger(__name__)

BUFFER_BYTES: Final = 1024 * 1024
STALLED_S: Final = 1.0
"""At exit, the rest is given up when the reader takes nothing for this long."""
EXIT_WAITS_MAX: Final = 10


def install() -> None:
    """Replace `sys.stderr`, so that tracebacks and warnings do not block either. A captured one is kept."""
    original = sys.__stderr__
    if original is not None and original is sys.stderr:
        output = LogOutput(original.fileno(), original.encoding)
        atexit.register(output.drain)
        sys.stderr = output


def dropped_lines() -> int:
    """How many lines this process has dropped."""
    return sys.stderr.dropped_total if isinstance(sys.stderr, LogOutput) else 0


class LogOutput(io.TextIOBase):
    """A text stream on `descriptor`. It leaves the descriptor's mode alone, which other processes share."""

    def __init__(self, descriptor: int, encoding: str) -> None:
        self._descriptor = descriptor
        self._encoding = encoding
        self._changed = threading.Condition()
        self._queue: deque[bytes] = deque()
        self._queued_bytes = 0
        self._written_bytes = 0
        self._logged_total = 0
        self.dropped_total = 0
        threading.Thread(target=self._run, name="log", daemon=True).start()

    def write(self, text: str) -> int:
        """Queue `text`, or drop it."""
        data = str.encode(text, self._encoding, "backslashreplace")
        with self._changed:
            if self._queued_bytes + len(data) > BUFFER_BYTES:
                self.dropped_total += data.count(b"\n")
            elif data:
                self._queue.append(data)
                self._queued_bytes += len(data)
                self._changed.notify_all()
        return len(text)

    def fileno(self) -> int:
        """The descriptor."""
        return self._descriptor

    def isatty(self) -> bool:
        """Whether the descriptor is a terminal."""
        return os.isatty(self._descriptor)

    def drain(self) -> None:
        """Wait until everything is written, as long as the reader makes progress."""
        with self._changed:
            for _ in range(EXIT_WAITS_MAX):
                before = self._written_bytes
                if (
                    self._changed.wait_for(lambda: not self._queue, STALLED_S)
                    or self._written_bytes == before
                ):
                    return

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._queue)
                data = self._queue[0]
            is_written = self._write(data)
            if is_written and len(self._queue) == 1:
                self._log_dropped()
            with self._changed:
                self._queued_bytes -= len(self._queue.popleft())
                self.dropped_total += 0 if is_written else data.count(b"\n")
                self._changed.notify_all()

    def _write(self, data: bytes) -> bool:
        """Write all of `data`, however long it takes. False if the reader is gone or the disk is full."""
        while data:
            try:
                count = os.write(self._descriptor, data)
            except BlockingIOError:
                select.select([], [self._descriptor], [])
            except OSError:
                return False
            else:
                self._written_bytes += count
                data = data[count:]
        return True

    def _log_dropped(self) -> None:
        if count := self.dropped_total - self._logged_total:
            self._logged_total += count
            log.error("dropped %s: the log could not be written", plural(count, "log line"))
