"""The kinds rds, elasticache and nat, and `watchtower audit --aws`, with real boto3 against the stand-in."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator

import pytest
from click.testing import CliRunner, Result
from support.aws.account import Account, stand_in

from watchtower.aws import region
from watchtower.cli.main import main
from watchtower.cli.probe import build_service
from watchtower.clock import SystemClock
from watchtower.probes.prober import Prober

pytestmark = pytest.mark.timeout(300)

REGION, ZONES = "eu-west-1", ["eu-west-1a", "eu-west-1b"]
AUTOMATIC = "failover == automatic"


@pytest.fixture(scope="module")
def account() -> Iterator[Account]:
    """One stand-in for all tests."""
    with stand_in() as running:
        # moto imports a service at its first call, which on a busy machine outlasts the timeout of a call.
        running.client("ec2", REGION).describe_subnets()
        running.client("autoscaling", REGION).describe_auto_scaling_groups()
        running.client("elbv2", REGION).describe_load_balancers()
        running.client("ecs", REGION).list_clusters()
        running.client().list_hosted_zones()
        yield running


@pytest.fixture
def aws(account: Account, monkeypatch: pytest.MonkeyPatch) -> Account:
    """An account with a Multi-AZ database, which this process uses."""
    for name, value in (account.environ | {"AWS_REGION": REGION}).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(region, "RATE_PER_S", 50)
    account.control("reset")
    account.client("rds", REGION).create_db_instance(
        DBInstanceIdentifier="orders",
        DBInstanceClass="db.t4g.medium",
        Engine="postgres",
        MultiAZ=True,
        BackupRetentionPeriod=14,
    )
    return account


def run(*words: str) -> Result:
    """Run a command."""
    return CliRunner().invoke(main, words, catch_exceptions=False)


def said(url: str, *warn: str) -> str:
    """The output of a probe."""
    return run("probe", url, "--timeout=60s", *(f"--warn={one}" for one in warn)).output


def audited() -> tuple[int, set[tuple[str, str]]]:
    """The exit code, and the kind and rule of each finding."""
    done = run("audit", "--aws", "--json")
    return done.exit_code, {
        (one["subject"].partition(":")[0], one["rule"]) for one in json.loads(done.stdout)["findings"]
    }


def add_cache(aws: Account, name: str, zones: list[str]) -> None:
    """A replication group that claims automatic failover."""
    aws.client("elasticache", REGION).create_replication_group(
        ReplicationGroupId=name,
        ReplicationGroupDescription=name,
        Engine="redis",
        CacheNodeType="cache.t4g.small",
        NumCacheClusters=len(zones),
        PreferredCacheClusterAZs=zones,
        AutomaticFailoverEnabled=True,
        MultiAZEnabled=True,
    )


def test_a_shop_loses_its_redundancy(aws: Account) -> None:
    """Probes and the audit agree, before and after."""
    ec2, rds = aws.client("ec2", REGION), aws.client("rds", REGION)
    vpc, gateways = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"], []
    for index, zone in enumerate(ZONES):
        subnet = ec2.create_subnet(VpcId=vpc, AvailabilityZone=zone, CidrBlock=f"10.0.{index}.0/24")[
            "Subnet"
        ]["SubnetId"]
        gateways.append(ec2.create_nat_gateway(SubnetId=subnet)["NatGateway"]["NatGatewayId"])
        table = ec2.create_route_table(VpcId=vpc)["RouteTable"]["RouteTableId"]
        ec2.associate_route_table(RouteTableId=table, SubnetId=subnet)
        ec2.create_route(RouteTableId=table, DestinationCidrBlock="0.0.0.0/0", NatGatewayId=gateways[-1])
    add_cache(aws, "sessions", ZONES)
    before = set(aws.calls())
    assert audited() == (0, set())
    assert set(aws.calls()) - before <= set(
        json.loads(run("audit", "--policy").stdout)["Statement"][0]["Action"]
    )
    assert "OK - 2 instances in eu-west-1a, eu-west-1b" in said("rds:orders", AUTOMATIC, "multi_az == true")
    assert "OK - 2 nodes" in said("elasticache:sessions", AUTOMATIC, "zones >= 2")
    assert "OK - 2 NAT gateways" in said(f"nat:{vpc}", AUTOMATIC, "cross_zone == 0")

    ec2.replace_route(RouteTableId=table, DestinationCidrBlock="0.0.0.0/0", NatGatewayId=gateways[0])
    rds.modify_db_instance(DBInstanceIdentifier="orders", MultiAZ=False, ApplyImmediately=True)
    add_cache(aws, "alone", ZONES[:1])
    assert audited() == (1, {("nat", "shared-nat"), ("rds", "no-replica"), ("elasticache", "no-replica")})
    assert "WARNING - 0 replicas, minimum 1; backup.retention is 14 days (minimum 30 days)" in said(
        "rds:orders", "replicas >= 1", "backup.retention >= 30d"
    )
    assert "WARNING - failover is none" in said("elasticache:alone", AUTOMATIC)
    assert "subnets depend on another zone" in said(f"nat:{gateways[1]}", AUTOMATIC)
    rds.stop_db_instance(DBInstanceIdentifier="orders")
    assert "CRITICAL - its state is stopped" in said("rds:orders")


def test_an_empty_target_group_counts_only_without_a_serving_one(aws: Account) -> None:
    """Beside a group with targets, it is the idle half of a blue/green deployment."""
    elb, subnets = aws.client("elbv2", REGION), aws.client("ec2", REGION).describe_subnets()["Subnets"]
    (balancer,) = elb.create_load_balancer(Name="app", Subnets=[one["SubnetId"] for one in subnets])[
        "LoadBalancers"
    ]
    for port, name in enumerate(("blue", "green"), 80):
        made = elb.create_target_group(
            Name=name, Protocol="HTTP", Port=port, VpcId=balancer["VpcId"], TargetType="ip"
        )
        group = {"TargetGroupArn": made["TargetGroups"][0]["TargetGroupArn"]}
        actions = [{"Type": "forward"} | group]
        elb.create_listener(
            LoadBalancerArn=balancer["LoadBalancerArn"], Protocol="HTTP", Port=port, DefaultActions=actions
        )
    assert ("target_group", "unavailable") in audited()[1]
    elb.register_targets(**group, Targets=[{"Id": "10.0.0.1", "Port": 80}])
    assert ("target_group", "unavailable") not in audited()[1]


def test_a_failure_to_read_aws_is_unknown(aws: Account) -> None:
    assert "UNKNOWN - no order in the default region; did you mean" in said("rds:order")
    assert "not as an ARN or a host name" in said("rds:orders.shop.test")
    assert run("audit", "--aws", "--region=eu-west-1a").exit_code == 2
    aws.control("deny", actions=["elasticache:*"])
    assert "UNKNOWN - the IAM permission elasticache:DescribeReplicationGroups is missing" in said(
        "elasticache:any"
    )
    assert audited() == (3, set())


def test_other_stores_with_and_without_permissions(aws: Account) -> None:
    """Without the permissions the audit stays clean, but these stores neither pass nor count as resolved."""
    aws.client("mq", REGION).create_broker(
        BrokerName="jobs",
        DeploymentMode="SINGLE_INSTANCE",
        EngineType="RABBITMQ",
        EngineVersion="3.13",
        HostInstanceType="mq.m5.large",
        PubliclyAccessible=False,
        Users=[{"Username": "a", "Password": "b"}],
    )
    aws.client("memorydb", REGION).create_cluster(
        ClusterName="carts", NodeType="db.t4g.small", ACLName="open-access", NumReplicasPerShard=0
    )
    aws.client("kafka", REGION).create_cluster_v2(
        ClusterName="events",
        Provisioned={
            "KafkaVersion": "3.6.0",
            "NumberOfBrokerNodes": 2,
            "BrokerNodeGroupInfo": {"InstanceType": "kafka.m5.large", "ClientSubnets": ["subnet-1"]},
        },
    )
    domains = [f"logs-{number}" for number in range(6)]
    for name in domains:
        aws.client("opensearch", REGION).create_domain(DomainName=name, ClusterConfig={"InstanceCount": 1})
    report = json.loads(run("audit", "--aws", "--json").stdout)
    assert {one["subject"]: one["rule"] for one in report["findings"]} == {
        "mq:jobs": "no-replica",
        "memorydb:carts": "no-replica",
        "msk:events": "single-zone",
    } | {f"opensearch:{name}": "no-replica" for name in domains}, report["not_checked"]
    assert sum(aws.calls()["es:DescribeDomains"].values()) == 2

    aws.control("deny", actions=["mq:*", "kafka:*", "memorydb:*", "es:*"])
    done = run("audit", "--aws", "--json")
    report = json.loads(done.stdout)
    assert (done.exit_code, report["checklist"][0]["status"]) == (3, "unknown")
    assert [one["subject"] for one in report["not_checked"] if one["essential"]] == [
        "mq:*",
        "msk:*",
        "memorydb:*",
        "opensearch:*",
    ]
    assert {one["change"] for one in report["changes"] if one["subject"] != "checklist"} == {"not checked"}


def test_what_serves_requests_counts(aws: Account) -> None:
    """Without the permissions for ECS and EKS, their findings are not resolved."""
    ec2, ecs, eks = (aws.client(name, REGION) for name in ("ec2", "ecs", "eks"))
    vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    subnets = [
        ec2.create_subnet(VpcId=vpc, AvailabilityZone=zone, CidrBlock=f"10.0.{n}.0/24")["Subnet"]["SubnetId"]
        for n, zone in enumerate(ZONES)
    ]
    started = ec2.run_instances(ImageId="ami-12c6146b", MinCount=3, MaxCount=3, SubnetId=subnets[0])
    nat, web, lone = (one["InstanceId"] for one in started["Instances"])
    table = ec2.create_route_table(VpcId=vpc)["RouteTable"]["RouteTableId"]
    ec2.create_route(RouteTableId=table, DestinationCidrBlock="0.0.0.0/0", InstanceId=nat)
    ec2.associate_route_table(RouteTableId=table, SubnetId=subnets[1])
    elb, listener = (
        aws.client("elb", REGION),
        {"Protocol": "http", "LoadBalancerPort": 80, "InstancePort": 80},
    )
    elb.create_load_balancer(LoadBalancerName="old", Listeners=[listener], AvailabilityZones=ZONES)
    elb.register_instances_with_load_balancer(LoadBalancerName="old", Instances=[{"InstanceId": web}])

    ecs.create_cluster(clusterName="main")
    group = ec2.create_security_group(GroupName="tasks", Description="tasks", VpcId=vpc)["GroupId"]
    services = {f"sound-{n}": (2, subnets) for n in range(10)}
    services |= {"alone": (1, subnets), "narrow": (2, subnets[:1]), "scaled": (3, subnets)}
    for name, (tasks, where) in services.items():
        network = {"awsvpcConfiguration": {"subnets": where, "securityGroups": [group]}}
        ecs.create_service(
            cluster="main",
            serviceName=name,
            desiredCount=tasks,
            launchType="FARGATE",
            networkConfiguration=network,
        )
    aws.client("application-autoscaling", REGION).register_scalable_target(
        ServiceNamespace="ecs",
        ResourceId="service/main/scaled",
        ScalableDimension="ecs:service:DesiredCount",
        MinCapacity=1,
        MaxCapacity=4,
    )
    role, size = "arn:aws:iam::123456789012:role/eks", {"minSize": 1, "desiredSize": 1, "maxSize": 3}
    for name, where in {"zonal": subnets, "narrow": subnets[:1] * 2}.items():
        eks.create_cluster(name=name, roleArn=role, resourcesVpcConfig={"subnetIds": subnets})
        for index, subnet in enumerate(where):
            eks.create_nodegroup(
                clusterName=name,
                nodegroupName=f"g{index}",
                subnets=[subnet],
                nodeRole=role,
                scalingConfig=size,
            )
    files = aws.client("efs", REGION).create_file_system(CreationToken="files")["FileSystemId"]

    done = run("audit", "--aws", "--json")
    report = json.loads(done.stdout)
    assert {one["subject"]: one["rule"] for one in report["findings"]} == {
        f"nat_instance:{nat}": "shared-nat",
        "classic_balancer:old": "no-replica",
        "ecs:main/alone": "no-replica",
        "ecs:main/narrow": "single-zone",
        "ecs:main/scaled": "no-replica",
        "node_group:narrow/g0": "single-zone",
    }
    assert [one["subject"] for one in report["not_checked"]] == [f"instance:{lone}", f"efs:{files}", "AWS"]
    assert sum(aws.calls()["ecs:DescribeServices"].values()) == 2
    assert done.exit_code == 1

    denied = ["ecs", "eks", "elasticbeanstalk", "elasticfilesystem", "fsx", "redshift"]
    aws.control("deny", actions=[f"{name}:*" for name in denied])
    done = run("audit", "--aws")
    assert (done.exit_code, done.output.count("not read: the IAM permission")) == (1, len(denied) + 1)
    assert "resolved" not in done.output


def test_probes_share_readings(aws: Account, monkeypatch: pytest.MonkeyPatch) -> None:
    """A slow reading outlives its probe and serves the next ones. A resource that then disappears is down."""
    clock = SystemClock()
    prober = Prober(clock, "a", lambda _: False)
    service = build_service("rds:orders", expect=(), warn=(), timeout_s=60, verify=True)

    async def opinion(within_s: float = 60) -> str:
        return (await prober.probe(service, clock.now().boot + within_s)).opinion.value

    async def steps() -> None:
        aws.control("api", state="hangs")
        assert await opinion(0) == "unknown"
        assert await opinion(0.2) == "unknown"
        aws.control("api", state="ok")
        assert set(await asyncio.gather(*(opinion() for _ in range(50)))) == {"up"}
        assert sum(aws.calls()["rds:DescribeDBClusters"].values()) == 1
        monkeypatch.setattr(region, "FRESH_S", -1)
        aws.client("rds", REGION).delete_db_instance(DBInstanceIdentifier="orders", SkipFinalSnapshot=True)
        assert await opinion() == "down"

    with asyncio.Runner() as runner:
        try:
            runner.run(steps())
        finally:
            runner.run(prober.close())
