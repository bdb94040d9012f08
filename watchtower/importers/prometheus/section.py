"""A mapping in a file of Prometheus. It remembers which keys were read, so that the rest can be listed."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from watchtower.importers.foreign_yaml import flag
from watchtower.importers.result import CannotImport, Result
from watchtower.importers.text import GO_UNITS_S, duration, go_duration
from watchtower.importers.variables import MARKER, marker, shown

UNITS_S: Final = {**GO_UNITS_S, "d": 86400, "w": 604800, "y": 31536000}
_UNRENDERED: Final = re.compile(
    r"\{\{[^{}]{0,100}\.Values\.|\{\{ *(?!(?:end|else|if)\b)[A-Za-z][\w.]* *(?:\}\}|[|(])"
    r"|<path:[^<>]*>"
)


class Section:
    """Typed access to a mapping. A value of the wrong shape raises CannotImport."""

    def __init__(self, content: object, path: str = "") -> None:
        if content and not isinstance(content, Mapping):
            raise CannotImport(f"`{path or 'an entry'}` is not a mapping")
        items = content.items() if isinstance(content, Mapping) else ()
        self.content: dict[str, object] = {str(key): value for key, value in items}
        self._prefix = f"{path}." if path else ""
        self._read: set[str] = set()
        self._sections: dict[str, Section] = {}

    def ignore(self, *keys: str) -> None:
        """Mark keys that change nothing here."""
        self._read.update(keys)

    def text(self, key: str, default: str = "") -> str:
        """A single value as text."""
        self._read.add(key)
        value = self.content.get(key)
        return default if value is None else self._scalar(key, value)

    def flag(self, key: str, *, default: bool = False) -> bool:
        """A boolean of YAML 1.1, which these programs read."""
        text = self.text(key)
        return flag(text) if text else default

    def seconds(self, key: str) -> float:
        """A duration, or 0 if there is none."""
        found_s = go_duration(self.text(key) or "0", UNITS_S)
        if found_s is None:
            raise CannotImport(f"`{self._prefix}{key}` is not a duration")
        return found_s

    def secret(self, key: str) -> str:
        """The text of `key`, or a reference to the file that `key_file` names."""
        text, path = self.text(key), self.text(f"{key}_file")
        if _UNRENDERED.search(text):
            raise CannotImport(f"`{key}` is filled in by Helm, Ansible or the like; write ${{VAR}} there")
        if text == "<secret>":
            raise CannotImport(f"`{key}` is masked; import the file, not the copy on the status page")
        if text.startswith("ENC["):
            raise CannotImport(f"`{key}` is encrypted; decrypt the file first")
        return from_file(path) if path else text

    def entries(self, key: str) -> list[object]:
        """A list; a single value is a list of one."""
        self._read.add(key)
        value = self.content.get(key)
        return value if isinstance(value, list) else [] if value in (None, "") else [value]

    def texts(self, *keys: str) -> list[str]:
        """The lists of texts under these keys, joined."""
        return [self._scalar(key, value) for key in keys for value in self.entries(key)]

    def pairs(self, key: str) -> dict[str, str]:
        """A mapping of texts."""
        inner = self.section(key)
        return {name: inner.text(name) for name in inner.content}

    def section(self, key: str) -> Section:
        """A mapping, whose unread keys count as those of this one."""
        self._read.add(key)
        return self._sections.setdefault(key, Section(self.content.get(key), self._prefix + key))

    def sections(self, key: str) -> list[Section]:
        """A list of mappings, each of which keeps its own unread keys."""
        return [Section(entry, key) for entry in self.entries(key)]

    def unread(self) -> Iterator[str]:
        """The keys with a value that nobody has asked for."""
        for key, value in self.content.items():
            if key not in self._read and value not in (None, "", [], {}):
                yield f"`{self._prefix}{key}`"
        for inner in self._sections.values():
            yield from inner.unread()

    def _scalar(self, key: str, value: object) -> str:
        if isinstance(value, (list, Mapping)):
            raise CannotImport(f"`{self._prefix}{key}` is not a single value")
        return "" if value is None else str(value)


def from_file(path: str) -> str:
    """A value that each peer reads from a file."""
    if re.search(r"[${}]|:-", shown(path)):
        raise CannotImport("the name of a file contains `$`, `:-` or a brace")
    return marker(f"file:{path}")


def authorization(client: Section) -> str:
    """The Authorization header that the token keys of an HTTP client ask for, or ""."""
    given = client.section("authorization")
    scheme, token = given.text("type") or "Bearer", given.secret("credentials")
    token = token or client.secret("bearer_token")
    return f"{scheme} {token}" if token else ""


def header_values(headers: Section, name: str) -> list[str]:
    """The values of one of `headers` or `http_headers`."""
    if not isinstance(headers.content[name], dict):
        return headers.texts(name)
    sources = headers.section(name)
    return [*sources.texts("values", "secrets"), *map(from_file, sources.texts("files"))]


def time_within(section: Section, key: str, limits_s: tuple[float, float], result: Result) -> str:
    """A duration as the configuration spells it, or "". One beyond the limits is cut and reported."""
    if not (text := section.text(key)) or MARKER.search(text):
        return text
    wanted_s = section.seconds(key)
    kept_s = min(max(wanted_s, limits_s[0]), limits_s[1])
    if kept_s != wanted_s:
        result.lose("setting", f"{key}: {text}", f"it is {duration(kept_s)}, which is the limit")
    return duration(kept_s)
