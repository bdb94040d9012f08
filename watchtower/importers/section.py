"""Reads a mapping in another program's YAML, and tracks the keys that were read to report the rest."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, Self

from watchtower.core.formatting import invisible
from watchtower.importers.foreign_yaml import flag
from watchtower.importers.result import CannotImport
from watchtower.importers.text import GO_UNITS_S, go_duration

_UNITS_S: Final = {**GO_UNITS_S, "d": 86400, "w": 604800, "y": 31536000}


class Section:
    """Typed access to the mapping at `path`. A value of the wrong type raises CannotImport."""

    def __init__(self, content: object, path: str = "") -> None:
        if content and not isinstance(content, Mapping):
            # A no-break space after a colon turns a mapping into text.
            unseen = invisible(content.replace("\n", " ")) if isinstance(content, str) else ""
            hint = f", but text with {unseen}" if unseen else ""
            raise CannotImport(f"`{path or 'an entry'}` is not a mapping{hint}")
        items = content.items() if isinstance(content, Mapping) else ()
        self.content: dict[str, object] = {str(key): value for key, value in items}
        self._prefix = f"{path}." if path else ""
        self._read: set[str] = set()
        self._sections: dict[str, Self] = {}

    def ignore(self, *keys: str) -> None:
        """Mark keys as read, so that they are not reported."""
        self._read.update(keys)

    def take(self, key: str) -> Any:
        """The raw value, or None if the key is missing."""
        self._read.add(key)
        return self.content.get(key)

    def text(self, key: str, default: str = "") -> str:
        """A single value as text."""
        value = self.take(key)
        return default if value is None else self._scalar(key, value)

    def required(self, key: str) -> str:
        """A single value that must not be empty."""
        if text := self.text(key).strip():
            return text
        raise CannotImport(f"`{self._prefix}{key}` is missing")

    def flag(self, key: str, *, default: bool = False) -> bool:
        """A YAML 1.1 boolean, such as `true` or `yes`."""
        text = self.text(key)
        return flag(text) if text else default

    def seconds(self, key: str) -> float:
        """A duration in seconds, or 0 if the key is missing."""
        found_s = go_duration(self.text(key) or "0", _UNITS_S)
        if found_s is None:
            raise CannotImport(f"`{self._prefix}{key}` is not a duration")
        return found_s

    def entries(self, key: str) -> list[object]:
        """A list. A single value is read as a list of one item."""
        value = self.take(key)
        return value if isinstance(value, list) else [] if value in (None, "") else [value]

    def texts(self, *keys: str) -> list[str]:
        """The strings that are listed under any of these keys."""
        return [self._scalar(key, value) for key in keys for value in self.entries(key)]

    def pairs(self, key: str) -> dict[str, str]:
        """A mapping of strings."""
        inner = self.section(key)
        return {name: inner.text(name) for name in inner.content}

    def section(self, key: str) -> Self:
        """A nested mapping, whose unread keys are reported with those of this section."""
        if key not in self._sections:
            self._sections[key] = type(self)(self.take(key), self._prefix + key)
        return self._sections[key]

    def sections(self, key: str) -> list[Self]:
        """A list of mappings, each of which tracks its own unread keys."""
        return [type(self)(entry, key) for entry in self.entries(key)]

    def unread(self) -> Iterator[str]:
        """The paths of the keys that have a value and were not read."""
        for key, value in self.content.items():
            if key not in self._read and value not in (None, "", [], {}):
                yield self._prefix + key
        for inner in self._sections.values():
            yield from inner.unread()

    def _scalar(self, key: str, value: object) -> str:
        if isinstance(value, (list, Mapping)):
            raise CannotImport(f"`{self._prefix}{key}` is not a single value")
        return "" if value is None else str(value)


def key_list(keys: Iterable[str]) -> str:
    """Format keys for the report, in backticks and separated by commas."""
    return ", ".join(f"`{key}`" for key in keys)
