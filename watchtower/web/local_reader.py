"""Recognizes somebody on the peer's own machine, who may read while the file has no way to log in.

A connection from this machine is not enough. A proxy here relays the whole network, and a foreign page whose
name was pointed at 127.0.0.1 makes the owner's browser connect. So nothing in the file, the request or the
account that has connected may be a sign of either.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from aiohttp import HttpVersion11, web

from watchtower.core.settings import Settings
from watchtower.outbound.proxies import is_loopback

_PROXY_HEADERS: Final = ("forwarded", "via", "x-forwarded-", "x-real-ip", "x-remote-")
"""The beginnings of their names."""
_SYSTEM_USERS: Final = frozenset((*range(1, 1000), *range(61_184, 65_535)))
"""The ids of accounts such as www-data, of systemd's dynamic users, and of nobody.

Under the shipped unit, every user but root appears as nobody.
"""
_IS_LOCAL: Final = web.RequestKey("is_local", bool)


class LocalReader:
    """The rule for one configuration."""

    def __init__(self, settings: Settings) -> None:
        http = settings.http
        public = urlsplit(http.public_url)
        is_direct = not http.public_url or (public.scheme, public.port or 80) == ("http", http.listen_port)
        # A proxy may pass on whatever Host its client claims, and add no header.
        self._has_proxy = bool(http.trusted_proxies) or not is_direct
        own = (urlsplit(peer.http_url) for peer in settings.cluster.peers if peer.name == settings.me)
        self._own_hosts = {url.hostname for url in (public, *own) if url.hostname}

    def has_sent(self, request: web.Request) -> bool:
        """Whether the request comes straight from a program on this machine, and is meant for this peer."""
        if _IS_LOCAL not in request:
            request[_IS_LOCAL] = self._is_direct(request) and not _is_from_system_account(request)
        return request[_IS_LOCAL]

    def _is_direct(self, request: web.Request) -> bool:
        # By default nginx adds no header and rewrites Host, but it speaks HTTP/1.0.
        if self._has_proxy or request.version < HttpVersion11:
            return False
        if any(name.lower().startswith(_PROXY_HEADERS) for name in request.headers):
            return False
        remote, (local, port, *_) = request.remote or "", request.get_extra_info("sockname") or ("", 0)
        if not remote or not (is_loopback(remote) or remote == local):
            return False
        try:
            asked = urlsplit(f"//{request.headers.get('Host', '')}")
            host, is_own_port = asked.hostname or "", (asked.port or 80) == port
        except ValueError:
            return False
        # A tunnel, such as `ssh -L`, has another port.
        return is_loopback(host) or (is_own_port and host in (local, *self._own_hosts))


def _is_from_system_account(request: web.Request) -> bool:
    """Whether the client's socket belongs to a service other than this one. Only Linux says so.

    With `proxy_http_version 1.1`, nothing else tells nginx from curl.
    """
    ports = [(request.get_extra_info(end) or ("", 0))[1] for end in ("peername", "sockname")]
    client, server = (f":{port:04X}" for port in ports)
    for table in ("tcp", "tcp6"):
        with suppress(FileNotFoundError), Path("/proc/self/net", table).open(encoding="ascii") as rows:
            for _, local, remote, _, _, _, _, user, *_ in (row.split() for row in rows if client in row):
                if local.endswith(client) and remote.endswith(server):
                    return int(user) != os.geteuid() and int(user) in _SYSTEM_USERS
    return False
