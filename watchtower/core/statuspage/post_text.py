"""The text of a post. Somebody with a token writes it for customers, so its addresses stay as written."""

from __future__ import annotations

import re
import unicodedata
from typing import Final

from watchtower.core.formatting import HIDDEN, one_line

_LOGIN: Final = re.compile(r"(?:(?<=http://)|(?<=https://)|(?<=://)(?=[^\s/?#@]*:))[^\s/?#]*@", re.IGNORECASE)
"""`ssh://git@host` is an address, but in a web address a user without a password is a token."""
_SECRET: Final = re.compile(
    r"([?&](?:[a-z0-9]+[_-]){0,4}"
    r"(?:password|passwd|pwd|secret|api[_-]?key|(?:access|api|auth|private)[_-]?token)=)[^&#\s]+",
    re.IGNORECASE,
)
"""This omits `code`, `ticket` and `key`, which can be meant for customers."""
_START: Final = re.compile(r"https?://(?=[\w\[])", re.IGNORECASE)
_BRACKETS: Final = {")": "(", "]": "[", "}": "{"}
_AFTER: Final = ".,:;!?'*([{"
_IN_WORDS: Final = "\N{EN DASH}\N{MIDDLE DOT}\N{KATAKANA MIDDLE DOT}"
_CUT_ADDRESS: Final = re.compile(r"://|www\.|@")


def clean_line(text: str, limit: int) -> str:
    """Like `formatting.clean`, but it hides only logins and passwords, and cuts before an address."""
    line = _SECRET.sub(rf"\g<1>{HIDDEN}", _LOGIN.sub(_hidden_login, one_line(text)))
    if len(line) <= limit:
        return line
    kept = line[: limit - 1]
    before = kept.rpartition(" ")[0]
    if before and _CUT_ADDRESS.search(line[len(before) :].split()[0]):
        return f"{before} …"
    return f"{kept.rstrip()}…"


def _hidden_login(found: re.Match[str]) -> str:
    """Mask a login.

    In text without spaces, as in Chinese, the match may instead be a host, a comma and a mail address.
    """
    user = found[0].partition(":")[0]
    return found[0] if any(char == "," or _ends_link(char) for char in user) else f"{HIDDEN}@"


def split_links(text: str) -> list[str]:
    """Text and links in turn, beginning with text. The punctuation around a link is not part of it."""
    parts, done = list[str](), 0
    while found := _START.search(text, done):
        rest = _until_end(text[found.end() :]).rstrip(_AFTER)
        parts += (text[done : found.start()], found[0] + rest)
        done = found.end() + len(rest)
    return [*parts, text[done:]]


def _until_end(text: str) -> str:
    opened = []
    for place, char in enumerate(text):
        if char in _BRACKETS.values():
            opened.append(char)
        elif _ends_link(char) or (char in _BRACKETS and (not opened or opened.pop() != _BRACKETS[char])):
            return text[:place]
    return text


def _ends_link(char: str) -> bool:
    if char.isspace() or char in '<>"`\\':
        return True
    return not char.isascii() and unicodedata.category(char)[0] == "P" and char not in _IN_WORDS
