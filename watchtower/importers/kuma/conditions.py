"""Converts Uptime Kuma's status codes, keywords, JSON queries and conditions to lines of `expect:`."""

from __future__ import annotations

import re
from typing import Final

from watchtower.core.probing.conditions import PATTERN_MAX
from watchtower.importers.kuma.database import Row
from watchtower.importers.text import operand

_NUMBER: Final = re.compile(r"-?(?:0|[1-9]\d*)(?:\.\d+)?")
_STEP: Final = re.compile(r'\.(?P<key>[A-Za-z_]\w*)|\[\d+\]|\.[`"](?P<quoted>[^`"\\]+)[`"]', re.ASCII)
_OPERATORS: Final = {"equals": "==", "lt": "<", "gt": ">", "lte": "<=", "gte": ">=", "contains": "contains"}
_PATTERNS: Final = {"starts_with": "^{}", "ends_with": "{}$", "equals": "^{}$", "contains": "{}"}


def status(monitor: Row) -> str:
    """The accepted status codes. Kuma's form offers single codes and whole hundreds."""
    codes: list[str] = []
    for accepted in monitor.decoded("accepted_statuscodes_json", ["200-299"]):
        first, _, last = str(accepted).partition("-")
        low, high = max(100, int(first)), min(999, int(last or first))
        if (low % 100, high % 100) == (0, 99):
            codes += (f"{hundred}xx" for hundred in range(low // 100, high // 100 + 1))
        else:
            codes += map(str, range(low, high + 1))
    return f"status {'==' if len(codes) == 1 else 'in'} {' '.join(codes)}"


def keyword(monitor: Row, lost: list[str]) -> str:
    """The keyword that the body must have, or must not have."""
    word = monitor.text("keyword")
    condition = f"body contains {operand(word)}"
    if re.search(r'":\S|","', word):
        # Kuma searches the JSON after serializing it again without whitespace.
        pattern = re.sub(r"[:,]|\\[{}\[\]]", lambda mark: rf"\s*{mark[0]}\s*", _literal(word))
        if len(pattern) <= PATTERN_MAX:
            condition = f"body ~ {pattern}"
        else:
            lost.append("the keyword must match exactly, whereas Kuma ignored whitespace in JSON")
    return "not " * bool(monitor["invert_keyword"]) + condition


def json_query(monitor: Row, lost: list[str]) -> list[str]:
    """The JSON query, if it is a plain path."""
    query, value = monitor.text("json_path").strip() or "$", monitor.text("expected_value")
    path = query[1:] if query.startswith("$") else f".{query}"
    field = "json" + _STEP.sub(lambda step: f'["{step["quoted"]}"]' if step["quoted"] else step[0], path)
    operator = monitor["json_path_operator"] or "=="
    if not path and (operator == "contains" or not _NUMBER.fullmatch(value)):
        field = "body"
    condition = _comparison(field, operator, value)
    if _STEP.sub("", path) or not condition:
        lost.append(f"the query `{query}` is not checked: conditions take plain paths, not JSONata")
        return []
    if field != "body":
        return _on_json(field, operator, value, condition)
    # The whole body may be plain text or a JSON string.
    quoted = _comparison(field, operator, f'"{value}"')
    return {"==": [f"{condition} or {quoted}"], "!=": [condition, quoted]}.get(operator, [condition])


def _on_json(field: str, operator: str, value: str, condition: str) -> list[str]:
    """Kuma turns numbers and booleans into text, and fails on null."""
    is_boolean = value in ("true", "false")
    if operator == "contains" and (is_boolean or _NUMBER.fullmatch(value)):
        return [f"{field} ~ {_literal(value)}"]
    if operator == "!=":
        return [condition, f'not {field} in null "{value}"' if is_boolean else f"{field} != null"]
    return [condition]


def monitor_conditions(monitor: Row, field: str, lost: list[str]) -> list[str] | None:
    """The conditions of Kuma 2, on the `answers` of DNS or the `value` of a query."""
    entries = [Row(entry) for entry in monitor.decoded("conditions", [])]
    clauses = [_clause(entry, field, monitor.text("dns_resolve_type")) for entry in entries]
    joints = {entry["andOr"] for entry in entries[1:]}
    if len(joints) > 1 or not all(clauses):
        lost.append("its conditions are not checked: they are nested, mix `and` with `or`, or are unknown")
        return None
    is_negated = field == "answers" and any(one.startswith("not ") for one in clauses)
    if is_negated or (field == "answers" and "and" in joints):
        lost.append(
            "each condition applies to all answers together, whereas in Kuma one answer had to meet them all"
        )
    lines = [" or ".join(clauses)] if "or" in joints else clauses
    # A name that does not exist meets a negated condition, but is down in Kuma.
    return ["answers exists"] * is_negated + lines or None


def _clause(entry: Row, field: str, record_type: str) -> str:
    written, value = entry.text("operator").removeprefix("num_"), entry.text("value")
    operator = written.removeprefix("not_")
    negation = "not " * (operator != written)
    if field != "answers" and operator in _OPERATORS:
        comparison = _comparison(field, _OPERATORS[operator], value)
        return comparison and negation + comparison
    if operator not in _PATTERNS:
        return ""
    pattern = _PATTERNS[operator]
    if field == "answers" and record_type in ("MX", "SRV", "SOA", "CAA"):
        # Kuma compares one part of these records, such as the host without its priority.
        pattern = pattern.replace("^", r"(^|[\s\x22])").replace("$", r"\.?($|[\s\x22])")
    return f"{negation}{field} ~ {pattern.format(_literal(value))}"


def _comparison(field: str, operator: str, value: str) -> str:
    """Kuma compares as text, so `1` and `true` match with and without quotes."""
    if _NUMBER.fullmatch(value):
        return f"{field} {operator} {value}"
    if operator not in ("==", "!=", "contains"):
        return ""
    if value in ("true", "false") and operator != "contains":
        return f'{field} in {value} "{value}"' if operator == "==" else f"{field} != {value}"
    return f"{field} {operator} {operand(value)}"


def _literal(text: str) -> str:
    """A regular expression for `text`, avoiding the spaces and quotes that are special in conditions."""
    return re.escape(text).replace("\\ ", "[ ]").replace('"', r"\x22").replace("'", r"\x27")
