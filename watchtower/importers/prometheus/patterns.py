"""Translates Go regular expressions to Python's syntax."""

from __future__ import annotations

import re
from typing import Final

_CLASSES: Final = {
    "[:alnum:]": "0-9A-Za-z",
    "[:alpha:]": "A-Za-z",
    "[:blank:]": r" \t",
    "[:digit:]": "0-9",
    "[:lower:]": "a-z",
    "[:space:]": r"\s",
    "[:upper:]": "A-Z",
    "[:word:]": r"\w",
    "[:xdigit:]": "0-9A-Fa-f",
}
_SPELLINGS: Final = {**_CLASSES, r"\z": r"\Z", "(?<": "(?P<", "\t": r"\t", "\n": r"\n", "\r": r"\r"}


def python_pattern(pattern: str) -> str:
    """`pattern` in Python's spelling. Go allows `^+`, which the exporter's own example has."""

    def spelled(found: re.Match[str]) -> str:
        return re.escape(found[1]) if found[1] is not None else _SPELLINGS.get(found[0], found[0])

    pattern = re.sub(r"^\^(\(\?[ims]+\))", r"\1^", re.sub(r"^\^\+", "^", pattern))
    return re.sub(r"\\Q(.*?)(?:\\E|$)|\\.|\[:\w+:\]|\(\?<|[\t\n\r]", spelled, pattern)
