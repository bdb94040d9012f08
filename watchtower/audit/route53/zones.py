"""The rules that check whether DNS leads to a hosted zone and to its records. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from watchtower.audit.route53.evidence import Findings, Group, Route53Evidence, UncheckedRules, violation
from watchtower.aws.inventory import Zone, is_placeholder, served_by
from watchtower.core.model import Severity


def mark_unused(evidence: Route53Evidence) -> None:
    """Mark the public zones that receive no queries. Parents go first, because they delegate the children."""
    evidence.inventory = replace(evidence.inventory, unused=())
    for zone in sorted(evidence.inventory.zones, key=lambda one: len(one.name)):
        found = _at_parent(evidence, zone) if zone.nameservers and not zone.is_private else None
        if isinstance(found, tuple) and zone not in served_by(
            [zone, *_same_name_zones(evidence, zone)], found
        ):
            evidence.inventory = replace(evidence.inventory, unused=(*evidence.inventory.unused, zone.id))


def is_leftover(evidence: Route53Evidence, group: Group) -> bool:
    """Whether these records are never served, because the zone in use has its own failover of that name."""
    zone = group.zone
    if zone.is_private or (zone.id not in evidence.inventory.unused and not zone.cut(group.name)):
        return False
    home = evidence.inventory.zone_of(group.name, is_public=True)
    records = home.group(group.name, group.type) if home and not home.cut(group.name) else ()
    return bool(home and records and Group(home, group.name, group.type, records).is_failover)


def judge_zone(evidence: Route53Evidence, zone: Zone, *, has_groups: bool) -> Findings:
    """Check the delegation and the providers of a zone. An unused duplicate without failovers is harmless."""
    if zone.is_private or not zone.name:
        return
    if zone.id in evidence.inventory.unused and not has_groups and (used := _same_name_zones(evidence, zone)):
        reason = f"nobody queries hosted zone {zone.id}: DNS delegates {zone.name} to {used[0].id}"
        proof = f"zone {used[0].id} has {', '.join(used[0].nameservers)}"
        yield violation("R19", Severity.INFO, reason, proof, "delete it before somebody edits the wrong zone")
        return
    yield from _delegation(evidence, zone)
    yield from _providers(zone)


def judge_reach(evidence: Route53Evidence, group: Group) -> Findings:
    """Check that queries for the name reach the zone that has its records."""
    zone = group.zone
    if zone.is_private or not zone.name:
        return
    if cut := zone.cut(group.name):
        yield violation(
            "R19",
            Severity.CRITICAL,
            f"these records are never served: {zone.name} delegates {cut} to other nameservers",
            f"{cut} has NS records for {', '.join(zone.ns_values(cut))}",
            f"move the records to the zone {cut}",
        )
    if not group.is_failover or zone.id in evidence.inventory.unused:
        return
    if others := _same_name_zones(evidence, zone):
        ids = " or ".join(sorted(one.id for one in (zone, *others)))
        yield UncheckedRules(
            ("R19",), f"cannot tell whether DNS delegates {zone.name} to {ids}", is_assumption=True
        )
    elif (parent := _parent(evidence, zone)) and not parent.cut(zone.name):
        if is_placeholder(zone.id):
            reason = f"the plan has no NS records for {zone.name} in {parent.name}"
            yield UncheckedRules(("R19",), reason, is_assumption=True)
        elif not evidence.is_terraform and not isinstance(_at_parent(evidence, zone), tuple):
            reason = f"{zone.name} is not delegated if the empty hosted zone {parent.name} is in use"
            yield UncheckedRules(("R19",), reason, is_assumption=True)


def _same_name_zones(evidence: Route53Evidence, zone: Zone) -> list[Zone]:
    """The other public zones with the same name that may be in use."""
    return [
        one
        for one in evidence.inventory.zones
        if one.name == zone.name
        and not one.is_private
        and one.id not in (zone.id, *evidence.inventory.unused)
    ]


def _parent(evidence: Route53Evidence, zone: Zone) -> Zone | None:
    parent = evidence.inventory.zone_of(zone.name.partition(".")[2], is_public=True)
    return parent if parent and parent.name and not _same_name_zones(evidence, parent) else None


def _at_parent(evidence: Route53Evidence, zone: Zone) -> tuple[str, ...] | UncheckedRules | None:
    """The NS records at the parent: from DNS, or else from a parent zone in the inventory."""
    seen, parent = evidence.delegations.get(zone.name), _parent(evidence, zone)
    if isinstance(seen, tuple) or parent is None:
        return seen
    if not evidence.is_terraform and not parent.cut(zone.name):  # a plan need not have all records
        # Route 53 creates an empty zone for each domain that it registers, whoever serves it later.
        is_empty = all(one.name == parent.name and one.type in ("NS", "SOA") for one in parent.records)
        return seen if is_empty else ()
    values = parent.ns_values(zone.name)
    return values if values and not any(map(is_placeholder, values)) else seen


def _delegation(evidence: Route53Evidence, zone: Zone) -> Findings:
    found = _at_parent(evidence, zone)
    if isinstance(found, UncheckedRules):
        yield found
    if not isinstance(found, tuple) or not zone.nameservers or set(found) == set(zone.nameservers):
        return
    # A second provider, or white-label names for Route 53's servers, are intended if the zone lists them too.
    is_listed = set(found) == set(zone.ns_values(zone.name))
    if is_listed and evidence.trail(zone, *found).keys() & evidence.trail(zone, *zone.nameservers).keys():
        return
    yield violation(
        "R19",
        Severity.CRITICAL,
        f"the delegation of {zone.name} differs from the nameservers of its hosted zone"
        if found
        else f"{zone.name} is not delegated: nobody queries its hosted zone",
        f"the parent names {', '.join(sorted(found)) or 'no nameserver'}; "
        f"zone {zone.id} has {', '.join(zone.nameservers)}",
        "enter the hosted zone's nameservers at the registrar or in the parent zone",
    )


def _providers(zone: Zone) -> Findings:
    servers = zone.ns_values(zone.name) or zone.nameservers
    if all(".awsdns-" in server or server in zone.nameservers for server in servers):
        yield violation(
            "R22",
            Severity.INFO,
            "Route 53 is the only DNS provider of this zone",
            f"its nameservers are {', '.join(servers) or 'those of Route 53'}",
            "serve the zone from a second provider too, or accept the risk",
        )
