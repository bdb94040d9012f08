"""The public Python names, as facts: `python watchtower.core.keys:Key | 1=type ...`.

Of a parameter, `1=name` says its position and `name=` that it may be given by name. `needs(a,b)` says that a
call with these alone is complete. Methods and attributes have lines of their own.
"""

from __future__ import annotations

import inspect
import pkgutil
import re
from collections.abc import Iterator
from enum import Enum
from pathlib import Path

from compat.facts import Facts

PREFIX = "python "
EXTENDING = "docs/internals/extending.md"
TABLE = re.compile(r"(?:^\| `watchtower.*\n)+", re.MULTILINE)


def python_names(record: Facts) -> Facts:
    """What is true of the names in `record` in the watchtower that runs this."""
    facts: Facts = {}
    for subject, words in record.items():
        try:
            thing = pkgutil.resolve_name(subject.removeprefix(PREFIX))
        except (ImportError, AttributeError):
            continue
        facts[subject] = _parameters(thing) | {word for word in words if _is_complete(word, thing)}
    return facts


def _parameters(thing: object) -> set[str]:
    words = set()
    for place, one in enumerate(_signature(thing), 1):
        if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD):
            words.add(f"{place}={one.name}")
        if one.kind in (one.KEYWORD_ONLY, one.POSITIONAL_OR_KEYWORD):
            words.add(f"{one.name}=")
    return words


def _required(thing: object) -> list[str]:
    single = (one for one in _signature(thing) if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD))
    return [one.name for one in single if one.default is one.empty]


def _is_complete(word: str, thing: object) -> bool:
    return word.startswith("needs(") and set(_required(thing)) <= set(word[6:-1].split(","))


def _signature(thing: object) -> list[inspect.Parameter]:
    """Nothing for what is not called, or has a signature that differs between versions of Python."""
    is_own = str(getattr(thing, "__module__", "")).startswith("watchtower")
    is_class = inspect.isclass(thing) and not issubclass(thing, (Enum, BaseException))
    if not is_own or not (is_class or inspect.isfunction(thing) or inspect.ismethod(thing)):
        return []
    return list(inspect.signature(thing).parameters.values())


def listed(home: Path) -> Facts:
    """What the list of public names below `home` promises."""
    section = (home / EXTENDING).read_text().partition("\n## Public names\n")[2]
    (table,) = TABLE.findall(section)
    return {subject: words for name in _names(table) for subject, words in _with_members(name)}


def _names(table: str) -> Iterator[str]:
    for row in table.splitlines():
        module, *names = re.findall(r"`([\w.]+)`", row)
        yield from (f"{module}:{name}" for name in names)


def _with_members(name: str) -> Iterator[tuple[str, set[str]]]:
    thing = pkgutil.resolve_name(name)
    own = [base for base in getattr(thing, "__mro__", ()) if base.__module__.startswith("watchtower")]
    members = {member for base in own for member in vars(base) if not member.startswith("_")}
    for path in (name, *(f"{name}.{member}" for member in members)):
        found = pkgutil.resolve_name(path)
        needs = {f"needs({','.join(_required(found))})"} if _signature(found) else set()
        yield PREFIX + path, _parameters(found) | needs
