"""Finds the changes of a plan that would undo what somebody else has done meanwhile.

A file does not say which revision it started from. It is assumed to have what it had when its author last
applied it, and nothing since: even their own edits in the browser or in a copy never reached it.
"""

from __future__ import annotations

import json
from asyncio import to_thread
from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import takewhile
from typing import Any, Final

from watchtower import installed
from watchtower.config.document import Parse, as_content, parse
from watchtower.config.masking import parsed
from watchtower.config.sources import is_local
from watchtower.core.formatting import listed
from watchtower.core.keys import KeyPath, path_text
from watchtower.core.records.revisions import Revision, Revisions, RevisionStage, predecessor
from watchtower.core.revisions.editing import SERVICES, Overwrite
from watchtower.errors import ConfigError
from watchtower.revisions.changes import NAMED, is_same_value, long_form, value_at

COMPARED_CHARACTERS_MAX: Final = 4_000_000
"""Parsing this much takes seconds. Older revisions are compared in one step, and named together."""
_AUTHORS_MAX: Final = 3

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
    read: Callable[[Revision], Awaitable[str]],
    parse: Parse = parse,
) -> tuple[tuple[Overwrite, ...], tuple[str, ...]]:
    """What `new` from the author `by` overwrites in `old`, and a warning if the history cannot tell all.

    Up to the revision that was `pulled`, only undoing counts: an older copy may have replaced the file since.
    """
    unseen = _unseen(revisions, by, file)
    planned = await to_thread(_planned, old, new, parse) if unseen else {}
    found: list[Overwrite] = []
    step: list[Revision] = []
    for count, revision in enumerate(unseen, 1):
        if not planned:
            break
        step.append(revision)
        replaced = _replaced(revisions, revision)
        can_skip = (
            count < len(unseen) and _replaced(revisions, unseen[count]) and unseen[count].number != pulled
        )
        if replaced is None or (can_skip and count * len(old) > COMPARED_CHARACTERS_MAX):
            continue
        try:
            found += await to_thread(_overwritten, planned, await read(replaced), step, pulled, parse)
        except ConfigError:  # the text is lost, but an older one may not be
            continue
        step, marked = [], {one.path for one in found}
        planned = {path: values for path, values in planned.items() if _entry(path) not in marked}
    if not step or step[0].number <= pulled:
        return tuple(found), ()
    warning = f"the history is too short to tell whether this undoes revision {step[0].number} or earlier"
    return tuple(found), (warning,)


def _unseen(revisions: Revisions, by: str, file: str) -> list[Revision]:
    """The revisions since `by` last applied this file, or since the local files; newest first."""
    applied = (one for one in reversed(revisions or ()) if one.stage is RevisionStage.APPLIED)
    recent = list(takewhile(lambda one: not one.is_release, applied))
    own = [one for one in recent if one.is_from_file and one.by == by]
    same = [one for one in own if one.may_be_from(file)]
    # A new name is taken for a renamed or temporary file, unless the peers were installed with that name.
    known = same if same or file == installed.CONFIG.name else own
    return recent[: recent.index(known[0])] if known else recent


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


def _planned(old: str, new: str, parse: Parse) -> _Planned:
    return dict(differences((), long_content(old, parse), long_content(new, parse)))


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


def _overwritten(
    planned: _Planned, text: str, step: Sequence[Revision], pulled: int, parse: Parse
) -> list[Overwrite]:
    """The entries in which the plan loses something that the revisions of `step` changed in `text`."""
    content = long_content(text, parse)
    verbs: dict[str, str] = {}
    for path, (current, new) in planned.items():
        before = value_at(content, path)
        if is_same_value(path, before, new):
            verbs[_entry(path)] = "undoes"
        elif step[0].number > pulled and _is_lost(before, current, new):
            verbs.setdefault(_entry(path), "overwrites")
    numbers = tuple(one.number for one in reversed(step))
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
    if None in (current, new) or list not in (type(current), type(new)):
        return bool(before != current)
    was, now, then = (
        {json.dumps(item, sort_keys=True) for item in (one if isinstance(one, list) else [one])}
        for one in (before, current, new)
    )
    return bool((now - was) - then or (was - now) & then)
