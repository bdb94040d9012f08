"""Finds the changes of a file that would undo an *edit*: a revision that did not come from that file.

Invariant: a file may change whatever came from a file of its name, since its version control settles that.
It may change an edit only if it is known to have had that edit.

A file does not say which revision it started from. So the history is read backwards, up to a revision that
the file must stem from: the last one that its author applied from it, or one that it has a change of.

    1  ann applies watchtower.yaml      2  the browser adds shop      3  bob pulls, adds blog, and applies

Ann's file without shop and blog undoes revision 2. With blog it stems from 3, so she has removed shop.
"""

from __future__ import annotations

import json
from asyncio import to_thread
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Any, Final

from watchtower import installed
from watchtower.config.document import Parse, as_content, parse
from watchtower.config.masking import parsed
from watchtower.config.placeholders import PLACEHOLDER
from watchtower.config.sources import is_local
from watchtower.core.formatting import listed
from watchtower.core.keys import KeyPath, path_text
from watchtower.core.records.revisions import (
    APPLIED_KEPT,
    Revision,
    Revisions,
    predecessor,
    since_local_files,
)
from watchtower.core.revisions.editing import CHANNELS, SERVICES, Overwrite
from watchtower.errors import ConfigError
from watchtower.revisions.changes import NAMED, is_same_value, long_form, value_at
from watchtower.revisions.synced_entry import source_of

COMPARED_CHARACTERS_MAX: Final = 4_000_000
"""Parsing this much takes seconds. Older revisions are compared in one step, and named together."""
_AUTHORS_MAX: Final = 3
_PROMETHEUS: Final = "prometheus"

_Planned = dict[KeyPath, tuple[Any, Any]]
"""The current and the new value of each key that a plan changes."""


async def overwrites(
    revisions: Revisions,
    by: str,
    old: str,
    new: str,
    *,
    file: str,
    pulled: int = 0,
    applied: int = 0,
    read: Callable[[Revision], Awaitable[str]],
    parse: Parse = parse,
) -> tuple[tuple[Overwrite, ...], tuple[str, ...]]:
    """What `new` from the author `by` overwrites in `old`, and a warning if the history cannot tell all.

    Up to the revision that was `pulled`, only undoing counts: an older copy may have replaced the file since.
    The file has had all up to the revision that it was `applied` as, even if that changed nothing.
    """
    recent = since_local_files(revisions)
    own = _from_file(recent, file, by)
    newer = [one for one in recent if one.number > applied]
    unseen = list(takewhile(lambda one: one.number not in own or one.by != by, newer))
    start = _replaced(revisions, unseen[-1]) if unseen else None
    while unseen and unseen[-1].number in own:
        unseen.pop()
    if not unseen:
        return (), ()
    known = "{}"
    with suppress(ConfigError):  # the text is lost
        known = await read(start) if start else known
    comparison = await to_thread(_Comparison, old, new, known, pulled, parse)
    step: list[Revision] = []
    for count, revision in enumerate(unseen, 1):
        if not comparison.planned:
            break
        step.append(revision)
        replaced, is_own = _replaced(revisions, revision), revision.number in own
        older = unseen[count] if count < len(unseen) else None
        can_join = (
            older
            and _replaced(revisions, older)
            and older.number != pulled
            and (older.number in own) == is_own
        )
        if replaced is None or (can_join and count * len(old) > COMPARED_CHARACTERS_MAX):
            continue
        try:
            text = await read(replaced)
        except ConfigError:  # the text is lost, but an older one may not be
            continue
        is_after_gap = len(recent) > APPLIED_KEPT and revision is recent[-2]
        await to_thread(comparison.go_back, text, step, own, is_after_gap=is_after_gap)
        step = []
    unknown = [one for one in step if one.number not in own and one.number > pulled]
    if not (unknown and comparison.planned):
        return tuple(comparison.found), ()
    warning = f"the history is too short to tell whether this undoes revision {unknown[0].number} or earlier"
    return (*comparison.found, *_suspected(comparison.planned, unknown)), (warning,)


def last_from_file(revisions: Revisions, file: str, by: str) -> Revision | None:
    """The last text that came from this file, or else the local file that the revisions have replaced."""
    recent = since_local_files(revisions)
    own = _from_file(recent, file, by)
    return next((one for one in recent if one.number in own), recent[-1].local_file if recent else None)


def _from_file(recent: Sequence[Revision], file: str, by: str) -> set[int]:
    """The numbers of the revisions that came from this file."""
    files = [one for one in recent if one.is_from_file]
    same = [one for one in files if one.has_file_name(file) or (one.has_file_name("") and one.by == by)]
    # A new name is taken for a renamed or temporary file, unless the peers were installed with that name.
    return {one.number for one in (same if same or file == installed.CONFIG.name else files)}


class _Comparison:
    """Goes back through the history. `planned` has the changes that may still turn out to undo an edit."""

    def __init__(self, old: str, new: str, known: str, pulled: int, parse: Parse) -> None:
        self._known = long_content(known, parse)
        """What the author of the file had before all these revisions."""
        self._pulled = pulled
        self._parse = parse
        self._new = long_content(new, parse)
        self._after = long_content(old, parse)
        self.planned: _Planned = dict(differences((), self._after, self._new))
        self.found: list[Overwrite] = []

    def go_back(
        self, text: str, step: Sequence[Revision], own: Collection[int], *, is_after_gap: bool
    ) -> None:
        """Consider the revisions of `step`, which have replaced `text`."""
        before, after = long_content(text, self._parse), self._after
        self._after = before
        is_own, is_pulled = all(one.number in own for one in step), step[0].number <= self._pulled
        if is_own:
            self._forget_changed(before)
        else:
            verbs = _verbs(self.planned, before, is_pulled=is_pulled)
            self.found += _marks(verbs, step, is_after_gap=is_after_gap)
            self.planned = {path: one for path, one in self.planned.items() if _entry(path) not in verbs}
        if (is_own or is_pulled) and self._has_change(before, after):
            self.planned = {}

    def _forget_changed(self, before: dict[str, Any]) -> None:
        """A value that the file has set is no edit any more. But an edit may have added the entry."""
        for path, (current, new) in list(self.planned.items()):
            was = value_at(before, path)
            if is_same_value(path, was, current):
                continue
            if isinstance(was, dict) and isinstance(current, dict):
                self.planned[path] = was, new
            else:
                del self.planned[path]

    def _has_change(self, before: dict[str, Any], after: dict[str, Any]) -> bool:
        """A removal or a return to a known value proves nothing. Nor does a synced service: all get it."""
        return any(
            now is not None
            and is_same_value(path, now, value_at(self._new, path))
            and not is_same_value(path, now, value_at(self._known, path))
            and not source_of(value_at(after, path[:2]))
            for path, (_, now) in differences((), before, after)
        )


def unapplied(before: str, after: str, text: str, parse: Parse = parse) -> tuple[str, ...]:
    """The entries that were edited from `before` to `after`, in a way that `text` lacks."""
    was, now, running = (long_content(one, parse) for one in (before, after, text))
    lacking = [
        _entry(path)
        for path, (old, new) in differences((), was, now)
        if _lacks(value_at(running, path), path, old, new)
    ]
    firsts = [next(iter(one.get(CHANNELS) or ()), "") for one in (was, now, running)]
    if firsts[1] not in (firsts[0], firsts[2]):  # it is the default channel
        lacking.append(CHANNELS)
    if (_PROMETHEUS in was) == (_PROMETHEUS in running) != (_PROMETHEUS in now):  # even an empty one counts
        lacking.append(_PROMETHEUS)
    return tuple(dict.fromkeys(lacking))


def _lacks(running: Any, path: KeyPath, old: Any, new: Any) -> bool:
    """Whether `running` lacks the edit from `old` to `new`. It may have further keys and items."""
    if is_same_value(path, running, new):
        return False
    if isinstance(new, dict) and isinstance(running, dict):
        return any(_lacks(running.get(key), (*path, key), None, one) for key, one in new.items())
    if isinstance(new, list) and isinstance(running, list) and _items(old) != _items(new):
        return _is_lost(old or [], new, running)
    return True


def _replaced(revisions: Revisions, revision: Revision) -> Revision | None:
    earlier = revision.local_file or predecessor(revisions, revision.number)
    return earlier.local_file if earlier and earlier.is_release else earlier


def long_content(text: str, parse: Parse = parse) -> dict[str, Any]:
    """The content of `text`, with every service and channel as a mapping."""
    content: dict[str, Any] = as_content(parsed(text, parse))
    return content | {
        section: {name: long_form(section, one) for name, one in (content.get(section) or {}).items()}
        for section in NAMED
        if isinstance(content.get(section) or {}, dict)
    }


def differences(path: KeyPath, was: Any, now: Any) -> Iterator[tuple[KeyPath, tuple[Any, Any]]]:
    """Lists are not entered, because their items have no names that last from one revision to the next."""
    if is_same_value(path, was, now) or is_local(path):
        return
    is_whole_entry = len(path) == 2 and path[0] in NAMED and None in (was, now)
    if not is_whole_entry and (was or now) and isinstance(was or {}, dict) and isinstance(now or {}, dict):
        for key in (now or {}) | (was or {}):
            yield from differences((*path, key), value_at(was, (key,)), value_at(now, (key,)))
    else:
        yield path, (was, now)


def _entry(path: KeyPath) -> str:
    return path_text(path[: 2 if path[0] in NAMED else 1])


def _verbs(planned: _Planned, before: dict[str, Any], *, is_pulled: bool) -> dict[str, str]:
    """The entries in which the plan loses something that has changed since `before`, and how."""
    verbs: dict[str, str] = {}
    for path, (current, new) in planned.items():
        was = value_at(before, path)
        if is_same_value(path, was, new):
            verbs[_entry(path)] = "undoes"
        elif not is_pulled and _is_lost(was, current, new):
            verbs.setdefault(_entry(path), "overwrites")
    return verbs


def _suspected(planned: _Planned, edits: Sequence[Revision]) -> list[Overwrite]:
    """Without the earlier text, any removal may undo an edit, and so may a change of an entry that one names.

    To fill in a secret that a restore has lost undoes nothing.
    """
    summaries = " ".join(f"{one.summary} " for one in edits)
    verbs = {
        _entry(path): "may undo"
        for path, (current, new) in planned.items()
        if new is None or (f" {_entry(path)} " in summaries and not PLACEHOLDER.search(str(current)))
    }
    return _marks(verbs, edits[:1], is_after_gap=True)


def _marks(verbs: dict[str, str], step: Sequence[Revision], *, is_after_gap: bool) -> list[Overwrite]:
    numbers = tuple(one.number for one in reversed(step))
    if is_after_gap:
        return [
            Overwrite(path, numbers, f"{verb} revision {numbers[-1]} or an earlier one")
            for path, verb in verbs.items()
        ]
    which = f"one of revisions {numbers[0]} to {numbers[-1]}" if step[1:] else f"revision {numbers[0]}"
    authors: dict[str, list[str]] = {}
    for one in step:
        for share in one.shares or ():
            authors.setdefault(path_text((SERVICES, share.service)), []).append(share.by)
    of_all = [one.by for one in step if not one.shares]

    def by(path: str) -> str:
        return listed(list(dict.fromkeys((*authors.get(path, ()), *of_all))), _AUTHORS_MAX) or step[0].by

    return [Overwrite(path, numbers, f"{verb} {which} by {by(path)}") for path, verb in verbs.items()]


def _is_lost(before: Any, current: Any, new: Any) -> bool:
    """Whether `new` lacks a part of the change from `before` to `current`."""
    if new is None and isinstance(before, dict) and isinstance(current, dict):
        # A service is often paused before it is removed, and stays unmonitored.
        return current not in (before, before | {"enabled": "false"})
    if None in (current, new) or list not in (type(current), type(new)):
        return bool(before != current)
    was, now, then = map(_items, (before, current, new))
    return bool((now - was) - then or (was - now) & then)


def _items(value: Any) -> set[str]:
    return {json.dumps(item, sort_keys=True) for item in (value if isinstance(value, list) else [value])}
