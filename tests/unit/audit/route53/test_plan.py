"""The audit of Terraform plans.

The files in plans/ are output of `terraform show -json`, without empty values, fields that are not read and
unrelated resources. classic.json has a pair of load balancers and a pair of addresses; tangled.json is the
plan of the folder beside it.
"""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from hypothesis import given, settings
from hypothesis import strategies as st

from watchtower.audit.route53.plan import read_plan
from watchtower.audit.route53.report import judge
from watchtower.aws.terraform import TerraformError
from watchtower.cli.main import main

PLANS = Path(__file__).parent / "plans"
CLASSIC = (PLANS / "classic.json").read_text()
PRIMARY, CHECK, STOCK = (
    "aws_route53_record.www_primary",
    "aws_route53_health_check.www",
    "aws_route53_record.stock",
)
CHECK_ID = "abcdef01-2345-6789-abcd-ef0123456789"


def audit(plan: dict | bytes, *options: str) -> Result:
    """Audit a plan from stdin."""
    raw = plan if isinstance(plan, bytes) else json.dumps(plan).encode()
    return CliRunner().invoke(
        main, ["route53", "audit", "--terraform=-", *options], raw, catch_exceptions=False
    )


def outcome(plan: dict | bytes) -> tuple[int, str]:
    """The exit code and the broken rules."""
    done = audit(plan, "--json")
    return done.exit_code, " ".join(one["rule"] for one in json.loads(done.stdout)["findings"])


def changed(address: str, **values) -> dict:
    """The classic plan with other values in all instances of a resource; `...` is known after apply."""
    plan = json.loads(CLASSIC)
    for one in plan["planned_values"]["root_module"]["resources"]:
        if one["address"].startswith(address):
            one["values"] |= {key: None if value is ... else value for key, value in values.items()}
    for one in plan["resource_changes"]:
        if one["address"].startswith(address):
            one["change"]["after_unknown"] |= {
                key: value is ... for key, value in values.items() if key != "alias"
            }
    return plan


def referring(plan: dict, address: str, attribute: str, *references: str) -> dict:
    """`plan` with another expression for an attribute."""
    (block,) = (one for one in plan["configuration"]["root_module"]["resources"] if one["address"] == address)
    block["expressions"][attribute] = {"references": references}
    return plan


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_classic_pair_is_clean(encoding: str) -> None:
    done = audit(CLASSIC.replace("\n", "\r\n").encode(encoding))
    assert (done.exit_code, done.stdout.splitlines()[0]) == (0, "2 of 2 failovers would work")


@pytest.mark.parametrize(
    ("plan", "code", "rules"),
    [
        (changed("aws_route53_record.www_secondary", name="wwww"), 1, "R01 R01"),
        (changed("aws_route53_record.www_secondary", name="WWW"), 0, ""),
        (changed(PRIMARY, health_check_id=None, alias=[{"evaluate_target_health": False}]), 1, "R02 R17"),
        (changed(PRIMARY, health_check_id=None), 1, "R25"),
        (changed(PRIMARY, health_check_id="www"), 1, "R03"),
        (changed(PRIMARY, health_check_id=CHECK_ID), 3, ""),
        (changed(CHECK, disabled=True), 1, "R04"),
        (changed(CHECK, fqdn="status.hoster.test"), 1, "R07"),
        (referring(changed(CHECK), CHECK, "fqdn", "aws_lb.standby.dns_name", "aws_lb.standby"), 1, "R07"),
        (referring(changed(CHECK), CHECK, "fqdn", "local.host"), 0, ""),
        (changed(CHECK, fqdn="www.shop.example"), 1, "R08"),
        (changed(STOCK, ttl=3600), 1, "R10"),
        (changed(STOCK, ttl=...), 3, ""),
        (changed(STOCK, name=...), 3, ""),
        (changed(CHECK, regions=["us-east-1", "eu-west-1"]), 1, "R14"),
        (changed("aws_lb.primary", internal=True), 1, "R20"),
        (changed("aws_lb.standby", region="eu-west-1"), 1, "R06"),
        (changed(CHECK, tags={"watchtower:rto": "soon"}), 3, ""),
        (referring(changed(CHECK, disabled=...), CHECK, "disabled", "local.off"), 3, ""),
        (referring(changed(CHECK), PRIMARY, "health_check_id", "local.check"), 0, ""),
        (referring(changed(CHECK, disabled=True), PRIMARY, "health_check_id", "local.check"), 1, "R04"),
        (changed(CHECK) | {"errored": True}, 3, ""),
    ],
)
def test_one_change_to_the_classic_pair(plan: dict, code: int, rules: str) -> None:
    """A mistake yields its rule, and an unknown value makes the audit incomplete."""
    assert outcome(plan) == (code, rules)


def test_a_guessed_health_check_is_not_clean_beside_a_spare_one() -> None:
    """The local value might name the spare one."""
    plan = referring(changed(CHECK), PRIMARY, "health_check_id", "local.check")
    spare = {
        "address": "aws_route53_health_check.old",
        "type": "aws_route53_health_check",
        "values": {"type": "TCP"},
    }
    plan["planned_values"]["root_module"]["resources"].append(spare)
    assert outcome(plan) == (3, "")


@pytest.mark.parametrize(("standby", "code"), [("local.main", 3), ("local.standby", 0)])
def test_sides_behind_local_values(standby: str, code: int) -> None:
    """The same local value is probably the same load balancer."""
    plan = changed(CHECK)
    blocks = {one["address"]: one for one in plan["configuration"]["root_module"]["resources"]}
    for address, local in ((PRIMARY, "local.main"), ("aws_route53_record.www_secondary", standby)):
        blocks[address]["expressions"]["alias"][0]["name"] = {"references": [local]}
    assert outcome(plan) == (code, "")


@pytest.mark.parametrize(("port", "expected"), [(80, (0, "")), (443, (1, "R07")), (None, (0, ""))])
def test_the_port_of_a_health_check_needs_a_listener(port: int | None, expected: tuple) -> None:
    """The health check probes port 80."""
    plan, listener = changed(CHECK), {"address": "aws_lb_listener.web", "type": "aws_lb_listener"}
    change = {"actions": ["create"], "after_unknown": {"load_balancer_arn": True}}
    plan["planned_values"]["root_module"]["resources"].append(listener | {"values": {"port": port}})
    plan["resource_changes"].append(listener | {"change": change})
    plan["configuration"]["root_module"]["resources"].append(listener | {"expressions": {}})
    referring(plan, listener["address"], "load_balancer_arn", "aws_lb.primary.arn")
    assert outcome(plan) == expected


@pytest.mark.parametrize(("label", "rules"), [("stock", ""), ("stok", "R01"), ("www", "R01 R06")])
def test_a_standby_that_is_an_alias_within_the_zone(label: str, rules: str) -> None:
    standby = "aws_route53_record.www_secondary"
    plan = changed(standby, alias=[{"name": f"{label}.shop.example", "evaluate_target_health": True}])
    (change,) = (one["change"] for one in plan["resource_changes"] if one["address"] == standby)
    change["after_unknown"]["alias"] = [{"zone_id": True}]
    assert outcome(plan)[1] == rules


def test_a_health_check_that_the_plan_destroys() -> None:
    """The record keeps its id as a literal."""
    plan = changed(PRIMARY, health_check_id=CHECK_ID)
    change = {"actions": ["delete"], "before": {"id": CHECK_ID}}
    plan["resource_changes"].append(
        {"address": "aws_route53_health_check.old", "type": "aws_route53_health_check", "change": change}
    )
    assert outcome(plan) == (1, "R03")


def test_unknown_values_are_traced() -> None:
    """The trace follows modules, outputs, objects, count, for_each and splats, and hides sensitive values."""
    done = audit((PLANS / "tangled.json").read_bytes(), "--json")
    document = json.loads(done.stdout)
    assert {
        one["name"].removesuffix(".shop.test"): " ".join(
            found["rule"] for found in document["findings"] if found["name"] == one["name"]
        )
        or one["status"]
        for one in document["failovers"]
    } == {
        "sound": "ok",
        "both": "ok",
        "alarm": "ok",
        "hidden": "unknown",
        "disabled": "R04",
        "counted": "R05",
        "same": "R06 R06",
        "crossed": "R07",
        "circle": "R08",
        "zero": "R15",
        "three": "R15",
        "splat": "R15 R05",
        "alarm-elsewhere": "R16",
    }
    assert "hunter2" not in done.stdout


def from_one_map(target: str, routing: list[dict], check: dict | None) -> dict:
    """A first plan whose two aliases come from `for_each` and a dynamic block, as in popular modules."""
    made, blocks = {}, []
    for key, fields in zip("ab", routing, strict=True):
        made[f"{target}.{key}"] = {}, {"dns_name": True}
        if check is not None:
            address = f"aws_route53_health_check.{key}"
            made[address] = {"type": "HTTP"} | check, {"fqdn": True}
            blocks.append(
                {"address": address, "expressions": {"fqdn": {"references": [f"{target}.{key}.dns_name"]}}}
            )
        values = {
            "zone_id": "Z",
            "name": "www.test",
            "type": "A",
            "alias": [{"evaluate_target_health": True}],
        }
        made[f'aws_route53_record.r["{key}"]'] = (
            values | fields,
            {"alias": [{"name": True}], "health_check_id": check is not None},
        )
    blocks.append(
        {
            "address": "aws_route53_record.r",
            "for_each_expression": {"references": [one for one in made if "record" not in one]},
            "expressions": {"health_check_id": {"references": ["each.value.check"]}},
        }
    )
    resources = [{"address": key, "type": key.split(".")[0], "values": one[0]} for key, one in made.items()]
    return {
        "planned_values": {"root_module": {"resources": resources}},
        "resource_changes": [
            {"address": key, "change": {"actions": ["create"], "after_unknown": one[1]}}
            for key, one in made.items()
        ],
        "configuration": {"root_module": {"resources": blocks}},
    }


@pytest.mark.parametrize(
    ("target", "routing", "check", "expected"),
    [
        ("aws_lb", "failover type PRIMARY SECONDARY", {}, (0, "")),
        ("aws_lb", "failover type PRIMARY SECONDARY", {"disabled": True}, (1, "R04 R04")),
        ("aws_lb", "geolocation country DE *", {}, (0, "")),
        ("aws_lb", "geolocation country DE US", {}, (1, "R27 R27 R27")),
        ("aws_lb", "cidr location_name x *", {}, (0, "")),
        ("aws_lb", "cidr location_name x y", {}, (1, "R27 R27 R27")),
        ("aws_lb", "latency region x y", None, (0, "")),
        ("aws_apigatewayv2_domain_name", "latency region x y", None, (1, "R18")),
        ("aws_apigatewayv2_domain_name", "latency region x y", {}, (0, "")),
    ],
)
def test_records_from_one_map(target: str, routing: str, check: dict | None, expected: tuple) -> None:
    """They are evaluated and their repair passes, but a guess is not reported as working."""
    policy, key, *values = routing.split()
    plan = from_one_map(
        target, [{f"{policy}_routing_policy": [{key: one}], "set_identifier": one} for one in values], check
    )
    assert outcome(plan) == expected
    text = audit(plan).stdout
    assert "would work" not in text
    assert ("is assumed to use" in text.partition("Not checked")[2]) == (check is not None)


@pytest.mark.parametrize(("version", "expected"), [(2, (1, "R02 R09")), (1, (0, ""))])
def test_a_traffic_policy(version: int, expected: tuple) -> None:
    """The file has the document of only one version."""
    rule = {
        "RuleType": "failover",
        "Primary": {"EndpointReference": "1"},
        "Secondary": {"EndpointReference": "2"},
    }
    ends = {key: {"Type": "value", "Value": f"192.0.2.{key}"} for key in "12"}
    head = {"AWSPolicyFormatVersion": "2023-05-09", "RecordType": "A"}
    document = json.dumps(head | {"StartRule": "r", "Rules": {"r": rule}, "Endpoints": ends})
    both = {
        "aws_route53_traffic_policy": {"id": "p", "version": 2, "document": document},
        "aws_route53_traffic_policy_instance": {
            "name": "www.test",
            "traffic_policy_id": "p",
            "traffic_policy_version": version,
        },
    }
    resources = [{"address": f"{kind}.a", "type": kind, "values": values} for kind, values in both.items()]
    assert outcome({"values": {"root_module": {"resources": resources}}}) == expected


def test_both_forms_of_a_state() -> None:
    """These are the output of `terraform show -json` and the state file. Hostile text stays on its line."""
    record = {
        "zone_id": "Z1",
        "name": "www",
        "fqdn": "www.shop.test",
        "type": "A",
        "ttl": 60,
        "records": ["192.0.2.1\n\x1b[2J"],
        "health_check_id": CHECK_ID,
        "failover_routing_policy": [{"type": "PRIMARY"}],
    }
    check = {"id": CHECK_ID, "type": "HTTP", "ip_address": "192.0.2.1", "fqdn": "", "disabled": True}
    both = {"aws_route53_record": record, "aws_route53_health_check": check}.items()
    shown = [{"address": f"{kind}.a", "type": kind, "values": values} for kind, values in both]
    stored = [
        {"mode": "managed", "type": kind, "name": "a", "instances": [{"attributes": values}]}
        for kind, values in both
    ]
    for state in ({"values": {"root_module": {"resources": shown}}}, {"lineage": "a", "resources": stored}):
        assert outcome(state) == (1, "R01 R04")
        assert json.loads(audit(state, "--json").stdout)["findings"][0]["evidence"].isprintable()


@pytest.mark.parametrize(
    ("raw", "text"),
    [
        (b"", "not JSON"),
        (b"PK\x03\x04", "binary plan"),
        (b"\x80\x81\x82", "not text"),
        (b"[]", "neither"),
        (b'{"@level":"info"}\n{"@level":"info"}', "the log of"),
        (b'{"format_version":"2.0","values":{}}', "not supported"),
        (b'{"planned_values":7}', "structure"),
        pytest.param(b"[" * 500_000, "structure", id="deep"),
    ],
)
def test_other_files_are_refused_with_the_cause(raw: bytes, text: str) -> None:
    done = audit(raw)
    assert done.exit_code == 2
    assert text in done.stderr


def places(tree) -> list:
    """Every container and key in a JSON document."""
    keys = tree if isinstance(tree, dict) else range(len(tree)) if isinstance(tree, list) else ()
    return [place for key in keys for place in ((tree, key), *places(tree[key]))]


@pytest.mark.slow
@settings(deadline=None)
@given(
    st.integers(0, len(places(json.loads(CLASSIC))) - 1),
    st.sampled_from([None, True, -1, "", "${", [], [1], {}]),
)
def test_a_damaged_plan_is_judged_or_refused(index: int, value) -> None:
    """No value in any place ends in a traceback."""
    plan = json.loads(CLASSIC)
    container, key = places(plan)[index]
    container[key] = value
    with contextlib.suppress(TerraformError):
        assert judge(read_plan(json.dumps(plan).encode())).summary
