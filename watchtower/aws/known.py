"""The engines, modes and states for which there are rules. A test compares them with botocore's. Pure."""

from __future__ import annotations

from typing import Final

KNOWN: Final = {
    "database engine": (
        "aurora", "aurora-mysql", "aurora-postgresql", "custom-oracle-ee", "custom-oracle-ee-cdb",
        "custom-oracle-se2", "custom-oracle-se2-cdb", "custom-sqlserver-dev", "custom-sqlserver-ee",
        "custom-sqlserver-se", "custom-sqlserver-web", "db2-ae", "db2-ce", "db2-se", "docdb", "mariadb",
        "mysql", "neptune", "oracle-ee", "oracle-ee-cdb", "oracle-se2", "oracle-se2-cdb", "postgres",
        "sqlserver-dev-ee", "sqlserver-ee", "sqlserver-ex", "sqlserver-se", "sqlserver-web",
    ),
    "engine mode": ("provisioned", "parallelquery", "global"),
    "scalability type": ("standard",),
    "cache engine": ("memcached", "redis", "valkey"),
    "cluster mode": ("enabled", "disabled", "compatible"),
    "failover state": ("enabled", "disabled", "enabling", "disabling"),
    "zone mode": ("single-az", "cross-az", "singleaz", "multiaz"),
    "availability mode": ("zonal", "regional"),
    "zone provisioning": ("enabled", "disabled"),
    "balancer type": ("application", "network", "gateway"),
    "balancer state": ("active", "provisioning", "active_impaired", "failed"),
    "target type": ("instance", "ip", "lambda", "alb"),
    "target state": (
        "initial", "healthy", "unhealthy", "unhealthy.draining", "unused", "draining", "unavailable",
    ),
    "broker engine": ("activemq", "rabbitmq"),
    "deployment mode": ("single_instance", "active_standby_multi_az", "cluster_multi_az"),
    "broker state": (
        "creation_in_progress", "creation_failed", "deletion_in_progress", "running", "reboot_in_progress",
        "critical_action_required", "replica",
    ),
    "cluster type": ("provisioned", "serverless"),
    "broker distribution": ("default",),
    "cluster state": (
        "active", "creating", "deleting", "failed", "healing", "maintenance", "rebooting_broker", "updating",
    ),
    "search engine": ("opensearch", "elasticsearch"),
    "domain mode": ("general", "optimized"),
    "domain state": (
        "creating", "active", "modifying", "upgradingengineversion", "updatingservicesoftware", "isolated",
        "deleting",
    ),
}  # fmt: skip
"""The values are in lower case, because the API and Terraform both use several spellings."""


def without_rule(**values: str | None) -> str:
    """The reason why these values cannot be evaluated, or "". A missing value means the AWS default."""
    for key, value in values.items():
        what = key.replace("_", " ")
        if value and value.lower() not in KNOWN[what]:
            return f"the audit has no rule for the {what} {value}"
    return ""
