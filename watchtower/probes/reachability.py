"""The fact `reachable`, for all kinds of probes: whether the service has accepted a connection.

Both values need evidence. A probe that did not get as far as trying every address has neither.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from watchtower.core.model import Basis, Opinion, ResultKind
from watchtower.core.rules.reachability import (
    FIELD,
    accepts_unreachable,
    may_be_unreachable,
    must_be_unreachable,
)
from watchtower.core.settings import Service
from watchtower.probes.probe import Failure, Observation, ProbeRun

_AFTER_CONNECTING: Final = (ResultKind.RESET, ResultKind.TLS)
"""A server can cause these before the probe has noticed that it is connected."""


def with_reachability(service: Service, observed: Observation, run: ProbeRun) -> Observation:
    """The observation with the fact `reachable`, or with the result if that fact alone decides it."""
    failure = observed.failure
    if run.is_reached or (failure and failure.kind in _AFTER_CONNECTING and not run.by_proxy):
        return _reached(service, observed)
    if failure is None:
        facts = {**observed.facts, f"{FIELD}.unclear": "the error status may come from the proxy"}
        return replace(
            observed, facts=facts, default=None if may_be_unreachable(service) else observed.default
        )
    if not may_be_unreachable(service) or failure.opinion is Opinion.UNKNOWN:
        return observed
    if why := _missing_evidence(service, failure, run):
        text = f"cannot tell whether it is reachable: {why}"
        return replace(observed, failure=Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, text))
    return replace(observed, failure=_unreached(service, failure), kept={**observed.kept, FIELD: "false"})


def _reached(service: Service, observed: Observation) -> Observation:
    failure = observed.failure
    if must_be_unreachable(service):
        text = f"reachable, but must not be: {(failure or observed).text}"
        failure = Failure(Opinion.DOWN, ResultKind.CONDITION, text)
        observed = replace(observed, cause=None)  # its failing components are not the problem
    elif failure is not None:
        failure = replace(failure, text=f"reachable: {failure.text}")
    facts, kept = {**observed.facts, FIELD: True}, {**observed.kept, FIELD: "true"}
    return replace(observed, failure=failure, facts=facts, kept=kept)


def _unreached(service: Service, failure: Failure) -> Failure:
    """The result without a connection. Warnings about the response do not apply then."""
    warnings = (line for line in service.warn if any(clause.field == FIELD for clause in line.clauses))
    if not all(map(accepts_unreachable, warnings)):
        return replace(failure, opinion=Opinion.DEGRADED)
    text = f"not reachable, as expected: {failure.text}"
    return Failure(Opinion.UP, ResultKind.OK, text, basis=Basis.ABSENCE)


def _missing_evidence(service: Service, failure: Failure, run: ProbeRun) -> str:
    """Why the failure does not show that the service is unreachable, or ""."""
    if failure.untried and not run.by_proxy:
        # It comes first, because a long reason is cut.
        return f"{failure.untried}; {failure.text.replace(f'; {failure.untried}', '')}"
    if run.by_proxy or not failure.is_unanswered:
        return failure.text
    if failure.kind is ResultKind.TIMEOUT and service.target.may_ignore_probes:
        return f"an open port may be silent too; {failure.text}"
    if failure.kind is ResultKind.TIMEOUT and run.times()["time.dns"] + run.overhead_s > run.budget_s / 2:
        return "most of the timeout had passed before the probe could connect"
    return ""
