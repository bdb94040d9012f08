"""No random walk breaks an invariant. tests/planted shows that the walks can find faults."""

from __future__ import annotations

from functools import partial

import pytest
from scenarios.script import Event
from support.walks import saved
from support.walks.claims import ClaimsWalk
from support.walks.driver import search
from support.walks.kinds import WALKS
from support.walks.lease import LeaseWalk
from support.walks.muting import REPEATED_AFTER_S, CheckedWorld
from support.walks.protocol import STORMY, ProtocolWalk
from support.walks.quorum_loss import QuorumLossWalk

pytestmark = pytest.mark.timeout(1_800)

SEEDS = {
    "lease": 600,
    "claims": 60,
    "protocol": 60,
    "protocol-calm": 20,
    "protocol-stormy": 60,
    "digests": 20,
    "digests-stormy": 20,
    "digests-silenced": 40,
    "digests-bad-channel": 20,
    "muting": 4,
    "quorum-loss": 20,
    "quorum-loss-of-five": 8,
    "quorum-loss-impaired": 12,
}
"""How many seeds each walk gets. The search tries others."""


@pytest.mark.slow
@pytest.mark.parametrize("name", WALKS)
def test_invariants_hold(name: str) -> None:
    """The module of each walk lists its invariants."""
    violation = search(WALKS[name], range(SEEDS[name]))
    assert violation is None, str(violation)


@pytest.mark.parametrize(("name", "seed"), saved.read())
def test_saved_walks(name: str, seed: int) -> None:
    violation = search(WALKS[name], [seed])
    assert violation is None, str(violation)


@pytest.mark.slow
def test_an_alert_without_answers_is_repeated_after_five_minutes() -> None:
    """This is the only case in which the muting walk converges late."""
    events = [Event(at_s=5, what="loses answers", subject="mail"), Event(at_s=5, what="fails", subject="db")]
    world = CheckedWorld(("a",), events, {"db"})
    world.run()
    world.check_rest()
    assert world.now_s > REPEATED_AFTER_S


def test_a_stuck_peer_without_channels_beside_a_dead_one() -> None:
    """Random walks rarely produce this script."""
    script = [("kill", "a", 1), ("stuck", "b", 1), ("mute", "b", 1), ("kill", "a", 30)]
    QuorumLossWalk(0, is_impaired=True).play(script)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ("fence", {"sent after its claim ran out"}),
        ("wait", {"a repeat outside the window", "out of order"}),
        ("match_claim", {"a repeat outside the window", "does not come to rest"}),
    ],
)
def test_a_sender_without_a_rule_is_caught(rule: str, expected: set[str]) -> None:
    """The model sender of the protocol walk needs each of its rules."""
    violation = search(partial(ProtocolWalk, faults=STORMY, switches={rule}), range(3_000))
    assert violation is not None
    assert violation.invariant in expected


def test_the_walks_are_eventful() -> None:
    """A walk in which nothing happens proves nothing: leases and claims change hands, messages arrive."""
    epochs = arrivals = takeovers = 0
    for seed in range(20):
        lease, claims = LeaseWalk(seed), ClaimsWalk(seed)
        lease.run()
        claims.run()
        epochs += lease.log.head.lease.epoch
        arrivals += len(claims.inbox.received)
        takeovers += sum(item.attempt > 1 for item in claims.log.head.notifications.values())
    assert epochs > 60
    assert arrivals > 100
    assert takeovers > 50
