"""A parsed condition and its clauses, and the results of evaluating them."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from watchtower.core.probing.excerpts import Match
from watchtower.core.probing.json_paths import Location

Value = str | int | float | bool | tuple[str | int | float | bool, ...]
PATTERN_MAX: Final = 200
"""The maximum length of a regular expression."""
SEARCH_OPS: Final = ("contains", "~")
EXPIRY_FIELDS: Final = ("cert.expires", "domain.expires", "signatures.expires")
AGE_OPS: Final = ("newer", "older")


class Clause(Struct, frozen=True, kw_only=True):
    """`field op value`. Times are seconds, sizes bytes; `negated` is a leading `not`.

    `literal` is a number as it was written: text is compared with that. `literals` are those of a list.
    `is_any` and `is_length` stand for `any` before a JSON path and `length()` around it.
    `timezone` is that of timestamps without one: a name of the tz database, or an offset like `+05:30`.
    """

    field: str
    op: str
    value: Value
    negated: bool = False
    literal: str = ""
    literals: tuple[str, ...] = ()
    is_any: bool = False
    is_length: bool = False
    timezone: str = ""


class Condition(Struct, frozen=True, kw_only=True):
    """One line: it holds when any of its clauses (joined by `or`) holds. `text` is what was written."""

    text: str
    clauses: tuple[Clause, ...]


class Absent(Struct, frozen=True):
    """A missing fact. `blind`: it could not be determined, so even a negated clause fails."""

    why: str
    blind: bool = False


class Outcome(Struct):
    """The result of a clause, with what its message needs. `holds` is None if that cannot be known."""

    holds: bool | None
    actual: object = None
    why: str = ""
    """What the message says after the name of the field, instead of the value."""
    remark: str = ""
    """What it says after the value."""
    match: Match | None = None
    at: Location = ()
    """The place of `actual` in the JSON document."""
    is_item: bool = False
    """The message names that place instead of the path as it was written."""
    is_wrong_shape: bool = False
    """The response is not the document that the clause is written for."""


class Unmet(Struct, frozen=True):
    """A failed condition. Unless `is_certain`, it might hold on the complete data."""

    text: str
    is_certain: bool = True
    is_of_status: bool = False
    """One of its clauses tests the status."""
    is_wrong_shape: bool = False
    """The response is not the document that the condition is written for."""
    place: int | None = None
    """The position of the condition in its list; None for a warning of the probe itself."""
    found: str = ""
    """The text without what was expected."""
