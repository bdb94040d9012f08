"""Turns what people type as a target into what the file takes: a bare host, `host:port` or a pasted URL.

The file itself stays strict, so that every release reads it the same way.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

from watchtower.core.addresses import checked_host, is_address, split_url
from watchtower.core.keys import InvalidValue
from watchtower.core.revisions.editing import KindForm

_ADDRESS: Final = re.compile(
    r"(?:(?P<scheme>[A-Za-z][\w+.-]*)://)?(?P<login>[^/?#]*@)?"
    r"(?P<host>\[[^\[\]]+\]|(?:\$\{[^{}]*\}|[^/:?#@\[\]{}])+)"
    r"(?::(?P<port>[0-9]+|\$\{[^{}]*\}))?(?P<rest>[/?#].*)?",
    re.DOTALL,
)
_SCHEME: Final = re.compile(r"[A-Za-z][\w+.-]*:(?://)?")
_TLS_PORTS: Final = {
    "https": "443", "wss": "443", "grpcs": "443", "tls": "443",
    "smtps": "465", "ldaps": "636", "imaps": "993", "pop3s": "995", "amqps": "5671", "mqtts": "8883",
}  # fmt: skip
_PORTS: Final = _TLS_PORTS | {
    "http": "80", "ws": "80", "ftp": "21", "ssh": "22", "sftp": "22", "smtp": "25", "pop3": "110",
    "imap": "143", "ldap": "389", "mqtt": "1883", "mysql": "3306", "mariadb": "3306", "rdp": "3389",
    "postgres": "5432", "postgresql": "5432", "amqp": "5672", "redis": "6379", "rediss": "6379",
    "mongodb": "27017", "submission": "587", "smb": "445", "mssql": "1433", "sqlserver": "1433",
    "oracle": "1521", "kafka": "9092", "memcached": "11211",
}  # fmt: skip
"""The usual port of each scheme."""
_NOT_WEB: Final = frozenset(_PORTS.values()) - {"80", "443"}
_PLAIN_WEB_PORTS: Final = ("80", "3000", "5000", "8000", "8008", "8080")
_WEB: Final = ("http", "https", "ws", "wss")
_NAMES: Final = ("dns", "dns_zone", "domain", "route53")
"""The kinds whose target is a DNS name."""


class _Address(Struct, frozen=True):
    """The parts of a typed address. `login` ends in its @, and `rest` is the path with the query."""

    scheme: str
    login: str
    host: str
    port: str
    rest: str


def completed_url(text: str) -> str:
    """The URL for a target of no chosen kind. What has a scheme, or is no address, is left to the loader."""
    text = text.strip()
    address = _parsed(text)
    # `dns:name@x` cannot be told from a login, and a variable may hold a whole URL.
    if address is None or address.scheme or address.login or text.startswith("${"):
        return text
    scheme = "tcp" if address.port in _NOT_WEB and not address.rest else _web_scheme(address, "http")
    return f"{scheme}://{_endpoint(address.host, address.port)}{address.rest}"


def changed_url(written: str, text: str) -> str:
    """The URL for a new target of a service. Unless `text` has a scheme, that of the `written` URL stays."""
    url = completed_url(text)
    if url == text.strip() or not written:
        return url
    # A variable may hide the scheme. The loader then asks for one, because a guess could change the kind.
    scheme = _SCHEME.match(written)
    return (scheme[0] if scheme else "") + url.partition("://")[2]


def carried_host(before: KindForm, after: KindForm, text: str) -> str:
    """The host in the target of one kind, for the field of another; "" if that takes no host."""
    address = _parsed(text.strip())
    if address is None or address.scheme in _NAMES or "${" in address.host or "__secret_" in address.host:
        return ""
    takes_hosts = all(one.selector in ("url", *_NAMES) for one in (before, after))
    return _endpoint(address.host, "").strip("[]") if takes_hosts else ""


def target_for(kind: KindForm, text: str) -> str:
    """The value of the kind's selector. Of another kind's URL, only what fits stays. Raises InvalidValue."""
    text = text.strip()
    if not text or text.startswith(("${", "__secret_")):
        return text
    if kind.kind in _NAMES:
        return _name(kind, text)
    if kind.selector != "url" or "://" not in kind.examples[0]:
        return text
    address, fix = _parsed(text), f"write it like {kind.examples[-1 if kind.kind == 'http' else 0]}"
    takes_login_or_path = any(mark in kind.examples[0].partition("://")[2] for mark in "@/")
    if takes_login_or_path and text.partition("://")[0].lower() in kind.schemes and "://" in text:
        return text
    if address is None:
        raise InvalidValue("not a host, an address or a URL", fix)
    port = _port(kind, address)
    if kind.kind == "tcp" and not port:
        raise InvalidValue("the port is missing", "write it like db.example.com:5432 or [2001:db8::1]:5432")
    if kind.kind == "udp" and not port:
        raise InvalidValue("the port is missing", "write it like ntp.example.com:123 or [2001:db8::1]:123")
    endpoint = _endpoint(address.host, port)
    if "${" not in endpoint:
        try:
            checked_host(split_url(f"//{endpoint}"))
        except InvalidValue as error:  # its own advice is that for HTTP
            raise InvalidValue(error.what, fix) from None
    # A login and a path that were meant for another protocol must not be sent with this one.
    is_meant = takes_login_or_path and (not address.scheme or (address.scheme in _WEB and kind.kind in _WEB))
    login, rest = (address.login, address.rest) if is_meant else ("", "")
    return f"{_scheme(kind, address)}://{login}{endpoint}{rest}"


def _parsed(text: str) -> _Address | None:
    match = _ADDRESS.fullmatch(f"[{text}]" if ":" in text and is_address(text) else text)
    if match is None:
        return None
    scheme, *others = match.groups("")
    return _Address(scheme.lower(), *others)


def _endpoint(host: str, port: str) -> str:
    return (host if "${" in host else host.lower()) + (port and f":{port}")


def _name(kind: KindForm, text: str) -> str:
    address = _parsed(text)
    # The host of `dns://server/name` is not the name, and a reverse zone may have a slash in a label.
    if address is None or address.scheme in kind.schemes or text.lower().rstrip(".").endswith(".arpa"):
        return text
    name = _endpoint(address.host, "").strip("[]")
    return f"{kind.kind}:{name}" if kind.selector == "url" else name


def _port(kind: KindForm, address: _Address) -> str:
    """The port to write, or "" for the kind's own."""
    if kind.kind == "icmp":
        return ""
    if kind.kind == "tcp":
        return address.port or _PORTS.get(address.scheme, "")
    if kind.kind == "udp":
        return address.port
    if kind.kind == "tls":
        return address.port or _TLS_PORTS.get(address.scheme, "").replace("443", "")
    if kind.kind == "grpc":
        return address.port or ("80" if address.scheme == "http" else "")
    is_of_other_protocol = address.scheme in _PORTS and address.scheme not in (*kind.schemes, "tls")
    is_web = address.scheme in _WEB and kind.kind in _WEB
    return "" if is_of_other_protocol and not is_web else address.port


def _scheme(kind: KindForm, address: _Address) -> str:
    plain = kind.schemes[0]
    if address.scheme in kind.schemes:
        return address.scheme
    if plain in _WEB:
        return _web_scheme(address, plain)
    if plain == "grpc" and (address.scheme == "https" or not (address.scheme or address.port)):
        return "grpcs"
    has_tls_port = f"{plain}s" in kind.schemes and address.port == _TLS_PORTS.get(f"{plain}s")
    return f"{plain}s" if has_tls_port else plain


def _web_scheme(address: _Address, plain: str) -> str:
    """With TLS, unless the address says otherwise."""
    is_plain = (
        address.scheme in ("http", "ws") if address.scheme in _WEB else address.port in _PLAIN_WEB_PORTS
    )
    return plain if is_plain else f"{plain}s"
