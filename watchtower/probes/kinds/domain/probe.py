"""The domain probe. It evaluates the stored registration, so its interval causes no queries."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from watchtower.core.model import Opinion, ResultKind
from watchtower.probes.kinds.domain import DomainTarget
from watchtower.probes.kinds.domain.registries import Registries
from watchtower.probes.probe import Failure, Observation, ProbeRun

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

_WAIT_S: Final = 2.0
"""A slower answer is used by the next probe."""


async def probe(target: DomainTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Evaluate the stored registration. Without any, the result is unknown, and after a week a warning."""
    is_single = tools.folder is None
    wait_s = run.left_s() * 0.9 if is_single else min(run.left_s() / 4, _WAIT_S)
    known = await tools.shared(Registries).registration(target, wait_s)
    now_wall = tools.clock.now().wall
    warnings = known.warnings(now_wall) if known else {}
    if known is None or known.domain is None:
        text = f"not checked yet: {known.error if known else 'waiting for the registry'}"
        if warnings:
            result = Failure(Opinion.DEGRADED, ResultKind.CONDITION, warnings["unanswered"])
        else:
            result = Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, text)
        return Observation(text=text, kept={"finding": " ".join(warnings)}, failure=result)
    if any(clause.field == "domain.expires" for line in run.warn for clause in line.clauses):
        warnings.pop("expiring", None)
    outage, status = known.outage(), ", ".join(known.domain.statuses)
    last_error = f"; the last query failed: {known.error}" if known.error else ""
    return Observation(
        text=known.expiry(now_wall) + last_error,
        facts={
            # Measure from the time of the answer, so that an unresponsive registry cannot fail a condition.
            "domain.expires": known.expires_wall - known.read_wall if known.expires_wall else math.inf,
            "domain.status": status,
        },
        kept={
            "finding": "outage" if outage else " ".join(warnings) or "condition",
            "domain.status": status,
            "domain.answered_at": known.answered_wall,
            **({"domain.expires_at": known.expires_wall} if known.expires_wall else {}),
        },
        failure=Failure(Opinion.DOWN, ResultKind.CONDITION, outage) if outage else None,
        warnings=tuple(warnings.values()),
    )
