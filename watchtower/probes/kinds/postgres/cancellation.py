"""Cancels the query of a probe that has timed out.

PostgreSQL does not notice that the client of a waiting query is gone. While a table is locked, each probe
would leave a session behind, until applications get no connection.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from typing import TYPE_CHECKING, Final

from watchtower.probes.net.connection import Connection, connect

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

KEY_BYTES: Final = 8
"""The process id and the secret of BackendKeyData, in protocol 3.0."""
_CANCEL_REQUEST: Final = (8 + KEY_BYTES).to_bytes(4) + (80_877_102).to_bytes(4)
_LIMIT_S: Final = 1.0


class Cancellations:
    """The requests that are being sent. They outlast their probes, whose time is up."""

    def __init__(self, _tools: Tools) -> None:
        self._tasks: set[asyncio.Task[None]] = set()

    def start(self, connection: Connection, key: bytes) -> None:
        """Cancel the query of `connection`, which the caller may close at once."""
        with contextlib.suppress(OSError):
            # PgBouncer knows the key only while the connection is open.
            held = connection.duplicate()
            task = asyncio.create_task(_cancel(held, key))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
            task.add_done_callback(lambda _: held.close())

    async def close(self) -> None:
        """Wait for the requests."""
        await asyncio.gather(*self._tasks)


async def _cancel(held: socket.socket, key: bytes) -> None:
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError), socket.socket(held.family) as sock:
        async with asyncio.timeout(_LIMIT_S):
            await connect(sock, held.getpeername())
            await loop.sock_sendall(sock, _CANCEL_REQUEST + key)
            await loop.sock_recv(sock, 1)  # the server closes when it has passed the request on
