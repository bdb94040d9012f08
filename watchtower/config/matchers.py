"""`match`, `source` and `target`: names of services, globs by label, or Alertmanager's matchers."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

from watchtower.core.keys import Fault, InvalidValue, JsonSchema, KeyPath, ListOf, MapOf, Type, Value
from watchtower.core.model import MATCHERS_MAX, Matcher
from watchtower.core.rules import matching
from watchtower.core.schema import label_matchers
from watchtower.core.schema.label_matchers import LIST_MAX, NoMatcher
from watchtower.core.values import line

_NAME: Final = re.compile(r"[\w*?][\w*?./-]*")


class Match(Type):
    """Accepts each form, with at least `least` entries. `matchers_of` takes its value."""

    def __init__(self, least: int = 0) -> None:
        values = ListOf(line(), matching.PATTERNS_MAX, least=1)
        self._mapping = MapOf(values, MATCHERS_MAX, least=least, build=dict)
        self._list = ListOf(Value(_checked, "matcher"), LIST_MAX, least=least, single=())
        self.label = f"{self._mapping.label}, or {self._list.label}"

    def parse(self, content: object, path: KeyPath, faults: list[Fault]) -> object:
        """The globs by label, or the texts of the matchers."""
        content = with_names_as_mapping(content)
        return (self._list if isinstance(content, list) else self._mapping).read(content, path, faults)

    def is_public(self, path: Sequence[str]) -> bool:
        """A matcher, or the value of a label."""
        return len(path) <= 1

    def json_schema(self) -> JsonSchema:
        """An object, an array or a name."""
        return {"anyOf": [self._mapping.json_schema(), self._list.json_schema(), {"type": "string"}]}


def with_names_as_mapping(content: object) -> object:
    """`shop` or `[shop, db]` as `{service: [shop, db]}`; any other content as it is."""
    items = content if isinstance(content, list) else [content]
    are_names = all(isinstance(one, str) and _NAME.fullmatch(one) for one in items)
    return {"service": items} if items and are_names else content


def _checked(text: str) -> str:
    try:
        if not label_matchers.parse(text):
            raise InvalidValue("this matcher is empty", 'write it like team="db"')
    except NoMatcher as error:
        raise InvalidValue(error.what, error.fix) from None
    return text


def matchers_of(match: Mapping[str, Sequence[str]] | tuple[str, ...], key: bytes) -> tuple[Matcher, ...]:
    """The matchers of a valid value. `key` hashes the texts that hold a password."""
    if isinstance(match, tuple):
        return tuple(one for text in match for one in label_matchers.parse(text, key))
    return matching.read_match(match)
