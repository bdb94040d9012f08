"""The command line of the mutation tests. They fail on unexplained survivors and stale explanations."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Sequence
from typing import Final

import pytest
from hypothesis import Phase, settings
from mutation import survivors
from mutation.bench import Bench
from mutation.mutants import mutants_of
from mutation.targets import ROOT, TESTS, functions_of, own_tests

KILLED: Final = ROOT / "build" / "mutation"
"""Holds, for each file, the names of the mutants that its latest run has killed."""
PYTEST: Final = ("-qq", "--assert=plain", "-pno:cacheprovider", "--randomly-dont-reset-seed")


def main(parser: argparse.ArgumentParser) -> int:
    """Run the command, and return its exit code."""
    parser.add_argument("names", nargs="*", help="such as quorum_loss or ledger/outbox (default: all)")
    parser.add_argument("--own-tests", action="store_true", help="run only the tests named after the files")
    parser.add_argument("--survivors", action="store_true", help="skip the mutants that are already killed")
    arguments = parser.parse_args()
    files = []
    for name in arguments.names or TESTS:
        named = [file for file in TESTS if f"{file}/".startswith(f"{name}/")]
        files += named or parser.error(f"{name} is none of {', '.join(TESTS)}")
    tests = {path for file in files for path in (own_tests(file) if arguments.own_tests else TESTS[file])}
    if not tests:
        parser.error("no tests are named after these files")
    os.chdir(ROOT)
    return pytest.main([*PYTEST, *sorted(tests)], plugins=[Run(files, skips_killed=arguments.survivors)])


class Run:
    """A plugin that tries the mutants in place of pytest's loop over the tests."""

    def __init__(self, files: Sequence[str], *, skips_killed: bool) -> None:
        self._functions = {file: list(functions_of(file)) for file in files}
        self._skips_killed = skips_killed
        self._reasons = survivors.read(survivors.LIST.read_text())

    def pytest_sessionstart(self) -> None:
        """Disable shrinking, which costs a hundred times as much as finding the failure."""
        phases = Phase.explicit, Phase.generate
        settings.register_profile("lean", settings.get_profile("same"), max_examples=60, phases=phases)
        settings.load_profile("lean")

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Leave out the slow tests of a lost majority. Each survivor would run them for half a minute."""
        slow = {item for item in items if item.get_closest_marker("slow") and "/quorum_loss/" in item.nodeid}
        items[:] = (item for item in items if item not in slow)

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        """Mutate the files. Each difference from the list of survivors counts as a failed test."""
        bench = Bench(session, [function for some in self._functions.values() for function in some])
        bench.measure()
        _say("")
        session.testsfailed = sum(self._mutate(bench, file) for file in self._functions)
        _say(f"{session.testsfailed} differences from survivors.txt; {sum(os.times()[:4]):.0f} s of CPU")
        return True

    def _mutate(self, bench: Bench, file: str) -> int:
        """Print the result of one file, and return the number of differences."""
        record = KILLED / f"{file}.txt"
        skipped = set(record.read_text().split() if self._skips_killed and record.exists() else ())
        killed, alive = [], []
        for function in self._functions[file]:
            for mutant in mutants_of(function):
                is_listed = mutant.change in self._reasons
                if mutant.name in skipped or bench.kills(function, mutant.source, is_listed=is_listed):
                    killed.append(mutant.name)
                else:
                    alive.append(mutant.change)
        bench.verify()
        record.parent.mkdir(parents=True, exist_ok=True)
        record.write_text("\n".join(killed))
        reasons = {change: why for change, why in self._reasons.items() if change[0].startswith(f"{file}.")}
        differences = list(survivors.violations(alive, reasons))
        _say(f"{file}: {len(killed)} of {len(killed) + len(alive)} killed", *differences)
        return len(differences)


def _say(*lines: str) -> None:
    sys.stdout.writelines(f"{line}\n" for line in lines)
    sys.stdout.flush()
