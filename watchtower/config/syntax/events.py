"""What both parsers and the readers of their events share: errors, and the meaning of null."""

from __future__ import annotations

import re
from typing import Any, Final

NULLS: Final = frozenset(("", "~", "null", "Null", "NULL"))
UNICODE_SPACE: Final = re.compile("[ -]*(?:[^ :#]+:)?[\u00a0\u2007\u202f\u3000]")
"""A Unicode space in the indentation or directly after a key, which YAML reads as part of the key."""
SPACE_EXPECTED: Final = ("YAML requires a plain space here", "delete the character and type a space")
"""The error report adds which character it is, as it does for every error (see `formatting.invisible`)."""


class InvalidYaml(Exception):  # noqa: N818 - like InvalidValue
    """An error that ends the reading. Lines and columns count from 1. It never quotes the file."""

    def __init__(self, what: str, fix: str = "", line: int = 1, column: int = 1) -> None:
        super().__init__(what)
        self.what, self.fix, self.line, self.column = what, fix, line, column


class ForbiddenCharacter(InvalidYaml):
    """A control character, or half of a surrogate pair."""


class BeyondLimit(InvalidYaml):
    """The text is too large or too deep, whichever parser reads it."""


def is_null(scalar: Any) -> bool:
    """Whether the event of a scalar stands for no value."""
    if scalar.tag in (None, "!"):
        return scalar.value in NULLS and bool(scalar.implicit[0] or not scalar.style)
    return bool(scalar.tag.endswith(":null"))
