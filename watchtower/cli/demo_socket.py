"""How commands reach a demo that runs in another terminal.

The demo listens on a Unix socket in its folder, which only its user can enter. A client sends one Request as
a line of JSON, and receives an Event per line until the peers have noticed the change. This is outside the
demo's package, which is slow to import.
"""

from __future__ import annotations

import os
import socket
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, Literal

import msgspec
from msgspec import Struct

from watchtower.errors import WatchtowerError

FOLDER_PREFIX: Final = "watchtower-demo-"
SOCKET_NAME: Final = "control"
_ADDRESS_BYTES_MAX: Final = 103
"""The longest path of a socket on macOS; Linux takes 107 bytes."""
ANSWER_S: Final = 100.0
"""This is long enough for a demo that is still starting, and for the slowest change."""


class Request(Struct, frozen=True, kw_only=True):
    """What to do with `part`, which may be a peer; None means everything that is broken or stopped."""

    action: Literal["break", "repair", "kill", "start", "access"]
    part: str | None = None
    wait: bool = False


class Event(Struct, frozen=True):
    """Something that happened `after_s` after a request."""

    kind: Literal["change", "unchanged", "failover", "status", "notification", "timeout", "refused", "end"]
    text: str = ""
    after_s: float = 0.0


class Access(Struct, frozen=True):
    """The answer to the request `access`."""

    url: str
    token: str


def send(request: Request, folder: Path | None) -> Iterator[Event]:
    """Send `request` to the demo in `folder`, else to this user's newest. Raises WatchtowerError."""
    if (connection := _connect(folder)) is None:
        where = f" in {folder}" if folder else ""
        raise WatchtowerError(
            f"no demo is running{where}: start `watchtower demo` in another terminal, without --tour"
        )
    with _ask(connection, request) as lines:
        while (event := msgspec.json.decode(next(lines, b""), type=Event)).kind != "end":
            yield event


def find_demo() -> Access | None:
    """The address and token of this user's newest demo, once it is ready. Raises WatchtowerError."""
    if (connection := _connect(None)) is None:
        return None
    with _ask(connection, Request(action="access")) as lines:
        return msgspec.json.decode(next(lines, b""), type=Access)


@contextmanager
def _ask(connection: socket.socket, request: Request) -> Iterator[Iterator[bytes]]:
    try:
        with connection, connection.makefile("rb") as lines:
            connection.sendall(msgspec.json.encode(request) + b"\n")
            yield lines
    except (OSError, msgspec.DecodeError):
        raise WatchtowerError("the demo has stopped") from None


def _connect(named: Path | None) -> socket.socket | None:
    try:
        folders = [named] if named else list(Path(tempfile.gettempdir()).glob(f"{FOLDER_PREFIX}*"))
    except OSError:  # a read-only container has no temporary folder
        return None
    started: dict[Path, float] = {}
    for folder in folders:
        with suppress(OSError):
            if folder.lstat().st_uid == os.getuid():
                started[folder] = (folder / SOCKET_NAME).stat().st_mtime
    for folder in sorted(started, key=started.__getitem__, reverse=True):
        connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(ANSWER_S)
        # A demo that was killed leaves its socket behind.
        with suppress(OSError), socket_path(folder) as path:
            connection.connect(path)
            return connection
        connection.close()
    return None


@contextmanager
def socket_path(folder: Path) -> Iterator[str]:
    """A path to the socket that is short enough to bind or connect, however long TMPDIR is."""
    if len(os.fsencode(folder / SOCKET_NAME)) <= _ADDRESS_BYTES_MAX:
        yield str(folder / SOCKET_NAME)
        return
    with tempfile.TemporaryDirectory(dir="/tmp") as short:
        link = Path(short, "demo")
        link.symlink_to(folder.absolute())
        yield str(link / SOCKET_NAME)
