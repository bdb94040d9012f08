"""The same seed gives the same trace in every process, so that failures can be reproduced."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
from simulation import recording
from support.repo.source import ROOT

pytestmark = pytest.mark.slow


def trace_of(seed: int, hash_seed: str, *more: str) -> str:
    """The last line of a run in a process of its own: hash of the trace and violations."""
    command = [sys.executable, "-m", "tests.simulation", "--seed", str(seed), *more]
    environ = {**os.environ, "PYTHONHASHSEED": hash_seed}
    ended = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True, check=False)
    lines = [line for line in ended.stdout.splitlines() if line.startswith("trace ")]
    assert lines, ended.stderr
    return lines[-1].split(", CPU")[0]


@pytest.mark.parametrize(
    ("seed", "more"),
    [
        pytest.param(3, (), marks=pytest.mark.full),
        pytest.param(4, ("--peers", "5"), marks=pytest.mark.full),
        (5, ("--ideal", "1")),
    ],
)
def test_a_seed_is_reproducible_in_any_process(seed: int, more: tuple[str, ...]) -> None:
    """Two processes with different hash seeds give the same trace to the last byte."""
    assert trace_of(seed, "1", *more) == trace_of(seed, "424242", *more)


@pytest.mark.full
def test_a_recording_is_reproducible() -> None:
    """So a difference between two recordings is a difference between two versions of the code."""
    recorded = recording.record(1)
    assert sorted(recorded) == ["disk", "http", "messages", "wire"]
    assert {f"GET {path} 200" for path in recording.PATHS} <= set(recorded["http"])
    assert recorded == recording.record(1)
