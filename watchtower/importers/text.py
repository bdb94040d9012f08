"""Formats names, values and URLs for the configuration. Imported text must never become syntax."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping
from typing import Final
from urllib.parse import quote

from watchtower.core.formatting import duration_text, is_line

SLUG_MAX: Final = 56
"""This leaves room for a numeric suffix that makes the name unique."""
_SPELLED: Final = str.maketrans({"ä": "ae", "ö": "oe", "ü": "ue", "ø": "o", "æ": "ae", "ł": "l", "'": ""})
_DURATION_PART: Final = r"(\d{1,15}(?:\.\d{1,9})?)(ns|us|ms|[smhdwy])"
GO_UNITS_S: Final = {"ns": 1e-9, "us": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600}


class Expanded(str):
    """A value whose `${...}` is meant to be expanded. In every other string the writer escapes it."""

    __slots__ = ()


def escape(text: str) -> str:
    """Escape `text` so that nothing in it is expanded as a variable."""
    return text if isinstance(text, Expanded) else text.replace("${", "$${")


def duration(seconds: float) -> str:
    """Format a duration, such as `90s`, `5m` or `0s`."""
    return duration_text(seconds) if seconds else "0s"


def go_duration(text: str, units_s: Mapping[str, float] = GO_UNITS_S) -> float | None:
    """The seconds of `1h30m` or `1.5s`; None for other text."""
    parts = re.findall(_DURATION_PART, text)
    if not re.fullmatch(f"0|(?:{_DURATION_PART})+", text) or any(unit not in units_s for _, unit in parts):
        return None
    return sum(float(number) * units_s[unit] for number, unit in parts)


def slug(text: str) -> str:
    """A valid name that resembles `text`; "" if it has no Latin letter or digit."""
    letters = unicodedata.normalize("NFKD", text.casefold().translate(_SPELLED))
    plain = "".join(letter for letter in letters if not unicodedata.combining(letter))
    return "-".join(re.findall(r"[a-z0-9]+", plain))[:SLUG_MAX].rstrip("-")


def line(text: str, limit: int) -> str:
    """`text` on one line, without control characters, and cut to `limit`."""
    whole = " ".join(
        "".join(one if is_line(one) and one not in "\ufffe\uffff" else " " for one in text).split()
    )
    return whole if len(whole) <= limit else whole[: limit - 1] + "…"


def host_port(host: str, port: int | str | None = None) -> str:
    """`host:port` for a URL, with brackets around an IPv6 address."""
    shown = f"[{host}]" if ":" in host and not host.startswith("[") else host
    return f"{shown}:{port}" if port else shown


def first_host(url: str) -> str:
    """The first host in a URL, or "". A database URL may list several."""
    found = re.match(r"[\w+]+://(?:[^/?#]*@)?(?:\[([^\]]*)\]|([^/?#:,]*))", url)
    return (found[1] or found[2] or "").lower() if found else ""


def without_login(target: str) -> str:
    """The target without the login and the query, which may be secret."""
    address, _, query = target.partition("?")
    if "@" in query and re.search(r"@|:(?!//|\d+/)", address):
        address += "@***"  # the ? may be part of a password
    return re.sub(r"(?s)^(\w+://)?.*@", r"\1", address)


def user_info(user: str, password: str) -> str:
    """`user:password@` for a URL, or "" if both are empty."""
    info = quote(user, safe="") + (f":{quote(password, safe='')}" if password else "")
    return f"{info}@" if info else ""


def operand(text: str) -> str:
    """`text` as a value in a condition, where it is neither syntax, a number nor a boolean."""
    reserved = ("true", "false", "null", "none", "nil", "undefined", "or", "and", "not")
    if re.fullmatch(r"[A-Za-z][\w.-]*", text) and text.lower() not in reserved:
        return text
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def literal_pattern(text: str) -> str:
    """A regular expression for `text`, avoiding the spaces and quotes that are special in conditions."""
    return re.escape(text).replace("\\ ", "[ ]").replace('"', r"\x22").replace("'", r"\x27")
