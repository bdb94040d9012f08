"""Runs the programs of exec probes, with limits on concurrency, resources and output.

Each program has its own session and process group. The group gets SIGTERM at the deadline and SIGKILL shortly
after, or as soon as the program exits. A pipe that a grandchild holds open is not waited for.

Exits are polled, because every way to be notified of one is missing somewhere or takes a thread. A program's
pipes close when it exits, and that is when the polling is fast.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import resource
import signal
import subprocess
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

from msgspec import Struct

OUTPUT_BYTES_MAX: Final = 8_192
"""Bytes kept of stdout and of stderr; the rest is read and counted."""
FLOOD_MAX: Final = 268_435_456
"""A program that writes more is killed, because reading its output takes a whole core."""
TERM_GRACE_S: Final = 1.0
"""Time between SIGTERM and SIGKILL."""
PASSED_ON: Final = ("PATH", "LANG", "LC_ALL", "TZ", "HOME")
"""The only inherited variables: our environment holds secrets."""
MARK: Final = "WATCHTOWER_LOOK_OF"
"""Holds the pid of the parent, so that the supervisor can find the orphans of a dead worker."""
_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_POLL_S_MIN: Final = 0.001
_POLL_S_MAX: Final = 0.05
_READ_BYTES: Final = 65_536
_PROCESSES_MORE: Final = 256
_SIZES: Final = (
    (resource.RLIMIT_CORE, 0),
    (resource.RLIMIT_DATA, 1_073_741_824),
    (resource.RLIMIT_FSIZE, 268_435_456),
    (resource.RLIMIT_NOFILE, 1_024),
)
_BACK_TO_DEFAULT: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""Popen resets SIGPIPE by itself."""


class Completed(Struct, frozen=True, kw_only=True):
    """Exit `code`, or terminating `signal` if not 0, and output of a program.

    `cut_bytes` counts discarded output; `flooded` is set if the program was killed for exceeding FLOOD_MAX.
    """

    code: int = 0
    signal: int = 0
    stdout: bytes = b""
    stderr: bytes = b""
    cut_bytes: int = 0
    flooded: bool = False


class Children:
    """The programs of one event loop: at most `at_once`, by default two for each core.

    `on_change` gets the process groups of all running programs whenever one has started or exited.
    """

    def __init__(self, at_once: int = 0) -> None:
        self.at_once = at_once or 2 * _cores()
        self.on_change: Callable[[tuple[int, ...]], None] = lambda _groups: None
        self._slots = asyncio.Semaphore(self.at_once)
        self._running: set[_Child] = set()

    async def acquire(self) -> None:
        """Wait for a free slot. The caller must call `run` next."""
        await self._slots.acquire()

    async def run(self, argv: list[str], env: Mapping[str, str], *, cpu_s: int) -> Completed:
        """Run a program in the acquired slot; cancelling terminates it. Raises OSError if it cannot start."""
        try:
            child = _Child(argv, env, cpu_s)
        except BaseException:  # any failure frees the slot
            self._slots.release()
            raise
        self._running.add(child)
        self.on_change(tuple(one.pid for one in self._running))
        child.exited.add_done_callback(lambda _exited: self._release(child))
        try:
            return await asyncio.shield(child.exited)
        except asyncio.CancelledError:
            child.terminate()
            raise

    async def close(self) -> None:
        """Kill all programs and wait briefly for them to exit."""
        for child in self._running:
            child.kill()
        if self._running:
            await asyncio.wait([child.exited for child in self._running], timeout=TERM_GRACE_S)

    def _release(self, child: _Child) -> None:
        self._running.discard(child)
        self.on_change(tuple(one.pid for one in self._running))
        self._slots.release()


class _Child:
    """One program and its process group."""

    def __init__(self, argv: list[str], env: Mapping[str, str], cpu_s: int) -> None:
        self._loop = asyncio.get_running_loop()
        self.exited: asyncio.Future[Completed] = self._loop.create_future()
        self._flooded = False
        self._timer: asyncio.TimerHandle | None = None
        with contextlib.ExitStack() as opened:
            stdout, child_stdout = _pipe(opened)
            stderr, child_stderr = _pipe(opened)
            limits = _limits(cpu_s)
            self._process = _spawn(argv, env, child_stdout, child_stderr)
            opened.pop_all()
        self.pid = self._process.pid
        _limit(self.pid, limits)
        os.close(child_stdout)
        os.close(child_stderr)
        self._stdout = _Output(self._loop, stdout, self._flood, self._expect_exit)
        self._stderr = _Output(self._loop, stderr, self._flood, self._expect_exit)
        self._next_poll = self._loop.call_later(_POLL_S_MAX, self._poll, _POLL_S_MAX)

    def terminate(self) -> None:
        """Send SIGTERM now and SIGKILL after the grace period."""
        self._send(signal.SIGTERM)
        if self._timer is None:
            self._timer = self._loop.call_later(TERM_GRACE_S, self.kill)

    def kill(self) -> None:
        self._send(signal.SIGKILL)

    def _send(self, number: signal.Signals) -> None:
        if not self.exited.done():  # once its leader is reaped, the id of the group can be reused
            _signal_group(self.pid, number)

    def _flood(self) -> None:
        self._flooded = True
        self.kill()

    def _expect_exit(self) -> None:
        if self._stdout.is_closed and self._stderr.is_closed:
            self._next_poll.cancel()
            self._poll(_POLL_S_MIN)

    def _poll(self, again_in_s: float) -> None:
        """If the program has exited, collect its output, kill the rest of its group and reap it."""
        if not _has_exited(self._process):
            self._next_poll = self._loop.call_later(again_in_s, self._poll, min(2 * again_in_s, _POLL_S_MAX))
            return
        if self._timer is not None:
            self._timer.cancel()
        self._stdout.finish()
        self._stderr.finish()
        self.kill()
        code = self._process.wait()
        self.exited.set_result(
            Completed(
                code=max(code, 0),
                signal=max(-code, 0),
                stdout=bytes(self._stdout.kept),
                stderr=bytes(self._stderr.kept),
                cut_bytes=self._stdout.cut_bytes + self._stderr.cut_bytes,
                flooded=self._flooded,
            )
        )


class _Output:
    """Reads one pipe: keeps the beginning, counts the rest, and calls `flood` beyond FLOOD_MAX."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, fd: int, flood: Callable[[], None], on_end: Callable[[], None]
    ) -> None:
        self.kept = bytearray()
        self.cut_bytes = 0
        self._loop = loop
        self._fd = fd
        self._flood = flood
        self._on_end = on_end
        loop.add_reader(fd, self._on_readable)

    @property
    def is_closed(self) -> bool:
        return self._fd < 0

    def finish(self) -> None:
        """Read what is available and close the pipe."""
        if not self.is_closed:
            self._read()
        self._close()

    def _on_readable(self) -> None:
        self._read()
        if self.is_closed:
            self._on_end()

    def _read(self) -> None:
        try:
            chunk = os.read(self._fd, _READ_BYTES)
        except BlockingIOError:
            return
        if not chunk:
            self._close()
            return
        room = OUTPUT_BYTES_MAX - len(self.kept)
        self.kept += chunk[:room]
        self.cut_bytes += max(0, len(chunk) - room)
        if self.cut_bytes > FLOOD_MAX:
            self._flood()

    def _close(self) -> None:
        if not self.is_closed:
            self._loop.remove_reader(self._fd)
            os.close(self._fd)
        self._fd = -1


def environment(extra: Mapping[str, str]) -> dict[str, str]:
    """The environment of a program: a few inherited variables plus `extra`."""
    inherited = {name: os.environ[name] for name in PASSED_ON if name in os.environ}
    # Plugins parse and format numbers by locale, and LC_ALL would override LC_NUMERIC.
    locale = inherited.pop("LC_ALL", "")
    language = {"LANG": locale} if locale else {}
    return {"PATH": _PATH, **inherited, **language, "LC_NUMERIC": "C", **extra, MARK: str(os.getpid())}


def can_find_orphans() -> bool:
    """Whether `end_orphans` finds the programs without being given their groups."""
    return Path("/proc/self/environ").exists()


def end_orphans(of: int, groups: Iterable[int] = ()) -> None:
    """Kill the programs that the dead process `of` left behind: `groups`, and all that carry its MARK."""
    for group in groups:
        _signal_group(group, signal.SIGKILL)
    mark = f"{MARK}={of}".encode()
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if mark in (folder / "environ").read_bytes().split(b"\0"):
                os.kill(int(folder.name), signal.SIGKILL)


def _signal_group(group: int, number: signal.Signals) -> None:
    # macOS returns EPERM for a group that has only zombies left.
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(group, number)


def _cores() -> int:
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def _pipe(opened: contextlib.ExitStack) -> tuple[int, int]:
    """A pipe with a non-blocking read end. `opened` closes it if the program cannot start."""
    ours, theirs = os.pipe()
    opened.callback(os.close, ours)
    opened.callback(os.close, theirs)
    os.set_blocking(ours, False)
    return ours, theirs


def _spawn(argv: list[str], env: Mapping[str, str], stdout: int, stderr: int) -> subprocess.Popen[bytes]:
    with _ignored_signals_caught():
        return subprocess.Popen(  # noqa: S603 - running the configured program is the purpose
            argv, env=env, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, start_new_session=True
        )


@contextlib.contextmanager
def _ignored_signals_caught() -> Iterator[None]:
    """Catch ignored signals for a moment, so that a new program does not inherit them as ignored."""
    may_set = threading.current_thread() is threading.main_thread()
    ignored = [one for one in _BACK_TO_DEFAULT if may_set and signal.getsignal(one) is signal.SIG_IGN]
    for number in ignored:
        signal.signal(number, lambda *_: None)
    try:
        yield
    finally:
        for number in ignored:
            signal.signal(number, signal.SIG_IGN)


def _has_exited(process: subprocess.Popen[bytes]) -> bool:
    """Whether the program has exited. It is left unreaped, so that its group ID cannot be reused.

    On macOS this requires Python 3.13. With older versions the ID is reserved only while the group has
    members.
    """
    if hasattr(os, "waitid"):
        try:
            return os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
        except ChildProcessError:
            process.returncode = 255  # it was reaped elsewhere, which Popen would report as success
    return process.poll() is not None


def _limits(cpu_s: int) -> list[tuple[int, int]]:
    """The rlimits of a program, capped by our own hard limits."""
    wanted = ((resource.RLIMIT_NPROC, _processes_max()), (resource.RLIMIT_CPU, cpu_s), *_SIZES)
    ours = {what: resource.getrlimit(what)[1] for what, _ in wanted}
    unlimited = resource.RLIM_INFINITY
    return [
        (what, min((n for n in (limit, ours[what]) if n != unlimited), default=unlimited))
        for what, limit in wanted
    ]


def _limit(pid: int, limits: list[tuple[int, int]]) -> None:
    """Apply rlimits to a program that has just started; on a busy machine it runs briefly without them.

    Only Linux can do this, and not for setuid programs. The deadline is then the only limit.
    """
    if hasattr(resource, "prlimit"):
        with contextlib.suppress(OSError):
            for what, bound in limits:
                resource.prlimit(pid, what, (bound, bound))


def _processes_max() -> int:
    """RLIMIT_NPROC: the number of tasks on the machine plus a margin.

    The kernel counts all processes of the user, including ours, so a fixed number might leave none for the
    program. The limit does not apply to root.
    """
    try:
        tasks = Path("/proc/loadavg").read_bytes().split()[3].partition(b"/")[2]
        return int(tasks) + _PROCESSES_MORE
    except (OSError, IndexError, ValueError):
        return resource.RLIM_INFINITY
