"""The texts that `config pull` writes: the local file and its includes, edited to say what is in force.

The result is joined as `apply` would join it, and refused unless it has exactly the settings in force.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Callable, Iterator
from difflib import SequenceMatcher
from itertools import count
from pathlib import Path
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.config.document import Parse, Tree, TreeCache, as_content, parse
from watchtower.config.masking import parsed, secret_ranges
from watchtower.config.placeholders import PLACEHOLDER, mask, placeholders_in
from watchtower.config.rewriting import Rewriter, comments
from watchtower.config.sources import INCLUDE, LOCAL_KEYS, SHARED, Source, is_local
from watchtower.core.formatting import listed
from watchtower.core.keys import KeyPath, path_text
from watchtower.core.revisions.editing import FileComparison
from watchtower.errors import ConfigError
from watchtower.revisions.changes import changes, value_at
from watchtower.revisions.flatten import (
    PULLED,
    RELATIVE_FILE,
    flatten_files,
    folder_prefix,
    rebased,
    with_pulled_secrets,
)
from watchtower.revisions.service_edits import NULL, with_content

_NAMES_MAX: Final = 10
_FILE_NAME_MAX: Final = 150
_BY_HAND: Final = "Copy the changes from `watchtower config show` by hand."


class LackingSecretsError(ConfigError):
    """A secret in force is neither in the files nor in the stored text."""


class Pulled(Struct, frozen=True):
    """The new text of each file that changes, and the content of each new secret file."""

    texts: dict[Path, str]
    secrets: dict[Path, str]


def as_applied(files: list[Source], unwritten: dict[Path, str] | None = None, parse: Parse = parse) -> str:
    """The text that `apply` would send for these files."""
    return flatten_files(with_pulled_secrets(files, unwritten), parse)


def pulled(files: list[Source], found: FileComparison, stored: str) -> Pulled:
    """What to write. `stored` is the text in force from a data folder, or "". Raises ConfigError."""
    parse = TreeCache().parse
    main, whole = files[0], _with_secrets(found, as_applied(files, parse=parse), stored, parse)
    joined = [_parsed(one, rebased(one, main.folder), parse) for one in with_pulled_secrets(files)]
    contents = [_content(one.tree) for one in joined]
    own = {path_text(key): value_at(contents[0], key) for key in LOCAL_KEYS}
    if not contents[0] and PLACEHOLDER.search(str(own := found.local_keys)):
        raise ConfigError(
            f"{main.name} is empty, and no revision contains cluster.secret. Copy the file of another peer."
        )
    wanted = _with_local_keys(_content(parsed(whole, parse)), own)
    prefixes = [folder_prefix(one.folder, main.folder) for one in files]
    secrets: dict[Path, str] = {}
    new = []
    for file, seen, share in zip(files, joined, _shares(wanted, contents, prefixes), strict=True):
        content = _mapped(share, (), _Spelling(file, seen, main.folder, secrets).written)
        # Comments that were added in the browser come along, unless that would cost one of the file.
        takes_layout = not files[1:] and (not contents[0] or _has_more_comments(found.text, file.text))
        try:
            text = with_content(found.text if takes_layout else file.text, content, parse)
            new.append(_parsed(file, text, parse))
        except ConfigError:
            raise ConfigError(f"{file.name} cannot be edited as it is written. {_BY_HAND}") from None
    if left := [one.path for one in changes(as_applied(new, secrets, parse), whole, parse)]:
        raise ConfigError(f"{listed(left, _NAMES_MAX)} cannot be written into these files. {_BY_HAND}")
    changed = (one for one, old in zip(new, files, strict=True) if one.text != old.text)
    return Pulled({Path(one.name): one.text for one in changed}, secrets)


def _parsed(file: Source, text: str, parse: Parse) -> Source:
    return file if text == file.text else replace(file, text=text, tree=parsed(text, parse))


def _content(tree: Tree | None) -> dict[str, Any]:
    return as_content(tree, empty=NULL) if tree else {}


def _values(tree: Tree | None) -> dict[KeyPath, str]:
    values: dict[KeyPath, str] = {}
    _mapped(_content(tree), (), values.setdefault)
    return values


def _has_more_comments(text: str, other: str) -> bool:
    return Counter(comments(text)) > Counter(comments(other))


def _with_secrets(found: FileComparison, local: str, stored: str, parse: Parse) -> str:
    """The text in force with its secrets, each from the `local` text or else from the `stored` one."""
    own = _values(parsed(local, parse))
    known = {path: own[place] for path, place in found.secrets if place in own}
    masked = placeholders_in(found.text, parse)
    is_lacking = any(path not in known for path, _ in masked)
    if is_lacking and stored and not changes(mask(stored), found.text, parse):
        known = _values(parsed(stored, parse)) | known
    values = {one: known[path] for path, one in masked if path in known}
    if lost := [path_text(path) for path, one in masked if one not in values]:
        raise LackingSecretsError(
            f"The file would lack the secrets of {listed(lost, _NAMES_MAX)}, which no peer reveals."
        )
    if lost := [path_text(path) for path, one in masked if PLACEHOLDER.search(values[one])]:
        raise ConfigError(
            f"The configuration in force lacks the secrets of {listed(lost, _NAMES_MAX)}. Enter them first."
        )
    rewriter = Rewriter(found.text)
    for scalar, value in values.items():
        rewriter.set(scalar, value)
    return rewriter.text()


def _with_local_keys(content: dict[str, Any], own: dict[str, Any]) -> dict[str, Any]:
    for path in LOCAL_KEYS:
        section = dict(content.get(path[0]) or {}) if path[1:] else content
        if (value := own.get(path_text(path))) is not None:
            section[path[-1]] = value
        elif section.pop(path[-1], None) is None:
            continue
        if path[1:]:
            content[path[0]] = section
            if not section:
                del content[path[0]]
    return content


def _shares(
    wanted: dict[str, Any], contents: list[dict[str, Any]], prefixes: list[str]
) -> list[dict[str, Any]]:
    """What each file gets. A new entry follows the one before it, so that the joined files keep the order."""
    shares: list[dict[str, Any]] = [{} for _ in contents]
    if INCLUDE in contents[0]:
        shares[0][INCLUDE] = contents[0][INCLUDE]
    for section, entries in wanted.items():
        if section not in SHARED or not entries:
            shares[0][section] = entries
            continue
        owners, at = _owners(entries, [one.get(section) or () for one in contents]), 0
        for key, entry in entries.items() if isinstance(entries, dict) else enumerate(entries):
            at = owners.get(key, at)
            # An included file has no spelling for a relative path that does not start with its folder.
            fits = all(rest.startswith(prefixes[at]) for rest in RELATIVE_FILE.split(str(entry))[1:])
            share = shares[at if fits else 0]
            if isinstance(entries, dict):
                share.setdefault(section, {})[key] = entry
            else:
                share.setdefault(section, []).append(entry)
    return [
        {key: one for key, one in content.items() if key in SHARED and not one} | share
        for content, share in zip(contents, shares, strict=True)
    ]


def _owners(entries: Any, sections: list[Any]) -> dict[Any, int]:
    """The number of the file that has each entry now, by its name or its index."""
    present = [(entry, at) for at, section in enumerate(sections) for entry in section]
    if isinstance(entries, dict):
        return dict(present)
    matcher = SequenceMatcher(a=[repr(entry) for entry, _ in present], b=list(map(repr, entries)))
    return {
        index: present[old][1]
        for _, old_start, old_end, start, end in matcher.get_opcodes()
        for old, index in zip(range(old_start, old_end), range(start, end), strict=False)
    }


def _mapped(content: Any, path: KeyPath, change: Callable[[KeyPath, str], str]) -> Any:
    if isinstance(content, dict):
        return {key: _mapped(one, (*path, key), change) for key, one in content.items()}
    if isinstance(content, list):
        return [_mapped(one, (*path, index), change) for index, one in enumerate(content)]
    return content and change(path, content)


class _Spelling:
    """How `file` writes a value. `joined` is that file as `apply` sends it. It adds to `secrets`."""

    def __init__(self, file: Source, joined: Source, folder: Path, secrets: dict[Path, str]) -> None:
        self._written, self._joined = _values(file.tree), _values(joined.tree)
        self._by_value = {value: self._written[path] for path, value in self._joined.items()}
        self._prefix = folder_prefix(file.folder, folder)
        self._own_folder, self._pulled = file.folder.resolve(), folder.resolve() / PULLED
        self._secrets = secrets

    def written(self, path: KeyPath, value: str) -> str:
        if self._joined.get(path) == value:
            return self._written[path]
        if is_local(path):
            return value
        if value in self._by_value and secret_ranges(path, value):
            return self._by_value[value]
        value = re.sub(r"(?<!\$)(\$\{file:)" + re.escape(self._prefix), r"\1", value)
        for low, high in reversed([*_secret_parts(path, value)]):
            value = value[:low] + self._reference(path, value[low:high]) + value[high:]
        return value

    def _reference(self, path: KeyPath, secret: str) -> str:
        """No secret file is overwritten: the old text needs it until the new one is written."""
        name = re.sub(r"[^\w.-]", "_", ".".join(map(str, path)), flags=re.ASCII)[:_FILE_NAME_MAX]
        names = (self._pulled / (f"{name}-{number}" if number > 1 else name) for number in count(1))
        file = next(one for one in names if one not in self._secrets and not os.path.lexists(one))
        self._secrets[file] = secret
        return f"${{file:{os.path.relpath(file, self._own_folder)}}}"


def _secret_parts(path: KeyPath, value: str) -> Iterator[tuple[int, int]]:
    """What goes into secret files: the whole value, unless it has references, which stay in the text."""
    ranges = secret_ranges(path, value)
    if ranges and "${" not in value:
        yield 0, len(value.rstrip("\r\n"))
        return
    # The delimiters of a URL stay too, because they decide how an inserted value is escaped.
    part = re.compile(r"[^:@/?&=\r\n]+" if "://" in value else r"[^\r\n]+")
    outside = re.sub(r"\$?\$\{[^{}]*\}?", lambda match: "\n" * len(match[0]), value)
    for low, high in ranges:
        yield from (match.span() for match in part.finditer(outside, low, high))
