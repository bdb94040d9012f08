"""Describes the redundancy of a data store, a VPC's NAT or a group of servers. Pure.

The API and a Terraform plan are both read into this form, so that probes and audits agree.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal

from msgspec import Struct

from watchtower.core.formatting import listed, plural

Kind = Literal[
    "rds",
    "elasticache",
    "nat",
    "load_balancer",
    "target_group",
    "auto_scaling",
    "mq",
    "msk",
    "memorydb",
    "opensearch",
]
Item = Mapping[str, Any]
"""A resource in an API response."""
MEMBER_NOUNS: Final[dict[Kind, str]] = {
    "rds": "instance",
    "elasticache": "node",
    "nat": "NAT gateway",
    "load_balancer": "node",
    "target_group": "target",
    "auto_scaling": "instance",
    "mq": "broker",
    "msk": "broker",
    "memorydb": "node",
    "opensearch": "data node",
}
DEFAULT_ROUTE: Final = "0.0.0.0/0"


class Zones(Struct, frozen=True):
    """A number of availability zones, None if unknown, and their names if those are known."""

    count: int | None = None
    names: tuple[str, ...] = ()

    @classmethod
    def of(cls, zones: Iterable[str | None]) -> Zones:
        """Build from the zone of each member. An empty value means that the zone is unknown."""
        every = list(zones)
        names = tuple(sorted({zone for zone in every if zone}))
        if all(every) or len(names) > 1:
            return cls(len(names), names)
        return cls(1 if len(every) == 1 else None)

    def __str__(self) -> str:
        """Format the zones, as in `eu-west-1a, eu-west-1b`."""
        return listed(self.names, 3) or ("one zone" if self.count == 1 else "several zones")


SEVERAL: Final = Zones(2)
"""AWS chooses the zones, and uses at least two."""


class Deployment(Struct, frozen=True, kw_only=True):
    """A resource and its redundancy.

    `members` and `zones` count only working members, including the primary. None means unknown or not
    applicable.
    """

    kind: Kind
    name: str
    aliases: tuple[str, ...] = ()
    """Other names by which a service may refer to it, such as those of its members."""
    members: int | None
    zones: Zones
    shard: str = ""
    """The weakest shard, if there are several. The counts refer to it."""
    is_managed: bool = False
    """Whether AWS runs members that it does not show. They count as two."""
    is_automatic: bool | None = None
    is_multi_az: bool | None = None
    successor: str = ""
    retention_days: int | None = None
    backup_wall: float | None = None
    crossings: tuple[str, ...] = ()
    """Subnets that use the NAT gateway of another zone."""
    state: str = "available"
    outage: str = ""
    """The reason why it is currently unavailable."""
    troubles: tuple[str, ...] = ()
    """The members that are currently failing."""
    unknown: tuple[str, ...] = ()
    """The facts that could not be read."""
    assumed: tuple[str, ...] = ()
    """The unproven assumptions that the result depends on. Any of them prevents a pass."""
    unread: tuple[str, ...] = ()
    """Relevant facts that are not checked, and do not affect the result for members and zones."""
    unjudged: str = ""
    """The reason why the redundancy rules do not apply, such as an unsupported engine."""
    source: str = ""
    """The deployment of which this is a replica, a global secondary or a member.

    Redundancy and backups are evaluated there.
    """
    source_ids: tuple[str, ...] = ()
    """Additional names by which other deployments refer to this one as their `source`."""
    remote_replicas: tuple[str, ...] = ()
    """Read replicas in other regions. They are not among the members."""
    no_quorum: str = ""
    """The reason why one failure can leave no majority to elect a leader."""

    def summary(self) -> str:
        """A summary like `2 instances in eu-west-1a, eu-west-1b; automatic failover; backups for 14 days`."""
        noun = MEMBER_NOUNS[self.kind]
        text = f"{noun}s" if self.members is None or self.is_managed else plural(self.members, noun)
        text += f" in {self.zones}" if self.zones.count else ""
        parts = [f"shard {self.shard}: {text}" if self.shard else text]
        if self.crossings:
            parts.append(f"{plural(len(self.crossings), 'subnet depends', 'subnets depend')} on another zone")
        if self.is_automatic is not None and self.kind != "nat":
            parts.append("automatic failover" if self.failover() == "automatic" else "no automatic failover")
        if self.retention_days is not None:
            days = plural(self.retention_days, "day")
            parts.append(f"backups for {days}" if self.retention_days else "no backups")
        return "; ".join(parts)

    def failover(self) -> Literal["automatic", "manual", "none"]:
        """The effective failover mode. Automatic failover has no effect without a second member."""
        if self.members is not None and self.members < 2:
            return "none"
        return "automatic" if self.is_automatic else "manual"


def part_of(kind: Kind, name: str, source: str) -> Deployment:
    """A resource of which only its source is known."""
    return Deployment(kind=kind, name=name, members=None, zones=Zones(), source=source)


def weakest_shard(shards: Mapping[str, Sequence[str | None]]) -> tuple[str, int, Zones]:
    """The weakest shard's name (if there are several), the lowest node count, and that shard's zones.

    `shards` holds the zone of each node, by shard.
    """
    zones = {name: Zones.of(nodes) for name, nodes in shards.items()}
    weakest = min(shards, key=lambda name: (min(zones[name].count or 0, 2), len(shards[name])))
    return weakest if len(shards) > 1 else "", min(map(len, shards.values())), zones[weakest]


class Gateway(Struct, frozen=True):
    """A NAT gateway with the zones in which it has an address, each "" if unknown."""

    name: str
    zones: tuple[str, ...] = ("",)
    is_expanding: bool = False
    """Whether it is a regional gateway that AWS extends to every zone in use."""
    state: str = "available"
    unjudged: str = ""


class Egress(Struct, frozen=True):
    """A subnet whose default route leads to a NAT gateway."""

    subnet: str
    zone: str
    gateway: Gateway


def nat_of_vpc(
    name: str, gateways: Sequence[Gateway], routes: Sequence[Egress], unknown: Sequence[str] = ()
) -> Deployment:
    """The NAT deployment of a VPC.

    An unused gateway adds no redundancy, because AWS never changes a route.
    """
    used = dict.fromkeys(gateways if unknown or not routes else (one.gateway for one in routes))
    working = [one for one in used if one.state == "available"]
    is_expanding = any(one.is_expanding for one in working)
    places = [zone for one in working for zone in one.zones]
    zones = SEVERAL if is_expanding else Zones.of(places)
    placed = [one for one in routes if one.zone and all(one.gateway.zones)]
    mixed = {one: None for one in placed if {_is_id(one.zone)} != set(map(_is_id, one.gateway.zones))}
    crossings = tuple(
        f"{one.subnet} in {one.zone} uses {one.gateway.name} in {listed(one.gateway.zones, 3)}"
        for one in placed
        if one.zone not in one.gateway.zones and one not in mixed
    )
    unmatched = (f"{one.subnet} and {one.gateway.name} mix names and ids of zones" for one in mixed)
    troubles = tuple(f"{one.name} is {one.state}" for one in used if one not in working)
    return Deployment(
        kind="nat",
        name=name,
        aliases=tuple(one.name for one in (*gateways, *used)),
        members=len(places) + is_expanding,
        zones=zones,
        is_managed=is_expanding or len(places) > len(working),
        is_automatic=bool(routes) and not crossings and zones.count != 1,
        crossings=crossings,
        outage="" if working else f"no NAT gateway works: {listed(troubles, 2)}",
        troubles=troubles,
        unknown=(*unknown, *unmatched),
        unjudged=next((one.unjudged for one in used if one.unjudged), ""),
    )


def _is_id(zone: str) -> bool:
    """Whether this is a zone id such as `euw1-az1`. Ids map to different zone names in each account."""
    return "-az" in zone
