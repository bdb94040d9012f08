"""Converts Uptime Kuma's status codes, keywords, JSON queries and conditions to lines of `expect:`."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import Final

from watchtower.config.conditions import parse_condition
from watchtower.core.keys import InvalidValue
from watchtower.core.probing.conditions import PATTERN_MAX
from watchtower.importers.kuma.database import Row
from watchtower.importers.kuma.jsonata import NUMBER, Choice, Query
from watchtower.importers.logic import UNREACHABLE, either, http_clauses, matching, negated, scalar
from watchtower.importers.result import CannotImport
from watchtower.importers.text import literal_pattern, operand

_NUMBER: Final = re.compile(NUMBER)
_JSON_SYNTAX: Final = re.compile(r'":\S|[{\[,]"|"[}\]]')
_TAG: Final = re.compile(r"<[/!]?[A-Za-z]")
_ESCAPABLE: Final = re.compile(r"[^\x00-\x7f]+|[<>]|\\[&+]|\\x27")
_OID: Final = re.compile(r"[012](?:\.[0-9]+){4,}")
"""It has more parts than an IP address."""
_PRINTED_AS_IS: Final = re.compile(r'(?:(?!["\\|])[ -~])*')
"""snmpget escapes quotes and backslashes, and prints only ASCII. In a program's output, `|` ends the text."""
_OPERATORS: Final = {"equals": "==", "lt": "<", "gt": ">", "lte": "<=", "gte": ">=", "contains": "contains"}
_PATTERNS: Final = {"starts_with": "^{}", "ends_with": "{}$", "equals": "^{}$", "contains": "{}"}


def http_conditions(monitor: Row, lost: list[str]) -> list[str]:
    """The conditions of an HTTP monitor, which may be upside down."""
    if monitor["type"] == "keyword":
        return _with_status(monitor, [_keyword(monitor, lost)])
    if monitor["type"] == "json-query":
        try:
            lines = _with_status(monitor, _json_query(monitor, lost))
            for line in lines:
                http_clauses(line)  # One invalid line would cost the whole service.
        except CannotImport as error:
            remark = f"the query `{monitor.text('json_path')}` is not checked: {error}"
            if monitor["upside_down"]:
                raise CannotImport(f"it is upside down, and {remark}") from None
            lost.append(remark)
        else:
            return lines
    return _with_status(monitor, [])


def _with_status(monitor: Row, lines: list[str]) -> list[str]:
    """Add the status to the lines on the body. Upside down, a request that fails is enough to be up."""
    if not monitor["upside_down"]:
        return [_status(monitor), *lines]
    failed = [f"{UNREACHABLE} or not {_status(monitor)}"]
    return either(failed, lines) if lines else failed


def _status(monitor: Row) -> str:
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


def _keyword(monitor: Row, lost: list[str]) -> str:
    """Kuma searches JSON after serializing it again, without whitespace and needless escapes."""
    word = monitor.text("keyword")
    is_forbidden = bool(monitor["invert_keyword"]) != bool(monitor["upside_down"])
    spaced = exact = literal_pattern(word)
    if _JSON_SYNTAX.search(word):
        spaced = re.sub(r"[:,]|\\[{}\[\]]", r"\\s*\g<0>\\s*", exact).replace(r"\s*\s*", r"\s*")
    # A required tag is meant for a page, and stays readable.
    escaped = spaced if _TAG.search(word) and not is_forbidden else _with_escapes(spaced)
    pattern = next((one for one in (escaped, spaced) if len(one) <= PATTERN_MAX), exact)
    if pattern != escaped:
        ignored = "escapes" if pattern == spaced else "whitespace and escapes"
        lost.append(f"the keyword is too long to ignore {ignored} in a JSON body, as Kuma did")
    line = f"body contains {operand(word)}" if pattern == exact else matching("body", pattern)
    return f"not {line}" if is_forbidden else line


def _with_escapes(pattern: str) -> str:
    """Let a literal pattern also match the escapes that the JSON encoders of PHP, Go and .NET write."""

    def either_spelling(run: re.Match[str]) -> str:
        text = run[0].replace(r"\x27", "'").removeprefix("\\")
        escapes = rf"\u{ord(text):04x}" if text.isascii() else json.dumps(text)[1:-1]
        return f"({run[0]}|(?i:{re.escape(escapes)}))"

    # An escaped backslash must not be taken for the start of another escape.
    return r"\\".join(
        _ESCAPABLE.sub(either_spelling, part).replace("/", r"\\?/") for part in pattern.split(r"\\")
    )


def _json_query(monitor: Row, lost: list[str]) -> list[str]:
    query = Query(monitor.text("json_path").strip() or "$")
    operator, value = monitor["json_path_operator"] or "==", monitor.text("expected_value")
    result = query.result
    if isinstance(result, Choice):
        lines = _on_choice(result, operator, value)
    elif result.function:
        lines = result.compared(operator, value)
    else:
        lines = _on_path(result.field, operator, value)
    if monitor["upside_down"]:
        lines = negated(lines)
    lost += query.lost
    return list(dict.fromkeys((*lines, *query.shape_lines(lines))))


def _on_choice(choice: Choice, operator: str, value: str) -> list[str]:
    then, otherwise = (
        {"==": text == value, "!=": text != value, "contains": value in text}.get(operator)
        for text in (choice.then, choice.otherwise)
    )
    if then == otherwise:
        raise CannotImport("the expected value does not tell its two results apart")
    return choice.lines if then else choice.opposite()


def _on_path(field: str, operator: str, value: str) -> list[str]:
    if field == "json" and (operator == "contains" or not _NUMBER.fullmatch(value)):
        field = "body"
    if not (condition := _comparison(field, operator, value)):
        raise CannotImport("the expected value is not a number")
    if field != "body":
        return _on_json(field, operator, value, condition)
    # The whole body may be plain text or a JSON string.
    quoted = _comparison(field, operator, f'"{value}"')
    return {"==": [f"{condition} or {quoted}"], "!=": [condition, quoted]}.get(operator, [condition])


def _on_json(field: str, operator: str, value: str, condition: str) -> list[str]:
    """Kuma turns numbers and booleans into text, and fails on null, objects and lists."""
    is_boolean = value in ("true", "false")
    if operator == "contains":
        is_text = not is_boolean and not _NUMBER.fullmatch(value)
        return [condition if is_text else matching(field, literal_pattern(value)), scalar(field)]
    if operator == "!=":
        conditions = [condition, f"{field} != null"]
        return [*conditions, f'{field} != "{value}"'] if is_boolean else conditions
    return [condition]


def mqtt_conditions(monitor: Row, lost: list[str]) -> list[str] | None:
    """The conditions on a message. Kuma's own conditions replace its keyword and its query."""
    if monitor.decoded("conditions", []):
        return monitor_conditions(monitor, "body", lost)
    if monitor["mqtt_check_type"] == "json-query":
        # The operator is left over from another type: MQTT always tests for equality.
        return _checked_query(Row(monitor, json_path_operator="=="), "mqtt", lost) or None
    if not (word := monitor.text("mqtt_success_message")):
        return None
    # Kuma 1 has no such column, and compares the whole message.
    return [f"body {'contains' if 'mqtt_check_type' in monitor else '=='} {operand(word)}"]


def snmp_conditions(monitor: Row, lost: list[str]) -> list[str]:
    """The conditions on the output of snmpget, which exits with 0 even if the OID does not exist."""
    lines = ["exit == 0", 'not body contains "No Such"']
    value = monitor.text("expected_value")
    operator = monitor["json_path_operator"] or "=="
    if monitor.text("json_path").strip() not in ("", "$"):
        lost.append(f"the query `{monitor.text('json_path')}` is not checked, only that the OID exists")
    elif not _PRINTED_AS_IS.fullmatch(value):
        lost.append("the value is not checked, only that the OID exists: snmpget prints such text otherwise")
    elif _OID.fullmatch(value) and operator in ("==", "!="):
        # An OID is printed with a leading dot, and text in quotes.
        pattern = rf"body ~ ^[.\x22]?{literal_pattern(value)}\x22?$"
        lines.append(pattern if operator == "==" else f"not {pattern}")
    else:
        lines += _checked_query(Row(monitor, upside_down=0), "exec", lost)
    return lines


def _checked_query(monitor: Row, kind: str, lost: list[str]) -> list[str]:
    """The lines of the JSON query; none if it cannot be converted."""
    try:
        lines = _json_query(monitor, lost)
        for line in lines:
            parse_condition(line, kind)  # One invalid line would cost the whole service.
    except (CannotImport, InvalidValue) as error:
        why = error.what if isinstance(error, InvalidValue) else error
        lost.append(f"the query `{monitor.text('json_path')}` is not checked: {why}")
        return []
    return lines


def monitor_conditions(monitor: Row, field: str, lost: list[str]) -> list[str] | None:
    """The conditions of Kuma 2, on the `answers` of DNS, the `value` of a query or the `body` of MQTT."""
    entries = [Row(entry) for entry in monitor.decoded("conditions", [])]
    if field == "body":
        clauses = [_message_clause(entry, monitor) for entry in entries]
    else:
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
    if is_negated:
        return ["answers exists", *lines]
    return lines or None


def _message_clause(entry: Row, monitor: Row) -> str:
    """A clause on the message, or on the value at a plain path in it; "" for any other."""
    clause = ""
    with suppress(CannotImport, InvalidValue):
        if entry["variable"] == "message":
            clause = _clause(entry, "body", "")
        elif entry["variable"] == "json_value":
            query = Query(monitor.text("json_path"))
            if not (isinstance(query.result, Choice) or query.result.function or query.lost):
                clause = _clause(entry, query.result.field, "")
        parse_condition(clause, "mqtt")
        return clause
    return ""


def _clause(entry: Row, field: str, record_type: str) -> str:
    written, value = entry.text("operator").removeprefix("num_"), entry.text("value")
    operator = written.removeprefix("not_")
    negation = "not " if operator != written else ""
    if field != "answers" and operator in _OPERATORS:
        comparison = _comparison(field, _OPERATORS[operator], value)
        return comparison and negation + comparison
    if operator not in _PATTERNS:
        return ""
    pattern = _PATTERNS[operator]
    if field == "answers" and record_type in ("MX", "SRV", "SOA", "CAA"):
        # Kuma compares one part of these records, such as the host without its priority.
        pattern = pattern.replace("^", r"(^|[\s\x22])").replace("$", r"\.?($|[\s\x22])")
    return negation + matching(field, pattern.format(literal_pattern(value)))


def _comparison(field: str, operator: str, value: str) -> str:
    """Kuma compares as text, so `1` and `true` match with and without quotes."""
    if _NUMBER.fullmatch(value):
        return f"{field} {operator} {value}"
    if operator not in ("==", "!=", "contains"):
        return ""
    if value in ("true", "false") and operator != "contains":
        return f'{field} in {value} "{value}"' if operator == "==" else f"{field} != {value}"
    return f"{field} {operator} {operand(value)}"
