"""The wording of a failed condition: what was found, and what was expected."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import Final

from watchtower.core.formatting import HIDDEN, lifetime, plural, span, without_secrets
from watchtower.core.probing import json_content
from watchtower.core.probing.clauses import (
    AGE_OPS,
    SEARCH_OPS,
    Absent,
    Clause,
    Condition,
    Outcome,
    Unmet,
)
from watchtower.core.probing.excerpts import (
    SHOWN_MAX,
    Match,
    around,
    mask_secrets,
    masked,
    masked_name,
    shortened,
)
from watchtower.core.probing.json_paths import Location, Nothing
from watchtower.core.probing.scalars import as_number, plain

REFUSED: Final = "connection refused"
REFUSED_BY: Final = f"{REFUSED} by "
"""It is followed by the address. A digest compares the addresses of its members."""
_REDUNDANCY: Final = ("replicas", "lag", "failover")
_DOCUMENTS: Final = ("body", "message")
"""The texts that `json` is read from."""
_TEXTS: Final = (*_DOCUMENTS, "banner", "value")
"""The texts that may be JSON."""
_KEYS: Final = r"(?:\.[\w-]+)*"
_BY_NAME: Final = re.compile(rf"""json{_KEYS}\[\?[( ]*@{_KEYS} *== *(?:'[^'?]*'|"[^"?]*")[) ]*\]{_KEYS}""")
_PLAIN_KEY: Final = re.compile(r"[\w@$:/-]+")
_SECRET_KEY: Final = re.compile(r"passw|pwd|secret|token|credential|authorization|cookie|key$", re.IGNORECASE)
_PATH_MAX: Final = 70
_LIKE_OTHERS: Final = re.compile(r"-?[0-9.]+|true|false")
_TIMINGS: Final = {
    "time": "answered in",
    "time.dns": "name resolved in",
    "time.connect": "connected in",
    "time.tls": "TLS set up in",
    "time.first_byte": "first byte after",
    "time.transfer": "transfer took",
    "time.login": "login took",
    "time.query": "query took",
    "lag": "replication lag",
}
_EXPIRING: Final = {"cert.expires": "certificate", "domain.expires": "the domain"}
_ZONE_TIMES: Final = ("serial.lag", "signatures.expires")
_LIMIT: Final = {"<": "limit", "<=": "limit", ">": "minimum", ">=": "minimum"}
_EXPECTED: Final = {
    "==": "expected {}",
    "!=": "expected anything but {}",
    "in": "expected one of {}",
    "contains": "expected to contain {}",
    "~": "expected to match {}",
    "newer": "limit {}",
    "older": "minimum {}",
    "exists": "expected to be there",
}
_UNEXPECTED: Final = {
    "==": "expected anything but {}",
    "!=": "expected {}",
    "in": "expected none of {}",
    "contains": "expected without {}",
    "~": "expected not to match {}",
    "exists": "expected to be absent",
}


def describe(
    condition: Condition, outcomes: Sequence[Outcome], facts: Mapping[str, object], secrets: Sequence[str]
) -> Unmet:
    """The failure of a condition, from the outcomes of its clauses. No pattern is run again."""
    is_certain = all(one.holds is not None for one in outcomes)
    is_of_status = any(clause.field == "status" for clause in condition.clauses)
    is_error_page = is_of_status and is_certain and (as_number(facts.get("status")) or 0) >= 400
    failed: dict[str, list[str]] = {}
    for clause, outcome in zip(condition.clauses, outcomes, strict=True):
        if is_error_page and outcome.is_wrong_shape:
            continue
        text = _outcome_text(clause, outcome, facts, secrets)
        wanted = _expected(clause, _public_value(clause, facts, secrets))
        if clause.field in _REDUNDANCY and len(condition.clauses) == 1 and is_certain:
            # Use no parentheses, because a subject line puts this text in parentheses.
            note = facts.get(f"{clause.field}.note")
            return Unmet(f"{text}, {wanted}; {note}" if note else f"{text}, {wanted}", found=text)
        is_needless = clause.op == "exists" and isinstance(outcome.actual, (Absent, Nothing))
        failed.setdefault(text, []).extend([] if is_needless else [wanted])
    if is_certain:
        is_wrong_shape = not is_of_status and any(one.is_wrong_shape for one in outcomes)
    else:
        is_wrong_shape = all(one.is_wrong_shape for one in outcomes if one.holds is None)
    text = " and ".join(map(_failure_text, failed, failed.values()))
    return Unmet(text, is_certain, is_of_status, is_wrong_shape, found=" and ".join(failed))


def _failure_text(found: str, wanted: list[str]) -> str:
    """Format a failure like `status 503 (expected 200 or 204)`."""
    first, *others = wanted or [""]
    alternatives = " or ".join([first, *(one.removeprefix("expected ") for one in others)])
    return f"{found} ({alternatives})" if alternatives else found


# What was found


def _outcome_text(
    clause: Clause, outcome: Outcome, facts: Mapping[str, object], secrets: Sequence[str]
) -> str:
    actual, match = outcome.actual, outcome.match
    if isinstance(actual, Absent):
        return actual.why
    name = _name(clause, outcome, secrets)
    if outcome.why:
        return f"{name} {outcome.why}"
    if public := facts.get(f"{clause.field}.shown"):
        return f"{name} is {shortened(mask_secrets(str(public), secrets))}"
    is_json_text = clause.field in _TEXTS and json_content.is_document(plain(actual))
    if match and (is_json_text or isinstance(actual, (dict, list))):
        return _found_in_json(name, outcome.at, match, secrets)
    if is_json_text and clause.field in _DOCUMENTS:
        return f"{name} is a JSON document"
    name = f"length({name})" if clause.is_length and not outcome.remark else name
    return _actual_text(name, clause, _excerpt(clause, outcome, secrets), facts) + outcome.remark


def _name(clause: Clause, outcome: Outcome, secrets: Sequence[str]) -> str:
    """The field, or the place of the item that failed. The name of an item says more than its position."""
    is_member = outcome.holds is False and clause.negated and clause.op in SEARCH_OPS
    if outcome.is_item and (is_member or not _BY_NAME.fullmatch(clause.field)):
        return _path_text(outcome.at, secrets)
    return clause.field


def _excerpt(clause: Clause, outcome: Outcome, secrets: Sequence[str]) -> object:
    """The part of the actual value that is shown."""
    actual, match = outcome.actual, outcome.match
    if clause.op == "exists" and _is_secret(outcome.at):
        return HIDDEN
    if match and isinstance(actual, str):
        return around(match, secrets)
    if match and isinstance(actual, tuple) and len(" ".join(map(plain, actual))) > SHOWN_MAX:
        return (around(match, secrets),)
    return _masked(actual, secrets)


def _is_secret(at: Location) -> bool:
    """Whether the key is named like a secret. A condition that forbids it must not publish its value."""
    return bool(at and _SECRET_KEY.search(str(at[-1])))


def _masked(value: object, secrets: Sequence[str]) -> object:
    if isinstance(value, tuple):
        return tuple(_masked(one, secrets) for one in value[:SHOWN_MAX])
    return masked(value, secrets) if isinstance(value, str) else value


def _actual_text(name: str, clause: Clause, actual: object, facts: Mapping[str, object]) -> str:
    """The actual value, or the error that explains an empty one."""
    why = facts.get(f"{clause.field}.error") if actual == () else None
    if why:
        return shortened(str(why))
    if clause.field == "replicas" and isinstance(actual, int):
        return plural(actual, "replica")
    return _found(name, actual, clause.value, str(facts.get(f"{clause.field}.note", "")))


def _found(field: str, actual: object, wanted: object, note: str) -> str:
    """Describe the actual value, like `answered in 2.31 s`, `status 500` or `json.db is "down"`.

    A time that is just over `wanted` is shown in full precision. `note` says whose certificate it is, or adds
    detail to a status.
    """
    if field in _TIMINGS and isinstance(actual, (int, float)):
        took = span(actual)
        is_close = isinstance(wanted, float) and took == span(wanted)
        return f"{_TIMINGS[field]} {f'{actual * 1000:.6g} ms' if is_close else took}"
    if field in _EXPIRING and isinstance(actual, (int, float)) and actual != float("inf"):
        length = lifetime(abs(actual))
        whose = f" of {shortened(note)}" if note else ""
        return f"{_EXPIRING[field]}{whose} " + (
            f"expires in {length}" if actual >= 0 else f"expired {length} ago"
        )
    if field in _ZONE_TIMES and isinstance(actual, float):
        return _zone_time(field, actual, note)
    if field == "cert.issuer":
        return f"certificate issued by {shortened(plain(actual))}"
    if field in {"status", "answers"}:
        return f"{field} {_shown(field, actual)}{note}"
    return f"{field} is {_shown(field, actual)}"


def _found_in_json(name: str, at: Location, match: Match, secrets: Sequence[str]) -> str:
    """Describe a match in the JSON text of `name`, which is at `at`, by its path and value."""
    located = json_content.locate(match)
    if located is None:
        return f'{name} has "{around(json_content.between_quotes(match), secrets)}"'
    (below, value), within = located
    matched = match.text[match.start : match.end]
    if isinstance(value, (dict, list)):
        text = "an object" if isinstance(value, dict) else "a list"
    elif _is_secret(below) and (matched not in plain(value) or _SECRET_KEY.search(matched)):
        text = HIDDEN
    else:
        text = f'"{around(within, secrets)}"' if within else plain(value)
    return f"{_path_text(at + below, secrets)} is {text}"


def _path_text(at: Location, secrets: Sequence[str]) -> str:
    """A location as a condition would write it. A long one loses its middle."""
    text = "json"
    for step in at[-_PATH_MAX:]:
        key = shortened(masked_name(str(step), secrets))
        if isinstance(step, int):
            text += f"[{step}]"
        else:
            text += f".{key}" if _PLAIN_KEY.fullmatch(key) else f"[{json.dumps(key, ensure_ascii=False)}]"
    return text if len(text) <= _PATH_MAX else f"{text[: _PATH_MAX // 2]}…{text[-_PATH_MAX // 2 :]}"


def _zone_time(field: str, seconds: float, note: str) -> str:
    if field == "serial.lag":
        return f"{note} for {span(seconds)}" if note else "no serial is behind"
    return "no signatures" if seconds == float("inf") else f"signatures expire in {span(seconds)}"


def _shown(field: str, actual: object) -> str:
    """A value for display; text is quoted, except addresses and response codes."""
    if isinstance(actual, tuple):
        return shortened(" ".join(plain(item)[:SHOWN_MAX] for item in actual[:SHOWN_MAX])) or "no answers"
    if field.startswith("backup.") and isinstance(actual, float):
        return span(actual) if actual else "0"
    if isinstance(actual, Mapping):
        return "an object"
    if isinstance(actual, list):
        return f"a list of {len(actual)}"
    if (
        isinstance(actual, str)
        and field not in {"ip", "dns.rcode", "failover"}
        and not field.startswith("health")
    ):
        return f'"{shortened(actual)}"'
    return shortened(plain(actual))


# What was expected


def _public_value(clause: Clause, facts: Mapping[str, object], secrets: Sequence[str]) -> object:
    """The value of the clause without secrets. In a pattern, `?` does not begin a query."""
    value = mask_secrets(str(clause.value), secrets) if clause.op == "~" else _masked(clause.value, secrets)
    hidden = facts.get(f"{clause.field}.hidden")
    return _public_urls(value, hidden) if isinstance(hidden, tuple) else value


def _public_urls(wanted: object, hidden: Sequence[str]) -> str | tuple[str, ...]:
    """Expected URLs without the secrets of their paths, which they repeat from the URL of the service."""
    if isinstance(wanted, tuple):
        return tuple(str(_public_urls(one, hidden)) for one in wanted)
    address, mark, query = str(wanted).partition("?")
    return without_secrets(address, hidden) + mark + query


def _expected(clause: Clause, wanted: object) -> str:
    """Describe the expected value, like `limit 300 ms`, `minimum 21 days` or `expected 200`."""
    field, op, negated = clause.field, clause.op, clause.negated
    if (field == "replicas" or clause.is_length) and op == ">" and isinstance(wanted, (int, float)):
        op, wanted = ">=", wanted // 1 + 1  # avoids "0 replicas, minimum 0"
    value = _wanted(field, op, wanted)
    if op == "in" and isinstance(wanted, tuple) and len(wanted) == 1:
        op = "=="
    if op in _LIMIT:
        return f"expected not {op} {value}" if negated else f"{_LIMIT[op]} {value}"
    if negated:
        return _UNEXPECTED.get(op, f"expected not {op} {{}}").format(value)
    return _EXPECTED[op].format(value)


def _wanted(field: str, op: str, wanted: object) -> str:
    if isinstance(wanted, tuple):
        is_typed = field.startswith("json")
        return shortened(" ".join(_as_text(item) if is_typed else plain(item) for item in wanted))
    if isinstance(wanted, float) and field in _EXPIRING:
        return lifetime(wanted)
    if isinstance(wanted, float) and field.startswith("backup."):
        return span(wanted)
    if isinstance(wanted, float) and (field in _TIMINGS or field in _ZONE_TIMES or op in AGE_OPS):
        return span(wanted)
    return shortened(_as_text(wanted))


def _as_text(wanted: object) -> str:
    """Quote a string that could be mistaken for a number or a boolean."""
    is_alike = isinstance(wanted, str) and _LIKE_OTHERS.fullmatch(wanted)
    return f'"{wanted}"' if is_alike else plain(wanted)
