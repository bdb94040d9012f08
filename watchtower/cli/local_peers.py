"""`watchtower run --all`: every peer of a file as a child process, with their logs joined.

A peer that is killed stays down, because watching the others take over is the point of trying this.
"""

from __future__ import annotations

import asyncio
import logging
import os
import shlex
import signal
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from watchtower.cli.client import peer_url
from watchtower.config.access import load_access
from watchtower.core.formatting import endpoint_text, joined
from watchtower.errors import ConfigError
from watchtower.outbound.sockets import addresses_of, is_own_address
from watchtower.process import module_command

log = logging.getLogger(__name__)

START_S: Final = 30.0
"""A peer that fails this early has not started. A new cluster would wait for it forever."""
_PORT_VARIABLE: Final = "HTTP_PORT"
"""`init` writes it into `http.listen` for peers that share a machine."""
_LINE_BYTES_MAX: Final = 2**20


class LocalPeers:
    """The peers of the file at `path`, each run with `options`. Raises ConfigError."""

    def __init__(self, path: Path, options: Sequence[str], *, is_logfmt: bool) -> None:
        self._path, self._options, self._is_logfmt = path, options, is_logfmt
        self._environ = {_PORT_VARIABLE: "8080", **os.environ}
        self._settings = load_access(path, self._environ)
        self._processes: list[asyncio.subprocess.Process] = []
        self._is_stopping = False
        peers = self._settings.cluster.peers
        if remote := [f"{one.name} ({one.raft_host})" for one in peers if not _is_local(one.raft_host)]:
            raise ConfigError(
                f"--all needs every peer on this machine, which is not so for {joined(remote)}: "
                "run `watchtower run --peer NAME` on each host"
            )

    @property
    def count(self) -> int:
        """The number of peers."""
        return len(self._settings.cluster.peers)

    async def run(self) -> int:
        """Run until all peers have ended. Returns 0 after an orderly stop, else 1."""
        loop, cluster = asyncio.get_running_loop(), self._settings.cluster
        self._processes = [await self._start(name) for name in cluster.peer_names]
        loop.add_signal_handler(signal.SIGTERM, self._stop)
        loop.add_signal_handler(signal.SIGINT, self._stop)
        loop.add_signal_handler(signal.SIGHUP, self._send, signal.SIGHUP)
        for name, process in zip(cluster.peer_names, self._processes, strict=True):
            log.info("peer %s is process %d, at %s/", name, process.pid, peer_url(self._settings, name))
        log.warning("all peers are on this machine: if it fails, nobody is alerted")
        codes = await asyncio.gather(*map(self._follow, cluster.peer_names, self._processes))
        return 0 if self._is_stopping and max(codes) <= 0 else 1

    def _arguments(self, name: str) -> list[str]:
        """The peers share `http.listen`, so each listens where `cluster.peers` says that it is found."""
        urls = {one.name: urlsplit(one.http_url) for one in self._settings.cluster.peers}
        has_own_port = len({url.port for url in urls.values()}) == len(urls)
        host = self._settings.http.listen_host
        if not has_own_port or len({url.hostname for url in urls.values()}) > 1:
            host = urls[name].hostname or host
        listen = endpoint_text(host, urls[name].port or 80)
        return ["run", "--peer", name, "--listen", listen, "--config", str(self._path)]

    async def _start(self, name: str) -> asyncio.subprocess.Process:
        return await asyncio.create_subprocess_exec(
            *module_command("watchtower"),
            *self._arguments(name),
            *self._options,
            *("--end-with-parent", "--parent-pid", str(os.getpid())),
            stdin=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
            env=self._environ,
            limit=_LINE_BYTES_MAX,
            start_new_session=True,  # Ctrl-C must reach each peer once
        )

    async def _follow(self, name: str, process: asyncio.subprocess.Process) -> int:
        """Pass on the log of a peer until it ends, and return its exit code."""
        started_s, width = time.monotonic(), max(map(len, self._settings.cluster.peer_names))
        prefix = f"peer={name} " if self._is_logfmt else f"{name:{width}} | "
        while process.stderr and (line := await process.stderr.readline()):
            sys.stderr.write(prefix + line.decode(errors="replace"))
        code = await process.wait()
        if self._is_stopping:
            return code
        if code > 0 and time.monotonic() < started_s + START_S:
            log.error("peer %s did not start, so the others are stopped", name)
            self._stop()
        else:
            command = shlex.join(["watchtower", *self._arguments(name)])
            log.warning("peer %s has ended. To start it again: %s", name, command)
        return code

    def _stop(self) -> None:
        self._is_stopping = True
        self._send(signal.SIGTERM)
        self._send(signal.SIGCONT)  # somebody may have frozen one

    def _send(self, number: signal.Signals) -> None:
        for process in self._processes:
            with suppress(ProcessLookupError):
                process.send_signal(number)


def _is_local(host: str) -> bool:
    try:
        return any(map(is_own_address, addresses_of(host)))
    except (OSError, ValueError):
        return False
