"""Reads RDS, Aurora, DocumentDB and Neptune from a plan. Pure."""

from __future__ import annotations

from typing import Any, Final

from watchtower.audit.infrastructure.arguments import SPREAD, Arguments, Reader
from watchtower.audit.infrastructure.network import zone_of
from watchtower.aws.deployments import SEVERAL, Deployment, Zones, part_of
from watchtower.aws.known import without_rule
from watchtower.aws.terraform import Resource

_CLUSTERS: Final = ("aws_rds_cluster", "aws_docdb_cluster", "aws_neptune_cluster")
_SOURCES: Final = ("aws_db_instance", *_CLUSTERS)
_SUBNET_GROUPS: Final = ("aws_db_subnet_group", "aws_docdb_subnet_group")
_GLOBAL: Final = "global_cluster_identifier"


def _instance(read: Arguments, own: Resource) -> Deployment:
    if source := read.source(own, "replicate_source_db", *_SOURCES):
        return part_of("rds", own.address, source)
    is_multi_az = read.value(own, "multi_az", default=False)
    members = [own, *read.members(own, own.type, "replicate_source_db", *_SOURCES)]
    zones = Zones.of(map(zone_of, members)) if is_multi_az is False else SEVERAL if is_multi_az else Zones()
    return Deployment(
        kind="rds",
        name=own.address,
        members=None if is_multi_az is None else len(members) + is_multi_az,
        zones=read.in_subnet_group(own, "db_subnet_group_name", zones, *_SUBNET_GROUPS),
        is_automatic=is_multi_az,
        is_multi_az=is_multi_az,
        retention_days=_retention_days(read, own, 0),
        unjudged=without_rule(database_engine=own.get("engine")),
    )


def _cluster(read: Arguments, own: Resource) -> Deployment:
    if source := _source(read, own):
        return part_of("rds", own.address, source)
    members: int | None
    if read.is_set(own, "db_cluster_instance_class"):  # A Multi-AZ DB cluster creates its own instances.
        members, zones = 3, Zones(3)
    else:
        instances = read.members(own, f"{own.type}_instance", "cluster_identifier")
        members = (
            None
            if read.unknown
            else len(instances) and max(len(instances), 1 + _min_scaled_replicas(read, own))
        )
        pinned = [_pinned_zone(read, one) for one in instances] + [""] * ((members or 0) - len(instances))
        zones = Zones.of(pinned) if members else Zones()
        if members and zones.count is None and "" in pinned:
            zones = SEVERAL
            read.assumed.append(SPREAD)
    return Deployment(
        kind="rds",
        name=own.address,
        members=members,
        zones=read.in_subnet_group(own, "db_subnet_group_name", zones, *_SUBNET_GROUPS),
        is_automatic=True,
        retention_days=_retention_days(read, own, 1),
        unjudged=without_rule(
            database_engine=own.get("engine"),
            engine_mode=own.get("engine_mode"),
            scalability_type=own.get("cluster_scalability_type"),
        ),
    )


def _cluster_instance(read: Arguments, own: Resource) -> Deployment | None:
    source = read.source(own, "cluster_identifier", own.type.removesuffix("_instance"))
    return part_of("rds", own.address, source) if source else None


def _min_scaled_replicas(read: Arguments, own: Resource) -> int:
    """The minimum number of replicas that auto scaling maintains."""
    counts = (
        one.get("min_capacity") or 0
        for one in read.links.managed("aws_appautoscaling_target")
        if read.links.named(one, (one.get("resource_id") or "").removeprefix("cluster:"), own.type) is own
        or (one.is_unknown("resource_id") and read.links.one(one, "resource_id", own.type) is own)
    )
    return max(counts, default=0)


def _pinned_zone(read: Arguments, own: Resource) -> Any:
    """The zone that an instance is pinned to, or "" if it is not pinned.

    A field of `each.value` is traced to everything that the map refers to. If those are only ids and names,
    the field cannot hold a zone.
    """
    path = "availability_zone"
    if (
        own.is_unknown(path)
        and any(one.startswith("each.value.") for one in read.plan.references(own, path))
        and all(
            one.type.startswith("aws_") and "zone" not in one.type and field in ("id", "arn", "name")
            for one, field in read.plan.trace(own, path).sources
        )
    ):
        return ""
    return read.value(own, path, "")


def _retention_days(read: Arguments, own: Resource, default: int) -> Any:
    path = "backup_retention_period"
    if not read.is_set(own, path) and _is_restored(read, own):
        read.unknown.append(f"{path} is inherited from the restored database")
        return None
    return read.value(own, path, default)


def _is_restored(read: Arguments, own: Resource) -> bool:
    return read.is_set(own, "snapshot_identifier") or bool(own.get("restore_to_point_in_time"))


def _source(read: Arguments, own: Resource) -> str:
    """The replication source of a cluster, or "". A global cluster names its writer only once it exists."""
    whole_type = own.type.replace("_cluster", "_global_cluster")
    name = read.source(own, _GLOBAL, whole_type)
    whole = read.links.one(own, _GLOBAL, whole_type) if name else None
    listed = (whole and whole.get("global_cluster_members")) or ()
    if writer := next((str(one["db_cluster_arn"]) for one in listed if one.get("is_writer")), ""):
        found = read.links.named(own, writer, own.type)
        if found or own.get("arn") or not _seems_primary(read, own):  # Otherwise it replaces the writer.
            return "" if found is own else found.address if found else writer
    source = read.source(own, "replication_source_identifier", *_SOURCES)
    if source or not name:
        return source
    if whole and read.is_set(whole, "source_db_cluster_identifier"):
        source = read.source(whole, "source_db_cluster_identifier", own.type)
    else:
        is_managed = whole is not None and not whole.is_data
        clusters = read.owners(own.type, _GLOBAL, whole_type)[whole] if is_managed else [own]
        first = max(clusters, key=lambda one: (_seems_primary(read, one), len(_instances(read, one))))
        is_here = _seems_primary(read, first) or (is_managed and _instances(read, first))
        source = first.address if is_here else f"the global database {name}"
        if source != own.address:
            read.assumed.append(f"it is assumed to be a secondary of {source}")
    return "" if source == own.address else source


def _instances(read: Arguments, own: Resource) -> list[Resource]:
    return read.owners(f"{own.type}_instance", "cluster_identifier", own.type).get(own, [])


def _seems_primary(read: Arguments, own: Resource) -> bool:
    """Whether the cluster appears to be the primary of a global database.

    A secondary has no writer, and AWS refuses to create one with a master user or from a backup.
    """
    roles = [one.get("writer") for one in _instances(read, own)]
    if any(role is not None for role in roles) or (own.get("arn") and not roles):
        return any(roles)
    if own.get("source_region"):
        return False
    # Modules pass the user to a secondary too, behind a condition. Its value is then unknown.
    return bool(own.get("master_username")) or _is_restored(read, own)


READERS: Final[dict[str, Reader]] = {
    "aws_db_instance": _instance,
    **dict.fromkeys(_CLUSTERS, _cluster),
    **{f"{name}_instance": _cluster_instance for name in _CLUSTERS},
}
