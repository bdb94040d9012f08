"""Finds the test that kills a mutant, within one session of pytest.

The tests run once to show which functions each of them calls. Every mutant then gets a forked process, which
replaces the function's code and runs its callers until one fails. mutmut's own runner would collect the tests
again for every mutant, and cannot replace a property.
"""

from __future__ import annotations

import ast
import gc
import importlib
import os
import resource
import signal
import time
from collections.abc import Iterable, Sequence
from itertools import pairwise
from multiprocessing.sharedctypes import RawValue
from types import FunctionType
from typing import Final

import pytest
from _pytest.runner import runtestprotocol
from mutation.targets import CORE, TESTS, Function, own_tests

SLOWDOWN_MAX: Final = 5
GRACE_S: Final = 1.0
"""A test may use this much CPU time, plus SLOWDOWN_MAX times its usual time. Load does not change that."""
MEMORY_MAX_BYTES: Final = 4 * 2**30
_PASSED, _FAILED, _BROKEN = range(3)


class Bench:
    """Runs the collected tests on changed functions. Call `measure` first, and `verify` after `kills`."""

    def __init__(self, session: pytest.Session, functions: Sequence[Function]) -> None:
        self._session = session
        self._loaded = _loaded(functions)
        self._callers: dict[str, list[pytest.Item]] = {function.place: [] for function in functions}
        self._cpu_s: dict[pytest.Item, float] = {}
        self._killers: dict[pytest.Item, None] = {}

    def measure(self) -> None:
        """Run all tests, and record what they call and cost."""
        called: set[str] = set()
        for function, loaded in self._loaded.items():
            tree = ast.parse(function.source)
            tree.body[0].body[:0] = ast.parse(f"__called__.add({function.place!r})").body
            loaded.__globals__["__called__"] = called
            _replace_code(loaded, ast.unparse(tree))
        for test, following in pairwise([*self._session.items, None]):
            called.clear()
            before_s = time.process_time()
            test.ihook.pytest_runtest_protocol(item=test, nextitem=following)
            self._cpu_s[test] = time.process_time() - before_s
            for place in called:
                self._callers[place].append(test)
        if self._session.testsfailed:
            raise self._session.Failed("tests fail without a mutant")
        for function in self._loaded:
            own = tuple(own_tests(function.file))
            callers = self._callers[function.place]
            callers[:] = [test for test in callers if test.nodeid.startswith(TESTS[function.file])]
            callers.sort(key=lambda test: (not test.nodeid.startswith(own), self._cpu_s[test]))
        self._session.config.pluginmanager.register(_ExitAtFailure())
        gc.freeze()

    def kills(self, function: Function, source: str, *, is_listed: bool) -> bool:
        """True if a test fails or does not end when the function has this source.

        A listed survivor gets only the file's own tests. All others would take ten seconds for each.
        """
        callers, own = self._callers[function.place], tuple(own_tests(function.file))
        tests = [test for test in callers if test.nodeid.startswith(own)] if is_listed and own else callers
        killer = self._first_failure(tests, [(function, source)])
        if killer:
            # The next mutant is probably on the same line.
            callers.sort(key=lambda test: test is not killer)
            self._killers[killer] = None
        return killer is not None

    def verify(self) -> None:
        """Fail if a test has killed mutants only because it cannot be repeated."""
        if test := self._first_failure(list(self._killers), []):
            raise self._session.Failed(f"{test.nodeid} fails without a mutant when it is repeated")
        self._killers.clear()

    def _first_failure(
        self, tests: Sequence[pytest.Item], changes: Iterable[tuple[Function, str]]
    ) -> pytest.Item | None:
        running = RawValue("i")
        if (child := os.fork()) == 0:
            try:
                resource.setrlimit(resource.RLIMIT_AS, (MEMORY_MAX_BYTES, MEMORY_MAX_BYTES))
                for function, source in changes:
                    _replace_code(self._loaded[function], source)
                for index, (test, following) in enumerate(pairwise([*tests, None])):
                    running.value = index
                    signal.setitimer(signal.ITIMER_PROF, GRACE_S + SLOWDOWN_MAX * self._cpu_s[test])
                    runtestprotocol(test, log=False, nextitem=following)
                os._exit(_PASSED)
            finally:
                os._exit(_BROKEN)
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        if code not in (_PASSED, _FAILED, -signal.SIGPROF):
            raise self._session.Failed(f"the tests ended with {code} for {changes}")
        return None if code == _PASSED else tests[running.value]


class _ExitAtFailure:
    """A plugin that ends the process before pytest formats a failure, which costs more than most tests."""

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> None:
        if call.excinfo:
            os._exit(_FAILED)


def _loaded(functions: Sequence[Function]) -> dict[Function, FunctionType]:
    """The function objects. The garbage collector finds them behind any decorator."""
    for function in functions:
        importlib.import_module(f"watchtower.core.{function.file.replace('/', '.')}")
    gc.unfreeze()
    objects = (one for one in gc.get_objects() if type(one) is FunctionType)
    known = {(one.__code__.co_filename, one.__code__.co_qualname): one for one in objects}
    gc.freeze()
    return {function: known[f"{CORE / function.file}.py", function.name] for function in functions}


def _replace_code(loaded: FunctionType, source: str) -> None:
    """Change the function in place, so that every reference to it sees the change."""
    defined: dict[str, FunctionType] = {}
    module = f"from __future__ import annotations\n{source}"
    exec(module, loaded.__globals__, defined)  # noqa: S102 - the source is our own
    for name in ("__code__", "__defaults__", "__kwdefaults__"):
        setattr(loaded, name, getattr(defined[loaded.__name__], name))
