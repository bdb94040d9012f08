"""The formats of RDAP: a domain (RFC 9083) and the list of servers (RFC 9224).

Registries differ in what they leave out or set to null, so only what is used is checked.
"""

from __future__ import annotations

import re
from typing import Any, Final

from msgspec import Struct

from watchtower.core.formatting import clean, to_datetime
from watchtower.core.probing.ages import parse_time
from watchtower.probes.failures import ProtocolError
from watchtower.probes.probe import json_facts

MEDIA_TYPE: Final = "application/rdap+json"
_STATUSES_MAX: Final = 20
_STATUS_MAX: Final = 40
_URL_MAX: Final = 500
_OTHER_EXPIRY: Final = re.compile(r"(record|domain|registry|registration|soft)?expir(es?|y|ation)(date|on)?")
"""Names outside RFC 9083, such as `Record expires` of .kg. A lock or a validation can expire too."""


class Domain(Struct, frozen=True, kw_only=True):
    """What one server says about a domain. `expires_wall` is 0 if it publishes no date."""

    expires_wall: float = 0.0
    statuses: tuple[str, ...] = ()
    registrar_url: str = ""
    is_registered: bool = True

    def status_among(self, *names: str) -> str:
        """The first of `names` that the domain has, also in the spelling of EPP: `clientHold`."""
        own = set(map(_letters, self.statuses))
        return next((name for name in names if _letters(name) in own), "")


def read_domain(name: str, status: int, content_type: str, text: str) -> Domain:
    """The answer to a query for `name`. Raises ProtocolError if it says nothing about that domain."""
    document = _object(text)
    # Any web server or proxy can answer 404.
    if status == 404 and (content_type.lower().startswith(MEDIA_TYPE) or "errorCode" in document):
        return Domain(is_registered=False)
    if status != 200:
        raise ProtocolError(f"HTTP {status}")
    is_domain = "ldhName" in document or document.get("objectClassName") == "domain"
    if not is_domain or str(document.get("ldhName") or name).lower().rstrip(".") != name:
        raise ProtocolError("the answer is not about this domain")
    dates = {
        _letters(str(one.get("eventAction"))): one.get("eventDate")
        for one in _items(document.get("events"), dict)
    }
    actions = ("registrarexpiration", "expiration", *filter(_OTHER_EXPIRY.fullmatch, dates))
    date = next(filter(None, map(dates.get, actions)), None)
    expires_wall = parse_time(date) if date else 0.0
    if expires_wall is None:
        raise ProtocolError(f"the expiry is not a date: {clean(str(date), _STATUS_MAX)}")
    related = (
        str(one.get("href")) for one in _items(document.get("links"), dict) if one.get("rel") == "related"
    )
    return Domain(
        # Dates in the years 1 and 9999 are placeholders.
        expires_wall=expires_wall if to_datetime(expires_wall) else 0.0,
        statuses=tuple(
            clean(one, _STATUS_MAX) for one in _items(document.get("status"), str)[:_STATUSES_MAX]
        ),
        registrar_url=next(
            (url for url in related if url[:_URL_MAX].lower().endswith(f"/domain/{name}")), ""
        ),
    )


def read_servers(status: int, text: str) -> dict[str, str]:
    """The base URL for each suffix, preferably with https. Raises ProtocolError."""
    servers: dict[str, str] = {}
    for service in _items(_object(text).get("services"), list):
        if len(service) == 2 and (urls := _items(service[1], str)):
            url = min(urls, key=lambda one: not one.startswith("https:"))
            servers |= dict.fromkeys(map(str.lower, _items(service[0], str)), url[:_URL_MAX])
    if not servers:
        raise ProtocolError("not a list of RDAP servers" if status == 200 else f"HTTP {status}")
    return servers


def server_of(name: str, servers: dict[str, str]) -> str:
    """The server of the longest suffix of `name`, or ""."""
    labels = name.split(".")
    suffixes = (".".join(labels[start:]) for start in range(len(labels)))
    return next((servers[suffix] for suffix in suffixes if suffix in servers), "")


def _object(text: str) -> dict[str, Any]:
    document = json_facts(text).get("json")
    return document if isinstance(document, dict) else {}


def _items(value: object, kind: type) -> list[Any]:
    return [one for one in (value if isinstance(value, list) else [value]) if isinstance(one, kind)]


def _letters(text: str) -> str:
    return "".join(filter(str.isalpha, text.lower()))
