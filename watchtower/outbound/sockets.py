"""Connects a blocking socket to the first of several addresses that answers (RFC 8305).

aiohttp does the same for its own connections. The standard library and urllib3 try one address after another,
each for the whole timeout.
"""

from __future__ import annotations

import errno
import ipaddress
import math
import os
import selectors
import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import chain, zip_longest
from typing import Final

NEXT_ADDRESS_AFTER_S: Final = 0.25
_ALL_BEGUN_S: Final = 1.5
"""All attempts start within this time, so that the last of many addresses still has time to connect."""
SEGMENT_BYTES: Final = 1_200
"""This size fits the minimum MTU of IPv6 (RFC 8200, 5), so it passes tunnels that drop large packets."""
SMALL_SEGMENT_BYTES: Final = 536
"""The segment size that every host must accept (RFC 9293, 3.7.1)."""
SPARE_DESCRIPTORS: Final = 8
OUT_OF_DESCRIPTORS: Final = (errno.EMFILE, errno.ENFILE)

_FAILURES_MAX: Final = 256

_spare: list[int] = []
_failed_s: dict[tuple[str, int], float] = {}


def note_failure(address: str, port: int) -> None:
    """Let later connections prefer other addresses. One that accepts and then hangs would win each race."""
    if len(_failed_s) >= _FAILURES_MAX:
        _failed_s.clear()
    _failed_s[address, port] = time.monotonic()


def failed_last(addresses: Sequence[str], port: int) -> list[str]:
    """`addresses` in the order in which to try them."""
    return sorted(addresses, key=lambda one: _failed_s.get((one, port), -math.inf))


def limit_segments(sock: socket.socket, size_bytes: int) -> None:
    """Announce a maximum segment size, which both ends respect. Call this before connecting."""
    with suppress(OSError):  # macOS allows it only after connecting
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, size_bytes)


def keep_spare_descriptors() -> None:
    """Reserve descriptors that `connect` releases when the process has no others. Call this regularly."""
    with suppress(OSError):
        while len(_spare) < SPARE_DESCRIPTORS:
            _spare.append(os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC))


def addresses_of(host: str) -> tuple[str, ...]:
    """The addresses of `host` from the system's resolver, best first. Raises as getaddrinfo does."""
    found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    scoped = (f"{one[0]}%{one[-1]}" if len(one) == 4 and one[-1] else str(one[0]) for *_, one in found)
    return tuple(dict.fromkeys(scoped))


def is_own_address(literal: str) -> bool:
    """True when `literal` is an IP address that this machine has."""
    try:
        family = socket.AF_INET6 if ipaddress.ip_address(literal).version == 6 else socket.AF_INET
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            probe.bind((literal, 0))
    except (ValueError, OSError):
        return False
    return True


def connect(
    addresses: Sequence[str], port: int, timeout_s: float, segment_bytes: int = SEGMENT_BYTES
) -> socket.socket:
    """A connected socket with that timeout. Raises the most informative OSError, or TimeoutError."""
    waiting, errors = _interleaved(addresses), list[OSError]()
    pause_s = min(NEXT_ADDRESS_AFTER_S, min(_ALL_BEGUN_S, timeout_s / 2) / len(waiting))
    until_s = time.monotonic() + timeout_s
    # Unlike epoll, poll needs no descriptor.
    with selectors.PollSelector() as selector:
        try:
            while waiting or selector.get_map():
                left_s = until_s - time.monotonic()
                if left_s <= 0:
                    errors.append(TimeoutError(errno.ETIMEDOUT, "no connection in time"))
                    break
                if waiting and not _begin(waiting.pop(0), port, segment_bytes, selector, errors):
                    continue
                if winner := _winner(selector, min(pause_s, left_s) if waiting else left_s, errors):
                    winner.settimeout(timeout_s)
                    return winner
        finally:
            for key in selector.get_map().values():
                key.data.close()
    # A missing route for one address family says little about the other addresses.
    raise min(
        errors, key=lambda one: (not isinstance(one, ConnectionError), not isinstance(one, TimeoutError))
    )


def _interleaved(addresses: Sequence[str]) -> list[str]:
    """The addresses with alternating families, so that a broken family costs only one delay."""
    first = [one for one in addresses if (":" in one) == (":" in addresses[0])]
    other = [one for one in addresses if one not in first]
    return [one for one in chain.from_iterable(zip_longest(first, other)) if one]


def _begin(
    address: str, port: int, segment_bytes: int, selector: selectors.BaseSelector, errors: list[OSError]
) -> bool:
    sock = None
    try:
        family, *_, goal = socket.getaddrinfo(address, port, flags=socket.AI_NUMERICHOST)[0]
        sock = _open(family)
        limit_segments(sock, SMALL_SEGMENT_BYTES if (address, port) in _failed_s else segment_bytes)
        sock.setblocking(False)
        with suppress(BlockingIOError):
            sock.connect(goal)
    except OSError as error:
        if sock is not None:
            sock.close()
        errors.append(error)
        return False
    selector.register(sock, selectors.EVENT_WRITE, sock)
    return True


def _winner(selector: selectors.BaseSelector, wait_s: float, errors: list[OSError]) -> socket.socket | None:
    for key, _ in selector.select(wait_s):
        sock: socket.socket = key.data
        selector.unregister(sock)
        if not (code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)):
            return sock
        sock.close()
        errors.append(OSError(code, os.strerror(code)))
    return None


def _open(family: int) -> socket.socket:
    while True:
        try:
            return socket.socket(family)
        except OSError as error:
            if error.errno not in OUT_OF_DESCRIPTORS or not _spare:
                raise
        with suppress(IndexError):  # another thread took the last one
            os.close(_spare.pop())
