"""Plans with `placed N`: five peers, of which N probe each service, except for those that name theirs."""

from __future__ import annotations

from random import Random
from typing import Final

from msgspec.structs import replace
from simulation.plans import FAULTS_S, FIRST_S, SERVICES, Fault, Plan, Shape, names

from watchtower.config.placement import placed
from watchtower.core.settings import Settings

PEERS: Final = 5
ZONES: Final = {"a": "east", "b": "east", "c": "west", "d": "west"}
PINNED: Final = {"api": ("c", "d"), "node7": ("b", "c", "d")}
"""Peer a, which sends first without a majority, may probe neither."""


def with_placement(settings: Settings, shape: Shape) -> Settings:
    """The settings as the loader builds them from zones and `confirm.peers`."""
    peers = tuple(replace(peer, zone=ZONES.get(peer.name, "")) for peer in settings.cluster.peers)
    cluster = replace(settings.cluster, peers=peers)
    services = {
        one.name: placed(one, {"confirm": {"peers": PINNED.get(one.name, shape.placed)}}, {}, cluster)
        for one in settings.watched
    }
    return replace(settings, cluster=cluster, services=settings.services | services)


def may_probe(peer: str, service: str, shape: Shape) -> bool:
    """False if the service names other peers."""
    return not shape.placed or peer in PINNED.get(service, (peer,))


def placed_plan(plan: Plan) -> Plan:
    """The plan with `placed 3`. A service fails while peers are away for long, or its own are drained."""
    random = Random(f"placement {plan.seed}")  # noqa: S311 - a plan is repeated by its seed
    faults, lasts = list(plan.faults), plan.lasts or FAULTS_S
    if away := tuple(random.sample(names(PEERS), random.choice((0, 1, 2, 2)))):
        at, outage = round(random.uniform(FIRST_S, lasts / 2), 2), (random.choice(SERVICES), "refuses")
        faults.append(Fault(at=at, kind="switch-off", who=away, for_s=round(random.uniform(20, 100), 2)))
        faults.append(Fault(at=round(at + random.uniform(-2, 15), 2), kind="fail", who=outage, for_s=90.0))
    else:
        at = round(random.uniform(FIRST_S, lasts / 2), 2)
        faults += [Fault(at=at, kind="drain", who=(peer,), for_s=100.0) for peer in PINNED["api"]]
        faults.append(Fault(at=round(at + 5, 2), kind="fail", who=("api", "refuses"), for_s=90.0))
    ordered = tuple(sorted(faults, key=lambda one: one.at))
    return replace(plan, faults=ordered, lasts=lasts, shape=replace(plan.shape, placed=3))
