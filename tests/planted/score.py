"""Searches for a planted fault, beginning with the run that is known to find it.

A run finds a fault if it fails with the fault and passes without. A change of the product changes what a seed
does, so other seeds are tried when the known one misses.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace
from planted.faults import FAULTS
from planted.planting import CRASHES, Fault, Finder, PlanFile, Seed, StalePatchError, Walk
from simulation import outcome, plans
from simulation.shrink import SEEDS
from support.walks.driver import search
from support.walks.kinds import WALKS

WALK_SEEDS: Final = 1_500
SIMULATION_SEEDS: Final = {"ideal": 250, "raft": 30}


def score(name: str) -> tuple[str, str]:
    """The result for one fault, and its detail."""
    fault = FAULTS[name]
    try:
        found = {finder: find(fault, finder) for finder in fault.found_by}
    except (StalePatchError, *CRASHES) as error:
        return "STALE", str(error)
    missed = [str(finder) for finder, how in found.items() if not how]
    return ("MISSED", ", ".join(missed)) if missed else ("found", "; ".join(found.values()))


def find(fault: Fault, finder: Finder) -> str:
    """Where and how the fault shows; "" if it does not. Raises StalePatchError."""
    match finder:
        case Walk(name, known):
            return _in_walks(fault, name, (known, *range(WALK_SEEDS)))
        case Seed(level, known):
            seeds = (known, *range(SIMULATION_SEEDS[level]))
            return _in_simulation(fault, level, (plans.short_plan(seed, 3, level) for seed in seeds))
        case PlanFile(name):
            return _in_simulation(fault, name, plans.tries(plans.load(SEEDS / f"{name}.txt")))


def _in_walks(fault: Fault, name: str, seeds: Iterable[int]) -> str:
    with fault.planted():
        violation = search(WALKS[name], seeds)
    if violation is None or search(WALKS[name], [violation.seed]):
        return ""
    return f"{name} walk, seed {violation.seed}: {violation.invariant}"


def _in_simulation(fault: Fault, where: str, candidates: Iterable[plans.Plan]) -> str:
    for plan in candidates:
        violations = outcome.run(replace(plan, without=(fault.name,))).violations
        for one in violations:
            # What a patch returns can crash its caller, too.
            if any(crash.__name__ in one.text for crash in CRASHES):
                raise StalePatchError(f"{fault.name} crashes: {one.text}")
        found = [one for one in violations if plan.expects in ("", one.checker)]
        if found and outcome.run(replace(plan, without=())).is_good:
            return f"{where}, seed {plan.seed}: {found[0].checker}: {found[0].text}"
    return ""
