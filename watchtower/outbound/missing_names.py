"""Whether a name that getaddrinfo does not know is really gone.

With a source after `dns` in nsswitch.conf, such as `myhostname` on RHEL, or with `resolve`, getaddrinfo also
reports a timeout or SERVFAIL as an unknown name. And glibc ignores a SERVFAIL for A if AAAA gets an answer,
even an empty one, as from a cache that has lost its upstream. Only a nameserver can tell what has happened.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Final

NO_SUCH_NAME: Final = {
    getattr(socket, name, socket.EAI_NONAME) for name in ("EAI_NONAME", "EAI_NODATA", "EAI_ADDRFAMILY")
}
_NAMESERVER_S: Final = 5.0
"""The C library waits this long for each nameserver, and queries at most three."""
_HOSTS: Final = re.compile(r"^\s*hosts\s*:([^#\n]*)", re.MULTILINE)


def is_gone(name: str, error: OSError, family: int = socket.AF_UNSPEC) -> bool:
    """Whether `name` really does not exist, after a lookup has failed with one of NO_SUCH_NAME.

    This may block for as long as the lookup did.
    """
    may_be_half = error.errno != socket.EAI_NONAME and family == socket.AF_UNSPEC
    # If the name has an address now, the lookup hit a temporary failure.
    return not (may_be_half or _hides_failures()) or has_address(name, family) is False


def hides_ipv4(name: str, found: Sequence[tuple[Any, ...]]) -> bool:
    """Whether `found` has only unroutable IPv6 addresses because the query for A records failed."""
    if not found or any(":" not in one[0] for one in found):
        return False
    with suppress(OSError), socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as sock:
        sock.connect(found[0])  # connecting a UDP socket sends nothing
        return False
    return has_address(name, socket.AF_INET) is not False


@cache
def _hides_failures() -> bool:
    try:
        found = _HOSTS.search(Path("/etc/nsswitch.conf").read_text(encoding="ascii", errors="replace"))
    except OSError:
        return False
    sources = found[1].split() if found else []
    return "resolve" in sources or "dns" in sources[:-1]


def has_address(name: str, family: int) -> bool | None:
    """Whether the nameservers in resolv.conf have an address for `name`; None if they fail.

    This may block for seconds.
    """
    import dns.exception  # noqa: PLC0415 - dnspython is large
    import dns.resolver  # noqa: PLC0415 - dnspython is large

    try:
        resolver = dns.resolver.Resolver()
        resolver.timeout = max(resolver.timeout, _NAMESERVER_S)
        resolver.resolve_name(name, family, search=True, lifetime=3 * resolver.timeout)
    except (dns.resolver.NXDOMAIN, dns.resolver.NoAnswer):
        return False
    except (dns.exception.DNSException, ValueError):  # no answer, or no usable resolv.conf
        return None
    return True
