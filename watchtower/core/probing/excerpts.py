"""Short excerpts of what a service sent. They are masked first, because a secret that is cut is not found."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final
from urllib.parse import quote

from msgspec import Struct

from watchtower.core.formatting import HIDDEN, one_line, redact, without_secrets

SHOWN_MAX: Final = 60
"""The maximum length of an actual value in a failure message."""
SECRET_MIN: Final = 6
"""Shorter strings are not masked, because that would garble responses."""
NAME_READ_MAX: Final = 300
"""How much of a component's name is read. A group's name is repeated for each member."""
_CONTEXT: Final = 16_384
"""How far from an excerpt a secret or a URL that reaches into it may begin or end."""
_BEFORE: Final = 24
_LINE_BEFORE: Final = 44
"""An excerpt begins with the line of the match if that is this near, and otherwise _BEFORE the match."""
_CUT: Final = "…"
_SPACE: Final = re.compile(r"\s+")
_QUERY: Final = re.compile(r'(?<![^\s"<>])([^\s"<>?#]*)([?#])([^\s"<>]+)')
_SEPARATOR: Final = re.compile("[:/=]")
_OF_SETTINGS: Final = re.compile("[;:]|pass|pwd|secret|token|key|credential|auth|sig", re.IGNORECASE)
_PASSWORD_LABEL: Final = re.compile(r"(?:password|passwd|pwd)\W{0,2}:", re.IGNORECASE)
_HARMLESS_START: Final = re.compile(r"[\w .+-]{0,80}?(?:(?:jdbc|r2dbc):\w{1,20}:|://)|[\w -]{1,40}\.")
"""Up to the scheme of a connection string, or else the group of a component."""


class Match(Struct, frozen=True):
    """Where a search succeeded in `text`. Unless `is_from_start`, that is a later part of the whole text."""

    text: str
    start: int
    end: int
    is_from_start: bool = True


def around(match: Match, secrets: Sequence[str]) -> str:
    """The masked text around a match, as one short line."""
    low = max(0, match.start - _CONTEXT)
    text = _masked(match.text[low : match.start + _CONTEXT], secrets)
    if low:  # a long text may have been read only as far as the first characters of a secret
        for secret in secrets:
            text = _mask_end(text, secret, 1)
    # Masking moves the match. If it is within a secret, the two texts part where that begins.
    at = _common_prefix_length(text, _masked(match.text[low : match.start], secrets))
    before, after = _SPACE.sub(" ", text[:at]), _SPACE.sub(" ", text[at:])
    if len(before) + len(after) <= SHOWN_MAX:
        return shortened(before + after)
    line = _SPACE.sub(" ", text[:at].rpartition("\n")[2]).lstrip()
    is_near = 0 < len(line) <= min(_LINE_BEFORE, SHOWN_MAX - 2 - (match.end - match.start))
    kept = line if is_near else before[-_BEFORE:]
    if len(kept) < len(before.lstrip()):
        kept = _CUT + kept
    return shortened(kept + after.rstrip())


def masked(text: str, secrets: Sequence[str]) -> str:
    """The beginning of `text` without `secrets`, and without the credentials and queries of URLs."""
    return _masked(text[:_CONTEXT], secrets)


def masked_name(name: str, secrets: Sequence[str]) -> str:
    """The name of a component or a key, or only its beginning if it could hold a password.

    Some frameworks name a database by its connection string. Each driver has its own syntax and quoting, so
    no attempt is made to find where the password ends.
    """
    if not _SEPARATOR.search(name):
        return masked(name, secrets)
    text = one_line(mask_secrets(name[:_CONTEXT], secrets))
    # The `@` of a login may be in the part that was not read.
    has_login = len(name) >= NAME_READ_MAX or _SEPARATOR.search(text.rpartition("@")[0])
    address, mark, _ = text.partition("?")
    if "://" in address and mark:
        text = f"{address}?{HIDDEN}"
    if has_login or ("=" in text and _OF_SETTINGS.search(text)) or _PASSWORD_LABEL.search(text):
        start = _HARMLESS_START.match(text)
        return (start[0] if start else "") + HIDDEN
    before, scheme, rest = text.partition("http")
    return masked(before + without_secrets(scheme + rest, ()) if "://" in rest else text, secrets)


def _masked(text: str, secrets: Sequence[str]) -> str:
    text = mask_secrets(text, tuple(dict.fromkeys(form for one in secrets for form in _spellings(one))))
    return redact(_QUERY.sub(_without_query, text) if "?" in text or "#" in text else text)


def _spellings(secret: str) -> tuple[str, ...]:
    """A secret as it is, and as URLs, JSON and HTML escape it."""
    in_urls = (quote(secret, safe, errors="replace") for safe in ("", "/"))
    return secret, *in_urls, secret.replace("/", r"\/"), secret.replace("/", "&#x2F;")


def _without_query(word: re.Match[str]) -> str:
    """A URL may be relative, and a fragment may have the role of a query."""
    head, mark, tail = word.groups()
    follows_path = "/" in word[0].rpartition("?")[0]
    has_parameter = "=" in tail and ("?" in word[0] or "/" in head)
    return head + mark + HIDDEN if follows_path or has_parameter else word[0]


def mask_secrets(text: str, secrets: Sequence[str]) -> str:
    """`text` with every secret masked, even if truncation has left only its beginning."""
    for secret in secrets:
        text = text.replace(secret, HIDDEN)
        if secret[:SECRET_MIN] in text:
            text = _CUT.join(_mask_end(piece, secret, SECRET_MIN) for piece in text.split(_CUT))
    return text


def _mask_end(text: str, secret: str, shortest: int) -> str:
    at = text.find(secret[:shortest], -len(secret))
    while at >= 0 and not secret.startswith(text[at:]):
        at = text.find(secret[:shortest], at + 1)
    return text if at < 0 else text[:at] + HIDDEN


def _common_prefix_length(one: str, other: str) -> int:
    pairs = enumerate(zip(one, other, strict=False))
    return next((at for at, (left, right) in pairs if left != right), min(len(one), len(other)))


def shortened(text: str) -> str:
    """One printable line of at most SHOWN_MAX characters."""
    line = _SPACE.sub(" ", text[: SHOWN_MAX * 4])
    clean = "".join(char if char.isprintable() else "?" for char in line)
    return clean if len(clean) <= SHOWN_MAX and len(text) <= SHOWN_MAX * 4 else clean[: SHOWN_MAX - 1] + _CUT
