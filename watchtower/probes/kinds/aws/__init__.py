"""The kinds `rds`, `elasticache` and `nat`: the state and redundancy of a resource, from the AWS API."""

from __future__ import annotations

import re
from typing import Annotated, Final

from msgspec import Struct

from watchtower.core.keys import InvalidValue, Key, Value
from watchtower.core.targets import Target
from watchtower.probes.kind import Field, ProbeKind
from watchtower.probes.redundancy import FAILOVER, REPLICAS


def read_region(text: str) -> str:
    """The name of a region. Raises InvalidValue."""
    if not re.fullmatch(r"[a-z]{2,4}(-[a-z]{1,20}){1,3}-[0-9]{1,2}", text):
        raise InvalidValue("not an AWS region", "write it like eu-west-1, without the letter of a zone")
    return text


def _read_flag(text: str) -> str:
    if text.lower() not in ("true", "false"):
        raise InvalidValue("the value must be true or false", "write `multi_az == true`")
    return text.lower()


class AwsTarget(Struct, Target, frozen=True, kw_only=True, tag_field="kind"):
    """A resource, by its identifier."""

    name: str
    region: Annotated[
        str,
        Key(
            Value(read_region, "AWS region"), "where the resource is", unset="`AWS_REGION`, or the profile's"
        ),
    ] = ""

    proves_network = False  # the answer may be from an earlier reading
    internal_findings = ".*"  # it warns of members that fail while the resource works

    def instance(self) -> str:
        """Region and identifier."""
        return f"{self.region}/{self.name}".removeprefix("/")


class RdsTarget(AwsTarget, frozen=True, tag="rds"):
    """A DB instance or DB cluster."""


class ElastiCacheTarget(AwsTarget, frozen=True, tag="elasticache"):
    """A replication group or cache cluster."""


class NatTarget(AwsTarget, frozen=True, tag="nat"):
    """The NAT gateways of a VPC."""


def _kind(target: type[AwsTarget], what: str, example: str, *fields: Field) -> ProbeKind:
    name, is_nat = str(target.__struct_config__.tag), target is NatTarget

    def read(text: str) -> AwsTarget:
        if not re.fullmatch(r"(vpc|nat)-[0-9a-f]{1,32}" if is_nat else r"[a-z][a-z0-9-]{0,62}", text.lower()):
            raise InvalidValue(
                f"not the identifier of a {what}", f"write it like {example}, not as an ARN or a host name"
            )
        return target(name=text.lower())

    return ProbeKind(
        target=target,
        probe=f"{__name__}.probe",
        schemes=(name,),
        parse_url=lambda text: read(text.partition(":")[2].removeprefix("//")),
        selector=Key(Value(read, "identifier"), f"{what}, see [AWS](aws.md)"),
        url_takes_keys=True,
        fields=(REPLICAS, *FAILOVER, Field("zones", "number"), *fields),
        requires=("aws", "boto3"),
        syntax=(f"{name}: {example}", f"{name}:identifier"),
        succeeds="AWS reports that all members work",
        article="a" if is_nat else "an",
    )


_STORE: Final = (
    Field("multi_az", "enum", "`true`, `false`", _read_flag),
    Field("backup.retention", "duration"),
    Field("backup.age", "duration"),
    Field("state", "text"),
)
RDS: Final = _kind(RdsTarget, "DB instance or DB cluster", "shop-orders", *_STORE)
ELASTICACHE: Final = _kind(ElastiCacheTarget, "replication group or cache cluster", "shop-sessions", *_STORE)
NAT: Final = _kind(NatTarget, "VPC or NAT gateway", "vpc-0a1b2c3d", Field("cross_zone", "number"))
