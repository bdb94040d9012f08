"""Every imported package is a declared dependency, and every dependency is locked."""

from __future__ import annotations

import ast
import re
import sys
import tomllib
from collections.abc import Iterator
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from support.repo.source import ROOT, nodes_of, python_files, refuse, text_of, where

from tests.newest import numbers, unbounded, versions, with_moved_bounds

PROJECT = tomllib.loads(text_of(ROOT / "pyproject.toml"))["project"]
LOCKED = re.compile(r"(?P<name>[\w.-]+)==(?P<version>[\w.]+)( ; .+)?")
TIGHT = {"aiohttp", "apprise", "msgspec", "pysyncobj", "requests", "ruamel.yaml", "urllib3"}
"""We rely on more than their public interface; pyproject.toml says on what."""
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
    for node in nodes_of(path):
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


def test_only_tight_dependencies_exclude_their_next_minor_version() -> None:
    """Most libraries publish a security fix only for their newest version."""
    locked = versions(text_of(ROOT / "requirements.txt"))

    def is_tight(wanted: Requirement) -> bool:
        major, minor, _ = numbers(locked[canonicalize_name(wanted.name)])
        return f"{major}.{minor + 1}" not in wanted.specifier

    assert {one.name for one in asked_for("amqp", "aws", "grpc", "mongodb") if is_tight(one)} == TIGHT


@pytest.mark.parametrize(
    ("before", "lock", "after"),
    [
        ("a.b~=1.2.3", "a-b==1.4", "a.b~=1.4.0"),
        ("a>=1.2.3,<2; python_version < '3.14'", "a==1.5.0", "a>=1.5.0,<2; python_version < '3.14'"),
        ("a>=51.0.1,<54", "a==53.0.0", "a>=53.0.0,<56"),
        ("a>=8.5.1,<8.7", "a==9.0.2", "a>=9.0.2,<9.2"),
        ("a>=9.0.4,<10", "a==9.0.4\na==10.1.0", "a>=9.0.4,<11"),
        ("a==1.0", "a==2.0", "a==1.0"),
        ("a~=1.2.3", "b==2.0", "a~=1.2.3"),
    ],
)
def test_a_range_moves_with_the_lock(before: str, lock: str, after: str) -> None:
    assert with_moved_bounds(f'"{before}" [project] "{before}"', lock) == f'"{before}" [project] "{after}"'


def test_only_an_exact_pin_holds_back_the_search_for_newer_releases() -> None:
    wanted = map(Requirement, unbounded(PROJECT))
    assert [one.name for one in wanted if "9999" not in one.specifier] == ["pysyncobj"]


@pytest.mark.slow
def test_every_imported_package_is_declared() -> None:
    """No module relies on a package that is only a transitive dependency."""
    brought_by = packages_distributions()
    wanted = {canonicalize_name(one.name) for one in asked_for("amqp", "aws", "grpc", "mongodb")}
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


def test_the_installer_and_the_image_build_with_the_lock() -> None:
    """Tests that run them offer only the locked wheels, ready built, and so would not notice."""
    installer = text_of(ROOT / "deploy" / "install.sh")
    for variable in ("PIP_CONSTRAINT", "PIP_BUILD_CONSTRAINT"):
        assert re.search(rf'^export .*{variable}="\S+/requirements.txt"', installer, re.MULTILINE)
    assert "pip wheel --use-pep517 " in installer
    commands = re.findall(r"pip (?:install|wheel) .*", text_of(ROOT / "deploy" / "Dockerfile"))
    assert commands
    assert all("--constraint requirements.txt" in one or "--no-index" in one for one in commands)
