"""The events of ruamel as those of PyYAML, and its syntax errors with a hint."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

import yaml
from ruamel.yaml import YAML
from ruamel.yaml.composer import ComposerError
from ruamel.yaml.error import MarkedYAMLError, StreamMark, YAMLError
from ruamel.yaml.parser import ParserError
from ruamel.yaml.scanner import Scanner

from watchtower.config.syntax.events import (
    SPACE_EXPECTED,
    UNICODE_SPACE,
    BeyondLimit,
    ForbiddenCharacter,
    InvalidYaml,
)

NESTING_MAX: Final = 100
_LINE_ENDS: Final = "\0\r\n\x85\u2028\u2029"

Hint = tuple[str, str]
"""What is wrong, and the fix."""

_QUOTE_BRACES: Final = (
    "`${` inside [ ] or { } is read as YAML syntax",
    'put the whole value in quotes: "${VAR}", or write it on a line of its own',
)
_TABS: Final = ("YAML does not allow tabs in indentation", "indent with spaces")
_COLON: Final = (
    "a second `: ` in one value",
    "put the whole value in quotes, as in 'body contains \"ok: true\"'",
)
_ESCAPE: Final = (
    "invalid escape sequence after a backslash in double quotes",
    "write it in single quotes, or write the backslash twice",
)
_BRACKET_FIRST: Final = (
    "a value that starts with [ is a list, and text follows the list",
    "conditions start with a word, as in `status == 200`; quote other text that starts with [",
)
_QUOTE_FIRST: Final = (
    "text follows the closing quote",
    "quotes must go around the whole value, as in '\"a\" == b'",
)
_INDENT: Final = (
    "this line does not match the indentation above it",
    "indent all keys of a mapping equally; check the previous line too",
)
_ALIAS: Final = ("a value that starts with * is an alias", 'write it in quotes: "*..."')
_LIST: Final = (
    "a list cannot start on the line of its key",
    "write each `- ` on a line of its own, or all in [ ]",
)
_NOTHING: Final = ("a value is missing before this", "write one, or put what begins here in quotes")
_RESERVED: Final = "!&%@`|>?"
"""Characters that an unquoted value cannot start with."""
_CLOSED: Final = re.compile(r"""'(?:[^']|'')*'|"(?:[^"\\]|\\.)*\"""", re.DOTALL)


def events(text: str) -> Iterator[Any]:
    """The events of `text`. Raises InvalidYaml."""
    parser = YAML(typ="safe", pure=True)
    parser.Scanner = _TabScanner if "\t" in text else _LimitedScanner
    defined, line = set[str](), 1
    try:
        for event in map(_converted, parser.parse(text)):
            line = event.end_mark.line + 1
            if isinstance(event, yaml.AliasEvent) and event.anchor not in defined:
                raise _explain(ComposerError(problem_mark=event.start_mark), text)
            if isinstance(event, yaml.NodeEvent):
                defined.add(event.anchor)
            elif isinstance(event, yaml.DocumentEndEvent):
                defined.clear()
            yield event
    except MarkedYAMLError as error:
        raise _explain(error, text) from None
    except YAMLError:
        fix = "remove it, or write it as an escape in double quotes"
        raise ForbiddenCharacter("YAML does not allow this character", fix, *_first_forbidden(text)) from None
    except (ValueError, OverflowError, AssertionError):
        what = "an escape beyond Unicode, or an unknown version of YAML"
        raise InvalidYaml(what, "correct the `\\U`, or remove the `%YAML` line", line) from None


def _converted(event: Any) -> Any:
    kind, marks = getattr(yaml, type(event).__name__), (event.start_mark, event.end_mark)
    if kind is yaml.ScalarEvent:
        return kind(event.anchor, event.tag, event.implicit, event.value, *marks, event.style)
    if issubclass(kind, yaml.CollectionStartEvent):
        return kind(event.anchor, event.tag, event.implicit, *marks, event.flow_style)
    return kind(event.anchor, *marks) if kind is yaml.AliasEvent else kind(*marks)


def _first_forbidden(text: str) -> tuple[int, int]:
    for number, line in enumerate(text.split("\n"), start=1):
        for column, char in enumerate(line, start=1):
            if not char.isprintable() and char not in "\t\r\ufeff":
                return number, column
    return 1, 1


class _LimitedScanner(Scanner):
    """Refuses deep nesting. It scans ahead of the events, and each open bracket slows every token."""

    def fetch_more_tokens(self) -> Any:
        """Scan the next token."""
        if len(self.flow_context) + len(self.indents) > NESTING_MAX:
            what = f"nested too deeply: more than {NESTING_MAX} levels"
            raise BeyondLimit(what, "flatten it", self.reader.line + 1, self.reader.column + 1)
        return super().fetch_more_tokens()


class _TabScanner(_LimitedScanner):
    """Accepts tabs where YAML 1.2 allows them and ruamel does not. Tabs that indent remain an error."""

    def scan_to_next_token(self) -> Any:
        """Skip what separates two tokens."""
        super().scan_to_next_token()
        while self.reader.peek() == "\t" and not self._indents():
            self._skip_blanks()
            super().scan_to_next_token()

    def scan_plain_spaces(self, indent: Any, start_mark: Any) -> Any:
        """Scan the blanks inside an unquoted value; trailing ones are dropped."""
        length = self._blanks()
        blanks = self.reader.prefix(length)
        if "\t" not in blanks:
            return super().scan_plain_spaces(indent, start_mark)
        self.reader.forward(length)
        if self.reader.peek() in _LINE_ENDS:
            return super().scan_plain_spaces(indent, start_mark)
        return [blanks]

    def scan_block_scalar_ignored_line(self, start_mark: Any) -> Any:
        """The rest of the line that begins a block of text."""
        self._skip_blanks()
        return super().scan_block_scalar_ignored_line(start_mark)

    def _indents(self) -> bool:
        """Whether this tab is in the indentation of a line that has content."""
        reader = self.reader
        before = reader.buffer[reader.pointer - reader.column : reader.pointer]
        return not before.strip(" \t") and reader.peek(self._blanks()) not in _LINE_ENDS + "#"

    def _skip_blanks(self) -> None:
        self.reader.forward(self._blanks())

    def _blanks(self) -> int:
        length = 0
        while self.reader.peek(length) in " \t":
            length += 1
        return length


def _explain(error: MarkedYAMLError, text: str) -> InvalidYaml:
    """A syntax error with its position and a fix.

    The cause is derived from the error's type and the characters at its marks, not from the library's
    message, which may change. The line is never quoted: it may contain a secret.
    """
    mark = error.problem_mark or error.context_mark
    line, column = (mark.line, mark.column) if mark is not None else (0, 0)
    lines = text.split("\n")
    # At the end of the file the mark is past the last line; point at the last text instead.
    while line > 0 and (line >= len(lines) or not lines[line].strip()):
        line -= 1
        column = len(lines[line].rstrip()) if line < len(lines) else 0
    what, fix = _hint(error, text, lines[line][:column])
    # A Unicode space on the previous line may cause an error only on this one.
    for number in range(max(0, line - 1), line + 1):
        if space := UNICODE_SPACE.match(lines[number]):
            line, column, (what, fix) = number, space.end() - 1, SPACE_EXPECTED
    return InvalidYaml(what, fix, line + 1, column + 1)


def _hint(error: MarkedYAMLError, text: str, before: str) -> Hint:
    """`before` is the text of the line up to the error."""
    found, begun = _text_from(error.problem_mark, text), _text_from(error.context_mark, text)
    opened = error.context_mark.line + 1 if error.context_mark is not None else 0
    match error:
        case ComposerError():
            return _ALIAS
        case ParserError() if begun[:1] in ("[", "{"):
            return _unclosed(begun[0], opened, found[:1], before)
        case ParserError() if found[:1] not in ("!", "%"):
            return _NOTHING if found == begun else _after_value(before)
        case _ if begun[:1] in ("'", '"') and not _CLOSED.match(begun):
            return f"the quote opened on line {opened} is not closed", "close it with the same quote"
        case _ if begun[:1] == '"' and before.endswith(("\\", "\\x", "\\u", "\\U")):
            return _ESCAPE
        case _:
            return _misplaced(begun[:1] or found[:1], is_whole=not begun)


def _text_from(mark: StreamMark | None, text: str) -> str:
    """The text from a mark on; "" at the end, and without a mark."""
    return text[mark.index :] if mark is not None else ""


def _misplaced(char: str, *, is_whole: bool) -> Hint:
    """The hint for a YAML indicator, alone or at the start of a value."""
    if char == "*":
        return _ALIAS
    if char and char in _RESERVED:
        return f"a value may not start with {char} unless it is quoted", f'write it in quotes: "{char}..."'
    return {"\t": _TABS, ":": _COLON, "-": _LIST}.get(char, _INDENT) if is_whole else _INDENT


def _after_value(before: str) -> Hint:
    if before.rstrip().endswith("]"):
        return _BRACKET_FIRST
    if before.rstrip().endswith(('"', "'")):
        return _QUOTE_FIRST
    return _INDENT


def _unclosed(bracket: str, opened: int, found: str, before: str) -> Hint:
    """The hint for an unexpected character in a flow list or mapping."""
    if found == "{" and before.endswith("$"):
        return _QUOTE_BRACES
    if found not in (*":,[]{}", "") and before.rstrip().endswith(('"', "'")):
        return _QUOTE_FIRST
    closing = {"[": "]", "{": "}"}[bracket]
    is_text = found == ":" and ":" in before and before.rstrip()[-1:].isalnum()
    return (
        f"`{closing}` or a comma is missing: the list or mapping opened on line {opened} continues here",
        f"close it with {closing}; quote a value that has `: ` in it"
        if is_text
        else f"close it with {closing}, and quote values that contain [ ] {{ }} or a comma",
    )
