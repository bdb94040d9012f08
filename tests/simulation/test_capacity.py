"""The largest configuration that is accepted survives the failure of all its services."""

from __future__ import annotations

import pytest
from simulation.capacity import LargeWorld

from watchtower.cluster.storage.snapshot import UNPACKED_BYTES_MAX
from watchtower.core.settings import SERVICES_MAX


@pytest.mark.full
def test_all_services_fail_and_recover_on_nine_peers_and_each_is_alerted_once() -> None:
    """In between the alerter dies, and returns with an empty disk. Reminders can double the ledger."""
    world = LargeWorld(SERVICES_MAX)
    phases = list(world.run())
    assert world.problems() == []
    assert 2 * max(one.ledger_bytes for one in phases) < UNPACKED_BYTES_MAX
