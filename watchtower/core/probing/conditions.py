"""Evaluates `expect:` and `warn:` conditions against the facts of a probe, and describes failures.

config/ parses the text into a Condition. Facts come from untrusted services: evaluation never raises, and
values in messages are sanitized and truncated. A result that depends on truncated data is marked uncertain,
and so is a comparison that cannot apply to an object or list.

Other packages use conditions through this module.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final
from zlib import crc32

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.probing.clauses import (
    AGE_OPS,
    PATTERN_MAX,
    Absent,
    Clause,
    Condition,
    Outcome,
    Unmet,
    Value,
)
from watchtower.core.probing.comparisons import value_outcome
from watchtower.core.probing.excerpts import SHOWN_MAX, Match, shortened
from watchtower.core.probing.json_conditions import json_outcome
from watchtower.core.probing.json_paths import parse_path
from watchtower.core.probing.patterns import depends_on_end
from watchtower.core.probing.reasons import describe

__all__ = [
    "AGE_OPS",
    "PATTERN_MAX",
    "Clause",
    "Condition",
    "Outcome",
    "Repeated",
    "Unmet",
    "Value",
    "condition_name",
    "describe",
    "evaluate",
    "is_negative",
    "judge",
    "may_take_long",
]

_EQUALITY_OPS: Final = ("==", "in")
"""On truncated text these are uncertain when true, the other operators when false."""


class Repeated(Struct, frozen=True):
    """The values of a header that a response has several times."""

    values: tuple[str, ...]

    @property
    def joined(self) -> str:
        """The single header that means the same (RFC 9110, 5.3)."""
        return ", ".join(self.values)


def judge(condition: Condition, facts: Mapping[str, object]) -> Unmet | None:
    """None when the condition holds, else what was found: `answered in 2.31 s (limit 800 ms)`.

    `facts` holds `status` (int), `time`, `time.dns` and the like (seconds), `body` (str), `body.cut` (why
    that is not all of it), `json` (the parsed document; if there is none, `json.error` may say why),
    `header.<lower-case name>` (str), `cert.expires` (seconds left), `cert.issuer`, `ip`, `dns.rcode` (str),
    `answers` (tuple of str), `ttl` (seconds), `now` (Unix seconds); what a probe could not find is left out.
    Beside a fact, `<field>.unclear` says why it could not be read, `<field>.error` why there is none, and
    `<field>.note` adds context to the message, such as whose certificate it is. `<field>.searched` has
    the results of searches beyond the part of a text that was kept. Never raises.
    """
    outcomes = evaluate(condition, facts)
    return describe(condition, outcomes, facts, ()) if outcomes else None


def evaluate(condition: Condition, facts: Mapping[str, object]) -> list[Outcome]:
    """The outcome of each clause if none holds; otherwise nothing."""
    outcomes = []
    for clause in condition.clauses:
        outcome = _clause_outcome(clause, facts)
        if outcome.holds:
            return []
        outcomes.append(outcome)
    return outcomes


def may_take_long(condition: Condition) -> bool:
    """Whether it needs a limit on CPU time. All its paths are parsed here, and so outside that limit."""
    is_slow = False
    for clause in condition.clauses:
        is_slow |= _is_of_items(clause) or clause.op == "~"
    return is_slow


def _is_of_items(clause: Clause) -> bool:
    return clause.field.startswith("json") and parse_path(clause.field).is_plural


def is_negative(clause: Clause) -> bool:
    """Whether the clause only asserts absence, which takes a complete response to prove."""
    if _is_of_items(clause):
        return clause.negated and (clause.is_any or clause.op == "exists")
    return clause.negated != (clause.op == "!=")


def _clause_outcome(clause: Clause, facts: Mapping[str, object]) -> Outcome:
    is_json = clause.field.startswith("json")
    unclear = facts.get("json.unclear" if is_json else f"{clause.field}.unclear")
    if unclear:
        is_page = is_json and str(facts.get("body")).lstrip().startswith("<")
        return Outcome(None, why=f"cannot be read: {shortened(str(unclear))}", is_wrong_shape=is_page)
    if is_json:
        return json_outcome(clause, facts)
    actual = _fact(clause.field, facts)
    if isinstance(actual, Absent):
        is_wrong_shape = clause.field.startswith("health") and "health.error" in facts
        return Outcome(clause.negated and not actual.blind, actual, is_wrong_shape=is_wrong_shape)
    if isinstance(actual, Repeated):
        return _repeated_outcome(clause, actual, facts)
    return _text_outcome(clause, actual, facts)


def _fact(field: str, facts: Mapping[str, object]) -> object:
    fact = facts.get(field)
    if fact is not None:
        return fact
    if field.startswith("header."):
        return Absent(f"{field} is missing")
    if field.startswith("cert."):
        return Absent("no certificate", blind=True)
    if field == "value":
        return Absent("no value")
    why = facts.get(f"{field}.error")
    return Absent(shortened(str(why)) if why else f"{field} is not known", blind=True)


def _repeated_outcome(clause: Clause, actual: Repeated, facts: Mapping[str, object]) -> Outcome:
    """Evaluate a repeated header. One value must match; with `not` or `!=`, none may."""
    positive = replace(clause, negated=False, op="==" if clause.op == "!=" else clause.op)
    # A pattern stays within one value, or it would take the attributes of one cookie for those of another.
    is_literal = positive.op in ("==", "in", "contains")
    values = (*actual.values, actual.joined) if is_literal else actual.values
    results = [value_outcome(positive, value, facts) for value in values]
    best = max(results, key=lambda result: (result.holds is True, result.holds is None))
    holds = None if best.holds is None else best.holds != is_negative(clause)
    is_of_one = best.remark or (best.holds and len(actual.joined) > SHOWN_MAX)
    return replace(best, holds=holds) if is_of_one else Outcome(holds, actual.joined, best.why)


def _text_outcome(clause: Clause, actual: object, facts: Mapping[str, object]) -> Outcome:
    """Evaluate a fact that may be only the beginning of a text."""
    searched = facts.get(f"{clause.field}.searched")
    if isinstance(searched, dict) and clause in searched:
        return _searched_outcome(clause, actual, searched[clause])
    outcome, cut = value_outcome(clause, actual, facts), facts.get(f"{clause.field}.cut")
    if cut and clause.op not in AGE_OPS:
        is_there = outcome.holds != clause.negated
        if is_there is (clause.op in _EQUALITY_OPS) or (
            clause.op == "~" and depends_on_end(str(clause.value))
        ):
            return Outcome(None, why=f"was not read to its end: {shortened(str(cut))}")
    return outcome


def _searched_outcome(clause: Clause, actual: object, result: object) -> Outcome:
    """The outcome of a search beyond the part of a text that was kept."""
    if isinstance(result, str):
        return Outcome(None, why=f"cannot be searched: {result}")
    return Outcome(
        bool(result) != clause.negated, actual, match=result if isinstance(result, Match) else None
    )


def condition_name(place: int, warn: Sequence[Condition]) -> str:
    """Identifies a condition by what it tests, so that it stays the same when its limit is edited.

    The name is a checksum, because it goes into the ledger and a field may be of any length.
    """
    fields = [condition.clauses[0].field for condition in warn[: place + 1]]
    return f"{crc32(f'{fields[-1]} {fields.count(fields[-1])}'.encode(errors='replace')):08x}"
