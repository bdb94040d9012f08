"""Moves every dependency to its newest release: `python -m tests.newest`.

A new environment gets the newest of everything, whatever the bounds in pyproject.toml say, and all tests
run in it. When they pass, the bounds and requirements.txt stay moved, to be committed. Else both are put
back, and each release that breaks a test on its own is named. What is pinned with `==` is moved by hand.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
import venv
from collections.abc import Iterable, Iterator
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

ROOT = Path(__file__).resolve().parent.parent
GROUPS = ("quick", "rest")
PROJECT, LOCK = ROOT / "pyproject.toml", ROOT / "requirements.txt"
EXTRAS = ("amqp", "aws", "grpc", "mongodb", "docs", "test", "lint")
BOUND = re.compile(r"(?P<name>[\w.-]+)(?:~=[\d.]+|>=(?P<floor>[\d.]+),<(?P<ceiling>[\d.]+))")
LOCKED = re.compile(r"^([\w.-]+)==([\w.+!-]+)", re.MULTILINE)


def main() -> int:
    """Move all, test, and keep it or put it back; 0 when everything passes on its newest release."""
    kept = {path: path.read_text(encoding="utf-8") for path in (PROJECT, LOCK)}
    old, is_good = versions(kept[LOCK]), False
    try:
        with tempfile.TemporaryDirectory() as folder:
            bench = Bench(Path(folder))
            bench.move("--upgrade")
            moved = {name: new for name, new in versions(LOCK.read_text()).items() if old.get(name) != new}
            told = {name: f"{name} {old.get(name, '(new)')} -> {new}" for name, new in moved.items()}
            print("\n".join(told.values()) or "every release is the newest already", flush=True)
            failed = bench.failed(GROUPS)
            is_good = not failed
            for name in told if failed else ():
                put_back(kept)
                bench.move("--upgrade-package", name)
                if bench.failed(failed, again=True):
                    print(f"BREAKS {told[name]}", flush=True)
    finally:
        if not is_good:
            put_back(kept)
    print("moved: commit pyproject.toml and requirements.txt" if is_good else f"FAILED {', '.join(failed)}")
    return 0 if is_good else 1


def put_back(kept: dict[Path, str]) -> None:
    """The files as they were."""
    for path, text in kept.items():
        path.write_text(text, encoding="utf-8")


class Bench:
    """An environment of its own, and what failed in it."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._python = folder / "venv" / "bin" / "python"
        venv.create(folder / "venv", with_pip=True)
        self._run("-m", "pip", "install", "--quiet", "uv")

    def move(self, *which: str) -> None:
        """Lock `which` releases at their newest, and the bounds with them; tests/run installs them."""
        project = tomllib.loads(PROJECT.read_text(encoding="utf-8"))["project"]
        (self._folder / "wanted.in").write_text("\n".join(unbounded(project)))
        oldest = project["requires-python"].removeprefix(">=")
        self._run(
            *("-m", "uv", "pip", "compile", "--quiet", "--universal", "--python-version", oldest, *which),
            *("--no-annotate", "--custom-compile-command", "python -m tests.newest"),
            *("--output-file", str(LOCK), str(self._folder / "wanted.in")),
        )
        moved = with_moved_bounds(PROJECT.read_text(encoding="utf-8"), LOCK.read_text(encoding="utf-8"))
        PROJECT.write_text(moved, encoding="utf-8")

    def failed(self, groups: Iterable[str], *, again: bool = False) -> list[str]:
        """Those groups of tests/run that fail; `again` runs only the tests that failed the first time."""
        cache = self._folder / "cache"
        if again:
            cache = Path(shutil.copytree(cache, self._folder / "again", dirs_exist_ok=True))
        options = f"-o cache_dir={cache}" + (" --last-failed" if again else "")
        environ = {**os.environ, "PYTEST_ADDOPTS": options, "WATCHTOWER_TEST_ENV": str(self._folder / "venv")}
        return [
            group
            for group in groups
            if subprocess.run([ROOT / "tests" / "run", group], env=environ, check=False).returncode
        ]

    def _run(self, *arguments: str) -> None:
        if subprocess.run([self._python, *arguments], cwd=ROOT, check=False).returncode:
            raise SystemExit(f"failed: python {' '.join(arguments)}")


def unbounded(project: dict[str, object]) -> Iterator[str]:
    """What the project asks for, in any release where a bound is all that it says."""
    extras = project["optional-dependencies"]
    for line in (*project["dependencies"], *(one for extra in EXTRAS for one in extras[extra])):
        wanted = Requirement(line)
        if wanted.name != project["name"]:
            yield BOUND.sub(r"\g<name>", line)


def with_moved_bounds(text: str, lock: str) -> str:
    """pyproject.toml with each range at its locked version. That of the build system stays."""
    build_system, heading, project = text.partition("[project]")
    return build_system + heading + BOUND.sub(lambda found: bound(found, lock), project)


def bound(found: re.Match[str], lock: str) -> str:
    """A requirement that begins at the locked version, and reaches as far beyond it as it did before."""
    name = found["name"]
    # The lock may have several versions, for different Pythons.
    locked = [numbers(version) for one, version in LOCKED.findall(lock) if one == canonicalize_name(name)]
    if not locked:
        return found[0]
    floor = ".".join(map(str, min(locked)))
    if not found["ceiling"]:
        return f"{name}~={floor}"
    place = found["ceiling"].count(".")
    reach = numbers(found["ceiling"])[place] - numbers(found["floor"])[place]
    newest = max(locked)
    ceiling = ".".join(map(str, (*newest[:place], newest[place] + reach)))
    return f"{name}>={floor},<{ceiling}"


def numbers(version: str) -> tuple[int, ...]:
    """Major, minor and patch number."""
    return (*Version(version).release, 0, 0)[:3]


def versions(lock: str) -> dict[str, str]:
    """The packages of a lock by their names."""
    return dict(LOCKED.findall(lock))


if __name__ == "__main__":
    sys.exit(main())
