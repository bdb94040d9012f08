"""Reads a configuration as Gatus does: merged files and environment variables."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from watchtower.importers.foreign_yaml import SUFFIXES, items, mapping
from watchtower.importers.kubernetes import Found, Search
from watchtower.importers.result import CannotImport, Result, check_monitor_count
from watchtower.importers.section import Section
from watchtower.importers.text import go_duration
from watchtower.importers.variables import TEMPLATED, marker

_REFERENCE: Final = re.compile(r"\$\$|\$\{([^}\n]{0,500})\}|\$([A-Za-z_]\w*|[*#@!?0-9-])", re.ASCII)
_FLUX_ESCAPE: Final = re.compile(r"(?<!\$)\$(\$\{[A-Z][A-Z0-9]*_[A-Z0-9_]+\})")
_FLUX_DEFAULT: Final = re.compile(r"(?<!\$)(\$\{\w+):?=")
_SECTIONS: Final = ("alerting", "ui", "maintenance", "security", "storage", "web", "connectivity")


class GatusSection(Section):
    """A section under Gatus's rules, where any single value may be a variable.

    A boolean, number or duration that cannot be parsed is therefore reported as unread instead of raising.
    """

    def __init__(self, content: object, path: str = "") -> None:
        super().__init__(mapping(content), path)

    def entries(self, key: str) -> list[object]:
        """A list. Gatus does not accept a single value in its place."""
        try:
            return items(self.take(key))
        except CannotImport as error:
            raise CannotImport(f"`{self._prefix}{key}`: {error}") from None

    def flag(self, key: str, *, default: bool = False) -> bool:
        """A boolean, or `default`."""
        try:
            return super().flag(key, default=default)
        except CannotImport:
            self._read.discard(key)
            return default

    def count(self, key: str) -> int:
        """An integer, or 0."""
        if re.fullmatch(r"-?[0-9]{1,9}", text := self.text(key)):
            return int(text)
        self._read.discard(key)
        return 0

    def seconds(self, key: str) -> float:
        """A Go duration in seconds, or 0."""
        found_s = go_duration(self.text(key))
        if found_s is None:
            self._read.discard(key)
        return found_s or 0


def read(paths: Sequence[Path], result: Result) -> dict[str, Any]:
    """Read all files and folders as one configuration: lists are joined, mappings merged."""
    merged: dict[str, Any] = {}
    for found in Search(
        _is_configuration, lambda text: _marked(_with_gatus_variables(text, result)), result
    ).run(paths):
        _merge(merged, found.content, found.path)
        lists = (merged.get(key) for key in ("endpoints", "external-endpoints", "services"))
        check_monitor_count(sum(len(one) for one in lists if isinstance(one, list)))
    return merged


def _is_configuration(found: Found) -> bool:
    """A configuration may be split, so a file without endpoints counts too, unless it is a wrapper."""
    content = found.content
    if found.keys and not found.keys[-1].endswith((*SUFFIXES, "config")):
        return False
    if any(
        isinstance(content.get(key), list)
        for key in ("endpoints", "external-endpoints", "suites", "services")
    ):
        return True
    if "apiVersion" in content or (
        _has_config(content) and not content.keys() & {"alerting", "maintenance", "ui"}
    ):
        return False
    return not found.keys or any(key in content for key in _SECTIONS)


def _has_config(value: object) -> bool:
    return isinstance(value, dict) and any(
        key.endswith((*SUFFIXES, "config")) or _has_config(inner) for key, inner in value.items()
    )


def _merge(into: dict[str, Any], other: dict[str, Any], file: Path) -> None:
    for key, value in other.items():
        old = into.get(key)
        if old is None:
            into[key] = value
        elif isinstance(old, dict) and isinstance(value, dict):
            _merge(old, value, file)
        elif isinstance(old, list) and isinstance(value, list):
            old.extend(value)
        elif value not in (None, old):
            raise CannotImport(f"{file} sets {key!r} a second time, to a different value")


def _with_gatus_variables(text: str, result: Result) -> str:
    """Rewrite the variables of Flux and of an ExternalSecret in Gatus's syntax."""
    if "kind: ExternalSecret" in text:
        text = re.sub(TEMPLATED, r"${\1}", text)
    text, escapes = _FLUX_ESCAPE.subn(r"\1", _FLUX_DEFAULT.sub(r"\1:-", text))
    if escapes:
        result.note(
            "names like $${API_KEY} are treated as variables, as under Flux; without Flux they are text"
        )
    if "$${" in text:
        result.note("names like $${key} stay text, as in Gatus; if Flux removes one $, remove it here too")
    return text


def _marked(text: str) -> str:
    def replaced(found: re.Match[str]) -> str:
        reference = found[1] or found[2] or ""
        # Gatus reads no files this way.
        return "$" if found[0] == "$$" else marker("" if reference.startswith("file:") else reference)

    return _REFERENCE.sub(replaced, text)
