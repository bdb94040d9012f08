"""The keys that put services and components on the dependency map, and the needs that follow from them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cache
from typing import Final

from msgspec.structs import replace

from watchtower.config.values import GROUPS_MAX, NeedType
from watchtower.core.keys import Key, ListOf, Section
from watchtower.core.schema.parts import Need, Part
from watchtower.core.settings import SERVICES_MAX
from watchtower.core.targets import Keys
from watchtower.core.values import line

ALL: Final = "all"
NEEDED_BY_ALL_MAX: Final = 50
PARTS_MAX: Final = SERVICES_MAX

COMPONENT: Final = Section(
    Part,
    Key(
        ListOf(NeedType(), GROUPS_MAX, single=(str, dict)),
        "services and components without which this one cannot work, see [needs](dependencies.md#needs)",
        name="needs",
    ),
    Key(
        ListOf(line(label="`all` or name"), PARTS_MAX),
        "services and components that cannot work without this one, see [needs](dependencies.md#needs)",
        name="needed_by",
    ),
    build=dict,
)
SERVICE_KEYS: Final = {name: key for name, key in COMPONENT.keys.items() if name != "kind"}
"""The kind of a service comes from its probe."""
PART_FIELDS: Final = frozenset(key.field for key in COMPONENT.keys.values())


def build_parts(services: Mapping[str, Keys], components: Mapping[str, Keys]) -> dict[str, Part]:
    """The parts for these entries. Other names are those of paused services, which are left out of needs."""
    entries = {**services, **components}
    parts = {}
    for name, entry in entries.items():
        if name in services and PART_FIELDS.isdisjoint(entry):
            parts[name] = Part(name=name, is_service=True)
            continue
        part = Part(
            name=name, **{field: entry[field] for field in entry.keys() & PART_FIELDS - {"needed_by"}}
        )
        groups = ((need, tuple(one for one in need.names if one in entries)) for need in part.needs)
        parts[name] = replace(
            part,
            is_service=name in services or part.kind == "service",
            needs=tuple(
                replace(need, names=names, at_least=min(need.at_least, len(names)))
                for need, names in groups
                if names
            ),
            failover_needs=tuple(one for one in part.failover_needs if one in entries),
        )
    needed_by = {name: entry["needed_by"] for name, entry in entries.items() if "needed_by" in entry}
    added: dict[str, dict[str, Need]] = {}
    for name, dependents in needed_by.items():
        for one in dependents:
            if one in parts and one != ALL:
                added.setdefault(one, {})[name] = Need(names=(name,))
    for name, needs in added.items():
        add_needs(parts, needs, [name])
    common = {name: Need(names=(name,)) for name, dependents in needed_by.items() if ALL in dependents}
    add_needs(parts, common, all_services(parts, common))
    return parts


def add_needs(parts: dict[str, Part], needs: Mapping[str, Need], dependents: Iterable[str]) -> None:
    """Add each need to the `dependents`, unless they name that part in their own needs, which win."""
    for name in dependents if needs else ():
        part = parts[name]
        own = {one for need in part.needs for one in need.names}
        parts[name] = replace(
            part, needs=(*part.needs, *(need for one, need in needs.items() if one not in own))
        )


def all_services(parts: Mapping[str, Part], common: Iterable[str]) -> list[str]:
    """What `all` means: every service but the `common` parts and what they need, so that no cycle arises."""
    exempt, ring = set[str](), set(common)
    while ring:
        exempt |= ring
        ring = {one for name in ring for need in parts[name].needs for one in need.names} - exempt
    return [name for name, part in parts.items() if part.is_service and name not in exempt]


def alerting_needs(parts: Mapping[str, Part], components: Mapping[str, Keys]) -> dict[str, tuple[Need, ...]]:
    """The needs of each service on other services only, since a component has no status.

    A component that is needed outright is replaced by its own needs. In a group it counts as up.
    """

    @cache
    def resolved(name: str) -> tuple[Need, ...]:
        needs: list[Need] = []
        for need in parts[name].needs:
            probed = tuple(one for one in need.names if one not in components)
            spare = len(need.names) - need.at_least
            if len(probed) > spare:
                needs.append(replace(need, names=probed, at_least=len(probed) - spare))
            if not spare:
                below = (one for member in need.names if member in components for one in resolved(member))
                needs += (replace(one, degraded=need.degraded) for one in below if not one.degraded)
        return tuple(dict.fromkeys(needs))

    return {
        name: resolved(name) if components else part.needs
        for name, part in parts.items()
        if name not in components
    }
