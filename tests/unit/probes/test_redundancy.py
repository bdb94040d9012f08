"""From what servers report to replicas, lag and the finding."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from watchtower.config.conditions import parse_condition
from watchtower.probes.kinds.amqp.members import Queue, of_queue
from watchtower.probes.kinds.redis.replication import Progress, of_primary
from watchtower.probes.redundancy import Failover, Redundancy, kept_facts


@pytest.mark.parametrize(
    ("condition", "replicas", "failover", "finding"),
    [
        ("replicas >= 1", 1, "manual", None),
        ("replicas >= 1", 0, "none", "no-replica"),
        ("replicas >= 2", 1, "manual", "reduced-redundancy"),
        ("replicas >= 2", 1, "none", "no-failover"),
        ("failover == automatic", 2, "manual", "no-failover"),
        ("lag < 1s", 2, "automatic", "reduced-redundancy"),
        ("failover.to exists", 0, "none", "no-replica"),
        ("time < 1s", 0, "none", None),
    ],
)
def test_only_a_failed_redundancy_condition_has_a_finding(
    condition: str, replicas: int, failover: Failover, finding: str | None
) -> None:
    facts = Redundancy(replicas=replicas, lag_s=5, failover=failover).facts()
    assert kept_facts([parse_condition(condition, "redis")], facts).get("finding") == finding


@pytest.mark.parametrize(
    ("rounds", "expected"),
    [
        pytest.param([(9, 9, 1), (9, 9, 2)], (1, 0), id="idle"),
        pytest.param([(20, 10, 0), (40, 30, 1)], (1, 0), id="busy"),
        pytest.param([(9, 9, 0), (20, 9, 0)], (1, 0), id="first write after a pause"),
        pytest.param([(20, 10, 0), (40, 12, 0), (60, 14, 0)], (1, 20), id="falling behind"),
        pytest.param([(20, 10, 0), (40, 10, 0)], (0, 10), id="acknowledges nothing new"),
        pytest.param([(20, 10, 3)], (0, 3), id="frozen"),
        pytest.param([(9, 9, 11)], (0, 11), id="frozen while idle"),
        pytest.param([(20, 10, 9), (40, 40, 0)], (1, 0), id="caught up"),
    ],
)
def test_a_redis_replica(rounds: list[tuple[int, int, int]], expected: tuple[int, int]) -> None:
    """Every 10 s: the offsets of primary and replica, and the age of the acknowledgement."""
    progress = Progress()
    for number, (written, offset, silent_s) in enumerate(rounds):
        info = {
            "master_repl_offset": str(written),
            "slave0": f"ip=::1,port=1,state=online,offset={offset},lag={silent_s}",
            "slave1": "ip=::1,port=2,state=wait_bgsave,offset=0,lag=0",
            "slave2": f"ip=::1,port=0,state=online,offset={written},lag=0",
        }
        found = of_primary(progress.replicas(info, 10.0 * number))
    assert (found.replicas, found.lag_s) == expected


_VALUE = st.text() | st.integers().map(str)


@given(st.lists(st.tuples(_VALUE, _VALUE, _VALUE)))
def test_any_info_is_read(rounds: list[tuple[str, str, str]]) -> None:
    """Offsets may be garbage, or go backwards."""
    progress = Progress()
    for number, (written, offset, lag) in enumerate(rounds):
        info = {"master_repl_offset": written, "slave0": f"port=1,state=online,offset={offset},lag={lag}"}
        assert of_primary(progress.replicas(info, number)).lag_s >= 0


@pytest.mark.parametrize(
    ("members", "running", "replicas"),
    [
        ("a", "abc", 0),
        ("ab", "ab", 0),
        ("abc", "abc", 2),
        ("abc", "ab", 0),
        ("abcde", "abcd", 3),
        ("abcde", "bcde", 3),
        ("abcde", "abc", 0),
    ],
)
def test_a_quorum_queue(members: str, running: str, replicas: int) -> None:
    """Followers count only if they are a majority, whatever the outdated `online` says."""
    queue = Queue(name="jobs", type="quorum", leader="a", members=tuple(members), online=tuple(members))
    found = of_queue(queue, set(running))
    assert found is not None
    assert found.replicas == replicas
