"""DNS: the target and its keys.

The probe is in probe.py, because it needs dnspython.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator
from typing import Annotated, Final
from urllib.parse import parse_qsl, unquote

from msgspec import Struct

from watchtower.core.addresses import is_address, parse_dns_name, parse_server
from watchtower.core.keys import InvalidValue, Key, ListOf, Value
from watchtower.core.settings import DnsSettings
from watchtower.core.targets import Conflict, Keys, Target
from watchtower.core.values import DNS_SERVER, FLAG, duration
from watchtower.probes.kind import Field, ProbeKind, times

RECORD_TYPES: Final = ("A", "AAAA", "CNAME", "MX", "NS", "TXT", "SOA", "SRV", "CAA", "PTR", "HTTPS", "SVCB")
AUTHORITATIVE: Final = "authoritative"
NAMESERVERS_MAX: Final = 32
GRACE: Final = duration(0, 7 * 86_400)
SERVER: Final = Value(
    lambda text: AUTHORITATIVE if text.lower() == AUTHORITATIVE else parse_server(text),
    "`authoritative`, host or host:port",
)


class DnsTarget(Struct, Target, frozen=True, kw_only=True, tag_field="kind", tag="dns"):
    """One DNS query."""

    name: str
    type: Annotated[str, Key(Value(parse_record_type, " ".join(RECORD_TYPES)), "record type")] = "A"
    servers: Annotated[
        tuple[str, ...],
        Key(
            ListOf(SERVER, 10),
            "servers to query until one answers; `authoritative`: all nameservers of the zone",
            unset="the system's",
        ),
    ] = ()
    nameservers: Annotated[
        tuple[str, ...],
        Key(
            ListOf(DNS_SERVER, NAMESERVERS_MAX),
            "nameservers of the zone, which are all queried; implies `servers: authoritative`",
            unset="found from the root servers",
        ),
    ] = ()
    grace_s: Annotated[float, Key(GRACE, "how long nameservers may disagree before that is a warning")] = (
        300.0
    )
    compare: Annotated[bool, Key(FLAG, "whether answers are compared between nameservers and peers")] = True
    dns: DnsSettings = DnsSettings()

    internal_findings = r"\d+-answer"  # some of the nameservers answer

    @property
    def is_authoritative(self) -> bool:
        """Whether all nameservers of the zone are queried."""
        return AUTHORITATIVE in self.servers or bool(self.nameservers)

    def conflicts(self, keys: Keys) -> Iterator[Conflict]:
        """Report conflicting keys: an IPv6 address needs PTR, and the two query modes are exclusive."""
        for name, is_in_url in (("servers", bool(self.servers)), ("type", self.type != "A")):
            if is_in_url and name in keys:
                yield name, "the URL sets this already", "remove one of the two"
        target = self.with_keys(keys)
        if target.is_authoritative and set(target.servers) - {AUTHORITATIVE}:
            what = "the zone's nameservers cannot be combined with other servers"
            yield "servers", what, "to query several nameservers, list them in `nameservers:` alone"
        if "grace_s" in keys and not target.is_authoritative:
            yield (
                "grace",
                "this key applies only to authoritative nameservers",
                "add `servers: authoritative`, or remove it",
            )
        if ":" in self.name and keys.get("type", self.type) != "PTR":
            yield "dns", "an address has PTR records only", "add `type: PTR`"

    def instance(self) -> str:
        """The name that is queried."""
        return self.name


def parse_dns_target(text: str) -> DnsTarget:
    """Parse `dns:name`, `dns://server[:port]/name?type=AAAA`."""
    body, _, query = text.partition(":")[2].partition("?")
    server, name = "", body
    if body.startswith("//"):
        server, _, name = body[2:].partition("/")
    options = parse_qsl(query, keep_blank_values=True, max_num_fields=10)
    unknown = [key for key, _ in options if key != "type"]
    if unknown:
        raise InvalidValue(
            "this URL takes `?type=` only", "write it like dns://8.8.8.8/www.example.com?type=AAAA"
        )
    kind = parse_record_type(options[-1][1] if options else "PTR" if is_address(name) else "A")
    servers = (SERVER.convert(server),) if server else ()
    return DnsTarget(name=parse_asked_name(unquote(name), kind), type=kind, servers=servers)


def parse_asked_name(text: str, kind: str = "PTR") -> str:
    """A name to query, or for PTR an address."""
    try:
        address = str(ipaddress.IPv6Address(text))
    except ValueError:
        return parse_dns_name(text)
    if kind != "PTR":
        raise InvalidValue("an address has PTR records only", "use the type PTR")
    return address


def parse_record_type(text: str) -> str:
    """A record type in capitals."""
    if text.upper() not in RECORD_TYPES:
        raise InvalidValue("this record type is not known", f"one of {' '.join(RECORD_TYPES)}")
    return text.upper()


def _read_rcode(text: str) -> str:
    if not re.fullmatch(r"[A-Za-z]{2,12}", text):
        raise InvalidValue("not a valid DNS response code", "write it like NOERROR or NXDOMAIN")
    return text.upper()


KIND: Final = ProbeKind(
    target=DnsTarget,
    probe=f"{__name__}.probe",
    schemes=("dns",),
    parse_url=parse_dns_target,
    selector=Key(
        Value(lambda text: DnsTarget(name=parse_asked_name(text)), "DNS name or address"),
        "name to look up; for PTR it may be an address",
    ),
    fields=(
        *times(),
        Field("dns.rcode", "enum", "`NOERROR`, `NXDOMAIN` ...", _read_rcode),
        Field("answers", "answers", "one or more answers"),
        Field("ttl", "seconds", "seconds or duration"),
        Field("nameservers", "number", "number of addresses that answer"),
    ),
    cost_ms=0.17,
    syntax=("dns: www.example.com", "dns:name", "dns://server/name?type=AAAA"),
    succeeds="an answer",
    url_takes_keys=True,
)
