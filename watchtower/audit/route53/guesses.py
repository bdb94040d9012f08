"""Guesses which new health check a record uses, where a plan shows only several candidates. Pure.

A module that takes its records as one map hides the link. A guess allows the checks' settings to be
evaluated.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping

from msgspec.structs import replace

from watchtower.audit.route53.evidence import Route53Evidence, address_of, canonical
from watchtower.aws.alias_targets import API_GATEWAY, S3
from watchtower.aws.inventory import Inventory, Record, Zone, is_untraced
from watchtower.aws.partitions import region_of


def guess_checks(
    inventory: Inventory, candidates: Mapping[str, set[str]]
) -> tuple[Inventory, dict[str, str]]:
    """The inventory with the guesses applied, and their descriptions.

    Both mappings are keyed by record address.
    """
    evidence = Route53Evidence(inventory=inventory)
    waiting = [(zone, one) for zone in inventory.zones for one in zone.records if one.source in candidates]
    chosen, reasons = {}, {}
    for zone, record in waiting:
        if len(found := _checks_probing(evidence, zone, record, candidates[record.source])) == 1:
            chosen[record.source], reasons[record.source] = found.pop(), "which probes its target"
    uses = Counter(chosen.values())
    for zone, record in waiting:
        if record.source in chosen:
            continue
        group, ids = zone.group(record.name, record.type), candidates[record.source]
        free = {key for key in _top_level_checks(inventory, ids) if _may_probe(evidence, zone, record, key)}
        for other in (one for one in group if one is not record):
            free -= {chosen.get(other.source, other.check_id), *_checks_probing(evidence, zone, other, ids)}
        if free:
            *_, key = min((uses[key] > 0, -_likeness(record, key), key) for key in free)
            chosen[record.source], reasons[record.source] = key, "or one like it"
            uses[key] += 1
    zones = tuple(
        replace(
            zone, records=tuple(replace(r, check_id=chosen.get(r.source, r.check_id)) for r in zone.records)
        )
        for zone in inventory.zones
    )
    texts = {source: f"{source} is assumed to use {key}, {reasons[source]}" for source, key in chosen.items()}
    return replace(inventory, zones=zones), texts


def _hosts(inventory: Inventory, check_id: str) -> list[str]:
    return [canonical(one.address or one.fqdn) for one in inventory.family(check_id) if one.is_endpoint]


def _top_level_checks(inventory: Inventory, ids: set[str]) -> set[str]:
    """The checks that are not children of a calculated check in `ids`."""
    return ids - {child for key in ids for child in inventory.checks[key].children}


def _checks_probing(evidence: Route53Evidence, zone: Zone, record: Record, ids: set[str]) -> set[str]:
    """The checks that probe the record's target, or else a name that leads to it."""
    inventory, served = evidence.inventory, evidence.trail(zone, *record.targets).keys()
    found = {key for key in ids if set(map(canonical, record.targets)) & set(_hosts(inventory, key))} or {
        key for key in ids if served & evidence.trail(zone, *_hosts(inventory, key)).keys()
    }
    return _top_level_checks(inventory, found)


def _may_probe(evidence: Route53Evidence, zone: Zone, record: Record, check_id: str) -> bool:
    """Whether the check may probe the record's target, as far as the plan shows."""
    asked = evidence.ends(zone, *_hosts(evidence.inventory, check_id))
    if not asked or any(map(is_untraced, asked)):
        return True
    if all(map(address_of, asked)):
        return False
    if record.alias and record.alias.kind in (API_GATEWAY, S3) and region_of(record.alias.name):
        return region_of(record.alias.name) in map(region_of, asked)
    return any(map(is_untraced, evidence.ends(zone, *record.targets)))


def _likeness(record: Record, check_id: str) -> int:
    """The number of words, such as `primary`, that the names of the record and the check share."""
    own = f"{record.source} {record.set_id} {record.failover} {record.region}"
    first, second = (set(re.findall(r"[a-z0-9]+", text.lower())) for text in (own, check_id))
    return len(first & second)
