"""`watchtower probe route53:NAME` and `check --connect`, with real boto3 and DNS against the stand-in."""

from __future__ import annotations

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from secrets import token_hex

import pytest
from click.testing import CliRunner
from support.aws.account import Account, stand_in
from support.aws.failovers import Pair
from support.ports import free_port, free_ports

from watchtower.cli.check import check
from watchtower.cli.probe import probe

NAME = "api.shop.test"


@pytest.fixture(scope="module")
def account() -> Iterator[Account]:
    """One stand-in for all tests."""
    with stand_in() as running:
        yield running


@pytest.fixture
def aws(account: Account) -> Account:
    """An empty account."""
    account.control("reset")
    return account


@pytest.fixture
def pair(aws: Account) -> Iterator[Pair]:
    """A failover pair that works."""
    with closing(Pair(aws, aws.zone("shop.test"), NAME)) as made:
        yield made


def said(aws: Account, *words: str, root: str = "", name: str = NAME) -> str:
    """The output of a probe."""
    arguments = [f"route53:{name}", "--dns-root", root or aws.nameservers[0], *words]
    return CliRunner(env=aws.environ).invoke(probe, arguments, catch_exceptions=False).output


def test_sides_from_aws(aws: Account, pair: Pair) -> None:
    assert "OK - primary answers; the standby 127.0.0.22 works too" in said(aws, "--expect=json.db == up")
    assert "CRITICAL - both sides are down" in said(aws, "--expect=json.db == other")
    pair.believe(pair.secondary, healthy=False)
    assert "WARNING - Route 53 sees secondary unhealthy" in said(aws)
    pair.secondary.status = 502
    assert "ROUTE53 WARNING - primary answers; the standby 127.0.0.22 does not (HTTP 502)" in said(aws)
    assert "the standby 127.0.0.22 does not (HTTP 502)" in said(aws, "--expect=time < 1m")


def test_sides_from_the_command_line(aws: Account, pair: Pair) -> None:
    keys = ("--set=secondary=127.0.0.22", f"--set=check=tcp://{NAME}:{pair.primary.port}")
    assert "OK - primary answers" in said(aws, "--set=primary=127.0.0.21", *keys)
    assert "it works, but belongs to no side" in said(aws, "--set=primary=127.0.0.23", *keys)
    assert "(NXDOMAIN)" in said(aws, "--set=primary=127.0.0.21", *keys, name="no.shop.test")
    assert "`primary` is missing" in said(aws, *keys)
    assert "go into `check:`" in said(aws, "--set=primary=127.0.0.21:80", *keys)
    assert "route53:ListHostedZones" not in aws.calls()


def test_aliases_to_load_balancers(aws: Account) -> None:
    """An answer is matched with the addresses of each alias target, and each of these is probed."""
    routing = []
    for role, addresses in (("PRIMARY", ["127.0.0.21"]), ("SECONDARY", ["127.0.0.22", "127.0.0.23"])):
        host = f"{role.lower()}.elb.test"
        aws.control("host", name=host, addresses=addresses)
        alias = {"DNSName": host, "HostedZoneId": "ZELB", "EvaluateTargetHealth": True}
        routing.append({"Failover": role, "AliasTarget": alias})
    with closing(Pair(aws, aws.zone("shop.test"), NAME, *routing)) as pair:
        assert "WARNING - secondary is degraded; 1 of 2 addresses down, 127.0.0.23" in said(aws)
        pair.primary.close()
        pair.believe(pair.primary, healthy=False)
        assert "WARNING - failed over to secondary" in said(aws, f"--set=servers={aws.nameservers[1]}")


def test_cname_records(aws: Account, pair: Pair) -> None:
    zone = aws.zone("other.test")
    for role, side in (("primary", pair.primary), ("secondary", pair.secondary)):
        aws.record(zone, f"{role}.other.test", side.host)
        aws.record(zone, "www.other.test", f"{role}.other.test.", Type="CNAME", Failover=role.upper())
    request = f"--set=check=http://www.other.test:{pair.primary.port}/"
    for sides in ((), ("--set=primary=127.0.0.21", "--set=secondary=secondary.other.test")):
        assert "OK - primary answers" in said(aws, request, *sides, name="www.other.test")


@pytest.mark.parametrize("policy", ["Weight", "Region", "MultiValueAnswer"])
def test_active_sides_are_listed(aws: Account, policy: str) -> None:
    routing = [
        {"SetIdentifier": region, policy: {"Weight": 1, "Region": region}.get(policy, True)}
        for region in ("eu-west-1", "us-east-1")
    ]
    with closing(Pair(aws, aws.zone("shop.test"), NAME, *routing)) as pair:
        assert "OK - all 2 sides work: eu-west-1, us-east-1" in said(aws)
        pair.secondary.status = 503
        pair.believe(pair.secondary, healthy=False)
        assert "WARNING - 1 of 2 sides down; us-east-1: HTTP 503" in said(aws)


@pytest.mark.parametrize(
    ("control", "arguments", "reason"),
    [
        ("deny", {"actions": ["route53:*"]}, "the IAM permission route53:ListHostedZones is missing"),
        ("deny", {"actions": ["cloudwatch:*"]}, "the IAM permission cloudwatch:GetMetricData is missing"),
        ("throttle", {"limits": {"*": [0, 0]}}, "AWS is throttling"),
        ("api", {"state": "fails"}, "AWS is unavailable"),
    ],
)
def test_trouble_with_aws(aws: Account, pair: Pair, control: str, arguments: dict, reason: str) -> None:
    aws.control(control, **arguments)
    assert f"UNKNOWN - AWS cannot be read: {reason}" in said(aws)
    pair.primary.status = 503
    assert "CRITICAL" in said(aws, f"--set=check=http://{NAME}:{pair.primary.port}/")


def test_without_dns_the_sides_are_still_probed(aws: Account, pair: Pair) -> None:
    pair.secondary.status = 502
    output = said(aws, root=f"127.0.0.19:{aws.dns_port}")
    assert "the standby 127.0.0.22 does not (HTTP 502); DNS could not be queried" in output
    assert "name the nameservers in `servers`" in output


def test_a_private_zone_is_not_down_for_being_unknown_outside(aws: Account) -> None:
    """The nameservers belong to another account, and know only the public zone of the same name."""
    vpc = {"VPCRegion": "us-east-1", "VPCId": "vpc-1"}
    zone = aws.zone("shop.test", HostedZoneConfig={"PrivateZone": True}, VPC=vpc)
    with closing(Pair(aws, zone, NAME)), stand_in() as outside:
        assert "works too; DNS could not be queried" in said(aws, root=outside.nameservers[0])
        outside.zone("shop.test")
        assert "works too; DNS could not be queried" in said(aws, root=outside.nameservers[0])


def test_a_name_that_only_the_resolver_knows(aws: Account, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without AWS, nothing else shows that the zone is private."""
    monkeypatch.setattr("watchtower.probes.net.nameservers.ROOTS", aws.nameservers[:1])
    aws.zone("localhost")
    keys = ["--set=primary=127.0.0.1", "--set=secondary=127.0.0.22", f"--set=check=tcp{aws.endpoint[4:]}"]
    output = CliRunner(env=aws.environ).invoke(probe, ["route53:localhost", *keys]).output
    assert "WARNING - primary answers" in output
    assert "the name is not in public DNS" in output


def test_an_ipv6_name_is_not_down_without_aws(aws: Account) -> None:
    """The configuration does not say that the records are of type A."""
    aws.record(aws.zone("shop.test"), NAME, "::1", Type="AAAA")
    aws.control("deny", actions=["route53:*"])
    assert "DNS answers with ::1" in said(aws, f"--set=check=tcp://{NAME}:{free_port()}")
    assert "CRITICAL - shop.test has no A or AAAA record" in said(aws, name="shop.test")


@pytest.mark.parametrize(("net", "missing"), [("2001:db8::", "IPv6"), ("192.0.2.", "IPv4 route")])
def test_a_side_is_unknown_without_a_network_route(net: str, missing: str) -> None:
    words = ["unshare", "-rn", sys.executable, "-m", "watchtower", "probe", f"route53:{NAME}"]
    words += ["--dns-root=127.0.0.11", f"--set=primary={net}1", f"--set=secondary={net}2"]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.stderr.startswith("unshare:"):
        pytest.skip(f"the kernel forbids network namespaces: {done.stderr}")
    assert f"UNKNOWN - primary was not probed: no {missing} from this peer" in done.stdout


def test_check_names_the_host_without_permission(aws: Account, pair: Pair, tmp_path: Path) -> None:
    """Permissions differ by host, and any peer may become the alerter."""
    file, (raft, http) = tmp_path / "watchtower.yaml", free_ports(2)
    peers = f"{{a: {{raft: '127.0.0.1:{raft}', http: 'http://127.0.0.1:{http}'}}}}"
    file.write_text(
        f"cluster: {{name: t, secret: {token_hex()}, peers: {peers}}}\n"
        f"services:\n  api: {{route53: {NAME}}}\n"
    )
    runner, words = CliRunner(env=aws.environ), ["--config", str(file), "--connect", "--json"]
    assert "records and health can be read" in runner.invoke(check, words).output
    aws.control("deny", actions=["cloudwatch:GetMetricData"])
    result = runner.invoke(check, words)
    assert result.exit_code == 1
    assert f"AWS from {socket.gethostname()}" in result.output
    assert "the IAM permission cloudwatch:GetMetricData is missing" in result.output
    file.write_text(file.read_text().replace(NAME, "www.elsewhere.test"))
    assert "not found in Route 53: no hosted zone" in runner.invoke(check, words).output


def test_a_mistyped_name_is_not_blamed_on_aws(aws: Account) -> None:
    aws.zone("shop.test")
    for name in ("wwww.shop.test", "www.shoop.test"):
        output = said(aws, name=name)
        assert "not found in Route 53: " in output
        assert "AWS cannot be read" not in output
