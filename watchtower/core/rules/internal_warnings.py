"""Which warnings are internal: about an expiry or about redundancy, which no customer can notice.

The invariant: a service counts as operational for customers only if every failing condition is known to be
internal. Whatever else fails at the same time is published.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from typing import Final

from watchtower.core.model import (
    DOWN_FOR_SOME,
    OF_THE_PROBE,
    SOME_REQUESTS_FAIL,
    Evidence,
    Incident,
    Level,
    Opinion,
    Vote,
)
from watchtower.core.probing import redundancy
from watchtower.core.probing.clauses import EXPIRY_FIELDS
from watchtower.core.probing.conditions import Condition, condition_name
from watchtower.core.settings import Service

FIELDS: Final = frozenset(
    (
        *EXPIRY_FIELDS,
        *redundancy.FIELDS,
        *("nameservers", "zones", "multi_az", "cross_zone", "backup.age", "backup.retention"),
    )
)
_MILD: Final = (Level.DEGRADED, Level.PARTIAL)
_FAILING: Final = (Opinion.DOWN, Opinion.DEGRADED)


def is_by_votes(
    service: Service, level: Level | None, votes: Iterable[Vote], voter_count: int, incident: Incident | None
) -> bool:
    """True if the service would be up without its internal warnings."""
    if level not in _MILD or not _failing_conditions(incident).isdisjoint(
        (DOWN_FOR_SOME, SOME_REQUESTS_FAIL)
    ):
        return False
    failing = [vote for vote in votes if vote.opinion in _FAILING]
    others = [vote for vote in failing if not _is_internal(service, vote.conditions or (), vote)]
    # A minority that sees it down changes no status at first. If that lasts, it is DOWN_FOR_SOME.
    may_pass = all(vote.suspect or vote.opinion is Opinion.DOWN for vote in others)
    tolerated = voter_count // 2 if may_pass and level is Level.DEGRADED else 0
    return len(others) <= tolerated and len(others) < len(failing)


def is_by_incident(service: Service, incident: Incident) -> bool:
    """The same by the ledger alone, for a peer that has no status yet."""
    conditions = _failing_conditions(incident)
    seen = next((one for one in incident.evidence if one.opinion is Opinion.DEGRADED), None)
    return incident.level in _MILD and seen is not None and _is_internal(service, conditions, seen)


def _failing_conditions(incident: Incident | None) -> set[str]:
    return incident.course.failing_conditions if incident and incident.course else set()


def _is_internal(service: Service, conditions: Collection[str], seen: Vote | Evidence) -> bool:
    if seen.opinion is not Opinion.DEGRADED or not conditions:
        return False
    internal = _internal_names(service.warn)
    findings = (seen.finding or "").split(" ")
    if all(re.fullmatch(service.target.internal_findings, finding) for finding in findings):
        internal.add(OF_THE_PROBE)
    return internal.issuperset(conditions)


def _internal_names(warn: Sequence[Condition]) -> set[str]:
    return {
        condition_name(place, warn)
        for place, condition in enumerate(warn)
        if all(clause.field in FIELDS for clause in condition.clauses)
    }
