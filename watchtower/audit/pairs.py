"""Searches for pairs of failures in a child process, so that the audit survives a map that is too large."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from typing import Final

import msgspec

from watchtower.core.dependencies.dependency_map import PAIRS_MAX, DependencyMap, Pairs
from watchtower.core.formatting import clean
from watchtower.core.schema.parts import Part
from watchtower.process import end_with, module_command

TIMEOUT_S: Final = 120.0
"""This is far longer than the search needs to reach its own limits."""


def find_pairs(graph: DependencyMap, limit: int = PAIRS_MAX, timeout_s: float = TIMEOUT_S) -> Pairs:
    """Run the search and wait for it. If the child process fails, the result is empty and has the reason."""
    if not graph.groups:
        return Pairs(limit=limit)
    request = msgspec.json.encode((os.getpid(), limit, list(graph.parts.values())))
    try:
        child = subprocess.run(  # noqa: S603 - this module itself
            module_command(__name__), input=request, capture_output=True, timeout=timeout_s, check=True
        )
        return msgspec.json.decode(child.stdout, type=Pairs)
    except subprocess.TimeoutExpired:
        why = f"reached its limit of {timeout_s:g} s"
    except subprocess.CalledProcessError as error:
        code, last_line = error.returncode, error.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        why = f"was killed by signal {-code}" if code < 0 else f"failed: {last_line or f'exit code {code}'}"
    except (OSError, msgspec.DecodeError) as error:
        why = f"failed: {error}"
    return Pairs(is_complete=False, limit=limit, error=clean(why))


def _search() -> None:
    parent_pid, limit, parts = msgspec.json.decode(sys.stdin.buffer.read(), type=tuple[int, int, list[Part]])
    end_with(parent_pid, signal.SIGKILL)
    sys.stdout.buffer.write(msgspec.json.encode(DependencyMap(parts).pairs(limit)))


if __name__ == "__main__":
    _search()
