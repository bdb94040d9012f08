"""Replaces single values in YAML text, and leaves comments, order and anchors as they are."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from watchtower.config.document import Scalar, Sequence, Span, Table, Tree, as_content, parse
from watchtower.core.keys import KeyPath

_PROPERTIES: Final = re.compile(r"(?:[&!]\S*\s+(?:#.*\s+)*)*")
"""An anchor or a tag before a value."""
BLOCK_COMMENT: Final = re.compile(r"[|>]\S*([ \t]+#.*)")


def scalars(tree: Tree, path: KeyPath = ()) -> Iterator[tuple[KeyPath, Scalar]]:
    """Every scalar with its path, in the order of the text."""
    if isinstance(tree, Table):
        for name, entry in tree.entries.items():
            yield from scalars(entry.value, (*path, name))
    elif isinstance(tree, Sequence):
        for index, item in enumerate(tree.items):
            yield from scalars(item, (*path, index))
    else:
        yield path, tree


def comments(text: str) -> list[str]:
    """The comments of a text, and whatever looks like one within a value."""
    return [one.rstrip() for one in re.findall(r"#(?<!\S#).*", text)]


class Rewriter:
    """Collects replacements for scalars that were parsed from `text`."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._starts = [0]
        """Where the lines start, as far as they were needed."""
        self._edits: dict[tuple[int, int], str] = {}

    def spelling(self, scalar: Scalar) -> str:
        """The scalar as it is written, with its quotes."""
        return self._text[slice(*self._range(scalar.span))]

    def set(self, scalar: Scalar, value: str, *, spelling: str = "", in_flow: bool = True) -> None:
        """Give `scalar` this value: spelled as `spelling` or in its present style, if that means the same."""
        present = self.spelling(scalar)
        quote = present[0] if scalar.quoted else ""
        candidates = filter(None, (spelling, quote + value + quote))
        new = next(
            (one for one in candidates if _parses_as(one, value, in_flow=in_flow)), double_quoted(value)
        )
        comment = BLOCK_COMMENT.match(present)
        self._edits[self._range(scalar.span)] = new + (comment[1] if comment else "")

    def text(self) -> str:
        """The text with all replacements."""
        parts, at = [], 0
        for (start, end), new in sorted(self._edits.items()):
            parts += [self._text[at:start], new]
            at = end
        return "".join(parts) + self._text[at:]

    def _range(self, span: Span) -> tuple[int, int]:
        start, end = self._offset(span.line, span.column), self._offset(span.end_line, span.end_column)
        whole = self._text[start:end].rstrip(" \n")
        end = start + len(whole)
        return end - len(_PROPERTIES.sub("", whole, count=1)), end

    def _offset(self, line: int, column: int) -> int:
        while len(self._starts) < line:
            self._starts.append(self._text.find("\n", self._starts[-1]) + 1 or len(self._text) + 1)
        start = self._starts[line - 1]
        end = start + column - 1
        # The parser counts no column for a byte order mark.
        while missing := column - 1 - (end - start - self._text.count("\ufeff", start, end)):
            end += missing
        return end


def _parses_as(spelling: str, value: str, *, in_flow: bool) -> bool:
    tree, problems = parse(f"{{k: {spelling}}}" if in_flow else f"k: {spelling}")
    return spelling.isprintable() and tree is not None and not problems and as_content(tree) == {"k": value}


def double_quoted(value: str) -> str:
    """Any text as a YAML scalar on one line."""
    escaped = value.replace("\\", "\\\\").replace('"', '\\"')
    return '"' + "".join(char if char.isprintable() else ascii(char)[1:-1] for char in escaped) + '"'
