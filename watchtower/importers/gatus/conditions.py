"""Translates the conditions of Gatus, such as `[BODY].status == any(UP, OK)`, into lines of `expect:`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from watchtower.config.conditions import parse_condition
from watchtower.core.keys import InvalidValue
from watchtower.importers.logic import scalar
from watchtower.importers.result import CannotImport
from watchtower.importers.text import duration, go_duration
from watchtower.importers.variables import MARKER

_MIRRORED: Final = {"==": "==", "!=": "!=", "<=": ">=", ">=": "<=", ">": "<", "<": ">"}
"""Each operator and its mirror image, in the order in which Gatus searches for them."""
_FIELDS: Final = {
    "STATUS": "status",
    "RESPONSE_TIME": "time",
    "IP": "ip",
    "DNS_RCODE": "dns.rcode",
    "CERTIFICATE_EXPIRATION": "cert.expires",
    "DOMAIN_EXPIRATION": "domain.expires",
}
_BODIES: Final = {"tcp": "banner", "udp": "banner", "ws": "message", "dns": "answers"}
_ANY_SERVING_STATUS: Final = "grpc.status in SERVING NOT_SERVING SERVICE_UNKNOWN UNKNOWN"
_ANY_STATUS: Final = {
    "http": "status >= 100",
    "ws": "status >= 100",
    "dns": "dns.rcode == NOERROR or dns.rcode != NOERROR",
    "grpc": f"grpc.code != OK or {_ANY_SERVING_STATUS}",
}
_CONNECTED: Final = {"ws": "status == 101", "grpc": _ANY_SERVING_STATUS}
"""The kinds for which `[CONNECTED]` means more than a response."""
_PLACEHOLDER: Final = re.compile(
    rf"(?:(?P<function>len|has)\()?\[(?P<name>{'|'.join(_FIELDS)}|BODY|CONNECTED|CONTEXT)\]"
    r"(?P<path>.*?)(?(function)\))",
    re.IGNORECASE,
)
_GLOB_TOKEN: Final = re.compile(r"\\.|\[(?:\\.|[^\]\\]){1,100}\]|\*+|.", re.DOTALL)
_LENGTH_MAX: Final = 2000


class Inverted(Exception):  # noqa: N818 - it is no error
    """The endpoint is healthy only while it cannot be reached, so no other condition applies."""


def translate(condition: str, kind: str, differences: list[str]) -> list[str]:
    """The lines for a probe of `kind`; none if the probe checks that anyway. Raises CannotImport, Inverted.

    What the lines may judge otherwise than Gatus is added to `differences`.
    """
    if "[CONTEXT]" in condition:
        raise CannotImport("conditions cannot use stored values")
    subject, op, value = _parts(condition)
    name, function = subject["name"].upper(), (subject["function"] or "").lower()
    if name == "CONNECTED" and not subject["path"]:
        if not _is_true(op, value):
            raise Inverted
        return []
    if (kind, name, op, value) == ("ssh", "STATUS", "==", "0"):
        return []
    field = field_of(name, subject["path"], kind)
    if function == "len":
        lines = _length(field, op, value, differences)
    elif (kind, field, function) == ("http", "status", ""):
        lines = _http_status(op, value)
    elif field.startswith("json") and op in ("==", "!=") and _is_call("pat", value):
        lines = _json_pattern(field, op, value[4:-1], differences)
    else:
        lines = _lines(field, function, op, value)
    for line in lines:
        _validate(line, kind)
    if _is_call("pat", value) and MARKER.search(value) and f"{field} ~ " in lines[0]:
        differences.append("the value of its variable is read as a regular expression")
    return lines


def status_lines(conditions: Sequence[str], kind: str, *, is_complete: bool) -> list[str]:
    """The line that accepts the statuses that Gatus accepts when no condition is about the status.

    Without it an error status would fail the probe, whereas Gatus checks nothing by default. Unless the
    conversion `is_complete`, the condition on the body that told an error page apart may be missing.
    """
    text = " ".join(conditions).upper()
    if not conditions or kind not in _ANY_STATUS or re.search(r"\[(?:STATUS|DNS_RCODE)\]", text):
        return []
    # Of the other kinds, an error has no body, and meets only a condition that forbids a DNS record.
    may_be_error = kind == "http" or (kind == "dns" and not re.search(r"\[BODY\]\s*==", text))
    if "[BODY]" in text and not (is_complete and may_be_error):
        return []
    return [_CONNECTED.get(kind, _ANY_STATUS[kind]) if "[CONNECTED]" in text else _ANY_STATUS[kind]]


def may_be_unreachable(conditions: Sequence[str]) -> bool:
    """Whether the conditions of an HTTP endpoint are meant to pass without a connection.

    Gatus then has the status 0. That also passes `[STATUS] < 400`, but only by accident, so one condition
    must name 0 or forbid 200.
    """
    is_meant = False
    for condition in conditions:
        with suppress(CannotImport):
            subject, op, value = _parts(condition)
            if not _passes_unconnected(subject, op, value):
                return False
            if subject["name"].upper() == "STATUS":
                names_success = "200" in _options(value) or value.startswith("pat(2")
                is_meant |= op == "==" or (op == "!=" and names_success)
    return is_meant


def _passes_unconnected(subject: re.Match[str], op: str, value: str) -> bool:
    name = subject["name"].upper()
    if name == "CONNECTED" or (subject["function"] or "").lower() == "has":
        return not _is_true(op, value)
    if name == "STATUS" and "0" in _options(value):
        return op in ("==", "<=", ">=")
    return op in ("!=", "<", "<=")


def _is_call(function: str, value: str) -> bool:
    return value.startswith(f"{function}(") and value.endswith(")")


def _options(value: str) -> list[str]:
    """The values of `any(a, b)`, or else the value itself."""
    return [one.strip() for one in value[4:-1].split(",")] if _is_call("any", value) else [value]


def _lines(field: str, function: str, op: str, value: str) -> list[str]:
    if function == "has":
        lines = _has(field, is_wanted=_is_true(op, value))
    elif field in ("time", "cert.expires", "domain.expires"):
        lines = [f"{field} {op} {_time(field, value)}"]
    elif field.startswith("json") and re.fullmatch(r"\[.+\]", value):
        raise CannotImport("a whole list is compared as JSON, not as Go prints it")
    elif op in ("==", "!="):
        clauses = _equal(field, value)
        # With `not`, a missing path passes, as it does in Gatus.
        lines = [" or ".join(clauses)] if op == "==" else [f"not {clause}" for clause in clauses]
    elif field == "status" and re.fullmatch("[0-9]{1,9}", value) and not 100 <= int(value) < 1000:
        lines = ["status >= 100" if (int(value) < 100) == op.startswith(">") else "status < 100"]
    else:
        lines = [f"{'json' if field in ('body', 'message') else field} {op} {_value(value)}"]
    return lines


def _http_status(op: str, value: str) -> list[str]:
    """The lines for a response. Gatus' status 0, which stands for no connection, is left out."""
    if op in ("<", "<=") and value.isdecimal() and int(value) + (op == "<=") <= 200:
        raise Inverted
    if op not in ("==", "!=") or "0" not in _options(value):
        return _lines("status", "", op, value)
    if others := ",".join(one for one in _options(value) if one != "0"):
        return _lines("status", "", op, f"any({others})")
    if op == "==":
        raise Inverted
    return [_ANY_STATUS["http"]]


def _json_pattern(field: str, op: str, glob: str, differences: list[str]) -> list[str]:
    """Gatus matches an object as JSON with sorted keys, and a list as Go prints it: `[map[a:1 b:x]]`."""
    fits_brackets = glob.startswith(("*", "?", "{", r"\[")) and glob.endswith(("*", "?", "}", "]"))
    if fits_brackets and re.search(r"[*?,\s{}]|\\[\[\]]", glob.strip("*")):
        differences.append(
            "a pattern that spans several values of a list or object may no longer match, "
            "because Gatus sorted the keys and printed lists as [a b]"
        )
    line = _pattern(field, glob)
    if op == "==":
        return [line] if fits_brackets else [line, scalar(field)]
    # Gatus ignores a key that follows a list, and searches the whole list.
    if fits_brackets and (parent := re.fullmatch(r"(.*[^\]])\.[\w-]+", field)):
        return [f"not {line}", f"not {parent[1]}[0] exists or not {_pattern(parent[1], glob)}"]
    return [f"not {line}"]


def _has(field: str, *, is_wanted: bool) -> list[str]:
    """Translate `has()`. Gatus treats a JSON null and an empty body as absent."""
    negation = "" if is_wanted else "not "
    if field in ("body", "banner", "message"):
        return [rf"{negation}{field} ~ \S"]
    if not field.startswith("json"):
        return [f"{negation}{field} exists"]
    return (
        [f"{field} exists", f"not {field} == null"]
        if is_wanted
        else [f"not {field} exists or {field} == null"]
    )


def _parts(condition: str) -> tuple[re.Match[str], str, str]:
    if len(condition) > _LENGTH_MAX:
        raise CannotImport("it is too long")
    op = next((op for op in _MIRRORED if f" {op} " in condition), None)
    if op is None or condition.count(f" {op} ") > 1:
        raise CannotImport("it needs exactly one comparison, with spaces around it")
    left, right = (side.strip() for side in condition.split(f" {op} "))
    first, second = _PLACEHOLDER.fullmatch(left), _PLACEHOLDER.fullmatch(right)
    if first and not second:
        return first, op, right
    if second and not first:
        return second, _MIRRORED[op], left
    raise CannotImport("it does not compare a known placeholder with a fixed value")


def _is_true(op: str, value: str) -> bool:
    if op not in ("==", "!=") or value not in ("true", "false"):
        raise CannotImport("it is not compared with true or false")
    return (op == "==") == (value == "true")


def field_of(name: str, path: str, kind: str) -> str:
    """The field for a placeholder, such as `BODY` with the path `.id`. Raises CannotImport."""
    if name in _FIELDS and not path:
        return _FIELDS[name]
    if name != "BODY" or re.search(r"\[[^\d'\"]", path):
        raise CannotImport("conditions have no such field")
    if not path:
        return _BODIES.get(kind, "body")
    if (kind, path) == ("grpc", ".status"):
        return "grpc.status"
    path = re.sub(r"\['([^']+)'\]", r'["\1"]', path)
    return "json" + "".join(
        index or (f".{key}" if re.fullmatch(r"[\w-]+", key, re.ASCII) else f'["{key}"]')
        for index, key in re.findall(r'(\[\d+\]|\["[^"]+"\])|([^.\[]+)', path)
    )


def _time(field: str, value: str) -> str:
    if MARKER.search(value):
        return f"{value}ms" if field == "time" and MARKER.fullmatch(value) else value
    found_s = go_duration(f"{value}ms" if value[-1:].isdigit() else value)
    if found_s is None and re.fullmatch(r"[0-9]+[dw]", value):
        raise CannotImport(f"Gatus reads {value} as 0; add `{field}` with {value} if that was meant")
    if found_s is None:
        raise CannotImport("the value is not a duration")
    return duration(found_s)


def _equal(field: str, value: str) -> list[str]:
    """The alternative clauses, at least one of which must hold."""
    if _is_call("pat", value):
        return [_pattern(field, value[4:-1])]
    values = list(map(_value, _options(value)))
    if field == "answers":
        return [f"answers contains {one}" if one != '""' else "not answers exists" for one in values]
    if field.startswith("json"):
        # Gatus compares text, so it treats the string "true" as the boolean.
        values += [f'"{one}"' for one in values if one in ("true", "false")]
    return [f"{field} {'in' if len(values) > 1 else '=='} {' '.join(values)}"]


def _value(text: str) -> str:
    """One item of a list of values. Numbers stay bare, and so equal both a number and its text."""
    if re.fullmatch(r"[\w.:/+-]+", text) and text.lower() not in ("or", "and", "none", "nil", "undefined"):
        return text
    return '"' + re.sub(r'["\\]', r"\\\g<0>", text) + '"'


def _pattern(field: str, glob: str) -> str:
    if field == "status":
        return _statuses(glob)
    if field == "answers":
        # Gatus sees the host of an MX record without its priority, and names with their final dot.
        return rf'answers ~ "(^| ){_expression(glob.removesuffix("."))}\.?$"'
    tokens = _GLOB_TOKEN.findall(glob) or [""]
    is_open_start, is_open_end = tokens[0].startswith("*"), tokens[-1].startswith("*")
    inner = "".join(tokens[is_open_start : len(tokens) - is_open_end])
    # In a JSON list `contains` would have to match a whole item.
    if is_open_start and is_open_end and not re.search(r"[*?\[\\]", inner) and not field.startswith("json"):
        return f"{field} contains {_value(inner)}"
    expression = _expression(inner)
    if is_open_start and field.startswith("json") and '"' not in inner:
        # In a list, Gatus sees `key:value` without quotes.
        expression = re.sub(
            r"\\.|\[(?:\\.|[^\]])*\]|(:)(?![ /])", lambda one: r"\"?:\"?" if one[1] else one[0], expression
        )
    blanks = r"\s*" if field in ("body", "banner", "message") else ""
    start = "" if is_open_start else f"^{blanks}"
    end = "" if is_open_end else f"{blanks}$"
    flags = "(?s)" if "*" in inner or "?" in inner else ""
    return f'{field} ~ "{flags}{start}{expression}{end}"'


def _expression(glob: str) -> str:
    """A pattern of Go's `filepath.Match` as a regular expression that is safe inside double quotes."""

    def part(token: str) -> str:
        if token[0] in "*?":
            return "." if token == "?" else ".*"  # noqa: S105 - a wildcard, no password
        if token[0] == "[" and len(token) > 1:
            return re.sub(r"\\(.)", lambda match: re.escape(match[1]), token)
        return token[-1] if token[-1] in " -" else re.escape(token[-1])

    return "".join(map(part, _GLOB_TOKEN.findall(glob))).replace('"', r"\"")


def _statuses(glob: str) -> str:
    try:
        pattern = re.compile(_expression(glob))
    except re.error:
        raise CannotImport("the pattern is not valid") from None
    values = []
    for first in range(1, 10):
        codes = [code for rest in range(100) if pattern.fullmatch(code := f"{first}{rest:02}")]
        values += [f"{first}xx"] if len(codes) == 100 else codes
    return f"status {'in' if len(values) > 1 else '=='} {' '.join(values)}"


def _length(field: str, op: str, value: str, differences: list[str]) -> list[str]:
    """Translate `len()`: the items of a list, or the characters of any other value, even of an object."""
    if (op, value) == ("!=", "0"):
        op = ">"
    if op == "!=" or (op, value) == ("<", "0") or not re.fullmatch("[0-9]{1,6}", value):
        if not field.startswith("json"):
            raise CannotImport("this length can only have a fixed lower and upper limit")
        differences.append("of an object it counts the members, whereas Gatus counted characters")
        return _lines(f"length({field})", "", op, value)
    least, most = int(value) + (op == ">"), int(value) - (op == "<")
    lines = _at_least(field, least) if least and not op.startswith("<") else []
    if op == "==" and not least and field.startswith("json"):
        lines.append(f"{field} != null")
    return lines if op.startswith(">") else lines + _at_most(field, most)


def _at_least(field: str, count: int) -> list[str]:
    if field in ("body", "message"):
        return [f"json[{count - 1}] exists or {field} ~ {_text_of(count)}"]
    text = _characters(field, count)
    if not field.startswith("json"):
        return [text]
    enough = f"length({field}) >= {count}"
    if count == 1:
        return [f"{field} != null", f"{enough} or {text}"]
    return [f"{field} != null", f"{enough} or not {field}[0] exists", f"{field}[0] exists or {text}"]


def _at_most(field: str, count: int) -> list[str]:
    if field in ("body", "message"):
        return [rf"not json[{count}] exists or not {field} ~ ^\s*\[", f"not {field} ~ {_text_of(count + 1)}"]
    text = f"not {_characters(field, count + 1)}"
    if not field.startswith("json"):
        return [text]
    return [
        f"length({field}) <= {count} or not {field}[0] exists",
        f"{field}[0] exists or {field} == null or {text}",
    ]


def _characters(field: str, count: int) -> str:
    """A clause for at least `count` characters. `~` also sees an object with spaces, which must not count."""
    compact = r'(?!\{"[^"]*":\s)' if field.startswith("json") and count > len('{"a":1}') else ""
    return f"{field} ~ (?s)^{compact}.{{{count}}}" if count > 1 else f"{field} ~ ."


def _text_of(count: int) -> str:
    """A pattern for text that is not a JSON list and has at least `count` characters after trimming."""
    rest = rf".{{{count - 2}}}\s*\S" if count > 1 else ""
    return r"(?s)^\s*[^\[\s]" + rest


def _validate(line: str, kind: str) -> None:
    """Validate a line, since one invalid line would reject the service. A variable may hold any type."""
    what = ""
    for sample in ("200", "1h", "192.0.2.1", "NOERROR"):
        try:
            parse_condition(MARKER.sub(sample, line), kind)
        except InvalidValue as error:
            what = error.what
        else:
            return
    raise CannotImport(what)
