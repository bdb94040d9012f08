"""Writes a Result as YAML for people to read and edit."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from watchtower.importers.result import REMARK_MAX, Result
from watchtower.importers.text import escape, line

WIDTH: Final = 100
_FIRST: Final = ("notify", "defaults", "alerting", "prometheus", "routes", "inhibitions", "services")
_PLAIN: Final = re.compile(r"[\w/](?:[\w/.=<>~@%&+()!*; -]|:(?=\S))*(?<! )")
_TYPED: Final = re.compile(r"null|true|false|yes|no|on|off|[\d_.:e+-]+|0[xob]\w+|\d{4}-.*", re.IGNORECASE)

Place = tuple[str, str | int | None]
"""A section, and the key or index of an entry in it; None for the section itself."""


def write(result: Result) -> str:
    """The file, with the report as a comment at its top."""
    head = [f"Imported from {result.source}.", *result.report()]
    lines = [f"# {one}".rstrip() for one in head] + [text for _, text in placed_lines(result)]
    for key, service in result.drafts.items():
        lines += (f"  # {one}" for one in _entry(key, service, is_block=True))
    return "\n".join(lines) + "\n"


def document(result: Result) -> dict[str, Any]:
    """The sections that are written, in their order."""
    sections = {**dict.fromkeys(_FIRST), **result.sections}
    sections |= {"notify": result.channels, "services": result.services}
    return {name: value for name, value in sections.items() if value or name == "services"}


def placed_lines(result: Result) -> Iterator[tuple[Place, str]]:
    """Each line of the configuration, with the entry that it belongs to."""
    for name, section in document(result).items():
        yield (name, None), ""
        yield (name, None), f"{name}:" if section else f"{name}: {{}}"
        for key, value in section.items() if isinstance(section, Mapping) else enumerate(section):
            comment = result.comments.get(str(key), "") if name == "services" else ""
            lines = [f"# {line(one, REMARK_MAX)}".rstrip() for one in comment.splitlines()]
            lines += _item(value) if isinstance(key, int) else _entry(key, value, is_block=True)
            yield from (((name, key), f"  {one}") for one in lines)


def _entry(key: str, value: Any, *, is_block: bool = False) -> list[str]:
    head = f"{_quoted(str(key))}:"
    short = f"{head} {_flow(value)}"
    if isinstance(value, Mapping) and value and (is_block or len(short) > WIDTH):
        return [head, *(f"  {one}" for pair in value.items() for one in _entry(*pair))]
    if isinstance(value, (list, tuple)) and value and len(short) > WIDTH:
        return [head, *(f"  {one}" for item in value for one in _item(item))]
    return [short]


def _item(value: Any) -> list[str]:
    if not isinstance(value, Mapping) or not value:
        return [f"- {_flow(value)}"]
    first, *rest = (one for pair in value.items() for one in _entry(*pair))
    return [f"- {first}", *(f"  {one}" for one in rest)]


def _flow(value: Any) -> str:
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{_quoted(str(key))}: {_flow(one)}" for key, one in value.items()) + "}"
    if isinstance(value, (list, tuple)):
        return "[" + ", ".join(map(_flow, value)) + "]"
    if isinstance(value, str):
        return _quoted(escape(value))
    return "null" if value is None else str(value).lower()


def _quoted(text: str) -> str:
    """The text as a scalar that every YAML parser reads as a string.

    Each library quotes for its own version of YAML: PyYAML leaves `1e3` bare, and ruamel.yaml `yes`.
    """
    if _PLAIN.fullmatch(text) and not _TYPED.fullmatch(text):
        return text
    if text.isprintable():
        return "'" + text.replace("'", "''") + "'"
    escaped = (
        one if one.isprintable() and one != "\\" else one.encode("unicode_escape").decode() for one in text
    )
    return '"' + "".join(escaped).replace('"', '\\"') + '"'
