"""Starts real servers for tests, each with its own folder, port and process.

Servers that refuse to run as root run as the user that their package created.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from support.children import stop
from support.cluster.processes import wait_for

READY_S = 180.0
TOO_MUCH = "the probe reads at most 16 MiB: narrow the query"
TOO_MANY = "the probe reads at most 200,000 rows: narrow the query"


def downloaded(package: str) -> Path:
    """Where tests/run has installed a package of conda-forge."""
    prefix = Path(sys.prefix, "downloads", package)
    assert prefix.is_dir(), f"{package} is missing; the part of tests/run that has this test downloads it"
    return prefix


@contextlib.contextmanager
def folder_of(user: str) -> Iterator[Path]:
    """A folder that belongs to `user`; pytest's own are closed to everybody but root."""
    with tempfile.TemporaryDirectory(prefix="watchtower-", ignore_cleanup_errors=True) as made:
        folder = Path(made)
        folder.chmod(0o755)
        own(folder, user)
        yield folder


def own(path: Path, user: str, mode: int | None = None) -> None:
    """Hand a file or folder to `user`."""
    if os.geteuid() == 0:
        shutil.chown(path, user, user)
    if mode is not None:
        path.chmod(mode)


def as_user(user: str, *words: str | Path) -> list[str]:
    """The command to run as that user. Without root, it runs as the current user."""
    command = [str(word) for word in words]
    if os.geteuid() != 0:
        return command
    # If the test run is killed, its servers exit too.
    return ["setpriv", "--pdeathsig", "KILL", "--reuid", user, "--regid", user, "--init-groups", *command]


@contextlib.contextmanager
def running(command: list[str], folder: Path, stop_signal: signal.Signals = signal.SIGTERM) -> Iterator[int]:
    """The process id of a command whose output goes to `folder`/log; it gets `stop_signal` at the end."""
    with (
        (folder / "log").open("ab") as log,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=folder) as process,
    ):
        try:
            yield process.pid
        finally:
            # A database may wait long for its replicas or clients, and its data is not needed any more.
            with contextlib.suppress(subprocess.TimeoutExpired):
                stop(process, stop_signal, timeout_s=10)


def wait_for_port(port: int, pid: int) -> None:
    """Wait until something listens there, while the process lives."""

    def listens() -> bool:
        os.kill(pid, 0)
        with socket.socket() as tried:
            return tried.connect_ex(("127.0.0.1", port)) == 0

    wait_for(listens, READY_S, f"something listens on {port}")
