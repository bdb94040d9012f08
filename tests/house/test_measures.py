"""Tests the code measures on small examples, so that no house rule passes merely because it is broken."""

from __future__ import annotations

import ast

import pytest
from support.repo.measures import (
    FunctionNode,
    cycles,
    has_reason,
    is_broad,
    nesting_of,
    per_process_calls,
    sets_read_in_order,
)


def only_function(code: str) -> FunctionNode:
    """The function that a piece of code consists of."""
    node = ast.parse(code).body[0]
    assert isinstance(node, FunctionNode)
    return node


@pytest.mark.parametrize(
    ("code", "depth"),
    [
        ("def f():\n  return 1", 0),
        ("def f():\n  if a:\n    pass\n  elif b:\n    pass\n  elif c:\n    pass\n  else:\n    pass", 1),
        ("def f():\n  for a in b:\n    if a:\n      while c:\n        pass", 3),
        ("def f():\n  try:\n    pass\n  except OSError:\n    if a:\n      pass\n  finally:\n    pass", 2),
        ("def f():\n  match a:\n    case 1:\n      with b:\n        pass", 2),
        ("def f():\n  if a:\n    pass\n  else:\n    if b:\n      pass\n    c()", 2),
        ("def f():\n  if a:\n    def g():\n      if b:\n        pass", 1),
    ],
)
def test_nesting_counts_blocks(code: str, depth: int) -> None:
    """Blocks within blocks count; elif and a function of its own do not."""
    assert nesting_of(only_function(code).body) == depth


@pytest.mark.parametrize(
    "code",
    [
        "for a in {1, 2}:\n  pass",
        "b = list(set(a))",
        "b = ','.join({x for x in a})",
        "b = [x for x in set(a) | c]",
        "b = [*frozenset(a)]",
        "def f(a):\n  b = set(a)\n  for c in b:\n    pass",
    ],
)
def test_a_set_read_in_order_is_found(code: str) -> None:
    """Loops, lists, joins and unpacking of a set are found, also by way of a local name."""
    assert list(sets_read_in_order(ast.parse(code)))


@pytest.mark.parametrize(
    "code",
    [
        "for a in sorted({1, 2}):\n  pass",
        "b = any(x for x in set(a))",
        "b = len(set(a))",
        "b = {x for x in set(a)}",
        "def f(a):\n  b = set(a)\n\ndef g(b):\n  for c in b:\n    pass",
    ],
)
def test_a_set_without_order_passes(code: str) -> None:
    """Sorting, counting and asking for membership are what sets are for."""
    assert not list(sets_read_in_order(ast.parse(code)))


@pytest.mark.parametrize(
    ("comment", "enough"),
    [
        ("", False),
        ("# noqa: S104", False),
        ("# noqa: S104, E501", False),
        ("# type: ignore[attr-defined]", False),
        ("# noqa: BLE001 - task root, logs and counts", True),
        ("# type: ignore[attr-defined]  # private name of the library", True),
        ("# task root: logs and counts", True),
    ],
)
def test_a_reason_is_more_than_error_codes(comment: str, enough: bool) -> None:
    assert has_reason(comment) is enough


@pytest.mark.parametrize(
    ("caught", "broad"),
    [
        ("except:", True),
        ("except Exception:", True),
        ("except (OSError, BaseException):", True),
        ("except OSError:", False),
    ],
)
def test_every_form_of_a_broad_handler_is_found(caught: str, broad: bool) -> None:
    tree = ast.parse(f"try:\n  pass\n{caught}\n  pass")
    (handler,) = (node for node in ast.walk(tree) if isinstance(node, ast.ExceptHandler))
    assert is_broad(handler) is broad


def test_every_cycle_is_found() -> None:
    """Two separate cycles are both named, and a graph without any names none."""
    assert len(list(cycles({"a": {"b"}, "b": {"a"}, "c": {"d"}, "d": {"c"}}))) == 2
    assert not list(cycles({"a": {"b", "c"}, "b": {"c"}, "c": set()}))


def test_calls_that_differ_between_processes_are_found() -> None:
    """A clock and hash() are found; a __hash__ method may use hash()."""
    assert list(per_process_calls(ast.parse("a = datetime.now()\nb = hash(a)"))) == [1, 2]
    assert not list(per_process_calls(ast.parse("class A:\n  def __hash__(self):\n    return hash(1)")))
