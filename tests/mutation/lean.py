"""A pytest plugin for mutmut: runs cheap tests first, disables shrinking and records the killing test.

It is loaded only by `-p mutation.lean`. mutmut itself reads pytest's exit code.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from hypothesis import Phase, settings
from mutation.bench import NOTES_VARIABLE

CHEAP_FIRST = ("unit/", "scenarios/", "property/")

# Use the same examples in every run, so that the survivors are reproducible. Skip shrinking, which costs a
# hundred times as much as finding the failure.
settings.register_profile(
    "lean",
    derandomize=True,
    database=None,
    deadline=None,
    max_examples=60,
    phases=(Phase.explicit, Phase.generate),
)
settings.load_profile("lean")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run cheap tests first, because a unit test kills most mutants within milliseconds."""
    items.sort(key=lambda item: (_rank(item.nodeid), item.nodeid))


def _rank(nodeid: str) -> int:
    return next((rank for rank, folder in enumerate(CHEAP_FIRST) if folder in nodeid), len(CHEAP_FIRST))


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Note the test that failed, and under which mutant."""
    notes, mutant = os.environ.get(NOTES_VARIABLE), os.environ.get("MUTANT_UNDER_TEST", "")
    if notes and report.failed and "__mutmut_" in mutant:
        with Path(notes).open("a", encoding="utf-8") as file:
            file.write(f"{mutant}\t{report.nodeid}\n")
