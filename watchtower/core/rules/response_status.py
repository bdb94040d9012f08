"""When conditions replace the default check of a response's status.

Invariant: an error status fails the probe unless a condition names the status. So with `body contains Acme`
a branded 503 page is down, and with `status == 401` a 401 is up.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from watchtower.core.probing.conditions import Clause
from watchtower.core.settings import Service

_NAMED_BY: Final = {
    "status": ("status",),
    # This comes before the code, because NOT_SERVING has the code OK.
    "grpc.status": ("grpc.status",),
    "grpc.code": ("grpc.code", "grpc.status"),
    "dns.rcode": ("dns.rcode",),
    "exit": ("exit",),
}
"""The facts that hold a status, each with the fields that name it. The first that a response has counts."""
_CONNECTION_FAMILIES: Final = frozenset({"time", "cert", "ip", "reachable"})


def is_left_to_conditions(service: Service, facts: Mapping[str, object]) -> bool:
    """Whether the conditions alone judge the status among `facts`. Without `expect`, `warn` only adds."""
    status = _status_field(facts)
    lines = (*service.expect, *service.warn) if service.expect else ()
    return any(_names(clause, status) for line in lines for clause in line.clauses)


def accepting_condition(facts: Mapping[str, object]) -> str:
    """The condition that accepts the status among `facts`, such as `status == 401`; "" without a status."""
    status = _status_field(facts)
    return f"{status} == {facts[status]}" if status else ""


def _status_field(facts: Mapping[str, object]) -> str:
    return next((field for field in _NAMED_BY if field in facts), "")


def _names(clause: Clause, status: str) -> bool:
    if not status:  # a kind from another package may have its status in any field of the response
        return clause.field.partition(".")[0] not in _CONNECTION_FAMILIES
    expects_no_record = (clause.field, clause.op, clause.negated) == ("answers", "exists", True)
    return clause.field in _NAMED_BY[status] or expects_no_record
