"""The command line of the mutation tests. They fail on unexplained survivors and stale explanations."""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

from mutation import bench, survivors
from mutation.bench import Ran


def main(parser: argparse.ArgumentParser) -> int:
    """Run the command, and return its exit code."""
    parser.add_argument("--jobs", type=int, default=1, help="so many processes (default: 1)")
    parser.add_argument("--keep", type=Path, help="mutate in this folder and leave it, for `mutmut show`")
    arguments = parser.parse_args()
    if not bench.MUTMUT.exists():
        parser.error("mutmut is not installed: pip install -e '.[test,mutation]'")
    with tempfile.TemporaryDirectory() as scratch:
        folder = arguments.keep or Path(scratch)
        folder.mkdir(parents=True, exist_ok=True)
        ran = bench.run(folder.resolve(), arguments.jobs)
        problems = list(_problems(folder.resolve(), ran))
    _say(_table(ran))
    _say(problems)
    _say([_verdict(ran, explained=not problems)])
    _say([f"CPU {bench.children_cpu_s():.0f} s, of which mutmut's run {ran.cpu_s:.0f} s"])
    return 1 if problems else 0


def _table(ran: Ran) -> Iterator[str]:
    """For each file, how many mutants were killed, and by the tests of which folders."""
    for name in (path.rpartition("/")[2] for path in bench.FILES):
        mutants = [mutant for mutant in ran.mutants if mutant.place.startswith(f"{name}.")]
        killers = Counter(
            mutant.killer.rpartition("::")[0].rpartition("/")[0] or "timeout"
            for mutant in mutants
            if mutant.is_killed
        )
        by = ", ".join(f"{folder} {count}" for folder, count in killers.most_common())
        yield f"{name:20} {killers.total()}/{len(mutants)} {by}"


def _problems(folder: Path, ran: Ran) -> Iterator[str]:
    alive = [mutant for mutant in ran.mutants if not mutant.is_killed]
    changes = {mutant.name: (mutant.place, *bench.change(folder, mutant)) for mutant in alive}
    yield from survivors.violations(changes, survivors.read(survivors.LIST.read_text()))


def _verdict(ran: Ran, *, explained: bool) -> str:
    killed = sum(mutant.is_killed for mutant in ran.mutants)
    alive = len(ran.mutants) - killed
    end = "all explained" if explained else "NOT ALL EXPLAINED"
    return f"mutmut: {len(ran.mutants)} mutants, {killed} killed, {alive} survivors, {end}"


def _say(lines: Iterable[str]) -> None:
    for line in lines:
        sys.stdout.write(f"{line}\n")
    sys.stdout.flush()
