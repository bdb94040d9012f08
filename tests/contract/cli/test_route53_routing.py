"""Routing policies, alias targets, zones in use and partitions, in the audit and the probe.

boto3, Knot and the sides are real; the answers of AWS are fixed.
"""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from support.aws.canned import Canned, canned
from support.cli.commands import in_process
from support.cluster.processes import Target
from support.servers.daemons import knotd

from watchtower.aws.client import AwsClient
from watchtower.aws.partitions import PARTITIONS
from watchtower.aws.readings import Poller
from watchtower.chaos.calls import Route53Inversion
from watchtower.clock import SystemClock
from watchtower.core.model import Reading, State
from watchtower.core.settings import Service
from watchtower.core.verdicts.route53 import belief
from watchtower.probes.kinds.route53 import Route53Target
from watchtower.probes.kinds.route53.delegation import find_delegations

NAME = "www.shop.test"
ONE, TWO, DEAD = HOSTS = tuple(f"127.0.0.{last}" for last in (21, 22, 23))
EUROPE, AMERICA = {"ContinentCode": "EU"}, {"ContinentCode": "NA"}
GERMANY, DEFAULT = {"CountryCode": "DE"}, {"CountryCode": "*"}


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    """The port of all three sides."""
    with closing(Target(DEAD)) as dead, closing(Target(ONE, dead.port)), closing(Target(TWO, dead.port)):
        dead.status = 503
        yield dead.port


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The option for a parent that delegates shop.test to the zone Z1."""
    soa = "@ SOA ns host 1 60 60 60 60\n"
    parent = soa + "@ NS ns\nns A 127.0.0.1\nshop NS z1\nz1 A 127.0.0.5"
    parent += "\nrefusing NS z1\nclosed NS z9\nz9 A 127.0.0.19"
    child = soa + f"@ NS z1.test.\nwww A {ONE}\nfront CNAME www\nout CNAME one\none A {ONE}"
    with ExitStack() as stack:
        address, _ = stack.enter_context(knotd(tmp_path_factory.mktemp("dns"), {"test": parent}))
        where = "127.0.0.5", int(address.partition(":")[2])
        stack.enter_context(knotd(tmp_path_factory.mktemp("dns"), {"shop.test": child}, *where))
        yield f"--dns-root={address}"


@pytest.fixture
def aws(port: int) -> Iterator[Canned]:
    """An account with a health check for each side, which has the address as its id."""
    with canned() as account:
        account.checks = {
            host: {"Type": "HTTP", "IPAddress": host, "Port": port, "ResourcePath": "/healthz"}
            for host in HOSTS
        }
        yield account


def plain(name: str, kind: str, value: str) -> dict:
    """A record without a routing policy."""
    return {"Name": name, "Type": kind, "TTL": 60, "ResourceRecords": {"ResourceRecord": {"Value": value}}}


def routed(field: str, *values, to=HOSTS, **more) -> list[dict]:
    """A monitored record for each value of a routing field."""
    return [
        plain(NAME, "A", host) | {"SetIdentifier": label, "HealthCheckId": host, field: value} | more
        for label, value, host in zip("abc", values, to, strict=False)
    ]


def pair(standby: str) -> list[dict]:
    """A PRIMARY that works, and a SECONDARY."""
    return routed("Failover", "PRIMARY", "SECONDARY", to=(ONE, standby))


def aliases(pattern: str, *, evaluate: bool = True) -> list[dict]:
    """Two latency aliases; if they do not evaluate their targets, they have health checks."""
    return [
        {
            "Name": NAME,
            "Type": "A",
            "SetIdentifier": at,
            "Region": at,
            "HealthCheckId": "" if evaluate else host,
        }
        | {
            "AliasTarget": {
                "HostedZoneId": "ZX",
                "DNSName": pattern.format(at),
                "EvaluateTargetHealth": evaluate,
            }
        }
        for at, host in (("cn-north-1", ONE), ("cn-northwest-1", TWO))
    ]


def audited(aws: Canned, option: str = "--no-probes", **environ: str) -> str:
    """The exit code, the status of each failover, and the rules."""
    done = in_process("route53", "audit", "--json", "--all", option, **aws.environ | environ)
    found = json.loads(done.stdout)
    statuses = [one["status"] for one in found["failovers"]]
    if "unknown" in statuses:
        assert "would work" not in found["summary"]
        assert any(one["assumed"] for one in found["not_checked"])
    rules = {one["rule"] for one in found["findings"]} - {"R21", "R22", "R24"}
    return " ".join((str(done.returncode), *statuses, *sorted(rules)))


def probed(aws: Canned, *options: str, name: str = NAME) -> str:
    """The output of a probe."""
    return in_process("probe", f"route53:{name}", *options, **aws.environ).stdout


def affinity(*places: str) -> list[dict]:
    """Records for places like `Region us-east-1`."""
    return routed(
        "AZAffinity", *(dict(zip(("LocationType", "LocationId"), one.split(), strict=True)) for one in places)
    )


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        (routed("GeoLocation", EUROPE, AMERICA), "1 critical R27"),
        (routed("GeoLocation", EUROPE, AMERICA, DEFAULT), "0 ok R27"),
        (routed("GeoLocation", GERMANY, EUROPE, DEFAULT, to=(ONE, TWO, ONE)), "0 ok R27"),
        (routed("GeoLocation", GERMANY, AMERICA, DEFAULT, to=(ONE, TWO, ONE)), "1 warning R27"),
        (
            routed(
                "GeoLocation",
                {"CountryCode": "US", "SubdivisionCode": "CA"},
                AMERICA,
                DEFAULT,
                to=(ONE, TWO, ONE),
            ),
            "0 ok R27",
        ),
        (routed("GeoLocation", {"CountryCode": "TR"}, AMERICA, DEFAULT, to=(ONE, TWO, ONE)), "1 warning R27"),
        (routed("GeoLocation", {"CountryCode": "TR"}, EUROPE, DEFAULT, to=(ONE, TWO, ONE)), "0 ok R27"),
        (routed("GeoLocation", {"CountryCode": "QQ"}, EUROPE, DEFAULT, to=(ONE, TWO, ONE)), "0 unknown"),
        (routed("CidrRoutingConfig", {"LocationName": "x"}, {"LocationName": "y"}), "1 critical R27"),
        (routed("CidrRoutingConfig", {"LocationName": "x"}, {"LocationName": "*"}), "0 ok R27"),
        (affinity("AvailabilityZone use1-az1", "AvailabilityZone use1-az2"), "1 critical R27"),
        (affinity("AvailabilityZone use1-az1", "Global global"), "0 ok R27"),
        (affinity("Rack r1", "Global global"), "0 unknown"),
        (routed("GeoProximityLocation", {"AWSRegion": "eu-west-1"}, {"AWSRegion": "us-east-1"}), "0 ok"),
        (routed("Weight", 1, 0), "0 ok"),
        (routed("MultiValueAnswer", "true", "true", HealthCheckId=ONE), "1 critical R06 R07"),
        (routed("OfTheFuture", 1, 2), "0 unknown"),
        (aliases("a.{}.elb.amazonaws.com.cn"), "0 ok"),
        (aliases("a.elb.{}.amazonaws.com.cn", evaluate=False), "0 unknown R17"),
        (aliases("d-1.execute-api.{}.amazonaws.com.cn"), "1 warning R18"),
        (aliases("d-1.execute-api.{}.amazonaws.com.cn", evaluate=False), "0 unknown"),
        (aliases("vpce-1.elasticloadbalancing.{}.vpce.amazonaws.com"), "1 warning R18"),
        (aliases("s3-website.{}.amazonaws.com"), "1 warning R18 R28"),
        (aliases("{}.cloudfront.net", evaluate=False), "1 warning R28"),
        (aliases("{}.cloudfront.net", evaluate=False) + routed("Region", "x", to=[DEAD]), "1 warning R28"),
        (aliases("one.cloudfront.net", evaluate=False) + routed("Region", "x", to=[DEAD]), "0 unknown"),
        (aliases("a.{}.elasticbeanstalk.com"), "0 unknown"),
        (aliases("a.{}.new.test"), "0 unknown"),
        ([*pair(TWO), plain(NAME, "NS", "other.test")], "1 critical R19"),
    ],
)
def test_each_policy_and_target_has_its_own_rules(aws: Canned, records: list, expected: str) -> None:
    """An unknown policy or target is not reported as working, and does not fail the audit."""
    aws.zones["Z1"] = "shop.test", records
    assert audited(aws) == expected


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        (routed("GeoLocation", EUROPE, DEFAULT), "OK - all 2 sides work"),
        (routed("GeoLocation", EUROPE, AMERICA), "WARNING - there is no standby for a, b"),
        (routed("GeoLocation", EUROPE, AMERICA, to=(ONE, DEAD)), "CRITICAL - b is down"),
        (routed("GeoLocation", EUROPE, DEFAULT, to=(ONE, DEAD)), "CRITICAL - b is down"),
        (routed("GeoLocation", EUROPE, GERMANY, to=(ONE, DEAD)), "WARNING - 1 of 2 sides down"),
        (
            [*routed("Region", "x"), *routed("Region", "y", to=[DEAD], HealthCheckId="", SetIdentifier="b")],
            "CRITICAL - b is down",
        ),
        (routed("Weight", 1, 0, to=(ONE, DEAD)), "WARNING - 1 of 2 sides down"),
    ],
)
def test_the_probe_knows_who_takes_over(aws: Canned, root: str, records: list, expected: str) -> None:
    """DNS answers this host with the first side, so it never shows what users elsewhere get."""
    aws.zones["Z1"] = "shop.test", records
    assert expected in probed(aws, root)


def _first_reading(aws: Canned, monkeypatch: pytest.MonkeyPatch) -> Reading:
    """What the alerter proposes for NAME."""
    for name, value in aws.environ.items():
        monkeypatch.setenv(name, value)
    service = Service(name="www", target=Route53Target(name=NAME), voters=())
    settings, clock = SimpleNamespace(me="a", services={"www": service}), SystemClock()

    async def first_command():
        log = asyncio.Queue()
        with closing(AwsClient(clock, burst=9)) as client:
            poller = Poller(
                client,
                clock,
                log.put,
                settings=lambda: settings,
                state=State,
                is_alerter=lambda: True,
                find=find_delegations,
            )
            task = asyncio.create_task(poller.run())
            command = await asyncio.wait_for(log.get(), 60)
            task.cancel()
            return command

    return asyncio.run(first_command()).readings[NAME]


def test_fallbacks_are_stored(aws: Canned, monkeypatch: pytest.MonkeyPatch) -> None:
    aws.zones["Z1"] = "shop.test", routed("GeoLocation", EUROPE, DEFAULT)
    assert _first_reading(aws, monkeypatch).layout.sides[0].fallbacks == (1,)


def test_a_missing_record_is_stored_as_such(aws: Canned, monkeypatch: pytest.MonkeyPatch) -> None:
    aws.zones["Z1"] = "shop.test", []
    reading = _first_reading(aws, monkeypatch)
    why = f"the hosted zone shop.test has no A or AAAA or CNAME record for {NAME}"
    assert reading.error == f"not found in Route53: {why}"
    reading = replace(reading, error="reworded")
    assert belief(reading, 0.0) == f"not found in Route 53: {why}"


def test_a_traffic_policy_is_judged_by_its_document(aws: Canned, root: str) -> None:
    """Route 53 lists only the instance."""
    aws.zones["Z1"] = "shop.test", [{"Name": NAME, "Type": "A", "TrafficPolicyInstanceId": "i"}]
    assert audited(aws) == "0 unknown"
    assert "traffic policy" in probed(aws, root)
    one, two, dead = ({"EndpointReference": host, "HealthCheck": host, "Weight": "1"} for host in HOSTS)
    first = {"RuleReference": "both", "EvaluateTargetHealth": True}
    aws.document = {
        "AWSPolicyFormatVersion": "2015-10-01",
        "RecordType": "A",
        "StartRule": "top",
        "Endpoints": {host: {"Type": "value", "Value": host} for host in HOSTS},
        "Rules": {
            "top": {"RuleType": "failover", "Primary": first, "Secondary": dead},
            "both": {"RuleType": "weighted", "Items": [one, two]},
        },
    }
    assert audited(aws) == "0 ok ok"
    assert f"the standby {DEAD} does not" in probed(aws, root)
    first["EvaluateTargetHealth"] = False
    assert audited(aws) == "1 critical ok R02 R17"
    first["EvaluateTargetHealth"] = None
    assert audited(aws) == "0 unknown"
    first["EvaluateTargetHealth"] = "true"
    balancer = "a.elb.us-east-1.amazonaws.com"
    aws.checks[DEAD] |= {"IPAddress": "", "FullyQualifiedDomainName": balancer}
    aws.document["Endpoints"][DEAD] = {"Type": "network-load-balancer", "Value": balancer}
    assert audited(aws) == "0 ok ok"
    dead["EvaluateTargetHealth"] = "false"
    assert audited(aws) == "0 ok ok R17"
    aws.document["AWSPolicyFormatVersion"] = "2099-01-01"
    assert audited(aws) == "0 unknown"


@pytest.mark.parametrize(
    ("target", "asked", "expected"),
    [
        ("a.elb.{}.amazonaws.com.cn", "a.elb.{}.amazonaws.com.cn", "0 ok R17"),
        ("d-1.execute-api.{}.amazonaws.com.cn", "api.execute-api.{}.amazonaws.com.cn", "0 ok"),
        ("a.elb.{}.amazonaws.com.cn", "{}.elsewhere.test", "0 unknown R17"),
    ],
)
def test_a_pass_requires_known_health_check_targets(
    aws: Canned, target: str, asked: str, expected: str
) -> None:
    """Health checks of names that nobody resolved may be swapped."""
    aws.zones["Z1"] = "shop.test", (records := aliases(target, evaluate=False))
    for one in records:
        host = asked.format(one["Region"])
        aws.checks[one["HealthCheckId"]] |= {"IPAddress": "", "FullyQualifiedDomainName": host}
    assert audited(aws) == expected


@pytest.mark.parametrize(
    ("target", "advice"),
    [
        (
            "d-1.execute-api.{}.amazonaws.com.cn",
            "invoke URL, API_ID.execute-api.cn-north-1.amazonaws.com.cn,",
        ),
        ("{}.cloudfront.net", "at cn-north-1.cloudfront.net or, if that belongs to an edge-optimized API"),
        ("s3-website.{}.amazonaws.com.cn", "BUCKET.s3-website.cn-north-1.amazonaws.com.cn, over HTTP"),
        ("a.elb.{}.amazonaws.com.cn", "at a.elb.cn-north-1.amazonaws.com.cn, and let the load balancer"),
        ("internal-a.{}.elb.amazonaws.com.cn", "public checkers cannot reach internal-a."),
        ("vpce-1.execute-api.{}.vpce.amazonaws.com.cn", "public checkers cannot reach vpce-1."),
        ("{}.awsglobalaccelerator.com", "at cn-north-1.awsglobalaccelerator.com"),
        ("a.{}.awsapprunner.com", "at a.cn-north-1.awsapprunner.com"),
    ],
)
def test_r08_advises_a_name_that_serves_requests(aws: Canned, target: str, advice: str) -> None:
    aws.zones["Z1"] = "shop.test", aliases(target, evaluate=False)
    aws.checks[ONE] |= {"IPAddress": "", "FullyQualifiedDomainName": NAME}
    done = in_process("route53", "audit", "--json", "--no-probes", **aws.environ)
    (fix,) = (one["fix"] for one in json.loads(done.stdout)["findings"] if one["rule"] == "R08")
    assert advice in fix


def test_the_advice_for_an_api_behind_another_record_can_be_followed(aws: Canned) -> None:
    """API Gateway does not know the name between them."""
    steps = [
        plain(f"{at}.shop.test", "CNAME", f"d-1.execute-api.{at}-west-1.amazonaws.com") for at in ("eu", "us")
    ]
    sides = [side | plain(NAME, "CNAME", step["Name"]) for side, step in zip(pair(TWO), steps, strict=True)]
    aws.zones["Z1"] = "shop.test", [*sides, *steps]
    aws.checks[ONE] |= {"IPAddress": "", "FullyQualifiedDomainName": NAME}
    done = in_process("route53", "audit", "--no-probes", **aws.environ)
    assert "API_ID.execute-api.eu-west-1.amazonaws.com" in done.stdout
    for check, at in ((ONE, "eu"), (TWO, "us")):
        host = f"api.execute-api.{at}-west-1.amazonaws.com"
        aws.checks[check] |= {"IPAddress": "", "FullyQualifiedDomainName": host}
    assert audited(aws) == "0 ok"


def with_standby(aws: Canned, host: str) -> None:
    """Make out.shop.test a pair of CNAMEs whose health checks pass."""
    cnames = (plain("out.shop.test", "CNAME", one) for one in ("one.shop.test", host))
    aws.zones["Z1"] = "shop.test", [side | cname for side, cname in zip(pair(TWO), cnames, strict=True)]


@pytest.mark.parametrize(
    ("host", "probe", "audit"),
    [
        ("a.refusing.test", "does not (all nameservers of refusing.test fail", "1 critical R29"),
        ("a.closed.test", "does not (all nameservers of closed.test fail", "1 critical R29"),
        ("gone.test", "does not (its name has no address", "1 critical R29"),
        ("a.internal", "UNKNOWN - secondary was not probed", "0 unknown"),
    ],
)
def test_a_side_that_nobody_can_resolve(aws: Canned, root: str, host: str, probe: str, audit: str) -> None:
    """The side is down, unless the failure may be limited to this host."""
    with_standby(aws, host)
    assert probe in probed(aws, root, name="out.shop.test")
    assert audited(aws, root) == audit


@pytest.mark.parametrize(("host", "expected"), [("a.refusing.test", "WARNING"), ("gone.test", "UNKNOWN")])
def test_a_failing_resolver_is_distinguished_from_a_dead_zone(
    aws: Canned, root: str, host: str, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without `dns.roots` the system resolver is queried, which may know names that are not public."""
    real = socket.getaddrinfo

    def resolver(name: str, *rest, **more):
        if name == host:
            raise socket.gaierror(socket.EAI_AGAIN, "SERVFAIL")
        return real(ONE if name == "one.shop.test" else name, *rest, **more)

    monkeypatch.setattr(socket, "getaddrinfo", resolver)
    monkeypatch.setattr("watchtower.probes.net.nameservers.ROOTS", [root.partition("=")[2]])
    with_standby(aws, host)
    assert f"ROUTE53 {expected}" in probed(aws, name="out.shop.test")


@pytest.mark.parametrize(
    ("key", "name"),
    [("Z0", "shop.test"), ("Z0", NAME), ("Z0", "hop.test"), ("P0", NAME), ("P0", "shop.test")],
)
def test_the_probe_reads_the_zone_in_use(aws: Canned, root: str, key: str, name: str) -> None:
    """The unused zone is listed first, and has a working standby and a copy of the NS records."""
    aws.zones = {key: (name, [*pair(TWO), plain(name, "NS", "z1.test")]), "Z1": ("shop.test", pair(DEAD))}
    for options in ((), (f"--set=servers=127.0.0.5:{root.rpartition(':')[2]}",)):
        assert f"the standby {DEAD} does not" in probed(aws, root, *options)


def test_the_probe_does_not_guess_the_zone(aws: Canned, root: str) -> None:
    """The zone in use is in another account, or DNS does not answer. A parent in the account settles it."""
    silent = root.replace("127.0.0.1", "127.0.0.19")
    aws.zones["Z0"] = "shop.test", pair(TWO)
    assert "UNKNOWN - not found in Route 53: DNS delegates shop.test to z1.test" in probed(aws, root)
    aws.zones["Z1"] = "shop.test", pair(DEAD)
    assert "cannot tell which hosted zone shop.test is in use (Z0, Z1)" in probed(aws, silent)
    aws.zones["Z2"] = "test", [plain("shop.test", "NS", "z1.test")]
    assert DEAD in probed(aws, silent)


def test_the_probe_finds_a_pair_behind_a_cname(aws: Canned, root: str) -> None:
    """The CNAME is not its only side."""
    aws.zones["Z1"] = "shop.test", [*pair(DEAD), plain("front.shop.test", "CNAME", NAME)]
    assert f"primary answers; the standby {DEAD} does not" in probed(aws, root, name="front.shop.test")


def test_the_audit_judges_the_zone_in_use(aws: Canned, root: str) -> None:
    """A leftover is a hint, unless only it has the failover."""
    aws.zones = {"Z0": ("shop.test", pair(DEAD)), "Z1": ("shop.test", pair(TWO))}
    assert audited(aws, root) == "0 ok R19"
    assert audited(aws) == "0 unknown unknown"
    aws.zones = {"Z0": ("shop.test", pair(TWO)), "Z1": ("shop.test", [])}
    assert audited(aws, root) == "1 critical R19"
    aws.zones["Z0"] = NAME, pair(TWO)
    assert audited(aws) == "0 unknown"
    assert audited(aws, root) == "1 critical R19"
    aws.zones["Z1"] = "shop.test", [plain("shop.test", "A", ONE)]
    assert audited(aws) == "1 critical R19"


@pytest.mark.parametrize(
    ("region", "home"),
    [
        ("us-gov-east-1", "us-gov-west-1"),
        ("cn-north-1", "cn-northwest-1"),
        *((one.home_region,) * 2 for one in PARTITIONS),
    ],
)
def test_calls_stay_in_the_partition(
    aws: Canned, region: str, home: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    aws.zones["Z1"] = "shop.test", pair(TWO)
    assert audited(aws, AWS_REGION=region) == "0 ok"
    for name, value in aws.environ.items():
        monkeypatch.setenv(name, value)
    fault = Route53Inversion("id", region)
    asyncio.run(fault.arm(1))
    asyncio.run(fault.close())
    assert aws.scopes == {(home, "route53"), (home, "monitoring")}
