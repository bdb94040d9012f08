"""Runs the table of host faults and prints it as Markdown: `python -m tests.host_faults [CELL...]`."""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatch
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from host_faults.cell import refusal, run
from host_faults.judging import Result
from host_faults.table import CELLS, FAILS, HANGS, MEANINGLESS, ROWS, SLOW, Cell

CAUSE_CHARACTERS_MAX = 140


def main() -> int:
    """Run the chosen cells; 1 if any has failed."""
    parser = argparse.ArgumentParser(prog="python -m tests.host_faults", description=__doc__)
    parser.add_argument("cells", nargs="*", default=["*"], help="such as disk, disk/hangs or '*/all'")
    parser.add_argument("--list", action="store_true", help="only name the cells")
    parser.add_argument("--jobs", type=int, default=4, help="how many cells run side by side")
    parser.add_argument("--quick", action="store_true", help="end a cell once the alert and the cause are in")
    parser.add_argument("--keep", type=Path, help="a new folder for the logs and messages of each cell")
    options = parser.parse_args()
    if unknown := [pattern for pattern in options.cells if not _matching(pattern)]:
        parser.error(f"no cell matches {', '.join(unknown)}")
    cells = [CELLS[name] for name in dict.fromkeys(name for one in options.cells for name in _matching(one))]
    if options.list:
        sys.stdout.writelines(f"{cell.name}: {cell.description}\n" for cell in cells)
        return 0
    if options.keep and options.keep.exists():
        parser.error(f"{options.keep} exists")
    with tempfile.TemporaryDirectory() as scratch, ThreadPoolExecutor(options.jobs) as pool:
        folder = options.keep or Path(scratch)
        results = list(pool.map(lambda cell: _run(cell, folder.resolve(), is_quick=options.quick), cells))
    sys.stdout.writelines(f"{line}\n" for line in _markdown(dict(zip(cells, results, strict=True))))
    return int(any(result.violations for result in results))


def _matching(pattern: str) -> list[str]:
    return [name for name in CELLS if fnmatch(name, pattern) or fnmatch(name, f"{pattern}/*")]


def _run(cell: Cell, parent: Path, *, is_quick: bool) -> Result:
    """Run a cell and report it at once, since a run may be killed."""
    if why := refusal(cell):
        return Result(violations=[why])
    folder = parent / cell.name.replace("/", "_")
    result = run(cell, folder, is_quick=is_quick)
    seen = (folder / "seen.txt").read_text() if result.violations else ""
    sys.stderr.write(f"{cell.name}: {_alert(result)}; {_verdict(result)}\n{seen}")
    return result


def _markdown(results: dict[Cell, Result]) -> Iterator[str]:
    yield "| waits for | it | fault | on | alert | cause named | result |"
    yield "|---|---|---|---|---|---|---|"
    for row in (row for row in ROWS if any(cell.row == row for cell in results)):
        for column in (FAILS, HANGS, SLOW):
            for cell, result in results.items():
                if (cell.row, cell.column) == (row, column):
                    cause = result.cause[:CAUSE_CHARACTERS_MAX].replace("|", "\\|")
                    texts = (
                        row,
                        column,
                        cell.description,
                        cell.where,
                        _alert(result),
                        cause,
                        _verdict(result),
                    )
                    yield f"| {' | '.join(texts)} |"
            for one in MEANINGLESS:
                if (one.row, one.column) == (row, column):
                    yield f"| {row} | {column} | has no meaning: {one.reason} | | | | |"


def _alert(result: Result) -> str:
    parts = ["none" if result.alert_s is None else f"{result.alert_s:.0f} s"]
    if result.is_unconfirmed:
        parts.append("unconfirmed")
    if result.last_ping_s is not None:
        parts.append(f"no ping after {result.last_ping_s:.0f} s")
    return ", ".join(parts)


def _verdict(result: Result) -> str:
    return f"FAILED: {', '.join(result.violations)}" if result.violations else "passed"


if __name__ == "__main__":
    sys.exit(main())
