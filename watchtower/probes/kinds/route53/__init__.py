"""A name with DNS failover or several active sides: the target and its keys.

The probe is in probe.py, because it needs dnspython and libcurl. The rules that decide the status are in
core/probing/route53.py.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from importlib.util import find_spec
from typing import Annotated, Final

from watchtower.core.addresses import host_and_port, parse_dns_name, parse_http_url
from watchtower.core.keys import InvalidValue, Key, ListOf, Value
from watchtower.core.model import Layout
from watchtower.core.settings import DnsSettings
from watchtower.core.targets import Conflict, Keys, Trusting
from watchtower.core.values import DNS_SERVER, duration, one_of
from watchtower.probes.kind import REACHABLE, ProbeKind
from watchtower.probes.kinds import http
from watchtower.probes.kinds.http import Headers


def _read_side(text: str) -> str:
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        if ":" in text or "/" in text:
            fix = "scheme, port and path go into `check:`, as in check: http://api.example.com:8080/"
            raise InvalidValue("a side is an address or a host name, as DNS returns it", fix) from None
        return _read_name(text)


def _read_name(text: str) -> str:
    return parse_dns_name(text).lower().rstrip(".")


def _read_check(text: str) -> str:
    if text.startswith("tcp://"):
        host_and_port(text, None)
        return text
    if not text.lower().startswith(("http://", "https://")):
        fix = "write it like https://api.example.com/healthz or tcp://db.example.com:5432"
        raise InvalidValue("not an http, https or tcp URL", fix)
    url, credentials = parse_http_url(text)
    if credentials is not None:
        raise InvalidValue("user info is not allowed in this URL", "set Authorization in `headers:`")
    return url


_SIDE: Final = ListOf(Value(_read_side, "address or host name"), 25, least=1)


class Route53Target(Trusting, frozen=True, kw_only=True, tag="route53"):
    """A name and its sides. `layout` describes the sides as read from AWS, and is None until then."""

    name: str
    primary: Annotated[tuple[str, ...], Key(_SIDE, "what DNS normally returns", unset="from AWS")] = ()
    secondary: Annotated[
        tuple[str, ...], Key(_SIDE, "what DNS returns after a failover", unset="from AWS")
    ] = ()
    check: Annotated[
        str,
        Key(
            Value(_read_check, "http(s) or tcp URL"),
            "URL to probe at the address of each side",
            unset="as the health check, or `https://NAME/`",
        ),
    ] = ""
    headers: Headers = ()
    type: Annotated[
        str, Key(one_of("A", "AAAA"), "record type", unset="both, or that of the sides in the file")
    ] = ""
    servers: Annotated[
        tuple[str, ...], Key(ListOf(DNS_SERVER, 10), "authoritative nameservers to query", unset="the zone's")
    ] = ()
    failover_within_s: Annotated[
        float,
        Key(
            duration(1, 86_400),
            "how long DNS may answer with a failed side before that is an outage",
            unset="from the health check and the TTL, or `150s`",
        ),
    ] = 0.0
    dns: DnsSettings = DnsSettings()
    layout: Layout | None = None

    has_findings = True
    internal_findings = "standby_down|no_standby|check_(fails|disabled|differs)"

    def conflicts(self, keys: Keys) -> Iterator[Conflict]:
        """Report conflicting keys. Both sides must be set together, and they must differ."""
        yield from super().conflicts(keys)
        for one, other in (("primary", "secondary"), ("secondary", "primary")):
            if one in keys and other not in keys:
                yield one, f"`{other}` is missing", "add it, or remove both to read the sides from AWS"
            if self.name in keys.get(one, ()):
                yield one, "this is the name that fails over", "write the side's own address or name"
        if set(keys.get("primary", ())) & set(keys.get("secondary", ())):
            yield "secondary", "this is the primary too", "the sides need different addresses"

    def aws_record(self) -> str:
        """The record to read from AWS, or "" if the file names the sides."""
        return "" if self.primary else f"{self.name} {self.type}".strip()

    def unsupported(self) -> tuple[str, str] | None:
        """The error and its fix if boto3 is needed but missing. Any peer may have to query AWS."""
        if self.primary or find_spec("boto3") is not None:
            return None
        return (
            "reading the sides from AWS needs the package `boto3`, which is not installed here",
            "pip install 'watchtower-ha[aws]', or set `primary:` and `secondary:`",
        )

    def instance(self) -> str:
        """The name that fails over."""
        return self.name

    def secrets(self) -> Iterator[str]:
        """Header values."""
        return http.header_secrets(self.headers)


KIND: Final = ProbeKind(
    target=Route53Target,
    probe=f"{__name__}.probe",
    schemes=("route53",),
    parse_url=lambda text: Route53Target(name=_read_name(text.partition(":")[2].removeprefix("//"))),
    selector=Key(
        Value(lambda text: Route53Target(name=_read_name(text)), "DNS name"),
        "name that fails over, see [Route 53](route53.md)",
    ),
    url_takes_keys=True,
    fields=tuple(field for field in http.KIND.fields if field is not REACHABLE),
    cost_ms=5.0,
    descriptors=8,
    syntax=("route53: api.example.com", "route53:name"),
    succeeds="DNS answers with the primary, and every side works",
)
