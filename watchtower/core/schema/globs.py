"""Converts the regular expression of an Alertmanager matcher to equivalent globs, where possible."""

from __future__ import annotations

import re
from collections import deque
from typing import Final

WILDCARDS: Final = {".*": "*", ".+": "?*", ".": "?"}
_GROUPS_MAX: Final = 100


class NoGlobsError(ValueError):
    """The pattern cannot be converted within the glob limit."""


def globs_of(pattern: str, most: int) -> tuple[str, ...]:
    """Up to `most` globs that together match the same whole texts as `pattern`. Raises NoGlobsError."""
    tokens = deque(re.findall(r"\\.|\(\?:|\.[*+]\??|\[[^\]]*\]|.", pattern, re.DOTALL))
    if pattern.count("(") > _GROUPS_MAX:
        raise NoGlobsError
    found = _alternatives(tokens, most)
    if tokens:
        raise NoGlobsError
    return tuple(dict.fromkeys(re.sub(r"\*+", "*", _unanchored(glob)) for glob in found))


def _unanchored(glob: str) -> str:
    glob = glob.lstrip("^").rstrip("$")
    if "^" in glob or "$" in glob:
        raise NoGlobsError
    return glob


def _alternatives(tokens: deque[str], most: int) -> list[str]:
    done: list[str] = []
    current = [""]
    while tokens and tokens[0] != ")":
        if tokens[0] == "|":
            tokens.popleft()
            done, current = done + current, [""]
            continue
        choices = _atom(tokens, most)
        if tokens and tokens[0] == "?":
            tokens.popleft()
            choices = ["", *choices]
        if len(done) + len(current) * len(choices) > most:
            raise NoGlobsError
        current = [start + choice for start in current for choice in choices]
    return done + current


def _atom(tokens: deque[str], most: int) -> list[str]:
    token = tokens.popleft()
    if token in {"(", "(?:"}:
        inner = _alternatives(tokens, most)
        if tokens:
            tokens.popleft()
            return inner
    elif token[:2] in WILDCARDS:
        return [WILDCARDS[token[:2]]]
    elif token == r"\d":  # noqa: S105 - a token of the grammar
        return list("0123456789")
    elif re.fullmatch(r"\[(?:[a-z]-[a-z]|[A-Z]-[A-Z]|[0-9]-[0-9]|[\w.])+-?\]", token):
        spans = re.findall(r"(.)(?:-(.))?", token[1:-1])
        return [chr(code) for low, high in spans for code in range(ord(low), ord(high or low) + 1)]
    elif re.fullmatch(r"\\[^\w*?^$]|[^*+?{\[\\]", token):
        return [token[-1]]
    raise NoGlobsError
