"""Programs, workers and commands on systems that lack a part of Linux, or that start us oddly."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.cli.commands import Done, watchtower
from support.cluster.processes import wait_for
from support.lacking.environment import FEATURES, without

pytestmark = pytest.mark.timeout(600)

TESTS = Path(__file__).parents[1]


def python(program: str, *arguments: str, **environ: str) -> Done:
    """Run `program` to its end, and until its children have closed its output."""
    command = [sys.executable, "-c", program, *arguments]
    return subprocess.run(command, env=os.environ | environ, capture_output=True, text=True, check=False)


TAKEN_AWAY = {
    "pidfd": "os.pidfd_open",
    "spawn": "os.posix_spawn(sys.executable, ['python', '-V'], {}, setsid=True)",
    "proc": "open('/proc/self/statm')",
    "prctl": "ctypes.CDLL(None).prctl",
    "addresses": "socket.socket().bind(('127.0.0.2', 0))",
    "syscalls": "os.memfd_create('name')",
    "linux": "os.waitid",
}


@pytest.mark.parametrize("feature", FEATURES)
def test_the_feature_is_really_gone(feature: str) -> None:
    """Otherwise the tests without it would prove nothing."""
    done = python(f"import ctypes, os, socket, sys; {TAKEN_AWAY[feature]}", **without(feature))
    error = done.stderr.splitlines()[-1].partition(":")[0]
    assert error in {"AttributeError", "RuntimeError", "FileNotFoundError", "OSError"}


PEER = """
import asyncio, os, signal, sys
from pathlib import Path
folder = Path(sys.argv[1])
sys.path.append(sys.argv[2])
from support.core.builders import service, settings
from watchtower.clock import SystemClock
from watchtower.core.secret import Secret
from watchtower.core.settings import ProbeSettings
from watchtower.probes import supervisor
from watchtower.probes.kinds.exec import ExecTarget

supervisor.UNRESPONSIVE_S = supervisor.STARTUP_S = supervisor.LATE_S = 600

def job(name, script):
    target = ExecTarget(program="/bin/sh", arguments=(Secret("-c"), Secret(script), Secret(str(folder))))
    return service(name, target, interval_s=600, timeout_s=600)

async def main():
    # In its first run each starts a child that holds the FIFO open.
    hangs = job("hangs", 'cd "$0"; mkdir started || exit; exec 3> held; sleep 100 & touch hanging; wait')
    fails = job("fails", 'cd "$0"; mkdir failed && exec 3> held && { sleep 100 & }; echo full; exit 2')
    results = asyncio.Queue()
    workers = supervisor.Workers(
        settings(hangs, fails, probe=ProbeSettings(workers=1)), SystemClock(),
        lambda result, _age_s: results.put_nowait(result),
        first=lambda: ("hangs", "fails"), links=tuple, on_unanswered=len,
    )
    running = asyncio.create_task(workers.run())
    while not (folder / "hanging").exists():
        await asyncio.sleep(0.01)
    result = await results.get()
    print(result.opinion.name, result.text)
    while not results.empty():
        results.get_nowait()
    workers.probe_now(("fails",))
    await results.get()  # by now the worker has said that `hangs` runs
    os.kill(workers.stats.workers[0].pid, signal.SIGKILL)
    while not workers.stats.workers[0].restarts_total or workers.trouble().is_stalled:
        await asyncio.sleep(0.01)
    print(workers.trouble().reason, flush=True)
    os.kill(os.getpid(), signal.SIGKILL)

asyncio.run(main())
"""


@pytest.mark.parametrize("feature", [one for one in FEATURES if one != "addresses"])
def test_programs_run_and_nothing_outlives_its_parent(feature: str, tmp_path: Path) -> None:
    """A program is judged, a killed worker's programs end, and the next worker ends with its peer."""
    os.mkfifo(tmp_path / "held")
    with os.fdopen(os.open(tmp_path / "held", os.O_RDONLY | os.O_NONBLOCK), "rb") as held:
        done = python(PEER, str(tmp_path), str(TESTS), **without(feature))
        assert done.stdout == "DOWN full\nits probe worker was killed by signal 9\n", done.stderr
        # An empty FIFO reads as b"" once it has no writer, and as None before.
        wait_for(lambda: held.read() == b"", 30, "the end of all programs")


ORPHAN = """
import os, signal, time
from watchtower.process import end_with
parent, (ready, says_ready) = os.getpid(), os.pipe()
if os.fork() == 0:
    end_with(parent, signal.SIGKILL)
    os.write(says_ready, b"!")
    time.sleep(60)
    print("outlived its parent")
else:
    os.read(ready, 1)
    os.kill(parent, signal.SIGKILL)
"""


@pytest.mark.parametrize("features", [(), ("prctl",)])
def test_a_child_ends_with_its_killed_parent(features: tuple[str, ...]) -> None:
    """Also one that has no pipe from which to learn of it."""
    done = python(ORPHAN, **without(*features))
    assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGKILL, "", "")


CONTROL = """
import socket, sys, threading
from pathlib import Path
from watchtower.cli.demo_socket import Request, send, socket_path
folder, listener = Path(sys.argv[1]), socket.socket(socket.AF_UNIX)
with socket_path(folder) as path:
    assert len(path.encode()) <= 103, "too long for macOS"
    listener.bind(path)
listener.listen()
def answer():
    with listener.accept()[0] as connection:
        connection.recv(100)
        connection.sendall(b'{"kind": "change", "text": "done"}\\n{"kind": "end"}\\n')
threading.Thread(target=answer, daemon=True).start()
print(*(event.text for event in send(Request(action="repair"), folder)))
"""


@pytest.mark.parametrize("name", ["d", "ä" * 60], ids=["short", "long"])
def test_the_control_socket_needs_neither_proc_nor_a_short_folder(name: str, tmp_path: Path) -> None:
    """The socket is in the demo's folder, where only its user gets at it."""
    (folder := tmp_path / name).mkdir()
    done = python(CONTROL, str(folder), **without(*FEATURES))
    assert done.stdout == "done\n", done.stderr
    assert (folder / "control").is_socket()


def test_the_limit_of_open_files_is_raised_as_far_as_macos_allows() -> None:
    """It starts at 256 there, and a request for more than OPEN_MAX fails."""
    program = (
        "import resource as r; from watchtower.cli.run import raise_open_files_limit\n"
        "hard = r.getrlimit(r.RLIMIT_NOFILE)[1]; r.setrlimit(r.RLIMIT_NOFILE, (256, hard))\n"
        "raise_open_files_limit(); print(r.getrlimit(r.RLIMIT_NOFILE)[0] == min(hard, 10_240))"
    )
    assert python(program, **without("linux")).stdout == "True\n"


@pytest.mark.parametrize("features", [(), FEATURES], ids=["linux", "lacking"])
def test_an_ignored_sigchld_does_not_turn_a_failure_into_a_success(
    features: tuple[str, ...], tmp_path: Path
) -> None:
    """Some launchers pass that on, and the system then discards exit codes."""
    (program := tmp_path / "check").write_text("#!/bin/sh\necho disk full\nexit 2\n")
    program.chmod(0o755)
    before = signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    try:
        done = watchtower("probe", f"exec:{program}", "--timeout", "30s", "--json", **without(*features))
    finally:
        signal.signal(signal.SIGCHLD, before)
    assert '"down"' in done.stdout, done


@pytest.mark.parametrize(
    "start",
    [
        "from watchtower.cli.main import main; main()",
        "import runpy; runpy.run_module('watchtower', None, '__main__')",
    ],
    ids=["command", "module"],
)
def test_windows_gets_one_sentence(start: str) -> None:
    """It comes before the import of anything that Windows lacks."""
    # click is imported first, because on Windows it needs modules that only exist there.
    windows = "import click, sys; sys.platform = 'win32'; sys.modules.update(fcntl=None, resource=None)"
    done = python(f"{windows}; {start}", "demo")
    assert done.stderr == "watchtower does not run on Windows: use WSL 2 or a Linux container.\n"
    assert (done.returncode, done.stdout) == (1, "")
