"""YAML text as a tree of nodes with their positions, and the configuration hash.

The format is YAML 1.2: one document, no duplicate keys, tags or merge keys, bounded in size and depth.
Scalars stay the text that was written.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import re
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from typing import Any, Final, cast

from cachetools import LRUCache
from isal import isal_zlib
from msgspec import Struct, msgpack
from msgspec.structs import replace
from yaml import (
    AliasEvent,
    DocumentStartEvent,
    MappingEndEvent,
    MappingStartEvent,
    ScalarEvent,
    SequenceEndEvent,
)

from watchtower.config import syntax
from watchtower.config.syntax.events import (
    NULLS,
    SPACE_EXPECTED,
    UNICODE_SPACE,
    BeyondLimit,
    ForbiddenCharacter,
    InvalidYaml,
    is_null,
)
from watchtower.core.formatting import shown_key
from watchtower.core.keys import KeyPath, path_text

DEPTH_MAX: Final = 24
ALIASED_MAX: Final = 500_000
"""The maximum number of nodes that aliases may add."""
ALIASED_CHARACTERS_MAX: Final = 2**28
ENTRIES_MAX: Final = 25_000
"""No key takes a longer list or mapping, so the rest of such a file need not be read."""
VALUES_MAX: Final = 2_500_000
_TOO_DEEP: Final = ("nested too deeply, or too many aliases", "write it out, or flatten it")
_PLAIN_TAG: Final = "tag:yaml.org,2002:"
_SURROGATE: Final = re.compile("[\ud800-\udfff]")


class Problem(Struct, frozen=True, kw_only=True):
    """An error with its position. `line` and `column` count from 1; `file` is 0 for the main file."""

    line: int
    column: int
    width: int
    path: str
    what: str
    fix: str
    file: int = 0

    @property
    def summary(self) -> str:
        """The error on one line, without its position."""
        text = f"{self.path}: {self.what}"
        return f"{text} ({self.fix})" if self.fix else text


class Span(Struct, frozen=True, array_like=True, gc=False):
    """A piece of the text: lines and columns count from 1, the end is exclusive."""

    line: int
    column: int
    end_line: int
    end_column: int
    file: int = 0
    """The index of the file; 0 is the main one."""

    @property
    def width(self) -> int:
        """Characters on the first line."""
        return max(1, self.end_column - self.column) if self.end_line == self.line else 1


class Scalar(Struct, frozen=True, array_like=True, tag=True, gc=False):
    """A single value: `text` after `${}` expansion, `written` before; None is an empty value."""

    text: str | None
    written: str | None
    span: Span
    quoted: bool = False


class Sequence(Struct, frozen=True, array_like=True, tag=True, gc=False):
    """A list."""

    items: tuple[Tree, ...]
    span: Span
    flow: bool = False


class Entry(Struct, frozen=True, array_like=True, gc=False):
    """A value in a mapping, with the position of its key."""

    key: Span
    value: Tree


class Table(Struct, frozen=True, array_like=True, tag=True, gc=False):
    """A mapping. Invalid entries are kept in `refused` and `refused_keys`, so that they can be masked."""

    entries: Mapping[str, Entry]
    span: Span
    flow: bool = False
    refused: tuple[Tree, ...] = ()
    refused_keys: tuple[Span, ...] = ()


Tree = Scalar | Sequence | Table
Parse = Callable[[str, int], tuple[Tree | None, list[Problem]]]
"""The function `parse`, or that of a TreeCache."""
_PACKED_BYTES_MAX: Final = 20 * 2**20
_PACKED_AT_ONCE: Final = 1_000
_PACKED_TEXT_MIN: Final = 1_000
_PACKED_CHARACTERS_MAX: Final = 2**24


def parse(text: str, file: int = 0) -> tuple[Tree | None, list[Problem]]:
    """The tree of `text` and its YAML errors. An empty file is an empty mapping."""
    return _read(text, file)[:2]


def _read(text: str, file: int) -> tuple[Tree | None, list[Problem], int]:
    """Like `parse`; also returns how many characters aliases add to the tree."""
    try:
        return syntax.read(text, lambda events: _Reader(events, file).document())
    except _TooLarge as error:
        return None, [error.problem], 0
    except InvalidYaml as error:
        path = "(file)" if isinstance(error, ForbiddenCharacter) else "(YAML)"
        problem = Problem(
            line=error.line,
            column=error.column,
            width=1,
            path=path,
            what=error.what,
            fix=error.fix,
            file=file,
        )
        return None, [problem], 0


class TreeCache:
    """Recent valid trees, since one change reads the same texts many times. Any thread may use it.

    They are compressed, because a tree is many times the size of its text.
    """

    def __init__(self) -> None:
        self._packed = LRUCache[tuple[bytes, int], list[bytes]](
            _PACKED_BYTES_MAX, getsizeof=lambda parts: sum(map(len, parts))
        )
        self._lock = threading.Lock()

    def parse(self, text: str, file: int = 0) -> tuple[Tree | None, list[Problem]]:
        """Like the function `parse`."""
        key = hashlib.sha256(text.encode(errors="surrogatepass")).digest(), file
        with self._lock:
            packed = self._packed.get(key)
        if packed is not None:
            return _unpacked(packed), []
        tree, problems, aliased_characters = _read(text, file)
        # Packing writes aliases out, so a short text could fill the memory.
        is_worth_it = len(text) >= _PACKED_TEXT_MIN and aliased_characters <= _PACKED_CHARACTERS_MAX
        if is_worth_it and isinstance(tree, Table) and not problems:
            packed = _packed(tree)
            with self._lock, suppress(ValueError):  # larger than the cache
                self._packed[key] = packed
        return tree, problems


def _packed(tree: Table) -> list[bytes]:
    """The tree with empty sections, and then their entries in parts: no other thread runs during a part."""
    sections, parts = dict(tree.entries), list[object]()
    for key, section in tree.entries.items():
        if isinstance(section.value, Table):
            sections[key] = replace(section, value=replace(section.value, entries={}))
            entries = iter(section.value.entries.items())
            while part := dict(islice(entries, _PACKED_AT_ONCE)):
                parts.append((key, part))
    return [isal_zlib.compress(msgpack.encode(one), 1) for one in (replace(tree, entries=sections), *parts)]


def _unpacked(parts: list[bytes]) -> Table:
    tree = msgpack.decode(isal_zlib.decompress(parts[0]), type=Table)
    for part in parts[1:]:
        key, entries = msgpack.decode(isal_zlib.decompress(part), type=tuple[str, dict[str, Entry]])
        cast("Any", tree.entries[key].value).entries.update(entries)
    return tree


def find(tree: Tree, path: KeyPath) -> Tree:
    """The node at `path`, or its deepest existing ancestor."""
    for part in path:
        if isinstance(tree, Table) and part in tree.entries:
            tree = tree.entries[str(part)].value
        elif isinstance(tree, Sequence) and isinstance(part, int) and part < len(tree.items):
            tree = tree.items[part]
        else:
            break
    return tree


def locate(tree: Tree, path: KeyPath, *, key: bool = False) -> Span:
    """The position of the value at `path`, or with `key` of its key; else that of its nearest ancestor.

    A mapping or block list is shown by its own key, because it has no short text of its own.
    """
    best = tree.span
    for depth, part in enumerate(path):
        is_last = depth == len(path) - 1
        if isinstance(tree, Table) and part in tree.entries:
            entry = tree.entries[str(part)]
            shown_by_key = (key and is_last) or not isinstance(entry.value, Scalar)
            empty = isinstance(entry.value, Scalar) and entry.value.text is None
            best = entry.key if shown_by_key or empty else entry.value.span
            tree = entry.value
        elif isinstance(tree, Sequence) and isinstance(part, int) and part < len(tree.items):
            tree = tree.items[part]
            best = tree.span
        else:
            break
    return best


def problem_at(span: Span, path: KeyPath, what: str, fix: str = "") -> Problem:
    """A problem that points at `span`."""
    return Problem(
        line=span.line,
        column=span.column,
        width=span.width,
        path=path_text(path),
        what=what,
        fix=fix,
        file=span.file,
    )


def too_many_entries(span: Span, path: KeyPath) -> Problem:
    """The problem of a list or mapping beyond ENTRIES_MAX."""
    return problem_at(span, path, f"more than {ENTRIES_MAX} entries", "remove some")


def fingerprint(content: Mapping[str, Any], *, without: Iterable[KeyPath] = ()) -> str:
    """The configuration hash: 16 hex digits of the SHA-256 of the content as written, `without` some keys.

    Comments, formatting, defaults and the values of `${}` have no part in it. Neither has the order of keys,
    except for the first channel, which is the default one.
    """
    notify = content.get("notify")
    first = next(iter(notify), "") if isinstance(notify, Mapping) else ""
    if isinstance(notify, Mapping) and content.get("status_pages"):
        first = " ".join(notify)  # their channels are skipped, so a later one can be the default
    for path in without:
        content = _without(content, path)
    return hashlib.sha256(_hashed([content, first])).hexdigest()[:16]


def section_hashes(
    content: Mapping[str, Any], secret: str, *, without: Iterable[KeyPath] = ()
) -> dict[str, str]:
    """A keyed hash of each top-level section, which reveals nothing about its content."""
    for path in without:
        content = _without(content, path)
    return {
        str(key): hmac.new(secret.encode(), _hashed([key, value]), "sha256").hexdigest()[:8]
        for key, value in content.items()
    }


def as_content(tree: Tree, *, expanded: bool = False, empty: str | None = None) -> Any:
    """The tree as dicts, lists, text and `empty`. The text is as written, unless `expanded`."""
    if isinstance(tree, Table):
        return {
            name: as_content(one.value, expanded=expanded, empty=empty) for name, one in tree.entries.items()
        }
    if isinstance(tree, Sequence):
        return [as_content(item, expanded=expanded, empty=empty) for item in tree.items]
    text = tree.text if expanded else tree.written
    return empty if text is None else text


def as_keys(entry: Any) -> dict[str, Any]:
    """The keys of a service or a channel, which may be written as its URL alone."""
    return entry if isinstance(entry, dict) else {"url": entry}


def as_list(value: Any) -> list[Any]:
    """The items of a key that takes one value or a list."""
    if isinstance(value, list):
        return value
    return [value] if value else []


def _hashed(items: list[Any]) -> bytes:
    return json.dumps(items, sort_keys=True, ensure_ascii=True, separators=(",", ":")).encode()


def _without(content: Any, path: KeyPath) -> Any:
    """`content` without the key at `path`, and without any mapping that becomes empty by that."""
    if not isinstance(content, dict) or path[0] not in content:
        return content
    rest = dict(content)
    inner = rest.pop(path[0])
    inner = _without(inner, path[1:]) if path[1:] else {}
    return rest if inner == {} else content | {path[0]: inner}


class _TooLarge(BeyondLimit):
    def __init__(self, problem: Problem) -> None:
        super().__init__(problem.what)
        self.problem = problem


class _Reader:
    """Builds a Tree from events, and collects errors. An alias shares the node of its anchor."""

    def __init__(self, events: Iterator[Any], file: int) -> None:
        self._events = events
        self._file = file
        self._problems: list[Problem] = []
        self._anchors: dict[str, Any] = {}
        """The event that has each anchor."""
        self._anchored: dict[Any, Tree] = {}
        """The nodes of these events, once they are complete."""
        self._values = 0
        self._aliased = 0
        self._aliased_characters = 0

    def document(self) -> tuple[Tree, list[Problem], int]:
        """The tree, its errors, and how many characters aliases add to it."""
        tree = None
        for event in self._events:
            if type(event) is DocumentStartEvent:
                if tree is not None:
                    what, at = "a second document starts here (`---`)", self._span(event, event)
                    raise InvalidYaml(
                        what, "a file may hold only one document; remove the line", at.line, at.column
                    )
                tree = self._tree(next(self._events), ())
        return tree or Table({}, Span(1, 1, 1, 2, self._file)), self._problems, self._aliased_characters

    def _tree(self, event: Any, path: KeyPath, key: Span | None = None) -> Tree:
        """The node that starts with `event`."""
        kind = type(event)
        if kind is AliasEvent:
            return self._alias(event, path)
        self._values += 1
        if self._values > VALUES_MAX:
            what = f"more than {VALUES_MAX} values in one file"
            raise _TooLarge(problem_at(self._span(event, event), (), what, "remove some"))
        if len(path) > DEPTH_MAX:
            raise _TooLarge(problem_at(self._span(event, event), path, *_TOO_DEEP))
        if event.anchor:
            self._anchors[event.anchor] = event
        tree: Tree
        if kind is ScalarEvent:
            tree = self._scalar(event, path)
        elif kind is MappingStartEvent:
            tree = self._table(event, path, key)
        else:
            tree = self._sequence(event, path, key)
        if (tag := event.tag) and tag != "!" and (not tag.startswith(_PLAIN_TAG) or "python" in tag):
            self._report(
                tree.span, path, "tags (`!...`) are not supported", "quote a value that starts with !"
            )
        if event.anchor:
            self._anchored[event] = tree
        return tree

    def _scalar(self, event: Any, path: KeyPath) -> Scalar:
        span, value = self._span(event, event), event.value
        if event.style:
            value = self._join_surrogates(value, span, path)
        elif (value in NULLS or event.tag) and is_null(event):
            value = None
        return Scalar(value, value, span, event.style in {'"', "'"})

    def _sequence(self, opening: Any, path: KeyPath, key: Span | None) -> Sequence:
        items: list[Tree] = []
        while type(event := next(self._events)) is not SequenceEndEvent:
            if len(items) == ENTRIES_MAX:
                raise _TooLarge(too_many_entries(key or self._span(opening, opening), path))
            items.append(self._tree(event, (*path, len(items))))
        return Sequence(tuple(items), self._span(opening, event), bool(opening.flow_style))

    def _table(self, opening: Any, path: KeyPath, key: Span | None) -> Table:
        entries: dict[str, Entry] = {}
        refused: list[Tree] = []
        refused_keys: list[Span] = []
        while type(event := next(self._events)) is not MappingEndEvent:
            if len(entries) + len(refused) >= ENTRIES_MAX:
                raise _TooLarge(too_many_entries(key or self._span(opening, opening), path))
            name, where = self._key(event, path)
            if name is None:
                node = self._tree(event, (*path, ""))
                self._report(
                    node.span, path, "a key must be a single word", "quote it, or quote the whole value"
                )
                refused += [self._tree(next(self._events), (*path, "")), node]
            elif error := _key_error(name, where, entries):
                self._report(where, (*path, name) if name else path, *error)
                refused.append(self._tree(next(self._events), (*path, name)))
                refused_keys.append(where)
            else:
                entries[name] = Entry(where, self._tree(next(self._events), (*path, name), where))
        span = self._span(opening, event)
        return Table(entries, span, bool(opening.flow_style), tuple(refused), tuple(refused_keys))

    def _key(self, event: Any, path: KeyPath) -> tuple[str | None, Span]:
        """The text of a key, or None if it is not a scalar."""
        named = self._anchors[event.anchor] if type(event) is AliasEvent else event
        where = self._span(named, named)
        if type(named) is not ScalarEvent:
            return None, where
        if named is not event:
            self._aliased_characters += len(named.value)
            self._check_aliases(where, path)
        elif event.anchor:
            self._anchors[event.anchor], self._anchored[event] = event, self._scalar(event, path)
        return self._join_surrogates(named.value, where, path) if named.style else named.value, where

    def _alias(self, event: Any, path: KeyPath) -> Tree:
        tree = self._anchored.get(self._anchors[event.anchor])
        if tree is None:  # it contains itself
            span = self._span(self._anchors[event.anchor], event)
            self._report(span, path, *_TOO_DEEP)
            return Scalar("", "", span)
        self._count_alias(tree, path)
        return tree

    def _count_alias(self, tree: Tree, path: KeyPath) -> None:
        """Aliases can expand a small file without bound."""
        self._aliased += 1
        self._check_aliases(tree.span, path)
        if isinstance(tree, Scalar):
            self._aliased_characters += len(tree.text or "")
            return
        if isinstance(tree, Table):
            for name, entry in tree.entries.items():
                self._aliased_characters += len(name)
                self._count_alias(entry.value, (*path, name))
        for index, item in enumerate(tree.refused if isinstance(tree, Table) else tree.items):
            self._count_alias(item, (*path, index))

    def _check_aliases(self, span: Span, path: KeyPath) -> None:
        if (
            len(path) > DEPTH_MAX
            or self._aliased > ALIASED_MAX
            or self._aliased_characters > ALIASED_CHARACTERS_MAX
        ):
            raise _TooLarge(problem_at(span, path, *_TOO_DEEP))

    def _join_surrogates(self, text: str, span: Span, path: KeyPath) -> str:
        """Join surrogate pairs: JSON may write an emoji as two escapes."""
        if text.isascii() or not _SURROGATE.search(text):
            return text
        try:
            return text.encode("utf-16", "surrogatepass").decode("utf-16")
        except UnicodeDecodeError:
            self._report(
                span,
                path,
                "incomplete surrogate pair (`\\ud800` to `\\udfff` come in pairs)",
                "write both halves",
            )
            return _SURROGATE.sub("?", text)

    def _span(self, first: Any, last: Any) -> Span:
        start, end = first.start_mark, last.end_mark
        return Span(start.line + 1, start.column + 1, end.line + 1, end.column + 1, self._file)

    def _report(self, span: Span, path: KeyPath, what: str, fix: str) -> None:
        self._problems.append(problem_at(span, path, what, fix))


def _key_error(key: str, where: Span, entries: Mapping[str, Entry]) -> tuple[str, str] | None:
    """The error and fix for an invalid key, or None."""
    if not key.isascii() and UNICODE_SPACE.match(key):
        return SPACE_EXPECTED
    if key in entries:
        first = entries[key].key.line
        what = f"`{shown_key(key)}` is defined twice: first on line {first}, again on line {where.line}"
        return what, "keep one of the two"
    if key == "<<":
        return (
            "merge keys (`<<`) are not YAML 1.2",
            "write the keys out, or put what is common under `defaults:`",
        )
    return None
