"""File operations in a peer's data folder, behind a protocol that the simulation replaces.

Nothing is retried: after a failed sync, the content of a file cannot be trusted.
"""

from __future__ import annotations

import errno
import fcntl
import math
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from statistics import median
from typing import Final, Protocol

READ_BYTES_MAX: Final = 2**30
"""A larger file cannot be ours and is refused unread."""

WAIT_S: Final = 2.0
SYNCS_KEPT: Final = 5


class Disk(Protocol):
    """One flat folder. Any method may raise OSError after a partial effect.

    Content is durable after `sync`, names after `sync_folder`. `place` is the location for messages.
    """

    place: str

    def read(self, name: str) -> bytes | None:
        """The content of a file; None if it does not exist."""

    def append(self, name: str, data: bytes) -> None:
        """Append to a file, creating it if necessary."""

    def create(self, name: str, data: bytes) -> None:
        """Make `data` the whole content of a file, in place."""

    def sync(self, name: str) -> None:
        """Make a file's content durable."""

    def rename(self, old: str, new: str) -> None:
        """Rename a file, atomically replacing `new`."""

    def remove(self, name: str) -> None:
        """Remove a file if it exists."""

    def sync_folder(self) -> None:
        """Make the file names durable."""

    def names(self) -> tuple[str, ...]:
        """List the files."""


class FolderDisk:
    """A folder of the real file system. Descriptors of written files stay open until `close`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.place = str(path)
        self._open: dict[str, int] = {}

    def close(self) -> None:
        """Close all files."""
        for name in tuple(self._open):
            self._forget(name)

    def read(self, name: str) -> bytes | None:
        """The content of a file; None if it does not exist. Raises EFBIG above READ_BYTES_MAX."""
        try:
            with (self.path / name).open("rb") as file:
                if os.fstat(file.fileno()).st_size > READ_BYTES_MAX:
                    raise OSError(errno.EFBIG, os.strerror(errno.EFBIG))
                return file.read(READ_BYTES_MAX)
        except FileNotFoundError:
            return None

    def append(self, name: str, data: bytes) -> None:
        """Add to the end of a file."""
        descriptor = self._descriptor(name)
        os.lseek(descriptor, 0, os.SEEK_END)
        _write(descriptor, data)

    def create(self, name: str, data: bytes) -> None:
        """Make `data` the whole content of a file, in place."""
        descriptor = self._descriptor(name)
        os.lseek(descriptor, 0, os.SEEK_SET)
        _write(descriptor, data)
        os.ftruncate(descriptor, len(data))

    def sync(self, name: str) -> None:
        """Make a file's content and length durable."""
        # Use the descriptor that wrote: the kernel reports writeback errors to that one.
        _sync(self._descriptor(name), getattr(os, "fdatasync", os.fsync))

    def rename(self, old: str, new: str) -> None:
        """Rename a file atomically."""
        self._forget(old)
        self._forget(new)
        (self.path / old).replace(self.path / new)

    def remove(self, name: str) -> None:
        """Remove a file if it exists."""
        self._forget(name)
        (self.path / name).unlink(missing_ok=True)

    def sync_folder(self) -> None:
        """Make the file names durable."""
        descriptor = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            _sync(descriptor, os.fsync)
        finally:
            os.close(descriptor)

    def names(self) -> tuple[str, ...]:
        """List the files, sorted."""
        return tuple(sorted(entry.name for entry in os.scandir(self.path) if entry.is_file()))

    def replace(self, name: str, data: bytes, *, through: str) -> None:
        """Replace a file atomically and durably, by way of the file `through`."""
        try:
            self.create(through, data)
            self.sync(through)
            self.rename(through, name)
            self.sync_folder()
        finally:
            self._forget(through)

    def _descriptor(self, name: str) -> int:
        if name not in self._open:
            flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC
            self._open[name] = os.open(self.path / name, flags, 0o600)
        return self._open[name]

    def _forget(self, name: str) -> None:
        descriptor = self._open.pop(name, -1)
        if descriptor >= 0:
            with suppress(OSError):  # nothing relies on unsynced data
                os.close(descriptor)


def _sync(descriptor: int, usual: Callable[[int], None]) -> None:
    """On macOS fsync leaves the data in the drive's cache, and only F_FULLFSYNC makes it durable."""
    if hasattr(fcntl, "F_FULLFSYNC"):
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):  # not on this file system
                raise
        else:
            return
    usual(descriptor)


def _write(descriptor: int, data: bytes) -> None:
    """Write all of `data`; a nearly full disk causes short writes."""
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(descriptor, rest) :]


def reason(error: OSError) -> str:
    """The system's error message, in lower case."""
    return (error.strerror or str(error)).lower()


class DiskTimes:
    """How long one thread waits for its disk, by the clock `now_s`. Any thread may read the times."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._syncs_s: tuple[float, ...] = (0.0,) * SYNCS_KEPT
        self._waits: tuple[float, float] = (0.0, math.inf)
        """The sum of the waits that have ended, and the start of the current one; replaced together."""

    @property
    def wait_s(self) -> float:
        """For how long the thread has been waiting now; 0.0 if it is not."""
        return max(0.0, self._now_s() - self._waits[1])

    @property
    def waited_s(self) -> float:
        """The sum of all waits, including the current one."""
        ended_s, began_s = self._waits
        return ended_s + max(0.0, self._now_s() - began_s)

    @property
    def sync_s(self) -> float:
        """The median of the latest syncs, since every disk has slow ones; or a recent, far longer wait."""
        wait_s = max(self.wait_s, self._syncs_s[-1])
        return max(median(self._syncs_s), wait_s if wait_s > WAIT_S else 0.0)

    def without_waits_s(self) -> float:
        """A clock that stands still while the thread waits."""
        return self._now_s() - self.waited_s

    @contextmanager
    def waiting(self, *, is_sync: bool = False) -> Iterator[None]:
        """Measure the block."""
        ended_s, began_s = self._waits = (self._waits[0], self._now_s())
        try:
            yield
        finally:
            took_s = self._now_s() - began_s
            self._syncs_s = (*self._syncs_s[1:], took_s) if is_sync else self._syncs_s
            self._waits = (ended_s + took_s, math.inf)


class TimedDisk:
    """A Disk that records in `times` how long each operation takes. Any of them can hang."""

    def __init__(self, disk: Disk, times: DiskTimes) -> None:
        self.place = disk.place
        self._disk = disk
        self._times = times

    def read(self, name: str) -> bytes | None:
        """The content of a file; None if it does not exist."""
        with self._times.waiting():
            return self._disk.read(name)

    def append(self, name: str, data: bytes) -> None:
        """Append to a file."""
        with self._times.waiting():
            self._disk.append(name, data)

    def create(self, name: str, data: bytes) -> None:
        """Make `data` the whole content of a file."""
        with self._times.waiting():
            self._disk.create(name, data)

    def sync(self, name: str) -> None:
        """Make a file's content durable."""
        with self._times.waiting(is_sync=True):
            self._disk.sync(name)

    def rename(self, old: str, new: str) -> None:
        """Rename a file."""
        with self._times.waiting():
            self._disk.rename(old, new)

    def remove(self, name: str) -> None:
        """Remove a file if it exists."""
        with self._times.waiting():
            self._disk.remove(name)

    def sync_folder(self) -> None:
        """Make the file names durable."""
        with self._times.waiting(is_sync=True):
            self._disk.sync_folder()

    def names(self) -> tuple[str, ...]:
        """List the files."""
        with self._times.waiting():
            return self._disk.names()
