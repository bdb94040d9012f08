"""`faulty_mount.py FOLDER MOUNTPOINT` shows a folder through FUSE, as a disk that can fail, hang or be slow.

It runs under Debian's Python, which has fusepy. Each line of its input sets the fault, and is echoed once
that holds: `fail` (every call gives an I/O error), `hang` (no call returns), `fsync 0.7` or `open 3` (that
call takes that many seconds). As on a real disk, not even SIGKILL ends a process that waits for it.
"""

from __future__ import annotations

import errno
import os
import sys
import threading
import time

import fusepy

_STAT = ("st_atime", "st_ctime", "st_gid", "st_mode", "st_mtime", "st_nlink", "st_size", "st_uid")
_STATVFS = ("f_bavail", "f_bfree", "f_blocks", "f_bsize", "f_ffree", "f_files", "f_frsize", "f_namemax")


def _fields(result: object, names: tuple[str, ...]) -> dict[str, float]:
    return {name: getattr(result, name) for name in names}


class Mirror(fusepy.Operations):
    """Passes each call on to the working directory. A sync only takes its time: nothing is durable."""

    fault, delay_s = "", 0.0

    def __call__(self, call: str, path: str, *arguments: object) -> object:
        """Apply the fault, then make the call."""
        if self.fault == "fail":
            raise fusepy.FuseOSError(errno.EIO)
        if self.fault == "hang":
            threading.Event().wait()
        if self.fault == call.removesuffix("dir"):
            time.sleep(self.delay_s)
        return super().__call__(call, f".{path}", *arguments)

    def init(self, _path: str) -> None:
        """Follow the input, now that the folder is mounted."""
        threading.Thread(target=self._follow, daemon=True).start()

    def _follow(self) -> None:
        for line in sys.stdin:
            fault, _, seconds = line.strip().partition(" ")
            self.fault, self.delay_s = fault, float(seconds or 0)
            os.write(sys.stdout.fileno(), line.encode())

    chmod, mkdir, rmdir, unlink, utimens = map(
        staticmethod, (os.chmod, os.mkdir, os.rmdir, os.unlink, os.utime)
    )
    open = staticmethod(os.open)
    create = staticmethod(lambda path, mode: os.open(path, os.O_RDWR | os.O_CREAT, mode))
    getattr = staticmethod(lambda path, _file=None: _fields(os.lstat(path), _STAT))
    link = staticmethod(lambda new, old: os.link(f".{old}", new))
    read = staticmethod(lambda _path, size, offset, file: os.pread(file, size, offset))
    readdir = staticmethod(lambda path, _file: [".", "..", *os.listdir(path)])  # noqa: PTH208 - only names
    release = staticmethod(lambda _path, file: os.close(file))
    rename = staticmethod(lambda old, new: os.rename(old, f".{new}"))  # noqa: PTH104 - as the calls around it
    statfs = staticmethod(lambda path: _fields(os.statvfs(path), _STATVFS))
    truncate = staticmethod(lambda path, length, _file=None: os.truncate(path, length))
    write = staticmethod(lambda _path, data, offset, file: os.pwrite(file, data, offset))


if __name__ == "__main__":
    os.chdir(sys.argv[1])
    fusepy.FUSE(Mirror(), sys.argv[2], foreground=True, big_writes=True)
