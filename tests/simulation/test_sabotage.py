"""The short form of `python -m tests.simulation --sabotage 50`, and the power of the long outages."""

from __future__ import annotations

import copy

import pytest
from msgspec.structs import replace
from simulation import audience, outcome, plans, sabotage
from simulation.receivers import Word, read
from simulation.rules import safety
from simulation.rules.facts import Facts


@pytest.mark.slow
def test_every_sabotage_is_noticed() -> None:
    table = sabotage.Table(wanted=5)
    for seed in range(5):
        table.add(sabotage.trials(seed))
    assert table.is_good, "\n".join(table.lines())


def test_a_table_fails_without_trials_or_with_a_miss() -> None:
    table = sabotage.Table(wanted=1)
    assert not table.is_good
    lost, *others = sabotage.SABOTAGES
    common = {"seed": 7, "victim": "a message", "exemptions": ("fault",)}
    table.add([sabotage.Trial(sabotage=other, checkers=frozenset({"alerted"}), **common) for other in others])
    table.add([sabotage.Trial(sabotage=lost, checkers=frozenset(), **common)])
    assert not table.is_good
    assert list(table.lines())[-1] == "missed in seed 7: lose a confirmed alert, a message: fault"


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [5, 6, *(pytest.param(seed, marks=pytest.mark.full) for seed in range(7, 15))]
)
def test_the_long_outages_outlast_every_allowance(seed: int) -> None:
    """The receivers alone notice that one channel lacks the alert, whatever the peers have recorded."""
    plan = plans.draw_plan(seed, 3, "ideal")
    # Some plans end the cause and its dependent early.
    lasting = (
        replace(one, kind="outage", for_s=0.0) if {*one.who} & {*plans.LONG_OUTAGES} else one
        for one in plan.faults
    )
    with outcome.simulated(replace(plan, faults=tuple(lasting))) as (honest, replay):
        assert outcome.violations(honest, replay) == []
    promises = [one for one in audience.promises(honest.shape) if one.service in ("search", "store")]
    assert len(promises) == 4
    for promise in promises:
        history = copy.copy(honest)
        history.deliveries = [
            delivery
            for delivery in honest.deliveries
            if delivery.channel not in promise.channels
            or read(delivery).get(promise.service) is not Word.DOWN
        ]
        lacking = f"{promise.service} is down, and {promise.channels[0]}"
        assert any(lacking in breach.text for breach in safety.alerted(Facts(history)))
