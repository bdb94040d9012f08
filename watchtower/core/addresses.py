"""Parsing of hosts, `host:port` pairs and URLs.

Every parser raises InvalidValue, whose texts never quote the address: it may contain a password.
"""

from __future__ import annotations

import base64
import ipaddress
import re
from functools import lru_cache
from typing import Final
from urllib.parse import SplitResult, unquote, urlsplit

from watchtower.core.keys import InvalidValue
from watchtower.core.secret import Secret

_URL_MAX: Final = 2000
_ESCAPE_FIX: Final = "write / ? # @ as %2F %3F %23 %40 where they are not part of the address"
_HOST: Final = re.compile(
    r"(?=.{1,253}\.?$)[A-Za-z0-9_]([A-Za-z0-9_-]{0,62})(\.[A-Za-z0-9_][A-Za-z0-9_-]{0,62})*\.?"
)
_DNS_NAME: Final = re.compile(r"(?=.{1,253}\.?$)(\*\.)?[A-Za-z0-9_-]{1,63}(\.[A-Za-z0-9_-]{1,63})*\.?|\.")


def parse_endpoint(text: str, *, default_port: int | None = None) -> tuple[str, int]:
    """Host and port of `host:port`, `1.2.3.4:5`, `[::1]:5`."""
    match = re.fullmatch(
        r"(?:\[(?P<v6>[0-9A-Fa-f:.%]+)\]|(?P<host>[^\[\]:/@\s]*))(?::(?P<port>[0-9]{1,5}))?", text
    )
    if match is None:
        raise InvalidValue("not a valid address", "write host:port; IPv6 goes in brackets: [::1]:443")
    host = match["v6"] or match["host"]
    check_host(host)
    if match["port"] is None and default_port is None:
        raise InvalidValue("the port is missing", "write host:port")
    return host, _port(int(match["port"])) if match["port"] else default_port or 0


def parse_listen(text: str) -> tuple[str, int]:
    """Host and port to listen on: `0.0.0.0:8080`, `[::]:8080`, `:8080`, `*:8080` or `8080`."""
    port = re.fullmatch(r"(?:\*?:)?([0-9]{1,5})", text)
    return parse_endpoint(f"0.0.0.0:{port[1]}" if port else text)


def check_host(host: str) -> None:
    """Raises InvalidValue unless `host` is a name or an IP address."""
    try:
        ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        is_number = re.fullmatch(r"[0-9.]+", host) is not None
        if is_number or not _HOST.fullmatch(host):
            raise InvalidValue("the host is neither a name nor an IP address", "write host:port") from None


def _port(port: int) -> int:
    if not 1 <= port <= 65_535:
        raise InvalidValue("the port is out of range", "use a port from 1 to 65535")
    return port


def split_url(text: str) -> SplitResult:
    """The parts of a URL with a checked length and no blanks."""
    if len(text) > _URL_MAX:
        raise InvalidValue(f"a URL of more than {_URL_MAX} characters", "shorten it")
    if not text.isprintable() or " " in text:
        raise InvalidValue("spaces or control characters in a URL", "write a space as %20")
    try:
        parts = urlsplit(text)
        _ = parts.hostname
    except ValueError:
        raise InvalidValue("not a valid URL", "write it like https://shop.example.com/healthz") from None
    _check_port(parts)
    if parts.username is not None and "@" in parts.path + parts.query + parts.fragment:
        # Part of a password would be taken for the host, and sent to DNS.
        raise InvalidValue("there is an @ after the host; a password may contain / ? or #", _ESCAPE_FIX)
    return parts


def _check_port(parts: SplitResult) -> None:
    try:
        _ = parts.port
    except ValueError:
        if parts.netloc.rpartition(":")[2].isdecimal():
            raise InvalidValue("the port is out of range", "use a port from 1 to 65535") from None
        raise InvalidValue("not a valid URL", "write it like https://shop.example.com/healthz") from None


def parse_http_url(text: str) -> tuple[str, Secret | None]:
    """The URL without its user info, and the equivalent `Authorization` header."""
    parts = split_url(text)
    if parts.scheme not in {"http", "https"}:
        raise InvalidValue(
            "this must be an http:// or https:// URL", "write it like https://shop.example.com/healthz"
        )
    checked_host(parts)
    mark = "?" if not parts.query and text.partition("#")[0].endswith("?") else ""  # urllib drops it
    if parts.username is None:
        return parts._replace(fragment="").geturl() + mark, None
    user, password = unquote(parts.username), unquote(parts.password or "")
    basic = base64.b64encode(f"{user}:{password}".encode()).decode()
    host = parts.netloc.rpartition("@")[2]
    return parts._replace(netloc=host, fragment="").geturl() + mark, Secret(f"Basic {basic}")


def parse_base_url(text: str) -> str:
    """The http(s) URL of a peer, without user info, query or trailing slash."""
    url, credentials = parse_http_url(text)
    if credentials is not None or "?" in url:
        raise InvalidValue(
            "this URL must not contain credentials or a query", "write it like http://10.0.1.10:8080"
        )
    return url.rstrip("/")


def checked_host(parts: SplitResult) -> str:
    """The host of a URL whose host and port are valid."""
    host = parts.hostname or ""
    if not host:
        raise InvalidValue("the host is missing", "write it like https://shop.example.com/healthz")
    try:
        check_host(host.encode("idna").decode() if not host.isascii() else host)
    except UnicodeError:
        raise InvalidValue("the host is neither a name nor an IP address", "check its spelling") from None
    if parts.port is not None:
        _port(parts.port)
    return host


def host_and_port(text: str, default_port: int | None) -> tuple[str, int]:
    """Host and port of a URL that holds nothing else."""
    parts = split_url(text)
    if parts.username is not None or parts.path not in {"", "/"} or parts.query or parts.fragment:
        raise InvalidValue("expected only a host and a port", f"write it like {parts.scheme}://host:port")
    if parts.port is None and default_port is None:
        raise InvalidValue("the port is missing", f"write it like {parts.scheme}://host:port")
    return checked_host(parts), parts.port or default_port or 0


def parse_dns_name(text: str) -> str:
    """A DNS name, in ASCII."""
    name = text
    if not text.isascii():
        from yarl import URL  # noqa: PLC0415 - few names need it

        try:
            # The idna codec would turn a name with a sharp s or a final sigma into a different domain.
            labels = (
                URL.build(host=one).raw_host or "" if re.search("[ßς]", one) else one
                for one in text.split(".")
            )
            name = ".".join(labels).encode("idna").decode()
        except ValueError:
            name = ""
    # The reverse zone of a network smaller than a /24 has a slash in a label (RFC 2317).
    is_reverse = name.lower().rstrip(".").endswith((".in-addr.arpa", ".ip6.arpa"))
    if not _DNS_NAME.fullmatch(re.sub(r"(?<=\d)/(?=\d)", "-", name) if is_reverse else name):
        raise InvalidValue("not a valid DNS name", "write it like www.example.com")
    return name


def parse_server(text: str) -> str:
    """A DNS server as `host` or `host:port`, normalized."""
    if text == "authoritative":
        what = "`authoritative` cannot be used here"
        raise InvalidValue(what, "name a server, as in 192.0.2.53, or leave the key out")
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        host, port = parse_endpoint(text, default_port=53)
        shown = f"[{host}]" if ":" in host else host
        return shown if port == 53 and ":" not in host else f"{shown}:{port}"


@lru_cache(maxsize=4_096)
def is_address(host: str) -> bool:
    """Whether `host` is an IP address, which needs no resolving."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
