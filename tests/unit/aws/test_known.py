"""Fails when botocore has an engine, a mode or a state about which nobody has decided."""

from __future__ import annotations

import re

import botocore.session
import pytest

from watchtower.aws.known import KNOWN

SESSION = botocore.session.get_session()
LISTS = {
    "rds.CreateDBInstanceMessage.Engine": "database engine",
    "rds.CreateDBClusterMessage.Engine": "database engine",
    "docdb.CreateDBClusterMessage.Engine": "database engine",
    "rds.DBCluster.EngineMode": "engine mode",
    "rds.DBCluster.ClusterScalabilityType": "scalability type",
    "elasticache.CreateCacheClusterMessage.Engine": "cache engine",
    "elasticache.CreateReplicationGroupMessage.Engine": "cache engine",
    "elasticache.CreateCacheClusterMessage.AZMode": "zone mode",
    "elasticache.ReplicationGroup.ClusterMode": "cluster mode",
    "elasticache.ReplicationGroup.AutomaticFailover": "failover state",
    "memorydb.Cluster.AvailabilityMode": "zone mode",
    "ec2.NatGateway.AvailabilityMode": "availability mode",
    "ec2.NatGateway.AutoProvisionZones": "zone provisioning",
    "elbv2.LoadBalancer.Type": "balancer type",
    "elbv2.LoadBalancerState.Code": "balancer state",
    "elbv2.TargetGroup.TargetType": "target type",
    "elbv2.TargetHealth.State": "target state",
    "mq.BrokerSummary.EngineType": "broker engine",
    "mq.BrokerSummary.DeploymentMode": "deployment mode",
    "mq.BrokerSummary.BrokerState": "broker state",
    "kafka.Cluster.ClusterType": "cluster type",
    "kafka.Cluster.State": "cluster state",
    "kafka.BrokerNodeGroupInfo.BrokerAZDistribution": "broker distribution",
    "opensearch.DomainInfo.EngineType": "search engine",
    "opensearch.DomainStatus.EngineMode": "domain mode",
    "opensearch.DomainStatus.DomainProcessingStatus": "domain state",
}
NOT_JUDGED = {"engine mode": {"serverless"}, "scalability type": {"limitless"}}
"""These show no members, and are reported as not checked."""


@pytest.mark.parametrize(("place", "what"), LISTS.items())
def test_each_member_is_handled(place: str, what: str) -> None:
    """Some lists are only in the documentation of their field."""
    service, structure, field = place.split(".")
    shape = SESSION.get_service_model(service).shape_for(structure).members[field]
    members = {one.lower() for one in shape.enum or re.findall("<code>(.*?)</code>", shape.documentation)}
    assert members
    assert members.difference(KNOWN[what]) == NOT_JUDGED.get(what, set())


def test_each_list_is_compared() -> None:
    """A list that is not compared could fall behind botocore."""
    assert set(LISTS.values()) == KNOWN.keys()
