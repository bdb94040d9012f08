"""Runs many seeds in parallel and summarizes the results.

Each seed runs independently in a worker process. The outcomes arrive in the order of the seeds. shrink.py
reports a failing run.
"""

from __future__ import annotations

import gc
import os
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from itertools import combinations

from msgspec import Struct
from simulation import exemptions, losses, outcome, placement, plans, together
from simulation.ordinary import drawing
from simulation.outcome import Outcome
from simulation.plans import Plan

SHARES = (0.5, 0.9, 0.99)


class Family(Struct, frozen=True, kw_only=True):
    """A kind of random plan. README.md describes each."""

    level: str = "ideal"
    peers: int = 3
    is_together: bool = False
    is_placed: bool = False
    is_lost: bool = False
    is_ordinary: bool = False

    def draw(self, seed: int) -> Plan:
        """The plan of this seed."""
        if self.is_ordinary:
            return drawing.draw_plan(seed)
        if self.is_lost:
            return losses.draw_plan(seed, self.peers, self.level)
        plan = (together if self.is_together else plans).draw_plan(seed, self.peers, self.level)
        return placement.placed_plan(plan) if self.is_placed else plan


class Campaign(Struct, kw_only=True):
    """A set of seeds at one level, and their outcomes."""

    name: str
    outcomes: list[Outcome]
    took_s: float

    @property
    def bad(self) -> list[Outcome]:
        """The outcomes that fail a checker."""
        return [one for one in self.outcomes if not one.is_good]

    @property
    def superfluous_share(self) -> float:
        """The share of the messages about services that gave their readers nothing new."""
        return sum(one.superfluous for one in self.outcomes) / max(1, sum(one.read for one in self.outcomes))

    def lines(self) -> Iterator[str]:
        """The summary."""
        runs = len(self.outcomes)
        cpu_s = sum(one.cpu_s for one in self.outcomes)
        yield (
            f"{self.name}: {runs} seeds, {len(self.bad)} with violations; CPU {cpu_s:.0f} s "
            f"({cpu_s / max(1, runs):.2f} s a seed), {self.took_s:.0f} s on the clock"
        )
        yield (
            f"  {sum(one.entries for one in self.outcomes)} entries, "
            f"{sum(one.incidents for one in self.outcomes)} incidents, "
            f"{sum(one.messages for one in self.outcomes)} messages accepted, "
            f"{sum(one.repeats for one in self.outcomes)} of them repeats in the named window, "
            f"{sum(one.moved for one in self.outcomes)} changes of the alerter"
        )
        unconfirmed = [one.unconfirmed for one in self.outcomes if one.unconfirmed]
        yield f"  {sum(unconfirmed)} unconfirmed messages, in {len(unconfirmed)} of {runs} seeds"
        yield f"  {self.superfluous_share:.1%} of the messages about services were superfluous"
        gaps = sorted(gap for one in self.outcomes for gap in one.gaps_s)
        if gaps:
            shares = ", ".join(f"{share:.0%} {gaps[int(share * (len(gaps) - 1))]:.1f} s" for share in SHARES)
            yield f"  without an alerter between two, whatever the fault: {shares}"
        met = Counter(pair for one in self.outcomes for pair in one.pairs)
        for one, other in combinations(together.FEATURES, 2) if met else ():
            yield f"  {one} + {other}: met in {met[f'{one} + {other}']} seeds"
        yield from exemptions.report([one.exemptions for one in self.outcomes])
        counts = Counter(checker for one in self.bad for checker in one.checkers)
        for checker, count in counts.most_common():
            yield f"  VIOLATED {checker}: {count} seeds"
        for one in self.bad[:10]:
            first = one.violations[0]
            yield f"  seed {one.plan.seed}: {first.checker}: {first.text}"


def run(name: str, drawn: Sequence[Plan], jobs: int) -> Campaign:
    """Run the plans in `jobs` processes."""
    began = time.monotonic()
    if jobs == 1:
        outcomes = _collected(map(outcome.run, drawn))
    else:
        with ProcessPoolExecutor(jobs, initializer=gc.freeze) as pool:
            outcomes = _collected(pool.map(outcome.run, drawn))
    return Campaign(name=name, outcomes=outcomes, took_s=time.monotonic() - began)


def _collected(outcomes: Iterable[Outcome]) -> list[Outcome]:
    """Name each failing seed at once, as a campaign may take an hour."""
    found = []
    for one in outcomes:
        found.append(one)
        if not one.is_good:
            sys.stderr.write(f"seed {one.plan.seed} violates {', '.join(one.checkers)}\n")
    return found


def cores() -> int:
    """How many processes can run at once here."""
    return len(os.sched_getaffinity(0))
