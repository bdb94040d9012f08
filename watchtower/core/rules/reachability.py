"""What the conditions on `reachable` demand of a service."""

from __future__ import annotations

from typing import Final

from watchtower.core.probing.conditions import Clause, Condition, judge
from watchtower.core.settings import Service

FIELD: Final = "reachable"


def is_tested(service: Service) -> bool:
    """Whether any condition has the field."""
    return any(clause.field == FIELD for line in service.expect + service.warn for clause in line.clauses)


def _demands_unreachable(clause: Clause) -> bool:
    """Whether the clause means `reachable == false`, however it is written."""
    return clause.field == FIELD and not _holds(clause, is_reachable=True)


def accepts_unreachable(line: Condition) -> bool:
    """Whether the condition holds without a connection. No other field does, not even with `not`."""
    return any(clause.field == FIELD and _holds(clause, is_reachable=False) for clause in line.clauses)


def may_be_unreachable(service: Service) -> bool:
    """Whether the service is not down while it cannot be reached."""
    if service.expect:
        return all(map(accepts_unreachable, service.expect))
    return any(map(accepts_unreachable, service.warn))


def must_be_unreachable(service: Service) -> bool:
    """Whether the service is down once it can be reached, whatever it answers."""
    return any(all(map(_demands_unreachable, line.clauses)) for line in service.expect)


def _holds(clause: Clause, *, is_reachable: bool) -> bool:
    return judge(Condition(text="", clauses=(clause,)), {FIELD: is_reachable}) is None
