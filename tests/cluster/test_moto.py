"""The commands that read or change AWS, against moto's server without the corrections of our stand-in."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.aws.account import Account, moto_server
from support.cli.commands import watchtower
from support.cluster.processes import Cluster, Target, running
from support.ports import free_port
from support.servers.nameserver import Nameserver, View
from support.sinks.http import HttpSink

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

ZONES = ["us-east-1a", "us-east-1b"]


def add_stores(aws: Account) -> None:
    """One of each kind."""
    rds, size = aws.client("rds"), {"DBInstanceClass": "db.t4g.medium"}
    for name in ("orders", "doomed"):
        rds.create_db_instance(
            DBInstanceIdentifier=name, Engine="postgres", MultiAZ=True, BackupRetentionPeriod=7, **size
        )
    aurora = {"DBClusterIdentifier": "ledger", "Engine": "aurora-postgresql"}
    rds.create_db_cluster(
        MasterUsername="root", MasterUserPassword="not a secret", BackupRetentionPeriod=7, **aurora
    )
    rds.create_db_instance(DBInstanceIdentifier="ledger-1", **aurora, **size)
    aws.client("elasticache").create_replication_group(
        ReplicationGroupId="sessions",
        ReplicationGroupDescription="sessions",
        Engine="redis",
        NumCacheClusters=2,
        PreferredCacheClusterAZs=ZONES,
        AutomaticFailoverEnabled=True,
    )
    aws.client("elasticache").create_cache_cluster(
        CacheClusterId="pages", Engine="redis", NumCacheNodes=1, CacheNodeType="cache.t4g.small"
    )
    aws.client("mq").create_broker(
        BrokerName="jobs",
        DeploymentMode="SINGLE_INSTANCE",
        EngineType="RABBITMQ",
        HostInstanceType="mq.m5.large",
        PubliclyAccessible=False,
        Users=[{"Username": "a", "Password": "b"}],
    )
    aws.client("memorydb").create_cluster(ClusterName="carts", NodeType="db.t4g.small", ACLName="open-access")
    aws.client("kafka").create_cluster_v2(
        ClusterName="events", Serverless={"VpcConfigs": [{"SubnetIds": ["a"]}]}
    )
    aws.client("opensearch").create_domain(DomainName="logs", ClusterConfig={"InstanceCount": 1})


def add_network(aws: Account) -> None:
    """Two zones that share a NAT gateway, and one server behind a load balancer."""
    ec2, elb, scaling = map(aws.client, ("ec2", "elbv2", "autoscaling"))
    vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    table, subnets = ec2.create_route_table(VpcId=vpc)["RouteTable"]["RouteTableId"], []
    for index, zone in enumerate(ZONES):
        made = ec2.create_subnet(VpcId=vpc, AvailabilityZone=zone, CidrBlock=f"10.0.{index}.0/24")
        subnets.append(made["Subnet"]["SubnetId"])
        ec2.associate_route_table(RouteTableId=table, SubnetId=subnets[-1])
    gateway = ec2.create_nat_gateway(SubnetId=subnets[0])["NatGateway"]["NatGatewayId"]
    ec2.create_route(RouteTableId=table, DestinationCidrBlock="0.0.0.0/0", NatGatewayId=gateway)
    http = {"Protocol": "HTTP", "Port": 80}
    balancer = elb.create_load_balancer(Name="front", Subnets=subnets[:1])["LoadBalancers"][0][
        "LoadBalancerArn"
    ]
    group = elb.create_target_group(Name="web", VpcId=vpc, **http)["TargetGroups"][0]["TargetGroupArn"]
    elb.create_listener(
        LoadBalancerArn=balancer, DefaultActions=[{"Type": "forward", "TargetGroupArn": group}], **http
    )
    launch = {"LaunchConfigurationName": "web"}
    image = ec2.describe_images()["Images"][0]["ImageId"]
    scaling.create_launch_configuration(ImageId=image, InstanceType="t3.micro", **launch)
    scaling.create_auto_scaling_group(
        AutoScalingGroupName="web",
        MinSize=1,
        MaxSize=2,
        VPCZoneIdentifier=subnets[0],
        TargetGroupARNs=[group],
        **launch,
    )


@pytest.fixture(scope="module")
def aws(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    """An account with everything that watchtower reads."""
    with moto_server(tmp_path_factory.mktemp("moto")) as account, contextlib.ExitStack() as stack:
        account.environ["AWS_REGION"] = "us-east-1"
        add_stores(account)
        add_network(account)
        zone = account.zone("shop.test")
        for side, address in (("PRIMARY", "127.0.0.2"), ("SECONDARY", "127.0.0.3")):
            target = stack.enter_context(contextlib.closing(Target(address)))
            check = account.check(IPAddress=address, Port=target.port, ResourcePath="/healthz")
            account.record(zone, "api.shop.test", address, Failover=side, HealthCheckId=check)
        # moto imports a service at its first call, which on a busy machine outlasts the timeout of a call.
        account.client("cloudwatch").describe_alarms()
        yield account


def probed(aws: Account, url: str, *options: str) -> str:
    """The output of a probe."""
    return watchtower("probe", url, "--timeout=60s", *options, **aws.environ).stdout


def test_the_probes(aws: Account) -> None:
    """The nodes of a replication group are missing in moto's list of cache clusters."""
    gateway = aws.client("ec2").describe_nat_gateways()["NatGateways"][0]["NatGatewayId"]
    assert "OK - 2 instances" in probed(aws, "rds:orders", "--warn=failover == automatic")
    assert "OK - 1 instance" in probed(aws, "rds:ledger")
    assert "OK - 1 node" in probed(aws, "elasticache:pages")
    assert "UNKNOWN - its members cannot be counted: AWS contradicts itself" in probed(
        aws, "elasticache:sessions"
    )
    assert "OK - 1 NAT gateway in us-east-1a; 1 subnet depends" in probed(aws, f"nat:{gateway}")


def test_the_audit_reads_every_kind(aws: Account, tmp_path: Path) -> None:
    report = json.loads(watchtower("audit", "--aws", "--json", cwd=tmp_path, **aws.environ).stdout)
    vpc = aws.client("ec2").describe_nat_gateways()["NatGateways"][0]["VpcId"]
    rules = {one["subject"]: one["rule"] for one in report["findings"] if "shop.test" not in one["subject"]}
    (shard,) = aws.client("memorydb").describe_clusters(ShowShardDetails=True)["Clusters"][0]["Shards"]
    zones = {node["AvailabilityZone"] for node in shard["Nodes"]}  # moto draws them at random
    assert rules.pop("memorydb:carts", "") == ("single-zone" if len(zones) == 1 else "")
    assert rules == {
        "rds:ledger": "no-replica",
        "elasticache:pages": "no-replica",
        f"nat:{vpc}": "shared-nat",
        "load_balancer:front": "single-zone",
        "target_group:web": "no-replica",
        "auto_scaling:web": "no-replica",
        "mq:jobs": "no-replica",
        "msk:events": "unavailable",  # moto never finishes creating it
        "opensearch:logs": "no-replica",
    }
    assert [one["subject"] for one in report["not_checked"] if one["essential"]] == ["elasticache:sessions"]


def test_route53(aws: Account, tmp_path: Path) -> None:
    assert (
        "route53: api.shop.test"
        in watchtower("import", "route53", "shop.test", cwd=tmp_path, **aws.environ).stdout
    )
    assert "would work" in watchtower("route53", "audit", cwd=tmp_path, **aws.environ).stdout
    port = free_port()
    with Nameserver(
        "127.0.0.1", {"127.0.0.1": View({"api.shop.test": ["127.0.0.2"]}, is_authoritative=True)}, port
    ) as server:
        output = probed(aws, "route53:api.shop.test", f"--set=servers=127.0.0.1:{port}")
        server.shutdown()
    assert "OK - primary answers" in output


def test_a_peer_and_the_actions(aws: Account, tmp_path: Path) -> None:
    """The actions change nothing that a probe could see. moto has no failover of a cache, and refuses it."""
    check = aws.client().list_health_checks()["HealthChecks"][0]["Id"]
    actions = {
        "reboot": "rds reboot with failover orders",
        "invert": f"route53 invert {check}",
        "cache": "elasticache test failover sessions",
    }
    common = {"expect": ["orders is up"], "for": "5s", "pause": "0s"}
    with HttpSink() as sink:
        cluster = Cluster(
            tmp_path,
            names=("a",),
            services="\n".join(
                f"{name}: {{rds: {name}, interval: 2s, timeout: 2s}}" for name in ("orders", "doomed")
            ),
            notify=f"ops: json://127.0.0.1:{sink.port}/",
            extra="chaos: " + json.dumps({name: {"action": one} | common for name, one in actions.items()}),
        )
        cluster.environ = {"a": aws.environ}
        environ = aws.environ | {
            "WT_DISK": str(tmp_path),
            "WT_HTTP": f"127.0.0.1:{cluster.http['a']}",
            "WATCHTOWER_CONFIG": str(cluster.file("a")),
        }

        def run(name: str) -> tuple[str, str, str]:
            done = watchtower("chaos", "run", name, "--yes", "--json", cwd=tmp_path, timeout_s=300, **environ)
            assert done.stdout, done.stderr
            found = json.loads(done.stdout)
            assert not found["proves"]
            return found["outcome"], found["restored"], found["summary"]

        with running(cluster, timeout_s=90):
            for name in ("orders", "doomed"):
                cluster.wait_verdict(name, "up", timeout_s=90)
            assert run("reboot")[:2] == ("held", "yes")
            assert run("invert")[:2] == ("held", "yes")
            after = aws.client().get_health_check(HealthCheckId=check)["HealthCheck"]
            assert not after["HealthCheckConfig"]["Inverted"]
            assert "elasticache:DescribeEvents" in run("cache")[2]
            aws.client("rds").delete_db_instance(DBInstanceIdentifier="doomed", SkipFinalSnapshot=True)
            cluster.wait_verdict("doomed", "down", timeout_s=90)
