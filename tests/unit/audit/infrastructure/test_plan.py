"""`watchtower audit --terraform`.

The files in plans/ are output of `terraform show -json` without empty values and fields that are not read.
classic.json is a shop that survives the loss of a zone; the others are plans of the folders beside them.
"""

from __future__ import annotations

import json
from datetime import date
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from watchtower.audit.findings import Finding, Gap, Passed
from watchtower.audit.infrastructure.plan import judge_plan
from watchtower.audit.report import report_of
from watchtower.cli.main import main
from watchtower.core.schema.parts import AcceptedRisk

PLANS = Path(__file__).parent / "plans"
CLASSIC = (PLANS / "classic.json").read_text()
CACHE, DB = "aws_elasticache_replication_group.sessions", "aws_db_instance.orders"


def audit(raw: bytes, *options: str) -> Result:
    """Audit a plan from stdin."""
    return CliRunner().invoke(main, ["audit", "--terraform=-", *options], raw, catch_exceptions=False)


def verdicts(raw: bytes) -> dict[str, set[str]]:
    """The outcomes for each subject."""
    found: dict[str, set[str]] = {}
    for one in judge_plan(raw):
        word = one.rule if isinstance(one, Finding) else "ok"
        if isinstance(one, Gap):
            word = "unknown" if one.is_essential else "unproven" if one.topic else "noted"
        found.setdefault(one.subject, set()).add(word)
    return found


def update(kind: str, before: dict, changed: dict) -> bytes:
    """A plan that changes one resource in place. The provider leaves the other values as they were."""
    own = {"address": f"aws_{kind}.it", "mode": "managed", "type": f"aws_{kind}"}
    values = {"root_module": {"resources": [own | {"values": before | changed}]}}
    change = own | {"change": {"actions": ["update"], "before": before}}
    return json.dumps({"planned_values": values, "resource_changes": [change]}).encode()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_classic_shop_is_clean(encoding: str) -> None:
    done = audit(CLASSIC.encode(encoding))
    assert done.exit_code == 0, done.output
    assert (
        "no slice() or computed index, which plans do not show, in aws_autoscaling_group.primary"
        in done.output
    )


@pytest.mark.parametrize(
    ("address", "values", "code", "rules"),
    [
        (DB, {"multi_az": False}, 1, {"no-replica"}),
        (DB, {"backup_retention_period": 0}, 1, {"no-backup"}),
        (CACHE, {"num_cache_clusters": 1}, 1, {"no-replica"}),
        (CACHE, {"automatic_failover_enabled": False}, 1, {"manual-failover"}),
        (CACHE, {"preferred_cache_cluster_azs": ["eu-west-1a"] * 2}, 1, {"single-zone"}),
        (CACHE, {"multi_az_enabled": False}, 0, {"multi-az-off"}),
        ("aws_autoscaling_group.primary", {"min_size": 1}, 1, {"no-replica"}),
        ("aws_subnet.public", {"availability_zone": "eu-west-1a"}, 1, {"shared-nat", "single-zone"}),
        ("aws_subnet.private", {"availability_zone": None}, 3, set()),
        ("aws_route53_health_check.www", {"disabled": True}, 1, {"R04"}),
    ],
)
def test_a_ruined_shop(address: str, values: dict, code: int, rules: set[str]) -> None:
    """Each change yields its finding and no other."""
    plan = json.loads(CLASSIC)
    for one in plan["planned_values"]["root_module"]["resources"]:
        if one["address"].startswith(address):
            one["values"] |= values
    done = audit(json.dumps(plan).encode(), "--json")
    assert (done.exit_code, {one["rule"] for one in json.loads(done.stdout)["findings"]}) == (code, rules)


def test_plans_as_people_write_them() -> None:
    assert verdicts((PLANS / "cases.json").read_bytes()) == {
        "plan": {"unproven"},
        "module.vpc.aws_vpc.this": {"ok"},
        "module.cheap_vpc.aws_vpc.this": {"shared-nat"},
        "aws_vpc.spare": {"shared-nat"},
        "aws_vpc.chosen": {"unknown"},
        "module.db_sound.aws_db_instance.this": {"ok"},
        "module.db_unset.aws_db_instance.this": {"no-replica", "no-backup"},
        "module.db_later.aws_db_instance.this": {"unknown"},
        "module.db_source.aws_db_instance.this": {"manual-failover", "short-backup"},
        "aws_rds_cluster.sound": {"unproven"},
        "aws_rds_cluster.alone": {"no-replica"},
        "aws_rds_cluster.pinned": {"single-zone"},
        "aws_elasticache_replication_group.unset": {"no-replica"},
        "aws_elasticache_replication_group.shards": {"no-replica"},
        "aws_elasticache_replication_group.sound": {"ok"},
        "aws_elasticache_replication_group.unplaced": {"multi-az-off"},
        "aws_elasticache_replication_group.narrow": {"single-zone"},
        'aws_elasticache_cluster.memcached["single-az"]': {"single-zone"},
        'aws_elasticache_cluster.memcached["cross-az"]': {"ok"},
        "aws_lb.listed": {"ok"},
        "aws_lb.mapped": {"single-zone"},
        "aws_lb.outside": {"ok"},
        "aws_autoscaling_group.sound": {"ok"},
        "aws_autoscaling_group.local": {"unknown"},
        "aws_autoscaling_group.outside": {"unknown"},
        "aws_autoscaling_group.zone": {"single-zone"},
        "aws_lb_target_group.sound": {"ok"},
        "aws_lb_target_group.alone": {"no-replica"},
    }


def test_files_that_prove_nothing() -> None:
    """They are rejected or reported as incomplete, never as clean."""
    assert audit(b'{"planned_values": {}}').exit_code == 3
    assert audit(json.dumps(json.loads(CLASSIC) | {"complete": False}).encode()).exit_code == 3
    assert audit(CLASSIC.replace('"multi_az":true', '"multi_az":"false"').encode()).exit_code == 2
    assert "binary plan" in audit(b"PK").output


def test_other_stores_copies_and_the_constructs_of_popular_modules() -> None:
    """A replica whose source is in the plan has no outcome of its own."""
    assert verdicts((PLANS / "stores.json").read_bytes()) == {
        "plan": {"unproven"},
        "aws_db_instance.of_outside": {"unproven"},
        "aws_redshift_cluster.unread": {"unknown"},
        "aws_rds_cluster.three": {"ok"},
        "module.headless.aws_rds_cluster.this": {"unproven"},
        "module.primary.aws_rds_cluster.this": {"unproven"},
        "aws_docdb_cluster.alone": {"no-replica"},
        "aws_docdb_cluster.sound": {"unproven"},
        "module.cache_sound.aws_elasticache_replication_group.this": {"ok"},
        "module.cache_unset.aws_elasticache_replication_group.this": {"no-replica", "unproven"},
        'aws_memorydb_cluster.carts["alone"]': {"no-replica"},
        'aws_memorydb_cluster.carts["unset"]': {"unproven"},
        "aws_memorydb_cluster.narrow": {"single-zone"},
        'aws_mq_broker.jobs["alone"]': {"no-replica"},
        'aws_mq_broker.jobs["cluster"]': {"ok"},
        'aws_mq_broker.jobs["pair"]': {"ok"},
        "aws_msk_cluster.sound": {"ok", "noted"},
        'aws_opensearch_domain.logs["led"]': {"ok", "noted"},
        'aws_opensearch_domain.logs["narrow"]': {"single-zone", "noted"},
        'aws_opensearch_domain.logs["pair"]': {"no-quorum", "noted"},
        'aws_opensearch_domain.logs["sound"]': {"ok", "noted"},
        'aws_opensearch_domain.logs["tied"]': {"no-quorum", "noted"},
        "aws_opensearch_domain.unset": {"no-replica", "noted"},
        "module.targets.aws_lb_target_group.this": {"unproven"},
        'aws_vpc.regional["automatic"]': {"ok"},
        'aws_vpc.regional["both"]': {"ok"},
        'aws_vpc.regional["one"]': {"shared-nat"},
        "module.short_vpc.aws_vpc.this": {"shared-nat"},
        "module.vpc.aws_vpc.this": {"ok"},
    }


def cache(nodes: int) -> dict:
    """An existing replication group has its size in three places."""
    return {
        "num_cache_clusters": nodes,
        "replicas_per_node_group": nodes - 1,
        "node_group_configuration": [{"replica_count": nodes - 1, "primary_availability_zone": "a"}],
        "multi_az_enabled": True,
        "automatic_failover_enabled": True,
    }


def balancer(*subnets: str) -> dict:
    """An existing load balancer has its subnets in two places."""
    return {"subnets": subnets, "subnet_mapping": [{"subnet_id": one} for one in subnets]}


def memorydb(*zones: str) -> dict:
    """An existing cluster lists its nodes."""
    nodes = [{"availability_zone": one} for one in zones]
    return {"num_replicas_per_shard": len(zones) - 1, "shards": [{"nodes": nodes}]}


@pytest.mark.parametrize(
    ("kind", "weak", "sound", "path"),
    [
        ("elasticache_replication_group", cache(1), cache(2), "num_cache_clusters"),
        ("elasticache_replication_group", cache(1), cache(2), "replicas_per_node_group"),
        ("elasticache_replication_group", cache(1), cache(2), "node_group_configuration"),
        ("lb", balancer("a"), balancer("a", "b"), "subnets"),
        ("lb", balancer("a"), balancer("a", "b"), "subnet_mapping"),
        ("memorydb_cluster", memorydb("a"), memorydb("a", "b"), "num_replicas_per_shard"),
    ],
)
def test_the_argument_that_an_update_changes_decides(kind: str, weak: dict, sound: dict, path: str) -> None:
    """The repair passes, and its reverse fails."""
    assert audit(update(kind, weak, {})).exit_code == 1
    assert audit(update(kind, weak, {path: sound[path]})).exit_code == 0
    assert audit(update(kind, sound, {path: weak[path]})).exit_code == 1


@pytest.mark.parametrize(
    ("kind", "values"),
    [
        ("mq_broker", {"deployment_mode": "MESH"}),
        ("rds_cluster", {"engine_mode": "serverless", "backup_retention_period": 7}),
        ("db_instance", {"engine": "newsql", "multi_az": True, "backup_retention_period": 7}),
    ],
)
def test_an_engine_or_mode_without_a_rule(kind: str, values: dict) -> None:
    """It neither passes nor fails."""
    assert verdicts(update(kind, values, {})) == {f"aws_{kind}.it": {"unknown"}}


@pytest.mark.parametrize("part", [(), ("--checklist",)])
@pytest.mark.parametrize("form", [(), ("--json",), ("--markdown",)])
def test_every_output_has_what_was_not_checked(part: tuple[str, ...], form: tuple[str, ...]) -> None:
    assert "no rule for this type" in audit((PLANS / "stores.json").read_bytes(), *part, *form).output
    assert "certificates, blocked checkers, registrars" in audit(CLASSIC.encode(), *part, *form).output


@pytest.mark.parametrize(("is_tolerated", "result"), [(True, "clean"), (False, "not_judged")])
def test_a_tolerated_gap_does_not_pass_or_change_the_exit_code(*, is_tolerated: bool, result: str) -> None:
    passed = [Passed("shop", "sound", line.topic) for line in report_of((), (), 0).checklist]
    report = report_of([*passed, Gap("mq:*", "denied", "", "replicas", is_tolerated=is_tolerated)], (), 0)
    assert (report.checklist[0].status, report.result, report.checklist_result) == (
        "unknown",
        "clean",
        result,
    )


def state(**resources: dict) -> dict:
    """A state. `db_instance__a` is `aws_db_instance.a`."""
    found = [
        {"address": "aws_" + name.replace("__", "."), "type": "aws_" + name.split("__")[0], "values": values}
        for name, values in resources.items()
    ]
    return {"values": {"root_module": {"resources": found}}}


def judged(document: dict) -> dict[str, set[str]]:
    """The outcomes for a plan or state."""
    return verdicts(json.dumps(document).encode())


@pytest.mark.parametrize(
    "raw",
    [
        CLASSIC.encode(),
        update("memorydb_cluster", {"num_replicas_per_shard": 1}, {}),
        update("mq_broker", {"deployment_mode": "CLUSTER_MULTI_AZ", "subnet_ids": ["a"]}, {}),
    ],
    ids=["index", "spread", "endpoint"],
)
def test_an_assumption_prevents_a_pass(raw: bytes) -> None:
    """It is listed as not checked, though the checklist shows it too, and the exit code stays."""
    done = audit(raw, "--json")
    report = json.loads(done.stdout)
    assert (done.exit_code, report["checklist"][0]["status"]) == (0, "unknown")
    reason = next(one["reason"] for one in report["not_checked"] if one["tolerated"])
    assert reason in audit(raw).output.partition("\nNot checked\n")[2].partition("Checklist:")[0]
    assert reason in audit(raw, "--checklist").output.partition("\nNot checked\n")[2]


def test_target_groups_that_a_map_chooses() -> None:
    """What one module hides does not concern the groups of another."""
    found = verdicts((PLANS / "balancers.json").read_bytes())
    expected = {
        "named": ["unproven", "unproven"],
        "unnamed": ["unproven", "unproven"],
        "too_few": ["unknown", "unknown"],
        "lopsided": ["unproven", "unknown"],
        "alone": ["no-replica", "no-replica"],
        "constant": ["ok", "single-zone"],
    }
    assert {
        name: [
            word
            for key in ("web", "api")
            for word in found[f'module.{name}.aws_lb_target_group.this["{key}"]']
        ]
        for name in expected
    } == expected
    assert found["module.named.aws_lb.this"] == {"ok"}
    assert found["module.alone.aws_lb.this"] == {"single-zone"}


def aurora(name: str, zones: str, **more: object) -> dict:
    """The resources of a cluster, for `state`."""
    own = {"cluster_identifier": name, "arn": f"arn:{name}", "backup_retention_period": 7} | more
    member = {"cluster_identifier": own["cluster_identifier"], "region": own.get("region")}
    return {f"rds_cluster__{name}": own} | {
        f"rds_cluster_instance__{name}_{zone}": member | {"availability_zone": zone} for zone in zones
    }


@pytest.mark.parametrize(("minimum", "verdict"), [(0, "no-replica"), (1, "unproven")])
def test_auto_scaling_keeps_its_minimum_of_replicas(minimum: int, verdict: str) -> None:
    """The minimum does not apply to a cluster of the same name in another region."""
    document = state(
        **aurora("far", "a", cluster_identifier="db", region="us-east-1"),
        **aurora("db", "a", region="eu-west-1"),
        appautoscaling_target__db={
            "resource_id": "cluster:db",
            "min_capacity": minimum,
            "region": "eu-west-1",
        },
    )
    assert judged(document) == {"aws_rds_cluster.db": {verdict}, "aws_rds_cluster.far": {"no-replica"}}


@pytest.mark.parametrize(
    ("writer", "expected"),
    [
        ("db", {"aws_rds_cluster.db": {"ok"}}),
        ("dr", {"aws_rds_cluster.dr": {"no-replica"}}),
        ("outside", {"aws_rds_cluster.db": {"unproven"}, "aws_rds_cluster.dr": {"unproven"}}),
    ],
)
def test_a_global_cluster_is_judged_at_its_writer(writer: str, expected: dict) -> None:
    """After a switchover, the arguments of the clusters still describe the old roles."""
    whole = {"global_cluster_identifier": "g"}
    members = [
        {"db_cluster_arn": f"arn:{one}", "is_writer": one == writer} for one in ("db", "dr", "outside")
    ]
    document = state(
        **aurora("db", "ab", master_username="shop", **whole),
        **aurora("dr", "a", replication_source_identifier="arn:db", **whole),
        rds_global_cluster__g=whole | {"global_cluster_members": members},
    )
    assert judged(document) == expected


@pytest.mark.parametrize(("destination", "verdict"), [("0.0.0.0/0", "ok"), ("10.0.0.0/8", "shared-nat")])
@pytest.mark.parametrize("action", ["delete", "update"])
def test_a_default_route_that_leaves_its_gateway(action: str, destination: str, verdict: str) -> None:
    """Its table still lists the old route in the plan."""
    resources: dict[str, dict] = {}
    for zone, to in zip("abc", "aba", strict=True):
        route = {"cidr_block": "0.0.0.0/0", "nat_gateway_id": f"nat-{to}"}
        resources |= {
            f"subnet__{zone}": {"id": zone, "availability_zone": zone, "vpc_id": "vpc"},
            f"nat_gateway__{to}": {"id": f"nat-{to}", "subnet_id": to},
            f"route_table__{zone}": {"id": zone, "route": [route]},
            f"route_table_association__{zone}": {"subnet_id": zone, "route_table_id": zone},
        }
    old = {"route_table_id": "c", "destination_cidr_block": destination, "nat_gateway_id": "nat-a"}
    if action == "update":
        resources["route__c"] = old | {"nat_gateway_id": None, "transit_gateway_id": "tgw-1"}
    change = {"address": "aws_route.c", "type": "aws_route", "change": {"actions": [action], "before": old}}
    plan = {"planned_values": state(**resources)["values"], "resource_changes": [change]}
    assert judged(plan) == {"vpc": {verdict}}


# ---- What serves requests

DATABASE = {"db_instance__db": {"multi_az": True, "backup_retention_period": 7}}
SUBNETS = {f"subnet__{zone}": {"id": zone, "availability_zone": zone} for zone in "ab"}


def service(tasks: int) -> dict:
    """The values of a service on Fargate."""
    return {
        "launch_type": "FARGATE",
        "desired_count": tasks,
        "network_configuration": [{"subnets": ["a", "b"]}],
    }


def encoded(**resources: dict) -> bytes:
    """A state with two subnets."""
    return json.dumps(state(**SUBNETS, **resources)).encode()


def test_workloads_as_people_write_them() -> None:
    """Without an entry are the servers and target groups that were evaluated as part of something else."""
    assert verdicts((PLANS / "workloads.json").read_bytes()) == {
        "plan": {"unproven"},
        "module.shared_nat.aws_network_interface.this": {"shared-nat"},
        "module.zonal_nat[0].aws_network_interface.this": {"ok"},
        "aws_instance.nat": {"no-replica"},
        'aws_ecs_service.fargate["alone"]': {"no-replica"},
        'aws_ecs_service.fargate["lowered"]': {"no-replica"},
        'aws_ecs_service.fargate["off"]': {"noted"},
        'aws_ecs_service.fargate["raised"]': {"ok"},
        'aws_ecs_service.fargate["sound"]': {"ok"},
        "aws_ecs_service.narrow": {"single-zone"},
        "aws_ecs_service.on_hosts": {"single-zone"},
        "aws_ecs_service.daemon": {"unproven"},
        "aws_autoscaling_group.hosts": {"single-zone"},
        "aws_eks_node_group.zonal[0]": {"ok"},
        "aws_eks_node_group.narrow": {"single-zone"},
        'aws_eks_node_group.tainted["db"]': {"no-replica"},
        'aws_eks_node_group.tainted["gpu"]': {"noted"},
        "aws_elb.sound": {"ok"},
        "aws_elb.scaled": {"ok"},
        "aws_elb.alone": {"ok", "no-replica"},
        "aws_elb.attached": {"ok", "no-replica"},
        "aws_instance.lone[*] (2)": {"unknown"},
        "aws_lb_target_group.pods": {"unproven"},
    }


@pytest.mark.parametrize(
    ("resources", "codes"),
    [
        (DATABASE | {"ecs_service__api": service(1)}, (1, 1)),
        (
            DATABASE
            | {"ecs_service__api": service(2) | {"network_configuration": [{"subnets": ["x", "y"]}]}},
            (3, 3),
        ),
        (DATABASE | {"ecs_service__api": service(2) | {"desired_count": "2"}}, (3, 3)),
        (DATABASE | {"instance__web": {}}, (3, 3)),
        ({"ecs_service__api": service(1)}, (1, 1)),
        ({"ecs_service__api": service(2)}, (0, 3)),
        ({"instance__web": {}}, (3, 3)),
    ],
)
def test_workloads_change_the_exit_code(resources: dict, codes: tuple[int, ...]) -> None:
    options = [(), ("--checklist",), ("--strict",), ("--strict", "--checklist")]
    assert tuple(audit(encoded(**resources), *some).exit_code for some in options) == codes * 2


@pytest.mark.parametrize(
    ("resources", "status", "result"),
    [
        (DATABASE | {"ecs_service__api": service(1)}, "fail", "findings"),
        (DATABASE | {"instance__web": {}}, "unknown", "not_judged"),
        (DATABASE | {"redshift_cluster__reports": {}}, "unknown", "not_judged"),
        ({"ecs_service__api": service(2)}, "pass", "clean"),
    ],
)
def test_the_checklist_counts_what_it_shows(resources: dict, status: str, result: str) -> None:
    passed = [Passed("shop", "sound", line.topic) for line in report_of((), (), 0).checklist[1:]]
    report = report_of([*passed, *judge_plan(encoded(**resources))], (), 0)
    assert (report.checklist[0].status, report.checklist_result, report.result) == (status, result, result)


@pytest.mark.parametrize(
    ("parts", "year", "result"),
    [("web jump", 2099, "clean"), ("web", 2099, "not_judged"), ("web jump", 1969, "not_judged")],
)
def test_lone_servers_can_be_accepted_one_by_one(parts: str, year: int, result: str) -> None:
    risks = [
        AcceptedRisk(part=f"aws_instance.{one}", owner="ann", until=date(year, 1, 1)) for one in parts.split()
    ]
    report = report_of(judge_plan(encoded(**DATABASE, instance__web={}, instance__jump={})), risks, 0)
    assert (report.result, report.findings) == (result, ())


def test_the_json_says_that_a_workload_counts() -> None:
    report = json.loads(audit(encoded(**DATABASE, ecs_service__api=service(1)), "--json").stdout)
    (finding,) = report["findings"]
    assert (finding["open"], finding["counts"], finding["advisory"]) == (True, True, False)
    assert report["checklist"][0]["counts_as"] == "fail"


def test_scaling_groups_of_one_cluster_count_together() -> None:
    tags = [{"key": "kubernetes.io/cluster/shop"}]
    groups = {
        f"autoscaling_group__{zone}": {"min_size": 1, "vpc_zone_identifier": [zone], "tag": tags}
        for zone in "ab"
    }
    assert audit(encoded(**groups)).exit_code == 0
    del groups["autoscaling_group__b"]
    assert audit(encoded(**groups)).exit_code == 1


def test_a_resource_without_an_arn_may_be_in_any_region() -> None:
    arn, size = "arn:aws:any:eu-west-1:1:it", [{"min_size": 1}]
    raw = encoded(
        ecs_service__api=service(1) | {"name": "api", "cluster": "arn:aws:ecs:eu-west-1:1:cluster/main"},
        appautoscaling_target__api={
            "arn": arn,
            "resource_id": "service/main/api",
            "min_capacity": 2,
            "max_capacity": 4,
        },
        eks_node_group__a={"cluster_name": "c", "scaling_config": size, "subnet_ids": ["a"], "arn": arn},
        eks_node_group__b={"cluster_name": "c", "scaling_config": size, "subnet_ids": ["b"]},
    )
    assert verdicts(raw) == {"aws_ecs_service.api": {"ok"}, "aws_eks_node_group.a": {"ok"}}


def test_a_route_that_moves_from_an_instance_to_a_gateway() -> None:
    """The plan keeps the old interface."""
    old = {"destination_cidr_block": "0.0.0.0/0", "network_interface_id": "eni-1"}
    assert verdicts(update("route", old, {}))["eni-1"] == {"no-replica"}
    assert "eni-1" not in verdicts(update("route", old, {"transit_gateway_id": "tgw-1"}))


def test_kinds_without_rules_take_one_line_each() -> None:
    listed = (
        "aws_instance", "aws_lightsail_instance", "aws_apprunner_service",
        "aws_elastic_beanstalk_environment", "aws_eks_cluster", "google_compute_instance",
        "google_cloud_run_v2_service", "google_container_node_pool", "hcloud_server", "helm_release",
        "azurerm_linux_virtual_machine", "azurerm_linux_web_app", "azurerm_storage_account",
        "digitalocean_droplet", "digitalocean_loadbalancer", "kubernetes_deployment_v1",
        "kubernetes_stateful_set", "docker_container", "heroku_formation", "libvirt_domain",
        "azurerm_firewall", "google_compute_forwarding_rule",
    )  # fmt: skip
    plumbing = (
        "aws_iam_role", "aws_ecs_cluster", "google_project_service", "kubernetes_service_account_v1",
        "random_id", "cloudflare_record", "kubernetes_namespace_v1", "google_compute_firewall",
    )  # fmt: skip
    document = state(**DATABASE)
    document["values"]["root_module"]["resources"] += [
        *({"address": f"{kind}.it[{n}]", "type": kind} for kind in (*listed, *plumbing) for n in range(100)),
        {"address": "data.aws_instance.read", "type": "aws_instance", "mode": "data"},
    ]
    done = audit(json.dumps(document).encode(), "--json")
    report = json.loads(done.stdout)
    assert (done.exit_code, report["checklist"][0]["status"]) == (3, "unknown")
    assert {one["subject"]: len(one["resources"]) for one in report["not_checked"]} == {
        f"{kind}.it[*] (100)": 100 for kind in listed
    }


def test_a_pass_names_what_is_left_to_aws() -> None:
    line = report_of(judge_plan(encoded(**DATABASE, lambda_function__api={})), (), 0).checklist[0]
    assert (line.status, line.evidence[0]) == ("pass", "not checked: aws_lambda_function.api")


def replicas_line(**resources: dict) -> tuple[str, str]:
    """The status and the evidence of the first line of the checklist, beside a sound database."""
    line = report_of(judge_plan(encoded(**DATABASE, **resources)), (), 0).checklist[0]
    return line.status, "; ".join(line.evidence)


def node_group(subnets: str, size: int, **labels: str) -> dict:
    """The values of a node group in the cluster `shop`."""
    sizes = [{"min_size": size, "desired_size": size}]
    return {"cluster_name": "shop", "subnet_ids": list(subnets), "scaling_config": sizes, "labels": labels}


TARGETS = {"lb_target_group__web": {"arn": "web"}}
GROUP = {"name": "own", "min_size": 2, "max_size": 2, "vpc_zone_identifier": ["a", "b"]}
ATTACHED = {"autoscaling_attachment__web": {"autoscaling_group_name": "own", "lb_target_group_arn": "web"}}
ON_HOSTS = {
    "ecs_capacity_provider__p": {
        "name": "p",
        "auto_scaling_group_provider": [{"auto_scaling_group_arn": "own"}],
    },
    "ecs_service__api": {"desired_count": 2, "capacity_provider_strategy": [{"capacity_provider": "p"}]},
}


@pytest.mark.parametrize(
    ("resources", "status", "evidence"),
    [
        (TARGETS | ATTACHED | {"autoscaling_group__g": GROUP}, "pass", ""),
        (TARGETS | ATTACHED, "unknown", "aws_lb_target_group.web: the file does not list its targets"),
        (TARGETS | ATTACHED | {"autoscaling_group__g": GROUP | {"max_size": 0}}, "unknown", "its targets"),
        (ON_HOSTS | {"autoscaling_group__g": GROUP}, "pass", ""),
        (ON_HOSTS | {"autoscaling_group__g": GROUP | {"max_size": 1}}, "fail", "all tasks are in one zone"),
        ({"ecs_service__api": service(0)}, "pass", "not checked: aws_ecs_service.api"),
        ({"ecs_service__api": service(2) | {"desired_count": None}}, "unknown", "desired_count is not set"),
        (
            {"ecs_service__api": service(2) | {"placement_constraints": [{"type": "memberOf"}]}},
            "unknown",
            "placement constraints",
        ),
        ({"eks_node_group__a": node_group("a", 1), "eks_node_group__b": node_group("b", 1)}, "pass", ""),
        (
            {"eks_node_group__a": node_group("ab", 2), "eks_node_group__db": node_group("a", 1)},
            "unknown",
            "the pods of aws_eks_node_group.db (",
        ),
        (
            {"eks_node_group__a": node_group("a", 1, role="web"), "eks_node_group__b": node_group("b", 1)},
            "unknown",
            "the pods of aws_eks_node_group.a",
        ),
        ({"lambda_function__f": {"vpc_config": [{"subnet_ids": ["a"]}]}}, "unknown", "aws_lambda_function.f"),
        ({"vpc_endpoint__e": {"vpc_endpoint_type": "Interface"}}, "unknown", "aws_vpc_endpoint.e"),
        ({"vpc_endpoint__e": {"vpc_endpoint_type": "Gateway"}}, "pass", "not checked: aws_vpc_endpoint.e"),
    ],
)
def test_the_checklist_passes_over_nothing_in_silence(resources: dict, status: str, evidence: str) -> None:
    found, text = replicas_line(**resources)
    assert found == status
    assert evidence in text


def test_a_cluster_name_that_waits_for_the_cluster() -> None:
    """terraform-aws-modules/eks passes it through `time_sleep`. Both groups count, and cover the cluster."""
    document = state(
        **SUBNETS,
        eks_cluster__it={"name": "shop"},
        eks_node_group__a=node_group("a", 1),
        eks_node_group__b=node_group("b", 1) | {"cluster_name": None},
    )
    document["values"]["root_module"]["resources"].append({"address": "time_sleep.it", "type": "time_sleep"})
    references = {
        "aws_eks_node_group.b": ("cluster_name", 'time_sleep.it.triggers["cluster_name"]'),
        "time_sleep.it": ("triggers", "aws_eks_cluster.it.id"),
    }
    blocks = [
        {"address": address, "expressions": {path: {"references": [source]}}}
        for address, (path, source) in references.items()
    ]
    document["configuration"] = {"root_module": {"resources": blocks}}
    assert verdicts(json.dumps(document).encode()) == {"aws_eks_node_group.a": {"ok"}}


def test_a_plan_has_one_line_for_its_assumptions() -> None:
    document = json.loads((PLANS / "workloads.json").read_text())
    (hosts,) = (
        one
        for one in document["configuration"]["root_module"]["resources"]
        if one["address"] == "aws_autoscaling_group.hosts"
    )
    hosts["expressions"]["vpc_zone_identifier"] = {"references": ["module.vpc.subnets"]}
    assert audit(json.dumps(document).encode(), "--all").output.count("  plan: assumed no slice()") == 1
