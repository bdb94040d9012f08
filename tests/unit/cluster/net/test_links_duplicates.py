"""Two processes with one name differ from a restart: a replaced process dials again."""

from __future__ import annotations

from watchtower.cluster.net.links import CALLERS_KEPT, DUPLICATE_TTL_S, Duplicates


def test_a_restart_is_not_a_duplicate_peer() -> None:
    """Each process connects, disconnects, reconnects, and is then replaced permanently."""
    known = Duplicates()
    for number in range(3 * CALLERS_KEPT):
        for _ in range(2):
            known.called("c", f"process {number}", "10.0.0.3", float(number))
    assert known.known(99.0) == {}


def test_two_processes_that_alternate_are_detected() -> None:
    """The newcomer's address is named, whichever connects; when one is stopped, it is forgotten."""
    known = Duplicates()
    known.called("c", "old", "10.0.0.3", 0.0)
    known.called("c", "new", "10.0.0.9", 1.0)
    assert known.known(1.0) == {}
    for at_s, process in enumerate(("old", "new", "old"), 2):
        known.called("c", process, "10.0.0.3" if process == "old" else "10.0.0.9", float(at_s))
        assert known.known(float(at_s)) == {"c": "10.0.0.9"}
    assert known.known(4.0 + DUPLICATE_TTL_S) == {}
