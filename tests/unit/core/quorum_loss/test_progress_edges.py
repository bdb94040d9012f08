"""The exact moments at which a stall begins and ends. These cases complement test_progress.py."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import Book, view

from watchtower.core.model import (
    State,
)
from watchtower.core.quorum_loss.progress import MajorityProgress
from watchtower.core.settings import LAN
from watchtower.core.status import (
    Stall,
)

FOUNDED = Book().state
RENEWED = replace(FOUNDED, lease=replace(FOUNDED.lease, renewals=1))
UNSTEADY = Stall(reason="the majority is lost repeatedly", for_s=0)


def observe(
    progress: MajorityProgress, *boots: float, state: State = RENEWED, can_write: bool = True, **seen: Any
) -> Stall | None:
    """Peer b sees fresh reports and renewals at these times, unless the fields of its view say otherwise."""
    for boot in boots:
        fresh = view("b", boot, alerted_boot=boot, free_boot=boot + LAN.lease_s)
        progress.observe(state, replace(fresh, **seen), LAN, boot, can_write=can_write)
    return progress.stall


def with_late_writes(*boots: float) -> MajorityProgress:
    progress = MajorityProgress()
    for boot in boots:
        observe(progress, boot)
        progress.note_write("Open", is_in_time=False)
    return progress


def test_a_new_peer_claims_nothing() -> None:
    progress = MajorityProgress()
    assert (progress.stall, progress.alerter, progress.refusal) == (None, "", "")


def test_three_late_writes_are_a_stall_since_the_first() -> None:
    assert observe(with_late_writes(100, 102, 105), 106).for_s == 6


def test_late_writes_count_until_a_new_alerter_has_kept_the_lease_for_three_failover_times() -> None:
    progress = with_late_writes(100, 102, 105)
    taken = replace(RENEWED, lease=replace(RENEWED.lease, epoch=2))
    assert observe(progress, 110, 115, 120, 124, state=taken)
    assert not observe(progress, 125, state=taken)


def test_an_alerter_that_was_never_seen_is_missed_after_a_failover_time() -> None:
    stall = observe(MajorityProgress(), 100, 105, 110, 115, 116, alerted_boot=None)
    assert stall == Stall(reason="no peer holds the alerting lease", for_s=11)


@pytest.mark.parametrize(("members", "missing"), [("abc", "b, c"), ("abcdefg", "b, c, d, e, f and 1 more")])
def test_peers_that_have_never_reported_are_named(members: str, missing: str) -> None:
    state = replace(RENEWED, members=tuple(members))
    stall = observe(MajorityProgress(), *range(100, 117), state=state, reported_boot={"a": 101})
    assert stall.reason == f"no reports arrive from {missing}"


@pytest.mark.parametrize(
    ("worked", "renewed_boot", "alerter"), [([100], 102, ""), ([100], 103, "a"), ([], 102, "a")]
)
def test_only_a_renewal_from_after_the_loss_shows_an_alerter(
    worked: list[int], renewed_boot: float, alerter: str
) -> None:
    progress = MajorityProgress()
    observe(progress, *worked)
    observe(progress, 104, can_write=False, free_boot=renewed_boot + LAN.lease_s)
    assert progress.alerter == alerter


LOSSES = {
    "three that last 15 s": ([[5], [5], [5]], UNSTEADY),
    "three that last 14 s": ([[5], [5], [4]], None),
    "two long ones": ([[5, 5], [5, 5]], None),
    "a suspension adds nothing": ([[5], [5], [4, 6]], None),
}
"""The seconds between the steps of each loss."""


@pytest.mark.parametrize("steady_s", [0, 20])
@pytest.mark.parametrize("case", LOSSES)
def test_losses_are_a_stall_by_their_number_and_their_length(case: str, steady_s: int) -> None:
    losses, expected = LOSSES[case]
    progress, boot = MajorityProgress(), 100
    observe(progress, *range(boot - steady_s, boot))
    for gaps_s in losses:
        observe(progress, boot)
        for gap_s in gaps_s:
            boot += gap_s
            observe(progress, boot, can_write=False)
    assert progress.stall == expected
