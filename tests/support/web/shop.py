"""A made-up cluster that watches a small shop, whose map has every sort of part and need."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace
from support.cli.config_files import THREE_PEERS, load_text
from support.web.fleet import fail
from support.web.world import World, settings

from watchtower.core.model import Level
from watchtower.core.probing.redundancy import RedundancyLoss

_FILE = """\
components:
  nat: {kind: nat_gateway, zone: eu-west-1a, owner: network, mitigation: <b>a second one</b> is ordered}
  deploy: {kind: pipeline, people: [ann]}
services:
  redis: {url: "redis://redis.test", warn: [replicas >= 1], owner: data}
  pay-a: tcp://a.test:1
  pay-b: {url: "tcp://b.test:1", needs: nat}
  shop:
    url: http://shop.test
    needs: [{service: redis, degraded: carts from the database}, {any_of: [pay-a, pay-b]}]
  login: {url: "http://login.test", needs: redis}
  api: {url: "http://api.test", needs: [login, redis]}
  search: {url: "http://search.test", needs: [redis, nat]}
  blog: http://blog.test
"""


def shop(folder: Path, more: int = 0) -> World:
    """A shop in which all services are up. `more` services form a tree of dependents of redis."""
    tree = (
        f"  app-{at}: {{url: 'tcp://app.test:1', needs: {f'app-{at // 20}' if at >= 50 else 'redis'}}}\n"
        for at in range(more)
    )
    loaded = load_text(folder, THREE_PEERS + _FILE + "".join(tree))
    return World(replace(settings(*loaded.watched), parts=loaded.parts))


def lose_replica(made: World, name: str = "redis", level: Level = Level.DEGRADED) -> World:
    """The last replica is gone."""
    fail(made, name, "0 replicas, minimum 1", level, finding=RedundancyLoss.NO_REPLICA)
    return made
