"""Keeps a TLS connection that was ready only after the fence, for this peer's next attempt.

The fence is fixed, so without this no attempt could ever send through a proxy that takes six seconds to
connect. No byte of a request has been written to such a connection, and the next attempt checks its own
fence.
"""

from __future__ import annotations

import ssl
import threading
import time
from collections.abc import Hashable
from typing import Final

from cachetools import TTLCache

KEPT_S: Final = 45.0
"""This is long enough for the other peers to take their turns. nginx waits 60 s for a first request."""
KEPT_MAX: Final = 16
PATIENT_S: Final = 9.0
"""The timeout for the tunnel and handshake on a route that recently timed out. It fits into a claim."""
_SLOW_FOR_S: Final = 300.0

_lock: Final = threading.Lock()
_kept: Final[dict[Hashable, tuple[ssl.SSLSocket, float]]] = {}
_slow: Final = TTLCache[Hashable, bool](256, _SLOW_FOR_S)


def note_slow(route: Hashable) -> None:
    """Record that a connection on `route` timed out or was ready too late."""
    with _lock:
        _slow[route] = True


def is_slow(route: Hashable) -> bool:
    """True if `route` was recently slow. Otherwise an attempt gives up early, so another peer can try."""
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
    """Close the connections that no attempt has used in time."""
    with _lock:
        for route in [route for route, (_, until_s) in _kept.items() if until_s <= time.monotonic()]:
            _kept.pop(route)[0].close()
