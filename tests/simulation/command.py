"""The simulation's command-line options and output."""

from __future__ import annotations

import argparse
import gc
import sys
from collections.abc import Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from itertools import islice
from pathlib import Path

from msgspec.structs import replace
from planted.faults import FAULTS
from simulation import campaign, exemptions, outcome, placement, plans, recording, sabotage, shrink
from simulation.campaign import Campaign, Family
from simulation.coverage import Coverage
from simulation.histories import playing
from simulation.histories.table import TableError, load
from simulation.plans import Plan

FULL = {"three": 1_000, "five": 200, "ideal": 10_000}
ORDINARY_DAYS = 4
HISTORY_OPTIONS = ("history", "seed", "without", "jobs")


def main(parser: argparse.ArgumentParser) -> int:
    """Run the command, and return its exit code."""
    parser.add_argument("--seeds", type=int, default=0, help="so many seeds on the real Raft")
    parser.add_argument("--peers", type=int, default=3, choices=(3, 5))
    parser.add_argument("--ideal", type=int, default=0, help="so many seeds on an ideal log")
    parser.add_argument("--together", action="store_true", help="plans in which all features meet")
    parser.add_argument("--placed", action="store_true", help="five peers, of which three probe a service")
    parser.add_argument("--lost", action="store_true", help="plans of all kinds that lose the majority")
    parser.add_argument(
        "--ordinary",
        action="store_true",
        help=f"ordinary days and their twins; {ORDINARY_DAYS} without a number",
    )
    parser.add_argument("--base", type=int, default=0, help="the first seed")
    parser.add_argument("--full", action="store_true", help="all of it, with the coverage floors")
    parser.add_argument("--seed", type=int, help="one seed")
    parser.add_argument("--trace", action="store_true", help="with --seed or --plan: every line of it")
    parser.add_argument("--plan", type=Path, help="a fault plan in a file")
    parser.add_argument("--history", type=Path, metavar="FILE", help="play a table of real outages")
    parser.add_argument("--without", action="append", default=[], help="plant this fault of tests/planted")
    parser.add_argument(
        "--deny",
        action="append",
        default=[],
        choices=exemptions.BY_LABEL,
        metavar="EXEMPTION",
        help="with --seed or --plan: check without this exemption",
    )
    parser.add_argument("--sabotage", type=int, metavar="SEEDS", help="test the checkers on so many seeds")
    parser.add_argument("--record", type=Path, metavar="FOLDER", help="write down all that leaves the peers")
    parser.add_argument("--messages", type=Path, metavar="FOLDER", help="write down those of the saved plans")
    parser.add_argument("--jobs", type=int, default=campaign.cores())
    arguments = parser.parse_args()
    if arguments.history is not None:
        return _history(parser, arguments)
    _choose_plans(parser, arguments)
    if arguments.record:
        recording.write(arguments.record)
        return 0
    if arguments.messages:
        with ProcessPoolExecutor(arguments.jobs, initializer=gc.freeze) as pool:
            list(pool.map(partial(recording.write_messages, arguments.messages), shrink.SEEDS.glob("*.txt")))
        return 0
    if arguments.sabotage:
        return _sabotage(arguments)
    if arguments.plan is not None or arguments.seed is not None:
        return _one(_plan(arguments), arguments.deny, with_trace=arguments.trace)
    if not (arguments.seeds > 0 or arguments.ideal > 0 or arguments.full):
        parser.error("no seed would run: give a number with --seeds or --ideal")
    return _many(arguments)


def _choose_plans(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    """Refuse kinds of plan that do not go together, and set what each implies."""
    if arguments.lost and (arguments.together or arguments.placed):
        parser.error("--lost chooses by itself which plans have all features or placement")
    if arguments.placed:
        arguments.peers = placement.PEERS
    if arguments.ordinary:
        if arguments.lost or arguments.together or arguments.full or arguments.peers != 3:
            parser.error("--ordinary has plans of its own, for three peers")
        # A day always runs on the ideal log.
        arguments.ideal = arguments.seeds + arguments.ideal or ORDINARY_DAYS
        arguments.seeds = 0


def _plan(arguments: argparse.Namespace) -> Plan:
    if arguments.plan is not None:
        plan = plans.load(arguments.plan)
    else:
        plan = _drawn(arguments, arguments.seed, arguments.peers, "ideal" if arguments.ideal else "raft")
    return replace(plan, without=(*plan.without, *arguments.without))


def _drawn(arguments: argparse.Namespace, seed: int, peers: int, level: str) -> Plan:
    family = Family(
        level=level,
        peers=peers,
        is_together=arguments.together,
        is_placed=arguments.placed,
        is_lost=arguments.lost,
        is_ordinary=arguments.ordinary,
    )
    return family.draw(seed)


def _one(plan: Plan, denied: list[str], *, with_trace: bool) -> int:
    result = outcome.run(plan, keeps_trace=with_trace, denied=denied)
    _say(result.trace)
    _say([plan.text()])
    _say(exemptions.report([result.exemptions]))
    _say(f"{one.checker}: {one.text}" for one in result.violations)
    _say([f"trace {result.trace_hash}, {len(result.violations)} violations, CPU {result.cpu_s:.2f} s"])
    return 0 if result.is_good else 1


def _history(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> int:
    for name, value in vars(arguments).items():
        if name not in HISTORY_OPTIONS and value != parser.get_default(name):
            parser.error(f"--history does not go with --{name}")
    for name in arguments.without:
        if name not in FAULTS:
            parser.error(f"there is no planted fault {name!r}")
    try:
        changes = load(arguments.history)
    except TableError as error:
        parser.exit(2, f"{error}\n")
    result = playing.play(changes, seed=arguments.seed or 0, without=arguments.without)
    _say(result.lines())
    return 1 if result.violations else 0


def _sabotage(arguments: argparse.Namespace) -> int:
    """A seed may lack a kind of message, so up to twice as many are run."""
    table = sabotage.Table(arguments.sabotage)
    has_bad_run = False
    seeds = iter(range(arguments.base, arguments.base + 2 * arguments.sabotage))
    with ProcessPoolExecutor(arguments.jobs, initializer=gc.freeze) as pool:
        while batch := list(islice(seeds, table.lacking)):
            for trials in [pool.submit(sabotage.trials, seed) for seed in batch]:
                try:
                    table.add(trials.result())
                except sabotage.BadRunError as error:
                    has_bad_run = True
                    _say([str(error)])
    is_good = table.is_good and not has_bad_run
    _say([*table.lines(), "noticed often enough" if is_good else "NOT GOOD"])
    return 0 if is_good else 1


def _many(arguments: argparse.Namespace) -> int:
    campaigns = list(_campaigns(arguments))
    problems: list[str] = []
    for one in campaigns:
        for bad in one.bad[: shrink.WRITTEN_MAX]:
            _say([shrink.report(bad)])
    raft = [result for one in campaigns for result in one.outcomes if result.level == "raft"]
    if raft:
        coverage = Coverage(raft)
        _say(coverage.lines())
        problems += coverage.shortfalls() if arguments.full else ()
    _say(f"FLOOR MISSED: {problem}" for problem in problems)
    is_good = not problems and not any(one.bad for one in campaigns)
    _say(["0 violations" if is_good else "NOT GOOD"])
    return 0 if is_good else 1


def _campaigns(arguments: argparse.Namespace) -> Iterator[Campaign]:
    """Run the campaigns, and print each result as soon as it is known."""
    if arguments.full or (arguments.seeds and arguments.peers == 3):
        yield _campaign(arguments, "raft", 3, FULL["three"] if arguments.full else arguments.seeds)
    if arguments.full or (arguments.seeds and arguments.peers == 5):
        yield _campaign(arguments, "raft", 5, FULL["five"] if arguments.full else arguments.seeds)
    if arguments.full or arguments.ideal:
        count = FULL["ideal"] if arguments.full else arguments.ideal
        yield _campaign(arguments, "ideal", arguments.peers, count)


def _campaign(arguments: argparse.Namespace, level: str, peers: int, count: int) -> Campaign:
    name = "ideal log" if level == "ideal" else "real Raft"
    name += ", lost majorities" if arguments.lost else f", {peers} peers"
    name += ", all features" * arguments.together + ", placed" * arguments.placed
    name += ", ordinary days" * arguments.ordinary
    drawn = [_drawn(arguments, arguments.base + number, peers, level) for number in range(count)]
    result = campaign.run(name, drawn, arguments.jobs)
    _say(result.lines())
    return result


def _say(lines: Iterable[str]) -> None:
    for line in lines:
        sys.stdout.write(f"{line}\n")
    sys.stdout.flush()
