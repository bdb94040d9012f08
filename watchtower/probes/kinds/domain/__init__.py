"""The registration of a domain: the target and its keys.

registries.py queries the registries and stores their answers, rdap.py parses the answers, registration.py has
the rules, and probe.py builds the result.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from typing import Annotated, Any, Final

from watchtower.core.addresses import parse_dns_name, parse_http_url
from watchtower.core.keys import InvalidValue, Key, Value
from watchtower.core.targets import Conflict, Keys, Trusting
from watchtower.probes.kind import Field, ProbeKind
from watchtower.probes.kinds.http import Proxy, proxy_password

_NAME: Final = re.compile(r"(?:[\w-]+\.)+[a-z][a-z0-9-]*")
_EXAMPLE: Final = "write it like example.com"


class DomainTarget(Trusting, frozen=True, kw_only=True, tag="domain"):
    """A registered domain, by its name in lower case and without the final dot."""

    name: str
    rdap: Annotated[
        str,
        Key(Value(read_base_url, "http(s) URL"), "base URL of the RDAP server", unset="found in `bootstrap`"),
    ] = ""
    bootstrap: Annotated[
        str, Key(Value(read_base_url, "http(s) URL"), "list of the registries' RDAP servers", unset="IANA's")
    ] = "https://data.iana.org/rdap/dns.json"
    proxy: Proxy = None

    proves_network = False  # nearly every result comes from a stored answer
    has_findings = True
    internal_findings = "expiring|unanswered"

    def conflicts(self, keys: Keys) -> Iterator[Conflict]:
        """Report conflicting keys. Only one key can select the RDAP server."""
        yield from super().conflicts(keys)
        if "rdap" in keys and "bootstrap" in keys:
            yield "bootstrap", "`rdap` already names the server", "remove one of the two"
        if "rdap" not in keys and (owner := registered_domain(self.name)) != self.name:
            what = f"{self.name} is issued by the owner of {owner}, whose expiry says nothing about it"
            yield "domain", what, f"name that owner's server with `rdap`, or write {owner}"

    def instance(self) -> str:
        """The name of the domain."""
        return self.name

    def secrets(self) -> Iterator[str]:
        """The password for the proxy."""
        yield proxy_password(self.proxy)


def registered_domain(host: str, *, is_public: bool = False) -> str:
    """The registered domain of `host`, such as `example.co.uk` for `www.example.co.uk`.

    It is "" for an IP address and, with `is_public`, for a private name such as `nas.lan`.
    """
    try:
        name = _plain(host)
    except InvalidValue:
        return ""
    if not _NAME.fullmatch(name) or name.endswith((".arpa", ".onion")):
        return ""
    return str(_suffixes().privatesuffix(name, accept_unknown=not is_public) or "")


def _plain(host: str) -> str:
    return parse_dns_name(host).lower().rstrip(".").removeprefix("*.")


@cache
def _suffixes(*, only_icann: bool = True) -> Any:
    from publicsuffixlist import PublicSuffixList  # noqa: PLC0415 - a megabyte that few files need

    # The private part of the list has suffixes such as github.io and uk.com, which IANA does not list.
    return PublicSuffixList(only_icann=only_icann)


def read_base_url(text: str) -> str:
    """A URL to which a path can be appended."""
    url, credentials = parse_http_url(text)
    if credentials is not None or "?" in url:
        raise InvalidValue(
            "user info and a query are not allowed in this URL", "write it like https://rdap.example.net/v1/"
        )
    return url


def _parse_domain(text: str) -> DomainTarget:
    if "/" in text:
        raise InvalidValue("a domain has no scheme and no path", _EXAMPLE)
    name = registered_domain(text)
    if not name:
        raise InvalidValue("not a domain that can be registered", _EXAMPLE)
    return DomainTarget(name=_suffixes(only_icann=False).privatesuffix(_plain(text)) or name)


KIND: Final = ProbeKind(
    target=DomainTarget,
    probe=f"{__name__}.probe",
    schemes=("domain",),
    parse_url=lambda text: _parse_domain(text.partition(":")[2].removeprefix("//")),
    url_takes_keys=True,
    selector=Key(Value(_parse_domain, "DNS name"), "domain whose expiry and hold status are read by RDAP"),
    fields=(Field("domain.expires", "duration", "duration left"), Field("domain.status", "text")),
    stores_answers=True,
    syntax=("domain: example.com", "domain:name"),
    succeeds="the domain has not expired, and is not on hold",
    mistaken_schemes=("rdap", "whois"),
)
