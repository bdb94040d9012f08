"""The differences between two configuration texts, as `watchtower apply` lists them. No secret is shown."""

from __future__ import annotations

from collections.abc import Iterator
from difflib import SequenceMatcher
from typing import Any, Final

from msgspec import Struct

from watchtower.config.access import parse_short_sections
from watchtower.config.document import Parse, as_content, parse, path_text
from watchtower.config.masking import mask_value, parsed
from watchtower.config.placeholders import PLACEHOLDER
from watchtower.config.sources import LOCAL_KEYS, is_local
from watchtower.core.formatting import clean, listed
from watchtower.core.keys import KeyPath

_NAMED: Final = ("services", "notify", "components", "escalation", "rotations", "status_pages", "chaos")
"""Sections whose entries get a line each."""
_DETAILS_MAX: Final = 6
_VALUE_MAX: Final = 120


class Change(Struct, frozen=True):
    """An entry that is added (+), removed (-) or changed (~)."""

    sign: str
    path: str
    detail: str

    @property
    def text(self) -> str:
        """In one line."""
        return f"{self.sign} {self.path}  {self.detail}".rstrip()


def changes(old: str, new: str, parse: Parse = parse) -> list[Change]:
    """What `new` changes, apart from comments, formatting and local keys. Raises ConfigError."""
    before, after = as_content(parsed(old, parse)), as_content(parsed(new, parse))
    found: list[Change] = []
    for section in after | before:
        was, now = before.get(section) or {}, after.get(section) or {}
        if section in _NAMED and isinstance(was, dict) and isinstance(now, dict):
            for name in now | was:
                found += _of_entry((section, name), was.get(name), now.get(name))
            # The order of channels matters: the first is the default one.
            if section == "notify" and was and now and next(iter(was)) != next(iter(now)):
                detail = f"first channel {next(iter(was))} -> {next(iter(now))}"
                found.append(Change("~", section, clean(detail)))
        else:
            found += _changed((section,), was or None, now or None)
    return sorted(found, key=lambda change: "+~-".index(change.sign))


def ignored(local: str, new: str) -> list[str]:
    """The local keys to which `new` gives another value than the `local` file. Raises ConfigError."""
    sections = {key[0] for key in LOCAL_KEYS}
    own, given = (
        {
            key: as_content(one.value)
            for key, one in parsed(text, parse_short_sections).entries.items()
            if key in sections
        }
        for text in (local, new)
    )
    return [
        path_text(key)
        for key in LOCAL_KEYS
        if _at(given, key) not in (None, _at(own, key)) and not PLACEHOLDER.search(str(_at(given, key)))
    ]


def _at(content: Any, path: KeyPath) -> Any:
    for key in path:
        content = content.get(key) if isinstance(content, dict) else None
    return content


def _of_entry(path: KeyPath, was: Any, now: Any) -> Iterator[Change]:
    if path[0] in ("services", "notify"):
        was, now = ({"url": one} if isinstance(one, str) else one for one in (was, now))
    if (was is None) == (now is None):
        yield from _changed(path, was, now)
        return
    url = _at(was or now, ("url",))
    detail = _shown((*path, "url"), url) if url else _shown(path, was or now)
    if url and (mention := _at(now, ("mention",))):
        detail += f", mention {_shown((*path, 'mention'), mention)}"
    yield Change("+" if was is None else "-", path_text(path), detail)


def _changed(path: KeyPath, was: Any, now: Any) -> Iterator[Change]:
    details = []
    for at, old, new in _differences(path, was, now):
        key = path_text(at[len(path) :]) if at != path else ""
        left, right = _shown(at, old), _shown(at, new)
        details.append((f"{key} changed" if left == right else f"{key} {left} -> {right}").strip())
    if details:
        yield Change("~", path_text(path), listed(details, _DETAILS_MAX))


def _differences(path: KeyPath, was: Any, now: Any) -> Iterator[tuple[KeyPath, Any, Any]]:
    if was == now or is_local(path):
        return
    if isinstance(was or {}, dict) and isinstance(now or {}, dict) and (was or now):
        for key in (now or {}) | (was or {}):
            yield from _differences((*path, key), _at(was, (key,)), _at(now, (key,)))
    elif isinstance(was, list) and isinstance(now, list) and len(was) == len(now):
        for index, pair in enumerate(zip(was, now, strict=True)):
            yield from _differences((*path, index), *pair)
    elif isinstance(was, list) and isinstance(now, list):
        # Two long lists would be cut before the item in which they differ.
        matcher = SequenceMatcher(a=list(map(repr, was)), b=list(map(repr, now)))
        for tag, old_start, old_end, start, end in matcher.get_opcodes():
            if tag != "equal":
                yield from (((*path, index), was[index], None) for index in range(old_start, old_end))
                yield from (((*path, index), None, now[index]) for index in range(start, end))
    else:
        yield path, was, now


def _shown(path: KeyPath, value: Any) -> str:
    if isinstance(value, dict):
        pairs = (f"{path_text((key,))}: {_shown((*path, key), one)}" for key, one in value.items())
        text = f"{{{', '.join(pairs)}}}"
    elif isinstance(value, list):
        text = f"[{', '.join(_shown((*path, index), one) for index, one in enumerate(value))}]"
    else:
        text = "(unset)" if value is None else mask_value(path, value)
    return clean(text, _VALUE_MAX)
