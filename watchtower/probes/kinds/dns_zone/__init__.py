"""A DNS zone: the target and its keys.

The probe is in probe.py, because it needs dnspython.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Struct

from watchtower.core.addresses import parse_dns_name
from watchtower.core.keys import InvalidValue, Key, ListOf, Value
from watchtower.core.settings import DnsSettings
from watchtower.core.targets import Target
from watchtower.core.values import one_of
from watchtower.probes.kind import Field, ProbeKind, times
from watchtower.probes.kinds.dns import GRACE, NAMESERVERS_MAX, SERVER


class ZoneTarget(Struct, Target, frozen=True, kw_only=True, tag_field="kind", tag="dns_zone"):
    """A zone, by its name in lower case and without the final dot."""

    name: str
    servers: Annotated[
        tuple[str, ...],
        Key(ListOf(SERVER, NAMESERVERS_MAX), "nameservers of the zone", unset="found from the root servers"),
    ] = ()
    grace_s: Annotated[
        float, Key(GRACE, "how long a serial may be behind, unless a condition tests `serial.lag`")
    ] = 300.0
    dns: DnsSettings = DnsSettings()

    internal_findings = r"\d+-answer|expiry"

    def instance(self) -> str:
        """The name of the zone."""
        return self.name


def _parse_zone(text: str) -> ZoneTarget:
    if text.startswith("*"):
        raise InvalidValue("a wildcard is not a zone", "write it like example.com")
    return ZoneTarget(name=parse_dns_name(text).lower().rstrip(".") or ".")


KIND: Final = ProbeKind(
    target=ZoneTarget,
    probe=f"{__name__}.probe",
    schemes=("dns_zone",),
    parse_url=lambda text: _parse_zone(text.partition(":")[2].removeprefix("//")),
    url_takes_keys=True,
    selector=Key(Value(_parse_zone, "DNS name"), "zone whose nameservers, delegation and DNSSEC are checked"),
    fields=(
        *times(),
        Field("nameservers", "number", "number of addresses that answer"),
        Field("serial", "number"),
        Field("serial.lag", "duration"),
        Field("signatures.expires", "duration", "duration left"),
        Field(
            "dnssec", "enum", "`secure`, `signed`, `unsigned`", one_of("secure", "signed", "unsigned").convert
        ),
    ),
    cost_ms=7.0,
    descriptors=16,
    syntax=("dns_zone: example.com", "dns_zone:name"),
    succeeds="a nameserver answers, and DNSSEC is not bogus",
)
