"""What redundancy means, for the audit, the plans of experiments and the live risk.

A part is *redundant* if it survives the loss of one of its servers without anybody's help.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Hashable, Iterable, Mapping
from typing import Final

from watchtower.core.probing import conditions
from watchtower.core.schema.parts import Part
from watchtower.core.settings import Service

REPLICATED_PROBES: Final = ("redis", "postgres", "mysql", "mongodb", "amqp", "rds", "elasticache", "nat")
"""The kinds of probe that can count replicas."""
MANAGED_PROBES: Final = ("postgres", "mysql")
"""These servers report a manual failover even if a manager such as Patroni would promote a replica."""
_STATEFUL: Final = (*REPLICATED_PROBES, "database", "cache", "broker", "queue", "storage", "nat_gateway")
_RESOURCE_KINDS: Final = {"postgres": "rds", "mysql": "rds", "redis": "elasticache"}
_LOOPBACK: Final = "localhost"


def is_stateful(part: Part) -> bool:
    """Whether the part needs a replica, because a fresh instance could not take its place."""
    return part.kind in _STATEFUL if part.stateful is None else part.stateful


def is_redundant(part: Part) -> bool:
    """Whether the part is redundant according to the configuration."""
    if part.is_service and len(part.zones) > 1 and not is_stateful(part):
        return True
    # The replicas of a service may come from a condition, which does not say who promotes one.
    return part.fails_over if part.is_probed else part.replicas > 0


def demands_failover(service: Service) -> bool:
    """Whether a condition fails unless the failover is automatic."""
    return _demands(service, "failover", ("automatic",), "manual")


def demands_zones(service: Service) -> bool:
    """Whether a condition fails if all members are in one zone."""
    return _demands(service, "zones", (2, 3), 1)


def _demands(service: Service, field: str, good: tuple[object, ...], bad: object) -> bool:
    return any(
        all(clause.field == field for clause in one.clauses)
        and any(conditions.judge(one, {field: value}) is None for value in good)
        and conditions.judge(one, {field: bad}) is not None
        for one in (*service.expect, *service.warn)
    )


# Databases in AWS


def is_in_rds(service: Service) -> bool:
    """Whether the host is an endpoint of RDS, where a server does not list the standby of Multi-AZ."""
    return host_of(service).endswith(".rds.amazonaws.com")


def resources_behind(services: Iterable[Service]) -> dict[str, str]:
    """For each database in AWS, the `rds:` or `elasticache:` service that knows its redundancy.

    That is the one with the identifier in its host name, or else the only one that it needs.
    """
    every = list(services)
    kinds = {one.name: one.kind for one in every if one.kind in _RESOURCE_KINDS.values()}
    in_rds = {one.target.instance(): one.name for one in every if one.kind == "rds"}
    found = {}
    for one in every:
        if one.kind not in _RESOURCE_KINDS:
            continue
        needed = (need.names[0] for need in one.needs if len(need.names) == 1 and not need.degraded)
        names = [name for name in needed if kinds.get(name) == _RESOURCE_KINDS[one.kind]]
        if is_in_rds(one):
            labels = host_of(one).split(".")  # identifier.account.region.rds.amazonaws.com
            by_host = in_rds.get(f"{labels[-4]}/{labels[0]}") or in_rds.get(labels[0])
            names = [by_host] if by_host else names
        if len(names) == 1:
            found[one.name] = names[0]
    return found


# Alternatives


def host_of(service: Service) -> str:
    """The host in one spelling, or "" if the service has none. Names are not resolved."""
    host = (service.target.endpoint() or ("", 0))[0].lower().removesuffix(".")
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        pass
    else:
        host = str(getattr(address, "ipv4_mapped", None) or address)
    if host not in (_LOOPBACK, "127.0.0.1", "::1"):
        return host
    return f"{_LOOPBACK} of {', '.join(service.voters)}" if service.is_pinned else _LOOPBACK


def on_one_server(names: Iterable[str], services: Mapping[str, Service]) -> list[list[str]]:
    """The sets of two or more of `names` that are one server, whatever their database, path or login."""
    by_server: dict[Hashable, list[str]] = {}
    for name in names:
        if name in services:
            by_server.setdefault(_server_of(services[name]), []).append(name)
    return [some for some in by_server.values() if len(some) > 1]


def _server_of(service: Service) -> Hashable:
    target = service.target
    if service.kind in ("rds", "elasticache", "nat", "route53"):
        return service.kind, target.instance()
    if endpoint := target.endpoint():
        # One Sentinel can name several primaries.
        return host_of(service), endpoint[1], getattr(target, "master", "")
    return service.name
