"""Reads the arguments of resources in a plan, and notes what is unknown or assumed about them. Pure."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any, Final

from msgspec.structs import replace

from watchtower.audit.infrastructure.network import Links
from watchtower.aws.deployments import Deployment, Zones
from watchtower.aws.terraform import Resource

SPREAD: Final = "members without a zone are assumed to be spread over zones by AWS"


class Arguments:
    """An argument reader. `unknown` and `assumed` collect notes on the deployment that is being read."""

    def __init__(self, links: Links) -> None:
        self.plan, self.links = links.plan, links
        self.unknown: list[str] = []
        self.assumed: list[str] = []
        self.owners = cache(self._find_owners)
        self.choices = cache(links.choices)

    def read(self, reader: Reader, resource: Resource) -> Deployment | None:
        """Run `reader` on a resource, and attach the notes that were collected meanwhile."""
        self.unknown, self.assumed = [], []
        found = reader(self, resource)
        return found and replace(found, unknown=tuple(self.unknown), assumed=(*found.assumed, *self.assumed))

    def is_set(self, resource: Resource, path: str) -> bool:
        """Whether the argument is configured.

        A plan also shows omitted and null arguments as known after apply.
        """
        if not resource.is_unknown(path):
            return resource.get(path) not in (None, "", [])
        if self.plan.expression(resource, path) is None:
            return not self.plan.has_configuration(resource)
        trace = self.plan.trace(resource, path)
        return bool(trace.sources) or not trace.is_complete or not self.plan.expression(resource, path)

    def seems_set(self, resource: Resource, path: str) -> bool:
        """Like `is_set`, for an argument that modules may set to null through a hidden local value."""
        if not self.is_set(resource, path):
            return False
        is_traced = resource.is_unknown(path) and resource.module and self.plan.references(resource, path)
        if is_traced and not self.plan.trace(resource, path).sources:
            self.assumed.append(f"{path} depends on a local value, and is assumed to be unset")
            return False
        return True

    def value(self, resource: Resource, path: str, default: Any) -> Any:
        """The value, `default` if it is not set, or None if it is unknown."""
        if not self.is_set(resource, path):
            return default
        return self.given(resource, path, default)

    def given(self, resource: Resource, path: str, default: Any) -> Any:
        """Like `value`, for an argument that the provider never computes. It may be in a dynamic block."""
        if resource.is_unknown(path):
            self.unknown.append(f"{path} is known only after apply")
            return None
        found = resource.get(path)
        if found is not None and not isinstance(found, type(default)):
            raise TypeError(path)
        return default if found is None else found

    def current(self, resource: Resource, *paths: str) -> list[str]:
        """The equivalent arguments among `paths` whose values are valid after the apply.

        An update changes the one that is configured. The others keep their old values in the plan.
        """
        changed = [
            path
            for path in paths
            if resource.is_changed(path) and (resource.get(path) or self.is_set(resource, path))
        ]
        return changed or list(paths)

    def members(self, owner: Resource, member_type: str, path: str, *types: str) -> list[Resource]:
        """The resources whose `path` refers to `owner`. `types` are the types that `path` can refer to."""
        owners = self.owners(member_type, path, *(types or (owner.type,)))
        self.unknown += (
            f"the plan does not show what {one.address} belongs to" for one in owners.get(None, ())
        )
        return owners.get(owner, [])

    def source(self, resource: Resource, path: str, *types: str) -> str:
        """The address of the resource that `path` names, or else the name; "" if it is not set."""
        if not self.is_set(resource, path):
            return ""
        found = self.links.one(resource, path, *types)
        if found and found is not resource:
            return found.address
        name = self.value(resource, path, "")
        return name if name and not resource.is_sensitive(path) else f"what {path} names"

    def in_subnet_group(self, resource: Resource, path: str, zones: Zones, *types: str) -> Zones:
        """Return `zones`, unless the subnet group is confined to a single zone."""
        group = self.links.one(resource, path, *types)
        allowed = self.links.zones(group, "subnet_ids", may_assume=False) if group else Zones()
        return allowed if allowed.count == 1 else zones

    def _find_owners(self, member_type: str, path: str, *types: str) -> dict[Resource | None, list[Resource]]:
        """Group members by the resource that they refer to.

        Those with an unknown owner are listed under None.
        """
        owners: dict[Resource | None, list[Resource]] = {}
        for one in self.links.managed(member_type):
            if self.is_set(one, path) and (
                (owner := self.links.one(one, path, *types)) or one.is_unknown(path)
            ):
                owners.setdefault(owner, []).append(one)
        return owners


Reader = Callable[[Arguments, Resource], Deployment | None]
