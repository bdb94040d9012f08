"""The files that are mutated, their functions, and the tests that must notice a change."""

from __future__ import annotations

import ast
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from msgspec import Struct

ROOT: Final = Path(__file__).resolve().parent.parent.parent
CORE: Final = ROOT / "watchtower" / "core"

# The random walks are left out, because they take too long for each mutant.
_LEDGER_TESTS: Final = (
    "tests/unit/core",
    "tests/scenarios",
    "tests/property/core/verdicts/test_quorum.py",
    "tests/property/core/ledger/test_state_machine.py",
    "tests/property/core/test_decide.py",
)
TESTS: Final = {
    "ledger/state_machine": _LEDGER_TESTS,
    "ledger/outbox": _LEDGER_TESTS,
    "ledger/decisions": _LEDGER_TESTS,
    "ledger/pruning": _LEDGER_TESTS,
    "ledger/incidents": _LEDGER_TESTS,
    "verdicts/quorum": _LEDGER_TESTS,
    **{
        str(path.relative_to(CORE).with_suffix("")): ("tests/unit/core/quorum_loss",)
        for path in sorted(CORE.glob("quorum_loss/**/*.py"))
        if path.stem != "__init__"
    },
}
"""The tests of each mutated file."""


class Function(Struct, frozen=True):
    """A function or a method. `source` omits its decorators, because mutmut skips decorated functions."""

    file: str
    name: str
    source: str

    @property
    def place(self) -> str:
        """Its name in the list of survivors."""
        return f"{self.file}.{self.name}"


def functions_of(file: str) -> Iterator[Function]:
    """Yield the functions and methods of a file. A nested function is a part of the outer one."""
    text = (CORE / f"{file}.py").read_text()
    lines = text.splitlines(keepends=True)
    for outer in ast.parse(text).body:
        prefix, nodes = (f"{outer.name}.", outer.body) if isinstance(outer, ast.ClassDef) else ("", [outer])
        for node in nodes:
            if isinstance(node, ast.FunctionDef):
                source = textwrap.dedent("".join(lines[node.lineno - 1 : node.end_lineno]))
                yield Function(file, prefix + node.name, source)


def own_tests(file: str) -> list[str]:
    """The unit tests that are named after the file."""
    folder, _, name = file.rpartition("/")
    paths = (f"tests/unit/core/{folder}/test_{name}{suffix}.py" for suffix in ("", "_edges"))
    return [path for path in paths if (ROOT / path).exists()]
