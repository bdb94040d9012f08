"""Every imported package is a declared dependency, and every dependency is locked."""

from __future__ import annotations

import ast
import re
import sys
import tomllib
from collections.abc import Iterator
from importlib.metadata import packages_distributions
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from support.repo.source import ROOT, python_files, refuse, text_of, tree_of, where

PROJECT = tomllib.loads(text_of(ROOT / "pyproject.toml"))["project"]
LOCKED = re.compile(r"(?P<name>[\w.-]+)==(?P<version>[\w.]+)( ; .+)?")
BY_HAND = "mutation"
"""The one extra that is not locked: no test and no container has it."""


def asked_for(*extras: str) -> list[Requirement]:
    """What the project depends on, and what these extras add."""
    lines = [
        *PROJECT["dependencies"],
        *(line for extra in extras for line in PROJECT["optional-dependencies"][extra]),
    ]
    return [found for found in map(Requirement, lines) if found.name != PROJECT["name"]]


def imported(path: Path) -> Iterator[str]:
    """The first part of each module that a file imports, anywhere in it."""
    for node in ast.walk(tree_of(path)):
        names = [node.module or ""] if isinstance(node, ast.ImportFrom) else []
        names += [alias.name for alias in node.names] if isinstance(node, ast.Import) else []
        yield from (name.partition(".")[0] for name in names)


def test_the_lock_fits_the_project() -> None:
    """Each dependency is in requirements.txt, in a version that pyproject.toml allows."""
    lines = [line for line in text_of(ROOT / "requirements.txt").splitlines() if not line.startswith("#")]
    found = [LOCKED.fullmatch(line) for line in lines]
    refuse(
        (line for line, match in zip(lines, found, strict=True) if match is None),
        "lines that are no name and version",
    )
    locked = {match["name"]: match["version"] for match in found if match is not None}
    wanted = asked_for(*(extra for extra in PROJECT["optional-dependencies"] if extra != BY_HAND))
    refuse(
        (str(one) for one in wanted if locked.get(canonicalize_name(one.name), "0") not in one.specifier),
        "dependencies that the lock does not have so: run `python -m tests.newest`",
    )


def test_every_imported_package_is_declared() -> None:
    """No module relies on a package that is only a transitive dependency."""
    brought_by = packages_distributions()
    wanted = {canonicalize_name(one.name) for one in asked_for("amqp", "aws", "grpc")}
    refuse(
        {
            f"{where(path)}: {name}"
            for path in python_files("watchtower")
            for name in imported(path)
            if name not in sys.stdlib_module_names and name != "watchtower"
            if name
            != ("backports" if sys.version_info >= (3, 14) else "compression")  # zstd of other versions
            if not wanted & {canonicalize_name(one) for one in brought_by.get(name, ())}
        },
        "imports of packages that pyproject.toml does not name",
    )
