"""The error report: each problem with its position, source line and fix, and with secrets masked.

A value is shown only if its key is declared and not secret; user info, queries and what looks like a token
in the path of a URL never are. `${...}` is shown as written.
Of a line that is not valid YAML, only the words of the format, short numbers and
variables are shown.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.config.conditions import ALL_OPERATORS
from watchtower.config.document import (
    Parse,
    Problem,
    Scalar,
    Sequence,
    Span,
    Table,
    Tree,
    as_content,
    parse,
    problem_at,
)
from watchtower.config.schema import FILE
from watchtower.config.services import import_kind
from watchtower.config.sources import REVISION, Source, normalized
from watchtower.core.formatting import invisible, looks_like_token, plural
from watchtower.core.keys import JsonSchema, KeyPath
from watchtower.errors import ConfigError
from watchtower.probes import kinds
from watchtower.probes.kinds.http.steps import STEPS_MAX

HIDDEN: Final = "***"
SHOWN_MAX: Final = 110

_OTHER_WORDS: Final = ("not", "or", "never", "day", "monday")
_HARMLESS: Final = re.compile(r"[\d.]{1,6}(?:ms|s|m|h|d|w|%)?|true|false|on|off|yes|no|null")
_REFERENCE: Final = re.compile(r"\$\{(?:file:[^{}]*|[A-Za-z0-9_]*)\}")
_URL: Final = re.compile(r"(?:[A-Za-z][\w+.-]*://)(?P<user>.*@)?[^?#]*(?P<query>[?#].*)?", re.DOTALL)
"""This is greedy on purpose: anything before the last @ may be a password with special characters."""
_PATH: Final = re.compile(r"://[^/?#\s]*(?P<path>[^?#\s'\"]*)")
_SEGMENT: Final = re.compile("[^/]+")
_QUERY_MARK: Final = re.compile("[?#]")
_AT_IN_OPTION: Final = re.compile(r"(?:\[[^\]@?#]*\]|:(?=\d+[,/]|\$\{)|[^:@\[?#])*[?#][^=@]*=")
"""Hosts, ports and a path without a login, then the name of an option."""
_PROGRAM: Final = re.compile(r"(?P<quote>['\"]?)exec:\S+\s+")
_FILTER: Final = re.compile(r"\bjson[^?\n]{0,300}\[\s*\?")
_CURRENT_ITEM: Final = re.compile(r"(?<=[\s?(!&|=<>,])@(?=[\s.\[\]=!<>,)])")
"""In the filter of a JSON path, this at sign does not end a login."""
_MENTION: Final = re.compile(r"@[\w.-]+|<[@!][\w^]+(?:\|[\w@ .-]*)?>")
_LEXEME: Final = re.compile(r"\$\{[^{}]*\}|[\s{}\[\],\"'$|>&*!%@`#]+|[^\s{}\[\],\"'$]+")
_WORD: Final = re.compile(r"[^\s{}\[\],:?'\"-][^\s{}\[\],'\"]*")
_LINE_KEY: Final = re.compile(r"\s*[A-Za-z0-9_][A-Za-z0-9._-]{0,62}:(?=\s|$)")

_PATH_KEYS: Final = (
    *((*section, key) for section in ((), ("auth", "oauth2")) for key in ("ca", "cert", "key")),
    ("auth", "bearer_file"),
    *(("before", index, "ca") for index in range(STEPS_MAX)),
    ("exec",),
    ("exec", 0),
)
"""Keys of services, channels and the watchdog that are secret unless they hold a path."""
_COMMENT: Final = re.compile(r"(?:^|[ \t])#")
_NEIGHBOURS: Final = (0, -1, 1, -2, -3)
"""Lines around an error, the likeliest first: YAML notices a broken key or indentation only later."""

PRINTED_MAX: Final = 100


class InvalidConfig(ConfigError):  # noqa: N818 - like InvalidValue
    """The report of `problems` in `files`."""

    def __init__(self, files: list[Source], problems: list[Problem]) -> None:
        problems = _with_invisible(files, problems)
        super().__init__(report(files, problems))
        self.problems = sorted(problems, key=lambda problem: (problem.file, problem.line, problem.column))
        first = self.problems[0]
        place = f"{files[first.file].name}:{first.line}: " if first.file else ""
        more = f"; and {len(problems) - 1} more" if len(problems) > 1 else ""
        self._summary = f"{place}{first.summary}{more}"

    @property
    def summary(self) -> str:
        """The first problem in one line."""
        return self._summary


def _with_invisible(files: list[Source], problems: list[Problem]) -> list[Problem]:
    """Name the invisible character near each problem. Text from a web page or a chat often has one."""
    lines_of = cache(lambda file: files[file].text.split("\n"))

    @cache
    def note(file: int, number: int) -> str:
        lines = lines_of(file)
        for near in (number + offset for offset in _NEIGHBOURS if 0 < number + offset <= len(lines)):
            line = _COMMENT.split(lines[near - 1], maxsplit=1)[0]
            # In another line only the indentation and the key can be the cause.
            key, colon, value = line.partition(":")
            if found := invisible(line if near == number else key + colon + value[:1]):
                return f"; line {near} has {found}"
        return ""

    return [replace(one, what=one.what + note(one.file, one.line)) for one in problems]


def refusal(text: str, tree: Tree | None, problems: list[Problem]) -> InvalidConfig:
    """The error for `problems` in the text of a revision."""
    return InvalidConfig([Source(REVISION, Path(), text, tree)], problems)


def parsed(text: str, parse: Parse = parse) -> Table:
    """The tree of a revision's text, whose kinds are then known to the masking. Raises InvalidConfig."""
    text = normalized(text)
    tree, problems = parse(text, 0)
    if isinstance(tree, Table) and not problems:
        _import_kinds(tree)
        return tree
    what = "the file must be a mapping of keys like `services:`"
    raise refusal(text, tree, problems or [problem_at(Span(1, 1, 1, 2), (), what)])


def _import_kinds(tree: Table) -> None:
    """All keys of a kind from another package count as secret until it is imported."""
    section = tree.entries.get("services")
    services = as_content(section.value) if section and isinstance(section.value, Table) else {}
    for keys, scheme in dict.fromkeys(map(_selection, services.values())):
        import_kind(keys, scheme)


def _selection(service: object) -> tuple[tuple[str, ...], str]:
    """What selects the kind of a service: its keys, or the scheme of its URL."""
    if not isinstance(service, dict):
        return (), service.partition(":")[0] if isinstance(service, str) else ""
    return _selection(service["url"]) if "url" in service else (tuple(service), "")


def secret_ranges(path: KeyPath, value: str, *, as_before: bool = False) -> list[tuple[int, int]]:
    """The parts of the unexpanded `value` at `path` that may be literal secrets, in order.

    With `as_before`, an @ in a query ends the user info, as in the backups of earlier releases.
    """
    if not FILE.is_public([part for part in path if isinstance(part, str)]):
        key = {"services": path[2:], "notify": path[2:], "watchdog": path[1:]}.get(str(path[0]))
        is_path = key in _PATH_KEYS and re.fullmatch(r"/[\w./-]+|system", value)
        ranges = [] if is_path else [(len(_scheme(value)), len(value))]
    elif _may_hold_secrets(value):
        # The ? is kept, so that the replacement of a query is still a query.
        ranges = [
            (low + (value[low] in "?#"), high) for low, high in _credentials(value, as_before=as_before)
        ]
    else:
        return []
    return [(low, high) for low, high in _around_references(value, ranges) if value[low:high].strip(":/ ")]


def mask_value(path: KeyPath, value: str) -> str:
    """The unexpanded `value` at `path` without its literal secrets."""
    return _apply_masks(value, [Mask(low, high, HIDDEN) for low, high in secret_ranges(path, value)])


def shown_value(path: KeyPath, value: str) -> str:
    """Like `mask_value`, and without what looks like a token in the path of a URL.

    That is a guess, so it is only for display. A backup that left out every such path would lose services.
    """
    masked = mask_value(path, value)
    return _apply_masks(masked, [Mask(low, high, HIDDEN) for low, high in _path_tokens(masked)])


def report(files: list[Source], problems: list[Problem]) -> str:
    """The whole text of a ConfigError for a configuration in `files`, of which the first is the main one."""
    ordered = sorted(problems, key=lambda problem: (problem.file, problem.line, problem.column))
    count = len(ordered)
    printed = ordered[:PRINTED_MAX]
    affected = {problem.file: files[problem.file] for problem in printed}
    masks = {
        number: Masks(file.tree, file.text.split("\n"), [one.line for one in printed if one.file == number])
        for number, file in affected.items()
    }
    blocks = [_block(files[problem.file].name, problem, masks[problem.file]) for problem in printed]
    if count > PRINTED_MAX:
        blocks.append(f"... and {count - PRINTED_MAX} more")
    return "\n\n".join([*blocks, f"{files[0].name}: {plural(count, 'error')}"])


def _block(name: str, problem: Problem, masks: Masks) -> str:
    text, caret, width = masks.shown(problem.line, problem.column, problem.width)
    gutter = f"{problem.line:>5} | "
    blank = " " * 5 + " | "
    lines = [f"{name}:{problem.line}:{problem.column}: {problem.path}: {problem.what}"]
    if text.strip():
        lines += [gutter + text, blank + " " * caret + "^" * width]
    if problem.fix:
        lines.append(" " * 5 + " = " + problem.fix)
    return "\n".join(lines)


class Mask(Struct, frozen=True, order=True):
    """Characters `start` to `end` (exclusive, from 0) of a line are shown as `instead`."""

    start: int
    end: int
    instead: str


class Masks:
    """Which parts of which lines of one file must not be shown, and where each line's content ends."""

    def __init__(self, tree: Tree | None, lines: list[str], wanted: list[int]) -> None:
        """Only the `wanted` lines, which are sorted, can be shown."""
        self._wanted = wanted
        self._lines = lines
        self._by_line: dict[int, list[Mask]] = {}
        self._masked: dict[int, tuple[str, list[Mask]]] = {}
        self._content_end: dict[int, int] = {}
        self._known: dict[int, list[tuple[int, int]]] = {}
        if tree is not None:
            self._walk(tree, ())

    def shown(self, number: int, column: int, width: int) -> tuple[str, int, int]:
        """Line `number` (from 1) without secrets and comments, and where its caret goes (from 0)."""
        if number not in self._masked:  # a file in JSON may be one line, with all errors in it
            self._masked[number] = self._mask_line(number)
        text, masks = self._masked[number]
        caret, stop = _masked_column(column - 1, masks), _masked_column(column - 1 + width, masks)
        shown, caret, width = _window(text, caret, max(1, stop - caret))
        return "".join(char if char.isprintable() else " " for char in shown), caret, width

    def _mask_line(self, number: int) -> tuple[str, list[Mask]]:
        raw = self._lines[number - 1] if number <= len(self._lines) else ""
        if number in self._content_end:
            text = raw[: self._content_end[number]]
            masks = _merged([*self._by_line.get(number, []), *self._gaps(number, text)])
        else:
            text, masks = raw.rstrip(), _unparsed_line_masks(raw)
        return _apply_masks(text, masks), masks

    def _walk(self, tree: Tree, path: KeyPath) -> None:
        if isinstance(tree, Table):
            for name, entry in tree.entries.items():
                self._content(entry.key, with_colon=True)
                if "://" in name:
                    self._hide(entry.key)
                self._walk(entry.value, (*path, name))
            for key in tree.refused_keys:
                self._content(key, with_colon=True)
            for refused in tree.refused:
                # No key is declared at the empty path, so everything is masked.
                self._walk(refused, ())
        elif isinstance(tree, Sequence):
            for index, item in enumerate(tree.items):
                self._walk(item, (*path, index))
        else:
            self._scalar(tree, path)
        if isinstance(tree, Scalar):
            self._content(tree.span)
        elif tree.flow:
            # Record only the closing bracket: lines before it may end in comments.
            end = tree.span
            self._content(Span(end.end_line, end.end_column - 1, end.end_line, end.end_column))

    def _is_wanted(self, span: Span) -> bool:
        at = bisect_left(self._wanted, span.line)
        return at < len(self._wanted) and self._wanted[at] <= span.end_line

    def _scalar(self, scalar: Scalar, path: KeyPath) -> None:
        if not self._is_wanted(scalar.span):
            return
        text = scalar.written or ""
        span = scalar.span
        if not text and span.width > len('""'):
            # An unquoted password that starts with & or ! is an anchor or a tag without a value.
            self._hide(span)
        is_public = FILE.is_public([part for part in path if isinstance(part, str)])
        if not text or _HARMLESS.fullmatch(text) or (is_public and not _may_hold_secrets(text)):
            return
        if span.line != span.end_line:
            self._hide(span)
            return
        start, end = span.column - 1, span.end_column - 1
        raw = self._lines[span.line - 1][start:end]
        hidden = [*_credentials(raw), *_path_tokens(raw)] if is_public else [(len(_scheme(raw)), len(raw))]
        masks = self._by_line.setdefault(span.line, [])
        masks += [Mask(start + low, start + high, HIDDEN) for low, high in _around_references(raw, hidden)]

    def _hide(self, span: Span) -> None:
        for number in range(span.line, span.end_line + 1):
            line = self._lines[number - 1] if number <= len(self._lines) else ""
            start = span.column - 1 if number == span.line else 0
            end = span.end_column - 1 if number == span.end_line else len(line)
            if end > start:
                self._by_line.setdefault(number, []).append(Mask(start, end, HIDDEN))

    def _content(self, span: Span, *, with_colon: bool = False) -> None:
        if not self._is_wanted(span):
            return
        for number in range(span.line, span.end_line + 1):
            is_last = number == span.end_line
            length = len(self._lines[number - 1]) if number <= len(self._lines) else 0
            start = span.column - 1 if number == span.line else 0
            end = min(span.end_column - 1 + with_colon if is_last else length, length)
            self._content_end[number] = max(self._content_end.get(number, 0), end)
            self._known.setdefault(number, []).append((start, end))

    def _gaps(self, number: int, text: str) -> list[Mask]:
        """Mask anchors, aliases and tags: `secret: !hunter2` is a password that YAML reads as a tag."""
        known = bytearray(len(text))
        for start, end in self._known.get(number, []):
            known[start:end] = b"\1" * (end - start)
        return [
            Mask(*match.span(), HIDDEN) for match in _WORD.finditer(text) if known.find(1, *match.span()) < 0
        ]


@cache
def _vocabulary() -> frozenset[str]:
    """The words of the file format: keys, fixed values, condition fields and operators."""
    fields = (field.name for kind in kinds.every() for field in kind.fields)
    return frozenset((*_schema_words(FILE.json_schema()), *fields, *ALL_OPERATORS, *_OTHER_WORDS))


def _schema_words(schema: JsonSchema) -> Iterator[str]:
    properties = schema.get("properties", {})
    yield from map(str, (*properties, *schema.get("enum", ())))
    for inner in (
        *properties.values(),
        *schema.get("anyOf", ()),
        schema.get("items"),
        schema.get("additionalProperties"),
    ):
        if inner:
            yield from _schema_words(inner)


def _scheme(text: str) -> str:
    """The quote and the scheme that a value starts with."""
    match = re.match(r"[\"']?(?:[A-Za-z][\w+.-]{0,20}://)?", text)
    return match[0] if match else ""


def _may_hold_secrets(text: str) -> bool:
    """Whether the value of a public key is a URL, an address or a command."""
    return "://" in text or ("@" in text and not _MENTION.fullmatch(text)) or text.startswith("exec:")


def _credentials(text: str, *, as_before: bool = False) -> list[tuple[int, int]]:
    """The ranges of user info and queries in URLs, or of the arguments of a command."""
    program = _PROGRAM.match(text)
    if program:
        return [(program.end(), len(text) - text.endswith(program["quote"] or " "))]
    ranges = []
    for url in _URL.finditer(text):
        start, end = url.span("user")
        mark = _QUERY_MARK.search(text, start, end) if url["user"] and not as_before else None
        if mark is None:
            ranges += [url.span(part) for part in ("user", "query") if url[part] is not None]
        elif _AT_IN_OPTION.match(text, start):
            ranges.append((mark.start(), url.end()))
        else:
            # A ? in a password, or an @ in a query. Both stay, so that placeholders are read the same way.
            ranges += [(start, mark.start()), (mark.end(), end), (end, url.end())]
    if not ranges and "://" not in text:
        at = (_CURRENT_ITEM.sub(" ", text) if _FILTER.search(text) else text).rfind("@")
        ranges.append((0, at) if at > 0 else (0, 0))
    return [(low, high) for low, high in ranges if high > low]


def _path_tokens(text: str) -> list[tuple[int, int]]:
    """The ranges of the segments that look like a token, in the paths of URLs. `${VAR}` is not covered."""
    written = _REFERENCE.sub(lambda match: "-" * len(match[0]), text)
    segments = (
        one for url in _PATH.finditer(written) for one in _SEGMENT.finditer(written, *url.span("path"))
    )
    return _around_references(text, [one.span() for one in segments if looks_like_token(one[0])])


def _around_references(text: str, ranges: list[tuple[int, int]]) -> list[tuple[int, int]]:
    """The ranges without the `${VAR}` in them. The default in `${VAR:-default}` remains covered."""
    kept = [match.span() for match in _REFERENCE.finditer(text)]
    out = []
    for low, high in ranges:
        at = low
        for start, end in kept:
            if at <= start and end <= high:
                out.append((at, start))
                at = end
        out.append((at, high))
    # A quote or the @ before the host stays, so that the line keeps its shape.
    trimmed = [(low, high - (text[high - 1 : high] in {'"', "'", "@"})) for low, high in out]
    return [(low, high) for low, high in trimmed if high > low]


def mask_url(text: str) -> str:
    """Any text without the user info, queries and path tokens of its URLs; `${VAR}` stays."""
    hidden = (*_around_references(text, _credentials(text)), *_path_tokens(text))
    return _apply_masks(text, _merged([Mask(low, high, HIDDEN) for low, high in hidden]))


def _unparsed_line_masks(line: str) -> list[Mask]:
    """Masks for a line of a file that could not be parsed."""
    masks: list[Mask] = []
    key = _LINE_KEY.match(line)
    comment = re.search(r"(?:^|\s)#", line)
    stop = comment.start() if comment else len(line)
    for lexeme in _LEXEME.finditer(line, key.end() if key else 0):
        word = lexeme[0]
        if lexeme.start() >= stop:
            break
        # Punctuation, variables, words of the format and short numbers reveal nothing.
        bare = word.rstrip(":")
        if word.startswith("${") or not any(char.isalnum() for char in word):
            continue
        if bare in _vocabulary() or _HARMLESS.fullmatch(bare):
            continue
        scheme = re.match(r"[A-Za-z][\w+.-]{0,20}://", word)
        start = lexeme.start() + (scheme.end() if scheme else 0)
        end = lexeme.end() - (word.endswith(":"))
        if end > start:
            masks.append(Mask(start, end, HIDDEN))
    if comment:
        masks.append(Mask(stop, len(line), ""))
    return masks


def _merged(masks: list[Mask]) -> list[Mask]:
    """The masks sorted, with overlapping ones joined."""
    out: list[Mask] = []
    for mask in sorted(masks):
        if out and mask.start < out[-1].end:
            out[-1] = Mask(out[-1].start, max(out[-1].end, mask.end), HIDDEN)
        else:
            out.append(mask)
    return out


def _apply_masks(text: str, masks: list[Mask]) -> str:
    out, at = "", 0
    for mask in masks:
        if mask.start >= at:
            out += text[at : mask.start] + (mask.instead if mask.start < len(text) else "")
            at = mask.end
    return (out + text[at:]).rstrip()


def _masked_column(column: int, masks: list[Mask]) -> int:
    shift, at = 0, 0
    for mask in masks:
        if mask.start < at:
            continue
        at = mask.end
        if column >= mask.end:
            shift += len(mask.instead) - (mask.end - mask.start)
        elif column > mask.start:
            return mask.start + shift + min(column - mask.start, len(mask.instead))
    return column + shift


def _window(text: str, caret: int, width: int) -> tuple[str, int, int]:
    """At most SHOWN_MAX characters around the caret."""
    if len(text) <= SHOWN_MAX:
        return text, caret, max(1, min(width, len(text) - caret))
    start = max(0, min(caret - SHOWN_MAX // 2, len(text) - SHOWN_MAX))
    head, tail = ("…" if start else ""), ("…" if start + SHOWN_MAX < len(text) else "")
    caret = caret - start + len(head)
    return head + text[start : start + SHOWN_MAX] + tail, caret, max(1, min(width, SHOWN_MAX - caret))
