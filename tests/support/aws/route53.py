"""Route 53's documented rules for which health checks are healthy and which records are returned.

Each rule cites the AWS page that it follows, from the Route 53 Developer Guide unless stated otherwise.
"""

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdatatype
import dns.rrset

# "SOA and NS records that Route 53 creates for a public hosted zone": the serial never changes by itself.
SOA = "{} awsdns-hostmaster.amazon.com. 1 7200 900 1209600 86400"
SOA_TTL_S = 900


def absolute(name: str) -> str:
    return name.lower().replace("\\052", "*").rstrip(".") + "."


def endpoint_healthy(healthy: int, checkers: int) -> bool:
    """ "How Route 53 determines whether a health check is healthy": more than 18 % of the checkers."""
    return healthy * 100 > 18 * checkers


def calculated_healthy(children: Sequence[bool], threshold: int) -> bool:
    """ "Values that you specify when you create or update health checks": a threshold of 0 is always
    healthy, one above the number of children never.
    """
    return sum(children) >= threshold


def alarm_healthy(stream: str, insufficient: str, last_known: bool) -> bool:
    """Same page, "Monitoring a CloudWatch alarm": what counts is the alarm's data, not its state."""
    if stream == "insufficient":
        return {"Healthy": True, "Unhealthy": False}.get(insufficient, last_known)
    return stream == "ok"


def final_status(measured: bool, disabled: bool, inverted: bool) -> bool:
    """Same page: a disabled check is always healthy, unless it is inverted.

    AWS recommends that combination for diverting traffic manually.
    """
    return (measured or disabled) != inverted


@dataclass(frozen=True)
class Alias:
    zone_id: str
    name: str
    evaluate_target_health: bool


@dataclass(frozen=True)
class Record:
    name: str
    type: str
    values: tuple[str, ...] = ()
    ttl_s: int = 300
    failover: str | None = None
    weight: int | None = None
    region: str | None = None
    multivalue: bool = False
    health_check: str | None = None
    alias: Alias | None = None


@dataclass(frozen=True)
class Zone:
    id: str
    name: str
    nameservers: tuple[str, ...]
    records: tuple[Record, ...]


@dataclass(frozen=True)
class Host:
    """A name outside the zones: a load balancer, or a nameserver."""

    addresses: tuple[str, ...]
    healthy: bool = True


@dataclass(frozen=True)
class World:
    """A snapshot of everything that DNS answers depend on. A lagging nameserver keeps an old one."""

    zones: tuple[Zone, ...] = ()
    checks: Mapping[str, bool] = field(default_factory=dict)
    hosts: Mapping[str, Host] = field(default_factory=dict)
    nearest: Mapping[str, Sequence[str]] = field(default_factory=dict)  # client address -> regions

    def healthy(self, zone: Zone, record: Record) -> bool:
        """ "How Route 53 chooses records when health checking is configured": a record without a check
        is healthy. "What happens when you associate a health check with an alias record?": with both
        a check and EvaluateTargetHealth, both must be healthy.
        """
        # The fate of a record whose check was deleted "can't be predicted" (DeleteHealthCheck): healthy here.
        if record.health_check and not self.checks.get(record.health_check, True):
            return False
        alias = record.alias
        if alias is None or not alias.evaluate_target_health:
            return True
        if alias.zone_id == zone.id:
            return any(self.healthy(zone, target) for target in group(zone, alias.name, record.type))
        return self.hosts[alias.name].healthy if alias.name in self.hosts else True

    def choose(self, zone: Zone, records: Sequence[Record], client: str) -> list[Record]:
        """Same page: "If no record is healthy, all records are healthy"; a primary then answers."""
        usable = [record for record in records if self.healthy(zone, record)] or list(records)
        first = usable[0]
        if first.failover:
            return sorted(usable, key=lambda record: record.failover != "PRIMARY")[:1]
        if first.weight is not None:
            # "Weighted records that have a weight of 0" answer only when no other is healthy.
            weights = [record.weight or 0 for record in usable]
            return random.choices(usable, weights if any(weights) else None)
        if first.region:
            regions = list(self.nearest.get(client) or self.nearest.get("*") or ())
            return sorted(
                usable, key=lambda r: regions.index(r.region) if r.region in regions else len(regions)
            )[:1]
        if first.multivalue:  # "Multivalue answer routing": up to eight
            return random.sample(usable, min(8, len(usable)))
        return [first]

    def values(self, zone: Zone, records: Sequence[Record], client: str) -> tuple[list[str], int]:
        """The answer's values and TTL."""
        values: list[str] = []
        ttls_s: list[int] = []
        for record in self.choose(zone, records, client) if records else ():
            if record.alias is None:
                found, ttl_s = list(record.values), record.ttl_s
            elif record.alias.zone_id == zone.id:
                # "Choosing between alias and non-alias records": the TTL is that of the target.
                found, ttl_s = self.values(zone, group(zone, record.alias.name, record.type), client)
            else:
                # "Route 53 FAQs": 60 s for load balancers.
                host = self.hosts.get(record.alias.name)
                found, ttl_s = list(host.addresses) if host and record.type == "A" else [], 60
            values += found
            ttls_s.append(ttl_s)
        return values, min(ttls_s, default=0)

    def answer(self, query: dns.message.Message, client: str) -> dns.message.Message:
        """An authoritative answer, as each of a zone's nameservers gives it."""
        response = dns.message.make_response(query)
        question = query.question[0]
        name, wanted = question.name.to_text().lower(), dns.rdatatype.to_text(question.rdtype)
        if host := self.hosts.get(name):
            response.flags |= dns.flags.AA
            if wanted == "A":
                response.answer.append(dns.rrset.from_text(question.name, 60, "IN", "A", *host.addresses))
            return response
        zones = [zone for zone in self.zones if name == zone.name or name.endswith("." + zone.name)]
        if not zones:
            response.set_rcode(dns.rcode.REFUSED)
            return response
        zone = max(zones, key=lambda zone: len(zone.name))
        response.flags |= dns.flags.AA
        kind = wanted if group(zone, name, wanted) else "CNAME"
        values, ttl_s = self.values(zone, group(zone, name, kind), client)
        if values:
            response.answer.append(dns.rrset.from_text(question.name, ttl_s, "IN", kind, *values))
            return response
        if not any(r.name == name or r.name.endswith("." + name) for r in zone.records) and not wildcard(
            zone, name
        ):
            response.set_rcode(dns.rcode.NXDOMAIN)
        soa = SOA.format(zone.nameservers[0])
        response.authority.append(dns.rrset.from_text(zone.name, SOA_TTL_S, "IN", "SOA", soa))
        return response


def wildcard(zone: Zone, name: str) -> str:
    """The wildcard that covers a name which does not exist itself ("DNS domain name format"), or ""."""
    while name != zone.name and not any(r.name == name or r.name.endswith("." + name) for r in zone.records):
        name = name.partition(".")[2]
        if any(record.name == "*." + name for record in zone.records):
            return "*." + name
    return ""


def group(zone: Zone, name: str, kind: str) -> list[Record]:
    """The records of one name and type: Route 53 chooses among these."""
    exact = [record for record in zone.records if record.name == name]
    found = exact or [record for record in zone.records if record.name == wildcard(zone, name)]
    return [record for record in found if record.type == kind]
