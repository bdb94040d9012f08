"""The configuration file and its includes as one tree, the expansion of `${}`, and positions of errors.

Only the main file may have `include:`. Included files may hold the sections in SHARED, and no name may be
defined twice.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Callable, Iterable, Mapping
from functools import cache
from glob import glob
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.config.document import (
    ENTRIES_MAX,
    Entry,
    Parse,
    Problem,
    Scalar,
    Sequence,
    Span,
    Table,
    Tree,
    find,
    locate,
    parse,
    problem_at,
    too_many_entries,
)
from watchtower.config.urls import escaped, escaped_login
from watchtower.core.formatting import shown_key, suggestion
from watchtower.core.keys import InvalidValue, KeyPath, path_text
from watchtower.core.secret import Insertion, Secret
from watchtower.core.settings import HOST_KEYS
from watchtower.errors import ConfigError
from watchtower.probes.kinds.http.steps import is_in_json_string, json_escaped, looks_like_json

SECRET_FILE_BYTES_MAX: Final = 65_536
_REFERENCE: Final = re.compile(r"\$\$\{|\$\{([^{}]*)\}|\$\{")
_USER_INFO: Final = re.compile(r"[A-Za-z][\w+.-]*://([^/?#]*)@")
_PASSWORD_OPTION: Final = re.compile(
    r"(?i:postg|mysql|mariadb|mongodb|redis|valkey|amqp|mqtt)[\w+]*://[^?]*\?(?:.*&)?(?i:password)=[^&]*"
)
_BOM: Final = "\ufeff"
"""The byte order mark."""
_VERBATIM: Final = ("cluster", "secret")
"""This value is not trimmed: peers derive their keys from it, and must read it as earlier releases did."""
_VARIABLE: Final = re.compile(r"([A-Za-z_][A-Za-z0-9_]*)(?::-(.*))?", re.DOTALL)

FILE_BYTES_MAX: Final = 10 * 2**20
ALL_BYTES_MAX: Final = 4 * FILE_BYTES_MAX
FILES_MAX: Final = 1_000
COMPARISONS_MAX: Final = 25_000
INCLUDE: Final = "include"
SHARED: Final = (
    "notify",
    "services",
    "components",
    "routes",
    "escalation",
    "maintenance",
    "rotations",
    "inhibitions",
)
"""The sections that an included file may have."""
LOCAL_KEYS: Final = (*(("cluster", key) for key in ("name", "peers", "secret", "profile")), *HOST_KEYS)
"""The keys that come from the local file even while a revision is in force."""
REVISION: Final = "revision"
"""What error reports call the text of a revision."""


class Source(Struct, frozen=True):
    """One file, with its text and its parsed tree."""

    name: str
    folder: Path
    text: str
    tree: Tree | None


class Sources:
    """All files of a configuration. Raises ConfigError.

    `tree` is None if the main one is not a mapping, or if a section is too large.
    A `revision` is the first of `files`. `tree` is then its tree with the LOCAL_KEYS of `local`.
    """

    def __init__(
        self, path: Path, environ: Mapping[str, str], revision: str | None = None, parse: Parse = parse
    ) -> None:
        self._parse = parse
        self._path = path
        self._bytes = 0
        self.files: list[Source] = []
        self.problems: list[Problem] = []
        revised = None if revision is None else self._revision(revision)
        self.tree = self._parsed(path)
        if self.tree is not None and INCLUDE in self.tree.entries:
            entries = dict(self.tree.entries)
            written = Expansion(environ, [file.folder for file in self.files])
            names = written.expand(entries.pop(INCLUDE).value, (INCLUDE,))
            self.problems += written.problems
            self.tree = replace(self.tree, entries=entries)
            self._include(self.tree, names)
        self.local = self.tree
        self.has_revision = revision is not None
        if revision is not None:
            self.tree = revised and self.local and _with_local_keys(revised, self.local)

    def place(self, path: KeyPath, *, key: bool = False) -> str:
        """Where `path` is written, as `watchtower.yaml:12`."""
        span = locate(self.tree or Table({}, Span(1, 1, 1, 2)), path, key=key)
        return f"{self.files[span.file].name}:{span.line}"

    def _revision(self, text: str) -> Table | None:
        if len(text.encode(errors="replace")) > FILE_BYTES_MAX:
            raise ConfigError("a revision must not exceed 10 MiB, with all included files")
        tree = self._added(REVISION, self._path.parent, normalized(text))
        if tree is not None and INCLUDE in tree.entries:
            fix = "write their entries here, or use `watchtower apply`, which joins the files"
            what = "a revision cannot include files"
            self.problems.append(problem_at(tree.entries[INCLUDE].key, (INCLUDE,), what, fix))
        return tree

    def _parsed(self, path: Path) -> Table | None:
        return self._added(str(path), path.parent, self._text(path))

    def _added(self, name: str, folder: Path, text: str) -> Table | None:
        tree, problems = self._parse(text, len(self.files))
        self.files.append(Source(name, folder, text, tree))
        self.problems += problems
        if isinstance(tree, (Scalar, Sequence)):
            what = "the file must be a mapping of keys like `services:`"
            self.problems.append(
                problem_at(tree.span, (), what, "see docs/reference/config.md for an example")
            )
        return tree if isinstance(tree, Table) else None

    def _text(self, path: Path) -> str:
        try:
            with path.open("rb") as handle:
                raw = handle.read(FILE_BYTES_MAX + 1)
            if len(raw) > FILE_BYTES_MAX:
                raise ConfigError(f"{path}: larger than 10 MiB; split it into several files with `include:`")
            self._bytes += len(raw)
            return normalized(raw.decode())
        except OSError as error:
            reason = error.strerror or "not readable"
            hint = "" if self.files else "; `watchtower init` writes a first file"
            raise ConfigError(f"{path}: {reason}{hint}") from error
        except UnicodeDecodeError as error:
            line = raw[: error.start].count(b"\n") + 1
            raise ConfigError(f"{path}:{line}: not UTF-8 text; save the file as UTF-8") from error

    def _include(self, tree: Table, names: Tree) -> None:
        """Merge the files in `names` into `tree`, in order."""
        entries, seen = dict(tree.entries), {self._path.resolve()}
        for name in names.items if isinstance(names, Sequence) else (names,):
            found = self._matching(name.text) if isinstance(name, Scalar) and name.text else []
            if not found:
                # An empty folder may be one that is not mounted; its services would go unmonitored.
                fix = "create it, or remove the line; write names like services/*.yaml"
                self.problems.append(problem_at(name.span, (INCLUDE,), "there is no such file", fix))
            for path in found:
                if path.resolve() in seen:
                    continue
                if len(self.files) > FILES_MAX or self._bytes > ALL_BYTES_MAX:
                    raise ConfigError(f"{path}: more than {FILES_MAX} included files, or 40 MiB in all")
                seen.add(path.resolve())
                other = self._parsed(path)
                for key, entry in other.entries.items() if other is not None else ():
                    self._add(entries, key, entry)
                    if key in entries and _size(entries[key].value) > ENTRIES_MAX:
                        self.problems.append(too_many_entries(entries[key].key, (key,)))
                        self.tree = None
                        return
        self.tree = replace(tree, entries=entries)

    def _matching(self, pattern: str) -> list[Path]:
        """The files that match a name or pattern, sorted. Patterns skip hidden files."""
        whole = self.files[0].folder / at_home(pattern)
        # Path.glob would find hidden files, which editors leave behind.
        matches = sorted(glob(str(whole), recursive=True))  # noqa: PTH207 - as above
        try:
            found = [whole] if _mode(whole) else map(Path, matches)
            return [path for path in found if stat.S_ISREG(_mode(path))]
        except OSError as error:
            raise ConfigError(f"{whole}: cannot be included: {error.strerror}") from None

    def _add(self, entries: dict[str, Entry], key: str, entry: Entry) -> None:
        """Merge one section of an included file into `entries`."""
        if key not in SHARED:
            fix = f"move it to {self._path}; an included file may have {', '.join(SHARED)}"
            what = f"`{shown_key(key)}` is not allowed in an included file"
            self.problems.append(problem_at(entry.key, (key,), what, fix))
            return
        first, second = entries.get(key, entry).value, entry.value
        if first is not second and isinstance(first, Sequence) and isinstance(second, Sequence):
            second = replace(first, items=(*first.items, *second.items))
        elif first is not second and isinstance(first, Table) and isinstance(second, Table):
            for name in second.entries.keys() & first.entries.keys():
                known = first.entries[name].key
                place = f"{self.files[known.file].name}:{known.line}"
                what = f"`{shown_key(name)}` is defined twice: first in {place}"
                self.problems.append(
                    problem_at(second.entries[name].key, (key, name), what, "keep one of the two")
                )
            second = replace(first, entries={**first.entries, **second.entries})
        elif not (isinstance(first, Scalar) and first.text is None):
            # The shapes differ: keep the first, which is validated later.
            second = first
        entries[key] = replace(entries.get(key, entry), value=second)


def _size(tree: Tree) -> int:
    return 1 if isinstance(tree, Scalar) else len(tree.entries if isinstance(tree, Table) else tree.items)


def normalized(text: str) -> str:
    """`text` without a byte order mark, and with LF at its line ends. A lone CR also ends a line in YAML."""
    return text.removeprefix(_BOM).replace("\r\n", "\n").replace("\r", "\n")


def is_local(path: KeyPath) -> bool:
    """Whether `path` is at or below one of LOCAL_KEYS."""
    return path[:1] in LOCAL_KEYS or path[:2] in LOCAL_KEYS


def _with_local_keys(revised: Table, local: Table, path: KeyPath = ()) -> Table:
    entries = {key: entry for key, entry in revised.entries.items() if not is_local((*path, key))}
    entries |= {key: entry for key, entry in local.entries.items() if is_local((*path, key))}
    if path:
        return replace(revised, entries=entries)
    for key in ("cluster", "http"):
        empty = Entry(revised.span, Table({}, revised.span))
        given, own = entries.pop(key, empty), local.entries.get(key, empty)
        if key == "cluster" and own is empty:
            continue  # a single peer stays one
        if not isinstance(given.value, Table) or not isinstance(own.value, Table):
            entries[key] = own if isinstance(given.value, Table) else given  # reported as invalid later
        elif (merged := _with_local_keys(given.value, own.value, (key,))).entries:
            entries[key] = replace(given, value=merged)
    return replace(revised, entries=entries)


def expanded(text: str, environ: Mapping[str, str]) -> str:
    """Expand `${}` in a single value outside any file. Raises InvalidValue."""
    return Expansion(environ, [Path()]).expand_text(text)


class Suggestions:
    """Hints for misspelled names. Each compares a name with all others, so only the first errors get one."""

    def __init__(self) -> None:
        self._left = COMPARISONS_MAX

    def among(self, word: str, known: Iterable[str]) -> str:
        """The closest known name, or the list of them; "" once COMPARISONS_MAX is reached."""
        if self._left <= 0:
            return ""
        names = list(known)
        self._left -= len(names)
        return suggestion(word, names)


class Expansion:
    """Expands `${VAR}`, `${VAR:-default}` and `${file:/path}` in scalars; `$${` is a literal `${`.

    Inserted text is never parsed as YAML and never appears in `problems`. In the user info of a URL it is
    escaped, or part of a password could be taken for the host and sent to DNS. It is also escaped in the
    strings of a step's JSON body. `folders` are those of the
    source files, where relative paths start. `check` raises InvalidValue for a file or variable that must
    not be inserted outside LOCAL_KEYS. `running` has the values that stand in for empty or unreadable files.
    """

    def __init__(
        self,
        environ: Mapping[str, str],
        folders: list[Path],
        check: Callable[[Path | str], None] | None = None,
        running: Mapping[str, str] | None = None,
    ) -> None:
        self._running = running or {}
        self.files: dict[Path, Insertion] = {}
        """Each file is read once, so that all keys get the same value even while it is being replaced."""
        self.variables: dict[str, tuple[KeyPath, str]] = {}
        """The first use and the value of each variable."""
        self._check = check and cache(check)  # thousands of services may name one file
        self._path_of = cache(lambda folder, name: folder / at_home(name))
        self.inserted: list[tuple[KeyPath, Path | str]] = []
        """The files and variables that `${}` names."""
        self.values: list[tuple[KeyPath, str]] = []
        """The value of each `${}`."""
        self._environ = environ
        self._folders = folders
        self._suggestions = Suggestions()
        self.problems: list[Problem] = []
        self.failed: set[KeyPath] = set()
        self.empty: list[tuple[KeyPath, str]] = []
        """Variables without a default that expanded to nothing."""

    def expand(self, tree: Tree, path: KeyPath) -> Tree:
        """The tree with every scalar expanded. A scalar that fails becomes empty text."""
        if isinstance(tree, Table):
            return self.expand_table(tree, path)
        if isinstance(tree, Sequence):
            items = tuple(self.expand(item, (*path, index)) for index, item in enumerate(tree.items))
            return tree if items == tree.items else replace(tree, items=items)
        return self._scalar(tree, path)

    def expand_text(self, written: str, file: int = 0, path: KeyPath = ()) -> str:
        """Expand one value; inserted text loses its trailing line breaks. Raises InvalidValue."""
        plain = _blanked(written)
        info = _USER_INFO.match(plain)
        escape = escaped if info and ":" in info[1] else escaped_login
        is_json_of_step = path[::2] == ("services", "before", "body") and looks_like_json(plain)

        def value(match: re.Match[str]) -> str:
            found = self._value(match, self._folders[file], path)
            self.values.append((path, found))
            if path[:2] != _VERBATIM:
                found = found.removeprefix(_BOM).rstrip("\r\n")
            if not found and ":-" not in match[0]:
                self.empty.append((path, match[0]))
            if is_json_of_step and is_in_json_string(plain[: match.start()]):
                return json_escaped(found)
            if _PASSWORD_OPTION.fullmatch(plain, 0, match.start()):
                return escaped(found).replace("&", "%26")
            return escape(found) if info and match.end() <= info.end(1) and match[0] != "$${" else found

        return _REFERENCE.sub(value, written)

    def expand_table(self, table: Table, path: KeyPath = ()) -> Table:
        """The mapping with every scalar expanded."""
        changed = {}
        for name, entry in table.entries.items():
            value = entry.value
            if isinstance(value, Scalar) and "${" not in (value.written or ""):
                continue
            if (new := self.expand(value, (*path, name))) is not value:
                changed[name] = Entry(entry.key, new)
        return replace(table, entries={**table.entries, **changed}) if changed else table

    def _scalar(self, scalar: Scalar, path: KeyPath) -> Scalar:
        if scalar.written is None or "${" not in scalar.written:
            return scalar
        try:
            return replace(scalar, text=self.expand_text(scalar.written, scalar.span.file, path))
        except InvalidValue as error:
            self.failed.add(path)
            self.problems.append(problem_at(_error_span(scalar, error), path, error.what, error.fix))
            return replace(scalar, text="")

    def _admit(self, source: Path | str, path: KeyPath, start: int, width: int) -> None:
        if self._check and not is_local(path):
            try:
                self._check(source)
            except InvalidValue as error:
                raise InvalidValue(error.what, error.fix, start=start, width=width) from None
        self.inserted.append((path, source))

    def _value(self, match: re.Match[str], folder: Path, path: KeyPath) -> str:
        start, width = match.start(), len(match[0])
        inner = match[1]
        if match[0] == "$${":
            return "${"
        if inner is None:
            raise InvalidValue(
                "`${` is not closed", "write ${VAR}; a literal ${ is $${", start=start, width=width
            )
        if inner.startswith("file:") and "\0" not in inner:
            file = self._path_of(folder, inner.removeprefix("file:"))
            self._admit(file, path, start, width)
            if file not in self.files:
                kept = self._running.get(str(file))
                text, trouble = file_text_or(file, kept) if kept else (file_text(file, start, width), "")
                self.files[file] = Insertion(path_text(path), str(file), Secret(text), trouble)
            return self.files[file].value.reveal()
        variable = _VARIABLE.fullmatch(inner)
        if variable is None:
            fix = "write ${VAR}, ${VAR:-default} or ${file:/path}; a literal ${ is $${"
            raise InvalidValue("not a valid variable name", fix, start=start, width=width)
        name, default = variable[1], variable[2]
        self._admit(name, path, start, width)
        value = self._environ.get(name)
        self.variables.setdefault(name, (path, (value or default or "").rstrip("\r\n")))
        if default is not None:
            return value or default
        if value is None:
            close = self._suggestions.among(name, self._environ)
            hint = f" ({close})" if close.startswith("did") else ""
            fix = f"set it, or give a default: ${{{name}:-...}}{hint}"
            raise InvalidValue(f"the environment has no variable {name}", fix, start=start, width=width)
        return value


def is_in_user_info(reference: re.Match[str]) -> bool:
    """Whether this `${}` is a part of the user or password of a URL."""
    info = _USER_INFO.match(_blanked(reference.string))
    return bool(info and reference.end() <= info.end(1))


def _blanked(written: str) -> str:
    return _REFERENCE.sub(lambda match: "\0" * len(match[0]), written)


def at_home(name: str) -> str:
    """Expand `~`, if the user has a home folder."""
    return os.path.expanduser(name)  # noqa: PTH111 - Path.expanduser raises for a user without a home


def file_text(path: Path, start: int = 0, width: int = 0) -> str:
    """The text of a file without trailing line breaks. Raises InvalidValue."""
    try:
        with path.open("rb") as handle:
            raw = handle.read(SECRET_FILE_BYTES_MAX + 1)
        if len(raw) > SECRET_FILE_BYTES_MAX:
            raise InvalidValue(
                "the file is larger than 64 KiB",
                "name a file that holds only the secret",
                start=start,
                width=width,
            )
        return raw.decode().rstrip("\r\n")
    except OSError as error:
        reason = error.strerror or "not readable"
        fix = "create it, or let the user that runs watchtower read it"
        raise InvalidValue(f"the file cannot be read: {reason}", fix, start=start, width=width) from error
    except UnicodeDecodeError as error:
        raise InvalidValue(
            "the file is not UTF-8 text", "save it as UTF-8", start=start, width=width
        ) from error


def file_text_or(path: Path, running: str) -> tuple[str, str]:
    """The text of a file and "", or the `running` value and why the file cannot replace it."""
    try:
        text = file_text(path)
    except InvalidValue as error:
        return running, error.what
    return (
        (text, "") if text == running or text.removeprefix(_BOM).strip() else (running, "the file is empty")
    )


def _error_span(scalar: Scalar, error: InvalidValue) -> Span:
    """The position of `error` in a scalar without escapes: on one line, or in a `|` block."""
    span = scalar.span
    lines, below = (scalar.text or "").rstrip("\n").count("\n") + 1, span.end_line - span.line
    # The block ends on the line of the next key, or with the file.
    if error.start is not None and below and lines in (below, below - 1):
        line = span.line + 1 + (scalar.text or "").count("\n", 0, error.start)
        return Span(line, 1, line, 1 + max(1, error.width), span.file)
    written_width = span.width - 2 * scalar.quoted
    if error.start is None or span.line != span.end_line or written_width != len(scalar.written or ""):
        return span
    column = span.column + scalar.quoted + error.start
    return Span(span.line, column, span.line, column + max(1, error.width), span.file)


class Faults:
    """Collects the errors of one tree, each with its position in the text.

    Only the first error at a path is kept, and none at or below a path in `dropped`.
    """

    def __init__(self, tree: Tree, dropped: set[KeyPath]) -> None:
        self._tree = tree
        self._dropped = set(dropped)
        self.suggestions = Suggestions()
        self._reported: set[tuple[KeyPath, bool]] = set()
        self.problems: list[Problem] = []
        self.paths: list[KeyPath] = []
        self.tolerated: set[Problem] = set()

    def at(
        self, path: KeyPath, error: InvalidValue, *, at_key: bool = False, is_tolerated: bool = False
    ) -> None:
        """Record an error of the value at `path`, or of its key. See tolerated.py for `is_tolerated`."""
        if (path, at_key) in self._reported or any(
            path[:end] in self._dropped for end in range(len(path) + 1)
        ):
            return
        self._reported.add((path, at_key))
        span, node = locate(self._tree, path, key=at_key), find(self._tree, path)
        if isinstance(node, Scalar) and error.start is not None:
            # Offsets in expanded text do not apply to what was written.
            span = _error_span(node, error) if node.text == node.written else node.span
        self.problems.append(problem_at(span, self._written(path), error.what, error.fix))
        self.paths.append(path)
        if is_tolerated:
            self.tolerated.add(self.problems[-1])

    def drop(self, path: KeyPath) -> None:
        """Ignore further errors at and below `path`."""
        self._dropped.add(path)

    def _written(self, path: KeyPath) -> KeyPath:
        """The path without what a short form leaves out, such as the `url` of a bare URL."""
        for length in range(len(path)):
            if isinstance(find(self._tree, path[:length]), Scalar):
                return path[:length]
        return path


def _mode(path: Path) -> int:
    """The file's mode, or 0 if there is none. Path.exists hides all errors from Python 3.14 on."""
    try:
        return path.stat().st_mode
    except ValueError:  # a NUL in the name
        return 0
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            return 0
        raise
