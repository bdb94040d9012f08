"""Reads the YAML and JSON of other programs: anchors, merge keys, several documents.

Every scalar stays the text that was written, so `23:00` and `0123` keep their meaning; null is None.
Errors name a line and never quote it, because it may hold a secret.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any, Final

from yaml import (
    AliasEvent,
    DocumentStartEvent,
    MappingEndEvent,
    MappingStartEvent,
    ScalarEvent,
    SequenceEndEvent,
)

from watchtower.config import syntax
from watchtower.config.sources import normalized
from watchtower.config.syntax.events import NULLS, BeyondLimit, InvalidYaml, is_null
from watchtower.core.formatting import invisible
from watchtower.importers.result import CannotImport

SUFFIXES: Final = (".yaml", ".yml")
BYTES_MAX: Final = 16 * 1024 * 1024
JSON_BYTES_MAX: Final = 128 * 1024 * 1024
"""kubectl prints about 4 KiB for an Ingress."""
FILES_MAX: Final = 10_000
VALUES_MAX: Final = 1_000_000
"""Values are counted with aliases resolved, because a few lines of aliases can expand to billions."""
ENTRIES_MAX: Final = 100_000
_STDIN: Final = Path("-")
_NOT_BLANK: Final = re.compile(r"\S")
_JSON_COMMENT: Final = re.compile(r"(?m)^[ \t]*/[/*]")
_TOO_LONG: Final = f"a list or mapping has more than {ENTRIES_MAX:,} entries"


def documents(path: Path, prepare: Callable[[str], str] = str) -> list[dict[str, Any]]:
    """The mappings in a file; a list of them is read as Kubernetes' List. `prepare` edits the text first."""

    def shape(value: object) -> dict[str, Any]:
        return (
            {"apiVersion": "v1", "items": list(map(mapping, value))}
            if isinstance(value, list)
            else mapping(value)
        )

    return parse(prepare(_read(path)), str(path), shape)


def lists(path: Path, prepare: Callable[[str], str] = str) -> list[list[Any]]:
    """The documents of a file that has a list at its top level."""
    return parse(prepare(_read(path)), str(path), items)


def files(paths: Sequence[Path], suffixes: Sequence[str] = SUFFIXES) -> list[Path]:
    """The named files, and those with one of `suffixes` below the named folders."""

    def below(path: Path) -> list[Path]:
        if not path.is_dir():
            return [path]
        return sorted(file for file in path.rglob("*") if file.suffix in suffixes and file.is_file())

    # A mounted ConfigMap has each file twice, once as a link.
    found = {file.resolve(): file for path in paths for file in below(path)}
    if len(found) > FILES_MAX:
        raise CannotImport(f"more than {FILES_MAX} files")
    return list(found.values())


def inputs(paths: Sequence[Path]) -> Iterator[tuple[str, Any]]:
    """Each document in files, folders or standard input, after the name of its file."""
    for path in files(paths, (*SUFFIXES, ".json")):
        text, where = read_input(path), input_name(path)
        if not text.strip():
            raise CannotImport(f"{where} is empty; the program that writes it may have failed")
        yield from ((where, document) for document in values(text, where))


def input_name(path: Path) -> str:
    """What an error calls a file, or `-`."""
    return "standard input" if path == _STDIN else str(path)


def read_input(path: Path) -> str:
    """The text of a file or of `-`, for `values`."""
    return _read(path, JSON_BYTES_MAX)


def values(text: str, where: str) -> list[Any]:
    """The documents in a text. JSON is parsed much faster than YAML, so there may be more of it."""
    with suppress(ValueError, RecursionError):  # the YAML parser reports the cause
        return list(_json_values(text))
    if len(text) > BYTES_MAX:
        raise CannotImport(f"{where} is larger than {BYTES_MAX >> 20} MiB, which only valid JSON may be")
    return parse(text, where)


def _json_values(text: str) -> Iterator[Any]:
    """Several commands, or jq, print one value after another."""
    decoder = json.JSONDecoder(
        parse_int=str, parse_float=str, parse_constant=str, object_pairs_hook=_json_object
    )
    end = 0
    while start := _NOT_BLANK.search(text, end):
        value, end = decoder.raw_decode(text, start.start())
        if value:
            yield value


def _json_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = {key: str(value).lower() if isinstance(value, bool) else value for key, value in pairs}
    if len(found) < len(pairs):
        raise ValueError("a duplicate key")
    return found


def mapping(value: object) -> dict[str, Any]:
    """A copy of a mapping; empty for null."""
    if value is None or isinstance(value, dict):
        return dict(value or {})
    raise CannotImport(f"expected a mapping, found {_shape(value)}")


def items(value: object) -> list[Any]:
    """A copy of a list; empty for null."""
    if value is None or isinstance(value, list):
        return list(value or [])
    raise CannotImport(f"expected a list, found {_shape(value)}")


def string(value: object) -> str:
    """A scalar; empty for null."""
    if value is None or isinstance(value, str):
        return value or ""
    raise CannotImport(f"expected a single value, found {_shape(value)}")


def flag(value: object) -> bool:
    """A boolean as Go's YAML reads it; false for null."""
    word = string(value).lower()
    if word in ("true", "yes", "y", "on"):
        return True
    if word in ("false", "no", "n", "off", ""):
        return False
    raise CannotImport("expected true or false, found other text")


def _shape(value: object) -> str:
    return (
        "a mapping" if isinstance(value, dict) else "a list" if isinstance(value, list) else "a single value"
    )


def _read(path: Path, bytes_max: int = BYTES_MAX) -> str:
    where = input_name(path)
    try:
        with nullcontext(sys.stdin.buffer) if path == _STDIN else path.open("rb") as file:
            data = file.read(bytes_max + 1)
    except OSError as error:
        raise CannotImport(f"cannot read {where}: {error.strerror}") from None
    if len(data) > bytes_max:
        raise CannotImport(f"{where} is larger than {bytes_max >> 20} MiB")
    try:
        return normalized(data.decode())
    except UnicodeDecodeError:
        raise CannotImport(f"{where} is not UTF-8 text; save it as UTF-8") from None


def parse(text: str, where: str, shape: Callable[[object], Any] = lambda one: one) -> list[Any]:
    """Parse the documents in a text. `where` names the text in error messages."""
    try:
        return [shape(one) for one in syntax.read(text, lambda events: _Builder(events).documents()) if one]
    except (CannotImport, BeyondLimit, _InvalidKey) as error:
        raise CannotImport(f"{where}: {error}") from None
    except InvalidYaml as error:
        if text.lstrip().startswith(("[", "{", "/")) and (comment := _JSON_COMMENT.search(text)):
            line = text.count("\n", 0, comment.start()) + 1
            raise CannotImport(f"{where} has a comment in line {line}, which JSON does not allow") from None
        # The fixes of `check` are left out, because some are about watchtower's own syntax.
        hint = f": {error.what}"
        if "{{" in text:
            hint += "; if it is a template, render it first"
        if unseen := invisible("".join(text.split("\n")[error.line - 1 : error.line]).rstrip("\r")):
            hint = f", which has {unseen}"
        raise CannotImport(f"{where} is not valid YAML at line {error.line}{hint}") from None
    except RecursionError:
        raise CannotImport(f"{where} is nested too deeply, or an anchor contains itself") from None


class _InvalidKey(InvalidYaml):
    """The YAML is valid, but a key cannot be used in a dict."""


class _Builder:
    """Turns events into dicts, lists and text, and counts them."""

    def __init__(self, events: Iterator[Any]) -> None:
        self._events = events
        self._count = 0
        self._anchors: dict[str, Any] = {}
        """The event that has each anchor."""
        self._anchored: dict[Any, Any] = {}
        """The values of these events, once they are complete."""

    def documents(self) -> list[Any]:
        return [
            self._value(next(self._events)) for event in self._events if type(event) is DocumentStartEvent
        ]

    def _value(self, event: Any) -> Any:
        kind = type(event)
        if kind is AliasEvent:
            if self._anchors[event.anchor] not in self._anchored:
                raise RecursionError
            return self._copy(self._anchored[self._anchors[event.anchor]])
        if event.anchor:
            self._anchors[event.anchor] = event
        if kind is ScalarEvent:
            value = None if (event.value in NULLS or event.tag) and is_null(event) else event.value
        else:
            value = self._mapping() if kind is MappingStartEvent else self._list()
        if event.anchor:
            self._anchored[event] = value
        return self._counted(value)

    def _counted(self, value: Any) -> Any:
        self._count += 1 + len(value or "") // 100
        if self._count > VALUES_MAX:
            raise BeyondLimit(f"more than {VALUES_MAX:,} values")
        return value

    def _copy(self, value: Any) -> Any:
        """Copy an aliased value, because importers modify their input."""
        if isinstance(value, dict):
            value = {key: self._copy(one) for key, one in value.items()}
        elif isinstance(value, list):
            value = [self._copy(one) for one in value]
        return self._counted(value)

    def _list(self) -> list[Any]:
        values = []
        while type(event := next(self._events)) is not SequenceEndEvent:
            values.append(self._value(event))
            if len(values) > ENTRIES_MAX:
                raise BeyondLimit(_TOO_LONG)
        return values

    def _mapping(self) -> dict[str, Any]:
        own: dict[str, Any] = {}
        merged: list[Any] = []
        while type(key := next(self._events)) is not MappingEndEvent:
            if key.anchor:
                self._value(key)
                key = self._anchors[key.anchor]
            if type(key) is not ScalarEvent:
                line = key.start_mark.line + 1
                raise _InvalidKey(f"the key in line {line} is not text; if it is a template, render it first")
            value = self._value(next(self._events))
            if (key.value == "<<" and key.implicit[0]) or (key.tag and key.tag.endswith(":merge")):
                merged += value if isinstance(value, list) else [value]
            elif key.value in own:
                raise _InvalidKey(f"the key in line {key.start_mark.line + 1} is a duplicate")
            elif len(own) == ENTRIES_MAX:
                raise BeyondLimit(_TOO_LONG)
            else:
                own[key.value] = value
        if not merged:
            return own
        return {name: one for other in reversed(merged) for name, one in mapping(other).items()} | own
