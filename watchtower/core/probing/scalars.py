"""Reads a value of unknown type as text or as a number."""

from __future__ import annotations

from watchtower.core.probing.excerpts import SHOWN_MAX


def plain(value: object) -> str:
    """A scalar as JSON would write it, text as it is; anything else by its type."""
    if isinstance(value, str):
        return value
    if value is None or isinstance(value, bool):
        return {None: "null", True: "true", False: "false"}[value]
    if isinstance(value, int):
        # Python refuses to print integers of many thousand digits.
        return str(value) if value.bit_length() <= 128 else "a huge number"
    if isinstance(value, float):
        return f"{value:.10g}"
    return f"a {type(value).__name__}"


def as_number(value: object) -> int | float | None:
    """The value as a number, exactly; text counts when it is nothing but one, booleans do not."""
    if isinstance(value, bool) or not isinstance(value, (int, float, str)):
        return None
    if not isinstance(value, str):
        return value
    text = value.strip()[:SHOWN_MAX]
    try:
        return int(text) if text.lstrip("+-").isdecimal() else float(text)
    except (ValueError, OverflowError):
        return None


def as_tuple(value: object) -> tuple[object, ...]:
    """The values of `in` or the records of an answer as they are, and any other value as the only one."""
    return value if isinstance(value, tuple) else (value,)
