"""The paths of `json` conditions: their syntax, and the values that they select.

A path is followed step by step. A query of RFC 9535 drops an item that lacks the rest of the path, and
"every item" would then pass without it. A key after a dot is also freer than in the RFC: `x-y`, `items.0`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator
from enum import Enum, auto
from functools import lru_cache
from typing import Final

from msgspec import Struct

from watchtower.core.keys import InvalidValue

Location = tuple[str | int, ...]
"""The keys and indexes that lead to a value."""
Node = tuple[Location, object]

_INSIDE: Final = r"""(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|[^\[\]"'])"""
BRACKETS: Final = rf"\[(?:{_INSIDE}|\[(?:{_INSIDE}|\[{_INSIDE}*\])*\])*\]"
"""A selector in brackets, which a filter may nest three deep."""
QUOTED_KEY: Final = r'\["(?:(?:\\.|[^"\\])+|[^"]+)"\]'
"""A key in double quotes. The second form is for a key that ends in a single backslash."""
_STEP: Final = re.compile(
    rf'\.(?P<key>[^.\[\]"]+)|(?P<quoted>{QUOTED_KEY})|\[(?P<index>[0-9]{{1,6}})\]'
    rf'|\.\.(?P<descendant>[^.\[\]"\\*]+)|(?:\.\.)?{BRACKETS}|\.\.\*'
)
_FIX: Final = 'write it like json.db.state, json.items[0].name, json.items[*].name or json["a key"]'


class Nothing(Enum):
    """Why a path leads to no value."""

    MISSING = auto()
    NO_ITEMS = auto()
    NO_LENGTH_KEY = auto()
    """`.length` of an object or a string, which may mean a missing key or the length."""


class _Step(Struct, frozen=True):
    """A key or index, or a selector. `.*` is both: the key if there is one, and otherwise every item."""

    key: str | None = None
    index: int | None = None
    select: Callable[[object, object], Iterable[Node]] | None = None
    is_plural: bool = False
    may_be_length: bool = False
    written: str | None = None
    """The key with its escapes as they were written, which `json["C:\\temp"]` probably means."""


class JsonPath(Struct, frozen=True):
    """A parsed path. It `is_plural` if it can select several values."""

    steps: tuple[_Step, ...]
    is_plural: bool

    def nodes(self, document: object, *, is_counted: bool = False) -> Iterable[Node]:
        """The selected values, with a Nothing for each branch that ends early. There is at least one node.

        If `is_counted`, the items that the last step selects come as one list. Iterating raises ValueError or
        RecursionError if a selector cannot be applied.
        """
        return _follow(self.steps, (), document, document, is_counted=is_counted)


@lru_cache(maxsize=4_096)
def parse_path(field: str) -> JsonPath:
    """Parse a field that begins with `json`. Raises InvalidValue."""
    steps, at = [], len("json")
    while at < len(field):
        if (match := _STEP.match(field, at)) is None:
            raise InvalidValue("not a valid JSON path", _FIX)
        steps.append(_step(match))
        at = match.end()
    return JsonPath(tuple(steps), any(step.is_plural for step in steps))


def _step(match: re.Match[str]) -> _Step:
    if match[0] in (".*", "[*]"):
        return _Step(key=match["key"], select=_items, is_plural=True)
    if match["index"]:
        return _Step(index=int(match["index"]))
    written = match["quoted"] and match["quoted"][2:-2]
    if key := match["key"] or (written and _unescaped(written)):
        index = int(key) if re.fullmatch("[0-9]{1,6}", key) else None
        return _Step(key, index, may_be_length=match["key"] in ("length", "length()"), written=written)
    from watchtower.core.probing.json_selectors import Selector  # noqa: PLC0415 - few paths need the library

    try:
        selector = Selector(f'..["{match["descendant"]}"]' if match["descendant"] else match[0])
    except ValueError as error:
        fix = "write a filter like [?@.name == 'db' && @['max-age'] > 5]" if "?" in match[0] else _FIX
        raise InvalidValue(f"not a valid JSON path: {error}", fix) from None
    return _Step(select=selector.select, is_plural=selector.is_plural)


def _unescaped(key: str) -> str:
    """RFC 9535 has the escapes of JSON. With any other, the backslashes are part of the key."""
    try:
        return str(json.loads(f'"{key}"'))
    except ValueError:
        return key


def _items(value: object, _document: object) -> Iterator[Node]:
    pairs = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    return (((key,), item) for key, item in pairs)


def _follow(
    steps: tuple[_Step, ...], at: Location, here: object, document: object, *, is_counted: bool
) -> Iterable[Node]:
    for number, step in enumerate(steps):
        if isinstance(here, dict) and step.key is not None and step.key in here:
            at, here = (*at, step.key), here[step.key]
        elif isinstance(here, dict) and step.written is not None and step.written in here:
            at, here = (*at, step.written), here[step.written]
        elif isinstance(here, list) and step.index is not None and step.index < len(here):
            at, here = (*at, step.index), here[step.index]
        elif isinstance(here, list) and step.may_be_length:
            at, here = (*at, "length"), len(here)
        elif step.select and isinstance(here, (dict, list)):
            return _branch(steps[number:], at, step.select(here, document), document, is_counted=is_counted)
        elif step.select:
            return ((at, Nothing.NO_ITEMS),)
        else:
            is_unclear = step.may_be_length and step is steps[-1] and isinstance(here, (dict, str))
            nothing = Nothing.NO_LENGTH_KEY if is_unclear else Nothing.MISSING
            return (((*at, step.key or step.index or 0), nothing),)
    return ((at, here),)


def _branch(
    steps: tuple[_Step, ...], at: Location, selected: Iterable[Node], document: object, *, is_counted: bool
) -> Iterator[Node]:
    """Follow the rest of `steps` from each node that the first one has selected."""
    rest, is_empty = steps[1:], True
    if is_counted and steps[0].is_plural and not rest:
        yield (), list(selected)
        return
    for below, item in selected:
        is_empty = False
        yield from _follow(rest, at + below, item, document, is_counted=is_counted)
    if is_empty:
        yield at, Nothing.NO_ITEMS
