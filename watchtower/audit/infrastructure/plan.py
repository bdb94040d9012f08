"""Audits a Terraform plan or state: stores, NAT, load balancers, servers, containers and Route 53. Pure."""

from __future__ import annotations

from typing import Final

from watchtower.audit.findings import Gap, Outcome
from watchtower.audit.infrastructure import containers, databases, servers, stores, targets, unchecked
from watchtower.audit.infrastructure.arguments import Arguments
from watchtower.audit.infrastructure.network import Links, Nat
from watchtower.audit.infrastructure.rules import (
    TOPIC,
    assumption,
    combined,
    judge_deployment,
    repeats_group,
    route53_outcomes,
)
from watchtower.audit.route53.plan import plan_evidence
from watchtower.audit.route53.report import judge
from watchtower.aws.deployments import Deployment
from watchtower.aws.terraform import HOW, Plan, TerraformError, checked_structure
from watchtower.core.formatting import listed

_AFTER_APPLY: Final = "audit the state after the apply, or the account with --aws"
_NOTHING: Final = (
    "it has no database, cache, broker, NAT gateway, load balancer, auto scaling group "
    "or DNS failover that the audit supports"
)
_READERS: Final = databases.READERS | stores.READERS | servers.READERS | targets.READERS


def judge_plan(raw: bytes) -> list[Outcome]:
    """Audit a plan or state. Raises TerraformError if `raw` is neither."""
    with checked_structure():
        plan = Plan(raw)
        links = Links(plan)
        arguments = Arguments(links)
        found = [
            one
            for name, reader in _READERS.items()
            for resource in links.managed(name)
            if (one := arguments.read(reader, resource))
        ]
        found += Nat(links).deployments()
        names = {one.name for one in found}
        outcomes = [each for one in found for each in judge_deployment(one, one.name, names, _AFTER_APPLY)]
        if any(one.type.startswith("aws_route53_") for one in plan.resources):
            report = judge(plan_evidence(plan))
            names.update(one.name for one in report.subjects if one.kind == "failover")
            outcomes += route53_outcomes(report)
        stores_unread = list(unchecked.stores(links, _READERS))
    workloads, more = _judge_workloads(links, found)
    if plan.is_partial:
        reason = "it failed or covers only some resources"
        outcomes.append(Gap("plan", reason, "plan without -target", TOPIC, is_essential=True))
    has_workloads = any(not one.is_idle for one in workloads)
    is_empty = not names and all(isinstance(one, Gap) and not one.is_essential for one in outcomes)
    if is_empty and not has_workloads:
        outcomes.append(Gap("plan", _NOTHING, "", TOPIC, is_essential=True))
    elif links.assumed:
        outcomes.append(_assumption(links.assumed))
    pooled = {name for one in workloads if one.kind == "node_group" for name in one.aliases}
    return [*combined(outcomes, more, pooled), *stores_unread]


def _judge_workloads(links: Links, others: list[Deployment]) -> tuple[list[Deployment], list[Outcome]]:
    """Evaluate what serves requests, and list the rest."""
    read = Arguments(links)
    try:
        with checked_structure():
            filled = targets.filled_by_groups(links)
            balancers = (one for one in links.managed("aws_elb") if one not in filled)
            found = [
                *Nat(links).instances(),
                *containers.services(read),
                *containers.nodes(read, others),
                *filter(None, (read.read(targets.classic_balancer, one) for one in balancers)),
            ]
            rest = list(unchecked.others(Arguments(Links(links.plan)), _READERS, [*others, *found], filled))
    except TerraformError:
        reason = "its servers and containers have values of the wrong type"
        return [], [Gap("plan", reason, HOW, TOPIC, is_essential=True)]
    found = [one for one in found if not repeats_group(one, others)]
    outcomes = [each for one in found for each in judge_deployment(one, one.name, (), _AFTER_APPLY)]
    return found, [*outcomes, *rest]


def _assumption(addresses: set[str]) -> Gap:
    names = listed(sorted(addresses), 2)
    reason = f"assumed no slice() or computed index, which plans do not show, in {names}"
    return assumption("plan", reason, _AFTER_APPLY)
