"""No random walk breaks an invariant. tests/planted shows that the walks can find faults."""

from __future__ import annotations

from functools import partial

import pytest
from scenarios.script import Event
from support.walks.claims import ClaimsWalk
from support.walks.driver import search
from support.walks.kinds import WALKS
from support.walks.lease import LeaseWalk
from support.walks.muting import REPEATED_AFTER_S, CheckedWorld
from support.walks.protocol import STORMY, ProtocolWalk
from support.walks.quorum_loss import QuorumLossWalk

pytestmark = pytest.mark.timeout(1_800)

SEEDS = {
    "lease": (600, 1_200),
    "claims": (60, 200),
    "protocol": (60, 20_000),
    "protocol-calm": (20, 250),
    "protocol-stormy": (60, 20_000),
    "digests": (20, 400),
    "digests-stormy": (20, 600),
    "digests-silenced": (40, 500),
    "digests-bad-channel": (20, 200),
    "muting": (4, 50),
    "quorum-loss": (20, 200),
    "quorum-loss-of-five": (8, 200),
    "quorum-loss-impaired": (12, 200),
}
"""How many seeds each walk gets, in .ci/run and in the long run."""
SHARES = 8
"""The seeds of the long run take over an hour of CPU time, so they are divided among several tests."""


@pytest.mark.slow
@pytest.mark.parametrize("name", WALKS)
def test_invariants_hold(name: str) -> None:
    """The module of each walk lists its invariants."""
    violation = search(WALKS[name], range(SEEDS[name][0]))
    assert violation is None, str(violation)


@pytest.mark.full
@pytest.mark.parametrize("share", range(SHARES))
def test_invariants_hold_for_more_seeds(share: int) -> None:
    for name, walk in WALKS.items():
        violation = search(walk, range(share, SEEDS[name][1], SHARES))
        assert violation is None, f"{name}, {violation}"


@pytest.mark.slow
@pytest.mark.parametrize("seed", [129, 171])
def test_a_restarted_peer_does_not_repeat_the_alert_of_another(seed: int) -> None:
    """In these walks it restarts out of reach of the sender."""
    WALKS["quorum-loss-of-five"](seed).run()


@pytest.mark.parametrize(("name", "seed"), [("quorum-loss", 105), ("quorum-loss-of-five", 65)])
def test_what_the_ledger_has_sent_is_not_repeated_in_a_later_loss(name: str, seed: int) -> None:
    """In these walks its incident is not the first one."""
    WALKS[name](seed).run()


def test_a_new_outage_is_sent_after_a_peer_has_ended_the_alert_of_the_ledger() -> None:
    """In this walk the ledger had taken that alert over from the same peer."""
    WALKS["quorum-loss"](135).run()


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
