"""Runs the command line with a clean environment, as a process or in this one."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import functools
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from click.testing import CliRunner
from support.web.world import World, serving

from watchtower.cli.main import main

Done = subprocess.CompletedProcess[str]

FOREIGN = ("WATCHTOWER_PEER", "WATCHTOWER_CONFIG", "WATCHTOWER_URL", "WATCHTOWER_TOKEN")


def watchtower(*arguments: str, cwd: Path | None = None, timeout_s: float = 120.0, **environ: str) -> Done:
    """Run `watchtower ARGUMENTS` and capture its output. `environ` adds environment variables."""
    clean = {name: value for name, value in os.environ.items() if name not in FOREIGN} | environ
    return subprocess.run(
        [sys.executable, "-m", "watchtower", *arguments],
        cwd=cwd,
        env=clean,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=timeout_s,
        check=False,
    )


def in_process(*arguments: str, cwd: Path | None = None, typed: str | bytes = "", **environ: str) -> Done:
    """Like `watchtower`, without the cost of starting Python. Only one may run at a time."""
    runner = CliRunner(env=dict.fromkeys(FOREIGN) | environ)
    with contextlib.chdir(cwd or Path.cwd()):
        done = runner.invoke(main, arguments, typed, prog_name="watchtower", catch_exceptions=False)
    return Done(arguments, done.exit_code, done.stdout, done.stderr)


def asked(made: World, *calls: Callable[[str], tuple[str, ...]]) -> list[Done]:
    """Serve `made`, and run each call with its address."""

    async def ask() -> list[Done]:
        async with serving(made) as (server, _):
            url = f"http://127.0.0.1:{server.port}"
            return [await asyncio.to_thread(in_process, *call(url)) for call in calls]

    return asyncio.run(ask())


@functools.cache
def refusing_address() -> str:
    """A `host:port` that refuses connections: this process keeps it bound and does not listen."""
    sock = socket.socket()
    atexit.register(sock.close)
    sock.bind(("127.0.0.1", 0))
    return f"127.0.0.1:{sock.getsockname()[1]}"
