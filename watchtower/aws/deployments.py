"""Describes the redundancy of a data store, a VPC's NAT or a group of servers. Pure.

The API and a Terraform plan are both read into this form, so that probes and audits agree.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal

from msgspec import Struct
from msgspec.structs import replace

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
WorkloadKind = Literal["nat_instance", "ecs", "node_group", "classic_balancer"]
"""The kinds that only the audit reads."""
Item = Mapping[str, Any]
"""A resource in an API response."""
MEMBER_NOUNS: Final[dict[Kind | WorkloadKind, str]] = {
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
    "nat_instance": "NAT instance",
    "ecs": "task",
    "node_group": "node",
    "classic_balancer": "target",
}
DEFAULT_ROUTE: Final = "0.0.0.0/0"
_CLUSTER_TAG: Final = "kubernetes.io/cluster/"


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

    kind: Kind | WorkloadKind
    name: str
    aliases: tuple[str, ...] = ()
    """Other names by which a service may refer to it, such as those of its members."""
    members: int | None
    zones: Zones
    shard: str = ""
    """The weakest shard, if there are several. The counts refer to it."""
    is_managed: bool = False
    """Whether AWS runs members that it does not show. They count as two."""
    is_scaled: bool = False
    """Whether `members` is the minimum of a number that auto scaling may raise."""
    is_idle: bool = False
    """Whether it is scaled to zero on purpose."""
    cluster: str = ""
    """The Kubernetes cluster whose nodes these are."""
    parts: tuple[str, ...] = ()
    """The groups or instances that are evaluated together here."""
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
        if len(self.parts) > 1:
            parts.append(f"counting {listed(self.parts, 3)}")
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


def nat_instances(
    hosts: Sequence[Gateway], routes: Sequence[Egress], unknown: Sequence[str] = ()
) -> Deployment:
    """The NAT instances of a VPC, named after the first. A lone one is a finding wherever it is."""
    names = tuple(sorted(one.name for one in hosts))
    found = nat_of_vpc(names[0], hosts, routes, unknown if len(hosts) > 1 else ())
    outage = found.outage and f"no NAT instance works: {listed(found.troubles, 2)}"
    return replace(found, kind="nat_instance", parts=names, is_automatic=None, outage=outage)


def ecs_service(
    name: str, desired: int | None, limits: tuple[int | None, int | None] | None, zones: Zones
) -> Deployment:
    """A service, which is only as redundant as the minimum among the `limits` of its auto scaling."""
    fewest, most = limits or (desired, desired)
    return Deployment(
        kind="ecs", name=name, members=fewest, zones=zones, is_scaled=fewest != most, is_idle=most == 0
    )


def placement_assumptions(constraints: Iterable[Item] | None) -> tuple[str, ...]:
    """The audit does not evaluate the expressions that limit a service's tasks to some hosts."""
    if any(one.get("type") == "memberOf" for one in constraints or ()):
        return ("its placement constraints are assumed to allow hosts in two zones",)
    return ()


class NodeGroup(Struct, frozen=True, kw_only=True):
    """Nodes of a Kubernetes cluster. A size of None is unknown."""

    name: str
    cluster: str
    taints: frozenset[str] = frozenset()
    labels: frozenset[tuple[str, str]] = frozenset()
    min_size: int | None
    desired_size: int | None
    zones: Zones
    unknown: tuple[str, ...] = ()
    scaling_groups: tuple[str, ...] = ()
    """The auto scaling groups that run its nodes."""

    @classmethod
    def of(cls, group: Deployment) -> NodeGroup:
        """The nodes of an auto scaling group."""
        return cls(
            name=group.name,
            cluster=group.cluster,
            min_size=group.members,
            desired_size=None,
            zones=group.zones,
            unknown=group.unknown,
            scaling_groups=(group.name,),
        )


def excluding_taints(taints: Iterable[Item] | None) -> frozenset[str]:
    """The taints of a node group that keep pods away. The API and a plan use the same fields."""
    excluding = (one for one in taints or () if one.get("effect") != "PREFER_NO_SCHEDULE")
    return frozenset(f"{one.get('key')}={one.get('value') or ''}" for one in excluding)


def cluster_of(tags: Iterable[str | None]) -> str:
    """The Kubernetes cluster that the tags of an auto scaling group name, or ""."""
    return next((tag.removeprefix(_CLUSTER_TAG) for tag in tags if tag and tag.startswith(_CLUSTER_TAG)), "")


def node_pools(groups: Iterable[NodeGroup]) -> list[Deployment]:
    """Combine the groups of a cluster that accept the same pods, as when each zone has its own group."""
    pools: dict[tuple[str, frozenset[str]], list[NodeGroup]] = {}
    for one in sorted(groups, key=lambda one: one.name):
        pools.setdefault((one.cluster, one.taints), []).append(one)
    return [_node_pool(pool) for pool in pools.values()]


def _node_pool(groups: Sequence[NodeGroup]) -> Deployment:
    """Pods may select one group. A weak group is only safe beside weak ones with the same labels."""
    pool = _nodes(groups)
    alike: dict[frozenset[tuple[str, str]], list[NodeGroup]] = {}
    for one in groups:
        if _is_weak(_nodes([one])):
            alike.setdefault(one.labels, []).append(one)
    weak = [one.name for some in alike.values() if _is_weak(_nodes(some)) for one in some]
    if not weak or _is_weak(pool):
        return pool
    reason = f"other groups are assumed to accept the pods of {listed(weak, 2)} (one node or one zone)"
    return replace(pool, assumed=(reason,))


def _is_weak(nodes: Deployment) -> bool:
    return not nodes.is_idle and (nodes.members in (0, 1) or nodes.zones.count == 1)


def _nodes(groups: Sequence[NodeGroup]) -> Deployment:
    running = [one for one in groups if one.min_size != 0 or one.desired_size != 0]
    fewest = sum(one.min_size or 0 for one in groups)
    is_counted = fewest > 1 or all(one.min_size is not None for one in groups)
    zones = Zones.of(zone for one in running for zone in one.zones.names or [""] * (one.zones.count or 2))
    if not (zones.count or 0) > 1 and any((one.zones.count or 0) > 1 for one in running):
        zones = SEVERAL
    return Deployment(
        kind="node_group",
        name=groups[0].name,
        aliases=tuple(name for one in groups for name in one.scaling_groups),
        cluster=groups[0].cluster,
        parts=tuple(one.name for one in groups),
        members=fewest if is_counted else None,
        zones=zones,
        is_scaled=True,
        is_idle=not running,
        unknown=() if is_counted else tuple(text for one in groups for text in one.unknown),
    )


def _is_id(zone: str) -> bool:
    """Whether this is a zone id such as `euw1-az1`. Ids map to different zone names in each account."""
    return "-az" in zone
