"""Shrinks the fault plan of a failing run, and saves it in seeds/, where the tests run every file.

Faults are dropped while the same checker still fails: first halves, then single ones; then the durations of
what is left are cut. The result names the checker that it fails.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from msgspec.structs import replace
from simulation import outcome
from simulation.outcome import Outcome
from simulation.plans import Fault, Plan

SEEDS: Final = Path(__file__).parent / "seeds"
RUNS_MAX: Final = 120
DAYS_MAX: Final = 4
"""An ordinary day takes minutes, so it is shrunk only a little."""
WRITTEN_MAX: Final = 3

Fails = Callable[[Plan], bool]


def smallest(plan: Plan, checker: str, run: Callable[[Plan], Outcome] = outcome.run) -> Plan:
    """The plan with as few and as short faults as still fail the checker."""
    budget = [DAYS_MAX if plan.shape.is_ordinary else RUNS_MAX]

    def fails(candidate: Plan) -> bool:
        if budget[0] <= 0:
            return False
        budget[0] -= 1
        return checker in run(candidate).checkers

    plan = _fewer(plan, fails)
    return replace(_shorter(plan, fails), expects=checker)


def _fewer(plan: Plan, fails: Fails) -> Plan:
    size = len(plan.faults) // 2
    while size >= 1:
        for candidate in _without_parts(plan, size):
            if fails(candidate):
                plan = candidate
                break
        else:
            size //= 2
    return plan


def _without_parts(plan: Plan, size: int) -> Iterator[Plan]:
    for begin in range(0, len(plan.faults), size):
        yield replace(plan, faults=plan.faults[:begin] + plan.faults[begin + size :])


def _shorter(plan: Plan, fails: Fails) -> Plan:
    for place, fault in enumerate(plan.faults):
        for for_s in (fault.for_s / 4, fault.for_s / 2):
            candidate = _with(plan, place, replace(fault, for_s=round(for_s, 2)))
            if fault.for_s > 1.0 and fails(candidate):
                plan = candidate
                break
    return plan


def _with(plan: Plan, place: int, fault: Fault) -> Plan:
    return replace(plan, faults=(*plan.faults[:place], fault, *plan.faults[place + 1 :]))


def report(bad: Outcome) -> str:
    """Shrink the plan of a failing run, save it, and return a report."""
    checker = bad.checkers[0]
    # Shrinking takes minutes, and may be interrupted.
    save(bad.plan, checker)
    plan = smallest(bad.plan, checker)
    path = save(plan, checker)
    text = next(one.text for one in bad.violations if one.checker == checker)
    return (
        f"seed {plan.seed} with {plan.peers} peers ({plan.level}) fails {checker}: {text}\n"
        f"{plan.text()}saved in {path}\n"
        f"again: python -m tests.simulation --plan {path} --trace"
    )


def save(plan: Plan, what_fails: str) -> Path:
    """Write the plan to seeds/."""
    path = SEEDS / f"{what_fails}-{plan.level}-{plan.peers}-{plan.seed}.txt"
    path.write_text(plan.text())
    return path
