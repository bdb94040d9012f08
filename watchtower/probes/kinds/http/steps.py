"""The steps in `before`, and how the values that they keep are put into later requests. Pure.

config/steps.py declares their keys, and sessions.py runs them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from typing import Final
from urllib.parse import quote, quote_plus

from msgspec import Struct

from watchtower.core.probing.conditions import Condition
from watchtower.core.secret import Secret

Values = Mapping[str, Secret]
"""The kept values by name."""

STEPS_MAX: Final = 8
FORM: Final = "application/x-www-form-urlencoded"
NAME: Final = r"[A-Za-z_][A-Za-z0-9_-]{0,39}"
PLACEHOLDER: Final = rf"\{{\{{ ?({NAME}) ?\}}\}}"
_JSON_LITERAL: Final = r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?|true|false"
_IN_COOKIE: Final = "!#$%&'()*+/:<=>?@[]^`{|}"
"""The punctuation of RFC 6265's cookie-octet."""
_XML: Final = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "'": "&apos;"})


class Source(Struct, frozen=True):
    """Where a kept value comes from: a `field` of the response, or what `pattern` finds in it."""

    field: str
    pattern: str = ""


class Step(Struct, frozen=True, kw_only=True):
    """A request before that of the service."""

    url: str
    method: str
    headers: tuple[tuple[str, Secret], ...] = ()
    body: Secret | None = None
    form: tuple[tuple[str, Secret], ...] = ()
    follow_redirects: int = 5
    ca: str = ""
    expect: tuple[Condition, ...] = ()
    keep: tuple[tuple[str, Source], ...] = ()


def names_in(text: str) -> set[str]:
    """The names of the placeholders in `text`."""
    return set(re.findall(PLACEHOLDER, text))


def filled_url(url: str, values: Values) -> str:
    """The URL with its values percent-encoded, so that each stays one segment or parameter."""
    return _filled(url, values, lambda value: quote(value, safe=""))


def filled_header(name: str, text: str, values: Values) -> str:
    """The value of a header. Raises ValueError with the reason, because headers have no escapes."""
    if name.lower() == "cookie":
        return _filled(text, values, lambda value: quote(value, safe=_IN_COOKIE))
    for kept in sorted(names_in(text)):
        if not values[kept].reveal().isprintable():
            raise ValueError(f"the kept value `{kept}` has a control character, and cannot go into a header")
    return _filled(text, values, str)


def filled_form(form: tuple[tuple[str, Secret], ...], values: Values) -> str:
    """The body for these fields."""
    return "&".join(
        f"{quote_plus(name)}={quote_plus(_filled(text.reveal(), values, str))}" for name, text in form
    )


def filled_body(body: str, content_type: str, values: Values) -> str:
    """The body with its values escaped for `content_type` or, without one, for what it looks like."""
    media_type = content_type.partition(";")[0].strip().lower()
    if media_type == FORM:
        return _filled(body, values, quote_plus)
    if media_type.endswith("json") or looks_like_json(body):
        return re.sub(PLACEHOLDER, lambda match: _as_json(values[match[1]].reveal(), match), body)
    if media_type.endswith("xml") or body.lstrip().startswith("<"):
        return _filled(body, values, lambda value: value.translate(_XML))
    return _filled(body, values, str)


def looks_like_json(body: str) -> bool:
    """Whether the body begins like a JSON object or list."""
    start = body.lstrip()
    return start.startswith(("{", "[")) and not re.match(PLACEHOLDER, start)


def is_in_json_string(before: str) -> bool:
    """Whether a string is open after this beginning of a JSON document."""
    return re.sub(r"\\.", "", before).count('"') % 2 == 1


def json_escaped(text: str) -> str:
    """`text` as a part of a JSON string."""
    return json.dumps(text, ensure_ascii=False)[1:-1]


def _as_json(value: str, placeholder: re.Match[str]) -> str:
    if is_in_json_string(placeholder.string[: placeholder.start()]):
        return json_escaped(value)
    return value if re.fullmatch(_JSON_LITERAL, value) else f'"{json_escaped(value)}"'


def _filled(text: str, values: Values, escape: Callable[[str], str]) -> str:
    """One pass, so that a placeholder within a value stays text."""
    return re.sub(PLACEHOLDER, lambda match: escape(values[match[1]].reveal()), text)
