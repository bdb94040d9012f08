"""The differences between two configuration texts, as `watchtower apply` lists them. No secret is shown."""

from __future__ import annotations

from collections.abc import Iterator
from difflib import SequenceMatcher
from typing import Any, Final

from msgspec import Struct

from watchtower.config.access import parse_short_sections
from watchtower.config.document import Parse, as_content, as_keys, parse
from watchtower.config.masking import parsed, shown_value
from watchtower.config.placeholders import PLACEHOLDER
from watchtower.config.rewriting import comments
from watchtower.config.sources import LOCAL_KEYS, is_local
from watchtower.core.formatting import clean, listed, redact
from watchtower.core.keys import KeyPath, path_text
from watchtower.core.revisions.editing import CHANNELS, SERVICES
from watchtower.core.revisions.service_keys import replacing

NAMED: Final = ("services", "notify", "components", "escalation", "rotations", "status_pages", "chaos")
"""Sections whose entries get a line each."""
_DETAILS_MAX: Final = 6
_VALUE_MAX: Final = 120


class Change(Struct, frozen=True):
    """An entry that is added (+), removed (-) or changed (~). `removes`: it loses a key or an item."""

    sign: str
    path: str
    detail: str
    removes: bool = False

    @property
    def text(self) -> str:
        """The change as one line."""
        return f"{self.sign} {self.path}  {self.detail}".rstrip()


def changes(old: str, new: str, parse: Parse = parse, *, is_whole: bool = False) -> list[Change]:
    """What `new` changes, removals first, apart from comments, formatting and local keys.

    With `is_whole` nothing is cut, and each changed key has its own line. Raises ConfigError.
    """
    before, after = as_content(parsed(old, parse)), as_content(parsed(new, parse))
    found: list[Change] = []
    for section in after | before:
        was, now = before.get(section) or {}, after.get(section) or {}
        if section in NAMED and isinstance(was, dict) and isinstance(now, dict):
            for name in now | was:
                if was.get(name) != now.get(name):
                    found += _of_entry((section, name), was.get(name), now.get(name), is_whole=is_whole)
            # The order of channels matters: the first is the default one.
            if section == "notify" and was and now and next(iter(was)) != next(iter(now)):
                detail = f"first channel {next(iter(was))} -> {next(iter(now))}"
                found.append(Change("~", section, clean(detail)))
        elif section == "prometheus":  # even an empty one means that alerts are accepted
            found += _of_entry((section,), before.get(section), after.get(section), is_whole=is_whole)
        else:
            found += _changed((section,), was or None, now or None, is_whole=is_whole)
    return sorted(found, key=lambda change: (change.sign != "-", not change.removes, change.sign != "+"))


def is_same(old: str, new: str, parse: Parse = parse, *, with_comments: bool = True) -> bool:
    """Whether the texts differ at most in formatting and local keys. Raises ConfigError."""

    def comparable(value: Any, path: KeyPath) -> Any:
        if not isinstance(value, dict):
            return value
        kept = {
            key: comparable(one, (*path, key)) for key, one in value.items() if not is_local((*path, key))
        }
        if not path:
            return {key: one for key, one in kept.items() if one or key == "prometheus"}
        return list(kept.items()) if is_ordered(path) else kept

    if old == new or (with_comments and sorted(comments(old)) != sorted(comments(new))):
        return old == new
    before, after = (comparable(as_content(parsed(one, parse)), ()) for one in (old, new))
    return bool(before == after)


def is_ordered(path: KeyPath) -> bool:
    """Whether the order of the keys at `path` can matter: that of entries, or of the rows of a page."""
    return len(path) > 2 or (len(path) == 1 and path[0] in NAMED) or (len(path) == 2 and path[0] not in NAMED)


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
        if value_at(given, key) not in (None, value_at(own, key))
        and not PLACEHOLDER.search(str(value_at(given, key)))
    ]


def value_at(content: Any, path: KeyPath) -> Any:
    """The value at `path` within mappings, or None."""
    for key in path:
        content = content.get(key) if isinstance(content, dict) else None
    return content


def long_form(section: str | int, entry: Any) -> Any:
    """An entry of `section` as a mapping, if it is written as a URL alone."""
    return as_keys(entry) if section in (SERVICES, CHANNELS) and isinstance(entry, str) else entry


def is_same_value(path: KeyPath, was: Any, now: Any) -> bool:
    """Whether two values at `path` mean the same. For a key of a service, the rule is that of the API."""
    if was == now:
        return True
    match path:
        case (section, _, str(key)) if section == SERVICES:
            return not replacing({key: was}, {key: now})
    return False


def _of_entry(path: KeyPath, was: Any, now: Any, *, is_whole: bool) -> Iterator[Change]:
    was, now = long_form(path[0], was), long_form(path[0], now)
    if (was is None) == (now is None):
        yield from _changed(path, was, now, is_whole=is_whole)
        return
    url = None if is_whole and len(was or now or ()) > 1 else value_at(was or now, ("url",))
    detail = _shown((*path, "url"), url) if url else _shown(path, now if was is None else was)
    detail = detail if is_whole else clean(detail, _VALUE_MAX)
    if url and (mention := value_at(now, ("mention",))):
        detail += f", mention {_shown((*path, 'mention'), mention)}"
    yield Change("+" if was is None else "-", path_text(path), detail)


def _changed(path: KeyPath, was: Any, now: Any, *, is_whole: bool) -> Iterator[Change]:
    found = []
    for at, old, new in sorted(_differences(path, was, now), key=lambda one: one[2] is not None):
        key = path_text(at[len(path) :]) if at != path else ""
        left, right = (
            _shown(at, one) if is_whole else clean(_shown(at, one), _VALUE_MAX) for one in (old, new)
        )
        detail = f"{key} changed" if left == right else f"{key} {left} -> {right}"
        found.append(Change("~", path_text(path), detail.strip(), removes=new is None))
    if is_whole:
        yield from found
    elif found:
        details = listed([one.detail for one in found], _DETAILS_MAX)
        yield Change("~", path_text(path), details, removes=found[0].removes)


def _differences(path: KeyPath, was: Any, now: Any) -> Iterator[tuple[KeyPath, Any, Any]]:
    if is_same_value(path, was, now) or is_local(path):
        return
    if isinstance(was or {}, dict) and isinstance(now or {}, dict) and (was or now):
        for key in (now or {}) | (was or {}):
            yield from _differences((*path, key), value_at(was, (key,)), value_at(now, (key,)))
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
        text = "(unset)" if value is None else shown_value(path, value)
        text = redact(text if text.isprintable() else repr(text)[1:-1])
    return text
