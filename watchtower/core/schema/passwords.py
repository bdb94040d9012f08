"""Passwords in the URLs of labels and matchers. They are masked before anything is stored.

A keyed hash of the whole value, `KEY:HASH`, distinguishes the values that look the same afterwards.
"""

from __future__ import annotations

import hmac
import re
from typing import Final

from watchtower.core.formatting import HIDDEN, NO_DIGEST

_PARAMETER: Final = (
    r"(?i:(?:[a-z0-9]+[_-]){0,4}"
    r"(?:(?:password|passwd|pwd|secret|token|api[_-]?key|sig|signature|credential|jwt)="
    r"|(?:key|code|session|ticket)=(?=[\w%+/=-]{16})))"  # `code=EUR` is not a secret
)
_IN_TEXT: Final = (
    re.compile(rf"(://[^\s/?#:]*:)[^\s/?#]+(?=@{NO_DIGEST})"),
    re.compile(rf"(://[^\s/?#:@\[]*:)(?!\d+[?#])[^\s/@]+(?=@{NO_DIGEST})"),  # with an unescaped ? or #
    re.compile(r"(https?://)[\w-]{20,}+(?=@)"),  # a token in the place of the user
    # Exporters of databases leave out the scheme, and their errors put the address in quotes.
    re.compile(
        r"""((?<!\S)(?>\S*?(?<![^\s"'`(=,\[])(?!sips?:|mailto:)[\w.-]++:))"""
        rf"[^\s/]+(?=@{NO_DIGEST}(?:\w*\(|/|[\w.-]+(?::\d|/)))"
    ),
    re.compile(rf"([?&;]{_PARAMETER})[^&#\s]+"),
)
_LITERAL: Final = r"(?:\\[^\w/]|[^\s\\/?#*+|()\[\]{}&])+"
_IN_REGEX: Final = (
    re.compile(rf"(:\\?/\\?/[^\s/?#:\[]*:){_LITERAL}(?=@{NO_DIGEST})"),
    re.compile(rf"([?&;]{_PARAMETER}){_LITERAL}?(?=$|[&|)$]|\.[*+])"),
)


def masked(text: str) -> str:
    """Mask the passwords in a text, as in `postgres://app:***@db/shop`."""
    for pattern in _IN_TEXT if "@" in text or "=" in text else ():
        text = pattern.sub(rf"\g<1>{HIDDEN}", text)
    return text


def masked_regex(regex: str) -> str:
    """A regular expression that has the mask where it spelled out a password."""
    for pattern in _IN_REGEX:
        regex = pattern.sub(lambda found: found[1] + re.escape(HIDDEN), regex)
    return regex


def keyed_hash(key: bytes, text: str) -> str:
    """A hash of the text that cannot be used to guess it without the key."""
    name, digest = (hmac.digest(key, one.encode(), "sha256").hex() for one in ("label key", f"label={text}"))
    return f"{name[:4]}:{digest[:16]}"


def differ(one: str, other: str) -> bool:
    """True if two keyed hashes prove that their texts differ. Those of different keys prove nothing."""
    return one != other and one.partition(":")[0] == other.partition(":")[0]
