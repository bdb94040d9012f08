"""Rules about redundancy: whether it exists, is spread over zones, and could take over. Pure."""

from __future__ import annotations

import re
from typing import Final

from watchtower.audit.evidence import NAMES_MAX, Evidence
from watchtower.audit.findings import Failed, Finding, Gap, Outcome, Outcomes, Passed
from watchtower.core.formatting import listed, plural
from watchtower.core.model import Severity
from watchtower.core.probing.redundancy import RedundancyLoss
from watchtower.core.schema.parts import Need, Part

REPLICATED_PROBES: Final = ("redis", "postgres", "mysql", "amqp", "rds", "elasticache", "nat")
_REPLICATED: Final = (*REPLICATED_PROBES, "database", "cache", "broker", "queue", "storage", "nat_gateway")
_TOPIC: Final = "replicas"
_NAMES_REPLICAS: Final = re.compile(r"\b(?:replica|sentinel|standby|multi-az)", re.IGNORECASE)
_ADD_REPLICA: Final = "add a replica in another zone, and `warn: [replicas >= 1, failover == automatic]`"


def redundancy(evidence: Evidence) -> Outcomes:
    """Evaluate each part that should have replicas, and each group of alternatives."""
    parts = evidence.map.parts
    needs = [need for part in parts.values() for need in part.needs]
    groups = {(frozenset(one.names), one.at_least): one for one in needs if one.at_least < len(one.names)}
    replaceable = {name for need in groups.values() for name in need.names}.difference(
        name for need in needs if need.at_least == len(need.names) for name in need.names
    )
    for part in parts.values():
        is_claimed = part.replicas > 0 or evidence.demands_failover(part) or evidence.demands_zones(part)
        if why := _missing_redundancy(evidence, part):
            summary = f"the declared redundancy is missing: {why}."
            yield _finding(evidence, part, "redundancy-missing", summary, "restore the replicas and failover")
        elif is_claimed or (part.kind in _REPLICATED and part.name not in replaceable):
            yield _replicas(evidence, part, is_claimed=is_claimed)
    yield from (_group(evidence, need) for need in groups.values())
    circular: dict[str, list[str]] = {}
    for name, needed, cause in evidence.map.circular_failovers():
        circular.setdefault(name, []).append(f"{needed} fails with {cause}")
    for name, reasons in circular.items():
        summary = f"its failover has a circular dependency: {listed(reasons, NAMES_MAX)}."
        fix = f"make the parts in `failover_needs` independent of {name} and of where it runs"
        yield _finding(evidence, parts[name], "circular-failover", summary, fix)


def _missing_redundancy(evidence: Evidence, part: Part) -> str:
    if evidence.fact(part, "finding") in tuple(RedundancyLoss):
        return evidence.results[part.name].text
    if evidence.fact(part, "replicas") == 0 and (part.replicas or _NAMES_REPLICAS.search(part.mitigation)):
        return "0 replicas"
    return evidence.lost.get(part.name, "")


def _replicas(evidence: Evidence, part: Part, *, is_claimed: bool) -> Outcome:
    measured, result = evidence.fact(part, "replicas"), evidence.results.get(part.name)
    if result and measured is None:
        reason = f"its replicas could not be read: {result.text}"
        return Gap(part.name, reason, "try it with `watchtower probe`", _TOPIC, is_essential=True)
    if measured == 0:
        return Failed(part.name, "0 replicas", _ADD_REPLICA, _TOPIC)
    if not measured and not is_claimed:
        fix = _ADD_REPLICA if part.is_probed else "add a second one in another zone, and `replicas: 1`"
        return Failed(part.name, "no replica is declared", fix, _TOPIC)
    seen = evidence.fact(part, "zones.names")  # Only AWS probes report the zones of members.
    zones = tuple(str(seen).split(", ")) if seen else part.zones
    if len(zones) == 1:
        summary = f"it and its replicas are all in {zones[0]}."
        fix = "move a replica to another zone, and list both under `zone:`"
        return _finding(evidence, part, "replicas-in-one-zone", summary, fix)
    count = plural(int(measured or part.replicas or 1), "replica") + (" seen" if measured else " declared")
    if not zones and not evidence.demands_zones(part):
        return Gap(part.name, f"{count}, but no zones", "list the zones of its members under `zone:`", _TOPIC)
    return Passed(part.name, f"{count}, zones {listed(zones, NAMES_MAX) or 'monitored'}", _TOPIC)


def _group(evidence: Evidence, need: Need) -> Outcome:
    subject = " or ".join(need.names)
    members = [evidence.map.parts[name] for name in need.names]
    targets = {service.target if (service := evidence.service(name)) else name for name in need.names}
    if len(targets) == 1 and (first := evidence.service(need.names[0])) and first.target.endpoint():
        return Finding(
            rule="redundancy-missing",
            subject=subject,
            summary="the declared redundancy is missing: these alternatives have the same address.",
            fix="probe each member at its own address",
            topic=_TOPIC,
        )
    zones = sorted({zone for member in members for zone in member.zones})
    for zone in zones:
        if sum(set(member.zones) != {zone} for member in members) < need.at_least:
            return Failed(subject, f"too few are outside {zone}", "move a member to another zone", _TOPIC)
    if unplaced := [one.name for one in members if not one.zones and one.kind != "third_party"]:
        return Gap(subject, f"no zone is declared for {listed(unplaced, NAMES_MAX)}", "add `zone:`", _TOPIC)
    return Passed(subject, f"zones {listed(zones, NAMES_MAX)}" if zones else "third parties", _TOPIC)


def _finding(evidence: Evidence, part: Part, rule: str, summary: str, fix: str) -> Finding:
    loss = evidence.services_lost(part.name)
    return Finding(
        rule=rule,
        subject=part.name,
        severity=Severity.CRITICAL if loss.down else Severity.WARNING,
        summary=summary,
        fix=fix,
        topic=_TOPIC,
        down=loss.down,
        degraded=tuple(loss.degraded),
        mitigation=part.mitigation,
        owner=part.owner,
    )
