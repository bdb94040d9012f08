"""Reads a configuration as Gatus does: merged files and environment variables.

Gatus replaces variables before it parses the YAML. Here each becomes a marker of letters and digits, which
survives YAML, URL escaping and regular expressions, and becomes `${VAR}` in the result.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from watchtower.importers.foreign_yaml import SUFFIXES, documents, flag, items, mapping, string
from watchtower.importers.result import CannotImport, check_monitor_count
from watchtower.importers.text import Expanded, escape, go_duration

FILES_MAX: Final = 10_000
MARKER: Final = re.compile(r"gatusvar((?:[0-9a-f]{2})*)x")
_REFERENCE: Final = re.compile(r"\$\$|\$\{([^}\n]{0,500})\}|\$([A-Za-z_]\w*|[*#@!?0-9-])", re.ASCII)
_VARIABLE: Final = re.compile(r"([A-Za-z_]\w*)(:-[^{}]*)?", re.ASCII)


class Section:
    """A mapping that remembers which keys were read, so that all others can be reported."""

    def __init__(self, value: object, prefix: str = "") -> None:
        self.values = mapping(value)
        self._prefix = prefix
        self._read: set[str] = set()
        self._children: dict[str, Section] = {}

    def take(self, key: str) -> Any:
        """The value as it is."""
        self._read.add(key)
        return self.values.get(key)

    def text(self, key: str) -> str:
        """A single value; empty if it is missing."""
        try:
            return string(self.take(key))
        except CannotImport as error:
            raise CannotImport(f"`{self._prefix}{key}`: {error}") from None

    def required(self, key: str) -> str:
        """A single value that is not empty."""
        if text := self.text(key).strip():
            return text
        raise CannotImport(f"`{self._prefix}{key}` is missing")

    def texts(self, key: str) -> list[str]:
        """A list of single values."""
        try:
            return [string(item) for item in items(self.take(key))]
        except CannotImport as error:
            raise CannotImport(f"`{self._prefix}{key}`: {error}") from None

    def flag(self, key: str, *, default: bool = False) -> bool:
        """A boolean. Anything else, such as a variable, counts as unread."""
        try:
            return flag(text) if (text := self.text(key)) else default
        except CannotImport:
            self._read.discard(key)
            return default

    def count(self, key: str) -> int:
        """A whole number, or 0. Anything else counts as unread."""
        if re.fullmatch(r"-?[0-9]{1,9}", text := self.text(key)):
            return int(text)
        self._read.discard(key)
        return 0

    def seconds(self, key: str) -> float:
        """A duration, or 0. Anything else counts as unread."""
        found_s = go_duration(self.text(key))
        if found_s is None:
            self._read.discard(key)
        return found_s or 0

    def section(self, key: str) -> Section:
        """A mapping within this one."""
        if key not in self._children:
            self._children[key] = Section(self.take(key), f"{self._prefix}{key}.")
        return self._children[key]

    def unread(self) -> Iterator[str]:
        """The keys that have a value and were not read."""
        yield from (
            self._prefix + key for key, value in self.values.items() if value and key not in self._read
        )
        for child in self._children.values():
            yield from child.unread()


class Variables:
    """Turns markers into `${VAR}`, and collects what the user must know about them."""

    def __init__(self) -> None:
        self.required: set[str] = set()
        self.optional: set[str] = set()
        self.has_invalid = False

    def restore(self, value: Any) -> Any:
        """`value` with the markers in all of its texts replaced."""
        if isinstance(value, dict):
            return {shown(key): self.restore(item) for key, item in value.items()}
        if isinstance(value, list):
            return [self.restore(item) for item in value]
        if not isinstance(value, str) or not MARKER.search(value):
            return value
        text, *rest = MARKER.split(value)
        done = ""
        for code, after in zip(rest[::2], rest[1::2], strict=True):
            if match := _VARIABLE.fullmatch(_decoded(code)):
                (self.optional if match[2] else self.required).add(match[1])
                # A `$` right before the variable would escape it.
                done += re.sub(r"\$+\Z", r"${WATCHTOWER_UNSET:-\g<0>}", escape(text)) + f"${{{match[0]}}}"
                text = ""
            else:
                self.has_invalid = True
            text += after
        return Expanded(done + escape(text)) if done else text


def marker(reference: str) -> str:
    """What stands for `${reference}` until the result is written."""
    return f"gatusvar{reference.encode().hex()}x"


def shown(text: str) -> str:
    """`text` with its variables as `$NAME`, for people to read."""
    return MARKER.sub(lambda match: "$" + _decoded(match[1]).partition(":")[0], text)


def read(paths: Sequence[Path]) -> dict[str, Any]:
    """All files and folders as one configuration: lists are joined, mappings merged."""
    # A mounted ConfigMap has each file twice, once as a link.
    files = {file.resolve(): file for path in paths for file in _files(path)}
    if len(files) > FILES_MAX:
        raise CannotImport(f"more than {FILES_MAX} files")
    merged: dict[str, Any] = {}
    for file in files.values():
        for document in documents(file, _marked):
            _merge(merged, _configuration(document), file)
        lists = (merged.get(key) for key in ("endpoints", "external-endpoints", "services"))
        check_monitor_count(sum(len(one) for one in lists if isinstance(one, list)))
    return merged


def _configuration(document: dict[str, Any]) -> dict[str, Any]:
    """The Helm chart has it below `config`; other Kubernetes objects have none."""
    if "apiVersion" in document:
        return mapping(mapping(mapping(document.get("spec")).get("values")).get("config"))
    if "endpoints" not in document and isinstance(document.get("config"), dict):
        return mapping(document["config"])
    return document


def _files(path: Path) -> list[Path]:
    if not path.is_dir():
        return [path]
    return sorted(file for file in path.rglob("*") if file.suffix in SUFFIXES and file.is_file())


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
            raise CannotImport(f"{file} sets {key!r} a second time, to another value")


def _marked(text: str) -> str:
    return _REFERENCE.sub(lambda match: "$" if match[0] == "$$" else marker(match[1] or match[2] or ""), text)


def _decoded(code: str) -> str:
    return bytes.fromhex(code).decode(errors="replace")
