"""Builds deployments for Amazon MQ, MSK, MemoryDB and OpenSearch, from settings or API responses. Pure."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from watchtower.aws.deployments import SEVERAL, Deployment, Item, Kind, Zones, weakest_shard
from watchtower.aws.known import without_rule
from watchtower.core.formatting import plural

_BROKERS: Final = {"single_instance": 1, "active_standby_multi_az": 2, "cluster_multi_az": 3}
"""The number of brokers in each deployment mode. AWS puts each broker in a different zone."""
_NOT_WORKING: Final = ("creat", "delet", "failed", "isolated")
_IMPAIRED: Final = ("critical_action_required", "healing")


def serverless(kind: Kind, name: str) -> Deployment:
    """A serverless deployment, which AWS always runs in several zones."""
    return Deployment(kind=kind, name=name, members=2, zones=SEVERAL, is_managed=True)


def broker(name: str, engine: str | None, mode: str | None) -> Deployment:
    """An Amazon MQ broker."""
    count = _BROKERS.get((mode or "").lower())
    return Deployment(
        kind="mq",
        name=name,
        members=count,
        zones=Zones(count),
        is_automatic=True,
        unjudged=without_rule(broker_engine=engine, deployment_mode=mode),
    )


def kafka(name: str, brokers: int | None, zones: Zones, distribution: str | None) -> Deployment:
    """A provisioned MSK cluster."""
    return Deployment(
        kind="msk",
        name=name,
        members=brokers,
        zones=zones,
        unread=("the replication of its topics is not checked",),
        unjudged=without_rule(broker_distribution=distribution),
    )


def search_domain(name: str, nodes: int | None, zones: int | None, masters: int | None) -> Deployment:
    """Without dedicated `masters` the data nodes vote. AWS spreads dedicated ones over three zones."""
    no_quorum = ""
    if masters in (1, 2):
        no_quorum = f"it has only {plural(masters, 'dedicated master node')}"
    elif masters == 0 and 2 in (nodes, zones):
        no_quorum = "it has two zones and no dedicated master nodes"
    return Deployment(
        kind="opensearch",
        name=name,
        members=nodes,
        zones=Zones(zones),
        no_quorum=no_quorum,
        unread=("the replication of its indexes is not checked",),
    )


# ---- API responses


def listed_broker(own: Item) -> Deployment:
    """Read an item of ListBrokers."""
    found = broker(own["BrokerName"], own.get("EngineType"), own["DeploymentMode"])
    if own["DeploymentMode"] == "CLUSTER_MULTI_AZ":
        found = replace(found, unread=("the subnets of its endpoints are not checked",))
    state = own.get("BrokerState", "")
    return _in_state(found, state, without_rule(broker_state=state))


def listed_kafka(own: Item) -> Deployment:
    """Read an item of ListClustersV2. AWS requires each subnet to be in a different zone."""
    name, state = own["ClusterName"], own.get("State", "")
    unjudged = without_rule(cluster_type=own["ClusterType"], cluster_state=state)
    if own["ClusterType"] != "PROVISIONED":
        return _in_state(serverless("msk", name), state, unjudged)
    group = own["Provisioned"]["BrokerNodeGroupInfo"]
    zones = Zones.of(group["ZoneIds"]) if group.get("ZoneIds") else Zones(len(group["ClientSubnets"]) or None)
    found = kafka(name, own["Provisioned"]["NumberOfBrokerNodes"], zones, group.get("BrokerAZDistribution"))
    return _in_state(found, state, unjudged)


def listed_memorydb(own: Item) -> Deployment:
    """Read an item of DescribeClusters, including the shard details."""
    mode = own.get("AvailabilityMode", "").lower()
    shards = {
        shard["Name"]: [one.get("AvailabilityZone") for one in nodes if not _outage(one.get("Status", ""))]
        if (nodes := shard.get("Nodes"))
        else [None] * shard["NumberOfNodes"]
        for shard in own.get("Shards", ())
    }
    shard, members, zones = weakest_shard(shards) if shards else ("", None, Zones())
    if zones.count is None:
        zones = {"singleaz": Zones(1), "multiaz": SEVERAL}.get(mode, zones)
    found = Deployment(
        kind="memorydb",
        name=own["Name"],
        members=members,
        zones=zones,
        shard=shard,
        is_automatic=True,
        unknown=() if shards else ("AWS does not list its shards",),
    )
    return _in_state(
        found, own.get("Status", ""), without_rule(cache_engine=own.get("Engine"), zone_mode=mode)
    )


def listed_domain(own: Item) -> Deployment:
    """Read an item of DescribeDomains. A count stays in the response after its feature is disabled."""
    config = own["ClusterConfig"]
    zones = config.get("ZoneAwarenessConfig", {}).get("AvailabilityZoneCount", 2)
    found = search_domain(
        own["DomainName"],
        config["InstanceCount"],
        zones if config.get("ZoneAwarenessEnabled") else 1,
        config["DedicatedMasterCount"] if config.get("DedicatedMasterEnabled") else 0,
    )
    state, engine = own.get("DomainProcessingStatus", ""), own.get("EngineVersion", "").rpartition("_")[0]
    unjudged = without_rule(search_engine=engine, domain_mode=own.get("EngineMode"), domain_state=state)
    return _in_state(found, state, unjudged)


def _outage(state: str) -> str:
    return f"its state is {state}" if state.lower().startswith(_NOT_WORKING) else ""


def _in_state(found: Deployment, state: str, unjudged: str) -> Deployment:
    return replace(
        found,
        state=state,
        outage=_outage(state),
        troubles=(f"its state is {state}",) if state.lower() in _IMPAIRED else (),
        unjudged=found.unjudged or unjudged,
    )
