"""One cell of each row of the table of host faults. `python -m tests.host_faults` runs them all."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from host_faults.cell import TIMEOUT_S, refusal, run
from host_faults.table import CELLS

IN_CI = "disk/sync-0.7s/one addresses/ipv6-refuses/all files/secret-errors/all"


@pytest.mark.timeout(TIMEOUT_S + 60)
@pytest.mark.parametrize("name", IN_CI.split())
def test_an_outage_is_alerted_despite_the_fault(
    name: str, tmp_path: Path, measured: Callable[[str], None]
) -> None:
    """The cell breaks no rule of host_faults/judging.py. It ends once the alert and the cause are in."""
    if why := refusal(CELLS[name]):
        pytest.skip(why)
    result = run(CELLS[name], tmp_path / "cell", is_quick=True)
    assert not result.violations, (tmp_path / "cell/seen.txt").read_text()
    measured("the pings stopped" if result.alert_s is None else f"alert after {result.alert_s:.0f} s")
