"""The proxy that the environment names for our own requests: channels, watchdog pings and AWS.

As in Go programs, loopback traffic bypasses the proxy, where the same address would mean another machine.
Probes and the traffic between peers ignore these variables.
"""

from __future__ import annotations

import re
from contextlib import suppress
from ipaddress import IPv6Address
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from requests import PreparedRequest

SOCKS_PORT: Final = 1080
RESOLVING_HERE: Final = ("socks4", "socks5")
"""Proxies that are given an address and not a name."""
_LOOPBACK: Final = re.compile(r"localhost\.?|127(\.[0-9]+){1,3}", re.IGNORECASE)
_HOST_AND_PORT: Final = re.compile(r"([\w.-]+|\[[0-9a-fA-F:.]+\])(:[0-9]{1,5})?")


def is_loopback(host: str) -> bool:
    """Whether `host` is `localhost` or a loopback address. It resolves no name."""
    if ":" in host:  # this runs for every probe result, and a failed parse is slow
        with suppress(ValueError):
            address = IPv6Address(host)
            return (address.ipv4_mapped or address).is_loopback
    return _LOOPBACK.fullmatch(host) is not None


def is_local(url: str) -> bool:
    """Whether the host of `url` is this machine's loopback."""
    return is_loopback(urlsplit(url).hostname or "")


def choose_proxy(request: PreparedRequest, options: dict[str, Any]) -> str | None:
    """Set the proxy of a request in the `options` of requests' adapter, and return it."""
    proxy = proxy_for(request.url or "")
    options["proxies"] = {"all": proxy} if proxy else {}
    # requests adds it after a redirect, also one to loopback. The adapter gives a proxy its login itself.
    request.headers.pop("Proxy-Authorization", None)
    return proxy


def proxy_for(url: str) -> str | None:
    """The URL of the proxy for `url`, by the rules of requests. The scheme may be left out."""
    from requests.utils import get_environ_proxies, select_proxy  # noqa: PLC0415 - probe workers do without it

    proxy = None if is_local(url) else select_proxy(url, get_environ_proxies(url))
    return f"http://{proxy}" if proxy and "://" not in proxy else proxy


def is_socks(proxy: str) -> bool:
    """Whether the URL is that of a SOCKS proxy."""
    return proxy.lower().startswith("socks")


def resolved_here(url: str) -> set[str]:
    """The hosts that this machine resolves for a request to `url`. Most proxies resolve its host for us."""
    try:
        proxy = proxy_for(url)
        hops = [proxy or url, *([url] if proxy and urlsplit(proxy).scheme in RESOLVING_HERE else [])]
        # If the proxy's password has an unescaped "/", part of the login is mistaken for the host.
        if proxy and "@" in proxy and "@" not in urlsplit(proxy).netloc:
            return set()
        return {host for hop in hops if (host := urlsplit(hop).hostname)}
    except ValueError:
        return set()


def proxy_name(proxy: str) -> str:
    """A proxy as messages name it: "the proxy proxy.example.com:3128", without its login."""
    return f"the proxy {proxy_address(proxy)}".rstrip()


def proxy_address(proxy: str) -> str:
    """Its host and port, or "" if they cannot be told from its login."""
    # urlsplit would mistake the start of a password with an unescaped "/" or "#" for the host.
    address = proxy.rpartition("@")[2].rpartition("://")[2].rstrip("/")
    return address if _HOST_AND_PORT.fullmatch(address) else ""
