"""What each operator means for a scalar and for the records of a DNS answer."""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Mapping
from itertools import zip_longest
from typing import Final

from watchtower.core.probing import dns_records
from watchtower.core.probing.ages import age_outcome
from watchtower.core.probing.clauses import (
    AGE_OPS,
    PATTERN_MAX,
    SEARCH_OPS,
    Clause,
    Outcome,
)
from watchtower.core.probing.excerpts import Match
from watchtower.core.probing.patterns import Span, match_span, narrowed, searches
from watchtower.core.probing.scalars import as_number, as_tuple, plain

SEARCHED_MAX: Final = 1_048_576
"""How many characters a regular expression searches; the caller also limits its time."""
_TRUE: Final = ("true", "t", "1", "yes", "on")
_FALSE: Final = ("false", "f", "0", "no", "off")
_ORDERS: Final[dict[str, Callable[[float, float], bool]]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


def value_outcome(clause: Clause, actual: object, facts: Mapping[str, object]) -> Outcome:
    """Apply the clause, with its `not`, to a value that is there."""
    if clause.op in AGE_OPS:
        return age_outcome(clause, actual, facts)
    if clause.op in SEARCH_OPS:
        match = find_match(clause, actual)
        is_cut = match is None and clause.field == "answers" and _is_inside_word(clause, actual)
        remark = ", which has it only within a word; `~` finds that" if is_cut else ""
        return Outcome((match is not None) != clause.negated, actual, remark=remark, match=match)
    return Outcome(_compare(clause, actual) != clause.negated, actual)


def _is_inside_word(clause: Clause, records: object) -> bool:
    return clause.op == "contains" and any(plain(clause.value) in plain(one) for one in as_tuple(records))


def _compare(clause: Clause, actual: object) -> bool:
    wanted = clause.value
    if clause.field == "ip" and clause.op == "in":
        return dns_records.is_in_network(actual, dns_records.parse_networks(wanted))
    if clause.op in {"==", "!="}:
        return _is_equal(clause.field, actual, wanted, clause.literal) == (clause.op == "==")
    if clause.op == "in":
        return _is_one_of(clause, actual)
    if clause.op == "exists":
        return actual != ()
    left, right = as_number(actual), as_number(wanted)
    return left is not None and right is not None and _ORDERS[clause.op](left, right)


def _is_equal(field: str, actual: object, wanted: object, literal: str) -> bool:
    """Test equality. JSON strings compare as text; a header or query result may be a number or boolean."""
    is_typed = field.startswith("json")
    if field == "ip" and isinstance(actual, str):
        return dns_records.normalized(actual.partition("%")[0]) == dns_records.normalized(wanted)
    if isinstance(actual, str) and literal and (is_typed or actual == literal):
        return actual == literal
    if isinstance(wanted, bool) and not is_typed and not isinstance(actual, bool):
        return plain(actual).lower() in (_TRUE if wanted else _FALSE)
    return _equals(actual, wanted)


def _equals(actual: object, wanted: object) -> bool:
    if isinstance(actual, tuple):
        return dns_records.are_equal(actual, as_tuple(wanted))
    if isinstance(wanted, tuple):
        return len(wanted) == 1 and _equals(actual, wanted[0])
    if isinstance(wanted, bool):
        return actual is wanted
    if isinstance(wanted, (int, float)):
        return as_number(actual) == wanted
    is_status_class = isinstance(wanted, str) and len(wanted) == 3 and wanted.endswith("xx")
    if is_status_class and isinstance(actual, int):
        return f"{actual // 100}xx" == wanted
    text = "null" if actual is None else actual
    # A trailing newline is ignored.
    return wanted == text or (isinstance(text, str) and wanted == text.rstrip("\r\n"))


def _is_one_of(clause: Clause, actual: object) -> bool:
    """Whether `actual` equals one of the clause's values, by the rules of `==`."""
    wanted = as_tuple(clause.value)
    if isinstance(actual, tuple):
        return bool(actual) and dns_records.are_among(actual, wanted)
    pairs = zip_longest(wanted, clause.literals, fillvalue="")
    return any(_is_equal(clause.field, actual, item, str(literal)) for item, literal in pairs)


def find_match(clause: Clause, actual: object) -> Match | None:
    """Where `contains` or `~` finds its value in a scalar or in DNS records."""
    if clause.op == "contains":
        if isinstance(actual, str):
            place = find_span(clause, actual)
            return Match(actual, *place) if place else None
        records = actual if isinstance(actual, tuple) else ()
        text = next((plain(one) for one in records if dns_records.has_part(one, clause.value)), None)
        return None if text is None else Match(text, *(find_span(clause, text) or (0, 0)))
    for text in map(plain, as_tuple(actual)):
        if place := find_span(clause, text[:SEARCHED_MAX]):
            return Match(text, *place)
    return None


def find_span(clause: Clause, text: str) -> Span | None:
    """Where `contains` or `~` finds its value in `text`."""
    wanted = str(clause.value)
    if clause.op == "contains":
        return (at, at + len(wanted)) if (at := text.find(wanted)) >= 0 else None
    try:
        place = match_span(searches(wanted), text) if len(wanted) <= PATTERN_MAX else None
        return narrowed(wanted, text, place) if place and clause.negated else place
    except (re.error, OverflowError, RecursionError):
        return None
