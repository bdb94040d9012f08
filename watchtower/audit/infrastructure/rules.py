"""The rules for deployments, and the share of the Route 53 audit in the overall report. Pure."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from watchtower.audit.findings import Finding, Gap, Outcome, Passed
from watchtower.audit.route53.report import TEXT_MAX, Route53Report
from watchtower.aws.deployments import MEMBER_NOUNS, Deployment, Kind, WorkloadKind
from watchtower.core.formatting import clean, listed, plural
from watchtower.core.model import Severity

TOPIC: Final = "replicas"
RETENTION_DAYS: Final = 7

_BY_HAND: Final = "check its replicas and zones by hand"
_FIXES: Final[dict[Kind | WorkloadKind, str]] = {
    "rds": "set multi_az = true; in a cluster, run a second instance in another zone",
    "elasticache": "run two nodes for each shard in different zones, with automatic_failover_enabled and "
    'multi_az_enabled; for Memcached set az_mode = "cross-az"',
    "nat": "give each zone a NAT gateway and a route table of its own, or use a regional NAT gateway "
    "that covers every zone",
    "load_balancer": "add a subnet in another zone",
    "target_group": "register targets in two zones",
    "auto_scaling": "set min_size to 2 or more, with subnets in two zones",
    "mq": "set deployment_mode to ACTIVE_STANDBY_MULTI_AZ for ActiveMQ, or CLUSTER_MULTI_AZ for RabbitMQ",
    "msk": "run three brokers, with client_subnets in three zones",
    "memorydb": "set num_replicas_per_shard to 1 or more, with subnets in two zones",
    "opensearch": "set zone_awareness_enabled, with data nodes in three zones, or in two zones "
    "with three dedicated master nodes",
    "nat_instance": "give each zone a NAT instance and a route table of its own, or use NAT gateways",
    "ecs": "run two tasks (desired_count, or min_capacity if it scales), with subnets or hosts in two zones",
    "node_group": "keep two nodes in two zones: set min_size to 2 or more, or run one group in each zone",
    "classic_balancer": "register instances in two zones",
}
_Violation = tuple[str, Severity, str, str]
"""The rule, severity, summary and fix of a violation."""


def caveat(subject: str, reason: str, fix: str = "") -> Gap:
    """A limitation of the audit that affects no result. It is listed as not checked."""
    return Gap(clean(subject, TEXT_MAX), clean(reason, TEXT_MAX), fix)


def assumption(subject: str, reason: str, fix: str) -> Gap:
    """A guess that a result depends on. It prevents a pass, but does not change the exit code."""
    return Gap(clean(subject, TEXT_MAX), clean(reason, TEXT_MAX), fix, TOPIC, is_tolerated=True)


def without_rules(subject: str, resources: Sequence[str], *, are_servers: bool = False) -> Gap:
    """Resources that may hold state or serve traffic. With them the audit is incomplete."""
    reason, fix = "the audit has no rule for this type", _BY_HAND
    if are_servers:
        reason = "a lone server, and nothing shows what depends on it"
        if len(resources) > 1:
            reason = f"{len(resources)} lone servers, and nothing shows what depends on them"
        fix = "if a service needs it, run two in different zones behind a load balancer"
    names = tuple(clean(name, TEXT_MAX) for name in resources)
    fix += "; or accept it under `audit.accepted`, and add --config"
    return Gap(clean(subject, TEXT_MAX), reason, fix, TOPIC, is_essential=True, resources=names)


def repeats_group(deployment: Deployment, others: Sequence[Deployment]) -> bool:
    """Whether these are the nodes of a single auto scaling group, which is evaluated among the `others`."""
    if deployment.kind != "node_group" or len(deployment.parts) > 1 or deployment.is_idle:
        return False
    return any(one.kind == "auto_scaling" and one.name in deployment.aliases for one in others)


def combined(
    outcomes: Sequence[Outcome], workloads: Sequence[Outcome], pooled: Container[str]
) -> list[Outcome]:
    """Add the outcomes about workloads.

    `pooled` names the auto scaling groups that are among the node groups, and so count with their cluster.
    """
    kept = [one for one in outcomes if one.subject not in pooled]
    said = {_statement(one) for one in kept}
    return [*kept, *(one for one in workloads if _statement(one) not in said)]


def _statement(outcome: Outcome) -> object:
    return (outcome.rule, outcome.subject) if isinstance(outcome, Finding) else outcome


def judge_deployment(
    deployment: Deployment, subject: str, sources: Container[str], unknown_fix: str = ""
) -> Iterator[Outcome]:
    """Evaluate a deployment, which passes only if nothing is wrong, unknown or assumed.

    `sources` names all deployments that were read.
    """
    subject = clean(subject, TEXT_MAX)
    if deployment.is_idle:
        idle = caveat(subject, f"it is scaled to zero {MEMBER_NOUNS[deployment.kind]}s")
        yield replace(idle, resources=(subject,))
        return
    evidence = clean(listed(deployment.crossings, 3) or deployment.summary(), TEXT_MAX)
    # These violations all have the same fix, so only the worst is reported.
    worst = [
        *_health(deployment),
        *(() if deployment.source or deployment.unjudged else _redundancy(deployment)),
    ][:1]
    for broken in (*worst, *_backups(deployment)):
        rule, severity, summary, fix = broken
        yield Finding(
            rule=rule,
            subject=subject,
            summary=clean(summary, TEXT_MAX),
            fix=fix,
            severity=severity,
            evidence=evidence,
            topic=TOPIC if broken in worst and severity is not Severity.INFO else "",
        )
    is_sound = all(severity is Severity.INFO for _, severity, _, _ in worst)
    is_unplaced = is_sound and deployment.zones.count is None and not deployment.source
    unknown = deployment.unknown or (("its zones are unknown",) if is_unplaced else ())
    if deployment.unjudged:
        yield Gap(subject, clean(deployment.unjudged, TEXT_MAX), _BY_HAND, TOPIC, is_essential=True)
    elif unknown:
        reason = clean(listed(list(dict.fromkeys(unknown)), 3), TEXT_MAX)
        yield Gap(subject, reason, unknown_fix, TOPIC, is_essential=True)
    elif deployment.source and deployment.source not in sources:
        reason = clean(f"it belongs to {deployment.source}, which was not read", TEXT_MAX)
        yield Gap(subject, reason, "audit the region or the plan of its source too", TOPIC, is_tolerated=True)
    elif is_sound and not deployment.source and not deployment.assumed:
        yield Passed(subject, evidence, TOPIC)
    for reason in dict.fromkeys(deployment.assumed):
        yield assumption(subject, reason, unknown_fix or _BY_HAND)
    yield from (caveat(subject, reason) for reason in deployment.unread)


def _health(deployment: Deployment) -> Iterator[_Violation]:
    repair = "look up its events in the AWS console"
    if deployment.outage:
        yield "unavailable", Severity.CRITICAL, f"currently unavailable: {deployment.outage}", repair
    if deployment.troubles:
        yield (
            "unavailable",
            Severity.WARNING,
            f"redundancy is reduced: {listed(deployment.troubles, 3)}",
            repair,
        )


def _redundancy(deployment: Deployment) -> Iterator[_Violation]:
    fix, noun = _FIXES[deployment.kind], MEMBER_NOUNS[deployment.kind]
    if deployment.remote_replicas and deployment.members == 1:
        text = "no automatic failover: a person must promote its replica in another region"
        yield "manual-failover", Severity.WARNING, text, fix
    if deployment.crossings:
        subnets = plural(len(deployment.crossings), "subnet uses", "subnets use")
        text = f"{subnets} the {noun} of another zone: when that zone fails, both are cut off"
        yield "shared-nat", Severity.CRITICAL, text, fix
    if deployment.members is not None and deployment.members < 2:
        count = plural(deployment.members, noun) + (
            f" in shard {deployment.shard}" if deployment.shard else ""
        )
        if deployment.kind == "auto_scaling" or deployment.is_scaled:
            yield "no-replica", Severity.WARNING, f"may run with {count}, and none to take over", fix
        else:
            why = " (Multi-AZ is off)" if deployment.kind == "rds" and deployment.is_multi_az is False else ""
            text = f"single point of failure: {count}, and none to take over{why}"
            yield "no-replica", Severity.CRITICAL, text, fix
    if deployment.zones.count == 1:
        yield (
            "single-zone",
            Severity.CRITICAL,
            f"fails with its zone: all {noun}s are in {deployment.zones}",
            fix,
        )
    if deployment.no_quorum:
        yield "no-quorum", Severity.WARNING, f"one failure can leave no majority: {deployment.no_quorum}", fix
    if deployment.is_automatic is False and deployment.kind != "nat":
        yield (
            "manual-failover",
            Severity.WARNING,
            "no automatic failover" + (": a person must promote a replica" if deployment.members else ""),
            fix,
        )
    if deployment.is_multi_az is False:
        severity = Severity.INFO if deployment.zones.count else Severity.WARNING
        yield (
            "multi-az-off",
            severity,
            f"Multi-AZ is off: AWS is not required to keep the {noun}s in different zones",
            fix,
        )


def _backups(deployment: Deployment) -> Iterator[_Violation]:
    if deployment.kind != "rds" or deployment.retention_days is None or deployment.source:
        return
    fix = f"set backup_retention_period to {RETENTION_DAYS} or more"
    if not deployment.retention_days:
        yield "no-backup", Severity.CRITICAL, "no automated backups: deleted data cannot be restored", fix
    elif deployment.retention_days < RETENTION_DAYS:
        yield (
            "short-backup",
            Severity.WARNING,
            f"backups are kept for only {plural(deployment.retention_days, 'day')}",
            fix,
        )


def route53_outcomes(report: Route53Report) -> Iterator[Outcome]:
    """The outcomes of a Route 53 audit, without the hints that only `watchtower route53 audit` shows."""
    fix = "run `watchtower route53 audit` on the account"
    for gap in report.gaps:
        yield Gap("route53", gap.reason, fix, TOPIC if gap.is_essential else "", gap.is_essential)
    for subject in report.subjects:
        topic = TOPIC if subject.kind == "failover" else ""
        yield from (replace(finding, topic=topic) for finding in subject.findings if finding.is_open)
        for gap in subject.gaps:
            if gap.is_essential or subject.status == "unknown":
                yield Gap(
                    subject.name, gap.reason, fix, topic, gap.is_essential, is_tolerated=not gap.is_essential
                )
            else:
                yield caveat(subject.name, gap.reason)
        if subject.status == "ok" and topic:
            yield Passed(subject.name, subject.summary, topic)
