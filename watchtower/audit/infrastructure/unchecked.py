"""Lists the resources of a plan that can hold state or serve traffic, and have no rule. Pure.

Types are matched by their last words, so that new types and providers are covered too.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from watchtower.audit.findings import Gap
from watchtower.audit.infrastructure import targets
from watchtower.audit.infrastructure.arguments import Arguments
from watchtower.audit.infrastructure.network import Links
from watchtower.audit.infrastructure.rules import caveat, without_rules
from watchtower.audit.route53.report import TEXT_MAX
from watchtower.aws.deployments import Deployment
from watchtower.aws.terraform import Resource
from watchtower.core.formatting import clean, listed

_STORE: Final = re.compile(
    r"_(cluster|broker|cache|database|file_system|directory_bucket|ledger|graph|replication_group)$"
    r"|(db|database|redis|memcache|memorystore|spanner|bigtable|filestore|amqp|replication)_instance$"
    r"|(sql|mariadb)(_flexible)?_server$|search(service)?_domain$|serverless_(collection|workgroup)$"
    r"|_(cosmosdb_account|servicebus_namespace|storagegateway_gateway|cloudformation_stack)$"
)
"""The types that are or may contain a data store."""
_NO_STORE: Final = re.compile(
    r"_(global|multi_region|ecs|eks|kubernetes|container|glue|athena)_|^(aws_route53|postgresql_|mysql_)"
)
_REGIONAL_STORES: Final = (
    "aws_dynamodb_table",
    "aws_keyspaces_table",
    "aws_kinesis_stream",
    "aws_s3_bucket",
    "aws_sqs_queue",
)
_REGIONAL_SERVICES: Final = (
    "aws_api_gateway_rest_api", "aws_apigatewayv2_api", "aws_appsync_graphql_api",
    "aws_cloudfront_distribution", "aws_cognito_user_pool", "aws_ecr_repository",
    "aws_globalaccelerator_accelerator", "aws_kinesis_firehose_delivery_stream", "aws_lambda_function",
    "aws_sfn_state_machine", "aws_sns_topic", "aws_timestreamwrite_table", "aws_vpc_endpoint",
    "aws_cloudfront_key_value_store", "aws_codeartifact_repository", "aws_codecommit_repository",
    "aws_dynamodb_global_table", "aws_ecrpublic_repository",
)  # fmt: skip
_REGIONAL: Final = "AWS is assumed to keep this type in several zones"
_SERVER: Final = re.compile(
    r"^(aws|alicloud|linode|vultr|civo|tencentcloud)_instance$|^(hcloud|ionoscloud|upcloud)_server$"
    r"|_(compute_instance|core_instance|lightsail_instance|instance_server|spot_instance_request)$"
    r"|_(droplet|(?<!storage_)virtual_machine|vm|vm_qemu|compute_instance_from_template)$"
)
_AWS_SERVES: Final = re.compile(
    r"_(amplify_app|apprunner_service|beanstalk_environment|mwaa_environment|m2_environment|ecs_task_set"
    r"|express_gateway_service|eks_cluster|fargate_profile|ec2_fleet|spot_fleet_request|gamelift_fleet"
    r"|appstream_fleet|game_server_group|opsworks_instance|sagemaker_endpoint|notebook_instance|connect_instance"
    r"|lightsail_(container_service|lb|disk|bucket|distribution)|ebs_volume|transfer_server|db_proxy"
    r"|directory_service_directory|networkfirewall_firewall|client_vpn_endpoint|vpn_connection|dx_connection"
    r"|route53_resolver_endpoint|vpclattice_service|grafana_workspace|prometheus_workspace|mskconnect_connector"
    r"|kinesisanalyticsv2_application|cloudformation_stack_set|cloudformation_stack_instances"
    r"|compute_environment|emrserverless_application|kendra_index|sagemaker_domain|mlflow_tracking_server"
    r"|s3control_bucket|table_bucket|glacier_vault|video_stream|workspaces_workspace|vpn_gateway"
    r"|transit_gateway_vpc_attachment|verifiedaccess_endpoint|vpclattice_resource_gateway"
    r"|kinesis_analytics_application|cloudformation_stack_set_instance)$"
)
"""Most types of AWS only configure others, so those that serve are named."""
_CONFIGURES: Final = re.compile(
    r"_(record|record_set|zone|certificate|key|key_ring|secret|secret_version|token|config_map|tag|template"
    r"|user|role|binding|member|identity|policy|permission|assignment|association|attachment|ruleset"
    r"|settings?|config|configuration|health_check|probe|listener|url_map|https?_proxy|service_account"
    r"|network|subnet|subnetwork|vpc|peering|route|route_table|router|address|ip|network_interface"
    r"|(?<!forwarding_)rule|(?<!azurerm_)firewall|security_group"
    r"|resource_group|project_service|load_balancer_(service|target))$"
    r"|^kubernetes_namespace$|_(iam|dns|monitor|monitoring|logging)_|^(postgresql|mysql)_"
)
"""Other providers are too many to know, so each type is listed unless it only configures others."""
_INDEX: Final = re.compile(r'\[("(?:[^"\\]|\\.)*"|\d+)\]')
_TOOLS: Final = frozenset({
    "archive", "auth0", "azuread", "checkly", "cloudinit", "datadog", "external", "github", "gitlab",
    "grafana", "local", "newrelic", "null", "okta", "opsgenie", "pagerduty", "random", "sentry",
    "terraform", "tfe", "time", "tls", "vault",
})  # fmt: skip
"""The providers that run nothing for their users."""


def stores(links: Links, judged_types: Container[str]) -> Iterator[Gap]:
    """The data stores."""
    for name in sorted({one.type for one in links.plan.resources}):
        if _is_store(name) and name not in judged_types:
            yield from (without_rules(one.address, [one.address]) for one in links.managed(name))
    for name in _REGIONAL_STORES:
        if addresses := [one.address for one in links.managed(name)]:
            yield _regional(listed(addresses, 2), addresses)


def _is_store(name: str) -> bool:
    return bool(_STORE.search(name)) and not _NO_STORE.search(name)


def _regional(subject: str, addresses: Sequence[str]) -> Gap:
    return replace(caveat(subject, _REGIONAL), resources=tuple(clean(one, TEXT_MAX) for one in addresses))


def others(
    read: Arguments, judged_types: Container[str], judged: Sequence[Deployment], filled: Container[Resource]
) -> Iterator[Gap]:
    """Everything else, with one entry for each type. `filled` get their targets from what was `judged`."""
    links = read.links
    names = {one.name for one in judged}
    covered = {name for one in judged for name in (one.name, *one.aliases, *one.parts)}
    covered |= targets.fixed_servers(read)
    clusters = {one.cluster.rpartition("/")[2] for one in judged if one.cluster}
    covered |= {one.address for one in links.managed("aws_eks_cluster") if one.get("name") in clusters}
    types = {one.type for one in links.plan.resources}.difference(_REGIONAL_STORES)
    for name in sorted(types, key=lambda name: (not _is_server(name), name)):
        rest = [one for one in links.managed(name) if one.address not in covered]
        if not rest or name in judged_types or name.partition("_")[0] in _TOOLS or _is_store(name):
            continue
        if name in _REGIONAL_SERVICES:
            if regional := [one for one in rest if not _is_in_subnets(one)]:
                yield _regional(_summary(regional), [one.address for one in regional])
            rest = list(filter(_is_in_subnets, rest))
        elif not (_is_server(name) or _may_serve(name)):
            continue
        if rest:
            yield without_rules(_summary(rest), [one.address for one in rest], are_servers=_is_server(name))
    with_targets = {one.name for one in judged if one.kind == "classic_balancer"}
    empty = [one for one in links.managed("aws_elb") if one.address not in with_targets]
    empty += (one for one in links.managed(*targets.TARGET_GROUPS) if one.address not in names)
    empty = [
        one for one in empty if one not in filled and one.get("target_type") not in targets.WITHOUT_SERVERS
    ]
    if empty:
        reason = f"the file does not list {'their' if len(empty) > 1 else 'its'} targets"
        gap = without_rules(_summary(empty), [one.address for one in empty])
        # Whatever registers there is judged, or listed, as a resource of its own.
        yield replace(
            gap, reason=reason, fix="audit the account with --aws", is_essential=False, is_tolerated=True
        )


def _is_in_subnets(own: Resource) -> bool:
    """Whether this function or endpoint runs only in the zones that its owner chose."""
    return bool(own.get("vpc_config")) or own.get("vpc_endpoint_type") not in (None, "Gateway")


def _stem(name: str) -> str:
    return re.sub(r"_v\d+$", "", name)


def _is_server(name: str) -> bool:
    return bool(_SERVER.search(_stem(name)))


def _may_serve(name: str) -> bool:
    if name.startswith("aws_"):
        return bool(_AWS_SERVES.search(name))
    return not _CONFIGURES.search(_stem(name))


def _summary(resources: Sequence[Resource]) -> str:
    """The first addresses. The instances of one block are counted, as in `aws_instance.web[*] (200)`."""
    blocks: dict[str, list[str]] = {}
    for one in resources:
        blocks.setdefault(_INDEX.sub("[*]", one.address), []).append(one.address)
    return listed([f"{block} ({len(some)})" if some[1:] else some[0] for block, some in blocks.items()], 3)
