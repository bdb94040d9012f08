"""Project rules that no linter checks. Each is one test that lists every violation.

tests/support/repo/source.py reads the files, and import-linter checks the imports. Patterns contain a
character class so that they do not match this file.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from support.repo.measures import IGNORE, cycles, has_reason, is_broad, per_process_calls, sets_read_in_order
from support.repo.source import (
    Function,
    comments,
    functions,
    imports,
    module_of,
    nodes_of,
    python_files,
    refuse,
    text_files,
    text_of,
    tree_of,
    where,
)

NESTING_P95 = 3
NESTING = 4

ALERT_PATH = ("core/alerting", "core/ledger", "core/quorum_loss", "core/verdicts", "notify", "peer")
SEARCHES = ("startswith", "endswith", "partition", "rpartition", "find", "index")

UNFINISHED = re.compile(r"TO[D]O|FIX[M]E|\bXX[X]\b|NotImplemented[E]rror")


def all_functions() -> list[Function]:
    """Every function of the package."""
    return [function for path in python_files("watchtower") for function in functions(path)]


def test_functions_are_flat() -> None:
    """19 of 20 functions of the package nest at most 3 blocks, and none more than 4."""
    nests = {function.place: function.nesting for function in all_functions()}
    over = {place: depth for place, depth in nests.items() if depth > NESTING_P95}
    limit = NESTING if len(over) <= 0.05 * len(nests) else NESTING_P95
    refuse((f"{place}: {depth}" for place, depth in over.items() if depth > limit), f"over {limit} blocks")


def test_there_are_no_import_cycles() -> None:
    files = python_files("watchtower")
    known = frozenset(module_of(path) for path in files)
    graph = {module_of(path): set(imports(path, known)) - {module_of(path)} for path in files}
    refuse(cycles(graph), "import cycles")


def test_a_broad_except_says_why() -> None:
    """`except Exception` carries on its own line the reason why everything is caught there."""
    offenders = (
        offender for path in python_files("watchtower", "tests") for offender in unexplained_handlers(path)
    )
    refuse(offenders, "broad except without a comment that names the reason")


def unexplained_handlers(path: Path) -> Iterator[str]:
    """Places of broad handlers whose own line has no comment, or one without a reason."""
    if "except" not in text_of(path):
        return
    for node in nodes_of(path):
        if not isinstance(node, ast.ExceptHandler) or not is_broad(node):
            continue
        if not has_reason(comments(path).get(node.lineno, "")):
            yield where(path, node.lineno)


def test_every_ignore_carries_a_reason() -> None:
    """Each noqa and each ignored type error says why, on the same line."""
    refuse(
        (
            f"{where(path, line)}: {comment}"
            for path in python_files("watchtower", "tests")
            if IGNORE.search(text_of(path))
            for line, comment in comments(path).items()
            if IGNORE.search(comment) and not has_reason(comment)
        ),
        "ignores without a reason",
    )


def test_every_module_has_a_docstring() -> None:
    """Every file but an `__init__` says what it is for."""
    files = [path for path in python_files("watchtower", "tests") if path.name != "__init__.py"]
    refuse(
        (where(path) for path in files if not ast.get_docstring(tree_of(path))), "files without a docstring"
    )


def test_no_test_folder_is_a_package() -> None:
    """Test files are imported by their paths."""
    packages = [where(path) for path in python_files("tests") if path.name == "__init__.py"]
    refuse(packages, "__init__.py files below tests/")


def lines_with(pattern: re.Pattern[str], files: Iterable[Path]) -> Iterator[str]:
    """Every line of the files in which the pattern is found, with its place."""
    for path in files:
        for number, line in enumerate(text_of(path).splitlines(), 1):
            if pattern.search(line):
                yield f"{where(path, number)}: {line.strip()[:100]}"


def test_nothing_is_left_for_later() -> None:
    """No file holds a note about unfinished work."""
    refuse(lines_with(UNFINISHED, text_files()), "notes about unfinished work")


def test_core_never_reads_a_set_in_order() -> None:
    """The core never iterates over a set: its order differs between processes, and peers would diverge."""
    refuse(
        {
            where(path, line)
            for path in python_files("watchtower/core")
            for line in sets_read_in_order(tree_of(path))
        },
        "iteration over a set in the core (sort it first)",
    )


def test_core_reads_no_clock_and_calls_no_hash() -> None:
    """The core calls no now(), today(), id() or hash(), which differ between processes; __hash__ may."""
    refuse(
        (
            where(path, line)
            for path in python_files("watchtower/core")
            for line in per_process_calls(tree_of(path))
        ),
        "clocks and per-process values in the core",
    )


def test_a_message_is_worded_without_the_ledger() -> None:
    """Only facts.py reads the State for a message. `render` takes it, and only passes it on."""
    wording = {
        "render",
        "incidents",
        "digests",
        "statuspage",
        "alertmanager",
        "wording",
        "handling",
        "message",
    }
    paths = [path for path in python_files("watchtower/notify") if path.stem in wording]
    assert len(paths) == len(wording)
    refuse(
        (where(path, line) for path in paths for line in uses_of_state(path)),
        "the ledger is read outside notify/messages/facts.py (add a field to its records)",
    )


def uses_of_state(path: Path) -> Iterator[int]:
    """The lines that name the type State, except in the function `render`."""
    for statement in tree_of(path).body:
        if isinstance(statement, ast.FunctionDef) and statement.name == "render":
            continue
        for node in ast.walk(statement):
            if isinstance(node, ast.Name) and node.id == "State":
                yield node.lineno


def test_one_method_is_replicated() -> None:
    """Only one method is replicated, so every entry takes the same path."""
    found = [
        where(path, node.lineno)
        for path in python_files("watchtower")
        for node in nodes_of(path)
        if isinstance(node, ast.FunctionDef)
        and any("replicated" in ast.unparse(d) for d in node.decorator_list)
    ]
    refuse(found if len(found) > 1 else [], "more than one replicated method")


def _is_prose(node: ast.expr) -> bool:
    """True for a constant of core/phrases.py, or a literal of several words."""
    if isinstance(node, ast.Tuple | ast.Set | ast.List):
        return any(map(_is_prose, node.elts))
    if isinstance(node, ast.JoinedStr):
        return any(map(_is_prose, node.values))
    if isinstance(node, ast.Attribute):
        return ast.unparse(node.value) == "phrases" and node.attr.isupper()
    return isinstance(node, ast.Constant) and bool(re.search(r"[a-z]{2} | [a-z]{2}", str(node.value)))


def _searches_prose(node: ast.AST) -> bool:
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.args:
        return node.func.attr in SEARCHES and _is_prose(node.args[0])
    return isinstance(node, ast.Compare) and any(map(_is_prose, (node.left, *node.comparators)))


def test_doctor_reads_no_prose() -> None:
    nodes = ((path, node) for path in python_files("watchtower/doctor") for node in nodes_of(path))
    refuse(
        (where(path, node.lineno) for path, node in nodes if _searches_prose(node)),
        "places that look for words in a text",
    )


def test_no_decision_on_the_alert_path_reads_prose() -> None:
    """Only core/phrases.py looks for words in a text, so that all other text may be reworded."""
    files = (path for folder in ALERT_PATH for path in python_files(f"watchtower/{folder}"))
    refuse(
        (
            where(path, node.lineno)
            for path in files
            for node in ast.walk(tree_of(path))
            if _searches_prose(node)
        ),
        "places that look for words in a text",
    )
