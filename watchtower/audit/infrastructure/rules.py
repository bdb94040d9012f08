"""The rules for deployments, and the results of the Route 53 audit in the same form. Pure."""

from __future__ import annotations

from collections.abc import Container, Iterator
from typing import Final

from msgspec.structs import replace

from watchtower.audit.findings import Finding, Gap, Outcome, Passed
from watchtower.audit.route53.report import TEXT_MAX, Report
from watchtower.aws.deployments import MEMBER_NOUNS, Deployment, Kind
from watchtower.core.formatting import clean, listed, plural
from watchtower.core.model import Severity

TOPIC: Final = "replicas"
RETENTION_DAYS: Final = 7
_BY_HAND: Final = "check its replicas and zones by hand"
_FIXES: Final[dict[Kind, str]] = {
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
}
_Broken = tuple[str, Severity, str, str]
"""Rule, severity, summary and fix."""


def caveat(subject: str, reason: str, fix: str = "") -> Gap:
    """A limit of the audit on which no verdict rests. It is listed as not checked, and changes no result."""
    return Gap(clean(subject, TEXT_MAX), clean(reason, TEXT_MAX), fix)


def assumption(subject: str, reason: str, fix: str) -> Gap:
    """A guess on which a verdict rests. It rules out a pass, and changes no exit code."""
    return Gap(clean(subject, TEXT_MAX), clean(reason, TEXT_MAX), fix, TOPIC, is_tolerated=True)


def judge_deployment(
    one: Deployment, subject: str, sources: Container[str], unknown_fix: str = ""
) -> Iterator[Outcome]:
    """It passes only if nothing is wrong, unknown or assumed. `sources` names all that was read."""
    subject = clean(subject, TEXT_MAX)
    evidence = clean(listed(one.crossings, 3) or one.summary(), TEXT_MAX)
    # One fix serves them all, so only the worst is reported.
    worst = [*_health(one), *(() if one.source or one.unjudged else _redundancy(one))][:1]
    for broken in (*worst, *_backups(one)):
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
    is_unplaced = is_sound and one.zones.count is None and not one.source
    unknown = one.unknown or (("its zones are unknown",) if is_unplaced else ())
    if one.unjudged:
        yield Gap(subject, clean(one.unjudged, TEXT_MAX), _BY_HAND, TOPIC, is_essential=True)
    elif unknown:
        reason = clean(listed(list(dict.fromkeys(unknown)), 3), TEXT_MAX)
        yield Gap(subject, reason, unknown_fix, TOPIC, is_essential=True)
    elif one.source and one.source not in sources:
        reason = clean(f"it belongs to {one.source}, which was not read", TEXT_MAX)
        yield Gap(subject, reason, "audit the region or the plan of its source too", TOPIC, is_tolerated=True)
    elif is_sound and not one.source and not one.assumed:
        yield Passed(subject, evidence, TOPIC)
    for reason in dict.fromkeys(one.assumed):
        yield assumption(subject, reason, unknown_fix or _BY_HAND)
    yield from (caveat(subject, reason) for reason in one.unread)


def _health(one: Deployment) -> Iterator[_Broken]:
    repair = "look up its events in the AWS console"
    if one.outage:
        yield "unavailable", Severity.CRITICAL, f"does not work now: {one.outage}", repair
    if one.troubles:
        yield "unavailable", Severity.WARNING, f"redundancy is reduced: {listed(one.troubles, 3)}", repair


def _redundancy(one: Deployment) -> Iterator[_Broken]:
    fix, noun = _FIXES[one.kind], MEMBER_NOUNS[one.kind]
    if one.remote_replicas and one.members == 1:
        text = "no automatic failover: a person must promote its replica in another region"
        yield "manual-failover", Severity.WARNING, text, fix
    if one.crossings:
        subnets = plural(len(one.crossings), "subnet uses", "subnets use")
        text = f"{subnets} the NAT gateway of another zone: when that zone fails, both are cut off"
        yield "shared-nat", Severity.CRITICAL, text, fix
    if one.members is not None and one.members < 2:
        count = plural(one.members, noun) + (f" in shard {one.shard}" if one.shard else "")
        if one.kind == "auto_scaling":
            yield "no-replica", Severity.WARNING, f"may run with {count}, and none to take over", fix
        else:
            why = " (Multi-AZ is off)" if one.kind == "rds" and one.is_multi_az is False else ""
            text = f"single point of failure: {count}, and none to take over{why}"
            yield "no-replica", Severity.CRITICAL, text, fix
    if one.zones.count == 1:
        yield "single-zone", Severity.CRITICAL, f"fails with its zone: all {noun}s are in {one.zones}", fix
    if one.no_quorum:
        yield "no-quorum", Severity.WARNING, f"one failure can leave no majority: {one.no_quorum}", fix
    if one.is_automatic is False and one.kind != "nat":
        yield (
            "manual-failover",
            Severity.WARNING,
            "no automatic failover" + (": a person must promote a replica" if one.members else ""),
            fix,
        )
    if one.is_multi_az is False:
        severity = Severity.INFO if one.zones.count else Severity.WARNING
        yield (
            "multi-az-off",
            severity,
            f"Multi-AZ is off: AWS need not keep the {noun}s in different zones",
            fix,
        )


def _backups(one: Deployment) -> Iterator[_Broken]:
    if one.kind != "rds" or one.retention_days is None or one.source:
        return
    fix = f"set backup_retention_period to {RETENTION_DAYS} or more"
    if not one.retention_days:
        yield "no-backup", Severity.CRITICAL, "no automated backups: deleted data cannot be restored", fix
    elif one.retention_days < RETENTION_DAYS:
        yield (
            "short-backup",
            Severity.WARNING,
            f"backups are kept for only {plural(one.retention_days, 'day')}",
            fix,
        )


def of_route53(report: Report) -> Iterator[Outcome]:
    """Hints are left to `watchtower route53 audit`."""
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
