"""Runs fixed seeds on Raft and on the ideal log.

The seeds are fixed so that only a change in the code can cause a failure. README.md describes how to run new
ones.
"""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from simulation import campaign, losses, outcome, placement, plans, together
from simulation.plans import Plan

pytestmark = pytest.mark.slow

SUPERFLUOUS_SHARE_MAX = 0.19


def first_in_ci(count: int, values: Iterable[int]) -> list:
    """The values as parameters, of which all but the first few are long tests."""
    return [
        pytest.param(value, marks=[] if place < count else pytest.mark.full)
        for place, value in enumerate(values)
    ]


def must_be_good(plan: Plan) -> None:
    violations = outcome.run(plan).violations
    assert violations == [], f"{plan.text()}see tests/simulation/README.md"


@pytest.mark.parametrize("seed", first_in_ci(2, range(24)))
def test_three_peers_on_real_raft(seed: int) -> None:
    """Whatever happens to three peers, nothing is lost, repeated, false or left out."""
    must_be_good(plans.draw_plan(seed, 3))


@pytest.mark.parametrize("seed", first_in_ci(1, range(4)))
def test_five_peers_on_real_raft(seed: int) -> None:
    must_be_good(plans.draw_plan(seed, 5))


@pytest.mark.parametrize("seed", first_in_ci(5, range(96)))
def test_three_peers_on_an_ideal_log(seed: int) -> None:
    """The log is always consistent, but proposals may be delayed, lost or duplicated."""
    must_be_good(plans.draw_plan(seed, 3, "ideal"))


@pytest.mark.parametrize("seed", first_in_ci(2, range(36)))
def test_all_features_together(seed: int) -> None:
    """Pagers, chats and mailboxes end up with what is down, whatever people do meanwhile."""
    must_be_good(together.draw_plan(seed, 3, "raft" if seed % 3 == 2 else "ideal"))


@pytest.mark.parametrize("seed", [*first_in_ci(2, range(24)), *first_in_ci(1, (109, 100, 104, 107, 108))])
def test_lost_majorities(seed: int) -> None:
    plan = losses.draw_plan(seed, 3, "ideal")
    result = outcome.run(plan)
    assert result.violations == [], plan.text()
    assert result.unconfirmed > 0
    assert bool(plan.shape.busy) is (seed >= losses.BUSY_FROM)


@pytest.mark.full
def test_the_share_of_superfluous_messages_does_not_rise() -> None:
    """A budget for each service would not notice that every loss of the majority has become noisier."""
    result = campaign.run("lost", [losses.draw_plan(seed, 3, "ideal") for seed in range(40)], jobs=1)
    assert 0 < result.superfluous_share < SUPERFLUOUS_SHARE_MAX


@pytest.mark.parametrize("place", first_in_ci(1, range(8)))
def test_groups_among_all_features(place: int) -> None:
    """The plans add groups, inhibitions, disabled recovery messages and a dead man's switch."""
    level = "raft" if place % 4 == 3 else "ideal"
    drawn = (together.draw_plan(together.GROUPED_FROM + number, 3, level) for number in range(40))
    must_be_good([one for one in drawn if one.shape.has_groups][place])


@pytest.mark.parametrize("seed", first_in_ci(1, (221, 222, 205, 209)))
def test_acknowledged_pages_among_all_features(seed: int) -> None:
    plan = together.draw_plan(seed, 3, "ideal")
    assert plan.shape.acks
    must_be_good(plan)


@pytest.mark.full
@pytest.mark.parametrize(
    ("seed", "level"),
    [
        pytest.param(222373889, "raft", id="a recovery after a late copy of its alert"),
        pytest.param(222373901, "ideal", id="a summary that an unconfirmed alert stands for"),
        pytest.param(222373958, "ideal", id="a power cut delays the alert after a crossing"),
        pytest.param(222373988, "ideal", id="the all-clear of a second notice that is in doubt"),
        pytest.param(212215456, "ideal", id="a digest with an alert that was sent and ended unconfirmed"),
        pytest.param(412148386, "ideal", id="many pages are left from several losses"),
        pytest.param(436796082, "ideal", id="an isolated peer's recovery follows another one's alert"),
        pytest.param(256162739, "ideal", id="a retraction of an alert whose recovery was never tried"),
        pytest.param(964646398, "ideal", id="a digest has the first alert of an acknowledged incident"),
        pytest.param(520295359, "ideal", id="a closed page is opened and left just before the retraction"),
        pytest.param(128621778, "ideal", id="a second notice gets no answer, and goes to another channel"),
        pytest.param(630761646, "ideal", id="an isolated peer closes a page, and loses its disk"),
        pytest.param(245417013, "ideal", id="a new alerter finds a hold ended, and its cause confirmed"),
        pytest.param(865851920, "raft", id="only a retracted alert of a digest is still open"),
        pytest.param(865851948, "ideal", id="two peers send a group's recovery and its next alert"),
        pytest.param(212215465, "ideal", id="a mute stops an alert that may have arrived"),
    ],
)
def test_rare_orders_among_all_features(seed: int, level: str) -> None:
    must_be_good(together.draw_plan(seed, 3, level))


@pytest.mark.full
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(602779884, id="more finished records than a peer keeps"),
        pytest.param(602779888, id="an unconfirmed alert expires, and fires again"),
    ],
)
def test_rare_orders_with_placement(seed: int) -> None:
    must_be_good(placement.placed_plan(together.draw_plan(seed, placement.PEERS, "ideal")))


@pytest.mark.full
@pytest.mark.parametrize(
    ("seed", "level"),
    [
        pytest.param(649110393, "ideal", id="an alert goes to a last resort, and then to its channel"),
        pytest.param(649110393, "raft", id="a removed peer closes an alert, and is added again"),
        pytest.param(345503066, "ideal", id="a recovery just after the poll of the returning majority"),
        pytest.param(861502063, "ideal", id="a peer returns with an alert whose recovery another has sent"),
        pytest.param(861502132, "ideal", id="an alert arrives just after its sender has stopped"),
        pytest.param(861502135, "ideal", id="an alert overtakes its own copy to a last resort"),
        pytest.param(649110410, "ideal", id="the sender has not applied the last claim"),
    ],
)
def test_rare_orders_around_a_lost_majority(seed: int, level: str) -> None:
    must_be_good(losses.draw_plan(seed, 3, level))


@pytest.mark.full
@pytest.mark.parametrize(
    "seed", [pytest.param(62690486, id="the majority is lost too briefly to ask an isolated peer")]
)
def test_rare_orders_in_usual_plans(seed: int) -> None:
    must_be_good(plans.draw_plan(seed, 3, "ideal"))
