"""Reads the deployments of one region from the API.

Each kind is listed whole, so the number of calls does not grow with the number of services.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from watchtower.aws.client import AwsClient, AwsError, Trouble
from watchtower.aws.deployments import (
    DEFAULT_ROUTE,
    SEVERAL,
    Deployment,
    Egress,
    Gateway,
    Kind,
    Zones,
    nat_of_vpc,
)
from watchtower.core.status import Clock
from watchtower.supervision import TaskSupervisor

RATE_PER_S: Final = 2.0
BURST: Final = 10
FRESH_S: Final = 10.0
"""How long a reading serves all probes before AWS is asked again."""
STALE_S: Final = 300.0
"""How long it serves while the next one takes more than a probe's timeout."""

_NOT_WORKING: Final = (
    "creat", "deleted", "deleting", "failed", "inaccessible-", "incompatible-create", "incompatible-network",
    "incompatible-parameters", "incompatible-restore", "insufficient-capacity", "migration-failed",
    "cloning-failed", "rebooting", "restore-", "starting", "stop", "storage-full",
)  # fmt: skip
"""Beginnings of states in RDS and ElastiCache. The others, such as `upgrading`, prove no outage."""
_PLANNED: Final = ("creating", "deleting")
"""Such a member does not count, but has not failed: auto scaling adds and removes some every day."""
_MARKERS: Final = {
    "ec2": {"NextToken": "NextToken"},
    "autoscaling": {"NextToken": "NextToken"},
    "elasticloadbalancing": {"NextMarker": "Marker"},
    "elasticache": {"Marker": "Marker", "NextToken": "NextToken"},
    "rds": {"Marker": "Marker"},
}
Item = Mapping[str, Any]


class Region:
    """A region of the account that boto3 finds. The name "" stands for the default region."""

    def __init__(self, name: str, clock: Clock, *, is_probe: bool = False) -> None:
        self._name, self._clock = name, clock
        self._client = AwsClient(clock, rate_per_s=RATE_PER_S, burst=BURST, attempts=2, is_probe=is_probe)
        self._supervisor = TaskSupervisor()
        self._tasks: dict[Kind, asyncio.Task[None]] = {}
        self._readings: dict[Kind, tuple[float, list[Deployment] | AwsError]] = {}

    async def read(self, kind: Kind) -> list[Deployment]:
        """All deployments of a kind. Raises AwsError."""
        readers = {
            "rds": self._databases,
            "elasticache": self._caches,
            "nat": self._nat,
            "load_balancer": self._balancers,
            "target_group": self._target_groups,
            "auto_scaling": self._scaling_groups,
        }
        try:
            return await readers[kind]()
        except (LookupError, TypeError, ValueError, AttributeError):
            raise AwsError(Trouble.REFUSED, kind, f"the answer of AWS about {kind} is incomplete") from None

    async def recent(self, kind: Kind, within_s: float) -> list[Deployment]:
        """As `read`, but shared by all callers. A reading that takes too long goes on for the next call."""
        if self._age_s(kind) > FRESH_S:
            if kind not in self._tasks or self._tasks[kind].done():
                self._tasks[kind] = self._supervisor.once("reading a region of AWS", self._refresh(kind))
            await asyncio.wait([self._tasks[kind]], timeout=within_s)
        if self._age_s(kind) > STALE_S:
            raise AwsError(Trouble.UNREACHABLE, kind, "AWS did not answer within the timeout")
        found = self._readings[kind][1]
        if isinstance(found, AwsError):
            raise found.with_traceback(None)
        return found

    def close(self) -> None:
        """Stop reading and close the connections."""
        for task in self._tasks.values():
            task.cancel()
        self._client.close()

    def _age_s(self, kind: Kind) -> float:
        return self._clock.now().boot - self._readings[kind][0] if kind in self._readings else float("inf")

    async def _refresh(self, kind: Kind) -> None:
        try:
            found: list[Deployment] | AwsError = await self.read(kind)
        except AwsError as error:
            found = error
        self._readings[kind] = self._clock.now().boot, found

    async def _list(self, service: str, what: str, field: str = "", **parameters: Any) -> list[Item]:
        pages = self._client.pages(
            service, f"Describe{what}", _MARKERS[service], region=self._name, **parameters
        )
        return [item async for page in pages for item in page.get(field or what, ())]

    async def _databases(self) -> list[Deployment]:
        return list(databases(await self._list("rds", "DBInstances"), await self._list("rds", "DBClusters")))

    async def _caches(self) -> list[Deployment]:
        groups = await self._list("elasticache", "ReplicationGroups")
        clusters = await self._list("elasticache", "CacheClusters", ShowCacheNodeInfo=True)
        has_backups = any(one.get("SnapshotRetentionLimit") for one in (*groups, *clusters))
        return list(
            caches(groups, clusters, await self._list("elasticache", "Snapshots") if has_backups else ())
        )

    async def _nat(self) -> list[Deployment]:
        gateways = await self._list("ec2", "NatGateways")
        subnets = await self._list("ec2", "Subnets", MaxResults=1000)
        return list(vpcs(gateways, subnets, await self._list("ec2", "RouteTables", MaxResults=100)))

    async def _balancers(self) -> list[Deployment]:
        return [
            Deployment(
                kind="load_balancer",
                name=one["LoadBalancerName"],
                members=None,
                zones=Zones.of(zone.get("ZoneName") for zone in one["AvailabilityZones"]),
                outage=_outage(one["State"]["Code"]),
            )
            for one in await self._list("elasticloadbalancing", "LoadBalancers")
        ]

    async def _target_groups(self) -> list[Deployment]:
        groups = [
            one
            for one in await self._list("elasticloadbalancing", "TargetGroups")
            if one.get("LoadBalancerArns") and one.get("TargetType") not in ("lambda", "alb")
        ]
        instances = (
            await self._list("ec2", "InstanceStatus", "InstanceStatuses", MaxResults=1000) if groups else []
        )
        zones = {one["InstanceId"]: one["AvailabilityZone"] for one in instances}
        found = []
        for group in groups:
            targets = await self._list(
                "elasticloadbalancing",
                "TargetHealth",
                "TargetHealthDescriptions",
                TargetGroupArn=group["TargetGroupArn"],
            )
            if targets:  # the idle half of a blue/green deployment has none
                found.append(_target_group(group["TargetGroupName"], targets, zones))
        return found

    async def _scaling_groups(self) -> list[Deployment]:
        groups = await self._list("autoscaling", "AutoScalingGroups")
        return [_scaling_group(one) for one in groups if one["MaxSize"]]


def _outage(state: str) -> str:
    return f"its state is {state}" if state.startswith(_NOT_WORKING) else ""


# ---- RDS


def databases(instances: Sequence[Item], clusters: Sequence[Item]) -> Iterator[Deployment]:
    """Clusters and other instances. A read replica is part of its source, if that is listed."""
    by_name = {one["DBInstanceIdentifier"]: one for one in instances}
    yield from (_db_cluster(one, by_name) for one in clusters)
    for one in instances:
        source = by_name.get(one.get("ReadReplicaSourceDBInstanceIdentifier"))
        is_part = source is not None and not source.get("ReadReplicaSourceDBInstanceIdentifier")
        if not one.get("DBClusterIdentifier") and not is_part:
            yield _db_instance(one, by_name)


def _db_trouble(instance: Item) -> str:
    name, state = instance["DBInstanceIdentifier"], instance["DBInstanceStatus"]
    if _outage(state):
        return f"{name} is {state}"
    # A replica whose replication has ended is still `available`.
    for info in instance.get("StatusInfos", ()):
        if info.get("Normal") is False or info["Status"] not in ("replicating", "replication stop point set"):
            return f"replication to {name}: {info['Status']}"
    return ""


def _db_troubles(instances: Iterable[Item]) -> tuple[str, ...]:
    settled = (one for one in instances if one["DBInstanceStatus"] not in _PLANNED)
    return tuple(filter(None, map(_db_trouble, settled)))


def _db_instance(own: Item, by_name: Mapping[str, Item]) -> Deployment:
    names = own.get("ReadReplicaDBInstanceIdentifiers", ())
    replicas = [by_name[name] for name in names if name in by_name]
    working = [one for one in replicas if not _db_trouble(one)]
    zones = [one.get("AvailabilityZone") for one in (own, *working)]
    successor = working[0]["DBInstanceIdentifier"] if working else ""
    if is_multi_az := bool(own.get("MultiAZ")):
        zones.append(own.get("SecondaryAvailabilityZone") or "another zone")
        successor = f"the standby in {zones[-1]}"
    is_replica = bool(own.get("ReadReplicaSourceDBInstanceIdentifier"))
    return Deployment(
        kind="rds",
        name=own["DBInstanceIdentifier"],
        aliases=tuple(names),
        members=len(zones),
        zones=Zones.of(zones),
        is_automatic=is_multi_az,
        is_multi_az=is_multi_az,
        successor=successor,
        retention_days=own["BackupRetentionPeriod"] or (None if is_replica else 0),
        backup_wall=_restorable_wall(own),
        state=own["DBInstanceStatus"],
        outage=_outage(own["DBInstanceStatus"]),
        troubles=_db_troubles((own, *replicas)),
    )


def _db_cluster(own: Item, by_name: Mapping[str, Item]) -> Deployment:
    """Its `AvailabilityZones` are where instances could be, so the instances are asked."""
    members = sorted(own.get("DBClusterMembers", ()), key=lambda one: one.get("PromotionTier", 1))
    roles = {one["DBInstanceIdentifier"]: one.get("IsClusterWriter") for one in members}
    # A member may be newer than the list of instances.
    instances = {name: by_name[name] for name in roles if name in by_name}
    working = [name for name, one in instances.items() if not _db_trouble(one)]
    return Deployment(
        kind="rds",
        name=own["DBClusterIdentifier"],
        aliases=tuple(roles),
        members=len(working),
        zones=Zones.of(by_name[name].get("AvailabilityZone") for name in working),
        is_automatic=True,
        successor=next((name for name in working if not roles[name]), ""),
        retention_days=own["BackupRetentionPeriod"],
        backup_wall=_restorable_wall(own),
        state=own["Status"],
        outage=_outage(own["Status"]) or ("" if working else "no instance works"),
        troubles=_db_troubles(instances.values()),
    )


def _restorable_wall(database: Item) -> float | None:
    at = database.get("LatestRestorableTime")
    return at.timestamp() if at and database["BackupRetentionPeriod"] else None


# ---- ElastiCache


def caches(
    groups: Sequence[Item], clusters: Sequence[Item], snapshots: Sequence[Item]
) -> Iterator[Deployment]:
    """Replication groups, each by its weakest shard, and the clusters outside of groups."""
    states = {one["CacheClusterId"]: one["CacheClusterStatus"] for one in clusters}
    found = [_cache_group(one, states) for one in groups]
    found += (_cache_cluster(one) for one in clusters if not one.get("ReplicationGroupId"))
    taken: dict[str, list[float]] = {}
    for snapshot in (one for one in snapshots if one.get("SnapshotStatus") == "available"):
        times = [one.get("SnapshotCreateTime") for one in snapshot.get("NodeSnapshots", ())]
        source = snapshot.get("ReplicationGroupId") or snapshot.get("CacheClusterId", "")
        taken.setdefault(source, []).extend(at.timestamp() for at in times if at)
    for one in found:
        walls = (wall for name in (one.name, *one.aliases) for wall in taken.get(name, ()))
        yield replace(one, backup_wall=max(walls, default=None))


def _cache_group(own: Item, states: Mapping[str, str]) -> Deployment:
    """The group stays `available` while a node is not, so the nodes are asked."""
    shards = {one["NodeGroupId"]: one.get("NodeGroupMembers", ()) for one in own.get("NodeGroups", ())}
    names = [node["CacheClusterId"] for nodes in shards.values() for node in nodes]
    failed = {name: state for name in names if _outage(state := states.get(name, "deleted"))}
    working = {
        shard: [one for one in nodes if one["CacheClusterId"] not in failed]
        for shard, nodes in shards.items()
    } or {"": []}
    zones = {
        shard: Zones.of(one.get("PreferredAvailabilityZone") for one in nodes)
        for shard, nodes in working.items()
    }
    weakest = min(working, key=lambda shard: (min(zones[shard].count or 0, 2), len(working[shard])))
    nodes, shard = working[weakest], weakest if len(shards) > 1 else ""
    return Deployment(
        kind="elasticache",
        name=own["ReplicationGroupId"],
        aliases=tuple(names),
        members=min(map(len, working.values())),
        zones=zones[weakest],
        shard=shard,
        is_automatic=own.get("AutomaticFailover") == "enabled",
        is_multi_az=own.get("MultiAZ") == "enabled",
        successor=", ".join(one["CacheClusterId"] for one in nodes if one.get("CurrentRole") == "replica"),
        retention_days=own.get("SnapshotRetentionLimit", 0),
        state=own["Status"],
        outage=_outage(own["Status"]) or ("" if nodes else f"no node{shard and f' of shard {shard}'} works"),
        troubles=tuple(f"{name} is {state}" for name, state in failed.items() if state not in _PLANNED),
    )


def _cache_cluster(own: Item) -> Deployment:
    """One node of Redis, or Memcached, whose clients move to the nodes that are left."""
    nodes, state = own.get("CacheNodes", ()), own["CacheClusterStatus"]
    working = [one for one in nodes if not _outage(one["CacheNodeStatus"])]
    zones = [one.get("CustomerAvailabilityZone") for one in working]
    zone = own.get("PreferredAvailabilityZone")
    return Deployment(
        kind="elasticache",
        name=own["CacheClusterId"],
        members=len(working) if nodes else own.get("NumCacheNodes", 1),
        zones=Zones.of(zones) if nodes else SEVERAL if zone == "Multiple" else Zones.of([zone]),
        is_automatic=own.get("Engine") == "memcached",
        retention_days=own.get("SnapshotRetentionLimit", 0),
        state=state,
        outage="" if working and state.startswith("rebooting") else _outage(state),
        troubles=tuple(
            f"node {one['CacheNodeId']} is {one['CacheNodeStatus']}"
            for one in nodes
            if one not in working and one["CacheNodeStatus"] not in _PLANNED
        ),
    )


# ---- NAT gateways and servers


def vpcs(gateways: Sequence[Item], subnets: Sequence[Item], tables: Sequence[Item]) -> Iterator[Deployment]:
    """Each VPC in which a default route leads to a NAT gateway, or which has a public one."""
    zones = {one["SubnetId"]: one["AvailabilityZone"] for one in subnets}
    by_id: dict[str, Gateway] = {}
    owned: dict[str, list[Gateway]] = {}
    for one in gateways:
        name, is_regional = one["NatGatewayId"], one.get("AvailabilityMode") == "regional"
        by_id[name] = Gateway(name, zones.get(one.get("SubnetId"), ""), is_regional, one["State"])
        if one["State"] == "available" and one.get("ConnectivityType") != "private":
            owned.setdefault(one["VpcId"], []).append(by_id[name])
    table_of = {
        table["VpcId"] if link.get("Main") else link.get("SubnetId"): table
        for table in tables
        for link in table.get("Associations", ())
        if link.get("AssociationState", {}).get("State") not in ("disassociated", "failed")
    }
    routes: dict[str, list[Egress]] = {}
    for one in subnets:
        for route in (table_of.get(one["SubnetId"]) or table_of.get(one["VpcId"], {})).get("Routes", ()):
            if (name := route.get("NatGatewayId")) and route.get("DestinationCidrBlock") == DEFAULT_ROUTE:
                # The route outlives its gateway.
                gateway = by_id.get(name, Gateway(name, "", state="deleted"))
                routes.setdefault(one["VpcId"], []).append(
                    Egress(one["SubnetId"], one["AvailabilityZone"], gateway)
                )
    for vpc in sorted({*owned, *routes}):
        unknown = () if vpc in routes else ("no subnet has a default route to a NAT gateway",)
        yield nat_of_vpc(vpc, owned.get(vpc, ()), routes.get(vpc, ()), unknown)


def _target_group(name: str, targets: Sequence[Item], zones: Mapping[str, str]) -> Deployment:
    """Several ports of one host are one target. `unavailable` means that health checks are off."""
    working = {
        one["Target"]["Id"]: one["Target"].get("AvailabilityZone") or zones.get(one["Target"]["Id"])
        for one in targets
        if one["TargetHealth"]["State"] in ("healthy", "unavailable")
    }
    return Deployment(
        kind="target_group",
        name=name,
        members=len(working),
        zones=Zones.of(None if zone == "all" else zone for zone in working.values()),
        outage="" if working else "no target is healthy",
    )


def _scaling_group(own: Item) -> Deployment:
    """It is only as redundant as the size to which it may shrink."""
    zones = [
        one["AvailabilityZone"]
        for one in own.get("Instances", ())
        if one["LifecycleState"] == "InService" and one["HealthStatus"].lower() == "healthy"
    ]
    return Deployment(
        kind="auto_scaling",
        name=own["AutoScalingGroupName"],
        members=min(len(zones), own["MinSize"]),
        zones=Zones.of(zones or own["AvailabilityZones"]),
    )
