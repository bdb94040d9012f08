"""Prints what finds each planted fault: `python -m tests.planted [NAME ...]`."""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from planted.faults import FAULTS
from planted.score import score


def main() -> int:
    """Print the table; 1 if a fault was missed or its patch is stale."""
    parser = argparse.ArgumentParser(prog="python -m tests.planted", description="Score the planted faults.")
    parser.add_argument("name", nargs="*", help="faults to plant (default: all)")
    parser.add_argument("--jobs", type=int, help="number of processes (default: one for each core)")
    arguments = parser.parse_args()
    names = arguments.name or list(FAULTS)
    if unknown := [name for name in names if name not in FAULTS]:
        parser.error(f"no such fault: {', '.join(unknown)}")
    counts: Counter[str] = Counter()
    with ProcessPoolExecutor(arguments.jobs) as pool:
        for name, (result, detail) in zip(names, pool.map(score, names), strict=True):
            counts[result] += 1
            sys.stdout.write(f"{name:38} {result:9} {detail[:120]}\n")
            sys.stdout.flush()
    sys.stdout.write(f"found {counts['found']} of {len(names)}\n")
    return 1 if counts["MISSED"] or counts["STALE"] else 0


if __name__ == "__main__":
    sys.exit(main())
