"""Audits a Terraform plan or state: data stores, NAT, load balancers, servers and Route 53. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from watchtower.audit.findings import Gap, Outcome
from watchtower.audit.infrastructure import databases, servers, stores, targets
from watchtower.audit.infrastructure.arguments import Arguments
from watchtower.audit.infrastructure.network import Links, Nat
from watchtower.audit.infrastructure.rules import (
    TOPIC,
    assumption,
    caveat,
    judge_deployment,
    route53_outcomes,
)
from watchtower.audit.route53.plan import plan_evidence
from watchtower.audit.route53.report import TEXT_MAX, judge
from watchtower.aws.terraform import Plan, checked_structure
from watchtower.core.formatting import clean, listed

_AFTER_APPLY: Final = "audit the state after the apply, or the account with --aws"
_READERS: Final = databases.READERS | stores.READERS | servers.READERS | targets.READERS
_STORE: Final = re.compile(
    r"_(cluster|broker|cache|database|file_system|directory_bucket|ledger|graph|replication_group)$"
    r"|(db|database|redis|memcache|memorystore|spanner|bigtable|filestore|amqp|replication)_instance$"
    r"|(sql|mariadb)(_flexible)?_server$|search(service)?_domain$|serverless_(collection|workgroup)$"
    r"|_(cosmosdb_account|servicebus_namespace|storagegateway_gateway|cloudformation_stack)$"
)
"""The types that are or may contain a data store. They are matched by suffix, so new types are found too."""
_NO_STORE: Final = re.compile(
    r"_(global|multi_region|ecs|eks|kubernetes|container|glue|athena)_|^(aws_route53|postgresql_|mysql_)"
)
_REGIONAL: Final = (
    "aws_dynamodb_table",
    "aws_keyspaces_table",
    "aws_kinesis_stream",
    "aws_s3_bucket",
    "aws_sqs_queue",
)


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
        unread = list(_unread(links, names))
    if plan.is_partial:
        reason = "it failed or covers only some resources"
        outcomes.append(Gap("plan", reason, "plan without -target", TOPIC, is_essential=True))
    if not names and all(isinstance(one, Gap) and not one.is_essential for one in outcomes):
        reason = (
            "it has no database, cache, broker, NAT gateway, load balancer, auto scaling group "
            "or DNS failover that the audit supports"
        )
        outcomes.append(Gap("plan", reason, "", TOPIC, is_essential=True))
    elif links.assumed:
        reason = (
            f"assumed no slice() or computed index, which plans do not show, "
            f"in {listed(sorted(links.assumed), 2)}"
        )
        outcomes.append(assumption("plan", reason, _AFTER_APPLY))
    return [*outcomes, *unread]


def _unread(links: Links, judged: set[str]) -> Iterator[Gap]:
    for name in sorted({one.type for one in links.plan.resources}.difference(_READERS)):
        if _STORE.search(name) and not _NO_STORE.search(name):
            for one in links.managed(name):
                reason, fix = "the audit has no rule for this type", "check its replicas and zones by hand"
                yield Gap(clean(one.address, TEXT_MAX), reason, fix, TOPIC, is_tolerated=True)
    for name in _REGIONAL:
        if addresses := [one.address for one in links.managed(name)]:
            yield caveat(listed(addresses, 2), "AWS is assumed to keep this type in several zones")
    for one in links.managed(*targets.TARGET_GROUPS):
        if one.address not in judged and one.get("target_type") not in targets.WITHOUT_SERVERS:
            yield caveat(one.address, "the file does not list its targets", "audit the account with --aws")
