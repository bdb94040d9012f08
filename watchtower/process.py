"""Process helpers: starting a module as a child, exiting with the parent, releasing memory.

`python -m` imports from the working directory first, where a user's `ssl.py` would shadow Python's. Children
therefore run this file as a script: it loads the package that it belongs to and runs the given module.
"""

from __future__ import annotations

import ctypes
import gc
import os
import runpy
import signal
import sys
import threading
import time
from contextlib import suppress
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Final

PARENT_POLL_S: Final = 0.25
SWITCH_INTERVAL_S: Final = 0.001
GC_THRESHOLDS: Final = (10_000, 10, 100)
"""A full collection after ten million new objects. Python 3.11 considers one after 70,000."""
_PR_SET_PDEATHSIG: Final = 1


def module_command(module: str) -> tuple[str, ...]:
    """The command that runs `module` of this installation without importing from the working directory."""
    return sys.executable, "-P", __file__, module


def end_with(parent_pid: int, number: signal.Signals = signal.SIGTERM) -> None:
    """Get signal `number` when the parent dies; get it at once when it is dead already.

    Linux sends it even to a process that is stopped or hangs (PR_SET_PDEATHSIG). Elsewhere a thread polls.
    """
    prctl = getattr(ctypes.CDLL(None), "prctl", None)
    if prctl is None or prctl(_PR_SET_PDEATHSIG, number) != 0:
        threading.Thread(target=_watch_parent, args=(parent_pid, number), name="parent", daemon=True).start()
    elif os.getppid() != parent_pid:
        os.kill(os.getpid(), number)


def _watch_parent(parent_pid: int, number: signal.Signals) -> None:
    while os.getppid() == parent_pid:
        time.sleep(PARENT_POLL_S)
    os.kill(os.getpid(), number)


def collect_garbage_rarely() -> None:
    """Keep the collector from scanning, again and again, the objects of a large file or of a storm.

    They form no cycles, so it finds nothing. A process that runs for long calls `trim_heap` regularly.
    """
    gc.set_threshold(*GC_THRESHOLDS)


def switch_threads_often() -> None:
    """Keep a thread that computes, as on a large configuration, from holding up the event loop and Raft.

    After each system call these wait for the interpreter's lock, by default for 5 ms.
    """
    sys.setswitchinterval(SWITCH_INTERVAL_S)


def trim_heap() -> None:
    """Collect all garbage, and release its memory."""
    gc.collect()
    release_free_memory()


def release_free_memory() -> None:
    """Return freed heap memory to the system, which glibc otherwise retains."""
    with suppress(AttributeError, OSError):
        ctypes.CDLL(None).malloc_trim(0)


def _run(module: str) -> None:
    spec = spec_from_file_location("watchtower", Path(__file__).with_name("__init__.py"))
    if spec is None or spec.loader is None:
        raise ImportError("watchtower is not installed where it was")
    package = sys.modules["watchtower"] = module_from_spec(spec)
    spec.loader.exec_module(package)
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    _run(sys.argv.pop(1))
