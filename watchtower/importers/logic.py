"""Combines and negates conditions. All lines of a list must hold, and one clause of each line."""

from __future__ import annotations

import math
import re
from itertools import product
from typing import Final

from watchtower.config.conditions import parse_condition
from watchtower.core.keys import InvalidValue
from watchtower.core.probing.conditions import Clause
from watchtower.core.probing.json_paths import parse_path
from watchtower.importers.result import CannotImport

UNREACHABLE: Final = "reachable == false"
_LINES_MAX: Final = 20
_CLAUSE: Final = re.compile(r"""((?:"(?:\\.|[^"\\])*"|'[^']*'|(?! or ).)+)(?: or )?""", re.DOTALL)


def either(*alternatives: list[str]) -> list[str]:
    """The lines that hold if all lines of one alternative do. Raises CannotImport."""
    if math.prod(map(len, alternatives)) > _LINES_MAX:
        raise CannotImport("it has too many alternatives")
    return [" or ".join(dict.fromkeys(lines)) for lines in product(*alternatives)]


def negated(lines: list[str]) -> list[str]:
    """The lines that hold if one of these fails. A JSON path is assumed to select at most one value."""
    return either(*([_opposite(clause) for clause in _CLAUSE.findall(line)] for line in lines))


def matching(field: str, pattern: str) -> str:
    """The line for a pattern without quotes of its own. It is quoted if it would look like a mistake."""
    try:
        parse_condition(f"body ~ {pattern}", "http", is_strict=True)
    except InvalidValue:
        return f"{field} ~ '{pattern}'"
    return f"{field} ~ {pattern}"


def scalar(field: str) -> str:
    """The line that keeps `contains` and `~` from finding their text inside an object or list."""
    return f"not {field}[*] exists"


def http_clauses(line: str) -> tuple[Clause, ...]:
    """Parse a condition of an HTTP probe. Raises CannotImport."""
    try:
        return parse_condition(line, "http").clauses
    except InvalidValue as error:
        raise CannotImport(f"as a condition it is not valid: {error.what}") from None


def _opposite(clause: str) -> str:
    if clause.startswith("not "):
        return clause.removeprefix("not ")
    # Without `any`, a clause and its negation would both fail if nothing is selected.
    is_plural = clause.startswith(("json", "length(")) and parse_path(http_clauses(clause)[0].field).is_plural
    return f"not any {clause}" if is_plural else f"not {clause}"
