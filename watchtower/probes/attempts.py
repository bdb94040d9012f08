"""The connection attempts of a probe: which addresses of a host were tried, and how each attempt ended.

asyncio, aiohttp and libcurl report one error for all addresses. It may be that of an address to which this
peer has no route, and then says nothing about the service.
"""

from __future__ import annotations

import errno
import socket
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, Final

from watchtower.core.formatting import listed

ADDRESSES_MAX: Final = 8
"""How many addresses of a host are tried."""
_NO_ROUTE: Final = (
    errno.ENETUNREACH,
    errno.ENETDOWN,
    errno.EAFNOSUPPORT,
    errno.EADDRNOTAVAIL,  # IPv6 is turned off
    errno.EHOSTUNREACH,  # a route of the type `unreachable`
    errno.EACCES,  # `prohibit`
    errno.EINVAL,  # `blackhole`
    errno.EPERM,  # a filter of the service manager
)
_ANY_PORT: Final = 9

Attempts = dict[str, int]
"""The errno of the attempt at each IP address; 0 if it has none of its own."""


class RecordingSocket(socket.socket):
    """A socket that records why its `connect` failed, for libraries that try several addresses."""

    attempts: Attempts
    ip: str

    def connect(self, address: Any, /) -> None:
        """Connect, and record an immediate error."""
        try:
            super().connect(address)
        except BlockingIOError:
            raise
        except OSError as error:
            self.attempts[self.ip] = error.errno or 0
            raise

    def getsockopt(self, level: int, option: int, /, *length: int) -> Any:
        """Read an option. SO_ERROR is recorded, because reading clears it."""
        value = super().getsockopt(level, option, *length)
        if (level, option) == (socket.SOL_SOCKET, socket.SO_ERROR) and value:
            self.attempts[self.ip] = int(value)
        return value


def ip_of(address: tuple[Any, ...]) -> str:
    """The IP address of a socket address. A link-local one is usable only with its scope."""
    return f"{address[0]}%{address[3]}" if len(address) == 4 and address[3] else str(address[0])


def tried(attempts: Attempts) -> Attempts:
    """The attempts for which a packet can have left this machine."""
    return {ip: number for ip, number in attempts.items() if number == errno.ECONNREFUSED or _has_route(ip)}


def untried_note(resolved: Sequence[str], unresolved: str, attempts: Attempts, sent: Attempts) -> str:
    """The addresses that are not in `sent`, as in `not tried: 2001:db8::5 (no route)`; or ""."""
    by_reason = defaultdict[str, list[str]](list)
    for ip in dict.fromkeys((*resolved, *attempts)):
        if ip in sent:
            continue
        if ip in attempts:
            by_reason["no route"].append(ip)
        elif ip in resolved[:ADDRESSES_MAX]:
            by_reason["no time left"].append(ip)
        else:
            by_reason[f"over the limit of {ADDRESSES_MAX}"].append(ip)
    if unresolved:
        by_reason["its DNS query failed"].append(unresolved)
    groups = ", ".join(f"{listed(ips, 1)} ({reason})" for reason, ips in by_reason.items())
    return f"not tried: {groups}" if groups else ""


def _has_route(ip: str) -> bool:
    try:
        family, kind, _, _, address = socket.getaddrinfo(
            ip, _ANY_PORT, type=socket.SOCK_DGRAM, flags=socket.AI_NUMERICHOST
        )[0]
        with socket.socket(family, kind) as sock:
            sock.connect(address)  # connecting a UDP socket sends nothing
    except OSError as error:
        return error.errno not in _NO_ROUTE
    return True
