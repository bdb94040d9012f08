"""Keeps the test process on loopback: any other connection, and any name lookup, is refused and noted.

It sees Python's sockets in this process, through an audit hook (PEP 578), not libcurl and not children.
"""

from __future__ import annotations

import socket
from ipaddress import ip_address

OWN_ADDRESSES: set[str] = set()
"""The addresses of the network namespaces that currently exist."""
REFUSED: list[str] = []

_SENDS = ("socket.connect", "socket.sendto", "socket.sendmsg")
_LOOKUPS = ("socket.getaddrinfo", "socket.gethostbyname")
_IN_EVERY_HOSTS_FILE = ("localhost", "127.0.0.1")


def refuse_others(event: str, arguments: tuple) -> None:
    """The audit hook. The error alone would not do, because the product handles it as a failed probe."""
    if not event.startswith("socket."):
        return
    if event in _SENDS and arguments[0].family in (socket.AF_INET, socket.AF_INET6) and arguments[1]:
        host = arguments[1][0]
        is_allowed = host == "localhost" or host in OWN_ADDRESSES or _is_local(host)
    elif event in _LOOKUPS:
        host = arguments[0].decode() if isinstance(arguments[0], bytes) else arguments[0]
        is_allowed = not host or host == "localhost" or _address(host) is not None
    elif event == "socket.gethostbyaddr":
        host = arguments[0]
        is_allowed = host in _IN_EVERY_HOSTS_FILE
    else:
        return
    if not is_allowed:
        REFUSED.append(f"{event} {host}")
        raise PermissionError(f"tests stay on loopback: {event} {host}")


def _is_local(host: str) -> bool:
    address = _address(host)
    return address is not None and (address.is_loopback or address.is_unspecified)


def _address(host: str):
    try:
        address = ip_address(host)
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address
