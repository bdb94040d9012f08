"""The events of libyaml, with the positions that ruamel gives them.

libyaml reads YAML 1.1. This module knows where that can differ from ruamel's reading of YAML 1.2.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

import yaml
from msgspec import Struct
from yaml import (
    AliasEvent,
    CollectionEndEvent,
    CollectionStartEvent,
    DocumentStartEvent,
    MappingEndEvent,
    MappingStartEvent,
    NodeEvent,
    ScalarEvent,
    SequenceEndEvent,
    SequenceStartEvent,
)

EXCERPT_ENTRIES: Final = 3
"""How many entries an excerpt keeps at the end of a list or mapping."""
_ODD_CHARACTERS: Final = "\r\x85\u2028\u2029\ufeff"
_PROPERTIES: Final = re.compile(r"(?:&[\w-]++(?: ++!!?[\w-]++)?|!!?[\w-]++)(?!\S)(?!(?:\s|#.*\n)*[&!])")
"""An anchor, a tag or both, of which the two parsers find the same start and end."""
_BLOCK_HEADER: Final = re.compile(r"(?:[&!]\S+ +)*[|>][-+\d]*(?: +#.*| *)\n(?! +\n)")
_COLON: Final = re.compile(r" *:\s")
_NO_COLON: Final = re.compile(r"\s*[,}]")
_KEY_MARK: Final = re.compile(r"^[^#\n]*\?", re.MULTILINE)
_SUSPECT: Final = re.compile(r"[?:](?:(?<![^\s\[{,].)|(?<=[\"'\]}]:)\S)")
"""Outside of scalars and comments, an explicit key, or a colon that may be part of a value in YAML 1.2."""
_TAB_LINE: Final = re.compile(r"\n *\t[ \t]*(?=\n)")
"""A blank line with tabs, which editors leave behind and libyaml refuses.

The tabs are replaced with spaces, which makes a difference only inside a value.
"""
_INDENT: Final = re.compile(r" *(?:- +)?")


class RefusedError(Exception):
    """libyaml cannot read the text, which may still be valid YAML 1.2."""


def _events(text: str) -> Iterator[Any]:
    if not yaml.__with_libyaml__:
        raise yaml.YAMLError
    text = _TAB_LINE.sub(lambda match: match[0].replace("\t", " "), text) if "\t" in text else text
    return iter(yaml.CBaseLoader(text).get_event, None)


def has_odd_characters(text: str) -> bool:
    """Whether the two parsers may count the lines or columns of `text` differently."""
    return any(char in text for char in _ODD_CHARACTERS)


class Reading:
    """One pass over a text. `may_differ` is set once it meets something that ruamel may read differently."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._anchors: set[str] = set()
        self._open: list[Any] = []
        self.may_differ = has_odd_characters(text)

    def events(self) -> Iterator[Any]:
        """The events from the start of the stream to its end. Raises RefusedError."""
        try:
            yield from self._corrected(_events(self._text))
        except (yaml.YAMLError, UnicodeError):
            raise RefusedError from None

    def _corrected(self, events: Iterator[Any]) -> Iterator[Any]:
        previous: Any = None
        empty: Any = None
        suspect, has_tabs = self._next_suspect(0), "\t" in self._text
        for event in events:
            if suspect >= 0 and event.start_mark.index > suspect:
                suspect = self._check_gap(previous.end_mark.index, event.start_mark.index)
            is_scalar = type(event) is ScalarEvent
            if not is_scalar:
                self._check_structure(event)
            elif event.style or event.anchor or event.tag or has_tabs:
                self._check_scalar(event)
            if empty is not None:
                empty.start_mark = empty.end_mark = event.start_mark
                yield empty
                empty = None
            if is_scalar and not event.value and self._is_placed_at_next(event, previous):
                empty = event
            else:
                yield event
            previous = event

    def _next_suspect(self, start: int) -> int:
        found = _SUSPECT.search(self._text, start)
        return found.start() if found and not self.may_differ else -1

    def _check_gap(self, start: int, end: int) -> int:
        """Check the text between two events. Returns where to look next."""
        gap = self._text[start:end]
        # JSON without spaces is read alike.
        is_json = gap == ":" and self._open and self._text[self._open[-1].end_mark.index - 1] == "{"
        self.may_differ |= bool(_KEY_MARK.search(gap)) or (gap.endswith(":") and not is_json)
        return self._next_suspect(end)

    def _check_structure(self, event: Any) -> None:
        kind, text = type(event), self._text
        if kind is MappingStartEvent or kind is SequenceStartEvent:
            self._open.append(event)
            if event.anchor or event.tag:
                self._check_properties(event)
            return
        if kind is AliasEvent:
            if event.anchor not in self._anchors:
                raise RefusedError
            self.may_differ |= text[event.end_mark.index : event.end_mark.index + 1] not in " \n,]}"
        elif kind is MappingEndEvent or kind is SequenceEndEvent:
            self._open.pop()
        elif kind is DocumentStartEvent:
            self._anchors.clear()
            self.may_differ |= bool(event.version or event.tags)
        if event.start_mark.index == len(text) and not text.endswith("\n"):
            # libyaml pretends that the last line is complete.
            column = len(text) - text.rfind("\n") - 1
            event.start_mark = event.end_mark = _mark(len(text), text.count("\n"), column)

    def _check_scalar(self, event: Any) -> None:
        if event.anchor or event.tag:
            self._check_properties(event)
        if event.style:
            self.may_differ |= bool(
                _TAB_LINE.search(self._text, event.start_mark.index, event.end_mark.index)
            )
        if event.style in ("|", ">"):
            self.may_differ |= not (self._open and _BLOCK_HEADER.match(self._text, event.start_mark.index))
        elif not event.style and event.start_mark.line != event.end_mark.line:
            self.may_differ |= "\t" in self._text[event.start_mark.index : event.end_mark.index]

    def _check_properties(self, event: Any) -> None:
        self._anchors.add(event.anchor)
        self.may_differ |= not _PROPERTIES.match(self._text, event.start_mark.index)

    def _is_placed_at_next(self, event: Any, previous: Any) -> bool:
        """Whether this is a missing value that ruamel places at the next event. Moves other missing ones."""
        if event.start_mark.index != event.end_mark.index:
            return False
        if not self._open:
            return True
        if not self._open[-1].flow_style:
            return type(self._open[-1]) is MappingStartEvent
        key = previous.end_mark
        if colon := _COLON.match(self._text, key.index):
            width = len(colon[0]) - 1
            event.start_mark = event.end_mark = _mark(key.index + width, key.line, key.column + width)
        else:
            self.may_differ |= not _NO_COLON.match(self._text, key.index)
        return False


def _mark(index: int, line: int, column: int) -> Any:
    return yaml.Mark("", index, line, column, None, 0)


class Excerpt(Struct, frozen=True):
    """A text without most of its valid entries; the others keep their lines and columns.

    libyaml stopped at `line`, counted from 0, and had seen the `anchors` by then.
    """

    text: str
    line: int
    anchors: frozenset[str]


def excerpt(text: str) -> Excerpt | None:
    """The part of a text refused by libyaml that ruamel has to read, or None if it must read everything."""
    gaps: list[tuple[Any, Any]] = []
    opened: list[tuple[Any, list[Any]]] = [(None, [])]
    anchors: set[str] = set()
    line = 0
    try:
        for event in () if has_odd_characters(text) else _events(text):
            line = event.start_mark.line
            if isinstance(event, NodeEvent):
                if isinstance(event, AliasEvent) and event.anchor not in anchors:
                    break
                anchors.add(event.anchor)
                opened[-1][1].append(event.start_mark)
            if isinstance(event, CollectionStartEvent):
                opened.append((event, []))
            elif isinstance(event, CollectionEndEvent):
                gaps += _gap(text, *opened.pop())
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line
    except (yaml.YAMLError, UnicodeError):
        return None
    gaps += (gap for one in opened[1:] for gap in _gap(text, *one))
    return Excerpt(_blanked(text, gaps), line, frozenset(anchors)) if gaps else None


def _gap(text: str, opening: Any, children: list[Any]) -> Iterator[tuple[Any, Any]]:
    """The starts of two entries of a list or mapping, between which everything can be left out."""
    entries = children[::2] if isinstance(opening, MappingStartEvent) else children
    if len(entries) > EXCERPT_ENTRIES + 1:
        marks = entries[1], entries[-EXCERPT_ENTRIES]
        if opening.flow_style:
            yield marks
            return
        first, last = (text[mark.index - mark.column : mark.index] for mark in marks)
        if first == last and _INDENT.fullmatch(first) and ("-" in first) == (entries is children):
            start, end = (_mark(mark.index - mark.column, mark.line, 0) for mark in marks)
            yield start, end


def _blanked(text: str, gaps: list[tuple[Any, Any]]) -> str:
    parts, at = [], 0
    for start, end in sorted(gaps, key=lambda gap: gap[0].index):
        if start.index >= at:
            lines = end.line - start.line
            parts += [
                text[at : start.index],
                "\n" * lines,
                " " * (end.column - (0 if lines else start.column)),
            ]
            at = end.index
    return "".join(parts) + text[at:]
