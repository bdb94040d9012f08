"""Botocore's own lists for Route 53. When one of these tests fails, AWS has something new to handle."""

from __future__ import annotations

import re

import botocore.session
import pytest

from watchtower.audit.route53.checks import judge_check
from watchtower.audit.route53.evidence import Route53Evidence
from watchtower.aws.alias_targets import KINDS, LOAD_BALANCER, kind_of
from watchtower.aws.inventory import PRIMARY, SECONDARY, HealthCheck, Inventory, Record, Zone
from watchtower.aws.partitions import partition_of, region_of
from watchtower.aws.routing import POLICIES, affinity_area, fallbacks
from watchtower.probes.kinds.aws import read_region

SESSION = botocore.session.get_session()
shape = SESSION.get_service_model("route53").shape_for


def test_routing_policies() -> None:
    """Every field of a record is a policy, or common to all."""
    common = {"Name", "Type", "TTL", "ResourceRecords", "AliasTarget", "HealthCheckId"}
    assert set(shape("ResourceRecordSet").members) - common == set(POLICIES)
    assert set(shape("GeoLocation").members) == {"ContinentCode", "CountryCode", "SubdivisionCode"}
    assert shape("ResourceRecordSetFailover").enum == [PRIMARY, SECONDARY]


def test_levels_of_az_affinity() -> None:
    """Each falls back on all that follow, and not on another region."""
    levels = shape("ResourceRecordSet").members["AZAffinity"].members["LocationType"].enum
    ids = ("apse2-az1", "ap-southeast-2-zg-1", "ap-southeast-2", "aws", "global")
    group = [Record(name="a", type="A", area=affinity_area(*one)) for one in zip(levels, ids, strict=True)]
    other = Record(name="a", type="A", area=affinity_area("Region", "ap-south-2"))
    for at, record in enumerate(group, 1):
        assert fallbacks(record, [*group, other]) == group[at:]


def test_alias_targets() -> None:
    """They are listed only in the documentation."""
    members = shape("AliasTarget").members
    assert set(members) == {"HostedZoneId", "DNSName", "EvaluateTargetHealth"}
    for member in members.values():
        targets = re.findall(r"<dt>(.*?)</dt>\s*<dd>(.*?)</dd>", member.documentation)
        assert targets
        for title, text in (one for one in targets if "record" not in one[0]):
            (kind,) = (one for one in KINDS if all(word in title for word in one.name.split()))
            assert "no operational benefit" not in text or kind.has_health is False


@pytest.mark.parametrize("kind", [*shape("HealthCheckType").enum, "HTTP3"])
def test_types_of_health_checks(kind: str) -> None:
    """Only the invented type is reported as unknown."""
    evidence = Route53Evidence(inventory=Inventory(checks={"c": HealthCheck(id="c", type=kind)}))
    said = repr(list(judge_check(evidence, Zone(id="", name=""), "c", PRIMARY)))
    assert ("does not know" in said) == (kind == "HTTP3")


def test_modes_of_health_checks() -> None:
    """The rules R16 and R20 tell these apart."""
    members = shape("HealthCheckConfig").members
    assert members["InsufficientDataHealthStatus"].enum == ["Healthy", "Unhealthy", "LastKnownStatus"]
    assert members["EndpointType"].enum == ["PUBLIC", "PRIVATE"]


def test_partitions() -> None:
    """Every region is accepted, belongs to its partition, and is found in host names."""
    for theirs in SESSION.get_data("partitions")["partitions"]:
        expected = [theirs["outputs"][key] for key in ("name", "implicitGlobalRegion", "dnsSuffix")]
        for region in theirs["regions"]:
            ours = partition_of(region)
            assert [ours.name, ours.home_region, ours.dns_suffix] == expected
            for label in () if region.endswith("-global") else (f"{region}.elb", f"elb.{region}"):
                host = f"shop-1.{label}.{ours.dns_suffix}"
                assert (region_of(host), kind_of(host)) == (read_region(region), LOAD_BALANCER)
