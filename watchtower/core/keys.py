"""Declarations of configuration keys, and the reading of content against them.

A key is declared on the field that holds its value:

    workers: Annotated[int, Key(count(0, 64), "worker processes for probes")] = 1

Parsing, masking in error reports, the reference and the JSON Schema all derive from that declaration; see
docs/internals/extending.md. Content is dicts, lists and the text of scalars: YAML's own types are never used.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any, Final

import msgspec
from msgspec import NODEFAULT, Struct
from msgspec.structs import replace

from watchtower.core.formatting import shown_key, suggestion
from watchtower.core.secret import Secret

KeyPath = tuple[str | int, ...]
JsonSchema = dict[str, Any]
KnownValues = dict[tuple["Type", str], Any]
"""Caches values by type and content. Thousands of services repeat a few intervals and conditions."""

_VARIABLE: Final = {"type": "string", "pattern": r"\$\{"}
SYNONYMS: Final = {
    "endpoints": "services",
    "monitors": "services",
    "checks": "services",
    "channels": "notify",
    "notifications": "notify",
    "receivers": "notify",
    "nodes": "peers",
    "members": "peers",
    "conditions": "expect",
    "alerts": "alert",
    "depends_on": "needs",
    "dependencies": "needs",
    "parent": "needs",
    "parents": "needs",
    "requires": "needs",
    "dependents": "needed_by",
    "expires": "until",
    "tags": "labels",
    "active": "enabled",
    "disabled": "enabled",
    "paused": "enabled",
    "retries": "confirm",
    "auth": "tokens",
    "port": "listen",
    "command": "exec",
    "cmd": "exec",
    "script": "exec",
    "plugin": "exec",
    "args": "exec",
    "environment": "env",
    "cron": "heartbeat",
    "timezone": "tz",
    "schedule": "heartbeat",
    "push": "heartbeat",
    "name": "title",
    "every": "interval",
    "description": "title",
    "ca_file": "ca",
    "insecure": "verify",
    "sslmode": "tls",
    "ssl": "tls",
    "username": "user",
    "basic_auth": "auth",
    "follow": "follow_redirects",
    "retry": "confirm",
    "priority": "severity",
    "inhibit_rules": "inhibitions",
    "source_matchers": "source",
    "target_matchers": "target",
    "send_resolved": "resolved",
    "routing": "routes",
    "route": "routes",
    "escalations": "escalation",
    "matchers": "match",
    "receiver": "notify",
    "repeat_interval": "repeat",
    "active_time_intervals": "active",
    "delay": "after",
    "tz": "timezone",
}
"""Key names of other tools, and the key to suggest for each."""


class InvalidValue(ValueError):  # noqa: N818 - the value is at fault, not the program
    """A value that cannot be used: what is wrong, and how to fix it.

    Neither text may quote the value, which can be a secret. `start` and `width` point at a part of the value
    in characters; None means all of it.
    """

    def __init__(self, what: str, fix: str = "", *, start: int | None = None, width: int = 1) -> None:
        super().__init__(what)
        self.what = what
        self.fix = fix
        self.start = start
        self.width = width


class Fault(Struct, frozen=True):
    """An error at a key path; `at_key` points at the key instead of its value."""

    path: KeyPath
    error: InvalidValue
    at_key: bool = False


class Key(Struct, frozen=True, eq=False):
    """One key of the configuration file. `doc` is its description in the reference, in Markdown."""

    type: Type
    doc: str = ""
    name: str = ""
    """The name in the file; by default that of the field, without the unit `_s`."""
    field: str = ""
    """Where the value goes, for a key that is not declared on its field; by default `name`."""
    default: object = None
    """Content to read when the key is absent, if the field's own default does not apply."""
    unset: str = ""
    """What the reference gives as the default; by default the value of the field."""
    required: bool = False
    """A field without a default is always required."""
    secret: bool = False
    """Error reports mask the value. A field that holds a Secret is always masked."""


class Type(ABC):
    """What a key accepts. `label` describes that in the reference."""

    label = ""

    def read(self, content: object, path: KeyPath, faults: list[Fault]) -> Any:
        """The value of `content`. Every error is added to `faults`, and the value is then None."""
        count = len(faults)
        try:
            parsed = self.parse(content, path, faults)
            return self.finish(parsed) if len(faults) == count else None
        except InvalidValue as error:
            faults.append(Fault(path, error))
            return None

    @abstractmethod
    def parse(self, content: object, path: KeyPath, faults: list[Fault], /) -> Any:
        """Raises InvalidValue for the content as a whole, and adds errors in its parts to `faults`."""

    def finish(self, parsed: Any) -> Any:
        """The value, once all of its parts are valid."""
        return parsed

    def is_public(self, _path: Sequence[str], /) -> bool:
        """Whether an error report may show the scalar at this path of keys."""
        return True

    @abstractmethod
    def json_schema(self) -> JsonSchema:
        """The JSON Schema of the content as an editor sees it: with YAML's types, and `${}` unexpanded."""


class Value(Type):
    """A scalar. `convert` reads its text or raises InvalidValue; `show` writes a value as in the file.

    `forms` are JSON Schemas of which valid content matches one; without any, every scalar does.
    """

    def __init__(
        self, convert: Callable[[str], Any], label: str, *forms: JsonSchema, show: Callable[[Any], str] = str
    ) -> None:
        self.convert, self.label, self.show = convert, label, show
        self._forms = forms

    def parse(self, content: object, *_: object) -> Any:
        """The converted text."""
        if not isinstance(content, str):
            shape = "a mapping" if isinstance(content, dict) else "a list"
            fix = "write one value; quote text that contains `: ` or starts with [ or {"
            raise InvalidValue(f"expected a single value, not {shape}", fix)
        return self.convert(content)

    def is_public(self, path: Sequence[str]) -> bool:
        """True for the scalar itself. Nothing is known about keys below it."""
        return not path

    def json_schema(self) -> JsonSchema:
        """One of the forms, or text with a variable in it."""
        return (
            {"anyOf": [*self._forms, _VARIABLE]} if self._forms else {"type": ["string", "number", "boolean"]}
        )


class ListOf(Type):
    """A list, read as a tuple. Content of a type in `single` is short for a list of one."""

    def __init__(self, item: Type, most: int, *, least: int = 0, single: tuple[type, ...] = (str,)) -> None:
        self.item, self._least, self._most, self._single = item, least, most, single
        self.label = f"{item.label}, or list of up to {most}" if single else f"list of up to {most}"

    def parse(self, content: object, path: KeyPath, faults: list[Fault]) -> tuple[Any, ...]:
        """The values of the items."""
        items = [content] if isinstance(content, self._single) else content
        if not isinstance(items, list):
            raise InvalidValue("expected a list", "write [a, b], or one line starting with - for each")
        _check_size(len(items), self._least, self._most)
        return tuple(self.item.read(item, (*path, index), faults) for index, item in enumerate(items))

    def is_public(self, path: Sequence[str]) -> bool:
        """Delegate to the item type, because indexes are not part of the path."""
        return self.item.is_public(path)

    def json_schema(self) -> JsonSchema:
        """An array, or a single item where that is allowed."""
        item = self.item.json_schema()
        array = {"type": "array", "items": item, "minItems": self._least, "maxItems": self._most}
        return {"anyOf": [item, array]} if self._single else array


def path_text(path: KeyPath) -> str:
    """A key path as text: `services.shop.expect[1]`."""
    out = ""
    for part in path:
        out += f"[{part}]" if isinstance(part, int) else f".{shown_key(part)}"
    return out.lstrip(".") or "(file)"


def sorted_items(mapping: dict[str, Any]) -> tuple[tuple[str, Any], ...]:
    """The items sorted by name, so that files with equal hashes give equal settings."""
    return tuple(sorted(mapping.items()))


class MapOf(Type):
    """A mapping whose keys the user chooses. The reference calls them `<noun>`."""

    def __init__(
        self,
        item: Type,
        most: int,
        *,
        least: int = 0,
        noun: str = "name",
        check_name: Callable[[str], object] = str,
        build: Callable[[dict[str, Any]], object] = sorted_items,
    ) -> None:
        self.item, self.noun, self._least, self._most = item, noun, least, most
        self._name, self._build = check_name, build
        self.label = f"mapping, {least or 'up'} to {most}"

    def parse(self, content: object, path: KeyPath, faults: list[Fault]) -> dict[str, Any]:
        """The values by name."""
        values = {}
        for name, item in _mapping(content).items():
            values[name] = self.item.read(item, (*path, name), faults)
            try:
                self._name(name)
            except InvalidValue as error:
                faults.append(Fault((*path, name), error, at_key=True))
        _check_size(len(values), self._least, self._most)
        return values

    def finish(self, parsed: dict[str, Any]) -> object:
        """What `build` makes of the values."""
        return self._build(parsed)

    def is_public(self, path: Sequence[str]) -> bool:
        """Delegate to the item type. A scalar in place of the mapping could be a secret."""
        return bool(path) and self.item.is_public(path[1:])

    def json_schema(self) -> JsonSchema:
        """An object with any property names."""
        size = {"minProperties": self._least, "maxProperties": self._most}
        return {"type": "object", "additionalProperties": self.item.json_schema(), **size}


class Section(Type):
    """A mapping with fixed keys: `extra`, and those declared on the fields of `struct`.

    The values are passed by field name to `build`, by default the struct itself. A scalar is short for a
    mapping with the key `short` alone. `reserved` are keys of later releases.
    """

    label = "mapping"

    def __init__(
        self,
        struct: type[Any] | None,
        *extra: Key,
        build: Callable[..., object] | None = None,
        short: str = "",
        reserved: Sequence[str] = (),
    ) -> None:
        self._struct, self._extra, self._short, self._reserved = struct, extra, short, reserved
        self._build = build or struct or dict

    @cached_property
    def keys(self) -> dict[str, Key]:
        """The keys by name, completed from their fields; those without a field come first."""
        fields = msgspec.structs.fields(self._struct) if self._struct else ()
        extra = {key.field or key.name: key for key in self._extra}
        keys = []
        for field in fields:
            annotation = getattr(field.type, "__metadata__", (None,))[0]
            if key := extra.pop(field.name, annotation):
                keys.append(_completed(key, field))
        return {key.name: key for key in (*(replace(key, field=name) for name, key in extra.items()), *keys)}

    @cached_property
    def _order(self) -> dict[str, int]:
        return {name: index for index, name in enumerate(self.keys)}

    @cached_property
    def _always_read(self) -> set[str]:
        return {name for name, key in self.keys.items() if key.required or key.default is not None}

    def parse(
        self, content: object, path: KeyPath, faults: list[Fault], known: KnownValues | None = None
    ) -> dict[str, Any]:
        """The values by field name; an absent key is left to the default of its field."""
        given = {self._short: content} if self._short and isinstance(content, str) else _mapping(content)
        values, keys = {}, self.keys
        for name in sorted((given.keys() & keys.keys()) | self._always_read, key=self._order.__getitem__):
            key = keys[name]
            if name in given or key.default is not None:
                item = given.get(name, key.default)
                values[key.field] = _read(key.type, item, (*path, name), faults, known)
            else:
                missing = InvalidValue(f"`{name}` is missing", f"add `{name}:` here")
                faults.append(Fault((*path, name), missing, at_key=True))
        faults += (
            Fault((*path, name), self.unknown(name), at_key=True) for name in given if name not in keys
        )
        return values

    def finish(self, parsed: dict[str, Any]) -> object:
        """What `build` makes of the values."""
        return self._build(**parsed)

    def unknown(self, name: str) -> InvalidValue:
        """The error for a key that this section does not have."""
        if name in self._reserved:
            return InvalidValue(f"`{name}` is not part of this release", "remove it")
        fix = (
            f"did you mean `{SYNONYMS[name]}`?"
            if SYNONYMS.get(name) in self.keys
            else suggestion(name, self.keys)
        )
        return InvalidValue(f"unknown key `{shown_key(name)}`", fix)

    def is_public(self, path: Sequence[str]) -> bool:
        """True only for a key that is declared and not secret."""
        key = self.keys.get(path[0] if path else self._short)
        return key is not None and not key.secret and key.type.is_public(path[1:])

    def json_schema(self) -> JsonSchema:
        """An object without other properties, or the short form."""
        properties = {
            name: key.type.json_schema() | ({"description": key.doc} if key.doc else {})
            for name, key in self.keys.items()
        }
        required = [name for name, key in self.keys.items() if key.required]
        whole = {
            "type": "object",
            "properties": properties,
            "required": required,
            "additionalProperties": False,
        }
        return {"anyOf": [properties[self._short], whole]} if self._short else whole


def _read(kind: Type, content: object, path: KeyPath, faults: list[Fault], known: KnownValues | None) -> Any:
    if known is None:
        return kind.read(content, path, faults)
    key = kind, repr(content)
    if (value := known.get(key)) is None:  # an invalid one is read again, for its errors
        value = known[key] = kind.read(content, path, faults)
    return value


def _completed(key: Key, field: msgspec.structs.FieldInfo) -> Key:
    unset = key.unset
    if not unset and isinstance(key.type, Value) and field.default not in (NODEFAULT, None, ""):
        unset = f"`{key.type.show(field.default)}`"
    return replace(
        key,
        name=key.name or field.name.removesuffix("_s"),
        field=field.name,
        unset=unset,
        required=key.required or (field.required and key.default is None),
        secret=key.secret or _holds_secret(field.type),
    )


def _holds_secret(annotation: object) -> bool:
    return annotation is Secret or any(map(_holds_secret, getattr(annotation, "__args__", ())))


def _mapping(content: object) -> dict[str, Any]:
    if not isinstance(content, dict):
        raise InvalidValue("expected a mapping", "write `key: value` lines below the key, or {key: value}")
    return content


def _check_size(size: int, least: int, most: int) -> None:
    if size > most:
        raise InvalidValue(f"more than {most} entries", "remove some")
    if size < least:
        raise InvalidValue("at least one entry is needed", "add one")
