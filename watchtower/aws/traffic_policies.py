"""Expands a traffic policy into the records that Route 53 creates for it but does not list. Pure."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final

from msgspec.structs import replace

from watchtower.aws.inventory import Alias, Record, dns_name
from watchtower.aws.partitions import partition_of
from watchtower.aws.routing import geographic_area

_VERSIONS: Final = ("2015-10-01", "2023-05-09")
_RULES: Final = {
    "failover": ("failover", ""),
    "geo": ("geolocation", "Locations"),
    "geoproximity": ("geoproximity", "GeoproximityLocations"),
    "latency": ("latency", "Regions"),
    "multivalue": ("multivalue", "Items"),
    "weighted": ("weighted", "Items"),
}
"""The routing policy of each rule type, and the field that holds its branches."""


def policy_records(instance: Record, zone_id: str, document: str) -> list[Record]:
    """The records behind a policy's instance; the instance itself if the document is not understood.

    The first rule gets the name of the instance, and each other rule a name below it.
    """
    try:
        return list(_records(instance, zone_id, json.loads(document))) or [instance]
    except (LookupError, TypeError, AttributeError, ValueError, OverflowError, RecursionError):
        return [instance]


def _records(instance: Record, zone_id: str, document: Any) -> Iterator[Record]:
    if document["AWSPolicyFormatVersion"] not in _VERSIONS:
        return
    base = Record(
        name=instance.name,
        type=str(document["RecordType"]),
        ttl_s=instance.ttl_s,
        unknown=instance.unknown,
        source=instance.source,
    )
    if not document.get("StartRule"):
        yield _with_endpoint(base, document["Endpoints"][document["StartEndpoint"]])
        return
    waiting = [document["StartRule"]]
    names = {waiting[0]: instance.name}
    for key in waiting:
        rule = document["Rules"][key]
        policy, field = _RULES[rule["RuleType"]]
        branches = (
            enumerate(rule[field], 1) if field else ((one, rule[one]) for one in ("Primary", "Secondary"))
        )
        for label, branch in branches:
            below = branch.get("RuleReference")
            record = replace(
                base,
                name=names[key],
                policy=policy,
                set_id=f"{label}-{below or branch['EndpointReference']}",
                failover="" if field else str(label).upper(),
                weight=int(branch["Weight"]) if policy == "weighted" else None,
                area=_area(branch) if policy == "geolocation" else None,
                check_id=str(branch.get("HealthCheck") or ""),
            )
            if not below:
                yield _with_target_health(
                    _with_endpoint(record, document["Endpoints"][branch["EndpointReference"]]), branch
                )
                continue
            if below not in names:
                waiting.append(below)
                names[below] = f"({below}).{instance.name}"
            yield _with_target_health(
                replace(record, ttl_s=None, alias=Alias(name=names[below], zone_id=zone_id)), branch
            )


def _with_endpoint(record: Record, endpoint: Any) -> Record:
    value = dns_name(endpoint["Value"])
    if endpoint["Type"] == "value":
        return replace(record, values=(value,))
    if endpoint["Type"] == "s3-website" and "s3-website" not in value:
        value = f"s3-website.{endpoint['Region']}.{partition_of(endpoint['Region']).dns_suffix}"
    return replace(record, ttl_s=None, alias=Alias(name=value))


def _with_target_health(record: Record, branch: Any) -> Record:
    if record.alias is None:
        return record
    stated = branch.get("EvaluateTargetHealth")
    if stated is None and not record.check_id and record.alias.kind.has_health is not False:
        raise LookupError("the health of this branch depends on a default that is not known")
    is_evaluated = None if stated is None else _is_true(stated)
    return replace(record, alias=replace(record.alias, evaluate_target_health=is_evaluated))


def _area(branch: Any) -> tuple[str, ...] | None:
    parts = (str(branch.get(part) or "") for part in ("Continent", "Country", "Subdivision"))
    return () if _is_true(branch.get("IsDefault")) else geographic_area(*parts)


def _is_true(value: object) -> bool:
    return str(value).lower() == "true"
