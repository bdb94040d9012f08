"""The nameservers and proxies that this host relies on."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from watchtower.core.diagnostics.uplinks import Uplinks
from watchtower.outbound.proxies import proxy_address, proxy_for

RESOLV_CONF: Final = Path("/etc/resolv.conf")
_BEHIND_STUB: Final = {"127.0.0.53": Path("/run/systemd/resolve/resolv.conf")}
"""The file in which systemd-resolved lists its upstream nameservers."""
_CHARS_MAX: Final = 65_536
_ANYWHERE: Final = ("https://anywhere.invalid/", "http://anywhere.invalid/")


def read_uplinks(resolv_conf: Path = RESOLV_CONF) -> Uplinks:
    """Read the files and the environment. It blocks, but sends nothing."""
    nameservers = (
        behind
        for server in nameservers_in(resolv_conf)
        for behind in (server in _BEHIND_STUB and nameservers_in(_BEHIND_STUB[server])) or [server]
    )
    proxies = (proxy_address(proxy) for proxy in filter(None, map(proxy_for, _ANYWHERE)))
    return Uplinks(
        nameservers=tuple(dict.fromkeys(nameservers)), proxies=tuple(filter(None, dict.fromkeys(proxies)))
    )


def nameservers_in(path: Path) -> list[str]:
    """The nameservers in a resolv.conf. As in the C library, a line without a valid address is skipped."""
    found = []
    with suppress(OSError), path.open(errors="replace") as file:
        for line in file.read(_CHARS_MAX).splitlines():
            with suppress(ValueError):
                key, address, *_ = line.split()
                found += [str(ip_address(address))] if key == "nameserver" else []
    return found
