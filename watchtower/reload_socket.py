"""How `systemctl reload` learns the result of a reload, which a signal cannot return.

A connection to the peer's Unix socket is the request. The answer is the refusal as a JSON string, which is
empty after a success. It needs neither a token nor a readable configuration: only the peer's user and root
may connect, and they may also send SIGHUP.
"""

from __future__ import annotations

import asyncio
import json
import logging
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager, closing
from pathlib import Path
from typing import Final

from watchtower.errors import ConfigError

log = logging.getLogger("watchtower.peer")

VARIABLE: Final = "WATCHTOWER_RELOAD_SOCKET"
INSTALLED_PATH: Final = "/run/watchtower/reload.sock"
START_WITHIN_S: Final = 30.0
ANSWER_WITHIN_S: Final = 55.0
"""Together they stay below the 90 s that systemd allows."""
_RETRY_S: Final = 0.1


@asynccontextmanager
async def listening(path: str, reload: Callable[[], Awaitable[str]]) -> AsyncIterator[None]:
    """Reload for each connection. A peer that cannot listen still runs, and `request` reports that."""

    async def answer(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            writer.write(json.dumps(await reload()).encode())

    with ExitStack() as cleanup:
        try:
            server = await asyncio.start_unix_server(answer, path, start_serving=False)
            cleanup.callback(server.close)
            await asyncio.to_thread(Path(path).chmod, 0o600)
            await server.start_serving()
        except OSError as error:
            log.warning("cannot listen at %s, so reload this peer with SIGHUP: %s", path, error)
        yield


def request(path: str) -> str:
    """Reload the peer that listens at `path`, and return its refusal or "". Raises ConfigError."""
    deadline = time.monotonic() + START_WITHIN_S
    while True:
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.settimeout(ANSWER_WITHIN_S)
                connection.connect(path)
                with connection.makefile("rb") as answer:
                    return str(json.load(answer))
        except (FileNotFoundError, ConnectionRefusedError):
            # systemd makes the folder before the peer has read its file and begun to listen.
            if not Path(path).parent.is_dir() or time.monotonic() > deadline:
                raise ConfigError(f"no peer listens at {path}. Without systemd, send it SIGHUP") from None
            time.sleep(_RETRY_S)
        except (OSError, ValueError) as error:
            why = error if isinstance(error, OSError) else "it gave no answer, see its log"
            raise ConfigError(f"the peer at {path} has not confirmed the reload: {why}") from None
