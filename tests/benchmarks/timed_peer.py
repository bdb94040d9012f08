"""`watchtower` of any release, which times the turns of its event loop.

A turn runs all callbacks that are ready. It is timed in CPU seconds, so that other processes do not count.
The longest turns are in a file beside the peer's data folder.
"""

from __future__ import annotations

import asyncio
import mmap
import os
import struct
import sys
import threading
import time
from pathlib import Path

from watchtower.cli.main import main

PROGRAM = ["-m", "benchmarks.timed_peer"]
_LONGEST = struct.Struct("dd")


def take_longest_s(disk: Path) -> tuple[float, float]:
    """The longest turn since the last call, in the CPU time of the loop's thread and in that of all threads.

    The second shows a thread that keeps the interpreter's lock. It is an upper bound of the pause, because it
    includes what the threads do while the loop is idle.
    """
    with _meter(disk).open("r+b") as file:
        longest_s = _LONGEST.unpack(file.read())
        file.seek(0)
        file.write(bytes(_LONGEST.size))
    return longest_s


def _meter(disk: Path) -> Path:
    return disk.with_suffix(".turns")


def _install(longest_s: memoryview) -> None:
    run_once = asyncio.BaseEventLoop._run_once

    def timed(loop):
        own_s, all_s = time.thread_time(), time.process_time()
        run_once(loop)
        if threading.current_thread() is threading.main_thread():
            longest_s[0] = max(longest_s[0], time.thread_time() - own_s)
            longest_s[1] = max(longest_s[1], time.process_time() - all_s)

    asyncio.BaseEventLoop._run_once = timed


if __name__ == "__main__":
    path = _meter(Path(os.environ["WT_DISK"]))
    path.write_bytes(bytes(_LONGEST.size))
    with path.open("r+b") as meter:
        _install(memoryview(mmap.mmap(meter.fileno(), 0)).cast("d"))
    sys.argv[0] = "watchtower"
    main()
