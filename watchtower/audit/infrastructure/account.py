"""Audits an AWS account through the API: Route 53, and the deployments in the given regions."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from contextlib import closing
from typing import Final, get_args

from msgspec import Struct
from msgspec.structs import replace

from watchtower.audit.findings import Gap, Outcome
from watchtower.audit.infrastructure.rules import (
    TOPIC,
    caveat,
    combined,
    judge_deployment,
    repeats_group,
    route53_outcomes,
    without_rules,
)
from watchtower.audit.route53.account import TIMEOUT_S, Survey, read_account
from watchtower.audit.route53.report import judge
from watchtower.aws.client import AwsError, Trouble
from watchtower.aws.deployments import Deployment, Kind, WorkloadKind
from watchtower.aws.region import Region
from watchtower.aws.workloads import WITHOUT_RULES, Workloads
from watchtower.core.formatting import joined, listed
from watchtower.core.settings import DnsSettings
from watchtower.core.status import Clock

_OPTIONAL: Final = {"mq": "Amazon MQ", "msk": "MSK", "memorydb": "MemoryDB", "opensearch": "OpenSearch"}
"""The audit can be clean without these: their permissions are optional, and not all regions offer them."""
_WORKLOADS: Final[dict[WorkloadKind, str]] = {
    "nat_instance": "NAT instances were",
    "ecs": "ECS was",
    "node_group": "EKS was",
    "classic_balancer": "Classic Load Balancers were",
}
_UNREAD: Final = (
    "Lambda", "App Runner", "Lightsail", "API Gateway", "S3", "DynamoDB", "DAX",
    "elastic clusters", "serverless caches",
)  # fmt: skip


class _Reading(Struct):
    """What was read in a region."""

    found: list[Deployment] = []
    gaps: list[Gap] = []
    workloads: list[Deployment] = []
    workload_gaps: list[Gap] = []


async def judge_account(
    clock: Clock, regions: Sequence[str], dns: DnsSettings | None = None
) -> list[Outcome]:
    """Audit `regions`, or the default region. Anything that cannot be read is reported as a gap.

    With `dns`, the nameservers and the sides of failovers are probed too.
    """
    outcomes: list[Outcome] = []
    try:
        evidence = await read_account(clock, (), regions[0] if regions else "")
        if dns is not None:
            await Survey(evidence, clock, dns, TIMEOUT_S).run()
        outcomes += route53_outcomes(judge(evidence))
    except AwsError as error:
        if error.trouble in (Trouble.MISSING_EXTRA, Trouble.CREDENTIALS):
            return [_gap("AWS", str(error))]
        outcomes.append(_gap("route53", str(error)))
    read = {name: await _read_region(clock, name) for name in dict.fromkeys(regions or [""])}
    sources = {
        name
        for reading in read.values()
        for deployment in reading.found
        for name in (deployment.name, *deployment.source_ids)
    }
    for name, reading in read.items():
        own = [*_judged(reading.found, name, sources), *reading.gaps]
        has_workloads = any(not one.is_idle for one in reading.workloads)
        is_empty = not reading.found and not any(gap.is_essential for gap in reading.gaps)
        if is_empty and not has_workloads:
            nothing = "no supported resources were found; check --region and the account"
            own.append(_gap(name or "default region", nothing))
        pools = (one for one in reading.workloads if one.kind == "node_group")
        pooled = {_subject("auto_scaling", name, group) for one in pools for group in one.aliases}
        more = [*_judged(reading.workloads, name, ()), *reading.workload_gaps]
        outcomes += combined(own, more, pooled)
    unread = caveat("AWS", f"--aws does not read other services, such as {joined(_UNREAD)}")
    return [*outcomes, replace(unread, resources=_UNREAD)]


def _judged(found: Sequence[Deployment], region: str, sources: Container[str]) -> Iterator[Outcome]:
    for one in found:
        yield from judge_deployment(one, _subject(one.kind, region, one.name), sources)


async def _read_region(clock: Clock, name: str) -> _Reading:
    reading = _Reading()
    with closing(Region(name, clock)) as region:
        for kind in get_args(Kind):
            try:
                reading.found += await region.read(kind)
            except AwsError as error:
                if kind in _OPTIONAL:
                    reading.gaps.append(_unread(_subject(kind, name, "*"), f"{_OPTIONAL[kind]} was", error))
                    continue
                reading.gaps.append(_gap(name or "default region", str(error)))
                if error.trouble in (Trouble.UNREACHABLE, Trouble.CREDENTIALS):
                    return reading
        workloads = Workloads(region, [one for one in reading.found if one.kind == "auto_scaling"])
        for workload, what in _WORKLOADS.items():
            try:
                found = await workloads.read(workload)
                reading.workloads += (one for one in found if not repeats_group(one, reading.found))
            except AwsError as error:
                reading.workload_gaps.append(_unread(_subject(workload, name, "*"), what, error))
        covered = {alias for one in (*reading.found, *reading.workloads) for alias in one.aliases}
        for other in ("instance", *WITHOUT_RULES):
            reading.workload_gaps += await _without_rules(workloads, other, name, covered)
    return reading


async def _without_rules(workloads: Workloads, kind: str, region: str, covered: set[str]) -> list[Gap]:
    """List the resources of a kind, except those that were evaluated as members of something else."""
    are_servers = kind == "instance"
    try:
        found = set(await workloads.instances() if are_servers else await workloads.names(kind))
    except AwsError as error:
        return [_unread(_subject(kind, region, "*"), "it was", error)]
    names = [_subject(kind, region, one) for one in sorted(found - covered if are_servers else found)]
    return [without_rules(listed(names, 3), names, are_servers=are_servers)] if names else []


def _unread(subject: str, what: str, error: AwsError) -> Gap:
    fix = "add the permission to the IAM policy" if error.trouble is Trouble.DENIED else "run the audit again"
    return Gap(subject, f"{what} not read: {error}", fix, TOPIC, is_essential=True)


def _subject(kind: str, region: str, name: str) -> str:
    return f"{kind}:{region and f'{region}/'}{name}"


def _gap(subject: str, reason: str) -> Gap:
    return Gap(subject, reason, "", TOPIC, is_essential=True)
