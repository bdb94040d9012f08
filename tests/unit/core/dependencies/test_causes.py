"""The dependency graph: what explains a failure, the deepest cause, and what a failure affects."""

from __future__ import annotations

from msgspec.structs import replace
from support.core.builders import service, settings

from watchtower.core.dependencies.causes import Causes, dependencies_of, dependents_of
from watchtower.core.model import Level
from watchtower.core.schema.parts import Need
from watchtower.core.settings import Settings


def one(*names: str, at_least: int = 1, degraded: str = "") -> Need:
    return Need(names=names, at_least=at_least, degraded=degraded)


def drawn(**needs: tuple[Need, ...]) -> Settings:
    """Settings with these services."""
    return settings(*(service(name, needs=some) for name, some in needs.items()))


SHOP = drawn(
    db=(),
    disk=(),
    pay_a=(),
    pay_b=(),
    pay_c=(),
    orders=(one("db"), one("disk")),
    shop=(one("orders"), one("pay_a", "pay_b"), one("pay_a", "pay_b", "pay_c", at_least=2)),
)


def roots(level: Level = Level.DOWN, **failing: Level) -> tuple[str, ...]:
    """The roots of the shop while these fail."""
    return Causes(SHOP.graph, failing).roots("shop", level)


def test_the_deepest_failing_need_is_the_root() -> None:
    """Only failing services are followed: a healthy one in between breaks the chain."""
    assert roots(orders=Level.DOWN, db=Level.DOWN) == ("db",)
    assert roots(orders=Level.DOWN) == ("orders",)
    assert roots(db=Level.DOWN) == ()
    assert roots(orders=Level.DOWN, db=Level.DOWN, disk=Level.DOWN) == ("db", "disk")


def test_a_degraded_dependency_explains_only_a_degraded_service() -> None:
    """A degraded need does not explain an outage; an outage explains anything."""
    assert roots(orders=Level.DEGRADED) == ()
    assert roots(Level.DEGRADED, orders=Level.PARTIAL) == ("orders",)
    assert roots(Level.PARTIAL, orders=Level.DOWN) == ("orders",)
    assert roots(orders=Level.DOWN, db=Level.DEGRADED) == ("orders",)


def test_a_group_explains_when_too_few_are_left() -> None:
    """any_of: none is left; k_of: fewer than k are."""
    assert roots(pay_c=Level.DOWN) == ()
    assert roots(pay_a=Level.DOWN, pay_b=Level.DEGRADED) == ()
    assert roots(pay_a=Level.DOWN, pay_c=Level.DOWN) == ("pay_a", "pay_c")
    assert roots(pay_a=Level.DOWN, pay_b=Level.DOWN) == ("pay_a", "pay_b")


def test_the_graph_is_made_once() -> None:
    assert SHOP.graph is SHOP.graph
    assert not replace(SHOP, services={}).graph.needs
    assert drawn(a=(), b=(one("a"),)).graph.dependents == {"a": ("b",)}


def test_depths_and_reach() -> None:
    assert SHOP.graph.depths == {"orders": 1, "shop": 2}
    assert dependencies_of(SHOP, "shop") == ("orders", "pay_a", "pay_b", "pay_c", "db", "disk")
    assert dependents_of(SHOP, "db") == ("orders", "shop")
    assert dependencies_of(SHOP, "db") == dependents_of(SHOP, "shop") == ()
