"""Tries fresh seeds until the time is up, and saves what fails: `python -m tests.search 30m [KIND ...]`.

The kinds get equal shares of the time. One that has found something stops, because its next finding would
mostly be the same bug. The exit code is 1 after a finding.
"""

from __future__ import annotations

import argparse
import gc
import re
import secrets
import subprocess
import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from functools import partial
from pathlib import Path
from typing import Final

sys.path.insert(0, str(Path(__file__).resolve().parent))

import pytest
from simulation import campaign, outcome, placement, shrink
from simulation.campaign import Family
from support.repo.source import ROOT
from support.walks import saved
from support.walks.kinds import WALKS

SEEDS_BELOW: Final = 10**9
UNITS_S: Final = {"s": 1, "m": 60, "h": 3_600}
WALK_S: Final = 2.0
"""Most walks take milliseconds, so one try runs several."""
NEEDS_S: Final = {"ordinary": 300}
"""A kind whose tries take minutes is not begun with less time left."""


def try_plan(family: Family, seed: int) -> str:
    """Simulate one plan. Like the other tries, it returns the report of a finding, or ""."""
    plan = family.draw(seed)
    try:
        result = outcome.run(plan)
    except Exception:  # noqa: BLE001 - a crash of the simulation is a finding too
        return f"{traceback.format_exc()}saved in {shrink.save(plan, 'exception')}"
    return "" if result.is_good else shrink.report(result)


def try_walks(first: int) -> str:
    """Run one kind of walk, from this seed on."""
    name = list(WALKS)[first % len(WALKS)]
    seed, ends = first, time.monotonic() + WALK_S
    while time.monotonic() < ends:
        try:
            WALKS[name](seed).run()
        except Exception as error:  # noqa: BLE001 - a crash is a finding too
            saved.add(name, seed, repr(error))
            return f"the walk {name} fails with seed {seed}: {error!r}\nsaved in {saved.FILE}"
        seed += 1
    return ""


def try_properties(seed: int) -> str:
    """Run the properties of one file. The profile in conftest.py draws the examples and saves them."""
    tests = sorted(ROOT.glob("tests/**/test_*.py"))
    files = [file for file in tests if re.search(rb"(?m)^ *@(hypothesis\.)?given\(", file.read_bytes())]
    file = files[seed % len(files)]
    command = [sys.executable, "-m", "pytest", "--quiet", "-m", "hypothesis", file]
    fresh = ["--hypothesis-profile=fresh", f"--randomly-seed={seed}"]
    done = subprocess.run([*command, *fresh], cwd=ROOT, capture_output=True, text=True, check=False)
    # A file may have properties only inside other tests, or only long ones.
    if done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
        return ""
    return (
        f"{done.stdout}{done.stderr}failing examples are saved in {ROOT / 'tests/property/examples'}\n"
        f"again: pytest -m hypothesis --hypothesis-profile=saved {file}"
    )


KINDS: Final[dict[str, Callable[[int], str]]] = {
    "ideal": partial(try_plan, Family()),
    "raft": partial(try_plan, Family(level="raft")),
    "five": partial(try_plan, Family(level="raft", peers=5)),
    "together": partial(try_plan, Family(is_together=True)),
    "together-raft": partial(try_plan, Family(level="raft", is_together=True)),
    "placed": partial(try_plan, Family(peers=placement.PEERS, is_together=True, is_placed=True)),
    "lost": partial(try_plan, Family(is_lost=True)),
    "lost-raft": partial(try_plan, Family(level="raft", is_lost=True)),
    "ordinary": partial(try_plan, Family(is_ordinary=True)),
    "walks": try_walks,
    "properties": try_properties,
}


def search(kinds: Sequence[str], duration_s: float, jobs: int) -> int:
    """Print each finding and a summary, and return the exit code. A try that has begun is finished."""
    ends = time.monotonic() + duration_s
    tries, spent_s, findings = Counter[str](), Counter[str](), set[str]()
    running: dict[Future[str], tuple[str, float]] = {}
    with ProcessPoolExecutor(jobs, initializer=gc.freeze) as pool:
        while True:
            left_s = ends - time.monotonic()
            wanted = [kind for kind in kinds if kind not in findings and left_s > NEEDS_S.get(kind, 0)]
            if wanted and len(running) < jobs:
                busy = Counter(kind for kind, _ in running.values())
                kind = min(wanted, key=lambda one: (busy[one], spent_s[one]))
                running[pool.submit(KINDS[kind], secrets.randbelow(SEEDS_BELOW))] = kind, time.monotonic()
                continue
            if not running:
                break
            for done in wait(running, return_when=FIRST_COMPLETED).done:
                kind, began = running.pop(done)
                tries[kind] += 1
                spent_s[kind] += time.monotonic() - began
                if report := done.result():
                    findings.add(kind)
                    _say(f"=== {kind}\n{report}")
    for kind in kinds:
        result = "FOUND" if kind in findings else "nothing found" if tries[kind] else "no time for it"
        _say(f"{kind:14} {tries[kind]:6} tries {spent_s[kind]:6.0f} s  {result}")
    return 1 if findings else 0


def duration(text: str) -> int:
    """The seconds of `90s`, `30m` or `8h`."""
    match = re.fullmatch(r"([1-9]\d*)([smh])", text)
    if match is None:
        raise argparse.ArgumentTypeError(f"{text!r} is not a time such as 90s, 30m or 8h")
    return int(match[1]) * UNITS_S[match[2]]


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def main() -> int:
    """Run the command, and return its exit code."""
    parser = argparse.ArgumentParser(prog="tests/run search", description="Try fresh seeds.")
    parser.add_argument("duration", type=duration, help="such as 90s, 30m or 8h")
    parser.add_argument("kind", nargs="*", help=f"{', '.join(KINDS)} (default: all)")
    parser.add_argument("--jobs", type=int, default=campaign.cores(), help="number of processes")
    arguments = parser.parse_args()
    if unknown := [kind for kind in arguments.kind if kind not in KINDS]:
        parser.error(f"no such kind: {', '.join(unknown)}; there are {', '.join(KINDS)}")
    return search(arguments.kind or list(KINDS), arguments.duration, arguments.jobs)


if __name__ == "__main__":
    sys.exit(main())
