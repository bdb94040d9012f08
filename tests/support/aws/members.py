"""Corrects moto where it differs from AWS: cache nodes, a standby's zone, the spread of instances."""

import inspect
from collections import Counter
from collections.abc import Callable
from typing import Any

from moto.autoscaling.models import FakeAutoScalingGroup
from moto.ec2.models import ec2_backends
from moto.elasticache.models import ElastiCacheBackend
from moto.kafka.models import FakeKafkaCluster
from moto.memorydb.models import MemoryDBCluster
from moto.rds.models import DBInstance


def all_nodes(original: Callable[..., Any], backend: Any, **settings: Any) -> Any:
    """NumCacheClusters=2 means two nodes, and each node is listed as a cache cluster as well."""
    if settings["num_cache_clusters"]:
        settings["replicas_per_node_group"] = int(settings["num_cache_clusters"]) - 1
    group = original(backend, **settings)
    names = list(inspect.signature(ElastiCacheBackend.create_cache_cluster).parameters)[1:]
    shared = {name: settings.get(name) for name in names}
    shared["engine_version"] = shared["engine_version"] or "7.1.0"  # AWS takes its newest
    for shard in group.node_groups:
        for member in shard["node_group_members"]:
            zone = member["preferred_availability_zone"]
            own = {"cache_cluster_id": member["cache_cluster_id"], "preferred_availability_zone": zone}
            cluster = backend.create_cache_cluster(**shared | own)
            cluster.cache_nodes = [
                {"CacheNodeId": "0001", "CacheNodeStatus": "available", "CustomerAvailabilityZone": zone}
            ]
    return group


def spread(original: Callable[..., None], group: Any, count: int, tags: dict[str, str]) -> None:
    """Put new instances into the subnet with the fewest. moto puts all into the first subnet."""
    subnets = group.vpc_zone_identifier
    for _ in range(count):
        if subnets:
            used = Counter(state.instance.subnet_id for state in group.instance_states)
            group.vpc_zone_identifier = min(subnets.split(","), key=lambda subnet: used[subnet])
        original(group, 1, tags)
    group.vpc_zone_identifier = subnets


def standby_zone(database: Any) -> str | None:
    """API Reference, "DBInstance": with Multi-AZ, the zone of the standby."""
    if not database.multi_az:
        return None
    zones = ec2_backends[database.account_id][database.region].describe_availability_zones()
    return next(zone.name for zone in zones if zone.name != database.availability_zone)


def exact_replicas(original: Any, cluster: Any, **settings: Any) -> None:
    """API Reference, "CreateCluster": a shard of MemoryDB may have no replica. moto takes 0 for unset."""
    original(cluster, **settings)
    if settings["num_replicas_per_shard"] == 0:
        cluster.num_replicas_per_shard, cluster.availability_mode = 0, "SingleAZ"
        cluster.shards = cluster.get_shard_details()


def mend_members() -> None:
    """Apply the corrections to moto."""
    create = ElastiCacheBackend.create_replication_group
    launch = FakeAutoScalingGroup.replace_autoscaling_group_instances
    ElastiCacheBackend.create_replication_group = lambda self, **settings: all_nodes(create, self, **settings)
    FakeAutoScalingGroup.replace_autoscaling_group_instances = lambda self, *more: spread(launch, self, *more)
    DBInstance.secondary_availability_zone = property(standby_zone)
    memorydb, kafka = MemoryDBCluster.__init__, FakeKafkaCluster.__init__
    MemoryDBCluster.__init__ = lambda self, **settings: exact_replicas(memorydb, self, **settings)
    # moto never finishes creating an MSK cluster.
    FakeKafkaCluster.__init__ = lambda self, **settings: kafka(self, **settings | {"state": "ACTIVE"})
