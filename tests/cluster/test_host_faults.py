"""One cell of each row of the table of host faults. `python -m tests.host_faults` runs them all."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from host_faults.cell import TIMEOUT_S, refusal, run
from host_faults.hosts import FaultyMount, WallClock
from host_faults.table import CELLS, ROWS

ONE_PER_ROW = (
    "resolver/dead-first/all",
    "disk/sync-0.7s/all",
    "log/blocked/all",
    "peer-links/lost/one",
    "channel-link/lost/one",
    "packet-size/lost-inbound/one",
    "addresses/ipv6-silent/all",
    "proxy/hangs-up/one",
    "files/ca-hangs/all",
    "descriptors/none/all",
    "threads/none/all",
    "memory/killed/one",
    "cpu/none/one",
    "clock/year-ahead/one",
)
IN_CI = ("resolver/dead-first/all", "disk/sync-0.7s/all", "log/blocked/all")


def test_each_row_has_a_cell_here() -> None:
    assert tuple(CELLS[name].row for name in ONE_PER_ROW) == ROWS


@pytest.mark.timeout(TIMEOUT_S + 60)
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in IN_CI else pytest.mark.full) for name in ONE_PER_ROW]
)
def test_an_outage_is_alerted_despite_the_fault(
    name: str, tmp_path: Path, measured: Callable[[str], None]
) -> None:
    """The cell breaks no rule of host_faults/judging.py. It ends once the alert and the cause are in."""
    if why := refusal(CELLS[name]):
        pytest.skip(why)
    result = run(CELLS[name], tmp_path / "cell", is_quick=True)
    assert not result.violations, (tmp_path / "cell/seen.txt").read_text()
    measured("the pings stopped" if result.alert_s is None else f"alert after {result.alert_s:.0f} s")


def test_a_faulty_mount_delays_syncs_and_fails(tmp_path: Path) -> None:
    """A cell whose fault did nothing would pass, so the fault is shown by itself."""
    if why := refusal(CELLS["disk/errors/one"]):
        pytest.skip(why)
    (folder := tmp_path / "disk").mkdir()
    with closing(FaultyMount(folder)) as mount:
        mount.set("fsync 0.3")
        with (folder / "file").open("wb") as file:
            began_boot = time.monotonic()
            os.fdatasync(file)
            assert time.monotonic() - began_boot >= 0.3
        mount.set("fail")
        with pytest.raises(OSError, match="Input/output error"):
            (folder / "file").read_bytes()


def test_a_wall_clock_steps_and_stands_still(tmp_path: Path) -> None:
    """The process sees a time of day an hour ahead, which does not move while it sleeps."""
    clock, before_wall = WallClock(tmp_path), time.time()
    clock.set(step_s=3600, speed=0)
    after_wall = time.time()
    program = "import time; print(time.time()); time.sleep(0.1); print(time.time())"
    first, second = map(
        float, subprocess.check_output([sys.executable, "-c", program], env=clock.environ).split()
    )
    assert before_wall - 0.001 <= first - 3600 <= after_wall + 0.001
    assert second == pytest.approx(first, abs=0.001)
