"""The project's files as the house test reads them: text, comments, syntax trees, functions, imports.

The rules that apply to them are in tests/house/test_rules.py.
"""

from __future__ import annotations

import ast
import io
import re
import shlex
import tokenize
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import click
from support.repo.measures import FunctionNode, nesting_of

ROOT = Path(__file__).resolve().parents[3]
TREES = ("watchtower", "tests", "docs", "deploy", ".ci")
TOP_FILES = ("README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "pyproject.toml")
TEXT = {
    ".py",
    ".md",
    ".toml",
    ".yaml",
    ".yml",
    ".html",
    ".css",
    ".js",
    ".json",
    ".service",
    ".txt",
    ".sh",
    "",
}


@dataclass(frozen=True)
class Function:
    """The location of a function and its deepest nesting."""

    place: str
    node: FunctionNode
    nesting: int


@cache
def text_files() -> tuple[Path, ...]:
    """Every text file of the project, caches and hidden folders aside."""
    found = [ROOT / name for name in TOP_FILES if (ROOT / name).exists()]
    for tree in TREES:
        found.extend(
            path
            for path in (ROOT / tree).rglob("*")
            if path.is_file() and path.suffix in TEXT and not is_hidden(path.relative_to(ROOT / tree))
        )
    return tuple(sorted(found))


def is_hidden(path: Path) -> bool:
    """Whether a relative path leads through a cache or a hidden folder."""
    return any(part.startswith(".") or part == "__pycache__" for part in path.parts)


@cache
def python_files(*trees: str) -> tuple[Path, ...]:
    """The Python files below the given folders of the project."""
    roots = [ROOT / tree for tree in trees]
    return tuple(
        path
        for path in text_files()
        if path.suffix == ".py" and any(path.is_relative_to(root) for root in roots)
    )


def where(path: Path, line: int | None = None) -> str:
    """A location that an editor can open, such as `watchtower/app.py:12`."""
    return str(path.relative_to(ROOT)) + (f":{line}" if line else "")


@cache
def text_of(path: Path) -> str:
    return path.read_text(encoding="utf-8")


@cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(text_of(path), filename=str(path))


@cache
def nodes_of(path: Path) -> tuple[ast.AST, ...]:
    return tuple(ast.walk(tree_of(path)))


@cache
def comments(path: Path) -> dict[int, str]:
    """The comments of a Python file by line number; strings are not comments."""
    tokens = tokenize.generate_tokens(io.StringIO(text_of(path)).readline)
    return {token.start[0]: token.string for token in tokens if token.type == tokenize.COMMENT}


def functions(path: Path) -> Iterator[Function]:
    """Every function and method of a Python file, nested ones too."""
    for node in nodes_of(path):
        if isinstance(node, FunctionNode):
            place = f"{where(path, node.lineno)} {node.name}"
            yield Function(place, node, nesting_of(node.body))


def module_of(path: Path) -> str:
    """Dotted name of a file below the root; a package's `__init__` carries the package's name."""
    parts = path.relative_to(ROOT).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def imports(path: Path, known: frozenset[str]) -> Iterator[str]:
    """Modules among `known` that a file imports, anywhere in it."""
    for node in nodes_of(path):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names if alias.name in known)
        elif isinstance(node, ast.ImportFrom) and node.module:
            for alias in node.names:
                inner = f"{node.module}.{alias.name}"
                if (found := inner if inner in known else node.module) in known:
                    yield found


def refuse(offenders: Iterable[str], rule: str) -> None:
    """Fail with the rule and every offender; a clean list passes."""
    listed = sorted(offenders)
    assert not listed, f"{rule}:\n  " + "\n  ".join(listed)


# ---- Parsing the `watchtower` command lines in documents, units and images

FENCE = re.compile(r"^ *```(?P<language>\w*)\n(?P<code>.*?)^ *```", re.MULTILINE | re.DOTALL)
CALL = re.compile(r"(?:^|\s|bin/)watchtower (?!watchtower )(?P<rest>(?:[a-z-]|--).*)$")
ENDS = re.compile(r"\s(?:[|&;#>].*|\\)$")


def calls_in_document(text: str) -> Iterator[list[str]]:
    """Arguments of each `watchtower ...` call in the shell blocks of a Markdown document."""
    for block in FENCE.finditer(text):
        if block["language"] in ("", "console", "sh", "bash", "shell"):
            yield from calls_in_script(block["code"])


def calls_in_script(text: str) -> Iterator[list[str]]:
    """Arguments of each `watchtower ...` call in lines of a shell script, up to the next command."""
    for line in text.replace("\\\n", " ").splitlines():
        if not line.lstrip().startswith(("scp ", "helm ")) and (found := CALL.search(line)):
            yield shlex.split(ENDS.sub("", re.split(r"\s(?:&&|\|\||[|;#>])", found["rest"])[0]))


def unknown_words(arguments: list[str], root: click.Command) -> list[str]:
    """Verbs and options of one call that the command line does not have; empty when all are known."""
    command = root
    for number, word in enumerate(arguments):
        if word.startswith("--"):
            known = {name for option in command.params for name in option.opts + option.secondary_opts}
            if word.partition("=")[0] not in known | {"--help"}:
                return arguments[: number + 1]
        elif isinstance(command, click.Group):
            if word not in command.commands:
                return arguments[: number + 1]
            command = command.get_command(click.Context(command), word)
    return []
