"""The functions and classes that the manual shows, as facts: `python watchtower.core.keys:Key | 1=type ...`.

Of a parameter, `1=name` says its position and `name=` that it may be given by name. `needs(a,b)` says that a
call with these alone is complete. Methods and attributes have lines of their own.
"""

from __future__ import annotations

import ast
import inspect
import pkgutil
import re
from collections import defaultdict
from collections.abc import Iterator
from enum import Enum
from pathlib import Path

from compat.facts import Facts

PREFIX = "python "
EXTENDING = "docs/internals/extending.md"
"""It tells programmers what to use, so every name on this page counts with its parameters and members."""
WHOLE_MODULES = ("watchtower.breaker",)
"""The manual describes what these do without naming their parts."""
ALSO_USED = (
    "watchtower.cli.main:main",
    "watchtower.core.settings:BreakerSettings",
    "watchtower.core.settings:ProbeSettings",
)
ALSO_POINTED = (
    "watchtower.core.verdicts.quorum:_level",
    "watchtower.notify.slack.blocks:_blocks",
    "watchtower.peer.peer:Peer.on_result",
    "watchtower.probes.votes:Vantage.take",
)
"""The patterns below do not find these two groups."""
IMPORT = re.compile(r"^ *from (watchtower[\w.]*) import (.+)$", re.MULTILINE)
POINTER = re.compile(r"`(watchtower/[\w/]+)\.py::([A-Za-z]\w*)`")
FILE = re.compile(r"`(watchtower/[\w/]+)\.py`")
NAME = re.compile(r"`([A-Za-z]\w*)(?:\.\w+|\(.*?\))?`")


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


# ---- for a new record


def shown(home: Path) -> Facts:
    """The names that the manual below `home` shows. Of one that it only points at, that it is there."""
    manual = "\n".join(path.read_text() for path in (home / "README.md", *(home / "docs").rglob("*.md")))
    page, defined = (home / EXTENDING).read_text(), _defined(home)
    used = {
        f"{module}:{name.strip()}" for module, names in IMPORT.findall(manual) for name in names.split(",")
    }
    used |= {f"{_module(file)}:{name}" for file, name in POINTER.findall(page)}
    parts = {name: modules for name, modules in defined.items() if not name.isupper()}
    used |= {f"{one}:{name}" for name, modules in parts.items() for one in modules if one in WHOLE_MODULES}
    named = {*map(_module, FILE.findall(page)), *(name.partition(":")[0] for name in used)}
    for name in NAME.findall(page):
        # A word in lower case is more often a key or a field than a function of some other module.
        elsewhere = defined[name] if len(defined[name]) == 1 and name[0].isupper() else set()
        used |= {f"{module}:{name}" for module in defined[name] & named or elsewhere}
    pointed = [(_module(file), name) for file, name in POINTER.findall(manual)]
    facts: Facts = {f"{PREFIX}{module}:{name}": set() for module, name in pointed if module in defined[name]}
    facts |= {PREFIX + name: set() for name in ALSO_POINTED}
    for name in (*used, *ALSO_USED):
        facts |= dict(_with_members(name))
    return facts


def _module(file: str) -> str:
    return file.removesuffix("/__init__").replace("/", ".")


def _defined(home: Path) -> dict[str, set[str]]:
    """For each public name, the modules that define it."""
    modules = defaultdict(set)
    for path in (home / "watchtower").rglob("*.py"):
        for node in ast.parse(path.read_text()).body:
            name = getattr(node, "name", None) or getattr(getattr(node, "target", None), "id", "_")
            if not name.startswith("_"):
                modules[name].add(_module(path.relative_to(home).with_suffix("").as_posix()))
    return modules


def _with_members(name: str) -> Iterator[tuple[str, set[str]]]:
    thing = pkgutil.resolve_name(name)
    own = [base for base in getattr(thing, "__mro__", ()) if base.__module__.startswith("watchtower")]
    members = {member for base in own for member in vars(base) if not member.startswith("_")}
    for path in (name, *(f"{name}.{member}" for member in members)):
        found = pkgutil.resolve_name(path)
        needs = {f"needs({','.join(_required(found))})"} if _signature(found) else set()
        yield PREFIX + path, _parameters(found) | needs
