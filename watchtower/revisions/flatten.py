"""A configuration file and its includes as one text, which is what a revision consists of."""

from __future__ import annotations

import glob
import io
import json
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from watchtower.config.access import parse_short_sections
from watchtower.config.document import Parse, Problem, Table, Tree, as_content, parse
from watchtower.config.masking import InvalidConfig, parsed, secret_ranges
from watchtower.config.rewriting import Rewriter, scalars
from watchtower.config.sources import INCLUDE, SHARED, Source, Sources, file_text, is_in_user_info, is_local
from watchtower.config.urls import escaped
from watchtower.core.keys import InvalidValue, path_text

RELATIVE_FILE: Final = re.compile(r"(?<!\$)\$\{file:(?![/~])")
PULLED: Final = "secrets/pulled"
"""The folder in which `config pull` keeps the literal secrets of a revision."""
_PULLED_FILE: Final = re.compile(rf"(?<!\$)\$\{{file:((?:[^{{}}\n]*/)?{PULLED}/[\w.-]+)\}}")
_MARKER: Final = re.compile(r"---\s*|\.\.\.\s*")


def flatten(path: str | Path, environ: Mapping[str, str]) -> str:
    """The text at `path`, with the entries of included files at the end of their sections.

    Comments are kept, except within sections that are written in flow style. Raises ConfigError.
    """
    return flatten_files(with_pulled_secrets(read_files(path, environ, _parse_if_joined)))


def _parse_if_joined(text: str, file: int) -> tuple[Tree | None, list[Problem]]:
    """A file without includes stays as it is, so its services need not be read."""
    tree, problems = (None, []) if file else parse_short_sections(text, file)
    return (tree, problems) if isinstance(tree, Table) and INCLUDE not in tree.entries else parse(text, file)


def read_files(path: str | Path, environ: Mapping[str, str], parse: Parse = parse) -> list[Source]:
    """The file and its includes. Raises ConfigError."""
    sources = Sources(Path(path), environ, parse=parse)
    if sources.problems:
        raise InvalidConfig(sources.files, sources.problems)
    return sources.files


def with_pulled_secrets(files: Sequence[Source], unwritten: Mapping[Path, str] | None = None) -> list[Source]:
    """`files` with the secrets in PULLED as literals, as they are in the revision: other hosts lack them.

    Nothing outside that folder is read. A reference to an empty or unreadable file stays.
    """
    return [_with_literals(one, files[0].folder, unwritten or {}) for one in files]


def _with_literals(file: Source, main: Path, unwritten: Mapping[Path, str]) -> Source:
    if PULLED not in file.text:
        return file

    def secret(match: re.Match[str]) -> str:
        path = Path(os.path.normpath(file.folder.resolve() / match[1]))
        if not Path(os.path.realpath(path)).is_relative_to(os.path.realpath(main / PULLED)):
            return match[0]
        with suppress(InvalidValue):
            found = unwritten.get(path) or file_text(path).removeprefix("\ufeff")
            if is_in_user_info(match):  # these would end it, and show the rest as a path
                found = re.sub("[/?#]", lambda one: escaped(one[0]), found)
            return found.replace("${", "$${") if found.strip() else match[0]
        return match[0]

    rewriter = Rewriter(file.text)
    for path, scalar in scalars(parsed(file.text)):
        value, count = _PULLED_FILE.subn(secret, scalar.written or "")
        if count and not is_local(path) and secret_ranges(path, value):  # elsewhere it would not be masked
            rewriter.set(scalar, value)
    return replace(file, text=rewriter.text(), tree=parsed(rewriter.text()))


def with_running_secrets(new: str, old: str, parse: Parse = parse) -> tuple[str, list[str]]:
    """`new` with the values of `old` where a file in PULLED could not be sent, and the keys of those."""
    if PULLED not in new:
        return new, []
    running = {path: one.written or "" for path, one in scalars(parsed(old, parse))}
    rewriter, keys = Rewriter(new), []
    for path, scalar in scalars(parsed(new, parse)):
        parts, value = _PULLED_FILE.split(scalar.written or ""), running.get(path, "")
        if (
            {Path(os.path.normpath(name)).parent for name in parts[1::2]} == {Path(PULLED)}
            and not is_local(path)
            and PULLED not in value
            and secret_ranges(path, value)
            and fnmatchcase(value, "*".join(map(glob.escape, parts[::2])))
        ):
            rewriter.set(scalar, value)
            keys.append(path_text(path))
    return rewriter.text(), keys


def flatten_files(files: list[Source], parse: Parse = parse) -> str:
    """As `flatten`, for files that have been read."""
    main = files[0]
    if isinstance(main.tree, Table) and INCLUDE not in main.tree.entries:
        return main.text
    content: dict[str, Any] = {}
    sections: dict[str, list[str]] = {}
    for file in files:
        text = rebased(file, main.folder)
        tree = file.tree if text == file.text and isinstance(file.tree, Table) else parsed(text, parse)
        for key, above, header, body in _sections(text, tree):
            content[key] = _joined(content.get(key), as_content(tree.entries[key].value))
            if key in sections:
                comments = [*above, *re.findall("#.*", header)]
                sections[key] += [*(f"  {line}".rstrip() for line in comments), *body]
            else:
                sections[key] = above if key == INCLUDE else [*above, header, *body]
    del content[INCLUDE]
    text = "".join(f"{line}\n" for lines in sections.values() for line in lines)
    joined, problems = parse(text, 0)
    # Joining can change the meaning, as when two files use the same anchor. The comments are then lost.
    return text if joined and not problems and as_content(joined) == content else _dumped(content)


def _joined(first: Any, second: Any) -> Any:
    if isinstance(first, dict) and isinstance(second, dict):
        return first | second
    if isinstance(first, list) and isinstance(second, list):
        return first + second
    return second if first is None else first


def folder_prefix(folder: Path, main: Path) -> str:
    """What a path that is relative to `folder` begins with when it is written in the `main` folder."""
    is_below = folder.absolute().is_relative_to(main.absolute())
    return "" if folder == main else f"{os.path.relpath(folder, main) if is_below else folder}/"


def rebased(file: Source, folder: Path) -> str:
    """The text of `file`, with each relative `${file:}` starting from `folder`."""
    if file.folder == folder or file.tree is None:
        return file.text
    if not RELATIVE_FILE.search(json.dumps(as_content(file.tree))):
        return file.text
    prefix = folder_prefix(file.folder, folder)
    rewriter = Rewriter(file.text)
    for _, scalar in scalars(file.tree):
        value, count = RELATIVE_FILE.subn(lambda match: match[0] + prefix, scalar.written or "")
        if count:
            rewriter.set(scalar, value)
    return rewriter.text()


def _sections(text: str, tree: Table) -> Iterator[tuple[str, list[str], str, list[str]]]:
    """Each top-level key with the comments above it, its own line, and the lines below."""
    lines = ["" if _MARKER.fullmatch(line) else line for line in text.removesuffix("\n").split("\n")]
    starts = [*(entry.key.line - 1 for entry in tree.entries.values()), len(lines)]
    at = 0
    for index, (key, entry) in enumerate(tree.entries.items()):
        start, end = starts[index : index + 2]
        while start + 1 < end < len(lines) and lines[end - 1][:1] in ("", "#"):
            end -= 1
        above, header, body = lines[at:start], lines[start], lines[start + 1 : end]
        if key in SHARED and getattr(entry.value, "flow", False):
            content = as_content(entry.value)
            header, body = f"{key}:", _dumped(content).split("\n")[:-1] if content else []
        yield key, [] if tree.flow else above, header, _indented(body) if key in SHARED else body
        at = end


def _indented(lines: list[str]) -> list[str]:
    """The lines with their outermost level at two spaces."""
    depth = next((len(line) - len(line.lstrip()) for line in lines if line.strip()[:1] not in ("", "#")), 0)
    return [line and "  " + line.removeprefix(" " * depth) for line in lines]


def _dumped(content: object) -> str:
    from ruamel.yaml import YAML  # noqa: PLC0415 - slow, and rarely needed

    yaml, out = YAML(), io.StringIO()
    yaml.width = 2**20
    yaml.dump(content, out)
    return out.getvalue()
