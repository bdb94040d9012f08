"""The rules for the records of one name, which must fail over to a different target in time. Pure."""

from __future__ import annotations

from typing import Final

from watchtower.audit.route53.checks import judge_check
from watchtower.audit.route53.evidence import (
    USER_NAMES_MAX,
    Findings,
    Group,
    Request,
    Response,
    Route53Evidence,
    UncheckedRules,
    address_of,
    check_text,
    path_text,
    record_text,
    side_text,
    violation,
)
from watchtower.audit.route53.policies import judge_aliases, judge_policy
from watchtower.aws.alias_targets import API_GATEWAY, LOAD_BALANCER, S3, kind_of
from watchtower.aws.inventory import (
    ADDRESS_TYPES,
    PRIMARY,
    SECONDARY,
    UNREAD_POLICIES,
    HealthCheck,
    Record,
    is_placeholder,
    is_untraced,
)
from watchtower.aws.partitions import region_of
from watchtower.aws.routing import is_standby
from watchtower.core.formatting import listed
from watchtower.core.keys import InvalidValue
from watchtower.core.model import Severity
from watchtower.core.values import parse_duration

RTO_TAG: Final = "watchtower:rto"
TTL_WARNING_S: Final = 60
TTL_CRITICAL_S: Final = 300


def judge_group(evidence: Route53Evidence, group: Group) -> Findings:
    """Apply every rule for records and for their health checks."""
    if group.is_failover:
        yield from judge_aliases(group)
        yield from _assumed(evidence, group)
    if group.policy in UNREAD_POLICIES:
        return
    served = _served_names(evidence, group)
    if group.policy == "failover":
        yield from _pair(group)
        yield from _primary(group)
        yield from _secondary(evidence, group, served)
        yield from _shared(evidence, group)
        yield from _ipv6(group)
    else:
        yield from judge_policy(evidence, group)
        yield from _one_target(evidence, group)
    if group.is_failover or group.policy == "weighted":
        yield from _ttl(evidence, group)
    if group.is_failover:
        yield from _rto(evidence, group)
        yield from _other_names(evidence, group, served)
    for record in group.records:
        if record.unknown:
            yield UncheckedRules(
                (),
                f"{', '.join(record.unknown)} of {record.source}: known only after apply",
                is_essential=True,
            )
        for one in filter(lambda one: one.check_id, group.deciding(record)):
            yield from judge_check(evidence, group.zone, one.check_id, side_text(record))
            yield from _check_target(evidence, group, one)
        yield from _alias_target(evidence, group, record)
        if group.is_failover and evidence.is_probed:
            yield from _unresolvable(evidence, group, record)
            yield from _user_responses(evidence, group, record, served)


def time_to_move(evidence: Route53Evidence, group: Group) -> tuple[int | None, str]:
    """The seconds from a failure until clients have left the slowest side, if known, and an explanation."""
    leaving = [record for record in group.records if not is_standby(record, group.records)] or group.records
    ttl_s = max(evidence.inventory.ttl_s(group.zone, record) for record in leaving)
    checks = [check for record in leaving for check in evidence.checks(group, record) if check.is_endpoint]
    if not checks:
        return None, f"clients fail over {ttl_s} s (TTL) after Route 53 learns of the failure"
    slowest = max(checks, key=lambda check: check.failure_threshold * check.interval_s)
    total_s = slowest.failure_threshold * slowest.interval_s + ttl_s
    parts = f"{slowest.failure_threshold} x {slowest.interval_s} s + TTL {ttl_s} s"
    return total_s, f"clients fail over within {total_s} s ({parts})"


def _assumed(evidence: Route53Evidence, group: Group) -> Findings:
    for record in group.records:
        if any(map(is_untraced, evidence.trail(group.zone, *record.targets))):
            yield UncheckedRules(
                ("R06", "R07"), "the plan does not show what the records point at", is_assumption=True
            )
        for one in group.deciding(record):
            if reason := evidence.assumed.get(one.source):
                yield UncheckedRules(("R07",), reason, is_assumption=True)


def _pair(group: Group) -> Findings:
    if is_placeholder(group.name) or any("failover" in record.unknown for record in group.records):
        return
    proof = "; ".join(map(record_text, group.records))
    for present, absent in ((PRIMARY, SECONDARY), (SECONDARY, PRIMARY)):
        if group.side(present) and not group.side(absent):
            yield violation(
                "R01",
                Severity.CRITICAL,
                f"nothing to fail over to: {present} has no {absent}",
                proof,
                f"add a {absent} record of the same name and type, in the same zone",
            )
            return
    if len(group.records) > 2:
        yield violation(
            "R01",
            Severity.CRITICAL,
            f"{len(group.records)} records, but Route 53 accepts only one PRIMARY and one SECONDARY",
            proof,
            "remove the others, or put them into a weighted group behind an alias",
        )


def _alias_target(evidence: Route53Evidence, group: Group, record: Record) -> Findings:
    zone, alias = group.zone, record.alias
    if alias is None or alias.zone_id != zone.id or not zone.contains(alias.name):
        return
    what = f"{side_text(record)} is an alias of {alias.name}"
    if any(record in zone.behind(one) for one in zone.chain(record)):
        summary = f"{what}, which leads back to it"
    elif zone.behind(record):
        return
    elif evidence.is_terraform and (not is_placeholder(zone.id) or any(map(is_placeholder, zone.by_name))):
        yield UncheckedRules(
            ("R01",), f"{what}, which is not in this file and may not exist", is_essential=True
        )
        return
    else:
        summary = f"{what}, which has no {record.type} record"
    fix = f"point the alias at another {record.type} record of the zone"
    yield violation("R01", Severity.CRITICAL, summary, record_text(record), fix)


def _unmonitored_text(record: Record) -> str:
    text = f"{side_text(record)} has no health check"
    if record.alias is None or record.alias.evaluate_target_health is None:
        return text
    if record.alias.evaluate_target_health:
        return f"{text}, and its target {record.alias.name} always counts as healthy"
    return f"{text}, evaluate_target_health is false"


def _could_evaluate(record: Record) -> bool:
    alias = record.alias
    return alias is not None and not alias.evaluate_target_health and alias.kind.has_health is not False


def _primary(group: Group) -> Findings:
    primary = group.side(PRIMARY)
    if primary is None:
        return
    fix = "attach a health check that probes the primary itself (health_check_id)"
    if not group.zone.is_monitored(primary):
        yield violation(
            "R02",
            Severity.CRITICAL,
            f"never fails over: {_unmonitored_text(primary)}",
            record_text(primary),
            fix,
        )
        if _could_evaluate(primary):
            yield violation(
                "R17",
                Severity.CRITICAL,
                "the alias of PRIMARY ignores the health of its target",
                record_text(primary),
                "set evaluate_target_health = true",
            )
    elif not any(record.check_id for record in group.deciding(primary)):
        yield violation(
            "R25",
            Severity.WARNING,
            "PRIMARY has no health check of its own: "
            "only the target's self-reported health can trigger a failover",
            f"{record_text(primary)}; a broken listener or security group goes unnoticed",
            fix,
        )


def _secondary(evidence: Route53Evidence, group: Group, served: list[str]) -> Findings:
    secondary = group.side(SECONDARY)
    if secondary is None:
        return
    if not group.zone.is_monitored(secondary):
        yield violation(
            "R09",
            Severity.WARNING,
            f"{_unmonitored_text(secondary)}: nobody notices when the standby is dead",
            record_text(secondary),
            "attach a health check to it"
            + (", or set evaluate_target_health = true" if _could_evaluate(secondary) else ""),
        )
    errors = [one for one in _responses(evidence, group, secondary, served) if one[1].status >= 500]
    if evidence.healthy.get(secondary.check_id) is False:
        proof = f"Route 53 reports health check {secondary.check_id} as unhealthy"
    elif errors and not _passing_check(evidence, group, secondary):
        proof = _response_text(*errors[0])
    else:
        return
    yield violation(
        "R09",
        Severity.CRITICAL,
        "nothing to fail over to: SECONDARY is failing now",
        proof,
        "repair the standby",
    )


def _one_target(evidence: Route53Evidence, group: Group) -> Findings:
    ends = {tuple(evidence.ends(group.zone, *record.targets)) for record in group.records}
    ids = {record.check_id for record in group.records}
    evaluates = any(member.alias and member.alias.evaluate_target_health for member in group.records)
    if len(ends) > 1 and len(ids) == 1 and all(ids) and not evaluates:
        yield violation(
            "R06",
            Severity.CRITICAL,
            f"never fails over: all {group.policy} records have the same health check",
            f"all use health check {min(ids)}",
            "give each record a health check of its own",
        )
    if not group.is_failover or len(ends) != 1:
        return
    (shared,) = ends
    # Regions that each fall back on the others reach the same targets, in another order.
    if len(shared) > 1 and any(map(group.zone.behind, group.records)):
        return
    if any(map(is_untraced, shared)):
        yield _maybe_shared(shared[0])
    elif shared:
        yield violation(
            "R06",
            Severity.WARNING,
            f"nothing to fail over to: all {group.policy} records lead to {', '.join(shared)}",
            "; ".join(map(record_text, group.records)),
            "give each record a target of its own",
        )


def _maybe_shared(target: str) -> UncheckedRules:
    reason = f"the sides may be the same: all come from {target}; audit the state after apply"
    return UncheckedRules(("R06",), reason, is_essential=True)


def _shared(evidence: Route53Evidence, group: Group) -> Findings:
    primary, secondary = group.side(PRIMARY), group.side(SECONDARY)
    if primary is None or secondary is None:
        return
    proof = f"{record_text(primary)}; {record_text(secondary)}"
    first, second = (evidence.trail(group.zone, *record.targets) for record in (primary, secondary))
    both = sorted(first.keys() & second.keys())
    yield from map(_maybe_shared, filter(is_untraced, both))
    common = [one for one in both if not is_untraced(one)]
    here, there = (evidence.location(group.zone, record) for record in (primary, secondary))
    if primary.check_id and primary.check_id == secondary.check_id:
        yield violation(
            "R06",
            Severity.CRITICAL,
            "never fails over: PRIMARY and SECONDARY have the same health check",
            f"both use health check {primary.check_id}",
            "give each side a health check of its own",
        )
    severity = Severity.WARNING
    if balancers := [one for one in common if kind_of(one) == LOAD_BALANCER]:
        what, value = "load balancer", balancers[0]
    elif common:
        what, value = "address", common[0]
        if all(target in first for target, is_end in second.items() if is_end):
            severity = Severity.CRITICAL
    elif len(here.zones) == 1 and here.zones == there.zones:
        what, value = "availability zone", here.zones[0]
    elif here.region and here.region == there.region:
        what, value = "region", here.region
    elif here.account and here.account == there.account:
        what, value, severity = "account", "", Severity.INFO
    else:
        return
    yield violation(
        "R06",
        severity,
        f"PRIMARY and SECONDARY share the same {what} {value}".rstrip(),
        proof,
        f"use another {what} for the standby",
    )


def _ipv6(group: Group) -> Findings:
    others = group.zone.group(group.name, "AAAA")
    if group.type == "A" and not any(record.failover for record in others):
        yield violation(
            "R24",
            Severity.INFO,
            "IPv6 clients do not fail over" if others else "there is no AAAA pair for IPv6 clients",
            f"{group.name} has failover records of type A, but none of type AAAA",
            "add a PRIMARY and a SECONDARY of type AAAA",
        )


def _ttl(evidence: Route53Evidence, group: Group) -> Findings:
    record = max(group.records, key=lambda one: evidence.inventory.ttl_s(group.zone, one))
    ttl_s = evidence.inventory.ttl_s(group.zone, record)
    if ttl_s > TTL_WARNING_S:
        yield violation(
            "R10",
            Severity.CRITICAL if ttl_s > TTL_CRITICAL_S else Severity.WARNING,
            f"TTL {ttl_s} s: clients keep the address of {side_text(record)} that long after it has failed",
            f"{record_text(record)} with TTL {ttl_s} s",
            f"set the TTL{' of the target' if record.alias else ''} to {TTL_WARNING_S} s or less",
        )


def _rto(evidence: Route53Evidence, group: Group) -> Findings:
    checks = (check for record in group.records for check in evidence.checks(group, record))
    tags = [check.tags[RTO_TAG].strip() for check in checks if RTO_TAG in check.tags]
    try:
        rto_s = min(
            (parse_duration(f"{tag}s" if tag.isdecimal() else tag) for tag in tags), default=evidence.rto_s
        )
    except InvalidValue:
        yield UncheckedRules(
            ("R23",), f"the tag {RTO_TAG} is not a duration like 90s or 2m", is_essential=True
        )
        return
    if rto_s is None:
        return
    total_s, text = time_to_move(evidence, group)
    if total_s is None:
        yield UncheckedRules(
            ("R23",), "without a health check of an endpoint, the time to detect a failure is unknown"
        )
    elif total_s > rto_s:
        yield violation(
            "R23",
            Severity.WARNING,
            f"the failover takes {total_s} s, more than the RTO of {rto_s:g} s",
            text,
            "lower the TTL or the failure threshold, or use a request interval of 10 s",
        )


def _check_target(evidence: Route53Evidence, group: Group, record: Record) -> Findings:
    """Verify that the health check probes the record's target.

    In a calculated check, one child must do so.
    """
    checks = [
        one for one in evidence.inventory.family(record.check_id) if one.is_endpoint and not one.is_inverted
    ]
    side, zone = side_text(record), group.zone
    fix = f"point the health check at {', '.join(record.targets)}"
    for check in checks:
        names = () if check.address else evidence.trail(zone, check.fqdn)
        if any(one.name == group.name for name in names for one in zone.matching(name)):
            yield violation(
                "R08",
                Severity.CRITICAL,
                f"the health check of {side} probes the failover name itself, "
                "so traffic flips back and forth",
                f"{check_text(check)} reaches whichever side {group.name} answers with",
                fix,
            )
            return
    if not checks or group.type not in ADDRESS_TYPES:
        return
    # The A and the AAAA record of one host usually share a health check.
    twins = [one for one in zone.by_name[record.name] if one.type != record.type and side_text(one) == side]
    served = evidence.trail(zone, *(target for one in (record, *twins) for target in one.targets))
    asked = evidence.trail(zone, *(check.address or check.fqdn for check in checks))
    if served.keys() & asked.keys():
        yield from _outvoted(evidence, group, record, checks, served)
        return
    others = [one for one in group.records if asked.keys() & evidence.trail(zone, *one.targets).keys()]
    ends = [target for target, is_end in (served | asked).items() if is_end]
    if any(map(is_untraced, served)) and not others:
        return
    # An API or a bucket is probed under a different host name than the one in its alias.
    hosts = (*record.targets, *(check.address or check.fqdn for check in checks))
    is_alike = (
        set(map(kind_of, hosts)) in ({API_GATEWAY}, {S3}) and len(set(map(region_of, hosts)) - {""}) < 2
    )
    if others or (not is_alike and _are_distinct(evidence, ends)):
        target = side_text(others[0]) if others else checks[0].address or checks[0].fqdn
        yield violation(
            "R07",
            Severity.WARNING,
            f"the health check of {side} probes {target}, not what the record points at",
            f"{check_text(checks[0])}; {record_text(record)}",
            fix,
        )
    else:
        reason = f"cannot tell whether {' and '.join((hosts if is_alike else ends)[:2])} are the same host"
        yield UncheckedRules(("R07",), reason, is_assumption=not is_alike or any(map(is_untraced, ends)))


def _outvoted(
    evidence: Route53Evidence,
    group: Group,
    record: Record,
    checks: list[HealthCheck],
    served: dict[str, bool],
) -> Findings:
    """Report a calculated check that stays healthy through the children that probe other hosts."""
    top = evidence.inventory.checks[record.check_id]
    sides = evidence.trail(group.zone, *(target for member in group.records for target in member.targets))
    strays = []
    for check in checks:
        asked = evidence.trail(group.zone, check.address or check.fqdn)
        ends = [target for target, is_end in (served | asked).items() if is_end]
        if asked.keys().isdisjoint(served) and (asked.keys() & sides.keys() or _are_distinct(evidence, ends)):
            strays.append(check)
    if 0 < top.health_threshold <= len(strays) and not top.is_inverted:
        yield violation(
            "R07",
            Severity.WARNING,
            f"the health check of {side_text(record)} stays healthy when its target fails: "
            "the children that probe other hosts are enough",
            f"{check_text(top)} needs {top.health_threshold} of {len(top.children)} children; "
            f"{', '.join(map(check_text, strays))}; {record_text(record)}",
            f"remove those children, or raise the threshold to {len(strays) + 1}",
        )


def _are_distinct(evidence: Route53Evidence, ends: list[str]) -> bool:
    """Whether the names are certainly different hosts. No existing name leads to a planned resource."""
    if any(map(is_placeholder, ends)):
        return not any(map(is_untraced, ends))
    if not evidence.is_terraform:  # A name that is missing from our own zone leads nowhere.
        ends = [end for end in ends if not evidence.inventory.zone_of(end)]
    return all(map(address_of, ends)) or all(map(region_of, ends))


def _answers(evidence: Route53Evidence, group: Group, *records: Record) -> list[tuple[Request, Response]]:
    requests = (
        one for record in records if evidence.responses for one in evidence.user_requests(group, record)
    )
    return [(request, evidence.responses[request]) for request in requests if request in evidence.responses]


def _served_names(evidence: Route53Evidence, group: Group) -> list[str]:
    """The names that must work on every side, because one side serves them.

    A name that no side serves may be only an intermediate DNS name.
    """
    names = evidence.user_names(group)
    if len(names) == 1:
        return names
    valid = [
        one for one in _answers(evidence, group, *group.records) if one[1].status and not one[1].certificate
    ]
    served = [one for one in valid if one[1].status < 500] or valid
    return evidence.sent_names(group) + [request.name for request, _ in served] or names[:1]


def _other_names(evidence: Route53Evidence, group: Group, served: list[str]) -> Findings:
    if not any(response.status for _, response in _answers(evidence, group, *group.records)):
        return
    names = evidence.user_names(group)
    if unserved := [name for name in names[:USER_NAMES_MAX] if name not in served]:
        reason = (
            f"users are assumed not to request {listed(unserved, 3)}: "
            "no side has a valid certificate and a working response"
        )
        is_outermost = any(not evidence.may_be_step(group.zone, name) for name in unserved)
        yield UncheckedRules(("R13", "R26"), reason, is_assumption=is_outermost)
    if steps := sorted({name for name in evidence.names(group) if "*" not in name} - set(names)):
        reason = f"users are assumed not to request {listed(steps, 3)}: the health checks send {names[0]}"
        yield UncheckedRules(("R13", "R26"), reason)
    if rest := names[USER_NAMES_MAX:]:
        yield UncheckedRules(("R13", "R26"), f"only {USER_NAMES_MAX} names are probed, not {listed(rest, 3)}")


def _responses(
    evidence: Route53Evidence, group: Group, record: Record, served: list[str]
) -> list[tuple[Request, Response]]:
    return [one for one in _answers(evidence, group, record) if one[0].name in served]


def _response_text(request: Request, response: Response) -> str:
    return f"GET {request.url} at {request.address}: {response.text}"


def _passing_check(evidence: Route53Evidence, group: Group, record: Record) -> tuple[HealthCheck, str] | None:
    """A health check that passes from this host or for Route 53, with a description."""
    checks = [check for check in evidence.checks(group, record) if not check.is_inverted]
    if not checks or evidence.healthy.get(checks[0].id) is False:
        return None
    for check in checks:
        request = evidence.check_request(group.zone, check)
        ours = evidence.responses.get(request) if request else None
        if ours and ours.passes:
            return check, f"probes {path_text(check)} ({ours.status})"
    return (checks[0], "is healthy") if evidence.healthy.get(checks[0].id) else None


def _unresolvable(evidence: Route53Evidence, group: Group, record: Record) -> Findings:
    """Report a target that does not resolve.

    If Route 53 knows of the failure, it fails over or R09 applies.
    """
    if group.zone.is_private or evidence.healthy.get(record.check_id) is False:
        return
    ends = evidence.ends(group.zone, *record.targets)
    if ends and all(end in evidence.unresolvable for end in ends):
        yield violation(
            "R29",
            Severity.CRITICAL,
            f"{side_text(record)} leads to {ends[0]}, which users cannot resolve",
            f"{record_text(record)}; {evidence.unresolvable[ends[0]]}",
            "repair that name or its zone, or point the record at another target",
        )


def _user_responses(evidence: Route53Evidence, group: Group, record: Record, served: list[str]) -> Findings:
    responses, side = _responses(evidence, group, record, served), side_text(record)
    if not responses:
        has_address = any(map(address_of, evidence.ends(group.zone, *record.targets)))
        reason = (
            "no HTTP health check names a port to probe"
            if has_address
            else f"cannot resolve {', '.join(record.targets)}"
        )
        yield UncheckedRules(("R13", "R26"), reason)
    for request, response in responses:
        if response.certificate:
            yield violation(
                "R13",
                Severity.CRITICAL,
                f"users reject the certificate of {side}, and Route 53 does not check certificates",
                f"{request.url} at {request.address}: {response.certificate}",
                f"install a valid certificate for {request.name}",
            )
        if not response.status:
            yield UncheckedRules(
                ("R13", "R26"), f"no answer from {request.address} port {request.port}: {response.text}"
            )
        elif response.status >= 500 and (passing := _passing_check(evidence, group, record)):
            check, how = passing
            whose = "" if side == PRIMARY else f" of {side}"
            yield violation(
                "R26",
                Severity.CRITICAL,
                f"the health check{whose} {how}, users get {response.status} on {request.path}",
                f"{_response_text(request, response)}, but {check_text(check)} passes",
                "repair the service, and make the health check probe a path that fails when users get errors",
            )
