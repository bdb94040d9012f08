"""Decides whether what a probe observed is a failure, and for which reason.

The order of precedence is: failure, default expectation, `expect`, `warn`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from watchtower.core.formatting import clean
from watchtower.core.model import EVIDENCE_TEXT_MAX, OF_THE_PROBE, Basis, Opinion, ResultKind
from watchtower.core.probing.clauses import AGE_OPS, EXPIRY_FIELDS
from watchtower.core.probing.conditions import Clause, Condition, Unmet, condition_name
from watchtower.core.probing.health import is_implied
from watchtower.core.rules.response_status import accepting_condition, is_left_to_conditions
from watchtower.core.settings import Service
from watchtower.probes.probe import (
    ConditionTimeoutError,
    Failure,
    Observation,
    unmet,
)

UNMET_MAX: Final = 2_000
CONDITIONS_MAX: Final = 16
"""The limit of failing conditions that a vote names."""
LOGIN_FACT: Final = "login.host"
"""Marks a result that is unknown because of a login, or up although only that was seen."""
_HOST_MAX: Final = 40


def failure_of(
    service: Service, observed: Observation, now_wall: float, secrets: Sequence[str]
) -> Failure | None:
    """Why the observation is not a success, or None. Raises ConditionTimeoutError."""
    if observed.failure is not None:
        return observed.failure
    if observed.default is not None and not is_left_to_conditions(service, observed.facts):
        return _default_failure(service, observed, observed.default, now_wall, secrets)
    if not (service.expect or service.warn or observed.warnings):
        return None
    facts = {"now": now_wall, **observed.facts}
    try:
        failed = unmet(service.expect, facts, secrets)
    except ConditionTimeoutError:
        if observed.is_server_error and observed.default:
            return observed.default
        raise
    if failed:
        opinion, basis = Opinion.DOWN, _basis(failed, service.expect, facts, secrets)
        if any(one.is_certain for one in failed):
            with contextlib.suppress(ConditionTimeoutError):  # warnings no longer change the result
                said = {one.found for one in failed}
                failed += [one for one in unmet(service.warn, facts, secrets) if one.found not in said]
    else:
        failed = [*map(Unmet, observed.warnings), *unmet(service.warn, facts, secrets)]
        if not failed:
            return None
        opinion, basis = Opinion.DEGRADED, _basis(failed, service.warn, facts, secrets)
    failure = _condition_failure(_with_error_status(failed, service, observed), opinion, basis)
    warnings = failed if opinion is Opinion.DEGRADED else ()
    places = (one.place for one in warnings if one.is_certain)
    names = {OF_THE_PROBE if place is None else condition_name(place, service.warn) for place in places}
    return replace(failure, conditions=tuple(sorted(names))[:CONDITIONS_MAX])


def _default_failure(
    service: Service, observed: Observation, default: Failure, now_wall: float, secrets: Sequence[str]
) -> Failure:
    """The failure for a status that no condition names. It explains an error page better than they do."""
    if not service.expect or observed.is_server_error:
        return default
    facts = {"now": now_wall, **observed.facts}
    try:
        failed = unmet(service.expect, facts, secrets)
    except ConditionTimeoutError:
        return default
    if any(one.is_certain for one in failed):
        if default.opinion is Opinion.DOWN:
            # The kind tells a Route 53 probe that this is more than a root without a page.
            return replace(default, kind=ResultKind.CONDITION)
        return _condition_failure(failed, Opinion.DOWN, _basis(failed, service.expect, facts, secrets))
    condition = accepting_condition(facts)
    if failed or not condition or default.opinion is not Opinion.DOWN:
        return default
    return replace(default, text=_with_hint(default.text, f"if that is intended, expect `{condition}`"))


def _with_hint(text: str, hint: str) -> str:
    return f"{clean(text, EVIDENCE_TEXT_MAX - len(hint) - 2)}; {hint}"


def failure_at_login(
    service: Service, host: str, observed: Observation, now_wall: float, secrets: Sequence[str]
) -> Failure:
    """Like `failure_of`, for a probe that has ended at the login of `host`, whether or not that works.

    Conditions on more than the status still count: they may be about the certificate, or about this login.
    """
    if observed.failure is None:
        expect = tuple(line for line in service.expect if any(one.field != "status" for one in line.clauses))
        answered = replace(observed, default=None)
        if failure := failure_of(replace(service, expect=expect), answered, now_wall, secrets):
            return failure
    text = (
        f"redirects to {clean(host, _HOST_MAX)}, probably a login: "
        "set a path without one in watchtower/path or `url`, or else `login_page: up`"
    )
    return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, text)


def success_at_login(observed: Observation, host: str) -> Failure:
    """The outcome of a probe that has succeeded at the login of `host`, and has seen nothing behind it."""
    text = (
        f"HTTP {observed.kept['status']:.0f}, but only the login at {clean(host, _HOST_MAX)} was seen: "
        "probe a path without a login, or set `login_page: up`"
    )
    return Failure(Opinion.UP, ResultKind.OK, text)


def _with_error_status(failed: list[Unmet], service: Service, observed: Observation) -> list[Unmet]:
    """`failed` with the status of an error page instead of the conditions that cannot apply to that page."""
    if observed.default is None or not any(one.is_wrong_shape for one in failed):
        return failed
    others = [one for one in failed if not one.is_wrong_shape]
    if any(one.is_of_status and one.is_certain for one in others):
        return others
    is_tested = any(clause.field == "status" for line in service.expect for clause in line.clauses)
    is_expected = is_tested and not observed.is_server_error and not any(one.is_of_status for one in failed)
    return failed if is_expected else [Unmet(observed.default.text), *others]


def _basis(
    failed: Sequence[Unmet], conditions: Sequence[Condition], facts: Mapping[str, Any], secrets: Sequence[str]
) -> Basis:
    """The aspect that the `failed` conditions test. A condition on content outweighs all others."""
    left = {one for one in failed if one.is_certain}
    for basis in (Basis.TRANSPORT, Basis.DATE) if left else ():
        alike = [one for one in conditions if basis in map(_basis_of, one.clauses)]
        with contextlib.suppress(ConditionTimeoutError):  # another condition has certainly failed
            left.difference_update(unmet(alike, facts, secrets))
        if not left:
            return basis
    return Basis.CONTENT


def _basis_of(clause: Clause) -> Basis:
    if clause.field.partition(".")[0] in ("time", "lost"):
        return Basis.TRANSPORT
    return Basis.DATE if clause.op in AGE_OPS or clause.field in EXPIRY_FIELDS else Basis.CONTENT


def _condition_failure(failed: Sequence[Unmet], opinion: Opinion, basis: Basis) -> Failure:
    """The failure for unmet conditions. Uncertain ones count only if no other fails."""
    certain = [clean(one.text) for one in failed if one.is_certain]
    texts = certain or [clean(one.text) for one in failed]
    every = "\n".join(texts)[:UNMET_MAX] if len(texts) > 1 else ""
    if not certain:
        return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, _as_many_as_fit(texts), every)
    return Failure(opinion, ResultKind.CONDITION, _as_many_as_fit(texts), every, basis)


def with_cause(reason: Failure, cause: Failure) -> Failure:
    """Add the failing components to a failure. If they explain it, they replace what repeats them."""
    if reason.kind is not ResultKind.CONDITION or f": {cause.text}" in (reason.unmet or reason.text):
        return reason
    texts = (reason.unmet or reason.text).split("\n")
    if reason.basis is Basis.CONTENT and cause.opinion in (Opinion.DOWN, reason.opinion):
        texts = [cause.text, *(text for text in texts if not is_implied(text, cause.text))]
    else:
        texts.insert(1, cause.text)
    return replace(reason, text=_as_many_as_fit(texts), unmet=reason.unmet or reason.text)


def _as_many_as_fit(texts: Sequence[str]) -> str:
    """Join as many texts as fit, as in `status 500 (expected 200) (and 3 more)`."""
    for left_out in range(len(texts)):
        more = f" (and {left_out} more)" if left_out else ""
        text = "; ".join(texts[: len(texts) - left_out]) + more
        if len(text) <= EVIDENCE_TEXT_MAX:
            return text
    return clean(texts[0], EVIDENCE_TEXT_MAX - len(more)) + more
