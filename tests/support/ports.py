"""Ports that belong to one test, also while nothing listens on them.

A port found by binding to 0 can be reused by anyone once the socket is closed: before its server has started,
while the server is down, or when it is meant to refuse. These ports are therefore below the range from which
the kernel chooses (32768 and up by default), and all test processes take them in turn from one counter.
"""

from __future__ import annotations

import fcntl
import os
import socket
import tempfile
from pathlib import Path

PORTS = range(11_000, 32_768)
"""Begins above 10080, the highest port that browsers block."""
COUNTER = Path(tempfile.gettempdir()) / f"watchtower-test-ports-{os.getuid()}"


def free_port() -> int:
    """A port that is unused for TCP and UDP, and is not given out again until all others have been."""
    with os.fdopen(os.open(COUNTER, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600), "r+b", 0) as counter:
        fcntl.flock(counter, fcntl.LOCK_EX)
        first = int.from_bytes(counter.read(8))
        for turn in range(first, first + len(PORTS)):
            if _is_unused(port := PORTS[turn % len(PORTS)]):
                os.pwrite(counter.fileno(), (turn + 1).to_bytes(8), 0)
                return port
    raise OSError(f"all ports from {PORTS[0]} to {PORTS[-1]} are in use")


def free_ports(count: int) -> list[int]:
    """Several ports from `free_port`."""
    return [free_port() for _ in range(count)]


def _is_unused(port: int) -> bool:
    # The wildcard conflicts with every address, and tests use many of 127.0.0.0/8.
    try:
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            with socket.socket(type=kind) as sock:
                sock.bind(("", port))
    except OSError:
        return False
    return True
