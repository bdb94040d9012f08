"""The table of speed targets, each row beside an old release in the same run. Exit code 1 on a miss.

    python -m tests.benchmarks speed [PART...] [--baseline RELEASE | --no-baseline] [--rounds 1]

A part is a function that takes the `Run` and yields `Row`s (table.py).
"""

from __future__ import annotations

import argparse
import compileall
import contextlib
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path

from benchmarks import idle_peers, large_file, outage, probe_costs, quorum_loss, sites, storm
from benchmarks.figures import machine
from benchmarks.table import BASELINE, CURRENT, Build, Row, Run, mean_of, numbered
from compat.release import RELEASES

NO_REGRESSION = 1.03
"""The targets are gains over BASELINE. Beside another release, a figure may be this many times the old."""
PARTS: dict[str, Callable[[Run], Iterable[Row]]] = {
    # Storms.
    "storm": storm.one_peer,
    "storm3": storm.three_peers,
    "change": storm.change,
    "alerts": storm.posted_alerts,
    "outage": outage.plain,
    "outage-related": outage.related,
    "no-majority": quorum_loss.rows,
    # Large files.
    "large-file": large_file.rows,
    "adds": large_file.adds,
    "sync": large_file.syncs,
    # Idle peers.
    "idle": idle_peers.rows,
    # Probes.
    "sites": sites.rows,
    "probes": probe_costs.rows,
    "databases": probe_costs.database_rows,
}


def main(arguments: list[str]) -> int:
    """Measure, and print each row as soon as it is known."""
    parser = argparse.ArgumentParser(prog="python -m tests.benchmarks speed")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; all by default")
    releases = [release.name for release in RELEASES if release.code.exists()]
    parser.add_argument("--baseline", choices=releases, default=BASELINE, help="the release to compare with")
    parser.add_argument("--no-baseline", action="store_true", help="measure only the working tree")
    parser.add_argument("--rounds", type=int, default=1, help="repeat each part, and print the means")
    parser.add_argument("--services", type=int, default=10_000, help="the size of storms and large files")
    parser.add_argument("--outage", type=int, default=25_000, help="the number of services in an outage")
    parser.add_argument("--interval", type=int, default=30, help="seconds between the probes of a storm")
    parser.add_argument("--severity", choices=("warning", "critical"), default="warning", help="of a storm")
    parser.add_argument("--keep", action="store_true", help="keep the data and the logs, below --folder")
    parser.add_argument("--folder", type=Path, help="where the data lies; syncs cost there")
    options = parser.parse_args(arguments)
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"no such part: {', '.join(sorted(unknown))}")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    is_missed = False
    folder = tempfile.mkdtemp(prefix="speed-", dir=options.folder)
    with contextlib.ExitStack() as stack:
        if not options.keep:
            stack.callback(shutil.rmtree, folder)
        baseline = None if options.no_baseline else Build.of_release(options.baseline, Path(folder))
        for build in filter(None, (baseline, CURRENT)):
            # An installed package is compiled, so no row should pay for that.
            compileall.compile_dir(build.code / "watchtower", quiet=1)
        _print(f"| work | {options.baseline} | now | target | |\n|---|---|---|---|---|")
        for part in options.parts or PARTS:
            run = Run(options, Path(folder), baseline)
            earlier = [dict(numbered(PARTS[part](run))) for _ in range(options.rounds - 1)]
            for key, last in numbered(PARTS[part](run)):
                row = mean_of([last, *(rows[key] for rows in earlier if key in rows)])
                if row.times and options.baseline != BASELINE:
                    row = replace(row, times=NO_REGRESSION)
                _print(str(row))
                is_missed |= row.result == "missed"
    _print(f"\n{machine()}.")
    return int(is_missed)


def _print(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()
