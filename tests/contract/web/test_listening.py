"""Over which versions of IP a peer answers."""

from __future__ import annotations

import asyncio
import errno
import socket

import pytest
from msgspec.structs import replace
from support.web.world import serving, world

from watchtower.outbound.sockets import is_own_address

pytestmark = pytest.mark.skipif(not is_own_address("::1"), reason="the kernel has no IPv6")


def answering(listen_host):
    """The loopback addresses that take a connection."""
    made = world()
    settings = made.snap.settings
    made.snap = replace(
        made.snap, settings=replace(settings, http=replace(settings.http, listen_host=listen_host))
    )

    async def ask():
        async with serving(made) as (server, _):
            return [host for host in ("127.0.0.1", "::1") if _connects(host, server.port)]

    return asyncio.run(ask())


def _connects(host, port):
    try:
        socket.create_connection((host, port), 5).close()
    except OSError:
        return False
    return True


@pytest.mark.parametrize(("host", "expected"), [("::", ["127.0.0.1", "::1"]), ("::1", ["::1"])])
def test_only_the_wildcard_means_both(host, expected):
    """Kubernetes probes a pod at an address of either version."""
    assert answering(host) == expected


def test_the_wildcard_works_without_ipv6(monkeypatch):
    """A kernel may be booted with ipv6.disable=1."""
    usual = socket.socket.__init__

    def without_ipv6(self, family=-1, *arguments, **options):
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        usual(self, family, *arguments, **options)

    monkeypatch.setattr(socket.socket, "__init__", without_ipv6)
    assert answering("::") == ["127.0.0.1"]
