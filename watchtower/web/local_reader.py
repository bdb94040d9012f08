"""Recognizes somebody on the peer's own machine, who may read while the file has no way to log in.

A connection from this machine is not enough. A proxy here relays the whole network, and a foreign page whose
name was pointed at 127.0.0.1 makes the owner's browser connect. So nothing in the file or in the request may
be a sign of either.
"""

from __future__ import annotations

from typing import Final
from urllib.parse import urlsplit

from aiohttp import HttpVersion11, web

from watchtower.core.settings import Settings
from watchtower.outbound.proxies import is_loopback

_PROXY_HEADERS: Final = ("forwarded", "via", "x-forwarded-", "x-real-ip", "x-remote-")
"""The beginnings of their names."""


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
