"""The grammar of `expect:` and `warn:`, with hints for common mistakes.

    line   = clause { " or " clause }
    clause = ["not "] ["any "] (field | "length(" field ")") op [value] [" in " zone]

The kind of probe declares the fields; the type of a field decides its operators and values. Errors point at
their column. core/probing/conditions.py evaluates the result.
"""

from __future__ import annotations

import ipaddress
import re
import warnings
from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core import keys
from watchtower.core.formatting import suggestion
from watchtower.core.keys import InvalidValue
from watchtower.core.probing.conditions import AGE_OPS, PATTERN_MAX, Clause, Condition, Value
from watchtower.core.probing.json_paths import BRACKETS, QUOTED_KEY, parse_path
from watchtower.core.values import parse_duration, read_timezone
from watchtower.probes import kinds
from watchtower.probes.kind import Field, ProbeKind

_QUOTED: Final = r"\"(?:\\.|[^\"\\])*\"|'[^']*'"
_OPAQUE: Final = rf"{QUOTED_KEY}|(?<![^\s,=~<>])(?:{_QUOTED})"
"""Quoted text, as a value or as a key in a JSON path: `or` and `and` have no meaning inside it."""
_JOINED: Final = re.compile(
    rf"{_OPAQUE}|\s(?P<word>and|AND|&&|\|\||OR|;)\s+(?:not\s+)?(?P<field>[a-z]+)[\w.\[\]/-]*\s*"
    r"(?:==|!=|<|>|~|in\s|contains\s|exists)"
)
_DANGLING_OR: Final = re.compile(rf"{_OPAQUE}|(?P<or>^\s*or\b|\sor\s+(?=or\s)|\sor\s*$)")
_CURLY: Final = re.compile(
    "[\u201c\u201d\u201e\u201f\u2018\u2019\u201a\u201b\u00ab\u00bb\u2039\u203a`\u00b4\uff02]"
)
"""Typographic quotes, which word processors, phones and chat clients substitute for straight ones."""
_PREFIXES: Final = r"(?:not\s+)?(?:any\s+)?(?:length\()?"
_PATH: Final = rf"(?:[\w.*/-]|{BRACKETS})*\)?"
_SECOND_CONDITION: Final = re.compile(
    rf"(?:(?:[,;\n]|\sand\s|&&)\s*(?P<listed>{_PREFIXES}(?P<field>[a-z]+){_PATH}\s*"
    r"(?:==|!=|<|>|~|in\s|contains\s|exists))"
    rf"|\s(?P<plain>{_PREFIXES}(?P<stem>[a-z]+){_PATH}\s*(?:==|!=|<=|>=|<|>)\s))"
)
_NULLS: Final = frozenset({"None", "nil", "NULL", "Null", "undefined"})
_OPERATOR_HINTS: Final = {
    "is": "write == for equal",
    "equals": "write == for equal",
    "eq": "write == for equal",
    "=": "write == for equal",
    "===": "write == for equal",
    "ne": "write != for not equal",
    "<>": "write != for not equal",
    "=<": "write <= for at most",
    "=>": "write >= for at least",
    "lt": "write < for less than",
    "gt": "write > for greater than",
    "=~": "write ~ for a regular expression",
    "matches": "write ~ for a regular expression",
    "!~": "put `not` in front and use ~: `not body ~ ...`",
    "not": "`not` goes in front of the field: `not status in 200 204`",
    "does": "`not` goes in front of the field: `not body contains ...`",
    "includes": "write `contains`",
    "has": "write `contains`",
    "between": "write two lines, one with >= and one with <=",
}
_LENGTH_FIX: Final = "write it like `length(json.items) >= 3`"
_FIELD_HINTS: Final = {
    "NOT": "write `not` in lower case",
    "OR": "write `or` in lower case",
    "and": "a list of lines means that all of them must hold",
    "AND": "a list of lines means that all of them must hold",
    "not": "write one `not`, in front of the condition, as in `not status == 500`",
    "all": "leave it out: `json.items[*].state == up` tests every item",
    "every": "leave it out: `json.items[*].state == up` tests every item",
    "or": "`or` goes between two conditions",
}

_PATTERN_TOKEN = re.compile(
    r"\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|(?P<open>\()|(?P<close>\))|(?P<repeat>[*+]|\{\d*,\d*\}|\{\d{2,}\})|.",
    re.DOTALL,
)

LENGTH_MAX: Final = 2_000
"""Enough to pin a key: the DKIM record of 4,096 bits has about 750 characters."""
_LATER_STEMS: Final = ("health", "reachable", "redirects", "url")
"""Releases before 0.4.0 accept these words as text, as in `body contains name and url in use`."""

_EQUAL: Final = ("==", "!=")
_ORDER: Final = ("<", "<=", ">", ">=")
OPERATORS: Final[dict[str, tuple[str, ...]]] = {
    "status": (*_EQUAL, *_ORDER, "in"),
    "duration": (*_EQUAL, *_ORDER),
    "seconds": (*_EQUAL, *_ORDER),
    "text": (*_EQUAL, "in", "contains", "~", "exists"),
    "ip": (*_EQUAL, "in", "contains", "~", "exists"),
    "loose": (*_EQUAL, *_ORDER, "in", "contains", "~", "exists", "newer", "older"),
    "enum": (*_EQUAL, "in"),
    "answers": (*_EQUAL, "in", "contains", "~", "exists"),
    "number": (*_EQUAL, *_ORDER, "in", "exists"),
}
ALL_OPERATORS: Final = ("==", "!=", "<=", ">=", "<", ">", "in", "contains", "~", "exists", "newer", "older")
_OP: Final = re.compile(r"==|!=|<=|>=|<|>|~(?!=)|(?:in|contains|exists|newer|older)(?=\s|$)")
_OR: Final = re.compile(rf"{_OPAQUE}|(?P<or>\s+or\s+)")
_HEAD: Final = re.compile(
    r"\s*(?P<not>not\s+)?(?P<any>any\s+)?(?P<length>length\(\s*)?"
    rf"(?P<field>(?:{QUOTED_KEY}|{BRACKETS}|[^\s=!<>~])+(?(length)(?:\s+\))?))\s*"
)
_ITEM: Final = re.compile(rf"{_QUOTED}|[^\s,]+")
_JSON_NUMBER: Final = re.compile(r"-?(?:0|[1-9]\d{0,24})(?:\.\d{1,15})?", re.ASCII)
_IN_ZONE: Final = re.compile(r"\s+in(?:\s+|$)")
_BARE_ZONE: Final = re.compile(r"\s(?:[A-Za-z]+/|[+-]\d|[A-Z]{3})")
_UTC_OFFSET: Final = re.compile(r"(?:UTC|GMT)?([+-])(0?\d|1[0-4])(?::?([0-5]\d))?", re.ASCII | re.IGNORECASE)
_ZONE_FIX: Final = "write it like `newer 5m in Europe/Berlin` or `newer 5m in +05:30`"

T = TypeVar("T")


class _Token(Struct, frozen=True):
    """A piece of the line and where it starts."""

    text: str
    start: int

    def error(self, what: str, fix: str = "") -> InvalidValue:
        return InvalidValue(what, fix, start=self.start, width=max(1, len(self.text)))

    def read(self, reader: Callable[[str], T]) -> T:
        try:
            return reader(self.text)
        except InvalidValue as error:
            raise self.error(error.what, error.fix) from None


class _ConditionType(keys.Value):
    def parse(self, content: object, *_: object) -> Any:
        if isinstance(content, dict):
            fix = "put the whole line in quotes, as in 'body contains \"ok: true\"'"
            raise InvalidValue("the `: ` turned this condition into a mapping", fix)
        return super().parse(content)


def condition_list(kind: str) -> keys.ListOf:
    """The type of `expect` and `warn` for a probe of `kind`."""
    return keys.ListOf(
        _ConditionType(partial(parse_condition, kind=kind), "condition"), 50, single=(str, dict)
    )


def parse_condition(text: str, kind: str, *, is_strict: bool = False) -> Condition:
    """Parse a condition for a probe of `kind`. Raises InvalidValue with the offset of the error.

    `is_strict` also refuses text values that are probably a mistake. A text in force may have those, so
    the loader asks for them separately.
    """
    if len(text) > LENGTH_MAX:
        raise InvalidValue(f"longer than {LENGTH_MAX} characters", "split it into several lines")
    if not text.strip():
        raise InvalidValue("the condition is empty", "write one like `status == 200`, or remove the line")
    declared = kinds.get(kind)
    may_be_text = not is_strict and not text.lstrip().removeprefix("not ").startswith(_LATER_STEMS)
    _check_conjunctions(text, _stems(declared).difference(_LATER_STEMS if may_be_text else ()))
    clauses = tuple(_clause(piece, declared, is_strict=is_strict) for piece in _split(text))
    return Condition(text=text.strip(), clauses=clauses)


def _split(text: str) -> list[_Token]:
    pieces, start = [], 0
    for match in _OR.finditer(text):
        if match["or"]:
            pieces.append(_Token(text[start : match.start()], start))
            start = match.end()
    return [*pieces, _Token(text[start:], start)]


def _clause(piece: _Token, kind: ProbeKind, *, is_strict: bool) -> Clause:
    head = _HEAD.match(piece.text)
    if head is None:
        fix = "put `not` in front" if piece.text.lstrip().startswith("!") else "write it like `status == 200`"
        raise piece.error("a condition must start with a field", fix)
    name = _Token(head["field"], piece.start + head.start("field"))
    field = _measured(name, kind) if head["length"] else _field(name, kind)
    if head["any"] and not (field.name.startswith("json") and parse_path(field.name).is_plural):
        raise name.error(
            "`any` needs a JSON path to several items", "write it like `any json.items[*].state == up`"
        )
    op = _op(piece, head.end(), name, field)
    after = piece.text[op.start - piece.start + len(op.text) :]
    lead = len(after) - len(after.lstrip())
    token = _Token(after.strip(), op.start + len(op.text) + lead)
    token, timezone = _split_zone(token) if op.text in AGE_OPS else (token, "")
    value, is_loose = _value(token, op, field), field.type == "loose"
    if is_strict and isinstance(value, (str, tuple)):
        _check_value(token.text, token.start, op.text, _stems(kind))
    return Clause(
        field=field.name,
        op=op.text,
        value=value,
        negated=head["not"] is not None,
        is_any=head["any"] is not None,
        is_length=head["length"] is not None,
        timezone=timezone,
        literal=_literal(token.text, value) if is_loose else "",
        literals=tuple(map(_literal, _ITEM.findall(token.text), value))
        if is_loose and isinstance(value, tuple)
        else (),
    )


def _split_zone(token: _Token) -> tuple[_Token, str]:
    """The duration of `5m in Europe/Berlin`, and its zone or ""."""
    if match := _IN_ZONE.search(token.text):
        zone = _Token(token.text[match.end() :], token.start + match.end())
        if not zone.text:
            raise token.error("the time zone is missing", _ZONE_FIX)
        return _Token(token.text[: match.start()], token.start), _zone(zone)
    if _BARE_ZONE.search(token.text):
        try:
            parse_duration(token.text)  # `5 MIN` is one
        except InvalidValue:
            raise token.error("a time zone needs `in` before it", _ZONE_FIX) from None
    return token, ""


def _zone(token: _Token) -> str:
    """Unlike a schedule, a condition may have an offset: some servers keep one all year."""
    text = _unquoted(token)
    if offset := _UTC_OFFSET.fullmatch(text):
        return f"{offset[1]}{int(offset[2]):02}:{offset[3] or '00'}"
    if text.startswith(("+", "-")):
        raise token.error("not a valid offset from UTC", _ZONE_FIX)
    return _Token(text, token.start).read(read_timezone)


def _measured(token: _Token, kind: ProbeKind) -> Field:
    """The field after `length(`, as a number."""
    if not (token.text.startswith("json") and token.text.endswith(")")):
        raise token.error("`length` needs a JSON path in parentheses", _LENGTH_FIX)
    return replace(_field(_Token(token.text[:-1].rstrip(), token.start), kind), type="number")


def _field(token: _Token, kind: ProbeKind) -> Field:
    """The field that `token` names; a member of a family gets its own name."""
    for field in kind.fields:
        if field.read_name and token.text.startswith(field.name.partition(".")[0]):
            return replace(field, name=token.read(field.read_name))
        if field.name == token.text:
            return field
    allowed = [field.name for field in kind.fields]
    plain = token.text.strip("[]").lower()
    family = f"{plain.partition('.')[0]}.<"
    elsewhere = (field.name for other in kinds.every() for field in other.fields)
    if any(name == token.text or name.startswith(family) for name in elsewhere):
        raise token.error(
            f"{kind.article} {kind.name} probe does not have this field", f"allowed: {', '.join(allowed)}"
        )
    raise token.error("there is no such field", _field_hint(token.text) or suggestion(plain, allowed))


def _op(piece: _Token, offset: int, name: _Token, field: Field) -> _Token:
    match = _OP.match(piece.text, offset)
    rest = piece.text[offset:]
    found = _Token(re.split(r"\s", rest, maxsplit=1)[0], piece.start + offset)
    allowed = OPERATORS[field.type]
    if match is None:
        if not rest.strip():
            raise name.error("a comparison is missing", f"follow the field with one of {' '.join(allowed)}")
        hint = _OPERATOR_HINTS.get(found.text.lower()) or suggestion(found.text, ALL_OPERATORS)
        is_list = hint.startswith("allowed")
        raise found.error(
            "there is no such comparison", f"use one of {' '.join(allowed)}" if is_list else hint
        )
    op = _Token(match[0], piece.start + offset)
    if op.text not in allowed:
        raise op.error("this comparison does not work with this field", f"use one of {' '.join(allowed)}")
    return op


def _value(token: _Token, op: _Token, field: Field) -> Value:
    if op.text == "exists":
        if token.text:
            raise token.error("`exists` takes no value", "remove what follows it")
        return ""
    if not token.text:
        raise op.error("a value is missing", "write what to compare with")
    if op.text == "~":
        return _pattern(token)
    if op.text == "contains":
        return _unquoted(token)
    if op.text in AGE_OPS:
        return token.read(parse_duration)
    if op.text == "in" or field.type == "answers":
        return _value_list(token, field)
    single = _single_value(token, field)
    if field.type == "ip" and "/" in token.text:
        raise token.error("an address cannot be equal to a network", "write `ip in 10.0.0.0/8`")
    if op.text in _ORDER and (isinstance(single, bool) or not isinstance(single, (int, float))):
        raise token.error("this needs a number", "write it like 5 or 2.5")
    return single


def _value_list(token: _Token, field: Field) -> Value:
    if token.text.startswith("["):
        raise token.error("a list of values must not have brackets", "separate them with spaces: 200 204")
    items = tuple(_Token(match[0], token.start + match.start()) for match in _ITEM.finditer(token.text))
    if not items:
        raise token.error("a value is missing", "write what to compare with")
    values = (_single_value(item, field) for item in items)
    return tuple(value for value in values if not isinstance(value, tuple))


def _single_value(token: _Token, field: Field) -> Value:
    if field.type == "seconds" and re.fullmatch(r"[0-9]{1,9}", token.text):
        return float(token.text)
    if field.type in {"duration", "seconds"}:
        return token.read(parse_duration)
    if field.type == "enum":
        return token.read(field.read_value)
    readers: dict[str, Callable[[_Token], Value]] = {
        "status": _status,
        "number": _number,
        "ip": _address,
        "loose": _loose,
    }
    return readers.get(field.type, _unquoted)(token)


def _loose(token: _Token) -> Value:
    if token.text.lower() in {"true", "false"}:
        return token.text.lower() == "true"
    return _number(token) if _JSON_NUMBER.fullmatch(token.text) else _unquoted(token)


def _literal(text: str, value: Value) -> str:
    """The original spelling of a number or of `True`, for comparison with text."""
    is_exact = type(value) in (int, float) or (isinstance(value, bool) and not text.islower())
    return text if is_exact else ""


def _number(token: _Token) -> float:
    if not _JSON_NUMBER.fullmatch(token.text):
        raise token.error("this needs a number", "write it like 5 or 2.5, without a unit")
    # Account and order numbers have more digits than a float keeps.
    return float(token.text) if "." in token.text else int(token.text)


def _status(token: _Token) -> str | float:
    if re.fullmatch(r"[1-9]xx", token.text, re.IGNORECASE):
        return token.text.lower()
    if re.fullmatch(r"[1-9][0-9][0-9]", token.text):
        return float(token.text)
    raise token.error("not a valid HTTP status", "write it like 200 or 2xx, several as `status in 200 204`")


def _address(token: _Token) -> str:
    """An address or network in canonical form, as probes report it."""
    text = _unquoted(token)
    try:
        return str(ipaddress.ip_network(text, strict=False) if "/" in text else ipaddress.ip_address(text))
    except ValueError:
        raise token.error(
            "not a valid address", "write it like 192.0.2.1, 2001:db8::1 or 10.0.0.0/8"
        ) from None


def _unquoted(token: _Token) -> str:
    """The text inside quotes, or the text as it is; a backslash escapes within double quotes only."""
    text = token.text
    if not text.startswith(('"', "'")):
        return text
    if not re.fullmatch(_QUOTED, text):
        raise token.error("the closing quote is missing, or text follows it", "quote the whole value")
    return text[1:-1] if text[0] == "'" else re.sub(r"\\(.)", r"\1", text[1:-1])


def _pattern(token: _Token) -> str:
    quoted = token.text.startswith(('"', "'")) and token.text[-1:] == token.text[0] and len(token.text) > 1
    pattern = token.text[1:-1] if quoted else token.text
    try:
        _check_pattern(pattern)
    except InvalidValue as error:
        start = token.start + quoted + (error.start or 0)
        raise InvalidValue(error.what, error.fix, start=start, width=error.width) from None
    return pattern


def _check_conjunctions(text: str, stems: set[str]) -> None:
    """Refuse the conjunctions of other languages, and an `or` without an operand."""
    for match in _JOINED.finditer(text):
        if match["word"] and match["field"] in stems:
            start, end = match.span("word")
            token = match["word"].lower()
            is_or = token in {"or", "||"}
            fix = "write ` or ` in lower case" if is_or else "write two list items, which must both hold"
            raise InvalidValue(
                "conditions cannot be joined like this",
                f"{fix}; quote it if it is text",
                start=start,
                width=end - start,
            )
    for match in _DANGLING_OR.finditer(text):
        if match["or"]:
            start = match.start("or") + len(match["or"]) - len(match["or"].lstrip())
            raise InvalidValue(
                "`or` needs a condition on both sides",
                "write a condition there, or quote the text",
                start=start,
                width=2,
            )


def _check_value(text: str, start: int, op: str, stems: set[str]) -> None:
    """Refuse an unquoted value that is probably a mistake. `start` is its offset in the line."""
    if re.fullmatch(_QUOTED, text):
        return
    for match in _SECOND_CONDITION.finditer(text):
        if (match["field"] or match["stem"]) in stems:
            begin, end = match.span("listed" if match["listed"] else "plain")
            raise InvalidValue(
                "a second condition is read as part of the value of the first",
                "write a list with one condition per item: [a, b]; quote it if it is text",
                start=start + begin,
                width=end - begin,
            )
    what, fix = "", ""
    if _CURLY.match(text) and (_CURLY.match(text[-1]) or text[-1] in "\"'"):
        what, fix = "these quotes are read as part of the text", 'use straight quotes, as in "text"'
    elif op == "~" and re.fullmatch(r"/.+/[a-z]*", text, re.DOTALL):
        what = "the slashes are read as part of the expression"
        fix = "leave them out; (?i) ignores case; quote it if they are meant"
    elif op in ("==", "!=") and text in _NULLS:
        what, fix = f"`{text}` is read as text", "write `null` for JSON's null; quote it if it is text"
    elif op in ("==", "!=") and text.endswith((",", ";")):
        what, fix = f"the `{text[-1]}` is read as part of the text", "remove it, or quote the text"
    if what:
        raise InvalidValue(what, fix, start=start, width=len(text))


def _field_hint(token: str) -> str:
    """A hint for a common mistake in place of a field, or ""."""
    if re.fullmatch(r"[\d.]+", token):
        return "the field comes first, as in `status == 200`"
    if token.startswith(("len(", "count(", "size(")):
        return _LENGTH_FIX
    if token.startswith(("$.", "$[")):
        return "a JSON path begins with `json` instead of `$`"
    return _FIELD_HINTS.get(token, "")


def _check_pattern(pattern: str) -> None:
    """Refuse a regular expression that is invalid, too long, or may take exponential time like `(a+)+`.

    This is a heuristic on the text of the pattern: adjacent repeats still take polynomial time.
    """
    if len(pattern) > PATTERN_MAX:
        raise InvalidValue(
            f"the pattern is longer than {PATTERN_MAX} characters", "shorten it", start=0, width=len(pattern)
        )
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("error")
            re.compile(pattern)
    except re.error as error:
        fix = "see Python's `re` for the syntax"
        raise InvalidValue(f"invalid regular expression: {error.msg}", fix, start=error.pos or 0) from None
    except (RecursionError, OverflowError, Warning):
        raise InvalidValue(
            "the regular expression is too complex or ambiguous", "simplify it", start=0, width=len(pattern)
        ) from None
    start = _nested_repeat(pattern)
    if start is not None:
        fix = "do not nest repeats: write `a+`, not `(a+)+`"
        raise InvalidValue("nested repeats can make this expression run forever", fix, start=start)


def _nested_repeat(pattern: str) -> int | None:
    """The offset at which a group with a repeat or an alternative is itself repeated."""
    groups = [False]
    closed = False
    for token in _PATTERN_TOKEN.finditer(pattern):
        if token["open"]:
            groups.append(False)
        elif token["close"] and len(groups) > 1:
            closed = groups.pop()
            groups[-1] = groups[-1] or closed
            continue
        elif token["repeat"]:
            if closed:
                return token.start()
            groups[-1] = True
        elif token[0] == "|":
            groups[-1] = True
        closed = False
    return None


def _stems(kind: ProbeKind) -> set[str]:
    return {field.name.partition(".")[0] for field in kind.fields}
