"""Keeps a TLS connection that was ready only after the fence, for this peer's next attempt.

The fence does not move, so behind a proxy that takes six seconds no attempt could ever send. No byte of a
request has been written to such a connection, and the next attempt passes its own fence.
"""

from __future__ import annotations

import ssl
import threading
import time
from collections.abc import Hashable
from typing import Final

from cachetools import TTLCache

KEPT_S: Final = 45.0
"""Long enough for the other peers to take their turns. nginx waits 60 s for a first request."""
KEPT_MAX: Final = 16
PATIENT_S: Final = 9.0
"""The timeout of tunnel and handshake where they have lately timed out. It fits into a claim."""
_SLOW_FOR_S: Final = 300.0

_lock: Final = threading.Lock()
_kept: Final[dict[Hashable, tuple[ssl.SSLSocket, float]]] = {}
_slow: Final = TTLCache[Hashable, bool](256, _SLOW_FOR_S)


def note_slow(route: Hashable) -> None:
    """A connection on `route` has timed out, or was late."""
    with _lock:
        _slow[route] = True


def is_slow(route: Hashable) -> bool:
    """Whether that has happened lately. A first attempt gives up early, so that another peer can try."""
    with _lock:
        return route in _slow


def keep(route: Hashable, sock: ssl.SSLSocket) -> None:
    """Take over an unused connection."""
    with _lock:
        if route in _kept or len(_kept) >= KEPT_MAX:
            sock.close()
        else:
            _kept[route] = sock, time.monotonic() + KEPT_S


def take(route: Hashable) -> ssl.SSLSocket | None:
    """The connection that was kept for `route`, if it is still open."""
    close_expired()
    with _lock:
        sock, _ = _kept.pop(route, (None, 0.0))
    if sock is None:
        return None
    sock.setblocking(False)
    try:
        sock.recv(1)
    except ssl.SSLWantReadError:
        return sock
    except OSError:
        pass
    sock.close()
    return None


def close_expired() -> None:
    """Close the connections that no attempt has come for."""
    with _lock:
        for route in [route for route, (_, until_s) in _kept.items() if until_s <= time.monotonic()]:
            _kept.pop(route)[0].close()
