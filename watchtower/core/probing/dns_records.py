"""Compares DNS records and IP addresses, whatever their notation."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from watchtower.core.probing.scalars import as_tuple, plain

_Network = ipaddress.IPv4Network | ipaddress.IPv6Network
_SERVICE_PARAMETER: Final = re.compile(r"(?:alpn|port|ipv[46]hint|mandatory|ech|dohpath|key\d+)=")
"""A parameter of HTTPS and SVCB records (RFC 9460). Its key and each value are parts of the record."""
_TOKEN: Final = re.compile(
    r"(?:[0-9a-f]{1,4}(?=:[0-9a-f]{0,4}:)|(?=::[0-9a-f]))[0-9a-f:.]+"  # an IPv6 address
    r"|[~?]?[\w.*-]+"  # a word, name or IPv4 address, with the qualifier of SPF unless that is the default
    r"|(?<==);"  # an empty value
    r'|[^\s;,"]'
)
_KEY: Final = re.compile(r"[A-Za-z0-9+/=]{200,}")
_KEY_PIECE_MIN: Final = 16
"""A shorter text could be in a key by chance."""


def are_equal(actual: tuple[object, ...], wanted: tuple[object, ...]) -> bool:
    """Whether both are the same set of records, which may contain spaces: `10 mx.example.com`."""
    if {normalized(item) for item in actual} == {normalized(item) for item in wanted}:
        return True
    if len(actual) == 1 and _KEY.search(joined := "".join(map(plain, wanted))):
        # Zone files and dig show a long TXT record as several strings, which are cut anywhere.
        return "".join(_parts(joined)) == "".join(_parts(actual[0]))
    left = [part for item in wanted for part in _parts(item)]
    for record in sorted({tuple(_parts(item)) for item in actual}, key=len, reverse=True):
        start = _find(left, list(record))
        if start is None:
            return False
        del left[start : start + len(record)]
    return not left


def are_among(actual: tuple[object, ...], wanted: tuple[object, ...]) -> bool:
    """Whether each record is named: by one value, by several in a row, or by its network."""
    named = [normalized(item) for item in wanted if item != "."]
    others = {normalized(item) for item in actual}.difference(named)
    if not others:
        return True
    longest = 1 + max(record.count(" ") for record in others)
    rows = {
        " ".join(named[start:end])
        for start in range(len(named))
        for end in range(start + 2, min(start + longest, len(named)) + 1)
    }
    networks = parse_networks(wanted)
    return all(record in rows or is_in_network(record, networks) for record in others)


def has_part(record: object, wanted: object) -> bool:
    """Whether `wanted` is in the record without cutting a word, name or address, or is a piece of a key.

    `p=none` is in `v=DMARC1;p=none`, but not in `sp=none`. Blanks, quotes and the separators `;` and `,` do
    not count.
    """
    text, piece = plain(record), plain(wanted)
    if len(piece) >= _KEY_PIECE_MIN and piece in text and _KEY.search(text):
        return True
    part = _tokens(piece)
    return _find(_tokens(f"{text};"), part) is not None if part else piece in text.split()


def is_in_network(actual: object, networks: Sequence[_Network]) -> bool:
    """Whether an address lies in one of some networks, of which one may be a single address."""
    try:
        address = _address(str(actual).partition("%")[0])
    except ValueError:
        return False
    return any(address in network for network in networks)


def parse_networks(wanted: object) -> list[_Network]:
    """Those of the values that are networks or addresses."""
    found = []
    for item in as_tuple(wanted):
        with suppress(ValueError):
            found.append(ipaddress.ip_network(str(item), strict=False))
    return found


def normalized(item: object) -> str:
    """Normalize a DNS record: case, quotes, trailing dots and address notation."""
    text = plain(item).strip().casefold()
    if len(text.split()) > 1:
        return " ".join(_parts(text))
    if _SERVICE_PARAMETER.match(text):
        return " ".join(_parts(re.sub("[=,]", " ", text)))
    text = text.strip('"').rstrip(".")
    if not text[:1].isdigit() and ":" not in text:
        return text  # fast path: not an address
    try:
        return str(_address(text))
    except ValueError:
        return text


def _address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    """Parse an address, unwrapping an IPv4-mapped one. Raises ValueError."""
    address = ipaddress.ip_address(text)
    return getattr(address, "ipv4_mapped", None) or address


def _parts(item: object) -> list[str]:
    return [part for word in plain(item).split() for part in normalized(word).split()]


def _tokens(text: str) -> list[str]:
    return list(filter(None, map(normalized, _TOKEN.findall(text.casefold()))))


def _find(parts: list[str], wanted: list[str]) -> int | None:
    """The position of the sublist `wanted` in `parts`, or None."""
    last = len(parts) - len(wanted)
    return next((at for at in range(last + 1) if parts[at : at + len(wanted)] == wanted), None)
