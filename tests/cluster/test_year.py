"""A seeded random walk through an operator's year, on three real peers. See docs/internals/testing.md."""

# ruff: noqa: T201 - the steps are the report of a walk

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest
from support.year.walk import Year, new_year, steps_of

SEED = 13
WEEKS = 52


@pytest.mark.full
def test_no_change_lets_in_locks_out_or_loses(tmp_path: Path, measured: Callable[[str], None]) -> None:
    """Alerts, access, faults and history are checked after every step."""
    seed = int(os.environ.get("YEAR_SEED", SEED))
    count = int(os.environ.get("YEAR_STEPS", WEEKS))
    steps, began = steps_of(seed, count), time.monotonic()
    print(f"\nYEAR_SEED={seed} YEAR_STEPS={count}, files and logs in {tmp_path}")
    with new_year(tmp_path, seed) as year:
        for week, step in enumerate((Year.begin, *steps)):
            name = step.__name__.replace("_", " ")
            print(f"{week:2} {time.strftime('%X', time.gmtime())} {name}: ", end="", flush=True)
            print(step(year), flush=True)
            year.check()
    kept = ", ".join(f"{kind} {n}" for kind, n in sorted(Counter(one[0] for one in year.history).items()))
    measured(f"seed {seed}, {count} steps in {time.monotonic() - began:.0f} s; kept: {kept}")
