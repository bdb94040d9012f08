"""Parses only those services of a text that no recent text has had.

A piece is the lines of `services:` from one name to the next. Invariant: where the parser expects the name of
a service, a piece means the same in every text, provided that the anchors before it are the same.

So each run of known pieces is replaced by one short entry, and the rest is parsed. The result counts only if
the parser finds a service at the start of each remaining piece, and nowhere else. Any other text, such as
JSON or one with a syntax error, is parsed as a whole. tests/property/test_folding.py compares the two ways.
"""

from __future__ import annotations

import hashlib
import re
import threading
from collections import UserDict
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cached_property
from itertools import groupby
from secrets import token_hex
from typing import Any, Final
from weakref import WeakValueDictionary

from msgspec import Struct
from msgspec.structs import replace

from watchtower.config import document
from watchtower.config.document import (
    Entry,
    Problem,
    Scalar,
    Sequence,
    Span,
    Table,
    Tree,
    TreeCache,
    as_content,
    canonical,
)
from watchtower.config.placeholders import PLACEHOLDER
from watchtower.config.rewriting import scalars
from watchtower.config.syntax.libyaml import has_odd_characters

TEXTS_KEPT: Final = 5
"""The cache holds this many times its largest text. A change needs four: local, joined, old and new."""
_CHARACTERS_KEPT_MIN: Final = 200_000
_EXPANDED_CHARACTERS_MAX: Final = 2**24
_NOWHERE: Final = Span(0, 0, 0, 0)
_HEADER: Final = re.compile(r"\nservices:(?:[ \t]+#.*|[ \t]*)\n(?:[ \t]*(?:#.*)?\n){0,999}(?=( +)[^\s#])")
_TOP_LEVEL: Final = re.compile(r"\n(?=[^ \t#\n])")
_ANCHOR: Final = re.compile(r"&(?<![\w}].)\S")
_ALIAS: Final = re.compile(r"\*(?<![\w}].)[^\s,\[\]{}]+")
"""Both also match within some values and comments, which only costs time."""
_STAND_IN: Final = f"folded-{token_hex(8)}-"
"""How the name of an entry begins that stands for a run of pieces. Only abridged texts have it."""
_STAND_IN_LINE: Final = re.compile(rf"(?m)^ +{_STAND_IN}(\d+): x$")

_Parsed = tuple[Tree | None, list[Problem]]


class _Entries(Mapping[str, Entry]):
    """Builds entries from `content` on demand, without positions. Only those with `${}` are kept."""

    __slots__ = ("content", "to_expand")

    def __init__(self, content: dict[str, Any], to_expand: dict[str, Entry]) -> None:
        self.content = content
        self.to_expand = to_expand

    def __getitem__(self, key: str) -> Entry:
        return self.to_expand.get(key) or Entry(_NOWHERE, _without_position(self.content[key]))

    def __iter__(self) -> Iterator[str]:
        return iter(self.content)

    def __len__(self) -> int:
        return len(self.content)


class _Service(Table, frozen=True, kw_only=True):
    """A folded service, which many trees share. It has no empty value."""

    entries: _Entries
    json: str

    def content(self, *, expanded: bool = False, empty: str | None = None) -> dict[str, Any]:
        if not (expanded and self.entries.to_expand):
            return self.entries.content
        inserted = Table(self.entries.to_expand, _NOWHERE)
        return self.entries.content | inserted.content(expanded=True, empty=empty)

    def encoded(self) -> str:
        return self.json

    def entries_with(self, texts: Collection[str | None], /) -> Mapping[str, Entry]:
        for text in texts:
            if text not in (None, "${") and canonical(text)[1:-1] in self.json:
                return self.entries
        return self.entries.to_expand  # they have every `${`, and a variable may hold any text

    def with_expanded(self, entries: dict[str, Entry]) -> Table:
        return replace(self, entries=_Entries(self.entries.content, self.entries.to_expand | entries))


class _Unfolded(UserDict[str, Entry]):
    """The `folded` services with their positions, for which the whole text is parsed on demand."""

    def __init__(self, folded: Table, parse: Callable[[], Any]) -> None:
        self.folded = folded
        self._parse = parse

    @cached_property
    def data(self) -> Any:  # type: ignore[override]  # nothing assigns to it
        return self._parse()[0].entries["services"].value.entries


class _Section(Table, frozen=True):
    """The section `services`, whose content needs no positions."""

    def content(self, *, expanded: bool = False, empty: str | None = None) -> dict[str, Any]:
        # A copy of this table may have been given other entries.
        if isinstance(self.entries, _Unfolded):
            return self.entries.folded.content(expanded=expanded, empty=empty)
        return super().content(expanded=expanded, empty=empty)


class _Piece(Struct, frozen=True, weakref=True):
    """A parsed piece. Without `folded`, it must be parsed in every text. Its sizes include its aliases."""

    name: str
    text: str
    folded: Entry | None
    values: int
    characters: int
    has_file: bool
    aliases: object
    """This is equal for pieces that have the same aliases at the same keys, and None without any."""


class _Frame(Struct, frozen=True):
    """What stands before and after the pieces of a text, and before each name."""

    head: str
    indent: str
    tail: str

    def around(self, texts: list[str]) -> str:
        return self.head + "\n".join(texts) + self.tail


class _Layout(Struct, frozen=True):
    """A valid text, in which the services `always_kept` are never folded.

    They include the first for each way to use aliases, since a value is secret if any of its keys is.
    Those `with_files` need their positions in an included file, to whose folder `${file:}` is relative.
    """

    frame: _Frame
    texts: list[str]
    names: list[str]
    pieces: list[_Piece]
    entries: dict[str, Any]
    always_kept: frozenset[str]
    with_files: frozenset[str]
    characters: int


class Abridged(Struct, frozen=True):
    """A `text` in which one short entry stands for each run of services."""

    text: str
    runs: list[str] = []

    def restored(self, edited: str) -> str:
        """An edit of `text` with the services that were left out."""
        return _STAND_IN_LINE.sub(lambda line: self.runs[int(line[1])], edited) if self.runs else edited


class FoldingParser:
    """Remembers the services of recent texts. Any thread may use it. `whole` is like the function `parse`."""

    def __init__(self) -> None:
        self.whole = TreeCache().parse
        self._layouts: dict[str, _Layout] = {}
        self._pieces = WeakValueDictionary[object, _Piece]()
        """A piece is known for as long as a layout has it."""
        self._local: dict[int, _Layout] = {}
        """The files after the first, by number. Every revision needs them, so no draft may displace them."""
        self._lock = threading.Lock()

    def folded(self, text: str, file: int = 0, *, unfolded: Collection[str] | None = None) -> _Parsed:
        """Like `whole`, but only the `unfolded` services are sure to have positions.

        By default all have them, and whoever reads an entry of `services` waits for the whole text.
        """
        layout = self._layout(text, file)
        if not isinstance(layout, _Layout):
            return layout or self.whole(text, file)
        kept = layout.always_kept.union(unfolded or (), layout.with_files if file else ())
        texts = _in_place(layout.frame, layout.texts, [name in kept for name in layout.names])
        tree: Any = self.whole(layout.frame.around(texts), file)[0]
        section = tree.entries["services"]
        parsed = {name: entry for name, entry in section.value.entries.items() if name in kept}
        services = Table(layout.entries | parsed, section.value.span)
        if unfolded is None:
            services = _Section(_Unfolded(services, lambda: self.whole(text, file)), services.span)
        return replace(tree, entries=tree.entries | {"services": Entry(section.key, services)}), []

    def abridged(self, text: str, services: Collection[str] = (), *, with_aliases: bool = False) -> Abridged:
        """As much of `text` as it takes to mask, edit or add these `services`.

        An edit of another section needs `with_aliases`: the aliases of what it changes are written out.
        """
        layout = self._layout(text, 0)
        if not isinstance(layout, _Layout):
            return Abridged(text)
        kept = layout.always_kept.union(services)
        if with_aliases or any(_ANCHOR.search(one.text) for one in layout.pieces if one.name in services):
            kept |= {one.name for one in layout.pieces if one.aliases}
        # The comments that an edit leaves behind could become a part of a block text above them.
        following = zip(layout.names, [*layout.names[1:], ""], strict=True)
        texts, runs = list[str](), list[str]()
        for is_kept, run in _runs(
            layout.texts, [one in kept or below in services for one, below in following]
        ):
            texts += run if is_kept else [_stand_in(layout.frame, len(runs))]
            runs += [] if is_kept else ["\n".join(run)]
        return Abridged(layout.frame.around(texts), runs)

    def _layout(self, text: str, file: int) -> _Layout | _Parsed | None:
        """For a text that cannot be folded, None, or its tree if it has been parsed to find that out."""
        with self._lock:
            layout = self._layouts.pop(text, None) or self._read(text, file)
            if isinstance(layout, _Layout):
                self._layouts[text] = layout
                if file:
                    self._local[file] = layout
                sizes = [one.characters for one in self._layouts.values()]
                excess = sum(sizes) - max(TEXTS_KEPT * max(sizes), _CHARACTERS_KEPT_MIN)
                while excess > 0:
                    excess -= self._layouts.pop(next(iter(self._layouts))).characters
            return layout

    def _read(self, text: str, file: int) -> _Layout | _Parsed | None:
        if (split := _split(text)) is None:
            return None
        frame, texts = split
        has_anchors = bool(_ANCHOR.search(text))
        keys = _keys(frame, texts, has_anchors=has_anchors)
        known = list(map(self._pieces.get, keys))
        remaining = _in_place(frame, texts, [one is None for one in known])
        tree, problems, aliased_characters = document.read(frame.around(remaining), file)
        as_whole = None if any(known) else (tree, problems)
        if problems or not isinstance(tree, Table) or aliased_characters > _EXPANDED_CHARACTERS_MAX:
            return as_whole
        if (services := _services(tree, frame, remaining)) is None:
            return as_whole
        new = (one for one in services.items() if not one[0].startswith(_STAND_IN))
        shared: dict[Any, Any] = {}
        pieces = [
            piece or self._learn(key, one, *next(new), shared)
            for piece, key, one in zip(known, keys, texts, strict=True)
        ]
        entries = {one.name: one.folded for one in pieces}
        rest = canonical(
            {key: as_content(one.value) for key, one in tree.entries.items() if key != "services"}
        )
        characters = len(rest) + sum(one.characters for one in pieces)
        values = _values(rest) + sum(one.values for one in pieces)
        # The parser has not seen all names and values, so near a limit it must read the whole text.
        if (
            not len(pieces) == len(entries) <= document.ENTRIES_MAX
            or values >= (document.ALIASED_MAX if has_anchors else document.VALUES_MAX)
            or characters > _EXPANDED_CHARACTERS_MAX
        ):
            return as_whole
        first_uses = {one.aliases: one.name for one in reversed(pieces) if one.aliases}
        return _Layout(
            frame=frame,
            texts=[one.text for one in pieces],
            names=list(entries),
            pieces=pieces,
            entries=entries,
            always_kept=frozenset(one.name for one in pieces if one.folded is None).union(
                first_uses.values()
            ),
            with_files=frozenset(one.name for one in pieces if one.has_file),
            characters=max(characters, len(text)),
        )

    def _learn(self, key: object, text: str, name: str, entry: Entry, shared: dict[Any, Any]) -> _Piece:
        try:
            content, can_fold = _content(entry.value, shared), key is not None
        except _NoValueError:
            content, can_fold = as_content(entry.value), False
        encoded = canonical(content)
        can_fold = can_fold and not PLACEHOLDER.search(encoded)
        folded = Entry(_NOWHERE, _folded(content, encoded)) if can_fold else None
        aliases = (key[0], *_ALIAS.findall(text), *_aliased(entry)) if isinstance(key, tuple) else None
        piece = _Piece(
            name,
            text,
            folded,
            _values(encoded),
            len(encoded),
            "${file:" in encoded,
            shared.setdefault(aliases, aliases),
        )
        if folded:
            self._pieces[key] = piece
        return piece


def _split(text: str) -> tuple[_Frame, list[str]] | None:
    """The frame, and what look like pieces, without their last line breaks."""
    header = _HEADER.search("\n" + text)
    if header is None or has_odd_characters(text) or _STAND_IN in text:
        return None
    start, indent = header.end() - 1, header[1]
    if "\n%" in "\n" + text[:start]:  # a directive changes the meaning of all that follows
        return None
    after = _TOP_LEVEL.search(text, start)
    end = after.start() if after else len(text)
    return _Frame(text[:start], indent, text[end:]), re.split(rf"\n(?={indent}[^\s#\]}}])", text[start:end])


def _keys(frame: _Frame, texts: list[str], *, has_anchors: bool) -> list[object]:
    """All that the meaning of each piece depends on: its text, and for an alias the anchors before it.

    The key is None for a piece that others may refer to, and for the last, after which an edit adds its own.
    """
    keys = list[object](texts)
    anchors = hashlib.sha256(ascii(frame.head if _ANCHOR.search(frame.head) else "").encode())
    for at, text in enumerate(texts if has_anchors else ()):
        if _ANCHOR.search(text):
            anchors.update(ascii(text).encode())
            keys[at] = None
        elif _ALIAS.search(text):
            keys[at] = anchors.digest(), text
    keys[-1] = None
    return keys


def _aliased(service: Entry) -> Iterator[object]:
    """The path and text of each value that is written before the service."""
    return ((path, one.written) for path, one in scalars(service.value) if one.span.line < service.key.line)


def _runs(texts: list[str], kept: list[bool]) -> Iterator[tuple[bool, list[str]]]:
    start = 0
    for is_kept, run in groupby(kept):
        end = start + len(list(run))
        yield is_kept, texts[start:end]
        start = end


def _stand_in(frame: _Frame, number: int) -> str:
    return f"{frame.indent}{_STAND_IN}{number}: x"


def _in_place(frame: _Frame, texts: list[str], kept: list[bool]) -> list[str]:
    """The `kept` pieces, and for each run of the others an entry of as many lines."""
    found: list[str] = []
    for is_kept, run in _runs(texts, kept):
        found += run if is_kept else [_stand_in(frame, len(found)) + "\n" * "\n".join(run).count("\n")]
    return found


def _services(tree: Table, frame: _Frame, texts: list[str]) -> Mapping[str, Entry] | None:
    """The services of `tree`, if each of the `texts` is exactly one of them."""
    section = tree.entries["services"].value if "services" in tree.entries else None
    if not isinstance(section, Table) or section.flow or len(section.entries) != len(texts):
        return None
    line = frame.head.count("\n") + 1
    for entry, text in zip(section.entries.values(), texts, strict=True):
        if (entry.key.line, entry.key.column) != (line, len(frame.indent) + 1):
            return None
        line += text.count("\n") + 1
    return section.entries


def _values(encoded: str) -> int:
    """An upper bound of the number of values in JSON."""
    return 1 + encoded.count(",") + encoded.count("[") + encoded.count("{")


class _NoValueError(Exception):
    """A key has no value, which the readers of a tree treat differently."""


def _content(tree: Tree, shared: dict[Any, Any]) -> Any:
    """Like `as_content`. Equal texts become one object, since services repeat their keys and most values."""
    if isinstance(tree, Table):
        return {shared.setdefault(key, key): _content(one.value, shared) for key, one in tree.entries.items()}
    if isinstance(tree, Sequence):
        return [_content(item, shared) for item in tree.items]
    if tree.written is None:
        raise _NoValueError
    return shared.setdefault(tree.written, tree.written)


def _folded(content: Any, encoded: str) -> Tree:
    if not isinstance(content, dict):
        return _without_position(content)
    keys = [key for key, value in content.items() if "${" in str(value)] if "${" in encoded else ()
    to_expand = {key: Entry(_NOWHERE, _without_position(content[key])) for key in keys}
    return _Service(entries=_Entries(content, to_expand), span=_NOWHERE, json=encoded)


def _without_position(content: Any) -> Tree:
    if isinstance(content, dict):
        return Table(_Entries(content, {}), _NOWHERE)
    if isinstance(content, list):
        return Sequence(tuple(map(_without_position, content)), _NOWHERE)
    return Scalar(content, content, _NOWHERE)
