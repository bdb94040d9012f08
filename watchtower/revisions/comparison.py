"""A peer's side of `config pull`: is a file merely out of date, and which secrets in force does it have?

A file does not say which revision it started from, so the most similar candidate is taken for its origin.
"""

from __future__ import annotations

from asyncio import to_thread
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing
from functools import cache
from typing import Any, Final

from watchtower.config.document import Parse, Table
from watchtower.config.masking import parsed, secret_ranges
from watchtower.config.placeholders import mask
from watchtower.config.rewriting import scalars
from watchtower.config.sources import LOCAL_KEYS, is_local
from watchtower.core.keys import KeyPath, path_text
from watchtower.core.revisions.editing import FileComparison
from watchtower.revisions.changes import changes, value_at
from watchtower.revisions.overwrites import differences, long_content
from watchtower.revisions.service_edits import masked_content
from watchtower.revisions.synced_entry import source_of

COMPARED_CHARACTERS_MAX: Final = 40_000_000
_FIRST_CHANNEL: Final = ("notify",)

_Secrets = dict[KeyPath, str]


async def compare(
    given: str, current: str, earlier: AsyncGenerator[str], *, local: str, parse: Parse
) -> FileComparison:
    """Compare the `given` file with the `current` text. `local` is this peer's file. Raises ConfigError."""
    secrets = cache(lambda text: _secrets(parsed(text, parse)))
    left = COMPARED_CHARACTERS_MAX
    origin = await to_thread(_Origin, given, current, await to_thread(secrets, given), parse)
    async with aclosing(earlier):
        while origin.distance and left > 0 and (text := await anext(earlier, None)) is not None:
            await to_thread(origin.consider, text)
            left -= len(text)

    def result() -> FileComparison:
        return FileComparison(
            text=mask(current, parse),
            changes=tuple(one.text for one in changes(given, current, parse)),
            edits=tuple(map(path_text, origin.edits)),
            secrets=tuple(_shared_secrets(secrets(given), secrets(current), secrets(origin.text))),
            local_keys=_local_keys(parsed(local, parse)),
        )

    return await to_thread(result)


class _Origin:
    """The text that is most like the file so far, and the file's edits of it that are not in force."""

    def __init__(self, given: str, current: str, secrets: _Secrets, parse: Parse) -> None:
        self._parse = parse
        tree = parsed(given, parse)
        self._content = long_content(given, parse)
        self._unlike = _differing(long_content(current, parse), self._content) if tree.entries else []
        # An entry may have been copied into the file for its secret, which says nothing about the origin.
        self._copied = {path[:2] for path in secrets} - {path[:2] for path in self._unlike}
        self.text, self.edits, self.distance = current, self._unlike, len(self._unlike)

    def consider(self, text: str) -> None:
        content = long_content(text, self._parse)
        paths = [at for at in _differing(content, self._content) if at[:2] not in self._copied]
        unlike = set(self._unlike) - {_FIRST_CHANNEL}
        above = {*self._unlike, *(at[:end] for at in unlike for end in range(2, len(at)))}
        above |= {at[:1] for at in unlike} - {_FIRST_CHANNEL}
        edits = [at for at in paths if at in above or any(at[:end] in unlike for end in range(len(at)))]
        # In a tie the newer text wins, so that the removal of an older entry counts as an edit.
        if len(paths) < self.distance:
            self.text, self.edits, self.distance = text, edits, len(paths)


def _differing(old: dict[str, Any], new: dict[str, Any]) -> list[KeyPath]:
    # A file need not have the synced services: `apply` adds them.
    paths = [path for path, (was, now) in differences((), old, new) if now is not None or not source_of(was)]
    if not isinstance(new["notify"], dict):
        return paths
    common = old["notify"].keys() & new["notify"].keys()
    firsts = {next((name for name in one["notify"] if name in common), "") for one in (old, new)}
    return [*paths, _FIRST_CHANNEL] if len(firsts) > 1 else paths


def _secrets(tree: Table) -> _Secrets:
    """The values that contain a literal secret, apart from those of local keys."""
    return {
        path: one.written
        for path, one in scalars(tree)
        if one.written and not is_local(path) and secret_ranges(path, one.written)
    }


def _shared_secrets(given: _Secrets, wanted: _Secrets, origin: _Secrets) -> Iterator[tuple[KeyPath, KeyPath]]:
    """A value counts only at a key that has or had it, or one request could try thousands of passwords."""

    def key(path: KeyPath) -> KeyPath:
        return path[:2] if path[2:] == ("url",) else path

    known = {(key(path), value) for one in (wanted, origin) for path, value in one.items()}
    places = {value: path for path, value in given.items() if (key(path), value) in known}
    return ((path, places[value]) for path, value in wanted.items() if value in places)


def _local_keys(tree: Table) -> dict[str, Any]:
    sections = {key[0] for key in LOCAL_KEYS}
    content = {
        name: masked_content(tree, one.value) for name, one in tree.entries.items() if name in sections
    }
    return {path_text(key): value for key in LOCAL_KEYS if (value := value_at(content, key)) is not None}
